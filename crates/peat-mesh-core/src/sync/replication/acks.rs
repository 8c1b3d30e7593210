//! Callers that wait for acks of other nodes, or until all connected peers are in sync.
//!
//! A wait lasts from [`Input::Wait`](crate::sync::io::Input::Wait) to
//! [`Input::CancelWait`](crate::sync::io::Input::CancelWait). The caller can read the result at any time until then. Peers that
//! connect during the wait are included.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::Sessions;
use super::markers::KnownMarkers;
use crate::heads::{ChangeHash, Heads};
use crate::id::{ConnId, DocId, EndpointId, NodeName};
use crate::index::fingerprints::HeadsHash;
use crate::limits;
use crate::sync::io::WaitFor;
use crate::sync::session::outbox::Encoded;
use crate::sync::session::{Session, without_leaves};
use crate::sync::view::PeerView;
use crate::wire::Frame;
use crate::write::PurgeOutcome;

/// Most changes of rows that are remembered for the waits that are about to begin. A wait follows its commit within milliseconds.
const RECENT_ROWS_COUNT_MAX: usize = 1_024;

/// Whether a peer has a version of a document on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaState {
    /// The peer has the version.
    Yes,
    /// The peer has not confirmed the version yet.
    NotYet,
    /// The peer was not asked, because the scope excludes the document.
    OutOfScope,
    /// The peer was not asked, because the version has more heads than fit into a frame.
    TooManyHeads,
    /// The peer is not connected.
    NotConnected,
}

#[derive(Debug, Default)]
pub(crate) struct Acks {
    open: BTreeMap<u64, Wait>,
    /// Requests for acks that are not sent yet, with their connection.
    to_ask: Vec<(ConnId, u64)>,
    /// The latest versions of rows, the newest last. `None` means that the row has lost its earlier writes.
    recent_rows: VecDeque<(DocId, Option<Heads>)>,
    version: u64,
}

#[derive(Debug)]
enum Wait {
    Document {
        doc: DocId,
        /// The version that peers are asked for.
        heads: Heads,
        /// Whether the stored document is known to descend from the write. Only then can a later version stand for it.
        is_traced: bool,
        write: AwaitedWrite,
        confirmed: BTreeMap<EndpointId, NodeName>,
    },
    /// Waits for the rule of a collection.
    Rule(String),
    Sync {
        /// The number of reconciliations that had started on each connection before.
        begun: BTreeMap<ConnId, u64>,
        ignores_paused: bool,
    },
}

/// What purge markers have done to the version with which a wait has begun.
#[derive(Debug, PartialEq, Eq)]
enum AwaitedWrite {
    Unmarked,
    /// It has kept its effect, and had these heads.
    Marked(Heads),
    Dropped,
}

impl Wait {
    /// Returns whether this is a wait for sync, for which it is enough that a session has no difference now.
    fn accepts(&self, conn: ConnId, session: &Session) -> bool {
        let Self::Sync { begun, ignores_paused } = self else { return false };
        is_fresh(begun, conn, session) && (*ignores_paused || !session.has_paused())
    }
}

impl Acks {
    /// Records that the result of a wait may have changed.
    pub(crate) fn note_change(&mut self) {
        self.version += 1;
    }

    pub(crate) fn begin(
        &mut self,
        id: u64,
        what: WaitFor,
        sessions: &BTreeMap<ConnId, Session>,
        markers: &KnownMarkers,
    ) {
        self.note_change();
        let wait = match what {
            WaitFor::Document { doc, heads } => {
                self.to_ask.extend(without_leaves(sessions).map(|(conn, _)| (*conn, id)));
                // The marker can have come between the commit and the wait.
                let is_dropped = markers.has_dropped(&doc, &heads);
                let write = if is_dropped { AwaitedWrite::Dropped } else { AwaitedWrite::Unmarked };
                let (heads, is_traced) = self.latest_with(&doc, heads);
                Wait::Document { doc, heads, is_traced, write, confirmed: BTreeMap::new() }
            }
            WaitFor::Rule { collection } => Wait::Rule(collection),
            WaitFor::Sync | WaitFor::Comparison => {
                let begun = sessions.iter().map(|(conn, session)| (*conn, session.reconciler.asked_count()));
                Wait::Sync { begun: begun.collect(), ignores_paused: what == WaitFor::Comparison }
            }
        };
        self.open.insert(id, wait);
    }

    /// Returns the version that a wait would ask for by now if it had begun with its commit, and whether the stored document descends
    /// from that version. A row can change in between, and a peer that has missed a version of a row never gets it.
    fn latest_with(&self, doc: &DocId, mut heads: Heads) -> (Heads, bool) {
        let is_own = |(row, version): &(DocId, Option<Heads>)| row == doc && version.as_ref() == Some(&heads);
        let Some(own) = doc.is_row().then(|| self.recent_rows.iter().rposition(is_own)).flatten() else {
            return (heads, true);
        };
        for (_, later) in self.recent_rows.range(own..).filter(|(row, _)| row == doc) {
            let Some(later) = later else { return (heads, false) };
            heads = later.clone();
        }
        (heads, true)
    }

