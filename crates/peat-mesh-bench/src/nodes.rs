//! Starts nodes, each as a process with a temporary folder, and sends them orders.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use peat_mesh::FormationSecret;
use serde_json::Value;
use tempfile::TempDir;

use crate::child;
use crate::http::Client;
use crate::process::Process;
use crate::program;
use crate::usage::Usage;

/// An error that ends the bench.
pub(crate) type Failed = Box<dyn std::error::Error + Send + Sync>;

/// Maximum age of a node's report about its peers, with a margin.
const VIEW_AGE_MAX: Duration = Duration::from_millis(250);

/// A formation on this machine. Its folder is deleted on drop.
#[derive(Debug)]
pub(crate) struct Formation {
    secret: String,
    folder: TempDir,
    /// The program that runs the nodes, if it is not the bench itself. These nodes take no orders.
    program: Option<PathBuf>,
}

impl Formation {
    pub(crate) fn new() -> Result<Self, Failed> {
        Ok(Self {
            secret: FormationSecret::generate().to_text().to_string(),
            folder: tempfile::tempdir()?,
            program: None,
        })
    }

    /// Creates a formation whose nodes run this program, if there is one.
    pub(crate) fn running(program: Option<&Path>) -> Result<Self, Failed> {
        Ok(Self { program: program.map(Path::to_owned), ..Self::new()? })
    }

    /// Returns the parent of all data folders.
    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the data folder of a node.
    pub(crate) fn folder(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Starts a node on its folder, which may have data. Returns when the node serves requests.
    pub(crate) async fn start(&self, name: &str, peers: &[&Node]) -> Result<Node, Failed> {
        self.start_limited(name, peers, None).await
    }

    /// Starts a node with a bandwidth limit for blobs, as with `PEAT_BLOB_BANDWIDTH`.
    pub(crate) async fn start_limited(
        &self,
        name: &str,
        peers: &[&Node],
        blob_bytes_per_s: Option<u64>,
    ) -> Result<Node, Failed> {
        let peers = peers.iter().map(|peer| format!("{}@{}", peer.name, peer.quic)).collect();
        self.start_beside(name, peers, blob_bytes_per_s).await
    }

    /// Starts a node. `peers` are entries of `PEAT_STATIC_PEERS`.
    pub(crate) async fn start_beside(
        &self,
        name: &str,
        peers: Vec<String>,
        blob_bytes_per_s: Option<u64>,
    ) -> Result<Node, Failed> {
        let begun = Instant::now();
        if let Some(program) = &self.program {
            let mut command = Command::new(program);
            command.env("PEAT_FORMATION_SECRET", &self.secret).env("PEAT_DATA_DIR", self.folder(name));
            let (process, http) = program::start(name, &mut command, &peers).await?;
            let (name, token, started) = (name.to_owned(), String::new(), begun.elapsed());
            return Ok(Node { name, http, closed_http: http, token, quic: http, started, process });
        }
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg(child::ARGUMENT)
            .env(child::SECRET, &self.secret)
            .env(child::NAME, name)
            .env(child::FOLDER, self.folder(name))
            .env(child::PEERS, peers.join(","));
        if let Some(rate) = blob_bytes_per_s {
            command.env(child::BANDWIDTH, rate.to_string());
        }
        let (process, said) = Process::start(format!("node {name}"), &mut command).await?;
        let address = |value: &Value| -> Result<SocketAddr, Failed> {
            Ok(value.as_str().ok_or("the node did not report its address")?.parse()?)
        };
        Ok(Node {
            name: name.to_owned(),
            http: address(&said["http"])?,
            closed_http: address(&said["closed_http"])?,
            token: said["token"].as_str().unwrap_or_default().to_owned(),
            quic: address(&said["quic"][0])?,
            started: begun.elapsed(),
            process,
        })
    }
}

/// A node that runs until it is stopped, killed or dropped.
#[derive(Debug)]
pub(crate) struct Node {
    name: String,
    pub(crate) http: SocketAddr,
    /// The same API for clients with a token.
    pub(crate) closed_http: SocketAddr,
    /// A token that can read all collections.
    pub(crate) token: String,
    quic: SocketAddr,
    /// Time from the start of the process until the node served requests.
    pub(crate) started: Duration,
    process: Process,
}

impl Node {
    /// Sends an order to the node, see `child.rs`. Returns the answer.
    pub(crate) async fn order(&self, order: impl Into<String>) -> Result<Value, Failed> {
        self.process.order(order).await
    }

