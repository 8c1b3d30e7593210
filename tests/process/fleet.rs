//! Hubs and leaves: prefixes, files, the change of a hub, and the operator's view.

mod ahead;
mod attention;
mod cuts;
mod delivery;
mod ended_secrets;
mod erasure;
mod files;
mod finding;
mod first_sync;
mod health;
mod holdings;
mod identities;
mod lost_settings;
mod managing;
mod removal;
mod restarts;
mod retention;
mod secrets;
mod shares;
mod sleep;
mod slips;
mod space;
mod tokens;
mod unsent;
mod usage;
mod week;

use peat_mesh_testing::{Process, Setup, reserve_port};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Makes a write wait for the hub.
const ACKS: &str = "?acks=2&timeout_ms=25000";

struct Fleet(TempDir);

impl Fleet {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn hub(&self, name: &str) -> Setup {
        Setup::node(name, &self.0.path().join(name)).set("PEAT_IROH_BIND_PORT", &reserve_port().to_string())
    }

    /// Invites a device with these options, starts it, and waits until it is ready.
    fn device(&self, name: &str, options: &str, hubs: &[&Process]) -> Process {
        let device = self.invite(name, options, hubs).listen();
        device.until_ready();
        device
    }

    fn invite(&self, name: &str, options: &str, hubs: &[&Process]) -> Setup {
        let peers = Vec::from_iter(hubs.iter().map(|hub| hub.entry())).join(",");
        let invitation = command(hubs[0], &format!("invite {name} {options} --peer {peers}"));
        let setup = Setup::node(name, &self.0.path().join(name)).set("PEAT_FORMATION_SECRET", &invitation);
        setup.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
    }
}

fn command(node: &Process, words: &str) -> String {
    let setup = Setup::empty().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let ended = setup.arguments(&Vec::from_iter(words.split(' '))).run();
    assert!(ended.status.success(), "{words}: {}", ended.all());
    ended.out
}

fn put(node: &Process, doc: &str, value: &Value) {
    let (status, answer) = node.put(doc, value);
    assert!(status < 300, "{doc}: {status} {answer}");
}

fn ids(node: &Process, query: &str) -> Value {
    let page = node.get(&format!("/api/v1/documents/{query}")).1;
    page["documents"].as_array().unwrap().iter().map(|document| document["id"].clone()).collect()
}

fn in_sync(node: &Process) {
    let (status, answer) = node.get("/api/v1/sync?wait_ms=25000");
    assert_eq!((status, &answer["in_sync"]), (200, &json!(true)), "{answer}");
}

/// Asks until the fleet has these names, hubs and states. The route has no events.
fn until_fleet(hub: &Process, expected: &Value) {
    let row = |device: &Value| json!([device["name"], device["hub"], device["in_sync"]]);
    hub.until_answer("/api/v1/fleet", |fleet| {
        Value::from_iter(fleet["devices"].as_array().unwrap().iter().map(row)) == *expected
    });
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn leaf_has_and_writes_only_its_own() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    for doc in ["truck-7", "truck-7-a", "truck-70:1", "truck-7:", "truck-7:1", "truck-8:1"] {
        put(&hub, &format!("orders/{doc}"), &json!({}));
    }
    put(&hub, "reference/depot", &json!({}));
    let truck = fleet.device("truck-7", "--own orders --read reference", &[&hub]);
    let other = fleet.device("truck-70", "--own orders --read reference", &[&hub]);
    in_sync(&truck);
    in_sync(&other);
    let own = json!(["truck-7", "truck-7:", "truck-7:1"]);
    assert_eq!([ids(&truck, "orders"), ids(&hub, "orders?prefix=truck-7")], [own.clone(), own]);
    assert_eq!(ids(&hub, "orders?prefix=truck-7&after=truck-7:"), json!(["truck-7:1"]));
    let explained = hub.get("/api/v1/documents/orders?filter=prefix=='truck-70'&explain=true").1;
    assert!(explained["explain"]["documents_read"].as_u64().unwrap() <= 2, "{explained}");
    assert_eq!(ids(&truck, "reference"), json!(["depot"]));

    let (status, refused) = truck.put("orders/truck-70:1", &json!({}));
    assert!(status == 403 && refused["error"].as_str().unwrap().contains("truck-7:…"), "{refused}");
    assert_eq!(truck.get("/api/v1/documents/orders/truck-70:1").0, 409);
    assert_eq!(truck.get("/api/v1/documents/orders/truck-7:2").0, 404);
    assert_eq!(truck.put("orders/truck-7:2?acks=3", &json!({})).0, 400);
    let path = format!("/api/v1/documents/orders{ACKS}");
    let (status, created) = truck.http().request("POST", &path, Some(&json!({}))).unwrap();
    let id = created["id"].as_str().unwrap();
    assert!(status == 201 && id.starts_with("truck-7:"), "{created}");
    assert_eq!(hub.document(&format!("orders/{id}")), Some(json!({})));

    for route in ["members", "topology", "peers", "fleet"] {
        assert!(!truck.get(&format!("/api/v1/{route}")).1.to_string().contains("truck-70"), "{route}");
    }
    until_fleet(&hub, &json!([["truck-7", "hub", true], ["truck-70", "hub", true]]));
    let found = hub.get("/api/v1/fleet?search=TRUCK&order=-name&limit=1").1;
    assert_eq!([&found["matches"], &found["devices"][0]["name"]], [&json!(2), &json!("truck-70")]);
    assert!(!command(&hub, "fleet k-70").contains("truck-7 "));

    // A device that is off is normal, and a stolen one leaves the list.
    other.stop();
    command(&hub, "revoke truck-7");
    truck.line_with("the invitation of this node is revoked");
    until_fleet(&hub, &json!([["truck-70", "hub", false]]));
    in_sync(&hub);
    hub.stop();
    until_fleet(&fleet.hub("hub").serve(), &json!([["truck-70", "hub", false]]));
}

