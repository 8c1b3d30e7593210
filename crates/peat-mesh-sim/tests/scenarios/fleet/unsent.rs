//! Writes that no hub has yet, while the clock, the power and the disk of their leaf fail.

use peat_mesh_core::clock::ClockRule;
use peat_mesh_core::latest::{HORIZON_MS, Lifetime};
use peat_mesh_core::store::Store;
use peat_mesh_sim::{ClockKind, FleetWorld, Kind, OmittedRule, Site, Weather, World};
use serde_json::json;

use super::{SETTLE_MS, has, rights, settle, truck};
use crate::random::{assert_all_pass, assert_noticed};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const WEEK_MS: u64 = 7 * DAY_MS;
const YEARS_MS: i64 = 19 * 365 * DAY_MS as i64;
const PARCEL: &str = "p~/truck-7:parcel";

/// A leaf that was in sync with its hub, and has no link now. Both have the permanent document [`PARCEL`].
struct Van {
    fleet: FleetWorld,
    hub: Site,
    leaf: Site,
}

impl Van {
    fn new(clock: ClockKind, omitted: Option<ClockRule>) -> Self {
        let mut world = World::new(1);
        omitted.into_iter().for_each(|rule| world.omit(OmittedRule::Clock(rule)));
        let mut fleet = FleetWorld::new(world, 1);
        let (hub, leaf) = (fleet.hubs[0], fleet.add([truck(7)])[0]);
        fleet.world.set_clock_kind(leaf, clock);
        settle(&mut fleet);
        fleet.world.put_row(leaf, PARCEL, json!({}), None);
        settle(&mut fleet);
        let mut van = Self { fleet, hub, leaf };
        van.leave();
        van
    }

    fn leave(&mut self) {
        self.fleet.world.disconnect(self.hub, self.leaf);
        self.fleet.world.run_for(SETTLE_MS);
    }

    fn meet(&mut self) {
        self.fleet.world.heal_all();
        self.fleet.world.run_for(SETTLE_MS);
    }

    fn write(&mut self, numbers: std::ops::Range<usize>, ttl_ms: u64) {
        numbers
            .for_each(|n| self.fleet.world.put_row(self.leaf, &reading(n), json!({ "n": n }), Some(ttl_ms)));
        self.fleet.world.run_for(1_000);
    }

    fn off(&mut self, ms: u64) {
        self.fleet.world.crash(self.leaf);
        self.fleet.world.skip_ms(ms);
        self.fleet.world.restart(self.leaf);
        self.fleet.world.run_for(1_000);
    }

    fn set_clock(&mut self, error_ms: i64) {
        self.fleet.world.set_clock_error_ms(self.leaf, error_ms);
        self.fleet.world.run_for(1_000);
    }

    fn run_days(&mut self, count: u64) {
        for _ in 0..count {
            self.fleet.world.skip_ms(DAY_MS);
            self.fleet.world.run_for(1_000);
        }
    }

    fn delivered_count(&self, count: usize) -> usize {
        (0..count).filter(|n| has(&self.fleet, self.hub, &reading(*n))).count()
    }

    /// Returns how long the hub keeps a reading from now on, in hours.
    fn hours_left(&self, number: usize) -> u64 {
        let row = self.fleet.world.store(self.hub).row(&reading(number).parse().unwrap()).unwrap().unwrap();
        let deadline_ms = Lifetime::read(&row.bytes).unwrap().deadline_ms.unwrap();
        (deadline_ms - self.fleet.world.true_ms() + HOUR_MS / 2) / HOUR_MS
    }

    fn expired_count(&self) -> u64 {
        self.fleet.world.expired_writes_count(self.leaf)
    }

    fn lost_count(&self) -> u64 {
        self.fleet.world.lost_writes_count(self.leaf)
    }

    /// Writes the position without a hub, stays off for the night, and meets the hub again.
    fn park_with_unsent_position(&mut self) {
        self.leave();
        self.write(0..1, HOUR_MS);
        self.off(DAY_MS - HOUR_MS);
        self.meet();
    }

