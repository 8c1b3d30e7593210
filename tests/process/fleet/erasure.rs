//! Erased content leaves all nodes, and neither a client nor a backup brings it back.

use std::fs;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::{Decompress, FlushDecompress};
use peat_mesh_testing::{Http, Process, Setup, until};
use serde_json::{Value, json};

use super::ahead::check_refused;
use super::{ACKS, Fleet, command, ids, in_sync, put};
use crate::latest::{check, events, send};

fn has(bytes: &[u8], word: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(word)
}

pub(super) fn files_with(path: &Path, word: &str) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files_with(&entry.unwrap().path(), word)).collect(),
        Err(_) => {
            Vec::from_iter(fs::read(path).is_ok_and(|bytes| has(&bytes, word)).then(|| path.to_owned()))
        }
    }
}

/// Searches the stored bytes of all histories, and each DEFLATE stream that begins anywhere in them.
pub(super) fn histories_have(node: &Process, word: &str) -> bool {
    let inflated = |packed: &[u8]| {
        let mut text = Vec::with_capacity(1 << 16);
        let _ = Decompress::new(false).decompress_vec(packed, &mut text, FlushDecompress::Finish);
        text
    };
    // This version of HTTP has no chunks.
    let mut backup = node.http();
    backup.send(b"GET /api/v1/backup HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
    assert_eq!(backup.answer_head().unwrap().0, 200);
    serde_json::Deserializer::from_slice(&backup.rest().unwrap()).into_iter::<Value>().any(|line| {
        let changes = BASE64_STANDARD.decode(line.unwrap()["changes"].as_str().unwrap()).unwrap();
        has(&changes, word) || (0..changes.len()).any(|at| has(&inflated(&changes[at..]), word))
    })
}

fn upload(node: &Process, content: &str) -> String {
    let answer = send(node, "POST blobs", "content-type: image/png\r\n", content).json();
    answer["hash"].as_str().unwrap().to_owned()
}

fn version(node: &Process, doc: &str, value: &Value) -> Value {
    node.put(doc, value).1["version"].take()
}

/// Returns action and id of the next event about a document, and whether it is an erasure.
fn next(stream: &mut Http) -> String {
    loop {
        let line = stream.line().unwrap();
        let event: Value = serde_json::from_str(line.strip_prefix("data:").unwrap_or("0")).unwrap();
        if let (Some(action), Some(id)) = (event["action"].as_str(), event["id"].as_str()) {
            return format!("{action} {id}{}", if event["erased"] == true { " erased" } else { "" });
        }
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn erased_text_leaves_two_hubs_and_a_leaf_that_was_off() {
    let fleet = Fleet::new();
    let one = fleet.hub("one").serve();
    let two = fleet.hub("two").peers(&[one.entry()]).serve();
    let index = json!({"fields": ["doc.name"]});
    assert!(one.http().request("PUT", "/api/v1/indexes/orders/name", Some(&index)).unwrap().0 < 300);
    let photo = upload(&one, "SECRET-photo");
    let order =
        json!({"name": "SECRET-name", "notes": "SECRET-notes ".repeat(40), "photo": {"$blob": photo}});
    put(&one, "orders/truck:1", &json!({"draft": "SECRET-draft ".repeat(40)}));
    put(&one, "orders/truck:1", &order);
    put(&one, "orders/truck:2", &json!({"name": "SECRET-password"}));
    put(&one, "orders/truck:2", &json!({"name": "PUBLIC"}));
    let device = fleet.invite("truck", "--own orders", &[&one, &two]);
    let truck = device.listen();
    for (name, node) in [("one", &one), ("two", &two), ("truck", &truck)] {
        node.until_ready();
        in_sync(node);
        assert_eq!(send(node, &format!("GET blobs/{photo}"), "", "").status, 200);
        // Folding compresses the histories.
        command(node, "compact");
        for word in ["SECRET-name", "SECRET-notes", "SECRET-password"] {
            assert!(histories_have(node, word), "{name}: {word}");
        }
        for word in ["SECRET-name", "SECRET-photo"] {
            assert!(!files_with(&fleet.0.path().join(name), word).is_empty(), "{name}: {word}");
        }
    }
    check_refused(&truck, "erase orders/truck:1 --yes", "a node with the secret");
    check(&truck, "PUT network", r#"{"online":false}"#, 200);
    truck.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    put(&truck, "orders/truck:1", &json!({"name": "SECRET-offline"}));
    truck.stop();

    check(&one, &format!("POST documents/orders/truck:1/erase{ACKS}"), "", 200);
    command(&two, "erase orders/truck:2 --keep-current --yes");
    in_sync(&two);
    let truck = device.listen();
    let sync = truck.until_answer("/api/v1/sync", |sync| sync["dropped_writes"]["count"] == 1);
    let dropped = &sync["dropped_writes"]["last"][0];
    assert_eq!([&dropped["collection"], &dropped["id"], &dropped["node"]], ["orders", "truck:1", "truck"]);
    assert!(truck.line_with("Dropped a write").contains("orders/truck:1"));
    assert!(has(
        &truck.http().exchange("GET", "/metrics", "", b"").unwrap().body,
        "peat_writes_dropped_total 1"
    ));
    for node in [&truck, &one, &two] {
        in_sync(node);
        command(node, "compact");
        assert_eq!(json!(node.collection("orders")), json!({"truck:2": {"name": "PUBLIC"}}));
        assert!(!histories_have(node, "SECRET-"));
    }
    assert_eq!(files_with(fleet.0.path(), "SECRET-"), [] as [PathBuf; 0]);
    put(&truck, "orders/truck:1", &json!({"again": true}));
    for node in [&one, &two] {
        node.until_document("orders/truck:1", &json!({"again": true}));
    }
    for node in [truck, one, two] {
        assert!(!node.stop().all().contains("SECRET-"));
    }
}

#[test]
fn erase_asks_first_and_reaches_readers_and_the_log() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let old = version(&hub, "p/a", &json!({"n": 1}));
    let old = old.as_str().unwrap();
    put(&hub, "p/a", &json!({"n": 2}));
    put(&hub, "p/b", &json!({}));
    let mut changes = events(&hub, "collection=p", "");
    let mut live = events(&hub, "collection=p&snapshot=false", "");
    check_refused(&hub, "erase p/a", "add --yes");
    check_refused(&hub, "erase p/unknown --yes", "erase it when that node has synced");
    check(&hub, "POST documents/_rules/p/erase", "", 403);
    check(&hub, "POST documents/p/a/erase?keep=curent", "", 400);
    assert_eq!(send(&hub, "POST documents/p/a/erase", &format!("if-match: \"{old}\"\r\n"), "").status, 412);

    command(&hub, "rm p/b");
    command(&hub, "erase p/a p/b --yes");
    for end in ["b", "a erased", "b erased"] {
        assert_eq!([next(&mut changes), next(&mut live)], [format!("delete {end}"), format!("leave {end}")]);
    }
    assert_eq!(next(&mut events(&hub, "collection=p&since=start", "")), "delete a erased");
    assert_eq!(next(&mut events(&hub, "collection=p&since=start&filter=true", "")), "leave a erased");
    assert!(hub.line_with("Erased a document").contains("p/a"));
    assert_eq!(check(&hub, "POST documents/p/a/erase", "", 200)["changed"], false);
    assert_eq!(check(&hub, "GET documents/p/a/history", "", 200)["changes"], json!([]));
    check(&hub, &format!("GET documents/p/a?version={old}"), "", 409);
    check(&hub, &format!("POST documents/p/a/restore?version={old}"), "", 409);
}

#[test]
fn erasure_reaches_a_filter_that_the_document_has_left_within_prefix_and_rule() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").set("PEAT_HTTP_ACCESS", "local").serve();
    let rule = r#"{"read":"prefix == auth.name || doc.driver == auth.name"}"#;
    assert!(send(&hub, "PUT rules/p", "content-type: application/json\r\n", rule).status < 300);
    let setup = fleet.hub("hub").set("PEAT_BROKER_PORT", &hub.broker().port().to_string());
    let token = setup.arguments(&["token", "create", "--name", "anna", "--read", "p"]).run().out;
    let anna = format!("authorization: Bearer {}\r\n", token.trim());
    // The first two are deleted before their erasure.
    let all = ["anna:deleted", "ben:deleted", "anna:closed", "ben:hers", "ben:his"];
    for id in all {
        let driver = if ["ben:deleted", "ben:hers"].contains(&id) { "anna" } else { "ben" };
        put(&hub, &format!("p/{id}"), &json!({"state": "closed", "driver": driver}));
    }
    command(&hub, "rm p/anna:deleted p/ben:deleted");
    let readers: [(&str, &str, &[&str]); 4] = [
        ("", "", &all),
        ("&prefix=anna", "", &["anna:deleted", "anna:closed"]),
        ("", anna.as_str(), &["anna:deleted", "anna:closed", "ben:hers"]),
        ("&prefix=anna", anna.as_str(), &["anna:deleted", "anna:closed"]),
    ];
    let query = |prefix: &str| format!("collection=p&filter=doc.state=='open'{prefix}");
    let mut streams = readers.map(|(prefix, header, _)| events(&hub, &query(prefix), header));
    let cursors = streams.each_mut().map(|stream| {
        loop {
            if let Some(cursor) = stream.line().unwrap().strip_prefix("id:") {
                break cursor.trim().to_owned();
            }
        }
    });
    for id in all {
        check(&hub, &format!("POST documents/p/{id}/erase"), "", 200);
    }
    put(&hub, "p/anna:last", &json!({"state": "open"}));

    let check_stream = |stream: &mut Http, erased: &[&str]| {
        erased.iter().for_each(|id| assert_eq!(next(stream), format!("leave {id} erased")));
        assert!(next(stream).ends_with(" anna:last"));
    };
    for (((prefix, header, erased), stream), cursor) in readers.into_iter().zip(&mut streams).zip(cursors) {
        check_stream(stream, erased);
        // Without the content, the rule cannot be checked for the ids of others. So she gets `reset`.
        let known = if header.is_empty() || !prefix.is_empty() { erased } else { &erased[..0] };
        check_stream(&mut events(&hub, &format!("{}&since={cursor}", query(prefix)), header), known);
    }
}

#[test]
fn leaf_keeps_an_erased_file_until_its_hub_has_it_for_another_document() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let device = fleet.invite("truck", "--own orders", &[&hub]);
    let truck = device.clone().set("PEAT_BLOB_BANDWIDTH", "20KB").listen();
    truck.until_ready();
    let [claimed, unused] = ["CLAIMED-", "UNUSED-"].map(|word| upload(&truck, &word.repeat(400_000)));
    let order = json!({"name": "SECRET-name", "photos": [{"$blob": claimed}, {"$blob": unused}]});
    put(&truck, "orders/truck:1", &order);
    hub.until_document("orders/truck:1", &order);
    put(&hub, "claims/1", &json!({"photo": {"$blob": claimed}}));
    command(&hub, "erase orders/truck:1 --yes");
    truck.until_answer("/api/v1/sync", |sync| sync["scrub_pending"] == true);
    check_refused(&truck, "compact", "may need them for another document");
    let on_truck = |word| !files_with(&fleet.0.path().join("truck"), word).is_empty();
    assert_eq!(["CLAIMED-", "SECRET-"].map(on_truck), [true, false]);
    assert_eq!(send(&truck, &format!("GET blobs/{claimed}"), "", "").status, 404);
    truck.stop();

    let truck = device.listen();
    truck.until_answer("/api/v1/sync", |sync| {
        sync["connected"] == 1 && sync["undelivered_blobs"]["pending"] == 0
    });
    for node in [&truck, &hub] {
        command(node, "compact");
        assert_eq!(check(node, "GET sync", "", 200)["scrub_pending"], false);
    }
    assert!(!on_truck("CLAIMED-"));
    assert_eq!(files_with(fleet.0.path(), "UNUSED-"), [] as [PathBuf; 0]);
    truck.stop();
    assert_eq!(send(&hub, &format!("GET blobs/{claimed}"), "", "").body.len(), 8 * 400_000);
}

#[test]
fn client_with_an_old_copy_learns_of_the_erasure_also_if_the_id_is_reused() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let look_up = |id: &str, seen: &Value| {
        let body = json!({"collection": "p", "documents": [{"id": id, "seen": [seen]}]});
        let found = check(&hub, "POST lookup", &body.to_string(), 200)["documents"][0].take();
        json!([
            found["behind"],
            found["erased"],
            found["erasures"].as_array().map(Vec::len),
            found["document"]
        ])
    };
    let edit = |id: &str, base: Value, seen: &Value| {
        let edit = json!({"op": "put", "collection": "p", "id": id, "base": base, "document": {"n": 2}, "seen": [seen]});
        check(&hub, "POST edits", &json!({"operations": [edit]}).to_string(), 200)["results"][0].take()
    };
    let [erased, cut, _] =
        ["p/erased", "p/cut", "p/other"].map(|doc| version(&hub, doc, &json!({"n": 1, "of": doc})));
    put(&hub, "p/cut", &json!({"n": 1}));
    command(&hub, "erase p/erased --yes");
    command(&hub, "erase p/cut --keep-current --yes");
    assert_eq!(look_up("other", &erased), json!([true, null, null, null]));
    assert_eq!(look_up("cut", &cut), json!([false, null, null, {"n": 1}]));
    assert_eq!(edit("cut", json!({"n": 1}), &cut)["status"], 200);
    assert_eq!(look_up("erased", &erased), json!([false, true, 1, null]));
    assert_eq!(edit("erased", json!({"n": 1}), &erased)["status"], 410);

    let mut live = events(&hub, "collection=p&snapshot=never", "");
    let reused = edit("erased", json!({}), &erased);
    assert_eq!(look_up("erased", &erased), json!([false, true, 1, {"n": 2}]));
    assert_eq!(look_up("erased", &reused["version"]), json!([false, null, 1, {"n": 2}]));
    let event = std::iter::repeat_with(|| live.line().unwrap()).find(|line| line.contains("enter")).unwrap();
    assert!(event.contains(reused["erasures"][0].as_str().unwrap()), "{event}");
}

