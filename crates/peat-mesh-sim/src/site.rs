//! A simulated machine: a disk, and a process that can crash and restart.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use peat_mesh_core::clock::{ClockReading, ClockState};
use peat_mesh_core::document::{MarkerKind, Patch, Thresholds};
use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::membership::{Capabilities, Keyring, MemberList, MemberRights, NodeKeys};
use peat_mesh_core::presence::{Label, LocalNode};
use peat_mesh_core::scope::LinkScopes;
use peat_mesh_core::store::{DocumentChange, MemoryStore, Store};
use peat_mesh_core::sync::{Engine, StartOptions};
use peat_mesh_core::take::Take;
use peat_mesh_core::wire::{Hello, PartHash};
use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteOutcome, WriteRequest, marked_collections};
use peat_mesh_core::{DocId, EndpointId, Heads, NodeName};
use peat_mesh_gossip::add_gossip;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Map, Value, json};

use crate::ledger::Mark;
use crate::rows::Knowledge;
use crate::world::{CopyReader, MarkerKeys, OmittedRule};

/// Wall-clock time at the start of a run, in milliseconds since 1970.
pub(crate) const BEGINNING_MS: u64 = 1_700_000_000_000;
/// Time after a start in which discovery lists all peers, in milliseconds.
const DISCOVERY_MS: u64 = 100;
/// Maximum number of writes in one commit.
const BATCH_JOBS_MAX: usize = 1024;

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

/// A write that waits for a commit.
#[derive(Debug)]
pub(crate) enum Ask {
    /// A client's edit. It reads the document right before the commit.
    Edit { op: Op, doc: DocId, edit: Edit },
    /// A client's put, delete or purge.
    Client { op: Op, job: WriteRequest },
    /// Changes of a peer, or a request for a row.
    Merge(WriteRequest),
}

/// What the ledger needs to know about a client's write.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) op: Op,
    pub(crate) mark: Mark,
    /// The client saw no document, so the write replaces everything.
    pub(crate) saw_nothing: bool,
    pub(crate) is_cut: bool,
    /// The document that the client saw.
    pub(crate) over: Option<Map<String, Value>>,
}

/// The documents on a disk, and the numbers of their changes in the ledger.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disk {
    pub(crate) store: MemoryStore,
    pub(crate) known: BTreeMap<DocId, BTreeSet<usize>>,
    pub(crate) rows: BTreeMap<DocId, Knowledge>,
    /// Parts of large changes that have crossed a thin link.
    pub(crate) parts: BTreeMap<PartHash, Bytes>,
    pub(crate) members: Option<Arc<MemberList>>,
}

impl Disk {
    pub(crate) fn copy(&self) -> Self {
        Self { store: self.store.snapshot(), ..self.clone() }
    }
}

/// A commit that is on disk, but not reported yet.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) ops: Vec<Option<Op>>,
    pub(crate) outcomes: Vec<WriteOutcome>,
    /// The new heads of documents that the disk has, although it reported an error.
    pub(crate) unreported: Vec<(DocumentChange, Heads)>,
}

