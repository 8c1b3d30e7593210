//! A leaf removes what it may no longer read, under the order of an admin and as far as its hub has had it.

use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::latest::HORIZON_MS;
use peat_mesh_core::membership::GroupEdit;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::groups::one_truck;
use super::{has, settle};

const HOUR_MS: u64 = 3_600_000;

fn set_rights(fleet: &mut FleetWorld, own: &str, read: &str, removes_data: bool) {
    edit_rights(fleet, own, read, removes_data);
    settle(fleet);
}

fn edit_rights(fleet: &mut FleetWorld, own: &str, read: &str, removes_data: bool) {
    let edit = GroupEdit {
        own: Some(own.to_owned()),
        read: Some(read.to_owned()),
        removes_data,
        ..GroupEdit::default()
    };
    fleet.set_group(fleet.hubs[0], "trucks", &edit).unwrap();
}

fn write(fleet: &mut FleetWorld, site: Site, docs: &[&str]) {
    let content = json!({ format!("at {}", fleet.world.now_ms()): true });
    for doc in docs {
        match doc.contains('~') {
            true => fleet.world.set_fields(site, doc, content.clone(), None),
            false => _ = fleet.world.put(site, doc, content.clone()),
        }
    }
    fleet.world.run_for(1_000);
}

/// Returns a fleet whose leaf has got these documents from its hub.
fn with_copies(docs: &[&str]) -> (FleetWorld, Site, Site) {
    let (mut fleet, hub, leaf) = one_truck(None);
    write(&mut fleet, hub, docs);
    set_rights(&mut fleet, "orders", "maps,wages,p", false);
    assert_eq!(stored(&fleet, leaf, docs), docs);
    (fleet, hub, leaf)
}

/// Returns those documents of which a disk has any trace.
fn stored<'a>(fleet: &FleetWorld, site: Site, docs: &[&'a str]) -> Vec<&'a str> {
    docs.iter().copied().filter(|doc| fleet.world.heads(site, doc).is_some()).collect()
}

fn questions_count(fleet: &FleetWorld) -> u64 {
    fleet.world.traffic().kind("copy-question").frames
}

#[test]
fn only_an_order_removes_collections_and_prefixes_and_a_new_right_brings_them_back() {
    let docs = ["maps/south:1", "p~/south:1", "maps/north:1", "p~/north:1", "wages/1", "orders/truck-7:1"];
    let (mut fleet, hub, leaf) = with_copies(&docs);
    set_rights(&mut fleet, "", "maps/south,p/south", false);
    assert_eq!(stored(&fleet, leaf, &docs), docs);
    set_rights(&mut fleet, "", "maps/south,p/south", true);
    assert_eq!(stored(&fleet, leaf, &docs), docs[..2]);
    assert_eq!(fleet.world.evictions(leaf), []);

    // Old rows that one end lacks can look deleted.
    fleet.world.skip_ms(2 * HORIZON_MS);
    set_rights(&mut fleet, "orders", "maps,wages,p", false);
    assert!(docs.iter().all(|doc| has(&fleet, hub, doc) && has(&fleet, leaf, doc)));
}

#[test]
fn changed_deleted_and_erased_documents_count_as_had() {
    let docs = [
        "wages/new",
        "p~/new",
        "wages/gone",
        "p~/gone",
        "p~/forgotten",
        "wages/soft",
        "wages/cut",
        "wages/erased",
    ];
    let (mut fleet, hub, leaf) = with_copies(&docs);
    set_rights(&mut fleet, "", "", false);
    fleet.world.delete_row(hub, "p~/forgotten");
    fleet.world.delete(hub, "wages/soft");
    settle(&mut fleet);
    fleet.world.skip_ms(2 * HORIZON_MS);
    write(&mut fleet, hub, &docs[..2]);
    fleet.world.delete(hub, "wages/gone");
    fleet.world.delete_row(hub, "p~/gone");
    for (doc, kind) in docs[5..].iter().zip([MarkerKind::Soft, MarkerKind::Cut, MarkerKind::Erase]) {
        fleet.world.purge(hub, doc, kind);
    }
    settle(&mut fleet);
    assert_eq!(fleet.world.heads(hub, "p~/forgotten"), None);
    set_rights(&mut fleet, "", "", true);
    assert_eq!(stored(&fleet, leaf, &docs), [""; 0]);
}

