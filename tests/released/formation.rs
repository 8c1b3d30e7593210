//! Nodes of version 0.7 and of today in one formation.

use std::collections::BTreeMap;
use std::path::Path;

use peat_mesh_testing::{
    Load, Process, Setup, check_nothing_is_missing, content, program, released_program, reserve_port, until,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::{Client, add_file, command, documents, file, put, send};
use crate::files::{SEVENTH, node};

/// Nodes that know each other's addresses.
pub struct Formation {
    pub nodes: Vec<Setup>,
    _folders: Vec<TempDir>,
}

impl Formation {
    /// Prepares nodes that run these programs; `None` is the one of today.
    pub fn new(programs: &[Option<&Path>]) -> Self {
        let names = ["alice", "bob", "carol"];
        let ports: Vec<u16> = programs.iter().map(|_| reserve_port()).collect();
        let folders: Vec<TempDir> = programs.iter().map(|_| tempfile::tempdir().unwrap()).collect();
        let entry = |peer: usize| format!("{}@127.0.0.1:{}", names[peer], ports[peer]);
        let setup = |(index, program): (usize, &Option<&Path>)| {
            let peers: Vec<String> = (0..programs.len()).filter(|peer| *peer != index).map(entry).collect();
            let setup = node(names[index], folders[index].path())
                .set("PEAT_IROH_BIND_PORT", &ports[index].to_string())
                .peers(&peers);
            program.map_or_else(|| setup.clone(), |program| setup.clone().program(program))
        };
        Self { nodes: programs.iter().enumerate().map(setup).collect(), _folders: folders }
    }
}

/// Writes documents of all kinds, which name `by`. Returns the hash of a file that one of them references.
fn write(node: &Process, by: &str) -> String {
    for number in 0..50 {
        put(
            node,
            &format!("things/{by}-{number}"),
            &json!({"by": by, "n": number, "deep": {"list": [number]}}),
        );
    }
    for number in 0..5 {
        send(node, "DELETE", &format!("/documents/things/{by}-{number}"), "application/json", b"");
    }
    // Different numbers of operations: one, many, and very many.
    put(node, &format!("large/{by}-string"), &json!({"text": "0123456789abcdef".repeat(20_000)}));
    put(node, &format!("large/{by}-text"), &json!({"text": {"$text": "0123456789abcdef".repeat(12_000)}}));
    let items: Vec<Value> = (0..15_000).map(|item| json!({"item": item, "price": 5})).collect();
    put(node, &format!("large/{by}-list"), &json!({"list": items}));
    let hash = add_file(node, &content(by.len() as u64, 900_000));
    put(node, &format!("photos/{by}"), &json!({"photo": {"$blob": hash}}));
    hash
}

/// Changes one field, a counter and a text of a document that other nodes change at the same time.
fn change_shared(node: &Process, by: &str) {
    let patch = json!([
        {"op": "add", "path": format!("/{by}"), "value": by},
        {"op": "inc", "path": "/count", "by": 1},
        {"op": "splice", "path": "/text", "at": 0, "remove": 0, "insert": by},
    ]);
    let body = patch.to_string();
    send(node, "PATCH", "/documents/shared/doc", "application/json-patch+json", body.as_bytes());
}

/// Returns the version of each document of some collections.
fn versions(node: &Process) -> BTreeMap<String, Value> {
    let docs = documents(node).into_keys();
    docs.map(|doc| (doc.clone(), node.get(&format!("/api/v1/documents/{doc}")).1["version"].take())).collect()
}

fn both_versions_get_everything(first: Option<&Path>, second: Option<&Path>) {
    let formation = Formation::new(&[first, second]);
    let alice = formation.nodes[0].serve();
    let by_alice = write(&alice, "alice");
    put(&alice, "shared/doc", &json!({"count": {"$counter": 1}, "text": {"$text": "-"}}));

    let bob = formation.nodes[1].serve();
    bob.until("bob has the shared document", |bob| bob.document("shared/doc").is_some());
    let by_bob = write(&bob, "bob");
    for _ in 0..10 {
        change_shared(&alice, "alice");
        change_shared(&bob, "bob");
    }
    send(&alice, "PUT", "/indexes/things/by-n", "application/json", br#"{"fields": ["doc.n"]}"#);
    send(&bob, "PUT", "/rules/photos", "application/json", br#"{"read": "true", "write": "false"}"#);

    let all = |node: &Process| {
        let shared = node.document("shared/doc").unwrap_or_default();
        let has_both = shared["count"] == json!({"$counter": 21})
            && shared["text"]["$text"].as_str().is_some_and(|text| text.len() == 81);
        (has_both && node.collection("photos").len() == 2).then(|| documents(node))
    };
    for node in [&alice, &bob] {
        node.until("all documents of both", |node| all(node).is_some_and(|all| all.len() == 2 * 49 + 1));
    }
    alice.until("the same versions", |alice| versions(alice) == versions(&bob));
    for node in [&alice, &bob] {
        assert!(file(node, &by_alice) == content(5, 900_000), "{}: the file of alice", node.name);
        assert!(file(node, &by_bob) == content(3, 900_000), "{}: the file of bob", node.name);
        node.until("the settings of both", |node| {
            node.get("/api/v1/indexes/things/by-n").0 == 200 && node.get("/api/v1/rules/photos").0 == 200
        });
    }
    bob.stop();
    alice.stop();
}

#[test]
#[ignore = "extended: needs released programs"]
fn node_of_today_joins_a_released_node() {
    let Some(released) = released_program(SEVENTH) else { return };
    both_versions_get_everything(Some(&released), None);
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_node_joins_a_node_of_today() {
    let Some(released) = released_program(SEVENTH) else { return };
    both_versions_get_everything(None, Some(&released));
}

/// Replaces one node after the other while clients write to all of them. Returns nothing less than each acknowledged write.
fn replace_each(formation: &Formation, nodes: &mut Vec<Process>, program: &Path) -> BTreeMap<String, Value> {
    let mut answered = BTreeMap::new();
    for index in 0..nodes.len() {
        let load = |node: &Process| Load::start(node.broker(), &format!("{}-{index}", node.name), 2, 150);
        let loads: Vec<Load> = nodes.iter().map(load).collect();
        loads[index].until_answered(50);
        let old = nodes.remove(index);
        old.stop();
        nodes.insert(index, formation.nodes[index].clone().program(program).serve());
        for load in loads {
            answered.extend(load.finish().0);
        }
        let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        for peer in names.iter().filter(|name| **name != nodes[index].name) {
            nodes[index].connected_to(peer);
        }
    }
    answered
}

#[test]
#[ignore = "extended: needs released programs"]
fn rolling_upgrade_under_load_loses_no_acknowledged_write() {
    let Some(released) = released_program(SEVENTH) else { return };
    upgrade_under_load(&released);
}

fn upgrade_under_load(released: &Path) {
    let formation = Formation::new(&[Some(released); 3]);
    let mut nodes: Vec<Process> = formation.nodes.iter().map(Setup::serve).collect();
    let today = program();
    let answered = replace_each(&formation, &mut nodes, &today);
    assert!(answered.len() > 3 * 600, "{}", answered.len());
    for node in &nodes {
        node.until("all acknowledged writes", |node| node.collection("load").len() >= answered.len());
        check_nothing_is_missing(node, &answered);
    }
}

/// Version 0.7 respects only the file lock of redb 4, so an upgrade of redb must keep that lock compatible.
#[test]
#[ignore = "extended: needs released programs"]
fn store_that_a_released_node_still_uses_is_rejected() {
    let Some(released) = released_program(SEVENTH) else { return };
    let data = tempfile::tempdir().unwrap();
    let setup = node("alice", data.path());
    let running = setup.clone().program(&released).serve();
    put(&running, "notes/before", &json!({}));
    let ended = setup.run();
    assert_eq!(ended.status.code(), Some(1), "{}", ended.all());
    assert!(ended.err.contains("documents.redb is in use"), "{}", ended.all());
    put(&running, "notes/after", &json!({}));
    running.stop();
}

#[test]
#[ignore = "extended: needs released programs"]
fn revocation_of_earlier_tokens_reaches_the_other_version() {
    let Some(released) = released_program(SEVENTH) else { return };
    let formation = Formation::new(&[None, Some(&released)]);
    let nodes = [0, 1].map(|at| formation.nodes[at].clone().set("PEAT_HTTP_ACCESS", "token").serve());
    nodes.iter().for_each(Process::until_ready);
    for (setup, node) in formation.nodes.iter().zip(&nodes) {
        let anna = Client::with_token(&command(setup, node, "token create --name anna --read jobs"));
        let statuses = || nodes.each_ref().map(|node| anna.send(node, "GET", "jobs", "").0);
        until("both nodes accept the token", || statuses() == [200; 2]);
        command(setup, node, "token revoke anna --before now");
        until("both nodes reject the token", || statuses() == [401; 2]);
    }
}
