//! Connects [withdrawn](crate::withdrawn) documents to the engine. A leaf names their collections, and asks before it removes them.
//! A hub notes what each leaf can have, tells the order of an admin, and answers.

use std::collections::{BTreeMap, BTreeSet};

use super::Engine;
use crate::id::{ConnId, DocId, EndpointId, row_keyspace};
use crate::latest::{Lineage, SETTINGS};
use crate::membership::MemberRights;
use crate::read::WithdrawalRead;
use crate::scope::Collections;
use crate::sync::io::Effect;
use crate::sync::replication::withdrawals::{WithdrawalStep, Withdrawals};
use crate::sync::session::role::SessionRole;
use crate::take::Eviction;
use crate::wire::{Frame, WithdrawalFrame};
use crate::withdrawn::{CopyQuestion, ProofRead, ProofTicket, WithdrawalNews};

/// What a hub keeps about the withdrawn documents of its leaves.
#[derive(Debug, Default)]
pub(super) struct LeafWithdrawals {
    /// The order that each connected leaf has got.
    told: BTreeMap<ConnId, Collections>,
    /// The collections that each connected leaf has named.
    heard: BTreeMap<ConnId, Collections>,
    /// The leaves with a question under way. By key, so that new connections do not multiply the reads.
    asking: BTreeSet<EndpointId>,
}

impl Engine {
    pub(super) fn end_withdrawals(&mut self, conn: ConnId) {
        self.withdrawals.disconnected(conn);
        self.leaf_withdrawals.told.remove(&conn);
        self.leaf_withdrawals.heard.remove(&conn);
    }

    pub(super) fn withdrawal_frame(&mut self, now_ms: u64, conn: ConnId, frame: WithdrawalFrame) {
        let Some(session) = self.sessions.get(&conn) else { return };
        match (frame, session.role) {
            (WithdrawalFrame::Withdrawn(named), SessionRole::ToLeaf) => {
                // The set only shrinks during a session, so that a leaf cannot make all hubs store one record after the other.
                let heard = self.leaf_withdrawals.heard.entry(conn).or_insert(Collections::All);
                *heard = heard.and(&named.without_partitions());
                self.note_copies(now_ms, conn);
            }
            (WithdrawalFrame::Question(question), SessionRole::ToLeaf) => {
                self.prove(
                    now_ms,
                    ProofTicket { leaf: session.peer, conn, number: question.number },
                    question,
                );
            }
            (WithdrawalFrame::Order(spared), SessionRole::ToHub) => {
                self.withdrawals.ordered(conn, session.hello.incarnation, spared);
            }
            (WithdrawalFrame::Proof { number, proved }, SessionRole::ToHub) => {
                let step = self.withdrawals.answered(now_ms, conn, number, &proved);
                self.take_withdrawal_step(now_ms, step);
            }
            _ => {}
        }
    }

    pub(super) fn withdrawal_news(&mut self, now_ms: u64, news: WithdrawalNews) {
        match news {
            WithdrawalNews::Listed(number, page) => {
                let step = self.withdrawals.listed(now_ms, number, page);
                self.take_withdrawal_step(now_ms, step);
            }
            WithdrawalNews::Proved(ticket, proved) => {
                self.leaf_withdrawals.asking.remove(&ticket.leaf);
                self.leaves.wake_key(ticket.leaf, &mut self.sessions);
                // What a failed commit has left in the store need not be on the disk, and a hub that stops can lose its volume.
                let is_sure = !self.standby.has_failed(now_ms) && !self.drain.has_begun();
                self.send_proof(now_ms, ticket, if is_sure { proved } else { Vec::new() });
            }
        }
    }
}

/// At a device.
impl Engine {
    /// Counts the documents outside the `present` rights of this node, before it gets its list of taken collections.
    pub(crate) fn count_withdrawn(&mut self, present: MemberRights, invited: MemberRights) {
        self.withdrawals = Withdrawals::new(present, invited, &self.fingerprints);
    }

    /// Returns the collections with documents that clients no longer see, and that force does not remove.
    #[must_use]
    pub fn spared_by_force(&self) -> Vec<Eviction> {
        self.withdrawals.former()
    }

    /// Must be called before the fingerprint of a document changes. `is_stored`: the store has the document now.
    pub(super) fn follow_withdrawn(&mut self, now_ms: u64, doc: &DocId, is_stored: bool) {
        if self.withdrawals.is_withdrawn(doc) && self.fingerprints.state(doc).is_some() != is_stored {
            self.withdrawals.count(doc, is_stored);
        }
        if self.uplink.is_none() || doc.collection() != SETTINGS {
            return;
        }
        // The proof for a changed row needs an anchor, and the right can end before the next reconciliation.
        let keyspace = row_keyspace(doc.key());
        for session in self.sessions.values_mut() {
            if !session.lineage.heard.contains_key(&keyspace) {
                session.reconciler.compare_at_once(now_ms);
            }
        }
    }

    pub(super) fn run_withdrawals(&mut self, now_ms: u64) {
        if std::mem::take(&mut self.withdrawals.has_news) {
            self.conns().into_iter().for_each(|conn| self.tell_withdrawn(now_ms, conn));
        }
        if let Some(read) = self.withdrawals.next(now_ms, self.clocks.now_ms(), &self.rows.anchors) {
            self.effects.push(Effect::Withdrawal(Box::new(WithdrawalRead::List(read))));
        }
    }

