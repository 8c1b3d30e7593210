//! A leaf with a sync interval whose hub cannot be reached.

use std::time::Duration;

use serde_json::json;

use super::Lab;
use super::second_line::invitation;
use crate::node::{Machine, QUIC_PORT, until};

/// Time for the quick retries and the first two searches.
const SETTLING: Duration = Duration::from_secs(70);
/// Shorter than the pause after the third search.
const QUIET: Duration = Duration::from_secs(25);
/// Smallest size of the first packet of a dial, in bytes.
const DIAL_BYTES_MIN: u64 = 1_200;
const DAY_BYTES_MAX: u64 = 1_000_000;

/// Returns how many IP bytes a machine has sent to other machines.
fn sent_bytes(machine: &Machine) -> u64 {
    let table = machine.space.within(|| std::fs::read_to_string("/proc/thread-self/net/dev")).unwrap();
    let rows = table.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| name.trim() != "lo");
    let counters =
        rows.map(|(_, row)| Vec::from_iter(row.split_whitespace().map(|it| it.parse::<u64>().unwrap())));
    // The counter of bytes includes the Ethernet header.
    counters.map(|counters| counters[8] - 14 * counters[9]).sum()
}

pub fn sleeping_leaf_without_a_hub_is_quiet_but_connects_when_needed(lab: &Lab) {
    let world = lab.lan();
    let [depot, truck, van] = ["hub", "truck", "van"].map(Machine::new);
    let entry = [format!("hub@203.0.113.1:{QUIC_PORT}")];
    for (number, machine) in (1..).zip([&depot, &truck, &van]) {
        // Without IPv6, the kernel sends hardly anything on its own.
        machine.space.set("ipv6/conf/default/disable_ipv6", "1");
        machine.plug(&world, &[&format!("203.0.113.{number}/24")]);
    }
    depot.space.exec("iptables -w -A INPUT -s 203.0.113.0/24 -j DROP");
    let hub = depot.serve(&depot.knowing(&entry));
    let [alarming, stopping] = [&truck, &van].map(|machine| {
        let setup = machine.knowing(&entry).set("PEAT_FORMATION_SECRET", &invitation(machine));
        machine.serve(&setup.set("PEAT_SYNC_INTERVAL", "15m").set("PEAT_SITE", "road"))
    });
    let path = "/api/v1/documents/notes/van:last";
    assert_eq!(stopping.http().unwrap().request("PUT", path, Some(&json!({}))).unwrap().0, 201);
    lab.timeline.pass(SETTLING);
    let settled_bytes = sent_bytes(&truck);
    until("the next search", || {
        (sent_bytes(&truck) >= settled_bytes + DIAL_BYTES_MIN).then_some(()).ok_or_else(|| alarming.log())
    });
    let before = sent_bytes(&truck);
    lab.timeline.pass(QUIET);
    let day_bytes = (sent_bytes(&truck) - before) * 86_400 / QUIET.as_secs();
    assert!(day_bytes <= DAY_BYTES_MAX, "{day_bytes}");

    // From now on, only knocks are dropped. The leaves would not find the hub before their next search.
    depot.space.exec("iptables -w -R INPUT 1 -s 203.0.113.0/24 -p udp -m length --length 0:50 -j DROP");
    let needed = lab.timeline.mark("the link is back");
    let path = "/api/v1/documents/notes/truck:alarm?acks=2&timeout_ms=25000";
    let (status, answer) = alarming.http().unwrap().request("PUT", path, Some(&json!({}))).unwrap();
    assert_eq!(status, 201, "{answer}");
    lab.timeline.measured("a write with acks has arrived", needed);
    stopping.process.signal("TERM");
    stopping.process.line_with("Mesh stopped");
    assert!(hub.documents("notes").contains_key("van:last"), "{}", stopping.log());
}
