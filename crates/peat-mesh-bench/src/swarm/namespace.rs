//! Moves the bench into a network namespace that has only loopback.
//!
//! The program binds all addresses, and iroh probes each of them. In the namespace, no packet can leave the machine, and the counters
//! of the kernel have only the packets of the bench.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::nodes::Failed;

/// Set for the bench that runs in the namespace.
const IS_INSIDE: &str = "BENCH_IN_NAMESPACE";
/// Without IPv6, a leaf has one path to its hub, as behind the NAT of a carrier.
const SETUP: &str =
    r#"ip link set lo up && { echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6; exec "$0" "$@"; }"#;

/// Starts this process again in a new namespace. Returns `Ok` only there.
pub(crate) fn enter() -> Result<(), Failed> {
    if std::env::var_os(IS_INSIDE).is_some() {
        // Each leaf that is awake has its own sockets.
        let limit = getrlimit(Resource::Nofile);
        return Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?);
    }
    let error = Command::new("unshare")
        .args(["--net", "sh", "-c", SETUP])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(IS_INSIDE, "true")
        .exec();
    Err(format!("cannot run unshare: {error}; the swarm needs root, `unshare` and `ip`").into())
}

/// Returns the number of UDP packets that all processes in the namespace have sent.
pub(super) fn packets_count() -> Result<u64, Failed> {
    let counters = std::fs::read_to_string("/proc/net/snmp")?;
    let mut lines = counters.lines().filter_map(|line| line.strip_prefix("Udp: "));
    let (names, values) = lines.next().zip(lines.next()).ok_or("/proc/net/snmp has no counters of UDP")?;
    let sent = names.split(' ').zip(values.split(' ')).find(|(name, _)| *name == "OutDatagrams");
    Ok(sent.ok_or("/proc/net/snmp has no OutDatagrams")?.1.parse()?)
}
