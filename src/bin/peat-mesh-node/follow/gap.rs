//! Asks a node whether it can lack documents of a collection.

use reqwest::StatusCode;
use serde::Deserialize;

use crate::client::{Client, ClientError, unfinished_start};

#[derive(Deserialize)]
struct CollectionState {
    reason: Option<String>,
}

/// Returns why the node can lack documents; `None` if it has all. Fails if the node does not receive the collection.
pub(super) async fn find(client: &Client, collection: &str) -> Result<Option<String>, ClientError> {
    let response = client.get(&format!("/collections/{collection}/sync")).await?;
    if response.status != StatusCode::NOT_FOUND {
        return Ok(response.good().await?.json::<CollectionState>().await?.reason);
    }
    // Up to version 0.2, a node only tells whether it has caught up since its start.
    unfinished_start(client).await
}
