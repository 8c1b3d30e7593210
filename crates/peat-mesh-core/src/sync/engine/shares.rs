//! Passes the state of each leaf's share to its session, and from there to the leaf.

use std::collections::BTreeSet;

use super::Engine;
use crate::document::Marks;
use crate::id::{ConnId, DocId, NodeName};
use crate::shares::ShareNews;
use crate::sync::session::Session;
use crate::sync::session::reconcile::ReconcileReply;
use crate::wire::{Frame, ShareState};
use crate::write::Committed;

/// The leaves that have used up a share of this hub, connected or not.
#[derive(Debug, Default)]
pub(super) struct FullShares {
    documents: BTreeSet<NodeName>,
    files: BTreeSet<NodeName>,
    /// The leaves whose last session was limited, also by a single refusal.
    limited: BTreeSet<NodeName>,
}

impl FullShares {
    pub(super) fn note_limited(&mut self, session: &Session) {
        match session.share.is_limited() {
            true => self.limited.insert(session.hello.name.clone()),
            false => self.limited.remove(&session.hello.name),
        };
    }
}

impl Engine {
    pub(super) fn share_changed(&mut self, now_ms: u64, news: ShareNews) {
        let is_freed = matches!(news, ShareNews::Freed(_));
        let names = match news {
            ShareNews::Full(leaf) => {
                self.full_shares.documents.insert(leaf.clone());
                BTreeSet::from([leaf])
            }
            ShareNews::Freed(leaf) => {
                self.full_shares.documents.remove(&leaf);
                self.unstored.forget(&leaf);
                BTreeSet::from([leaf])
            }
            ShareNews::Files(leaves) => {
                &std::mem::replace(&mut self.full_shares.files, leaves) ^ &self.full_shares.files
            }
        };
        for name in names {
            for conn in self.leaves.wake_name(&name, &mut self.sessions) {
                match is_freed {
                    true => self.tell_share(now_ms, conn, ShareState::Open),
                    false => self.apply_full_shares(now_ms, conn),
                }
            }
        }
    }

    /// Limits the session with a leaf if its share is used up.
    pub(super) fn apply_full_shares(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        session.share.do_files_wait = self.full_shares.files.contains(&session.hello.name);
        if self.full_shares.documents.contains(&session.hello.name) {
            self.tell_share(now_ms, conn, ShareState::Full);
        }
    }

    fn tell_share(&mut self, now_ms: u64, conn: ConnId, state: ShareState) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.is_with_leaf() && session.scope.is_settled() && session.share.state != state {
            session.set_share(now_ms, state);
            self.full_shares.note_limited(session);
            self.say(now_ms, conn, &Frame::Share(state));
        }
    }

    /// Records that the writer has refused a change of a leaf.
    pub(super) fn share_exceeded(&mut self, now_ms: u64, conn: ConnId, doc: &DocId) {
        if self.sessions.get(&conn).is_some_and(|session| session.share.state == ShareState::Open) {
            self.tell_share(now_ms, conn, ShareState::Refusing);
        }
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.share.refuse(doc);
            self.unstored.refused(now_ms, &session.hello.name, doc, None);
            session.reconciler.difference_found(now_ms);
        }
    }

    /// Returns the answer to a probe, or declines the probe of a limited leaf that comes too early.
    pub(super) fn pace_answer(&mut self, now_ms: u64, conn: ConnId, reply: ReconcileReply) -> ReconcileReply {
        let Some(session) = self.sessions.get_mut(&conn).filter(|session| session.limits_leaf()) else {
            return reply;
        };
        match reply.frames[..] {
            // The refused documents have arrived after all, or are gone.
            [Frame::InStep { .. }] if session.share.state == ShareState::Refusing => {
                self.tell_share(now_ms, conn, ShareState::Open);
            }
            [Frame::InStep { .. } | Frame::Declined] => {}
            [Frame::Probe { .. }] => session.share.has_probed = true,
            _ if session.allow_reconciliation(now_ms) => {}
            _ => return ReconcileReply::frame(Frame::Declined),
        }
        reply
    }

    /// Records that a new change was not pushed to a peer.
    pub(super) fn miss_push(&mut self, conn: ConnId) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.miss_push();
        }
    }

    /// Lets the limited leaves reconcile that may only write an erased document. No push brings them its marker.
    pub(super) fn hurry_marker(&mut self, doc: &DocId, written: &Committed) {
        if self.full_shares.limited.is_empty()
            || !Marks::of(&written.new).strongest().is_some_and(|kind| kind.is_hard())
        {
            return;
        }
        for name in self.full_shares.limited.clone() {
            for conn in self.leaves.wake_name(&name, &mut self.sessions) {
                if self.sessions.get(&conn).is_some_and(|session| session.scope.is_only_received(doc)) {
                    self.miss_push(conn);
                }
            }
        }
    }

    /// Returns whether this node is a leaf that decides after each commit which writes it sends.
    pub(super) fn keeps_writes(&self) -> bool {
        self.uplink.is_some() && self.sessions.values().any(Session::keeps_writes)
    }

    /// Returns whether a committed write of this leaf must wait.
    pub(super) fn keep_write(&mut self, now_ms: u64, doc: &DocId, written: &Committed) -> bool {
        let mut sessions = self.sessions.iter_mut().take_while(|_| self.uplink.is_some());
        let keeper =
            sessions.find_map(|(conn, session)| session.keep_write(now_ms, doc, written).then_some(*conn));
        if let Some(conn) = keeper {
            self.write_kept(now_ms, conn);
        }
        keeper.is_some()
    }
}
