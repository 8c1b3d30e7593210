//! The task that fetches one blob, in one or more attempts. An attempt asks peers for the blob, passes all events to a
//! [`BlobTransfer`], and carries out its orders.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use iroh::endpoint::RecvStream;
use peat_mesh_core::EndpointId;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tracing::{debug, info};

use super::Fetcher;
use super::charging::AttemptCharge;
use super::job::{BlobFetch, FetchEnd, READABLE_BYTES};
use super::observe::{ChunkReport, observe};
use super::pause::FetchPause;
use super::permits::{FetchPermit, PendingPermit, PermitQueue};
use super::plan::{FetchPlan, NextPart, PartId};
use super::provider::ProviderState;
use super::request::{PartDone, PartOutcome, PartProgress, PartRequest};
use super::retries::FailedAttempt;
use super::transfer::{BlobTransfer, TransferOrder};
use super::turn::{SiteRole, SiteTurn};
use super::written::WrittenPart;
use crate::blobs::api::FetchStep;
use crate::blobs::chunks;
use crate::blobs::find::{AskedPeer, Availability, HOPS_COUNT_MAX};
use crate::blobs::quota::{Reservation, SpaceNeed};
use crate::patience::allowance;

/// An attempt that can still succeed ends after this time without data, plus some round trips.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a read waits for peers that are expected to connect.
const PEERS: Duration = Duration::from_secs(30);
/// How often a read that waits looks for new peers.
const PEERS_EVERY: Duration = Duration::from_millis(100);
/// Interval of the queries while no provider sends data.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// Interval of the queries during a transfer.
const LOOK_FOR_MORE: Duration = Duration::from_secs(10);
/// A leaf is slow from this round-trip time on.
const SLOW_LEAF_RTT: Duration = Duration::from_millis(100);
/// Capacity of the channels to the task.
const EVENTS_COUNT_MAX: usize = 64;

/// Runs a fetch to its end.
pub(in crate::blobs) async fn run(fetcher: Arc<Fetcher>, job: Arc<BlobFetch>) {
    let (hash, start) = (job.hash, Instant::now());
    let (asked, written) = Default::default();
    let mut task =
        FetchTask { fetcher, job, asked, written, progress_at: start, lacked_bytes: None, end: None };
    let end = task.attempts().await;
    let (bytes, ms) = (task.written.bytes, start.elapsed().as_millis() as u64);
    debug!(%hash, bytes, ms, "Blob fetch ended: {end:?}");
    task.end = Some(end);
}

/// State that lasts for all attempts. Dropping it ends the fetch, also after a panic, so that no caller waits forever.
struct FetchTask {
    fetcher: Arc<Fetcher>,
    job: Arc<BlobFetch>,
    asked: AskedPeers,
    written: WrittenPart,
    /// When this node or a provider last got data.
    progress_at: Instant,
    /// The space that the last attempt could not reserve.
    lacked_bytes: Option<u64>,
    end: Option<FetchEnd>,
}

#[derive(Default)]
struct AskedPeers {
    all: BTreeSet<EndpointId>,
    /// Peers that did not answer the last query.
    unanswered: BTreeSet<EndpointId>,
    /// The peers that were connected at the last query.
    connected: BTreeSet<EndpointId>,
    /// The peers that were connected at any query of this attempt.
    in_attempt: BTreeSet<EndpointId>,
    /// The peer that was known to have the blob at the last query.
    holder: Option<EndpointId>,
}

impl Drop for FetchTask {
    fn drop(&mut self) {
        let broken = || FetchEnd::Interrupted { reason: "the fetch task ended unexpectedly".to_owned() };
        self.job.end(self.end.take().unwrap_or_else(broken));
        if self.job.here.borrow().end != Some(FetchEnd::SetAside) {
            self.fetcher.retries().forget(self.job.hash);
        }
        self.fetcher.jobs.remove(&self.job);
    }
}

