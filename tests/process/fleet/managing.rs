//! What an admin does with groups: the commands and their guards, `apply`, and a restore.

use std::fs;

use peat_mesh_testing::{Ended, Process, Setup, reserve_port, secret_text, until};
use serde_json::{Value, json};

use super::{Fleet, command, put};
use crate::latest::check;

pub(super) const SECRET: &str = "PEAT_FORMATION_SECRET";

pub(super) fn run(node: &Process, words: &str) -> Ended {
    let setup = Setup::empty().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    setup.arguments(&Vec::from_iter(words.split(' '))).run()
}

/// Checks that a command fails, and names the cause.
#[track_caller]
pub(super) fn refused(node: &Process, words: &str, cause: &str) {
    let ended = run(node, words);
    assert!(!ended.status.success() && ended.err.contains(cause), "{words}: {}", ended.all());
}

pub(super) fn group(hub: &Process, name: &str) -> Value {
    hub.get(&format!("/api/v1/groups/{name}")).1
}

fn names(devices: &Value) -> Vec<&str> {
    devices.as_array().unwrap().iter().map(|device| device["name"].as_str().unwrap()).collect()
}

fn member(hub: &Process, name: &str) -> Value {
    let listed = hub.get("/api/v1/members").1;
    listed["members"]
        .as_array()
        .unwrap()
        .iter()
        .find(|member| member["name"] == name)
        .cloned()
        .unwrap_or_default()
}

pub(super) fn with_line(fleet: &Fleet, folder: &str, name: &str, line: &str) -> Setup {
    let setup = Setup::node(name, &fleet.0.path().join(folder)).set(SECRET, line);
    setup.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
}

/// Polls, because the restart of a renewed leaf ends its streams of events.
pub(super) fn until_has(leaf: &Process, doc: &str) {
    let read = || leaf.http().request("GET", &format!("/api/v1/documents/{doc}"), None);
    until(doc, || read().is_ok_and(|(status, _)| status == 200));
}

pub(super) fn until_group(hub: &Process, count: u64, outdated: u64) -> Value {
    hub.until_answer("/api/v1/groups/trucks", |group| {
        group["count"] == count && group["outdated"] == outdated
    })
}

pub(super) fn until_pending(hub: &Process, count: usize) -> Value {
    hub.until_answer("/api/v1/members/pending", |listed| names(&listed["devices"]).len() == count)["devices"]
        .take()
}

#[test]
fn group_set_changes_only_what_is_given_and_asks_before_wider_rights() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").set("PEAT_TAKE", "orders,depots,sensors").serve();
    command(&hub, &format!("group set trucks --own orders,sensors --peer {}", hub.entry()));
    let truck = with_line(&fleet, "truck", "truck", &command(&hub, "invite truck --group trucks")).listen();
    until_group(&hub, 1, 0);
    put(&hub, "depots/north", &json!({}));

    refused(
        &hub,
        "group set trucks --read depots",
        "1 device of trucks, and all that join it later, wider permissions: read depots",
    );
    let unconfirmed = hub.http().request("PUT", "/api/v1/groups/trucks", Some(&json!({"read": ["depots"]})));
    assert_eq!(unconfirmed.unwrap().0, 409);
    assert!(command(&hub, "group set trucks --read depots --dry-run").contains("read depots (before: none)"));
    refused(&hub, "group set trucks --write logs --yes --force", "does not take logs");
    refused(&hub, "group set trucks --peer hub", "invalid peers");
    refused(&hub, "group set trucks --refuse sensors", "only a former write permission");
    refused(&hub, "group set trucks --own orders --refuse sensors", "can strand their writes: truck");
    refused(&hub, "invite van --group vans", "there is no group vans");
    assert_eq!(group(&hub, "trucks")["read"], json!([]));

    command(&hub, "group set trucks --read depots --yes");
    until_has(&truck, "depots/north");
    truck.stop();
    command(&hub, "group set trucks --own orders");
    refused(&hub, "group set trucks --refuse sensors", "can strand their writes: truck");
    assert_eq!(hub.get("/api/v1/fleet?search=trucks").1["devices"][0]["warnings"], json!(["outdated"]));
    let (trucks, listed) = (group(&hub, "trucks"), member(&hub, "truck"));
    assert_eq!([&trucks["former_own"], &trucks["peers"]], [&json!(["sensors"]), &json!([hub.entry()])]);
    assert_eq!([&listed["write"], &listed["group"]], [&json!(["orders/truck"]), &json!("trucks")]);
    command(&hub, "group set trucks --refuse sensors --force");
    assert_eq!(group(&hub, "trucks")["refused"], json!(["sensors"]));
}

