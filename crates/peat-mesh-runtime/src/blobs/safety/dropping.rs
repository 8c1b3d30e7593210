//! Makes space on a leaf: drops its oldest blobs that are not pinned, and that its hub has.
//!
//! The hub is asked right before each drop, because it can have lost a blob since it confirmed it. So a leaf without a link drops
//! nothing. For that time, it keeps some space free, at the cost of its own uploads only: it has fetched the others to use them.
//!
//! If only a hub that is down has the oldest blobs, the leaf first sends them to the hub that it is connected to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use peat_mesh_core::index::blob_refs::Policy;
use peat_mesh_core::wire::LeafWarning;
use peat_mesh_core::{ConnId, EndpointId};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info};

use super::BlobSafety;
use super::delivery::hub;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::find::Availability;
use crate::blobs::quota::{SpaceNeed, WholeBlob, in_blocks};
use crate::blobs::stored::room::{ARRIVED, BlobArrival, DROPPED};
use crate::blobs::stored::{PINNED, tag};
use crate::patience::allowance;
use crate::sleep::HubNeed;

/// A leaf with a link keeps this part of its space for blobs free.
const HEADROOM_PARTS: u64 = 10;
/// How often a leaf tries that while too little is free.
const HEADROOM_EVERY: Duration = Duration::from_secs(10);
/// Most open questions to the hub.
const ASKED_COUNT_MAX: usize = 16;
/// After this time, the hub is asked again about the blobs that it lacked.
const DENIED_FOR: Duration = Duration::from_secs(3_600);
/// Longest wait until a leaf that has slept has a hub, apart from round trips. It ends earlier when all hubs have failed.
const CONNECT_WITHIN: Duration = Duration::from_secs(30);
/// How long a leaf whose hub has stopped responding waits for another one, apart from round trips.
const FAILOVER_WITHIN: Duration = Duration::from_secs(10);
/// How long the views can then take to show that hub.
const VIEWS_WITHIN: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DropCause {
    /// An upload or a fetch needs all of the space. Less is of no use.
    Transfer,
    Headroom,
}

/// The blobs that the hub of one connection lacked.
struct DeniedBlobs {
    conn: ConnId,
    since: Instant,
    blobs: BTreeSet<BlobHash>,
    /// Whether the hub has left the last question without a reply.
    is_hub_silent: bool,
}

impl BlobSafety {
    /// Answers the requests for space, until the node stops.
    pub(super) async fn drop_for_space(&self) {
        let stored = &self.fetcher.stored;
        let Some(room) = stored.room.get() else { return };
        let mut requests = room.drops.requested.lock().await;
        let mut urgent = room.urgent_drops.requested.lock().await;
        let mut denied = None;
        let mut look_at = Some(Instant::now() + HEADROOM_EVERY);
        loop {
            let next_request = async {
                tokio::select! {
                    request = urgent.recv() => request.zip(Some(true)),
                    request = requests.recv() => request.zip(Some(false)),
                }
            };
            tokio::select! {
                Some(((need, reply), is_urgent)) = next_request => {
                    if !reply.is_closed() {
                        let _need = if is_urgent { self.connect_for_space().await } else { None };
                        let is_free = self.free(need, DropCause::Transfer, &mut denied).await
                            || self.until_other_hub(denied.as_ref()).await
                                && self.free(need, DropCause::Transfer, &mut denied).await;
                        // The caller can give up meanwhile.
                        let _ = reply.send(is_free);
                    }
                }
                () = room.arrived.notified() => look_at = look_at.or(Some(Instant::now() + HEADROOM_EVERY)),
                () = sleep_until(look_at.unwrap_or_else(Instant::now)), if look_at.is_some() => {
                    let is_free = self.free(self.headroom(), DropCause::Headroom, &mut denied).await;
                    look_at = (!is_free).then(|| Instant::now() + HEADROOM_EVERY);
                }
            }
        }
    }

    fn headroom(&self) -> SpaceNeed {
        SpaceNeed::of(self.fetcher.stored.space.capacity_bytes() / HEADROOM_PARTS)
    }

    /// Makes space for the uploads of the next sleep.
    pub(super) async fn make_headroom(&self) {
        if self.fetcher.stored.room.get().is_some() {
            self.free(self.headroom(), DropCause::Headroom, &mut None).await;
        }
    }

