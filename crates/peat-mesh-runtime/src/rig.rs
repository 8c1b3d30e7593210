//! A node without a network: a store in memory, the real writer, and two peers that do not exist.

#![allow(
    clippy::unwrap_used,
    clippy::new_without_default,
    missing_docs,
    reason = "only tests use this module"
)]

mod blobs;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

use peat_mesh_core::clock::ClockReading;
use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::open::{NodeCore, NodeSetup, open};
use peat_mesh_core::presence::{Label, LinkReport, LocalNode, NodeRecord, PathKind, PathStats};
use peat_mesh_core::store::MemoryStore;
use peat_mesh_core::sync::Engine;
use peat_mesh_core::sync::io::{DialError, Effect, Event, Input, WaitFor};
use peat_mesh_core::wire::{Frame, HEADER_BYTES, Hello};
use peat_mesh_core::write::{Source, WriteOp, WriteRequest};
use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName};
use serde_json::{Map, Value};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub use self::blobs::Staged;
use crate::node::lives::Lives;
use crate::node::publisher::Publisher;
use crate::node::{Diagnostics, EngineQuery, EngineReply, KnownRules, Shared, WriterCommand};
use crate::runtime::writer::{WriterChannels, WriterEvent, WriterThread};
use crate::tasks::spawn_blocking;
use crate::{Blobs, CheckName, FormationSecret, Node, Path, PeerDetails, ReadinessCheck, Receipt};

/// How long a test waits for an event that must happen.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Changes that the broadcast of the rig keeps for slow readers.
pub const BROADCAST_CHANGES: usize = 4;

pub const CONNECTED: EndpointId = EndpointId([0xab; 32]);
pub const UNNAMED: EndpointId = EndpointId([0xcd; 32]);
const LOST: EndpointId = EndpointId([0xef; 32]);

/// The secret of the formation.
pub fn secret() -> FormationSecret {
    FormationSecret::parse(&"A".repeat(43)).unwrap()
}

/// Returns the text of a token.
pub fn signed(name: &str, rights: &str) -> String {
    secret().token_key().sign(&crate::Token::new(name, rights.parse().unwrap()).unwrap())
}

#[derive(Debug)]
pub struct Rig {
    node: Node,
    pub store: MemoryStore,
    pub blobs: Arc<Staged>,
    pub events: broadcast::Sender<Event>,
    pub stopping: CancellationToken,
    writes: mpsc::Sender<WriterCommand>,
    writer: JoinHandle<()>,
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.writer.abort();
    }
}

struct Fixed {
    ready: bool,
}

impl Diagnostics for Fixed {
    fn path(&self, conn: ConnId) -> Option<Path> {
        assert_eq!(conn, ConnId(7));
        let address = Some("10.0.0.2:11204".parse().unwrap());
        let measure = PathStats { path: PathKind::Direct, address, rtt_us: 123, loss_per_mille: 20 };
        Some(Path { measure, bytes_sent: 5_000, bytes_received: 6_000 })
    }

    fn details(&self, peer: EndpointId) -> PeerDetails {
        if peer != CONNECTED {
            return PeerDetails::default();
        }
        PeerDetails {
            metadata: [("site".to_owned(), "harbour".to_owned())].into(),
            relay_url: Some("https://relay.example".to_owned()),
        }
    }

    fn bound_addresses(&self) -> Vec<SocketAddr> {
        vec!["0.0.0.0:11204".parse().unwrap()]
    }

    fn stalled(&self) -> Option<String> {
        (!self.ready).then(|| "the writer is stalled".to_owned())
    }

    fn set_online(&self, _is_online: bool) {}

    fn is_online(&self) -> bool {
        true
    }

    fn checks(&self) -> Vec<ReadinessCheck> {
        let check =
            |name: CheckName, ok| ReadinessCheck { name, ok, detail: format!("detail of {}", name.as_str()) };
        vec![check(CheckName::Store, true), check(CheckName::Sockets, self.ready)]
    }
}

