//! Lists the steps that give a node what a file names, and what stands in their way.

use std::collections::BTreeSet;
use std::fmt;

use peat_mesh::checks::{INDEXES_COUNT_MAX, SchemaReview};
use serde_json::{Value, json};

use super::expiry;
use super::file::{Declared, DeclaredFile, DeclaredHistory};
use super::state::{self, ApplyTarget, Leeway};
use crate::collection::describe;
use crate::collection::retention::NEVER;

/// The flags of `apply` that change its plan.
#[derive(Clone, Copy, Default)]
pub(super) struct ApplyOptions {
    pub(super) prune: bool,
    pub(super) force: bool,
    /// Whether the devices of a group keep the data that they may no longer read.
    pub(super) keep_data: bool,
    /// Whether a start goes back to an earlier file. Nobody has reviewed that against today's data and devices, so it leaves the groups
    /// alone, and shortens no `ttl` and no retention.
    pub(super) is_return: bool,
}

/// What `apply` does.
#[derive(Default)]
pub(super) struct ApplyPlan {
    pub(super) steps: Vec<ApplyStep>,
    /// What stays although the file does not name it, and which schemas stay lenient.
    pub(super) notes: Vec<String>,
    /// The wider rights that devices get, for people.
    pub(super) widenings: Vec<String>,
    /// What an admin should know about the groups.
    pub(super) warnings: Vec<String>,
    /// Why the file cannot be applied, each with the setting that causes it.
    pub(super) refusals: Vec<(ChangedSetting, String)>,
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

/// What a step changes. Each variant begins with the name of the collection or group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChangedSetting {
    Collection(String),
    Rule(String),
    Index(String, String),
    Schema(String),
    Retention(String),
    Group(String),
}

impl ChangedSetting {
    /// Returns the keys that lead to the setting in a file.
    pub(super) fn keys(&self) -> Vec<&str> {
        match self {
            Self::Collection(name) | Self::Retention(name) => vec!["collections", name],
            Self::Rule(name) => vec!["collections", name, "rule"],
            Self::Index(name, index) => vec!["collections", name, "indexes", index],
            Self::Schema(name) => vec!["collections", name, "schema"],
            Self::Group(name) => vec!["groups", name],
        }
    }

    /// Returns the route of the setting.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Collection(name) => format!("/collections/{name}"),
            Self::Rule(name) => format!("/rules/{name}"),
            Self::Index(name, index) => format!("/indexes/{name}/{index}"),
            Self::Schema(name) => format!("/schemas/{name}"),
            Self::Retention(name) => format!("/retention/{name}"),
            Self::Group(name) => format!("/groups/{name}"),
        }
    }
}

impl fmt::Display for ChangedSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Collection(name) => write!(f, "collection {name}"),
            Self::Rule(name) => write!(f, "the rule of {name}"),
            Self::Index(name, index) => write!(f, "index {name}/{index}"),
            Self::Schema(name) => write!(f, "the schema of {name}"),
            Self::Retention(name) => write!(f, "the retention of {name}"),
            Self::Group(name) => write!(f, "the group {name}"),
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
    /// After the rules, which must protect a collection before leaves get it.
    Group,
    /// Last, because it gives clients more access.
    DeleteRule,
}

impl ApplyPlan {
    /// Returns why the file cannot be applied.
    pub(super) fn refusal_texts(&self) -> Vec<String> {
        self.refusals.iter().map(|(_, text)| text.clone()).collect()
    }

    fn block(&mut self, setting: &ChangedSetting, cause: &str) {
        self.blocked.insert(setting.clone());
        self.refusals.push((setting.clone(), format!("{setting} cannot change: {cause}")));
    }

    /// Returns whether a collection would stay without any rule, although the file names one.
    pub(super) fn leaves_unprotected(&self) -> bool {
        self.steps.iter().any(|step| step.is_rule() && step.is_new && self.blocked.contains(&step.setting))
    }
}

