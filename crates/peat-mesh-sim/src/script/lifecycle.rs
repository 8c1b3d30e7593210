//! Scenarios with wrong clocks, one-way devices and readers that resume. They are judged by the right time, which no node knows.
//!
//! A scenario is a random series of episodes in one formation. Each episode checks one promise of the manual, on a document of its
//! own, and leaves the clocks right. Readers follow all the time, and their copies are checked after each episode.

use peat_mesh_core::NodeName;
use peat_mesh_core::latest::{HORIZON_MS, SETTINGS};
use peat_mesh_core::membership::{Keyring, MemberRights};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::site::Site;
use crate::weather::Weather;
use crate::world::{OmittedRule, World};

const EPISODES_COUNT: usize = 8;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
/// Longer than the slowest redial and some reconciliations, in milliseconds.
const SETTLE_MS: u64 = 40_000;
/// How far a deadline can be from the right one, in milliseconds.
const TOLERANCE_MS: u64 = 3_000;

type Episode = fn(&mut Scenario) -> Result<(), String>;

struct Scenario {
    world: World,
    rng: StdRng,
    hubs: Vec<Site>,
    /// A node with the secret, a device that may only write, and one that may only read. They reach only the hubs.
    edge: [Site; 3],
    /// The document of the present episode.
    doc: String,
}

