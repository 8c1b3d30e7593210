//! Reads and changes the settings of the node in this process.

use std::collections::BTreeMap;
use std::error::Error;

use peat_mesh::checks::{FileSettings, SettingKind, parse_duration};
use peat_mesh::{CollectionGap, CollectionSettings, Node, ReadError, RetentionPolicy};
use serde_json::Value;

use super::file::{Declarations, DeclaredHistory};
use super::groups;
use super::plan::{ApplyStep, ChangedSetting};
use super::state::{ApplyTarget, CollectionUse, Leeway};
use crate::group::GroupDifference;

/// A failed read or write, which is only logged.
pub(super) type LocalError = Box<dyn Error + Send + Sync>;

pub(super) struct LocalTarget<'a> {
    pub(super) node: &'a Node,
    pub(super) is_gateway: bool,
    /// Whether the operator lets the node start without the peers that it cannot reach.
    pub(super) starts_alone: bool,
}

impl LocalTarget<'_> {
    /// Carries out a step of a plan.
    pub(super) async fn carry_out(&self, step: &ApplyStep) -> Result<(), LocalError> {
        let Some(body) = &step.body else { return self.delete(&step.setting).await };
        let collection = |name: &str| self.node.collection::<Value>(name);
        match &step.setting {
            ChangedSetting::Group(name) => {
                return Ok(self.node.set_group(name, groups::change(body)).await.map(drop)?);
            }
            ChangedSetting::Rule(name) => collection(name)?.set_rule(body).await?,
            ChangedSetting::Schema(name) => collection(name)?.set_schema(body).await?,
            ChangedSetting::Index(name, index) => collection(name)?.define_index(index, body).await?,
            ChangedSetting::Collection(name) => {
                let settings = match body["history"] == DeclaredHistory::Latest.as_str() {
                    true => CollectionSettings::latest().ttl(body["ttl"].as_str().and_then(parse_duration)),
                    false => CollectionSettings::default(),
                };
                collection(name)?.configure(settings).await?
            }
            ChangedSetting::Retention(name) => collection(name)?.set_retention(policy(body)).await?,
        };
        Ok(())
    }

    pub(super) async fn delete(&self, setting: &ChangedSetting) -> Result<(), LocalError> {
        let collection = |name: &str| self.node.collection::<Value>(name);
        match setting {
            ChangedSetting::Group(name) => self.node.remove_group(name).await?,
            ChangedSetting::Rule(name) => collection(name)?.delete_rule().await?,
            ChangedSetting::Schema(name) => collection(name)?.delete_schema().await?,
            ChangedSetting::Index(name, index) => collection(name)?.delete_index(index).await?,
            ChangedSetting::Collection(name) => {
                collection(name)?.configure(CollectionSettings::default()).await?;
            }
            ChangedSetting::Retention(name) => {
                collection(name)?.set_retention(RetentionPolicy::default()).await?;
            }
        }
        Ok(())
    }

    /// Returns a collection whose rule or `latest` setting this node has never had.
    pub(super) async fn lacking(&self, wanted: &Declarations) -> Result<Option<String>, ReadError> {
        for (name, declared) in wanted {
            for kind in SettingKind::ALL {
                use SettingKind::*;
                let is_needed = match kind {
                    Rule => declared.rule.is_some(),
                    Latest => declared.history == Some(DeclaredHistory::Latest),
                    // These do not decide who sees a document.
                    Schema | Index | Retention | Block | Token | Login | Repair | FormerKey | Drop
                    | Applied => false,
                };
                if is_needed && !self.node.has_or_had_setting(kind.collection(), name).await? {
                    return Ok(Some(name.clone()));
                }
            }
        }
        Ok(None)
    }
}

fn policy(body: &Value) -> RetentionPolicy {
    let age = |member: &str| body[member].as_str().and_then(parse_duration);
    RetentionPolicy::default().delete_after(age("delete_after")).purge_after(age("purge_after"))
}

impl ApplyTarget for LocalTarget<'_> {
    type Error = LocalError;

    async fn retention_refusal(&self, name: &str, body: &Value) -> Result<Option<String>, LocalError> {
        let checked = self.node.collection::<Value>(name)?.check_retention(policy(body));
        Ok(checked.err().map(|error| error.to_string()))
    }

    async fn group_difference(
        &self,
        name: &str,
        body: &Value,
        _: bool,
    ) -> Result<Result<GroupDifference, String>, LocalError> {
        let preview = self.node.preview_group(name, groups::change(body)).await;
        Ok(preview.map(groups::difference).map_err(|error| error.to_string()))
    }

    async fn rules(&self) -> Result<BTreeMap<String, Value>, LocalError> {
        Ok(self.node.rules()?)
    }

    async fn settings(&self, collection: &'static str) -> Result<Vec<Value>, LocalError> {
        Ok(self.node.setting_documents(collection).await?)
    }

    async fn record_origin(&self, name: &str, settings: &FileSettings) -> Result<(), LocalError> {
        Ok(self.node.record_file_settings(name, settings).await?)
    }

    async fn leeway(&self, name: &str, is_for_history: bool) -> Result<Leeway, LocalError> {
        let collection = self.node.collection::<Value>(name)?;
        let gap = match collection.gap() {
            Err(ReadError::Denied(denial)) => return Ok(Leeway::Unknown(denial.to_string())),
            Ok(Some(CollectionGap::Alone(_))) if self.starts_alone => None,
            gap => gap?,
        };
        // All pods have the file. One that does not see the other clusters must not do what its gateway refuses.
        let hidden = (is_for_history && !self.is_gateway)
            .then(|| "only a gateway knows the other clusters".to_owned());
        let found = CollectionUse {
            reason: gap.map(|gap| gap.to_string()).or(hidden),
            unheard_peer: collection.unheard_peer()?.filter(|_| !self.starts_alone),
            // Last, so that the store has what the peers have sent until now.
            used: collection.is_used().await?,
        };
        Ok(found.leeway(is_for_history))
    }
}
