//! Finds out which peers have the referenced blobs. Only events cause questions, so an idle node sends none.
//!
//! Each question also says whether this node has the blob, so both ends learn from it. A peer is asked
//!
//! - about a blob that has arrived here or was deleted, and about a new reference without a holder;
//! - at its first connection, about all blobs without a holder;
//! - at each connection, about a sample of its blobs, and about all of them if it has lost one. A far peer gets the sample only
//!   once after each of its starts;
//! - after each start of a near peer, and when a far peer has become near, about the missing blobs that this node would copy from it.
//!
//! A leaf that sleeps asks nothing, because the connection for the questions would cost more than its whole sync. It learns what
//! its hub has from its downloads, and from the answers to its offers.
//!
//! A hash is enough to fetch a blob. So a peer with a scope is asked only about blobs that it has sent, received or asked about.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use peat_mesh_core::index::blob_refs::Policy;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{ConnId, EndpointId};
use tokio::time::{Instant, sleep, sleep_until};

use super::BlobSafety;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::find::Availability;
use crate::blobs::gc::references::pages::ReferencedBlob;

/// Events are gathered for this long.
const GATHER: Duration = Duration::from_millis(100);
/// Wait before a near peer is asked.
const NEAR_DELAY: Duration = Duration::from_millis(500);
/// Wait before a far peer is asked. Near peers answer most questions before.
const FAR_DELAY: Duration = Duration::from_secs(5);
/// Questions for a far peer are gathered for this long after its last ones, because each new connection costs some KB.
const FAR_QUIET: Duration = Duration::from_secs(120);
/// Longest wait after a peer has not replied. The first one is a second.
const RETRY_MAX: Duration = Duration::from_secs(600);
/// Open questions to a near peer, and to a far one.
const NEAR_OPEN_COUNT_MAX: usize = 32;
const FAR_OPEN_COUNT_MAX: usize = 8;
/// Most questions that wait for one peer. With more, all references are read.
const DUE_COUNT_MAX: usize = 4_096;
/// Most peers that are not connected and keep their questions.
const AWAY_COUNT_MAX: usize = 64;
/// Blobs of a peer that are checked at each connection.
const SAMPLE_COUNT_MAX: usize = 16;
/// Shortest time between two saves of the holders. It grows by a second for each [`SAVED_PER_SECOND`] blobs.
const SAVE_EVERY: Duration = Duration::from_secs(10);
const SAVED_PER_SECOND: usize = 100;

/// Why a peer is asked about a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QuestionCause {
    /// The blob may have no holder.
    Doubt,
    /// The blob has arrived here, or was deleted.
    Change,
    /// The peer has sent or received the blob, or waits for it.
    Transfer,
}

/// Which referenced blobs a peer is asked about. Each kind includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PassKind {
    /// Those that are not here, and whose holder has disconnected.
    Abandoned,
    /// Those without a holder.
    Unknown,
    /// Those whose holder is this peer.
    Recheck,
}

/// A walk through all references.
#[derive(Debug, Clone, Copy)]
struct SurveyPass {
    kind: PassKind,
    after: Option<BlobHash>,
}

/// What one peer is asked at a time.
#[derive(Debug, Default)]
struct SurveyRound {
    due: BTreeMap<BlobHash, QuestionCause>,
    /// The round covers one page of it, and advances it.
    pass: Option<SurveyPass>,
    has_sample: bool,
}

#[derive(Debug, Default)]
struct SurveyedPeer {
    conn: Option<ConnId>,
    /// The process of the peer at its last connection.
    incarnation: Option<u64>,
    is_near: bool,
    is_replica: bool,
    next: SurveyRound,
    /// The pass that starts after the running one.
    waiting_pass: Option<PassKind>,
    is_asked: bool,
    is_in_pass: bool,
    ask_at: Option<Instant>,
    quiet_until: Option<Instant>,
    /// Rounds in a row without a reply.
    failures: u32,
}

