//! A link with 300 ms delay and 10 % loss in each direction. The nodes must stay connected.

use std::time::Duration;

use super::Lab;
use super::two_sites::TwoSites;
use crate::agreement::{until_all_reachable, until_converged, until_in_sync};
use crate::net::Manners;
use crate::node::LabNode;
use crate::writers::Ledger;

const MANNERS: Manners =
    Manners { bytes_per_second: 1_000_000, delay: Duration::from_millis(300), lost_percent: 10 };
/// Seconds of the last part, in which each node gets a write per second.
const WATCHED_S: u32 = 20;

pub fn a_slow_link_that_loses_packets_stays_connected(lab: &Lab) {
    let sites = TwoSites::new(lab, 1, MANNERS);
    let started = lab.timeline.mark("two nodes start");
    let nodes: [LabNode; 2] = sites.serve_all();
    let nodes = nodes.each_ref();
    lab.timeline.measured("connected", started);
    let mut ledger = Ledger::default();
    let written = lab.timeline.mark("30 writes on each side");
    (0..30).for_each(|_| nodes.iter().for_each(|node| ledger.write(node)));
    until_converged(&nodes, &ledger);
    lab.timeline.measured("converged", written);
    // A handshake can time out on this link at one end only. The nodes then dial again.
    let connected_at = nodes.map(|node| node.process.out.text().len());
    for _ in 0..WATCHED_S {
        nodes.iter().for_each(|node| ledger.write(node));
        lab.timeline.pass(Duration::from_secs(1));
    }
    let written = lab.timeline.mark("the last writes");
    nodes.iter().for_each(|node| ledger.write(node));
    until_converged(&nodes, &ledger);
    lab.timeline.measured("converged after the last write", written);
    until_in_sync(&nodes);
    until_all_reachable(&nodes);
    for (node, connected_at) in nodes.into_iter().zip(connected_at) {
        let lines = node.process.out.text();
        for loss in ["Peer disconnected", "Partition:"] {
            assert!(!lines[connected_at..].contains(loss), "the slow link was disconnected\n{lines}");
        }
    }
}
