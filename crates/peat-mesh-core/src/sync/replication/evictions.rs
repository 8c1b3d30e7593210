//! Evicts the collections that this node does not take, after peers have confirmed each of their documents.
//!
//! ```text
//! Listing ◀──▶ Asking        page by page; the collection is sent, and not received
//!    └──▶ Blobs ──▶ Confirmed ──new connections──▶ Removing
//! ```
//!
//! The writer refuses all writes before this begins, so a confirmed document stays confirmed. A node confirms only what it receives.
//! So a peer that evicts the collection later needs another node, and two nodes never rely on each other.

use std::collections::{BTreeMap, BTreeSet};

use crate::heads::Heads;
use crate::id::{ConnId, DocId, collection_of};
use crate::index::fingerprints::Fingerprints;
use crate::limits;
use crate::scope::{Collections, Scope};
use crate::sync::session::Session;
use crate::take::{COLLECTIONS_COUNT_MAX, EvictResult, EvictStep, EvictWork, Eviction, TakeOrder};
use crate::wire::Frame;

/// Distinguishes these requests for acks from those of callers and rules. Part of the protocol.
const ACK_OF_EVICTION: u64 = 1 << 62;
/// Wait before a step is repeated or the next peer is asked, in milliseconds. Doubles while nothing is confirmed.
const AGAIN_MS: u64 = 2_000;
/// Most doublings of [`AGAIN_MS`].
const DOUBLINGS_MAX: usize = 5;
/// How long a confirmed collection waits for other ones, so that they share the new connections, in milliseconds.
const GATHER_MS: u64 = 5_000;
/// A leaf with a sync interval stays for this many attempts without progress.
const AWAITED_ATTEMPTS_COUNT: usize = 3;

/// Returns whether the request for an ack with this number comes from an eviction.
pub(crate) fn is_for_eviction(id: u64) -> bool {
    id & ACK_OF_EVICTION != 0
}

/// All evictions of this node.
#[derive(Debug, Default)]
pub(crate) struct Evictions {
    order: TakeOrder,
    /// By the name of the collection in the store.
    open: BTreeMap<String, Departure>,
    /// The collections that this node sends although it does not take them.
    offered: BTreeSet<String>,
    /// Number of documents that were listed since the start.
    listed_count: u64,
}

/// The eviction of one collection.
#[derive(Debug)]
struct Departure {
    phase: EvictPhase,
    pause: EvictPause,
    /// The last listed document.
    last: Option<DocId>,
    /// The listed documents that no peer has confirmed, by the number of their request.
    asked: BTreeMap<u64, (DocId, Heads)>,
    /// The connections that have got these requests.
    conns: BTreeSet<ConnId>,
    /// Selects the peer to ask.
    turn: usize,
    /// Number of attempts since the last progress.
    attempts_count: usize,
    confirmed_count: u64,
    failure: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EvictPhase {
    Listing,
    Asking,
    Blobs,
    Confirmed,
    Removing,
}

/// What an eviction waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EvictPause {
    Until(u64),
    Step,
    Peer,
}

/// What the engine must do for evictions.
#[derive(Debug)]
pub(crate) enum EvictOutput {
    Step(EvictStep),
    Ask { conn: ConnId, frames: Vec<Frame>, is_repeated: bool },
}

impl Evictions {
    /// Returns the collections that this node takes.
    pub(crate) fn taken(&self) -> &Collections {
        &self.order.take.0
    }

    /// Returns what is left of a session's scope. `None` means no limits.
    pub(crate) fn narrow(&self, scope: Option<Scope>) -> Option<Scope> {
        let taken = &self.order.take.0;
        if *taken == Collections::All {
            return scope;
        }
        let Scope { send, receive } = scope.unwrap_or(Scope::ALL);
        let sent = taken.or(&Collections::Only(self.offered.clone()));
        Some(Scope { send: send.and(&sent), receive: receive.and(taken) })
    }

    /// Begins all evictions again. Returns `false` if the order is not new.
    pub(crate) fn obey(&mut self, order: TakeOrder, fingerprints: &Fingerprints) -> bool {
        if order == self.order {
            return false;
        }
        let phase = if order.is_forced { EvictPhase::Removing } else { EvictPhase::Listing };
        let keyspaces = fingerprints
            .counts()
            .map(|(keyspace, _)| keyspace)
            .chain(order.unwritten.iter().map(String::as_str));
        let others = keyspaces.filter(|keyspace| !order.take.has(keyspace));
        self.open = others.map(|keyspace| (keyspace.to_owned(), Departure::new(phase))).collect();
        self.order = order;
        self.offer();
        true
    }

