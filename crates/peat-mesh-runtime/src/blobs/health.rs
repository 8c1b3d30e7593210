//! Watches the blob store, for the check `blobs` of `/ready`. iroh-blobs stops for good after an error of its index, and
//! reports that only by failing each later call.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{error, info};

use super::api::BlobHash;
use super::gc::references::References;
use super::stored::StoredBlobs;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// How long the index may take to answer, in seconds.
const ANSWER_SECS_MAX: u64 = 30;
/// Most lost blobs that a report names.
const NAMED_COUNT_MAX: usize = 5;

/// The state of the blob store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum BlobHealth {
    /// The store works.
    #[default]
    Good,
    /// The store works, but has lost blobs that no peer has sent yet. The text names them.
    Incomplete(String),
    /// The store fails. The text has the cause and the remedy.
    Failed(String),
}

/// Checks the store, and syncs its inventory. Never returns.
pub(super) async fn watch(
    stored: Arc<StoredBlobs>,
    references: Arc<References>,
    health: watch::Sender<BlobHealth>,
) {
    loop {
        let checked = timeout(Duration::from_secs(ANSWER_SECS_MAX), stored.files.check()).await;
        let now = match checked {
            Ok(Ok(())) => {
                let mut lost = references.claims.lost();
                lost.retain(|hash| references.is_wanted(*hash));
                if lost.is_empty() { BlobHealth::Good } else { BlobHealth::Incomplete(describe(&lost)) }
            }
            Ok(Err(error)) => BlobHealth::Failed(error.to_string()),
            Err(_) => BlobHealth::Failed(format!("the blob store has not answered for {ANSWER_SECS_MAX} s")),
        };
        match (health.send_replace(now.clone()), now) {
            (BlobHealth::Failed(_), BlobHealth::Failed(_)) => {}
            (_, BlobHealth::Failed(reason)) => error!("This node is not ready: {reason}"),
            (BlobHealth::Failed(_), _) => info!("The blob store works again"),
            (BlobHealth::Incomplete(_), BlobHealth::Good) => info!("No lost blob is left to fetch"),
            _ => {}
        }
        sleep(CHECK_EVERY).await;
    }
}

fn describe(lost: &[BlobHash]) -> String {
    let named: Vec<_> = lost.iter().take(NAMED_COUNT_MAX).map(BlobHash::to_string).collect();
    let more = if lost.len() > named.len() { ", …" } else { "" };
    format!(
        "blobs that this node has lost, and that no peer has sent yet: {} ({}{more})",
        lost.len(),
        named.join(", ")
    )
}