impl FetchTask {
    async fn attempts(&mut self) -> FetchEnd {
        let lock = self.fetcher.stored.lock(self.job.hash);
        let _locked = lock.lock().await;
        // Protects received data from garbage collection.
        let _held = match self.fetcher.stored.files.hold(self.job.hash).await {
            Ok(held) => held,
            Err(error) => return FetchEnd::of(error),
        };
        if !self.finish_earlier_pause().await {
            return FetchEnd::NotWanted;
        }
        loop {
            let written_bytes = self.written.bytes;
            let end = FetchAttempt::new(self).run().await;
            let lacked_bytes = self.lacked_bytes.take();
            if let Some(bytes) = lacked_bytes
                && self.fetcher.stored.make_room(SpaceNeed::of(bytes), false).await
            {
                continue;
            }
            if matches!(end, FetchEnd::Whole | FetchEnd::NotWanted) || !self.job.is_lasting() {
                return end;
            }
            if !self.asked.connected.is_empty() {
                self.job.call_hub(None);
            }
            self.record_failure(end.clone(), self.written.bytes > written_bytes).await;
            let pause = FetchPause {
                fetcher: &self.fetcher,
                job: &self.job,
                demands_count: self.job.demands_count(),
                peers: self.asked.connected.clone(),
                // Without a reservation, it is the reserve of the disk that is lacking.
                lacked_bytes: lacked_bytes.or((end == FetchEnd::Full).then_some(0)),
            };
            if !pause.wait(end).await {
                return FetchEnd::NotWanted;
            }
        }
    }

    /// Continues the pause of an earlier fetch that has given its slot to another blob. Returns `false` if no task wants the blob
    /// any longer.
    async fn finish_earlier_pause(&self) -> bool {
        let (fetcher, job) = (&*self.fetcher, &*self.job);
        let end = fetcher.retries().last_end(job.hash);
        let Some(end) = end.filter(|_| job.demands_count() == 0) else { return true };
        let peers = fetcher.providers.peers_for(job.hash);
        let pause = FetchPause { fetcher, job, demands_count: 0, peers, lacked_bytes: None };
        pause.is_due() || pause.wait(end).await
    }

    async fn record_failure(&mut self, end: FetchEnd, has_received: bool) {
        let hash = self.job.hash;
        let present = if has_received { self.fetcher.stored.files.present(hash).await.ok() } else { None };
        let runs = present.iter().flat_map(|present| chunks::runs(&present.chunks));
        let attempt = FailedAttempt {
            end,
            peers: std::mem::take(&mut self.asked.in_attempt),
            stored_chunks: runs.map(|run| run.end - run.start).sum(),
            holder: self.asked.holder,
        };
        self.fetcher.retries().failed(hash, attempt, Instant::now());
    }

    /// Asks all connected peers whether they have the blob. Returns their replies, and the time.
    fn ask(&mut self, hops: u8) -> (FuturesUnordered<BoxFuture<'static, AskedPeer>>, Instant) {
        self.asked.connected = self.fetcher.providers.peers_for(self.job.hash);
        self.asked.in_attempt.extend(&self.asked.connected);
        self.asked.holder = self.fetcher.holders.of(self.job.hash);
        let mut skipped = self.job.outsiders(&self.fetcher);
        // The link of a leaf is often metered. It is asked in the second round if the holder does not have the blob.
        let holder = self.asked.holder.filter(|holder| hops == 0 && !skipped.contains(holder));
        if holder.is_some_and(|holder| self.fetcher.providers.all().iter().any(|other| other.peer == holder))
        {
            skipped.extend(self.fetcher.providers.leaves_for(self.job.hash).iter().map(|leaf| leaf.peer));
        }
        let hops = if self.job.allowed_peers().is_some() { 0 } else { hops };
        (self.fetcher.providers.ask_all(self.job.hash, hops, &skipped), Instant::now())
    }

    /// Returns whether peers have connected or disconnected since the last query.
    fn has_other_peers(&self) -> bool {
        self.fetcher.providers.peers_for(self.job.hash) != self.asked.connected
    }

