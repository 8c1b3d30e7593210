//! After all faults, the admin makes slips while some devices are off: a dead address, swapped secrets, and an edit at restored hubs.
//!
//! This admin sees only what a hub shows, takes each last step as soon as that has no warning, and rescues no device afterwards.

use peat_mesh_core::membership::{Group, GroupEdit, Keyring};
use peat_mesh_core::wire::LeafWarning;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{AdminStep, GROUPS, PORTS};
use crate::script::fleet::FleetScenario;
use crate::script::step::Step;
use crate::verdict::{Promise, Violation};

const GROUP: &str = GROUPS[0];
/// A port that is never open.
const DEAD_PORT: u16 = PORTS[3];
/// Time between two looks of the admin, in milliseconds.
const LOOK_MS: u64 = 20_000;
/// Most looks until warnings have ended, or devices have returned.
const LOOKS_COUNT_MAX: usize = 60;

impl FleetScenario {
    pub(in crate::script::fleet) fn draw_slips(&self, rng: &mut StdRng) -> Vec<Step> {
        let mut slips = [0, 1, 2].map(|slip| Step::Admin(AdminStep::Slip(slip)));
        slips.shuffle(rng);
        slips.into()
    }

    pub(in crate::script::fleet) fn slip(&mut self, slip: u8) -> Result<(), Violation> {
        if !std::mem::replace(&mut self.admin.has_begun_slips, true) {
            self.fleet.set_ports(&PORTS[..3]);
            self.name_port(PORTS[0]);
            let (hub, devices) = (self.fleet.hubs[0], self.fleet.devices.clone());
            self.fleet.set_places(hub, &devices, GROUP).expect("no remaining device is revoked");
            self.expect_return("the faults")?;
        }
        [Self::move_hubs, Self::swap_secrets, Self::edit_at_restored_hubs][usize::from(slip)](self)
    }

    fn move_hubs(&mut self) -> Result<(), Violation> {
        let port = self.open_further_port();
        let typed = self.pick(&[port, DEAD_PORT]);
        self.name_port(typed);
        self.heed("a move of the hubs", |this| {
            let warnings = this.warnings();
            if warnings.contains(&LeafWarning::HubsUnreached) {
                this.name_port(port);
            }
            warnings.is_empty()
        })?;
        self.fleet.set_ports(&[port]);
        self.expect_return("a move of the hubs")
    }

    fn swap_secrets(&mut self) -> Result<(), Violation> {
        let (ending, text) = (self.list().keyring().newest().id(), self.list().keyring().to_text());
        let old = text.lines().next().expect("a hub has a secret");
        let [mut new, third] = [200, 201].map(|byte| Keyring::of_secret(&[byte; 32]).to_text().to_string());
        if self.rng.random_bool(0.7) {
            for file in [&format!("{old}\nprevious:{new}"), old] {
                self.give_hubs(file);
                self.pass_time();
            }
        }
        self.give_hubs(&format!("{new}\nprevious:{old}"));
        self.heed("a change of the secret", |this| {
            let is_safe = this.fleet.devices.iter().all(|device| {
                let (key, is_connected) =
                    (this.fleet.world.machine(*device).id, this.fleet.uplink(*device).is_some());
                this.list().return_obstacle(key, ending, is_connected, false).is_none()
            });
            if !is_safe && new != third {
                new.clone_from(&third);
                this.give_hubs(&format!("{new}\nprevious:{old}"));
            }
            is_safe
        })?;
        self.give_hubs(&new);
        self.expect_return("a change of the secret")
    }

