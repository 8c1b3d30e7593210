//! The member list of this node, and its exchange with peers.
//!
//! The handshake has compared the hashes of both lists. If they differ, the connection waits here, and has no session yet. Each end
//! sends the hashes of the parts of its list, and answers with the records of the parts that differ. Later, each new record goes
//! to all peers at once. So equal lists cost no frame.
//!
//! A leaf exchanges no list. Its peers have the secret, so no revocation concerns them.

mod names;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::peers::Peers;
use crate::id::{ConnId, Distance, DocId, EndpointId, NodeName};
use crate::limits;
use crate::membership::{Admission, ListHash, ListRecord, MemberKind, MemberList, MemberRights, SecretId};
use crate::presence::PathStats;
use crate::scope::Scope;
use crate::sync::session::Session;
use crate::sync::session::role::SessionRole;
use crate::sync::view::PeerView;
use crate::wire::{Frame, Hello};

/// Longest wait for the next frame with the list of a peer, in milliseconds.
pub(crate) const LIST_MS_MAX: u64 = 60_000;
/// Most connections of one peer that wait for its list. A further one replaces the oldest.
const WAITING_PER_PEER_COUNT_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct Roster {
    pub(crate) list: Arc<MemberList>,
    /// The rights of this node.
    pub(crate) rights: MemberRights,
    /// The result of the handshake of each open connection.
    pub(crate) admitted: BTreeMap<ConnId, Admission>,
    pub(crate) waiting: BTreeMap<ConnId, ListExchange>,
    pub(crate) names: names::ListedNames,
}

/// A connection that has just passed the handshake.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) conn: ConnId,
    pub(crate) peer: EndpointId,
    pub(crate) hello: Hello,
    pub(crate) dialed: bool,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) distance: Distance,
}

/// A connection that waits for the list of its peer.
#[derive(Debug)]
pub(crate) struct ListExchange {
    pub(crate) arrival: Arrival,
    /// Whether the peer's hashes have come, and this node has sent its records.
    pub(crate) is_answered: bool,
    pub(crate) until_ms: u64,
    /// The last measurement of the path, for the session.
    pub(crate) measure: Option<PathStats>,
}

