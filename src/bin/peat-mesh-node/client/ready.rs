//! Asks a node whether it has caught up with its peers.

use serde::Deserialize;

use super::{Client, ClientError};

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

/// Returns why the node has not caught up since its start; `None` if it has.
pub(crate) async fn unfinished_start(client: &Client) -> Result<Option<String>, ClientError> {
    let obstacle = start_obstacle(client).await?;
    Ok(obstacle.map(|obstacle| format!("this node has not caught up since its start: {obstacle}")))
}

/// Returns what the start of the node waits for, in the node's words; `None` if the start is over.
pub(crate) async fn start_obstacle(client: &Client) -> Result<Option<String>, ClientError> {
    let ReadyState { checks } = client.get("/ready").await?.json().await?;
    let failed = checks.into_iter().find(|check| check.name == "sync" && !check.ok);
    Ok(failed.map(|check| check.detail))
}
