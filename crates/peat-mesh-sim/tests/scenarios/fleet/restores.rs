//! Hubs that have lost changes which their leaves still have.

use peat_mesh_core::latest::HORIZON_MS;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::{Value, json};

use super::{has, hubs, rights, settle};

/// A document with history, a row and a setting.
const DOCS: [&str; 3] = ["d/depot", "p~/depot", "_indexes/d:by-state"];

fn put(fleet: &mut FleetWorld, site: Site, doc: &str, content: Value) {
    if doc.contains('~') {
        fleet.world.put_row(site, doc, content, None);
    } else {
        fleet.world.put(site, doc, content);
    }
    fleet.world.run_for(1_000);
}

/// Returns a hub, and a leaf with mixed rights.
fn pair() -> (FleetWorld, Site, Site) {
    let mut fleet = hubs(1, 1);
    let leaf = fleet.add([("t".to_owned(), rights("d,p", "d/t,p/t"))])[0];
    let hub = fleet.hubs[0];
    settle(&mut fleet);
    (fleet, hub, leaf)
}

#[track_caller]
fn assert_ahead(fleet: &FleetWorld, leaf: Site, docs: &[&str]) {
    assert_eq!(Vec::from_iter(fleet.world.ahead(leaf).iter().map(|doc| doc.as_str())), docs);
}

fn replaced(fleet: &FleetWorld, leaf: Site) -> String {
    fleet.world.store(leaf).replaced().into_iter().map(|stored| stored.json).collect()
}

