//! Where a normal state of a device ends, and a reason for attention begins.

use peat_mesh_testing::{FakeClock, Process};
use serde_json::{Value, json};

use super::health::metrics;
use super::managing::{refused, with_line};
use super::{Fleet, command, in_sync, put};
use crate::latest::check;

pub(super) fn has(device: &Value, field: &str, name: &str) -> bool {
    device[field].as_array().is_some_and(|names| names.contains(&json!(name)))
}

/// Waits until a hub has a finding about a device, and returns whether that needs attention.
fn is_urgent(hub: &Process, device: &str, name: &str) -> bool {
    let fleet =
        hub.until_answer(&format!("/api/v1/fleet?search={device}&attention={name}"), |it| it["matches"] == 1);
    let [is_urgent, is_notice] = ["attention", "notices"].map(|field| has(&fleet["devices"][0], field, name));
    assert_ne!(is_urgent, is_notice, "{fleet}");
    is_urgent
}

#[test]
fn silence_limit_is_set_by_apply_checked_and_restored_from_a_backup() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let [file, backup] =
        ["mesh.yaml", "backup.tar"].map(|name| fleet.0.path().join(name).display().to_string());
    std::fs::write(&file, "groups:\n  freezers:\n    own: [readings]\n    silence_limit: 1h30m\n").unwrap();
    command(&hub, &format!("apply {file}"));
    assert!(command(&hub, "group list").contains("90m"));
    refused(&hub, "group set freezers --silence-limit 30", "with a unit");
    check(&hub, "PUT groups/freezers", r#"{"silence_limit":"off"}"#, 400);
    let changed = check(&hub, "PUT groups/freezers", r#"{"sync_interval":"2h"}"#, 200);
    assert!(changed["warnings"].to_string().contains("shorter than the sync interval"), "{changed}");

    put(&hub, "readings/1", &json!({}));
    command(&hub, &format!("backup {backup}"));
    command(&hub, "group set freezers --silence-limit default");
    let empty = fleet.hub("empty").serve();
    command(&empty, &format!("restore {backup} --with-history"));
    let limit = |hub: &Process| hub.get("/api/v1/groups/freezers").1["silence_limit"].take();
    assert_eq!([limit(&hub), limit(&empty)], [Value::Null, json!("90m")]);
    command(&empty, "group rm freezers");
    command(&empty, "group set freezers --own readings");
    assert_eq!(limit(&empty), Value::Null);
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn device_is_silent_after_the_limit_of_its_group_but_not_while_it_sleeps() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let fleet = Fleet::new();
    let setup = clock.given(fleet.hub("hub"));
    let hub = setup.serve();
    for (name, settings) in [
        ("freezer", "--silence-limit 30m"),
        ("harvester", "--silence-limit 30d"),
        ("meter", "--silence-limit 30m --sync-interval 12h"),
        ("truck", "--silence-limit default"),
    ] {
        command(&hub, &format!("group set {name}s --own readings --peer {} {settings}", hub.entry()));
        let device =
            with_line(&fleet, name, name, &command(&hub, &format!("invite {name} --group {name}s"))).listen();
        let state = if name == "meter" { "asleep" } else { "in_sync" };
        hub.until_answer(&format!("/api/v1/fleet/devices/{name}"), |page| page["state"] == state);
        device.kill();
    }
    hub.stop();
    for (later, silent, overdue_count) in [
        ("+20m", json!([]), 0),
        ("+1h", json!(["freezer"]), 0),
        ("+3d", json!(["freezer", "meter"]), 1),
        ("+5d", json!(["freezer", "meter", "truck"]), 1),
    ] {
        clock.set(later);
        let hub = setup.serve();
        let listed = hub.get("/api/v1/fleet?attention=silent").1;
        let names =
            Value::from_iter(listed["devices"].as_array().unwrap().iter().map(|it| it["name"].clone()));
        assert_eq!((names, listed["attention"].get("overdue")), (silent, None), "{later}");
        assert_eq!(hub.get("/api/v1/fleet?attention=overdue").1["matches"], overdue_count, "{later}");
        let metrics = metrics(&hub);
        assert!(metrics.contains(r#"peat_fleet_silence_limit_seconds{device="freezer"} 1800"#), "{metrics}");
        assert!(!metrics.contains(r#"peat_fleet_silence_limit_seconds{device="truck"}"#), "{metrics}");
        hub.stop();
    }
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn file_that_never_arrives_needs_attention_after_six_hours() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let fleet = Fleet::new();
    let hub = clock.given(fleet.hub("hub"));
    let mut running = hub.serve();
    let truck = clock.given(fleet.invite("truck", "--own orders", &[&running]));
    for hours in 0..=6 {
        let truck = truck.listen();
        if hours == 0 {
            in_sync(&truck);
            put(&truck, "orders/truck:1", &json!({"photo": {"$blob": "7".repeat(64)}}));
        }
        running.until_answer("/api/v1/fleet/devices/truck", |page| page["in_sync"] == true);
        assert_eq!(is_urgent(&running, "truck", "files_missing"), hours == 6, "{hours}");
        [truck, running].into_iter().for_each(|node| _ = node.stop());
        clock.set(&format!("+{}h", hours + 1));
        running = hub.serve();
    }
}

#[test]
fn short_ttl_needs_attention_only_in_a_collection_that_the_device_cannot_write() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, "collection set live --history latest --ttl 1h");
    let devices = [("writer", "--own live"), ("reader", "--own orders --read live")];
    let _running = devices.map(|(name, rights)| {
        let setup = fleet.invite(name, rights, &[&hub]).set("PEAT_SYNC_INTERVAL", "1h");
        // The device reports the ttl from its next measurement on, and measures at each start.
        let first = setup.listen();
        in_sync(&first);
        first.stop();
        setup.listen()
    });
    assert_eq!(devices.map(|(name, _)| is_urgent(&hub, name, "reports:short_ttl")), [false, true]);
}

#[test]
fn refusal_needs_no_attention_once_another_hub_has_taken_the_device() {
    let fleet = Fleet::new();
    let full = fleet.hub("full").set("PEAT_MAX_LEAVES", "0").serve();
    let setup = fleet.invite("truck", "--own orders", &[&full]);
    let truck = setup.listen();
    assert!(is_urgent(&full, "truck", "refused"));
    truck.stop();

    let other = fleet.hub("other").peers(&[full.entry()]).serve();
    let truck = setup.peers(&[other.entry()]).listen();
    full.until_answer("/api/v1/fleet/devices/truck", |page| page["in_sync"] == true);
    truck.stop();
    assert!(!is_urgent(&full, "truck", "refused"));
}