#[test]
fn group_add_adopts_only_leaves_and_moves_them_only_with_from() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, "invite truck-1 truck-2 van-1 --own orders");
    command(&hub, "invite truck-mesh --own orders --mesh");
    refused(&hub, "group add trucks truck-*", "there is no group trucks");
    command(&hub, "group set trucks --own orders");
    command(&hub, "group set vans --own orders");
    refused(&hub, "group add trucks lorry-*", "no leaf that matches");
    assert!(command(&hub, "group add trucks truck-* --dry-run").contains("would add truck-2"));
    assert_eq!(group(&hub, "trucks")["count"], 0);

    command(&hub, "group add trucks truck-*");
    refused(&hub, "group add vans truck-1", "add --from trucks");
    refused(&hub, "group add vans truck-1 --from lorries", "there is no group lorries");
    command(&hub, "group add vans *");
    assert_eq!(names(&group(&hub, "trucks")["devices"]), ["truck-1", "truck-2"]);
    let key = member(&hub, "truck-1")["key"].take();
    command(&hub, &format!("group add vans --key {:.10} --from trucks", key.as_str().unwrap()));
    assert_eq!(names(&group(&hub, "vans")["devices"]), ["truck-1", "van-1"]);
    assert!(run(&hub, "invite van-1 --own orders").err.contains("--group vans"));
}

#[test]
fn name_approves_no_device_that_may_be_a_thiefs() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, &format!("group set trucks --own orders --peer {}", hub.entry()));
    command(&hub, "group set others --peer spare@relay");
    command(&hub, "invite truck-known --group trucks");
    let line = command(&hub, "enroll trucks --approve");
    let setups = [("a", "truck-1"), ("b", "truck-2"), ("c", "truck-2"), ("d", "truck-known"), ("e", "spare")]
        .map(|(folder, name)| with_line(&fleet, folder, name, &line));
    let _devices = setups.each_ref().map(Setup::listen);
    let pending = until_pending(&hub, 5);
    let page = hub.get("/api/v1/fleet/devices/truck-1").1;
    assert_eq!([&page["state"], &page["group"]], ["pending", "trucks"]);
    assert_eq!(hub.get("/api/v1/fleet/devices/truck-known").1["state"], "invited");
    let metrics = super::health::metrics(&hub);
    assert!(metrics.contains(r#"peat_fleet_devices{state="pending",group="trucks"} 5"#), "{metrics}");

    refused(&hub, "approve trucks *", "this lets 1 device into trucks; add --yes");
    command(&hub, "approve trucks * --yes");
    assert_eq!(names(&until_pending(&hub, 4)), ["spare", "truck-2", "truck-2", "truck-known"]);
    refused(&hub, "approve trucks truck-2 --yes", "several devices claim this name");
    command(&hub, &format!("approve trucks --key {} --yes", pending[2]["key"].as_str().unwrap()));
    assert_eq!(names(&until_group(&hub, 3, 1)["devices"]), ["truck-1", "truck-2", "truck-known"]);

    // The name selects the member, and not the spare device that waits for this name.
    command(&hub, "revoke truck-known");
    assert_eq!(names(&until_pending(&hub, 3)), ["spare", "truck-2", "truck-known"]);
}

#[test]
fn revoking_a_device_also_revokes_its_line_and_on_request_later_devices() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, &format!("group set trucks --own orders --peer {}", hub.entry()));
    let line = command(&hub, "enroll trucks --max 10");
    for count in 1..=4 {
        let device = with_line(&fleet, &count.to_string(), "image", &line).listen();
        until_group(&hub, count, 0);
        device.stop();
    }
    let mut devices = group(&hub, "trucks")["devices"].as_array().unwrap().clone();
    devices.sort_by_key(|device| device["enrolled_at"].to_string().replace('Z', "."));
    let [scrapped, stolen, honest, thief] = [0, 1, 2, 3].map(|at| devices[at]["name"].as_str().unwrap());
    let is_line_revoked = || group(&hub, "trucks")["enrollments"][0]["revoked"] == true;

    command(&hub, &format!("revoke {scrapped} --keep-enrollment"));
    assert!(!is_line_revoked());
    let printed = command(&hub, &format!("revoke {stolen}"));
    assert!(is_line_revoked() && printed.contains(thief) && !printed.contains("invite"), "{printed}");
    assert_eq!(printed.lines().filter(|line| line.starts_with("revoked:")).count(), 2);
    let _late = with_line(&fleet, "late", "image", &line).listen();
    assert_eq!(until_pending(&hub, 1)[0]["reason"], "revoked");
    refused(&hub, "approve trucks * --yes", "its enrollment key is revoked");

    let words = format!("revoke {stolen} --enrolled-since {}", devices[3]["enrolled_at"].as_str().unwrap());
    refused(&hub, &words, "add --yes");
    assert_eq!(group(&hub, "trucks")["count"], 2);
    command(&hub, &format!("{words} --yes"));
    assert_eq!(names(&group(&hub, "trucks")["devices"]), [honest]);
}