    /// Tells a hub that has accepted this leaf in which collections the leaf has withdrawn documents.
    pub(super) fn tell_withdrawn(&mut self, now_ms: u64, conn: ConnId) {
        if self.sessions.get(&conn).is_some_and(|it| it.role == SessionRole::ToHub && it.scope.is_settled()) {
            let frame = WithdrawalFrame::Withdrawn(self.withdrawals.collections());
            self.say(now_ms, conn, &Frame::Withdrawal(frame));
        }
    }

    fn take_withdrawal_step(&mut self, now_ms: u64, step: Option<WithdrawalStep>) {
        match step {
            Some(WithdrawalStep::Ask(conn, question)) => {
                self.say(now_ms, conn, &Frame::Withdrawal(WithdrawalFrame::Question(question)));
            }
            Some(WithdrawalStep::Remove(step)) => self.effects.push(Effect::Evict(step)),
            None => {}
        }
    }
}

/// At a hub.
impl Engine {
    /// Lets all hubs know what a leaf can have on its disk.
    fn note_copies(&mut self, now_ms: u64, conn: ConnId) {
        self.sign_copies(now_ms, conn, self.leaf_withdrawals.heard.get(&conn).cloned(), false);
    }

    /// Notes the copies of a leaf whose rights may have changed, even if this hub has the same note. Another hub can have made a later
    /// one for the earlier rights, which would win when the two meet.
    pub(super) fn repeat_copies(&mut self, now_ms: u64, conn: ConnId) {
        self.sign_copies(now_ms, conn, self.leaf_withdrawals.heard.get(&conn).cloned(), true);
    }

    fn sign_copies(&mut self, now_ms: u64, conn: ConnId, withdrawn: Option<Collections>, may_repeat: bool) {
        let Some(roster) = &self.roster else { return };
        let Some(shown) = roster.admitted.get(&conn).map(|admission| &admission.record) else { return };
        let note = roster.list.note_copies(shown, withdrawn.as_ref(), may_repeat, self.clocks.now_ms());
        self.learn(now_ms, None, Vec::from_iter(note.map(Into::into)));
    }

    /// Notes the copies again when this hub has come to know the group of the leaf. A restored hub can have known fewer rights.
    pub(super) fn renew_copies(&mut self, now_ms: u64, conn: ConnId) {
        if self.leaf_withdrawals.heard.contains_key(&conn) {
            self.note_copies(now_ms, conn);
        }
    }

    /// Adds what a connected leaf has named to a note that lacks it. Such a note comes late from a hub that knew less.
    /// Nothing is taken out of the note, so two hubs cannot keep correcting each other.
    pub(super) fn complete_copies(&mut self, now_ms: u64, conn: ConnId, leaf: EndpointId) {
        let Some((list, named)) = self.members().zip(self.leaf_withdrawals.heard.get(&conn)) else { return };
        let noted = list.copies(leaf);
        let complete = noted.or(named);
        if complete != noted {
            self.sign_copies(now_ms, conn, Some(complete), false);
        }
    }

    /// Tells a leaf with the standing of this hub what it must remove, unless it knows that.
    pub(super) fn order_removal(&mut self, now_ms: u64, conn: ConnId, leaf: EndpointId) {
        let spared =
            self.members().and_then(|list| list.spared_from_removal(leaf)).unwrap_or(Collections::All);
        let told = self.leaf_withdrawals.told.get(&conn).unwrap_or(&Collections::All);
        if spared != *told && self.leaves.conn(leaf) == Some(conn) {
            self.leaf_withdrawals.told.insert(conn, spared.clone());
            self.leaves.wake_key(leaf, &mut self.sessions);
            self.say(now_ms, conn, &Frame::Withdrawal(WithdrawalFrame::Order(spared)));
        }
    }

    fn prove(&mut self, now_ms: u64, ticket: ProofTicket, question: CopyQuestion) {
        let keyspace = question.copies.first().map_or("", |copy| copy.doc.keyspace());
        // This hub is about to lose a collection that it does not take.
        let is_valid = question.copies.iter().all(|copy| copy.doc.keyspace() == keyspace)
            && self.evictions.taken().has_collection(keyspace);
        let spared = self.members().and_then(|list| list.spared_from_removal(ticket.leaf));
        let Some(spared) = spared.filter(|_| is_valid && self.leaf_withdrawals.asking.insert(ticket.leaf))
        else {
            return self.send_proof(now_ms, ticket, Vec::new());
        };
        let end_of = |(run, _): &(u64, u64)| Some((*run, self.rows.lineages.end_of(keyspace, *run)?));
        let reached = Lineage::from_iter(question.points.iter().filter_map(end_of));
        let read = ProofRead { ticket, question, spared, reached };
        self.effects.push(Effect::Withdrawal(Box::new(WithdrawalRead::Prove(read))));
    }

    fn send_proof(&mut self, now_ms: u64, ProofTicket { conn, number, .. }: ProofTicket, proved: Vec<bool>) {
        // A leaf that does not read gets no more answers.
        if self.sessions.get(&conn).is_some_and(|session| !session.outbox.is_full()) {
            self.say(now_ms, conn, &Frame::Withdrawal(WithdrawalFrame::Proof { number, proved }));
        }
    }
}
