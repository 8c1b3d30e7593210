//! What hubs say about the delivery of documents and files, and about devices that are off or run twice.

use peat_mesh_testing::{FakeClock, Process, content, secret_text};
use serde_json::{Value, json};

use super::{ACKS, Fleet, command, in_sync, put, until_fleet};

const FLEET: &str = "/api/v1/fleet";

fn sync(doc: &str, query: &str) -> String {
    format!("/api/v1/documents/{doc}/sync?{query}")
}

/// Returns the numbers of delivered, pending and unknown devices.
fn counts(answer: &Value) -> Value {
    json!(["delivered", "pending", "unknown"].map(|state| &answer["delivery"][state]))
}

fn until_delivered(hub: &Process, doc: &str, device: &str) {
    let (status, answer) = hub.get(&sync(doc, &format!("device={device}&wait_ms=25000")));
    assert_eq!((status, counts(&answer)), (200, json!([1, 0, 0])), "{answer}");
}

fn upload(node: &Process, bytes: &[u8]) -> Value {
    json!({ "$blob": node.http().exchange("POST", "/api/v1/blobs", "", bytes).unwrap().json()["hash"] })
}

#[test]
fn each_hub_knows_which_order_a_stopped_truck_lacks_also_after_a_restart() {
    let fleet = Fleet::new();
    let own = fleet.hub("own").serve();
    let setup = fleet.hub("other").peers(&[own.entry()]);
    let other = setup.serve();
    let truck = fleet.device("truck-7", "--own orders", &[&own]);
    until_fleet(&other, &json!([["truck-7", "own", true]]));
    put(&other, "orders/truck-7:1", &json!({}));
    until_delivered(&other, "orders/truck-7:1", "truck-7");
    truck.stop();
    until_fleet(&other, &json!([["truck-7", "own", false]]));
    put(&other, &format!("orders/truck-7:2{ACKS}"), &json!({}));
    other.stop();
    for hub in [&setup.serve(), &own] {
        until_delivered(hub, "orders/truck-7:1", "truck-7");
        let (status, late) = hub.get(&sync("orders/truck-7:2", "device=truck-7&wait_ms=50"));
        assert_eq!((status, counts(&late)), (504, json!([0, 1, 0])), "{late}");
        assert_eq!(hub.get(&sync("orders/truck-7:2", "wait_ms=25000")).0, 200);
        assert_eq!(hub.get(&sync("orders/truck-7:2", "device=truck-8")).0, 404);
        hub.until_answer(FLEET, |view| view["devices"][0]["waiting"] == 1);
    }
}

#[test]
fn firmware_is_delivered_only_with_its_file_and_the_bytes_count() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let [eager, lazy] = ["eager", "lazy"].map(|policy| {
        let setup = fleet.invite(policy, "--own orders --read firmware", &[&hub]);
        setup.set("PEAT_BLOB_POLICY", &format!("*={policy}")).listen()
    });
    fleet.invite("new", "--own orders --read firmware", &[&hub]);
    fleet.invite("other", "--own orders", &[&hub]);
    let image = upload(&hub, &content(1, 300_000));
    put(&hub, "firmware/2", &json!({ "image": image }));
    until_delivered(&hub, "firmware/2", "eager");
    let has_document = |it: &Value| it["delivery"]["devices"][0]["has_document"] == true;
    let found = hub.until_answer(&sync("firmware/2", "state=pending"), has_document);
    let device = &found["delivery"]["devices"][0];
    assert_eq!(
        json!([counts(&found), device["name"], device["has_files"]]),
        json!([[1, 1, 1], "lazy", false])
    );
    hub.until_answer(&sync("firmware/2", "state=pending"), |it| {
        it["delivery"]["devices"][0]["cause"] == "policy"
    });

    let first = hub.get(&sync("firmware/2", "limit=2")).1;
    let last =
        hub.get(&sync("firmware/2", &format!("after={}", first["delivery"]["next"].as_str().unwrap()))).1;
    assert_eq!(
        json!([last["delivery"]["devices"][0]["name"], last["delivery"]["next"]]),
        json!(["new", null])
    );
    assert_eq!(lazy.get(&sync("firmware/2", "")).1.get("delivery"), None);

    let file = format!("/api/v1/blobs/{}", image["$blob"].as_str().unwrap());
    assert_eq!(lazy.http().exchange("GET", &file, "", b"").unwrap().status, 200);
    until_delivered(&hub, "firmware/2", "lazy");

    put(&eager, &format!("orders/eager:1{ACKS}"), &json!({ "photo": upload(&eager, &content(2, 200_000)) }));
    eager.stop();
    let view = hub.until_answer(FLEET, |view| view["devices"][0]["connected"] == false);
    let bytes = |field: &str| view["devices"][0][field].as_u64().unwrap();
    assert!(bytes("bytes_sent") > 300_000 && bytes("bytes_received") > 200_000, "{view}");
    assert_eq!(hub.get("/api/v1/sync").1["summary"], "this node is the only hub of its fleet");
}

