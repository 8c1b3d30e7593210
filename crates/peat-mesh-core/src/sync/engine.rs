//! Routes inputs and timers to the parts that own the state, and collects the effects. Each module has one subject.

mod acks;
mod backlog;
#[cfg(test)]
mod baseline_tests;
mod catch_up;
mod clocks;
mod coalescing;
mod connections;
mod evictions;
mod exchange;
mod far;
#[cfg(test)]
mod flow_tests;
#[cfg(test)]
mod foreign_tests;
mod full_store;
mod groups;
mod health;
#[cfg(test)]
mod hostile_tests;
mod hubs;
#[cfg(test)]
mod intake_tests;
mod leaves;
mod lost_settings;
mod markers;
mod mirrors;
mod neighbors;
mod queries;
mod receipts;
mod received;
#[cfg(test)]
mod redial_tests;
mod reports;
mod roster;
mod rows;
mod rules;
mod shares;
mod sleep;
mod stored;
mod suppliers;
#[cfg(test)]
mod tests;
mod trials;
mod unverified;
mod uplink;
mod withdrawals;

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::fleet::HubConfirmation;
use crate::id::{ConnId, EndpointId};
use crate::index::fingerprints::Fingerprints;
use crate::presence::LocalNode;
use crate::scope::LinkScopes;
use crate::sync::io::{DialError, Disconnect, Effect, Event, Input};
use crate::sync::replication::Sessions;
use crate::sync::replication::acks::Acks;
use crate::sync::replication::catch_up::CatchUp;
use crate::sync::replication::clocks::Clocks;
use crate::sync::replication::drain::Drain;
use crate::sync::replication::evictions::Evictions;
use crate::sync::replication::health::HealthSender;
use crate::sync::replication::intake::Intake;
use crate::sync::replication::known_settings::KnownSettings;
use crate::sync::replication::markers::KnownMarkers;
use crate::sync::replication::receipts::ReceiptSender;
use crate::sync::replication::rows::RowSync;
use crate::sync::replication::rules::Rules;
use crate::sync::replication::send_failures::SendFailures;
use crate::sync::replication::unstored::Unstored;
use crate::sync::replication::withdrawals::Withdrawals;
use crate::sync::replication::write_coalescer::{COALESCING_FRAMES_COUNT_MIN, WriteCoalescer};
use crate::sync::session::Session;
use crate::sync::session::far::UrgentDocuments;
use crate::sync::session::outbox::Encoded;
use crate::sync::topology::hub_search::HubSearch;
use crate::sync::topology::leaves::Leaves;
use crate::sync::topology::neighbors::{NeighborEvent, Neighbors};
use crate::sync::topology::peers::Peers;
use crate::sync::topology::presence::{Presence, Published};
use crate::sync::topology::reporter::Reporter;
use crate::sync::topology::reports::FleetReports;
use crate::sync::topology::roster::{Arrival, Roster};
use crate::sync::topology::sleep::Sleep;
use crate::sync::topology::standby::Standby;
use crate::sync::topology::uplink::Uplink;
use crate::wire::Frame;
use crate::write::Source;

/// The sync engine of one node.
#[derive(Debug)]
pub struct Engine {
    rng: StdRng,
    fingerprints: Fingerprints,
    peers: Peers,
    neighbors: Neighbors,
    pub(super) sessions: BTreeMap<ConnId, Session>,
    intake: Intake,
    unstored: Unstored,
    space: full_store::StoreSpace,
    coalescer: WriteCoalescer,
    /// `None` once this node has caught up after its start.
    catch_up: Option<CatchUp>,
    awaits_apply: bool,
    drain: Drain,
    evictions: Evictions,
    withdrawals: Withdrawals,
    leaf_withdrawals: withdrawals::LeafWithdrawals,
    pub(super) presence: Presence,
    scopes: LinkScopes,
    send_failures: SendFailures,
    acks: Acks,
    clocks: Clocks,
    rows: RowSync,
    rules: Rules,
    settings: KnownSettings,
    markers: KnownMarkers,
    /// `None` in tests without keys.
    roster: Option<Roster>,
    standby: Standby,
    /// The leaves that are connected to this node. Their sessions are in `sessions` only during an input that concerns them.
    leaves: Leaves,
    full_shares: shares::FullShares,
    groups: groups::GroupState,
    /// `None` unless this node is a leaf.
    uplink: Option<Uplink>,
    hub_search: HubSearch,
    sleep: Sleep,
    fleet: FleetReports,
    /// `None` in tests without reports.
    reporter: Option<Reporter>,
    receipts: ReceiptSender,
    health: HealthSender,
    /// At a leaf: when it was last equal to a hub, and what that confirms.
    confirmation: Option<(u64, Arc<HubConfirmation>)>,
    /// At a leaf: the last change that a hub has most likely got. The backlog begins after it.
    sent_seq: Option<u64>,
    backlog_count_min: u64,
    urgent: UrgentDocuments,
    /// Those of the urgent documents that have changed while this node had no far peer, so that no other site can pass them on.
    unshared: UrgentDocuments,
    /// Number of sessions since the start.
    connections_count: u64,
    effects: Vec<Effect>,
}

