//! A world with hubs that have the secret, and invited devices behind NAT.

mod groups;

use std::collections::BTreeMap;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::{FirstPeer, Keyring, MemberRecord, MemberRights};
use peat_mesh_core::sync::PeerView;

use crate::site::Site;
use crate::verdict::{Promise, Violation};
use crate::world::World;

/// Hubs in one place, and devices that each have a place of their own. The collection `p` keeps no history.
#[derive(Debug)]
pub struct FleetWorld {
    /// All machines.
    pub world: World,
    /// The nodes with the secret, named `hub-0` and so on.
    pub hubs: Vec<Site>,
    /// The invited nodes.
    pub devices: Vec<Site>,
    /// The secret that signs invitations.
    secret: Keyring,
    first_peers: Vec<FirstPeer>,
}

impl AsMut<World> for FleetWorld {
    fn as_mut(&mut self) -> &mut World {
        &mut self.world
    }
}

impl FleetWorld {
    /// Adds linked hubs to an empty world.
    #[must_use]
    pub fn new(mut world: World, hubs_count: usize) -> Self {
        let secret = groups::secret(0);
        let hubs: Vec<Site> = (0..hubs_count).map(|number| world.node(&format!("hub-{number}"))).collect();
        hubs.iter().for_each(|hub| world.set_secret(*hub, &secret.to_text()));
        world.keep_latest(hubs[0], "p");
        world.link_all(&hubs);
        Self { world, hubs, devices: Vec::new(), secret, first_peers: Vec::new() }
    }

    /// Adds devices that reach all hubs. The first hub has made their invitations.
    pub fn add(&mut self, devices: impl IntoIterator<Item = (String, MemberRights)>) -> Vec<Site> {
        let (first, mut records) = (self.devices.len(), Vec::new());
        for (name, rights) in devices {
            let site = self.world.node(&name);
            self.devices.push(site);
            self.world.set_place(&[site], self.devices.len());
            records.push(self.invite(site, rights, 0));
            self.world.dial_out(site, &self.hubs);
        }
        self.world.add_members(self.hubs[0], records);
        self.devices[first..].to_vec()
    }

    /// Restarts a device with another invitation, which no hub knows yet. Equal numbers give it equal keys.
    pub fn invite(&mut self, device: Site, rights: MemberRights, key_number: usize) -> MemberRecord {
        let name = NodeName::new(self.world.name(device)).expect("a valid name");
        let key = blake3::hash(format!("{name} {key_number}").as_bytes());
        let invitation = self.secret.invite(key.as_bytes(), &name, rights, self.first_peers.clone());
        let invitation = invitation.expect("the keyring has the secret");
        self.world.set_secret(device, &invitation.to_text());
        invitation.record().clone()
    }

    /// Revokes the key of a device at the first hub.
    pub fn revoke(&mut self, device: Site) {
        let machine = self.world.machine(device);
        let records = self.secret.revoke(&machine.name, machine.id).expect("the keyring has the secret");
        self.world.add_members(self.hubs[0], records);
    }

    /// Returns the hub with which a device has agreed on a scope, and how the device sees it.
    #[must_use]
    pub fn uplink(&self, device: Site) -> Option<(Site, PeerView)> {
        let is_settled = |view: &PeerView| view.scope.as_ref().is_some_and(|it| !it.contains("waiting"));
        let view = self.world.peers(device).into_iter().find(is_settled)?;
        Some((*self.hubs.iter().find(|hub| self.world.machine(**hub).id == view.peer)?, view))
    }

    /// Checks that each leaf has exactly one hub, and knows nothing of other devices. `must_be_in_sync` selects the leaves that both
    /// ends must report as in sync.
    ///
    /// # Errors
    /// Returns the first violation, also of earlier steps.
    pub fn check_leaves(&self, must_be_in_sync: impl Fn(Site) -> bool) -> Result<(), Violation> {
        let world = &self.world;
        world.verdict().so_far()?;
        let mut at_hubs: BTreeMap<_, Vec<PeerView>> = BTreeMap::new();
        for view in self.hubs.iter().flat_map(|hub| world.leaves(*hub)) {
            at_hubs.entry(view.peer).or_default().push(view);
        }
        let is_hub = |key| self.hubs.iter().any(|hub| world.machine(*hub).id == key);
        for leaf in self.devices.iter().copied().filter(|site| world.machine(*site).rights.is_leaf()) {
            let (name, key, peers) = (world.name(leaf), world.machine(leaf).id, world.peers(leaf));
            let records = world.members(leaf).into_iter().flat_map(|list| list.records());
            if records.into_iter().any(|record| record.name().as_str() != name)
                || world.topology(leaf).nodes.iter().any(|node| node.node != key && !is_hub(node.node))
                || peers.len() > self.hubs.len()
            {
                return Err(Promise::Permissions.broken(format!("{name} knows of other devices")));
            }
            let connected: Vec<&PeerView> = peers.iter().filter(|view| view.conn.is_some()).collect();
            let ([own], Some([theirs])) = (&connected[..], at_hubs.get(&key).map(Vec::as_slice)) else {
                return Err(
                    Promise::Convergence.broken(format!("{name} does not have exactly one hub: {peers:#?}"))
                );
            };
            if must_be_in_sync(leaf) && !(own.in_sync && theirs.in_sync) {
                return Err(
                    Promise::Convergence.broken(format!("{name} is not in sync: {own:#?} {theirs:#?}"))
                );
            }
            let count = own.ahead_documents.as_ref().map(|documents| documents.len() as u64);
            if must_be_in_sync(leaf) && theirs.ahead.map(|ahead| ahead.count) != count {
                return Err(Promise::Convergence
                    .broken(format!("{name} is ahead by {count:?}, but its hub says {:?}", theirs.ahead)));
            }
        }
        Ok(())
    }
}
