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
//! The world checks 4, 7, 8 and the falling versions as they happen. `settled` has the checks after the faults, and `slips` has 9 and 10.

mod settled;
mod slips;

use std::time::Duration;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::{
    EnrollmentLine, GroupEdit, GroupRecord, KeptMembership, Keyring, ListRecord, MemberKind, derived_name,
};
use rand::RngExt;
use rand::rngs::StdRng;

use super::FleetScenario;
use crate::script::pick;
use crate::script::rows::SMALL_ERRORS_MS;
use crate::script::step::Step;
use crate::site::Site;
use crate::verdict::{Promise, Violation};

const GROUPS: [&str; 2] = ["vans", "trucks"];
/// The port in the secret files. The admin opens it again for a leaf that cannot know another one.
pub(super) const FIRST_PORT: u16 = 1;
/// The ports in groups. The last one is a typo, and never open.
const PORTS: [u16; 4] = [FIRST_PORT, 2, 3, 9];
const OPEN_PORTS: [&str; 5] = ["123", "12", "23", "2", "3"];
const OWN: [&str; 5] = ["", "p", "d", "p,d", "p,d"];
const SHARED: [&str; 10] = ["", "", "", "", "p", "d", "p/depot", "d/depot", "p/depot,d", "p,d/depot"];
const REFUSED: [&str; 5] = ["p", "d", "p/depot", "d/depot", "*"];
/// The errors of clocks, in milliseconds.
const CLOCK_ERRORS_MS: [i64; 4] = [-3_600_000, -60_000, 0, 3_600_000];

/// A step of the admin of a fleet with groups. Most begin with the hub at which the admin works, and the name of a group. Those that
/// edit a group end with a new sync interval in milliseconds, if they change that, too.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdminStep {
    /// Some hubs get their next secret file, or all go back to the last one.
    ChangeSecret,
    /// The hubs can be reached at these of the ports 1 to 3, one digit for each.
    OpenPorts(String),
    /// The clock of a hub is set so that it has this error, in milliseconds.
    SetHubClock(usize, i64),
    /// Sets the collections in which each device owns its prefix. With `true`, devices remove what they may no longer read.
    SetOwn(usize, String, String, bool, Option<u64>),
    /// Sets what all devices of the group read.
    SetRead(usize, String, String, bool, Option<u64>),
    /// Sets what all devices of the group write.
    SetWrite(usize, String, String, bool, Option<u64>),
    /// Ends former write permissions.
    Refuse(usize, String, String, Option<u64>),
    /// Names this port in the addresses of the hubs.
    NamePort(usize, String, u16, Option<u64>),
    /// Moves a device into the group.
    Place(usize, String, usize),
    /// Makes an enrollment line.
    MakeLine(usize, String),
    /// A new device asks the hub once.
    Visit(usize),
    /// Revokes a device, or an enrollment key.
    Revoke(usize, usize),
    /// After all faults, makes a slip: 0 moves the hubs, 1 swaps secrets, and 2 edits a group at restored hubs.
    Slip(u8),
}

