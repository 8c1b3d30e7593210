//! Readers of changes get `reset` exactly if documents have vanished without a change.

use peat_mesh_testing::{Http, Pair, Setup};
use serde_json::json;

use crate::latest::{ACKS, check, events, next, send, start};

const RESET_OR_DOCUMENT: [&str; 3] = ["event: reset", r#"data: {"seq"#, r#"data: {"action":"enter"#];

/// Returns the next line that begins with one of these texts.
fn next_line(stream: &mut Http, starts: &[&str]) -> String {
    loop {
        let line = stream.line().unwrap();
        if starts.iter().any(|start| line.starts_with(start)) {
            return line.trim().to_owned();
        }
    }
}

pub(crate) fn last_id(stream: &mut Http) -> String {
    format!("last-event-id: {}\r\n", &next_line(stream, &["id:"])[4..])
}

/// Checks that a stream has `reset` before any document.
#[track_caller]
pub(crate) fn check_reset(stream: &mut Http) {
    assert_eq!(next_line(stream, &RESET_OR_DOCUMENT), "event: reset");
}

pub(crate) const QUERIES: [&str; 3] = ["collection=p", "", "collection=p&snapshot=false"];

#[test]
fn open_and_resuming_readers_begin_again_after_an_eviction() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    check(&alice, &format!("PUT documents/p/a?{ACKS}"), "{}", 201);
    let mut streams = QUERIES.map(|query| events(&bob, query, ""));
    let ids = streams.each_mut().map(last_id);
    check(&bob, "PUT take", r#"{"collections":["other"]}"#, 200);
    streams[..2].iter_mut().for_each(check_reset);
    check(&bob, "PUT take", r#"{"collections":null}"#, 200);
    QUERIES.iter().zip(ids).for_each(|(query, id)| check_reset(&mut events(&bob, query, &id)));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn new_box_adopts_its_own_documents_once_and_its_readers_begin_again() {
    let pair = Pair::new();
    let depot = start(&pair.alice);
    check(&depot, "PUT collections/p", r#"{"history":"latest","ttl":"1h"}"#, 200);
    check(&depot, "PUT documents/p/taken", r#"{"by":"depot"}"#, 201);
    depot.stop();
    let edge = pair.bob.serve();
    for (id, content) in [("taken", r#"{"by":"box"}"#), ("own", "{}"), ("counted", r#"{"n":{"$counter":1}}"#)]
    {
        check(&edge, &format!("PUT documents/p/{id}"), content, 201);
    }
    let before = check(&edge, "GET sync", "", 200)["as_of"].as_str().unwrap().to_owned();
    let mut streams = QUERIES.map(|query| events(&edge, query, ""));
    let ids = streams.each_mut().map(last_id);

    let depot = pair.alice.serve();
    assert!(edge.line_with("Adopted the documents").contains("adopted=2 skipped=0 refused=1"));
    depot.until_document("p/own", &json!({}));
    assert_eq!(json!(edge.collection("p")), json!({"own": {}, "taken": {"by": "box"}}));
    assert!(check(&depot, "GET documents/p/own", "", 200)["expires_at"].is_string());
    let history = check(&depot, "GET documents/p/own/history", "", 200);
    assert!(history["changes"][0]["at"].as_str().unwrap() <= before.as_str(), "{history}");
    for stream in &mut streams {
        // The gap follows the commit with the setting. The document of the depot can be in that commit, but no adopted one.
        let first = next_line(stream, &RESET_OR_DOCUMENT);
        if first.ends_with(r#""document":{"by":"depot"}}"#) {
            check_reset(stream);
        } else {
            assert_eq!(first, "event: reset");
        }
    }

    check(&edge, "DELETE documents/p/own", "", 204);
    edge.stop();
    let edge = pair.bob.serve();
    check(&edge, "GET sync?wait_ms=30000", "", 200);
    QUERIES.iter().zip(ids).for_each(|(query, id)| check_reset(&mut events(&edge, query, &id)));
    assert!(!edge.stop().out.contains("Adopted"));
}

#[test]
fn first_copy_continues_after_a_gap_that_came_before_it() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("box", folder.path());
    let node = start(&setup);
    ["a", "b"].into_iter().for_each(|id| _ = check(&node, &format!("PUT documents/p/{id}"), "{}", 201));
    for collections in [r#"["other"]"#, "null"] {
        check(&node, "PUT take", &format!(r#"{{"collections":{collections}}}"#), 200);
    }
    let queries = ["collection=p&since=start", "collection=p&since=start&snapshot=true"];
    let ids = queries.map(|query| {
        let mut stream = events(&node, query, "");
        std::iter::repeat_with(|| last_id(&mut stream)).find(|id| !id.trim().ends_with("-0")).unwrap()
    });
    node.stop();
    let node = setup.serve();
    let firsts = [0, 1].map(|number| next(&mut events(&node, queries[number], &ids[number])));
    assert_eq!(firsts, ["put b", "update b"]);
}

#[test]
fn reader_with_numbers_continues_after_a_whole_copy_although_a_gap_follows_the_last_change() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(&Setup::node("box", folder.path()));
    ["p/a", "old/a"].into_iter().for_each(|doc| _ = check(&node, &format!("PUT documents/{doc}"), "{}", 201));
    let mut watcher = events(&node, "", "");
    check(&node, "PUT take?force=true", r#"{"collections":["p"]}"#, 200);
    check_reset(&mut watcher);
    let mut stream = events(&node, "since=0", "");
    next_line(&mut stream, &[r#"data: {"seq"#]);
    let id = last_id(&mut stream);
    check(&node, "PUT documents/p/b", "{}", 201);
    assert_eq!(next(&mut events(&node, "since=0", &id)), "put b");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn number_of_a_node_that_started_at_the_same_time_gets_reset() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let lines: String = (0..3_000)
        .map(|id| format!("{}\n", json!({"collection": "p", "id": id.to_string(), "document": {}})))
        .collect();
    assert_eq!(send(&alice, "POST import", "content-type: application/x-ndjson\r\n", &lines).status, 200);
    check(&alice, "GET sync?wait_ms=30000", "", 200);
    for (from, to) in [(&alice, &bob), (&bob, &alice)] {
        let mut stream = events(from, "since=0", "");
        let id = std::iter::repeat_with(|| last_id(&mut stream)).nth(1_500).unwrap();
        assert!(id["last-event-id: ".len()..].trim().parse::<u64>().unwrap() < 1 << 53);
        check_reset(&mut events(to, "since=0", &id));
    }
}
