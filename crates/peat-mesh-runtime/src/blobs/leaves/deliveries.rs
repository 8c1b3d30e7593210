//! What hubs have said about each complete blob of a leaf. No I/O: `safety/delivery.rs` sends the offers, and stores the tags.
//!
//! In: the blobs, changes of their references, and answers. Out: the next offer, and what the garbage collector must keep.
//!
//! Each blob is offered once to each run of a hub, also without a reference here: the hub can have one that the leaf never sees.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use peat_mesh_core::{ConnId, EndpointId};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::offers::{HubAnswer, OFFERED_COUNT_MAX, OfferReply, OfferedBlob};
use crate::blobs::api::{BlobHash, UndeliveredBlobs};
use crate::blobs::holders::{BlobKey, key};

/// Prefix of the tags with the answers. [`BlobDelivery::pack`] makes their 32 bytes.
pub(in crate::blobs) const OFFERED: &str = "offered:";
/// Of the blobs with the same answer, only the newest are offered again. The others follow when these get another answer.
const REPEATED_COUNT_MAX: usize = 16;
/// Shortest and longest pause before a blob is offered again.
const WANTED_PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(60)];
const REJECTED_PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30 * 60)];
const ELSEWHERE_PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(6 * 3_600)];
const UNWANTED_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(24 * 3_600)];
/// Shortest and longest time for which a leaf hangs up without waiting for blobs whose delivery has stalled.
const STALLED_PAUSES: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(30 * 60)];

/// Returns the pause after an answer that has been the same for `age`; `None` if the answer is final.
fn pause(answer: HubAnswer, age: Duration) -> Option<Duration> {
    let (pause, [min, max]) = match answer {
        HubAnswer::OnDisk => return None,
        HubAnswer::Wanted => (age / 8, WANTED_PAUSES),
        HubAnswer::CannotStore => (age / 2, REJECTED_PAUSES),
        HubAnswer::Elsewhere => (age / 2, ELSEWHERE_PAUSES),
        HubAnswer::Unwanted => (age * 3, UNWANTED_PAUSES),
    };
    Some(pause.clamp(min, max))
}

/// The ledger of a leaf, as its tasks share it.
#[derive(Debug, Default)]
pub(in crate::blobs) struct Deliveries {
    ledger: Mutex<DeliveryLedger>,
    /// Notified when there may be something to offer.
    pub(in crate::blobs) changed: Notify,
    /// Wakes all callers that wait for the delivery.
    pub(in crate::blobs) updated: Notify,
}

impl Deliveries {
    pub(in crate::blobs) fn ledger(&self) -> MutexGuard<'_, DeliveryLedger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct BlobDelivery {
    size: u64,
    /// Whether a hub has confirmed the blob, and none has wanted it since.
    is_delivered: bool,
    answer: Option<HubAnswer>,
    /// The run of the hub that has answered; `None` if it must be asked again.
    run: Option<u64>,
    /// When the answer or a reference last changed.
    since: Instant,
    answered_at: Instant,
    /// Whether the offer that is under way has this blob, and nothing has outdated its answer.
    is_in_offer: bool,
    /// Whether the blob was put up for an offer when the hub had all documents of this leaf.
    is_after_sync: bool,
    /// Whether the blob was put up for an offer at the end of its grace period.
    is_after_grace: bool,
    /// Whether the hub has reported the blob as lost, and has not confirmed it since.
    is_lost_at_hub: bool,
}

impl BlobDelivery {
    fn new(now: Instant) -> Self {
        Self::unpack(&[0; 32], now)
    }

    /// Returns `| run: u64, little endian | has a run | answer, or 0 | is delivered | zeros |`.
    fn pack(&self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&self.run.unwrap_or_default().to_le_bytes());
        bytes[8] = self.run.is_some().into();
        bytes[9] = self.answer.map_or(0, |answer| answer as u8);
        bytes[10] = self.is_delivered.into();
        bytes
    }

    fn unpack(bytes: &[u8; 32], now: Instant) -> Self {
        let answer = HubAnswer::read(bytes[9]);
        Self {
            size: 0,
            is_delivered: bytes[10] == 1,
            answer,
            run: (bytes[8] == 1 && answer.is_some()).then(|| u64::from_le_bytes(bytes.as_chunks().0[0])),
            since: now,
            answered_at: now,
            is_in_offer: false,
            is_after_sync: false,
            is_after_grace: false,
            is_lost_at_hub: false,
        }
    }

    /// Returns whether this run of the hub has answered, and does not fetch the blob from this leaf.
    fn is_answered(&self, run: Option<u64>) -> bool {
        run.is_some() && self.run == run && self.answer != Some(HubAnswer::Wanted)
    }

    fn offer_again(&mut self) {
        self.run = None;
        self.is_in_offer = false;
    }
}

