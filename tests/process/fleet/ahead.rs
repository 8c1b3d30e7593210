//! What an operator sees and does when a restored hub has less than its leaf.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use peat_mesh_testing::{Process, Setup};
use serde_json::{Value, json};

use super::{Fleet, command, in_sync, put};
use crate::latest::{check, events, next, send};
use crate::readers::{check_reset, last_id};

/// Returns a hub that has lost `p/new`, an edit of `p/limit` and what `lost` writes, and a leaf that has them.
fn restored(
    fleet: &Fleet,
    saved: impl Fn(&Process),
    lost: impl Fn(&Process, &Process),
) -> (Process, Process) {
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    put(&hub, "p/old", &json!({}));
    put(&hub, "p/limit", &json!({"speed": 50}));
    saved(&hub);
    let backup = fleet.0.path().join("hub.tar");
    command(&hub, &format!("backup {}", backup.display()));
    put(&hub, "p/limit", &json!({"speed": 110}));
    put(&hub, "p/new", &json!({}));
    let device = fleet.invite("truck", "--own orders --read p,rows", &[&hub]);
    let truck = device.listen();
    truck.until_ready();
    lost(&hub, &truck);
    until_ahead(&hub, &truck, 0);
    truck.stop();
    hub.stop();

    fs::remove_dir_all(fleet.0.path().join("hub")).unwrap();
    let hub = setup.serve();
    command(&hub, &format!("restore {}", backup.display()));
    (hub, device.listen())
}

fn until_ahead(hub: &Process, truck: &Process, count: u64) {
    in_sync(truck);
    truck.until_answer("/api/v1/sync", |sync| {
        sync["in_sync"] == true && sync["ahead"] == count && sync["peers"][0]["ahead"] == count
    });
    hub.until_answer("/api/v1/fleet", |fleet| {
        fleet["ahead"] == count && fleet["devices"][0]["ahead"] == count
    });
}

#[track_caller]
pub(super) fn check_refused(node: &Process, words: &str, cause: &str) {
    let setup = Setup::empty().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let ended = setup.arguments(&Vec::from_iter(words.split(' '))).run();
    assert!(ended.status.code() == Some(1) && ended.err.contains(cause), "{words}: {}", ended.all());
}