impl ApplyStep {
    /// Returns whether the step sets a rule.
    fn is_rule(&self) -> bool {
        self.stage == ApplyStage::Rule
    }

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
    file: &DeclaredFile,
    ApplyOptions { prune, force, keep_data, is_return }: ApplyOptions,
) -> Result<ApplyPlan, T::Error> {
    let (present, nothing) = (state::read(node).await?, Declared::default());
    let mut planner = ApplyPlanner { prune, is_return, plan: ApplyPlan::default(), kept: Vec::new() };
    let wanted = &file.collections;
    for name in BTreeSet::from_iter(wanted.keys().chain(present.keys().filter(|_| file.names_collections))) {
        let [old, new] = [&present, wanted].map(|all| all.get(name).unwrap_or(&nothing));
        let ending = if file.names(name) { expiry::set_by_file(old) } else { Default::default() };
        planner.settings(node, name, [old, new], ending.ttl.is_some()).await?;
        planner.retention(node, name, [old, new], ending.retention.is_some()).await?;
        let rule = (ChangedSetting::Rule(name.clone()), [ApplyStage::Rule, ApplyStage::DeleteRule]);
        let schema = (ChangedSetting::Schema(name.clone()), [ApplyStage::Schema; 2]);
        for ((setting, stages), old, new) in
            [(rule, &old.rule, &new.rule), (schema, &old.schema, &new.schema)]
        {
            planner.compare(stages, setting, old.as_ref(), new.as_ref());
        }
        // It stays so, because the chart runs `apply` in each upgrade, which must not make a node refuse more.
        let unchanged = new.schema.as_ref().filter(|_| new.schema == old.schema && !old.has_strict_schema);
        if unchanged.is_some_and(|schema| SchemaReview::new(schema).has_become_stricter) {
            planner.plan.notes.push(format!("warning: {name}: {}", SchemaReview::LENIENT));
        }
        for index in BTreeSet::from_iter(new.indexes.keys().chain(old.indexes.keys())) {
            let setting = ChangedSetting::Index(name.clone(), index.clone());
            let stages = [ApplyStage::Index, ApplyStage::DeleteIndex];
            planner.compare(stages, setting, old.indexes.get(index), new.indexes.get(index));
        }
    }
    for (name, (blank_lists, body)) in file.groups.iter().filter(|_| !is_return) {
        let mut body = body.clone();
        if keep_data {
            body["remove_data"] = false.into();
        }
        planner.group(node, name, (blank_lists, &body), force).await?;
    }
    Ok(planner.finish(present.values().map(|old| old.indexes.len()).sum()))
}

struct ApplyPlanner {
    prune: bool,
    is_return: bool,
    plan: ApplyPlan,
    /// What only `--prune` would remove.
    kept: Vec<String>,
}