    /// Wakes a leaf that sleeps, and waits until the views have its hub.
    async fn connect_for_space(&self) -> Option<HubNeed> {
        let rtt = self.fetcher.stored.room.get()?.hub_round_trip();
        let need = self.fetcher.sleep.connect(allowance(CONNECT_WITHIN, rtt)).await;
        if self.fetcher.sleep.view().is_some() {
            let _ = timeout(VIEWS_WITHIN, self.views.clone().wait_for(|views| hub(views).is_some())).await;
        }
        need
    }

    /// Waits until the leaf has replaced a hub that has stopped responding. Returns whether it has.
    async fn until_other_hub(&self, asked: Option<&DeniedBlobs>) -> bool {
        let silent = asked.filter(|asked| asked.is_hub_silent && self.views().len() > 1);
        let Some((silent, room)) = silent.zip(self.fetcher.stored.room.get()) else { return false };
        let mut views = self.views.clone();
        let replaced = views.wait_for(|views| hub(views).is_some_and(|(_, conn)| conn != silent.conn));
        timeout(allowance(FAILOVER_WITHIN, room.hub_round_trip()), replaced)
            .await
            .is_ok_and(|views| views.is_ok())
    }

    /// Returns whether this leaf has a hub whose word allows it to drop blobs.
    pub(in crate::blobs) fn can_drop(&self) -> bool {
        let views = self.views();
        // The hub does not know the references in documents that wait here, and keeps only the blobs that this leaf has sent.
        hub(&views).is_some()
            && views
                .iter()
                .all(|view| !view.warnings.has(LeafWarning::OverShare) && view.lost_settings.is_empty())
    }

    /// Drops blobs until a need can be met. Returns whether it can.
    async fn free(&self, need: SpaceNeed, cause: DropCause, denied: &mut Option<DeniedBlobs>) -> bool {
        if let Some((room, (hub, _))) = self.fetcher.stored.room.get().zip(hub(&self.views())) {
            room.set_hub_round_trip(self.fetcher.providers.round_trip(hub));
        }
        self.fetcher.stored.delete_earlier_for(need).await;
        let space = &self.fetcher.stored.space;
        let lacking = space.lacking_bytes(need);
        let Some((hub, conn)) = hub(&self.views()).filter(|_| lacking > 0) else { return lacking == 0 };
        if !self.can_drop() {
            return false;
        }
        denied.take_if(|denied| denied.conn != conn || denied.since.elapsed() >= DENIED_FOR);
        let denied = denied.get_or_insert_with(|| DeniedBlobs {
            conn,
            since: Instant::now(),
            blobs: BTreeSet::new(),
            is_hub_silent: false,
        });
        let dropping = async {
            self.drop_oldest(hub, lacking, cause, denied).await?;
            if !denied.blobs.is_empty()
                && !denied.is_hub_silent
                && self.deliver_oldest_again((hub, conn), need, cause).await?
            {
                self.drop_oldest(hub, space.lacking_bytes(need), cause, denied).await?;
            }
            Ok::<_, BlobError>(())
        };
        // The check `blobs` reports a store that fails.
        if let Err(cause) = dropping.await {
            debug!(%cause, "Cannot drop blobs");
        }
        space.lacking_bytes(need) == 0
    }

    /// Sends this hub as many of the blobs that it expects from another hub as a need requires. Returns whether there were any.
    async fn deliver_oldest_again(
        &self,
        current: (EndpointId, ConnId),
        need: SpaceNeed,
        cause: DropCause,
    ) -> Result<bool, BlobError> {
        let lacking_bytes = self.fetcher.stored.space.lacking_bytes(need);
        let Some(deliveries) = self.references.deliveries.get().filter(|_| lacking_bytes > 0) else {
            return Ok(false);
        };
        let mut candidates = self.droppable(current.0, cause, &BTreeSet::new()).await?;
        let possible_bytes: u64 = candidates.iter().map(|blob| in_blocks(blob.size)).sum();
        if cause == DropCause::Transfer && possible_bytes < lacking_bytes {
            return Ok(false);
        }
        let delivering = async {
            // A leaf that has just connected does not know yet what this hub says about them.
            self.until_answered(deliveries, current, candidates.iter().map(|blob| blob.hash).collect()).await;
            let (mut chosen, mut chosen_bytes) = (Vec::new(), 0);
            while chosen_bytes < lacking_bytes
                && let Some(blob) = candidates.pop()
            {
                if deliveries.ledger().deliver_again(blob.hash) {
                    chosen.push(blob.hash);
                    chosen_bytes += in_blocks(blob.size);
                }
            }
            self.until_answered(deliveries, current, chosen).await;
            chosen_bytes > 0
        };
        let mut views = self.views.clone();
        Ok(tokio::select! {
            has_delivered = delivering => has_delivered,
            _ = views.wait_for(|views| hub(views) != Some(current)) => false,
        })
    }

