//! The rig itself: a failed test keeps the logs of its nodes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, panic, thread};

use peat_mesh_testing::Setup;

/// Tells the helper how to end.
const END: &str = "HELPER_END";

#[test]
#[ignore = "a part of the other tests in this file"]
fn helper_restarts_a_node() {
    let Ok(end) = env::var(END) else { return };
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("truck", folder.path());
    setup.listen().kill();
    thread::scope(|scope| scope.spawn(|| setup.listen().kill()).join().unwrap());
    match end.as_str() {
        "panic" => {
            drop(setup);
            panic!("as requested");
        }
        "other-thread" => panic::resume_unwind(thread::spawn(|| panic!("as requested")).join().unwrap_err()),
        "kill" => drop(Command::new("sh").args(["-c", "kill -KILL $PPID"]).status()),
        _ => {}
    }
}

/// Runs the helper as cargo-nextest would. Returns what it has printed, and the folders that it has left behind.
fn run_helper(end: &str, root: &Path) -> (String, Vec<PathBuf>) {
    let logs = root.join("logs");
    let output = Command::new(env::current_exe().unwrap())
        .args(["--ignored", "--exact", "--nocapture", "kept_logs::helper_restarts_a_node"])
        .envs([(END, end), ("NEXTEST", "1")])
        .envs([("TEST_LOGS", logs.as_path()), ("TMPDIR", root)])
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.success(), end == "pass", "{printed}");
    (printed, fs::read_dir(logs).unwrap().map(|entry| entry.unwrap().path()).collect())
}

#[test]
fn failed_test_keeps_all_runs_of_its_node_and_prints_the_folder() {
    let kept = "the logs of this test's nodes are in";
    for (end, words) in [("panic", kept), ("other-thread", kept), ("kill", "its nodes log to")] {
        let root = tempfile::tempdir().unwrap();
        let (printed, folders) = run_helper(end, root.path());
        let [folder] = &folders[..] else { panic!("{end}: {folders:?}") };
        assert_eq!(
            printed.matches(&format!("{words} {}\n", folder.display())).count(),
            1,
            "{end}: {printed}"
        );
        let log = fs::read_to_string(folder.join("truck.log")).unwrap();
        assert_eq!(log.matches("Broker listening").count(), 2, "{end}: {log}");
    }
}

#[test]
fn passed_test_leaves_no_logs() {
    let root = tempfile::tempdir().unwrap();
    let (printed, folders) = run_helper("pass", root.path());
    assert!(folders.is_empty(), "{folders:?}\n{printed}");
}
