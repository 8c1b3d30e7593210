//! Data that a van may no longer read: its removal by an order or by force, and what an erasure says about it.

use std::fs;
use std::path::PathBuf;

use peat_mesh_testing::{Process, Setup, until};
use serde_json::{Value, json};

use super::erasure::files_with;
use super::managing::{refused, run};
use super::{Fleet, command, in_sync, put};
use crate::latest::{check, send, start};

const PAGE: &str = "/api/v1/fleet/devices/van";

/// Makes the group `vans`, and returns the setup of a van in it.
fn van(fleet: &Fleet, hub: &Process, rights: &str) -> Setup {
    command(hub, &format!("group set vans {rights} --peer {}", hub.entry()));
    let setup =
        Setup::node("van", &fleet.0.path().join("van")).unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS");
    setup.set("PEAT_FORMATION_SECRET", &command(hub, "invite van --group vans"))
}

/// Edits the group, and waits until the van runs with the result.
fn set_group(hub: &Process, options: &str) {
    command(hub, &format!("group set vans {options} --yes"));
    until_current(hub);
}

fn until_current(hub: &Process) {
    hub.until_answer(PAGE, |page| page["state"] == "in_sync" && page["warnings"].is_null());
}

/// Writes a document that has a text, also as a file. Returns the request for that file.
fn attach(node: &Process, doc: &str, text: &str) -> String {
    let hash = send(node, "POST blobs", "", text).json()["hash"].take();
    put(node, doc, &json!({"text": text, "file": {"$blob": hash}}));
    format!("GET blobs/{}", hash.as_str().unwrap())
}

/// Starts a van, and lets it fetch these files.
fn with_files(setup: &Setup, hub: &Process, files: &[String]) -> Process {
    let van = setup.listen();
    until_current(hub);
    in_sync(&van);
    files.iter().for_each(|file| _ = check(&van, file, "", 200));
    van
}

fn until_removed(van: &Process) -> Value {
    van.until_answer("/api/v1/take", |status| status["evicting"] == json!([]))
}

#[test]
fn order_removes_documents_and_their_files_from_the_disk_of_a_van() {
    let fleet = Fleet::new();
    let hub = start(&fleet.hub("hub"));
    let files = [
        ("wages/1", "CLASSIFIED earlier version"),
        ("p/north", "CLASSIFIED row"),
        ("orders/van:1", "CLASSIFIED former write right"),
        ("wages/2", "shared logo"),
        ("p/south", "shared logo"),
        ("logs/1", "still written"),
    ]
    .map(|(doc, text)| attach(&hub, doc, text));
    let setup = van(&fleet, &hub, "--own orders --read wages,p,logs --write logs")
        .set("PEAT_BLOB_POLICY", "*=pinned");
    let van = with_files(&setup, &hub, &files);
    put(&hub, "wages/1", &json!({}));
    van.until_document("wages/1", &json!({}));

    set_group(&hub, "--own other --read p/south");
    hub.until_answer(PAGE, |page| page["withdrawn"].is_null());
    let statuses = files.each_ref().map(|file| send(&van, file, "", "").status);
    assert_eq!(statuses, [404, 404, 404, 200, 200, 200]);
    van.line_with("Store compacted");
    assert_eq!(files_with(&fleet.0.path().join("van"), "CLASSIFIED"), Vec::<PathBuf>::new());

    set_group(&hub, "--read wages,p");
    in_sync(&van);
    assert_eq!([van.collection("wages").len(), van.collection("p").len()], [2, 2]);
    check(&van, &files[1], "", 200);
}

#[test]
fn van_keeps_a_document_until_the_hub_has_its_file() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    let files = [attach(&hub, "wages/1", "the last copy")];
    put(&hub, "wages/2", &json!({}));
    let van = with_files(&van(&fleet, &hub, "--read wages"), &hub, &files);
    set_group(&hub, "--read depots --keep-data");
    hub.stop();
    fs::remove_dir_all(fleet.0.path().join("hub/blobs")).unwrap();

    let hub = setup.serve();
    set_group(&hub, "--remove-data");
    let status = van.until_answer("/api/v1/take", |status| status.to_string().contains("has not proved"));
    assert_eq!(status["evicting"][0]["documents"], 1);
    check(&van, &files[0], "", 200);
    send(&hub, "POST blobs", "", "the last copy");
    until_removed(&van);
    check(&van, &files[0], "", 404);
}

