//! A machine with its own network namespace and data folder, and the node process on it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_testing::{Http, Process, Setup, until_within};
use serde_json::Value;
use tempfile::TempDir;

use crate::net::{Lan, Port, Space};

/// Time limit of a single wait. A working node needs far less.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// All machines use the same ports, because each has its own namespace.
pub const QUIC_PORT: u16 = 11204;
const BROKER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8081);

/// Waits until a condition holds. After [`PATIENCE`], panics with `what` and the last reason.
#[track_caller]
pub fn until(what: &str, holds: impl FnMut() -> Result<(), String>) {
    until_within(PATIENCE, what, holds);
}

/// A machine that can run one node.
pub struct Machine {
    pub name: &'static str,
    pub space: Arc<Space>,
    disk: TempDir,
}

impl Machine {
    pub fn new(name: &'static str) -> Self {
        Self { name, space: Arc::new(Space::new(name)), disk: tempfile::tempdir().unwrap() }
    }

    pub fn plug(&self, lan: &Lan, addresses: &[&str]) -> Port {
        lan.plug(&self.space, addresses)
    }

    /// Sets up a node that finds its peers only by mDNS.
    pub fn mdns(&self) -> Setup {
        let setup = self.alone().set("PEAT_DISCOVERY", "mdns");
        setup.unset("PEAT_STATIC_PEERS")
    }

    /// Sets up a node with these static peers, each as `name@address:port`.
    pub fn knowing(&self, peers: &[String]) -> Setup {
        self.alone().peers(peers)
    }

    fn alone(&self) -> Setup {
        let setup = match std::env::var("RUST_LOG") {
            Ok(filter) => Setup::node(self.name, self.disk.path()).set("RUST_LOG", &filter),
            Err(_) => Setup::node(self.name, self.disk.path()),
        };
        setup
            .set("PEAT_IROH_BIND_PORT", &QUIC_PORT.to_string())
            .set("PEAT_BROKER_PORT", &BROKER.port().to_string())
            .wrapper(&["ip", "netns", "exec", &self.space.name])
    }

    /// Starts a node with a setup of this machine, and waits until its HTTP server listens.
    pub fn serve(&self, setup: &Setup) -> LabNode {
        LabNode { name: self.name, space: Arc::clone(&self.space), process: setup.listen() }
    }
}

/// A running node.
pub struct LabNode {
    pub name: &'static str,
    pub space: Arc<Space>,
    pub process: Process,
}

/// Variable with a folder for the output of all nodes, even if their scenario passes. The nodes use the `RUST_LOG` of the test.
const LOGS: &str = "PEAT_LAB_LOGS";

impl Drop for LabNode {
    fn drop(&mut self) {
        if let Some(folder) = std::env::var_os(LOGS) {
            let file = std::path::Path::new(&folder).join(&self.space.name).with_extension("log");
            let mut file = std::fs::OpenOptions::new().create(true).append(true).open(file).unwrap();
            file.write_all(self.process.out.text().as_bytes()).unwrap();
        }
    }
}

impl LabNode {
    /// Kills the process immediately, like a power failure.
    pub fn kill(self) {
        drop(self);
    }

    pub fn http(&self) -> std::io::Result<Http> {
        Self::reach(&self.space)
    }

    /// Connects to the node in a namespace, also after it was restarted.
    pub fn reach(space: &Space) -> std::io::Result<Http> {
        let stream = space.connect(BROKER)?;
        let http = Http::over(stream.try_clone()?)?;
        // A response can wait for a file that crosses a slow link.
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(http)
    }

    pub fn get(&self, path: &str) -> Value {
        let (status, value) = self.http().unwrap().request("GET", path, None).unwrap();
        assert_eq!(status, 200, "{}: {path}: {value}", self.name);
        value
    }

    /// Returns the version and the content of every document of a collection, by document id.
    pub fn documents(&self, collection: &str) -> BTreeMap<String, (String, Value)> {
        let mut documents = BTreeMap::new();
        let mut after = String::new();
        loop {
            let page = self.get(&format!("/api/v1/documents/{collection}?limit=1000{after}"));
            for document in page["documents"].as_array().unwrap() {
                let text = |key: &str| document[key].as_str().unwrap().to_owned();
                documents.insert(text("id"), (text("version"), document["document"].clone()));
            }
            match page["next"].as_str() {
                Some(next) => after = format!("&after={next}"),
                None => return documents,
            }
        }
    }

    /// Returns the names of all peers that the node is connected to.
    pub fn connected(&self) -> BTreeSet<String> {
        let peers = self.get("/api/v1/peers");
        let peers = peers["peers"].as_array().unwrap();
        let connected = peers.iter().filter(|peer| peer["connected"] == true);
        connected.map(|peer| peer["id"].as_str().unwrap().to_owned()).collect()
    }

    /// Returns the entry of a peer in `/peers`, or null if the node does not know that peer.
    pub fn peer(&self, name: &str) -> Value {
        let peers = self.get("/api/v1/peers");
        let peers = peers["peers"].as_array().unwrap();
        peers.iter().find(|peer| peer["id"] == name).cloned().unwrap_or(Value::Null)
    }

    /// Waits until the entry of a peer in `/peers` meets a condition.
    pub fn until_peer(&self, name: &str, what: &str, holds: impl Fn(&Value) -> bool) {
        until(&format!("{name} is {what}"), || match self.peer(name) {
            peer if holds(&peer) => Ok(()),
            peer => Err(format!("{peer}\n{}", self.log())),
        });
    }

    /// Returns the end of the output, for failure messages.
    pub fn log(&self) -> String {
        let lines = self.process.out.all();
        let last = lines.len().saturating_sub(60);
        format!("--- {}\n{}\n{}", self.name, lines[last..].join("\n"), self.process.err.text())
    }
}
