//! The mesh in memory, for tests and fuzz targets of all crates: engines with stores and document writers.
//!
//! Connections lose nothing, and time stands still while frames are delivered. `peat-mesh-sim` has delays and faults.

#![allow(clippy::unwrap_used, reason = "only tests run this, and a panic fails them")]

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use serde_json::Value;

use crate::heads::{ChangeHash, Heads};
use crate::id::{ConnId, Distance, DocId, EndpointId, NodeName};
use crate::index::fingerprints::Fingerprints;
use crate::presence::{Label, LocalNode};
use crate::read::answer;
use crate::store::{ChunkWrite, DocWrite, IndexChanges, MemoryStore, Origin, Store};
use crate::sync::Engine;
use crate::sync::io::{DialError, Disconnect, Effect, Event, Input};
use crate::wire::{Decoder, Frame, Hello};
use crate::write::{DocumentWriter, Source, WriteOp, WriteOutcome, WriteRequest};
use crate::{limits, write};

/// Wall-clock time at the start of a test, in milliseconds since 1970.
const BEGINNING_MS: u64 = 1_700_000_000_000;

/// One node of a [`Rig`].
#[derive(Debug)]
pub struct Site {
    /// The engine of the present run.
    pub engine: Engine,
    /// The store, which survives a restart.
    pub store: MemoryStore,
    writer: DocumentWriter,
    hello: Hello,
    /// The sites whose connections this site has closed, with the reasons.
    pub closes: Vec<(usize, Disconnect)>,
    /// Dialed peers that do not exist.
    pub failed_dials: Vec<EndpointId>,
    /// Number of documents that could not be read for a peer.
    pub failed_reads_count: usize,
    /// All events of the engine.
    pub events: Vec<Event>,
    /// Documents in the changes of peers that reached this site's writer.
    pub merged: Vec<DocId>,
    /// Largest number of bytes that waited for one connection at the same time.
    pub unsent_bytes_max: usize,
}

/// A frame that was delivered from one site to another.
#[derive(Debug, Clone)]
pub struct Arrived {
    /// The sending site.
    pub from: usize,
    /// The receiving site.
    pub to: usize,
    /// The decoded frame.
    pub frame: Frame,
    /// The length of the encoded frame.
    pub bytes: usize,
}

/// Sites, and the connections between them. Sites have numbers from 0.
#[derive(Debug, Default)]
pub struct Rig {
    /// All sites, by number.
    pub sites: Vec<Site>,
    /// The clock of all sites.
    pub now_ms: u64,
    /// Open connections: number, site that dialed, other site.
    open: BTreeMap<u64, (usize, usize)>,
    next: u64,
    wires: BTreeMap<(u64, usize), VecDeque<Bytes>>,
    inputs: VecDeque<(usize, Input)>,
    /// Directions (from, to) in which frames wait for [`Rig::take_one`] or [`Rig::intercept`].
    pub stopped: Vec<(usize, usize)>,
    /// All delivered frames, in their order.
    pub arrived: Vec<Arrived>,
}

impl Rig {
    /// Adds a site, and returns its number.
    pub fn site(&mut self, name: &str, store: MemoryStore) -> usize {
        self.site_with(name, store, |engine, _| engine)
    }

    /// Adds a site. `configure` gets its new engine, and what this engine can announce.
    pub fn site_with(
        &mut self,
        name: &str,
        store: MemoryStore,
        configure: impl FnOnce(Engine, LocalNode) -> Engine,
    ) -> usize {
        let number = self.sites.len();
        let hello = Hello { name: NodeName::new(name).unwrap(), incarnation: 1 };
        self.sites.push(self.start(number, hello, store, configure));
        number
    }

    /// Crashes a site, and starts it with the same store. It then knows no peers.
    pub fn restart(&mut self, at: usize, configure: impl FnOnce(Engine, LocalNode) -> Engine) {
        self.cut(at);
        self.inputs.retain(|(site, _)| *site != at);
        let Site { hello, store, failed_reads_count, .. } = &self.sites[at];
        let hello = Hello { incarnation: hello.incarnation + 1, ..hello.clone() };
        let started = self.start(at, hello, store.clone(), configure);
        self.sites[at] = Site { failed_reads_count: *failed_reads_count, ..started };
    }

    fn start(
        &self,
        number: usize,
        hello: Hello,
        store: MemoryStore,
        configure: impl FnOnce(Engine, LocalNode) -> Engine,
    ) -> Site {
        let me = LocalNode {
            name: hello.name.clone(),
            role: Label::new("node").unwrap(),
            version: Label::new("0.0.0").unwrap(),
            epoch: BEGINNING_MS + self.now_ms,
            incarnation: hello.incarnation,
            started_ms: self.now_ms,
        };
        let mut actor = [number as u8 + 1; 16];
        actor[..8].copy_from_slice(&hello.incarnation.to_be_bytes());
        Site {
            engine: configure(
                Engine::new(id(number), Fingerprints::load(&store).unwrap(), number as u64),
                me,
            ),
            writer: DocumentWriter::new(&store, actor).unwrap(),
            store,
            hello,
            closes: Vec::new(),
            failed_dials: Vec::new(),
            failed_reads_count: 0,
            events: Vec::new(),
            merged: Vec::new(),
            unsent_bytes_max: 0,
        }
    }

