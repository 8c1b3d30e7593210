//! Documents without history: their properties, wrong clocks, and nodes that return after the horizon.

use peat_mesh_core::NodeName;
use peat_mesh_core::latest::HORIZON_MS;
use peat_mesh_core::membership::{Keyring, MemberRights};
use peat_mesh_core::store::Store;
use peat_mesh_sim::rows::{BrokenRule, walk};
use peat_mesh_sim::{Kind, Site, World, check};
use serde_json::json;

use crate::random::assert_all_pass;

/// Returns nodes that are all connected, and remember that they have the rows `a` and `b`.
fn formation<const N: usize>(prepare: impl Fn(&mut World, [Site; N])) -> (World, [Site; N]) {
    let mut world = World::new(1);
    world.set_max_peers(16);
    let sites = std::array::from_fn(|number| world.node(&format!("n{number}")));
    world.keep_latest(sites[0], "p");
    prepare(&mut world, sites);
    world.link_all(&sites);
    for doc in ["p~/a", "p~/b"] {
        world.set_fields(sites[0], doc, json!({ "n": 0 }), None);
    }
    world.run_for(20_000);
    (world, sites)
}

/// Deletes a row, and lets its deletion end.
fn delete_long_ago(world: &mut World, site: Site, doc: &str) {
    world.delete_row(site, doc);
    world.run_for(1_000);
    world.skip_ms(2 * HORIZON_MS);
    world.run_for(1_000);
    assert_eq!(world.heads(site, doc), None);
}

fn rows_count(world: &World, site: Site) -> u64 {
    world.store(site).list("p~", None, 0).expect("the store works").count
}

#[test]
fn properties_hold_in_random_walks() {
    (0..200).for_each(|seed| assert_eq!(walk(seed, None), Ok(()), "seed {seed}"));
}

#[test]
fn each_broken_rule_violates_a_property() {
    for (rule, violation) in [
        (BrokenRule::StampsIgnoreTheRow, "loses against a write that it knew"),
        (BrokenRule::FarStampsLose, "loses against a write that it knew"),
        (BrokenRule::DeletionsLeaveNothing, "a late copy changes something"),
        (BrokenRule::DeletionsRemoveAll, "is lost"),
        (BrokenRule::NewDocumentsForgetDeletions, "a late copy changes something"),
        (BrokenRule::OldRowsGiveFields, "a late copy changes something"),
        (BrokenRule::ExpiredRowsGoEarly, "an older copy can be live"),
        (BrokenRule::LateCopiesAreMerged, "a late copy changes something"),
    ] {
        let is_noticed = |seed| walk(seed, Some(rule)).is_err_and(|error| error.text.contains(violation));
        assert!((0..500).any(is_noticed), "{rule:?}");
    }
}

#[test]
fn properties_hold_in_scenarios_with_faults() {
    assert_all_pass(Kind::Rows, 6);
}

#[test]
fn returner_adopts_deletes_and_keeps_its_own_writes() {
    for place in [0, 1] {
        let (mut world, [depot, other, tablet]) =
            formation::<3>(|world, sites| world.set_place(&sites[2..], place));
        world.split(&[tablet], &[depot, other]);
        world.crash(tablet);
        world.restart(tablet);
        world.set_fields(tablet, "p~/b", json!({ "n": 1 }), None);
        world.set_fields(tablet, "p~/c", json!({ "n": 2 }), None);
        ["p~/a", "p~/b"].into_iter().for_each(|doc| delete_long_ago(&mut world, depot, doc));
        world.come_together();
        assert_eq!((world.get(other, "p~/a"), rows_count(&world, other)), (None, 2), "place {place}");
    }
}

/// Broken rule `ListsCrossOneWay`: a node deletes a row that a peer lacks, although this peer may not send the collection.
#[test]
fn only_a_peer_that_may_send_the_collection_deletes() {
    for (deleter, left_count) in [(0, 1), (1, 2)] {
        let (mut world, sites) =
            formation::<2>(|world, sites| world.set_scopes(sites[0], "*: send=p receive="));
        let returner = sites[1 - deleter];
        world.crash(returner);
        delete_long_ago(&mut world, sites[deleter], "p~/a");
        world.restart(returner);
        world.run_for(30_000);
        assert_eq!(rows_count(&world, returner), left_count);
    }
}

