//! A fleet from one image changes its rights, its hub and its secret, beside a leaf and a hub of the fourth release. Nodes of the
//! fifth and sixth releases share groups with those of today.

use std::path::Path;
use std::time::Duration;

use peat_mesh_testing::{Process, Setup, released_program, reserve_port, secret_text, until_within};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::files::{FIFTH, FOURTH, SIXTH};

const SECRET: &str = "PEAT_FORMATION_SECRET";
const PORT: &str = "PEAT_IROH_BIND_PORT";
const DEVICES_COUNT: usize = 20;
/// How many of them are off during all changes.
const OFF_COUNT: usize = 5;
/// A leaf that a hub has refused four times waits for up to 85 s before its next dial.
const RETURN_MAX: Duration = Duration::from_secs(120);

struct Site(TempDir);

impl Site {
    fn hub(&self, name: &str) -> Setup {
        Setup::node(name, &self.0.path().join(name)).set(PORT, &reserve_port().to_string())
    }

    /// All devices have the same variables, apart from their folders.
    fn device(&self, folder: &str, line: &str) -> Setup {
        let setup = Setup::node("raspberrypi", &self.0.path().join(folder)).set(SECRET, line);
        setup.unset("HOSTNAME").unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS")
    }
}

fn entry(hub: &Setup) -> String {
    format!("{}@127.0.0.1:{}", hub.variables["HOSTNAME"], hub.variables[PORT])
}

fn try_command(hub: &Process, words: &str) -> Result<String, String> {
    let setup = Setup::empty().set("PEAT_BROKER_PORT", &hub.broker().port().to_string());
    let ended = setup.arguments(&Vec::from_iter(words.split(' '))).run();
    if ended.status.success() { Ok(ended.out) } else { Err(ended.all()) }
}

fn command(hub: &Process, words: &str) -> String {
    try_command(hub, words).unwrap_or_else(|output| panic!("{words}: {output}"))
}

/// A request of a device that restarts can lose its connection.
fn ask(node: &Process, method: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
    node.http().request(method, &format!("/api/v1/{path}"), body).unwrap_or_default()
}

fn name_of(device: &Process) -> String {
    until_within(RETURN_MAX, "the name", || {
        ask(device, "GET", "node", None).1["node_id"].as_str().map(str::to_owned)
    })
}

fn write(node: &Process, doc: &str) {
    until_within(RETURN_MAX, doc, || match ask(node, "PUT", &format!("documents/{doc}"), Some(&json!({}))) {
        (200 | 201, _) => Ok(()),
        (_, refused) => Err(refused),
    });
}

fn until_has(node: &Process, doc: &str) {
    until_within(RETURN_MAX, doc, || match ask(node, "GET", &format!("documents/{doc}"), None) {
        (200, _) => Ok(()),
        (_, answer) => Err(format!(
            "{answer} {}\n{}{}",
            ask(node, "GET", "peers", None).1,
            node.out.text(),
            node.err.text()
        )),
    });
}

/// Waits until a hub calls exactly this many devices outdated.
fn until_outdated(hub: &Process, count: usize) {
    until_within(RETURN_MAX, "renewed devices", || {
        let fleet = hub.get("/api/v1/fleet?limit=100").1;
        let is_outdated = |device: &&Value| {
            device["warnings"].as_array().is_some_and(|all| all.contains(&json!("outdated")))
        };
        let outdated = fleet["devices"].as_array().unwrap().iter().filter(is_outdated).count();
        if outdated == count { Ok(()) } else { Err(fleet) }
    });
}

/// Restarts the hubs one by one.
fn with_secret(lines: &str, setups: &mut [Setup], hubs: &mut Vec<Process>) {
    for setup in setups {
        hubs.remove(0).stop();
        *setup = setup.clone().set(SECRET, lines);
        hubs.push(setup.serve());
    }
}