    fn offer(&mut self) {
        let kept = self.open.iter().filter(|(_, departure)| departure.phase != EvictPhase::Removing);
        self.offered = kept
            .map(|(keyspace, _)| collection_of(keyspace).to_owned())
            .take(COLLECTIONS_COUNT_MAX)
            .collect();
    }

    /// Returns whether a connected peer brings an eviction forward.
    pub(crate) fn is_busy(&self) -> bool {
        self.open.values().any(|it| {
            it.phase < EvictPhase::Removing
                && it.pause != EvictPause::Peer
                && it.attempts_count < AWAITED_ATTEMPTS_COUNT
        })
    }

    /// Stops offering the confirmed collections if it is time. Returns whether the scope has changed.
    pub(crate) fn release(&mut self, now_ms: u64) -> bool {
        let is_last = self.open.values().all(|departure| departure.phase >= EvictPhase::Confirmed);
        let is_confirmed = |departure: &&mut Departure| departure.phase == EvictPhase::Confirmed;
        let confirmed: Vec<_> = self.open.values_mut().filter(is_confirmed).collect();
        if !confirmed.iter().any(|departure| is_last || departure.is_due(now_ms)) {
            return false;
        }
        confirmed.into_iter().for_each(|departure| departure.enter(EvictPhase::Removing));
        self.offer();
        true
    }

    pub(crate) fn next(
        &mut self,
        now_ms: u64,
        sessions: &BTreeMap<ConnId, Session>,
        fingerprints: &Fingerprints,
    ) -> Vec<EvictOutput> {
        let mut outputs = Vec::new();
        for (keyspace, departure) in self.open.iter_mut().filter(|(_, departure)| departure.is_due(now_ms)) {
            // A row that has ended needs no peer.
            departure.asked.retain(|_, (doc, _)| !doc.is_row() || fingerprints.state(doc).is_some());
            if departure.phase == EvictPhase::Asking && departure.asked.is_empty() {
                departure.enter(EvictPhase::Listing);
            }
            let mut keepers: Vec<_> =
                sessions.iter().filter(|(_, session)| session.keeps(keyspace)).collect();
            keepers.sort_by_key(|(_, session)| (session.far.is_some(), session.is_standby()));
            let work = match departure.phase {
                EvictPhase::Confirmed => continue,
                EvictPhase::Removing => EvictWork::Remove,
                _ if keepers.is_empty() => {
                    (departure.pause, departure.attempts_count) = (EvictPause::Peer, 0);
                    continue;
                }
                EvictPhase::Listing => EvictWork::List(departure.last.clone()),
                EvictPhase::Blobs => {
                    EvictWork::Blobs(keepers.iter().map(|(_, it)| (it.hello.name.clone(), it.peer)).collect())
                }
                EvictPhase::Asking => {
                    departure.turn += usize::from(departure.attempts_count > 0);
                    let conn = *keepers[departure.turn % keepers.len()].0;
                    departure.conns.retain(|conn| sessions.contains_key(conn));
                    outputs.push(departure.ask(now_ms, conn));
                    continue;
                }
            };
            departure.pause = EvictPause::Step;
            outputs.push(EvictOutput::Step(EvictStep {
                number: self.order.number,
                keyspace: keyspace.clone(),
                work,
            }));
        }
        outputs
    }

    pub(crate) fn step_done(&mut self, now_ms: u64, step: &EvictStep, result: EvictResult) {
        let Some(departure) = self.open.get_mut(&step.keyspace).filter(|_| step.number == self.order.number)
        else {
            return;
        };
        match (&step.work, result) {
            (_, Err(reason)) => {
                departure.failure = Some(reason);
                departure.back_off(now_ms);
            }
            (EvictWork::List(_), Ok(page)) if page.is_empty() => departure.enter(EvictPhase::Blobs),
            (EvictWork::List(_), Ok(page)) => {
                departure.last = page.last().map(|(doc, _)| doc.clone());
                departure.asked = (ACK_OF_EVICTION + self.listed_count..).zip(page).collect();
                self.listed_count += departure.asked.len() as u64;
                departure.enter(EvictPhase::Asking);
            }
            (EvictWork::Blobs(_), Ok(_)) => {
                departure.enter(EvictPhase::Confirmed);
                departure.pause = EvictPause::Until(now_ms + GATHER_MS);
            }
            (EvictWork::Remove, Ok(page)) if page.is_empty() => _ = self.open.remove(&step.keyspace),
            (EvictWork::Remove, Ok(_)) => departure.enter(EvictPhase::Removing),
            (EvictWork::Withdraw { .. }, Ok(_)) => {}
        }
    }