#[test]
fn drop_erases_every_page_and_keeps_the_rule_and_other_collections() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    check(&hub, "PUT collections/rows", r#"{"history":"latest"}"#, 201);
    assert!(
        send(&hub, "PUT rules/p", "content-type: application/json\r\n", r#"{"read":"true"}"#).status < 300
    );
    put(&hub, "p2/stays", &json!({}));
    for (name, erased) in [("p", 300), ("rows", 299)] {
        let write = |n: u32| json!({"op": "put", "collection": name, "id": n.to_string(), "document": {"t": "SECRET-"}});
        check(
            &hub,
            "POST batch",
            &json!({"operations": Vec::from_iter((0..300).map(write))}).to_string(),
            200,
        );
        command(&hub, &format!("rm {name}/7"));
        check_refused(&hub, &format!("collection drop {name}"), "erases 299 documents");
        check(&hub, &format!("DELETE collections/{name}?confirm=true"), "", 400);
        assert_eq!(
            check(&hub, &format!("DELETE collections/{name}?confirm={name}"), "", 200)["erased"],
            erased
        );
        assert_eq!(ids(&hub, name), json!([]));
    }
    assert!(hub.line_with("Dropped a collection").contains("erased=300"));
    let setup = Setup::empty().set("PEAT_BROKER_PORT", &hub.broker().port().to_string());
    let again = setup.arguments(&["collection", "drop", "rows", "--yes"]).run();
    assert!(
        again.err.contains("nothing left to erase") && again.err.contains("only a delete"),
        "{}",
        again.all()
    );
    assert_eq!(ids(&hub, "p2"), json!(["stays"]));
    check(&hub, "GET rules/p", "", 200);
    command(&hub, "compact");
    assert_eq!(files_with(fleet.0.path(), "SECRET-"), [] as [PathBuf; 0]);
}

#[test]
fn restore_leaves_out_what_was_erased_after_the_backup() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let [photo, logo] = ["SECRET-photo", "logo"].map(|content| upload(&hub, content));
    put(&hub, "p/erased", &json!({"photo": {"$blob": photo}, "logo": {"$blob": logo}}));
    for doc in ["p/erased", "p/cut", "p/reused"] {
        put(&hub, doc, &json!({"text": "SECRET-"}));
    }
    command(&hub, "erase p/reused --yes");
    let reused = json!({"logo": {"$blob": logo}});
    put(&hub, "p/reused", &reused);
    let backup = fleet.0.path().join("hub.tar").display().to_string();
    command(&hub, &format!("backup {backup}"));
    put(&hub, "p/cut", &json!({}));
    for words in ["rm p/reused", "erase p/erased --yes", "erase p/cut --keep-current --yes", "compact"] {
        command(&hub, words);
    }
    for option in ["", " --overwrite"] {
        assert_eq!(
            command(&hub, &format!("restore {backup}{option}")).trim(),
            "1 document restored, 0 failed"
        );
        assert!(!histories_have(&hub, "SECRET-"));
        let blobs = check(&hub, "GET blobs", "", 200).to_string();
        assert!(blobs.contains(&logo) && !blobs.contains(&photo), "{blobs}");
    }
    assert_eq!(ids(&hub, "p"), json!(["cut", "reused"]));
    command(&hub, &format!("restore {backup} --overwrite --erased"));
    assert_eq!(hub.document("p/erased"), Some(json!({"text": "SECRET-"})));
}

