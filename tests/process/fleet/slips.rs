//! The slips of an admin: wrong addresses, swapped secrets, and edits at a hub that has lost its data.

use std::fs;

use peat_mesh_testing::{Process, Setup, reserve_port, secret_text, until};
use serde_json::{Value, json};

use super::managing::{SECRET, group, refused, run, until_group, until_has, until_pending, with_line};
use super::{Fleet, command, put};

/// Creates the group `trucks`, and invites one truck.
fn first_truck(fleet: &Fleet, hub: &Process, peer: &str) -> Setup {
    command(hub, &format!("group set trucks --own orders --read depots,wages --peer {peer}"));
    with_line(fleet, "truck", "truck", &command(hub, "invite truck --group trucks"))
}

fn until_warnings(hub: &Process, name: &str, warnings: &Value) {
    hub.until_answer(&format!("/api/v1/fleet/devices/{name}"), |page| {
        page["state"] == "in_sync" && page["warnings"] == *warnings
    });
}

/// Runs a truck until it has all that the hub can give it.
fn visit(truck: &Setup, hub: &Process) {
    let running = truck.listen();
    until_warnings(hub, "truck", &Value::Null);
    running.stop();
}

fn rebuilt(fleet: &Fleet, hub: Process, setup: &Setup) -> Process {
    hub.stop();
    fs::remove_dir_all(fleet.0.path().join("hub")).unwrap();
    setup.serve()
}

fn secrets(numbers: &[u8]) -> String {
    Vec::from_iter(numbers.iter().map(|number| secret_text(*number))).join("\nprevious:")
}

fn restarted(hub: Process, setup: &Setup, lines: &str) -> Process {
    hub.stop();
    setup.clone().set(SECRET, lines).serve()
}

/// Returns the command that retires the present secret of a hub.
fn retire_command(hub: &Process) -> String {
    format!("secret retire {}", hub.get("/api/v1/members").1["secrets"][0].as_str().unwrap())
}

#[test]
fn truck_has_a_warning_until_a_hub_accepts_it_at_an_address_of_its_group() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let other = fleet.hub("other").set("PEAT_TAKE", "depots").peers(&[hub.entry()]).serve();
    let truck = first_truck(&fleet, &hub, &hub.entry()).listen();
    until_group(&hub, 1, 0);
    // The truck has a path to this hub, which must not count for another port.
    let wrong_port = format!("hub@127.0.0.1:{}", reserve_port());
    for peer in [wrong_port, hub.entry().replace("hub@", "typo@"), other.entry()] {
        command(&hub, &format!("group set trucks --peer {peer} --force"));
        until_warnings(&hub, "truck", &json!(["hubs_unreached"]));
        assert_eq!(until_group(&hub, 1, 1)["unreached"], json!({ &peer: 1 }));
        assert!(run(&hub, "group list").err.contains(&format!("{peer} has not worked for 1 device")));
    }
    command(&other, "take --all");
    until_group(&hub, 1, 0);
    hub.stop();
    put(&other, "depots/north", &json!({}));
    until_has(&truck, "depots/north");
}

#[test]
fn edit_names_the_line_whose_last_address_it_drops() {
    let fleet = Fleet::new();
    let hub = fleet.hub("hub").serve();
    let edit = |peers: &str| run(&hub, &format!("group set trucks --peer {peers}")).err;
    edit("a@127.0.0.1:1,b@127.0.0.1:2");
    command(&hub, "enroll trucks --max 5");
    let key = group(&hub, "trucks")["enrollments"][0]["key"].as_str().unwrap()[..10].to_owned();
    assert!(!edit("b@127.0.0.1:2,c@127.0.0.1:3").contains(&key));
    assert!(edit("c@127.0.0.1:3 --dry-run").contains(&key));
    refused(&hub, "group rm trucks", "still has devices or enrollment lines");
    command(&hub, &format!("revoke enrollment-{key}"));
    assert!(!edit("c@127.0.0.1:3").contains(&key));
}

#[test]
fn edit_of_addresses_at_a_rebuilt_hub_changes_no_right() {
    let fleet = Fleet::new();
    let (setup, backup) = (fleet.hub("hub"), fleet.0.path().join("backup.tar").display().to_string());
    let hub = setup.serve();
    let truck = first_truck(&fleet, &hub, &hub.entry());
    put(&hub, "depots/north", &json!({}));
    command(&hub, "group set unused --read wages");
    command(&hub, "group rm unused");
    command(&hub, &format!("backup {backup}"));
    let late = with_line(&fleet, "late", "late", &command(&hub, "invite late --group trucks"));
    let narrowed = run(&hub, "group set trucks --read depots --keep-data");
    assert!(narrowed.err.contains("keep their copies of wages"), "{}", narrowed.err);
    visit(&truck, &hub);

    let hub = rebuilt(&fleet, hub, &setup);
    let peers = [hub.entry(), hub.entry().replace("127.0.0.1", "localhost")];
    let lists = || ["read", "peers"].map(|list| group(&hub, "trucks")[list].take());
    command(&hub, &format!("group set trucks --peer {}", peers.join(",")));
    command(&hub, &format!("restore {backup}"));
    assert_eq!(lists(), [json!(["depots", "wages"]), json!(peers)]);
    assert_eq!(hub.get("/api/v1/groups/unused").0, 404);
    visit(&truck, &hub);
    assert_eq!(lists(), [json!(["depots"]), json!(peers)]);

    let _late = late.listen();
    until_warnings(&hub, "late", &json!(["group_lost"]));
    command(&hub, "group add trucks late");
    until_warnings(&hub, "late", &Value::Null);
}