    /// Records an ack. Returns whether an eviction has requested it on this connection.
    pub(crate) fn confirmed(&mut self, now_ms: u64, conn: ConnId, id: u64) -> bool {
        for departure in self.open.values_mut().filter(|departure| departure.conns.contains(&conn)) {
            if departure.asked.remove(&id).is_some() {
                (departure.confirmed_count, departure.attempts_count) = (departure.confirmed_count + 1, 0);
                if departure.asked.is_empty() {
                    departure.enter(EvictPhase::Listing)
                } else {
                    departure.back_off(now_ms)
                }
                return true;
            }
        }
        false
    }

    /// Asks again at once, because a new session has agreed on its scope.
    pub(crate) fn peer_found(&mut self) {
        let waits = |departure: &&mut Departure| {
            departure.pause == EvictPause::Peer || departure.phase == EvictPhase::Asking
        };
        self.open.values_mut().filter(waits).for_each(|departure| departure.pause = EvictPause::Until(0));
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.open.values().filter_map(Departure::due_ms).min()
    }

    pub(crate) fn views(&self, fingerprints: &Fingerprints) -> Vec<Eviction> {
        if self.open.is_empty() {
            return Vec::new();
        }
        // A collection with documents of both kinds has two keyspaces.
        let mut views = BTreeMap::new();
        for (keyspace, documents) in fingerprints.counts() {
            let Some(departure) = self.open.get(keyspace) else {
                continue;
            };
            let view = views.entry(collection_of(keyspace)).or_insert_with_key(|name| Eviction {
                collection: (*name).to_owned(),
                documents: 0,
                unconfirmed: 0,
                reason: departure.reason(),
            });
            view.documents += documents;
            if departure.phase <= EvictPhase::Asking {
                view.unconfirmed += documents.saturating_sub(departure.confirmed_count);
                view.reason = departure.reason();
            }
        }
        views.into_values().collect()
    }
}

impl Departure {
    fn new(phase: EvictPhase) -> Self {
        let (last, asked, conns, turn, attempts_count, confirmed_count, failure) = Default::default();
        Self {
            phase,
            pause: EvictPause::Until(0),
            last,
            asked,
            conns,
            turn,
            attempts_count,
            confirmed_count,
            failure,
        }
    }

    fn due_ms(&self) -> Option<u64> {
        if let EvictPause::Until(at_ms) = self.pause { Some(at_ms) } else { None }
    }

    fn is_due(&self, now_ms: u64) -> bool {
        self.due_ms().is_some_and(|at_ms| at_ms <= now_ms)
    }

    fn enter(&mut self, phase: EvictPhase) {
        (self.phase, self.pause, self.attempts_count, self.failure) = (phase, EvictPause::Until(0), 0, None);
        self.conns.clear();
    }

    fn back_off(&mut self, now_ms: u64) {
        self.pause = EvictPause::Until(now_ms + (AGAIN_MS << self.attempts_count.min(DOUBLINGS_MAX)));
        self.attempts_count += 1;
    }

    fn ask(&mut self, now_ms: u64, conn: ConnId) -> EvictOutput {
        self.conns.insert(conn);
        self.back_off(now_ms);
        let fitting =
            self.asked.iter().filter(|(_, (_, heads))| heads.as_slice().len() <= limits::HEADS_COUNT_MAX);
        let frames = fitting.map(|(id, (doc, heads))| Frame::Confirm {
            id: *id,
            doc: doc.clone(),
            heads: heads.clone(),
        });
        EvictOutput::Ask { conn, frames: frames.collect(), is_repeated: self.attempts_count > 1 }
    }

    fn reason(&self) -> String {
        match (&self.failure, self.asked.values().next(), self.phase) {
            _ if self.pause == EvictPause::Peer => {
                "no connected peer takes this collection and syncs it in both directions".to_owned()
            }
            (Some(reason), ..) => reason.clone(),
            (_, Some((doc, _)), _) => format!("no peer has confirmed {doc} yet"),
            (.., EvictPhase::Listing | EvictPhase::Asking) => "peers are confirming the documents".to_owned(),
            (.., EvictPhase::Blobs) => "peers are getting the blobs of the documents".to_owned(),
            (.., EvictPhase::Confirmed | EvictPhase::Removing) => {
                "the documents are being removed".to_owned()
            }
        }
    }
}
