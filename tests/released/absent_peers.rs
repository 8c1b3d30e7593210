//! The remembered peers are in a part of the store that version 0.6 keeps without reading it.

use peat_mesh_testing::released_program;

use crate::files::{SIXTH, node};

#[test]
#[ignore = "extended: needs the released programs"]
fn released_node_is_remembered_as_a_peer_and_can_compact_the_store_that_remembers_it() {
    let Some(released) = released_program(SIXTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let setup = node("depot", &folder.path().join("depot"));
    let depot = setup.serve();
    let truck =
        node("truck", &folder.path().join("truck")).program(&released).peers(&[depot.entry()]).serve();
    depot.until_answer("/api/v1/sync", |sync| sync["in_sync"] == true && sync["connected"] == 1);
    truck.stop();
    depot.stop();

    let older = setup.clone().program(&released).serve();
    assert_eq!(older.http().request("POST", "/api/v1/compact", None).unwrap().0, 200);
    older.stop();
    let sync = setup.serve().get("/api/v1/sync").1;
    assert!(sync["in_sync"] == false && sync["absent_peers"][0]["name"] == "truck", "{sync}");
}