    fn edit_at_restored_hubs(&mut self) -> Result<(), Violation> {
        let hubs = self.fleet.hubs.clone();
        self.edit_group(&GroupEdit { read: Some("d,wages".to_owned()), ..GroupEdit::default() });
        self.pass_time();
        hubs.iter().for_each(|hub| self.fleet.world.backup(*hub));
        self.edit_group(&GroupEdit { read: Some("d".to_owned()), ..GroupEdit::default() });
        self.expect_return("an edit of rights")?;
        let before = self.list().group(GROUP).cloned().expect("the group exists");
        hubs.iter().for_each(|hub| self.fleet.world.restore_backup(*hub));
        hubs.iter().for_each(|hub| self.fleet.world.restart(*hub));
        let port = self.open_further_port();
        self.name_port(port);
        self.expect_return("a restore")?;
        match self.list().group(GROUP) {
            Some(after) if after.hubs != self.fleet.addresses(port) => {
                Err(Promise::Durability.broken(format!("an edit of addresses is lost: {after:?}")))
            }
            Some(after) if *after == (Group { hubs: after.hubs.clone(), ..before }) => Ok(()),
            after => {
                Err(Promise::Permissions
                    .broken(format!("an edit of addresses has changed a right: {after:?}")))
            }
        }
    }

    fn edit_group(&mut self, edit: &GroupEdit) {
        self.fleet.set_group(self.fleet.hubs[0], GROUP, edit).expect("a valid edit");
    }

    fn name_port(&mut self, port: u16) {
        self.edit_group(&GroupEdit { hubs: Some(self.fleet.addresses(port)), ..GroupEdit::default() });
    }

    /// Opens a port that no device knows, and returns it.
    fn open_further_port(&mut self) -> u16 {
        let mut open =
            Vec::from_iter(self.fleet.world.machine(self.fleet.hubs[0]).ports.iter().map(|it| it.port()));
        let port = open.iter().copied().fold(DEAD_PORT, u16::max) + 1;
        open.push(port);
        self.fleet.set_ports(&open);
        port
    }

    fn give_hubs(&mut self, file: &str) {
        self.fleet.hubs.iter().for_each(|hub| self.fleet.world.set_secret(*hub, file));
    }

    fn warnings(&self) -> Vec<LeafWarning> {
        let keys = self.fleet.devices.iter().map(|device| self.fleet.world.machine(*device).id);
        keys.flat_map(|key| self.list().renewal_warnings(key)).collect()
    }

    /// Lets time pass while some devices are off.
    fn pass_time(&mut self) {
        for device in self.fleet.devices.clone() {
            match self.rng.random_bool(0.4) {
                true => self.fleet.world.crash(device),
                false => self.fleet.world.restart(device),
            }
        }
        self.fleet.world.run_for(LOOK_MS);
    }

    /// Waits until a look of the admin finds no warning.
    fn heed(&mut self, what: &str, mut is_safe: impl FnMut(&mut Self) -> bool) -> Result<(), Violation> {
        for _ in 0..LOOKS_COUNT_MAX {
            self.pass_time();
            if is_safe(self) {
                return Ok(());
            }
        }
        Err(Promise::Membership
            .broken(format!("the warnings after {what} do not end: {:?}", self.warnings())))
    }

    /// Switches all devices on, and waits until each has a hub, and no warning.
    fn expect_return(&mut self, what: &str) -> Result<(), Violation> {
        for device in &self.fleet.devices {
            self.fleet.world.crash(*device);
            self.fleet.world.restart(*device);
        }
        for _ in 0..LOOKS_COUNT_MAX {
            self.fleet.world.run_for(LOOK_MS);
            self.fleet.world.verdict().so_far()?;
            if self.fleet.devices.iter().all(|it| self.fleet.uplink(*it).is_some())
                && self.warnings().is_empty()
            {
                return Ok(());
            }
        }
        Err(Promise::Membership.broken(
            match self.fleet.devices.iter().find(|it| self.fleet.uplink(**it).is_none()) {
                Some(device) => format!(
                    "{} does not return after {what}, and no warning has said so",
                    self.fleet.world.name(*device)
                ),
                None => format!("the warnings after {what} do not end: {:?}", self.warnings()),
            },
        ))
    }
}
