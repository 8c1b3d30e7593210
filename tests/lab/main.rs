//! The network laboratory: real node processes on real virtual networks.
//!
//! Each scenario builds networks from namespaces, bridges and cables, runs nodes on them, and breaks and repairs
//! connections while clients write over HTTP. At the end, all nodes must agree and have every acknowledged write. The
//! scenarios print how long recovery takes, but do not check that time.
//!
//! Needs Linux, root, `ip` and `iptables`; all scenarios are skipped without them. Part of the extended tests:
//! `cargo test --workspace --all-features --test lab -- --ignored [<part of a name>]`.

#![allow(clippy::unwrap_used, unreachable_pub)]

#[cfg(target_os = "linux")]
mod agreement;
#[cfg(target_os = "linux")]
mod net;
#[cfg(target_os = "linux")]
mod node;
#[cfg(target_os = "linux")]
mod scenarios;
#[cfg(target_os = "linux")]
mod timeline;
#[cfg(target_os = "linux")]
mod writers;

#[cfg(not(target_os = "linux"))]
fn main() {
    peat_mesh_testing::skip("cannot create network namespaces without Linux");
}

/// Scenarios that run at the same time. Most of the time, they wait.
#[cfg(target_os = "linux")]
const SCENARIOS_AT_ONCE: usize = 3;

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    let mut arguments = libtest_mimic::Arguments::from_args();
    arguments.test_threads.get_or_insert(SCENARIOS_AT_ONCE);
    if arguments.list || !(arguments.ignored || arguments.include_ignored) {
        return libtest_mimic::run(&arguments, scenarios::all()).exit_code();
    }
    if let Some(what) = net::missing() {
        peat_mesh_testing::skip(&what);
        return std::process::ExitCode::SUCCESS;
    }
    net::sweep();
    let conclusion = libtest_mimic::run(&arguments, scenarios::all());
    timeline::print_table();
    conclusion.exit_code()
}