/// Blobs that a hub has neither fetched nor rejected while the leaf waited for that.
#[derive(Debug)]
struct StalledDelivery {
    hub: EndpointId,
    blobs: BTreeSet<BlobHash>,
    since: Instant,
    pause: Duration,
}

/// What a leaf does next.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::blobs) enum NextOffer {
    Now(Vec<OfferedBlob>),
    At(Instant),
    Nothing,
}

/// The state of each complete blob.
#[derive(Debug, Default)]
pub(in crate::blobs) struct DeliveryLedger {
    blobs: BTreeMap<BlobHash, BlobDelivery>,
    /// The last connection, and the run of its hub.
    hub: Option<(ConnId, u64)>,
    /// When a blob with this answer last got another one. The others are likely to follow soon.
    progress: BTreeMap<HubAnswer, Instant>,
    /// Blobs whose tags are outdated.
    unstored: BTreeSet<BlobHash>,
    stalled: Option<StalledDelivery>,
}

impl DeliveryLedger {
    pub(in crate::blobs) fn load(&mut self, tags: &[(BlobHash, [u8; 32])], now: Instant) {
        self.blobs.extend(tags.iter().map(|(hash, bytes)| (*hash, BlobDelivery::unpack(bytes, now))));
    }

    /// Returns the tags that must be set, or deleted if they have no value.
    pub(in crate::blobs) fn take_unstored(&mut self) -> Vec<(BlobHash, Option<[u8; 32]>)> {
        let unstored = std::mem::take(&mut self.unstored);
        unstored.into_iter().map(|hash| (hash, self.blobs.get(&hash).map(BlobDelivery::pack))).collect()
    }

    /// Sets the blobs that the leaf can send, with their sizes in bytes.
    pub(in crate::blobs) fn set_blobs(&mut self, here: &BTreeMap<BlobHash, u64>, now: Instant) {
        self.unstored.extend(self.blobs.keys().filter(|hash| !here.contains_key(hash)));
        self.blobs.retain(|hash, _| here.contains_key(hash));
        for (hash, size) in here {
            self.blobs.entry(*hash).or_insert_with(|| BlobDelivery::new(now)).size = *size;
        }
    }

    /// Forgets the answer for a blob that has got or lost a reference. A new reference also undoes the delivery, because the
    /// hub may have deleted the blob while it had none.
    pub(in crate::blobs) fn reference_changed(&mut self, hash: BlobHash, is_added: bool, now: Instant) {
        if let Some(blob) = self.blobs.get_mut(&hash).filter(|blob| is_added || !blob.is_delivered) {
            *blob = BlobDelivery { size: blob.size, ..BlobDelivery::new(now) };
            self.unstored.insert(hash);
        }
    }

    /// Notes that the hub has all documents that were written before `begun`. It may have refused blobs for lack of them.
    pub(in crate::blobs) fn synced(&mut self, begun: Instant) {
        for blob in self.blobs.values_mut() {
            if !blob.is_after_sync && matches!(blob.answer, None | Some(HubAnswer::Unwanted)) {
                blob.is_after_sync = blob.since < begun;
                blob.offer_again();
            }
        }
    }

    /// Records which run of a hub answers on a connection.
    pub(in crate::blobs) fn connected(&mut self, conn: ConnId, run: u64, now: Instant) {
        if self.hub.replace((conn, run)).is_none_or(|(_, known)| known != run) {
            self.progress.insert(HubAnswer::Wanted, now);
        }
    }

    /// Offers the blobs with these keys again, because the hub has lost them since it confirmed them.
    pub(in crate::blobs) fn lost_at_hub(&mut self, keys: &[BlobKey]) {
        for (hash, blob) in &mut self.blobs {
            // The hub repeats its list in each session. Other answers have pauses of their own.
            if blob.answer == Some(HubAnswer::OnDisk)
                && keys.contains(&key(*hash))
                && !std::mem::replace(&mut blob.is_lost_at_hub, true)
            {
                blob.offer_again();
            }
        }
    }

    /// Returns the blobs that the hub on this connection has confirmed since its start.
    pub(in crate::blobs) fn confirmed(&self, conn: ConnId) -> Vec<BlobHash> {
        let run = self.run(conn);
        let answered = self.blobs.iter().filter(|(_, blob)| blob.is_answered(run) && !blob.is_lost_at_hub);
        answered.filter(|(_, blob)| blob.answer == Some(HubAnswer::OnDisk)).map(|(hash, _)| *hash).collect()
    }

