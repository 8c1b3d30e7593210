//! Wrong clocks, one-way devices and readers that resume.

use peat_mesh_core::latest::{HORIZON_MS, Lifetime, RowExpiry};
use peat_mesh_core::store::Store;
use peat_mesh_core::write::QueueRule;
use peat_mesh_sim::{Kind, OmittedRule, Site, Weather, World};
use serde_json::json;

use crate::random::{assert_all_pass, assert_noticed};

const HOUR_MS: u64 = 3_600_000;
const ROW: &str = "p~/a";

/// Returns a depot and a box that have the setting, and are not linked. The box has started with a wrong clock.
fn apart(error_ms: i64) -> (World, Site, Site) {
    let mut world = World::new(1);
    let [depot, edge] = world.nodes(["depot", "box"]);
    world.keep_latest(depot, "p");
    world.set_clock_error_ms(edge, error_ms);
    world.copy_disk(depot, edge);
    (world, depot, edge)
}

fn deadline_ms(world: &World, site: Site) -> Option<u64> {
    let row = world.store(site).row(&ROW.parse().expect("a valid address")).expect("the store works")?;
    Lifetime::read(&row.bytes)?.deadline_ms
}

#[test]
#[ignore = "extended: a large simulation"]
fn promises_hold_in_random_episodes() {
    assert_all_pass(Kind::Lifecycle, 20);
}

#[test]
#[ignore = "extended: a large simulation"]
fn each_omitted_rule_breaks_a_promise() {
    for (rule, violation) in [
        (OmittedRule::Election, "a write lives as long as its ttl"),
        (OmittedRule::Queue(QueueRule::Confirmation), "ends before its time"),
        (OmittedRule::Queue(QueueRule::Retiming), "what a jump has hidden does not show again"),
        (OmittedRule::Queue(QueueRule::Retiming), "a write lives as long as its ttl"),
        (OmittedRule::OneWay, "the later write of a device wins"),
        (OmittedRule::Outlines, "a delete at the depot stays"),
        (OmittedRule::Rebirth, "a new document has no fields of the old one"),
        (OmittedRule::Gaps, "and a fresh read"),
    ] {
        assert_noticed(Kind::Lifecycle, 100, rule, violation);
    }
}

#[test]
fn jump_removes_a_document_after_a_day_or_when_a_peer_confirms_it() {
    for has_peer in [false, true] {
        let (mut world, depot, edge) = apart(0);
        if has_peer {
            world.link(depot, edge);
        }
        world.put_row(edge, ROW, json!({}), Some(48 * HOUR_MS));
        world.run_for(10_000);
        world.set_clock_error_ms(edge, HORIZON_MS as i64);
        world.run_for(20_000);
        assert!(world.heads(edge, ROW).is_some());
        assert_eq!(world.get(edge, ROW).is_some(), has_peer);
        if has_peer {
            world.set_clock_error_ms(depot, HORIZON_MS as i64);
        } else {
            world.skip_ms(23 * HOUR_MS);
            world.run_for(1_000);
            world.crash(edge);
            world.restart(edge);
            world.run_for(1_000);
            assert!(world.heads(edge, ROW).is_some());
            world.skip_ms(HOUR_MS);
        }
        world.run_for(20_000);
        assert_eq!(world.heads(edge, ROW), None, "{has_peer}");
    }
}

#[test]
fn deadline_that_a_client_has_named_as_a_date_is_not_moved() {
    let (mut world, depot, edge) = apart(-2 * HOUR_MS as i64);
    let date_ms = world.true_ms() + HOUR_MS;
    world.put_expiring_row(edge, ROW, json!({}), RowExpiry::At(date_ms));
    world.run_for(1_000);
    world.link(depot, edge);
    world.come_together();
    assert_eq!(deadline_ms(&world, depot), Some(date_ms));
}

#[test]
fn write_of_a_wiped_box_with_a_slow_clock_survives_the_delete_of_its_earlier_one() {
    let (mut world, depot, edge) = apart(0);
    world.backup(edge);
    world.link(depot, edge);
    world.put_row(edge, ROW, json!({ "boot": 1 }), None);
    world.run_for(5_000);
    world.delete_row(depot, ROW);
    world.run_for(5_000);
    world.disconnect(depot, edge);
    world.crash(edge);
    world.set_clock_error_ms(edge, -(HOUR_MS as i64));
    world.restore_backup(edge);
    world.put_row(edge, ROW, json!({ "boot": 2 }), None);
    world.run_for(1_000);
    world.come_together();
    assert_eq!(world.get(depot, ROW), Some(json!({ "boot": 2 })));
}

#[test]
fn box_follows_its_depot_and_both_end_the_row_together() {
    for error_ms in [-2 * HOUR_MS as i64, -1_700_000_000_000] {
        let (mut world, depot, edge) = apart(error_ms);
        let written_ms = world.true_ms();
        world.put_row(edge, ROW, json!({}), Some(60_000));
        world.run_for(1_000);
        world.link(depot, edge);
        world.come_together();
        assert!(deadline_ms(&world, depot).unwrap().abs_diff(written_ms + 60_000) < 100);
        world.skip_ms(3 * HOUR_MS);
        world.come_together();
        assert_eq!([depot, edge].map(|site| world.heads(site, ROW)), [None, None]);
    }
}