/// Broken rule `OneSidedMemory`: a sync checkpoint counts although the peer does not remember it.
#[test]
fn restored_or_evicted_copy_deletes_nothing_unless_it_keeps_its_sync_checkpoints() {
    for (is_evicted, keeps_checkpoints) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut world, [alice, bob]) = formation::<2>(|world, sites| world.backup(sites[0]));
        let checkpoints = world.store(alice).sync_checkpoints().unwrap();
        if is_evicted {
            world.take(alice, "other");
            world.run_for(30_000);
            world.take(alice, "*");
        } else {
            world.restore_backup(alice);
        }
        assert_eq!(rows_count(&world, alice), 0);
        if keeps_checkpoints {
            world.crash(alice);
            world.store(alice).remember(&checkpoints[0].0, &checkpoints[0].1).unwrap();
            world.restart(alice);
        }
        world.run_for(60_000);
        assert_eq!(rows_count(&world, bob), if keeps_checkpoints { 0 } else { 2 });
        assert_eq!(check(&world).is_err_and(|error| error.text.contains("is lost")), keeps_checkpoints);
    }
}

#[test]
fn returner_adopts_a_delete_just_after_its_horizon() {
    let (mut world, [depot, tablet]) = formation::<2>(|_, _| ());
    world.crash(tablet);
    world.delete_row(depot, "p~/a");
    world.run_for(1_000);
    world.skip_ms(HORIZON_MS + 60_000);
    world.run_for(1_000);
    assert_eq!(world.heads(depot, "p~/a"), None);
    world.restart(tablet);
    world.come_together();
    assert_eq!([depot, tablet].map(|site| rows_count(&world, site)), [1, 1]);
}

#[test]
fn copy_from_any_moment_of_a_first_sync_or_an_eviction_deletes_nothing_on_any_node() {
    for (is_evicting, moment_ms) in (0..3_000).step_by(300).flat_map(|ms| [(false, ms), (true, ms)]) {
        let (mut world, [alice, bob]) = formation::<2>(|_, _| ());
        world.set_weather(peat_mesh_sim::Weather { latency_ms: 200..=200, ..peat_mesh_sim::Weather::calm() });
        // More than one step of an eviction.
        (0..298).for_each(|n| world.set_fields(alice, &format!("p~/{n}"), json!({}), None));
        world.run_for(20_000);
        let carol = world.node("carol");
        world.link_all(&[alice, bob, carol]);
        if is_evicting {
            world.run_for(20_000);
            world.take(carol, "other");
        }
        world.run_for(moment_ms);
        [bob, carol].into_iter().for_each(|site| world.backup_for(carol, site));
        world.run_for(20_000);
        world.skip_ms(2 * HORIZON_MS);
        for site in [bob, carol] {
            world.restore_backup(site);
            world.take(site, "*");
        }
        world.come_together();
        assert_eq!([alice, bob, carol].map(|site| rows_count(&world, site)), [300; 3], "{moment_ms} ms");
    }
}

/// Broken rule `UnchangedSinceTheAnswer`: a sync checkpoint includes the writes between the offer and its answer.
#[test]
fn write_between_an_offer_and_its_answer_stays() {
    for writer in [0, 1] {
        let (mut world, sites) = formation::<2>(|_, _| ());
        world.set_weather(peat_mesh_sim::Weather { latency_ms: 200..=200, ..peat_mesh_sim::Weather::calm() });
        world.set_fields(sites[0], "p~/a", json!({ "n": 1 }), None);
        let before = sites.map(|site| world.store(site).sync_checkpoints().unwrap());
        while sites.map(|site| world.store(site).sync_checkpoints().unwrap()) == before {
            world.run_for(10);
        }
        // The answer arrives, and this write does not.
        world.run_for(100);
        world.set_fields(sites[writer], "p~/c", json!({ "n": 2 }), None);
        world.run_for(150);
        world.crash(sites[1 - writer]);
        assert_eq!(world.get(sites[1 - writer], "p~/c"), None);
        world.restart(sites[1 - writer]);
        world.come_together();
        assert_eq!(rows_count(&world, sites[0]), 3);
    }
}