#[test]
fn erased_file_is_neither_served_nor_saved_before_the_compaction() {
    let fleet = Fleet::new();
    let one = fleet.hub("one").serve();
    let two = fleet.hub("two").peers(&[one.entry()]).serve();
    let photo = upload(&one, "SECRET-photo");
    let status = |node: &Process| send(node, &format!("GET blobs/{photo}"), "", "").status;
    put(&one, &format!("p/1{ACKS}"), &json!({"photo": {"$blob": photo}}));
    for node in [&one, &two] {
        assert_eq!(status(node), 200);
        // After it, the node compacts nothing by itself for an hour.
        command(node, "compact");
    }
    check(&one, &format!("POST documents/p/1/erase{ACKS}"), "", 200);
    let late = fleet.hub("late").peers(&[one.entry()]).serve();
    let backup = fleet.0.path().join("hub.tar");
    for node in [&one, &two, &late] {
        assert_eq!(status(node), 404);
        assert_eq!(check(node, &format!("GET blobs/{photo}/status"), "", 200)["state"], "absent");
        assert_eq!(check(node, "GET blobs", "", 200)["count"], 0);
        command(node, &format!("backup {}", backup.display()));
        assert!(files_with(&backup, "SECRET-").is_empty());
    }
    two.kill();
    let two = fleet.hub("two").serve();
    assert_eq!(status(&two), 404);
    upload(&two, "SECRET-photo");
    assert_eq!(status(&two), 200);
    two.kill();
    let two = fleet.hub("two").serve();
    assert_eq!(status(&two), 200);
    command(&two, "compact");
    assert_eq!(status(&two), 200);
}

