//! Two hubs that cannot reach each other make different notes about the copies on the disk of a leaf.

use peat_mesh_core::membership::GroupEdit;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::{has, hubs, settle, truck};

fn set_read(fleet: &mut FleetWorld, hub: Site, read: &str) {
    let edit = GroupEdit { read: Some(read.to_owned()), ..GroupEdit::default() };
    fleet.set_group(hub, "trucks", &edit).unwrap();
    settle(fleet);
}

/// Returns two hubs, and a leaf whose group reads `maps` and `wages`.
fn reader_of_wages() -> (FleetWorld, [Site; 2], Site) {
    let mut fleet = hubs(1, 2);
    let (first, second, leaf) = (fleet.hubs[0], fleet.hubs[1], fleet.add([truck(7)])[0]);
    set_read(&mut fleet, first, "maps,wages");
    fleet.set_places(first, &[leaf], "trucks").unwrap();
    settle(&mut fleet);
    (fleet, [first, second], leaf)
}

/// Returns for each hub whether an erasure in `wages` would name the leaf.
fn notes_wages(fleet: &FleetWorld) -> Vec<bool> {
    let lists = fleet.hubs.iter().map(|hub| fleet.world.members(*hub).unwrap());
    lists.map(|list| list.copies(list.places().next().unwrap().key).has_collection("wages")).collect()
}

#[test]
fn note_about_the_earlier_rights_of_a_leaf_does_not_win_after_its_renewal() {
    let (mut fleet, [first, second], leaf) = reader_of_wages();
    fleet.world.backup(leaf);
    fleet.world.split(&[first], &[second, leaf]);
    set_read(&mut fleet, second, "maps");
    // The first hub never sees the leaf without the right, so its older note is still true after the renewal.
    set_read(&mut fleet, first, "maps");
    set_read(&mut fleet, first, "maps,wages");
    fleet.world.disconnect(second, leaf);
    fleet.world.restore_backup(leaf);
    fleet.world.heal(first, leaf);
    fleet.world.put(first, "wages/1", json!({}));
    settle(&mut fleet);
    assert_eq!(notes_wages(&fleet), [true, false]);

    fleet.world.heal(first, second);
    settle(&mut fleet);
    assert!(has(&fleet, leaf, "wages/1"));
    assert_eq!(notes_wages(&fleet), [true; 2]);
}

#[test]
fn hub_completes_a_late_note_that_lacks_what_its_leaf_has_named() {
    let (mut fleet, [first, second], leaf) = reader_of_wages();
    fleet.world.put(first, "wages/1", json!({}));
    settle(&mut fleet);
    set_read(&mut fleet, first, "maps");
    fleet.world.backup(leaf);
    fleet.world.split(&[first], &[second, leaf]);
    fleet.world.remove_hidden(leaf);
    settle(&mut fleet);
    // The copy is back, so the first hub has no reason to change its older note.
    fleet.world.disconnect(second, leaf);
    fleet.world.restore_backup(leaf);
    fleet.world.heal(first, leaf);
    settle(&mut fleet);
    assert_eq!(notes_wages(&fleet), [true, false]);

    fleet.world.heal(first, second);
    settle(&mut fleet);
    assert!(fleet.world.heads(leaf, "wages/1").is_some());
    assert_eq!(notes_wages(&fleet), [true; 2]);
}
