//! An admin manages the fleet during its faults: groups, moves, refusals, addresses, enrollment, revocations and changes of the secret.
//!
//! 1. When hubs and leaf have met, each write that the leaf has acknowledged is at the hubs, unless its key is revoked or its collection
//!    refused.
//! 2. The leaf then has the greatest place and group that anyone has. Its versions never fall.
//! 3. An edit wins against all that its hub has seen. With right clocks, the last edit of rights wins.
//! 4. A hub that knows the place of a leaf sends no document outside its group, whichever invitation it shows.
//! 5. No edit keeps a leaf from an address that once worked, and a corrected edit undoes a wrong one.
//! 6. A revocation outlasts each change of the secret.
//! 7. Without approval, no key gets a name that it did not derive, and a retired secret admits no key without a place.
//! 8. No hub enrolls a device unapproved once it knows as many places as its line allows.
//! 9. An admin who heeds each warning strands no leaf.
//! 10. No edit of addresses changes a right.
//!
//! The world checks 4, 7, 8 and the falling versions as they happen. `verdict` has the checks after the faults, and `slips` has 9 and 10.

mod slips;
mod verdict;

use std::time::Duration;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::{
    EnrollmentLine, GroupEdit, GroupRecord, KeptMembership, Keyring, ListRecord, MemberKind, derived_name,
};
use rand::RngExt;

use super::FleetScenario;
use crate::site::Site;

const GROUPS: [&str; 2] = ["vans", "trucks"];
/// The port in the secret files. The admin opens it again for a leaf that cannot know another one.
pub(super) const FIRST_PORT: u16 = 1;
/// The ports in groups. The last one is a typo, and never open.
const PORTS: [u16; 4] = [FIRST_PORT, 2, 3, 9];
const OPEN_PORTS: [&[u16]; 5] = [&[1, 2, 3], &[1, 2], &[2, 3], &[2], &[3]];
const OWN: [&str; 5] = ["", "p", "d", "p,d", "p,d"];
const SHARED: [&str; 10] = ["", "", "", "", "p", "d", "p/depot", "d/depot", "p/depot,d", "p,d/depot"];
const REFUSED: [&str; 5] = ["p", "d", "p/depot", "d/depot", "*"];
/// The errors of clocks, in milliseconds.
const CLOCK_ERRORS_MS: [i64; 4] = [-3_600_000, -60_000, 0, 3_600_000];

/// What the admin has done so far.
#[derive(Debug, Default)]
pub(super) struct AdminPast {
    /// All devices. While the fleet settles, its own list lacks the revoked ones.
    devices: Vec<Site>,
    lines: Vec<EnrollmentLine>,
    edits: Vec<GroupRecord>,
    has_had_wrong_clock: bool,
    /// The steps of the secret that each hub has made.
    steps_counts: Vec<usize>,
    /// Whether a line depends on the newest secret, so that the hubs cannot go back.
    is_secret_used: bool,
    /// The lines `revoked:` in the secret files of the hubs.
    revoked_lines: Vec<String>,
}

impl FleetScenario {
    /// Makes the groups, adopts most devices, and adds one from a disk image.
    pub(super) fn begin_groups(&mut self) {
        let hub = self.fleet.hubs[0];
        self.admin.steps_counts = vec![0; self.fleet.hubs.len()];
        for group in GROUPS {
            let [own, read, write] = [&OWN[..], &SHARED, &SHARED].map(|it| Some(self.pick(it).to_owned()));
            let edit = GroupEdit {
                own,
                read,
                write,
                hubs: Some(self.fleet.addresses(FIRST_PORT)),
                ..GroupEdit::default()
            };
            self.fleet.set_group(hub, group, &edit).expect("a valid group");
        }
        for device in self.fleet.devices.clone() {
            if self.rng.random_bool(0.7) {
                let group = self.pick(&GROUPS);
                self.fleet.set_places(hub, &[device], group).expect("a leaf fits into a group");
            }
        }
        for needs_approval in [false, true] {
            let terms = (self.rng.random_range(1..=2), needs_approval);
            self.admin.lines.push(self.fleet.enroll(hub, GROUPS[0], terms).expect("the group exists"));
        }
        let line = self.pick(&self.admin.lines.clone());
        self.fleet.add_enrolling("van-1", &line);
        self.admin.devices = self.fleet.devices.clone();
    }