    /// Lets the repeats that are due count as unanswered. Returns the blobs that the leaf waits for before it hangs up on this hub.
    pub(in crate::blobs) fn offer_due(&mut self, hub: EndpointId, now: Instant) -> Vec<BlobHash> {
        let run = self.hub.map(|(_, run)| run);
        let due = HubAnswer::ALL.into_iter().filter_map(|answer| self.repeated(answer, run?));
        for hash in Vec::from_iter(due.filter(|(at, _)| *at <= now).flat_map(|(_, hashes)| hashes)) {
            self.blobs.entry(hash).and_modify(|blob| blob.run = None);
        }
        self.blobs.keys().copied().filter(|hash| !self.is_stalled(*hash, hub, now)).collect()
    }

    /// Returns whether the leaf hangs up on this hub without waiting for a blob.
    pub(in crate::blobs) fn is_stalled(&self, hash: BlobHash, hub: EndpointId, now: Instant) -> bool {
        let stalled = self.stalled.as_ref();
        stalled.is_some_and(|it| it.hub == hub && now < it.since + it.pause && it.blobs.contains(&hash))
    }

    /// Ends the pause of the newest blobs that the hub has rejected before `begun`.
    pub(in crate::blobs) fn offer_rejected(&mut self, begun: Instant) {
        let rejected = self.hub.and_then(|(_, run)| self.repeated(HubAnswer::CannotStore, run));
        for hash in rejected.into_iter().flat_map(|(_, hashes)| hashes) {
            if let Some(blob) = self.blobs.get_mut(&hash).filter(|blob| blob.answered_at < begun) {
                blob.run = None;
            }
        }
    }

    /// Records that the leaf has given up waiting for these blobs. The pause doubles if one of the earlier ones is still undelivered.
    pub(in crate::blobs) fn stalled(&mut self, hub: EndpointId, hashes: Vec<BlobHash>, now: Instant) {
        let [mut pause, max] = STALLED_PAUSES;
        let mut blobs = BTreeSet::new();
        if let Some(before) = self.stalled.take().filter(|before| before.hub == hub) {
            let run = self.hub.map(|(_, run)| run);
            let is_open = |hash: &BlobHash| self.blobs.get(hash).is_some_and(|blob| !blob.is_answered(run));
            blobs.extend(before.blobs.into_iter().filter(is_open));
            if !blobs.is_empty() {
                pause = (before.pause * 2).min(max);
            }
        }
        blobs.extend(hashes);
        self.stalled = Some(StalledDelivery { hub, blobs, since: now, pause });
    }

    /// Makes this hub fetch a blob from the leaf, if it has been waiting for another hub to send it. Returns whether it has.
    pub(in crate::blobs) fn deliver_again(&mut self, hash: BlobHash) -> bool {
        let blob = self.blobs.get_mut(&hash).filter(|blob| blob.answer == Some(HubAnswer::Elsewhere));
        let Some(blob) = blob else { return false };
        blob.is_delivered = false;
        blob.offer_again();
        self.unstored.insert(hash);
        true
    }

    /// Returns whether a blob is gone, or the hub on this connection has answered for it and does not fetch it from this leaf.
    pub(in crate::blobs) fn is_answered(&self, hash: BlobHash, conn: ConnId) -> bool {
        self.blobs.get(&hash).is_none_or(|blob| blob.is_answered(self.run(conn)))
    }

    fn run(&self, conn: ConnId) -> Option<u64> {
        self.hub.filter(|(known, _)| *known == conn).map(|(_, run)| run)
    }

    pub(in crate::blobs) fn next_offer(&mut self, conn: ConnId, now: Instant) -> NextOffer {
        let Some(run) = self.run(conn) else { return NextOffer::Nothing };
        let mut hashes = Vec::new();
        let mut next = None;
        for (at, repeated) in HubAnswer::ALL.into_iter().filter_map(|answer| self.repeated(answer, run)) {
            match at <= now {
                true => hashes.extend(repeated),
                false => next = next.into_iter().chain([at]).min(),
            }
        }
        for is_delivered in [false, true] {
            let new = self
                .blobs
                .iter()
                .filter(|(_, blob)| blob.run != Some(run) && blob.is_delivered == is_delivered);
            hashes.extend(new.map(|(hash, _)| *hash).take(OFFERED_COUNT_MAX - hashes.len()));
        }
        let mut offer = Vec::new();
        for hash in hashes {
            if let Some(blob) = self.blobs.get_mut(&hash) {
                blob.is_in_offer = true;
                offer.push(OfferedBlob { hash, size: blob.size, is_delivered: blob.is_delivered });
            }
        }
        if offer.is_empty() { next.map_or(NextOffer::Nothing, NextOffer::At) } else { NextOffer::Now(offer) }
    }