    /// Returns whether a read must wait for peers: more are expected, or a connected peer did not answer and may be
    /// restarting. Always `false` for a fetch in the background, which waits between its attempts.
    fn awaits_peers(&self, begun: Instant) -> bool {
        let providers = &self.fetcher.providers;
        !self.job.is_lasting()
            && self.job.allowed_peers().is_none()
            && begun.elapsed() < PEERS
            && providers.are_more_expected(&self.asked.unanswered)
    }

    async fn is_whole(&self) -> Result<bool, FetchEnd> {
        Ok(self.fetcher.stored.whole(self.job.hash).await.map_err(FetchEnd::of)?.is_some())
    }
}

/// A round of a [`SiteTurn`], which ends with the replies of all near peers.
type TurnRound = BoxFuture<'static, Vec<AskedPeer>>;

/// Waits for a future, or forever if there is none.
async fn finished<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// One attempt. Dropping it ends its requests, and releases its disk space.
struct FetchAttempt<'a> {
    task: &'a mut FetchTask,
    transfer: BlobTransfer,
    requests: JoinSet<PartDone>,
    parts: HashMap<PartId, AbortHandle>,
    progress: (mpsc::Sender<PartProgress>, mpsc::Receiver<PartProgress>),
    /// The open queries. A provider that fetches the blob for this node stops when its query ends.
    queries: BTreeMap<EndpointId, RecvStream>,
    observers: JoinSet<()>,
    reports: (mpsc::Sender<ChunkReport>, mpsc::Receiver<ChunkReport>),
    permit: Option<FetchPermit>,
    /// Where the fetch has last queued for a permit.
    queue: PermitQueue,
    begun: Instant,
    reservation: Option<Reservation>,
    charge: AttemptCharge,
    turn: SiteTurn,
}

impl<'a> FetchAttempt<'a> {
    fn new(task: &'a mut FetchTask) -> Self {
        Self {
            transfer: BlobTransfer::new(task.job.hash),
            charge: AttemptCharge::new(&task.fetcher, task.job.hash),
            task,
            requests: JoinSet::new(),
            parts: HashMap::new(),
            progress: mpsc::channel(EVENTS_COUNT_MAX),
            queries: BTreeMap::new(),
            observers: JoinSet::new(),
            reports: mpsc::channel(EVENTS_COUNT_MAX),
            permit: None,
            queue: PermitQueue::General,
            begun: Instant::now(),
            reservation: None,
            turn: SiteTurn::new(rand::random()),
        }
    }

    /// Fetches the wanted ranges, and keeps the blob if it is complete.
    async fn run(mut self) -> FetchEnd {
        let received = match self.receive().await {
            // The last reader may have left after the last byte had arrived.
            Err(FetchEnd::NotWanted) if self.task.is_whole().await == Ok(true) => Ok(()),
            received => received,
        };
        self.task.job.set_queued_for_leaf(false);
        let (stored, hash) = (&self.task.fetcher.stored, self.task.job.hash);
        let settled = self.charge.settle(&self.transfer).await.map_err(FetchEnd::of);
        let end = match received.and(settled) {
            Ok(()) => stored.keep(hash).await.map_or_else(FetchEnd::of, |_| FetchEnd::Whole),
            Err(end) => self.charge.explain(end),
        };
        self.task.job.set_site_role(SiteRole::None);
        if end == FetchEnd::Whole {
            // The copy on a leaf doesn't count, because the leaf may drop it.
            let senders = self.transfer.providers().values().filter(|provider| provider.bytes > 0);
            for provider in senders.filter(|provider| !self.charge.is_leaf(provider.peer())) {
                self.task.fetcher.holders.record(hash, provider.peer(), true);
                self.task.fetcher.holders.doubt(hash, Some(provider.peer()));
            }
        }
        // The part on disk still counts for the quota.
        if let Some(plan) =
            self.transfer.plan().filter(|_| end != FetchEnd::Whole && self.task.written.is_tagged)
        {
            self.reservation = None;
            stored.space.keep_part(hash, plan.have_bytes());
        }
        end
    }

