//! How an operator finds a device: filters, the order, and what tells one device from another.

use std::net::{IpAddr, UdpSocket};

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use super::managing::{refused, until_pending, with_line};
use super::{Fleet, command};

fn listed(hub: &Process, query: &str) -> Value {
    let (status, fleet) = hub.get(&format!("/api/v1/fleet?{query}"));
    assert_eq!(status, 200, "{query}: {fleet}");
    fleet["devices"].as_array().unwrap().iter().map(|device| device["name"].clone()).collect()
}

#[test]
fn fleet_is_filtered_and_paged_and_keeps_its_order_unless_asked() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, &format!("group set vans --own orders --peer {}", hub.entry()));
    command(&hub, "invite van-10 --group vans");
    let line = command(&hub, "invite van-2 --group vans");
    fleet.invite("bike-1", "--own orders", &[&hub]);
    let van = with_line(&fleet, "van-2", "van-2", &line).listen();
    let all = hub.until_answer("/api/v1/fleet?limit=0", |all| all["states"]["in_sync"] == 1);
    assert_eq!([&all["states"]["invited"], &all["groups"]], [&json!(2), &json!({"vans": 2})]);

    assert_eq!(listed(&hub, ""), json!(["bike-1", "van-10", "van-2"]));
    assert_eq!(listed(&hub, "natural=true&offset=1"), json!(["van-2", "van-10"]));
    assert_eq!(listed(&hub, "group=vans&state=off,invited"), json!(["van-10"]));
    assert_eq!(listed(&hub, "attention=refuses_writes"), json!([]));
    assert!(!command(&hub, "fleet --state in_sync").contains("van-10"));
    refused(&hub, "fleet --state online", "the states are");

    // The next connection ends this warning, so it must not hide the devices that need help.
    van.stop();
    command(&hub, "group set vans --read depots --yes");
    let all = hub.until_answer("/api/v1/fleet?attention=outdated&state=off", |all| all["matches"] == 1);
    assert_eq!(all["attention"].get("outdated"), None);
}

/// Returns whether an address belongs to this machine. A connection begins on loopback, but can move to any other interface.
fn is_local(address: &Value) -> bool {
    let address = address.as_str().and_then(|text| text.parse::<IpAddr>().ok());
    address.is_some_and(|address| !address.is_unspecified() && UdpSocket::bind((address, 0)).is_ok())
}

#[test]
fn enrolled_device_shows_its_host_and_only_admins_see_its_address() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    command(&hub, &format!("group set vans --own orders --peer {}", hub.entry()));
    let line = command(&hub, "enroll vans --max 1");
    let member = with_line(&fleet, "first", "Van-17", &line).listen();
    let is_shown =
        |all: &Value| all["devices"][0]["host"] == "Van-17" && all["devices"][0]["address"].is_string();
    let name = hub.until_answer("/api/v1/fleet", is_shown)["devices"][0]["name"].take();
    assert_ne!(name, "Van-17");
    assert_eq!(
        [listed(&hub, "search=van-17"), listed(&hub, "search=van-17&hosts=true")],
        [json!([]), json!([name])]
    );
    assert!(command(&hub, "fleet --hosts").contains("Van-17") && !command(&hub, "fleet").contains("Van-17"));

    let late = with_line(&fleet, "second", "van-18", &line).listen();
    let pending = &until_pending(&hub, 1)[0];
    assert!(pending["host"] == "van-18" && is_local(&pending["address"]), "{pending}");
    assert!(pending["pending_secs"].as_u64().unwrap() >= pending["last_asked_secs"].as_u64().unwrap());

    let tokens = ["admin", "read=_fleet"].map(|rights| {
        let request = json!({ "name": "anna", "rights": rights });
        hub.http().request("POST", "/api/v1/tokens", Some(&request)).unwrap().1["token"].take()
    });
    [member, late, hub].into_iter().for_each(|node| _ = node.stop());
    let hub = setup.set("PEAT_HTTP_ACCESS", "token").serve();
    let ask = |path: &str| {
        tokens.each_ref().map(|token| {
            let header = format!("authorization: Bearer {}\r\n", token.as_str().unwrap());
            hub.http().exchange("GET", &format!("/api/v1/{path}"), &header, b"").unwrap().json()
        })
    };
    let pages = ask(&format!("fleet/devices/{}", name.as_str().unwrap()));
    let address = pages[0]["address"].clone();
    assert!(is_local(&address), "{address}");
    let seen = pages.map(|page| json!([page["host"], page["address"]]));
    assert_eq!(seen, [json!(["Van-17", address]), json!(["Van-17", null])]);
    let search =
        format!("fleet?search={}&hosts=true", address.as_str().unwrap().trim_end_matches(char::is_numeric));
    assert_eq!(ask(&search).map(|mut all| all["matches"].take()), [1, 0]);
}