    /// Makes the node write documents. Returns the bytes of their changes, and the seconds.
    pub(crate) async fn fill(
        &self,
        count: usize,
        step: usize,
        round: usize,
        at_once: usize,
    ) -> Result<(f64, f64), Failed> {
        let done = self.order(format!("fill 0 {count} {step} {round} {at_once}")).await?;
        Ok((number(&done["bytes"])?, number(&done["s"])?))
    }

    /// Waits until this many peers are in sync. Returns the milliseconds since the connection.
    pub(crate) async fn in_sync(&self, peers: usize) -> Result<f64, Failed> {
        number(&self.order(format!("in-step {peers}")).await?["ms"])
    }

    /// Waits until new reconciliations have found this many peers in sync.
    pub(crate) async fn compared(&self, peers: usize) -> Result<(), Failed> {
        self.order(format!("compared {peers}")).await.map(drop)
    }

    /// Waits until the node has `seq` changes. Returns the milliseconds since its first connection.
    pub(crate) async fn holds(&self, seq: u64) -> Result<f64, Failed> {
        number(&self.order(format!("holds {seq}")).await?["ms"])
    }

    /// Waits for the first connection. Returns the time between the end of the start and that connection.
    pub(crate) async fn met(&self) -> Result<Duration, Failed> {
        Ok(Duration::from_secs_f64(number(&self.order("met").await?["ms"])? / 1e3))
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn usage(&self) -> Result<Usage, Failed> {
        Usage::of(self.process.id())
    }

    /// Returns the traffic with all peers over their current connections.
    pub(crate) async fn traffic(&self) -> Result<Traffic, Failed> {
        // The node updates its report about peers every 100 ms.
        tokio::time::sleep(VIEW_AGE_MAX).await;
        let answer = Client::connect(self.http).await?.get("/api/v1/peers").await?;
        let answer: Value = serde_json::from_slice(&answer)?;
        let peers = answer["peers"].as_array().ok_or("the node has no list of peers")?;
        let sum = |key: &str| peers.iter().filter_map(|peer| peer[key].as_f64()).sum();
        Ok(Traffic {
            frame_bytes: sum("bytes_sent"),
            udp_sent_bytes: sum("udp_bytes_sent"),
            udp_received_bytes: sum("udp_bytes_received"),
        })
    }

    /// Stops the node gracefully, as after SIGTERM.
    pub(crate) async fn stop(self) -> Result<(), Failed> {
        self.process.stop().await
    }

    /// Kills the node, without a graceful stop.
    pub(crate) fn kill(self) {
        drop(self);
    }
}

/// Bytes to and from all peers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) frame_bytes: f64,
    pub(crate) udp_sent_bytes: f64,
    pub(crate) udp_received_bytes: f64,
}

/// Starts two nodes, and waits until they are connected.
pub(crate) async fn pair(formation: &Formation) -> Result<(Node, Node), Failed> {
    let first = formation.start("first", &[]).await?;
    let second = formation.start("second", &[&first]).await?;
    second.order("connected 1").await?;
    first.order("connected 1").await?;
    Ok((first, second))
}

pub(crate) fn number(value: &Value) -> Result<f64, Failed> {
    value.as_f64().ok_or_else(|| format!("a node answered {value} instead of a number").into())
}
