//! One authenticated connection: its parts know what is in transit, what the peer may request, and whether both ends are in
//! sync.

pub(super) mod ahead;
pub(super) mod backlog;
pub(super) mod clock;
mod comparison;
pub(super) mod far;
pub(super) mod full_store;
pub(super) mod lineage;
pub(super) mod lost_settings;
pub(super) mod markers;
pub(super) mod mirror;
pub(super) mod outbox;
pub(super) mod owed_acks;
pub(super) mod parting;
pub(super) mod peer_rules;
pub(super) mod pieces;
pub(super) mod reconcile;
pub(super) mod reconciler;
pub(super) mod repairs;
pub(super) mod request_credits;
pub(super) mod role;
pub(super) mod rows;
pub(super) mod rule_checks;
pub(super) mod scope;
mod sent_rows;
pub(super) mod share;
pub(super) mod supply;

use std::collections::BTreeMap;

use bytes::Bytes;

use self::ahead::KeptVersions;
use self::backlog::SessionBacklog;
use self::far::{FarLink, LanePlace, UrgentDocuments, is_setting};
use self::full_store::{FullStore, PeerStore};
use self::lineage::SessionLineage;
use self::lost_settings::SessionSettings;
use self::markers::SessionMarkers;
use self::mirror::OneWay;
use self::outbox::{Encoded, FrameRole, Outbox};
use self::owed_acks::OwedAcks;
use self::parting::Parting;
use self::peer_rules::PeerRules;
use self::reconciler::Reconciler;
use self::repairs::Repairs;
use self::request_credits::RequestCredits;
use self::role::{GossipUse, SessionRole, SiteReports};
use self::rows::PeerRows;
use self::rule_checks::RuleChecks;
use self::scope::AgreedScope;
use self::supply::Supply;
use crate::id::{ConnId, Distance, EndpointId};
use crate::index::fingerprints::{Fingerprints, Prefix, ScopedFingerprints, Summary};
use crate::limits;
use crate::read::{ReadRequest, RuleCopy};
use crate::scope::Collections;
use crate::sync::patience::patience_ms;
use crate::sync::view::{PeerView, WhyUnknown};
use crate::sync::violations::Violation;
use crate::wire::{ChangesFrame, Frame, Hello};

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) peer: EndpointId,
    /// Name and incarnation of the peer.
    pub(crate) hello: Hello,
    pub(crate) dialed: bool,
    pub(crate) distance: Distance,
    pub(crate) role: SessionRole,
    pub(crate) one_way: OneWay,
    /// `None` unless this node is a leaf.
    pub(crate) ahead: Option<Box<KeptVersions>>,
    /// What the leaf has last reported to be ahead by, at both ends.
    pub(crate) told_ahead: Option<Summary>,
    pub(crate) backlog: SessionBacklog,
    pub(crate) lineage: SessionLineage,
    pub(crate) settings: SessionSettings,
    pub(crate) markers: SessionMarkers,
    /// The lanes of a far connection.
    pub(crate) far: Option<Box<FarLink>>,
    pub(crate) site: SiteReports,
    pub(crate) since_ms: u64,
    /// The round trip that the transport has measured, in milliseconds. A hub gets no measurements for its leaves.
    pub(crate) measured_round_trip_ms: Option<u64>,
    /// The collections that both ends allow.
    pub(crate) scope: AgreedScope,
    /// The collections that this node would receive if it took them.
    pub(crate) returnable: Collections,
    pub(crate) gossip: GossipUse,
    pub(crate) outbox: Outbox,
    pub(crate) reconciler: Reconciler,
    pub(crate) repairs: Repairs,
    pub(crate) supply: Supply,
    pub(crate) full_store: FullStore,
    pub(crate) peer_store: PeerStore,
    pub(crate) share: share::SessionShare,
    pub(crate) rows: PeerRows,
    pub(crate) credits: RequestCredits,
    /// Acks that the peer has requested.
    pub(crate) owed_acks: OwedAcks,
    /// The rules that the peer has.
    pub(crate) peer_rules: PeerRules,
    /// Whether this node has the rules of the peer.
    pub(crate) rule_checks: RuleChecks,
    /// At a leaf with a sync interval: how far it is from hanging up.
    pub(crate) parting: Parting,
}

