//! Asks a node whether it can lack documents of a collection.

use reqwest::StatusCode;
use serde::Deserialize;

use crate::client::{Client, ClientError};

#[derive(Deserialize)]
struct CollectionState {
    reason: Option<String>,
}

#[derive(Deserialize)]
struct ReadyState {
    checks: Vec<ReadyCheck>,
}

#[derive(Deserialize)]
struct ReadyCheck {
    name: String,
    ok: bool,
    detail: String,
}

/// Returns why the node can lack documents; `None` if it has all. Fails if the node does not receive the collection.
pub(super) async fn find(client: &Client, collection: &str) -> Result<Option<String>, ClientError> {
    let response = client.get(&format!("/collections/{collection}/sync")).await?;
    if response.status != StatusCode::NOT_FOUND {
        return Ok(response.good().await?.json::<CollectionState>().await?.reason);
    }
    // Up to version 0.2, a node only tells whether it has caught up since its start.
    let ReadyState { checks } = client.get("/ready").await?.json().await?;
    let failed = checks.into_iter().find(|check| check.name == "sync" && !check.ok);
    Ok(failed.map(|check| format!("this node has not caught up since its start: {}", check.detail)))
}
