//! A device writes without a link while its power, its clock and its disk fail. Its hubs have the right time.
//!
//! 1. Each write reaches the hubs, unless its deadline has passed by the right time.
//! 2. A write lives no longer than its ttl, plus the time for which its clock has stood still.
//! 3. The delete of a leaf reaches the hubs, however late. So does a deadline that it has given to a permanent document.
//! 4. An invited device is never earlier than the last time that it had from a hub.

use peat_mesh_core::NodeName;
use peat_mesh_core::latest::Lifetime;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::store::Store;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::fleet::FleetWorld;
use crate::site::Site;
use crate::world::{ClockKind, OmittedRule, World, parse};

const ROUNDS_COUNT: usize = 3;
const EVENTS_COUNT_MAX: usize = 14;
/// The permanent documents that the device has at the start of a round.
const LASTING_COUNT: usize = 3;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const TTL_MS: u64 = 7 * DAY_MS;
const BAD_FIX_MS: i64 = 19 * 365 * DAY_MS as i64;
/// Longer than the slowest redial and some reconciliations, in milliseconds.
const SETTLE_MS: u64 = 70_000;
/// How far a deadline can be from the right one, in milliseconds.
const TOLERANCE_MS: u64 = 62_000;
/// A power cut can take this much of the running time that a node has not stored yet, in milliseconds.
const UNSTORED_MS_MAX: u64 = 600_000;

/// A write with a deadline.
struct TimedWrite {
    doc: String,
    /// The earliest and the latest right deadline, in milliseconds since 1970.
    from_ms: u64,
    to_ms: u64,
    /// Whether the hubs have the document without a deadline.
    was_lasting: bool,
}

struct UnsentScenario {
    fleet: FleetWorld,
    rng: StdRng,
    device: Site,
    kind: ClockKind,
    docs_count: usize,
    lasting: Vec<String>,
    written: Vec<TimedWrite>,
    deleted: Vec<String>,
    /// The right time at the last meeting, in milliseconds since 1970.
    heard_ms: u64,
    /// Whether the clock was ahead in this round, and whether that has lasted a day.
    was_ahead: bool,
    has_lasted: bool,
}

/// Runs the scenario of a seed. `prints` enables the trace.
///
/// # Errors
/// Returns the first violation.
pub fn play_unsent(seed: u64, omitted: Option<OmittedRule>, prints: bool) -> Result<(), String> {
    let mut scenario = UnsentScenario::new(seed, omitted, prints);
    let played = (0..ROUNDS_COUNT).try_for_each(|_| scenario.play_round());
    played.map_err(|error| format!("unsent writes, at {} ms: {error}", scenario.fleet.world.now_ms()))
}

impl UnsentScenario {
    fn new(seed: u64, omitted: Option<OmittedRule>, prints: bool) -> Self {
        let (mut world, mut rng) = (World::new(seed), StdRng::seed_from_u64(seed ^ 5));
        omitted.into_iter().for_each(|rule| world.omit(rule));
        if prints {
            world.print_trace();
        }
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
        let kind = [ClockKind::Battery, ClockKind::Stopping, ClockKind::Stopping, ClockKind::Forgetting]
            [rng.random_range(0..4)];
        fleet.world.set_clock_kind(device, kind);
        fleet.world.run_for(SETTLE_MS);
        let (docs_count, lasting, written, deleted, heard_ms, was_ahead, has_lasted) = Default::default();
        Self {
            fleet,
            rng,
            device,
            kind,
            docs_count,
            lasting,
            written,
            deleted,
            heard_ms,
            was_ahead,
            has_lasted,
        }
    }

    fn rights(&self) -> &MemberRights {
        &self.fleet.world.machine(self.device).rights
    }

    fn new_doc(&mut self) -> String {
        self.docs_count += 1;
        format!("p~/van:{}", self.docs_count)
    }

    fn play_round(&mut self) -> Result<(), String> {
        while self.lasting.len() < LASTING_COUNT {
            let doc = self.new_doc();
            self.fleet.world.put_row(self.device, &doc, json!({ "on_board": true }), None);
            self.lasting.push(doc);
        }
        self.fleet.world.run_for(SETTLE_MS);
        self.heard_ms = self.fleet.world.true_ms() - SETTLE_MS - UNSTORED_MS_MAX;
        self.leave();
        for _ in 0..self.rng.random_range(1..=EVENTS_COUNT_MAX) {
            self.event();
            let world = &mut self.fleet.world;
            world.run_for(1_000);
            let is_back = world.node_ms(self.device) < self.heard_ms;
            if is_back && self.rights().are_limited() {
                return Err("the device is earlier than the last time of its hub".to_owned());
            }
        }
        if self.rng.random_bool(0.4) {
            self.meet_badly();
        }
        self.fleet.world.heal_all();
        self.fleet.world.run_for(SETTLE_MS);
        // The space of deletes does not always suffice for all corrections.
        self.fleet.world.store(self.device).free_disk();
        self.fleet.world.store(self.device).end_failures();
        self.fleet.world.run_for(SETTLE_MS);
        self.check()?;
        if self.fleet.world.machine(self.device).clock_error_ms > 0 {
            self.fleet.world.set_clock_error_ms(self.device, 0);
        }
        (self.was_ahead, self.has_lasted) = (false, false);
        Ok(())
    }

