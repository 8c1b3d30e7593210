//! Readers of events that continue after an upgrade, a crash, a restore of the volume, and at another node.

use std::fs;
use std::process::Command;

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::api::put;
use crate::files::{Case, FIRST, node};

/// Reads events up to the document `last`. Returns the names of events and the ids of documents, and the last position.
fn read(node: &Process, query: &str, since: &str, last: &str) -> (String, String) {
    let (mut http, header) = (node.http(), format!("last-event-id: {since}\r\n"));
    http.send_head("GET", &format!("/api/v1/events?collection=c{query}"), &header).unwrap();
    assert_eq!(http.answer_head().unwrap().0, 200);
    let (mut seen, mut position) = (Vec::<String>::new(), String::new());
    while seen.last().is_none_or(|id| id != last) {
        match http.line().unwrap().split_once(": ") {
            Some(("id", id)) => id.clone_into(&mut position),
            Some(("event", name)) => seen.push(name.to_owned()),
            Some(("data", data)) => {
                seen.extend(serde_json::from_str::<Value>(data).unwrap()["id"].as_str().map(str::to_owned));
            }
            Some(("", _)) => panic!("the stream is idle after {seen:?}"),
            _ => {}
        }
    }
    (seen.join(" "), position)
}

fn write(node: &Process, ids: &str) {
    ids.split(' ').for_each(|id| put(node, &format!("c/{id}"), &json!({})));
}

#[test]
fn only_positions_that_the_store_has_had_continue() {
    let folder = tempfile::tempdir().unwrap();
    let [data, copy, other] = ["data", "copy", "other"].map(|name| folder.path().join(name));
    let positions = |node: &Process, last| ["start", "0"].map(|since| read(node, "", since, last).1);
    let (shop, other) = (node("shop", &data).serve(), node("other", &other).serve());
    write(&shop, "a");
    let copied = positions(&shop, "a");
    assert_eq!(copied[0].split_once('-').unwrap().1, copied[1], "a number gets numbers");
    shop.kill();
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    let shop = node("shop", &data).serve();
    write(&shop, "b");
    let lost = positions(&shop, "b");
    shop.stop();

    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    let shop = node("shop", &data).serve();
    write(&shop, "c d");
    write(&other, "x y");
    for (copied, lost) in copied.iter().zip(&lost) {
        assert_eq!(read(&shop, "", copied, "d").0, "c d");
        assert_eq!(read(&shop, "&filter=true", copied, "d").0, "c d");
        assert_eq!(read(&shop, "", lost, "d").0, "reset resync a c d");
        assert_eq!(read(&shop, "&filter=true", lost, "d").0, "reset a c d");
        assert_eq!(read(&other, "", copied, "y").0, "reset resync x y");
    }
    let metrics = shop.http().exchange("GET", "/metrics", "", b"").unwrap().body;
    assert!(String::from_utf8(metrics).unwrap().contains("\npeat_store_changes_total 3\n"));
}

#[test]
fn positions_of_the_first_release_continue() {
    let case = Case::unpack("event-positions", FIRST);
    let [cursor, mut number] =
        ["cursor", "number"].map(|name| case.recorded()[name].as_str().unwrap().to_owned());
    for (id, all) in [("b", "b"), ("c", "b c")] {
        let hub = case.node("hub").serve();
        write(&hub, id);
        assert_eq!(read(&hub, "&filter=true", &cursor, id).0, all);
        let (seen, position) = read(&hub, "", &number, id);
        assert_eq!(seen, id);
        number = position;
        hub.stop();
    }
}