    /// Lets the revoked devices take part again.
    pub(super) fn recall_devices(&mut self) {
        self.fleet.devices.clone_from(&self.admin.devices);
    }

    /// Makes one step of the admin.
    pub(super) fn manage(&mut self) -> Result<(), String> {
        let (hub, device) = (self.pick(&self.fleet.hubs.clone()), self.pick(&self.fleet.devices.clone()));
        let (group, kind) = (self.pick(&GROUPS), self.rng.random_range(0..40));
        let can_sign = self.fleet.world.is_up(hub) && self.fleet.world.machine(hub).knows_groups();
        let mut edit = GroupEdit { removes_data: matches!(kind, 7 | 9 | 11 | 12), ..GroupEdit::default() };
        match kind {
            0..3 => self.change_secret(),
            3 | 4 => {
                let ports = self.pick(&OPEN_PORTS);
                self.fleet.set_ports(ports);
            }
            5 => {
                let error_ms = self.pick(&CLOCK_ERRORS_MS);
                self.fleet.world.set_clock_error_ms(hub, error_ms);
                self.admin.has_had_wrong_clock |= error_ms != 0;
            }
            _ if !can_sign => {}
            6 | 7 => edit.own = Some(self.pick(&OWN).to_owned()),
            8 | 9 => edit.read = Some(self.draw_shared()),
            10 | 11 => edit.write = Some(self.draw_shared()),
            12 => edit.refuse = Some(self.pick(&REFUSED).to_owned()),
            13..16 => {
                let port = self.pick(&PORTS);
                edit.hubs = Some(self.fleet.addresses(port));
            }
            16..19 => {
                // A hub refuses this if it has lost the group, or has revoked the device.
                for record in self.fleet.set_places(hub, &[device], group).unwrap_or_default() {
                    self.check_edit(hub, record, true)?;
                }
            }
            19 => self.make_line(hub, group),
            20..23 => self.visit(hub),
            23 => self.revoke(hub, device),
            _ => {}
        }
        if let Some(interval_ms) = self.draw_interval_ms().filter(|_| (6..16).contains(&kind)) {
            edit.sync_interval = Some(Some(Duration::from_millis(interval_ms)).filter(|it| !it.is_zero()));
        }
        if can_sign
            && (6..16).contains(&kind)
            && let Ok(Some(record)) = self.fleet.set_group(hub, group, &edit)
        {
            self.check_edit(hub, record, edit.hubs.is_none())?;
        }
        self.check_revocations()
    }

    fn draw_shared(&mut self) -> String {
        if self.rng.random_bool(0.05) { "*" } else { self.pick(&SHARED) }.to_owned()
    }

    /// `names_rights`: it is no edit of addresses, whose record leaves the rights to others.
    fn check_edit(&mut self, hub: Site, edit: GroupRecord, names_rights: bool) -> Result<(), String> {
        let world = &self.fleet.world;
        if world
            .members(hub)
            .and_then(|list| list.winner_for(&edit))
            .is_none_or(|it| it.body() != edit.body())
        {
            return Err(format!("an edit at {} loses against what that hub has seen", world.name(hub)));
        }
        // The kind and the subject.
        let is_rival = |it: &&GroupRecord| it.head()[..33] == edit.head()[..33];
        if !self.admin.has_had_wrong_clock
            && names_rights
            && edit.version() > 0
            && self.admin.edits.iter().filter(is_rival).any(|it| it.body() > edit.body())
        {
            return Err(format!("an edit at {} loses against an earlier one", world.name(hub)));
        }
        self.admin.edits.push(edit);
        Ok(())
    }

    /// Checks that each revocation in the files of a hub counts, whichever secret has signed it.
    fn check_revocations(&self) -> Result<(), String> {
        let world = &self.fleet.world;
        for hub in self.fleet.hubs.iter().copied().filter(|hub| world.machine(*hub).knows_groups()) {
            let Some(list) = world.members(hub) else { continue };
            let lines = self.admin.revoked_lines.iter().filter_map(|line| ListRecord::parse(line));
            for record in lines.chain(world.machine(hub).disk.unused_records.iter().cloned()) {
                if let ListRecord::Member(record) = record
                    && record.kind() == MemberKind::Revoked
                    && !list.is_revoked(record.key())
                {
                    return Err(format!("{} has lost the revocation of {}", world.name(hub), record.name()));
                }
            }
        }
        Ok(())
    }