    fn leave(&mut self) {
        self.fleet.world.split(&[self.device], &self.fleet.hubs);
        self.fleet.world.run_for(SETTLE_MS);
    }

    fn event(&mut self) {
        let (device, is_leaf) = (self.device, self.rights().is_leaf());
        match self.rng.random_range(0..16) {
            0..5 => {
                for _ in 0..self.rng.random_range(1..=3) {
                    let doc = self.new_doc();
                    self.write(doc, false);
                }
            }
            5 if is_leaf => {
                let Some(doc) = self.lasting.pop() else { return };
                self.fleet.world.remark(&format!("the device deletes {doc}"));
                self.fleet.world.delete_row(device, &doc);
                self.deleted.push(doc);
            }
            6 if is_leaf => self.lasting.pop().into_iter().for_each(|doc| self.write(doc, true)),
            5..9 => {
                self.has_lasted |= self.fleet.world.machine(device).clock_error_ms > 0;
                // A jump waits for its day only after the earlier ones.
                for _ in 0..2 {
                    self.fleet.world.skip_ms(DAY_MS);
                    self.fleet.world.run_for(100);
                }
            }
            9..14 => {
                let off_ms = *[0, HOUR_MS, 10 * DAY_MS, 35 * DAY_MS].choose(&mut self.rng).unwrap_or(&0);
                self.cut_power(off_ms);
            }
            14 => self.fleet.world.set_clock_error_ms(device, 0),
            _ => {
                self.was_ahead = true;
                self.fleet.world.set_clock_error_ms(device, BAD_FIX_MS);
            }
        }
    }

    fn write(&mut self, doc: String, was_lasting: bool) {
        let world = &mut self.fleet.world;
        world.remark(&format!("the device writes {doc}"));
        world.put_row(self.device, &doc, json!({ "celsius": 4 }), Some(TTL_MS));
        let deadline_ms = world.true_ms() + TTL_MS;
        self.written.push(TimedWrite { doc, from_ms: deadline_ms, to_ms: deadline_ms, was_lasting });
    }

    fn cut_power(&mut self, off_ms: u64) {
        let world = &mut self.fleet.world;
        world.crash(self.device);
        world.skip_ms(off_ms);
        world.restart(self.device);
        if self.kind != ClockKind::Battery {
            self.written.iter_mut().for_each(|write| write.to_ms += off_ms + UNSTORED_MS_MAX);
        }
    }

    /// Lets the disk or the power fail while the device corrects its dates.
    fn meet_badly(&mut self) {
        let (device, commits_count) = (self.device, self.rng.random_range(0..3));
        let world = &mut self.fleet.world;
        if self.rng.random_bool(0.7) {
            world.fill_disk(device, self.rng.random_range(0..400));
        }
        match self.rng.random_range(0..3) {
            0 => return,
            1 => return world.store(device).fail_commit_after(commits_count, "the disk does not answer"),
            _ => world.cut_power_after(device, commits_count),
        }
        world.heal_all();
        world.run_for(SETTLE_MS);
        self.fleet.world.crash(device);
        self.fleet.world.split(&[device], &self.fleet.hubs);
        self.cut_power(0);
        self.fleet.world.run_for(SETTLE_MS);
    }

    fn check(&mut self) -> Result<(), String> {
        let (world, hub) = (&self.fleet.world, self.fleet.hubs[0]);
        self.fleet.check_leaves(|_| true)?;
        let true_ms = world.true_ms();
        for TimedWrite { doc, from_ms, to_ms, was_lasting } in self.written.drain(..) {
            let row = world.store(hub).row(&parse(&doc)).expect("a store in memory can be read");
            let deadline_ms = row
                .filter(|row| row.is_live)
                .and_then(|row| Lifetime::read(&row.bytes))
                .map(|it| it.deadline_ms);
            match deadline_ms {
                // A clock that is ahead for over a day cannot be told from a long stop.
                _ if self.has_lasted && deadline_ms != Some(None) => {}
                None if true_ms + TOLERANCE_MS < from_ms => return Err(format!("{doc} is lost")),
                Some(None) if was_lasting => return Err(format!("the deadline of {doc} is lost")),
                Some(Some(ms)) if ms + TOLERANCE_MS < from_ms => return Err(format!("{doc} expires early")),
                Some(Some(ms)) if ms > to_ms + TOLERANCE_MS && !self.was_ahead => {
                    return Err(format!("{doc} expires {} ms late", ms - to_ms));
                }
                _ => {}
            }
        }
        match self
            .deleted
            .iter()
            .find(|doc| [hub, self.device].iter().any(|site| world.get(*site, doc).is_some()))
        {
            Some(doc) => Err(format!("the delete of {doc} is lost")),
            None => Ok(()),
        }
    }
}