/// Runs the scenario of a seed. `prints` enables the trace.
///
/// # Errors
/// Returns the first violation.
pub fn play_lifecycle(seed: u64, omitted: Option<OmittedRule>, prints: bool) -> Result<(), String> {
    let episodes: [(&str, Episode); 15] = [
        ("a clock is behind", Scenario::clock_is_behind),
        ("a clock is wrong twice", Scenario::clock_is_wrong_twice),
        ("a box is wrong beside a device", Scenario::box_is_wrong_beside_a_device),
        ("a clock jumps", Scenario::clock_jumps),
        ("a device does not know a future stamp", Scenario::device_does_not_know_a_future_stamp),
        ("a stamp is from the future", Scenario::stamp_is_from_the_future),
        ("a device writes blindly", Scenario::device_writes_blindly),
        ("the depot deletes", Scenario::depot_deletes),
        ("an id is used again", Scenario::id_is_used_again),
        ("fields are removed", Scenario::fields_are_removed),
        ("an expired document is edited", Scenario::expired_document_is_edited),
        ("documents vanish", Scenario::documents_vanish),
        ("the display gets a write from long ago", Scenario::display_gets_an_old_write),
        ("all are off over the weekend", Scenario::all_are_off),
        ("a note meets a removed field", Scenario::note_meets_a_removed_field),
    ];
    let mut scenario = Scenario::new(seed, omitted, prints);
    for number in 0..EPISODES_COUNT {
        let (name, episode) = episodes[scenario.rng.random_range(0..episodes.len())];
        scenario.doc = format!("p~/{number}");
        scenario.world.remark(name);
        episode(&mut scenario).and_then(|()| scenario.check()).map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(())
}

impl Scenario {
    fn new(seed: u64, omitted: Option<OmittedRule>, prints: bool) -> Self {
        let (mut world, mut rng) = (World::new(seed), StdRng::seed_from_u64(seed));
        omitted.into_iter().for_each(|rule| world.omit(rule));
        if prints {
            world.print_trace();
        }
        let hubs: Vec<Site> =
            (0..rng.random_range(1..=2)).map(|number| world.node(&format!("hub{number}"))).collect();
        let edge = world.nodes(["box", "sensor", "display"]);
        world.keep_latest(hubs[0], "p");
        let secret = Keyring::of_secret(&[1; 32]);
        hubs.iter().chain(&edge[..1]).for_each(|site| world.set_secret(*site, &secret.to_text()));
        for (site, read, write) in [(edge[1], "", "p"), (edge[2], "p", "")] {
            let name = NodeName::new(world.name(site)).expect("a valid name");
            let rights = MemberRights::new(read, write).expect("valid rights");
            let key = blake3::hash(name.as_str().as_bytes());
            let invitation =
                secret.invite(key.as_bytes(), &name, rights, Vec::new()).expect("the keyring has the secret");
            world.set_secret(site, &invitation.to_text());
        }
        world.link_all(&hubs);
        hubs.iter().for_each(|hub| edge.iter().for_each(|site| world.link(*hub, *site)));
        world.set_weather(Weather { latency_ms: 1..=rng.random_range(1..150), ..Weather::calm() });
        world.set_disk_ms(rng.random_range(1..=50), rng.random_range(0..=50));
        world.wait_for_row_acks();
        let mut scenario = Self { world, rng, hubs, edge, doc: String::new() };
        scenario.run(SETTLE_MS);
        scenario
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).expect("there is a choice")
    }

    /// Lets time pass, and some readers read a little.
    fn run(&mut self, ms: u64) {
        self.world.run_for(ms);
        for site in self.world.sites() {
            self.world.read_on(site, "p", self.rng.random_range(0..2));
        }
    }

    fn leave(&mut self, site: Site) {
        let others: Vec<Site> = self.world.sites().into_iter().filter(|other| *other != site).collect();
        self.world.split(&[site], &others);
        self.run(SETTLE_MS);
    }

    fn meet(&mut self) {
        self.world.heal_all();
        self.run(SETTLE_MS);
    }

    fn boot(&mut self, site: Site, error_ms: i64) {
        self.world.crash(site);
        self.world.set_clock_error_ms(site, error_ms);
        self.world.restart(site);
    }

    fn put(&mut self, site: Site, content: Value, ttl_ms: Option<u64>) {
        self.world.put_row(site, &self.doc, content, ttl_ms);
        self.run(1_000);
    }

    fn patch(&mut self, site: Site, patch: &Value, ttl_ms: Option<u64>) {
        self.world.patch_row(site, &self.doc, patch, ttl_ms);
        self.run(1_000);
    }

    /// Checks the document on all nodes that may read it.
    fn expect(&self, expected: Option<&Value>, promise: &str) -> Result<(), String> {
        for site in self.hubs.iter().chain([&self.edge[0], &self.edge[2]]) {
            let found = self.world.get(*site, &self.doc);
            if found.as_ref() != expected {
                return Err(format!("{promise}, but {} has {found:?}", self.world.name(*site)));
            }
        }
        Ok(())
    }

    /// Checks that the document exists until shortly before a right time, and no longer after it.
    fn expect_until(&mut self, expected: &Value, deadline_ms: u64, tolerance_ms: u64) -> Result<(), String> {
        self.run(deadline_ms - tolerance_ms - self.world.true_ms());
        self.expect(Some(expected), "a write lives as long as its ttl")?;
        self.run(2 * tolerance_ms);
        self.expect(None, "a write lives no longer than its ttl")
    }

    fn check(&mut self) -> Result<(), String> {
        self.world.sites().into_iter().for_each(|site| self.world.set_clock_error_ms(site, 0));
        self.meet();
        let differ = |it: &Self| it.world.heads(it.hubs[0], &it.doc) != it.world.heads(it.edge[2], &it.doc);
        if differ(self) {
            // The answer to an outline can be on its way.
            self.run(5_000);
        }
        if differ(self) {
            return Err("the display does not end with the row of the hub".to_owned());
        }
        self.world.violations().first().cloned().map_or(Ok(()), Err)?;
        self.world.sites().into_iter().try_for_each(|site| self.world.check_reader(site, "p"))
    }
}

/// Episodes.
impl Scenario {
    fn clock_is_behind(&mut self) -> Result<(), String> {
        let site = self.pick(&[self.edge[0], self.edge[1]]);
        let unset_ms = -(self.world.true_ms() as i64);
        // Between two nodes with the secret, nothing decides about a difference of days.
        let days_ms = if site == self.edge[1] || self.hubs.len() > 1 { -72 * HOUR_MS } else { unset_ms };
        let error_ms = self.pick(&[-30_000, -2 * HOUR_MS, days_ms, unset_ms]);
        self.leave(site);
        self.world.crash(site);
        self.world.skip_ms(self.rng.random_range(0..5) * HOUR_MS as u64);
        self.boot(site, error_ms);
        let (ttl_ms, written_ms) = (5 * MINUTE_MS, self.world.true_ms());
        self.put(site, json!({ "a": 1 }), Some(ttl_ms));
        self.patch(site, &json!({ "b": 2 }), None);
        let mut tolerance_ms = TOLERANCE_MS;
        if error_ms == -30_000 {
            // If a device gets the write before a hub has told the time, an error of under a minute stays in the deadline.
            tolerance_ms += 30_000;
        }
        if error_ms == unset_ms && self.rng.random_bool(0.5) {
            // The node does not know how long it was off.
            self.boot(site, error_ms);
            tolerance_ms += 2_000;
        }
        self.meet();
        let mut deadline_ms = written_ms + ttl_ms;
        if self.rng.random_bool(0.5) {
            deadline_ms = self.world.true_ms() + MINUTE_MS;
            tolerance_ms = TOLERANCE_MS;
            self.patch(site, &json!({ "a": 1 }), Some(MINUTE_MS));
        }
        self.expect_until(&json!({ "a": 1, "b": 2 }), deadline_ms, tolerance_ms)
    }

