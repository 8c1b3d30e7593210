//! The episodes of a lifecycle run.

use peat_mesh_core::latest::{HORIZON_MS, SETTINGS};
use rand::RngExt;
use serde_json::json;

use super::LifecycleScenario;
use crate::verdict::{Promise, Violation};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
/// The time for which an episode leaves nodes in a state in which they cannot get in sync, in milliseconds.
const WHILE_MS: u64 = 40_000;
/// How far a deadline can be from the right one, in milliseconds.
const TOLERANCE_MS: u64 = 3_000;

impl LifecycleScenario {
    pub(super) fn clock_is_behind(&mut self) -> Result<(), Violation> {
        let site = self.pick_slow_node();
        let unset_ms = -(self.world.true_ms() as i64);
        // Between two nodes with the secret, nothing decides about a difference of days.
        let days_ms = if site == self.edge[1] || self.hubs.len() > 1 { -72 * HOUR_MS } else { unset_ms };
        let error_ms = self.pick(&[-30_000, -2 * HOUR_MS, days_ms, unset_ms]);
        self.leave(site)?;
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
        self.meet()?;
        let mut deadline_ms = written_ms + ttl_ms;
        if self.rng.random_bool(0.5) {
            deadline_ms = self.world.true_ms() + MINUTE_MS;
            tolerance_ms = TOLERANCE_MS;
            self.patch(site, &json!({ "a": 1 }), Some(MINUTE_MS));
        }
        self.expect_until(&json!({ "a": 1, "b": 2 }), deadline_ms, tolerance_ms)
    }

    pub(super) fn clock_is_wrong_twice(&mut self) -> Result<(), Violation> {
        let site = self.pick_slow_node();
        self.leave(site)?;
        self.boot(site, -(self.world.true_ms() as i64));
        let deadline_ms = self.world.true_ms() + 5 * MINUTE_MS;
        self.put(site, json!({ "a": 1 }), Some(5 * MINUTE_MS));
        let errors_ms = [[-5 * HOUR_MS, -2 * HOUR_MS], [19 * YEAR_MS, 0]];
        for error_ms in self.pick(&errors_ms[..=usize::from(self.is_hostile)]) {
            self.run(5_000);
            self.world.set_clock_error_ms(site, error_ms);
        }
        self.run(5_000);
        self.meet()?;
        self.expect_until(&json!({ "a": 1 }), deadline_ms, TOLERANCE_MS)
    }

    pub(super) fn box_is_wrong_beside_a_device(&mut self) -> Result<(), Violation> {
        let [edge, _, display] = self.edge;
        self.world.split(&[edge, display], &self.hubs);
        self.boot(edge, -2 * HOUR_MS);
        let display_error_ms = self.pick(&[0, -2 * HOUR_MS]);
        self.boot(display, display_error_ms);
        self.world.link(edge, display);
        let wait_ms = self.pick(&[0, WHILE_MS]);
        self.run(wait_ms);
        let deadline_ms = self.world.true_ms() + 5 * MINUTE_MS;
        self.put(edge, json!({ "a": 1 }), Some(5 * MINUTE_MS));
        self.run(WHILE_MS);
        self.meet()?;
        self.run(WHILE_MS);
        self.expect_until(&json!({ "a": 1 }), deadline_ms, TOLERANCE_MS)
    }

    pub(super) fn device_does_not_know_a_future_stamp(&mut self) -> Result<(), Violation> {
        let [edge, sensor, _] = self.edge;
        self.leave(edge)?;
        self.world.set_clock_error_ms(edge, YEAR_MS);
        self.put(edge, json!({ "by": "box" }), None);
        self.world.set_clock_error_ms(edge, 0);
        self.meet()?;
        self.put(sensor, json!({ "by": "sensor" }), None);
        self.run(6 * MINUTE_MS);
        self.expect(Some(&json!({ "by": "sensor" })), Promise::Order, "the later write wins")
    }