    async fn drop_oldest(
        &self,
        hub: EndpointId,
        lacking_bytes: u64,
        cause: DropCause,
        denied: &mut DeniedBlobs,
    ) -> Result<(), BlobError> {
        denied.is_hub_silent = false;
        let mut candidates = self.droppable(hub, cause, &denied.blobs).await?;
        let mut possible_bytes: u64 = candidates.iter().map(|blob| in_blocks(blob.size)).sum();
        let mut confirmed = Vec::new();
        let mut chosen_bytes = 0;
        loop {
            if cause == DropCause::Transfer && possible_bytes < lacking_bytes {
                return Ok(());
            }
            let mut asked = Vec::new();
            while chosen_bytes < lacking_bytes
                && asked.len() < ASKED_COUNT_MAX
                && let Some(blob) = candidates.pop()
            {
                chosen_bytes += in_blocks(blob.size);
                asked.push(blob);
            }
            if asked.is_empty() {
                return self.drop_all(&confirmed).await;
            }
            let questions = Vec::from_iter(asked.iter().map(|blob| self.ask(hub, blob.hash, 0)));
            let answers = join_all(questions).await;
            for (blob, answer) in asked.into_iter().zip(answers) {
                match answer {
                    Some((Availability::Whole, _)) => confirmed.push(blob),
                    Some(_) => {
                        denied.blobs.insert(blob.hash);
                        chosen_bytes -= in_blocks(blob.size);
                        possible_bytes -= in_blocks(blob.size);
                    }
                    None => {
                        denied.is_hub_silent = true;
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Returns the blobs about which the hub is worth asking, the oldest last.
    async fn droppable(
        &self,
        hub: EndpointId,
        cause: DropCause,
        denied: &BTreeSet<BlobHash>,
    ) -> Result<Vec<WholeBlob>, BlobError> {
        let stored = &self.fetcher.stored;
        let deliveries = self.references.deliveries.get();
        let mut blobs = stored.space.whole();
        blobs.retain(|blob| {
            self.fetcher.holders.of(blob.hash) == Some(hub)
                || !denied.contains(&blob.hash)
                    && deliveries.is_none_or(|all| all.ledger().is_delivered(blob.hash))
        });
        let pinned = BTreeMap::from_iter(stored.files.tags(PINNED).await?);
        let arrivals = BTreeMap::from_iter(stored.files.tags(ARRIVED).await?);
        let arrival = |hash: BlobHash| arrivals.get(&hash).map(BlobArrival::unpack).unwrap_or_default();
        blobs.retain(|blob| {
            !pinned.contains_key(&blob.hash) && (cause == DropCause::Transfer || arrival(blob.hash).is_upload)
        });
        blobs.sort_by_cached_key(|blob| std::cmp::Reverse(arrival(blob.hash).number));
        Ok(blobs)
    }

    async fn drop_all(&self, blobs: &[WholeBlob]) -> Result<(), BlobError> {
        let stored = &self.fetcher.stored;
        let mut locks = Vec::new();
        let mut bytes = 0;
        for blob in blobs {
            let Ok(lock) = stored.lock(blob.hash).try_lock_owned() else { continue };
            // The pin of a new reference can be on its way.
            let policy = self.references.among(vec![blob.hash]).await?.pop().map(|blob| blob.policy);
            if policy == Some(Policy::Pinned) || stored.has_tag(PINNED, blob.hash).await? {
                continue;
            }
            if policy.is_some_and(Policy::is_fetched) {
                stored.files.set_tag(&tag(DROPPED, blob.hash), [0; 32]).await?;
            }
            stored.untag(blob.hash).await?;
            locks.push(lock);
            bytes += blob.size;
        }
        if !locks.is_empty() {
            // Otherwise, a start after a crash would take the blobs for lost.
            stored.files.sync_index().await?;
            stored.files.sync_inventory().await?;
            stored.collector.collect().await?;
            info!(blobs = locks.len(), bytes, "Dropped the oldest blobs that the hub has, to make space");
        }
        Ok(())
    }
}
