//! Lists the steps that give a node what a file names, and what stands in their way.

use std::collections::BTreeSet;

use peat_mesh::checks::INDEXES_COUNT_MAX;
use serde_json::{Value, json};

use super::file::{Declarations, Declared, DeclaredHistory};
use super::state::{self, ApplyTarget, Leeway};
use crate::collection::describe;
use crate::collection::retention::NEVER;

/// What `apply` does.
#[derive(Default)]
pub(super) struct ApplyPlan {
    pub(super) steps: Vec<ApplyStep>,
    /// What stays although the file does not name it.
    pub(super) notes: Vec<String>,
    /// Why the file cannot be applied.
    pub(super) refusals: Vec<String>,
    /// Why it cannot be applied yet.
    pub(super) doubts: Vec<String>,
    /// The settings that the refusals and doubts are about.
    pub(super) blocked: BTreeSet<ChangedSetting>,
    /// The collections whose history is in doubt.
    pub(super) undecided: BTreeSet<String>,
}

/// One request.
pub(super) struct ApplyStep {
    stage: ApplyStage,
    is_new: bool,
    /// What changes, for people.
    pub(super) subject: String,
    pub(super) setting: ChangedSetting,
    /// `None` for a delete.
    pub(super) body: Option<Value>,
}

/// What a step changes. Each variant begins with the name of the collection.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChangedSetting {
    Collection(String),
    Rule(String),
    Index(String, String),
    Schema(String),
    Retention(String),
}

impl ChangedSetting {
    /// Returns the route of the setting.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Collection(name) => format!("/collections/{name}"),
            Self::Rule(name) => format!("/rules/{name}"),
            Self::Index(name, index) => format!("/indexes/{name}/{index}"),
            Self::Schema(name) => format!("/schemas/{name}"),
            Self::Retention(name) => format!("/retention/{name}"),
        }
    }
}

/// The order of the steps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ApplyStage {
    /// First, because the node refuses these if a document has arrived since the plan.
    Settings,
    Rule,
    Schema,
    /// Makes room for new indexes.
    DeleteIndex,
    Index,
    Retention,
    /// Last, because it gives clients more access.
    DeleteRule,
}

impl ApplyStep {
    /// Returns a verb whose past tense adds a "d".
    pub(super) fn verb(&self) -> &'static str {
        match (&self.body, self.is_new) {
            (None, _) => "delete",
            (_, true) => "create",
            (_, false) => "update",
        }
    }
}

/// Compares a file with the node. A collection that the file leaves out is like one for which it names nothing.
pub(super) async fn make<T: ApplyTarget>(
    node: &T,
    wanted: &Declarations,
    prune: bool,
) -> Result<ApplyPlan, T::Error> {
    let (present, nothing) = (state::read(node).await?, Declared::default());
    let mut planner = ApplyPlanner { prune, plan: ApplyPlan::default(), kept: Vec::new() };
    for name in BTreeSet::from_iter(wanted.keys().chain(present.keys())) {
        let [old, new] = [&present, wanted].map(|all| all.get(name).unwrap_or(&nothing));
        planner.settings(node, name, old, new).await?;
        planner.retention(node, name, old.retention.as_ref(), new.retention.as_ref()).await?;
        let subject = format!("the rule of {name}");
        let setting = ChangedSetting::Rule(name.clone());
        let stages = [ApplyStage::Rule, ApplyStage::DeleteRule];
        planner.compare(stages, subject, setting, old.rule.as_ref(), new.rule.as_ref());
        let subject = format!("the schema of {name}");
        let setting = ChangedSetting::Schema(name.clone());
        planner.compare([ApplyStage::Schema; 2], subject, setting, old.schema.as_ref(), new.schema.as_ref());
        if new.schema.is_some() && !node.knows_schemas().await? {
            planner.plan.refusals.push(format!("this node is too old for the schema of {name}; upgrade it"));
        }
        for index in BTreeSet::from_iter(new.indexes.keys().chain(old.indexes.keys())) {
            let subject = format!("index {name}/{index}");
            let setting = ChangedSetting::Index(name.clone(), index.clone());
            let stages = [ApplyStage::Index, ApplyStage::DeleteIndex];
            planner.compare(stages, subject, setting, old.indexes.get(index), new.indexes.get(index));
        }
    }
    Ok(planner.finish(present.values().map(|old| old.indexes.len()).sum()))
}

struct ApplyPlanner {
    prune: bool,
    plan: ApplyPlan,
    /// What only `--prune` would remove.
    kept: Vec<String>,
}