#[test]
fn hub_fetches_the_files_of_a_leaf_and_serves_them_only_to_readers() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").set("PEAT_BLOB_POLICY", "*=lazy").serve();
    let [truck, other] = ["truck-7", "truck-8"].map(|name| fleet.device(name, "--own orders", &[&hub]));
    let hash = truck.http().exchange("POST", "/api/v1/blobs", "", b"a photo").unwrap().json()["hash"].clone();
    let (path, order) =
        (format!("/api/v1/blobs/{}", hash.as_str().unwrap()), json!({"photo": {"$blob": hash}}));
    put(&truck, "orders/truck-7:1", &order);
    hub.until_document("orders/truck-7:1", &order);
    hub.until_answer("/api/v1/blobs", |blobs| blobs.to_string().contains(hash.as_str().unwrap()));
    put(&truck, &format!("orders/truck-7:2{ACKS}"), &order);
    truck.stop();
    in_sync(&other);
    assert_eq!(other.http().exchange("GET", &path, "", b"").unwrap().status, 404);

    put(&hub, "orders/truck-8:1", &order);
    other.until_document("orders/truck-8:1", &order);
    assert_eq!(other.http().exchange("GET", &path, "", b"").unwrap().body, b"a photo");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn leaf_uses_the_next_hub_when_one_is_full_or_gone() {
    let fleet = Fleet::new();
    let full = fleet.hub("hub-0").set("PEAT_MAX_LEAVES", "0").serve();
    let first = fleet.hub("hub-1").peers(&[full.entry()]).serve();
    let lonely = fleet.invite("truck-6", "--own orders", &[&full]).listen();
    lonely.line_with("the hub is full");
    lonely.stop();
    command(&full, "revoke truck-6");
    let second = fleet.hub("hub-2").peers(&[full.entry(), first.entry()]).serve();
    let truck = fleet.device("truck-7", "--own orders", &[&full, &first, &second]);
    put(&truck, &format!("orders/truck-7:1{ACKS}"), &json!({}));

    let peers = truck.get("/api/v1/peers").1;
    let has_first =
        peers["peers"].as_array().unwrap().iter().any(|it| it["id"] == "hub-1" && it["connected"] == true);
    let (used, next, name) = if has_first { (first, second, "hub-2") } else { (second, first, "hub-1") };
    used.kill();
    put(&truck, "orders/truck-7:2", &json!({}));
    for hub in [&next, &full] {
        hub.until("both orders", |hub| hub.collection("orders").len() == 2);
        until_fleet(hub, &json!([["truck-7", name, true]]));
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn narrower_invitation_hides_documents_until_they_are_removed_by_force() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    for doc in ["orders/truck-7:1", "orders/truck-8:1", "orders/truck-8:2"] {
        put(&hub, doc, &json!({}));
    }
    let wide = fleet.device("truck-7", "--read orders --write orders --leaf", &[&hub]);
    in_sync(&wide);
    wide.stop();

    let narrow = fleet.device("truck-7", "--own orders", &[&hub]);
    in_sync(&narrow);
    assert_eq!(ids(&narrow, "orders"), json!(["truck-7:1"]));
    assert_eq!(narrow.get("/api/v1/documents").1["collections"][0]["count"], 1);
    assert_eq!(narrow.get("/api/v1/documents/orders/truck-8:1").0, 409);
    let take = narrow.get("/api/v1/take").1;
    assert_eq!(
        [&take["evicting"][0]["documents"], &take["parts"][0]["prefixes"]],
        [&json!(2), &json!(["truck-7"])]
    );

    command(&narrow, "take --all --force");
    narrow.until_answer("/api/v1/take", |status| status["evicting"] == json!([]));
    in_sync(&narrow);
    assert_eq!(narrow.get("/api/v1/sync").1["documents"], 1);
    assert_eq!(hub.collection("orders").len(), 3);
}

#[test]
fn demo_shows_a_vehicle_that_catches_up() {
    let ended = Setup::empty().arguments(&["demo", "fleet", "--exit"]).run();
    assert!(ended.status.success(), "{}", ended.all());
    for line in [
        "&view=documents/positions",
        "truck-1 has only its own: truck-1:1.",
        "truck-1 has truck-1:1, truck-1:2.",
        r#"{"state":"done"}"#,
    ] {
        assert!(ended.out.contains(line), "{}", ended.out);
    }
}

#[test]
#[ignore = "extended: faults of processes"]
fn restarted_hub_does_not_show_the_leaves_of_its_last_run_as_in_sync() {
    let fleet = Fleet::new();
    let other = fleet.hub("other").serve();
    let setup = fleet.hub("hub").peers(&[other.entry()]);
    let hub = setup.serve();
    let truck = fleet.device("truck", "--own orders", &[&hub]);
    until_fleet(&other, &json!([["truck", "hub", true]]));
    hub.kill();
    truck.kill();
    let view = setup.serve().until_answer("/api/v1/fleet", |view| view["devices"][0]["hub"] == "hub");
    assert_eq!(json!([view["connected"], view["in_sync"]]), json!([0, 0]));
}