/// Returns the core of a node with two peers. `alpha/peat-mesh-1` is connected and has reported the node `beta/lost`. `UNNAMED` is
/// not connected, and its name is unknown.
fn core<C, G>(store: &MemoryStore, reading: ClockReading) -> NodeCore<C, G> {
    let label = |text| Label::new(text).unwrap();
    let me = LocalNode {
        name: NodeName::new("peat-mesh-0").unwrap(),
        role: label("node"),
        version: label("0.1.0"),
        epoch: 1,
        incarnation: 2,
        started_ms: 0,
    };
    let authority = Some(secret().keyring().clone() as Arc<_>);
    let setup =
        NodeSetup { reading, presence: Some(me), authority, ..NodeSetup::new(EndpointId([1; 32]), 7) };
    let mut core = open(store, setup, &mut None).unwrap();
    let engine = &mut core.engine;
    let name = NodeName::new("alpha/peat-mesh-1").unwrap();
    engine.handle(
        0,
        peat_mesh_core::rig::connected(
            ConnId(7),
            CONNECTED,
            Hello { name, incarnation: 3 },
            true,
            Some("10.0.0.2:11204".parse().unwrap()),
        ),
    );
    let addresses = vec!["10.0.0.3:11204".parse().unwrap()];
    engine.handle(0, Input::Discovered { peer: UNNAMED, name: None, addresses });
    engine.handle(500, Input::Tick);
    engine.handle(600, Input::DialFailed { peer: UNNAMED, error: DialError::Other("no answer".to_owned()) });
    let address = Some("10.0.0.2:11204".parse().unwrap());
    let measure = PathStats { path: PathKind::Direct, address, rtt_us: 123, loss_per_mille: 20 };
    engine.handle(700, Input::Measured { conn: ConnId(7), measure: measure.clone() });
    let record = |origin, name, links: Vec<LinkReport>| NodeRecord {
        origin,
        name: NodeName::new(name).unwrap(),
        role: label("gateway"),
        version: label("0.1.0"),
        stamp: peat_mesh_core::presence::RecordVersion { epoch: 1, incarnation: 3, sequence: 1 },
        is_here: true,
        age_ms: 0,
        uptime_ms: 60_000,
        links_total: links.len() as u64,
        links,
    };
    let link =
        LinkReport { peer: EndpointId([1; 32]).tag(), is_silent: false, measure, kind: Default::default() };
    let records =
        vec![record(CONNECTED, "alpha/peat-mesh-1", vec![link]), record(LOST, "beta/lost", Vec::new())];
    engine.handle(700, Input::Received { conn: ConnId(7), frame: Frame::Presence(records) });
    core
}

impl Rig {
    pub fn new() -> Self {
        Self::with_peer(true, false)
    }

    /// Creates a node. `agrees`: whether the connected peer confirms everything. If not, it never answers.
    pub fn with_peer(ready: bool, agrees: bool) -> Self {
        Self::with_clock(ready, agrees, None)
    }

    /// Creates a node whose clock stands still. A version depends on the second of its write, so only such nodes make equal ones.
    pub fn stopped_at(wall_ms: u64) -> Self {
        Self::with_clock(true, false, Some(ClockReading { running_ms: 0, wall_ms }))
    }

    /// Moves a clock that stands still forward.
    pub fn set_time(&self, wall_ms: u64) {
        self.node.shared().clock.stopped_at.as_ref().unwrap().send_modify(|reading| {
            *reading = ClockReading { running_ms: reading.running_ms + wall_ms - reading.wall_ms, wall_ms };
        });
    }

    fn with_clock(ready: bool, agrees: bool, stopped_at: Option<ClockReading>) -> Self {
        let store = MemoryStore::new();
        let (events, stopping) = (broadcast::channel(4).0, CancellationToken::new());
        let blobs: Arc<Staged> = Arc::default();
        let mut clock = crate::node::NodeClock::default();
        clock.stopped_at = stopped_at.map(watch::Sender::new);
        let clock = Arc::new(clock);
        let NodeCore { engine, queue, clock: state, .. } = core(&store, clock.reading());
        clock.state.send_replace(state);
        let changes = Arc::new(Publisher::new(&store, queue.writer(), BROADCAST_CHANGES));
        let (writer, WriterChannels { writes, committed, .. }) = WriterThread::new(
            queue,
            Arc::new(store.clone()),
            Arc::clone(&clock),
            Arc::clone(&changes),
            Handle::current(),
        );
        let shared = Shared {
            health: watch::channel(None).1,
            usage: None,
            name: NodeName::new("peat-mesh-0").unwrap(),
            endpoint: EndpointId([1; 32]),
            device_id: "00112233445566778899aabbccddeeff".to_owned(),
            token_key: secret().token_key(),
            members: crate::node::MemberHandle::without_runtime(secret()),
            started: Instant::now(),
            clock,
            store: RwLock::new(Some(Arc::new(store.clone()))),
            lives: Lives::new(7),
            names: Default::default(),
            absent_peers: Default::default(),
            blobs: Arc::clone(&blobs) as Arc<dyn Blobs>,
            blob_store: None,
            blob_safety: None,
            compaction: crate::node::compaction::CompactionHandle::new(watch::channel(false).1),
            commands: writes.clone(),
            changes,
            live: Arc::default(),
            turns: Default::default(),
            space: Default::default(),
            retention: Default::default(),
            has_met_hub: Default::default(),
            reads: Arc::default(),
            events: events.clone(),
            peers: watch::channel(Arc::new(engine.peers())).1,
            fleet: watch::channel(Default::default()).1,
            sleep: Default::default(),
            topology: watch::channel(Arc::new(engine.topology())).1,
            faults: watch::channel(Arc::new(engine.faults())).1,
            diagnostics: Arc::new(Fixed { ready }),
            known_rules: KnownRules::new(true),
            first_sync: crate::node::first_sync::FirstSyncNote::default(),
            apply: Arc::default(),
            stopping: stopping.clone(),
            servers: Mutex::default(),
        };
        let mut mesh = Mesh { engine, started: shared.started, agrees, asked: 0 };
        if agrees {
            // Answers the probe that the engine sent when the connection was made.
            mesh.feed(Input::Received { conn: ConnId(7), frame: Frame::InStep { round: 1 } });
        }
        let writer = tokio::spawn(async { _ = tokio::join!(write(writer), mesh.run(committed)) });
        let node = Node::new(Arc::new(shared), None);
        Self { node, store, blobs, events, stopping, writes, writer }
    }

