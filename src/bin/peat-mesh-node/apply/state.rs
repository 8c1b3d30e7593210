//! Asks a node what `apply` must know before its first change.

use peat_mesh::check_ttl;
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::Value;

use super::file::{Declarations, DeclaredHistory};
use crate::client::{Client, ClientError};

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

#[derive(Deserialize)]
struct CollectionUse {
    reason: Option<String>,
    used: bool,
    unheard_peer: Option<String>,
}

/// Returns the settings, indexes and rules of the node. It has them also for collections that it does not take.
pub(super) async fn read(client: &Client) -> Result<Declarations, ClientError> {
    let mut all = Declarations::new();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rules: Value = client.get("/rules").await?.good().await?.json().await?;
    for found in rules["rules"].as_array().into_iter().flatten() {
        all.entry(text(&found["collection"])).or_default().rule = Some(found["rule"].clone());
    }
    for found in client.documents("_collections").await? {
        let declared = all.entry(text(&found["id"])).or_default();
        declared.history = Some(DeclaredHistory::Latest);
        let ttl = found["document"]["ttl_ms"].as_u64().map(|ms| format!("{ms}ms"));
        declared.ttl = ttl.map(|ttl| check_ttl(&ttl).unwrap_or(ttl));
    }
    for found in client.documents("_indexes").await? {
        if let Some((collection, name)) = text(&found["id"]).split_once(':') {
            let definition =
                serde_json::from_str(&text(&found["document"]["definition"])).unwrap_or_default();
            all.entry(collection.to_owned()).or_default().indexes.insert(name.to_owned(), definition);
        }
    }
    Ok(all)
}

/// Returns whether the history of a collection can change, or else its `ttl`.
pub(super) async fn leeway(client: &Client, name: &str, is_for_history: bool) -> Result<Leeway, ClientError> {
    let response = client.get(&format!("/collections/{name}/sync")).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(Leeway::Unknown("this node is too old to tell whether peers have documents".to_owned()));
    }
    let CollectionUse { reason, used, unheard_peer } = match response.good().await {
        Ok(response) => response.json().await?,
        Err(error) if error.is_refusal() => return Ok(Leeway::Unknown(error.to_string())),
        Err(error) => return Err(error),
    };
    if used && is_for_history {
        return Ok(Leeway::Used);
    }
    let unheard = unheard_peer.filter(|_| is_for_history);
    let unheard = unheard.map(|peer| format!("{peer} is not connected, or does not send it to this node"));
    Ok(reason.or(unheard).map_or(Leeway::Free, Leeway::Unsure))
}
