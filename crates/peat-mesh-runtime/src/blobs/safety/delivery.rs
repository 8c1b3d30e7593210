//! Offers the blobs of a leaf to its hub. `leaves/deliveries.rs` decides which, and when.

use std::convert::Infallible;
use std::sync::MutexGuard;
use std::time::Duration;

use peat_mesh_core::sync::{PeerView, SyncVerdict};
use peat_mesh_core::{ConnId, EndpointId};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, info};

use super::BlobSafety;
use crate::blobs::api::{BlobHash, UndeliveredBlobs};
use crate::blobs::holders::BlobKey;
use crate::blobs::leaves::deliveries::{Deliveries, DeliveryLedger, NextOffer, OFFERED};
use crate::blobs::leaves::offers::{HubAnswer, OfferReply, OfferedBlob};
use crate::blobs::stored::tag;
use crate::patience::{LinkProgress, StallTimer, allowance};

/// Changes are gathered for this long. The document of an upload usually reaches the hub meanwhile.
const GATHER: Duration = Duration::from_millis(200);
/// How long the first offer on a LAN waits for the documents, without which the hub wants no blob.
const SYNC_WITHIN: Duration = Duration::from_secs(10);
/// Wait after an offer without a reply. It doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(600);
/// How long a leaf waits for a hub that neither fetches nor rejects its blobs. The hub may be busy with those of other leaves.
const DELIVERY_STALL: Duration = Duration::from_secs(90);
/// How often that wait looks for progress.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) fn hub(views: &[PeerView]) -> Option<(EndpointId, ConnId)> {
    views.iter().find_map(|view| Some((view.peer, view.conn?)))
}

/// Returns whether this leaf has caught up with its hub on this connection. Until then, the hub can lack the document that
/// references a blob, so its refusal of that blob is not final.
fn has_synced(views: &[PeerView], conn: ConnId) -> bool {
    views.iter().any(|view| view.conn == Some(conn) && view.verdict_since(0) == SyncVerdict::CaughtUp)
}

/// Returns a number that changes whenever the earlier answers of the hub may be wrong. That is so after each of its starts,
/// because its disk may be new or restored, and when documents that have waited for a lost setting can reach it.
fn hub_run(views: &[PeerView], conn: ConnId) -> Option<u64> {
    let view = views.iter().find(|view| view.conn == Some(conn))?;
    Some(view.incarnation?.wrapping_add(view.lost_settings.len() as u64))
}

impl BlobSafety {
    /// Returns `None` unless this node is a leaf that may write.
    pub(crate) fn undelivered(&self) -> Option<UndeliveredBlobs> {
        Some(self.current_ledger(self.references.deliveries.get()?).undelivered())
    }

    /// Offers the blobs again that the hub has reported as lost.
    pub(crate) fn offer_lost(&self, keys: &[BlobKey]) {
        if let Some(deliveries) = self.references.deliveries.get() {
            deliveries.ledger().lost_at_hub(keys);
            deliveries.changed.notify_one();
        }
    }

    /// Makes the next [`BlobSafety::until_delivered`] ask again for blobs that the hub has rejected before `begun`.
    pub(crate) fn offer_rejected(&self, begun: Instant) {
        if let Some(deliveries) = self.references.deliveries.get() {
            deliveries.ledger().offer_rejected(begun);
        }
    }

    /// Returns whether this leaf has given up waiting for a hub to fetch a blob.
    pub(super) fn is_stalled(&self, hash: BlobHash, hub: EndpointId) -> bool {
        let deliveries = self.references.deliveries.get();
        deliveries.is_some_and(|deliveries| deliveries.ledger().is_stalled(hash, hub, Instant::now()))
    }

    /// Waits until the hub has or refuses each blob. It must have the documents that were written before `begun`.
    pub(crate) async fn until_delivered(&self, begun: Instant) {
        let Some(deliveries) = self.references.deliveries.get() else { return };
        self.current_ledger(deliveries).synced(begun);
        deliveries.changed.notify_one();
        loop {
            let updated = deliveries.updated.notified();
            let conn = hub(&self.views()).map(|(_, conn)| conn);
            if deliveries.ledger().is_done(conn) {
                return;
            }
            updated.await;
        }
    }

    /// Works like [`BlobSafety::until_delivered`], but only for the blobs that are here now, and gives up on a delivery that stalls.
    pub(super) async fn until_offered(&self, hub: (EndpointId, ConnId), begun: Instant) {
        let Some(deliveries) = self.references.deliveries.get() else { return };
        let open = {
            let mut ledger = self.current_ledger(deliveries);
            ledger.synced(begun);
            ledger.offer_due(hub.0, begun)
        };
        let stalled = self.until_answered(deliveries, hub, open).await;
        if !stalled.is_empty() {
            info!(
                files = stalled.len(),
                "The hub is not fetching the files of this leaf, trying again at a later sync"
            );
            deliveries.ledger().stalled(hub.0, stalled, Instant::now());
        }
    }

