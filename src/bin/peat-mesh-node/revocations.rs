//! Applies new revocations in the secret file while the node runs.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use peat_mesh::Node;
use peat_mesh::tasks::spawn_blocking;
use tracing::{info, warn};

use crate::env;

/// Interval in which the file is checked for a change.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Reads the file whenever it changes. A file that is not valid changes nothing.
pub(crate) async fn follow(node: &Node, file: Option<PathBuf>) -> Infallible {
    let Some(file) = file else { std::future::pending().await };
    // The file can have changed since the start has read it, so the first round reads it, too.
    let mut last: Option<Option<(SystemTime, u64)>> = None;
    loop {
        let path = file.clone();
        let changed = spawn_blocking(move || {
            // Follows links: Kubernetes replaces the target of one.
            let stamp = path.metadata().ok().and_then(|found| Some((found.modified().ok()?, found.len())));
            (last != Some(stamp)).then(|| (stamp, env::read_secret(&path)))
        });
        if let Ok(Some((stamp, secret))) = changed.await {
            let applied = match secret {
                Ok(secret) => node.apply_revocations(&secret).await.map_err(|cause| cause.to_string()),
                Err(cause) => Err(cause),
            };
            match (applied, last.replace(stamp)) {
                (Ok(()), None) => {}
                (Ok(()), Some(_)) => info!(
                    "The secret file has changed: its revocations apply now, and its other lines apply \
                     after a restart"
                ),
                (Err(cause), _) => warn!("Cannot apply the revocations in the secret file: {cause}"),
            }
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