#[test]
fn reader_sees_counts_and_names_need_the_right() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    fleet.invite("truck-7", "--own orders", &[&hub]);
    put(&hub, "orders/truck-7:1", &json!({}));
    let tokens = ["*", "orders,_fleet", "_fleet"].map(|read| {
        let request = json!({ "name": "anna", "rights": format!("read={read}") });
        hub.http().request("POST", "/api/v1/tokens", Some(&request)).unwrap().1["token"].clone()
    });
    hub.stop();
    let hub = setup.set("PEAT_HTTP_ACCESS", "token").serve();
    let ask = |method: &str, path: &str| {
        tokens.each_ref().map(|token| {
            let header = format!("authorization: Bearer {}\r\n", token.as_str().unwrap());
            hub.http().exchange(method, path, &header, b"").unwrap()
        })
    };
    let [reader, dispatcher, _] = ask("GET", &sync("orders/truck-7:1", "")).map(|answer| answer.json());
    assert_eq!((counts(&reader), reader["delivery"].get("devices")), (json!([0, 0, 1]), None));
    assert_eq!(dispatcher["delivery"]["devices"][0]["name"], "truck-7");
    assert_eq!(ask("GET", &sync("orders/truck-7:1", "device=truck-7")).map(|it| it.status), [403, 200, 403]);
    assert_eq!(ask("GET", FLEET).map(|it| it.status), [403, 200, 200]);
    assert_eq!(ask("POST", "/api/v1/fleet/drop-ahead").map(|it| it.status), [403; 3]);
}

#[test]
fn devices_of_an_earlier_secret_stay_listed_until_they_are_invited_or_revoked() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let trucks = ["truck-7", "truck-8"].map(|name| fleet.device(name, "--own orders", &[&hub]));
    until_fleet(&hub, &json!([["truck-7", "hub", true], ["truck-8", "hub", true]]));
    drop(trucks);
    hub.stop();
    let hub = fleet.hub("hub").set("PEAT_FORMATION_SECRET", &secret_text(99)).serve();
    until_fleet(&hub, &json!([["truck-7", "hub", false], ["truck-8", "hub", false]]));
    assert_eq!(command(&hub, "fleet needs_invitation").matches("needs_invitation").count(), 2);
    command(&hub, "revoke truck-8");
    let _truck = fleet.device("truck-7", "--own orders", &[&hub]);
    until_fleet(&hub, &json!([["truck-7", "hub", true]]));
}

#[test]
#[ignore = "extended: waits for the redial of a displaced process"]
fn two_copies_of_a_device_are_named_at_one_hub_and_at_two() {
    for is_apart in [true, false] {
        let fleet = Fleet::new();
        let one = fleet.hub("one").serve();
        let two = fleet.hub("two").peers(&[one.entry()]).serve();
        let invitation = command(&one, "invite truck-7 --own orders");
        let _copies = [("card", &one), ("copy", if is_apart { &two } else { &one })].map(|(folder, hub)| {
            let setup =
                fleet.hub(folder).set("HOSTNAME", "truck-7").set("PEAT_FORMATION_SECRET", &invitation);
            setup.peers(&[hub.entry()]).listen()
        });
        put(&one, &format!("orders/truck-7:1{ACKS}"), &json!({}));
        for hub in [&one, &two] {
            hub.until_answer(FLEET, |view| view["devices"][0]["warnings"] == json!(["duplicate"]));
            hub.until_answer(&sync("orders/truck-7:1", ""), |answer| counts(answer) == json!([0, 0, 1]));
        }
    }
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn time_since_the_last_contact_runs_after_a_hub_was_a_year_ahead() {
    let Some(clock) = FakeClock::new("+365d") else { return };
    let fleet = Fleet::new();
    let hub = clock.given(fleet.hub("hub")).serve();
    let truck = fleet.device("truck-7", "--own orders", &[&hub]);
    in_sync(&truck);
    until_fleet(&hub, &json!([["truck-7", "hub", true]]));
    truck.stop();
    hub.stop();
    let is_recent = |view: &Value| matches!(view["devices"][0]["last_contact_secs"].as_u64(), Some(2..60));
    fleet.hub("hub").serve().until_answer(FLEET, is_recent);
}
