//! Makes a node receive a backlog from one peer at a time.
//!
//! A session that expects a backlog takes a *turn*, and other such sessions wait until it is in sync or has stalled. Once a backlog is
//! actually arriving, all other sessions wait, and peers that were asked as well are told to stop. A near peer never waits for a far one.
//! The nodes of a site tell each other what they receive from afar, so that a backlog also enters a site only once.
//!
//! Waiting only postpones the comparison of ranges. New changes, announcements of large changes and acks still cross, and probes
//! still find two nodes equal.

use rand::RngExt;

use super::Engine;
use crate::id::{ConnId, NodeTag};
use crate::index::fingerprints::IdHash;
use crate::sync::session::Session;
use crate::sync::session::reconcile::{self, ReconcileReply};
use crate::wire::Frame;

/// A peer has stalled after this time without progress, plus a few round trips, in milliseconds.
const STALL_MS: u64 = 2_000;
/// How long a far peer waits for one that it has no connection to, in milliseconds. The two probably have different documents, and
/// their links work in parallel.
const UNLINKED_FAR_WAIT_MS: u64 = 1_000;
/// The same for a near peer, in milliseconds. Most backlogs take less time on a local network.
const UNLINKED_NEAR_WAIT_MS: u64 = 10_000;
/// Longest wait for a peer that keeps delivering, in milliseconds.
const WAIT_MS_MAX: u64 = 600_000;
/// Interval at which a waiting session checks whether the other peer has stalled, in milliseconds.
const REVIEW_EVERY_MS: u64 = 100;
/// Longest delay of the probe after a wait, in milliseconds. Nodes that wait for each other must not collide again.
const JITTER_MS_MAX: u64 = 20;
/// Interval at which a node repeats to its near peers that it is receiving a backlog from afar, in milliseconds.
const FETCHING_EVERY_MS: u64 = 500;
/// How long a new far session waits before it asks for the peer's newest changes, in milliseconds. Those of the supplier have arrived by
/// then, so they are not requested twice.
const NEWEST_AFTER_MS: u64 = 1_000;
/// Most documents that a node names as its newest changes.
const NEWEST_COUNT_MAX: usize = 1024;

/// Returns whether `supplier` may send everything that a session can receive.
fn covers(supplier: &Session, session: &Session) -> bool {
    let scope = supplier.scope.hash();
    (supplier.takes_turns() || supplier.supply.has_bulk())
        && (scope == Some(0) || scope == session.scope.hash())
}

/// Returns whether a session should leave its backlog to `supplier`.
fn yields_to(session: &Session, supplier: &Session) -> bool {
    (session.far.is_some() || supplier.far.is_none()) && covers(supplier, session)
}

