//! Machines with secrets and invitations: their handshakes, and what must hold for each frame between them.

use std::collections::BTreeSet;
use std::sync::Arc;

use peat_mesh_core::index::fingerprints::IdHash;
use peat_mesh_core::latest::Row;
use peat_mesh_core::membership::{Greeting, Keyring, MemberList, MemberRecord, MemberRights, NodeKeys};
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::{Effect, Input};
use peat_mesh_core::wire::{Frame, HEADER_BYTES};
use peat_mesh_core::{ConnId, DocId, EndpointId};

use super::World;
use crate::site::Site;

/// One end of a connection at the time of the dial.
#[derive(Debug)]
pub(super) struct HandshakeEnd {
    key: EndpointId,
    rights: MemberRights,
    greeting: Greeting,
    list: Arc<MemberList>,
    /// The key that the dialer has expected.
    dialed: EndpointId,
}

/// What operators do and see.
impl World {
    /// Sets the secret file of a machine, and restarts its node. Either all machines have one, or none.
    pub fn set_secret(&mut self, site: Site, lines: &str) {
        self.crash(site);
        let machine = &mut self.machines[site.0];
        let keyring = Arc::new(Keyring::parse(lines).expect("a test gives valid lines"));
        let keys = NodeKeys::new(&keyring, &machine.name);
        (machine.id, machine.rights) = (keys.endpoint_id(), keys.rights());
        machine.secret = Some((keyring, keys));
        self.restart(site);
    }

    /// Restarts a node with a program that ignores the limits of its own invitation.
    pub fn ignore_rights(&mut self, site: Site) {
        self.machines[site.0].rights = MemberRights::ALL;
        self.reboot(site);
    }

    /// Gives records to a node, as an admin does.
    pub fn add_members(&mut self, site: Site, records: Vec<MemberRecord>) {
        self.feed(site, self.machines[site.0].epoch, Input::Members(records));
    }

    /// Returns the member list of a running node.
    #[must_use]
    pub fn members(&self, site: Site) -> Option<&Arc<MemberList>> {
        self.machines[site.0].process.as_ref()?.engine.members()
    }

    /// Returns what the checks of single steps have found so far.
    #[must_use]
    pub fn violations(&self) -> &[String] {
        &self.ledger.violations
    }
}

/// What discovery and the transport do.
impl World {
    /// Returns the id under which the discovery of a node lists a peer.
    pub(super) fn listed_id(&self, site: Site, peer: Site) -> EndpointId {
        let (secret, peer) = (&self.machines[site.0].secret, &self.machines[peer.0]);
        secret.as_ref().map_or(peer.id, |(keyring, _)| keyring.endpoint_of(&peer.name))
    }

    /// Returns the machine that a dial accepts: the one with the key, or with the name that discovery lists.
    pub(super) fn dial_target(&self, site: Site, key: EndpointId) -> Option<Site> {
        let name = self.machines[site.0].process.as_ref()?.engine.listing(key).map(|(name, _)| name);
        self.machines.iter().position(|machine| machine.id == key || Some(&machine.name) == name).map(Site)
    }

    /// Makes the greetings of a new connection. The lists can change until they arrive.
    pub(super) fn greet(&mut self, conn: ConnId, ends: [Site; 2], dialed: EndpointId) {
        for (conn, site) in [conn, other_end(conn)].into_iter().zip(ends) {
            if let (Some((_, keys)), Some(list)) =
                (&self.machines[site.0].secret, self.members(site).cloned())
            {
                let (key, rights, greeting) = (keys.endpoint_id(), keys.rights(), keys.greeting(&list));
                self.handshakes.insert(conn, HandshakeEnd { key, rights, greeting, list, dialed });
            }
        }
    }

    /// Returns the key for which the dial of a connection has failed.
    pub(super) fn dialed_key(&self, conn: ConnId, peer: Site) -> EndpointId {
        self.handshakes.get(&conn).map_or(self.machines[peer.0].id, |end| end.dialed)
    }

