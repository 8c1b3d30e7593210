//! What the admin of a fleet does: groups, enrollment, and planned changes of the secret.

use std::sync::Arc;

use peat_mesh_core::membership::{
    EnrollmentLine, FirstPeer, GroupEdit, GroupError, GroupRecord, HubAddress, Keyring, ListRecord,
    MemberList,
};
use peat_mesh_core::sync::io::Input;

use super::FleetWorld;
use crate::site::Site;

/// Returns the secret after this many changes.
pub(super) fn secret(changes_count: usize) -> Keyring {
    Keyring::of_secret(&[1 + changes_count as u8; 32])
}

fn both_secrets(changes_count: usize) -> String {
    format!("{}\nprevious:{}", *secret(changes_count + 1).to_text(), *secret(changes_count).to_text())
}

/// Returns the line that `secret retire` prints.
fn retired_line(changes_count: usize) -> String {
    let mut list =
        MemberList::new(&Arc::new(Keyring::parse(&both_secrets(changes_count)).expect("valid lines")));
    let group = list.set_group("any", &GroupEdit::default(), 0).expect("a new group").remove(0);
    list.add_any(&group.into());
    list.endorse_all();
    list.successions().next().expect("a hub with a group signs the succession").to_string()
}

/// Each of these panics if its hub is down.
impl FleetWorld {
    fn list(&self, hub: Site) -> &MemberList {
        self.world.members(hub).expect("the hub runs")
    }

    /// Returns the time of a machine's own clock, so that a wrong one reaches the versions of edits.
    fn wall_ms(&self, hub: Site) -> u64 {
        self.world.true_ms().saturating_add_signed(self.world.machine(hub).clock_error_ms)
    }

    fn add_records(&mut self, hub: Site, records: &[GroupRecord]) {
        records
            .iter()
            .for_each(|it| self.world.note(hub, &format!("signs {} {:?}", it.version(), it.fact())));
        let input = Input::Members(records.iter().cloned().map(ListRecord::Group).collect());
        self.world.feed(hub, self.world.machine(hub).epoch, input);
    }

    /// Returns the addresses of all hubs at one port.
    #[must_use]
    pub fn addresses(&self, port: u16) -> Vec<HubAddress> {
        self.hubs.iter().map(|hub| self.world.hub_address(*hub, port)).collect()
    }

    /// Lets devices reach all hubs at these ports.
    pub fn set_ports(&mut self, ports: &[u16]) {
        self.hubs.iter().for_each(|hub| self.world.set_ports(*hub, ports));
    }

    /// Opens a port of all hubs, and puts it into later invitations. Their devices discover no other address.
    pub fn invite_to_port(&mut self, port: u16) {
        self.set_ports(&[port]);
        let first = |HubAddress { name, address }| FirstPeer { name, address, keys: Vec::new() };
        self.first_peers = self.addresses(port).into_iter().map(first).collect();
    }

    /// Edits a group at a hub. Returns `None` if that changes nothing.
    ///
    /// # Errors
    /// When the edit is not valid.
    pub fn set_group(
        &mut self,
        hub: Site,
        name: &str,
        edit: &GroupEdit,
    ) -> Result<Option<GroupRecord>, GroupError> {
        let records = self.list(hub).set_group(name, edit, self.wall_ms(hub))?;
        self.add_records(hub, &records);
        Ok(records.into_iter().find(|record| !record.is_note()))
    }

    /// Puts devices into a group, by their keys. This approves those that wait at the hub.
    ///
    /// # Errors
    /// When the hub does not know the group, or has revoked a device.
    pub fn set_places(
        &mut self,
        hub: Site,
        devices: &[Site],
        group: &str,
    ) -> Result<Vec<GroupRecord>, GroupError> {
        let place = |device: &Site| {
            let machine = self.world.machine(*device);
            let line = machine.file.as_ref().and_then(|file| file.keyring.enrollment());
            let enrollment = line.map(|line| line.enrollment().key);
            self.list(hub).set_place((&machine.name, machine.id), group, enrollment, self.wall_ms(hub))
        };
        let records = devices.iter().map(place).collect::<Result<Vec<_>, _>>()?;
        self.add_records(hub, &records);
        Ok(records)
    }

    /// Makes an enrollment line at a hub. `terms`: the most devices, and whether they need approval.
    ///
    /// # Errors
    /// When the hub does not know the group.
    pub fn enroll(
        &mut self,
        hub: Site,
        group: &str,
        terms: (u32, bool),
    ) -> Result<EnrollmentLine, GroupError> {
        let key = blake3::hash(format!("{group} {terms:?} {}", self.world.now_ms()).as_bytes());
        let line = self.list(hub).enroll(key.as_bytes(), group, terms, self.wall_ms(hub))?;
        self.add_records(hub, &self.list(hub).records_of_line(&line)?);
        Ok(line)
    }

    /// Adds a device that starts from a disk image.
    pub fn add_enrolling(&mut self, hostname: &str, line: &EnrollmentLine) -> Site {
        let site = self.world.node(hostname);
        self.devices.push(site);
        self.world.set_place(&[site], self.devices.len());
        self.world.set_secret(site, &line.to_text());
        self.world.dial_out(site, &self.hubs);
        site
    }

    /// Restarts a hub with the secret file after this many steps. Each odd step adds a secret, and each even one retires the older
    /// secret. `more` are further lines.
    pub fn set_secret_steps(&mut self, hub: Site, steps_count: usize, more: &[String]) {
        let changes_count = steps_count / 2;
        self.secret = secret(changes_count);
        let first = match steps_count % 2 {
            0 => self.secret.to_text().to_string(),
            _ => both_secrets(changes_count),
        };
        let lines = [first].into_iter().chain((0..changes_count).map(retired_line)).chain(more.to_vec());
        self.world.note(hub, &format!("has made {steps_count} steps of the secret"));
        self.world.set_secret(hub, &Vec::from_iter(lines).join("\n"));
    }
}