#[test]
fn expiry_sends_nothing_although_clocks_differ() {
    let (mut world, [alice, slow]) =
        formation::<2>(|world, sites| world.set_clock_error_ms(sites[1], -60_000));
    (0..50).for_each(|n| world.set_fields(alice, &format!("p~/{n}"), json!({}), Some(10_000 + 500 * n)));
    world.run_for(5_000);
    world.reset_traffic();
    world.run_for(50_000);
    assert_eq!([alice, slow].map(|site| rows_count(&world, site)), [2, 2]);
    assert!(world.peers(alice)[0].in_sync);
    world.run_for(70_000);
    assert_eq!([alice, slow].map(|site| world.heads(site, "p~/49")), [None, None]);
    assert_eq!(world.traffic().sends(), 0);
}

#[test]
fn node_without_a_clock_uses_that_of_its_peer() {
    let (mut world, [alice, unset]) =
        formation::<2>(|world, sites| world.set_clock_error_ms(sites[1], -1_700_000_000_000));
    assert_eq!(world.peers(alice)[0].clock_ahead_secs, Some(-1_700_000_000));
    world.set_fields(unset, "p~/c", json!({}), Some(10_000));
    for count in [3, 2] {
        world.run_for(8_000);
        assert_eq!([alice, unset].map(|site| rows_count(&world, site)), [count; 2]);
    }
}

#[test]
fn rows_spread_in_a_large_formation() {
    let (mut world, sites) = formation::<20>(|_, _| ());
    assert!(world.neighbors(sites[0]).is_some());
    world.set_fields(sites[3], "p~/c", json!({}), None);
    world.run_for(500);
    assert!(sites.iter().all(|site| rows_count(&world, *site) == 3));
    assert_eq!(check(&world), Ok(()));
}

#[test]
fn ack_arrives_for_a_version_that_the_peer_has_missed() {
    let (mut world, [alice, bob]) = formation::<2>(|_, _| ());
    world.crash(bob);
    for n in 1..=2 {
        world.set_fields(alice, "p~/a", json!({ "n": n }), None);
        world.run_for(100);
        world.wait_for_acks(alice, "p~/a", n);
    }
    assert_eq!(world.acks_count(alice, 1), 0);
    world.restart(bob);
    world.come_together();
    assert_eq!([1, 2].map(|wait| world.acks_count(alice, wait)), [1, 1]);
}

#[test]
fn row_ends_although_its_removal_fails_and_the_clock_goes_back() {
    for fail in [World::fail_next_commit, World::fail_after_next_commit] {
        let (mut world, [alice]) = formation::<1>(|_, _| ());
        world.set_fields(alice, "p~/c", json!({}), Some(500));
        world.run_for(1_000);
        fail(&mut world, alice);
        world.set_clock_error_ms(alice, 7_200_000);
        world.run_for(10);
        world.set_clock_error_ms(alice, 0);
        world.run_for(20_000);
        assert_eq!(world.heads(alice, "p~/c"), None);
        let bob = world.node("bob");
        world.link(alice, bob);
        world.come_together();
    }
}

#[test]
fn evicted_write_gets_no_ack_for_an_earlier_row_that_comes_back() {
    let (mut world, [writer, other]) = formation(|_, _| {});
    world.disconnect(writer, other);
    world.run_for(30_000);
    world.set_fields(writer, "p~/a", json!({ "n": 1 }), None);
    world.run_for(1_000);
    world.wait_for_acks(writer, "p~/a", 1);
    world.order_take(writer, "other", true);
    world.run_for(30_000);
    world.take(writer, "*");
    world.heal_all();
    world.run_for(60_000);
    assert_eq!(world.get(writer, "p~/a"), Some(json!({ "n": 0 })));
    assert_eq!(world.acks_count(writer, 1), 0);
}

