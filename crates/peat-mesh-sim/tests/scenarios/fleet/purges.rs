//! Purge markers between hubs and devices with one-way rights.

use peat_mesh_core::document::MarkerKind;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::{SETTLE_MS, has, hubs, rights, settle};

const DOC: &str = "orders/t:1";
const OWN: &str = "orders/t";

/// Returns a hub with a backup, and a leaf. All have [`DOC`].
fn pair(read: &str, write: &str) -> (FleetWorld, Site, Site) {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    let leaf = fleet.add([("t".to_owned(), rights(read, write))])[0];
    fleet.world.put(if write.is_empty() { hub } else { leaf }, DOC, json!({ "name": "Ada" }));
    settle(&mut fleet);
    fleet.world.backup(hub);
    (fleet, hub, leaf)
}

#[test]
fn erasure_reaches_each_kind_of_leaf_and_returns_to_a_restored_hub() {
    for (read, write) in [(OWN, OWN), (OWN, ""), ("", OWN)] {
        let (mut fleet, hub, leaf) = pair(read, write);
        fleet.world.put(hub, "_retention/orders", json!({}));
        fleet.world.purge(hub, DOC, MarkerKind::Erase);
        fleet.world.run_for(15_000);
        assert!(!has(&fleet, leaf, DOC) && !has(&fleet, leaf, "_retention/orders"), "{read} {write}");
        fleet.world.restore_backup(hub);
        settle(&mut fleet);
        assert!(!has(&fleet, hub, DOC) && fleet.world.ahead(leaf).is_empty(), "{read} {write}");
        fleet.world.check_idle().unwrap();
    }
}

#[test]
fn write_only_leaf_stays_the_master_of_its_document_after_cuts() {
    let (mut fleet, hub, leaf) = pair("", OWN);
    fleet.world.reset_traffic();
    fleet.world.purge(hub, DOC, MarkerKind::Cut);
    settle(&mut fleet);
    assert_eq!(fleet.world.get(leaf, DOC), Some(json!({ "name": "Ada" })));
    assert_eq!(fleet.world.traffic().sent_to(hub, DOC), 0);
    fleet.world.put(leaf, DOC, json!({ "state": "running" }));
    settle(&mut fleet);
    assert_eq!(fleet.world.get(hub, DOC), Some(json!({ "state": "running" })));
    fleet.world.purge(hub, DOC, MarkerKind::Cut);
    settle(&mut fleet);
    fleet.world.delete(leaf, DOC);
    settle(&mut fleet);
    assert!(!has(&fleet, hub, DOC));
    fleet.world.check_idle().unwrap();
}

#[test]
fn write_only_leaf_gets_only_its_unchanged_values_back_and_they_replace_nothing_at_a_restored_hub() {
    let (mut fleet, hub, leaf) = pair("", OWN);
    fleet.world.put(leaf, DOC, json!({ "alarm": true, "note": "hunter2" }));
    settle(&mut fleet);
    let corrected = json!({ "alarm": true, "note": "call back", "price": 9 });
    fleet.world.put(hub, DOC, corrected.clone());
    settle(&mut fleet);
    fleet.world.backup(hub);
    fleet.world.purge(hub, DOC, MarkerKind::Cut);
    settle(&mut fleet);
    assert_eq!(fleet.world.get(leaf, DOC), Some(json!({ "alarm": true })));
    fleet.world.restore_backup(hub);
    settle(&mut fleet);
    fleet.world.check_idle().unwrap();
    assert_eq!(fleet.world.get(hub, DOC), Some(corrected));
}