#[test]
fn apply_sets_groups_and_neither_prune_nor_a_restart_undoes_an_edit() {
    let fleet = Fleet::new();
    let [file, other] =
        ["mesh.yaml", "other.yaml"].map(|name| fleet.0.path().join(name).display().to_string());
    fs::write(&file, "groups:\n  trucks:\n    own: [orders]\n").unwrap();
    let setup = fleet.hub("hub").set("PEAT_APPLY_FILE", &file);
    let hub = setup.serve();
    command(&hub, "invite truck --group trucks");
    command(&hub, "group set trucks --own orders,sensors --yes");
    command(&hub, "rule set orders --read true");
    hub.stop();
    let hub = setup.serve();
    assert_eq!(group(&hub, "trucks")["own"], json!(["orders", "sensors"]));

    fs::write(&other, "groups:\n  trucks:\n    read: [depots]\n").unwrap();
    refused(&hub, &format!("apply {other}"), "wider permissions: read depots; add --yes");
    command(&hub, &format!("apply {other} --prune --yes"));
    assert_eq!(command(&hub, &format!("apply {other} --dry-run")), "");
    assert_eq!(hub.get("/api/v1/rules/orders").0, 200);
    fs::write(&other, "collections: {}").unwrap();
    command(&hub, &format!("apply {other} --prune"));
    let trucks = group(&hub, "trucks");
    assert_eq!([&trucks["own"], &trucks["read"]], [&json!(["orders", "sensors"]), &json!(["depots"])]);
    fs::write(&other, "collections: {a: {history: latest}}\ngroups: {trucks: {peers: [hub]}}").unwrap();
    refused(&hub, &format!("apply {other}"), "no part of the file was applied");

    fs::write(&file, "groups:\n  trucks:\n    read: [depots, maps]\n").unwrap();
    hub.until_answer("/api/v1/groups/trucks", |group| group["read"] == json!(["depots", "maps"]));
}

