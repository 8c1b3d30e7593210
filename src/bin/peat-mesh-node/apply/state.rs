//! Asks a node what `apply` must know before its first change.

use std::collections::BTreeMap;

use peat_mesh::check_ttl;
use peat_mesh::checks::{FileSettings, SettingKind, is_strict_schema};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::file::{Declarations, DeclaredHistory};
use crate::client::{Client, ClientError};
use crate::collection::retention;
use crate::group::GroupDifference;

/// Whether the settings of a collection can change.
pub(super) enum Leeway {
    Free,
    /// The collection has or had documents, so its history stays.
    Used,
    /// Peers can have what the node lacks, for this reason. It can pass.
    Unsure(String),
    /// The node cannot know the collection, for this reason.
    Unknown(String),
}

/// What a node knows of the documents of a collection.
#[derive(Deserialize)]
pub(super) struct CollectionUse {
    /// Why the node can lack documents.
    pub(super) reason: Option<String>,
    pub(super) used: bool,
    pub(super) unheard_peer: Option<String>,
}

impl CollectionUse {
    pub(super) fn leeway(self, is_for_history: bool) -> Leeway {
        if self.used && is_for_history {
            return Leeway::Used;
        }
        let unheard = self.unheard_peer.filter(|_| is_for_history);
        let unheard =
            unheard.map(|peer| format!("{peer} is not connected, or does not send it to this node"));
        self.reason.or(unheard).map_or(Leeway::Free, Leeway::Unsure)
    }
}

/// The node that gets a file: over HTTP, or in this process.
pub(super) trait ApplyTarget {
    type Error;

    /// Returns why the node would refuse this retention for a collection.
    async fn retention_refusal(&self, name: &str, body: &Value) -> Result<Option<String>, Self::Error>;

    /// Returns what a body would change in a group, or why the node would refuse it.
    async fn group_difference(
        &self,
        name: &str,
        body: &Value,
        force: bool,
    ) -> Result<Result<GroupDifference, String>, Self::Error>;

    /// Returns the rules by collection.
    async fn rules(&self) -> Result<BTreeMap<String, Value>, Self::Error>;

    /// Returns the documents of a collection with settings, each with `id` and `document`.
    async fn settings(&self, collection: &'static str) -> Result<Vec<Value>, Self::Error>;

    /// Returns whether the history of a collection can change, or else its `ttl`.
    async fn leeway(&self, name: &str, is_for_history: bool) -> Result<Leeway, Self::Error>;

    /// Records which settings a collection has from a file.
    async fn record_origin(&self, name: &str, settings: &FileSettings) -> Result<(), Self::Error>;
}

/// Returns the settings, indexes and rules of the node. It has them also for collections that it does not take.
pub(super) async fn read<T: ApplyTarget>(node: &T) -> Result<Declarations, T::Error> {
    let mut all = Declarations::new();
    // First, because only this refusal says that the command needs an admin.
    for (collection, rule) in node.rules().await? {
        all.entry(collection).or_default().rule = Some(rule);
    }
    for kind in SettingKind::ALL {
        use SettingKind::*;
        let declare: fn(&mut Declarations, String, &Value) = match kind {
            Retention => {
                |all, id, found| all.entry(id).or_default().retention = Some(retention::from_document(found))
            }
            Latest => |all, id, found| {
                let declared = all.entry(id).or_default();
                declared.history = Some(DeclaredHistory::Latest);
                let ttl = found["ttl_ms"].as_u64().map(|ms| format!("{ms}ms"));
                declared.ttl = ttl.map(|ttl| check_ttl(&ttl).unwrap_or(ttl));
            },
            Schema => |all, id, found| {
                let declared = all.entry(id).or_default();
                declared.schema = serde_json::from_str(&text(&found["schema"])).ok();
                declared.has_strict_schema = is_strict_schema(found);
            },
            Index => |all, id, found| {
                if let Some((collection, name)) = id.split_once(':') {
                    let definition = serde_json::from_str(&text(&found["definition"])).unwrap_or_default();
                    all.entry(collection.to_owned()).or_default().indexes.insert(name.to_owned(), definition);
                }
            },
            Applied => |all, id, found| {
                if let Some(name) = id.strip_prefix(FileSettings::ID_PREFIX) {
                    all.entry(name.to_owned()).or_default().from_files =
                        FileSettings::deserialize(found).unwrap_or_default();
                }
            },
            Rule | Block | Token | Login | Repair | FormerKey | Drop => continue,
        };
        for found in node.settings(kind.collection()).await? {
            declare(&mut all, text(&found["id"]), &found["document"]);
        }
    }
    Ok(all)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl ApplyTarget for Client {
    type Error = ClientError;

    async fn retention_refusal(&self, name: &str, body: &Value) -> Result<Option<String>, ClientError> {
        match self.send_json(Method::PUT, &format!("/retention/{name}?dry_run=true"), body).await {
            Err(error) if error.is_refusal() => Ok(Some(error.to_string())),
            answer => answer.map(|_| None),
        }
    }

    async fn group_difference(
        &self,
        name: &str,
        body: &Value,
        force: bool,
    ) -> Result<Result<GroupDifference, String>, ClientError> {
        match self.send_json(Method::PUT, &format!("/groups/{name}?dry_run=true&force={force}"), body).await {
            Err(error) if error.is_refusal() => Ok(Err(error.to_string())),
            answer => Ok(Ok(answer?.json().await?)),
        }
    }

    async fn rules(&self) -> Result<BTreeMap<String, Value>, ClientError> {
        let listed: Value = self.get("/rules").await?.good().await?.json().await?;
        let rules = listed["rules"].as_array().into_iter().flatten();
        Ok(rules.map(|found| (text(&found["collection"]), found["rule"].clone())).collect())
    }

    async fn settings(&self, collection: &'static str) -> Result<Vec<Value>, ClientError> {
        self.documents(collection).await
    }

    async fn record_origin(&self, name: &str, settings: &FileSettings) -> Result<(), ClientError> {
        match self.send_json(Method::PUT, &format!("/collections/{name}/applied"), &json!(settings)).await {
            // A node of 0.7 has no such route. The next plan then reports an omitted setting as kept.
            Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            answer => answer.map(drop),
        }
    }

    async fn leeway(&self, name: &str, is_for_history: bool) -> Result<Leeway, ClientError> {
        let response = self.get(&format!("/collections/{name}/sync")).await?;
        match response.good().await {
            Ok(response) => Ok(response.json::<CollectionUse>().await?.leeway(is_for_history)),
            Err(error) if error.is_refusal() => Ok(Leeway::Unknown(error.to_string())),
            Err(error) => Err(error),
        }
    }
}
