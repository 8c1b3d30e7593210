//! The state machine of one attempt to fetch a blob. In: replies of peers, progress of requests, what the store has, and the
//! time. Out: [`TransferOrder`]s. Uses no clock, network or disk.
//!
//! The first plan uses the size that a peer reports. The last chunk proves the size, so it is requested first.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use peat_mesh_core::EndpointId;
use tokio::time::Instant;
use tracing::info;

use super::job::{FetchEnd, READABLE_BYTES};
use super::plan::{FAR_SPLIT_CHUNKS_MIN, FetchPlan, NextPart, PartId};
use super::provider::{PART_CHUNKS_MIN, ProviderState};
use super::request::PartProgress;
use crate::blobs::api::BlobHash;
use crate::blobs::chunks;
use crate::blobs::files::{ChunkRanges, PresentChunks};
use crate::blobs::find::ProviderReply;
use crate::blobs::providers::Provider;

/// Most providers that send parts at the same time.
const PROVIDERS_COUNT_MAX: usize = 4;
/// A part is canceled after this many seconds without data from its provider. A slow link adds round trips to that.
const STALL_TICKS: u32 = 20;
/// Most boundaries between present and missing ranges that a provider can report, 8 bytes each. A provider with more is
/// not used until it has the complete blob.
pub(super) const BOUNDARIES_COUNT_MAX: usize = 4096;

/// An order for the task of the fetch.
#[derive(Debug)]
pub(super) enum TransferOrder {
    /// Reserve this many bytes on disk, instead of the earlier reservation.
    Reserve(u64),
    Request(EndpointId, NextPart),
    Cancel(PartId),
    CancelAll,
}

/// How sure the size in the plan is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SizeProof {
    Missing,
    /// The last chunk has been requested.
    Requested,
    /// The last chunk is in the store.
    Proven,
}

/// One attempt to fetch a blob.
#[derive(Debug)]
pub(super) struct BlobTransfer {
    hash: BlobHash,
    plan: Option<FetchPlan>,
    proof: SizeProof,
    /// The chunks that the store had at the last look.
    present: ChunkRanges,
    providers: BTreeMap<EndpointId, ProviderState>,
    /// Whether data has arrived.
    has_begun: bool,
    /// Whether this node may request parts from other sites. See `turn`.
    has_turn: bool,
    /// The last failure of a provider.
    reason: Option<String>,
    orders: Vec<TransferOrder>,
}

impl BlobTransfer {
    pub(super) fn new(hash: BlobHash) -> Self {
        let (plan, providers, has_begun, reason, orders) = Default::default();
        Self {
            hash,
            plan,
            proof: SizeProof::Missing,
            present: ChunkRanges::empty(),
            providers,
            has_begun,
            has_turn: false,
            reason,
            orders,
        }
    }

    pub(super) fn take_orders(&mut self) -> Vec<TransferOrder> {
        std::mem::take(&mut self.orders)
    }

    /// Returns the plan; `None` while no size is known.
    pub(super) fn plan(&self) -> Option<&FetchPlan> {
        self.plan.as_ref()
    }

    pub(super) fn providers(&self) -> &BTreeMap<EndpointId, ProviderState> {
        &self.providers
    }

    /// Returns whether the last chunk has proved the size in the plan.
    pub(super) fn is_proven(&self) -> bool {
        self.proof == SizeProof::Proven
    }

    /// Returns whether this node has all ranges that are wanted now.
    pub(super) fn has_wanted(&self) -> bool {
        self.plan().is_some_and(FetchPlan::is_done)
    }

    /// Returns whether more data can come: a failed provider may recover, and a partial one may get more.
    pub(super) fn may_continue(&self) -> bool {
        self.has_begun || self.providers.values().any(ProviderState::may_bring_more)
    }

    /// Returns why the attempt has failed. `asked` is the number of peers that were asked.
    pub(super) fn failure(&self, asked: usize) -> FetchEnd {
        match self.reason.clone() {
            Some(reason) => FetchEnd::Interrupted { reason },
            None if self.providers.is_empty() => FetchEnd::NotFound { asked },
            None => {
                FetchEnd::Interrupted { reason: "connected peers have only parts of the blob".to_owned() }
            }
        }
    }

