//! A device writes without a link while its power, its clock and its disk fail. Its hubs have the right time.
//!
//! 1. Each write reaches the hubs, unless its deadline has passed by the right time.
//! 2. A write lives no longer than its ttl, plus the time for which its clock has stood still.
//! 3. The delete of a leaf reaches the hubs, however late. So does a deadline that it has given to a permanent document.
//! 4. An invited device is never earlier than the last time that it had from a hub.
//! 5. A correction by the office stays, even if the device is restored from a copy on which the corrected write was still unsent.

use std::collections::BTreeMap;

use peat_mesh_core::NodeName;
use peat_mesh_core::latest::Lifetime;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::store::Store;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;

use super::step::Step;
use super::{Report, Run, Scenario, pick};
use crate::fleet::FleetWorld;
use crate::site::Site;
use crate::verdict::{Excuse, Promise, Violation};
use crate::world::{ClockKind, World, parse};

const ROUNDS_COUNT: usize = 3;
const EVENTS_COUNT_MAX: usize = 14;
/// The permanent documents that the device has at the start of a round.
const LASTING_COUNT: usize = 3;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const TTL_MS: u64 = 7 * DAY_MS;
const BAD_FIX_MS: i64 = 19 * 365 * DAY_MS as i64;
/// The time for which a device with a failing disk has a link. It may not get in sync meanwhile, in milliseconds.
const TROUBLE_MS: u64 = 70_000;
/// How far a deadline can be from the right one, in milliseconds.
const TOLERANCE_MS: u64 = 62_000;
/// A power cut can take this much of the running time that a node has not stored yet, in milliseconds.
const UNSTORED_MS_MAX: u64 = 600_000;

/// A step that only a run with unsent writes takes. The device goes offline for all but the last two.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnsentStep {
    /// The device writes this many new documents with a ttl of a week.
    WriteReadings(usize),
    /// The device writes a new permanent document.
    WriteRecord,
    /// The device deletes a permanent document that the hubs have.
    DeleteLasting,
    /// The device gives such a document a deadline.
    ExpireLasting,
    /// The device runs for two days.
    RunForDays,
    /// The device is off for this time.
    PowerOff(u64),
    /// The clock of the running device is set so that it has this error.
    FixClock(i64),
    /// The disk of the device is copied.
    CopyCard,
    /// The device is put back on that copy.
    RestoreCard,
    /// The disk or the power of the device fails while it meets its hubs and corrects its dates.
    MeetBadly,
    /// The device meets its hubs.
    MeetHubs,
    /// The office edits all documents that it has from the device.
    Correct,
}

/// A write with a deadline.
#[derive(Clone)]
struct TimedWrite {
    doc: String,
    /// The right deadline, in milliseconds since 1970.
    deadline_ms: u64,
    /// How long the clock of the device has stood still since the write, in milliseconds.
    stood_ms: u64,
    /// Whether the hubs have the document without a deadline.
    was_lasting: bool,
}

/// What belongs to the disk of the device, and so goes back with a restore.
#[derive(Clone, Default)]
struct DevicePast {
    /// The right time at the last meeting, in milliseconds since 1970.
    heard_ms: u64,
    /// Whether the clock was ahead since then, and whether that has lasted a day.
    was_ahead: bool,
    has_lasted: bool,
}

pub(super) struct UnsentScenario {
    fleet: FleetWorld,
    device: Site,
    kind: ClockKind,
    is_hostile: bool,
    is_offline: bool,
    docs: Vec<String>,
    lasting: Vec<String>,
    written: Vec<TimedWrite>,
    deleted: Vec<String>,
    past: DevicePast,
    /// The past of the copied disk, and the right time of the copy.
    copy: Option<(DevicePast, u64)>,
}

impl Scenario for UnsentScenario {
    fn world(&mut self) -> &mut World {
        &mut self.fleet.world
    }

