//! A simulated machine: a disk, and a process that can crash and restart.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use peat_mesh_core::access::AccessSettings;
use peat_mesh_core::clock::{ClockReading, ClockState};
use peat_mesh_core::document::{Patch, Thresholds};
use peat_mesh_core::membership::{Keyring, ListRecord, MemberList, MemberRights, NodeKeys};
use peat_mesh_core::open::{NodeCore, NodeSetup, Omissions, open};
use peat_mesh_core::presence::{Label, LocalNode};
use peat_mesh_core::retention::{RetentionProgress, RetentionWalk};
use peat_mesh_core::scope::LinkScopes;
use peat_mesh_core::store::{MemoryStore, Store};
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::sync::{Engine, StartOptions};
use peat_mesh_core::take::Take;
use peat_mesh_core::wire::{Hello, PartHash};
use peat_mesh_core::write::{CommitReport, WriteOutcome, WriteQueue};
use peat_mesh_core::{DocId, EndpointId, NodeName};
use peat_mesh_gossip::gossip_for;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Map, Value, json};

pub(crate) use crate::asks::{Ask, Planned};
use crate::ledger::Mark;
use crate::membership::{LeafKeeper, LeafPast, SecretFile};
use crate::rows::Knowledge;
use crate::world::{ClockPast, CopyReader, MarkerKeys, OmittedRule};

/// Wall-clock time at the start of a run, in milliseconds since 1970.
pub(crate) const BEGINNING_MS: u64 = 1_700_000_000_000;
/// Time after a start in which discovery lists all peers, in milliseconds.
const DISCOVERY_MS: u64 = 100;

/// Number of a machine, in the order of creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Site(pub(crate) usize);

/// Number of a client's request, in the order of creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Op(pub(crate) usize);

/// A kind of change by a client. Each edit also adds a unique key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edit {
    /// Adds only the unique key.
    Field,
    /// Adds the unique key to the object `nested`.
    Nested,
    /// Sets the register `status`.
    Status,
    /// Increments the counter `hits`.
    Hit,
    /// Inserts an element into the list `log`.
    Line,
    /// Appends a word to the text `note`.
    Note,
}

/// The documents on a disk, and the numbers of their changes in the ledger.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disk {
    pub(crate) store: MemoryStore,
    pub(crate) known: BTreeMap<DocId, BTreeSet<usize>>,
    pub(crate) rows: BTreeMap<DocId, Knowledge>,
    /// The writes of rows that the node has moved to its file of replaced content. It has them, but cannot send them.
    pub(crate) saved_writes: BTreeSet<(DocId, usize)>,
    /// Parts of large changes that have crossed a thin link.
    pub(crate) parts: BTreeMap<PartHash, Bytes>,
    pub(crate) members: Option<Arc<MemberList>>,
    /// The stored records that are not in that list, because other secrets have signed them.
    pub(crate) unused_records: Vec<ListRecord>,
    /// The file with the membership of a leaf.
    pub(crate) kept: Option<Vec<u8>>,
    pub(crate) past: LeafPast,
    /// Whether a peer has told the time to a node with this disk.
    pub(crate) has_had_peer: bool,
    /// In a copy: the error of the clock of its machine when it was made, in milliseconds.
    pub(crate) copied_error_ms: i64,
    /// The running time that has counted for retention, and what it was at the last change of each document.
    pub(crate) counted: Duration,
    pub(crate) changed: BTreeMap<DocId, Duration>,
}

impl Disk {
    pub(crate) fn copy(&self) -> Self {
        Self { store: self.store.snapshot(), ..self.clone() }
    }
}

/// The requests of a page of retention, and the place of its walk after them.
type RetentionPage = (Vec<Op>, RetentionProgress);
pub(crate) type SiteReport = CommitReport<Option<Op>, RetentionPage>;

/// A step of the writer that the engine and the clients have not heard of yet.
#[derive(Debug)]
pub(crate) struct Told {
    pub(crate) input: Input,
    pub(crate) answers: Vec<(Op, WriteOutcome)>,
}