    /// Adds or updates a provider. Returns `true` for a new one that has a part: the caller must subscribe to its chunks.
    pub(super) fn found(&mut self, provider: Provider, answer: ProviderReply) -> bool {
        if let Some(known) = self.providers.get_mut(&provider.peer) {
            known.found_again(provider, answer);
            return false;
        }
        self.providers.entry(provider.peer).or_insert(ProviderState::new(provider, answer)).is_partial()
    }

    /// Handles a report about the chunks of a provider; `None` ends its reports. Returns whether it has got more chunks.
    pub(super) fn reported(&mut self, peer: EndpointId, has: Option<ChunkRanges>) -> bool {
        let Some(provider) = self.providers.get_mut(&peer) else { return false };
        let has_grown = has.map(|has| provider.note(has));
        if has_grown.is_none() || provider.has.boundaries().len() > BOUNDARIES_COUNT_MAX {
            self.providers.remove(&peer);
        }
        has_grown == Some(true)
    }

    /// Updates the plan with what the store has.
    pub(super) fn stored(&mut self, present: &PresentChunks) {
        self.present = present.chunks.clone();
        if let Some(size) = present.size {
            if self.plan.as_ref().is_none_or(|plan| plan.size() != size) {
                self.begin(size, present.chunks.clone());
            }
            if !self.is_proven() {
                self.proof = SizeProof::Proven;
                let missing = self.plan.as_ref().map_or(0, |plan| size.saturating_sub(plan.have_bytes()));
                self.orders.push(TransferOrder::Reserve(missing));
            }
        }
        if let Some(plan) = &mut self.plan {
            plan.have(&present.chunks);
        }
    }

    /// Returns the size in the plan, or else the size that a usable provider reports.
    pub(super) fn size(&self, now: Instant) -> Option<u64> {
        let mut usable = self.providers.values().filter(|provider| provider.may_be_asked(now));
        self.plan().map(FetchPlan::size).or_else(|| usable.find_map(ProviderState::size))
    }

    /// Starts a plan with the size that a provider reports, if there is no plan.
    pub(super) fn trust_size(&mut self, now: Instant) {
        let Some(size) = self.size(now).filter(|_| self.plan.is_none()) else { return };
        if size <= READABLE_BYTES {
            self.orders.push(TransferOrder::Reserve(size));
        }
        // A broken transfer continues where it ended. The last group is requested in any case, because it must prove the size.
        let last_group = chunks::of_bytes(size.saturating_sub(1)..size).start;
        self.begin(size, &self.present & chunks::set(0..last_group));
    }

    /// Cancels all requests and starts a new plan.
    fn begin(&mut self, size: u64, here: ChunkRanges) {
        self.orders.push(TransferOrder::CancelAll);
        for provider in self.providers.values_mut() {
            provider.asked = 0;
        }
        self.plan = Some(FetchPlan::new(size, here));
    }

    /// Discards the plan and the proof of its size.
    pub(super) fn discard_plan(&mut self) {
        (self.plan, self.proof) = (None, SizeProof::Missing);
    }

    /// Sets the wanted byte ranges. `None` means the whole blob.
    pub(super) fn want(&mut self, wanted: Option<Vec<Range<u64>>>) {
        if let Some(plan) = &mut self.plan {
            plan.want(wanted);
        }
    }

    pub(super) fn has_turn(&self) -> bool {
        self.has_turn
    }

    pub(super) fn take_turn(&mut self) {
        self.has_turn = true;
    }

    /// Returns whether the transfer can only continue with a provider at another site, and must first get the turn for that.
    pub(super) fn needs_turn(&self, now: Instant) -> bool {
        !self.has_turn
            && self.plan().is_some_and(|plan| !plan.is_done())
            && self
                .providers
                .values()
                .any(|provider| provider.is_at_other_site() && provider.may_be_asked(now))
            && !self.has_source_at_site()
    }