/// The state that is lost when the process is killed.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) engine: Engine,
    pub(crate) writer: DocumentWriter,
    pub(crate) incarnation: u64,
    pub(crate) taken: Take,
    /// The clock of the writer, and the last one of the engine. They differ only if a rule is omitted.
    pub(crate) clock: ClockState,
    pub(crate) decided: ClockState,
    pub(crate) waiting: VecDeque<Ask>,
    pub(crate) committing: bool,
    pub(crate) finished: VecDeque<Finished>,
    pub(crate) told_ms: u64,
    pub(crate) tick_ms: Option<u64>,
    pub(crate) aging_ms: Option<u64>,
    /// When discovery has listed all peers. `None` once the node has caught up.
    pub(crate) listed_ms: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) name: NodeName,
    pub(crate) id: EndpointId,
    pub(crate) address: SocketAddr,
    pub(crate) disk: Disk,
    pub(crate) backup: Option<Disk>,
    /// `None` in a world without handshakes.
    pub(crate) secret: Option<(Arc<Keyring>, NodeKeys)>,
    /// The rights that the node obeys.
    pub(crate) rights: MemberRights,
    /// The sizes at which documents change their form.
    pub(crate) thresholds: Thresholds,
    /// Collections that peers may send and receive.
    pub(crate) scopes: LinkScopes,
    /// Whether the node sends documents without their rules, like those of version 0.1.
    pub(crate) is_old: bool,
    /// Whether the node has no capabilities and does not vouch for its fingerprints, like those of version 0.2.
    pub(crate) omits_vouch: bool,
    /// The capabilities of a node from version 0.3 on.
    pub(crate) known_capabilities: Capabilities,
    /// Whether all commits fail.
    pub(crate) is_disk_full: bool,
    /// Most leaves that the node accepts.
    pub(crate) leaves_count_max: usize,
    pub(crate) leaf_share_bytes: Option<u64>,
    /// The fingerprints of another copy of the disk, which the next start uses.
    pub(crate) stale_fingerprints: Option<Fingerprints>,
    /// Peers with a persistent connection.
    pub(crate) kept: BTreeSet<EndpointId>,
    /// Sequence number of the last change that a client has read.
    pub(crate) followed: u64,
    /// Collections whose eviction began after the last loss of a disk. Otherwise, the lost disk can have confirmed them.
    pub(crate) evicting: BTreeSet<String>,
    /// Number of process starts. Identifies the current process.
    pub(crate) epoch: u64,
    pub(crate) process: Option<Process>,
    /// Error of the wall clock, in milliseconds.
    pub(crate) clock_error_ms: i64,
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

    pub(crate) fn capabilities(&self) -> Capabilities {
        if self.omits_vouch || self.is_old { Capabilities::NONE } else { self.known_capabilities }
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
        let store = &self.disk.store;
        if !marked_collections(store).expect("a store in memory can be read").is_empty() {
            // No older program opens this store.
            self.known_capabilities = Capabilities::ALL;
        }
        let fingerprints = self.stale_fingerprints.take().map_or_else(|| Fingerprints::load(store), Ok);
        let fingerprints = fingerprints.expect("a store in memory can be read");
        peat_mesh_core::adoption::remember_key(store, self.id.tag()).expect("a store in memory keeps notes");
        let mut actor = [0; 16];
        rng.fill(&mut actor);
        actor[8..].copy_from_slice(&self.id.tag().0);
        self.epoch += 1;
        let random: u64 = rng.random();
        let incarnation = if self.is_old { random | 1 << 63 } else { Hello::incarnation(random as u32) };
        let label = |text| Label::new(text).expect("a label that fits");
        let me = LocalNode {
            name: self.name.clone(),
            role: label("node"),
            version: label("0.0.0"),
            epoch: (BEGINNING_MS + now_ms).saturating_add_signed(self.clock_error_ms),
            incarnation,
            started_ms: now_ms,
        };
        let engine = Engine::new(self.id, fingerprints, rng.random()).announcing(me);
        let mut engine = add_gossip(engine, self.id, max_peers);
        engine.set_link_scopes(self.scopes.clone());
        engine.keep(self.kept.clone());
        engine.report_as(self.name.clone());
        if let Some((keyring, _)) = &self.secret {
            let mut list = MemberList::new(keyring);
            self.disk
                .members
                .iter()
                .flat_map(|stored| stored.records())
                .for_each(|record| _ = list.add(record));
            engine.set_members(Arc::new(list), self.rights.clone());
        }
        if self.is_old {
            engine.omit_rules();
        }
        if self.omits_vouch {
            engine.omit_vouch();
        }
        engine.load_sync_checkpoints(store).expect("a store in memory can be read");
        engine.load_rules(store).expect("a store in memory can be read");
        let has_secret = self.secret.as_ref().is_none_or(|(keyring, _)| keyring.secrets().next().is_some());
        // Only a world with keys has leaves, which depend on readiness. Older nodes publish no phase of their start.
        let catches_up = self.secret.is_some() && self.capabilities() != Capabilities::NONE;
        if catches_up {
            engine.begin_catch_up(now_ms, StartOptions::default());
        }
        engine.set_leaves_count_max(self.leaves_count_max);
        engine.count_hidden(&self.rights);
        let clock = engine
            .load_clock(store, has_secret, self.reading(true_ms))
            .expect("a store in memory can be read");
        let rights =
            if omitted == Some(OmittedRule::OneWay) { MemberRights::ALL } else { self.rights.clone() };
        let mut writer = DocumentWriter::new(store, actor)
            .expect("a store in memory can be read")
            .with_rights(rights)
            .with_thresholds(self.thresholds);
        if let Some((keyring, _)) = &self.secret {
            writer =
                writer.with_marker_authority(Arc::new(MarkerKeys { keyring: Arc::clone(keyring), omitted }));
        }
        let order = writer.configure_take(store, Take::ALL).expect("a store in memory can be read");
        let taken = order.take.clone();
        engine.set_take(order);
        self.process = Some(Process {
            engine,
            writer,
            incarnation,
            taken,
            clock,
            decided: clock,
            waiting: VecDeque::new(),
            committing: false,
            finished: VecDeque::new(),
            told_ms: 0,
            tick_ms: None,
            aging_ms: None,
            listed_ms: catches_up.then_some(now_ms + DISCOVERY_MS),
        });
    }
}

