//! Dials, refuses and leaves hubs for the [`Uplink`] of a leaf.

use std::collections::BTreeSet;

use rand::RngExt;

use super::Engine;
use crate::id::{ConnId, EndpointId};
use crate::sync::io::{DialError, Disconnect};
use crate::sync::session::Session;
use crate::sync::topology::uplink::{
    JITTER_MS_MAX, LISTING_MS, NEXT_HUB_MS, RETURN_EVERY_MS, RETURN_MS_MAX, STALLED_STAY_MS, Uplink,
};

impl Engine {
    /// Returns the hubs in the order of this leaf. A hub that is added or removed changes it only for its own leaves.
    fn hubs(&self) -> Vec<EndpointId> {
        let mut hubs: Vec<EndpointId> = self.peers.reachable().collect();
        hubs.sort_by_cached_key(|hub| *blake3::hash(&[self.peers.me.0, hub.0].concat()).as_bytes());
        hubs
    }

    /// Returns the time of the next attempt to return to the first hub.
    fn return_ms(&mut self, now_ms: u64) -> u64 {
        now_ms + self.rng.random_range(RETURN_EVERY_MS / 2..3 * RETURN_EVERY_MS / 2)
    }

    fn has_fine_hub(&self, now_ms: u64) -> bool {
        let is_stalled = |session: &Session| {
            now_ms >= session.since_ms + STALLED_STAY_MS
                && session.site.theirs.as_ref().is_some_and(|it| it.is_stalled)
        };
        self.sessions.iter().any(|(conn, session)| {
            session.scope.is_settled()
                && self.presence.silent_since_ms(*conn).is_none()
                && !is_stalled(session)
        })
    }

    /// Decides which hubs this node dials, if it is a leaf.
    pub(super) fn choose_hubs(&mut self, now_ms: u64) {
        let Some(mut uplink) = self.uplink.take() else { return };
        let is_content = self.has_fine_hub(now_ms);
        let has_changed = std::mem::replace(&mut uplink.is_content, is_content) != is_content;
        if has_changed {
            uplink.dialed.clear();
            let lost_ms = now_ms + self.rng.random_range(0..JITTER_MS_MAX);
            uplink.step_ms = Some(if is_content { self.return_ms(now_ms) } else { lost_ms });
        }
        let is_due = uplink.step_ms.take_if(|at_ms| *at_ms <= now_ms).is_some();
        if is_content && is_due {
            let first = self.hubs().into_iter().next().filter(|hub| self.peers.conn(*hub).is_none());
            uplink.dialed = first.filter(|_| uplink.dialed.is_empty()).into_iter().collect();
            uplink.step_ms =
                Some(if uplink.dialed.is_empty() { self.return_ms(now_ms) } else { now_ms + RETURN_MS_MAX });
        } else if !is_content && uplink.step_ms.is_none() {
            let mut hubs = self.hubs();
            hubs.retain(|hub| !uplink.dialed.contains(hub));
            hubs.sort_by_key(|hub| Some(*hub) == uplink.last);
            uplink.dialed.extend(hubs.first().filter(|_| is_due));
            uplink.step_ms = hubs.first().map(|_| now_ms + if is_due { NEXT_HUB_MS } else { LISTING_MS });
        }
        if has_changed || is_due {
            // A connected hub is dialed again when this node loses its address.
            let connected = self.sessions.values().map(|session| session.peer).filter(|_| is_content);
            self.peers.want(now_ms, Some(uplink.dialed.iter().copied().chain(connected).collect()), false);
        }
        self.uplink = Some(uplink);
    }

    /// Closes a new connection if this node is a leaf, and does not want the peer as its hub. Returns whether it was closed.
    pub(super) fn refuse_hub(&mut self, now_ms: u64, conn: ConnId, peer: EndpointId) -> bool {
        let (Some(uplink), Some(roster)) = (&self.uplink, &self.roster) else { return false };
        let reason = if !roster.has_secret(conn) {
            "a leaf connects only to nodes that have the formation secret"
        } else if self.has_fine_hub(now_ms)
            && self.peers.conn(peer).is_none()
            && !uplink.dialed.contains(&peer)
        {
            "the leaf has another hub"
        } else {
            return false;
        };
        if roster.is_peer_leaf(conn) {
            self.peers.leave_out(peer);
        }
        let error =
            if roster.has_secret(conn) { DialError::InUse } else { DialError::Other(reason.to_owned()) };
        self.peers.dial_failed(now_ms, peer, error, &mut self.rng);
        self.close(conn, Disconnect::Unavailable(reason.to_owned()));
        true
    }

    /// Leaves all other hubs, because one has accepted this leaf.
    pub(super) fn hub_found(&mut self, now_ms: u64, conn: ConnId) {
        let Some(hub) = self.sessions.get(&conn).map(|session| session.peer) else { return };
        let step_ms = Some(self.return_ms(now_ms));
        self.uplink = Some(Uplink { last: Some(hub), is_content: true, dialed: BTreeSet::new(), step_ms });
        self.peers.want(now_ms, Some([hub].into()), false);
        while let Some(other) = self.sessions.keys().copied().find(|other| *other != conn) {
            let why = Disconnect::Unavailable("the leaf has another hub".to_owned());
            self.closed(now_ms, other, why.clone());
            self.close(other, why);
        }
        self.presence.remove_others();
    }
}