/// The display meets the returning node first. The depot drops its old row if that was deleted, and merges it if it is unknown.
#[test]
fn read_only_device_ends_with_the_row_of_its_peers_when_an_old_one_returns() {
    for (doc, expected) in [("p~/a", json!({ "new": 1 })), ("p~/c", json!({ "n": 0, "new": 1 }))] {
        let (mut world, [depot, away, display]) = formation(|world, [depot, away, display]| {
            let secret = Keyring::of_secret(&[1; 32]);
            let (name, rights) = (NodeName::new("n2").unwrap(), MemberRights::new("p", "").unwrap());
            world.set_secret(display, &secret.invite(&[2; 32], &name, rights, Vec::new()).unwrap().to_text());
            [depot, away].into_iter().for_each(|site| world.set_secret(site, &secret.to_text()));
        });
        world.set_fields(away, "p~/a", json!({ "n": 1 }), None);
        world.run_for(120_000);
        world.split(&[away], &[depot, display]);
        world.run_for(30_000);
        world.set_fields(away, "p~/c", json!({ "n": 0 }), None);
        delete_long_ago(&mut world, depot, "p~/a");
        world.set_fields(depot, doc, json!({ "new": 1 }), None);
        world.run_for(30_000);
        world.heal(away, display);
        world.run_for(60_000);
        world.heal_all();
        world.run_for(120_000);
        for site in [depot, away, display] {
            assert_eq!(world.get(site, doc).as_ref(), Some(&expected), "{doc} at {}", world.name(site));
        }
    }
}

#[test]
fn node_confirms_no_merged_write_after_its_row_has_left_the_store() {
    let (mut world, [writer, other]) = formation(|_, _| {});
    world.set_fields(writer, "p~/c", json!({ "n": 1 }), Some(7_200_000));
    world.run_for(1_000);
    world.disconnect(writer, other);
    world.run_for(30_000);
    world.wait_for_acks(writer, "p~/c", 1);
    world.skip_ms(2 * HORIZON_MS);
    world.run_for(30_000);
    world.heal_all();
    world.run_for(60_000);
    assert_eq!((world.heads(other, "p~/c"), world.acks_count(writer, 1)), (None, 0));
}

#[test]
fn restored_row_gets_no_ack_from_a_reconciliation_before_its_delete() {
    let (mut world, [restorer, other]) = formation(|_, _| {});
    world.delete_row(restorer, "p~/a");
    world.run_for(100);
    world.skip_ms(2 * HORIZON_MS);
    world.run_for(100);
    assert_eq!([restorer, other].map(|site| world.heads(site, "p~/a")), [None, None]);
    world.set_disk_failing(other, true);
    world.merge_old_copy(restorer, "p~/a", 0);
    world.run_for(20);
    world.wait_for_acks(restorer, "p~/a", 1);
    world.run_for(100);
    assert_eq!((world.heads(other, "p~/a"), world.acks_count(restorer, 1)), (None, 0));
}

#[test]
fn row_that_a_peer_restores_gets_no_ack_from_a_reconciliation_before_its_delete() {
    let (mut world, [restorer, asker, other]) = formation(|_, _| {});
    world.delete_row(restorer, "p~/a");
    world.run_for(100);
    world.skip_ms(2 * HORIZON_MS);
    world.run_for(100);
    assert_eq!([restorer, asker, other].map(|site| world.heads(site, "p~/a")), [None, None, None]);
    world.set_disk_failing(other, true);
    world.merge_old_copy(restorer, "p~/a", 0);
    world.run_for(100);
    assert!(world.heads(asker, "p~/a").is_some());
    world.wait_for_acks(asker, "p~/a", 1);
    world.run_for(100);
    assert_eq!((world.heads(other, "p~/a"), world.acks_count(asker, 1)), (None, 1));
}

#[test]
fn ended_delete_passes_a_node_on_its_way_to_the_last_copy() {
    let (mut world, [deleter, middle, holder]) = formation(|_, _| {});
    world.split(&[deleter], &[middle, holder]);
    world.run_for(30_000);
    world.delete_row(deleter, "p~/a");
    world.run_for(1_000);
    // By its own time, the deleter must keep the tombstone.
    world.skip_ms(2 * HORIZON_MS);
    world.set_clock_error_ms(deleter, -2 * HORIZON_MS as i64);
    world.run_for(30_000);
    world.heal_all();
    world.disconnect(deleter, holder);
    world.run_for(60_000);
    world.run_until_rows_rest().unwrap();
    assert_eq!([middle, holder].map(|site| world.get(site, "p~/a")), [None, None]);
}
