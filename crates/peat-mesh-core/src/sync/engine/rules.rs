//! Received documents, and the exchange of rules over sessions.

use std::sync::Arc;

use super::Engine;
use crate::access::RULES;
use crate::heads::Heads;
use crate::id::{ConnId, DocId};
use crate::index::fingerprints::{HeadsHash, IdHash};
use crate::read::{ReadRequest, RuleCopy};
use crate::required::RequiredSetting;
use crate::store::{Store, StoreError};
use crate::sync::io::Effect;
use crate::sync::replication::known_settings::KnownSettings;
use crate::sync::replication::rules::Rules;
use crate::wire::{ChangesFrame, Frame, Want};
use crate::write::marked_collections;

impl Engine {
    /// Reads the access rules, which peers get together with documents, and which other settings and purge markers exist. Call this
    /// after [`Input::Unreported`](crate::sync::io::Input::Unreported), which has no content of documents.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load_rules(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        self.markers.add_stored(marked_collections(store)?);
        self.settings = KnownSettings::load(store)?;
        self.rules = Rules::load(store)?;
        Ok(())
    }

    /// Passes received documents on to the writer.
    pub(super) fn changes_received(&mut self, now_ms: u64, conn: ConnId, mut changes: ChangesFrame) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        session.admit(&mut changes.documents);
        if session.is_with_leaf() {
            // A leaf has sent its changes to no other node.
            changes.audience.clear();
        }
        if self.roster.as_ref().is_some_and(|roster| roster.is_limited(conn)) {
            let sent_count = changes.documents.len();
            changes.documents.retain(|(doc, _)| !doc.collection().starts_with('_'));
            session.one_way.has_dropped_settings |= changes.repair && changes.documents.len() < sent_count;
            self.markers.decline_bare_cuts(session, &self.fingerprints, &mut changes.documents);
        }
        for (doc, _) in changes.documents.iter().filter(|_| changes.repair) {
            session.review(now_ms, doc);
        }
        if session.ahead.is_some() {
            let settings = changes.documents.iter().filter_map(|(doc, _)| RequiredSetting::of(doc));
            session.settings.of_hub.extend(settings);
        }
        // Rules come with documents until the peer knows that this node has them.
        changes.documents.retain(|(doc, chunks)| !self.rules.has(doc, chunks));
        self.intake.admit(now_ms, &session.hello.name, &mut changes);
        if changes.documents.is_empty() {
            return;
        }
        session.receiving(now_ms, &changes);
        if changes.repair && session.takes_turns() {
            session.supply.merging(now_ms, self.intake.pending(&session.hello.name));
        }
        let may_wait = self.coalesces(now_ms, conn, &changes);
        self.pass_to_writer(conn, changes, may_wait);
    }

    pub(super) fn merge(&mut self, conn: ConnId, changes: ChangesFrame) {
        self.pass_to_writer(conn, changes, false);
    }

    fn pass_to_writer(&mut self, conn: ConnId, changes: ChangesFrame, may_wait: bool) {
        if let Some(session) = self.sessions.get(&conn)
            && !changes.documents.is_empty()
        {
            let from = session.hello.name.clone();
            let met = Arc::clone(&session.rows.shared);
            let is_authority = self.is_authority(conn, &changes);
            let one_way = session.marked_one_way(&changes.documents);
            self.effects.push(Effect::Merge { conn, from, met, is_authority, one_way, changes, may_wait });
            if !may_wait {
                // Their commit takes the coalesced writes along.
                self.coalescer.end();
            }
        }
    }

    /// Asks peers for the rules that callers wait for.
    pub(super) fn ask_for_rules(&mut self, now_ms: u64) {
        let callers: Vec<String> = self.acks.rules().map(str::to_owned).collect();
        let mut questions = Vec::new();
        for (conn, session) in self.sessions.iter_mut().filter(|(_, session)| session.scope.is_settled()) {
            if session.reconciler.equal_at_ms().is_none() && !session.is_with_leaf() {
                for collection in &callers {
                    session.rule_checks.add(collection);
                }
            }
            if !session.outbox.is_full() {
                let question = session.rule_checks.question(now_ms, session.round_trip_ms());
                questions.extend(question.map(|question| (*conn, question)));
            }
        }
        for (conn, question) in questions {
            self.say(now_ms, conn, &question);
        }
    }

    /// Records that a peer has requested documents of which it has nothing.
    pub(super) fn rules_fetched(&mut self, conn: ConnId, positions: &[IdHash]) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.rule_checks.fetched(positions);
            self.acks.note_change();
        }
    }

    /// Processes the heads of a peer's rule, if this node has asked for them.
    pub(super) fn rule_answered(&mut self, now_ms: u64, conn: ConnId, want: &Want) {
        if let Some(session) = self.sessions.get_mut(&conn)
            && want.doc.collection() == RULES
            && session.rule_checks.answered(&want.doc, &want.heads)
        {
            self.look_for_rule(now_ms, conn, &want.doc);
        }
    }

    /// Finds out whether this node has the rule that a peer has, and requests it otherwise.
    pub(super) fn look_for_rule(&mut self, now_ms: u64, conn: ConnId, rule: &DocId) {
        let Some(session) = self.sessions.get(&conn) else { return };
        let Some(heads) = session.rule_checks.needed_heads(rule).cloned() else { return };
        let state = self.fingerprints.state(rule);
        if heads.is_empty() || state == Some(HeadsHash::of(&heads)) {
            self.rule_known(conn, rule);
        } else if state.is_some() {
            // The peer's version can be an older one. If not, the answer to its request lets the peer send the changes.
            let requests = vec![ReadRequest::HasRule { doc: rule.clone(), heads }];
            self.effects.push(Effect::Read { conn, requests });
        } else {
            self.say(now_ms, conn, &Frame::Want(vec![Want::first(rule.clone(), Heads::none())]));
        }
    }

    /// Records that this node has the rule that a peer has.
    pub(super) fn rule_known(&mut self, conn: ConnId, rule: &DocId) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.rule_checks.known(rule);
            self.acks.note_change();
        }
    }

    /// Requests acks of rules that a peer has just got with documents.
    pub(super) fn confirm_rules(&mut self, now_ms: u64, conn: ConnId, rules: &[RuleCopy]) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let rules = rules.iter().filter(|rule| session.scope.may_send(&rule.doc));
        let requests: Vec<Frame> = rules.filter_map(|rule| session.peer_rules.request(rule)).collect();
        for request in requests {
            self.say(now_ms, conn, &request);
        }
    }
}
