//! What each hub says about the documents of a leaf.

use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::hubs::one_leaf;
use super::{SETTLE_MS, hubs, rights, settle, truck};

const FIRST: &str = "orders/truck-0:1";
const SECOND: &str = "orders/truck-0:2";

/// Returns the answers of both hubs.
fn claims(fleet: &FleetWorld, leaf: Site, doc: &str) -> [Option<bool>; 2] {
    [0, 1].map(|number| fleet.world.is_delivered(fleet.hubs[number], leaf, doc))
}

fn write(fleet: &mut FleetWorld, site: Site, doc: &str) {
    let content = json!({ "at": fleet.world.now_ms() });
    if doc.contains('~') {
        fleet.world.set_fields(site, doc, content, None);
    } else {
        fleet.world.put(site, doc, content);
    }
    fleet.world.run_for(2_000);
}

#[test]
fn each_hub_knows_what_a_dead_leaf_has_and_lacks() {
    for [first, second] in [[FIRST, SECOND], ["p~/truck-0:1", "p~/truck-0:2"], ["maps/1", "maps/2"]] {
        let (mut fleet, [leaf, own, other]) = one_leaf(1);
        write(&mut fleet, other, first);
        fleet.world.crash(leaf);
        for doc in [second, second, "orders/truck-1:1"] {
            write(&mut fleet, own, doc);
        }
        assert_eq!([first, second].map(|doc| claims(&fleet, leaf, doc)), [[Some(true); 2], [Some(false); 2]]);
        assert_eq!([own, other].map(|hub| fleet.world.waiting_count(hub, leaf)), [Some(1); 2]);

        fleet.world.crash(own);
        fleet.world.restart(leaf);
        fleet.world.run_for(30_000);
        assert_eq!(fleet.world.is_delivered(other, leaf, second), Some(true));
        assert_eq!(fleet.world.waiting_count(other, leaf), Some(0));
    }
}

#[test]
fn own_writes_of_a_dead_leaf_do_not_wait_for_it() {
    for doc in [FIRST, "p~/truck-0"] {
        let (mut fleet, [leaf, own, other]) = one_leaf(1);
        for _ in 0..10 {
            write(&mut fleet, leaf, doc);
        }
        fleet.world.crash(leaf);
        assert_eq!(claims(&fleet, leaf, doc), [None; 2]);
        assert_eq!([own, other].map(|hub| fleet.world.waiting_count(hub, leaf)), [Some(0); 2]);
    }
}

#[test]
fn new_disk_ends_the_deliveries_even_behind_another_hub() {
    let (mut fleet, [leaf, own, _]) = one_leaf(1);
    write(&mut fleet, own, FIRST);
    fleet.world.disconnect(leaf, own);
    fleet.world.set_disk_failing(leaf, true);
    fleet.world.replace_disk(leaf);
    fleet.world.run_for(60_000);
    assert_eq!(fleet.world.is_delivered(own, leaf, FIRST), Some(false));
}

#[test]
fn leaf_confirms_what_it_was_ahead_by_when_its_hub_gets_that_back() {
    for is_in_backup in [false, true] {
        let mut fleet = hubs(1, 1);
        let hub = fleet.hubs[0];
        let writer = fleet.add([truck(0)])[0];
        let reader = fleet.add([("reader".to_owned(), rights("orders/truck-0", ""))])[0];
        write(&mut fleet, writer, if is_in_backup { SECOND } else { FIRST });
        settle(&mut fleet);
        fleet.world.backup(hub);
        write(&mut fleet, writer, SECOND);
        settle(&mut fleet);
        fleet.world.crash(writer);
        fleet.world.restore_backup(hub);
        fleet.world.run_for(SETTLE_MS);
        assert_eq!(fleet.world.ahead(reader).len(), 1);
        assert_eq!(fleet.world.is_delivered(hub, reader, SECOND), None);

        fleet.world.restart(writer);
        settle(&mut fleet);
        assert_eq!(fleet.world.is_delivered(hub, reader, SECOND), Some(true), "{is_in_backup}");
        assert_eq!(fleet.world.waiting_count(hub, reader), Some(0));
    }
}

#[test]
fn order_is_confirmed_while_its_collection_changes_all_the_time() {
    let (mut fleet, [leaf, own, _]) = one_leaf(1);
    for number in 0..200 {
        fleet.world.put(own, &format!("maps/{number}"), json!({}));
        fleet.world.run_for(20);
    }
    assert_eq!(claims(&fleet, leaf, "maps/0"), [Some(true); 2]);
}

#[test]
fn idle_leaf_is_reported_once_a_minute() {
    let (mut fleet, [_, own, _]) = one_leaf(1);
    let mut contacts = Vec::new();
    for _ in 0..=600 {
        contacts.push(fleet.world.leaf_reports(own)[0].contact_ms);
        fleet.world.run_for(1_000);
    }
    contacts.dedup();
    assert_eq!(contacts.len(), 11);
}

#[test]
fn corrected_clock_of_a_hub_leaves_no_trace_in_the_last_contact() {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    fleet.world.set_clock_error_ms(hub, 365 * 86_400_000);
    let leaf = fleet.add([truck(0)])[0];
    fleet.world.run_for(30_000);
    fleet.world.crash(leaf);
    fleet.world.run_for(600_000);
    let age_ms = |fleet: &FleetWorld| fleet.world.node_ms(hub) - fleet.world.leaf_reports(hub)[0].heard_ms();
    let before_ms = age_ms(&fleet);
    fleet.world.set_clock_error_ms(hub, 0);
    fleet.world.run_for(600_000);
    assert_eq!(age_ms(&fleet), before_ms + 600_000);
}