impl ApplyPlanner {
    /// Plans a rule or an index.
    fn compare(
        &mut self,
        [write, delete]: [ApplyStage; 2],
        subject: String,
        setting: ChangedSetting,
        old: Option<&Value>,
        new: Option<&Value>,
    ) {
        let (stage, subject) = match (old, new) {
            (None, Some(new)) => (write, format!("{subject}: {new}")),
            (Some(old), Some(new)) if old != new => (write, format!("{subject}: {new} (before: {old})")),
            (Some(old), None) if self.prune => (delete, format!("{subject} (before: {old})")),
            (Some(_), None) => return self.kept.push(subject),
            _ => return,
        };
        self.plan.steps.push(ApplyStep {
            stage,
            is_new: old.is_none(),
            subject,
            setting,
            body: new.cloned(),
        });
    }

    async fn retention<T: ApplyTarget>(
        &mut self,
        node: &T,
        name: &str,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Result<(), T::Error> {
        let ended = json!({});
        if old.is_none() && new == Some(&ended) {
            return Ok(());
        }
        let setting = ChangedSetting::Retention(name.to_owned());
        let subject = format!("the retention of {name}");
        if new != old
            && (new.is_some() || self.prune)
            && let Some(cause) = node.retention_refusal(name, new.unwrap_or(&ended)).await?
        {
            self.plan.blocked.insert(setting.clone());
            self.plan.refusals.push(format!("{subject} cannot change: {cause}"));
        }
        self.compare([ApplyStage::Retention; 2], subject, setting, old, new);
        Ok(())
    }

    /// Plans the history and the ttl.
    async fn settings<T: ApplyTarget>(
        &mut self,
        node: &T,
        name: &str,
        old: &Declared,
        new: &Declared,
    ) -> Result<(), T::Error> {
        let before = (old.history.unwrap_or_default(), old.ttl.as_deref());
        let unnamed = if self.prune { Default::default() } else { before };
        let mut history = new.history.unwrap_or(unnamed.0);
        let ttl = new
            .ttl
            .as_deref()
            .or(unnamed.1)
            .filter(|ttl| history == DeclaredHistory::Latest && *ttl != NEVER);
        if ttl.is_some() && new.ttl.is_none() {
            self.kept.push(format!("the ttl of {name}"));
        }
        if (history, ttl) == before {
            return Ok(());
        }
        let leeway = node.leeway(name, history != before.0).await?;
        if !matches!(leeway, Leeway::Free) && new.history.is_some() {
            self.plan.blocked.insert(ChangedSetting::Collection(name.to_owned()));
        }
        if matches!(leeway, Leeway::Unsure(_)) && history != before.0 {
            self.plan.undecided.insert(name.to_owned());
        }
        match leeway {
            Leeway::Free => {}
            Leeway::Used if new.history.is_none() => {
                history = before.0;
                self.plan.notes.push(format!("{name} keeps history {}, because it has or had documents", history.as_str()));
            }
            Leeway::Used => self.plan.refusals.push(format!(
                "{name} has or had documents, so its history cannot change from {} to {}; correct the file, or fill a \
                 new collection with `peat-mesh-node collection copy`",
                before.0.as_str(),
                history.as_str()
            )),
            Leeway::Unsure(reason) => self.plan.doubts.push(format!(
                "peers can have documents or settings of {name} that this node lacks: {reason}; try later or at \
                 another node. If you are sure, run `peat-mesh-node collection set {name} --history {}{}`",
                history.as_str(),
                ttl.map(|ttl| format!(" --ttl {ttl}")).unwrap_or_default()
            )),
            Leeway::Unknown(reason) => {
                self.plan.refusals.push(format!("the settings of {name} cannot change at this node: {reason}"));
            }
        }
        if (history, ttl) != before {
            let [after, before] = [(history, ttl), before]
                .map(|(history, ttl)| json!({"history": history.as_str(), "ttl": ttl}));
            self.plan.steps.push(ApplyStep {
                stage: ApplyStage::Settings,
                is_new: false,
                subject: format!("collection {name}: {} (before: {})", describe(&after), describe(&before)),
                setting: ChangedSetting::Collection(name.to_owned()),
                body: Some(after),
            });
        }
        Ok(())
    }

    /// `indexes_count` is the number of indexes before the first step.
    fn finish(self, indexes_count: usize) -> ApplyPlan {
        let Self { mut plan, kept, .. } = self;
        plan.steps.sort_by_key(|step| step.stage);
        let is_new_index = |step: &&ApplyStep| step.stage == ApplyStage::Index && step.is_new;
        let created = plan.steps.iter().filter(is_new_index).count();
        let deleted = plan.steps.iter().filter(|step| step.stage == ApplyStage::DeleteIndex).count();
        let total = indexes_count + created - deleted;
        if created > 0 && total > INDEXES_COUNT_MAX {
            plan.blocked.extend(plan.steps.iter().filter(is_new_index).map(|step| step.setting.clone()));
            plan.refusals.push(format!(
                "all collections together can have {INDEXES_COUNT_MAX} indexes, and with this file they would have {total}"
            ));
        }
        if !kept.is_empty() {
            plan.notes.push(format!("not in the file, and kept without --prune: {}", kept.join(", ")));
        }
        plan
    }
}
