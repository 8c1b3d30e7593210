//! What the admin does for the devices when the faults have ended, and what must hold for their groups then.
//!
//! The admin only does what the limits of the design require. No device gets a visit, although some are restarted to shorten their wait.

use std::net::SocketAddr;

use peat_mesh_core::membership::{GroupEdit, GroupRecord, MemberList};
use peat_mesh_core::wire::LeafWarning;
use rand::RngExt;

use super::{FIRST_PORT, GROUPS};
use crate::script::fleet::FleetScenario;
use crate::site::Site;
use crate::verdict::{Promise, Violation};
use crate::world::World;

/// Longer than two waits of a refused leaf between its questions, in milliseconds. It shows itself with one, and is approved for the next.
const ADMITTED_MS_MAX: u64 = 3 * 3_600_000;
/// Time between two looks of the admin, in milliseconds.
const LOOK_MS: u64 = 20_000;

impl FleetScenario {
    pub(super) fn list(&self) -> &MemberList {
        self.fleet.world.members(self.fleet.hubs[0]).expect("the hubs run after the faults")
    }

    /// Ends the step of the secret that is under way, and waits until each device that is not revoked has a hub.
    pub(in crate::script::fleet) fn admit_devices(&mut self) -> Result<(), Violation> {
        let most = self.admin.steps_counts.iter().max().copied().unwrap_or_default();
        for (number, hub) in self.fleet.hubs.clone().into_iter().enumerate() {
            if self.fleet.world.machine(hub).clock_error_ms != 0 {
                self.fleet.world.set_clock_error_ms(hub, 0);
            }
            if self.admin.steps_counts[number] < most {
                self.set_steps(number, most);
            }
        }
        let hubs = self.fleet.hubs.clone();
        World::settle(self, &hubs, |this| this.check_lists())?;
        self.check_revocations()?;
        let is_revoked = |device: &Site| self.list().is_revoked(self.fleet.world.machine(*device).id);
        self.fleet.devices = self.all_devices.iter().copied().filter(|it| !is_revoked(it)).collect();
        let (until_ms, restarts) = (self.fleet.world.now_ms() + ADMITTED_MS_MAX, self.rng.random_bool(0.8));
        loop {
            let mut absent = self.fleet.devices.clone();
            let has_synced =
                |device: &Site| self.fleet.world.has_synced_since(*device, until_ms - ADMITTED_MS_MAX);
            absent.retain(|device| self.fleet.uplink(*device).is_none() && !has_synced(device));
            let world = &self.fleet.world;
            world.verdict().so_far()?;
            match absent.first() {
                None => return Ok(()),
                Some(&device) if world.now_ms() >= until_ms => {
                    return Err(Promise::Membership.broken(format!(
                        "{} is locked out: {:#?}",
                        world.name(device),
                        world.peers(device)
                    )));
                }
                Some(_) => {}
            }
            for device in absent {
                if self.rescue(device) && restarts {
                    self.fleet.world.crash(device);
                    self.fleet.world.restart(device);
                }
            }
            self.fleet.world.run_for(LOOK_MS);
        }
    }

    /// Opens the first port if no address that a device has had a chance to keep still works. Gives it a place if it waits for one, or
    /// if the hubs have neither its secret nor its key. Returns whether that has changed anything.
    fn rescue(&mut self, device: Site) -> bool {
        let (world, hub) = (&self.fleet.world, self.fleet.hubs[0]);
        let (machine, ports) = (world.machine(device), &world.machine(hub).ports);
        let (Some(kept), Some((keyring, _))) = (world.kept(device), &machine.secret) else { return false };
        let of_group = kept.group().into_iter().flat_map(|group| &group.hubs);
        let known =
            of_group.filter_map(|hub| hub.address.parse().ok()).chain(machine.disk.past.reached.clone());
        let mut open = Vec::from_iter(ports.iter().map(SocketAddr::port));
        let has_way = known.map(|at| at.port()).chain([FIRST_PORT]).any(|port| open.contains(&port));
        let list = self.list();
        let has_secret =
            keyring.trusted().iter().any(|own| list.keyring().trusted().iter().any(|it| it.id() == own.id()));
        let mut engines =
            self.fleet.hubs.iter().flat_map(|hub| &world.machine(*hub).process).map(|it| &it.engine);
        let is_pending = engines.any(|engine| engine.pending_devices().iter().any(|it| it.key == machine.id));
        let needs_place = list.group_of(machine.id).is_none() && (is_pending || !has_secret);
        let group = kept.group().map_or(GROUPS[0], |group| group.name.as_str()).to_owned();
        if !has_way {
            open.push(FIRST_PORT);
            self.fleet.set_ports(&open);
        }
        if needs_place {
            let made = self.fleet.set_group(hub, &group, &GroupEdit::default()).expect("a valid group");
            let places = self.fleet.set_places(hub, &[device], &group).expect("the device is not revoked");
            self.admin.edits.extend(made.into_iter().chain(places));
        }
        !has_way || needs_place
    }

    fn check_lists(&self) -> Result<(), Violation> {
        let (world, hashes) = (&self.fleet.world, Some(self.list().hashes()));
        match self.fleet.hubs.iter().find(|it| world.members(**it).map(|it| it.hashes()) != hashes) {
            Some(hub) => Err(Promise::Membership
                .broken(format!("{} has another member list than the first hub", world.name(*hub)))),
            None => Ok(()),
        }
    }

    /// Checks a settled fleet: all have the same records, and each leaf runs with them.
    pub(in crate::script::fleet) fn check_groups(&self) -> Result<(), Violation> {
        self.check_lists()?;
        let (world, list) = (&self.fleet.world, self.list());
        for &device in &self.fleet.devices {
            let (machine, name) = (world.machine(device), world.name(device));
            let kept = world
                .kept(device)
                .ok_or_else(|| Promise::Membership.broken(format!("{name} does not run")))?;
            let is_winner =
                |own: &GroupRecord| list.winner_for(own).is_some_and(|it| it.body() == own.body());
            if kept.place() != list.place(machine.id) || !kept.place_and_group().all(is_winner) {
                return Err(
                    Promise::Membership.broken(format!("{name} has another place or group than the hubs"))
                );
            }
            // With that right, the other checks require the write at the hubs.
            let mut written = Vec::from_iter(&machine.disk.past.written);
            written.retain(|(doc, _)| {
                !machine.rights.may_write_document(doc) && !self.is_handed_in(device, doc)
            });
            world.verdict().judge(written.into_iter().map(|(doc, cause)| {
                Promise::Delivery.broken(format!("a write of {doc:?} is stranded on {name}")).under(*cause)
            }))?;
            if !list.keyring().trusted().iter().all(|keys| kept.token_keys().any(|key| key == keys.token)) {
                return Err(Promise::Membership.broken(format!("{name} refuses the logins of a secret")));
            }
            let Some((_, group)) = list.group_of(machine.id) else { continue };
            if machine.client_rights != group.rights(&machine.name) {
                return Err(Promise::Permissions
                    .broken(format!("{name} has other rights than its group: {:?}", machine.client_rights)));
            }
            // The admin can have left a dead address in the group.
            if let Some(warning) =
                list.renewal_warnings(machine.id).iter().find(|it| **it != LeafWarning::HubsUnreached)
            {
                return Err(Promise::Membership
                    .broken(format!("the hubs list {name} as {warning:?}: {:?}", list.holding(machine.id))));
            }
        }
        Ok(())
    }
}
