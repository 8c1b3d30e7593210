//! Groups, enrollment and planned changes of the secret. The random fleets have them among all faults; these are single cases.

use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::membership::{GroupEdit, GroupRule};
use peat_mesh_sim::{FleetWorld, Kind, OmittedRule, Site, World};
use serde_json::json;

use super::{SETTLE_MS, has, settle, truck};
use crate::random::assert_noticed;

/// Longer than the wait of a leaf that hubs have refused for some minutes, in milliseconds.
const REFUSED_MS: u64 = 900_000;

fn rights(own: &str, read: &str) -> GroupEdit {
    GroupEdit { own: Some(own.to_owned()), read: Some(read.to_owned()), ..GroupEdit::default() }
}

pub(super) fn edit(fleet: &mut FleetWorld, edit: &GroupEdit) {
    fleet.set_group(fleet.hubs[0], "trucks", edit).unwrap();
}

fn move_to_port(fleet: &mut FleetWorld, port: u16) {
    edit(fleet, &GroupEdit { hubs: Some(fleet.addresses(port)), ..GroupEdit::default() });
}

/// Returns a fleet with one hub at port 1, and `truck-7` in the group `trucks`.
pub(super) fn one_truck(omitted: Option<OmittedRule>) -> (FleetWorld, Site, Site) {
    let mut world = World::new(1);
    omitted.into_iter().for_each(|rule| world.omit(rule));
    let mut fleet = FleetWorld::new(world, 1);
    fleet.invite_to_port(1);
    let (hub, leaf) = (fleet.hubs[0], fleet.add([truck(7)])[0]);
    edit(&mut fleet, &rights("orders,p", "maps"));
    fleet.set_places(hub, &[leaf], "trucks").unwrap();
    settle(&mut fleet);
    (fleet, hub, leaf)
}

fn restart(fleet: &mut FleetWorld, site: Site) {
    fleet.world.crash(site);
    fleet.world.restart(site);
}

#[test]
#[ignore = "extended: a large simulation"]
fn each_omitted_rule_of_groups_breaks_its_property() {
    let of_hubs = [
        (GroupRule::CarriedWrites, "is stranded"),
        (GroupRule::LeavesRepair, "another place or group than the hubs"),
        (GroupRule::AboveKnown, "loses against what that hub has seen"),
        (GroupRule::NarrowScope, "outside the group"),
        (GroupRule::RevokedAgain, "has lost the revocation"),
        (GroupRule::DerivedName, "that it did not derive"),
        (GroupRule::RetiredLines, "with a retired secret"),
        (GroupRule::EnrollmentMax, "beyond the most devices"),
        (GroupRule::SeparateParts, "has changed a right"),
        (GroupRule::ProvedAddress, "does not return after a move of the hubs"),
        (GroupRule::BannedSecret, "does not return after a change of the secret"),
    ];
    let all = of_hubs.map(|(rule, violation)| (OmittedRule::Group(rule), violation));
    for (rule, violation) in all.into_iter().chain([(OmittedRule::Reached, "is locked out")]) {
        assert_noticed(Kind::Fleet, 150, rule, violation);
    }
}

#[test]
fn write_under_a_former_right_reaches_an_emptied_hub() {
    for omitted in [None, Some(OmittedRule::Group(GroupRule::CarriedWrites))] {
        let (mut fleet, hub, leaf) = one_truck(omitted);
        fleet.world.put(leaf, "orders/truck-7:1", json!({}));
        edit(&mut fleet, &rights("", "maps"));
        settle(&mut fleet);
        assert_eq!(fleet.world.client_rights(leaf).write(), "");
        fleet.world.replace_disk(hub);
        fleet.world.put(hub, "_collections/p", json!({ "history": "latest" }));
        settle(&mut fleet);
        assert_eq!(has(&fleet, hub, "orders/truck-7:1"), omitted.is_none());
    }
}

#[test]
fn refused_write_stays_on_the_leaf() {
    let (mut fleet, hub, leaf) = one_truck(None);
    fleet.world.disconnect(hub, leaf);
    fleet.world.run_for(10_000);
    fleet.world.put(leaf, "orders/truck-7:1", json!({}));
    edit(&mut fleet, &GroupEdit { refuse: Some("orders".to_owned()), ..rights("p", "maps") });
    fleet.world.heal_all();
    settle(&mut fleet);
    assert_eq!([leaf, hub].map(|site| has(&fleet, site, "orders/truck-7:1")), [true, false]);
}