    fn run_hour(&mut self) {
        self.fleet.world.skip_ms(HOUR_MS);
        self.fleet.world.run_for(1_000);
    }
}

fn reading(number: usize) -> String {
    format!("p~/truck-7:{number}")
}

/// Checks that a story ends well, and only with a rule.
#[track_caller]
fn needs(rule: ClockRule, clock: ClockKind, story: impl Fn(&mut Van) -> bool) {
    let mut van = Van::new(clock, None);
    assert!(story(&mut van));
    assert_eq!(van.fleet.check_leaves(|_| true), Ok(()));
    assert!(!story(&mut Van::new(clock, Some(rule))), "without {rule:?}");
}

#[test]
fn readings_of_a_clock_that_has_stood_still_outlive_a_restart() {
    needs(ClockRule::StoredSpans, ClockKind::Stopping, |van| {
        van.off(10 * DAY_MS);
        van.write(0..3, WEEK_MS);
        van.off(HOUR_MS);
        van.meet();
        // The hour without power does not count.
        van.delivered_count(3) == 3 && van.hours_left(0) == 168
    });
}

#[test]
fn readings_outlive_a_new_invitation() {
    let mut van = Van::new(ClockKind::Stopping, None);
    van.off(10 * DAY_MS);
    van.write(0..3, WEEK_MS);
    van.fleet.invite(van.leaf, truck(7).1, 1);
    van.meet();
    assert_eq!(van.delivered_count(3), 3);
}

#[test]
fn start_with_a_clock_that_is_years_ahead_does_not_age_earlier_writes() {
    needs(ClockRule::NotEarlier, ClockKind::Battery, |van| {
        van.off(0);
        van.write(0..1, WEEK_MS);
        van.fleet.world.crash(van.leaf);
        van.fleet.world.set_clock_error_ms(van.leaf, YEARS_MS);
        van.off(HOUR_MS);
        van.write(1..2, WEEK_MS);
        van.meet();
        van.delivered_count(2) == 2 && [0, 1].map(|n| van.hours_left(n)) == [167, 168]
    });
}

#[test]
fn write_from_the_future_of_an_earlier_run_counts_as_written_at_the_meeting() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.set_clock(YEARS_MS);
    van.write(0..1, WEEK_MS);
    van.off(HOUR_MS);
    van.meet();
    assert_eq!(van.hours_left(0), 168);
}

#[test]
fn readings_get_the_time_of_a_jump_before_it_removes_them() {
    needs(ClockRule::CorrectionFirst, ClockKind::Stopping, |van| {
        van.off(10 * DAY_MS);
        van.write(0..3, WEEK_MS);
        van.set_clock(0);
        van.run_days(2);
        van.meet();
        van.delivered_count(3) == 3 && van.hours_left(0) == 120
    });
}

#[test]
fn full_disk_has_space_for_the_correction() {
    needs(ClockRule::Reserve, ClockKind::Stopping, |van| {
        van.off(10 * DAY_MS);
        van.write(0..9, WEEK_MS);
        van.fleet.world.fill_disk(van.leaf, 100);
        van.meet();
        van.delivered_count(9) == 9
    });
}

#[test]
fn leaf_does_not_go_back_behind_the_time_of_its_hub() {
    needs(ClockRule::Floor, ClockKind::Stopping, |van| {
        van.off(10 * DAY_MS);
        van.meet();
        van.leave();
        van.run_days(2);
        van.off(0);
        let is_right = van.fleet.world.true_ms() - van.fleet.world.node_ms(van.leaf) < 60_000;
        van.meet();
        is_right
    });
}

