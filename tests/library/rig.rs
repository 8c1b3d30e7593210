//! Runs nodes inside the test process, on loopback, and waits for their events.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use futures_util::FutureExt as _;
use peat_mesh::internals::peer_views;
use peat_mesh::{
    CheckName, Collection, DocId, FormationSecret, KubernetesOptions, Node, NodeBuilder, PeerState,
};
use peat_mesh_core::sync::PeerView;
use peat_mesh_testing::cluster::Cluster;
use peat_mesh_testing::{reserve_port, until_async};
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::watch;
use tracing_subscriber::EnvFilter;

pub use peat_mesh_testing::PATIENCE;

pub fn secret(byte: u8) -> FormationSecret {
    use base64::Engine as _;
    FormationSecret::parse(&base64::engine::general_purpose::STANDARD.encode([byte; 32])).unwrap()
}

pub fn doc(text: &str) -> DocId {
    text.parse().unwrap()
}

/// Sends the log of the nodes to the output that the test harness shows if the test fails. `RUST_LOG` selects the lines.
fn capture_log() {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,peat_mesh=debug"));
    // Only the first call in a process has an effect.
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_test_writer().try_init();
}

/// Prepares a node that only uses loopback and only knows these peers. Its port is reserved, so that no node of another test
/// answers there after this one has stopped.
pub fn builder(secret: FormationSecret, name: &str, data: &std::path::Path, peers: &[String]) -> NodeBuilder {
    capture_log();
    Node::builder(name, secret)
        .port(reserve_port())
        .data_dir(data)
        .bind(IpAddr::V4(Ipv4Addr::LOCALHOST))
        .discovery([])
        .peers(&peers.join(","))
}

/// Returns the options of a node that asks this API server.
pub fn settings(cluster: &Cluster) -> KubernetesOptions {
    KubernetesOptions::with_account(cluster.url(), cluster.account())
}

/// A node with a folder of its own.
pub struct TestNode {
    pub node: Node,
    pub folder: TempDir,
}

impl TestNode {
    pub async fn start(secret: FormationSecret, name: &str, peers: &[&TestNode]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self::start_in(folder, secret, name, peers).await
    }

    /// Starts a node, and waits until it has caught up with these peers.
    pub async fn start_in(folder: TempDir, secret: FormationSecret, name: &str, peers: &[&TestNode]) -> Self {
        let peers: Vec<String> = peers.iter().map(|peer| peer.entry()).collect();
        let builder = builder(secret, name, folder.path(), &peers);
        let node = Self::with(folder, builder).await;
        node.until_started().await;
        node
    }

    /// Starts a node whose peers may be missing, so it need not become ready.
    pub async fn with(folder: TempDir, builder: NodeBuilder) -> Self {
        capture_log();
        Self { node: builder.start().await.unwrap(), folder }
    }

    async fn until_started(&self) {
        until_async(&format!("the first sync of {}", self.node.name()), async || {
            let checks = self.node.status().checks;
            let sync = checks.into_iter().find(|check| check.name == CheckName::Sync).unwrap();
            sync.ok.then_some(()).ok_or(sync.detail)
        })
        .await;
    }

    pub fn address(&self) -> SocketAddr {
        self.node.addresses()[0]
    }

    /// Returns this node as an entry for the static peers of another node.
    pub fn entry(&self) -> String {
        format!("{}@{}", self.node.name(), self.address())
    }

    /// Returns the collection in an address such as `collection/id`.
    fn collection(&self, address: &DocId) -> Collection {
        self.node.collection(address.collection()).unwrap()
    }

    pub fn watch_peers(&self) -> watch::Receiver<std::sync::Arc<Vec<PeerView>>> {
        peer_views(&self.node)
    }

    pub async fn put(&self, address: &str, value: Value) {
        let doc = doc(address);
        self.collection(&doc).put(doc.key(), &value).await.unwrap();
    }

    pub async fn delete(&self, address: &str) {
        let doc = doc(address);
        self.collection(&doc).delete(doc.key()).await.unwrap();
    }

    pub fn get(&self, address: &str) -> Option<Value> {
        let doc = doc(address);
        // A read does not wait for anything.
        let found = self.collection(&doc).get(doc.key()).now_or_never().unwrap().unwrap()?;
        Some(found.into_value())
    }

    /// Waits until the condition holds for the document, and returns the document.
    pub async fn until(&self, address: &str, condition: impl Fn(Option<&Value>) -> bool) -> Option<Value> {
        let mut changes = self.node.changes().await.unwrap();
        let waited = tokio::time::timeout(PATIENCE, async {
            loop {
                let now = self.get(address);
                if condition(now.as_ref()) {
                    return now;
                }
                changes.next().await.unwrap();
            }
        });
        let name = self.node.name();
        waited.await.unwrap_or_else(|_| panic!("{name}: {address} stayed {:?}", self.get(address)))
    }

    pub async fn until_equal(&self, address: &str, value: Value) {
        self.until(address, |now| now == Some(&value)).await;
    }

    /// Waits until this node is connected to exactly these peers.
    pub async fn until_connected_to(&self, names: &[&str]) {
        let mut peers = self.watch_peers();
        let connected = |views: &[PeerView]| {
            let mut connected: Vec<String> = views
                .iter()
                .filter(|view| view.state == PeerState::Connected)
                .map(|view| view.name.as_ref().unwrap().to_string())
                .collect();
            connected.sort();
            connected == names
        };
        let waited = tokio::time::timeout(PATIENCE, peers.wait_for(|views| connected(views))).await;
        let (name, peers) = (self.node.name(), self.node.peers());
        assert!(waited.is_ok(), "timeout: {name} connected to {names:?}: {peers:?}");
    }

    /// Stops the node and returns its folder.
    pub async fn stop(self) -> TempDir {
        self.node.shutdown().await;
        self.folder
    }
}