#[test]
fn apply_warns_of_a_list_without_items_that_keeps_a_right() {
    let fleet = Fleet::new();
    let (hub, file) = (fleet.hub("hub").serve(), fleet.0.path().join("groups.yaml"));
    command(&hub, "group set trucks --own orders --read prices");
    fs::write(&file, "groups:\n  trucks:\n    write:\n    read:\n      # - prices\n").unwrap();
    let said = run(&hub, &format!("apply {}", file.display())).err;
    assert!(said.contains("`read:` has no items, so prices stays"), "{said}");
    assert_eq!(said.matches("warning").count(), 1, "{said}");
}

#[test]
fn truck_that_has_banned_the_new_secret_is_cut_off_until_the_hubs_have_a_third() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let mut hub = setup.serve();
    let (truck, retire) = (first_truck(&fleet, &hub, &hub.entry()), retire_command(&hub));
    let mut second_id = None;
    for numbers in [&[1, 2][..], &[1]] {
        hub = restarted(hub, &setup, &secrets(numbers));
        second_id.get_or_insert_with(|| hub.get("/api/v1/members").1["secrets"][1].take());
        let running = truck.listen();
        running.line_with("A hub has renewed this device");
        running.stop();
    }
    // The hub has retired that secret too.
    let reinstated = setup.clone().set("PEAT_REINSTATE_SECRET", second_id.unwrap().as_str().unwrap());
    let hub = restarted(hub, &reinstated, &secrets(&[2, 1]));
    refused(&hub, &retire, "may have banned the new one");
    let hub = restarted(hub, &setup, &secrets(&[3, 1]));
    let lines = format!("{}\n{}", secret_text(3), command(&hub, &retire));
    visit(&truck, &restarted(hub, &setup, &lines));
}

fn start_relay(numbers: &[u8]) -> (Process, String) {
    let setup = Setup::empty().set(SECRET, &secrets(numbers)).set("PEAT_RELAY_BIND", "127.0.0.1");
    let relay = setup.set("PEAT_RELAY_PORT", "0").arguments(&["relay"]).start();
    let line = relay.line_with("Relay listening on https://127.0.0.1:");
    let port =
        String::from_iter(line.split_once("127.0.0.1:").unwrap().1.chars().take_while(char::is_ascii_digit));
    (relay, format!("https://127.0.0.1:{port}"))
}

#[test]
fn truck_with_only_a_relay_is_cut_off_until_it_is_renewed() {
    let (fleet, (_relay, url)) = (Fleet::new(), start_relay(&[2, 1]));
    let setup = fleet.hub("hub").set("PEAT_IROH_RELAY_URLS", &url);
    let hub = setup.serve();
    let truck = first_truck(&fleet, &hub, "hub@relay").set("PEAT_IROH_RELAY_URLS", &url);
    visit(&truck, &hub);
    let retire = retire_command(&hub);
    let hub = restarted(hub, &setup, &secrets(&[2, 1]));
    refused(&hub, &retire, "is a relay");
    visit(&truck, &hub);
    command(&hub, &retire);
}

#[test]
fn direct_path_does_not_prove_a_relay() {
    let (fleet, (_relay, url)) = (Fleet::new(), start_relay(&[1]));
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    let _truck = first_truck(&fleet, &hub, &hub.entry()).set("PEAT_IROH_RELAY_URLS", &url).listen();
    until_group(&hub, 1, 0);
    command(&hub, "group set trucks --peer hub@relay");
    until_warnings(&hub, "truck", &json!(["hubs_unreached"]));
    hub.stop();
    until_group(&setup.set("PEAT_IROH_RELAY_URLS", &url).serve(), 1, 0);
}

#[test]
fn rebuilt_hub_admits_a_truck_of_a_retired_secret_only_by_its_key() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    let (truck, retire) = (first_truck(&fleet, &hub, &hub.entry()), retire_command(&hub));
    visit(&truck, &hub);
    let stolen = with_line(&fleet, "stolen", "stolen", &command(&hub, "invite stolen --group trucks"));
    let revoked = command(&hub, "revoke stolen").lines().last().unwrap().to_owned();
    let hub = restarted(hub, &setup, &secrets(&[2, 1]));
    let lines = format!("{}\n{revoked}\n{}", secret_text(2), command(&hub, &retire));
    let hub = rebuilt(&fleet, hub, &setup.set(SECRET, &lines));

    let stolen = stolen.listen();
    until("the refusal", || stolen.get("/api/v1/peers").1.to_string().contains("is revoked"));
    let truck = truck.listen();
    put(&truck, "orders/truck:1", &json!({}));
    let pending = until_pending(&hub, 1)[0].take();
    assert_eq!([&pending["name"], &pending["group"], &pending["reason"]], ["truck", "trucks", "retired"]);
    let key = pending["key"].as_str().unwrap();
    assert!(command(&hub, "approve").contains(key));
    assert_eq!(hub.get("/api/v1/groups").1["groups"], json!([]));
    command(&hub, "group set trucks --own orders");
    refused(&hub, "approve trucks * --yes", "a retired secret");
    refused(&hub, "group add trucks *", "no leaf that matches");
    command(&hub, &format!("approve trucks --key {key} --yes"));
    hub.until_document("orders/truck:1", &json!({}));
    until_group(&hub, 1, 0);
    assert_eq!(group(&hub, "trucks")["read"], json!([]));
}