    /// Handles events until the complete blob is in the store, or the attempt fails.
    async fn receive(&mut self) -> Result<(), FetchEnd> {
        self.task.job.progress.send_modify(|progress| progress.step = FetchStep::Looking);
        let mut hops = 0;
        let (mut asks, mut asked_at) = self.task.ask(hops);
        if self.task.is_whole().await? {
            return Ok(());
        }
        self.refresh().await?;
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        let mut queued: Option<PendingPermit> = None;
        let mut round: Option<TurnRound> = None;
        loop {
            self.request_parts(&mut queued)?;
            self.task.job.set_queued_for_leaf(queued.is_some() && self.queue.is_for_leaf());
            self.seek_turn(&mut round);
            self.publish();
            if self.transfer.plan().is_some_and(FetchPlan::is_complete) {
                if self.task.is_whole().await? {
                    return Ok(());
                }
                if self.requests.is_empty() {
                    self.transfer.discard_plan();
                    self.refresh().await?;
                }
            }
            let can_ask = asks.is_empty() && round.is_none() && !self.transfer.has_wanted();
            let is_idle = can_ask && self.requests.is_empty() && queued.is_none();
            if is_idle {
                // A peer that connects is no longer expected, so this check must come before the one for other peers.
                let awaits_peers = self.task.awaits_peers(self.begun);
                // If no connected peer has the blob, ask the peers of the peers.
                let must_forward =
                    hops == 0 && !self.task.asked.all.is_empty() && self.task.job.allowed_peers().is_none();
                if must_forward {
                    hops = HOPS_COUNT_MAX;
                }
                if must_forward || self.task.has_other_peers() {
                    (asks, asked_at) = self.task.ask(hops);
                    continue;
                }
                let may_continue =
                    self.transfer.may_continue() && self.task.progress_at.elapsed() < self.patience();
                if !may_continue && !awaits_peers {
                    return Err(self.transfer.failure(self.task.asked.all.len()));
                }
            }
            tokio::select! {
                Some(asked) = asks.next(), if !asks.is_empty() => self.answered(asked),
                Some(Ok(done)) = self.requests.join_next(), if !self.requests.is_empty() => self.done(done).await?,
                Some(progress) = self.progress.1.recv() => self.received(progress).await?,
                Some((peer, has)) = self.reports.1.recv() => {
                    if self.transfer.reported(peer, has) {
                        self.task.progress_at = Instant::now();
                    }
                }
                permit = finished(&mut queued) => (self.permit, queued) = (permit, None),
                replies = finished(&mut round) => {
                    round = None;
                    self.end_round(replies);
                }
                () = self.task.job.changed.notified() => {
                    if self.task.job.end_unwanted() {
                        return Err(FetchEnd::NotWanted);
                    }
                }
                () = tokio::time::sleep(PEERS_EVERY), if is_idle => {}
                _ = ticks.tick() => {
                    if self.transfer.tick(Instant::now()) {
                        // The next request continues after what has arrived.
                        self.refresh().await?;
                    }
                    let (again, hops) = if self.requests.is_empty() { (LOOK_AGAIN, hops) } else { (LOOK_FOR_MORE, 0) };
                    // One provider is enough while the fetch waits for its permit.
                    let is_queued = queued.is_some() && !self.transfer.providers().is_empty();
                    if can_ask && !is_queued && asked_at.elapsed() >= again {
                        (asks, asked_at) = self.task.ask(hops);
                    }
                }
            }
        }
    }

    fn patience(&self) -> Duration {
        let slowest = self.transfer.providers().values().map(ProviderState::distance).max();
        allowance(PATIENCE, slowest.unwrap_or_default())
    }

    /// Returns the queue for the permit of this attempt.
    fn permit_queue(&self) -> PermitQueue {
        let (providers, peers) = (self.transfer.providers(), &self.task.fetcher.providers.providers);
        let are_leaves = providers.keys().all(|peer| peers.writing_leaf(*peer).is_some());
        let are_slow = providers.values().all(|provider| provider.distance() >= SLOW_LEAF_RTT);
        match providers.keys().next() {
            _ if self.task.job.is_for_replica() => PermitQueue::Replica,
            Some(leaf) if are_leaves && are_slow => PermitQueue::SlowLeaf(*leaf),
            Some(leaf) if are_leaves => PermitQueue::NearLeaf(*leaf),
            _ => PermitQueue::General,
        }
    }