#[test]
fn leaf_with_a_full_disk_asks_once_and_is_renewed() {
    let (mut fleet, _, leaf) = one_truck(None);
    fleet.world.fill_disk(leaf, 0);
    fleet.world.take_renewal_costs();
    edit(&mut fleet, &rights("orders,p", "depots,maps"));
    fleet.world.run_for(10_000);
    assert!(fleet.world.client_rights(leaf).may_read("depots"));
    assert_eq!(fleet.world.take_renewal_costs().questions.len(), 1);
}

#[test]
fn wrong_address_keeps_no_leaf_from_one_that_has_worked() {
    for omitted in [None, Some(OmittedRule::Reached)] {
        let (mut fleet, _, leaf) = one_truck(omitted);
        move_to_port(&mut fleet, 2);
        settle(&mut fleet);
        fleet.set_ports(&[2]);
        settle(&mut fleet);
        move_to_port(&mut fleet, 9);
        settle(&mut fleet);
        restart(&mut fleet, leaf);
        fleet.world.run_for(SETTLE_MS);
        assert_eq!(fleet.uplink(leaf).is_some(), omitted.is_none());
    }
}

#[test]
fn leaf_keeps_an_address_that_works_only_after_its_group_has_dropped_it() {
    let (mut fleet, _, leaf) = one_truck(None);
    move_to_port(&mut fleet, 2);
    settle(&mut fleet);
    restart(&mut fleet, leaf);
    edit(&mut fleet, &GroupEdit { hubs: Some(Vec::new()), ..GroupEdit::default() });
    settle(&mut fleet);
    fleet.set_ports(&[2]);
    settle(&mut fleet);
    restart(&mut fleet, leaf);
    settle(&mut fleet);
}

#[test]
fn leaf_keeps_an_address_that_has_only_answered_its_question() {
    let (mut fleet, hub, leaf) = one_truck(None);
    move_to_port(&mut fleet, 2);
    settle(&mut fleet);
    fleet.world.crash(leaf);
    move_to_port(&mut fleet, 9);
    (1..=2).for_each(|steps_count| fleet.set_secret_steps(hub, steps_count, &[]));
    fleet.set_ports(&[2]);
    fleet.world.run_for(10_000);
    fleet.world.restart(leaf);
    settle(&mut fleet);
}

#[test]
fn leaf_that_was_off_follows_a_move_and_two_changes_of_the_secret_with_its_writes() {
    let (mut fleet, hub, leaf) = one_truck(None);
    let forgotten = fleet.add([truck(8)])[0];
    fleet.world.disconnect(hub, leaf);
    fleet.world.run_for(10_000);
    fleet.world.put(leaf, "orders/truck-7:1", json!({}));
    fleet.set_group(hub, "vans", &rights("", "maps")).unwrap();
    fleet.set_places(hub, &[leaf], "vans").unwrap();
    for steps_count in 1..=4 {
        fleet.set_secret_steps(hub, steps_count, &[]);
        fleet.world.run_for(10_000);
    }
    fleet.world.heal_all();
    fleet.world.run_for(SETTLE_MS);
    assert!(has(&fleet, hub, "orders/truck-7:1") && fleet.uplink(forgotten).is_none());
    fleet.set_places(hub, &[forgotten], "trucks").unwrap();
    fleet.world.run_for(REFUSED_MS);
    settle(&mut fleet);
}

/// The line `retired:` is all that such a hub has of the old secret.
#[test]
fn marker_of_a_retired_secret_returns_to_an_emptied_hub() {
    let (mut fleet, hub, leaf) = one_truck(None);
    fleet.world.put(leaf, "orders/truck-7:1", json!({}));
    settle(&mut fleet);
    fleet.world.purge(hub, "orders/truck-7:1", MarkerKind::Erase);
    for steps_count in 0..=2 {
        settle(&mut fleet);
        fleet.set_secret_steps(hub, steps_count, &[]);
    }
    fleet.world.replace_disk(hub);
    fleet.world.put(hub, "_collections/p", json!({ "history": "latest" }));
    settle(&mut fleet);
    assert!(!fleet.world.marks(hub, "orders/truck-7:1").is_empty());
}

#[test]
fn single_leaf_of_a_fleet_renews_at_once() {
    let (mut fleet, hub, leaf) = one_truck(None);
    fleet.add((10..60).map(truck));
    settle(&mut fleet);
    fleet.world.take_renewal_costs();
    let edited_ms = fleet.world.now_ms();
    edit(&mut fleet, &rights("orders,p", "maps,depots"));
    fleet.world.put(hub, "depots/1", json!({}));
    fleet.world.run_for(3_000);
    let questions = fleet.world.take_renewal_costs().questions;
    assert!(matches!(questions[..], [(_, at_ms)] if at_ms < edited_ms + 200), "{edited_ms} {questions:?}");
    assert!(has(&fleet, leaf, "depots/1"));
}

