//! The copy of a store of format 2 is interrupted, or has no space.

use std::process::Command;

use peat_mesh_testing::{is_root, skip};

use crate::files::{FORMAT_2, Stored};
use crate::stored::{check_deletions, check_documents, listed};

/// Most starts that are killed.
const KILLS_COUNT_MAX: usize = 20;

#[test]
fn store_of_format_2_survives_kill_9_at_its_first_start() {
    let stored = Stored::unpack(FORMAT_2, "crashed");
    let mut kills = 0;
    loop {
        let node = stored.node().start();
        let line = node.line(|line| line.contains("Copying the store") || line.contains("Broker listening"));
        node.kill();
        kills += 1;
        if !line.contains("Copying the store") || kills == KILLS_COUNT_MAX {
            break;
        }
    }
    let node = stored.node().serve();
    check_documents(&node, &listed(&stored));
    check_deletions(&node);
}

/// Copies a data folder to a disk on which 200 KB are left, and starts the node there. When the node has ended, checks the store,
/// frees the space, and starts the node again.
const SMALL_DISK: &str = r#"
    mount -t tmpfs -o size=3m tmpfs "$1" && cp -r "$0/." "$1" || exit
    free=$(df --output=avail -k "$1" | tail -n 1)
    head -c $(((free - 200) * 1024)) /dev/zero >"$1/filler"
    shift
    "$@" && exit 1
    cmp "$0/automerge/documents.redb" "$PEAT_DATA_DIR/automerge/documents.redb" || exit
    rm "$PEAT_DATA_DIR/filler"
    exec "$@"
"#;

#[test]
#[ignore = "extended: needs root to mount a small disk"]
fn store_of_format_2_stays_when_the_disk_is_too_full_for_a_copy() {
    let stored = Stored::unpack(FORMAT_2, "stopped");
    let disk = tempfile::tempdir().unwrap();
    let can_mount = Command::new("unshare").args(["-m", "true"]).output();
    if !is_root() || !can_mount.is_ok_and(|tried| tried.status.success()) {
        return skip("cannot mount a small disk");
    }
    let [data, disk] = [stored.data.path(), disk.path()].map(|path| path.to_str().unwrap());
    let wrapper = ["unshare", "-m", "sh", "-c", SMALL_DISK, data, disk];
    let node = stored.node().set("PEAT_DATA_DIR", disk).wrapper(&wrapper).serve();
    let refused = format!("{}\n{}", node.out.text(), node.err.text());
    assert!(refused.contains("no space to copy") && refused.contains("free some space"), "{refused}");
    check_documents(&node, &listed(&stored));
}