/// The state that is lost when the process is killed.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) engine: Engine,
    /// `None` unless the node is a leaf.
    pub(crate) keeper: Option<Box<LeafKeeper>>,
    pub(crate) queue: WriteQueue<Option<Op>, RetentionPage>,
    /// The rules that apply to clients: those of the last report.
    pub(crate) access: AccessSettings,
    pub(crate) walk: RetentionWalk,
    pub(crate) is_walking: bool,
    pub(crate) incarnation: u64,
    pub(crate) taken: Take,
    /// The clock of the writer, and the last one of the engine. They differ only if a rule is omitted.
    pub(crate) clock: ClockState,
    pub(crate) decided: ClockState,
    pub(crate) waiting: VecDeque<Ask>,
    /// The writes in the queue that have no outcome yet.
    pub(crate) plans: Vec<Planned>,
    /// Whether a turn for waiting writes is scheduled.
    pub(crate) committing: bool,
    /// Whether a document of a peer has not fitted on the disk, and the writer has not reported new space since.
    pub(crate) has_rejected: bool,
    pub(crate) told: VecDeque<Told>,
    pub(crate) told_ms: u64,
    pub(crate) tick_ms: Option<u64>,
    pub(crate) upkeep_ms: Option<u64>,
    /// The right time at which a leaf has last stored what its hub has, in milliseconds since 1970.
    pub(crate) confirmed_ms: u64,
    /// When discovery has listed all peers. `None` once the node has caught up.
    pub(crate) listed_ms: Option<u64>,
    /// When the node has last checked whether it has caught up, and whether an input has come since.
    pub(crate) looked: Option<(u64, bool)>,
}

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) name: NodeName,
    pub(crate) id: EndpointId,
    pub(crate) address: SocketAddr,
    /// Further addresses, at which only devices dial the node.
    pub(crate) ports: BTreeSet<SocketAddr>,
    pub(crate) disk: Disk,
    pub(crate) backup: Option<Disk>,
    /// `None` in a world without handshakes.
    pub(crate) file: Option<SecretFile>,
    /// The lines and the keys of the last start.
    pub(crate) secret: Option<(Arc<Keyring>, NodeKeys)>,
    /// The rights that the node obeys.
    pub(crate) rights: MemberRights,
    /// Those of its clients, which lack the former rights of a leaf.
    pub(crate) client_rights: MemberRights,
    /// The sizes at which documents change their form.
    pub(crate) thresholds: Thresholds,
    pub(crate) backlog_count_min: u64,
    pub(crate) coalescing_count_min: usize,
    /// Collections that peers may send and receive.
    pub(crate) scopes: LinkScopes,
    /// Whether all commits fail.
    pub(crate) is_disk_failing: bool,
    /// Most leaves that the node accepts.
    pub(crate) leaves_count_max: usize,
    pub(crate) leaf_share_bytes: Option<u64>,
    /// The device's own sync interval, in milliseconds.
    pub(crate) sync_interval_ms: Option<u64>,
    /// Whether a client of each process waits for a hub.
    pub(crate) needs_hub: bool,
    /// Peers with a persistent connection.
    pub(crate) kept: BTreeSet<EndpointId>,
    /// Sequence number of the last change that a client has read.
    pub(crate) followed: u64,
    /// Collections whose eviction began after the last loss of a disk. Otherwise, the lost disk can have confirmed them.
    pub(crate) evicting: BTreeSet<String>,
    /// What the node has removed under an order, each with whether a hub had its writes then, or has lost them after its proof.
    pub(crate) removed: Vec<(DocId, bool)>,
    /// The rows that the node has given up while it could not read them, because other nodes had replaced them.
    pub(crate) outdated: BTreeSet<DocId>,
    /// Number of process starts. Identifies the current process.
    pub(crate) epoch: u64,
    pub(crate) process: Option<Process>,
    /// Error of the wall clock, in milliseconds.
    pub(crate) clock_error_ms: i64,
    pub(crate) clock: ClockPast,
    /// The power fails after this many further commits.
    pub(crate) commits_left: Option<usize>,
    /// The right time at the last start, in milliseconds since 1970.
    pub(crate) started_ms: u64,
    /// The readers of collections. They begin again with each other disk, which has other positions.
    pub(crate) readers: BTreeMap<String, CopyReader>,
}

impl Machine {
    /// Returns the clocks at a right time, in milliseconds since 1970.
    pub(crate) fn reading(&self, true_ms: u64) -> ClockReading {
        ClockReading {
            running_ms: true_ms - self.started_ms,
            wall_ms: true_ms.saturating_add_signed(self.clock_error_ms),
        }
    }

    pub(crate) fn copy_disk(&self) -> Disk {
        Disk { copied_error_ms: self.clock_error_ms, ..self.disk.copy() }
    }

