//! The backup of each release can be restored, and the commands `backup` and `restore` work across versions.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{Process, Setup, program, released_program};

use crate::api::command;
use crate::calendar::now_ms;
use crate::files::{RELEASES, SEVENTH, Stored, node};
use crate::stored::{check_deletions, check_documents, check_features, check_files, check_responses, listed};

/// Checks that a node has everything that the release has answered before it made its backup.
fn check_restored(node: &Process, release: &str) {
    let stored = Stored::unpack(release, "stopped");
    let wanted = listed(&stored);
    check_documents(node, &wanted);
    check_deletions(node);
    check_files(node, &wanted);
    let mut responses = stored.responses();
    // A backup does not contain the reports of the leaves.
    responses.retain(|path, _| !path.starts_with("/fleet"));
    for path in
        responses.keys().filter(|path| path.starts_with("/indexes/") && path.matches('/').count() == 3)
    {
        node.until_answer(&format!("/api/v1{path}"), |index| index["complete"] == true);
    }
    check_responses(node, responses, release, now_ms());
    check_features(node, release);
}

/// Restores a backup with the command of one program, into a new node that runs another one.
fn restore(backup: &Path, release: &str, command_program: &Path, node_program: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let empty = node("released-0", folder.path()).program(node_program).serve();
    let words = format!("restore {} --with-history", backup.display());
    command(&Setup::empty().program(command_program), &empty, &words);
    check_restored(&empty, release);
}

#[test]
fn backup_of_each_release_is_restored_completely() {
    for release in RELEASES {
        let folder = tempfile::tempdir().unwrap();
        let backup = folder.path().join("backup.tar");
        let packed = format!("{}/tests/released/data/backups/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let mut gzip = Command::new("gzip");
        gzip.args(["-dc", &packed]).stdout(File::create(&backup).unwrap());
        assert!(gzip.status().unwrap().success(), "{gzip:?}");
        restore(&backup, release, &program(), &program());
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn commands_back_up_and_restore_a_node_of_the_other_version() {
    let Some(released) = released_program(SEVENTH) else { return };
    let today = program();
    for (command_program, node_program) in [(&released, &today), (&today, &released)] {
        let stored = Stored::unpack(SEVENTH, "stopped");
        let full = stored.node().program(node_program).serve();
        let backup = stored.answers.path().join("all.tar");
        command(&Setup::empty().program(command_program), &full, &format!("backup {}", backup.display()));
        full.stop();
        restore(&backup, SEVENTH, command_program, node_program);
    }
}
