//! The health of a leaf: it tells its hub, which puts that into its report. It also notes which of its writes a hub has.

use std::sync::Arc;

use super::Engine;
use crate::fleet::HubConfirmation;
use crate::id::ConnId;
use crate::sync::io::Effect;
use crate::sync::replication::reach::HubLink;
use crate::sync::session::role::SessionRole;
use crate::wire::{Frame, HubFrame, LeafHealth};

impl Engine {
    /// Returns what a hub last had of this leaf; `None` if the two have not been equal since the start.
    #[must_use]
    pub fn hub_confirmation(&self) -> Option<&Arc<HubConfirmation>> {
        self.confirmation.as_ref().map(|(_, confirmation)| confirmation)
    }

    pub(super) fn run_health(&mut self, now_ms: u64) {
        if self.uplink.is_none() {
            return;
        }
        self.note_confirmation();
        self.note_reach(now_ms);
        self.send_health(now_ms);
    }

    /// Lets a new count of the data usage share a packet with the frames that this input has sent to the hub.
    pub(super) fn send_usage_along(&mut self, now_ms: u64) {
        if self.health.take_ride().is_some() {
            self.health.offer_ride(now_ms);
            self.send_health(now_ms);
        }
    }

    fn send_health(&mut self, now_ms: u64) {
        if let Some((conn, health)) = self.health.take_due(now_ms) {
            self.say(now_ms, conn, &Frame::Hubs(HubFrame::Health(health)));
            self.health.take_ride();
        }
    }

    pub(super) fn health_received(&mut self, now_ms: u64, conn: ConnId, health: Arc<LeafHealth>) {
        if let Some(reporter) = &mut self.reporter {
            reporter.watch(conn).health = Some(health);
            reporter.hurry(now_ms, conn);
        }
    }

    /// Tells the writer whether a hub gets its writes.
    fn note_reach(&mut self, now_ms: u64) {
        let to_hubs =
            || self.sessions.iter().filter(|(_, it)| it.role == SessionRole::ToHub && it.scope.is_settled());
        let link = match to_hubs().find(|(conn, _)| self.presence.silent_since_ms(**conn).is_none()) {
            Some((_, session)) if !session.keeps_writes() && !self.clocks.holds_rows() => {
                HubLink::Open(session)
            }
            None if to_hubs().next().is_some() => HubLink::Silent,
            _ => HubLink::Closed,
        };
        self.effects.extend(self.clocks.follow_link(now_ms, &link).map(Effect::Clock));
    }

    /// Notes a reconciliation that has just found the documents of this leaf equal to those of its hub.
    fn note_confirmation(&mut self) {
        let Some(roster) = &self.roster else { return };
        for session in self.sessions.values().filter(|session| session.role == SessionRole::ToHub) {
            let Some(equal_ms) = session.reconciler.equal_at_ms() else { continue };
            if self.confirmation.as_ref().is_some_and(|(noted_ms, _)| *noted_ms >= equal_ms)
                || !session.scope.is_settled()
            {
                continue;
            }
            let mut covered = session.scope.sent().and(&roster.rights.write);
            // Of what it only reads, the leaf can have more than its hub.
            if session.ahead.as_ref().is_some_and(|ahead| ahead.documents().is_empty()) {
                covered = covered.or(&session.scope.received().and(&roster.rights.read));
            }
            let seq = match session.reconciler.is_equal_with(session.summary(&self.fingerprints)) {
                true => self.fleet.seq,
                // A leaf that writes all the time has changed before each answer.
                false if session.reconciler.is_equal_with_probe() => session.rows.probed_seq,
                false => continue,
            };
            self.sent_seq = self.sent_seq.max(Some(seq));
            self.confirmation = Some((equal_ms, Arc::new(HubConfirmation { covered, seq })));
        }
    }
}
