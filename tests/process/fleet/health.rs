//! What a hub shows of one device: its page, its warnings and its metrics; and the keys of one name.

use peat_mesh_testing::{Process, content};
use serde_json::{Value, json};

use super::{ACKS, Fleet, command, in_sync, put};

const PAGE: &str = "/api/v1/fleet/devices/truck-7";

pub(super) fn metrics(hub: &Process) -> String {
    String::from_utf8(hub.http().exchange("GET", "/metrics", "", b"").unwrap().body.to_vec()).unwrap()
}

#[test]
fn each_hub_shows_a_full_device_and_why_it_is_off_also_after_a_restart() {
    let fleet = Fleet::new();
    let own = fleet.hub("own").serve();
    let setup = fleet.hub("other").peers(&[own.entry()]).set("PEAT_LEAF_STORE_MAX_BYTES", "100GB");
    let other = setup.serve();
    let truck = fleet
        .invite("truck-7", "--own orders --read maps", &[&own])
        .set("PEAT_STORE_MAX_BYTES", "4MB")
        .serve();
    put(&truck, &format!("orders/truck-7:first{ACKS}"), &json!({}));
    let is_counted = |page: &Value| page["store_share"]["bytes"].as_u64() > Some(0);
    let page = other.until_answer(PAGE, |page| page["store"].is_object() && is_counted(page));
    assert_eq!(
        json!([
            page["write"],
            page["problems"],
            page["store"]["bytes_max"],
            page["store_share"]["bytes_max"]
        ]),
        json!([["orders/truck-7"], [], 4_000_000, 100_000_000_000_u64])
    );
    assert!(page["uptime_secs"].is_u64() && page["disk"]["bytes_max"].is_u64(), "{page}");

    let scan = |number| json!({ "scan": String::from_iter(content(number, 40_000).iter().map(|byte| format!("{byte:02x}"))) });
    assert!((0..200).any(|number| truck.put(&format!("orders/truck-7:{number}"), &scan(number)).0 == 507));
    other.until_answer("/api/v1/fleet", |view| view["devices"][0]["warnings"] == json!(["refuses_writes"]));
    truck.stop();
    other.until_answer(PAGE, |page| page["connections"][0]["end"] == "stopped");
    other.stop();
    own.stop();

    let other = setup.listen();
    other.until_answer(PAGE, |page| page["state"] == "off");
    let shown = command(&other, "device truck-7");
    for text in ["refuses_writes: ", "PEAT_STORE_MAX_BYTES", " to own, for ", "was shut down"] {
        assert!(shown.contains(text), "{shown}");
    }
    let metrics = metrics(&other);
    for series in
        [r#"peat_fleet_devices{state="off",group=""} 1"#, r#"peat_fleet_silent_seconds{device="truck-7"} "#]
    {
        assert!(metrics.contains(series), "{metrics}");
    }
    assert_eq!(other.get("/api/v1/fleet/devices/truck-8").0, 404);
}

#[test]
fn narrower_invitation_strands_only_the_unsent_write_until_the_right_returns() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let truck = fleet.device("truck-7", "--own orders,sensors", &[&hub]);
    put(&truck, "sensors/truck-7:sent", &json!({}));
    in_sync(&truck);
    truck.http().request("PUT", "/api/v1/network", Some(&json!({ "online": false }))).unwrap();
    put(&truck, "sensors/truck-7:unsent", &json!({}));
    truck.stop();

    let truck = fleet.device("truck-7", "--own orders", &[&hub]);
    let stranded = json!([{ "collection": "sensors", "documents": 1 }]);
    assert_eq!(truck.until_answer("/api/v1/sync", |sync| sync["stranded"].is_array())["stranded"], stranded);
    in_sync(&truck);
    assert!(command(&truck, "status").contains("1 document of sensors"));
    let page = hub.until_answer(PAGE, |page| page["stranded"] == stranded);
    assert_eq!(page["warnings"], json!(["stranded_writes"]));
    truck.stop();

    let _truck = fleet.device("truck-7", "--own orders,sensors", &[&hub]);
    hub.until_document("sensors/truck-7:unsent", &json!({}));
    hub.until_answer(PAGE, |page| {
        page["connected"] == true && page["store"].is_object() && page["warnings"].is_null()
    });
}

#[test]
fn of_several_keys_with_one_name_only_the_last_connected_one_counts() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    fleet.device("truck-7", "--own orders --read maps", &[&hub]).stop();
    let truck = fleet.device("truck-7", "--own orders", &[&hub]);
    fleet.invite("truck-7", "--own orders,parts", &[&hub]);
    in_sync(&truck);
    for doc in ["orders/truck-7:1", "maps/1"] {
        put(&hub, doc, &json!({}));
    }
    let found =
        hub.until_answer("/api/v1/documents/orders/truck-7:1/sync", |it| it["delivery"]["delivered"] == 1);
    assert_eq!(found["delivery"]["count"], 1);
    assert_eq!(hub.get("/api/v1/documents/maps/1/sync").1["delivery"]["count"], 0);

    let page = hub.get(PAGE).1;
    assert_eq!(page["key"], found["delivery"]["devices"][0]["key"]);
    assert_eq!(json!([page["inactive_key"], page["other_keys"][0]["inactive_key"]]), json!([null, true]));
    assert_eq!(hub.get("/api/v1/fleet").1["count"], 3);
    let metrics = metrics(&hub);
    assert!(
        metrics.contains(r#"peat_fleet_devices{state="off",group=""} 0"#) && !metrics.contains("truck-7\"}"),
        "{metrics}"
    );
}
