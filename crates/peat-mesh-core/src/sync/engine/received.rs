//! Passes each received frame to the part that it concerns.

use super::Engine;
use crate::id::ConnId;
use crate::sync::session::backlog::has_ranges;
use crate::sync::session::reconcile::{self, ReconcileReply};
use crate::sync::session::supply::begins_comparison;
use crate::sync::topology::neighbors::NeighborEvent;
use crate::sync::topology::reports::shares_reports;
use crate::sync::violations::Violation;
use crate::wire::Frame;

impl Engine {
    pub(super) fn received(&mut self, now_ms: u64, conn: ConnId, frame: Frame) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.note_limited(now_ms, &frame);
            self.unstored.note_versions(&session.hello.name, &frame);
            if session.note_supply(now_ms, &frame) {
                self.prevail(now_ms, conn);
            }
        }
        let frame = self.take_offers(now_ms, conn, frame);
        let (Some(session), Some(frame)) = (self.sessions.get_mut(&conn), frame) else { return };
        if let Some(reason) = session.credits.received(&frame, session.scope.is_settled()) {
            return self.close_broken(now_ms, conn, Violation::Unoffered, reason);
        }
        session.received(now_ms, &frame);
        self.commit_for(conn, &frame);
        let frame = self.pass_ranges(now_ms, conn, frame);
        let (Some(session), Some(frame)) = (self.sessions.get_mut(&conn), frame) else { return };
        let has_ranges = has_ranges(&frame);
        match frame {
            Frame::Far(frame) => self.far_frame(now_ms, conn, frame),
            Frame::Hello(_) => {
                let reason = "a second hello on one connection".to_owned();
                self.close_broken(now_ms, conn, Violation::Opening, reason);
            }
            Frame::Scope(scope) => self.scope_said(now_ms, conn, &scope),
            // Sent before the peer received this node's scope. The peer then starts a new reconciliation.
            Frame::Probe { .. }
            | Frame::InStep { .. }
            | Frame::Declined
            | Frame::Ranges(_)
            | Frame::Items(_)
            | Frame::Fetch(_)
                if !session.scope.is_settled() => {}
            Frame::Probe { round, all } => {
                let pending = self.intake.pending(&session.hello.name);
                let mine = session.summary(&self.fingerprints);
                let may_differ = session.is_scoped() || self.intake.has_refused(&session.hello.name);
                if all != mine
                    && let Some(reason) = session.compared(now_ms, all, pending, may_differ)
                {
                    return self.close_broken(now_ms, conn, Violation::Rounds, reason);
                }
                session.reconciler.probed(round, all, pending);
            }
            Frame::InStep { round } => {
                if session.reconciler.confirmed(now_ms, round) {
                    self.found_equal(now_ms, conn);
                }
            }
            Frame::Later { wants_newest } => self.later_said(now_ms, conn, wants_newest),
            Frame::Fetching(source) => self.fetching_said(now_ms, conn, source),
            Frame::Enough if session.takes_turns() => session.drop_repairs(now_ms),
            Frame::Enough => {}
            Frame::Full(waits) if session.is_with_leaf() => self.set_waiting(now_ms, conn, waits),
            Frame::Full(is_full) => self.hub_full_said(now_ms, conn, is_full),
            Frame::Declined | Frame::Ranges(_) if session.is_standby() => {
                session.reconciler.difference_found(now_ms)
            }
            Frame::Declined => {
                session.reconciler.difference_found(now_ms);
                self.reply(now_ms, conn, ReconcileReply::default());
            }
            // The peer's documents have overtaken this node's probe, and would be requested again. Another probe follows their commit.
            Frame::Ranges(_) | Frame::Items(_)
                if begins_comparison(&frame)
                    && session.supply.is_merging(self.intake.pending(&session.hello.name)) =>
            {
                session.reconciler.difference_found(now_ms);
            }
            Frame::Ranges(groups) => {
                session.reconciler.difference_found(now_ms);
                let reply = session.compare_groups(&mut self.fingerprints, &groups);
                let reply = self.decline(now_ms, conn, &reply).unwrap_or(reply);
                self.reply(now_ms, conn, reply);
            }
            Frame::Items(ranges) => {
                session.reconciler.difference_found(now_ms);
                let documents = match has_ranges {
                    true => session.in_ranges(&self.fingerprints),
                    false => session.documents(&self.fingerprints),
                };
                let mut reply = reconcile::compare_items(documents, &ranges);
                if has_ranges && let Some(declined) = self.decline(now_ms, conn, &reply) {
                    return self.reply(now_ms, conn, declined);
                }
                let Some(session) = self.sessions.get_mut(&conn) else { return };
                session.filter_reply(now_ms, &mut self.fingerprints, &ranges, &mut reply);
                session.spare_requests(&ranges, &mut reply);
                self.intake.filter_reply(now_ms, &session.hello.name, &ranges, &mut reply);
                self.reply(now_ms, conn, reply);
            }
            Frame::Fetch(positions) => {
                session.reconciler.difference_found(now_ms);
                let reply = reconcile::fetch(session.documents(&self.fingerprints), &positions);
                self.reply(now_ms, conn, reply);
                self.rules_fetched(conn, &positions);
            }
            Frame::Want(wants) => {
                session.reconciler.difference_found(now_ms);
                for want in &wants {
                    self.rule_answered(now_ms, conn, want);
                }
                self.take_outlines(now_ms, conn, &wants);
                self.wanted(now_ms, conn, wants);
            }
            Frame::Gossip { is_large, bytes } => {
                // Gossip does not use this session.
                if session.is_outside_gossip() {
                    return;
                }
                session.gossip.is_used = true;
                let peer = session.peer;
                self.neighbors.happened(NeighborEvent::Received { peer, is_large, bytes });
            }
            Frame::Changes(changes) => self.changes_received(now_ms, conn, changes),
            Frame::MemberHashes(_) | Frame::Members(_) | Frame::MembersEnd => {
                self.member_frame(now_ms, conn, frame)
            }
            Frame::Rows(frame) => self.row_frame(now_ms, conn, frame),
            Frame::Hubs(frame) => self.hub_frame(now_ms, conn, frame),
            Frame::Withdrawal(frame) => self.withdrawal_frame(now_ms, conn, frame),
            Frame::Mirror => session.one_way.peer_has_mirror = true,
            Frame::Share(state) if self.uplink.is_some() => session.set_share(now_ms, state),
            Frame::Share(_) => {}
            Frame::Standing(standing) => self.standing_told(now_ms, conn, standing),
            Frame::TryHubs(order) => self.trial_ordered(now_ms, &order),
            Frame::HubsTried(result) => self.trial_reported(now_ms, conn, &result),
            Frame::Renew { within_ms } => {
                self.groups
                    .refresh
                    .iter_mut()
                    .for_each(|refresh| refresh.told(now_ms, within_ms, &mut self.rng));
            }
            Frame::Unverified { doc, markers } => self.give_up_markers(conn, doc, markers),
            Frame::Fleet(_) | Frame::FleetWant if !shares_reports(self.roster.as_ref(), conn, session) => {}
            Frame::Fleet(reports) => self.share_reports(now_ms, Some(conn), reports),
            Frame::FleetWant => self.send_all_reports(conn),
            // A leaf says nothing about other nodes.
            Frame::Bridge if session.is_with_leaf() => {}
            Frame::Presence(records) if session.is_with_leaf() => {
                self.leaves.described(now_ms, conn, &records)
            }
            Frame::Bridge => self.bridge_opened(now_ms, conn),
            Frame::PresenceOffer(versions) => self.presence.offered(conn, &versions),
            Frame::PresenceWant(tags) => self.presence.requested(conn, &tags),
            Frame::Presence(mut records) => {
                records.retain(|record| !self.peers.is_revoked(record.origin));
                let news = self.presence.received(now_ms, conn, records);
                for member in &news.members {
                    self.key_reported(now_ms, *member);
                }
                self.members_found(now_ms, &news.members);
                if news.is_refuted {
                    self.peers.duplicate.may_be_there(now_ms);
                }
            }
            Frame::Confirm { id, doc, heads } => self.ack_requested(now_ms, conn, id, doc, heads),
            Frame::Confirmed { id } if session.peer_rules.confirmed(id) => {}
            Frame::Confirmed { id } if self.evictions.confirmed(now_ms, conn, id) => {}
            Frame::Confirmed { .. } if session.is_with_leaf() => {}
            Frame::Confirmed { id } => self.acks.confirmed(id, session.peer, &session.hello.name),
        }
    }
}