/// `LEAVES` sets another number.
#[test]
#[ignore = "extended: a large simulation"]
fn thousand_devices_renew_with_jitter_and_lose_no_needless_session() {
    let count = std::env::var("LEAVES").map_or(1_000, |count| count.parse().unwrap());
    let mut fleet = super::hubs(1, 1);
    fleet.invite_to_port(1);
    let (hub, all) = (fleet.hubs[0], fleet.add((0..count + 20).map(truck)));
    let (trucks, vans) = all.split_at(count);
    for (group, devices) in [("trucks", trucks), ("vans", vans)] {
        fleet.set_group(hub, group, &rights("orders,p", "maps")).unwrap();
        fleet.set_places(hub, devices, group).unwrap();
    }
    settle(&mut fleet);
    let moved = GroupEdit { hubs: Some(fleet.addresses(2)), ..GroupEdit::default() };
    for (what, change, closed) in [
        ("wider", rights("orders,p,notes", "maps,depots"), &[][..]),
        ("new address", moved, &[]),
        ("narrower", rights("orders,p,notes", "depots"), trucks),
    ] {
        fleet.world.take_renewal_costs();
        edit(&mut fleet, &change);
        settle(&mut fleet);
        let mut costs = fleet.world.take_renewal_costs();
        let times = Vec::from_iter(costs.questions.iter().map(|(_, at_ms)| *at_ms));
        let in_second = |from: &u64| times.iter().filter(|at| (*from..from + 1_000).contains(at)).count();
        let (peak, span_ms) = (times.iter().map(in_second).max().unwrap(), times[count - 1] - times[0]);
        let closed_count = costs.closed.len();
        println!(
            "{what}: {closed_count} sessions ended; questions for {span_ms} ms, at most {peak} a second"
        );
        costs.closed.sort_unstable();
        costs.questions.sort_unstable();
        assert_eq!(costs.closed, closed, "{what}");
        assert_eq!(Vec::from_iter(costs.questions.iter().map(|(leaf, _)| *leaf)), trucks, "{what}");
        assert!(peak <= 75, "{what}");
        let list = fleet.world.members(hub).unwrap();
        assert!(list.places().all(|place| list.current_holding(place.key).is_some()), "{what}");
    }
}

#[test]
fn group_reaches_a_hub_after_an_outage_that_the_connection_has_survived() {
    let mut fleet = super::hubs(1, 2);
    let [first, second] = [fleet.hubs[0], fleet.hubs[1]];
    fleet.world.disconnect(first, second);
    fleet.set_group(first, "vans", &GroupEdit::default()).unwrap();
    fleet.world.run_for(100);
    let agree =
        |world: &World| world.members(first).unwrap().hashes() == world.members(second).unwrap().hashes();
    assert!(!agree(&fleet.world));

    fleet.world.heal(first, second);
    fleet.world.run_for(1_000);
    assert!(agree(&fleet.world));
}

#[test]
fn leaf_reports_its_trial_again_when_an_older_result_of_another_hub_wins() {
    let mut fleet = super::hubs(1, 2);
    fleet.invite_to_port(1);
    let (ahead, other, leaf) = (fleet.hubs[0], fleet.hubs[1], fleet.add([truck(7)])[0]);
    edit(&mut fleet, &rights("orders,p", "maps"));
    fleet.set_places(ahead, &[leaf], "trucks").unwrap();
    settle(&mut fleet);
    // The only address works, so the leaf has no reason for another trial.
    let move_to = |fleet: &mut FleetWorld, hub| {
        let hubs = Some(vec![fleet.world.hub_address(hub, 1)]);
        fleet.set_group(other, "trucks", &GroupEdit { hubs, ..GroupEdit::default() }).unwrap();
        fleet.world.run_for(SETTLE_MS);
    };
    fleet.world.split(&[leaf], &[ahead, other]);
    move_to(&mut fleet, ahead);
    fleet.world.disconnect(ahead, other);
    fleet.world.run_for(SETTLE_MS);
    fleet.world.set_clock_error_ms(ahead, 3_600_000);
    fleet.world.heal(ahead, leaf);
    fleet.world.run_for(SETTLE_MS);
    fleet.world.disconnect(ahead, leaf);
    fleet.world.heal(other, leaf);
    move_to(&mut fleet, other);
    let warnings = |fleet: &FleetWorld, hub| {
        let list = fleet.world.members(hub).unwrap();
        list.renewal_warnings(list.places().next().unwrap().key)
    };
    assert_eq!(warnings(&fleet, other), []);
    fleet.world.heal(ahead, other);
    fleet.world.run_for(SETTLE_MS);
    assert_eq!([ahead, other].map(|hub| warnings(&fleet, hub)), [[], []]);
}
