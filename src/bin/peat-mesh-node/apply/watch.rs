//! Applies `PEAT_APPLY_FILE` inside a node: at the start if the formation does not know the file or the node returns to it, and then
//! each change.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use peat_mesh::tasks::spawn_blocking;
use peat_mesh::{CheckName, Node};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::expiry;
use super::file::{self, DeclaredFile};
use super::local::{LocalError, LocalTarget};
use super::plan::{self, ApplyPlan, ChangedSetting};
use crate::env::ApplyFile;

/// Interval in which the file is read, and one that could not be applied is tried again.
const READ_EVERY: Duration = Duration::from_millis(500);
/// How long the node waits for its peers before it warns, and serves the collections that do not depend on them.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(10);
const NOT_APPLIED: &str = "PEAT_APPLY_FILE is not applied in full; the log has the cause";

/// How an attempt to apply the file has ended.
enum ApplyAttempt {
    Done,
    /// The node has not caught up since its start, which the check `sync` explains, or does not know its peers' versions yet.
    Starting,
    /// Another node has applied the file, but the settings of this collection have not arrived.
    Lacking(String),
    /// The node has all rules, and all else that this plan does not block.
    Partial(ApplyPlan),
}

/// Returns whether clients must wait for a file. The Helm chart gives each pod one, which often names nothing.
pub(crate) fn is_awaited(settings: &ApplyFile) -> bool {
    let is_empty = |bytes: Vec<u8>| file::parse_at_start(&bytes).is_ok_and(|wanted| wanted.is_empty());
    !settings.is_limited && !file::content(Some(settings.path.clone())).is_ok_and(is_empty)
}

/// Applies the file, and each change of it.
pub(crate) async fn watch(node: &Node, settings: Option<ApplyFile>) -> Infallible {
    let Some(settings) = settings else { std::future::pending().await };
    let mut applier = FileApplier {
        node,
        settings: &settings,
        applied: None,
        returning: None,
        held: BTreeSet::new(),
        told: Vec::new(),
        waiting_since: None,
    };
    let mut content = read(&settings.path).await;
    let mut parse: fn(&[u8]) -> Result<DeclaredFile, Vec<String>> = file::parse_at_start;
    loop {
        let bytes = content.clone();
        let wanted =
            spawn_blocking(move || parse(&bytes?)).await.unwrap_or_else(|error| Err(vec![error.to_string()]));
        parse = file::parse;
        for warning in wanted.iter().flat_map(|wanted| &wanted.warnings) {
            warn!("{}: {}", settings.path.display(), one_line(warning));
        }
        let mut is_done = false;
        let mut previous = content.clone();
        content = loop {
            is_done = is_done || applier.advance(&wanted).await;
            sleep(READ_EVERY).await;
            // The first half of a YAML file is often valid, so a change counts only when two reads agree.
            let next = read(&settings.path).await;
            if next != content && next == previous {
                break next;
            }
            previous = next;
        };
    }
}

async fn read(path: &Path) -> Result<Vec<u8>, Vec<String>> {
    let path = path.to_owned();
    let bytes = spawn_blocking(move || file::content(Some(path))).await;
    bytes.unwrap_or_else(|error| Err(error.into())).map_err(|error| vec![error.to_string()])
}

struct FileApplier<'a> {
    node: &'a Node,
    settings: &'a ApplyFile,
    /// The hash of the last valid file, and its blocked settings. Only these are tried again, so that later changes stay.
    applied: Option<(String, BTreeSet<ChangedSetting>)>,
    /// The hash of the earlier file to which this start has gone back, until the file changes.
    returning: Option<String>,
    /// The collections that have taken no writes since the start.
    held: BTreeSet<String>,
    /// The causes in the last warning.
    told: Vec<String>,
    waiting_since: Option<Instant>,
}

