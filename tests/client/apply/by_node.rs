//! A node that applies `PEAT_APPLY_FILE` itself.

use std::fs;

use peat_mesh_testing::{Process, Setup, reserve_port, secret_text};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{apply, example, settings};
use crate::rig::{Done, program};

pub(super) const OWN: &str = "doc.driver == auth.name";

/// A folder with the file, and with the data of nodes.
pub(super) struct Site(TempDir);

impl Site {
    pub(super) fn new(text: &str) -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        site.write(text);
        site
    }

    fn with_example() -> Self {
        Self::new(&json!({"collections": example()}).to_string())
    }

    pub(super) fn write(&self, text: &str) {
        fs::write(self.0.path().join("mesh.yaml"), text).unwrap();
    }

    pub(super) fn node(&self, name: &str) -> Setup {
        let file = self.0.path().join("mesh.yaml");
        Setup::node(name, &self.0.path().join(name)).set("PEAT_APPLY_FILE", file.to_str().unwrap())
    }

    pub(super) fn run(&self, node: &Process, words: &str) -> String {
        let mut command = program(node.broker(), self.0.path(), &Vec::from_iter(words.split(' ')));
        let done = Done::new(command.env("PEAT_FORMATION_SECRET", secret_text(1)).output().unwrap());
        assert_eq!(done.code, Some(0), "{words}: {}", done.err);
        String::from_utf8(done.out).unwrap().trim().to_owned()
    }
}

pub(super) fn with_rule(read: &str) -> String {
    format!("collections:\n  orders:\n    rule:\n      read: {read}\n")
}

pub(super) fn rule(node: &Process) -> Value {
    node.get("/api/v1/rules/orders").1["rule"]["read"].clone()
}

pub(super) fn set_rule(node: &Process, read: &str) {
    assert_eq!(apply(node, &[], &json!({"orders": {"rule": {"read": read}}})).code, Some(0));
}

#[test]
fn ready_node_has_the_settings_of_its_file() {
    let site = Site::with_example();
    let node = site.node("n").serve();
    assert_eq!(apply(&node, &["--dry-run", "--prune"], &example()).well(), "");
    // Formations store this hash, so every version must compute it.
    let meaning = concat!(
        r#"["orders",null,null,{"by-state":{"fields":["doc.state"]}},{"read":"doc.driver == auth.name"}]"#,
        r#"["positions","latest","1h",{"where":{"geo":"doc.position"}},null]"#
    );
    let hashes = Vec::from_iter(node.collection("_applied").into_keys().filter(|id| !id.contains(':')));
    assert_eq!(hashes, [blake3::hash(meaning.as_bytes()).to_string()]);
}

#[test]
fn restart_applies_only_an_unknown_file() {
    let site = Site::new(&with_rule(OWN));
    let node = site.node("n").serve();
    site.run(&node, "rule rm orders");
    node.stop();
    site.write(&json!({"collections": {"orders": {"rule": {"read": OWN}}}}).to_string());
    let node = site.node("n").serve();
    assert_eq!(rule(&node), Value::Null);
    node.stop();
    site.write(&with_rule("doc.open"));
    assert_eq!(rule(&site.node("n").serve()), "doc.open");
}

#[test]
fn empty_node_catches_up_first_and_keeps_a_later_rule() {
    let site = Site::with_example();
    let first = site.node("alice").set("PEAT_IROH_BIND_PORT", &reserve_port().to_string());
    let alice = first.serve();
    let entry = alice.entry();
    set_rule(&alice, "false");
    alice.stop();
    let node = site.node("bob").peers(&[entry]).listen();
    assert_eq!(node.put("positions/a", &json!({})).0, 503);
    let alice = first.listen();
    node.until_ready();
    assert_eq!([rule(&alice), rule(&node)], ["false", "false"]);
}

#[test]
#[ignore = "extended: waits for several reads of the file"]
fn running_node_applies_each_good_change_and_names_a_bad_one() {
    let site = Site::new("collections: {}");
    let node = site.node("n").serve();
    assert!(node.collection("_applied").is_empty());
    node.put("orders/a", &json!({}));
    for read in [OWN, "false", OWN] {
        site.write(&with_rule(read));
        node.until("it has the rule", |node| rule(node) == read);
    }
    set_rule(&node, "doc.later");
    let is_behind = |ready: &Value| ready.to_string().contains("is not applied");
    site.write(&with_rule("doc.a =="));
    assert!(node.line_with("rule: read: ").contains("mesh.yaml, so this node keeps its settings"));
    let (status, ready) = node.get("/api/v1/ready");
    assert!(status == 200 && is_behind(&ready), "{ready}");
    assert_eq!(node.document("orders/a"), Some(json!({})));
    site.write(&with_rule(OWN));
    node.until_answer("/api/v1/ready", |ready| !is_behind(ready));
    assert_eq!(rule(&node), "doc.later");
}