/// Without a third clock, either one can be the wrong one.
#[test]
fn two_nodes_that_are_days_apart_keep_their_times_and_warn() {
    let (mut world, depot, edge) = apart(-72 * HOUR_MS as i64);
    world.link(depot, edge);
    world.run_for(10_000);
    assert_eq!(world.node_ms(depot) - world.node_ms(edge), 72 * HOUR_MS);
    assert_eq!(
        [depot, edge].map(|site| world.peers(site)[0].clock_ahead_secs),
        [Some(-259_200), Some(259_200)]
    );
    assert!(world.peers(depot)[0].last_error.as_ref().unwrap().contains("hours behind"));
    world.put_row(edge, ROW, json!({}), Some(HOUR_MS));
    world.run_for(10_000);
    assert_eq!([depot, edge].map(|site| world.get(site, ROW).is_some()), [false, true]);
}

#[test]
fn third_node_that_comes_late_gives_sent_writes_their_deadline() {
    let (mut world, depot, edge) = apart(-72 * HOUR_MS as i64);
    let third = world.node("third");
    let written_ms = world.true_ms();
    world.put_row(edge, ROW, json!({}), Some(HOUR_MS));
    world.link(depot, edge);
    world.run_for(20_000);
    world.link(third, edge);
    world.come_together();
    assert!(deadline_ms(&world, depot).unwrap().abs_diff(written_ms + HOUR_MS) < 100);
}

#[test]
fn deadline_is_corrected_after_another_box_without_a_clock_has_patched_the_document() {
    let (mut world, depot, first) = apart(0);
    let second = world.node("second");
    world.copy_disk(depot, second);
    [first, second].into_iter().for_each(|site| world.crash(site));
    world.skip_ms(5 * HOUR_MS);
    for site in [first, second] {
        world.set_clock_error_ms(site, -(world.true_ms() as i64));
        world.restart(site);
    }
    world.link(first, second);
    world.put_row(first, ROW, json!({ "a": 1 }), Some(HOUR_MS));
    world.run_for(20_000);
    world.patch_row(second, ROW, &json!({ "b": 2 }), None);
    world.run_for(5_000);
    world.link_all(&[depot, first, second]);
    world.come_together();
    assert_eq!(world.get(depot, ROW), Some(json!({ "a": 1, "b": 2 })));
}

/// A node that always runs alone would keep its doubts for good.
#[test]
fn write_before_a_restart_keeps_its_date_at_a_node_that_never_had_a_peer() {
    let (mut world, depot, edge) = apart(-2 * HOUR_MS as i64);
    let written_ms = world.node_ms(edge);
    world.put_row(edge, ROW, json!({}), Some(5 * HOUR_MS));
    world.run_for(1_000);
    world.crash(edge);
    world.restart(edge);
    world.link(depot, edge);
    world.come_together();
    assert!(deadline_ms(&world, depot).unwrap().abs_diff(written_ms + 5 * HOUR_MS) < 100);
}

#[test]
fn first_copy_continues_although_documents_have_vanished_before_it_began() {
    let (mut world, depot, _) = apart(0);
    (0..9).for_each(|n| world.put_row(depot, &format!("p~/{n}"), json!({}), None));
    world.put_row(depot, ROW, json!({}), Some(1_000));
    world.run_for(20_000);
    world.take(depot, "other");
    world.take(depot, "*");
    world.read_on(depot, "p", 1);
    world.crash(depot);
    world.restart(depot);
    assert_eq!((world.check_reader(depot, "p"), world.resets_count(depot, "p")), (Ok(()), 0));
}

#[test]
fn peer_that_has_missed_the_correction_of_a_clock_sends_expiring_rows_again() {
    let (mut world, depot, edge) = apart(0);
    world.set_clock_error_ms(edge, HORIZON_MS as i64);
    world.link(depot, edge);
    world.run_for(10_000);
    assert!(world.node_ms(edge) > world.node_ms(depot) + HORIZON_MS / 2);

    world.set_weather(Weather { lost: 1.0, ..Weather::calm() });
    world.set_clock_error_ms(edge, 0);
    world.put_row(depot, ROW, json!({}), Some(HOUR_MS));
    world.run_for(1_000);
    world.set_weather(Weather::calm());
    world.run_for(40_000);
    assert_eq!(world.get(edge, ROW), Some(json!({})));
}

#[test]
fn rows_end_on_both_nodes_after_a_sleep_during_a_report_of_the_time() {
    let (mut world, depot, edge) = apart(0);
    world.link(depot, edge);
    world.put_row(depot, ROW, json!({}), Some(HOUR_MS));
    world.come_together();
    // This small step makes the box send its time, which arrives after the sleep.
    world.set_clock_error_ms(edge, 500);
    world.skip_ms(HOUR_MS - 120_000);
    world.run_for(150_000);
    assert_eq!([depot, edge].map(|site| world.heads(site, ROW)), [None, None]);
}

#[test]
fn rows_end_on_a_restarted_node_that_has_missed_the_first_report_of_the_time() {
    let (mut world, depot, edge) = apart(0);
    world.link(depot, edge);
    world.put_row(depot, ROW, json!({}), Some(HOUR_MS));
    world.come_together();
    // The box cannot tell this downtime from a jump, so it keeps the row until a peer confirms the time.
    world.crash(edge);
    world.run_for(10_000);
    world.skip_ms(2 * HOUR_MS);
    world.set_weather(Weather { lost: 1.0, ..Weather::calm() });
    world.restart(edge);
    world.run_for(1_000);
    assert!(world.heads(edge, ROW).is_some());

    world.set_weather(Weather::calm());
    world.run_for(40_000);
    assert_eq!([depot, edge].map(|site| world.heads(site, ROW)), [None, None]);
}
