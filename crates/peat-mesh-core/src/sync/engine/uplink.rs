//! Refuses and leaves hubs for the [`Uplink`] of a leaf.

use super::Engine;
use super::sleep::HANG_UP_REASON;
use crate::id::{ConnId, EndpointId};
use crate::sync::io::{DialError, Disconnect};
use crate::sync::topology::invitation_refresh::InvitationRefresh;
use crate::sync::topology::uplink::Uplink;

impl Engine {
    /// Closes a new connection if this node is a leaf, and does not want the peer as its hub. Returns whether it was closed.
    pub(super) fn refuse_hub(&mut self, now_ms: u64, conn: ConnId, peer: EndpointId) -> bool {
        let (Some(uplink), Some(roster)) = (&self.uplink, &self.roster) else { return false };
        let reason = if !roster.has_secret(conn) {
            "a leaf connects only to nodes that have the formation secret"
        } else if self.sleep.is_asleep() {
            // This is no failure, and the hub is not dialed again.
            self.close(conn, Disconnect::Unavailable(HANG_UP_REASON.to_owned()));
            return true;
        } else if self.peers.conn(peer).is_none()
            && !uplink.wants(now_ms, peer, &self.sessions, &self.presence)
        {
            "the leaf has another hub"
        } else {
            return false;
        };
        if roster.is_peer_leaf(conn) {
            self.peers.leave_out(peer);
        }
        let error =
            if roster.has_secret(conn) { DialError::InUse } else { DialError::Unsuitable(reason.to_owned()) };
        self.peers.dial_failed(now_ms, peer, error, &mut self.rng);
        self.close(conn, Disconnect::Unavailable(reason.to_owned()));
        true
    }

    /// Leaves all other hubs, because one has accepted this leaf.
    pub(super) fn hub_found(&mut self, now_ms: u64, conn: ConnId) {
        let Some(hub) = self.sessions.get(&conn).map(|session| session.peer) else { return };
        self.uplink = Some(Uplink::accepted(now_ms, hub, &mut self.rng));
        self.groups.refresh.iter_mut().for_each(InvitationRefresh::accepted);
        self.peers.want(now_ms, Some([hub].into()), false);
        while let Some(other) = self.sessions.keys().copied().find(|other| *other != conn) {
            let why = Disconnect::Unavailable("the leaf has another hub".to_owned());
            self.closed(now_ms, other, why.clone());
            self.close(other, why);
        }
        self.presence.remove_others();
    }
}