/// What the admin has done so far.
#[derive(Debug, Default)]
pub(super) struct AdminPast {
    lines: Vec<EnrollmentLine>,
    edits: Vec<GroupRecord>,
    has_had_wrong_clock: bool,
    has_begun_slips: bool,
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
    }

    pub(super) fn draw_admin_step(&self, rng: &mut StdRng) -> Option<Step> {
        let (hub, device, group) = (self.any_hub(rng), self.any_device(rng), pick(rng, &GROUPS).to_owned());
        let shared = if rng.random_bool(0.05) { "*" } else { pick(rng, &SHARED) }.to_owned();
        let (removes, interval_ms) = (rng.random(), self.draw_interval_ms(rng));
        let errors_ms = if self.is_hostile { &CLOCK_ERRORS_MS } else { &SMALL_ERRORS_MS };
        let step = match rng.random_range(0..40) {
            0..3 => AdminStep::ChangeSecret,
            3 | 4 => AdminStep::OpenPorts(pick(rng, &OPEN_PORTS).to_owned()),
            5 if self.is_hostile || self.fleet.world.is_up(Site(hub)) => {
                AdminStep::SetHubClock(hub, pick(rng, errors_ms))
            }
            6 | 7 => AdminStep::SetOwn(hub, group, pick(rng, &OWN).to_owned(), removes, interval_ms),
            8 | 9 => AdminStep::SetRead(hub, group, shared, removes, interval_ms),
            10 | 11 => AdminStep::SetWrite(hub, group, shared, removes, interval_ms),
            12 => AdminStep::Refuse(hub, group, pick(rng, &REFUSED).to_owned(), interval_ms),
            13..16 => AdminStep::NamePort(hub, group, pick(rng, &PORTS), interval_ms),
            16..19 => AdminStep::Place(hub, group, device),
            19 => AdminStep::MakeLine(hub, group),
            20..23 => AdminStep::Visit(hub),
            23 => AdminStep::Revoke(hub, device),
            _ => return None,
        };
        self.has_groups.then_some(Step::Admin(step))
    }

    pub(super) fn manage(&mut self, step: &AdminStep) -> Result<(), Violation> {
        let can_sign = |hub| self.fleet.world.is_up(Site(hub));
        let edit = |removes_data, interval_ms: Option<u64>| GroupEdit {
            removes_data,
            sync_interval: interval_ms.map(|ms| Some(Duration::from_millis(ms)).filter(|it| !it.is_zero())),
            ..GroupEdit::default()
        };
        match step.clone() {
            AdminStep::ChangeSecret => self.change_secret(),
            AdminStep::OpenPorts(digits) => {
                self.fleet.set_ports(&Vec::from_iter(digits.bytes().map(|digit| u16::from(digit - b'0'))));
            }
            AdminStep::SetHubClock(hub, error_ms) => {
                self.fleet.world.set_clock_error_ms(Site(hub), error_ms);
                self.admin.has_had_wrong_clock |= error_ms != 0;
            }
            AdminStep::SetOwn(hub, group, own, removes, ms) if can_sign(hub) => {
                self.set_group(hub, &group, &GroupEdit { own: Some(own), ..edit(removes, ms) })?;
            }
            AdminStep::SetRead(hub, group, read, removes, ms) if can_sign(hub) => {
                self.set_group(hub, &group, &GroupEdit { read: Some(read), ..edit(removes, ms) })?;
            }
            AdminStep::SetWrite(hub, group, write, removes, ms) if can_sign(hub) => {
                self.set_group(hub, &group, &GroupEdit { write: Some(write), ..edit(removes, ms) })?;
            }
            AdminStep::Refuse(hub, group, refuse, ms) if can_sign(hub) => {
                self.set_group(hub, &group, &GroupEdit { refuse: Some(refuse), ..edit(true, ms) })?;
            }
            AdminStep::NamePort(hub, group, port, ms) if can_sign(hub) => {
                self.set_group(
                    hub,
                    &group,
                    &GroupEdit { hubs: Some(self.fleet.addresses(port)), ..edit(false, ms) },
                )?;
            }
            AdminStep::Place(hub, group, device) if can_sign(hub) => {
                // A hub refuses this if it has lost the group, or has revoked the device.
                for record in self.fleet.set_places(Site(hub), &[Site(device)], &group).unwrap_or_default() {
                    self.check_edit(Site(hub), record, true)?;
                }
            }
            AdminStep::MakeLine(hub, group) if can_sign(hub) => self.make_line(Site(hub), &group),
            AdminStep::Visit(hub) if can_sign(hub) => self.visit(Site(hub)),
            AdminStep::Revoke(hub, device) if can_sign(hub) => self.revoke(Site(hub), Site(device)),
            _ => {}
        }
        Ok(())
    }

    fn set_group(&mut self, hub: usize, group: &str, edit: &GroupEdit) -> Result<(), Violation> {
        match self.fleet.set_group(Site(hub), group, edit) {
            Ok(Some(record)) => self.check_edit(Site(hub), record, edit.hubs.is_none()),
            _ => Ok(()),
        }
    }

    /// `names_rights`: it is no edit of addresses, whose record leaves the rights to others.
    fn check_edit(&mut self, hub: Site, edit: GroupRecord, names_rights: bool) -> Result<(), Violation> {
        let world = &self.fleet.world;
        if world
            .members(hub)
            .and_then(|list| list.winner_for(&edit))
            .is_none_or(|it| it.body() != edit.body())
        {
            return Err(Promise::Order
                .broken(format!("an edit at {} loses against what that hub has seen", world.name(hub))));
        }
        // The kind and the subject.
        let is_rival = |it: &&GroupRecord| it.head()[..33] == edit.head()[..33];
        if !self.admin.has_had_wrong_clock
            && names_rights
            && edit.version() > 0
            && self.admin.edits.iter().filter(is_rival).any(|it| it.body() > edit.body())
        {
            return Err(
                Promise::Order.broken(format!("an edit at {} loses against an earlier one", world.name(hub)))
            );
        }
        self.admin.edits.push(edit);
        Ok(())
    }

    /// Checks that each revocation in the files of a hub counts, whichever secret has signed it.
    pub(super) fn check_revocations(&self) -> Result<(), Violation> {
        let world = &self.fleet.world;
        for &hub in &self.fleet.hubs {
            let Some(list) = world.members(hub) else { continue };
            let lines = self.admin.revoked_lines.iter().filter_map(|line| ListRecord::parse(line));
            for record in lines.chain(world.machine(hub).disk.unused_records.iter().cloned()) {
                if let ListRecord::Member(record) = record
                    && record.kind() == MemberKind::Revoked
                    && !list.is_revoked(record.key())
                {
                    return Err(Promise::Permissions.broken(format!(
                        "{} has lost the revocation of {}",
                        world.name(hub),
                        record.name()
                    )));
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
        let is_used = self.admin.is_secret_used || self.has_purges;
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
            _ if device == self.all_devices[0] => (derived_name(enrollment), enrollment),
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
