//! Retention with real nodes. The core tests its ages.

use std::fs;

use peat_mesh_testing::{Setup, secret_text, until};
use serde_json::json;

use super::ahead::check_refused;
use super::erasure::histories_have;
use super::{Fleet, command, ids, in_sync, put};
use crate::latest::{check, events, next};

#[test]
#[ignore = "extended: waits for real time"]
fn retention_deletes_and_purges_by_itself_and_an_offline_edit_survives() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    for doc in ["p/truck:1", "p/truck:2", "young/a"] {
        put(&hub, doc, &json!({"text": format!("TEXT-{doc}")}));
    }
    let truck = fleet.device("truck", "--own p", &[&hub]);
    in_sync(&truck);
    check(&truck, "PUT network", r#"{"online":false}"#, 200);
    truck.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    let edited = json!({"text": "TEXT-p/truck:2", "done": true});
    put(&truck, "p/truck:2", &edited);

    let mut changes = events(&hub, "collection=p", "");
    command(&hub, "collection set young --delete-after 1h");
    command(&hub, "collection set p --delete-after 1s --purge-after 1s");
    until("the purge", || !histories_have(&hub, "TEXT-p/"));
    command(&hub, "collection set p --delete-after never");
    check(&truck, "PUT network", r#"{"online":true}"#, 200);
    hub.until_document("p/truck:2", &edited);
    assert_eq!([(); 3].map(|()| next(&mut changes)), ["delete truck:1", "delete truck:2", "put truck:2"]);
    in_sync(&truck);
    assert!(!histories_have(&truck, "TEXT-p/truck:1"));
    assert_eq!([ids(&truck, "p"), ids(&hub, "young")], [json!(["truck:2"]), json!(["a"])]);
}

#[test]
fn retention_comes_from_commands_and_files_and_no_restore_undoes_its_change() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let ages = |node| {
        let found = check(node, "GET retention/p", "", 200);
        json!([found["delete_after"], found["purge_after"]])
    };
    let [file, backup] = ["mesh.yaml", "hub.tar"].map(|name| fleet.0.path().join(name).display().to_string());
    command(&hub, "collection set p --delete-after 48h");
    assert!(command(&hub, "collection set p --purge-after 30d").contains("PURGE_AFTER"));
    check(&hub, "PUT retention/p", r#"{"delete_after":"365"}"#, 400);
    check(&hub, "PUT retention/_rules", r#"{"delete_after":"1d"}"#, 403);
    command(&hub, "collection set rows --history latest");
    fs::write(&file, "collections:\n  p: {purge_after: 7d}\n  rows: {purge_after: 7d}").unwrap();
    check_refused(&hub, &format!("apply {file}"), "set a ttl instead");
    assert_eq!(ages(&hub), json!(["2d", "30d"]));

    fs::write(&file, "collections:\n  p: {purge_after: 168h}").unwrap();
    command(&hub, &format!("apply {file}"));
    assert_eq!(command(&hub, &format!("apply {file} --dry-run")), "");
    put(&hub, "p/a", &json!({}));
    command(&hub, &format!("backup {backup}"));
    let applied = fleet.hub("applied").set("PEAT_APPLY_FILE", &file).serve();
    let restored = fleet.hub("restored").serve();
    command(&restored, &format!("restore {backup} --overwrite"));
    for node in [&hub, &applied, &restored] {
        assert_eq!(ages(node), json!([null, "7d"]));
    }

    fs::write(&file, r#"{"collections":{}}"#).unwrap();
    command(&hub, &format!("apply {file} --prune"));
    for option in ["", " --overwrite", " --overwrite --collection p"] {
        command(&hub, &format!("restore {backup}{option}"));
        assert_eq!(ages(&hub), json!([null, null]));
    }
}

#[test]
fn hub_that_is_new_after_a_planned_change_of_the_secret_purges() {
    let fleet = Fleet::new();
    let secret = |setup: Setup, lines: &str| setup.set("PEAT_FORMATION_SECRET", lines);
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    command(&hub, "collection set p --purge-after 1s");
    hub.stop();
    let hub = secret(setup, &format!("{}\nprevious:{}", secret_text(2), secret_text(1))).serve();
    let new = secret(fleet.hub("new"), &secret_text(2)).peers(&[hub.entry()]).serve();
    new.until_answer("/api/v1/documents/_retention/p", |found| found.to_string().contains("seal_"));
    hub.stop();
    new.stop();

    let new = secret(fleet.hub("new"), &secret_text(2))
        .unset("PEAT_STATIC_PEERS")
        .set("PEAT_DISCOVERY", "none")
        .serve();
    put(&new, "p/a", &json!({"text": "TEXT-p/a"}));
    check(&new, "DELETE documents/p/a", "", 204);
    until("the purge", || !histories_have(&new, "TEXT-p/"));
}
