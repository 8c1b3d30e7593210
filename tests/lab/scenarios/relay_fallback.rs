//! A leaf that has the address of its hub, and a relay as a fallback.

use std::time::Duration;

use peat_mesh_testing::{Setup, secret_text};
use serde_json::json;

use super::Lab;
use super::behind_nats::{RELAY, relay};
use crate::node::{LabNode, Machine, QUIC_PORT, until};

/// Longer than all intervals of iroh's traffic with a relay.
const QUIET: Duration = Duration::from_secs(30);
/// Time for the tests of the relay that follow a start or an outage.
const SETTLING: Duration = Duration::from_secs(8);

/// Returns how many TCP segments and UDP datagrams a machine has received.
fn received(machine: &Machine) -> [u64; 2] {
    let table = machine.space.within(|| std::fs::read_to_string("/proc/thread-self/net/snmp")).unwrap();
    [("Tcp:", "InSegs"), ("Udp:", "InDatagrams")].map(|(protocol, counter)| {
        let mut rows = table.lines().filter(|line| line.starts_with(protocol)).map(str::split_whitespace);
        let mut counters = rows.next().unwrap().zip(rows.next().unwrap());
        counters.find(|(name, _)| *name == counter).unwrap().1.parse().unwrap()
    })
}

fn check_write_arrives(leaf: &LabNode, hub: &LabNode, id: &str) {
    let path = format!("/api/v1/documents/notes/{id}");
    assert_eq!(leaf.http().unwrap().request("PUT", &path, Some(&json!({}))).unwrap().0, 201);
    until(id, || if hub.documents("notes").contains_key(id) { Ok(()) } else { Err(leaf.log()) });
}

/// Waits until the fleet view has the only leaf in sync, with this address.
fn until_shown(hub: &LabNode, address: Option<&str>) {
    until("the leaf in the fleet view", || match hub.get("/api/v1/fleet")["devices"][0].take() {
        device if device["state"] == "in_sync" && device["address"].as_str() == address => Ok(()),
        device => Err(device.to_string()),
    });
}

pub fn leaf_uses_the_relay_only_without_a_direct_path(lab: &Lab) {
    let world = lab.lan();
    let (_relay, relay_machine) = relay(&world);
    let depot = Machine::new("hub");
    let truck = Machine::new("truck");
    depot.plug(&world, &["203.0.113.1/24"]);
    truck.plug(&world, &["203.0.113.2/24"]);
    let entry = [format!("hub@203.0.113.1:{QUIC_PORT}")];
    let invite = Setup::empty().set("PEAT_FORMATION_SECRET", &secret_text(1));
    let invite = invite.wrapper(&["ip", "netns", "exec", &depot.space.name]);
    let invitation = invite.arguments(&["invite", "truck", "--own", "notes"]).run().out;
    let setup = truck.knowing(&entry).set("PEAT_FORMATION_SECRET", &invitation);

    // At first, the hub is off, and then it has no relay. So all packets at the relay are from the leaf.
    let leaf = truck.serve(&setup.set("PEAT_IROH_RELAY_URLS", RELAY));
    leaf.until_peer("hub", "without an answer", |peer| peer["last_error"].is_string());
    let hub = depot.serve(&depot.knowing(&entry));
    check_write_arrives(&leaf, &hub, "truck:direct");
    until_shown(&hub, Some("203.0.113.2"));
    lab.timeline.pass(SETTLING);
    let before = received(&relay_machine);
    lab.timeline.pass(QUIET);
    assert_eq!(received(&relay_machine), before, "{}", leaf.log());

    hub.kill();
    depot.space.exec("iptables -w -A INPUT -s 203.0.113.2 -j DROP");
    truck.space.exec("iptables -w -A INPUT -p udp -j DROP");
    let blocked = lab.timeline.mark("UDP is blocked");
    let hub = depot.serve(&depot.knowing(&entry).set("PEAT_IROH_RELAY_URLS", RELAY));
    check_write_arrives(&leaf, &hub, "truck:relayed");
    lab.timeline.measured("a write has crossed the relay", blocked);
    leaf.process.line_with("Relay: connected to");
    until_shown(&hub, None);

    depot.space.exec("iptables -w -F INPUT");
    truck.space.exec("iptables -w -F INPUT");
    let opened = lab.timeline.mark("UDP passes again");
    leaf.until_peer("hub", "on a direct path", |peer| peer["path_kind"] == "direct");
    lab.timeline.measured("the leaf has left the relay", opened);
}