#[test]
fn erasure_names_a_van_that_was_moved_while_it_was_off() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let setup = van(&fleet, &hub, "--read depots");
    let van = with_files(&setup, &hub, &[]);
    set_group(&hub, "--read depots,wages");
    for doc in ["depots/1", "never/1", "wages/2", "wages/1"] {
        put(&hub, doc, &json!({}));
    }
    van.until_document("wages/1", &json!({}));
    van.kill();
    command(&hub, &format!("group set others --read depots --peer {}", hub.entry()));
    command(&hub, "group add others van --from vans --keep-data");

    let unreached = |doc: &str| {
        check(&hub, &format!("POST documents/{doc}/erase"), "", 200)["unreached"]["devices"].take()
    };
    assert_eq!(["wages/1", "depots/1", "never/1"].map(unreached), [json!(["van"]), Value::Null, Value::Null]);
    let _van = with_files(&setup, &hub, &[]);
    assert_eq!(hub.get(PAGE).1["withdrawn"]["collections"], json!(["wages"]));
    let client = Setup::empty().set("PEAT_BROKER_PORT", &hub.broker().port().to_string());
    for words in ["erase wages/2 --yes", "collection drop wages --yes", "device van"] {
        let said = client.clone().arguments(&Vec::from_iter(words.split(' '))).run().all();
        assert!(said.contains("group set others --remove-data"), "{words}: {said}");
    }

    command(&hub, "group set others --remove-data --yes");
    until("the removal", || unreached("wages/1").is_null());
}

#[test]
fn force_removes_hidden_documents_with_their_files_and_names_what_stays() {
    let fleet = Fleet::new();
    let hub = start(&fleet.hub("hub"));
    let files = ["wages/1", "p/north", "p/south", "orders/van:1"].map(|doc| attach(&hub, doc, doc));
    let van = with_files(&van(&fleet, &hub, "--own orders --read wages,p"), &hub, &files);
    let statuses = || files.each_ref().map(|file| send(&van, file, "", "").status);
    set_group(&hub, "--own other --read p/south --keep-data");

    let said = command(&van, "take --all --force");
    until_removed(&van);
    in_sync(&van);
    assert_eq!(statuses(), [404, 404, 200, 200]);
    assert!(said.contains("keeps orders (1 hidden)"), "{said}");

    command(&van, "take p --force");
    assert_eq!(until_removed(&van)["staying"], Value::Null);
    in_sync(&van);
    assert_eq!(statuses(), [404, 404, 200, 404]);
}

/// Checks that a command takes `wages` away from the van, and that the van keeps its copy only with `--keep-data`.
fn check_narrowing(words: &str) {
    for keeps_data in [false, true] {
        let fleet = Fleet::new();
        let hub = fleet.hub("hub").serve();
        let files = ["wages/1", "depots/1"].map(|doc| attach(&hub, doc, doc));
        let van = with_files(&van(&fleet, &hub, "--read wages,depots"), &hub, &files);
        command(&hub, &format!("group set others --read depots --peer {}", hub.entry()));
        let file = fleet.0.path().join("mesh.yaml");
        fs::write(&file, "groups: {vans: {read: [depots]}}").unwrap();

        let words = words.replace("FILE", file.to_str().unwrap());
        let ended = run(&hub, &if keeps_data { words + " --keep-data" } else { words });
        assert!(ended.status.success(), "{}", ended.all());
        assert_eq!(ended.err.contains("remove their copies"), !keeps_data, "{}", ended.err);
        until_current(&hub);
        if keeps_data {
            hub.until_answer(PAGE, |page| page["withdrawn"]["collections"] == json!(["wages"]));
            in_sync(&van);
            assert_eq!(van.get("/api/v1/take").1["evicting"][0]["documents"], 1);
            let erased = check(&hub, "POST documents/wages/1/erase", "", 200);
            assert_eq!(erased["unreached"]["devices"], json!(["van"]));
        } else {
            hub.until_answer(PAGE, |page| page["withdrawn"].is_null());
            until_removed(&van);
            assert_eq!(files.each_ref().map(|file| send(&van, file, "", "").status), [404, 200]);
            assert_eq!(hub.collection("wages").len(), 1);
        }
        assert_eq!(van.collection("depots").len(), 1);
    }
}

#[test]
fn group_set_removes_the_data_of_a_lost_permission_by_default() {
    check_narrowing("group set vans --read depots");
}

#[test]
fn group_add_removes_the_data_of_a_lost_permission_by_default() {
    check_narrowing("group add others van --from vans");
}

#[test]
fn apply_removes_the_data_of_a_lost_permission_by_default() {
    check_narrowing("apply FILE");
}

#[test]
fn kept_data_remains_until_a_change_takes_another_permission_away() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    for doc in ["wages/1", "depots/1"] {
        put(&hub, doc, &json!({}));
    }
    let van = with_files(&van(&fleet, &hub, "--read wages,depots"), &hub, &[]);
    set_group(&hub, "--read depots --keep-data");
    set_group(&hub, "--read depots,maps");
    refused(&hub, "group set vans --remove-data", "--yes");
    in_sync(&van);
    assert_eq!(van.get("/api/v1/take").1["evicting"][0]["documents"], 1);

    set_group(&hub, "--read depots");
    hub.until_answer(PAGE, |page| page["withdrawn"].is_null());
    until_removed(&van);
    assert_eq!(van.collection("depots").len(), 1);
}
