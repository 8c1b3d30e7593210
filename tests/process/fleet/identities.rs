//! An enrolled device whose data folder disagrees with its name or its line.

use std::fs;

use peat_mesh_testing::{Process, Setup, until};
use serde_json::{Value, json};

use super::managing::{run, until_has, with_line};
use super::{Fleet, command, put};

/// Returns a fleet with the groups `vans` and `cars`, its hub, and a line for `vans`.
fn workshop(option: &str) -> (Fleet, Process, String) {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    for group in ["vans", "cars"] {
        command(&hub, &format!("group set {group} --own orders --read prices --peer {}", hub.entry()));
    }
    let line = command(&hub, &format!("enroll vans {option}"));
    (fleet, hub, line)
}

fn approve(hub: &Process, name: &str) {
    until("the approval", || run(hub, &format!("approve vans {name} --yes")).status.success());
    hub.until_answer(&format!("/api/v1/fleet/devices/{name}"), |page| page["state"] == "in_sync");
}

/// Starts and stops a device. Returns its name and key, and the problem that it reports.
fn boot(setup: &Setup) -> (String, Value) {
    let van = setup.listen();
    let problem = van.get("/api/v1/ready").1["identity_problem"].take();
    assert_eq!(van.stop().all().contains("Keeping the stored identity"), problem.is_string());
    (setup.clone().arguments(&["identity"]).run().out, problem)
}

#[track_caller]
fn check_stays(setup: &Setup, identity: &str, hint: &str) {
    let (found, problem) = boot(setup);
    assert_eq!(found, identity);
    assert!([hint, "`membership`"].iter().all(|part| problem.to_string().contains(part)), "{problem}");
}

#[test]
fn unused_device_takes_a_corrected_name_with_a_new_key() {
    let (fleet, hub, line) = workshop("--approve");
    let setup = |name| with_line(&fleet, "disk", name, &line);
    let ((master, _), (van, problem)) = (boot(&setup("master")), boot(&setup("van")));
    assert!(master.lines().zip(van.lines()).all(|(old, new)| old != new) && problem.is_null(), "{van}");
    let van = setup("van").listen();
    put(&van, "orders/van:1", &json!({}));
    approve(&hub, "van");
    hub.until_document("orders/van:1", &json!({}));
}

#[test]
fn device_without_hostname_keeps_its_identity_on_its_machine() {
    for option in ["--approve", "--max 5"] {
        let (fleet, _hub, line) = workshop(option);
        let setup = with_line(&fleet, "disk", "", &line).unset("HOSTNAME");
        assert_eq!(boot(&setup), boot(&setup));
    }
}

#[test]
fn device_with_a_write_keeps_its_identity_and_warns() {
    let (fleet, hub, line) = workshop("--approve");
    let setup = |name, line| with_line(&fleet, "disk", name, line);
    let (identity, _) = boot(&setup("van", &line));
    let van = setup("van", &line).listen();
    put(&van, "orders/van:1", &json!({}));
    van.kill();
    check_stays(&setup("other", &line), &identity, "set HOSTNAME");
    let open_line = command(&hub, "enroll vans --max 5");
    check_stays(&setup("van", &open_line), &identity, "approve");
}

#[test]
fn admitted_device_keeps_its_identity_and_warns() {
    let (fleet, hub, line) = workshop("--approve");
    let setup = |name, line| with_line(&fleet, "disk", name, line);
    let van = setup("van", &line).listen();
    approve(&hub, "van");
    van.stop();
    let (identity, problem) = boot(&setup("van", &line));
    assert_eq!(problem, Value::Null);
    check_stays(&setup("other", &line), &identity, "set HOSTNAME");
    let of_cars = command(&hub, "enroll cars --approve");
    check_stays(&setup("van", &of_cars), &identity, "group add");
}

#[test]
fn device_with_a_derived_name_warns_on_another_host() {
    let (fleet, _hub, line) = workshop("--max 5");
    let setup = |name| with_line(&fleet, "disk", name, &line);
    let (identity, _) = boot(&setup("master"));
    check_stays(&setup("sensor"), &identity, "`membership.host`");
    fs::remove_file(fleet.0.path().join("disk/membership.host")).unwrap();
    assert_eq!(boot(&setup("sensor")), (identity, Value::Null));
}

#[test]
fn status_of_a_revoked_device_with_a_new_line_names_the_file_to_delete() {
    let (fleet, hub, line) = workshop("--approve");
    let van = with_line(&fleet, "disk", "van", &line).listen();
    approve(&hub, "van");
    van.stop();
    command(&hub, "revoke van");
    let setup = with_line(&fleet, "disk", "van", &command(&hub, "enroll vans --max 5"));
    let van = setup.listen();
    until("the remedy", || run(&van, "status").out.contains("delete the file `membership`"));
    van.stop();
    fs::remove_file(fleet.0.path().join("disk/membership")).unwrap();
    put(&hub, "prices/1", &json!({}));
    until_has(&setup.listen(), "prices/1");
}