/// Numbers of received and committed changes of one peer, over all its connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PendingChanges {
    pub(crate) received: u64,
    /// Received changes whose commit has finished, successfully or not.
    pub(crate) committed: u64,
}

impl PendingChanges {
    pub(crate) fn is_empty(self) -> bool {
        self.committed >= self.received
    }
}

/// Returns the sessions that are not with leaves. A hub relies on no leaf, and waits for none.
pub(crate) fn without_leaves(
    sessions: &BTreeMap<ConnId, Session>,
) -> impl Iterator<Item = (&ConnId, &Session)> + Clone {
    sessions.iter().filter(|(_, session)| !session.is_with_leaf())
}

impl Session {
    pub(crate) fn new(now_ms: u64, peer: EndpointId, hello: Hello, dialed: bool, distance: Distance) -> Self {
        Self {
            peer,
            hello,
            dialed,
            distance,
            role: SessionRole::Peers,
            one_way: OneWay::default(),
            ahead: None,
            told_ahead: None,
            backlog: SessionBacklog::default(),
            lineage: SessionLineage::default(),
            settings: SessionSettings::default(),
            markers: SessionMarkers::default(),
            far: (distance == Distance::Far).then(|| Box::new(FarLink::new(now_ms))),
            site: SiteReports::default(),
            since_ms: now_ms,
            measured_round_trip_ms: None,
            scope: AgreedScope::Open,
            returnable: Collections::All,
            gossip: GossipUse::default(),
            outbox: Outbox::new(now_ms),
            reconciler: Reconciler::new(now_ms, dialed),
            repairs: Repairs::default(),
            supply: Supply::default(),
            full_store: FullStore::default(),
            peer_store: PeerStore::default(),
            share: share::SessionShare::default(),
            rows: PeerRows::new(peer.tag()),
            credits: RequestCredits::new(now_ms),
            owed_acks: OwedAcks::default(),
            peer_rules: PeerRules::default(),
            rule_checks: RuleChecks::default(),
            parting: Parting::default(),
        }
    }

    /// Sets what the ends are to each other, before the first frame.
    pub(crate) fn set_role(&mut self, role: SessionRole) {
        self.role = role;
        if self.lets_hub_decide() {
            // Such a session is never on standby, and waits for no report.
            self.site.theirs = Some(Default::default());
            self.reconciler.is_thrifty = true;
            self.told_ahead = Some(Summary::EMPTY);
            self.ahead = (role == SessionRole::ToHub).then(Box::default);
            self.lineage.is_awaited = role == SessionRole::ToHub;
        }
    }

    /// Returns whether the peer is a leaf.
    pub(crate) fn is_with_leaf(&self) -> bool {
        self.role == SessionRole::ToLeaf
    }

    /// Returns the round trip to the peer in milliseconds, or 0 while it is unknown.
    pub(crate) fn round_trip_ms(&self) -> u64 {
        self.measured_round_trip_ms.or_else(|| Some(self.far.as_ref()?.round_trip_ms())).unwrap_or(0)
    }

    /// Returns how long to wait for this peer, if a peer on a link without delay gets `base_ms`.
    pub(crate) fn patience_ms(&self, base_ms: u64) -> u64 {
        patience_ms(base_ms, self.round_trip_ms())
    }

    /// Returns the time of the next timer. `is_writing`: the next probe waits for a commit of this node.
    pub(crate) fn next_wakeup(&self, is_writing: bool) -> Option<u64> {
        let probe = self.reconciler.next_wakeup().filter(|_| self.scope.is_settled() && !is_writing);
        let far = self.far.as_ref().and_then(|far| far.next_wakeup()).filter(|_| !is_writing);
        let wait = self.supply.wait.map(|wait| wait.wakeup_ms);
        let timeouts = [far, wait, self.not_reading_at_ms(), self.credits.not_answering_at_ms()];
        let rules = self.rule_checks.next_wakeup(self.round_trip_ms());
        let rules = rules.filter(|_| self.scope.is_settled() && !self.outbox.is_full());
        probe.into_iter().chain(timeouts.into_iter().flatten()).chain(rules).min()
    }