#[test]
fn erasure_after_a_purge_removes_the_files_at_each_node() {
    let fleet = Fleet::new();
    let one = fleet.hub("one").set("PEAT_BLOB_POLICY", "*=pinned").serve();
    let truck = fleet.device("truck", "--own p", &[&one]);
    for (doc, content) in [("p/truck:1", "SECRET-photo"), ("p/truck:10", "OTHER-photo")] {
        let photo = upload(&truck, content);
        put(&truck, &format!("{doc}{ACKS}"), &json!({"text": "TEXT-", "photo": {"$blob": photo}}));
        command(&one, &format!("rm {doc}"));
    }
    command(&one, "collection set p --purge-after 1s");
    for node in [&one, &truck] {
        until("the purge", || !histories_have(node, "TEXT-"));
        command(node, "compact");
    }
    let copies = || ["SECRET-", "OTHER-"].map(|word| files_with(fleet.0.path(), word).len());
    assert_eq!(copies(), [2, 2]);
    command(&one, "erase p/truck:1 --yes");
    in_sync(&truck);
    for node in [&one, &truck] {
        command(node, "compact");
    }
    assert_eq!(copies(), [0, 2]);
}

#[test]
fn erasure_and_restore_keep_a_file_that_another_history_names() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let hashes = ["SHARED-1", "SHARED-2"].map(|content| upload(&hub, content));
    let statuses = || hashes.each_ref().map(|hash| send(&hub, &format!("GET blobs/{hash}"), "", "").status);
    let files = hashes.each_ref().map(|hash| json!({"file": {"$blob": hash}}));
    put(&hub, "p/erased", &json!({"files": files}));
    put(&hub, "q/deleted", &files[0]);
    put(&hub, "q/edited", &files[1]);
    put(&hub, "q/edited", &json!({}));
    let backup = fleet.0.path().join("hub.tar").display().to_string();
    for words in ["rm q/deleted", &format!("backup {backup}"), "compact", "erase p/erased --yes"] {
        command(&hub, words);
    }
    assert_eq!(check(&hub, "GET blobs", "", 200)["count"], 2);
    assert_eq!(statuses(), [200, 200]);
    command(&hub, "compact");
    assert_eq!(statuses(), [200, 200]);
    command(&hub, &format!("blob rm {}", hashes[0]));
    command(&hub, &format!("restore {backup}"));
    assert_eq!(statuses(), [200, 200]);
    // The node finds the other history, which is erased next.
    put(&hub, "p/second", &files[0]);
    command(&hub, "erase p/second --yes");
    assert_eq!(statuses(), [200, 200]);
    command(&hub, "erase q/deleted --yes");
    assert_eq!(statuses(), [404, 200]);
    put(&hub, "q/late", &files[0]);
    command(&hub, "rm q/late");
    assert_eq!(statuses(), [200, 200]);
    command(&hub, "erase q/late --yes");
    command(&hub, "compact");
    assert_eq!(statuses(), [404, 200]);
}

