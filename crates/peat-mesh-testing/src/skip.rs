//! Reports what a test leaves out on this machine.

use std::fs::File;
use std::io::{self, Write};

/// Reports that the test, or a part of it, does not run. The reason is one line.
///
/// If `SKIPS_FILE` names a file, the reason is also appended there, and CI compares it with `.ci/allowed-skips`.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let reason = reason.trim().replace('\n', " ");
    let line = format!("skipped: {reason} [{}]\n", thread.name().unwrap_or("a thread of a test"));
    // `cargo test` hides what `println!` prints in a test that passes.
    io::stdout().write_all(line.as_bytes()).unwrap();
    // cargo-nextest hides all output of such a test. A single appending write does not mix with those of other tests.
    if let Some(path) = std::env::var_os("SKIPS_FILE") {
        File::options().create(true).append(true).open(path).unwrap().write_all(line.as_bytes()).unwrap();
    }
}
