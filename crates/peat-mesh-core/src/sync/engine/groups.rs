//! Connects groups to the engine. A hub answers questions, and keeps each session within the group of its leaf. A leaf tells its standing,
//! and asks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::Engine;
use super::trials::TrialState;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::membership::{Asker, Enrolling, LeafRefusal, LeafStanding, ListHash, PendingDevices};
use crate::sync::io::{DialError, Disconnect, Effect, GroupInput, Input};
use crate::sync::topology::invitation_refresh::InvitationRefresh;
use crate::sync::topology::peers::Peers;
use crate::sync::topology::trying::Trying;
use crate::wire::Frame;

/// The time that a hub plans for the question and the new handshake of one leaf, in milliseconds.
const RENEWAL_MS: u64 = 40;

/// What the engine knows about groups beside the member list.
#[derive(Debug, Default)]
pub(super) struct GroupState {
    /// The name of this node.
    pub(super) name: Option<NodeName>,
    /// `None` unless this node is a leaf.
    pub(super) refresh: Option<InvitationRefresh>,
    pending: Arc<PendingDevices>,
    /// The standing that each connected leaf has told, and that of this hub when it last told the leaf to ask.
    pub(super) standings: BTreeMap<ConnId, (ListHash, Option<ListHash>)>,
    /// The body of the note with the sync interval that each connected leaf has.
    pub(super) intervals: BTreeMap<ConnId, Bytes>,
    /// When the time ends that this hub has planned for the leaves that it has told to ask.
    renewed_ms: u64,
    pub(super) trials: TrialState,
}

impl GroupState {
    pub(super) fn next_wakeup(&self, peers: &Peers) -> Option<u64> {
        let trial_ms = self.trials.trying.as_ref().and_then(Trying::next_wakeup);
        self.refresh.as_ref().and_then(|refresh| refresh.next_wakeup(peers)).into_iter().chain(trial_ms).min()
    }

    /// Returns whether this leaf has a question or a trial for its hub.
    pub(super) fn is_busy(&self, now_ms: u64) -> bool {
        self.refresh.as_ref().is_some_and(InvitationRefresh::is_busy)
            || self.trials.trying.as_ref().is_some_and(|trying| trying.is_busy(now_ms))
    }

    pub(super) fn disconnected(&mut self, conn: ConnId) {
        self.intervals.remove(&conn);
        self.standings.remove(&conn);
        self.trials.ordered.remove(&conn);
    }

    /// Returns the time within which a further leaf asks, in milliseconds. One leaf asks at once, and a whole group takes turns.
    fn next_turn_ms(&mut self, now_ms: u64) -> u32 {
        // A leaf that is told again and again takes no turns from the others.
        let all_ms = RENEWAL_MS * self.standings.len() as u64;
        let within_ms = (self.renewed_ms.saturating_sub(now_ms) + RENEWAL_MS).min(all_ms);
        self.renewed_ms = now_ms + within_ms;
        within_ms.try_into().unwrap_or(u32::MAX)
    }
}

impl Engine {
    pub(super) fn group_input(&mut self, now_ms: u64, input: GroupInput) {
        match input {
            GroupInput::Question { id, key, origin, address, question } => {
                let answer = self
                    .answer(now_ms, key, (origin, address), &question)
                    .unwrap_or_else(LeafRefusal::encode);
                self.effects.push(Effect::Answer { id, answer });
            }
            GroupInput::Tried { result, is_last } => self.hubs_tried(now_ms, result, is_last),
            GroupInput::Answered { hub, result } => self.question_ended(now_ms, hub, result),
        }
    }
}

/// At a hub.
impl Engine {
    /// Returns the devices that have asked to enroll. While the caller has a clone, each change makes a new allocation.
    #[must_use]
    pub fn pending_devices(&self) -> &Arc<PendingDevices> {
        &self.groups.pending
    }

    fn answer(
        &mut self,
        now_ms: u64,
        key: EndpointId,
        origin: (u64, Option<IpAddr>),
        bytes: &[u8],
    ) -> Result<Vec<u8>, LeafRefusal> {
        // A hub that has not caught up can lack a revocation, or the places that use up an enrollment.
        let is_hub = self.catch_up.is_none() && !self.awaits_apply && !self.drain.has_begun();
        let roster = self.roster.as_ref().filter(|roster| is_hub && roster.has_own_secret());
        let (roster, name) = roster.zip(self.groups.name.clone()).ok_or(LeafRefusal::NoHub)?;
        if roster.list.is_revoked(key) {
            return Err(LeafRefusal::Revoked);
        }
        let asker = Asker::new(key, bytes).ok_or(LeafRefusal::Stranger)?;
        let wall_ms = self.clocks.now_ms();
        self.learn(now_ms, None, roster.list.repairs(&asker));
        match self.members().ok_or(LeafRefusal::NoHub)?.enrolling(&asker, wall_ms) {
            Enrolling::Not => {}
            Enrolling::Placed(place) => _ = self.learn(now_ms, None, vec![(*place).into()]),
            Enrolling::Pending(device) => {
                Arc::make_mut(&mut self.groups.pending).note(now_ms, origin, device);
                return Err(LeafRefusal::Pending);
            }
        }
        let list = self.members().ok_or(LeafRefusal::NoHub)?;
        let turns_away = list.group_of(key).is_some_and(|(place, group)| {
            self.why_not_hub(now_ms, (&place.name, key), &group.rights(&place.name).write).is_some()
        });
        let (answer, holding) = list.answer(&asker, (&name, self.peers.me), turns_away, wall_ms)?;
        self.learn(now_ms, None, Vec::from_iter(holding.map(Into::into)));
        Ok(answer)
    }

