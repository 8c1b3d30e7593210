//! The order of commits, and what gets through on a full disk.

use std::time::Duration;

use peat_mesh_core::document::Thresholds;
use peat_mesh_core::membership::Keyring;
use peat_mesh_core::retention::RetentionPolicy;
use peat_mesh_core::write::QueueRule;
use peat_mesh_sim::{Edit, Kind, OmittedRule, Reply, Site, World, large_document};
use serde_json::json;

use crate::random::{assert_noticed, first_runs};

const HOUR: Duration = Duration::from_secs(3_600);
const DOCUMENTS_COUNT: usize = 12;

/// Returns a node whose disk is full of documents of 2 kB. Its reserve has space for about three deletes.
fn full_node(omitted: Option<QueueRule>) -> (World, Site) {
    let mut world = World::new(1);
    omitted.into_iter().for_each(|rule| world.omit(OmittedRule::Queue(rule)));
    let hub = world.node("hub");
    world.set_secret(hub, &Keyring::of_secret(&[1; 32]).to_text());
    world.set_retention(hub, "d", RetentionPolicy::default().delete_after(HOUR).purge_after(HOUR));
    for number in 0..DOCUMENTS_COUNT {
        world.put(hub, &format!("d/{number}"), large_document(number, 2_000));
    }
    world.run_until_quiet();
    world.fill_disk(hub, 400);
    (world, hub)
}

#[test]
fn a_delete_gets_through_beside_a_write_that_a_full_disk_refuses() {
    for (omitted, gets_through) in [(None, true), (Some(QueueRule::SecondCommit), false)] {
        let (mut world, hub) = full_node(omitted);
        let (put, delete) = (world.put(hub, "d/new", json!({})), world.delete(hub, "d/0"));
        world.run_until_quiet();
        assert!(matches!(world.reply(put), Reply::Failed(_)));
        assert_eq!(
            (*world.reply(delete) == Reply::Done, world.get(hub, "d/0").is_none()),
            (gets_through, gets_through)
        );
    }
}

#[test]
fn retention_frees_a_full_disk_whose_reserve_is_too_small_for_all_deletes() {
    for (omitted, is_freed) in [(None, true), (Some(QueueRule::SmallCommits), false)] {
        let (mut world, hub) = full_node(omitted);
        let mut walk = || {
            world.walk_retention(hub, HOUR);
            world.run_until_quiet();
            (0..DOCUMENTS_COUNT).filter(|number| world.get(hub, &format!("d/{number}")).is_some()).count()
        };
        let left = [(); 4].map(|()| walk());
        assert_eq!(left[3] == 0, is_freed, "{left:?}");
        assert!(left[1] > 0, "the reserve ends the first deletes: {left:?}");
        let put = world.put(hub, "d/new", json!({}));
        world.come_together();
        assert_eq!(*world.reply(put) == Reply::Done, is_freed);
    }
}

#[test]
fn no_document_overtakes_a_rule_with_a_large_history() {
    let mut world = World::new(1);
    world.set_thresholds(Thresholds::TINY);
    let [alice, bob] = world.nodes(["alice", "bob"]);
    world.link(alice, bob);
    for number in 0..24 {
        world.set_rule(alice, "d", number);
        world.edit(alice, &format!("d/{number}"), Edit::Field);
        world.run_for(500);
    }
    world.come_together();
}

#[test]
fn tiny_thresholds_make_slow_writes() {
    let mut reports = first_runs(Kind::History, 12).map(|run| run.assert_passes().report.unwrap());
    assert!(reports.any(|report| report.thresholds == Thresholds::TINY && report.slow_writes > 0));
}

#[test]
fn random_scenarios_fail_without_a_rule_of_the_queue() {
    for (rule, violation) in [
        (QueueRule::SettingsFirst, "but lacks a rule"),
        (QueueRule::SmallCommits, "retention has not purged"),
    ] {
        assert_noticed(Kind::Purges, 30, OmittedRule::Queue(rule), violation);
    }
}