    fn clock_is_wrong_twice(&mut self) -> Result<(), String> {
        let site = self.pick(&[self.edge[0], self.edge[1]]);
        self.leave(site);
        self.boot(site, -(self.world.true_ms() as i64));
        let deadline_ms = self.world.true_ms() + 5 * MINUTE_MS;
        self.put(site, json!({ "a": 1 }), Some(5 * MINUTE_MS));
        for error_ms in self.pick(&[[-5 * HOUR_MS, -2 * HOUR_MS], [19 * YEAR_MS, 0]]) {
            self.run(5_000);
            self.world.set_clock_error_ms(site, error_ms);
        }
        self.run(5_000);
        self.meet();
        self.expect_until(&json!({ "a": 1 }), deadline_ms, TOLERANCE_MS)
    }

    fn box_is_wrong_beside_a_device(&mut self) -> Result<(), String> {
        let [edge, _, display] = self.edge;
        self.world.split(&[edge, display], &self.hubs);
        self.boot(edge, -2 * HOUR_MS);
        let display_error_ms = self.pick(&[0, -2 * HOUR_MS]);
        self.boot(display, display_error_ms);
        self.world.link(edge, display);
        let wait_ms = self.pick(&[0, SETTLE_MS]);
        self.run(wait_ms);
        let deadline_ms = self.world.true_ms() + 5 * MINUTE_MS;
        self.put(edge, json!({ "a": 1 }), Some(5 * MINUTE_MS));
        self.run(SETTLE_MS);
        self.meet();
        self.run(SETTLE_MS);
        self.expect_until(&json!({ "a": 1 }), deadline_ms, TOLERANCE_MS)
    }

    fn device_does_not_know_a_future_stamp(&mut self) -> Result<(), String> {
        let [edge, sensor, _] = self.edge;
        self.leave(edge);
        self.world.set_clock_error_ms(edge, YEAR_MS);
        self.put(edge, json!({ "by": "box" }), None);
        self.world.set_clock_error_ms(edge, 0);
        self.meet();
        self.put(sensor, json!({ "by": "sensor" }), None);
        self.run(6 * MINUTE_MS);
        self.expect(Some(&json!({ "by": "sensor" })), "the later write wins")
    }

    fn clock_jumps(&mut self) -> Result<(), String> {
        let (site, error_ms) =
            (self.pick(&[self.edge[0], self.edge[1]]), self.pick(&[2 * HOUR_MS, 19 * YEAR_MS]));
        let is_offline = self.rng.random_bool(0.7);
        if is_offline {
            self.leave(site);
        }
        let (content, deadline_ms) = (json!({ "celsius": 4 }), self.world.true_ms() + 5 * MINUTE_MS);
        self.put(site, content.clone(), Some(5 * MINUTE_MS));
        for error_ms in [error_ms, 0] {
            match is_offline && self.rng.random_bool(0.3) {
                true => self.boot(site, error_ms),
                false => self.world.set_clock_error_ms(site, error_ms),
            }
            self.run(15_000);
        }
        if self.world.get(site, &self.doc).is_none() {
            return Err("what a jump has hidden does not show again".to_owned());
        }
        self.meet();
        self.expect_until(&content, deadline_ms, TOLERANCE_MS)
    }