#[test]
fn delete_and_deadline_of_a_parked_leaf_reach_its_hub() {
    for has_deadline in [false, true] {
        needs(ClockRule::Renewal, ClockKind::Battery, |van| {
            match has_deadline {
                true => van.fleet.world.put_row(van.leaf, PARCEL, json!({}), Some(HOUR_MS)),
                false => van.fleet.world.delete_row(van.leaf, PARCEL),
            }
            van.fleet.world.run_for(1_000);
            van.run_days(35);
            van.off(35 * DAY_MS);
            van.meet();
            !has(&van.fleet, van.hub, PARCEL) && !has(&van.fleet, van.leaf, PARCEL)
        });
    }
}

#[test]
fn renewed_delete_spares_a_later_edit() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.fleet.world.delete_row(van.leaf, PARCEL);
    van.run_days(1);
    van.fleet.world.set_fields(van.hub, PARCEL, json!({ "note": "keep" }), None);
    van.run_days(70);
    van.meet();
    assert_eq!(van.fleet.world.get(van.leaf, PARCEL), Some(json!({ "note": "keep" })));
}

#[test]
fn leaf_whose_clock_is_years_ahead_deletes_no_document_that_it_has_patched() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.fleet.world.patch_row(van.hub, PARCEL, &json!({ "due": 1 }), Some(365 * DAY_MS));
    van.meet();
    van.leave();
    van.fleet.world.patch_row(van.leaf, PARCEL, &json!({ "seen": 1 }), None);
    van.run_days(1);
    van.set_clock(YEARS_MS);
    van.run_days(3);
    van.meet();
    assert_eq!(van.fleet.world.get(van.hub, PARCEL), Some(json!({ "due": 1, "seen": 1 })));
}

#[test]
fn write_only_leaf_deletes_a_document_that_its_hub_has_made_permanent() {
    let mut fleet = super::hubs(1, 1);
    let (hub, leaf) = (fleet.hubs[0], fleet.add([("truck-7".to_owned(), rights("", "p/truck-7"))])[0]);
    settle(&mut fleet);
    fleet.world.put_row(leaf, PARCEL, json!({ "n": 1 }), Some(DAY_MS));
    settle(&mut fleet);
    fleet.world.put_row(hub, PARCEL, json!({ "n": 2 }), None);
    let mut van = Van { fleet, hub, leaf };
    van.leave();
    van.fleet.world.delete_row(leaf, PARCEL);
    van.fleet.world.run_for(1_000);
    van.run_days(3);
    van.meet();
    assert!(!has(&van.fleet, hub, PARCEL));
}

#[test]
fn hub_keeps_sending_rows_when_the_leaves_whose_clocks_it_knows_have_gone() {
    let mut fleet = super::hubs(1, 1);
    let (hub, first) = (fleet.hubs[0], fleet.add((10..40).map(truck)));
    settle(&mut fleet);
    let leaf = fleet.add([truck(7)])[0];
    settle(&mut fleet);
    first.into_iter().for_each(|site| fleet.world.crash(site));
    fleet.world.run_for(30_000);
    fleet.world.put_row(hub, PARCEL, json!({}), None);
    fleet.world.run_for(1_000);
    assert!(has(&fleet, leaf, PARCEL));
}

#[test]
fn rows_that_a_hub_sends_back_after_its_weekend_cross_once_and_are_not_counted() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.meet();
    van.write(0..3, HOUR_MS);
    van.fleet.world.run_for(SETTLE_MS);
    van.fleet.world.crash(van.hub);
    van.fleet.world.run_for(SETTLE_MS);
    van.write(3..4, WEEK_MS);
    van.run_days(3);
    van.fleet.world.reset_traffic();
    van.fleet.world.restart(van.hub);
    for _ in 0..3 {
        van.meet();
        assert_eq!(van.fleet.check_leaves(|_| true), Ok(()));
        van.leave();
        van.off(HOUR_MS);
    }
    assert_eq!((van.expired_count(), van.fleet.world.traffic().sent_to(van.leaf, &reading(0))), (0, 1));
}