impl SurveyedPeer {
    fn schedule(&mut self, is_urgent: bool) {
        let at = Instant::now() + if self.is_near { NEAR_DELAY } else { FAR_DELAY };
        let at =
            self.quiet_until.filter(|_| !is_urgent || self.failures > 0).map_or(at, |quiet| quiet.max(at));
        self.ask_at = Some(self.ask_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn add(&mut self, hash: BlobHash, cause: QuestionCause) {
        if self.next.due.len() >= DUE_COUNT_MAX {
            return self.add_pass(PassKind::Unknown);
        }
        let highest = self.next.due.entry(hash).or_insert(cause);
        *highest = cause.max(*highest);
        self.schedule(cause == QuestionCause::Transfer || self.next.due.len() >= DUE_COUNT_MAX / 2);
    }

    fn add_pass(&mut self, kind: PassKind) {
        self.waiting_pass = self.waiting_pass.max(Some(kind));
        self.schedule(false);
    }

    fn take_round(&mut self) -> SurveyRound {
        let mut round = std::mem::take(&mut self.next);
        if round.pass.is_none() {
            round.pass = self.waiting_pass.take().map(|kind| SurveyPass { kind, after: None });
        }
        (self.is_asked, self.is_in_pass, self.ask_at) = (true, round.pass.is_some(), None);
        round
    }

    /// Takes back what is left of a round.
    fn end_round(&mut self, rest: SurveyRound, end: RoundEnd) {
        let now = Instant::now();
        (self.is_asked, self.is_in_pass, self.next.pass) = (false, rest.pass.is_some(), rest.pass);
        self.next.has_sample |= rest.has_sample;
        self.failures = if end == RoundEnd::Failed { self.failures.saturating_add(1) } else { 0 };
        self.quiet_until = match end {
            RoundEnd::Failed => {
                Some(now + Duration::from_secs(1 << (self.failures - 1).min(10)).min(RETRY_MAX))
            }
            RoundEnd::Empty => self.quiet_until,
            _ => (!self.is_near).then(|| now + FAR_QUIET),
        };
        self.ask_at = None;
        let due = std::mem::take(&mut self.next.due);
        rest.due.into_iter().chain(due).for_each(|(hash, cause)| self.add(hash, cause));
        if end == RoundEnd::HasLost {
            self.waiting_pass = Some(PassKind::Recheck);
        }
        if end != RoundEnd::Failed && self.next.pass.is_some() {
            self.ask_at = Some(now);
        } else if self.next.pass.is_some() || self.waiting_pass.is_some() || self.next.has_sample {
            self.schedule(end == RoundEnd::HasLost || self.next.has_sample);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RoundEnd {
    /// There was nothing to ask.
    Empty,
    Done,
    /// The peer has lost a blob without a word, so it may have lost others.
    HasLost,
    Failed,
}

type SurveyedPeers = BTreeMap<EndpointId, SurveyedPeer>;

impl BlobSafety {
    pub(super) async fn survey(&self) {
        let (space, holders) = (&self.fetcher.stored.space, &self.fetcher.holders);
        // These are the blobs that the start has found.
        space.take_changes();
        let (mut peers, mut rounds, mut views) =
            (SurveyedPeers::new(), FuturesUnordered::new(), self.views.clone());
        let (mut save_at, mut has_views) = (None, true);
        loop {
            views.mark_unchanged();
            self.follow_peers(&mut peers);
            if self.follow_blobs(&mut peers) {
                let pause = SAVE_EVERY + Duration::from_secs((holders.len() / SAVED_PER_SECOND) as u64);
                save_at.get_or_insert(Instant::now() + pause);
            }
            // The questions that near peers answer need not cross a thin link.
            let is_busy = |peer: &SurveyedPeer| peer.is_in_pass || peer.waiting_pass.is_some();
            let are_near_busy = peers
                .values()
                .any(|peer| peer.is_near && peer.conn.is_some() && peer.failures == 0 && is_busy(peer));
            let mut wakeup = save_at;
            for (id, peer) in peers.iter_mut().filter(|(_, peer)| peer.conn.is_some() && !peer.is_asked) {
                match peer.ask_at.filter(|_| peer.is_near || !are_near_busy) {
                    Some(at) if at <= Instant::now() => {
                        rounds.push(self.round(*id, peer.take_round(), peer.failures))
                    }
                    at => wakeup = wakeup.into_iter().chain(at).min(),
                }
            }
            let event = async {
                tokio::select! {
                    () = space.changed.notified() => {}
                    () = holders.changed.notified() => {}
                    changed = views.changed(), if has_views => has_views = changed.is_ok(),
                }
                sleep(GATHER).await;
            };
            tokio::select! {
                () = event => {}
                () = sleep_until(wakeup.unwrap_or_else(Instant::now)), if wakeup.is_some() => {}
                Some((id, rest, end)) = rounds.next() => {
                    if let Some(peer) = peers.get_mut(&id) {
                        peer.end_round(rest, end);
                    }
                }
            }
            if rounds.is_empty() && save_at.is_some_and(|at| at <= Instant::now()) {
                // The garbage collector reports a store that fails.
                let _ = self.prune_holders().await;
                self.save_holders().await;
                save_at = None;
            } else if let Some(at) = save_at.as_mut().filter(|at| **at <= Instant::now()) {
                // Running rounds would time out during the save.
                *at = Instant::now() + NEAR_DELAY;
            }
        }
    }

    /// Handles peers that have connected or disconnected.
    fn follow_peers(&self, peers: &mut SurveyedPeers) {
        let (views, holders) = (self.views(), &self.fetcher.holders);
        let is_silent = self.fetcher.sleep.view().is_some();
        let connected: BTreeMap<_, _> = views
            .iter()
            .filter(|view| view.conn.is_some() && !is_silent)
            .map(|view| (view.peer, view))
            .collect();
        let mut has_abandoned = false;
        for (id, peer) in peers.iter_mut() {
            if peer.conn.take_if(|conn| Some(*conn) != connected.get(id).and_then(|view| view.conn)).is_none()
            {
                continue;
            }
            if peer.is_replica {
                // A replica comes back empty, or never.
                holders.forget_peers(|holder| holder == *id);
                peer.add_pass(PassKind::Recheck);
            } else {
                has_abandoned |= !connected.contains_key(id) && holders.has_peer(*id);
            }
        }
        for (id, view) in connected {
            let is_new = !peers.contains_key(&id);
            let peer = peers.entry(id).or_default();
            let was_near = peer.is_near;
            (peer.is_near, peer.is_replica) = (view.distance == Distance::Near, self.is_replica(view));
            if peer.conn.is_none() {
                peer.conn = view.conn;
                // On a far link that keeps breaking, each connection would otherwise repeat the questions.
                let has_restarted =
                    std::mem::replace(&mut peer.incarnation, view.incarnation) != view.incarnation;
                if has_restarted || peer.is_near {
                    peer.failures = 0;
                    peer.next.has_sample = holders.has_peer(id);
                }
                if is_new {
                    peer.add_pass(if peer.is_near { PassKind::Recheck } else { PassKind::Unknown });
                } else if has_restarted && peer.is_near {
                    // The peer has forgotten which blobs it has not told this node about.
                    peer.add_pass(PassKind::Unknown);
                }
                peer.schedule(false);
            }
            if peer.is_near && !was_near {
                // This node has passed over its older blobs while the link was far.
                peer.add_pass(PassKind::Unknown);
            }
            if has_abandoned && peer.is_near {
                peer.add_pass(PassKind::Abandoned);
            }
        }
        let mut away_count = 0;
        peers.retain(|_, peer| {
            let is_away = peer.conn.is_none() && !peer.is_asked;
            away_count += usize::from(is_away);
            !is_away || away_count <= AWAY_COUNT_MAX
        });
    }

    /// Turns new blobs, deleted blobs and doubts into questions. Returns whether a holder has changed.
    fn follow_blobs(&self, peers: &mut SurveyedPeers) -> bool {
        let (changes, are_truncated) = self.fetcher.stored.space.take_changes();
        if let Some(deliveries) = self.references.deliveries.get().filter(|_| !changes.is_empty()) {
            deliveries.changed.notify_one();
        }
        for hash in &changes {
            for waiting in self.fetcher.mirror.take_waiting(*hash) {
                peers.entry(waiting).and_modify(|peer| peer.add(*hash, QuestionCause::Transfer));
            }
        }
        let news = self.fetcher.holders.take_news();
        for (id, peer) in peers {
            changes.iter().for_each(|hash| peer.add(*hash, QuestionCause::Change));
            for (hash, asked) in &news.doubts {
                match asked {
                    None => peer.add(*hash, QuestionCause::Doubt),
                    Some(asked) if asked == id => peer.add(*hash, QuestionCause::Transfer),
                    Some(_) => {}
                }
            }
            if are_truncated || news.is_truncated {
                peer.add_pass(PassKind::Unknown);
            }
        }
        news.has_changes
    }

    /// Asks a peer the questions of a round. Returns what is left of it.
    async fn round(
        &self,
        peer: EndpointId,
        mut round: SurveyRound,
        failures: u32,
    ) -> (EndpointId, SurveyRound, RoundEnd) {
        let views = self.views();
        let Some(view) = views.iter().find(|view| view.peer == peer) else {
            return (peer, round, RoundEnd::Failed);
        };
        let is_near = view.distance == Distance::Near;
        let asked = AskedAbout { peer, is_near, sees_all: view.scope.is_none() || self.is_replica(view) };
        let Ok((hashes, pass)) = self.questions(&asked, &round).await else {
            return (peer, round, RoundEnd::Failed);
        };
        if hashes.is_empty() {
            return (peer, SurveyRound { pass, ..SurveyRound::default() }, RoundEnd::Empty);
        }
        let replies =
            stream::iter(hashes).map(|hash| async move { (hash, self.ask(peer, hash, failures).await) });
        let mut replies =
            pin!(replies.buffer_unordered(if is_near { NEAR_OPEN_COUNT_MAX } else { FAR_OPEN_COUNT_MAX }));
        let (mut has_lost, mut growing) = (false, BTreeMap::new());
        while let Some((hash, reply)) = replies.next().await {
            let Some((has, is_lost)) = reply else { return (peer, round, RoundEnd::Failed) };
            has_lost |= is_lost;
            round.due.remove(&hash);
            // Ask again later, in case the peer's report about the end of its fetch doesn't arrive.
            if has == Availability::Growing {
                growing.insert(hash, QuestionCause::Doubt);
            }
        }
        let is_recheck = round.pass.is_some_and(|pass| pass.kind == PassKind::Recheck);
        let end = if has_lost && !is_recheck { RoundEnd::HasLost } else { RoundEnd::Done };
        (peer, SurveyRound { due: growing, pass, has_sample: false }, end)
    }

    /// Asks a peer about a blob, and records the reply. Also returns whether the peer was its holder, and has lost it.
    pub(super) async fn ask(
        &self,
        peer: EndpointId,
        hash: BlobHash,
        failures: u32,
    ) -> Option<(Availability, bool)> {
        let is_here = self.fetcher.size_here(hash).is_some();
        let has = self.fetcher.providers.compare(peer, hash, is_here, failures).await?.has;
        if has == Availability::Whole {
            self.fetcher.note_offer(hash, peer);
        }
        Some((has, self.fetcher.holders.record(hash, peer, has == Availability::Whole)))
    }

    /// Returns the blobs that a round asks about, and the rest of its pass.
    async fn questions(
        &self,
        asked: &AskedAbout,
        round: &SurveyRound,
    ) -> Result<(Vec<BlobHash>, Option<SurveyPass>), BlobError> {
        let is_holder = |hash| self.fetcher.holders.of(hash) == Some(asked.peer);
        let would_copy = |blob: &ReferencedBlob| {
            asked.is_near
                && blob.policy == Policy::Mirrored
                && self.fetcher.stored.space.whole_size(blob.hash).is_none()
        };
        let is_open = |blob: &ReferencedBlob| asked.sees_all && (self.needs_holder(blob) || would_copy(blob));
        let referenced = self.references.among(round.due.keys().copied().collect()).await?;
        let mut hashes = Vec::new();
        for (&hash, cause) in &round.due {
            let blob =
                referenced.binary_search_by_key(&hash, |blob| blob.hash).ok().map(|at| &referenced[at]);
            let is_asked = match (cause, blob) {
                (QuestionCause::Transfer, _) => true,
                (QuestionCause::Change, Some(_)) => asked.sees_all || is_holder(hash),
                // Peers can still reference a blob that this node has evicted.
                (QuestionCause::Change, None) => {
                    self.fetcher.size_here(hash).is_none()
                        && (asked.is_near && asked.sees_all || is_holder(hash))
                }
                (QuestionCause::Doubt, blob) => blob.is_some_and(is_open),
            };
            hashes.extend(is_asked.then_some(hash));
        }
        if round.has_sample {
            let mut page = self.references.page(Some(BlobHash(rand::random()))).await?;
            page.extend(self.references.page(None).await?);
            hashes.extend(
                page.iter().map(|blob| blob.hash).filter(|hash| is_holder(*hash)).take(SAMPLE_COUNT_MAX),
            );
        }
        let mut rest = None;
        if let Some(SurveyPass { kind, after }) =
            round.pass.filter(|pass| asked.sees_all || pass.kind == PassKind::Recheck)
        {
            let page = self.references.page(after).await?;
            rest = page.last().map(|last| SurveyPass { kind, after: Some(last.hash) });
            let is_asked = |blob: &&ReferencedBlob| match kind {
                PassKind::Abandoned => self.fetcher.holders.of(blob.hash).is_some() && is_open(blob),
                PassKind::Unknown => is_open(blob),
                PassKind::Recheck => is_holder(blob.hash) || is_open(blob),
            };
            hashes.extend(page.iter().filter(is_asked).map(|blob| blob.hash));
        }
        hashes.sort_unstable();
        hashes.dedup();
        Ok((hashes, rest))
    }
}

/// The peer of a round.
struct AskedAbout {
    peer: EndpointId,
    is_near: bool,
    /// Whether the peer may get all documents, and so the hashes of all blobs.
    sees_all: bool,
}