#[test]
fn cut_leaves_the_files_of_a_leaf_that_only_writes() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let truck = fleet.device("truck", "--own orders --write p/truck", &[&hub]);
    let photo = upload(&truck, "SECRET-photo");
    put(&truck, &format!("p/truck:1{ACKS}"), &json!({"text": "TEXT-", "photo": {"$blob": photo}}));
    for (option, copies) in [(" --keep-current", 1), ("", 0)] {
        command(&hub, &format!("erase p/truck:1 --yes{option}"));
        truck.until_answer("/api/v1/sync", |sync| sync["scrub_pending"] == true);
        command(&truck, "compact");
        assert_eq!(files_with(&fleet.0.path().join("truck"), "SECRET-").len(), copies);
    }
}

#[test]
fn history_of_a_backup_does_not_undo_the_erasure_of_what_it_has_overwritten() {
    let lost = Fleet::new();
    let hub = lost.hub("hub").serve();
    put(&hub, "p/1", &json!({"text": "SECRET-"}));
    let backup = lost.0.path().join("hub.tar").display().to_string();
    command(&hub, &format!("backup {backup}"));
    drop(hub);
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, &format!("restore {backup} --overwrite"));
    command(&hub, "erase p/1 --yes");
    command(&hub, &format!("restore {backup}"));
    assert_eq!(hub.document("p/1"), None);
}