    /// Starts a process on this disk, at a time of the simulation and a right time.
    pub(crate) fn start(
        &mut self,
        rng: &mut StdRng,
        (now_ms, true_ms): (u64, u64),
        max_peers: usize,
        omitted: Option<OmittedRule>,
    ) {
        self.started_ms = true_ms;
        let (keeper, members) = (self.read_secret_file(rng), self.read_members(omitted));
        let store = &self.disk.store;
        let mut actor = [0; 16];
        rng.fill(&mut actor);
        self.epoch += 1;
        let incarnation = Hello::incarnation(rng.random::<u64>() as u32);
        let label = |text| Label::new(text).expect("a label that fits");
        let me = LocalNode {
            name: self.name.clone(),
            role: label("node"),
            version: label("1.0.0"),
            epoch: (BEGINNING_MS + now_ms).saturating_add_signed(self.clock_error_ms),
            incarnation,
            started_ms: now_ms,
        };
        let authority =
            self.secret.as_ref().map(|(keyring, _)| MarkerKeys { keyring: Arc::clone(keyring), omitted });
        // Only a world with keys has leaves, which depend on readiness.
        let catches_up = self.secret.is_some();
        let setup = NodeSetup {
            actor: std::array::from_fn(|at| actor[at]),
            reading: self.reading(true_ms),
            presence: Some(me),
            members,
            rights: self.rights.clone(),
            present_rights: Some(self.client_rights.clone()),
            standing: keeper.as_ref().map(|it| it.kept.standing()),
            authority: authority.map(|keys| Arc::new(keys) as Arc<_>),
            gossip: Some(gossip_for(self.id, max_peers)),
            link_scopes: self.scopes.clone(),
            kept: self.kept.clone(),
            leaves_count_max: self.leaves_count_max,
            sync_interval_ms: self.sync_interval_ms,
            catch_up: catches_up.then(|| (now_ms, StartOptions::default())),
            thresholds: self.thresholds,
            backlog_count_min: self.backlog_count_min,
            coalescing_count_min: self.coalescing_count_min,
            omissions: Omissions {
                rights: omitted == Some(OmittedRule::OneWay),
                queue: if let Some(OmittedRule::Queue(rule)) = omitted { Some(rule) } else { None },
                clock: if let Some(OmittedRule::Clock(rule)) = omitted { Some(rule) } else { None },
            },
            ..NodeSetup::new(self.id, rng.random())
        };
        let NodeCore { engine, queue, clock, take: taken } =
            open(store, setup, &mut None).expect("a store in memory can be read");
        self.process = Some(Process {
            engine,
            keeper,
            queue,
            access: AccessSettings::load(store).expect("a store in memory can be read"),
            walk: RetentionWalk::load(store).expect("a store in memory can be read"),
            is_walking: false,
            incarnation,
            taken,
            clock,
            decided: clock,
            waiting: VecDeque::new(),
            committing: false,
            has_rejected: false,
            plans: Vec::new(),
            told: VecDeque::new(),
            told_ms: 0,
            tick_ms: None,
            upkeep_ms: None,
            confirmed_ms: 0,
            looked: None,
            listed_ms: catches_up.then_some(now_ms + DISCOVERY_MS),
        });
    }
}

pub(crate) fn read(store: &dyn Store, doc: &DocId) -> Option<Map<String, Value>> {
    let stored = store.document(doc).expect("a store in memory can be read")?;
    Some(serde_json::from_str(&stored.json).expect("a stored document is a JSON object"))
}

impl Edit {
    /// All kinds of edits.
    pub const ALL: [Self; 6] = [Self::Field, Self::Nested, Self::Status, Self::Hit, Self::Line, Self::Note];

    /// Returns the edit as a patch if it creates a counter or list, so that nodes exchange blanks.
    pub(crate) fn first_patch(self, op: Op, base: &Map<String, Value>) -> Option<Patch> {
        let step = match self {
            Self::Hit if !base.contains_key("hits") => json!({"op": "inc", "path": "/hits"}),
            Self::Line if !base.contains_key("log") => json!({"op": "append", "path": "/log", "value": op.0}),
            _ => return None,
        };
        let steps = json!([step, {"op": "add", "path": format!("/k{}", op.0), "value": op.0}]);
        Some(Patch::steps(steps.to_string().as_bytes()).expect("the steps are valid"))
    }

    pub(crate) fn apply(self, op: Op, mut object: Map<String, Value>) -> (Map<String, Value>, Mark) {
        let (key, value) = (format!("k{}", op.0), json!(op.0));
        let field = |object: &mut Map<String, Value>, name: &str, new: &dyn Fn(&Value) -> Value| {
            let old = object.get(name).cloned().unwrap_or_default();
            object.insert(name.to_owned(), new(&old));
        };
        match self {
            Self::Field => {}
            Self::Nested => {
                let mut nested = match object.remove("nested") {
                    Some(Value::Object(nested)) => nested,
                    _ => Map::new(),
                };
                nested.insert(key.clone(), value);
                object.insert("nested".to_owned(), nested.into());
                return (object, Mark::Nested(key));
            }
            // A reference to a blob, so that the documents have keys in an index.
            Self::Status => {
                field(&mut object, "status", &|_| json!({ "$blob": format!("{:064x}", op.0 % 16) }));
            }
            Self::Hit => field(&mut object, "hits", &|old| {
                let hits = old.get("$counter").and_then(Value::as_i64).unwrap_or_default();
                json!({ "$counter": hits + 1 })
            }),
            Self::Line => field(&mut object, "log", &|old| {
                let mut lines = old.as_array().cloned().unwrap_or_default();
                lines.insert(lines.len() / 2, json!(op.0));
                lines.into()
            }),
            Self::Note => field(&mut object, "note", &|old| {
                let text = old.get("$text").and_then(Value::as_str).unwrap_or_default();
                json!({ "$text": format!("{text} {}", op.0) })
            }),
        }
        object.insert(key.clone(), value);
        (object, Mark::Root(key))
    }
}