impl ApplyPlanner {
    /// Plans a rule or an index.
    fn compare(
        &mut self,
        [write, delete]: [ApplyStage; 2],
        setting: ChangedSetting,
        old: Option<&Value>,
        new: Option<&Value>,
    ) {
        let (stage, subject) = match (old, new) {
            (None, Some(new)) => (write, format!("{setting}: {new}")),
            (Some(old), Some(new)) if old != new => (write, format!("{setting}: {new} (before: {old})")),
            (Some(old), None) if self.prune => (delete, format!("{setting} (before: {old})")),
            (Some(_), None) => return self.kept.push(setting.to_string()),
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

    async fn group<T: ApplyTarget>(
        &mut self,
        node: &T,
        name: &str,
        (blank_lists, body): (&[&str], &Value),
        force: bool,
    ) -> Result<(), T::Error> {
        let setting = ChangedSetting::Group(name.to_owned());
        let difference = node.group_difference(name, body, force).await?;
        self.plan
            .warnings
            .extend(difference.iter().flat_map(|it| super::groups::warnings(name, blank_lists, it)));
        match difference {
            Ok(difference) if difference.changed => {
                self.plan.widenings.extend(difference.widening(name));
                self.plan.steps.push(ApplyStep {
                    stage: ApplyStage::Group,
                    is_new: difference.before.is_none(),
                    subject: difference.describe(name),
                    setting,
                    body: Some(body.clone()),
                });
            }
            Ok(_) => {}
            Err(cause) => self.plan.block(&setting, &cause),
        }
        Ok(())
    }

    /// Warns if a return keeps a longer time than its file has.
    fn note_longer(&mut self, setting: String, is_longer: bool) {
        self.plan.warnings.extend(is_longer.then(|| {
            format!("{setting} is not shortened by a return to an earlier file; to shorten it, run `peat-mesh-node apply`")
        }));
    }

    /// `is_from_file`: whether the present retention ends if the file omits it.
    async fn retention<T: ApplyTarget>(
        &mut self,
        node: &T,
        name: &str,
        [old, new]: [&Declared; 2],
        is_from_file: bool,
    ) -> Result<(), T::Error> {
        let ended = json!({});
        let (old, wanted) = (old.retention.as_ref(), new.retention.as_ref());
        let longer = wanted.filter(|_| self.is_return).map(|wanted| expiry::longer_retention(old, wanted));
        self.note_longer(format!("the retention of {name}"), longer.is_some() && longer.as_ref() != wanted);
        let new = longer.as_ref().or(wanted).or((is_from_file && !self.prune).then_some(&ended));
        if old.is_none() && new == Some(&ended) {
            return Ok(());
        }
        let setting = ChangedSetting::Retention(name.to_owned());
        if new != old
            && (new.is_some() || self.prune)
            && let Some(cause) = node.retention_refusal(name, new.unwrap_or(&ended)).await?
        {
            self.plan.block(&setting, &cause);
        }
        self.compare([ApplyStage::Retention; 2], setting, old, new);
        Ok(())
    }

    /// Plans the history and the ttl. `is_from_file`: whether the present ttl ends if the file omits it.
    async fn settings<T: ApplyTarget>(
        &mut self,
        node: &T,
        name: &str,
        [old, new]: [&Declared; 2],
        is_from_file: bool,
    ) -> Result<(), T::Error> {
        let before = (old.history.unwrap_or_default(), old.ttl.as_deref());
        let unnamed = if self.prune { Default::default() } else { before };
        let mut history = new.history.unwrap_or(unnamed.0);
        let wanted = new.ttl.as_deref().or(unnamed.1.filter(|_| !is_from_file));
        let wanted = wanted.filter(|ttl| history == DeclaredHistory::Latest && *ttl != NEVER);
        let ttl = if self.is_return { expiry::longer(before.1, wanted) } else { wanted };
        self.note_longer(format!("the ttl of {name}"), ttl != wanted);
        if ttl.is_some() && new.ttl.is_none() {
            self.kept.push(format!("the ttl of {name}"));
        }
        if (history, ttl) == before {
            return Ok(());
        }
        let setting = ChangedSetting::Collection(name.to_owned());
        let leeway = node.leeway(name, history != before.0).await?;
        if !matches!(leeway, Leeway::Free) && new.history.is_some() {
            self.plan.blocked.insert(setting.clone());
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
            Leeway::Used => self.plan.refusals.push((setting.clone(), format!(
                "{name} has or had documents, so its history cannot change from {} to {}; correct the file, or fill a \
                 new collection with `peat-mesh-node collection copy`",
                before.0.as_str(),
                history.as_str()
            ))),
            Leeway::Unsure(reason) => self.plan.doubts.push(format!(
                "peers may have documents or settings of {name} that this node is missing: {reason}; try \
                 again later, or on another node. If you are sure, run `peat-mesh-node collection set \
                 {name} --history {}{}`",
                history.as_str(),
                ttl.map(|ttl| format!(" --ttl {ttl}")).unwrap_or_default()
            )),
            Leeway::Unknown(reason) => {
                let text = format!("the settings of {name} cannot change on this node: {reason}");
                self.plan.refusals.push((setting.clone(), text));
            }
        }
        if (history, ttl) != before {
            let [after, before] = [(history, ttl), before]
                .map(|(history, ttl)| json!({"history": history.as_str(), "ttl": ttl}));
            self.plan.steps.push(ApplyStep {
                stage: ApplyStage::Settings,
                is_new: false,
                subject: format!("collection {name}: {} (before: {})", describe(&after), describe(&before)),
                setting,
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
        if let Some(last) = plan.steps.iter().rfind(is_new_index).filter(|_| total > INDEXES_COUNT_MAX) {
            plan.blocked.extend(plan.steps.iter().filter(is_new_index).map(|step| step.setting.clone()));
            let text = format!(
                "all collections together can have at most {INDEXES_COUNT_MAX} indexes, and with this file \
                 they would have {total}"
            );
            plan.refusals.push((last.setting.clone(), text));
        }
        if !kept.is_empty() {
            plan.notes.push(format!("not in the file, and kept without --prune: {}", kept.join(", ")));
        }
        plan
    }
}