    fn has_source_at_site(&self) -> bool {
        self.providers.values().any(|provider| !provider.is_at_other_site() && self.is_source(provider))
    }

    /// Returns whether a provider works, and has something that this node can request.
    fn is_source(&self, provider: &ProviderState) -> bool {
        self.plan().is_some_and(|plan| {
            let may_begin = self.is_proven() || plan.size() <= READABLE_BYTES || plan.has_end(&provider.has);
            may_begin
                && plan.needs_any(&provider.has)
                && !provider.has_failed()
                && !plan.is_silent(provider.peer())
        })
    }

    /// Requests parts until all usable providers are busy. `front` is the first position at which a reader waits.
    pub(super) fn fill(&mut self, now: Instant, front: u64) {
        let may_leave_site = self.has_turn && !self.has_source_at_site();
        // A provider that is still fetching is worth the wait, unless the turn has shown that nothing more is coming.
        let is_awaited = |provider: &ProviderState| {
            provider.is_growing() && provider.is_at_other_site() == may_leave_site && !provider.has_failed()
        };
        let sources =
            self.providers.values().filter(|provider| self.is_source(provider) || is_awaited(provider));
        let allowed = sources.filter(|provider| may_leave_site || !provider.is_at_other_site());
        let nearest = allowed.map(ProviderState::distance).min();
        let Some(plan) = &mut self.plan else { return };
        plan.is_far = may_leave_site;
        let mut usable: Vec<&mut ProviderState> =
            self.providers.values_mut().filter(|provider| provider.may_be_asked(now)).collect();
        usable.retain(|provider| may_leave_site || !provider.is_at_other_site());
        usable
            .retain(|provider| provider.asked > 0 || nearest.is_none_or(|nearest| !provider.is_far(nearest)));
        // Providers with nothing to send would take the places of others, and make the parts smaller.
        usable.retain(|provider| plan.needs_any(&provider.has));
        usable.sort_by_key(|provider| (provider.asked == 0, provider.cost()));
        usable.truncate(PROVIDERS_COUNT_MAX);
        // Parts of this size keep all providers busy until the end.
        let share = plan.left_chunks() / (2 * usable.len().max(1) as u64);
        let share_min = if may_leave_site { FAR_SPLIT_CHUNKS_MIN } else { PART_CHUNKS_MIN };
        let share = if usable.len() > 1 { share.max(share_min) } else { u64::MAX };
        for provider in usable {
            while provider.has_room() {
                let peer = provider.peer();
                let has = &provider.has;
                let next = match self.proof == SizeProof::Proven || plan.size() <= READABLE_BYTES {
                    true => plan.next(peer, has, front, provider.part_chunks().min(share)),
                    // The last chunk proves the size. Nothing else is requested before that.
                    false if self.proof == SizeProof::Requested => plan.again(peer, has),
                    false if plan.has_end(has) => plan.next(peer, has, plan.size() - 1, 1),
                    false => None,
                };
                let Some(next) = next else { break };
                if self.proof == SizeProof::Missing {
                    self.proof = SizeProof::Requested;
                }
                provider.asked += 1;
                self.orders.push(TransferOrder::Request(peer, next));
            }
        }
    }

    /// Records that data has arrived.
    pub(super) fn received(&mut self, came: &PartProgress) {
        self.has_begun = true;
        if let Some(provider) = self.providers.get_mut(&came.provider) {
            provider.bytes += came.more;
        }
        if let Some(plan) = &mut self.plan {
            plan.came(came.part, came.bytes);
        }
    }

    /// Records that a part of `bytes` has arrived completely.
    pub(super) fn succeeded(&mut self, part: PartId, peer: EndpointId, bytes: u64, took: Duration) {
        if let Some(provider) = self.providers.get_mut(&peer) {
            provider.succeeded(bytes, took);
        }
        self.ended(part, peer, true);
    }

