//! A released node and today's node never open the same store at the same time.
//!
//! Released nodes respect only the file lock of redb 4, so an upgrade of redb must keep that lock compatible.

use peat_mesh_testing::Setup;
use serde_json::json;

use crate::files::{node, programs};
use crate::formation::put;

fn check(running: &Setup, second: &Setup) {
    let running = running.serve();
    put(&running, "notes/before", &json!({}));
    let ended = second.run();
    assert_eq!(ended.status.code(), Some(1), "{}", ended.all());
    assert!(ended.err.contains("documents.redb is in use"), "{}", ended.all());
    put(&running, "notes/after", &json!({}));
    running.stop();
}

#[test]
#[ignore = "extended: needs released programs"]
fn store_in_use_by_another_version_is_rejected() {
    for program in programs() {
        let data = tempfile::tempdir().unwrap();
        let today = node("alice", data.path());
        let released = node("alice", data.path()).program(&program);
        check(&released, &today);
        check(&today, &released);
    }
}
