//! Connects the trials of addresses to the engine. A hub orders them, and signs their results. A leaf makes them.

use std::collections::BTreeMap;

use super::Engine;
use crate::id::{ConnId, EndpointId};
use crate::membership::{ListHash, TrialOrder, TrialResult};
use crate::sync::io::Effect;
use crate::sync::topology::trying::Trying;
use crate::wire::Frame;

#[derive(Debug, Default)]
pub(super) struct TrialState {
    /// At a hub: the standing with which each connected leaf has last been told what to try, and its result at the last review.
    pub(super) ordered: BTreeMap<ConnId, (ListHash, Option<TrialResult>)>,
    /// At a leaf.
    pub(super) trying: Option<Trying>,
}

/// At a hub.
impl Engine {
    /// Lets a leaf that has the present addresses of its group try them. Returns whether its first result is still missing.
    pub(super) fn order_trial(&mut self, now_ms: u64, conn: ConnId, standing: ListHash) -> bool {
        let Some(roster) = self.roster.as_ref().filter(|_| self.groups.name.is_some()) else { return false };
        let (Some(admission), list) = (roster.admitted.get(&conn), &roster.list) else { return false };
        let key = admission.record.key();
        let known = list.trial(key);
        let earlier = self.groups.trials.ordered.insert(conn, (standing, known));
        let earlier = earlier.filter(|(told, _)| *told == standing).map(|(_, had)| had);
        // The note of another hub can replace a result, and a leaf that is done reports only on order.
        let is_lost = earlier.flatten().is_some_and(|had| known.is_none_or(|it| it.joined(had) != it));
        let is_new = earlier.is_none() || is_lost;
        let Some(order) = list.trial_order(key) else { return false };
        let is_missing = known.is_none();
        if is_new {
            self.leaves.wake_key(key, &mut self.sessions);
            self.say(now_ms, conn, &Frame::TryHubs(order.encode().into()));
        }
        is_missing
    }

    /// Must be called when a leaf has connected over a relay.
    pub(super) fn doubt_addresses(&mut self, now_ms: u64, key: EndpointId) {
        let own = self.members().zip(self.groups.name.as_ref());
        let note = own.and_then(|(list, name)| list.note_relayed(key, name, self.clocks.now_ms()));
        self.learn(now_ms, None, Vec::from_iter(note.map(Into::into)));
    }

    /// Handles the result that a leaf reports.
    pub(super) fn trial_reported(&mut self, now_ms: u64, conn: ConnId, bytes: &[u8]) {
        let key = self.sessions.get(&conn).filter(|it| it.is_with_leaf()).map(|session| session.peer);
        if let Some((key, result)) = key.zip(TrialResult::decode(bytes)) {
            let note = self.members().and_then(|list| list.note_trial(key, result, self.clocks.now_ms()));
            self.learn(now_ms, None, Vec::from_iter(note.map(Into::into)));
            self.review_leaf(now_ms, conn, true);
        }
    }
}

/// At a leaf.
impl Engine {
    pub(super) fn trial_ordered(&mut self, now_ms: u64, bytes: &[u8]) {
        if let Some(order) = TrialOrder::decode(bytes).filter(|_| self.groups.refresh.is_some()) {
            let trying = &mut self.groups.trials.trying;
            *trying = Some(Trying::ordered(trying.take(), now_ms, order));
            self.report_trial(now_ms);
        }
    }

    pub(super) fn try_hubs_if_due(&mut self, now_ms: u64) {
        let has_hub = self.groups.trials.trying.is_some() && self.hub_for_trials().is_some();
        let due = self.groups.trials.trying.as_mut().and_then(|trying| trying.begin_due(now_ms, has_hub));
        self.effects.extend(due.map(Effect::TryHubs));
    }

    pub(super) fn hubs_tried(&mut self, now_ms: u64, result: TrialResult, is_last: bool) {
        self.groups.trials.trying.iter_mut().for_each(|trying| trying.tried(now_ms, result, is_last));
        self.report_trial(now_ms);
    }

    fn report_trial(&mut self, now_ms: u64) {
        let result = self.groups.trials.trying.as_ref().and_then(Trying::result);
        if let Some((conn, result)) = self.hub_for_trials().zip(result) {
            self.say(now_ms, conn, &Frame::HubsTried(result.encode().into()));
        }
    }

    fn hub_for_trials(&self) -> Option<ConnId> {
        self.sessions.iter().find(|(_, it)| it.scope.is_settled()).map(|(conn, _)| *conn)
    }
}