    /// Records that a provider has not sent a part. The provider gets no request for a while.
    pub(super) fn failed(&mut self, now: Instant, part: PartId, peer: EndpointId, reason: String) {
        self.ended(part, peer, false);
        self.reason = Some(reason);
        if let Some(provider) = self.providers.get_mut(&peer) {
            provider.failed(now);
            // Another node of this site may have a better path.
            if provider.is_at_other_site() {
                self.has_turn =
                    self.providers.values().any(|other| other.is_at_other_site() && other.asked > 0);
            }
        }
    }

    /// Discards what a provider has reported, after a request to it broke.
    pub(super) fn distrust(&mut self, peer: EndpointId, is_connected: bool) {
        if !is_connected || self.providers.get(&peer).is_some_and(ProviderState::is_partial) {
            self.providers.remove(&peer);
        }
        if !self.is_proven() {
            // The size may be wrong. The next plan can use that of another provider.
            self.discard_plan();
        }
    }

    /// Cancels stalled parts. Must be called once per second. Returns whether there were any.
    pub(super) fn tick(&mut self, now: Instant) -> bool {
        let stalled = self.plan.as_mut().map(|plan| plan.tick(STALL_TICKS)).unwrap_or_default();
        for &(part, peer) in &stalled {
            let (hash, from) = (self.hash, peer.short());
            info!(%hash, %from, "Blob provider sent nothing for {STALL_TICKS} s, asking other peers");
            self.orders.push(TransferOrder::Cancel(part));
            self.failed(now, part, peer, format!("{from} sent nothing for {STALL_TICKS} s"));
        }
        !stalled.is_empty()
    }

    /// Removes a part that has ended. `is_here` means that it has arrived completely.
    fn ended(&mut self, part: PartId, provider: EndpointId, is_here: bool) {
        if self.proof == SizeProof::Requested {
            self.proof = SizeProof::Missing;
        }
        if let Some(plan) = &mut self.plan {
            plan.ended(part, is_here);
        }
        if let Some(provider) = self.providers.get_mut(&provider) {
            provider.asked = provider.asked.saturating_sub(1);
        }
    }

