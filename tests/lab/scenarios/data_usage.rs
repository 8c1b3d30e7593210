//! The data usage that a leaf reports, compared with the counters of its interface.

use std::time::Duration;

use peat_mesh_testing::{Setup, secret_text};
use serde_json::json;

use super::Lab;
use super::behind_nats::{RELAY, relay};
use crate::node::{LabNode, Machine, QUIC_PORT, until};

/// Long enough for two syncs, and so for two new endpoints.
const SLEEPING: Duration = Duration::from_secs(25);
/// Carriers bill IP packets, so this header doesn't count.
const ETHERNET_HEADER_BYTES: u64 = 14;

/// Returns the bytes of all IP packets that have passed the only interface of a machine.
fn interface_bytes(machine: &Machine) -> u64 {
    let table = machine.space.within(|| std::fs::read_to_string("/proc/thread-self/net/dev")).unwrap();
    let row = table.lines().find(|line| line.trim_start().starts_with("eth")).unwrap();
    let numbers = Vec::from_iter(row.split_whitespace().skip(1).map(|it| it.parse::<u64>().unwrap()));
    numbers[0] + numbers[8] - ETHERNET_HEADER_BYTES * (numbers[1] + numbers[9])
}

fn check_count(leaf: &LabNode, machine: &Machine, what: &str) {
    until("the leaf asleep", || match leaf.get("/api/v1/sync") {
        sync if sync["schedule"]["asleep"] == true => Ok(()),
        sync => Err(sync.to_string()),
    });
    let counted = leaf.get("/api/v1/sync")["usage_month"]["bytes"].as_u64().unwrap();
    let real = interface_bytes(machine);
    assert!(counted.abs_diff(real) * 10 <= real, "{what}: the leaf has counted {counted} of {real} bytes");
}

pub fn count_of_a_leaf_matches_its_interface(lab: &Lab) {
    let world = lab.lan();
    let _relay = relay(&world);
    let [depot, direct, relayed] = ["hub", "direct", "relayed"].map(Machine::new);
    // Neighbor discovery is not the node's traffic.
    for machine in [&depot, &direct, &relayed] {
        machine.space.set("ipv6/conf/default/disable_ipv6", "1");
    }
    for (number, machine) in (1..).zip([&depot, &direct, &relayed]) {
        machine.plug(&world, &[&format!("203.0.113.{number}/24")]);
    }
    depot.space.exec("iptables -w -A INPUT -s 203.0.113.3 -j DROP");
    depot.space.exec("iptables -w -A OUTPUT -d 203.0.113.3 -j DROP");
    let entry = format!("hub@203.0.113.1:{QUIC_PORT}");
    let _hub = depot.serve(&depot.knowing(std::slice::from_ref(&entry)).set("PEAT_IROH_RELAY_URLS", RELAY));
    let invite = Setup::empty().set("PEAT_FORMATION_SECRET", &secret_text(1));
    let invite = invite.wrapper(&["ip", "netns", "exec", &depot.space.name]);
    let cases = [("direct", &direct, entry, ""), ("relayed", &relayed, "hub@relay".to_owned(), RELAY)];
    let leaves = cases.map(|(name, machine, entry, relays)| {
        let invitation =
            invite.clone().arguments(&["invite", name, "--own", "notes", "--peer", &entry]).run().out;
        let setup = machine.knowing(&[entry]).set("PEAT_FORMATION_SECRET", &invitation);
        (
            name,
            machine,
            machine.serve(&setup.set("PEAT_SYNC_INTERVAL", "10s").set("PEAT_IROH_RELAY_URLS", relays)),
        )
    });
    lab.timeline.pass(SLEEPING);
    for (name, machine, leaf) in &leaves {
        check_count(leaf, machine, &format!("{name}, idle"));
        for number in 0..50 {
            let path = format!("/api/v1/documents/notes/{name}:{number}?acks=2&timeout_ms=25000");
            assert_eq!(leaf.http().unwrap().request("PUT", &path, Some(&json!({}))).unwrap().0, 201);
        }
        check_count(leaf, machine, &format!("{name}, after writes"));
    }
}