#[test]
fn one_way_leaf_deletes_nothing_at_a_hub_that_has_lost_a_cut() {
    for (read, write) in [(OWN, ""), ("", OWN)] {
        let (mut fleet, hub, leaf) = pair(read, write);
        fleet.world.purge(hub, DOC, MarkerKind::Cut);
        settle(&mut fleet);
        fleet.world.restore_backup(hub);
        settle(&mut fleet);
        fleet.world.check_idle().unwrap();
        assert_eq!(fleet.world.get(hub, DOC), Some(json!({ "name": "Ada" })));
        if write.is_empty() {
            assert_eq!(fleet.world.ahead(leaf).len(), 1);
            fleet.world.drop_ahead(hub, leaf);
            settle(&mut fleet);
            assert_eq!(fleet.world.heads(leaf, DOC), fleet.world.heads(hub, DOC));
        }
    }
}

#[test]
fn write_only_leaf_is_in_sync_after_its_hub_has_declined_a_cut_and_then_got_it() {
    let (mut fleet, hub, leaf) = pair("", OWN);
    fleet.world.purge(hub, DOC, MarkerKind::Cut);
    settle(&mut fleet);
    fleet.world.restore_backup(hub);
    settle(&mut fleet);
    // The same history gives the same marker.
    fleet.world.purge(hub, DOC, MarkerKind::Cut);
    settle(&mut fleet);
    assert_eq!(fleet.world.marks(leaf, DOC), fleet.world.marks(hub, DOC));
    fleet.world.check_idle().unwrap();
}

#[test]
fn stolen_leaf_erases_nothing() {
    for write in [OWN, ""] {
        let (mut fleet, hub, leaf) = pair(OWN, write);
        fleet.world.purge(leaf, DOC, MarkerKind::Erase);
        fleet.world.run_for(SETTLE_MS);
        assert_eq!([hub, leaf].map(|site| has(&fleet, site, DOC)), [true, false]);
        let [refusal] = fleet.world.violations() else { panic!("{:?}", fleet.world.violations()) };
        assert!(refusal.text.contains("is not signed"), "{refusal}");
    }
}

#[test]
fn write_only_leaf_is_in_sync_with_a_hub_that_has_lost_the_later_one_of_two_cuts() {
    // The later cut keeps a part of the values of the leaf, or none of them.
    for corrected in [json!({ "name": "Ada", "price": 9 }), json!({ "price": 9 })] {
        let (mut fleet, hub, leaf) = pair("", OWN);
        fleet.world.purge(hub, DOC, MarkerKind::Cut);
        settle(&mut fleet);
        fleet.world.put(hub, DOC, corrected.clone());
        settle(&mut fleet);
        fleet.world.backup(hub);
        fleet.world.purge(hub, DOC, MarkerKind::Cut);
        settle(&mut fleet);
        fleet.world.restore_backup(hub);
        settle(&mut fleet);
        fleet.world.check_idle().unwrap();
        assert_eq!(fleet.world.get(hub, DOC), Some(corrected));

        fleet.world.purge(hub, DOC, MarkerKind::Erase);
        settle(&mut fleet);
        assert_eq!(fleet.world.marks(leaf, DOC).strongest(), Some(MarkerKind::Erase));
    }
}

#[test]
fn write_only_leaf_is_in_sync_after_an_edit_has_undone_the_purge_of_its_kept_part() {
    let mut fleet = hubs(1, 2);
    let [purger, editor] = fleet.hubs[..] else { unreachable!() };
    let leaf = fleet.add([("t".to_owned(), rights("", OWN))])[0];
    fleet.world.put(leaf, DOC, json!({ "name": "Ada" }));
    settle(&mut fleet);
    fleet.world.purge(purger, DOC, MarkerKind::Cut);
    settle(&mut fleet);
    fleet.world.disconnect(purger, editor);
    fleet.world.delete(purger, DOC);
    fleet.world.purge(purger, DOC, MarkerKind::Soft);
    fleet.world.put(editor, DOC, json!({ "name": "Ada", "price": 9 }));
    fleet.world.run_for(1_000);
    fleet.world.heal_all();
    settle(&mut fleet);
    fleet.world.check_idle().unwrap();
    assert_eq!(fleet.world.get(purger, DOC), Some(json!({ "name": "Ada", "price": 9 })));
    assert_eq!(fleet.world.marks(leaf, DOC), fleet.world.marks(purger, DOC));
}