    /// Lets two sites discover each other.
    pub fn link(&mut self, a: usize, b: usize) {
        for (at, other) in [(a, b), (b, a)] {
            let name = Some(self.sites[other].hello.name.clone());
            let addresses = vec![SocketAddr::from(([127, 0, 0, 1], 1 + other as u16))];
            self.inputs.push_back((at, Input::Discovered { peer: id(other), name, addresses }));
        }
    }

    /// Returns the connections of a site, each with the site at its other end. The newest is last.
    pub fn connections(&self, at: usize) -> Vec<(ConnId, usize)> {
        let own = self.open.iter().filter(|(_, (a, b))| *a == at || *b == at);
        own.map(|(number, (a, b))| (ConnId(*number), if *a == at { *b } else { *a })).collect()
    }

    /// Breaks all connections of a site. Frames on their way are lost.
    pub fn cut(&mut self, at: usize) {
        for (conn, _) in self.connections(at) {
            let why = Disconnect::Other("cut".to_owned());
            self.close(at, conn, why.clone());
            self.inputs.push_back((at, Input::Closed { conn, why }));
        }
    }

    /// Ends a connection, and reports that to the other site. Returns that site; `None` if the connection had ended.
    fn close(&mut self, at: usize, conn: ConnId, why: Disconnect) -> Option<usize> {
        let (a, b) = self.open.remove(&conn.0)?;
        self.wires.retain(|(number, _), _| *number != conn.0);
        let other = if a == at { b } else { a };
        self.inputs.push_back((other, Input::Closed { conn, why }));
        Some(other)
    }

    /// Passes an input to a site, and processes all that follows.
    pub fn feed(&mut self, at: usize, input: Input) {
        self.inputs.push_back((at, input));
        self.settle();
    }

    /// Replaces a document, as a client does.
    pub fn put(&mut self, at: usize, doc: &str, value: &Value) {
        self.write(at, doc.parse().unwrap(), WriteOp::Put(value.as_object().unwrap().clone()));
    }

    /// Commits a write of a client, and processes all that follows.
    pub fn write(&mut self, at: usize, doc: DocId, work: WriteOp) -> WriteOutcome {
        let outcomes = self.commit(at, vec![WriteRequest::of_client(doc, work)]);
        let outcome = outcomes[0].clone();
        self.feed(at, Input::Committed(outcomes));
        outcome
    }

    fn commit(&mut self, at: usize, jobs: Vec<WriteRequest>) -> Vec<WriteOutcome> {
        let site = &mut self.sites[at];
        let mut changes = Vec::new();
        let outcomes = site.writer.run_if(&site.store, jobs, BEGINNING_MS, |outcomes| {
            changes = write::early_changes(outcomes);
            true
        });
        if !changes.is_empty() {
            self.inputs.push_back((at, Input::Writing(changes)));
        }
        outcomes
    }

    /// Returns the content of a live document.
    pub fn json(&self, at: usize, doc: &str) -> Option<Value> {
        let stored = self.sites[at].store.document(&doc.parse().unwrap()).unwrap()?;
        Some(serde_json::from_str(&stored.json).unwrap())
    }

    /// Delivers one frame in a stopped direction. Returns whether there was one.
    pub fn take_one(&mut self, from: usize, to: usize) -> bool {
        let taken = self.carry(from, to);
        self.settle();
        taken
    }

    /// Removes the next frame of a direction from its connection, without delivering it.
    pub fn intercept(&mut self, from: usize, to: usize) -> Option<(ConnId, Bytes)> {
        let mut connections = self.connections(from).into_iter().filter(|(_, other)| *other == to);
        let (conn, bytes) = connections
            .find_map(|(conn, _)| Some((conn, self.wires.get_mut(&(conn.0, from))?.pop_front()?)))?;
        self.inputs.push_back((from, Input::Sent { conn, bytes: limits::frame_cost_bytes(bytes.len()) }));
        Some((conn, bytes))
    }

    fn carry(&mut self, from: usize, to: usize) -> bool {
        let Some((conn, bytes)) = self.intercept(from, to) else { return false };
        let frame = Decoder::default().take(&mut BytesMut::from(&bytes[..])).unwrap().unwrap();
        self.arrived.push(Arrived { from, to, frame: frame.clone(), bytes: bytes.len() });
        self.inputs.push_back((to, Input::Received { conn, frame }));
        true
    }

    /// Processes everything that needs no time.
    pub fn settle(&mut self) {
        loop {
            while let Some((at, input)) = self.inputs.pop_front() {
                for effect in self.sites[at].engine.handle(self.now_ms, input) {
                    self.effect(at, effect);
                }
                let unsent =
                    self.sites[at].engine.sessions.values().map(|link| link.outbox.unsent_bytes()).max();
                let site = &mut self.sites[at];
                site.unsent_bytes_max = site.unsent_bytes_max.max(unsent.unwrap_or(0));
            }
            let open: Vec<_> = self.open.values().copied().collect();
            let mut is_idle = true;
            for (a, b) in open {
                for (from, to) in [(a, b), (b, a)] {
                    is_idle &= self.stopped.contains(&(from, to)) || !self.carry(from, to);
                }
            }
            if is_idle && self.inputs.is_empty() {
                return;
            }
        }
    }

