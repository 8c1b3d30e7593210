//! Decides which uploads go before they expire, when space is short or the node remembers too many.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;
use tracing::info;

use super::{LIFETIME, UploadTurn, Uploads};
use crate::blobs::quota::{SpaceNeed, in_blocks};
use crate::blobs::stored::room::PartEviction;

/// An upload counts as abandoned this long after its last byte. A shorter dead zone never costs a client its part.
const ABANDONED_AFTER: Duration = Duration::from_secs(10 * 60);
/// Most uploads that the node remembers. A further one replaces an idle one.
const UPLOADS_COUNT_MAX: usize = 4_096;

impl UploadTurn {
    fn is_abandoned(&self) -> bool {
        self.progress.hash.is_none() && self.progress.expires + ABANDONED_AFTER <= Instant::now() + LIFETIME
    }
}

impl Uploads {
    /// Answers the requests for space one at a time, so that two transfers do not both remove parts for the same bytes.
    pub(super) async fn evict_on_request(self: Arc<Self>) {
        let mut requests = self.stored.part_room.requested.lock().await;
        while let Some((need, reply)) = requests.recv().await {
            // The caller can give up meanwhile.
            let _ = reply.send(self.evict(need).await);
        }
    }

    /// Removes abandoned uploads, the oldest first. Removes none if all together are too small: a file that can never fit must cost nobody a part.
    async fn evict(self: &Arc<Self>, need: SpaceNeed) -> PartEviction {
        let mut lacking_bytes = self.stored.space.lacking_bytes(need);
        let mut abandoned = self.idle();
        abandoned.retain(|turn| turn.is_abandoned() && turn.progress.offset > 0);
        let abandoned_bytes = abandoned.iter().map(|turn| in_blocks(turn.progress.offset)).sum();
        if abandoned_bytes < lacking_bytes {
            return PartEviction::TooLittle { abandoned_bytes };
        }
        abandoned.sort_by_key(|turn| Reverse(turn.progress.expires));
        while lacking_bytes > 0
            && let Some(mut turn) = abandoned.pop()
        {
            turn.remove().await;
            lacking_bytes = lacking_bytes.saturating_sub(in_blocks(turn.progress.offset));
            info!(bytes = turn.progress.offset, "Removed an abandoned upload, to make space");
        }
        PartEviction::Enough
    }

    /// Removes an upload if there are too many: an abandoned one without bytes, a finished one, or else one of the owner that has the most.
    pub(super) async fn make_place(self: &Arc<Self>) {
        if self.table().len() < UPLOADS_COUNT_MAX {
            return;
        }
        let idle = self.idle();
        let mut counts: HashMap<String, usize> = HashMap::new();
        idle.iter().for_each(|turn| *counts.entry(turn.entry.head.owner.clone()).or_default() += 1);
        let rank = |turn: &UploadTurn| {
            (
                turn.is_abandoned() && turn.progress.offset == 0,
                turn.progress.hash.is_some(),
                counts.get(&turn.entry.head.owner).copied(),
                Reverse(turn.progress.expires),
            )
        };
        if let Some(mut turn) = idle.into_iter().max_by_key(rank) {
            // Fails only while the node stops.
            let _ = self.spawn(async move { turn.remove().map(Ok).await }).await;
        }
    }
}