#[test]
fn delete_that_a_hub_has_confirmed_ends_also_at_a_leaf_that_never_pauses() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.meet();
    van.fleet.world.delete_row(van.leaf, PARCEL);
    // Faster than the answer to a probe.
    for n in 0..2_000 {
        van.fleet.world.put_row(van.leaf, "p~/truck-7", json!({ "n": n }), None);
        van.fleet.world.run_for(60);
    }
    van.fleet.world.keep_confirmation(van.leaf);
    van.fleet.world.disconnect(van.hub, van.leaf);
    van.run_days(HORIZON_MS / DAY_MS + 1);
    assert_eq!(van.fleet.world.heads(van.leaf, PARCEL), None);
}

#[test]
fn power_cut_within_the_correction_loses_no_reading() {
    for clock in [ClockKind::Stopping, ClockKind::Forgetting] {
        let mut van = Van::new(clock, None);
        van.off(10 * DAY_MS);
        van.write(0..1_500, WEEK_MS);
        van.fleet.world.cut_power_after(van.leaf, 0);
        van.meet();
        assert!(!van.fleet.world.is_up(van.leaf) && van.delivered_count(1_500) == 0);
        van.leave();
        van.off(0);
        van.run_days(2);
        van.meet();
        assert_eq!((van.delivered_count(1_500), van.hours_left(0), van.hours_left(1_499)), (1_500, 120, 120));
    }
}

#[test]
fn failing_disk_holds_back_misdated_rows_and_nothing_else() {
    let mut van = Van::new(ClockKind::Stopping, None);
    van.off(DAY_MS);
    van.write(0..3, WEEK_MS);
    van.fleet.world.put(van.leaf, "orders/truck-7:1", json!({}));
    van.fleet.world.run_for(1_000);
    van.fleet.world.set_disk_failing(van.leaf, true);
    van.meet();
    assert!(has(&van.fleet, van.hub, "orders/truck-7:1") && van.delivered_count(3) == 0);
    van.fleet.world.set_disk_failing(van.leaf, false);
    settle(&mut van.fleet);
    assert_eq!((van.delivered_count(3), van.hours_left(0)), (3, 168));
}

#[test]
fn readings_of_more_clocks_than_a_node_remembers_keep_their_doubt() {
    let mut van = Van::new(ClockKind::Stopping, None);
    van.off(10 * DAY_MS);
    for n in 0..100 {
        van.set_clock(-10 * DAY_MS as i64 - n as i64 % 7 * 5_000 - 30_000);
        van.write(n..n + 1, WEEK_MS);
        van.off(0);
    }
    van.meet();
    assert_eq!((van.delivered_count(100), van.hours_left(0), van.hours_left(99)), (100, 168, 168));
}

#[test]
fn writes_that_expire_without_a_hub_are_counted_once() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.write(0..3, 5_000);
    van.write(3..7, DAY_MS);
    van.write(7..9, WEEK_MS);
    van.fleet.world.run_for(30_000);
    assert_eq!(van.expired_count(), 3);
    // The leaf hides the next four after its start, but removes them only when its hub has confirmed the time.
    van.off(2 * DAY_MS);
    van.meet();
    assert_eq!((van.expired_count(), van.delivered_count(9)), (7, 2));
    van.leave();
    van.off(WEEK_MS);
    van.meet();
    assert_eq!(van.expired_count(), 7);
}

#[test]
fn expired_position_that_is_replaced_each_morning_is_never_lost() {
    let mut van = Van::new(ClockKind::Battery, None);
    for night in 1..=3 {
        van.park_with_unsent_position();
        assert_eq!((van.expired_count(), van.lost_count()), (night, 0));
        van.write(0..1, HOUR_MS);
        van.off(0);
        van.run_hour();
        assert_eq!(van.lost_count(), 0);
    }
}

#[test]
fn expired_write_is_lost_unless_it_is_replaced_and_until_it_is() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.park_with_unsent_position();
    van.run_hour();
    assert_eq!(van.lost_count(), 1);
    van.off(0);
    assert_eq!(van.lost_count(), 1);
    van.write(0..1, HOUR_MS);
    assert_eq!(van.lost_count(), 0);
}

