//! Routes documents between peers, the store and the writer.

use std::collections::HashMap;

use bytes::Bytes;

use super::Engine;
use super::stored::StoredChange;
use crate::access::RULES;
use crate::heads::Heads;
use crate::id::{ConnId, DocId, NodeName, NodeTag};
use crate::latest::Lifetime;
use crate::read::{AnswerError, ReadReply, ReadRequest, RuleCopy, first_heads};
use crate::store::{Action, DocumentChange};
use crate::sync::io::{Effect, Event};
use crate::sync::replication::fanout;
use crate::sync::replication::fanout::{Fanout, FarChanges};
use crate::sync::replication::intake::RefusedChanges;
use crate::sync::session::far::is_setting;
use crate::sync::session::outbox::Encoded;
use crate::sync::session::{Session, reconcile, without_leaves};
use crate::sync::topology::neighbors::NeighborEvent;
use crate::sync::violations::Violation;
use crate::wire::{Frame, Want};
use crate::write::{Committed, FORMER_KEYS, Source, WriteError, WriteFate, WriteOutcome};

impl Engine {
    pub(super) fn reply(&mut self, now_ms: u64, conn: ConnId, reply: reconcile::ReconcileReply) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if session.outbox.is_full() {
            // The peer does not read. The next reconciliation finds what is dropped here.
            return;
        }
        let rests = |doc: &DocId, state| self.send_failures.rests(now_ms, doc, state);
        let mut frames = session.queue_reply(now_ms, reply, &mut self.fingerprints, &self.urgent, rests);
        for frame in &frames {
            session.share.spend(frame);
        }
        let documents = session.documents(&self.fingerprints);
        self.intake.claim(now_ms, &session.hello.name, documents, &mut frames);
        self.unstored.spare(now_ms, session, documents, &mut frames);
        for frame in &frames {
            self.say(now_ms, conn, frame);
        }
        self.pump(now_ms, conn);
    }

    /// Sends waiting answers and reads more documents, while the send window has room.
    pub(super) fn pump(&mut self, now_ms: u64, conn: ConnId) {
        while let Some(session) = self.sessions.get_mut(&conn)
            && let Some(frame) = session.outbox.next()
        {
            self.send(now_ms, conn, frame);
        }
        let is_dating = self.clocks.is_dating();
        // The answers of reads do not say when they began. So those with misdated rows must end before others begin.
        let may_read =
            |it: &&mut Session| if is_dating { self.clocks.is_stalled() } else { !it.rows.has_undated_reads };
        let Some(session) = self.sessions.get_mut(&conn).filter(may_read) else { return };
        while let Some(requests) = session.next_requests() {
            session.rows.has_undated_reads |= is_dating;
            self.effects.push(Effect::Read { conn, requests });
        }
    }

    pub(super) fn answered(&mut self, now_ms: u64, conn: ConnId, mut answer: ReadReply) {
        if let Some(read) = answer.backlog.take() {
            let bytes = answer.changes.iter().map(|(doc, chunks)| doc.as_str().len() + chunks.len()).sum();
            if self.backlog_read(now_ms, conn, read, bytes) {
                return;
            }
        }
        self.markers_read(now_ms, conn, &answer);
        if !answer.offered.is_empty() {
            let Some(session) = self.sessions.get_mut(&conn) else { return };
            let reply = session.offers_checked(now_ms, &mut self.fingerprints, answer);
            return self.reply(now_ms, conn, reply);
        }
        self.settle_surplus(now_ms, conn, std::mem::take(&mut answer.surplus));
        self.sift_rows(now_ms, conn, &mut answer);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if !answer.held.is_empty() {
            let work = session.owed_acks.read(&answer.held, self.intake.pending(&session.hello.name));
            return self.acknowledge(now_ms, conn, work);
        }
        if !answer.has_rules.is_empty() {
            // Otherwise, the changes are on their way.
            for (rule, _) in answer.has_rules.iter().filter(|(_, is_here)| *is_here) {
                self.rule_known(conn, rule);
            }
            return;
        }
        let bytes = answer.changes.iter().map(|(_, chunks)| chunks.len()).sum();
        let sent = (answer.changes.len(), bytes);
        // The scope or standby may have begun while the documents were read.
        answer
            .changes
            .retain(|(doc, _)| session.scope.may_send(doc) && (!session.is_standby() || is_setting(doc)));
        let has_kept = session.keep_answers(now_ms, &mut answer);
        answer.changes.retain(|(doc, bytes)| session.rows.sent.admit(now_ms, doc, bytes));
        self.clocks.assert_dated(&answer.changes);
        let sorted = session.far.as_mut().map(|far| far.sort_read(&mut answer));
        session.answered(now_ms, answer.rest, answer.is_begun, sent);
        session.rows.has_undated_reads &= session.repairs.is_reading();
        let mut wants = answer.wants;
        let has_rules = session.peer_rules.has_all(&answer.rules);
        let rules = if has_rules { Vec::new() } else { answer.rules };
        let mut frames = fanout::pack(&rules, answer.changes, true, &[]);
        // A leaf learns from a request of its hub that it has more.
        wants.retain(|want| {
            session.is_with_leaf() || session.scope.may_receive(&want.doc) || session.offers(&want.doc)
        });
        // A request that is not sent must not count as one when the pause ends.
        for want in wants.extract_if(.., |want| self.unstored.rests(now_ms, &session.hello.name, &want.doc)) {
            session.scope.forget_request(&want.doc);
        }
        for want in &mut wants {
            session.limit(want);
        }
        frames.extend(reconcile::wants(wants));
        for frame in &frames {
            session.credits.sent(now_ms, frame);
            session.outbox.wait(frame.into());
        }
        match sorted {
            Some(sorted) => self.send_sorted(now_ms, conn, sorted, &rules, None),
            None => self.confirm_rules(now_ms, conn, &rules),
        }
        if has_kept {
            self.write_kept(now_ms, conn);
        }
        self.unsendable(now_ms, conn, answer.failed);
        self.pump(now_ms, conn);
    }

    /// Updates a session after a commit of changes from its peer.
    fn merged(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        from: &NodeName,
        repair: bool,
        (doc, result): (&DocId, &Result<Committed, WriteError>),
    ) {
        let is_joined = repair && self.join_pieces(conn, doc, result.as_ref().ok());
        let was_missing = repair && result.as_ref().is_ok_and(|written| written.seq.is_some());
        if was_missing && let Some(catch_up) = &mut self.catch_up {
            catch_up.note_repair(now_ms, from);
        }
        let Some(session) = self.sessions.get_mut(&conn) else {
            return self.forget_pending(from);
        };
        session.full_store.has_failed = matches!(result, Err(WriteError::Store(_)));
        if session.full_store.has_failed {
            session.scope.forget_request(doc);
        }
        if let Ok(written) = result {
            session.note_merged(&mut self.fingerprints, doc, written, repair);
        }
        if was_missing {
            session.repairs.repaired(now_ms);
            session.reconciler.wake();
        }
        let surplus = repair.then(|| session.hub_row_merged(doc, result.as_ref().ok())).flatten();
        match result {
            Ok(written) if session.leaves_gap(doc, written) => {}
            Ok(written) if written.missing && !is_joined => {
                let heads = first_heads(&written.heads);
                let mut want = Want::first(doc.clone(), heads);
                session.limit(&mut want);
                self.say(now_ms, conn, &Frame::Want(vec![want]));
            }
            Ok(Committed { fate: WriteFate::RowHeld(version), heads, .. }) => {
                assert!(!heads.is_empty(), "a node confirms no row that it does not store");
                if !repair || !session.owed_acks.is_empty() {
                    self.rows.note_merged(doc, version.clone());
                }
            }
            Ok(_) => {}
            Err(WriteError::Store(error)) => self.store_refused(now_ms, conn, (doc, repair), error),
            Err(WriteError::OverShare { .. }) => self.share_exceeded(now_ms, conn, doc),
            // Refused changes are handled already. After other errors, the next reconciliation tries again.
            Err(_) => {}
        }
        if let Some(surplus) = surplus {
            self.settle_surplus(now_ms, conn, vec![surplus]);
        }
    }

    /// Reports changes that were refused for the first time, and ends the connection to the peer. `is_passed_on`: the peer
    /// has only forwarded the changes, so its connection stays.
    fn refused(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        (peer, document): (&NodeName, &DocId),
        RefusedChanges { reason, chunks }: RefusedChanges,
        is_passed_on: bool,
    ) {
        let why = format!("changes of document {document} were refused: {reason}");
        self.notify(Event::Quarantined {
            peer: peer.clone(),
            document: document.clone(),
            reason,
            bytes: chunks.bytes,
        });
        if let Some(author) = chunks.contradicting {
            // The peer can be as honest as this node, and must be connected for the repair.
            let author = self.author_name(author).cloned();
            self.notify(Event::Contradiction { document: document.clone(), author, peer: peer.clone() });
        } else if !is_passed_on && !chunks.lacks_memory && chunks.unverified.is_none() {
            self.close_broken(now_ms, conn, Violation::Changes, why);
        }
    }

    /// Removes the counters of a peer without a connection when all its changes are committed.
    pub(super) fn forget_pending(&mut self, peer: &NodeName) {
        if !self.leaves.has_name(peer) && !self.sessions.values().any(|session| session.hello.name == *peer) {
            self.intake.forget(peer);
        }
    }

    /// Records the results of a commit, and sends new changes to the peers that lack them.
    pub(super) fn committed(&mut self, now_ms: u64, outcomes: Vec<WriteOutcome>) {
        let mut pushes: Vec<(Source, Vec<(DocId, Bytes)>)> = Vec::new();
        let mut touched = HashMap::new();
        let mut rules = Vec::new();
        let mut has_settings = false;
        let owes_acks = self.sessions.values().any(|session| !session.owed_acks.is_empty());
        let is_sent = self.intake.is_writing();
        let has_failed = outcomes.iter().any(WriteOutcome::is_lost);
        self.standby.committed(now_ms, has_failed);
        if has_failed {
            self.fleet.commit_failed();
            let is_broken =
                |it: &WriteOutcome| matches!(&it.result, Err(WriteError::Store(error)) if !error.is_full());
            self.space.has_only_run_out = !outcomes.iter().any(is_broken);
        }
        if is_sent && has_failed {
            // Peers have what this node could not write. Of the leaves, only those are awake that have got it.
            for session in self.sessions.values_mut() {
                session.reconciler.compare_soon(now_ms);
            }
        }
        self.intake.writing(false);
        let has_keys = outcomes.iter().any(|outcome| outcome.doc.collection() == FORMER_KEYS);
        for WriteOutcome { doc, source, result } in outcomes {
            if let Source::Peer { conn, name, repair, audience, .. } = &source {
                if let Some(refusal) = self.intake.committed(now_ms, name, &doc, &result) {
                    // Gossip forwards changes before they are parsed, so the neighbor has not checked them.
                    let is_passed_on = audience.contains(&NodeTag::OVERLAY);
                    self.refused(now_ms, *conn, (name, &doc), refusal, is_passed_on);
                }
                self.tell_unverified(now_ms, *conn, &doc, &result);
                self.merged(now_ms, *conn, name, *repair, (&doc, &result));
                if let Ok(written @ Committed { seq: Some(_), .. }) = &result
                    && !source.is_pushed()
                {
                    self.repair_stored(now_ms, *conn, written.new.len());
                }
                self.tell_stall(now_ms, *conn, matches!(result, Err(WriteError::Store(_))));
            }
            let Ok(written) = result else { continue };
            self.note_markers(now_ms, &doc, &written);
            self.review_unverified(now_ms, &doc, &written);
            if doc.is_row() && written.seq.is_some() && written.action == Action::Delete {
                self.doubt_mirrors(&doc, &written.heads);
            }
            // An expired row stays the same for peers.
            let Some(seq) = written.seq.filter(|_| !doc.is_row() || !written.new.is_empty()) else {
                self.fleet.changed(&doc, written.seq, &self.fingerprints);
                continue;
            };
            if owes_acks {
                touched.insert(doc.clone(), written.heads.clone());
            }
            let is_received = matches!(source, Source::Peer { .. });
            has_settings |=
                self.stored(now_ms, &doc, StoredChange::Committed { written: &written, seq, is_received });
            if doc.collection() == RULES {
                rules.push(doc.clone());
            }
            self.hurry_marker(&doc, &written);
            if source == Source::Client {
                self.note_unsent(now_ms, &doc, &written);
                if self.keep_write(now_ms, &doc, &written) {
                    continue;
                }
            }
            match pushes.last_mut() {
                Some((last, documents)) if *last == source => documents.push((doc, written.new)),
                _ => pushes.push((source, vec![(doc, written.new)])),
            }
        }
        if has_keys {
            self.intake.retry_unverified(None);
        }
        if has_settings {
            self.review_settings(now_ms);
        }
        for rule in &rules {
            for conn in self.conns() {
                self.look_for_rule(now_ms, conn, rule);
            }
        }
        if !pushes.is_empty() {
            for session in self.sessions.values_mut() {
                session.credits.moved();
            }
        }
        // Otherwise, the peers got the changes during the commit.
        if !is_sent {
            for (source, documents) in pushes {
                self.push(now_ms, &source, documents);
            }
        }
        if owes_acks {
            self.review_owed_acks(now_ms, &touched);
        }
    }

    /// Records documents whose commit was reported as failed, and compares them with all peers. Peers get no acks for them, because
    /// the disk can still lose them.
    pub(super) fn found(&mut self, now_ms: u64, documents: &[(DocumentChange, Heads)]) {
        self.fleet.commit_found();
        for session in self.sessions.values_mut() {
            session.full_store.has_failed &= documents.is_empty();
        }
        for (DocumentChange { doc, seq, .. }, heads) in documents {
            self.stored(now_ms, doc, StoredChange::Unreported { heads, seq: *seq });
        }
        // Only now do the fingerprints have all changes up to the last one.
        let last_seq = documents.last().map(|(change, _)| change.seq);
        for (change, _) in documents {
            self.note_stored(now_ms, &change.doc, last_seq, true);
        }
        self.compare_soon(now_ms);
        self.review_settings(now_ms);
    }

    /// Allows the reconciliations that a full store has paused.
    pub(super) fn end_pauses(&mut self) {
        self.unstored.space_freed();
        for session in self.sessions.values_mut() {
            session.full_store.reset();
        }
    }

    /// Starts a reconciliation in all sessions that are awake.
    pub(super) fn compare_at_once(&mut self, now_ms: u64) {
        for session in self.sessions.values_mut() {
            session.reconciler.compare_at_once(now_ms);
        }
    }

    /// Schedules a reconciliation with every peer.
    pub(super) fn compare_soon(&mut self, now_ms: u64) {
        self.leaves.wake_all(&mut self.sessions);
        for session in self.sessions.values_mut() {
            session.miss_push();
            session.reconciler.compare_soon(now_ms);
        }
    }

    pub(super) fn push(&mut self, now_ms: u64, source: &Source, documents: Vec<(DocId, Bytes)>) {
        if !matches!(source, Source::Peer { repair: true, .. }) {
            self.urgent.changed(now_ms, &documents);
            if self.uplink.is_none()
                && without_leaves(&self.sessions).all(|(_, session)| session.far.is_none())
            {
                self.unshared.changed(now_ms, &documents);
            }
        }
        let Some(rules) = self.rules.of(&documents) else { return self.compare_soon(now_ms) };
        let (mut rows, mut others): (Vec<_>, Vec<_>) =
            documents.into_iter().partition(|(doc, _)| doc.is_row());
        if !rows.is_empty() && *source == Source::Client {
            self.clocks.row_written();
        }
        if self.clocks.holds_rows() {
            rows.clear();
        }
        self.push_ended(now_ms, source, &mut rows, &rules);
        let marked = self.take_marked(now_ms, &mut others);
        for (documents, may_gossip) in [(marked, false), (others, true), (rows, false)] {
            if !documents.is_empty() {
                self.fan_out(now_ms, source, documents, &rules, may_gossip);
            }
        }
    }

    /// Takes the deletes that have ended out of some repairs, and sends them like new changes. They leave the store before a
    /// reconciliation finds them, and the other peers would send the document back.
    fn push_ended(
        &mut self,
        now_ms: u64,
        source: &Source,
        rows: &mut Vec<(DocId, Bytes)>,
        rules: &[RuleCopy],
    ) {
        let Source::Peer { conn, repair: true, .. } = *source else { return };
        // A device that may not read gets only outlines, whose end says nothing.
        let has_ended = |(doc, bytes): &mut (DocId, Bytes)| {
            Lifetime::read(bytes).is_some_and(|row| row.has_ended(self.clocks.ended_ms()))
                && !self.is_blind(conn, doc)
        };
        let ended = Vec::from_iter(rows.extract_if(.., has_ended));
        if !ended.is_empty() {
            let mut source = source.clone();
            if let Source::Peer { repair, .. } = &mut source {
                *repair = false;
            }
            self.fan_out(now_ms, &source, ended, rules, false);
        }
    }

    fn fan_out(
        &mut self,
        now_ms: u64,
        source: &Source,
        documents: Vec<(DocId, Bytes)>,
        rules: &[RuleCopy],
        may_gossip: bool,
    ) {
        self.clocks.assert_dated(&documents);
        let me = self.peers.me.tag();
        // A node of 0.7 can pass gossip on to nodes that know neither rows nor markers. So each node forwards these itself, to all
        // peers that do not get them from elsewhere.
        let is_large = may_gossip && self.peers.keeps_neighbors();
        let fanout = Fanout::new(me, is_large, source, documents, rules, &self.sessions);
        for conn in fanout.compare {
            if let Some(session) = self.sessions.get_mut(&conn) {
                session.reconciler.compare_soon(now_ms);
            }
        }
        for FarChanges { conn, audience, documents } in fanout.far {
            if let Some(far) = self.sessions.get_mut(&conn).and_then(|session| session.far.as_mut()) {
                let count = documents.len();
                let sorted = far.sort_new(documents);
                if sorted.iter().map(|(_, documents)| documents.len()).sum::<usize>() < count {
                    self.miss_push(conn);
                }
                self.send_sorted(now_ms, conn, sorted, rules, Some(&audience));
            }
        }
        for frame in fanout.gossip {
            self.neighbors.happened(NeighborEvent::Broadcast(frame.encode()));
        }
        for (conns, frame) in fanout.frames {
            let encoded = Encoded::from(&frame);
            for conn in conns {
                // A peer whose send window is full gets the change from a reconciliation.
                if let Some(session) = self.sessions.get_mut(&conn)
                    && session.outbox.may_push(encoded.bytes.len())
                {
                    session.credits.sent(now_ms, &frame);
                    self.send(now_ms, conn, encoded.clone());
                } else {
                    self.miss_push(conn);
                }
            }
        }
        for conn in fanout.with_rules {
            self.confirm_rules(now_ms, conn, rules);
        }
    }

    /// Queues the documents that a peer has requested, as far as the scope allows them.
    pub(super) fn wanted(&mut self, now_ms: u64, conn: ConnId, wants: Vec<Want>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        // Requests for unknown documents are dropped, so a peer cannot fill the queue with invented names.
        for want in wants {
            let state = self.fingerprints.state(&want.doc);
            let is_vain = state.is_none() || self.send_failures.rests(now_ms, &want.doc, state);
            session.review(now_ms, &want.doc);
            if !is_vain && session.follows(&want.doc) && !want.doc.is_row() {
                let unpurged = self.markers.unpurged(&want.doc, &want.heads).filter(|it| *it != want.heads);
                session.request(session.surplus_request(&self.fingerprints, want, unpurged), &self.urgent);
            } else if !is_vain && session.scope.may_send(&want.doc) {
                session.request(ReadRequest::Want(want), &self.urgent);
            }
        }
        self.pump(now_ms, conn);
    }

    fn unsendable(&mut self, now_ms: u64, conn: ConnId, failed: Vec<(DocId, AnswerError)>) {
        for (doc, error) in failed {
            let Some(session) = self.sessions.get_mut(&conn) else { return };
            let reason = error.to_string();
            session.repairs.failed(format!("cannot send {doc} to the peer: {reason}"));
            let peer = session.hello.name.clone();
            let Some(state) = self.fingerprints.state(&doc) else { continue };
            if self.send_failures.add(now_ms, &doc, state, &error) {
                self.notify(Event::Unsendable { peer, document: doc, reason });
            }
        }
    }
}