    fn not_reading_at_ms(&self) -> Option<u64> {
        // Some replies on a far connection cannot be dropped, so their size is limited here.
        if self.outbox.queued_bytes > limits::FRAME_BYTES_MAX {
            return Some(0);
        }
        let receipt = self.far.as_ref().and_then(|far| far.not_reading_at_ms());
        receipt.into_iter().chain(self.outbox.not_reading_at_ms()).min()
    }

    /// Returns the violation if the peer has stopped reading or answering. The transport detects broken paths much earlier.
    pub(crate) fn timed_out(&self, now_ms: u64) -> Option<(Violation, String)> {
        let is_over = |at_ms: Option<u64>| at_ms.is_some_and(|at_ms| at_ms <= now_ms);
        if is_over(self.not_reading_at_ms()) {
            let secs = limits::NOT_READING_MS_MAX / 1_000;
            return Some((Violation::NotReading, format!("no data was read for {secs} s")));
        }
        let secs = limits::NOT_ANSWERING_MS_MAX / 1_000;
        is_over(self.credits.not_answering_at_ms())
            .then(|| (Violation::NotAnswering, format!("no answer to a reconciliation for {secs} s")))
    }

    /// Returns when both ends were last found equal. `None` while that leaves out a paused collection.
    pub(crate) fn wholly_equal_at_ms(&self) -> Option<u64> {
        self.reconciler.equal_at_ms().filter(|_| !self.has_paused())
    }

    pub(crate) fn describe(&self, pending: PendingChanges, view: &mut PeerView) {
        view.in_sync = self.reconciler.is_equal() && pending.is_empty() && !self.is_answering();
        self.describe_paused(view);
        view.documents_to_merge = pending.received - pending.committed;
        view.has_dropped_settings = self.one_way.has_dropped_settings;
        view.has_failed_commit = self.full_store.has_failed;
        view.in_step_at_ms = self.reconciler.equal_at_ms();
        view.last_in_step_ms = view.last_in_step_ms.max(self.wholly_equal_at_ms());
        view.why_unknown = self.is_standby().then_some(WhyUnknown::Standby);
        [view.documents_to_send, view.documents_received, view.documents_repaired] = self.repairs.counts();
        view.bytes_sent = self.outbox.sent_bytes();
        view.bytes_unsent = self.outbox.total_bytes() as u64;
        view.distance = self.distance;
        view.incarnation = Some(self.hello.incarnation);
        self.describe_share(view);
        view.clock_ahead_secs = self.rows.clock.ahead_secs();
        if let Some(far) = &self.far {
            view.load = Some(far.load(self.is_standby(), view.documents_to_send));
            view.documents_to_send += far.large_count() as u64;
            view.bytes_unsent += far.bulk_bytes() as u64;
        }
        view.ahead = self.told_ahead;
        view.ahead_documents = self.ahead.as_ref().map(|ahead| ahead.documents().clone());
        view.scope = self.scope.describe();
        view.received = self.scope.received();
        view.last_error = self
            .scope
            .complaint()
            .or(self.rows.clock.complaint())
            .or(self.full_store.complaint().or(self.refusal_complaint()).filter(|_| !view.in_sync))
            .or(self.repairs.failure())
            .or(view.last_error.take());
    }

    /// Returns whether the peer has said that it cannot commit.
    pub(crate) fn is_peer_stalled(&self) -> bool {
        self.site.theirs.as_ref().is_some_and(|report| report.is_stalled)
    }

    /// Returns the summary of all documents that this session compares.
    pub(crate) fn summary(&self, fingerprints: &Fingerprints) -> Summary {
        self.documents(fingerprints).summary(Prefix::ALL)
    }