    pub(super) fn clock_jumps(&mut self) -> Result<(), Violation> {
        let (site, error_ms) =
            (self.pick(&[self.edge[0], self.edge[1]]), self.pick(&[2 * HOUR_MS, 19 * YEAR_MS]));
        let is_offline = self.rng.random_bool(0.7);
        if is_offline {
            self.leave(site)?;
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
            return Err(Promise::Lifetime.broken("what a jump has hidden does not show again"));
        }
        self.meet()?;
        self.expect_until(&content, deadline_ms, TOLERANCE_MS)
    }

    pub(super) fn stamp_is_from_the_future(&mut self) -> Result<(), Violation> {
        let (edge, hub) = (self.edge[0], self.hubs[0]);
        self.put(self.edge[1], json!({ "state": "new" }), None);
        self.leave(edge)?;
        let error_ms = self.pick(&[2 * HOUR_MS, YEAR_MS]);
        self.world.set_clock_error_ms(edge, error_ms);
        self.put(edge, json!({ "state": "installed" }), None);
        self.world.set_clock_error_ms(edge, 0);
        // Each node continues the stamp from the moment at which it gets it. The manual promises no order between nodes that get it
        // at different times, so the box must not meet the display first.
        self.world.heal(edge, hub);
        self.settle()?;
        self.meet()?;
        let other = self.pick(&[edge, self.edge[1]]);
        let (first, last) = self.pick(&[(other, hub), (hub, other)]);
        self.leave(other)?;
        for state in ["opening", "open"] {
            self.put(first, json!({ "state": state }), None);
        }
        // The device gets the stamp with a reconciliation.
        self.run(if other == edge { TOLERANCE_MS } else { 20_000 });
        let deadline_ms = self.world.true_ms() + 2 * MINUTE_MS;
        self.put(last, json!({ "state": "locked" }), Some(2 * MINUTE_MS));
        self.meet()?;
        self.expect(Some(&json!({ "state": "locked" })), Promise::Order, "the later write wins")?;
        self.expect_until(&json!({ "state": "locked" }), deadline_ms, TOLERANCE_MS)
    }