    /// Requests the wanted parts if this fetch has a permit, and else queues for one.
    fn request_parts(&mut self, queued: &mut Option<PendingPermit>) -> Result<(), FetchEnd> {
        let now = Instant::now();
        self.task.job.check_size(self.transfer.size(now))?;
        if self.permit.is_some() {
            self.transfer.trust_size(now);
        }
        let (wanted, front) =
            self.transfer.plan().map(|plan| self.task.job.ranges(plan.size())).unwrap_or_default();
        self.transfer.want(wanted);
        if self.transfer.has_wanted() && self.requests.is_empty() {
            // Other fetches can use the permit while a reader is slow.
            (self.permit, *queued) = (None, None);
        } else if self.permit.is_some() {
            self.transfer.fill(now, front);
        } else if !self.transfer.providers().is_empty() {
            let queue = self.permit_queue();
            if queued.is_none() || queue != self.queue {
                (*queued, self.queue) = (Some(self.task.fetcher.permits.acquire(queue)), queue);
            }
        }
        self.carry_out()
    }

    /// Starts a round if only far peers have what is missing, and publishes the role of this node.
    fn seek_turn(&self, round: &mut Option<TurnRound>) {
        if round.is_none() && self.permit.is_some() && self.transfer.needs_turn(Instant::now()) {
            let (fetcher, job, pause) =
                (Arc::clone(&self.task.fetcher), Arc::clone(&self.task.job), self.turn.pause());
            *round = Some(Box::pin(async move {
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
                fetcher.providers.ask_site(job.hash, &job.outsiders(&fetcher)).await
            }));
        }
        self.task.job.set_site_role(match round {
            _ if self.transfer.has_turn() => SiteRole::Supplying,
            Some(_) => self.turn.role(),
            None => SiteRole::None,
        });
    }

    fn end_round(&mut self, asked: Vec<AskedPeer>) {
        let replies = asked.iter().filter_map(|(peer, found)| Some((*peer, found.as_ref().ok()?.answer)));
        if self.turn.decide(Instant::now(), &replies.collect::<Vec<_>>()) {
            self.transfer.take_turn();
        }
        for peer in asked {
            self.answered(peer);
        }
    }

    /// Carries out the orders of the transfer.
    fn carry_out(&mut self) -> Result<(), FetchEnd> {
        let fetcher = &self.task.fetcher;
        self.queries.retain(|peer, _| self.transfer.providers().contains_key(peer));
        for order in self.transfer.take_orders() {
            match order {
                TransferOrder::Reserve(bytes) => {
                    self.charge.check(self.transfer.plan().map_or(bytes, FetchPlan::size))?;
                    self.reservation = None;
                    let space = &fetcher.stored.space;
                    let copying = self.task.job.allowed_peers().map(|_| space.copying());
                    if copying.is_some() && bytes > space.room_for_copies() {
                        self.task.job.give_up_mirror()?;
                    }
                    let reserved = space.reserve(bytes);
                    self.task.lacked_bytes = reserved.is_err().then_some(bytes);
                    self.reservation = Some(reserved.map_err(FetchEnd::of)?);
                }
                TransferOrder::Request(provider, NextPart { id: part, chunks, end, held, flow }) => {
                    let request =
                        PartRequest { hash: self.task.job.hash, part, provider, chunks, end, held, flow };
                    let running = request.run(Arc::clone(fetcher), self.progress.0.clone());
                    self.parts.insert(part, self.requests.spawn(running));
                }
                TransferOrder::Cancel(part) => self.parts.remove(&part).iter().for_each(AbortHandle::abort),
                TransferOrder::CancelAll => (self.requests, self.parts) = Default::default(),
            }
        }
        Ok(())
    }

    /// Passes what the store has to the transfer.
    async fn refresh(&mut self) -> Result<(), FetchEnd> {
        let present =
            self.task.fetcher.stored.files.present(self.task.job.hash).await.map_err(FetchEnd::of)?;
        self.task.job.check_size(present.size)?;
        self.transfer.stored(&present);
        self.task.written.unread_bytes = 0;
        self.carry_out()
    }

