//! The router of a site switches to another internet line, and keeps sending old UDP flows over the dead one.

use peat_mesh_testing::{Setup, content, secret_text};
use serde_json::json;

use super::Lab;
use crate::net::{Nat, Ports};
use crate::node::{LabNode, Machine, QUIC_PORT, until};

const LINES: [&str; 3] = ["203.0.113.101", "203.0.113.102", "203.0.113.103"];

/// Returns the invitation of a leaf that owns its part of `notes`.
pub(super) fn invitation(machine: &Machine) -> String {
    let invite = Setup::empty().set("PEAT_FORMATION_SECRET", &secret_text(1));
    let invite = invite.wrapper(&["ip", "netns", "exec", &machine.space.name]);
    invite.arguments(&["invite", machine.name, "--own", "notes"]).run().out
}

/// Writes a document with a new file, and returns the path of that file.
fn write_with_file(node: &LabNode, id: &str) -> String {
    let bytes = [id.as_bytes(), &content(1, 20_000)].concat();
    let answer = node.http().unwrap().exchange("POST", "/api/v1/blobs", "", &bytes).unwrap().json();
    let document = json!({"file": {"$blob": answer["hash"]}});
    let path = format!("/api/v1/documents/notes/{id}");
    assert_eq!(node.http().unwrap().request("PUT", &path, Some(&document)).unwrap().0, 201);
    format!("/api/v1/blobs/{}", answer["hash"].as_str().unwrap())
}

fn until_arrived(node: &LabNode, id: &str, file: &str) {
    until(&format!("{id} at {}", node.name), || {
        let has_file =
            || node.http().unwrap().exchange("GET", file, "", b"").is_ok_and(|it| it.status == 200);
        if node.documents("notes").contains_key(id) && has_file() { Ok(()) } else { Err(node.log()) }
    });
}

pub fn site_reconnects_although_its_router_keeps_dead_nat_entries(lab: &Lab) {
    let (home, world) = (lab.lan(), lab.lan());
    let lines = LINES.map(|line| format!("{line}/24")).join(" ");
    let router = Nat::new((&home, "10.8.0.1/24"), (&world, &lines), Ports::Kept);
    let depot = Machine::new("hub");
    depot.plug(&world, &["203.0.113.1/24"]);
    let entry = [format!("hub@203.0.113.1:{QUIC_PORT}")];
    let hub = depot.serve(&depot.knowing(&entry));

    let machines = ["gateway", "plain", "van", "meter"].map(Machine::new);
    for (number, machine) in (2..).zip(&machines) {
        machine.plug(&home, &[&format!("10.8.0.{number}/24")]);
        machine.space.ip("route add default via 10.8.0.1");
    }
    let [gateway, plain, van, meter] = &machines;
    let leaf = |machine: &Machine| machine.knowing(&entry).set("PEAT_FORMATION_SECRET", &invitation(machine));
    let site = [
        gateway.serve(&gateway.knowing(&entry).set("PEAT_CLUSTER", "site")),
        plain.serve(&plain.knowing(&entry)),
        van.serve(&leaf(van)),
        meter.serve(&leaf(meter).set("PEAT_SYNC_INTERVAL", "10s")),
    ];

    // The second switch also breaks the flows of the additional ports.
    for (step, line) in LINES.iter().enumerate() {
        if step > 0 {
            router.switch_line(LINES[step - 1], line);
        }
        let switched = lab.timeline.mark(&format!("the router uses {line}"));
        let mut files = Vec::new();
        for node in &site {
            for (from, to, way) in [(node, &hub, "up"), (&hub, node, "down")] {
                let id = format!("{}:{way}{step}", node.name);
                files.push((to, write_with_file(from, &id), id));
            }
        }
        files.iter().for_each(|(to, file, id)| until_arrived(to, id, file));
        lab.timeline.measured(&format!("documents and files have crossed line {}", step + 1), switched);
    }

    // The configured port is still open.
    let visitor = Machine::new("visitor");
    visitor.plug(&home, &["10.8.0.9/24"]);
    let visitor = visitor.serve(&visitor.knowing(&[format!("plain@10.8.0.3:{QUIC_PORT}")]));
    visitor.until_peer("plain", "connected", |peer| peer["connected"] == true);
}
