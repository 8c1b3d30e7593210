//! Makes the settings of a development node exactly those of a file. Whatever the file leaves out is removed, even a group.

use peat_mesh::Node;
use serde_json::Value;

use super::file::{self, DeclaredFile, DeclaredHistory};
use super::local::{LocalError, LocalTarget};
use super::mistake::FileMistake;
use super::plan::{self, ApplyOptions, ChangedSetting};
use super::yaml::YamlTree;
use super::{groups, state, typos};

/// The content of a valid file.
#[derive(Debug)]
pub(crate) struct ExactSettings(DeclaredFile);

/// What an attempt has done.
#[derive(Debug, Default)]
pub(crate) struct ExactOutcome {
    /// The changes, for people.
    pub(crate) changes: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// Why the node has changed nothing.
    pub(crate) mistakes: Vec<FileMistake>,
    /// The settings that only an empty node can have. All others were applied.
    pub(crate) left_out: Vec<FileMistake>,
}

impl ExactSettings {
    /// Checks the text of a file. Unlike `apply`, this accepts one that is blank or has only comments.
    pub(crate) fn parse(text: &str) -> Result<Self, Vec<FileMistake>> {
        let is_unset = |(key, value): (&String, &Value)| {
            ["collections", "groups"].contains(&key.as_str()) && value.is_null()
        };
        let is_blank = YamlTree::new(text).is_ok_and(|YamlTree { value, .. }| {
            value.is_null() || value.as_object().is_some_and(|members| members.iter().all(is_unset))
        });
        let mut file =
            if is_blank { DeclaredFile::default() } else { file::parse_with_places(text.as_bytes())? };
        file.names_collections = true;
        file.groups.values_mut().for_each(|(_, body)| groups::fill_in_defaults(body));
        for (name, declared) in &file.collections {
            let warnings =
                declared.rule.iter().flat_map(|rule| typos::warnings(rule, declared.schema.as_ref()));
            file.warnings.extend(warnings.map(|warning| format!("the rule of {name}: {warning}")));
        }
        Ok(Self(file))
    }

    /// Applies the settings.
    ///
    /// # Errors
    /// When the node cannot read or write, for example because its disk is full. Some of the settings may have changed.
    pub(crate) async fn apply(self, node: &Node) -> Result<ExactOutcome, LocalError> {
        let Self(mut file) = self;
        let target = LocalTarget { node, is_gateway: true, starts_alone: true };
        let left_out = keep_used_histories(&target, &mut file).await?;
        let plan =
            plan::make(&target, &file, ApplyOptions { prune: true, ..ApplyOptions::default() }).await?;
        let mut mistakes = Vec::new();
        for (setting, cause) in &plan.refusals {
            // The check of a retention has seen the old history, which an earlier step replaces.
            let changes_history = |name: &String| {
                plan.steps.iter().any(|step| step.setting == ChangedSetting::Collection(name.clone()))
            };
            if !matches!(setting, ChangedSetting::Retention(name) if changes_history(name)) {
                mistakes.push(FileMistake::at(setting.keys(), cause));
            }
        }
        if !mistakes.is_empty() {
            return Ok(ExactOutcome { mistakes, ..ExactOutcome::default() });
        }
        let (mut changes, mut warnings) = (Vec::new(), [file.warnings, plan.warnings].concat());
        for step in &plan.steps {
            target.carry_out(step).await?;
            changes.push(format!("{}d {}", step.verb(), step.setting));
        }
        for group in node.groups()?.iter().filter(|group| !file.groups.contains_key(group.name.as_str())) {
            let setting = ChangedSetting::Group(group.name.to_string());
            match target.delete(&setting).await {
                Ok(()) => changes.push(format!("deleted {setting}")),
                Err(cause) => warnings.push(format!("{setting} cannot be deleted: {cause}")),
            }
        }
        Ok(ExactOutcome { changes, warnings, mistakes, left_out })
    }
}

/// Gives each collection with documents its present history, because another one would hide them. Returns these cases.
async fn keep_used_histories(
    target: &LocalTarget<'_>,
    file: &mut DeclaredFile,
) -> Result<Vec<FileMistake>, LocalError> {
    let present = state::read(target).await?;
    present.keys().for_each(|name| _ = file.collections.entry(name.clone()).or_default());
    let mut kept = Vec::new();
    for (name, declared) in &mut file.collections {
        let before = present.get(name).and_then(|old| old.history).unwrap_or_default();
        let wanted = declared.history.unwrap_or_default();
        if before == wanted || !target.node.collection::<Value>(name)?.is_used().await? {
            continue;
        }
        declared.history = Some(before);
        match before {
            DeclaredHistory::Full => declared.ttl = None,
            DeclaredHistory::Latest => declared.retention = None,
        }
        let (before, wanted) = (before.as_str(), wanted.as_str());
        let text =
            format!("{name} has or had documents, so its history cannot change from {before} to {wanted}");
        kept.push(FileMistake::at(["collections", name, "history"], text));
    }
    Ok(kept)
}
