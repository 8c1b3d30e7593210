//! `/metrics` as the tools of Prometheus read it.

use std::process::{Command, Stdio};

use peat_mesh_testing::{Pair, skip};

use crate::rig::with_input;

#[test]
#[ignore = "extended: needs promtool"]
fn promtool_objects_only_to_a_released_name() {
    if Command::new("promtool").arg("--version").output().is_err() {
        return skip("promtool is missing");
    }
    let pair = Pair::new();
    let (alice, _bob) = pair.serve();
    let metrics = alice.http().exchange("GET", "/metrics", "", b"").unwrap().body;
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let done = with_input(&mut promtool, &metrics);
    let objections: Vec<_> = done.err.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(objections, ["peat_peer_count"], "{}", done.err);
}