    /// Returns the documents that this session compares.
    pub(crate) fn documents<'a>(&'a self, fingerprints: &'a Fingerprints) -> ScopedFingerprints<'a> {
        let documents = self.one_way.documents(fingerprints, self.peer, &self.scope, self.is_standby());
        self.ahead.as_ref().map_or(documents, |ahead| ahead.apply(documents))
    }

    /// Returns whether the ends have exchanged scopes. Gossip does not use such a session.
    #[must_use]
    pub(crate) fn is_scoped(&self) -> bool {
        !matches!(self.scope, AgreedScope::Open)
    }

    /// Returns whether the peer takes a collection from this node, and would send it back.
    pub(crate) fn keeps(&self, keyspace: &str) -> bool {
        !self.is_with_leaf() && self.scope.sent().has_part(keyspace) && self.returnable.has_part(keyspace)
    }

    /// Returns the rules that go with documents: those that may cross, unless the peer has all of them.
    pub(crate) fn rules_to_send(&self, rules: &[RuleCopy]) -> Vec<RuleCopy> {
        let rules: Vec<_> = rules.iter().filter(|rule| self.scope.may_send(&rule.doc)).cloned().collect();
        if self.peer_rules.has_all(&rules) { Vec::new() } else { rules }
    }

    /// Returns whether gossip does not use this session.
    pub(crate) fn is_outside_gossip(&self) -> bool {
        self.gossip.is_kept || self.is_scoped()
    }

    /// Returns whether this session is a bridge whose ends have been equal. Then the peer lacks what this node gets from elsewhere.
    pub(crate) fn is_synced_bridge(&self) -> bool {
        // Other permanent connections of a large formation have a scope.
        let is_bridge = self.far.is_some() && self.gossip.is_kept && !self.is_scoped();
        is_bridge && self.carries() && self.reconciler.equal_at_ms().is_some()
    }

    /// Returns whether gossip sends messages over this session.
    pub(crate) fn uses_gossip(&self) -> bool {
        self.gossip.is_used && !self.is_outside_gossip()
    }

    /// Returns whether this is a far session whose documents another one carries.
    pub(crate) fn is_standby(&self) -> bool {
        self.far.is_some() && self.site.are_standby()
    }

    /// Returns whether new changes are sent. A far session first waits for the report of the peer.
    pub(crate) fn carries(&self) -> bool {
        self.far.is_none() || self.site.theirs.is_some() && !self.is_standby()
    }

    /// Changes the report of one end, and starts or stops to carry documents.
    pub(crate) fn change_reports(&mut self, now_ms: u64, change: impl FnOnce(&mut SiteReports)) {
        let was_standby = self.is_standby();
        change(&mut self.site);
        self.note_carried_writers();
        match (was_standby, self.is_standby()) {
            (false, true) => {
                self.repairs.reset();
                if let Some(far) = &mut self.far {
                    far.stand_by();
                }
            }
            (true, false) => self.reconciler.compare_at_once(now_ms),
            _ => {}
        }
    }

    /// Records an outgoing frame. Returns its bytes for the connection, unless they wait in a lane.
    pub(crate) fn send(&mut self, now_ms: u64, frame: Encoded) -> Option<Bytes> {
        if self.far.is_some() {
            self.queue(now_ms, LanePlace::of(frame.lane, &frame.bytes), frame);
            return None;
        }
        self.outbox.passed(now_ms, &frame.bytes);
        self.reconciler.sent(now_ms, &frame);
        Some(frame.bytes)
    }

    /// Puts a frame into a lane of a far connection.
    pub(crate) fn queue(&mut self, now_ms: u64, place: LanePlace, frame: Encoded) {
        let Some(far) = &mut self.far else { return };
        self.reconciler.sent(now_ms, &frame);
        if matches!(frame.part, FrameRole::Difference { .. } | FrameRole::Repair) {
            far.busy(now_ms);
        }
        far.push(place, frame.bytes);
        self.outbox.queued_bytes = far.queued_bytes();
    }

