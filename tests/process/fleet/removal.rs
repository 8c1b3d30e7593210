//! Data that a van may no longer read: its removal by an order or by force, and what an erasure says about it.

use std::fs;
use std::path::PathBuf;

use peat_mesh_testing::{Process, Setup, until};
use serde_json::{Value, json};

use super::erasure::files_with;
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

    set_group(&hub, "--own other --read p/south --remove-data");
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
    set_group(&hub, "--read depots");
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
    command(&hub, "group add others van --from vans");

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
    set_group(&hub, "--own other --read p/south");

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
