//! The data usage of leaves, and the monthly budgets of groups.

use peat_mesh_testing::{FakeClock, Process, content, unset_offset};
use serde_json::{Value, json};

use super::health::metrics;
use super::managing::with_line;
use super::{ACKS, Fleet, command, put};

const PAGE: &str = "/api/v1/fleet/devices/truck-7";
/// How many random bytes a scan has. Its document doesn't compress to less.
const SCAN_BYTES: u64 = 100_000;

fn month_bytes(json: &Value) -> u64 {
    json["usage_month"]["bytes"].as_u64().unwrap_or_default()
}

/// The disk of the machine that runs the test can be a further cause.
fn needs_attention(page: &Value, cause: &str) -> bool {
    page["attention"].as_array().is_some_and(|all| all.contains(&json!(cause)))
}

fn own_month_bytes(leaf: &Process) -> u64 {
    month_bytes(&leaf.get("/api/v1/sync").1)
}

fn send_scan(truck: &Process, number: u64) {
    let scan =
        String::from_iter(content(number, SCAN_BYTES as usize).iter().map(|byte| format!("{byte:02x}")));
    put(truck, &format!("orders/truck-7:{number}{ACKS}"), &json!({ "scan": scan }));
}

#[test]
fn usage_survives_restarts_reaches_all_hubs_and_only_warns_over_the_budget() {
    let fleet = Fleet::new();
    let own = fleet.hub("own").serve();
    let other_setup = fleet.hub("other").peers(&[own.entry()]);
    let other = other_setup.serve();
    command(&own, &format!("group set trucks --own orders --data-budget 0.05MB --peer {}", own.entry()));
    let line = command(&own, "invite truck-7 --group trucks");
    let setup = with_line(&fleet, "truck-7", "truck-7", &line).set("PEAT_SYNC_INTERVAL", "10s");
    fleet.invite("truck-1", "--own orders", &[&own]);
    let truck = setup.serve();
    send_scan(&truck, 1);
    let used_bytes = own_month_bytes(&truck);
    assert!(used_bytes > SCAN_BYTES, "{used_bytes}");
    truck.stop();

    let truck = setup.serve();
    assert!(own_month_bytes(&truck) >= used_bytes);
    truck.until_ready();
    assert!(command(&truck, "status").contains(" kB this month"));
    assert!(metrics(&truck).contains(r#"peat_data_usage_bytes{period="month",direction="sent"} "#));
    other.until_answer(PAGE, |page| month_bytes(page) >= used_bytes);
    send_scan(&truck, 2);
    [truck, other, own].into_iter().for_each(|node| _ = node.stop());

    let other = other_setup.listen();
    let page = other.until_answer(PAGE, |page| month_bytes(page) >= used_bytes);
    assert_eq!(
        json!([needs_attention(&page, "over_budget"), page["data_budget_bytes"], page["sync_interval"]]),
        json!([true, 50_000, "10s"])
    );
    let listed = other.get("/api/v1/fleet?order=-usage_month").1;
    assert_eq!(listed["devices"][0]["name"], "truck-7");
    assert_eq!(listed["devices"][1].get("usage_month"), Some(&Value::Null));
    assert!(command(&other, "device truck-1").contains("data today    unknown"));
    assert!(metrics(&other).contains(r#"peat_fleet_budget_warning{device="truck-7",cause="over_budget"} 1"#));
    let has_usage = |words| command(&other, words).lines().next().unwrap().ends_with("DATA THIS MONTH");
    assert_eq!(["fleet", "fleet --usage", "fleet --order -usage_month"].map(has_usage), [true; 3]);
    assert!(command(&other, "fleet over_budget").contains("truck-7"));
    command(&other, "group set trucks --data-budget off");
    assert!(!needs_attention(&other.get(PAGE).1, "over_budget"));
}

#[test]
fn budget_is_set_by_apply_checked_and_restored_from_a_backup() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let [file, backup] =
        ["mesh.yaml", "backup.tar"].map(|name| fleet.0.path().join(name).display().to_string());
    std::fs::write(&file, "groups:\n  trucks:\n    own: [orders]\n    data_budget: 1.5GB\n").unwrap();
    command(&hub, &format!("apply {file}"));
    command(&hub, "group set trucks --sync-interval 15m");
    assert!(command(&hub, "group list").contains("1500MB"));
    let typo = json!({ "data_budget": "100" });
    assert_eq!(hub.http().request("PUT", "/api/v1/groups/trucks", Some(&typo)).unwrap().0, 400);

    put(&hub, "orders/1", &json!({}));
    command(&hub, &format!("backup {backup}"));
    let empty = fleet.hub("empty").serve();
    command(&empty, &format!("restore {backup} --with-history"));
    assert_eq!(empty.get("/api/v1/groups/trucks").1["data_budget"], "1500MB");
    command(&empty, "group rm trucks");
    command(&empty, "group set trucks --own orders");
    assert_eq!(empty.get("/api/v1/groups/trucks").1.get("data_budget"), None);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn wrong_clock_does_not_reset_the_usage() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let fleet = Fleet::new();
    let hub_setup = fleet.hub("hub");
    let hub = hub_setup.serve();
    let setup = clock.given(fleet.invite("truck-7", "--own orders", &[&hub]));
    let truck = setup.serve();
    send_scan(&truck, 1);
    let mut used_bytes = own_month_bytes(&truck);
    [truck, hub].into_iter().for_each(|node| _ = node.stop());

    for offset in [unset_offset(), "+1500d".to_owned(), "+0".to_owned()] {
        clock.set(&offset);
        let truck = setup.listen();
        truck.until_answer("/api/v1/sync", |sync| sync["usage_month"].is_object());
        let before = std::mem::replace(&mut used_bytes, own_month_bytes(&truck));
        assert!(used_bytes >= before, "{offset}: {used_bytes} after {before}");
        truck.stop();
    }
    let (hub, _truck) = (hub_setup.serve(), setup.serve());
    hub.until_answer(PAGE, |page| month_bytes(page) >= used_bytes);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn rate_of_three_days_warns_before_the_budget_is_used_up() {
    // The first days of a month, whatever the date of the test is.
    let Some(clock) = FakeClock::new("@2030-03-01 12:00:00") else { return };
    let fleet = Fleet::new();
    let hub_setup = clock.given(fleet.hub("hub"));
    let hub = hub_setup.serve();
    command(&hub, "group set trucks --own orders --data-budget 2MB");
    let setup = clock.given(fleet.invite("truck-7", "--own orders", &[&hub]));
    command(&hub, "group add trucks truck-7");
    hub.stop();
    for day in 1..=4 {
        clock.set(&format!("@2030-03-0{day} 12:00:00"));
        let hub = hub_setup.serve();
        let before = hub.get(PAGE).1;
        assert!(
            before["usage_today"].is_null() && before["usage_month"].is_object() == (day > 1),
            "{before}"
        );
        let truck = setup.serve();
        send_scan(&truck, day);
        let page = hub.until_answer(PAGE, |page| page["usage_today"].is_object());
        assert_eq!(needs_attention(&page, "will_exceed_budget"), day == 4, "{page}");
        [truck, hub].into_iter().for_each(|node| _ = node.stop());
    }
}