impl Engine {
    /// Returns the nodes for whose delivery a session must wait.
    fn suppliers<'a>(&'a self, session: &'a Session, needs_turn: bool) -> impl Iterator<Item = NodeTag> {
        // A node that stops has no time to wait.
        let is_leaving = self.presence.knows(session.peer) && !self.presence.is_here(session.peer);
        let may_wait = !is_leaving && !self.drain.has_begun();
        let others = self.sessions.values().filter(move |other| may_wait && other.peer != session.peer);
        others.filter_map(move |other| {
            if (other.supply.has_bulk() || needs_turn && other.supply.has_turn()) && yields_to(session, other)
            {
                return Some(other.peer.tag());
            }
            let (source, _) = other.supply.fetching?;
            (session.far.is_some() && covers(other, session)).then_some(source)
        })
    }

    /// Returns whether the peer of a session is likely to have the same documents as `supplier`. Two far nodes that both connect to
    /// this site have not necessarily met.
    fn is_linked(&self, session: &Session, supplier: NodeTag) -> bool {
        let site = self.sessions.values().filter(|other| session.far.is_some() && other.far.is_none());
        self.presence.are_linked(session.peer.tag(), supplier, site.map(|other| other.peer.tag()))
    }

    /// Returns whether this node may ask a peer for documents now. Otherwise, the session begins to wait.
    fn take_turn(&mut self, now_ms: u64, conn: ConnId, is_large: bool) -> bool {
        let Some(session) = self.sessions.get(&conn).filter(|session| session.takes_turns()) else {
            return true;
        };
        let needs_turn =
            session.supply.needs_turn(is_large) || session.supply.wait.is_some_and(|wait| wait.needs_turn);
        let may_ask = session.supply.is_active()
            || session.supply.is_exempt
            || self.suppliers(session, needs_turn).next().is_none();
        if let Some(Session { supply, .. }) = self.sessions.get_mut(&conn) {
            if may_ask {
                supply.ask(now_ms, needs_turn);
            } else {
                supply.defer(now_ms, needs_turn);
            }
        }
        may_ask
    }

    /// Returns what to send instead of a reply to a probe or to ranges, if the session must wait.
    pub(super) fn decline(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        reply: &ReconcileReply,
    ) -> Option<ReconcileReply> {
        if reply.asked_count() == 0 || self.take_turn(now_ms, conn, reply.is_large()) {
            return None;
        }
        let mut declined = ReconcileReply::frame(Frame::Declined);
        declined.frames.push(Frame::Later { wants_newest: false });
        Some(declined)
    }

    /// Counts a change that was missing. A far connection counts its pieces instead, because a change can take minutes there.
    pub(super) fn repair_stored(&mut self, now_ms: u64, conn: ConnId, bytes: usize) {
        let session = self.sessions.get_mut(&conn).filter(|it| it.takes_turns() && it.far.is_none());
        if session.is_some_and(|session| session.supply.delivered(now_ms, bytes)) {
            self.prevail(now_ms, conn);
        }
    }

    /// Stops the other deliveries, because the peer of `conn` is delivering the backlog.
    pub(super) fn prevail(&mut self, now_ms: u64, conn: ConnId) {
        let Some(supplier) = self.sessions.get(&conn).filter(|it| it.takes_turns()) else { return };
        let others =
            self.superfluous(supplier.peer.tag(), |it| it.peer != supplier.peer && yields_to(it, supplier));
        self.dismiss(now_ms, others);
    }

    /// Records that a near peer is receiving a backlog from afar.
    pub(super) fn fetching_said(&mut self, now_ms: u64, conn: ConnId, source: NodeTag) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|it| it.takes_turns() && it.far.is_none())
        else {
            return;
        };
        session.supply.fetching = Some((source, now_ms));
        // If two nodes of a site each receive the backlog from afar, only one of them must give up.
        if let Some(near) = self.sessions.get(&conn).filter(|near| near.peer < self.peers.me) {
            let others = self.superfluous(source, |it| it.far.is_some() && covers(near, it));
            self.dismiss(now_ms, others);
        }
    }

    /// Records that a peer is waiting for another node, and names this node's newest changes if the peer wants them.
    pub(super) fn later_said(&mut self, now_ms: u64, conn: ConnId, wants_newest: bool) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|it| it.takes_turns()) else { return };
        session.supply.give_back();
        if wants_newest && !std::mem::replace(&mut session.supply.has_named_newest, true) {
            let newest =
                self.unshared.newest().filter(|doc| session.scope.may_send(doc)).take(NEWEST_COUNT_MAX);
            let versions =
                reconcile::versions(session.documents(&self.fingerprints), newest.map(IdHash::of).collect());
            let reply = ReconcileReply { frames: versions.collect(), ..ReconcileReply::default() };
            self.reply(now_ms, conn, reply);
        }
    }

    /// Returns the sessions whose peers were asked for documents that `supplier` delivers, and can be told to stop.
    fn superfluous(&self, supplier: NodeTag, yields: impl Fn(&Session) -> bool) -> Vec<ConnId> {
        let is_superfluous = |session: &Session| {
            session.supply.is_asked
                && !session.outbox.is_full()
                && yields(session)
                && self.is_linked(session, supplier)
        };
        self.sessions.iter().filter(|(_, session)| is_superfluous(session)).map(|(conn, _)| *conn).collect()
    }

    /// Tells the near peers from which far node a backlog is arriving, so that they do not fetch it as well.
    fn tell_fetching(&mut self, now_ms: u64, source: NodeTag) {
        let is_told = |it: &Session| it.far.is_none() && it.takes_turns() && !it.outbox.is_full();
        let near: Vec<ConnId> =
            self.sessions.iter().filter(|(_, it)| is_told(it)).map(|(conn, _)| *conn).collect();
        for conn in near {
            self.say(now_ms, conn, &Frame::Fetching(source));
        }
    }

    fn dismiss(&mut self, now_ms: u64, others: Vec<ConnId>) {
        for other in others {
            if let Some(session) = self.sessions.get_mut(&other) {
                session.supply.dismiss();
                session.reconciler.forget_requested();
            }
            self.say(now_ms, other, &Frame::Enough);
        }
    }

    /// Ends the deliveries that have stalled, and the waits that have no reason anymore.
    pub(super) fn review_suppliers(&mut self, now_ms: u64) {
        let (mut due, mut sources) = (Vec::new(), Vec::new());
        for (conn, session) in self.sessions.iter_mut().filter(|(_, session)| !session.is_with_leaf()) {
            if session.supply.can_expire() {
                let patience_ms = session.patience_ms(STALL_MS);
                session.supply.expire(now_ms, patience_ms, self.intake.pending(&session.hello.name));
            }
            let is_news = match session.supply.told_ms {
                None => session.supply.is_active(),
                Some(told_ms) => session.supply.has_bulk() && now_ms >= told_ms + FETCHING_EVERY_MS,
            };
            if is_news && session.far.is_some() {
                session.supply.told_ms = Some(now_ms);
                sources.push(session.peer.tag());
            }
            let is_first_probe_due = session.reconciler.equal_at_ms().is_none()
                && session.scope.is_settled()
                && !session.reconciler.is_early(now_ms);
            if session.supply.wait.is_some() || session.supply.is_exempt || is_first_probe_due {
                due.push(*conn);
            }
        }
        for source in sources {
            self.tell_fetching(now_ms, source);
        }
        for conn in due {
            self.review_wait(now_ms, conn);
            // The answer to an empty probe is every document, so that probe already asks.
            if self.sessions.get(&conn).is_some_and(|session| {
                session.supply.wait.is_none()
                    && !session.reconciler.is_early(now_ms)
                    && session.summary(&self.fingerprints).count == 0
            }) {
                self.take_turn(now_ms, conn, true);
            }
        }
    }

    fn review_wait(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get(&conn) else { return };
        let needs_turn = session.supply.wait.is_none_or(|wait| wait.needs_turn);
        let has_supplier = session.takes_turns() && self.suppliers(session, needs_turn).next().is_some();
        let mut is_exempt = session.supply.is_exempt && has_supplier;
        let mut wait = session.supply.wait.filter(|_| has_supplier);
        if let Some(wait) = &mut wait {
            let check_ms = if session.far.is_some() { UNLINKED_FAR_WAIT_MS } else { UNLINKED_NEAR_WAIT_MS };
            if now_ms >= wait.checked_ms + check_ms {
                let is_linked = |supplier| self.is_linked(session, supplier);
                is_exempt = now_ms >= wait.since_ms + WAIT_MS_MAX
                    || !self.suppliers(session, needs_turn).any(is_linked);
                wait.checked_ms = now_ms;
            }
            wait.wakeup_ms = now_ms + REVIEW_EVERY_MS;
        }
        let wait = wait.filter(|_| !is_exempt);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        session.supply.is_exempt = is_exempt;
        if std::mem::replace(&mut session.supply.wait, wait).is_some() && wait.is_none() {
            session.reconciler.compare_at_once(now_ms + self.rng.random_range(0..JITTER_MS_MAX));
        }
        if wait.is_some_and(|wait| now_ms >= wait.since_ms + session.patience_ms(NEWEST_AFTER_MS))
            && session.far.is_some()
            && session.reconciler.equal_at_ms().is_none()
            && !std::mem::replace(&mut session.supply.has_asked_newest, true)
        {
            self.say(now_ms, conn, &Frame::Later { wants_newest: true });
        }
    }
}