    fn stamp_is_from_the_future(&mut self) -> Result<(), String> {
        let (edge, hub) = (self.edge[0], self.hubs[0]);
        self.put(self.edge[1], json!({ "state": "new" }), None);
        self.leave(edge);
        let error_ms = self.pick(&[2 * HOUR_MS, YEAR_MS]);
        self.world.set_clock_error_ms(edge, error_ms);
        self.put(edge, json!({ "state": "installed" }), None);
        self.world.set_clock_error_ms(edge, 0);
        self.meet();
        let other = self.pick(&[edge, self.edge[1]]);
        let (first, last) = self.pick(&[(other, hub), (hub, other)]);
        self.leave(other);
        for state in ["opening", "open"] {
            self.put(first, json!({ "state": state }), None);
        }
        // The device gets the stamp with a reconciliation.
        self.run(if other == edge { TOLERANCE_MS } else { 20_000 });
        let deadline_ms = self.world.true_ms() + 2 * MINUTE_MS;
        self.put(last, json!({ "state": "locked" }), Some(2 * MINUTE_MS));
        self.meet();
        self.expect(Some(&json!({ "state": "locked" })), "the later write wins")?;
        self.expect_until(&json!({ "state": "locked" }), deadline_ms, TOLERANCE_MS)
    }

    fn device_writes_blindly(&mut self) -> Result<(), String> {
        let (sensor, hub) = (self.edge[1], self.pick(&self.hubs.clone()));
        self.put(sensor, json!({ "alarm": true }), None);
        self.patch(hub, &json!({ "alarm": false, "note": 1, "seen": 1 }), None);
        if self.rng.random_bool(0.5) {
            self.leave(sensor);
        }
        let expected = match self.rng.random_range(0..3) {
            0 => {
                self.put(sensor, json!({ "alarm": true }), None);
                Some(json!({ "alarm": true }))
            }
            1 => {
                self.patch(sensor, &json!({ "alarm": true, "seen": null }), None);
                Some(json!({ "alarm": true, "note": 1 }))
            }
            _ => {
                self.world.delete_row(sensor, &self.doc);
                None
            }
        };
        self.meet();
        self.expect(expected.as_ref(), "the later write of a device wins")
    }

    fn depot_deletes(&mut self) -> Result<(), String> {
        self.put(self.edge[1], json!({ "driver": "Anna" }), None);
        if self.rng.random_bool(0.5) {
            self.patch(self.hubs[0], &json!({ "seen": true }), None);
            self.run(10_000);
        }
        match self.rng.random_bool(0.5) {
            true => self.world.delete_row(self.hubs[0], &self.doc),
            false => self.patch(self.hubs[0], &json!({ "done": true }), Some(2_000)),
        }
        // An expiry starts no reconciliation.
        self.run(6 * MINUTE_MS);
        self.world.skip_ms(HORIZON_MS + MINUTE_MS);
        self.meet();
        self.expect(None, "a delete at the depot stays")
    }

    fn id_is_used_again(&mut self) -> Result<(), String> {
        let away = self.pick(&[self.edge[0], self.edge[2]]);
        let [first, second] = [(); 2].map(|()| self.pick(&self.hubs.clone()));
        let ttl_ms = self.pick(&[None, Some(10 * MINUTE_MS)]);
        self.put(first, json!({ "patient": "Anna", "allergy": "penicillin" }), ttl_ms);
        // Time for a sync checkpoint.
        self.run(2 * MINUTE_MS);
        self.leave(away);
        if ttl_ms.is_none() {
            self.world.delete_row(first, &self.doc);
        }
        self.run(1_000);
        let away_ms = self.pick(&[HOUR_MS as u64, HORIZON_MS + MINUTE_MS]);
        self.world.skip_ms(away_ms);
        self.run(SETTLE_MS);
        self.put(second, json!({ "patient": "Ben" }), None);
        self.meet();
        self.expect(Some(&json!({ "patient": "Ben" })), "a new document has no fields of the old one")
    }

    fn fields_are_removed(&mut self) -> Result<(), String> {
        let (edge, hub) = (self.edge[0], self.hubs[0]);
        let names = || (0..70).map(|number| format!("f{number}"));
        self.put(hub, names().map(|name| (name, 1)).collect(), None);
        let removed_count = self.rng.random_range(25..70);
        let is_edited = self.rng.random_bool(0.5);
        // A node that edits may miss up to 32 removals, and any other one all of them.
        let left_count = if is_edited { self.rng.random_range(1..=25) } else { removed_count };
        for (number, name) in names().enumerate().take(removed_count) {
            if number + left_count == removed_count {
                self.run(1_000);
                self.leave(edge);
            }
            self.world.remove_fields(hub, &self.doc, [name]);
        }
        if is_edited {
            self.patch(edge, &json!({ "f69": 2 }), None);
        }
        self.meet();
        let value = |name: &str| if is_edited && name == "f69" { 2 } else { 1 };
        let expected = names().skip(removed_count).map(|name| (name.clone(), value(&name))).collect();
        self.expect(Some(&expected), "a removed field stays removed")
    }