    /// Discards the plan if the last chunk does not prove the size. The providers that reported this size count as failed.
    pub(super) fn refute(&mut self, now: Instant) {
        let Some(plan) =
            self.plan.take_if(|plan| self.proof != SizeProof::Proven && plan.has_end(plan.here()))
        else {
            return;
        };
        let (hash, size) = (self.hash, plan.size());
        for provider in self.providers.values_mut().filter(|provider| provider.size() == Some(size)) {
            let from = provider.peer();
            info!(%hash, from = %from.short(), size, "Blob provider reported a wrong size");
            self.reason = Some(format!("{} reported a wrong size", from.short()));
            provider.failed(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::find::Availability;

    const SIZE: u64 = 8 * 1024 * 1024;
    const PEER: EndpointId = EndpointId([1; 32]);

    /// Returns a transfer with one provider, which has got the request for the last group.
    fn begun(now: Instant) -> BlobTransfer {
        let mut transfer = BlobTransfer::new(BlobHash([7; 32]));
        let answer = ProviderReply { has: Availability::Whole, size: Some(SIZE), have_bytes: SIZE, busy: 0 };
        transfer
            .found(Provider { peer: PEER, rtt: Duration::ZERO, is_relayed: false, is_far: false }, answer);
        assert_eq!(requests(&mut transfer, now), [(8176, 8192)]);
        transfer
    }

    fn requests(transfer: &mut BlobTransfer, now: Instant) -> Vec<(u64, u64)> {
        transfer.trust_size(now);
        transfer.want(None);
        transfer.fill(now, 0);
        let chunks = |order| match order {
            TransferOrder::Request(_, next) => Some((next.chunks.start, next.chunks.end)),
            _ => None,
        };
        transfer.take_orders().into_iter().filter_map(chunks).collect()
    }

    #[test]
    fn rest_is_reserved_and_requested_after_the_size_is_proven() {
        let now = Instant::now();
        let mut transfer = begun(now);
        assert_eq!(requests(&mut transfer, now), []);
        transfer.succeeded(0, PEER, 16_384, Duration::from_secs(1));
        transfer.stored(&PresentChunks { chunks: chunks::set(8176..8192), bytes: 16_384, size: Some(SIZE) });
        assert!(
            matches!(transfer.take_orders()[..], [TransferOrder::Reserve(bytes)] if bytes == SIZE - 16_384)
        );
        assert_eq!(requests(&mut transfer, now), [(0, 64), (64, 128)]);
    }

    #[test]
    fn small_blob_continues_after_the_chunks_in_the_store() {
        // The second size is wrong, and must not make the plan look complete.
        for (size, rest) in [(200_000, (144, 208)), (20_000, (16, 32))] {
            let mut transfer = BlobTransfer::new(BlobHash([7; 32]));
            transfer.stored(&PresentChunks { chunks: chunks::set(0..144), bytes: 144 * 1024, size: None });
            transfer.found(
                Provider { peer: PEER, rtt: Duration::ZERO, is_relayed: false, is_far: false },
                ProviderReply { has: Availability::Whole, size: Some(size), have_bytes: size, busy: 0 },
            );
            assert_eq!(requests(&mut transfer, Instant::now()), [rest]);
        }
    }

    /// Returns the providers that get a request.
    fn asked(transfer: &mut BlobTransfer, now: Instant) -> Vec<EndpointId> {
        transfer.trust_size(now);
        transfer.want(None);
        transfer.fill(now, 0);
        let peer = |order| if let TransferOrder::Request(peer, _) = order { Some(peer) } else { None };
        transfer.take_orders().into_iter().filter_map(peer).collect()
    }

    #[test]
    fn far_provider_is_asked_only_with_the_turn_and_when_the_near_one_is_of_no_use() {
        const FAR: EndpointId = EndpointId([2; 32]);
        let now = Instant::now();
        let far = Provider { peer: FAR, rtt: Duration::from_secs(1), is_relayed: false, is_far: true };
        let whole = ProviderReply { has: Availability::Whole, size: Some(SIZE), have_bytes: SIZE, busy: 0 };
        let mut stalling = begun(now);
        stalling.found(far, whole);
        assert!(!stalling.needs_turn(now));
        assert!(!(0..STALL_TICKS / 2).any(|_| stalling.tick(now)));

        let mut partial = BlobTransfer::new(BlobHash([7; 32]));
        let near = Provider { peer: PEER, rtt: Duration::ZERO, is_relayed: false, is_far: false };
        partial.found(near, ProviderReply { has: Availability::Part, ..whole });
        partial.reported(PEER, Some(chunks::set(0..16)));
        partial.found(far, whole);

        for mut transfer in [stalling, partial] {
            assert_eq!(asked(&mut transfer, now), []);
            assert!(transfer.needs_turn(now));
            transfer.take_turn();
            assert_eq!(asked(&mut transfer, now), [FAR]);
        }
    }

    #[test]
    fn wrong_size_discards_the_plan() {
        let now = Instant::now();
        let mut transfer = begun(now);
        transfer.succeeded(0, PEER, 16_384, Duration::from_secs(1));
        transfer.refute(now);
        assert_eq!(requests(&mut transfer, now), []);
        let reason = format!("{} reported a wrong size", PEER.short());
        assert_eq!(transfer.failure(1), FetchEnd::Interrupted { reason });
    }

    #[test]
    fn stalled_part_is_requested_again_after_a_backoff() {
        let now = Instant::now();
        let mut transfer = begun(now);
        assert_eq!((1..=STALL_TICKS).find(|_| transfer.tick(now)), Some(STALL_TICKS));
        assert!(matches!(transfer.take_orders()[..], [TransferOrder::Cancel(0)]));
        assert_eq!(requests(&mut transfer, now), []);
        assert_eq!(requests(&mut transfer, now + Duration::from_secs(1)), [(8176, 8192)]);
    }
}