    fn note_row(&mut self, row: &DocId, version: Option<Heads>) {
        if self.recent_rows.len() == RECENT_ROWS_COUNT_MAX {
            self.recent_rows.pop_front();
        }
        self.recent_rows.push_back((row.clone(), version));
    }

    pub(crate) fn end(&mut self, id: u64) {
        self.open.remove(&id);
        self.to_ask.retain(|(_, waiting)| *waiting != id);
    }

    /// Extends all open waits for acks to a new connection.
    pub(crate) fn connected(&mut self, conn: ConnId) {
        self.note_change();
        let documents = self.open.iter().filter(|(_, wait)| matches!(wait, Wait::Document { .. }));
        self.to_ask.extend(documents.map(|(id, _)| (conn, *id)));
    }

    /// Lets the waits for a row ask for its new version from now on, which includes the earlier ones.
    pub(crate) fn row_changed(&mut self, row: &DocId, new: &Heads) {
        self.note_row(row, Some(new.clone()));
        for wait in self.open.values_mut() {
            if let Wait::Document { doc, heads, is_traced: true, .. } = wait
                && doc == row
            {
                *heads = new.clone();
            }
        }
    }

    /// Lets the waits whose versions a new purge marker has removed ask for the version with that marker, because no peer may ever get
    /// the earlier ones. The other waits keep their versions: a peer that drops a write still confirms a later delete.
    pub(crate) fn marker_added(
        &mut self,
        marked: &DocId,
        new: &Heads,
        purge: &PurgeOutcome,
        sessions: &BTreeMap<ConnId, Session>,
    ) {
        self.note_change();
        let lost: HashSet<&ChangeHash> = purge.lost.iter().collect();
        for (id, wait) in &mut self.open {
            if let Wait::Document { doc, heads, is_traced, write, .. } = wait
                && doc == marked
            {
                if *write == AwaitedWrite::Unmarked {
                    *write = AwaitedWrite::Marked(heads.clone());
                }
                if *is_traced && !heads.as_slice().iter().all(|head| purge.remaining.contains(head)) {
                    *heads = new.clone();
                }
                if matches!(write, AwaitedWrite::Marked(own) if own.as_slice().iter().any(|it| lost.contains(it)))
                {
                    *write = AwaitedWrite::Dropped;
                }
                self.to_ask.extend(without_leaves(sessions).map(|(conn, _)| (*conn, *id)));
            }
        }
    }

    /// Lets the waits for a document keep their versions, because its later ones here can lack their writes.
    pub(crate) fn lose_trace(&mut self, changed: &DocId) {
        if changed.is_row() {
            self.note_row(changed, None);
        }
        for wait in self.open.values_mut() {
            if let Wait::Document { doc, is_traced, .. } = wait
                && doc == changed
            {
                *is_traced = false;
            }
        }
    }

    /// Repeats the requests for rows. A peer that has missed a version of a row never gets it.
    pub(crate) fn ask_again(&mut self, conn: ConnId) {
        for (id, wait) in &self.open {
            if matches!(wait, Wait::Document { doc, .. } if doc.is_row())
                && !self.to_ask.contains(&(conn, *id))
            {
                self.to_ask.push((conn, *id));
            }
        }
    }

    /// Records an ack from a peer. The wait may have ended before the ack arrived.
    pub(crate) fn confirmed(&mut self, id: u64, peer: EndpointId, name: &NodeName) {
        if let Some(Wait::Document { confirmed, .. }) = self.open.get_mut(&id)
            && confirmed.insert(peer, name.clone()).is_none()
        {
            self.note_change();
        }
    }

    /// Returns the requests for acks that have room in the send windows.
    pub(crate) fn requests(&mut self, sessions: Sessions<'_>) -> Vec<(ConnId, Encoded)> {
        let mut requests = Vec::new();
        let mut added_bytes: HashMap<ConnId, usize> = HashMap::new();
        for (conn, id) in std::mem::take(&mut self.to_ask) {
            let (Some(session), Some(Wait::Document { doc, heads, confirmed, .. })) =
                (sessions.all.get(&conn), self.open.get_mut(&id))
            else {
                continue;
            };
            let added_bytes = added_bytes.entry(conn).or_default();
            if !session.scope.is_settled() || !session.outbox.has_room_for(*added_bytes) {
                self.to_ask.push((conn, id));
                continue;
            }
            if confirmed.contains_key(&session.peer) || !session.scope.may_send(doc) || session.is_with_leaf()
            {
                continue;
            }
            // Only the peer can say whether its row has a write, because equal fingerprints don't prove that. The mirror of a peer also
            // has the versions that its markers have dropped.
            let is_here = !doc.is_row()
                && sessions.fingerprints.state(doc) == Some(HeadsHash::of(heads))
                && !session.offers(doc);
            if is_here && sessions.is_in_sync(session) && session.compares(sessions.fingerprints, doc) {
                confirmed.insert(session.peer, session.hello.name.clone());
                self.version += 1;
            } else if heads.as_slice().len() <= limits::HEADS_COUNT_MAX {
                let request = Frame::Confirm { id, doc: doc.clone(), heads: heads.clone() };
                let request = Encoded::from(&request);
                *added_bytes += request.bytes.len();
                requests.push((conn, request));
            }
        }
        requests
    }