impl FileApplier<'_> {
    /// Tries to apply a file, and reports the result. Returns whether it has succeeded.
    async fn advance(&mut self, wanted: &Result<DeclaredFile, Vec<String>>) -> bool {
        let attempt = match wanted {
            Ok(wanted) => self.attempt(wanted).await.map_err(|error| vec![error.to_string()]),
            Err(mistakes) => Err(mistakes.clone()),
        };
        let is_first = self.node.awaits_apply();
        match attempt {
            Ok(ApplyAttempt::Done) => {
                // A node whose file has never named anything has no check.
                if is_first || self.applied.is_some() || !self.told.is_empty() {
                    self.held.clear();
                    self.node.report_apply("PEAT_APPLY_FILE was applied", &self.held);
                }
                self.told.clear();
                self.waiting_since = None;
                return true;
            }
            Ok(ApplyAttempt::Lacking(name)) if self.has_waited() => {
                let cause = format!(
                    "another node has applied it, but the settings of {name} have not arrived; if no node has them, run \
                     `peat-mesh-node apply` with the file"
                );
                self.tell("serves no documents", vec![cause]);
            }
            Ok(ApplyAttempt::Partial(plan)) if plan.doubts.is_empty() || self.has_waited() => {
                let causes = [plan.refusal_texts(), plan.doubts].concat();
                self.held = if is_first { plan.undecided } else { &self.held & &plan.undecided };
                self.node.report_apply(NOT_APPLIED, &self.held);
                let effect = match self.held.is_empty() {
                    true => "has applied only the rest of it",
                    false => {
                        "accepts no leaves, and no writes to a collection whose history setting is uncertain"
                    }
                };
                self.tell(effect, causes);
            }
            Ok(_) => {}
            Err(causes) if is_first => self.tell("serves no documents", causes),
            Err(causes) => {
                self.node.report_apply(NOT_APPLIED, &self.held);
                self.tell("keeps its settings", causes);
            }
        }
        false
    }

    fn has_waited(&mut self) -> bool {
        self.waiting_since.get_or_insert_with(Instant::now).elapsed() >= QUIET_WAIT_MAX
    }

    fn tell(&mut self, effect: &str, causes: Vec<String>) {
        if causes != self.told {
            let file = self.settings.path.display();
            warn!("Cannot apply {file}, so this node {effect}: {}", one_line(&causes.join("; ")));
            self.told = causes;
        }
    }

    async fn attempt(&mut self, wanted: &DeclaredFile) -> Result<ApplyAttempt, LocalError> {
        let node = self.node;
        let hash = file::hash(wanted);
        let rest = self.applied.clone().filter(|(last, _)| *last == hash).map(|(_, rest)| rest);
        // Nothing is stored for a file without settings, because the node would no longer count as empty.
        if wanted.is_empty() || rest.as_ref().is_some_and(BTreeSet::is_empty) {
            self.applied = self.applied.is_some().then(|| (hash, BTreeSet::new()));
            return Ok(ApplyAttempt::Done);
        }
        if self.settings.is_limited {
            return Err(
                "a device with limited permissions cannot change settings; give the file to the hubs".into(),
            );
        }
        let file = self.settings.path.display();
        let is_first = node.awaits_apply();
        let starts_alone = is_first && self.settings.start_alone;
        let target = LocalTarget { node, is_gateway: self.settings.is_gateway, starts_alone };
        // Before the hash is looked up, which can be the last document to arrive.
        let has_caught_up = node.checks().iter().any(|check| check.name == CheckName::Sync && check.ok);
        let mut is_known = node.is_applied(&hash).await?;
        // An upgrade must not make the file a new one, which would undo later changes.
        let former_hash = wanted.former_hash.as_ref().filter(|_| is_first && !is_known);
        if let Some(former_hash) = former_hash {
            is_known = node.is_applied(former_hash).await?;
        }
        let is_return = match is_first {
            true => is_known && node.returns_to(&hash).await?,
            false => self.returning.as_ref() == Some(&hash),
        };
        self.returning = is_return.then(|| hash.clone());
        let plan =
            plan::make(&target, wanted, plan::ApplyOptions { is_return, ..Default::default() }).await?;
        // It can also be the first one, so a difference need not be a later change.
        let has_all = is_known && plan.steps.is_empty();
        if !has_caught_up && !has_all {
            return Ok(ApplyAttempt::Starting);
        }
        if is_first && is_known && !is_return {
            // A node also counts as caught up when its link has broken halfway.
            if let Some(name) = target.lacking(&wanted.collections).await? {
                return Ok(ApplyAttempt::Lacking(name));
            }
            if former_hash.is_some()
                && plan.steps.iter().any(|step| matches!(step.setting, ChangedSetting::Schema(_)))
            {
                warn!(
                    "Version 0.4 has applied {file} without its merge keys (<<); to let the schemas check these parts, run `peat-mesh-node apply` with the file"
                );
            }
            info!(
                differences = plan.steps.len(),
                "The formation has applied {file} before, so later changes to its settings are kept"
            );
            self.record_origins(&target, wanted).await;
        } else if plan.leaves_unprotected() {
            // Like an invalid file, so that a starting node lets no client in.
            return Err(plan.refusal_texts().join("; ").into());
        } else {
            for warning in plan.warnings.iter().filter(|_| rest.is_none()) {
                warn!("{file}: {}", one_line(warning));
            }
            // A blocked history must not withhold a rule.
            for step in plan.steps.iter().filter(|step| !plan.blocked.contains(&step.setting)) {
                if rest.as_ref().is_none_or(|rest| rest.contains(&step.setting)) {
                    node.note_file(None).await?;
                    target.carry_out(step).await?;
                    self.applied.take_if(|(last, _)| *last != hash);
                    info!("Applying {file}: {}d {}", step.verb(), one_line(&step.subject));
                }
            }
            self.record_origins(&target, wanted).await;
            let blocked = rest.map_or_else(|| plan.blocked.clone(), |rest| &rest & &plan.blocked);
            if !blocked.is_empty() {
                self.applied = Some((hash, blocked));
                return Ok(ApplyAttempt::Partial(plan));
            }
            // Last, so that a node that crashes halfway applies the file again.
            match node.record_applied(&hash).await {
                // Without the record, other nodes that go back apply the file once more. That must not keep a full node from serving.
                Err(error) if is_known => warn!("Cannot record that {file} was applied again: {error}"),
                recorded => recorded?,
            }
            info!("Applied {file}");
        }
        node.note_file(Some(&hash)).await?;
        self.applied = Some((hash, BTreeSet::new()));
        Ok(ApplyAttempt::Done)
    }

    /// Only warns of a failure, because a node whose disk is full must still serve its clients. The next start tries again.
    async fn record_origins(&self, target: &LocalTarget<'_>, wanted: &DeclaredFile) {
        if let Err(error) = expiry::record(target, wanted).await {
            warn!("Cannot record which ttl and retention {} has set: {error}", self.settings.path.display());
        }
    }
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
