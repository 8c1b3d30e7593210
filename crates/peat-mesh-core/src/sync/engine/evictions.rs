//! Carries out what the evictions of this node decide.

use super::Engine;
use super::stored::StoredChange;
use crate::heads::Heads;
use crate::id::ConnId;
use crate::membership::MemberRights;
use crate::read::ReadRequest;
use crate::sync::io::{Disconnect, Effect};
use crate::sync::replication::evictions::EvictOutput;
use crate::take::{EvictResult, EvictStep, EvictWork, Eviction, TakeOrder};
use crate::wire::{Frame, Want, WantStage};

impl Engine {
    /// Sets the collections that this node takes, before its first connection.
    pub(crate) fn set_take(&mut self, order: TakeOrder) {
        self.evictions.obey(order, &self.fingerprints);
    }

    /// Counts the documents outside the invitation of this node, before its first connection.
    pub(crate) fn count_hidden(&mut self, rights: &MemberRights) {
        self.evictions.count_hidden(rights, &self.fingerprints);
    }

    /// Returns the collections that this node does not take, and still has.
    #[must_use]
    pub fn evictions(&self) -> Vec<Eviction> {
        self.evictions.views(&self.fingerprints)
    }

    pub(super) fn evict_done(&mut self, now_ms: u64, step: &EvictStep, result: EvictResult) {
        if let (EvictWork::Remove, Ok(page)) = (&step.work, &result) {
            self.rows_evicted(now_ms, page.iter().map(|(doc, _)| doc));
            self.markers.forget_obsolete();
            for (doc, _) in page {
                self.stored(now_ms, doc, StoredChange::Evicted);
            }
            self.renew_receipt(now_ms);
            // What peers have heard of the lineage is void.
            if !page.is_empty() && self.rows.lineages.forget(&step.keyspace) {
                self.connect_again(now_ms);
            }
        }
        self.evictions.step_done(now_ms, step, result);
    }

    pub(super) fn run_evictions(&mut self, now_ms: u64) {
        if self.evictions.release(now_ms) {
            self.connect_again(now_ms);
        }
        for output in self.evictions.next(now_ms, &self.sessions, &self.fingerprints) {
            match output {
                EvictOutput::Step(step) => self.effects.push(Effect::Evict(step)),
                EvictOutput::Ask { conn, frames, is_repeated } => {
                    self.ask_keeper(now_ms, conn, frames, is_repeated)
                }
            }
        }
    }

    /// Sends the requests for which the send window has room. The next attempt repeats the others.
    fn ask_keeper(&mut self, now_ms: u64, conn: ConnId, frames: Vec<Frame>, is_repeated: bool) {
        for frame in frames {
            let Some(session) = self.sessions.get_mut(&conn).filter(|session| session.outbox.has_room_for(0))
            else {
                break;
            };
            // A peer with a newer row must merge this one to confirm it. A thin link first finds out whether the rows are equal.
            if let Frame::Confirm { doc, .. } = &frame
                && doc.is_row()
                && (is_repeated || session.far.is_none())
            {
                // A request for the whole row would say that the peer lacks it, and so may have deleted it.
                let want = Want { stage: WantStage::Last, ..Want::first(doc.clone(), Heads::none()) };
                session.request(ReadRequest::Want(want), &self.urgent);
            }
            self.send(now_ms, conn, (&frame).into());
        }
        self.pump(now_ms, conn);
    }

    /// Closes all connections, because each has one scope for all its life.
    pub(super) fn connect_again(&mut self, now_ms: u64) {
        self.leaves.wake_all(&mut self.sessions);
        while let Some(conn) = self.sessions.keys().next().copied() {
            self.closed(now_ms, conn, Disconnect::OtherCollections);
            self.close(conn, Disconnect::OtherCollections);
        }
    }
}