    /// Gives one hub its next secret file, or takes all back before the old secret is gone.
    fn change_secret(&mut self) {
        let counts = &self.admin.steps_counts;
        let (least, most) = (counts.iter().min().copied(), counts.iter().max().copied());
        let (least, most) = least.zip(most).expect("a fleet has a hub");
        // The newest secret signs markers.
        let is_used = self.admin.is_secret_used || self.purge_rng.is_some();
        let goes_back = most % 2 == 1 && !is_used && self.rng.random_bool(0.3);
        for number in 0..self.fleet.hubs.len() {
            if goes_back {
                self.set_steps(number, most - 1);
            } else if self.admin.steps_counts[number] == least {
                self.set_steps(number, least + 1);
                if self.rng.random_bool(0.4) {
                    break;
                }
            }
        }
    }

    fn set_steps(&mut self, hub_number: usize, steps_count: usize) {
        self.admin.steps_counts[hub_number] = steps_count;
        self.admin.is_secret_used &= self.admin.steps_counts.iter().any(|count| count % 2 == 1);
        self.fleet.set_secret_steps(self.fleet.hubs[hub_number], steps_count, &self.admin.revoked_lines);
    }

    fn make_line(&mut self, hub: Site, group: &str) {
        // Its devices must have a way to a hub when the first port is open.
        let edit = GroupEdit { hubs: Some(self.fleet.addresses(FIRST_PORT)), ..GroupEdit::default() };
        let Ok(record) = self.fleet.set_group(hub, group, &edit) else { return };
        self.admin.edits.extend(record);
        let world = &self.fleet.world;
        if world
            .members(hub)
            .and_then(|list| list.group(group))
            .is_some_and(|it| Some(&it.hubs) == edit.hubs.as_ref())
        {
            let terms = (self.rng.random_range(1..=3), self.rng.random_bool(0.3));
            self.admin.lines.extend(self.fleet.enroll(hub, group, terms));
            self.admin.is_secret_used = self.admin.steps_counts.iter().any(|count| count % 2 == 1);
        }
    }

    /// Lets a new device ask a hub once. It can bring the name of another device from a line that needs approval.
    fn visit(&mut self, hub: Site) {
        let (name, random) = (NodeName::new("truck-7").expect("a valid name"), self.rng.random());
        let mut visitor = None;
        for _ in 0..self.rng.random_range(1..=2) {
            let file = Keyring::parse(&self.pick(&self.admin.lines.clone()).to_text()).expect("a valid line");
            let kept = KeptMembership::at_start(visitor.map(|(_, kept)| kept), &file, &name, &random);
            visitor = kept.and_then(|kept| Some((kept.keyring(&file)?.endpoint_of(kept.name()), kept)));
        }
        let (key, kept) = visitor.expect("an enrollment line makes a leaf");
        self.fleet.world.question(hub, key, &kept);
    }

    /// Revokes a device or an enrollment key. The first device stays, so that the fleet has one.
    fn revoke(&mut self, hub: Site, device: Site) {
        let enrollment = self.pick(&self.admin.lines.clone()).enrollment().key;
        let world = &mut self.fleet.world;
        let (name, key) = match world.machine(device) {
            _ if device == self.admin.devices[0] => (derived_name(enrollment), enrollment),
            machine => (machine.name.clone(), machine.id),
        };
        let Some(Ok(records)) = world.members(hub).map(|list| list.keyring().revoke(&name, key)) else {
            return;
        };
        world.note(hub, &format!("revokes {name}"));
        let line = records[0].to_string();
        world.add_members(hub, records);
        if self.rng.random_bool(0.3) {
            self.admin.revoked_lines.push(line);
            for (number, steps_count) in self.admin.steps_counts.clone().into_iter().enumerate() {
                self.set_steps(number, steps_count);
            }
        }
    }

    /// Gives an enrolled device another line. Returns `false` for other devices.
    pub(super) fn replace_line(&mut self, device: Site) -> bool {
        let file = self.fleet.world.machine(device).file.as_ref();
        let is_enrolled = file.is_some_and(|file| file.keyring.enrollment().is_some());
        if is_enrolled {
            let line = self.pick(&self.admin.lines.clone());
            self.fleet.world.set_secret(device, &line.to_text());
        }
        is_enrolled
    }
}