#[test]
fn leaf_keeps_what_a_restored_hub_has_lost() {
    let docs = ["wages/same", "p~/same", "wages/edited", "p~/edited", "wages/new", "p~/new"];
    let (mut fleet, hub, leaf) = with_copies(&docs[..4]);
    fleet.world.backup(hub);
    write(&mut fleet, hub, &docs[2..]);
    settle(&mut fleet);
    set_rights(&mut fleet, "", "", false);
    fleet.world.restore_backup(hub);
    fleet.world.skip_ms(2 * HORIZON_MS);
    settle(&mut fleet);
    // These writes do not include the lost ones.
    write(&mut fleet, hub, &docs[2..4]);
    set_rights(&mut fleet, "", "", true);
    assert_eq!(stored(&fleet, leaf, &docs), docs[2..]);
}

#[test]
fn emptied_hub_proves_nothing() {
    let docs = ["wages/1", "p~/1"];
    let (mut fleet, hub, leaf) = with_copies(&docs);
    set_rights(&mut fleet, "", "", false);
    fleet.world.replace_disk(hub);
    fleet.world.keep_latest(hub, "p");
    settle(&mut fleet);
    set_rights(&mut fleet, "", "", true);
    fleet.world.run_for(HOUR_MS);
    assert_eq!(stored(&fleet, leaf, &docs), docs);
    assert!(fleet.world.evictions(leaf)[0].reason.contains("has not proved"));
}

#[test]
fn refused_write_stays_even_if_its_document_is_erased() {
    let docs = ["orders/truck-7:edited", "orders/truck-7:erased"];
    let (mut fleet, hub, leaf) = with_copies(&docs);
    fleet.world.disconnect(hub, leaf);
    fleet.world.run_for(10_000);
    write(&mut fleet, leaf, &docs);
    let edit = GroupEdit {
        own: Some(String::new()),
        refuse: Some("orders".to_owned()),
        removes_data: true,
        ..GroupEdit::default()
    };
    fleet.set_group(hub, "trucks", &edit).unwrap();
    fleet.world.heal_all();
    settle(&mut fleet);
    assert_eq!(stored(&fleet, leaf, &docs), docs);
    fleet.world.purge(hub, docs[1], MarkerKind::Erase);
    fleet.world.run_for(HOUR_MS);
    assert_eq!(stored(&fleet, leaf, &docs), docs);
}

#[test]
fn removal_asks_page_by_page_and_never_after_its_end() {
    let docs = Vec::from_iter((0..600).map(|number| format!("wages/{number}")));
    let docs = Vec::from_iter(docs.iter().map(String::as_str));
    let (mut fleet, hub, leaf) = with_copies(&docs);
    // Frames to a far hub are counted as pieces.
    fleet.world.set_place(&[leaf], 0);
    set_rights(&mut fleet, "orders", "maps", true);
    assert_eq!((stored(&fleet, leaf, &docs).len(), questions_count(&fleet)), (0, 3));
    assert!(fleet.world.traffic().kind("copy-question").bytes < 80 * 600);
    for site in [hub, leaf] {
        fleet.world.crash(site);
        fleet.world.restart(site);
        fleet.world.run_for(HOUR_MS);
    }
    assert_eq!(questions_count(&fleet), 3);
}

#[test]
fn hub_counts_the_copies_of_a_leaf_until_the_leaf_has_got_the_order() {
    let (mut fleet, hub, leaf) = with_copies(&["wages/1"]);
    let state = |fleet: &FleetWorld| {
        let list = fleet.world.members(hub).unwrap();
        [has(fleet, leaf, "wages/1"), list.copies(list.places().next().unwrap().key).has_collection("wages")]
    };
    fleet.world.crash(leaf);
    edit_rights(&mut fleet, "orders", "maps", true);
    fleet.world.run_for(60_000);
    assert_eq!(state(&fleet), [true; 2]);
    fleet.world.restart(leaf);
    settle(&mut fleet);
    assert_eq!(state(&fleet), [false; 2]);
}

#[test]
fn restored_hub_learns_where_a_leaf_can_write_under_a_group_that_the_leaf_brings_back() {
    let (mut fleet, hub, leaf) = with_copies(&[]);
    fleet.world.backup(hub);
    let edit = GroupEdit { write: Some("notes".to_owned()), ..GroupEdit::default() };
    fleet.set_group(hub, "trucks", &edit).unwrap();
    settle(&mut fleet);
    write(&mut fleet, leaf, &["notes/1"]);
    fleet.world.restore_backup(hub);
    settle(&mut fleet);
    let list = fleet.world.members(hub).unwrap();
    assert!(has(&fleet, leaf, "notes/1"));
    assert!(list.copies(list.places().next().unwrap().key).has_collection("notes"));
}