    /// Returns the next piece or receipt for a far connection.
    pub(crate) fn next_piece(&mut self, now_ms: u64) -> Option<Bytes> {
        let far = self.far.as_mut().filter(|_| self.outbox.accepts_piece())?;
        if far.bulk_bytes() > 0 {
            self.outbox.answered(now_ms);
        }
        let frame = Frame::Far(far.next(now_ms)?).encode();
        self.outbox.queued_bytes = far.queued_bytes();
        self.outbox.passed(now_ms, &frame);
        Some(frame)
    }

    /// Records an incoming frame.
    pub(crate) fn received(&mut self, now_ms: u64, frame: &Frame) {
        self.site.heard_ms = now_ms;
        self.free_pieces();
        self.reconciler.received(now_ms, frame);
    }

    /// Queues a document to be read for the peer, unless the peer gets it in another way.
    pub(crate) fn request(&mut self, request: ReadRequest, urgent: &UrgentDocuments) {
        if self.is_standby() && !request.doc().is_some_and(is_setting) {
            return;
        }
        let is_urgent = self.far.is_some() && request.doc().is_some_and(|doc| urgent.has(doc));
        if self.far.as_mut().is_none_or(|far| far.is_new(&request, is_urgent)) {
            self.repairs.push(request, is_urgent);
        }
    }

    /// Restarts the reconciliation, because other documents are compared from now on.
    pub(crate) fn begin_again(&mut self, now_ms: u64) {
        self.repairs.reset();
        self.reconciler.reset(now_ms);
        self.rows.begin_again();
    }

    pub(crate) fn is_answering(&self) -> bool {
        self.repairs.is_busy()
            || self.outbox.has_waiting()
            || self.far.as_ref().is_some_and(|far| far.bulk_bytes() > 0)
    }

    /// Schedules the next reconciliation early, because a caller waits until both sides are in sync.
    pub(crate) fn hurry(&mut self, now_ms: u64, pending: PendingChanges) {
        if !self.is_answering() && pending.is_empty() && self.outbox.has_room_for(1) {
            self.reconciler.hurry(now_ms);
        }
    }

    /// Returns the time at which the last answer was sent. `None` while an answer is unsent.
    pub(crate) fn owed_until_ms(&self) -> Option<u64> {
        self.outbox.owed_until_ms().filter(|_| !self.is_answering())
    }

    /// Returns the next documents to read for this peer. `None` if there are none, or if the send window is full.
    pub(crate) fn next_requests(&mut self) -> Option<Vec<ReadRequest>> {
        if self.outbox.total_bytes() >= limits::SEND_WINDOW_BYTES / 2 {
            return None;
        }
        let (has_room, is_backlog_due) = self.far.as_ref().map_or((true, true), |far| far.may_read());
        if has_room { self.repairs.next(is_backlog_due) } else { None }
    }

    pub(crate) fn answered(
        &mut self,
        now_ms: u64,
        rest: Vec<ReadRequest>,
        is_begun: bool,
        sent: (usize, usize),
    ) {
        self.outbox.answered(now_ms);
        self.repairs.read(rest, is_begun, sent);
        self.reconciler.difference_found(now_ms);
    }

    pub(crate) fn sent(&mut self, now_ms: u64, bytes: usize) {
        if self.outbox.left(now_ms, bytes) {
            self.reconciler.difference_found(now_ms);
        }
        if self.outbox.unsent_bytes() > 0 {
            self.credits.is_sending(now_ms);
        }
    }

    pub(crate) fn receiving(&mut self, now_ms: u64, changes: &ChangesFrame) {
        self.repairs.received(changes.documents.len());
        self.note_hub_rows(changes);
        if changes.repair {
            self.reconciler.difference_found(now_ms);
        }
    }

    /// Returns when to close the connection; `None` while this node needs it.
    pub(crate) fn let_go_at_ms(&self) -> Option<u64> {
        let since_ms = self.gossip.unneeded_since_ms?;
        // A spare bridge is busy with copies.
        let is_busy = (self.outbox.unsent_bytes() > 0 || self.is_answering()) && !self.gossip.is_kept;
        Some(since_ms + if is_busy { limits::LET_GO_MS_MAX } else { limits::LET_GO_MS })
    }
}