    fn draw(&mut self, round: usize, rng: &mut StdRng) -> Option<Vec<Step>> {
        let mut steps =
            Vec::from_iter((0..rng.random_range(1..=EVENTS_COUNT_MAX)).map(|_| self.draw_event(rng)));
        for (step, probability) in [(UnsentStep::CopyCard, 0.5), (UnsentStep::RestoreCard, 0.3)] {
            if rng.random_bool(probability) {
                steps.insert(rng.random_range(0..=steps.len()), step);
            }
        }
        steps.extend(rng.random_bool(0.4).then_some(UnsentStep::MeetBadly));
        steps.push(UnsentStep::MeetHubs);
        steps.extend(rng.random_bool(0.5).then_some(UnsentStep::Correct));
        (round < ROUNDS_COUNT).then(|| steps.into_iter().map(Step::Unsent).collect())
    }

    fn take(&mut self, number: u32, step: &Step, rng: &mut StdRng) -> Result<(), Violation> {
        let Step::Unsent(step) = step else { panic!("{step:?} belongs to another kind of run") };
        match step {
            UnsentStep::MeetHubs => return self.meet(),
            UnsentStep::Correct => return self.correct(number),
            _ => self.leave(number)?,
        }
        self.take_offline(number, step, rng);
        let world = &mut self.fleet.world;
        world.run_for(1_000);
        if world.node_ms(self.device) < self.past.heard_ms && self.rights().are_limited() {
            return Err(Promise::Expiry.broken("the device is earlier than the last time of its hub"));
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut StdRng) -> Result<Option<Report>, Violation> {
        self.meet().map(|()| None)
    }
}

impl UnsentScenario {
    pub(super) fn new(run: &Run, mut world: World) -> Self {
        let rng = &mut run.stream("setup");
        world.set_disk_ms(rng.random_range(1..=50), rng.random_range(0..=50));
        world.wait_for_row_acks();
        let role = rng.random_range(0..6);
        // A node with the secret needs two hubs to outvote it.
        let mut fleet = FleetWorld::new(world, if role == 0 { 3 } else { rng.random_range(1..=2) });
        let name = NodeName::new("van").expect("a valid name");
        let rights = match role {
            0 => None,
            1 => Some(MemberRights::new("p", "p")),
            2 => Some(MemberRights::new("", "p/van").map(|rights| rights.leaf(true))),
            _ => Some(MemberRights::new("", "").and_then(|rights| rights.own("p", &name))),
        };
        let device = match rights {
            Some(rights) => fleet.add([(name.to_string(), rights.expect("valid rights"))])[0],
            None => fleet.hubs.remove(2),
        };
        let kind = match role {
            0 if !run.is_hostile() => ClockKind::Battery,
            _ => pick(
                rng,
                &[ClockKind::Battery, ClockKind::Stopping, ClockKind::Stopping, ClockKind::Forgetting],
            ),
        };
        fleet.world.set_clock_kind(device, kind);
        fleet.world.settle_all().expect("a new fleet without faults settles");
        let (is_offline, docs, lasting, written, deleted, past, copy) = Default::default();
        let is_hostile = run.is_hostile();
        Self { fleet, device, kind, is_hostile, is_offline, docs, lasting, written, deleted, past, copy }
    }

    fn rights(&self) -> &MemberRights {
        &self.fleet.world.machine(self.device).rights
    }

    fn draw_event(&self, rng: &mut StdRng) -> UnsentStep {
        let is_leaf = self.rights().is_leaf();
        match rng.random_range(0..17) {
            0..5 => UnsentStep::WriteReadings(rng.random_range(1..=3)),
            5 if is_leaf => UnsentStep::DeleteLasting,
            6 if is_leaf => UnsentStep::ExpireLasting,
            5..9 => UnsentStep::RunForDays,
            9..14 => UnsentStep::PowerOff(pick(rng, &[0, HOUR_MS, 10 * DAY_MS, 35 * DAY_MS])),
            14 => UnsentStep::FixClock(0),
            15 if self.is_hostile => UnsentStep::FixClock(BAD_FIX_MS),
            _ => UnsentStep::WriteRecord,
        }
    }

    fn new_doc(&mut self, name: std::fmt::Arguments<'_>) -> String {
        self.docs.push_mut(format!("p~/van:{name}")).clone()
    }

