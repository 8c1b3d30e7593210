//! Asks a node whether it can lack documents of a collection.

use serde::Deserialize;

use crate::client::{Client, ClientError};

#[derive(Deserialize)]
struct CollectionState {
    reason: Option<String>,
}

/// Returns why the node can lack documents; `None` if it has all. Fails if the node does not receive the collection.
pub(super) async fn find(client: &Client, collection: &str) -> Result<Option<String>, ClientError> {
    let response = client.get(&format!("/collections/{collection}/sync")).await?;
    Ok(response.good().await?.json::<CollectionState>().await?.reason)
}