    /// Returns the inputs before [`Input::Connected`]; `None` if one end refuses the other.
    pub(super) fn admission(&self, conn: ConnId) -> Option<Vec<Input>> {
        let Some((own, far)) = self.ends(conn) else { return Some(Vec::new()) };
        own.greeting.clone().admit(own.key, &far.list).ok()?;
        let admission = Box::new(far.greeting.clone().admit(far.key, &own.list).ok()?);
        Some(vec![Input::Admitted { conn, admission }])
    }

    fn ends(&self, conn: ConnId) -> Option<(&HandshakeEnd, &HandshakeEnd)> {
        self.handshakes.get(&conn).zip(self.handshakes.get(&other_end(conn)))
    }
}

/// Checks.
impl World {
    /// Stores the list of a node, and checks that it has only grown.
    pub(super) fn store_members(&mut self, site: Site) {
        let Some(list) = self.members(site).cloned() else { return };
        let stored = self.machines[site.0].disk.members.replace(Arc::clone(&list));
        if stored.is_some_and(|stored| !Arc::ptr_eq(&stored, &list) && !includes(&list, &stored)) {
            self.ledger.violations.push(format!("{} has lost a record", self.name(site)));
        }
    }

    /// Returns the rule of membership that an effect violates.
    pub(super) fn breach(&self, site: Site, effect: &Effect) -> Option<&'static str> {
        let (Effect::Send { conn, .. } | Effect::Merge { conn, .. }) = effect else { return None };
        let ((own, far), list) = (self.ends(*conn)?, self.members(site)?);
        if list.is_revoked(far.key) {
            return Some("exchanges a frame with a key that it knows as revoked");
        }
        let is_allowed = match effect {
            Effect::Send { frame, .. } => match Frame::decode(frame[0], frame.slice(HEADER_BYTES..)).ok()? {
                Frame::MemberHashes(_) | Frame::Members(_) => return None,
                frame => !far.rights.are_limited() || self.may_show(site, &frame, &far.rights),
            },
            Effect::Merge { changes, .. } => changes.documents.iter().all(|(doc, bytes)| {
                far.rights.may_write(doc.collection()) && (reads(&own.rights, doc) || is_outline(bytes))
            }),
            _ => true,
        };
        if !includes(list, &far.list) {
            return Some("uses a connection before it has the list of the peer");
        }
        (!is_allowed).then_some("exceeds the rights of a device")
    }

    /// Returns whether a frame has no id, count or change of a collection outside the rights of its receiver.
    fn may_show(&self, site: Site, frame: &Frame, rights: &MemberRights) -> bool {
        let is_named = |doc: &DocId| reads(rights, doc) || rights.may_write(doc.collection());
        let mut named = BTreeSet::new();
        let mut add = |doc: DocId, _| named.extend(is_named(&doc).then(|| IdHash::of(&doc)));
        self.store(site).for_each_heads(&mut add).expect("a store in memory can be read");
        match frame {
            Frame::Changes(changes) => changes.documents.iter().all(|(doc, _)| reads(rights, doc)),
            Frame::Want(wants) => wants.iter().all(|want| is_named(&want.doc)),
            Frame::Confirm { doc, .. } => is_named(doc),
            Frame::Probe { all, .. } => all.count <= named.len() as u64,
            Frame::Items(ranges) => {
                ranges.iter().flat_map(|range| &range.items).all(|(at, _)| named.contains(at))
            }
            Frame::Gossip { .. } => false,
            _ => true,
        }
    }
}

/// Returns whether these bytes are a deleted row without an author and without the digests of writes.
fn is_outline(bytes: &[u8]) -> bool {
    Row::unpack(bytes)
        .is_some_and(|(row, _)| row.is_deleted() && row.newest.by.is_empty() && row.keys.is_empty())
}

fn other_end(conn: ConnId) -> ConnId {
    ConnId(conn.0 ^ 1)
}

fn reads(rights: &MemberRights, doc: &DocId) -> bool {
    doc.collection().starts_with('_')
        || rights.read().split(',').any(|name| name == "*" || name == doc.collection())
}

/// Returns whether a list has all records of another one that count for it.
fn includes(list: &MemberList, other: &MemberList) -> bool {
    other.records().all(|record| !list.lacks(record) || !list.keyring().trusts(record))
}
