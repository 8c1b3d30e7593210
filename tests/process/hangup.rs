//! SIGHUP stops a node only if its terminal has closed.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use peat_mesh_testing::{Pair, Process, Setup, skip, status_field};
use serde_json::json;

use crate::absent_peers::following;

/// Replaces itself with the command, whose controlling terminal is a new one. A child holds the other end and copies the output, and
/// killing it closes the terminal. The first argument says whether the output goes to the `terminal` or stays in its `pipe`.
const IN_TERMINAL: &str = r#"
import fcntl, os, signal, sys, termios, tty
outer, inner = os.openpty()
tty.setraw(inner)
if os.fork() == 0:
    os.close(inner)
    print("terminal", os.getpid(), file=sys.stderr, flush=True)
    try:
        while text := os.read(outer, 4096):
            os.write(1, text)
    finally:
        os._exit(0)
os.close(outer)
os.setsid()
fcntl.ioctl(inner, termios.TIOCSCTTY, 0)
os.set_inheritable(inner, True)
if sys.argv[1] == "terminal":
    os.dup2(inner, 1)
# The tests themselves can run under nohup.
signal.signal(signal.SIGHUP, signal.SIG_DFL)
os.execvp(sys.argv[2], sys.argv[2:])
"#;

/// Returns `None` if the test must be skipped.
fn in_terminal(setup: Setup, words: &[&str]) -> Option<Setup> {
    if !Command::new("python3").args(["-c", "import os; os.openpty()"]).status().is_ok_and(|it| it.success())
    {
        skip("python3 is missing, or cannot open a terminal");
        return None;
    }
    Some(setup.set("NO_COLOR", "1").wrapper(&[&["python3", "-c", IN_TERMINAL], words].concat()))
}

fn close_terminal(process: &Process) {
    let line = process.err.find(0, |line| line.starts_with("terminal ")).unwrap();
    let kill = line.replace("terminal", "kill -KILL");
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success(), "{kill}");
}

#[test]
fn node_logs_a_plain_sighup_and_keeps_running_with_or_without_a_terminal() {
    // The node leads its session, so a second `setsid` would fork. This one only gives up the terminal.
    let detach = "import fcntl, os, signal, sys, termios\n\
                  signal.signal(signal.SIGHUP, signal.SIG_IGN)\n\
                  fcntl.ioctl(os.open('/dev/tty', os.O_RDONLY), termios.TIOCNOTTY)\n\
                  signal.signal(signal.SIGHUP, signal.SIG_DFL)\n\
                  os.execvp(sys.argv[1], sys.argv[1:])";
    for words in [&["terminal"][..], &["pipe", "python3", "-c", detach]] {
        let folder = tempfile::tempdir().unwrap();
        let Some(setup) = in_terminal(Setup::node("n", folder.path()), words) else { return };
        let node = setup.serve();
        for id in ["c/first", "c/second"] {
            let lines_count = node.lines_count();
            node.signal("HUP");
            node.line_after(lines_count, |line| line.contains("SIGHUP: continuing to run"));
            assert_eq!(node.put(id, &json!({})).0, 201);
        }
        assert!(node.stop().out.contains("SIGTERM: shutting down"));
    }
}

#[test]
fn node_stops_in_order_when_its_terminal_closes_although_it_cannot_log_any_more() {
    let pair = Pair::new();
    let Some(setup) = in_terminal(pair.alice.clone(), &["terminal"]) else { return };
    let (alice, bob) = (setup.serve(), pair.bob.serve());
    alice.connected_to("bob");
    bob.connected_to("alice");
    assert_eq!(alice.put("c/x", &json!({})).0, 201);
    close_terminal(&alice);
    let ended = alice.ended();
    assert_eq!(ended.status.code(), Some(0), "{}", ended.all());
    bob.line_with("graceful disconnect");
    bob.until_document("c/x", &json!({}));
}

#[test]
fn node_under_nohup_outlives_its_terminal() {
    let folder = tempfile::tempdir().unwrap();
    let Some(setup) = in_terminal(Setup::node("n", folder.path()), &["pipe", "nohup"]) else { return };
    let node = setup.serve();
    // A handler would have replaced what `nohup` has set, and could still stop the node after the checks below.
    if let Some(ignored) = status_field(node.pid(), "SigIgn") {
        assert_eq!(u64::from_str_radix(&ignored, 16).unwrap() & 1, 1);
    }
    close_terminal(&node);
    node.signal("HUP");
    assert_eq!(node.put("c/x", &json!({})).0, 201);
    let log = node.stop().out;
    assert!(log.contains("SIGTERM: shutting down") && !log.contains("SIGHUP"), "{log}");
}

#[test]
fn sighup_still_ends_a_command() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    assert_eq!(node.put("reports/today", &json!({})).0, 201);
    let Some(command) = in_terminal(Setup::empty(), &["pipe"]) else { return };
    let (follow, _request) = following(&node, command, folder.path());
    follow.signal("HUP");
    assert_eq!(follow.ended().status.signal(), Some(1));
}