impl Roster {
    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.waiting.values().map(|exchange| exchange.until_ms).min()
    }

    pub(crate) fn closed(&mut self, conn: ConnId) {
        self.admitted.remove(&conn);
    }

    /// Returns the rights of the end of a connection that is a leaf.
    pub(crate) fn leaf_rights(&self, conn: ConnId) -> Option<&MemberRights> {
        let theirs = self.admitted.get(&conn).map(|admission| admission.record.rights());
        [&self.rights].into_iter().chain(theirs).find(|rights| rights.is_leaf())
    }

    pub(crate) fn role(&self, conn: ConnId) -> SessionRole {
        match self.leaf_rights(conn) {
            _ if self.rights.is_leaf() => SessionRole::ToHub,
            Some(_) => SessionRole::ToLeaf,
            None => SessionRole::Peers,
        }
    }

    /// Returns whether this node has the formation secret.
    pub(crate) fn has_own_secret(&self) -> bool {
        self.list.keyring().secrets().next().is_some()
    }

    /// Returns whether this node has limited rights.
    pub(crate) fn has_own_limits(&self) -> bool {
        self.rights.are_limited()
    }

    /// Returns whether the peer of a connection is a leaf.
    pub(crate) fn is_peer_leaf(&self, conn: ConnId) -> bool {
        self.admitted.get(&conn).is_some_and(|admission| admission.record.rights().is_leaf())
    }

    /// Returns whether the peer of a connection has limited rights.
    pub(crate) fn is_limited(&self, conn: ConnId) -> bool {
        self.admitted.get(&conn).is_some_and(|admission| admission.record.rights().are_limited())
    }

    /// Returns whether the peer of a connection has the formation secret.
    pub(crate) fn has_secret(&self, conn: ConnId) -> bool {
        self.admitted.get(&conn).is_some_and(|admission| admission.record.kind() == MemberKind::Secret)
    }

    /// Returns whether the peer may write to a keyspace, but not read it.
    pub(crate) fn is_peer_blind(&self, conn: ConnId, keyspace: &str) -> bool {
        self.admitted.get(&conn).is_some_and(|admission| admission.record.rights().is_blind(keyspace))
    }

    /// Returns whether the peer may write a document, but not read it.
    pub(crate) fn is_peer_blind_for(&self, conn: ConnId, doc: &DocId) -> bool {
        self.admitted.get(&conn).is_some_and(|admission| admission.record.rights().is_blind_for(doc))
    }

    /// Returns whether this node may write a document, but not read it, and the peer may do both.
    pub(crate) fn is_blind(&self, conn: ConnId, doc: &DocId) -> bool {
        let theirs = self.admitted.get(&conn).map(|admission| admission.record.rights());
        self.rights.is_blind_for(doc)
            && theirs.is_none_or(|theirs| theirs.may_read_document(doc) && theirs.may_write_document(doc))
    }

    /// Limits the scope of a session to the rights of both ends. `None` means no limits.
    pub(crate) fn narrow(&self, conn: ConnId, scope: Option<Scope>) -> Option<Scope> {
        let (mine, Some(admission)) = (&self.rights, self.admitted.get(&conn)) else { return scope };
        let theirs = &admission.allowed;
        if !mine.are_limited() && !theirs.are_limited() {
            return scope;
        }
        let Scope { send, receive } = scope.unwrap_or(Scope::ALL);
        Some(Scope {
            send: send.and(&mine.write).and(&theirs.read),
            receive: receive.and(&mine.read).and(&theirs.write),
        })
    }

    /// Returns the secrets that both ends of a connection trust.
    fn secrets(&self, conn: ConnId) -> Vec<SecretId> {
        self.admitted
            .get(&conn)
            .iter()
            .flat_map(|admission| &admission.lists)
            .map(|(secret, _)| *secret)
            .collect()
    }

    /// Returns the records for a peer whose list has these parts.
    pub(crate) fn missing(&self, conn: ConnId, theirs: &[(u8, ListHash)]) -> Vec<Frame> {
        let parts = self.list.parts(&self.secrets(conn)).into_iter();
        pack(parts.filter(|(part, _)| !theirs.contains(part)).flat_map(|(_, records)| records))
    }

    /// Lets a connection wait for the list of its peer. Returns the first frame, and the connection that this one replaces.
    pub(crate) fn begin_exchange(&mut self, now_ms: u64, arrival: Arrival) -> (Frame, Option<ConnId>) {
        let Arrival { conn, peer, .. } = arrival;
        let parts = self.list.parts(&self.secrets(conn));
        let parts = parts.into_iter().map(|(part, _)| part).collect();
        let exchange =
            ListExchange { arrival, is_answered: false, until_ms: now_ms + LIST_MS_MAX, measure: None };
        self.waiting.insert(conn, exchange);
        let mut same = self.waiting.iter().rev().filter(|(_, exchange)| exchange.arrival.peer == peer);
        (Frame::MemberHashes(parts), same.nth(WAITING_PER_PEER_COUNT_MAX).map(|(oldest, _)| *oldest))
    }

    /// Returns the frames with new records for these connections and the waiting ones, apart from the sender of the records.
    pub(crate) fn announce<'a>(
        &'a self,
        new: &[ListRecord],
        conns: impl Iterator<Item = &'a ConnId>,
        from: Option<ConnId>,
    ) -> Vec<(ConnId, Vec<Frame>)> {
        let frames = |conn: &ConnId| {
            let secrets = self.secrets(*conn);
            (
                *conn,
                pack(new.iter().filter(|record| secrets.contains(&record.signer())).map(ListRecord::bytes)),
            )
        };
        let conns = conns.chain(self.waiting.keys());
        let conns = conns.filter(|conn| Some(**conn) != from && self.role(**conn) == SessionRole::Peers);
        conns.map(frames).collect()
    }

    /// Returns the name of a peer and its id in discovery, if the name is dialed under this key.
    pub(crate) fn listing<'a>(
        &self,
        peers: &'a Peers,
        peer: EndpointId,
    ) -> Option<(&'a NodeName, EndpointId)> {
        let name = peers.name(peer)?;
        let (listed, key) = self.names.of(name)?;
        (key == peer).then_some((name, listed))
    }

    /// Adds the ids in discovery, and removes revoked names. These are still dialed, because a replacement can have the address.
    pub(crate) fn describe(
        &self,
        peers: &Peers,
        sessions: &BTreeMap<ConnId, Session>,
        views: &mut Vec<PeerView>,
    ) {
        let connected: BTreeSet<&NodeName> = sessions.values().map(|session| &session.hello.name).collect();
        views.retain_mut(|view| {
            let Some((name, listed)) = self.listing(peers, view.peer) else {
                // A node that is back with another key is not missing.
                return view.conn.is_some()
                    || view.name.as_ref().is_none_or(|name| !connected.contains(name));
            };
            view.listed_as = listed;
            view.conn.is_some() || !self.list.is_name_revoked(name)
        });
    }
}

fn pack<'a>(records: impl Iterator<Item = &'a Bytes>) -> Vec<Frame> {
    let records: Vec<Bytes> = records.cloned().collect();
    records.chunks(limits::MEMBERS_PER_FRAME_MAX).map(|records| Frame::Members(records.to_vec())).collect()
}