#[test]
fn edit_of_a_restored_hub_replaces_the_later_edits_of_a_leaf() {
    for (doc, is_leaf_away) in DOCS.into_iter().flat_map(|doc| [(doc, false), (doc, true)]) {
        let (mut fleet, hub, leaf) = pair();
        put(&mut fleet, hub, doc, json!({ "limit": 80 }));
        fleet.world.backup(hub);
        for limit in [90, 100, 110] {
            put(&mut fleet, hub, doc, json!({ "limit": limit, "note": "lost" }));
        }
        fleet.world.restore_backup(hub);
        settle(&mut fleet);
        assert_ahead(&fleet, leaf, &[doc]);
        assert_eq!(fleet.world.get(leaf, doc).unwrap()["limit"], 110);
        if is_leaf_away {
            fleet.world.crash(leaf);
        }
        put(&mut fleet, hub, doc, json!({ "limit": 30 }));
        fleet.world.restart(leaf);
        fleet.world.run_for(15_000);
        assert_eq!(fleet.world.get(leaf, doc), Some(json!({ "limit": 30 })), "{doc}");
        assert_eq!(fleet.world.heads(leaf, doc), fleet.world.heads(hub, doc));
        assert_eq!(replaced(&fleet, leaf), r#"{"limit":110,"note":"lost"}"#);
        settle(&mut fleet);
        assert_ahead(&fleet, leaf, &[]);
    }
}

#[test]
fn leaf_drops_what_it_is_ahead_by_only_on_order_and_never_a_revocation() {
    for (doc, is_in_backup) in DOCS.into_iter().flat_map(|doc| [(doc, false), (doc, true)]) {
        let (mut fleet, hub, leaf) = pair();
        if is_in_backup {
            put(&mut fleet, hub, doc, json!({ "n": 1 }));
        }
        fleet.world.backup(hub);
        put(&mut fleet, hub, doc, json!({ "n": 2 }));
        put(&mut fleet, hub, "_blocked/anna", json!({}));
        settle(&mut fleet);
        fleet.world.restore_backup(hub);
        // Anchors from after the restore must not make these documents look deleted.
        for _ in 0..2 {
            settle(&mut fleet);
            fleet.world.crash(leaf);
            fleet.world.skip_ms(2 * HORIZON_MS);
            fleet.world.restart(leaf);
        }
        settle(&mut fleet);
        assert_ahead(&fleet, leaf, &["_blocked/anna", doc]);
        fleet.world.drop_ahead(hub, leaf);
        fleet.world.crash(leaf);
        fleet.world.run_for(60_000);
        fleet.world.restart(leaf);
        settle(&mut fleet);
        assert_ahead(&fleet, leaf, &["_blocked/anna"]);
        assert_eq!(fleet.world.heads(leaf, doc), fleet.world.heads(hub, doc), "{doc}");
        assert_eq!(replaced(&fleet, leaf), r#"{"n":2}"#);
    }
}

#[test]
fn restored_hub_gets_back_what_it_has_lost_but_not_what_it_had_deleted() {
    let (mut fleet, hub, leaf) = pair();
    put(&mut fleet, hub, "p~/t:deleted", json!({ "n": 1 }));
    settle(&mut fleet);
    fleet.world.backup(hub);
    put(&mut fleet, hub, "p~/t:lost", json!({ "n": 1 }));
    settle(&mut fleet);
    fleet.world.crash(leaf);
    fleet.world.restore_backup(hub);
    fleet.world.delete_row(hub, "p~/t:deleted");
    fleet.world.run_for(1_000);
    fleet.world.skip_ms(2 * HORIZON_MS);
    fleet.world.run_for(20_000);
    assert_eq!(fleet.world.heads(hub, "p~/t:deleted"), None);
    fleet.world.restart(leaf);
    settle(&mut fleet);
    for site in [hub, leaf] {
        assert_eq!(["p~/t:deleted", "p~/t:lost"].map(|doc| has(&fleet, site, doc)), [false, true]);
    }
}

#[test]
fn hub_that_has_evicted_a_collection_gets_it_back() {
    let (mut fleet, hub, leaf) = pair();
    put(&mut fleet, leaf, "p~/t", json!({ "n": 1 }));
    settle(&mut fleet);
    fleet.world.crash(leaf);
    fleet.world.order_take(hub, "d", true);
    fleet.world.run_for(20_000);
    assert!(!has(&fleet, hub, "p~/t"));
    fleet.world.take(hub, "*");
    fleet.world.backup(hub);
    for _ in 0..2 {
        fleet.world.restart(leaf);
        settle(&mut fleet);
        assert!(has(&fleet, hub, "p~/t") && has(&fleet, leaf, "p~/t"));
        // What the hub has stored must be void, too.
        fleet.world.restore_backup(hub);
    }
}

#[test]
fn write_only_leaf_that_evicts_its_rows_deletes_none_at_the_hub() {
    let mut fleet = hubs(1, 1);
    let leaf = fleet.add([("t".to_owned(), rights("", "p/t"))])[0];
    fleet.world.set_place(&[leaf], 0);
    put(&mut fleet, leaf, "p~/t", json!({ "n": 1 }));
    settle(&mut fleet);
    fleet.world.take(leaf, "d");
    fleet.world.run_for(60_000);
    assert!(has(&fleet, fleet.hubs[0], "p~/t"));
}

#[test]
fn concurrent_edits_at_two_hubs_replace_nothing() {
    for doc in DOCS {
        let mut fleet = hubs(1, 2);
        let leaves = fleet.add(["near", "far"].map(|name| (name.to_owned(), rights("d,p", "").leaf(true))));
        fleet.world.set_place(&leaves[..1], 0);
        settle(&mut fleet);
        for round in 0..200 {
            for (number, hub) in fleet.hubs.clone().into_iter().enumerate() {
                let content = json!({ format!("by{number}"): round });
                if doc.contains('~') {
                    fleet.world.set_fields(hub, doc, content, None);
                } else {
                    fleet.world.put(hub, doc, content);
                }
            }
            fleet.world.run_for(round * 3);
        }
        settle(&mut fleet);
        for leaf in leaves {
            assert_eq!(fleet.world.heads(leaf, doc), fleet.world.heads(fleet.hubs[0], doc));
            assert_eq!(replaced(&fleet, leaf), "", "{doc}");
        }
    }
}

#[test]
fn leaf_keeps_a_concurrent_edit_that_came_after_the_backup() {
    let (mut fleet, hub, leaf) = pair();
    let writer = fleet.add([("depot".to_owned(), rights("d/depot", "d/depot"))])[0];
    put(&mut fleet, hub, "d/depot", json!({}));
    settle(&mut fleet);
    fleet.world.disconnect(hub, writer);
    put(&mut fleet, writer, "d/depot", json!({ "offline": 1 }));
    put(&mut fleet, hub, "d/depot", json!({ "office": 1 }));
    fleet.world.backup(hub);
    fleet.world.heal_all();
    settle(&mut fleet);
    fleet.world.replace_disk(writer);
    fleet.world.restore_backup(hub);
    settle(&mut fleet);
    assert_eq!(fleet.world.get(leaf, "d/depot"), Some(json!({ "office": 1, "offline": 1 })));
    assert_ahead(&fleet, leaf, &["d/depot"]);
}

/// The leaf saves such a history as a snapshot, which must keep the order in which the changes came.
#[test]
fn long_history_of_a_restored_hub_replaces_that_of_a_leaf() {
    let (mut fleet, hub, leaf) = pair();
    for (edits_count, limit) in [(400, 110), (300, 30)] {
        for number in 0..edits_count {
            fleet.world.put(hub, "d/depot", json!({ "limit": limit, "n": number }));
            fleet.world.run_for(20);
        }
        fleet.world.restart(leaf);
        settle(&mut fleet);
        assert_eq!(fleet.world.heads(leaf, "d/depot"), fleet.world.heads(hub, "d/depot"));
        fleet.world.crash(leaf);
        fleet.world.replace_disk(hub);
        fleet.world.put(hub, "_collections/p", json!({ "history": "latest" }));
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn hubs_that_are_never_equal_still_prove_a_delete() {
    let mut fleet = hubs(1, 2);
    let leaf = fleet.add([("t".to_owned(), rights("p/t", "p/t"))])[0];
    let [first, second] = fleet.hubs[..] else { unreachable!() };
    fleet.world.disconnect(leaf, second);
    fleet.world.set_disk_ms(50, 1);
    settle(&mut fleet);
    for step in 0..9_000 {
        for (hub, name) in [(first, "a"), (second, "b")] {
            fleet.world.put_row(hub, &format!("p~/{name}{}", step % 500), json!({ "step": step }), None);
        }
        match step {
            500 => fleet.world.put_row(leaf, "p~/t", json!({ "n": 1 }), None),
            5_000 => fleet.world.crash(leaf),
            5_100 => fleet.world.delete_row(second, "p~/t"),
            _ => {}
        }
        fleet.world.run_for(10);
    }
    fleet.world.replace_disk(first);
    fleet.world.run_for(20_000);
    fleet.world.skip_ms(2 * HORIZON_MS);
    fleet.world.run_for(20_000);
    assert_eq!(fleet.world.heads(first, "p~/t"), None);
    fleet.world.restart(leaf);
    settle(&mut fleet);
    assert!(!has(&fleet, leaf, "p~/t") && !has(&fleet, first, "p~/t"));
}
