//! Nodes of the released version and of today in one formation.

use std::collections::BTreeMap;
use std::path::Path;

use peat_mesh_testing::{
    Load, Process, Setup, check_nothing_is_missing, content, program, released_program, reserve_port, until,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::{add_file, documents, file, send};
use crate::files::{FIRST, node, programs};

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

pub fn put(node: &Process, doc: &str, value: &Value) {
    let (status, answer) = node.put(doc, value);
    assert!(matches!(status, 200 | 201), "{}: {doc}: {status} {answer}", node.name);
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
    for released in programs() {
        both_versions_get_everything(Some(&released), None);
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_node_joins_a_node_of_today() {
    for released in programs() {
        both_versions_get_everything(None, Some(&released));
    }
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
    for released in programs() {
        upgrade_under_load(&released);
    }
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

#[test]
#[ignore = "extended: needs released programs"]
fn released_node_counts_as_a_replica_only_with_the_blob() {
    let Some(released) = released_program(FIRST) else { return };
    let formation = Formation::new(&[None, Some(&released)]);
    let alice = formation.nodes[0].serve();
    let bob = formation.nodes[1].clone().set("PEAT_BLOB_POLICY", "maps=eager").serve();
    alice.line_with("Initial sync complete");
    let bytes = content(1, 900_000);
    let hash = add_file(&alice, &bytes);
    let document = json!({"photo": {"$blob": hash}});
    until("the error names the older version", || {
        let (status, answer) = alice.put("photos/1?acks=2&timeout_ms=1000", &document);
        assert_eq!((status, &answer["nodes"]), (504, &json!(["alice"])), "{answer}");
        answer["error"].as_str().unwrap().contains("older version")
    });
    let (status, answer) = alice.put("maps/1?acks=2&timeout_ms=25000", &document);
    assert_eq!((status, &answer["nodes"]), (201, &json!(["alice", "bob"])), "{answer}");
    alice.kill();
    assert!(file(&bob, &hash) == bytes);
}

#[test]
#[ignore = "extended: needs released programs"]
fn invited_node_names_the_released_node_to_upgrade() {
    let Some(released) = released_program(FIRST) else { return };
    let formation = Formation::new(&[Some(&released), None, None]);
    let [alice, bob, carol] = &formation.nodes[..] else { unreachable!() };
    let old = &bob.variables["PEAT_FORMATION_SECRET"];
    let both = format!("{}\nprevious:{old}", peat_mesh_testing::secret_text(9));
    let (alice, bob) = (alice.serve(), bob.clone().set("PEAT_FORMATION_SECRET", &both).serve());
    let line = carol
        .clone()
        .arguments(&["invite", "carol", "--node", &format!("http://{}", bob.broker())])
        .run()
        .out;
    let carol = carol.clone().set("PEAT_FORMATION_SECRET", &line).serve();
    carol.line_with("alice has an older version without invitations");
    put(&carol, "notes/1", &json!({}));
    alice.until_document("notes/1", &json!({}));
}

#[test]
#[ignore = "extended: needs released programs"]
fn revoke_names_the_nodes_behind_a_released_node() {
    let Some(released) = released_program(FIRST) else { return };
    let folder = tempfile::tempdir().unwrap();
    let setup = |name: &str| node(name, &folder.path().join(name));
    let depot = setup("depot").serve();
    let [old, _near] =
        [setup("old").program(&released), setup("near")].map(|node| node.peers(&[depot.entry()]).serve());
    let office = setup("office").peers(&[old.entry()]).serve();
    let run = |at: &Process, command: &str, name: &str| {
        setup("command").arguments(&[command, name, "--node", &format!("http://{}", at.broker())]).run()
    };
    let line = run(&office, "invite", "v7").out;
    let _device = setup("v7").set("PEAT_FORMATION_SECRET", &line).peers(&[office.entry()]).serve();
    depot.until_answer("/api/v1/members", |listed| {
        listed["members"].as_array().unwrap().iter().filter(|row| row["reachable"] == true).count() == 5
    });
    let refused = run(&depot, "revoke", "v7");
    assert!(
        !refused.status.success() && refused.err.contains("a node that v7 connects to"),
        "{}",
        refused.all()
    );
    run(&depot, "invite", "v8");
    let printed = run(&depot, "revoke", "v8").out;
    assert!(printed.contains("Sent to 1 reachable node.\nNot sent to office, old, v7: "), "{printed}");
}
