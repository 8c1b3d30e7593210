//! Carries out what the evictions of this node decide.

use super::Engine;
use super::stored::StoredChange;
use crate::heads::Heads;
use crate::id::ConnId;
use crate::read::ReadRequest;
use crate::sync::io::{Disconnect, Effect};
use crate::sync::replication::evictions::EvictOutput;
use crate::take::{EvictResult, EvictStep, EvictWork, Eviction, TakeOrder};
use crate::wire::{Frame, Want, WantStage};

impl Engine {
    /// Sets the collections that this node takes. Returns whether open connections need another scope.
    pub(crate) fn set_take(&mut self, order: TakeOrder) -> bool {
        self.withdrawals.obey(order.clone());
        self.evictions.obey(order, &self.fingerprints)
    }

    pub(super) fn take_changed(&mut self, now_ms: u64, order: TakeOrder) {
        if self.set_take(order) {
            // Only a hub can bring the new collections, and confirm the old ones.
            self.sleep.hurry(now_ms, now_ms);
            self.connect_again(now_ms);
        }
    }

    /// Returns the collections that this node does not take and still has, and those with documents outside its invitation.
    #[must_use]
    pub fn evictions(&self) -> Vec<Eviction> {
        let mut all = [self.evictions.views(&self.fingerprints), self.withdrawals.hidden()].concat();
        all.sort_by(|one, other| one.collection.cmp(&other.collection));
        all
    }

    pub(super) fn evictions_wakeup(&self) -> Option<u64> {
        let own = self.evictions.next_wakeup().filter(|_| !self.withdrawals.holds_evictions());
        own.into_iter().chain(self.withdrawals.next_wakeup()).min()
    }

    pub(super) fn evict_done(&mut self, now_ms: u64, step: &EvictStep, result: EvictResult) {
        if let (EvictWork::Remove | EvictWork::Withdraw { .. }, Ok(page)) = (&step.work, &result) {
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
        match step.work {
            EvictWork::Withdraw { page, .. } => {
                self.withdrawals.removed(now_ms, page, result.map(|it| it.len()))
            }
            _ => self.evictions.step_done(now_ms, step, result),
        }
    }

    pub(super) fn run_evictions(&mut self, now_ms: u64) {
        self.run_withdrawals(now_ms);
        if self.withdrawals.holds_evictions() {
            return;
        }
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