    /// Waits until the hub has or rejects each of these blobs. Returns those that are left if the delivery stalls.
    pub(super) async fn until_answered(
        &self,
        deliveries: &Deliveries,
        (hub, conn): (EndpointId, ConnId),
        mut open: Vec<BlobHash>,
    ) -> Vec<BlobHash> {
        deliveries.changed.notify_one();
        let mut timer = StallTimer::start(DELIVERY_STALL);
        let mut count = 0;
        loop {
            let updated = deliveries.updated.notified();
            let open_count = open.len();
            {
                let ledger = deliveries.ledger();
                open.retain(|hash| !ledger.is_answered(*hash, conn));
            }
            // A response that stalls ends by itself, and one that repeats an earlier one doesn't count.
            count += u64::from(open.len() < open_count || self.fetcher.responses.is_any_running());
            let link = LinkProgress { rtt: self.fetcher.providers.round_trip(hub), count };
            if open.is_empty() || timer.time_left(link).is_none() {
                return open;
            }
            let _ = timeout(LOOK_EVERY, updated).await;
        }
    }

    /// Returns the ledger with the blobs that are here now.
    fn current_ledger<'a>(&self, deliveries: &'a Deliveries) -> MutexGuard<'a, DeliveryLedger> {
        let mut ledger = deliveries.ledger();
        let stored = &self.fetcher.stored;
        let whole = stored.space.whole().into_iter().filter(|blob| !stored.corruption.is_known(blob.hash));
        ledger.set_blobs(&whole.map(|blob| (blob.hash, blob.size)).collect(), Instant::now());
        ledger
    }

    /// Offers the blobs to one hub after the other, until the node stops.
    pub(super) async fn deliver(&self) {
        let Some(deliveries) = self.references.deliveries.get() else { return };
        let mut views = self.views.clone();
        loop {
            let current = hub(&self.views());
            let changed = async { views.wait_for(|views| hub(views) != current).await.is_ok() };
            tokio::select! {
                is_running = changed => if !is_running { return },
                never = self.deliver_to(current, deliveries) => match never {},
            }
            if let Some((peer, _)) = current {
                self.fetcher.providers.forget(peer);
                self.fetcher.responses.forget_requests();
            }
        }
    }

    /// Without a hub, this only keeps the tags up to date.
    async fn deliver_to(&self, hub: Option<(EndpointId, ConnId)>, deliveries: &Deliveries) -> Infallible {
        if let Some((peer, conn)) = hub {
            let time = allowance(SYNC_WITHIN, self.fetcher.providers.round_trip(peer));
            let mut views = self.views.clone();
            let _ = timeout(time, views.wait_for(|views| has_synced(views, conn))).await;
            if let Some(run) = hub_run(&self.views(), conn) {
                deliveries.ledger().connected(conn, run, Instant::now());
            }
            // A power cut can lose the saved holders, and this run of the hub isn't asked again.
            let confirmed = deliveries.ledger().confirmed(conn);
            for hash in confirmed.into_iter().filter(|hash| self.fetcher.holders.of(*hash).is_none()) {
                self.fetcher.holders.record(hash, peer, true);
            }
        }
        let mut retry = RETRY_MIN;
        loop {
            let next = {
                let mut ledger = self.current_ledger(deliveries);
                hub.map(|(peer, conn)| (peer, conn, ledger.next_offer(conn, Instant::now())))
            };
            self.store_answers(deliveries).await;
            deliveries.updated.notify_waiters();
            let changed = async {
                deliveries.changed.notified().await;
                sleep(GATHER).await;
            };
            match next {
                None | Some((.., NextOffer::Nothing)) => changed.await,
                Some((.., NextOffer::At(at))) => _ = timeout_at(at, changed).await,
                Some((peer, conn, NextOffer::Now(offer))) => {
                    let has_synced = has_synced(&self.views(), conn);
                    let run = hub_run(&self.views(), conn);
                    match self.ask_hub(peer, &offer).await {
                        Ok(mut reply) => {
                            retry = RETRY_MIN;
                            reply.run = run.unwrap_or(reply.run);
                            deliveries.ledger().record(conn, &offer, &reply, has_synced, Instant::now());
                        }
                        Err(cause) => {
                            debug!(%cause, "Cannot offer blobs to the hub, retrying");
                            sleep(retry).await;
                            retry = (retry * 2).min(RETRY_MAX);
                        }
                    }
                }
            }
        }
    }

    /// Returns the answers of a hub, and records which of the blobs it holds.
    async fn ask_hub(&self, hub: EndpointId, offer: &[OfferedBlob]) -> Result<OfferReply, String> {
        let reply = self.fetcher.providers.offer(hub, offer).await?;
        for (blob, answer) in offer.iter().zip(&reply.answers) {
            self.fetcher.holders.record(blob.hash, hub, *answer == HubAnswer::OnDisk);
        }
        Ok(reply)
    }

    async fn store_answers(&self, deliveries: &Deliveries) {
        let stored = &self.fetcher.stored;
        let unstored = deliveries.ledger().take_unstored();
        for (hash, value) in unstored {
            let done = match value {
                Some(value) => stored.files.set_tag(&tag(OFFERED, hash), value).await,
                None => stored.unmark(OFFERED, hash).await,
            };
            // The check `blobs` reports a store that fails, and the answers in memory stay valid.
            if let Err(cause) = done {
                return debug!(%cause, "Cannot store which blobs a hub has");
            }
        }
    }
}
