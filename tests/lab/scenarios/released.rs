//! Nodes of version 0.7 and of today, on both sides of a slow link.

use std::time::Duration;

use peat_mesh_testing::{content, program, released_program};
use serde_json::json;

use super::Lab;
use super::thin_link::{THIN, noise, put, send, until_count, upload};
use super::two_sites::TwoSites;
use crate::agreement::{until_all_connected, until_converged, until_in_sync};
use crate::net::Manners;
use crate::node::{LabNode, QUIC_PORT};
use crate::writers::Ledger;

/// The commit of version 0.7.
const RELEASE: &str = "d5082d9";
/// The side whose node keeps running version 0.7.
pub const OLD: usize = 0;
/// The side whose node runs today's version.
pub const NEW: usize = 1;

/// Returns two sites with one node each, of which only one knows the address of the other one.
fn sites_with_one_dialer(lab: &Lab, manners: Manners, dialer: usize) -> TwoSites {
    let mut sites = TwoSites::new(lab, 1, manners);
    sites.change(1 - dialer, |setup| {
        // A node ignores an entry with its own name.
        let own = format!("{}@127.0.0.1:{QUIC_PORT}", setup.variables["HOSTNAME"]);
        setup.peers(&[own])
    });
    sites
}

pub fn released_nodes_on_both_sides_get_everything(lab: &Lab) {
    let Some(released) = released_program(RELEASE) else { return };
    let mut sites = TwoSites::new(lab, 3, Manners { bytes_per_second: 500_000, ..THIN });
    [0, 3].into_iter().for_each(|index| sites.change(index, |setup| setup.program(&released)));
    let nodes: [LabNode; 6] = sites.serve_all();
    for (node, peer, distance) in [(1, "a0", "near"), (1, "b0", "far"), (0, "a1", "near"), (0, "b1", "far")] {
        assert_eq!(nodes[node].peer(peer)["distance"], distance, "{peer} on {}", nodes[node].name);
    }
    let mut ledger = Ledger::default();
    nodes.iter().for_each(|node| ledger.write(node));
    ledger.write_text(&nodes[1], &json!(noise(0, 70_000)));
    until_converged(&nodes.each_ref(), &ledger);
    until_in_sync(&nodes.each_ref());
}

pub fn node_without_a_volume_is_updated_over_a_thin_link(lab: &Lab, dialer: usize) {
    let Some(released) = released_program(RELEASE) else { return };
    let mut sites = sites_with_one_dialer(lab, Manners { delay: Duration::from_millis(300), ..THIN }, dialer);
    [OLD, NEW].into_iter().for_each(|side| sites.change(side, |setup| setup.program(&released)));
    let [old, replaced] = sites.serve_all();
    let mut ledger = Ledger::default();
    ledger.write(&old);
    ledger.write_text(&replaced, &json!(noise(0, 70_000)));
    send(&replaced, "PUT", "/collections/positions", "json", br#"{"history":"latest"}"#);
    for doc in ["positions/1", "patients/1", "patients/2"] {
        put(&replaced, doc, "before the update");
    }
    let photo = content(1, 100_000);
    let path = upload(&replaced, &photo);
    let job = json!({"photo": {"$blob": path.strip_prefix("/blobs/")}}).to_string();
    send(&replaced, "PUT", "/documents/jobs/1?acks=2&timeout_ms=60000", "json", job.as_bytes());
    until_converged(&[&old, &replaced], &ledger);
    until_count(&old, "positions", 1);
    until_count(&old, "patients", 2);
    replaced.kill();

    let empty = tempfile::tempdir().unwrap();
    sites.change(NEW, |setup| setup.program(&program()).set("PEAT_DATA_DIR", empty.path().to_str().unwrap()));
    let started = lab.timeline.mark("the node starts with today's version and an empty folder");
    let new = sites.serve(NEW);
    let nodes = [&old, &new];
    until_all_connected(&nodes);
    until_converged(&nodes, &ledger);
    until_count(&new, "positions", 1);
    until_count(&new, "patients", 2);
    assert!(send(&new, "GET", &path, "json", &[]) == photo);
    lab.timeline.measured("it has everything", started);
    assert_eq!([&old.peer(new.name)["distance"], &new.peer(old.name)["distance"]], ["far", "far"]);

    send(&old, "POST", "/documents/patients/1/erase?acks=2&timeout_ms=60000", "json", &[]);
    assert!(new.documents("patients").keys().eq(["2"]));
    ledger.write(&new);
    until_converged(&nodes, &ledger);
    until_in_sync(&nodes);
}

/// Version 0.7 gives a handshake 5 s, or 20 s if it takes the dialer for far. It does so only if the dialer offers the ALPN
/// `cap/automerge/2` beside `peat/far`. On this link, a single round trip takes longer than 5 s.
pub fn released_node_gives_a_far_dialer_time_for_its_handshake(lab: &Lab) {
    let Some(released) = released_program(RELEASE) else { return };
    let mut sites = sites_with_one_dialer(lab, Manners { delay: Duration::from_millis(2_600), ..THIN }, NEW);
    sites.change(OLD, |setup| setup.program(&released));
    let [old, new] = sites.serve_all();
    assert_eq!(old.peer(new.name)["distance"], "far");
    put(&new, "alarms/1", "fire");
    until_count(&old, "alarms", 1);
}