#[test]
fn backup_of_a_retired_secret_brings_back_groups_and_revocations() {
    let fleet = Fleet::new();
    let (setup, backup) = (fleet.hub("hub"), fleet.0.path().join("backup.tar").display().to_string());
    let hub = setup.serve();
    command(&hub, &format!("group set trucks --own orders --peer {}", hub.entry()));
    let truck = with_line(&fleet, "truck", "truck", &command(&hub, "invite truck --group trucks"));
    let running = truck.listen();
    until_group(&hub, 1, 0);
    running.stop();
    command(&hub, "invite stolen later --group trucks");
    command(&hub, "invite forgotten --own orders");
    command(&hub, "revoke stolen");
    put(&hub, "orders/truck:0", &json!({}));
    command(&hub, &format!("backup {backup}"));
    let later = command(&hub, "revoke later").lines().last().unwrap().to_owned();
    let forgotten = member(&hub, "forgotten")["key"].as_str().unwrap().to_owned();
    let old = hub.get("/api/v1/members").1["secrets"][0].as_str().unwrap().to_owned();
    refused(&hub, &format!("secret retire {old}"), "is the newest secret");
    hub.stop();

    let hub = setup.clone().set(SECRET, &format!("{}\nprevious:{}", secret_text(2), secret_text(1))).serve();
    assert_eq!(hub.get("/api/v1/fleet").1["warnings"], json!({"needs_invitation": 1, "not_renewed": 1}));
    refused(&hub, &format!("secret retire {old}"), "cuts off 1 device");
    let retired = run(&hub, &format!("secret retire {old} --yes"));
    assert!(
        retired.err.contains("return: 1 device.\n  truck (") && retired.err.contains("forgotten"),
        "{}",
        retired.all()
    );
    hub.stop();

    let with_empty_disk = |setup: Setup| {
        fs::remove_dir_all(fleet.0.path().join("hub")).unwrap();
        setup.serve()
    };
    let hub = with_empty_disk(setup.clone().set(SECRET, &secret_text(2)));
    assert!(run(&hub, &format!("restore {backup} --with-history")).err.contains("add the line `retired:`"));
    hub.stop();
    let (file, lines) = (fleet.0.path().join("secret"), format!("{}\n{}", secret_text(2), retired.out));
    fs::write(&file, &lines).unwrap();
    let hub = with_empty_disk(setup.unset(SECRET).set("PEAT_FORMATION_SECRET_FILE", file.to_str().unwrap()));
    command(&hub, &format!("restore {backup} --with-history"));
    assert_eq!(names(&group(&hub, "trucks")["devices"]), ["later", "truck"]);
    assert_eq!(
        [member(&hub, "stolen")["kind"].take(), member(&hub, "forgotten")],
        [json!("revoked"), Value::Null]
    );
    put(&hub, "orders/truck:1", &json!({}));
    until_has(&truck.listen(), "orders/truck:1");

    // Only the retired secret has signed this line.
    fs::write(&file, format!("{lines}\n{later}\n")).unwrap();
    until("the revocation", || member(&hub, "later")["kind"] == "revoked");
    command(&hub, &format!("group add trucks forgotten --key {forgotten}"));
    assert_eq!(member(&hub, "forgotten")["group"], "trucks");
}

#[test]
fn renewal_strands_nothing_says_so_and_never_switches_the_network_on() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    command(&hub, &format!("group set trucks --own orders,sensors --peer {}", hub.entry()));
    let truck = with_line(&fleet, "truck", "truck", &command(&hub, "invite truck --group trucks")).listen();
    until_group(&hub, 1, 0);
    let switch = |online: bool| check(&truck, "PUT network", &json!({ "online": online }).to_string(), 200);
    let restarts = || truck.out.text().matches("Restarting the node").count();

    // First its addresses are those of the group, and then the group has one more.
    for peers in [hub.entry(), format!("{},spare@127.0.0.1:{}", hub.entry(), reserve_port())] {
        command(&hub, &format!("group set trucks --peer {peers}"));
        until_group(&hub, 1, 0);
        switch(false);
        hub.until_answer("/api/v1/fleet", |fleet| fleet["connected"] == 0);
        put(&truck, "sensors/truck:1", &json!({ "peers": peers }));
        assert_eq!(restarts(), 0);
        switch(true);
        hub.until_document("sensors/truck:1", &json!({ "peers": peers }));
    }
    assert_eq!(restarts(), 1);

    command(&hub, "group set trucks --own orders");
    until_group(&hub, 1, 0);
    command(&hub, "group set trucks --read depots --yes");
    until_group(&hub, 1, 0);
    let page =
        hub.until_answer("/api/v1/fleet/devices/truck", |page| page["connections"][1]["end"] == "renewed");
    assert_eq!(page["problems"], json!([]));
    assert!(!truck.stop().all().contains("no hub has confirmed"));
}

#[test]
fn previous_secret_is_a_warning_only_in_a_fleet_with_a_group() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    command(&hub, "invite truck --own orders");
    hub.stop();
    let hub = setup.set(SECRET, &format!("{}\nprevious:{}", secret_text(2), secret_text(1))).serve();
    let warnings = || hub.get("/api/v1/fleet").1["warnings"].take();
    assert_eq!(warnings(), Value::Null);
    command(&hub, "group set vans --own orders");
    assert_eq!(warnings(), json!({"needs_invitation": 1}));
}