    /// Returns when blobs with this answer are offered again, and which.
    fn repeated(&self, answer: HubAnswer, run: u64) -> Option<(Instant, Vec<BlobHash>)> {
        let mut blobs = Vec::new();
        for (hash, blob) in
            self.blobs.iter().filter(|(_, blob)| blob.answer == Some(answer) && blob.run == Some(run))
        {
            let since = self.progress.get(&answer).map_or(blob.since, |at| blob.since.max(*at));
            let at = blob.answered_at + pause(answer, blob.answered_at.saturating_duration_since(since))?;
            blobs.push((Reverse(blob.since), *hash, at));
        }
        blobs.sort_unstable();
        blobs.truncate(REPEATED_COUNT_MAX);
        Some((blobs.iter().map(|(.., at)| *at).min()?, blobs.iter().map(|(_, hash, _)| *hash).collect()))
    }

    /// Records the reply to an offer. `has_synced`: whether the hub had the documents of this leaf before the offer.
    pub(in crate::blobs) fn record(
        &mut self,
        conn: ConnId,
        offer: &[OfferedBlob],
        reply: &OfferReply,
        has_synced: bool,
        now: Instant,
    ) {
        self.connected(conn, reply.run, now);
        for (offered, &answer) in offer.iter().zip(&reply.answers) {
            let Some(blob) = self.blobs.get_mut(&offered.hash).filter(|blob| blob.is_in_offer) else {
                continue;
            };
            let stored = blob.pack();
            blob.is_lost_at_hub &= answer != HubAnswer::OnDisk;
            // The hubs have had the blob, and have deleted its documents: nothing is left to do.
            let is_over = answer == HubAnswer::Unwanted && blob.is_delivered && has_synced;
            let answer = if is_over { HubAnswer::OnDisk } else { answer };
            match answer {
                HubAnswer::OnDisk => blob.is_delivered = true,
                HubAnswer::Wanted | HubAnswer::CannotStore => blob.is_delivered = false,
                HubAnswer::Unwanted | HubAnswer::Elsewhere => {}
            }
            let before = blob.answer.replace(answer);
            if before != Some(answer) {
                blob.since = now;
                blob.is_after_grace = false;
                // Most uploads are unwanted for a moment, which says nothing about the others.
                self.progress.extend(
                    before.filter(|before| *before != HubAnswer::Unwanted).map(|before| (before, now)),
                );
            }
            blob.run = Some(reply.run);
            blob.answered_at = now;
            blob.is_in_offer = false;
            self.unstored.extend((blob.pack() != stored).then_some(offered.hash));
        }
    }

    /// Returns whether the hub on this connection has answered for all blobs, and fetches none from this leaf.
    pub(in crate::blobs) fn is_done(&self, conn: Option<ConnId>) -> bool {
        let run = conn.and_then(|conn| self.run(conn));
        self.blobs.values().all(|blob| blob.is_answered(run))
    }

    pub(in crate::blobs) fn undelivered(&self) -> UndeliveredBlobs {
        let mut counts = UndeliveredBlobs::default();
        for blob in self.blobs.values().filter(|blob| !blob.is_delivered) {
            match blob.answer {
                Some(HubAnswer::Unwanted) => counts.unwanted += 1,
                Some(HubAnswer::CannotStore) => counts.refused += 1,
                _ => counts.pending += 1,
            }
        }
        counts
    }

    pub(in crate::blobs) fn is_delivered(&self, hash: BlobHash) -> bool {
        self.blobs.get(&hash).is_some_and(|blob| blob.is_delivered)
    }

    /// Returns whether the grace period of a complete blob must not run.
    pub(in crate::blobs) fn keeps(&self, hash: BlobHash) -> bool {
        self.blobs
            .get(&hash)
            .is_none_or(|blob| !blob.is_delivered && blob.answer != Some(HubAnswer::Unwanted))
    }

    /// Offers an unwanted blob once more, because a reference can have reached the hub since its answer.
    pub(in crate::blobs) fn doubt_unwanted(&mut self, hash: BlobHash) {
        if let Some(blob) = self.blobs.get_mut(&hash).filter(|blob| blob.answer == Some(HubAnswer::Unwanted))
        {
            blob.offer_again();
        }
    }

    /// Returns whether a blob is undelivered, and waits for the answer to an offer.
    pub(in crate::blobs) fn awaits_answer(&self, hash: BlobHash) -> bool {
        self.blobs.get(&hash).is_none_or(|blob| !blob.is_delivered && blob.run.is_none())
    }

    /// Returns whether a blob may be deleted at the end of its grace period. An undelivered one is first offered once more,
    /// because a reference can have reached the hub since its answer.
    pub(in crate::blobs) fn release(&mut self, hash: BlobHash) -> bool {
        let Some(blob) = self.blobs.get_mut(&hash) else { return false };
        if blob.is_delivered || blob.answer != Some(HubAnswer::Unwanted) || blob.run.is_none() {
            return blob.is_delivered;
        }
        if std::mem::take(&mut blob.is_after_grace) {
            return true;
        }
        blob.is_after_grace = true;
        blob.offer_again();
        false
    }
}

#[cfg(test)]
mod tests;