#[test]
fn hub_takes_the_erasure_of_a_newer_secret_only_after_it_has_got_the_key() {
    // For a later write, the leaf gives up the marker until then.
    for later in [None, Some(json!({ "state": "new" }))] {
        let mut fleet = hubs(1, 2);
        let [changed, behind] = fleet.hubs[..] else { unreachable!() };
        let leaf = fleet.add([("t".to_owned(), rights(OWN, OWN))])[0];
        fleet.world.put(leaf, DOC, json!({ "name": "Ada" }));
        settle(&mut fleet);
        fleet.world.crash(behind);
        fleet.set_secret_steps(changed, 1, &[]);
        fleet.world.purge(changed, DOC, MarkerKind::Erase);
        settle(&mut fleet);
        fleet.world.crash(changed);
        later.iter().for_each(|later| _ = fleet.world.put(leaf, DOC, later.clone()));
        fleet.world.restart(behind);
        fleet.world.run_for(SETTLE_MS);
        assert!(has(&fleet, behind, DOC) && fleet.world.marks(behind, DOC).is_empty());
        assert_eq!(fleet.world.marks(leaf, DOC).is_empty(), later.is_some());
        fleet.world.restart(changed);
        settle(&mut fleet);
        for site in [changed, behind, leaf] {
            assert_eq!(fleet.world.get(site, DOC), later);
        }
    }
}

/// Returns two hubs that have lost a cut, and a write-only leaf that has only its own part of it. The leaf is off. Without an erasure
/// before the cut, the first hub has lost the whole document.
fn lost_cut(erases: bool) -> (FleetWorld, [Site; 3]) {
    let mut fleet = hubs(1, 2);
    let [first, second] = fleet.hubs[..] else { unreachable!() };
    let leaf = fleet.add([("t".to_owned(), rights("", OWN))])[0];
    fleet.world.backup(first);
    fleet.world.put(leaf, DOC, json!({ "name": "Ada" }));
    settle(&mut fleet);
    fleet.world.put(first, DOC, json!({ "name": "Ada", "price": 9 }));
    settle(&mut fleet);
    fleet.world.backup(second);
    if erases {
        fleet.world.backup(first);
        fleet.world.purge(first, DOC, MarkerKind::Erase);
        settle(&mut fleet);
        fleet.world.put(leaf, DOC, json!({ "name": "Bo" }));
        settle(&mut fleet);
        fleet.world.put(first, DOC, json!({ "name": "Bo", "price": 7 }));
        settle(&mut fleet);
    }
    fleet.world.purge(first, DOC, MarkerKind::Cut);
    settle(&mut fleet);
    fleet.world.crash(leaf);
    [first, second].into_iter().for_each(|hub| fleet.world.restore_backup(hub));
    (fleet, [first, second, leaf])
}

#[test]
fn hubs_agree_after_an_empty_one_has_taken_the_part_of_a_lost_cut() {
    let (mut fleet, [empty, restored, leaf]) = lost_cut(false);
    fleet.world.crash(restored);
    fleet.world.restart(leaf);
    fleet.world.run_for(SETTLE_MS);
    assert!(has(&fleet, empty, DOC));
    fleet.world.restart(restored);
    settle(&mut fleet);
    fleet.world.check_idle().unwrap();
    assert_eq!(fleet.world.heads(restored, DOC), fleet.world.heads(empty, DOC));
    assert_eq!(fleet.world.get(restored, DOC), Some(json!({ "name": "Ada" })));
}

#[test]
fn erasure_returns_to_restored_hubs_together_with_the_part_of_a_lost_cut() {
    let (mut fleet, [first, second, leaf]) = lost_cut(true);
    fleet.world.restart(leaf);
    settle(&mut fleet);
    fleet.world.check_idle().unwrap();
    for hub in [first, second] {
        assert_eq!(fleet.world.get(hub, DOC), Some(json!({ "name": "Bo" })));
    }
}