    /// Stops the writer, as at the end of a shutdown, when the HTTP server can still have a request.
    pub fn stop_writing(&self) {
        self.writer.abort();
    }

    pub fn node(&self) -> Node {
        self.node.clone()
    }

    pub async fn put(&self, address: &str, value: u64) -> Receipt {
        let doc = doc(address);
        self.node().collection(doc.collection()).unwrap().put(doc.key(), &object(value)).await.unwrap()
    }

    pub async fn delete(&self, address: &str) -> Receipt {
        let doc = doc(address);
        self.node().collection::<Value>(doc.collection()).unwrap().delete(doc.key()).await.unwrap()
    }

    /// Writes a document that was received from a peer.
    pub async fn receive(&self, doc: &str, from: &str) {
        let mut document = Document::new(&ActorId::from([9; 16]));
        let changes = document.put(&object(1), 0).unwrap().unwrap();
        let source = Source::Peer {
            conn: ConnId(7),
            name: NodeName::new(from).unwrap(),
            audience: Arc::new([]),
            repair: false,
            met: Default::default(),
            is_authority: false,
        };
        let request = WriteRequest::new(doc.parse().unwrap(), WriteOp::Merge(changes), source);
        let (reply, outcome) = oneshot::channel();
        self.writes.send(WriterCommand::Write { request, reply }).await.unwrap();
        outcome.await.unwrap().result.unwrap();
    }
}

pub fn object(value: u64) -> Map<String, Value> {
    Map::from_iter([("value".to_owned(), value.into())])
}

pub fn doc(text: &str) -> DocId {
    text.parse().unwrap()
}

pub async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("the event did not happen in time")
}

/// Runs the writer of a node without a thread of its own. A paused clock would jump while such a thread works, but it waits for a
/// blocking task.
async fn write(mut writer: WriterThread) {
    loop {
        writer.wait().await;
        let turned = spawn_blocking(move || writer.turn().then_some(writer)).await;
        let Ok(Some(running)) = turned else { return };
        writer = running;
    }
}

/// Replaces the driver of a node, and the connected peer.
struct Mesh {
    engine: Engine,
    started: Instant,
    agrees: bool,
    asked: u64,
}

impl Mesh {
    async fn run(mut self, mut events: mpsc::Receiver<WriterEvent>) {
        while let Some(event) = events.recv().await {
            match event {
                WriterEvent::Writing(changes) => self.feed(Input::Writing(changes)),
                WriterEvent::News(news) => self.feed(news.into()),
                WriterEvent::Asked(query) => self.answer(query).await,
                WriterEvent::Taken(reply) => _ = reply.send(Ok(())),
            }
        }
    }

    fn feed(&mut self, input: Input) {
        let now_ms = 1_000 + self.started.elapsed().as_millis() as u64;
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            for effect in self.engine.handle(now_ms, input) {
                let Effect::Send { conn, frame } = effect else { continue };
                let frame = Frame::decode(frame[0], frame.slice(HEADER_BYTES..)).unwrap();
                let answer = match frame {
                    Frame::Probe { round, .. } => Frame::InStep { round },
                    Frame::Confirm { id, .. } => Frame::Confirmed { id },
                    _ => continue,
                };
                if self.agrees {
                    inputs.push(Input::Received { conn, frame: answer });
                }
            }
        }
    }

    async fn answer(&mut self, query: EngineQuery) {
        let EngineQuery { what, peers, until, reply } = query;
        self.asked += 1;
        let wait = self.asked;
        let is_step = what == WaitFor::Sync;
        let mut is_enough = matches!(what, WaitFor::Rule { .. });
        self.feed(Input::Wait { wait, what });
        while !is_enough && Instant::now() < until && !reply.is_closed() {
            tokio::time::sleep(Duration::from_millis(1)).await;
            self.feed(Input::Tick);
            is_enough = match peers {
                _ if is_step => self.engine.is_in_step(wait),
                Some(peers) => self.engine.confirmed_by(wait).count() >= peers,
                None => self.engine.is_held_by_all(wait),
            };
        }
        let (replicas, peers) =
            (self.engine.confirmed_by(wait).cloned().collect(), self.engine.holding(wait));
        let documents = self.engine.fingerprints().len();
        let _ = reply.send(EngineReply {
            is_enough,
            is_dropped: self.engine.is_dropped(wait),
            documents,
            replicas,
            peers,
        });
    }
}