    /// Gives the device its permanent documents, and takes its link down.
    fn leave(&mut self, number: u32) -> Result<(), Violation> {
        if std::mem::replace(&mut self.is_offline, true) {
            return Ok(());
        }
        for at in self.lasting.len()..LASTING_COUNT {
            let doc = self.new_doc(format_args!("lasting-{number}-{at}"));
            self.fleet.world.put_row(self.device, &doc, json!({ "on_board": true }), None);
            self.lasting.push(doc);
        }
        self.past.heard_ms = self.fleet.world.true_ms() - UNSTORED_MS_MAX;
        self.fleet.world.settle_all()?;
        self.fleet.world.split(&[self.device], &self.fleet.hubs);
        self.fleet.world.settle_all()
    }

    fn take_offline(&mut self, number: u32, step: &UnsentStep, rng: &mut StdRng) {
        let (device, world) = (self.device, &mut self.fleet.world);
        match *step {
            UnsentStep::WriteReadings(count) => {
                for at in 0..count {
                    let doc = self.new_doc(format_args!("{number}-{at}"));
                    self.write(doc, false);
                }
            }
            UnsentStep::WriteRecord => {
                let doc = self.new_doc(format_args!("{number}"));
                self.fleet.world.put_row(device, &doc, json!({ "value": 4 }), None);
            }
            UnsentStep::DeleteLasting => {
                let Some(doc) = self.lasting.pop() else { return };
                world.delete_row(device, &doc);
                self.deleted.push(doc);
            }
            UnsentStep::ExpireLasting => self.lasting.pop().into_iter().for_each(|doc| self.write(doc, true)),
            UnsentStep::RunForDays => {
                self.past.has_lasted |= world.machine(device).clock_error_ms > 0;
                // A jump waits for its day only after the earlier ones.
                for _ in 0..2 {
                    world.skip_ms(DAY_MS);
                    world.run_for(100);
                }
            }
            UnsentStep::PowerOff(off_ms) => self.cut_power(off_ms),
            UnsentStep::FixClock(error_ms) => {
                self.past.was_ahead |= error_ms > 0;
                world.set_clock_error_ms(device, error_ms);
            }
            UnsentStep::CopyCard => {
                world.backup(device);
                self.copy = Some((self.past.clone(), world.true_ms()));
            }
            UnsentStep::RestoreCard => self.restore(),
            UnsentStep::MeetBadly => self.meet_badly(rng),
            UnsentStep::MeetHubs | UnsentStep::Correct => unreachable!("these steps need a link"),
        }
    }

    fn write(&mut self, doc: String, was_lasting: bool) {
        let world = &mut self.fleet.world;
        world.put_row(self.device, &doc, json!({ "value": 4 }), Some(TTL_MS));
        self.written.push(TimedWrite {
            doc,
            deadline_ms: world.true_ms() + TTL_MS,
            stood_ms: 0,
            was_lasting,
        });
    }

    fn cut_power(&mut self, off_ms: u64) {
        let world = &mut self.fleet.world;
        world.crash(self.device);
        world.skip_ms(off_ms);
        world.restart(self.device);
        self.note_standstill(off_ms);
    }

    fn note_standstill(&mut self, off_ms: u64) {
        if self.kind != ClockKind::Battery {
            self.written.iter_mut().for_each(|write| write.stood_ms += off_ms + UNSTORED_MS_MAX);
        }
    }

    /// Puts the copy back. The world goes on checking the documents that this changes, but the expectations here no longer apply to them.
    fn restore(&mut self) {
        let Some((past, copied_ms)) = self.copy.clone() else { return };
        let (device, world) = (self.device, &mut self.fleet.world);
        let before = BTreeMap::from_iter(self.docs.iter().map(|doc| (doc, world.heads(device, doc))));
        world.restore_backup(device);
        let is_kept = |doc: &String| before[doc].is_some() && before[doc] == world.heads(device, doc);
        // If the clock was set since the copy, the node takes that step for time without power.
        let was_set = world.machine(device).clock_error_ms > world.machine(device).disk.copied_error_ms;
        self.written.retain(|write| is_kept(&write.doc) && !was_set);
        self.deleted.retain(is_kept);
        self.lasting.retain(is_kept);
        let off_ms = world.true_ms() - copied_ms;
        self.past = DevicePast {
            heard_ms: past.heard_ms,
            was_ahead: past.was_ahead || self.past.was_ahead,
            has_lasted: past.has_lasted || self.past.has_lasted,
        };
        self.note_standstill(off_ms);
    }