    /// Handles the standing that a leaf has told.
    pub(super) fn standing_told(&mut self, now_ms: u64, conn: ConnId, standing: ListHash) {
        if let Some(session) = self.sessions.get(&conn).filter(|it| it.is_with_leaf()) {
            self.groups.standings.entry(conn).or_insert((standing, None)).0 = standing;
            // The leaf has paused its trials. One that does not read gets the same order only once.
            if !session.outbox.is_full() {
                self.groups.trials.ordered.remove(&conn);
            }
            self.review_leaf(now_ms, conn, true);
        }
    }

    /// Ends the session of a leaf if its group now allows something else, or tells the leaf to ask if it has other records than this hub.
    /// A group that only grows ends no session. `is_fresh`: the leaf has just told its standing.
    pub(super) fn review_leaf(&mut self, now_ms: u64, conn: ConnId, is_fresh: bool) {
        let Some(roster) = &self.roster else { return };
        let (Some(admission), list) = (roster.admitted.get(&conn), &roster.list) else { return };
        let key = admission.record.key();
        if list.allowed(&admission.record) != admission.allowed {
            self.leaves.wake_key(key, &mut self.sessions);
            self.closed(now_ms, conn, Disconnect::OtherCollections);
            return self.close(conn, Disconnect::OtherCollections);
        }
        let Some((theirs, told)) = self.groups.standings.get_mut(&conn) else { return };
        let own = list.standing(key);
        if *theirs == own {
            let has_differed = told.take().is_some();
            let holding = list.confirm_holding(&admission.record, is_fresh, self.clocks.now_ms());
            let was_outdated = list.holding(key).is_some_and(|it| it.confirmed.is_some())
                && list.current_holding(key).is_none();
            // The leaf stays outdated until it has tried its addresses.
            if !self.order_trial(now_ms, conn, own)
                && let Some(holding) = holding
            {
                self.learn(now_ms, None, vec![holding.into()]);
                if was_outdated {
                    self.repeat_copies(now_ms, conn);
                }
            }
            self.order_removal(now_ms, conn, key);
            self.tell_interval(now_ms, conn, key);
            if has_differed {
                self.renew_copies(now_ms, conn);
            }
            self.complete_copies(now_ms, conn, key);
        } else if told.replace(own) != Some(own) {
            let within_ms = self.groups.next_turn_ms(now_ms);
            self.leaves.wake_key(key, &mut self.sessions);
            self.say(now_ms, conn, &Frame::Renew { within_ms });
        }
    }
}

/// At a leaf.
impl Engine {
    /// Lets this leaf ask its hubs.
    pub(crate) fn set_standing(&mut self, standing: LeafStanding) {
        self.peers.preferred = standing.hubs.clone().unwrap_or_default();
        self.groups.refresh = Some(InvitationRefresh::new(standing));
    }

    /// Sets the name under which this node answers.
    pub(crate) fn answer_as(&mut self, name: NodeName) {
        self.groups.name = Some(name);
    }

    /// Tells a hub that has accepted this leaf which records it has.
    pub(super) fn tell_standing(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(hash) = self.groups.refresh.as_ref().map(|it| it.standing.hash) {
            self.say(now_ms, conn, &Frame::Standing(hash));
        }
    }

    /// Asks a hub that refuses this leaf: it can have another secret, or have lost the group.
    pub(super) fn ask_if_refused(&mut self, now_ms: u64, input: &Input) {
        let Some(refresh) = &mut self.groups.refresh else { return };
        let hub = match input {
            Input::DialFailed { peer, error: DialError::OtherFormation } => Some(*peer),
            Input::Closed { conn, why: Disconnect::Unavailable(_) } if refresh.standing.hubs.is_some() => {
                self.sessions.get(conn).map(|session| session.peer)
            }
            _ => None,
        };
        if let Some(hub) = hub.filter(|hub| refresh.begin_refused(now_ms, *hub)) {
            self.effects.push(Effect::Ask { hub, addresses: self.peers.addresses_of(hub) });
        }
    }

    /// Asks the own hub, or one at which this leaf is pending, when that is due.
    pub(super) fn ask_if_due(&mut self, now_ms: u64) {
        let Some(refresh) = &mut self.groups.refresh else { return };
        let hub = self.sessions.values().find(|it| it.scope.is_settled()).map(|session| session.peer);
        let is_due = refresh.begin_due(now_ms, hub.is_some());
        if let Some(hub) = hub.filter(|_| is_due).or_else(|| refresh.begin_pending(now_ms, &self.peers)) {
            self.effects.push(Effect::Ask { hub, addresses: self.peers.addresses_of(hub) });
        }
    }

    fn question_ended(
        &mut self,
        now_ms: u64,
        hub: EndpointId,
        result: Result<Option<LeafStanding>, DialError>,
    ) {
        let (Some(refresh), conn) = (&mut self.groups.refresh, self.peers.conn(hub)) else { return };
        refresh.ended(now_ms, result.is_err() && conn.is_some());
        self.peers.asked(now_ms, hub, result.as_ref().err(), refresh.pending_wait_ms(now_ms, &mut self.rng));
        match result {
            Ok(Some(standing)) if standing != refresh.standing => {
                self.peers.preferred = standing.hubs.clone().unwrap_or_default();
                refresh.standing = standing;
                self.groups.trials.trying.iter_mut().for_each(|trying| trying.is_ordered = false);
                self.conns().into_iter().for_each(|conn| self.tell_standing(now_ms, conn));
            }
            Err(DialError::Unsuitable(reason)) if conn.is_none() => self.peers.explain_refusal(hub, reason),
            _ => {}
        }
    }
}