    fn expired_document_is_edited(&mut self) -> Result<(), String> {
        let site = self.pick(&[self.edge[0], self.hubs[0]]);
        self.put(self.hubs[0], json!({ "gate": "north" }), Some(2_000));
        let wait_ms = self.pick(&[1_500, SETTLE_MS]);
        self.run(wait_ms);
        self.world.edit_row(site, &self.doc, &json!({ "gate": "north" }), json!({ "gate": "south" }));
        self.meet();
        self.expect(None, "an edit does not make an expired document permanent")
    }

    fn display_gets_an_old_write(&mut self) -> Result<(), String> {
        let [edge, _, display] = self.edge;
        self.world.link(edge, display);
        self.leave(edge);
        self.put(edge, json!({ "exit": "north" }), None);
        self.world.skip_ms(HORIZON_MS + MINUTE_MS);
        self.put(self.hubs[0], json!({ "lunch": "soup" }), None);
        self.run(SETTLE_MS);
        self.world.split(&[display], &self.hubs);
        self.world.heal(edge, display);
        self.run(SETTLE_MS);
        self.world.run_until_rows_rest()?;
        self.meet();
        self.expect(Some(&json!({ "exit": "north", "lunch": "soup" })), "concurrent writes merge")
    }

    fn all_are_off(&mut self) -> Result<(), String> {
        let (hub, display) = (self.hubs[0], self.edge[2]);
        self.put(hub, json!({ "celsius": 4 }), Some(24 * HOUR_MS as u64));
        // The display may run on, and so know more about the time than its hub.
        let running = self.pick(&[None, Some(display)]);
        let stopped = self.world.sites().into_iter().filter(|site| Some(*site) != running);
        stopped.for_each(|site| self.world.crash(site));
        self.world.skip_ms(62 * HOUR_MS as u64);
        [hub, display].into_iter().for_each(|site| self.world.restart(site));
        self.run(SETTLE_MS);
        self.world.run_until_rows_rest()?;
        if !self.world.peers(display).iter().any(|peer| peer.in_sync) {
            return Err("the display does not get in sync with a single hub".to_owned());
        }
        self.world.sites().into_iter().for_each(|site| self.world.restart(site));
        self.meet();
        self.expect(None, "a write lives no longer than its ttl")
    }

    fn note_meets_a_removed_field(&mut self) -> Result<(), String> {
        let sensor = self.edge[1];
        self.put(sensor, json!({ "bar": 0, "fault": "dry run" }), None);
        self.leave(sensor);
        for _ in 0..self.rng.random_range(1..=2) {
            self.put(sensor, json!({ "bar": 3 }), None);
        }
        self.patch(self.hubs[0], &json!({ "note": "checked" }), None);
        self.meet();
        self.expect(Some(&json!({ "bar": 3, "note": "checked" })), "a removed field stays removed")
    }

    fn documents_vanish(&mut self) -> Result<(), String> {
        let (edge, hub, setting) = (self.edge[0], self.hubs[0], format!("{SETTINGS}/p"));
        self.put(hub, json!({ "open": true }), None);
        self.world.check_reader(edge, "p")?;
        if self.rng.random_bool(0.5) {
            self.world.take(edge, "other");
            self.run(SETTLE_MS);
            self.world.delete_row(hub, &self.doc);
            self.world.skip_ms(self.rng.random_range(0..2) * 2 * HORIZON_MS);
            self.run(SETTLE_MS);
            self.world.take(edge, "*");
            return Ok(());
        }
        self.world.delete(hub, &setting);
        self.world.put(hub, &self.doc.replace('~', ""), json!({ "history": true }));
        self.run(5_000);
        self.world.check_reader(edge, "p")?;
        self.world.put(hub, &setting, json!({ "history": "latest" }));
        Ok(())
    }
}
