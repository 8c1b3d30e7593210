//! Machines with secrets and invitations: their handshakes, and what must hold for each frame between them.

use std::net::SocketAddr;
use std::sync::Arc;

use peat_mesh_core::membership::{Admission, Keyring, MemberList, MemberRecord, MemberRights};
use peat_mesh_core::sync::LaneReader;
use peat_mesh_core::sync::io::{DialError, Effect, Input};
use peat_mesh_core::wire::{FarFrame, Frame};
use peat_mesh_core::write::{AuthorityKey, are_markers};
use peat_mesh_core::{ConnId, EndpointId};

use super::World;
use super::checks::groups::exceeds_group;
use super::disclosure::{are_returned, is_outline, may_get, tells_of_others};
use crate::membership::SecretFile;
use crate::site::Site;
use crate::verdict::{Promise, Violation};

/// One end of a connection at the time of the dial.
#[derive(Debug)]
pub(super) struct HandshakeEnd {
    key: EndpointId,
    rights: MemberRights,
    /// What this end makes of the greeting of the other one; `None` if either end refuses the other.
    admission: Option<Admission>,
    /// Reads the pieces for this end, if its rights are limited.
    lanes: Option<Box<LaneReader>>,
    /// `None` on the connection of a leaf, which exchanges no list. A large fleet would keep thousands of them in memory.
    list: Option<Arc<MemberList>>,
    /// The key that the dialer has expected, and the address that has answered.
    dialed: (EndpointId, SocketAddr),
}

/// What operators do and see.
impl World {
    /// Sets the secret file of a machine, and restarts its node. Either all machines have one, or none.
    pub fn set_secret(&mut self, site: Site, lines: &str) {
        self.crash(site);
        let machine = &mut self.machines[site.0];
        let keyring = Arc::new(Keyring::parse(lines).expect("a test gives valid lines"));
        self.marker_keys.extend(AuthorityKey::present(&keyring));
        let (hostname, number) =
            machine.file.take().map_or((machine.name.clone(), 0), |old| (old.hostname, old.number + 1));
        machine.file = Some(SecretFile { keyring, hostname, number, ignores_rights: false });
        self.restart(site);
    }

    /// Restarts a node with a program that ignores the limits of its own invitation.
    pub fn ignore_rights(&mut self, site: Site) {
        self.machines[site.0].file.iter_mut().for_each(|file| file.ignores_rights = true);
        self.reboot(site);
    }

    /// Gives records to a node, as an admin does.
    pub fn add_members(&mut self, site: Site, records: Vec<MemberRecord>) {
        self.feed(
            site,
            self.machines[site.0].epoch,
            Input::Members(records.into_iter().map(Into::into).collect()),
        );
    }

    /// Returns the member list of a running node.
    #[must_use]
    pub fn members(&self, site: Site) -> Option<&Arc<MemberList>> {
        self.machines[site.0].process.as_ref()?.engine.members()
    }