    /// Returns the sessions that a caller waits for, because they are not in sync yet.
    pub(crate) fn behind(&self, sessions: Sessions<'_>) -> Vec<ConnId> {
        let begun = self.open.values().filter_map(|wait| match wait {
            Wait::Sync { begun, .. } => Some(begun),
            Wait::Document { .. } | Wait::Rule(_) => None,
        });
        let begun: Vec<&BTreeMap<ConnId, u64>> = begun.collect();
        if begun.is_empty() {
            return Vec::new();
        }
        let is_behind = |conn: ConnId, session: &Session| {
            !sessions.is_in_sync(session) || begun.iter().any(|begun| !is_fresh(begun, conn, session))
        };
        let behind = without_leaves(sessions.all).filter(|(conn, session)| is_behind(**conn, session));
        behind.map(|(conn, _)| *conn).collect()
    }

    /// Returns the collections for whose rules a caller waits.
    pub(crate) fn rules(&self) -> impl Iterator<Item = &str> {
        self.open.values().filter_map(|wait| match wait {
            Wait::Rule(collection) => Some(&**collection),
            _ => None,
        })
    }

    /// Returns the collection for whose rule a caller waits.
    pub(crate) fn rule(&self, id: u64) -> Option<&str> {
        match self.open.get(&id)? {
            Wait::Rule(collection) => Some(collection),
            _ => None,
        }
    }

    /// Returns a number that changes whenever the result of a wait for acks may have changed.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Returns the peers that have the version that a caller waits for, connected or not.
    pub(crate) fn confirmed_by(&self, id: u64) -> impl Iterator<Item = &NodeName> {
        let confirmed = match self.open.get(&id) {
            Some(Wait::Document { confirmed, write, .. }) if *write != AwaitedWrite::Dropped => {
                Some(confirmed)
            }
            _ => None,
        };
        confirmed.into_iter().flat_map(BTreeMap::values)
    }

    /// Returns whether a marker has dropped the write that a caller waits for.
    pub(crate) fn is_dropped(&self, id: u64) -> bool {
        matches!(self.open.get(&id), Some(Wait::Document { write: AwaitedWrite::Dropped, .. }))
    }

    /// Returns whether all connected peers have the version that a caller waits for. Ignores leaves, and peers whose scope
    /// excludes the document.
    pub(crate) fn is_held_by_all(&self, id: u64, sessions: &BTreeMap<ConnId, Session>) -> bool {
        let Some(Wait::Document { doc, confirmed, .. }) = self.open.get(&id) else { return false };
        without_leaves(sessions)
            .all(|(_, session)| session.excludes(doc) || confirmed.contains_key(&session.peer))
    }

    /// Returns whether a peer has the version that a caller waits for. In a wait for sync, [`ReplicaState::Yes`] means that the
    /// peer is in sync.
    pub(crate) fn state(
        &self,
        id: u64,
        view: &PeerView,
        sessions: &BTreeMap<ConnId, Session>,
    ) -> ReplicaState {
        let session = view.conn.and_then(|conn| Some((conn, sessions.get(&conn)?)));
        let (doc, heads, confirmed) = match (self.open.get(&id), session) {
            (Some(Wait::Document { doc, heads, confirmed, .. }), _) => (doc, heads, confirmed),
            (Some(wait), Some((conn, session))) if view.sync.in_sync && wait.accepts(conn, session) => {
                return ReplicaState::Yes;
            }
            (_, Some(_)) => return ReplicaState::NotYet,
            (_, None) => return ReplicaState::NotConnected,
        };
        match session {
            _ if confirmed.contains_key(&view.peer) => ReplicaState::Yes,
            None => ReplicaState::NotConnected,
            Some((_, session)) if session.excludes(doc) => ReplicaState::OutOfScope,
            Some(_) if heads.as_slice().len() > limits::HEADS_COUNT_MAX => ReplicaState::TooManyHeads,
            Some(_) => ReplicaState::NotYet,
        }
    }

    /// Returns whether all connected peers are in sync, according to reconciliations that started after the wait.
    pub(crate) fn is_in_step(&self, id: u64, sessions: Sessions<'_>) -> bool {
        let Some(wait @ Wait::Sync { .. }) = self.open.get(&id) else { return false };
        sessions
            .all
            .iter()
            .all(|(conn, session)| wait.accepts(*conn, session) && sessions.is_in_sync(session))
    }
}

fn is_fresh(begun: &BTreeMap<ConnId, u64>, conn: ConnId, session: &Session) -> bool {
    session.reconciler.was_equal_after(begun.get(&conn).copied().unwrap_or_default())
}

#[cfg(test)]
mod tests;
