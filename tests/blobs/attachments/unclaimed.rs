//! Uploads whose document is written on another node.

use peat_mesh_testing::{Setup, until};
use serde_json::json;

use super::devices::depot;
use super::{delete, forgetful, has, naming, until_here, without_history};
use crate::rig::{add, state, status};

#[test]
fn upload_outlasts_its_grace_period_while_a_peer_is_absent() {
    let folder = tempfile::tempdir().unwrap();
    let depot = forgetful(&depot(folder.path())).serve();
    without_history(&depot, "scans");
    let office = Setup::node("office", &folder.path().join("office")).peers(&[depot.entry()]).serve();
    depot.until_answer("/api/v1/sync", |sync| sync["connected"] == 1 && sync["in_sync"] == true);
    let set_online = |online: bool| {
        assert!(
            office.http().request("PUT", "/api/v1/network", Some(&json!({"online": online}))).unwrap().0
                < 300
        );
    };
    set_online(false);
    depot.until_answer("/api/v1/sync", |sync| sync["absent_peers"][0].is_object());

    let [photo, stray, scan] = ["photo", "stray", "scan"].map(|text| add(&depot, text.as_bytes()));
    assert_eq!(office.put("reports/1", &naming(&[&photo])).0, 201);
    assert_eq!(depot.put("scans/1", &naming(&[&scan])).0, 201);
    delete(&depot, "scans/1");
    until("the file of a deleted scan is freed", || state(&depot, &scan) == "absent");
    until("the grace period is over", || status(&depot, &photo)["deleted_after"].is_null());
    assert!(has(&depot, &photo) && has(&depot, &stray));

    set_online(true);
    until_here(&office, &photo);
    until("the upload that nobody has used is deleted", || state(&depot, &stray) == "absent");
    assert!(has(&depot, &photo));
}