    /// Handles the reply of a peer to a `ProviderQuery`.
    fn answered(&mut self, (peer, found): AskedPeer) {
        self.task.asked.all.insert(peer);
        match found {
            Ok(_) => self.task.asked.unanswered.remove(&peer),
            Err(_) => self.task.asked.unanswered.insert(peer),
        };
        let found = match found {
            Ok(found) if !matches!(found.answer.has, Availability::Nothing | Availability::Contending) => {
                found
            }
            Ok(_) => return,
            Err(reason) => {
                debug!(hash = %self.task.job.hash, from = %peer.short(), "Blob query failed: {reason}");
                return;
            }
        };
        if !self.charge.admit(peer, found.answer.size.max(self.transfer.plan().map(FetchPlan::size))) {
            return;
        }
        if found.answer.has == Availability::Growing {
            // Even after a long pause, the provider gets its time to fetch the first bytes.
            self.task.progress_at = self.task.progress_at.max(self.begun);
        }
        self.queries.insert(peer, found.interest);
        if self.transfer.found(found.provider, found.answer) {
            let fetcher = Arc::clone(&self.task.fetcher);
            self.observers.spawn(observe(fetcher, self.task.job.hash, peer, self.reports.0.clone()));
        }
    }

    async fn received(&mut self, progress: PartProgress) -> Result<(), FetchEnd> {
        let task = &mut *self.task;
        task.progress_at = Instant::now();
        task.written.add(&task.fetcher.stored, task.job.hash, progress.more).await.map_err(FetchEnd::of)?;
        self.transfer.received(&progress);
        if task.written.unread_bytes >= READABLE_BYTES && task.job.is_read() {
            self.refresh().await?;
        }
        Ok(())
    }

    async fn done(&mut self, done: PartDone) -> Result<(), FetchEnd> {
        let PartDone { part, provider: peer, outcome, bytes, took } = done;
        // A canceled request can still report its end.
        if self.parts.remove(&part).is_none() {
            return Ok(());
        }
        match outcome {
            PartOutcome::All => {
                self.transfer.succeeded(part, peer, bytes, took);
                if !self.transfer.is_proven() {
                    self.refresh().await?;
                    self.transfer.refute(Instant::now());
                }
            }
            PartOutcome::Broken(reason) => {
                let (hash, from) = (self.task.job.hash, peer.short());
                info!(%hash, %from, bytes, "Blob transfer failed, asking other peers: {reason}");
                self.transfer.failed(Instant::now(), part, peer, reason);
                self.refresh().await?;
                self.transfer.distrust(peer, self.task.fetcher.providers.peers().contains(&peer));
            }
            PartOutcome::Failed(error) => return Err(FetchEnd::of(error)),
        }
        Ok(())
    }

    /// Publishes the progress to readers and clients.
    fn publish(&self) {
        let Some(plan) = self.transfer.plan() else { return };
        let size = Some(plan.size());
        self.task.job.here.send_if_modified(|here| {
            let proven = size.filter(|_| self.transfer.is_proven());
            let is_new = here.size != proven || here.chunks != *plan.here();
            if is_new {
                here.size = proven;
                here.chunks = plan.here().clone();
            }
            is_new
        });
        let providers =
            self.transfer.providers().values().filter(|provider| provider.asked > 0 || provider.bytes > 0);
        let from: Vec<_> = providers.map(|provider| (provider.peer(), provider.bytes)).collect();
        let have_bytes = plan.have_bytes();
        self.task.job.progress.send_if_modified(|progress| {
            let step = if self.requests.is_empty() { progress.step.clone() } else { FetchStep::Coming };
            let is_new = progress.step != step
                || progress.have_bytes != have_bytes
                || progress.size != size
                || progress.from != from;
            if is_new {
                progress.step = step;
                progress.size = size;
                progress.have_bytes = have_bytes;
                progress.from = from;
            }
            is_new
        });
    }
}