impl Engine {
    /// Creates an engine without connections. `fingerprints` are those of the store. `seed` makes the jitter of retries differ
    /// between nodes.
    #[must_use]
    pub(crate) fn new(me: EndpointId, fingerprints: Fingerprints, seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            fingerprints,
            peers: Peers::new(me),
            neighbors: Neighbors::default(),
            sessions: BTreeMap::new(),
            intake: Intake::default(),
            unstored: Unstored::default(),
            space: full_store::StoreSpace::default(),
            coalescer: WriteCoalescer::new(COALESCING_FRAMES_COUNT_MIN),
            catch_up: None,
            awaits_apply: false,
            drain: Drain::default(),
            evictions: Evictions::default(),
            withdrawals: Withdrawals::default(),
            leaf_withdrawals: Default::default(),
            presence: Presence::new(me),
            scopes: LinkScopes::default(),
            send_failures: SendFailures::default(),
            acks: Acks::default(),
            clocks: Clocks::default(),
            rows: RowSync::default(),
            rules: Rules::default(),
            settings: KnownSettings::default(),
            markers: KnownMarkers::default(),
            roster: None,
            standby: Standby::default(),
            leaves: Leaves::default(),
            full_shares: shares::FullShares::default(),
            groups: groups::GroupState::default(),
            uplink: None,
            hub_search: HubSearch::default(),
            sleep: Sleep::default(),
            fleet: FleetReports::default(),
            reporter: None,
            receipts: ReceiptSender::default(),
            health: HealthSender::default(),
            confirmation: None,
            sent_seq: None,
            backlog_count_min: crate::read::BACKLOG_COUNT_MIN,
            urgent: UrgentDocuments::default(),
            unshared: UrgentDocuments::default(),
            connections_count: 0,
            effects: Vec::new(),
        }
    }

    /// Sets whether relays are available. Then discovered peers are dialed even without an address.
    pub(crate) fn set_relayed(&mut self, is_relayed: bool) {
        self.peers.is_relayed = is_relayed;
    }

    /// Publishes presence records of this node. Without this, the engine only forwards records of other nodes.
    #[must_use]
    pub(crate) fn announcing(mut self, me: LocalNode) -> Self {
        self.presence.announce(me);
        self
    }

    /// Sets which collections can be exchanged with which peers. Open connections keep their scope.
    pub(crate) fn set_link_scopes(&mut self, links: LinkScopes) {
        self.scopes = links;
    }

    /// Processes an input that happened at `now_ms`. Returns the effects to carry out, in this order.
    pub fn handle(&mut self, now_ms: u64, input: Input) -> Vec<Effect> {
        self.drain.note(now_ms);
        self.leaves.wake_for(&input, &mut self.sessions);
        let input = self.screen(now_ms, input);
        self.neighbors.note(&input);
        self.ask_if_refused(now_ms, &input);
        self.review_coalesced(now_ms, &input);
        match input {
            Input::Tick | Input::Members(_) | Input::LeafTooOld(_) => {}
            Input::Discovered { peer, name, addresses } => {
                let is_member = self.presence.knows(peer);
                self.peers.seen(now_ms, peer, name, addresses, is_member);
            }
            Input::Located { peer, distance } => self.peers.located(now_ms, peer, distance),
            Input::Online => {
                self.peers.online(now_ms);
                self.sleep.retries.network_changed();
                self.neighbors.bridges.start_over(now_ms);
            }
            Input::Forgotten { peer } => self.peers.gone(peer),
            Input::Dismissed { peer } => self.peers.dismiss(peer),
            Input::AddressLost => self.peers.address_lost(now_ms),
            Input::DialFailed { peer, error } => {
                let is_lost = error != DialError::InUse && self.peers.conn(peer).is_none();
                self.peers.dial_failed(now_ms, peer, error, &mut self.rng);
                if is_lost {
                    self.try_next_key(now_ms, peer);
                    self.neighbors.happened(NeighborEvent::Lost(peer));
                }
            }
            Input::Connected { conn, peer, hello, dialed, address, distance, .. } => {
                self.admitted(now_ms, Arrival { conn, peer, hello, dialed, address, distance });
            }
            Input::Received { conn, frame } => self.received(now_ms, conn, frame),
            Input::Sent { conn, bytes } => self.sent(now_ms, conn, bytes),
            Input::Closed { conn, why: Disconnect::Violation { kind, reason } } => {
                self.ended_broken(now_ms, conn, kind, reason);
            }
            Input::Closed { conn, why: Disconnect::NotNeeded } if !self.has_leaf_end(conn) => {
                self.closed_unneeded(now_ms, conn);
                // First, so that this node does not dial the peer again.
                self.neighbors.happened(NeighborEvent::NotNeeded);
                self.run_gossip(now_ms);
            }
            Input::Closed { conn, why } => self.closed(now_ms, conn, why),
            Input::Group(input) => self.group_input(now_ms, input),
            Input::Share(news) => self.share_changed(now_ms, news),
            Input::Full(is_full) => self.space_changed(now_ms, is_full),
            Input::Writing(_) if self.keeps_writes() => {}
            Input::Writing(documents) => {
                self.intake.writing(true);
                self.push(now_ms, &Source::Client, documents);
            }
            Input::Committed(outcomes) => self.committed(now_ms, outcomes),
            Input::Unreported(documents) => self.found(now_ms, &documents),
            Input::Ended(docs) => self.rows_ended(now_ms, &docs),
            Input::Dated(dating) => self.rows_dated(now_ms, dating, true),
            Input::Undated(dating) => self.rows_dated(now_ms, dating, false),
            Input::Take(order) => self.take_changed(now_ms, order),
            Input::Withdrawal(news) => self.withdrawal_news(now_ms, news),
            Input::EvictDone(step, result) => self.evict_done(now_ms, &step, result),
            Input::ReadDone { conn, answer } => self.answered(now_ms, conn, *answer),
            Input::PartsDone { conn, reply } => self.parts_done(now_ms, conn, reply),
            Input::Silent { conn } => {
                self.standby.review_now();
                self.presence.silent(now_ms, conn);
                self.leaves.set_silent(conn, Some(now_ms));
                self.report_soon(now_ms, conn);
            }
            Input::Heard { conn } => {
                self.standby.review_now();
                self.presence.heard(now_ms, conn);
                self.leaves.set_silent(conn, None);
                self.report_soon(now_ms, conn);
            }
            Input::Measured { conn, measure } => self.measured(now_ms, conn, measure),
            Input::Reports(reports) => self.share_reports(now_ms, None, reports),
            Input::Health(health) => self.health.set(health),
            Input::FilesMissing(leaves) => self.report_missing_files(now_ms, leaves),
            Input::FilesChanged => self.renew_receipt(now_ms),
            Input::FilesFinished { conn } => {
                self.sessions.get_mut(&conn).into_iter().for_each(|it| it.parting.files_finished());
            }
            Input::HubNeeded(is_needed) => self.sleep.set_needed(now_ms, is_needed),
            Input::ReceiptDone { conn, receipt } => self.send_receipt(now_ms, conn, receipt),
            Input::Wait { wait, what } => self.acks.begin(wait, what, &self.sessions, &self.markers),
            Input::CancelWait { wait } => self.acks.end(wait),
            Input::Drain => {
                self.drain.begin(now_ms);

                // Finds out what the peers lack.
                self.end_pauses();
                self.compare_at_once(now_ms);
                self.presence.leave(now_ms);
            }
        }
        self.run_evictions(now_ms);
        self.run_reports(now_ms);
        self.draft_receipt(now_ms);
        self.review_hub(now_ms);
        self.run_backlog(now_ms);
        self.due(now_ms);
        self.run_health(now_ms);
        self.run_gossip(now_ms);
        self.run_sleep(now_ms);
        self.send_usage_along(now_ms);
        self.cross(now_ms);
        self.touch_leaves(now_ms);
        self.leaves.park(now_ms, self.intake.is_writing(), &mut self.sessions);
        std::mem::take(&mut self.effects)
    }

    /// Returns the latest time for the next call of [`Engine::handle`] with [`Input::Tick`].
    #[must_use]
    pub fn next_wakeup(&self) -> Option<u64> {
        let is_writing = self.intake.is_writing();
        let links = self.sessions.values().filter_map(|session| session.next_wakeup(is_writing));
        let others = [
            self.peers.next_wakeup(),
            self.neighbors.next_wakeup(),
            self.drain.next_wakeup(self.sessions()),
            self.presence.next_wakeup(),
            self.sessions.values().filter_map(Session::let_go_at_ms).min(),
            self.roster.as_ref().and_then(Roster::next_wakeup),
            self.standby.next_wakeup(),
            self.evictions_wakeup(),
            self.clocks.next_wakeup(),
            self.coalescer.next_wakeup(),
            self.receipts.next_wakeup(),
            self.health.next_wakeup(),
            self.rows.lineages.next_wakeup(),
            self.leaves.next_wakeup().filter(|_| !is_writing),
            self.uplink.as_ref().and_then(Uplink::next_wakeup),
            self.sleep_wakeup(),
            self.groups.next_wakeup(&self.peers),
        ];
        links.chain(others.into_iter().flatten()).min()
    }

    fn conns(&self) -> Vec<ConnId> {
        self.sessions.keys().copied().collect()
    }

    fn sessions(&self) -> Sessions<'_> {
        Sessions { all: &self.sessions, fingerprints: &self.fingerprints, intake: &self.intake }
    }

    fn send(&mut self, now_ms: u64, conn: ConnId, frame: Encoded) {
        if let Some(frame) = self.sessions.get_mut(&conn).and_then(|session| session.send(now_ms, frame)) {
            self.effects.push(Effect::Send { conn, frame });
        }
    }

    /// Sends a frame, and records what the frame offers to the peer.
    fn say(&mut self, now_ms: u64, conn: ConnId, frame: &Frame) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.credits.sent(now_ms, frame);
            self.health.note_frame(conn);
            self.send(now_ms, conn, frame.into());
        }
    }

    fn close(&mut self, conn: ConnId, reason: Disconnect) {
        self.take_session(conn, &reason);
        if reason == Disconnect::Revoked {
            // An earlier record of the same input can have caused a frame.
            self.effects.retain(|effect| !matches!(effect, Effect::Send { conn: to, .. } if *to == conn));
        }
        self.effects.push(Effect::Close { conn, reason });
    }

    /// Removes a session, and what other parts know about it.
    fn take_session(&mut self, conn: ConnId, why: &Disconnect) -> Option<Session> {
        if let Some(roster) = &mut self.roster {
            roster.closed(conn);
        }
        let session = self.sessions.remove(&conn)?;
        self.peers.session_ended(session.peer, session.wholly_equal_at_ms());
        self.end_reports(conn, &session, why);
        self.groups.disconnected(conn);
        self.leaves.remove(conn, &session);
        self.end_withdrawals(conn);
        self.end_backlog(&session);
        if !session.one_way.is_peer_limited {
            self.fingerprints.mirrors.remove(&session.peer);
        }
        self.presence.disconnected(conn);
        self.clocks.has_news = true;
        self.standby.review_now();
        self.acks.note_change();
        Some(session)
    }

    fn notify(&mut self, event: Event) {
        if let Event::PeerDisconnected { peer, .. } = event {
            self.neighbors.happened(NeighborEvent::Lost(peer));
        }
        self.effects.push(Effect::Notify(event));
    }

    fn notify_all(&mut self, events: impl IntoIterator<Item = Event>) {
        self.effects.extend(events.into_iter().map(Effect::Notify));
    }

    /// Handles all timers that have expired.
    fn due(&mut self, now_ms: u64) {
        self.leaves.wake_due(now_ms, self.intake.is_writing(), &mut self.sessions);
        self.neighbors.follow_sites(now_ms, &mut self.peers, &mut self.presence);
        if let Some(uplink) = self.uplink.as_mut().filter(|_| !self.sleep.is_asleep()) {
            // A client or a stop cannot wait until the dial of a hub that is down has failed.
            uplink.is_patient = self.sleep.interval_ms().is_some() && !self.sleep.is_needed();
            uplink.choose_hubs(
                now_ms,
                &mut self.peers,
                &self.sessions,
                &self.presence,
                &self.hub_search,
                &mut self.rng,
            );
        }
        while let Some((peer, addresses)) = self.peers.next_dial(now_ms) {
            self.effects.push(Effect::Dial { peer, addresses });
        }
        while let Some((peer, name)) = self.peers.next_without_other(now_ms) {
            self.presence.connections_changed(now_ms);
            let reason = "the peer closed this connection as a duplicate, but opened no other one".to_owned();
            self.notify(Event::PeerDisconnected { peer, name, reason });
        }
        self.ask_if_due(now_ms);
        self.try_hubs_if_due(now_ms);
        self.close_unneeded(now_ms);
        self.close_timed_out(now_ms);
        self.close_without_list(now_ms);
        for session in self.sessions.values() {
            self.intake.release(&session.hello.name, session.reconciler.equal_at_ms());
        }
        for conn in self.acks.behind(self.sessions()) {
            if let Some(session) = self.sessions.get_mut(&conn) {
                session.hurry(now_ms, self.intake.pending(&session.hello.name));
            }
        }
        self.review_standby(now_ms);
        self.ask_for_rules(now_ms);
        self.compare_clocks(now_ms);
        self.review_suppliers(now_ms);
        let is_catching_up = self.sessions().is_catching_up(now_ms);
        let mut replies = Vec::new();
        let can_compare = |session: &Session| {
            !session.reconciler.is_idle(now_ms) && session.scope.is_settled() && !self.intake.is_writing()
        };
        for (conn, session) in self.sessions.iter_mut().filter(|(_, session)| can_compare(session)) {
            let pending = self.intake.pending(&session.hello.name);
            let fingerprints = &self.fingerprints;
            replies.extend(
                session
                    .answer_probe(now_ms, fingerprints, pending, is_catching_up)
                    .map(|reply| (*conn, reply)),
            );
            session.pace_probe(now_ms, fingerprints);
            replies.extend(
                session
                    .probe(now_ms, fingerprints, pending, is_catching_up, &mut self.rng)
                    .map(|reply| (*conn, reply)),
            );
        }
        for (conn, reply) in replies {
            if matches!(reply.frames[..], [Frame::InStep { .. }]) {
                self.found_equal(now_ms, conn);
            }
            let reply = self.pace_answer(now_ms, conn, reply);
            let reply = self.decline(now_ms, conn, &reply).unwrap_or(reply);
            self.before_comparison(now_ms, conn, matches!(reply.frames[..], [Frame::Probe { .. }]));
            self.reply(now_ms, conn, reply);
        }
        let notes = self.rows.store_lineages(now_ms, self.drain.has_begun(), &mut self.rng);
        self.effects.extend(notes.into_iter().map(Effect::Rows));
        let sessions =
            Sessions { all: &self.sessions, fingerprints: &self.fingerprints, intake: &self.intake };
        for (conn, request) in self.acks.requests(sessions) {
            self.send(now_ms, conn, request);
        }
        let published = || Published::new(&self.peers, &self.sessions);
        let events = self.presence.due(now_ms, published, &mut self.rng);
        self.notify_all(events);
        loop {
            let unsent_bytes =
                |conn| self.sessions.get(&conn).map_or(0, |session| session.outbox.unsent_bytes());
            let Some((conn, records)) = self.presence.next_frame(now_ms, unsent_bytes) else { break };
            self.send(now_ms, conn, records);
        }
        let is_gone = self.peers.duplicate.is_gone(now_ms);
        self.notify_all(is_gone);
    }

    /// Ends all that waits for documents of a peer, because a reconciliation has found both ends equal.
    fn found_equal(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.supply.finish();
            session.rows.sent = Default::default();
            self.unstored.forget(&session.hello.name);
            self.set_waiting(now_ms, conn, false);
        }
    }

    fn sent(&mut self, now_ms: u64, conn: ConnId, bytes: usize) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.sent(now_ms, bytes);
            self.follow_left_out(now_ms, conn);
            self.pump(now_ms, conn);
        }
    }
}