#[test]
fn backup_of_a_leaf_gives_a_restored_hub_what_it_has_lost() {
    let fleet = Fleet::new();
    let photo = |node: &Process| {
        let row = node.document("rows/new").unwrap();
        send(node, &format!("GET blobs/{}", row["photo"]["$blob"].as_str().unwrap()), "", "").body
    };
    let saved = |hub: &Process| {
        check(hub, "PUT collections/rows", r#"{"history":"latest","ttl":"1h"}"#, 201);
    };
    let (hub, truck) = restored(&fleet, saved, |hub, truck| {
        let blob = send(hub, "POST blobs", "", "a photo").json();
        put(hub, "rows/new", &json!({"photo": {"$blob": blob["hash"]}}));
        assert!(send(hub, "DELETE documents/p/old", "", "").status < 300);
        in_sync(truck);
        assert_eq!(photo(truck), b"a photo");
    });
    until_ahead(&hub, &truck, 4);
    let table = command(&hub, "fleet truck");
    let column = table.find("AHEAD").unwrap();
    assert!(
        table.lines().any(|line| line.starts_with("truck") && line[column..].starts_with("4 ")),
        "{table}"
    );
    truck.until_ready();
    assert!(command(&truck, "status").contains("ahead of the hub by 4 documents"));
    let metrics = hub.http().exchange("GET", "/metrics", "", b"").unwrap().body;
    assert!(String::from_utf8(metrics).unwrap().contains("peat_documents_ahead 4"));

    let file = fleet.0.path().join("ahead.tar").display().to_string();
    check_refused(&hub, &format!("backup --ahead {file}"), "not a leaf");
    assert_eq!(command(&truck, &format!("backup --ahead {file}")), "4 documents and 1 blob saved");
    check_refused(&hub, &format!("restore --overwrite {file}"), "leave out --overwrite");
    command(&hub, &format!("restore {file}"));
    until_ahead(&hub, &truck, 0);
    assert_eq!(json!(hub.collection("p")), json!({"limit": {"speed": 110}, "new": {}}));
    assert_eq!(photo(&hub), b"a photo");
    assert!(!check(&hub, "GET collections/rows", "", 200)["ttl"].is_null());

    hub.stop();
    truck.until_answer("/api/v1/sync", |sync| sync["connected"] == 0 && sync["ahead"].is_null());
    check(&truck, "GET backup?ahead=true", "", 409);
}

#[test]
fn leaf_drops_on_order_into_a_file_that_import_takes() {
    let fleet = Fleet::new();
    let (hub, truck) = restored(&fleet, |_| {}, |_, _| {});
    until_ahead(&hub, &truck, 2);
    let mut reader = events(&truck, "collection=p", "");
    let before = last_id(&mut reader);
    check_refused(&hub, "drop-ahead truc --yes", "no leaf");
    check_refused(&hub, "drop-ahead truck", "ahead by 2 documents");
    let key = check(&hub, "GET fleet", "", 200)["devices"][0]["key"].clone();
    check(&hub, "POST fleet/drop-ahead", &json!({"key": key, "ahead": 1}).to_string(), 409);

    command(&hub, "drop-ahead truck --yes");
    hub.line_with("Ordered a device to drop");
    let mut changes = [next(&mut reader), next(&mut reader)];
    changes.sort();
    assert_eq!(changes, ["delete new", "put limit"]);
    until_ahead(&hub, &truck, 0);
    assert_eq!(truck.collection("p"), hub.collection("p"));
    assert!(!String::from_utf8(send(&hub, "GET backup", "", "").body).unwrap().contains("_drops"));

    // A reader that has missed the delete begins again, and can resume in the middle of its new copy.
    truck.until_answer("/api/v1/sync", |sync| sync["documents"] == 2);
    let mut late = events(&truck, "collection=p", &before);
    check_reset(&mut late);
    // The first id is that of the start, and the second that of `p/old`.
    last_id(&mut late);
    let mut resumed = events(&truck, "collection=p", &last_id(&mut late));
    let mut lines = std::iter::repeat_with(|| resumed.line().unwrap());
    let first = lines.find(|line| line.starts_with("event: reset") || line.contains(r#""limit""#)).unwrap();
    assert!(first.starts_with("data:"), "{first}");

    let file = fleet.0.path().join("truck/automerge/replaced.ndjson");
    truck.line_with("automerge/replaced.ndjson");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    for line in fs::read_to_string(&file).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        assert!(line["replaced"]["version"].is_string() && line["replaced"]["at"].is_string(), "{line}");
    }
    command(&hub, &format!("import {}", file.display()));
    in_sync(&truck);
    assert_eq!(json!(truck.collection("p")), json!({"limit": {"speed": 110}, "new": {}, "old": {}}));
}

#[test]
fn leaf_saves_its_own_content_also_where_the_hub_wins_the_merge() {
    let fleet = Fleet::new();
    let (hub, truck) = restored(&fleet, |_| {}, |_, _| {});
    until_ahead(&hub, &truck, 2);
    check(&truck, "PUT network", r#"{"online":false}"#, 200);
    for speed in [10, 20, 30] {
        put(&hub, "p/limit", &json!({"speed": speed}));
    }
    check(&truck, "PUT network", r#"{"online":true}"#, 200);
    until_ahead(&hub, &truck, 1);
    let saved = fs::read_to_string(fleet.0.path().join("truck/automerge/replaced.ndjson")).unwrap();
    assert!(saved.contains(r#""document":{"speed":110}"#), "{saved}");
}

#[test]
fn saved_content_leaves_the_leaf_with_a_purge_or_a_cut_and_not_with_a_delete() {
    let fleet = Fleet::new();
    let ids = ["purged", "reused", "cut", "deleted"];
    let put_all =
        |hub: &Process, n: u64| ids.iter().for_each(|id| put(hub, &format!("p/{id}"), &json!({ "n": n })));
    let saved = |hub: &Process| {
        // An earlier marker is no reason to remove later content.
        put(hub, "p/deleted", &json!({}));
        command(hub, "erase p/deleted --yes");
        put_all(hub, 1);
    };
    let (hub, truck) = restored(&fleet, saved, |hub, _| put_all(hub, 2));
    until_ahead(&hub, &truck, 6);
    command(&truck, "compact");
    put_all(&hub, 3);
    until_ahead(&hub, &truck, 2);
    let saved_ids = || {
        command(&truck, "compact");
        let saved = fs::read_to_string(fleet.0.path().join("truck/automerge/replaced.ndjson")).unwrap();
        ids.map(|id| saved.contains(&format!(r#""id":"{id}""#)))
    };
    assert_eq!(saved_ids(), [true; 4]);

    command(&hub, "rm p/purged p/reused");
    command(&hub, "collection set p --purge-after 1s");
    for id in ["purged", "reused"] {
        truck.until_answer(&format!("/api/v1/documents/p/{id}/history"), |history| {
            history["changes"] == json!([])
        });
    }
    command(&hub, "collection set p --purge-after never");
    command(&hub, "erase p/cut --keep-current --yes");
    command(&hub, "rm p/deleted");
    put(&hub, "p/reused", &json!({}));
    truck.until_document("p/reused", &json!({}));
    in_sync(&truck);
    assert_eq!(saved_ids(), [false, false, false, true]);
}