    /// Returns what the checks of single steps have found so far.
    #[must_use]
    pub fn violations(&self) -> &[Violation] {
        self.verdict().faults()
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
    pub(super) fn greet(&mut self, conn: ConnId, ends: [Site; 2], dialed: (EndpointId, SocketAddr)) {
        let member = |site: Site| Some((&self.machine(site).secret.as_ref()?.1, self.members(site)?));
        let [Some(dialer), Some(listener)] = ends.map(member) else { return };
        let has_leaf = dialer.0.rights().is_leaf() || listener.0.rights().is_leaf();
        let pairs = [(dialer, listener), (listener, dialer)];
        let admissions = pairs
            .map(|((_, list), (keys, theirs))| keys.greeting(theirs).admit(keys.endpoint_id(), list).ok());
        let are_admitted = admissions.iter().all(Option::is_some);
        let ends =
            [dialer, listener].into_iter().zip(admissions).map(|((keys, list), admission)| HandshakeEnd {
                key: keys.endpoint_id(),
                rights: keys.rights(),
                admission: admission.filter(|_| are_admitted),
                lanes: keys.rights().are_limited().then(Box::<LaneReader>::default),
                list: (!has_leaf).then(|| Arc::clone(list)),
                dialed,
            });
        let ends = Vec::from_iter([conn, other_end(conn)].into_iter().zip(ends));
        self.handshakes.extend(ends);
    }

    /// Returns the key for which the dial of a connection has failed.
    pub(super) fn dialed_key(&self, conn: ConnId, peer: Site) -> EndpointId {
        self.handshakes.get(&conn).map_or(self.machines[peer.0].id, |end| end.dialed.0)
    }

    /// Returns the address at which the dialer of a connection has reached its peer.
    pub(super) fn dialed_address(&self, conn: ConnId) -> Option<SocketAddr> {
        self.handshakes.get(&conn).map(|end| end.dialed.1)
    }

    /// Returns the error for the dialer of a failed handshake. A leaf waits long after a refusal, so it must not take a lost
    /// connection for one. For other nodes, a refusal is the harder case.
    pub(super) fn handshake_error(&self, dialer: Site, conn: ConnId) -> DialError {
        match self.machines[dialer.0].rights.is_leaf() && self.admission(conn).is_some() {
            true => DialError::NoAnswer,
            false => DialError::OtherFormation,
        }
    }

    /// Returns the admission for [`Input::Connected`]; `None` if one end refuses the other. A node without keys ignores it.
    pub(super) fn admission(&self, conn: ConnId) -> Option<Box<Admission>> {
        let Some(end) = self.handshakes.get(&conn) else { return Some(peat_mesh_core::rig::admission()) };
        end.admission.clone().map(Box::new)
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
        let Some(stored) = stored.filter(|stored| !Arc::ptr_eq(stored, &list)) else { return };
        self.changed_ms = self.changed_ms.max(self.now_ms());
        for record in list.group_records_since(&stored) {
            let (name, version) = (&self.machines[site.0].name, record.version());
            let line = || format!("{name} learns {:?} of version {version}", record.fact());
            self.trace.note_lazily(self.agenda.now_ms(), site.0, line);
        }
        if !includes(&list, &stored) || stored.group_records_since(&list).next().is_some() {
            self.ledger
                .verdict
                .report([Promise::Durability.broken(format!("{} has lost a record", self.name(site)))]);
        }
    }

    /// Checks that an effect violates no rule of membership. `sent` is its frame, if it sends one.
    pub(super) fn check_effect(&mut self, site: Site, effect: &Effect, sent: Option<&Frame>) {
        let (Effect::Send { conn, .. } | Effect::Merge { conn, .. }) = effect else { return };
        let completed = sent.and_then(|frame| self.completed_by(*conn, frame));
        let frames = completed.as_deref().unwrap_or(sent.map(std::slice::from_ref).unwrap_or_default());
        if let Some(breach) = self.breach(site, *conn, effect, frames) {
            let text = format!("{} {breach}: {effect:?} {frames:?}", self.name(site));
            self.ledger.verdict.report([Promise::Permissions.broken(text)]);
        }
    }

    /// Returns the frames that a piece for a limited device completes, or `None` for any other frame.
    fn completed_by(&mut self, conn: ConnId, frame: &Frame) -> Option<Vec<Frame>> {
        let Frame::Far(FarFrame::Piece(piece)) = frame else { return None };
        Some(self.handshakes.get_mut(&other_end(conn))?.lanes.as_mut()?.read(piece).unwrap_or_default())
    }

    fn breach(&self, site: Site, conn: ConnId, effect: &Effect, frames: &[Frame]) -> Option<&'static str> {
        let ((own, far), list) = (self.ends(conn)?, self.members(site)?);
        if list.is_revoked(far.key) {
            return Some("exchanges a frame with a key that it knows as revoked");
        }
        if far.rights.is_leaf() && frames.iter().any(|frame| tells_of_others(frame, own.key, far.key)) {
            return Some("tells a leaf of other nodes");
        }
        if frames.iter().any(|frame| exceeds_group(list, (far.key, &far.rights), frame)) {
            return Some("sends a document outside the group of a leaf");
        }
        let is_list = matches!(frames, [Frame::MemberHashes(_) | Frame::Members(_) | Frame::MembersEnd]);
        if !is_list && far.list.as_ref().is_some_and(|theirs| !includes(list, theirs)) {
            return Some("uses a connection before it has the list of the peer");
        }
        let is_allowed = match effect {
            Effect::Merge { changes, .. } => changes.documents.iter().all(|(doc, bytes)| {
                far.rights.may_write_document(doc) && (may_get(&own.rights, doc) || is_outline(bytes))
                    || own.rights.may_write_document(doc)
                        && far.rights.may_read_document(doc)
                        && (are_markers(bytes) || own.rights.are_limited() && are_returned(bytes))
            }),
            _ => !far.rights.are_limited() || frames.iter().all(|frame| self.may_show(frame, &far.rights)),
        };
        (!is_allowed).then_some("exceeds the rights of a device")
    }
}

fn other_end(conn: ConnId) -> ConnId {
    ConnId(conn.0 ^ 1)
}

/// Returns whether a list has all records of another one that count for it.
fn includes(list: &MemberList, other: &MemberList) -> bool {
    other.records().all(|record| !list.lacks(record) || !list.keyring().trusts(record))
}
