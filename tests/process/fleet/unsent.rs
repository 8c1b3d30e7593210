//! Writes that no hub has yet. The simulator has the rules; these tests show that a process follows them, and tells its operator.

use peat_mesh_testing::{FakeClock, Process, Setup};
use serde_json::{Value, json};

use super::health::metrics;
use super::{ACKS, Fleet, command, ids, in_sync, put};
use crate::latest::check;

fn go_offline(node: &Process) {
    check(node, "PUT network", r#"{"online":false}"#, 200);
    node.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn readings_outlive_a_power_cut_of_a_leaf_whose_clock_has_stood_still() {
    let (Some(hub_clock), Some(clock)) = (FakeClock::new("-10d"), FakeClock::new("-10d")) else { return };
    let fleet = Fleet::new();
    let hub_setup = hub_clock.given(fleet.hub("hub"));
    let hub = hub_setup.serve();
    command(&hub, "collection set readings --history latest --ttl 7d");
    let setup = clock.given(fleet.invite("van", "--own readings", &[&hub]));
    let van = setup.serve();
    in_sync(&van);
    van.kill();
    hub.stop();

    let van = setup.listen();
    put(&van, "readings/van:fresh", &json!({"celsius": 4}));
    van.kill();
    hub_clock.set("+0");
    let (hub, van) = (hub_setup.serve(), setup.serve());
    hub.until_document("readings/van:fresh", &json!({"celsius": 4}));
    in_sync(&van);
    assert_eq!(van.get("/api/v1/sync").1.get("expired_writes"), None);

    // The leaf keeps the time of its hub, although its clock is still behind.
    hub.stop();
    van.stop();
    let clock = setup.listen().until_answer("/api/v1/sync", |sync| sync["clock"].is_object())["clock"].take();
    assert_eq!(clock["source"], "peers", "{clock}");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn leaf_and_its_page_count_the_writes_that_expire_without_a_hub() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, "collection set readings --history latest");
    let setup = fleet.invite("van", "--own readings", &[&hub]);
    let van = setup.serve();
    in_sync(&van);
    put(&van, &format!("readings/van:sent{ACKS}&ttl=2s"), &json!({}));
    go_offline(&van);
    for number in 0..3 {
        put(&van, &format!("readings/van:{number}?ttl=2s"), &json!({}));
    }
    put(&van, "readings/van:late?ttl=1h", &json!({}));
    van.until_answer("/api/v1/sync", |sync| sync["expired_writes"] == 3);
    van.line_with("have expired before a hub got them");
    van.stop();

    let van = setup.serve();
    let is_counted = |page: &Value| page["problems"][0]["kind"] == "expired_writes";
    hub.until_answer("/api/v1/fleet/devices/van", is_counted);
    in_sync(&van);
    assert_eq!(ids(&hub, "readings"), json!(["van:late"]));
    assert!(command(&hub, "device van").contains("writes that expired before a hub got them: 3"));
    van.until_ready();
    assert!(command(&van, "status").contains("3 writes expired unsent"));
    assert!(metrics(&van).contains("peat_writes_expired_total 3"));
}

#[test]
fn invite_and_group_set_warn_of_writing_a_history_without_reading_it() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, "collection set positions --history latest");
    let setup = Setup::empty().set("PEAT_BROKER_PORT", &hub.broker().port().to_string());
    for (words, is_warned) in [
        ("invite a --read maps --write orders/a,positions", true),
        ("invite b --read orders --write orders/b,positions", false),
        ("group set vans --own orders --write positions", false),
        ("group set vans --write orders,positions", true),
        ("group set vans --read maps", false),
        ("invite c --group vans", true),
    ] {
        let ended = setup.clone().arguments(&Vec::from_iter(words.split(' '))).run();
        assert!(ended.status.success(), "{words}: {}", ended.all());
        assert_eq!(
            ended.err.contains("warning: a device that may write orders without"),
            is_warned,
            "{words}"
        );
        assert_eq!(ended.err.contains("cannot replace"), is_warned, "{words}");
    }
}
