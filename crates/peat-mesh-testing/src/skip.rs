//! Reports what a test leaves out on this machine.

use std::fs::File;
use std::io::{self, Write};
use std::panic::Location;

/// Reports that the test, or a part of it, does not run.
///
/// If `SKIPS_FILE` names a file, the line is also appended there. CI fails unless `.ci/allowed-skips` has the start of the reason.
#[track_caller]
pub fn skip(reason: &str) {
    let line = format!("skipped: {} ({})\n", reason.trim().replace('\n', " "), Location::caller().file());
    // `cargo test` hides what `eprintln!` prints in a test that passes.
    io::stderr().write_all(line.as_bytes()).unwrap();
    // cargo-nextest hides all output of such a test, so the line goes straight to the terminal.
    if std::env::var_os("NEXTEST").is_some()
        && let Ok(mut terminal) = File::options().write(true).open("/dev/tty")
    {
        let _ = terminal.write_all(format!("\n{line}").as_bytes());
    }
    // One appending write does not mix with those of other tests.
    if let Some(path) = std::env::var_os("SKIPS_FILE") {
        File::options().create(true).append(true).open(path).unwrap().write_all(line.as_bytes()).unwrap();
    }
}