impl Process {
    /// Takes the writes for the next commit. An edit waits if this commit merges or purges its document, because the client must
    /// read the result first.
    pub(crate) fn take_batch(&mut self, store: &dyn Store) -> (Vec<WriteRequest>, Vec<Option<Planned>>) {
        let (mut jobs, mut plans) = (Vec::new(), Vec::new());
        let mut merged: BTreeSet<DocId> = BTreeSet::new();
        let mut drafts: BTreeMap<DocId, Option<Map<String, Value>>> = BTreeMap::new();
        while jobs.len() < BATCH_JOBS_MAX {
            match self.waiting.front() {
                None => break,
                Some(Ask::Edit { doc, .. }) if merged.contains(doc) => break,
                Some(_) => {}
            }
            match self.waiting.pop_front() {
                Some(Ask::Merge(job)) => {
                    merged.insert(job.doc.clone());
                    jobs.push(job);
                    plans.push(None);
                }
                Some(Ask::Client { op, job }) if matches!(job.work, WriteOp::Purge(_)) => {
                    let is_cut = job.work == WriteOp::Purge(MarkerKind::Cut);
                    merged.insert(job.doc.clone());
                    jobs.push(job);
                    plans.push(Some(Planned {
                        op,
                        mark: Mark::Free,
                        saw_nothing: false,
                        is_cut,
                        over: None,
                    }));
                }
                Some(Ask::Client { op, job }) => {
                    let (mark, draft) = match &job.work {
                        WriteOp::Put(object) => (Mark::Free, Some(object.clone())),
                        _ => (Mark::Delete, None),
                    };
                    drafts.insert(job.doc.clone(), draft);
                    jobs.push(job);
                    plans.push(Some(Planned { op, mark, saw_nothing: false, is_cut: false, over: None }));
                }
                Some(Ask::Edit { op, doc, edit }) => {
                    let base = drafts.remove(&doc).unwrap_or_else(|| read(store, &doc));
                    let (saw_nothing, over) = (base.is_none(), base.clone());
                    let (object, mark) = edit.apply(op, base.unwrap_or_default());
                    drafts.insert(doc.clone(), Some(object.clone()));
                    let patch =
                        over.as_ref().filter(|_| !doc.is_row()).and_then(|base| edit.first_patch(op, base));
                    jobs.push(WriteRequest::of_client(
                        doc,
                        patch.map_or(WriteOp::Put(object), WriteOp::Patch),
                    ));
                    plans.push(Some(Planned { op, mark, saw_nothing, is_cut: false, over }));
                }
                None => break,
            }
        }
        (jobs, plans)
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
    fn first_patch(self, op: Op, base: &Map<String, Value>) -> Option<Patch> {
        let step = match self {
            Self::Hit if !base.contains_key("hits") => json!({"op": "inc", "path": "/hits"}),
            Self::Line if !base.contains_key("log") => json!({"op": "append", "path": "/log", "value": op.0}),
            _ => return None,
        };
        let steps = json!([step, {"op": "add", "path": format!("/k{}", op.0), "value": op.0}]);
        Some(Patch::steps(steps.to_string().as_bytes()).expect("the steps are valid"))
    }

    fn apply(self, op: Op, mut object: Map<String, Value>) -> (Map<String, Value>, Mark) {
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