#[test]
fn replaced_positions_neither_hide_a_lost_reading_nor_prolong_its_week() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.write(1..2, HOUR_MS);
    van.park_with_unsent_position();
    for day in 1..=8 {
        van.write(0..1, HOUR_MS);
        van.run_hour();
        assert_eq!(van.lost_count(), u64::from(day <= 7), "day {day}");
        van.park_with_unsent_position();
        assert_eq!(van.lost_count() > 0, day < 7, "day {day}");
    }
}

#[test]
fn write_that_the_disk_rejects_replaces_no_expired_write() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.park_with_unsent_position();
    van.fleet.world.set_disk_failing(van.leaf, true);
    van.write(0..1, HOUR_MS);
    van.run_hour();
    assert_eq!(van.lost_count(), 1);
}

#[test]
fn writes_that_a_hub_has_got_are_not_counted() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.meet();
    van.write(0..3, 2_000);
    van.fleet.world.run_for(20_000);
    van.write(3..6, HOUR_MS);
    van.off(DAY_MS);
    van.meet();
    assert_eq!(van.expired_count(), 0);
}

#[test]
fn write_into_a_dead_link_is_counted() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.meet();
    // As with QUIC, the hub is silent for a while before the connection ends.
    van.fleet.world.set_weather(Weather { silence_ms: 10_000..=10_000, ..Weather::calm() });
    van.fleet.world.disconnect(van.hub, van.leaf);
    van.write(0..1, 20_000);
    van.fleet.world.run_for(SETTLE_MS);
    assert_eq!(van.expired_count(), 1);
}

#[test]
#[ignore = "extended: a large simulation"]
fn unsent_writes_arrive_in_random_scenarios() {
    assert_all_pass(Kind::Unsent, 100);
}

#[test]
#[ignore = "extended: a large simulation"]
fn random_scenarios_notice_each_omitted_rule() {
    for (rule, violation) in [
        (ClockRule::StoredSpans, "ends before its time"),
        (ClockRule::CorrectionFirst, "ends before its time"),
        (ClockRule::Floor, "earlier than the last time of its hub"),
        (ClockRule::Renewal, "the delete of"),
    ] {
        assert_noticed(Kind::Unsent, 250, OmittedRule::Clock(rule), violation);
    }
}

#[test]
fn write_from_the_future_does_not_count_as_running_time_at_the_next_start() {
    let mut van = Van::new(ClockKind::Battery, None);
    van.set_clock(400 * DAY_MS as i64);
    van.write(0..1, WEEK_MS);
    van.set_clock(0);
    van.off(0);
    let world = &van.fleet.world;
    assert!(world.node_ms(van.leaf).abs_diff(world.true_ms()) < 2_000);
}

#[test]
fn readings_of_a_new_leaf_outlive_a_restart_before_its_first_contact() {
    let mut van = Van::new(ClockKind::Stopping, None);
    van.off(10 * DAY_MS);
    van.fleet.world.replace_disk(van.leaf);
    van.write(0..3, WEEK_MS);
    van.off(0);
    van.meet();
    assert_eq!((van.delivered_count(3), van.hours_left(0)), (3, 168));
}

#[test]
fn delete_of_a_restored_leaf_covers_the_corrected_write_of_its_earlier_key() {
    let mut van = Van::new(ClockKind::Forgetting, None);
    van.fleet.world.replace_disk(van.leaf);
    van.fleet.world.put_row(van.leaf, &reading(0), json!({}), None);
    van.fleet.world.run_for(1_000);
    van.fleet.world.backup(van.leaf);
    van.fleet.invite(van.leaf, truck(7).1, 1);
    van.meet();
    assert_eq!(van.delivered_count(1), 1);
    van.leave();
    van.fleet.world.restore_backup(van.leaf);
    van.fleet.world.run_for(1_000);
    van.fleet.world.delete_row(van.leaf, &reading(0));
    van.fleet.world.run_for(1_000);
    van.meet();
    assert_eq!(van.delivered_count(1), 0);
}