    pub(super) fn device_writes_blindly(&mut self) -> Result<(), Violation> {
        let (sensor, hub) = (self.edge[1], self.pick(&self.hubs.clone()));
        self.put(sensor, json!({ "alarm": true }), None);
        self.patch(hub, &json!({ "alarm": false, "note": 1, "seen": 1 }), None);
        if self.rng.random_bool(0.5) {
            self.leave(sensor)?;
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
        self.meet()?;
        self.expect(expected.as_ref(), Promise::Order, "the later write of a device wins")
    }

    pub(super) fn depot_deletes(&mut self) -> Result<(), Violation> {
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
        self.meet()?;
        self.expect(None, Promise::Deletion, "a delete at the depot stays")
    }

    pub(super) fn id_is_used_again(&mut self) -> Result<(), Violation> {
        let away = self.pick(&[self.edge[0], self.edge[2]]);
        let [first, second] = [(); 2].map(|()| self.pick(&self.hubs.clone()));
        let ttl_ms = self.pick(&[None, Some(10 * MINUTE_MS)]);
        self.put(first, json!({ "patient": "Anna", "allergy": "penicillin" }), ttl_ms);
        // Time for a sync checkpoint.
        self.run(2 * MINUTE_MS);
        self.leave(away)?;
        if ttl_ms.is_none() {
            self.world.delete_row(first, &self.doc);
        }
        self.run(1_000);
        let away_ms = self.pick(&[HOUR_MS as u64, HORIZON_MS + MINUTE_MS]);
        self.world.skip_ms(away_ms);
        self.settle()?;
        self.put(second, json!({ "patient": "Ben" }), None);
        self.meet()?;
        self.expect(
            Some(&json!({ "patient": "Ben" })),
            Promise::Deletion,
            "a new document has no fields of the old one",
        )
    }

    pub(super) fn fields_are_removed(&mut self) -> Result<(), Violation> {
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
                self.leave(edge)?;
            }
            self.world.remove_fields(hub, &self.doc, [name]);
        }
        if is_edited {
            self.patch(edge, &json!({ "f69": 2 }), None);
        }
        self.meet()?;
        let value = |name: &str| if is_edited && name == "f69" { 2 } else { 1 };
        let expected = names().skip(removed_count).map(|name| (name.clone(), value(&name))).collect();
        self.expect(Some(&expected), Promise::Deletion, "a removed field stays removed")
    }

    pub(super) fn expired_document_is_edited(&mut self) -> Result<(), Violation> {
        let site = self.pick(&[self.edge[0], self.hubs[0]]);
        self.put(self.hubs[0], json!({ "gate": "north" }), Some(2_000));
        let wait_ms = self.pick(&[1_500, WHILE_MS]);
        self.run(wait_ms);
        self.world.edit_row(site, &self.doc, &json!({ "gate": "north" }), json!({ "gate": "south" }));
        self.meet()?;
        self.expect(None, Promise::Expiry, "an edit does not make an expired document permanent")
    }

    pub(super) fn display_gets_an_old_write(&mut self) -> Result<(), Violation> {
        let [edge, _, display] = self.edge;
        self.world.link(edge, display);
        self.leave(edge)?;
        self.put(edge, json!({ "exit": "north" }), None);
        self.world.skip_ms(HORIZON_MS + MINUTE_MS);
        self.put(self.hubs[0], json!({ "lunch": "soup" }), None);
        self.settle()?;
        self.world.split(&[display], &self.hubs);
        self.world.heal(edge, display);
        self.run(WHILE_MS);
        self.world.run_until_rows_rest()?;
        self.meet()?;
        self.expect(
            Some(&json!({ "exit": "north", "lunch": "soup" })),
            Promise::Durability,
            "concurrent writes merge",
        )
    }

    pub(super) fn all_are_off(&mut self) -> Result<(), Violation> {
        let (hub, display) = (self.hubs[0], self.edge[2]);
        self.put(hub, json!({ "celsius": 4 }), Some(24 * HOUR_MS as u64));
        // The display may run on, and so know more about the time than its hub.
        let running = self.pick(&[None, Some(display)]);
        let stopped = self.world.sites().into_iter().filter(|site| Some(*site) != running);
        stopped.for_each(|site| self.world.crash(site));
        self.world.skip_ms(62 * HOUR_MS as u64);
        [hub, display].into_iter().for_each(|site| self.world.restart(site));
        self.run(WHILE_MS);
        self.world.run_until_rows_rest()?;
        if !self.world.peers(display).iter().any(|peer| peer.in_sync) {
            return Err(Promise::Convergence.broken("the display does not get in sync with a single hub"));
        }
        self.world.sites().into_iter().for_each(|site| self.world.restart(site));
        self.meet()?;
        self.expect(None, Promise::Expiry, "a write lives no longer than its ttl")
    }

    pub(super) fn note_meets_a_removed_field(&mut self) -> Result<(), Violation> {
        let sensor = self.edge[1];
        self.put(sensor, json!({ "bar": 0, "fault": "dry run" }), None);
        self.leave(sensor)?;
        for _ in 0..self.rng.random_range(1..=2) {
            self.put(sensor, json!({ "bar": 3 }), None);
        }
        self.patch(self.hubs[0], &json!({ "note": "checked" }), None);
        self.meet()?;
        self.expect(
            Some(&json!({ "bar": 3, "note": "checked" })),
            Promise::Deletion,
            "a removed field stays removed",
        )
    }

    pub(super) fn documents_vanish(&mut self) -> Result<(), Violation> {
        let (edge, hub, setting) = (self.edge[0], self.hubs[0], format!("{SETTINGS}/p"));
        self.put(hub, json!({ "open": true }), None);
        self.world.check_reader(edge, "p")?;
        if self.rng.random_bool(0.5) {
            self.world.take(edge, "other");
            self.run(WHILE_MS);
            self.world.delete_row(hub, &self.doc);
            self.world.skip_ms(self.rng.random_range(0..2) * 2 * HORIZON_MS);
            self.run(WHILE_MS);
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