#[test]
fn node_that_starts_with_a_bad_file_serves_no_documents_until_it_is_corrected() {
    let site = Site::new("collections: {}");
    let node = site.node("n").serve();
    node.put("orders/a", &json!({"driver": "ben"}));
    node.stop();
    site.write(&with_rule("doc.driver =="));
    let node = site.node("n").set("PEAT_HTTP_ACCESS", "token").listen();
    node.line_with("serves no documents");
    node.line_with("Initial sync complete");
    let [anna, admin] = ["anna --read orders", "ops --admin"]
        .map(|rights| site.run(&node, &format!("token create --name {rights}")));
    let status = |token: &str, method: &str, path: &str| {
        let header = format!("authorization: Bearer {token}\r\n");
        node.http().exchange(method, &format!("/api/v1/{path}"), &header, b"").unwrap().status
    };
    for path in ["ready", "documents/orders/a", "documents/orders", "events", "ws"] {
        assert_eq!([status(&anna, "GET", path), status(&admin, "GET", path)], [503; 2], "{path}");
    }
    for path in ["documents/orders", "batch", "backup"] {
        assert_eq!(status(&admin, "POST", path), 503, "{path}");
    }
    assert_eq!(status(&anna, "GET", &format!("blobs/{}", "a".repeat(64))), 503);
    site.run(&node, "backup saved.tar");
    site.run(&node, "collection set positions --history latest");
    site.write(&with_rule(OWN));
    node.until_ready();
    assert_eq!([&anna, &admin].map(|token| status(token, "GET", "documents/orders/a")), [404, 200]);
}

#[test]
#[ignore = "extended: waits for a warning"]
fn known_hash_without_its_rule_admits_no_client() {
    let site = Site::new(&with_rule(OWN));
    let first = site.node("first").serve();
    let mut http = first.http();
    http.send_head("GET", "/api/v1/backup", "connection: close\r\n").unwrap();
    let backup = String::from_utf8(http.rest().unwrap()).unwrap();
    assert!(!backup.contains("_applied"), "a restore can keep other rules: {backup}");
    // Any document with this address stands for the hash.
    let id = first.collection("_applied").into_keys().next().unwrap();
    let line = backup.lines().find(|line| line.contains("_rules")).unwrap();
    let hash = line.replace("_rules", "_applied").replace("orders", &id);
    let node = site.node("n").unset("PEAT_APPLY_FILE").serve();
    let header = "content-type: application/x-ndjson\r\n";
    assert_eq!(node.http().exchange("POST", "/api/v1/backup", header, hash.as_bytes()).unwrap().status, 200);
    node.stop();
    let node = site.node("n").listen();
    node.line_with("the settings of orders have not arrived");
    assert_eq!(node.get("/api/v1/documents/orders").0, 503);
    site.run(&node, "apply mesh.yaml");
    node.until_ready();
}

#[test]
#[ignore = "extended: the leaf waits before it dials again"]
fn hub_takes_no_leaf_before_it_has_the_settings() {
    let site = Site::new("");
    let hub = site.node("hub").listen();
    hub.line_with("Initial sync complete");
    let invitation = site.run(&hub, &format!("invite truck --own orders --peer {}", hub.entry()));
    let truck = site.node("truck").set("PEAT_FORMATION_SECRET", &invitation);
    let truck = truck.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS");
    let truck = truck.listen();
    truck.until_answer("/api/v1/peers", |peers| peers.to_string().contains("PEAT_APPLY_FILE"));
    site.write(&with_rule(OWN));
    truck.until_ready();
    assert_eq!(rule(&truck), OWN);
    truck.line_with("a device with limited permissions cannot change settings");
}

#[test]
#[ignore = "extended: waits for a dial to fail, and for a warning"]
fn site_that_starts_alone_gets_a_history_only_from_its_gateway() {
    let site = Site::with_example();
    let far = [format!("far@127.0.0.1:{}", reserve_port())];
    let [gateway, other] = ["gateway", "other"].map(|name| {
        site.node(name).peers(&far).set("PEAT_START_ALONE", "true").set("PEAT_GATEWAYS", "gateway").listen()
    });
    other.line_with("only a gateway knows");
    gateway.until_ready();
    assert_eq!(settings(&gateway, "positions"), json!(["latest", "1h"]));
    assert_eq!(settings(&other, "positions"), json!(["full", null]));

    // Only the collection in doubt waits, and later attempts leave the rest alone.
    assert_eq!(rule(&other), OWN);
    assert_eq!(["orders/a", "positions/a"].map(|doc| other.put(doc, &json!({})).0), [201, 503]);
    set_rule(&other, "doc.later");
    site.run(&other, "collection set positions --history latest --ttl 1h");
    other.until_answer("/api/v1/ready", |ready| ready.to_string().contains("was applied"));
    assert_eq!((other.put("positions/a", &json!({})).0, rule(&other)), (201, json!("doc.later")));
}

#[test]
fn refused_history_withholds_neither_a_rule_nor_the_next_start() {
    let site = Site::new("collections: {}");
    let node = site.node("n").serve();
    assert!(!node.get("/api/v1/ready").1.to_string().contains("PEAT_APPLY_FILE"));
    node.put("orders/a", &json!({}));
    site.write(&(with_rule(OWN) + "    history: latest\n"));
    node.line_with("orders has or had documents");
    assert_eq!(rule(&node), OWN);
    node.stop();
    let node = site.node("n").serve();
    node.line_with("orders has or had documents");
    assert_eq!((node.document("orders/a"), node.put("orders/b", &json!({})).0), (Some(json!({})), 201));
}

#[test]
fn missing_file_stops_the_start() {
    let site = Site::new("");
    let ended = site.node("n").set("PEAT_APPLY_FILE", "missing.yaml").run();
    assert_eq!(ended.status.code(), Some(64));
    assert!(ended.err.contains("PEAT_APPLY_FILE: missing.yaml cannot be read"), "{}", ended.err);
}
