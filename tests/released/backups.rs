//! Backups and commands of one version work with nodes of the other one.

use std::path::Path;

use peat_mesh_testing::{Process, Setup, program, released_program};

use crate::api::{documents, file, history};
use crate::files::{RELEASES, Stored, node};
use crate::stored::check_features;

/// Runs a command of this program for a running node.
fn run(program: &Path, node: &Process, arguments: &[&str]) {
    let port = node.broker().port().to_string();
    let setup = Setup::empty().program(program).set("PEAT_BROKER_PORT", &port).arguments(arguments);
    let ended = setup.run();
    assert!(ended.status.success(), "{arguments:?}: {}", ended.all());
}

#[test]
#[ignore = "extended: needs released programs"]
fn backups_of_each_version_can_be_restored_with_the_other_one() {
    RELEASES.into_iter().for_each(restore_in_all_ways);
}

fn restore_in_all_ways(release: &str) {
    let Some(released) = released_program(release) else { return };
    let today = program();
    // The nodes and commands that save and restore.
    let ways = [
        [(&released, &released), (&today, &released)],
        [(&today, &today), (&released, &today)],
        [(&today, &released), (&released, &released)],
        [(&released, &today), (&today, &today)],
    ];
    for [(saving, save), (restoring, restore)] in ways {
        let stored = Stored::unpack(release, "stopped");
        let full = stored.node().program(saving).serve();
        let folder = tempfile::tempdir().unwrap();
        let backup = folder.path().join("all.tar");
        let backup = backup.to_str().unwrap();
        run(save, &full, &["backup", backup]);
        let empty = node("empty", &folder.path().join("data")).program(restoring).serve();
        run(restore, &empty, &["restore", backup, "--with-history"]);

        let wanted = documents(&full);
        assert!(documents(&empty) == wanted);
        for doc in ["tracks/vehicle-7", "notes/both", "orders/000"] {
            assert_eq!(history(&empty, doc), history(&full, doc), "{doc}");
        }
        let photo = wanted["notes/photo"]["photo"]["$blob"].as_str().unwrap();
        assert!(file(&empty, photo) == file(&full, photo));
        assert_eq!(empty.get("/api/v1/rules/orders").0, 200);
        check_features(&empty, release);
    }
}