    /// Lets the disk or the power fail while the device corrects its dates.
    fn meet_badly(&mut self, rng: &mut StdRng) {
        let (device, commits_count) = (self.device, rng.random_range(0..3));
        let world = &mut self.fleet.world;
        if rng.random_bool(0.7) {
            world.fill_disk(device, rng.random_range(0..400));
        }
        match rng.random_range(0..3) {
            0 => {}
            1 => world.store(device).fail_commit_after(commits_count, "the disk does not answer"),
            _ => {
                world.cut_power_after(device, commits_count);
                world.heal_all();
                world.run_for(TROUBLE_MS);
                world.crash(device);
                world.split(&[device], &self.fleet.hubs);
                self.cut_power(0);
                self.fleet.world.run_for(TROUBLE_MS);
            }
        }
        let world = &mut self.fleet.world;
        if world.store(device).may_refuse() {
            world.heal_all();
            world.run_for(TROUBLE_MS);
        }
        // The space of deletes does not always suffice for all corrections.
        world.store(device).free_disk();
        world.end_disk_failures();
    }

    fn meet(&mut self) -> Result<(), Violation> {
        self.is_offline = false;
        self.fleet.world.heal_all();
        let sites = self.fleet.world.sites();
        World::settle(&mut self.fleet, &sites, |fleet| fleet.check_leaves(|_| true))?;
        let (hub, world) = (self.fleet.hubs[0], &self.fleet.world);
        let mut violations =
            Vec::from_iter(self.written.iter().filter_map(|write| self.check_deadline(write)));
        let is_back = |doc: &&String| [hub, self.device].iter().any(|site| world.get(*site, doc).is_some());
        let lost = self.deleted.iter().filter(is_back);
        violations.extend(lost.map(|doc| Promise::Deletion.broken(format!("the delete of {doc} is lost"))));
        violations.extend(world.check_rows(hub, |_, _| false));
        world.verdict().judge(violations)?;
        self.written.clear();
        if world.machine(self.device).clock_error_ms > 0 {
            self.fleet.world.set_clock_error_ms(self.device, 0);
        }
        (self.past.was_ahead, self.past.has_lasted) = (false, false);
        Ok(())
    }

    fn correct(&mut self, number: u32) -> Result<(), Violation> {
        if self.is_offline {
            self.meet()?;
        }
        let (hub, world) = (self.fleet.hubs[0], &mut self.fleet.world);
        for doc in &self.docs {
            if world.get(hub, doc).is_some_and(|content| content.get("value").is_some()) {
                world.patch_row(hub, doc, &json!({ "value": format!("correction {number}") }), None);
            }
        }
        world.settle_all()
    }

    /// Checks the deadline that the hubs have for a write.
    fn check_deadline(&self, write: &TimedWrite) -> Option<Violation> {
        let (TimedWrite { doc, deadline_ms, stood_ms, was_lasting }, world) = (write, &self.fleet.world);
        let row = world.store(self.fleet.hubs[0]).row(&parse(doc)).expect("a store in memory can be read");
        let lifetime = row.filter(|row| row.is_live).and_then(|row| Lifetime::read(&row.bytes));
        let violation = match lifetime.map(|it| it.deadline_ms) {
            None if world.true_ms() + TOLERANCE_MS < *deadline_ms => {
                Promise::Lifetime.broken(format!("{doc} is lost"))
            }
            Some(None) if *was_lasting => {
                return Some(Promise::Expiry.broken(format!("the deadline of {doc} is lost")));
            }
            Some(Some(ms)) if ms + TOLERANCE_MS < *deadline_ms => {
                Promise::Lifetime.broken(format!("{doc} expires early"))
            }
            Some(Some(ms)) if ms > deadline_ms + TOLERANCE_MS => Promise::Expiry
                .broken(format!("{doc} expires {} ms late", ms - deadline_ms))
                .under((ms <= deadline_ms + stood_ms + TOLERANCE_MS).then_some(Excuse::ClockStoodStill))
                .under(self.past.was_ahead.then_some(Excuse::StampFromTheFuture)),
            _ => return None,
        };
        // A clock that is ahead for over a day cannot be told from a long stop.
        Some(violation.under(self.past.has_lasted.then_some(Excuse::ClockAheadForADay)))
    }
}