fn fleet_follows_its_group(released: Option<&Path>) {
    let site = Site(tempfile::tempdir().unwrap());
    let staying = site.hub("hub-1");
    let mut setups = vec![site.hub("hub-0").peers(&[entry(&staying)]), staying];
    let mut hubs = Vec::from_iter(setups.iter().map(Setup::listen));
    hubs.iter().for_each(Process::until_ready);
    let peers = format!("{},{}", entry(&setups[0]), entry(&setups[1]));
    command(
        &hubs[1],
        &format!("group set vans --own orders --read wages --write scans --peer {peers} --yes"),
    );
    let line = command(&hubs[1], &format!("enroll vans --max {DEVICES_COUNT}"));
    write(&hubs[1], "wages/1");

    let images =
        Vec::from_iter((0..DEVICES_COUNT).map(|number| site.device(&format!("van-{number}"), &line)));
    let mut devices = Vec::from_iter(images.iter().map(Setup::listen));
    let names = Vec::from_iter(devices.iter().map(name_of));
    for (device, name) in devices.iter().zip(&names) {
        write(device, &format!("orders/{name}:first"));
        until_has(device, "wages/1");
    }
    until_outdated(&hubs[1], 0);

    let older = released.map(|program| {
        let rights = format!("--own orders --read wages --peer {}", entry(&setups[1]));
        let leaf = site.device("old", &command(&hubs[1], &format!("invite old {rights}")));
        let running = leaf.clone().program(program).serve();
        until_has(&running, "wages/1");
        assert!(!site.device("refused", &line).program(program).run().status.success());
        command(&hubs[1], "group add vans old");
        let hub = site.hub("hub-2").program(program).peers(&[entry(&setups[1])]).serve();
        until_has(&hub, "wages/1");
        (leaf, running, hub)
    });

    // These writes have reached no hub, and their right is about to end.
    hubs.iter().for_each(Process::freeze);
    for (device, name) in devices.drain(..OFF_COUNT).zip(&names) {
        write(&device, &format!("scans/{name}"));
        device.kill();
    }
    hubs.drain(..).for_each(Process::kill);
    hubs.extend(setups.iter().map(Setup::listen));
    hubs.iter().for_each(Process::until_ready);
    assert!(hubs.iter().all(|hub| hub.collection("scans").is_empty()));

    setups[0] = setups[0].clone().set(PORT, &reserve_port().to_string());
    let peers = format!("{},{}", entry(&setups[0]), entry(&setups[1]));
    let edit = format!("group set vans --read depots --write notes --peer {peers} --yes");
    if older.is_some() {
        hubs[1].until_answer("/api/v1/topology", |topology| topology.to_string().contains("0.4.0"));
        assert!(try_command(&hubs[1], &edit).unwrap_err().contains("hub-2"));
    }
    command(&hubs[1], &format!("{edit} --force"));
    write(&hubs[1], "depots/1");
    write(&hubs[1], "wages/2");
    let outdated = OFF_COUNT + usize::from(older.is_some());
    until_outdated(&hubs[1], outdated);
    devices.iter().for_each(|device| until_has(device, "depots/1"));

    let (old, new) = (secret_text(1), secret_text(2));
    with_secret(&format!("{new}\nprevious:{old}"), &mut setups, &mut hubs);
    if let Some((_, leaf, _)) = &older {
        // The older leaf keeps its invitation, and the group narrows its session.
        write(&hubs[1], "orders/old:job");
        until_has(leaf, "orders/old:job");
        assert_eq!(leaf.document("wages/2"), None);
        assert_eq!(ask(leaf, "PUT", "documents/notes/old", Some(&json!({}))).0, 403);
    }
    let waiting = |warning: &str| hubs[1].get("/api/v1/fleet").1["warnings"][warning].as_u64();
    until_within(RETURN_MAX, "renewals", || waiting("not_renewed") == Some(outdated as u64));
    let old_id = hubs[1].get("/api/v1/members").1["secrets"][1].take();
    let retired = command(&hubs[1], &format!("secret retire {} --yes", old_id.as_str().unwrap()));
    let older = older.map(|(leaf, running, hub)| {
        hub.stop();
        (leaf, running)
    });
    with_secret(&format!("{new}\n{retired}"), &mut setups, &mut hubs);
    let upgraded = older.map(|(leaf, running)| {
        write(&running, "orders/old:unsent");
        running.stop();
        leaf.listen()
    });

    devices.splice(0..0, images[..OFF_COUNT].iter().map(Setup::listen));
    until_outdated(&hubs[1], 0);
    // Only the new address is left.
    hubs.remove(1).stop();
    write(&hubs[0], "depots/2");
    for (device, name) in devices.iter().zip(&names) {
        assert_eq!(name_of(device), *name);
        write(device, &format!("notes/{name}"));
        until_has(device, "depots/2");
        assert_eq!(ask(device, "PUT", "documents/scans/new", Some(&json!({}))).0, 403);
    }
    for name in &names {
        until_has(&hubs[0], &format!("orders/{name}:first"));
        until_has(&hubs[0], &format!("notes/{name}"));
    }
    names[..OFF_COUNT].iter().for_each(|name| until_has(&hubs[0], &format!("scans/{name}")));
    if let Some(leaf) = upgraded {
        until_has(&leaf, "depots/2");
        until_has(&hubs[0], "orders/old:unsent");
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn twenty_devices_of_one_image_follow_a_new_collection_hub_and_secret() {
    fleet_follows_its_group(released_program(FOURTH).as_deref());
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_hub_serves_a_renewed_leaf_and_a_released_leaf_takes_its_printed_invitation() {
    let Some(released) = released_program(FOURTH) else { return };
    let site = Site(tempfile::tempdir().unwrap());
    let (new, old) = (site.hub("hub-0"), site.hub("hub-1").program(&released));
    let hub = new.serve();
    command(&hub, &format!("group set vans --own orders --peer {} --yes", entry(&new)));
    let image = site.device("van", &command(&hub, "enroll vans --max 1"));
    let van = image.listen();
    let name = name_of(&van);
    write(&hub, &format!("orders/{name}:1"));
    until_has(&van, &format!("orders/{name}:1"));

    write(&hub, "wages/1");
    let older = old.clone().peers(&[entry(&new)]).serve();
    until_has(&older, "wages/1");
    // Two edits, because new rights restart the van. It could then choose the older hub, which cannot confirm what it runs with.
    for edit in ["--read depots --yes".to_owned(), format!("--peer {},{}", entry(&new), entry(&old))] {
        command(&hub, &format!("group set vans {edit} --force"));
        until_outdated(&hub, 0);
    }
    assert!(peat_mesh_testing::warnings(&format!("{}{}", older.out.text(), older.err.text())).is_empty());
    hub.stop();
    write(&older, "depots/1");
    until_has(&van, "depots/1");

    van.stop();
    let printed = image.clone().arguments(&["invitation"]).run();
    assert!(printed.status.success(), "{}", printed.all());
    let van = image.program(&released).set(SECRET, &printed.out).listen();
    write(&van, &format!("orders/{name}:2"));
    until_has(&older, &format!("orders/{name}:2"));
}

#[test]
#[ignore = "extended: needs released programs"]
fn fifth_release_follows_separate_edits_and_reads_all_files() {
    let Some(released) = released_program(FIFTH) else { return };
    let site = Site(tempfile::tempdir().unwrap());
    let (setup, backup) = (site.hub("new"), site.0.path().join("backup.tar").display().to_string());
    let old_setup = site.hub("old").program(&released).peers(&[entry(&setup)]);
    let (hub, old) = (setup.serve(), old_setup.serve());
    command(&hub, &format!("group set vans --read depots,wages --peer {}", entry(&setup)));
    let leaf = site.device("van", &command(&hub, "invite van --group vans")).program(&released).listen();
    let until_group = |hub: &Process, field: &str, value: Value| {
        hub.until_answer("/api/v1/groups/vans", |it| it[field] == value)
    };
    [&hub, &old].into_iter().for_each(|hub| _ = until_group(hub, "outdated", json!(0)));

    command(&hub, &format!("group set vans --peer new@127.0.0.1:{}", reserve_port()));
    hub.until_answer("/api/v1/fleet/devices/van", |page| page["warnings"] == json!(["hubs_unreached"]));
    command(&hub, &format!("group set vans --peer {}", entry(&setup)));
    until_group(&hub, "outdated", json!(0));

    assert_eq!(ask(&old, "PUT", "network", Some(&json!({"online": false}))).0, 200);
    command(&old, "group set vans --read depots,prices --yes");
    let peers = [entry(&setup), entry(&old_setup)];
    command(&hub, &format!("group set vans --peer {}", peers.join(",")));
    ask(&old, "PUT", "network", Some(&json!({"online": true})));
    assert_eq!(until_group(&hub, "read", json!(["depots", "prices"]))["peers"], json!(peers));
    assert_eq!(until_group(&old, "peers", json!(peers))["read"], json!(["depots", "prices"]));
    write(&old, "prices/1");
    until_has(&leaf, "prices/1");

    command(&hub, &format!("backup {backup}"));
    let empty = site.hub("empty").program(&released).serve();
    command(&empty, &format!("restore {backup} --with-history"));
    until_group(&empty, "peers", json!(peers));
    [hub, old, leaf].into_iter().for_each(|node| _ = node.stop());
    let back = setup.program(&released).listen();
    until_group(&back, "peers", json!(peers));
    assert!(!format!("{}{}", back.out.text(), back.err.text()).contains("damaged"));
}

#[test]
#[ignore = "extended: needs released programs"]
fn leaf_sleeps_at_a_hub_of_the_fifth_release_whose_leaves_stay_connected() {
    let Some(released) = released_program(FIFTH) else { return };
    let site = Site(tempfile::tempdir().unwrap());
    let setup = site.hub("new");
    let old_setup = site.hub("old").program(&released).peers(&[entry(&setup)]);
    let (hub, old) = (setup.serve(), old_setup.serve());
    command(&hub, &format!("group set vans --own orders --sync-interval 10s --peer {}", entry(&setup)));
    let old_van = site.device("van", &command(&hub, "invite van --group vans")).program(&released);
    let van = old_van.listen();
    write(&hub, "orders/van:1");
    until_has(&van, "orders/van:1");
    command(&hub, "group set vans --read depots --sync-interval 20s --yes");
    write(&hub, "depots/1");
    until_has(&van, "depots/1");
    old.until_answer("/api/v1/groups/vans", |it| it["read"] == json!(["depots"]) && it["outdated"] == 0);

    let line = command(&old, &format!("invite bike --own orders --peer {}", entry(&old_setup)));
    let bike = site.device("bike", &line).set("PEAT_SYNC_INTERVAL", "10s").listen();
    let until_asleep = || bike.until_answer("/api/v1/sync", |sync| sync["schedule"]["asleep"] == true);
    until_asleep();
    write(&bike, "orders/bike:up");
    write(&old, "orders/bike:down");
    until_has(&old, "orders/bike:up");
    until_has(&bike, "orders/bike:down");
    until_asleep();
    old.until_answer("/api/v1/fleet/devices/bike", |page| page["state"] == "off");
    assert_eq!(hub.get("/api/v1/fleet/devices/van").1["connected"], true);

    // Both can read what they have stored meanwhile, and the old program also the files of the new hub.
    [van, hub].into_iter().for_each(|node| _ = node.stop());
    let (back, van) = (setup.program(&released).listen(), old_van.listen());
    write(&back, "depots/2");
    until_has(&van, "depots/2");
    assert!(
        ![back, van].iter().any(|node| format!("{}{}", node.out.text(), node.err.text()).contains("damaged"))
    );
}

#[test]
#[ignore = "extended: needs released programs"]
fn sixth_release_works_in_a_group_with_a_budget_and_reads_all_files() {
    let Some(released) = released_program(SIXTH) else { return };
    let site = Site(tempfile::tempdir().unwrap());
    let (setup, backup) = (site.hub("new"), site.0.path().join("backup.tar").display().to_string());
    let old_setup = site.hub("old").program(&released).peers(&[entry(&setup)]);
    let (hub, old) = (setup.serve(), old_setup.serve());
    let settings = "--own orders --sync-interval 10s --data-budget 1kB --silence-limit 1h";
    command(&hub, &format!("group set vans {settings} --peer {}", entry(&setup)));
    let [old_van, van] = ["old-van", "van"]
        .map(|name| site.device(name, &command(&hub, &format!("invite {name} --group vans"))));
    let (old_van, running) = (old_van.program(&released).listen(), van.listen());
    let is_over_budget = |page: &Value| page["attention"].to_string().contains("over_budget");
    hub.until_answer("/api/v1/fleet/devices/van", is_over_budget);
    let page = hub.until_answer("/api/v1/fleet/devices/old-van", |page| page["state"] == "asleep");
    assert_eq!(
        json!([page["usage_month"], is_over_budget(&page), page["sync_interval"]]),
        json!([null, false, "10s"])
    );
    old.until_answer("/api/v1/fleet/devices/van", |page| page["store"].is_object());

    // The older hub edits the group, and becomes the hub of both leaves.
    command(&old, &format!("group set vans --read depots --peer {} --yes", entry(&old_setup)));
    write(&old, "depots/1");
    [&old_van, &running].into_iter().for_each(|leaf| until_has(leaf, "depots/1"));
    let group = hub.until_answer("/api/v1/groups/vans", |it| it["read"] == json!(["depots"]));
    assert_eq!(
        [&group["data_budget"], &group["sync_interval"], &group["silence_limit"]],
        ["1kB", "10s", "1h"]
    );
    old.stop();
    let old = old_setup.serve();
    write(&hub, "depots/2");
    until_has(&old, "depots/2");

    command(&hub, &format!("backup {backup}"));
    let empty = site.hub("empty").program(&released).serve();
    command(&empty, &format!("restore {backup} --with-history"));
    assert_eq!(empty.get("/api/v1/groups/vans").1["sync_interval"], "10s");

    [running, hub].into_iter().for_each(|node| _ = node.stop());
    let (back, running) = (setup.clone().program(&released).listen(), van.program(&released).listen());
    back.until_answer("/api/v1/fleet/devices/van", |page| page["store"].is_object());
    until_has(&running, "depots/2");
    command(&running, "compact");
    assert!(!format!("{}{}", back.out.text(), back.err.text()).contains("damaged"));
    back.stop();
    setup
        .listen()
        .until_answer("/api/v1/groups/vans", |it| it["data_budget"] == "1kB" && it["silence_limit"] == "1h");
}
