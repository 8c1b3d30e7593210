//! Starts a `peat-mesh-node` program instead of a child process of the bench, to compare builds.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::http::Client;
use crate::nodes::Failed;
use crate::ports;
use crate::process::Process;

/// Timeout until the program serves requests.
const START_MAX: Duration = Duration::from_secs(60);

/// Starts the program of this command on loopback. `peers` are entries of `PEAT_STATIC_PEERS`. Returns the process and the
/// address of both its HTTP API and QUIC.
pub(crate) async fn start(
    name: &str,
    command: &mut Command,
    peers: &[String],
) -> Result<(Process, SocketAddr), Failed> {
    // Once the program has bound the port, it needs no lock.
    let (address, _lock) = ports::reserve()?;
    command
        .env("HOSTNAME", name)
        .env("PEAT_DISCOVERY", "static")
        // An entry for the node itself, which it leaves out: the list cannot be empty.
        .env(
            "PEAT_STATIC_PEERS",
            if peers.is_empty() { format!("{name}@{address}") } else { peers.join(",") },
        )
        .env("PEAT_START_ALONE", "true")
        .env("PEAT_HTTP_ACCESS", "open")
        .env("PEAT_BROKER_PORT", address.port().to_string())
        .env("PEAT_IROH_BIND_PORT", address.port().to_string())
        .env("RUST_LOG", "off")
        .stdout(Stdio::null());
    let process = Process::start_without_orders(format!("node {name}"), command)?;
    let begun = Instant::now();
    loop {
        if let Ok(mut client) = Client::connect(address).await
            && client.get("/api/v1/health").await.is_ok()
        {
            return Ok((process, address));
        }
        if begun.elapsed() > START_MAX {
            return Err(format!("node {name} did not start within {} s", START_MAX.as_secs()).into());
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