    /// Advances the clock by `ms`, and handles all timers until then.
    pub fn run_for(&mut self, ms: u64) {
        let until_ms = self.now_ms + ms;
        self.settle();
        loop {
            let wakeups = self.sites.iter().enumerate();
            let next = wakeups.filter_map(|(at, site)| Some((site.engine.next_wakeup()?, at))).min();
            let Some((at_ms, at)) = next.filter(|(at_ms, _)| *at_ms <= until_ms) else { break };
            // The clock advances even if an engine always asks for an immediate wakeup.
            self.now_ms = at_ms.max(self.now_ms + 1);
            self.inputs.push_back((at, Input::Tick));
            self.settle();
        }
        self.now_ms = self.now_ms.max(until_ms);
    }

    fn effect(&mut self, at: usize, effect: Effect) {
        match effect {
            Effect::Dial { peer, .. } => {
                let Some(to) = (0..self.sites.len()).find(|number| id(*number) == peer) else {
                    self.sites[at].failed_dials.push(peer);
                    return self
                        .inputs
                        .push_back((at, Input::DialFailed { peer, error: DialError::NoAnswer }));
                };
                self.next += 1;
                let conn = ConnId(self.next);
                self.open.insert(self.next, (at, to));
                for (here, there, dialed) in [(at, to, true), (to, at, false)] {
                    let hello = self.sites[there].hello.clone();
                    let admitted = Input::Connected {
                        conn,
                        peer: id(there),
                        hello,
                        dialed,
                        address: None,
                        distance: Distance::Unknown,
                    };
                    self.inputs.push_back((here, admitted));
                }
            }
            Effect::Send { conn, frame } => self.wires.entry((conn.0, at)).or_default().push_back(frame),
            Effect::Close { conn, reason } => {
                let why = match &reason {
                    Disconnect::Violation { reason, .. } => Disconnect::Other(reason.clone()),
                    known => known.clone(),
                };
                if let Some(other) = self.close(at, conn, why) {
                    self.sites[at].closes.push((other, reason));
                }
            }
            Effect::Merge { conn, from, met, is_authority, changes } => {
                let (audience, repair) = (changes.audience.into(), changes.repair);
                let source = Source::Peer { conn, name: from, audience, repair, met, is_authority };
                let job = |(doc, chunks)| WriteRequest::new(doc, WriteOp::Merge(chunks), source.clone());
                let jobs: Vec<WriteRequest> = changes.documents.into_iter().map(job).collect();
                self.sites[at].merged.extend(jobs.iter().map(|job| job.doc.clone()));
                let outcomes = self.commit(at, jobs);
                self.inputs.push_back((at, Input::Committed(outcomes)));
            }
            Effect::Read { conn, requests } => {
                let answer = answer(&self.sites[at].store, requests);
                self.sites[at].failed_reads_count += answer.failed.len();
                self.inputs.push_back((at, Input::ReadDone { conn, answer: Box::new(answer) }));
            }
            Effect::Receipt { .. } => unreachable!("the rig has no leaves"),
            Effect::Evict(_) => unreachable!("the rig takes all collections"),
            Effect::Rows(_) | Effect::Clock(_) | Effect::Replace(_) => {}
            Effect::Parts { .. } => unreachable!("the rig has no far connections"),
            Effect::Notify(event) => self.sites[at].events.push(event),
        }
    }
}

/// Returns the id of the site with this number. Ids sort like the numbers.
pub fn id(number: usize) -> EndpointId {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&(number as u64).to_be_bytes());
    EndpointId(id)
}

/// Stores any bytes as a document with these heads.
pub fn plant(store: &MemoryStore, doc: &str, chunks: Vec<u8>, head: [u8; 32]) {
    let write = DocWrite {
        doc: doc.parse().unwrap(),
        seq: store.last_seq().unwrap() + 1,
        heads: Heads::new(vec![ChangeHash(head)]),
        json: Some("{}".to_owned()),
        chunk: ChunkWrite::Replace(chunks.into()),
        origin: Origin::Local,
        changed_ms: 0,
        index: IndexChanges::default(),
        plain: None,
    };
    store.commit(&[write]).unwrap();
}

/// Returns a store with these documents.
pub fn store_of(documents: impl IntoIterator<Item = (String, Value)>, actor: u8) -> MemoryStore {
    let store = MemoryStore::default();
    let job = |(doc, value): (String, Value)| {
        WriteRequest::of_client(doc.parse().unwrap(), WriteOp::Put(value.as_object().unwrap().clone()))
    };
    let jobs = documents.into_iter().map(job);
    let outcomes = DocumentWriter::new(&store, [actor; 16]).unwrap().run(&store, jobs, BEGINNING_MS);
    assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
    store
}
