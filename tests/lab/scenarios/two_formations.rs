//! Two formations on one switch. They have a node name in common, and one node has a static peer of the other
//! formation.

use peat_mesh_testing::{secret_text, warnings};

use super::Lab;
use crate::agreement::{until_all_connected, until_converged, until_in_sync};
use crate::node::{LabNode, Machine, QUIC_PORT};
use crate::writers::{COLLECTION, Ledger};

pub fn two_formations_on_one_network_stay_separate(lab: &Lab) {
    let lan = lab.lan();
    let machines = ["red", "same", "blue", "same"].map(Machine::new);
    for (number, machine) in (1..).zip(&machines) {
        machine.plug(&lan, &[&format!("10.9.0.{number}/24")]);
    }
    let setups = [0, 1, 2, 3].map(|index| {
        let secret = secret_text(if index < 2 { 1 } else { 2 });
        machines[index].mdns().set("PEAT_FORMATION_SECRET", &secret)
    });
    let blue = format!("blue@10.9.0.3:{QUIC_PORT}");
    let setups = {
        let [red, rest @ ..] = setups;
        let [a, b, c] = rest;
        // Red can reach only one of its two peers, and would wait for the documents of the other one.
        [red.peers(&[blue]).set("PEAT_START_ALONE", "true"), a, b, c]
    };
    let nodes: Vec<LabNode> =
        machines.iter().zip(&setups).map(|(machine, setup)| machine.serve(setup)).collect();
    let [red, red_same, blue, blue_same] = [0, 1, 2, 3].map(|index| &nodes[index]);
    until_all_connected(&[red, red_same]);
    until_all_connected(&[blue, blue_same]);
    lab.timeline.mark("each formation is connected");
    let (mut reds, mut blues) = (Ledger::default(), Ledger::default());
    [red, red_same].iter().for_each(|node| reds.write(node));
    [blue, blue_same].iter().for_each(|node| blues.write(node));
    until_converged(&[red, red_same], &reds);
    until_converged(&[blue, blue_same], &blues);
    // The key at blue's address could be that of an invitation, so red tries it.
    let refusal = "Refused a connection from 10.9.0.1:";
    blue.process.line_with(refusal);
    red.process.line_with("Cannot reach peer");
    until_in_sync(&[red, red_same, blue, blue_same]);
    lab.timeline.mark("red could not reach its static peer in the other formation");
    for (node, others) in [(red, "blue-"), (red_same, "blue-"), (blue, "red-"), (blue_same, "red-")] {
        let documents = node.documents(COLLECTION);
        assert!(!documents.keys().any(|id| id.starts_with(others)), "{}: {documents:?}", node.name);
        let peers = node.get("/api/v1/peers");
        let own = peers["peers"].as_array().unwrap().iter().filter(|peer| peer["connected"] == true).count();
        assert_eq!(own, 1, "{}: {peers:#}", node.name);
        let log = node.process.out.text();
        let mut warnings = warnings(&log);
        warnings.retain(|line| node.name != blue.name || !line.contains(refusal));
        assert_eq!(warnings, [""; 0], "{}", node.log());
    }
}
