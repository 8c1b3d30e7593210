//! What an operator sees of a hub that fills up.

use peat_mesh_testing::{Process, content, until};
use serde_json::{Value, json};

use super::{ACKS, Fleet, command, put};
use crate::latest::check;

fn metrics(hub: &Process, lines: &str) -> String {
    String::from_utf8_lossy(&hub.http().exchange("GET", "/metrics", lines, b"").unwrap().body).into_owned()
}

#[test]
fn hub_warns_before_its_store_refuses_a_write_and_names_the_collection() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").set("PEAT_STORE_MAX_BYTES", "16MB").set("PEAT_HTTP_ACCESS", "local").serve();
    check(&hub, "PUT collections/logs", r#"{"history":"latest"}"#, 201);
    put(&hub, "orders/1", &json!({}));
    let mut count = 0;
    while metrics(&hub, "").contains("peat_space_warning{resource=\"store\"} 0") {
        count += 1;
        put(&hub, &format!("logs/{count}"), &json!({"text": hex(count)}));
    }
    let space = check(&hub, "GET space", "", 200);
    let logs = &space["collections"][0];
    assert_eq!((&logs["name"], &logs["documents"]), (&json!("logs"), &json!(count)));
    assert!((count * 200_000..count * 201_000).contains(&logs["bytes"].as_u64().unwrap()), "{logs}");
    let status = command(&hub, "status");
    for part in ["\nlogs ", "\norders ", "\ndisk: ", "raise PEAT_STORE_MAX_BYTES, or keep less in logs"] {
        assert!(status.contains(part), "{part}: {status}");
    }
    assert!(
        metrics(&hub, "").contains(&format!("peat_collection_documents{{collection=\"logs\"}} {count}\n"))
    );
    let public = metrics(&hub, "X-Forwarded-For: 192.0.2.7\r\n");
    assert!(public.contains("peat_collection_stored_bytes{collection=\"*\"}") && !public.contains("logs"));
}

#[test]
fn leaf_warns_only_about_files_that_it_cannot_drop() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let van = fleet.invite("van", "--own photos", &[&hub]).set("PEAT_BLOB_MAX_BYTES", "2MB").listen();
    van.until_ready();
    let files = || {
        let space = check(&van, "GET space", "", 200);
        space["resources"].as_array().unwrap().iter().find(|it| it["name"] == "files").unwrap().clone()
    };
    let attach = |seed: u64| {
        let answer = van.http().exchange("POST", "/api/v1/blobs", "", &content(seed, 40_000)).unwrap();
        let hash = serde_json::from_slice::<Value>(&answer.body).unwrap()["hash"].take();
        if answer.status < 300 {
            put(&van, &format!("photos/van:{seed}"), &json!({"photo": {"$blob": hash, "size": 40_000}}));
        }
        answer.status < 300
    };
    assert!((0..40).all(attach));
    until("the hub has all files", || files()["droppable_bytes"] == 40 * 40_960);
    assert_eq!((&files()["bytes"], &files()["warning"]), (&json!(40 * 40_960), &Value::Null));

    // Without its hub, the leaf drops nothing, so only the rest of its space is left for new files.
    check(&van, "PUT network", r#"{"online":false}"#, 200);
    let mut warning = Value::Null;
    let rejected = (40..60).find(|seed| {
        warning = files()["warning"].take();
        !attach(*seed)
    });
    assert!(
        rejected.is_some() && warning.to_string().contains("deliver its files"),
        "{rejected:?} {warning}"
    );
}

fn hex(seed: u64) -> String {
    data_encoding::HEXLOWER.encode(&content(seed, 100_000))
}

#[test]
fn share_of_a_device_is_the_same_after_a_stop_and_a_kill() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    let van = fleet.device("van", "--own logs", &[&hub]);
    put(&van, &format!("logs/van:1{ACKS}"), &json!({"text": hex(1)}));
    let share = |hub: &Process| {
        let page = hub.until_answer("/api/v1/fleet/devices/van", |page| page["store_share"].is_object());
        page["store_share"]["bytes"].as_u64().unwrap()
    };
    let bytes = share(&hub);
    hub.stop();
    let file = fleet.0.path().join("hub/automerge/shares");
    assert!(bytes > 200_000 && file.exists());
    let hub = setup.serve();
    assert_eq!((share(&hub), file.exists()), (bytes, false));
    hub.kill();
    assert_eq!(share(&setup.serve()), bytes);
}
