//! Several engines with stores and document writers, connected without losses. Time stands still while frames are
//! delivered.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use serde_json::Value;

use super::*;
use crate::heads::{ChangeHash, Heads};
use crate::id::{DocId, NodeName};
use crate::limits;
use crate::read::answer;
use crate::store::{ChunkWrite, DocWrite, IndexChanges, MemoryStore, Origin, Store};
use crate::sync::io::Distance;
use crate::wire::{Decoder, Hello};
use crate::write::{self, DocumentWriter, Source, WriteOp, WriteRequest};

pub(super) struct Site {
    pub(super) engine: Engine,
    pub(super) store: MemoryStore,
    replica: DocumentWriter,
    name: NodeName,
    id: EndpointId,
    /// Reasons for which this site has closed connections.
    pub(super) closes: Vec<Disconnect>,
    pub(super) news: Vec<Event>,
    /// Documents in the changes of peers that reached this site's writer.
    pub(super) merged: Vec<DocId>,
    /// Largest number of bytes that waited for one connection at the same time.
    pub(super) unsent_bytes_max: usize,
}

/// A frame that was delivered from one site to another.
#[derive(Debug, Clone)]
pub(super) struct Arrived {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) frame: Frame,
    pub(super) bytes: usize,
}

#[derive(Default)]
pub(super) struct Rig {
    pub(super) sites: Vec<Site>,
    pub(super) now_ms: u64,
    /// Open connections: number, site that dialed, other site.
    open: BTreeMap<u64, (usize, usize)>,
    next: u64,
    wires: BTreeMap<(u64, usize), VecDeque<Bytes>>,
    inputs: VecDeque<(usize, Input)>,
    /// Directions (from, to) in which only [`Rig::take_one`] delivers frames.
    pub(super) stopped: Vec<(usize, usize)>,
    pub(super) arrived: Vec<Arrived>,
}

impl Rig {
    pub(super) fn site(&mut self, name: &str, store: MemoryStore) -> usize {
        let number = self.sites.len();
        let id = EndpointId([number as u8 + 1; 32]);
        let engine = Engine::new(id, Fingerprints::load(&store).unwrap(), number as u64);
        let replica = DocumentWriter::new(&store, [number as u8 + 1; 16]).unwrap();
        self.sites.push(Site {
            engine,
            store,
            replica,
            name: NodeName::new(name).unwrap(),
            id,
            closes: Vec::new(),
            news: Vec::new(),
            merged: Vec::new(),
            unsent_bytes_max: 0,
        });
        number
    }

    /// Lets two sites discover each other.
    pub(super) fn link(&mut self, a: usize, b: usize) {
        for (at, other) in [(a, b), (b, a)] {
            let peer = &self.sites[other];
            let addresses = vec![SocketAddr::from(([127, 0, 0, 1], 1 + other as u16))];
            let seen = Input::Discovered { peer: peer.id, name: Some(peer.name.clone()), addresses };
            self.inputs.push_back((at, seen));
        }
    }

    pub(super) fn put(&mut self, at: usize, doc: &str, value: &Value) {
        let work = WriteOp::Put(value.as_object().unwrap().clone());
        let job = WriteRequest { doc: doc.parse().unwrap(), work, source: Source::Client };
        self.run_jobs(at, vec![job]);
        self.settle();
    }

    fn run_jobs(&mut self, at: usize, jobs: Vec<WriteRequest>) {
        let site = &mut self.sites[at];
        let mut changes = Vec::new();
        let outcomes = site.replica.run_if(&site.store, jobs, 1_700_000_000_000, |outcomes| {
            changes = write::early_changes(outcomes);
            true
        });
        if !changes.is_empty() {
            self.inputs.push_back((at, Input::Writing(changes)));
        }
        self.inputs.push_back((at, Input::Committed(outcomes)));
    }

    pub(super) fn json(&self, at: usize, doc: &str) -> Option<Value> {
        let stored = self.sites[at].store.document(&doc.parse().unwrap()).unwrap()?;
        Some(serde_json::from_str(&stored.json).unwrap())
    }

    /// Delivers one frame in a stopped direction. Returns whether there was one.
    pub(super) fn take_one(&mut self, from: usize, to: usize) -> bool {
        let wires = self.open.iter().filter(|(_, (a, b))| [(*a, *b), (*b, *a)].contains(&(from, to)));
        let Some(number) = wires.map(|(number, _)| *number).next_back() else { return false };
        let was = self.arrived.len();
        self.carry(number, from, to);
        let taken = self.arrived.len() > was;
        self.settle();
        taken
    }

    fn carry(&mut self, number: u64, from: usize, to: usize) -> bool {
        let Some(bytes) = self.wires.get_mut(&(number, from)).and_then(VecDeque::pop_front) else {
            return false;
        };
        let frame = Decoder::default().take(&mut BytesMut::from(&bytes[..])).unwrap().unwrap();
        let conn = ConnId(number);
        let cost = limits::frame_cost_bytes(bytes.len());
        self.arrived.push(Arrived { from, to, frame: frame.clone(), bytes: bytes.len() });
        self.inputs.push_back((from, Input::Sent { conn, bytes: cost }));
        self.inputs.push_back((to, Input::Received { conn, frame }));
        true
    }

    /// Processes everything that needs no time.
    pub(super) fn settle(&mut self) {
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
            let open: Vec<_> = self.open.iter().map(|(number, ends)| (*number, *ends)).collect();
            let mut is_idle = true;
            for (number, (a, b)) in open {
                for (from, to) in [(a, b), (b, a)] {
                    is_idle &= self.stopped.contains(&(from, to)) || !self.carry(number, from, to);
                }
            }
            if is_idle && self.inputs.is_empty() {
                return;
            }
        }
    }

    /// Advances the clock by `ms`, and handles all timers until then.
    pub(super) fn run_for(&mut self, ms: u64) {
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
                let Some(to) = self.sites.iter().position(|site| site.id == peer) else { return };
                self.next += 1;
                let conn = ConnId(self.next);
                self.open.insert(self.next, (at, to));
                for (here, there, dialed) in [(at, to, true), (to, at, false)] {
                    let peer = &self.sites[there];
                    let hello = Hello { name: peer.name.clone(), incarnation: 1 };
                    let admitted = Input::Connected {
                        conn,
                        peer: peer.id,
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
                    Disconnect::Duplicate => Disconnect::Duplicate,
                    other => Disconnect::Other(format!("{other:?}")),
                };
                self.sites[at].closes.push(reason);
                if let Some((a, b)) = self.open.remove(&conn.0) {
                    self.wires.retain(|(number, _), _| *number != conn.0);
                    let other = if a == at { b } else { a };
                    self.inputs.push_back((other, Input::Closed { conn, why }));
                }
            }
            Effect::Merge { conn, from, changes } => {
                let (audience, repair) = (changes.audience.into(), changes.repair);
                let source = Source::Peer { conn, name: from, audience, repair };
                let job = |(doc, chunks)| WriteRequest {
                    doc,
                    work: WriteOp::Merge(chunks),
                    source: source.clone(),
                };
                let jobs: Vec<WriteRequest> = changes.documents.into_iter().map(job).collect();
                self.sites[at].merged.extend(jobs.iter().map(|job| job.doc.clone()));
                self.run_jobs(at, jobs);
            }
            Effect::Read { conn, requests } => {
                let answer = answer(&self.sites[at].store, requests);
                self.inputs.push_back((at, Input::ReadDone { conn, answer }));
            }
            Effect::Parts { .. } => unreachable!("the rig has no far connections"),
            Effect::Notify(event) => self.sites[at].news.push(event),
        }
    }
}

/// Stores any bytes as a document with these heads.
pub(super) fn plant(store: &MemoryStore, doc: &str, chunks: Vec<u8>, head: [u8; 32]) {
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
pub(super) fn store_of(documents: impl IntoIterator<Item = (String, Value)>, actor: u8) -> MemoryStore {
    let store = MemoryStore::default();
    let job = |(doc, value): (String, Value)| WriteRequest {
        doc: doc.parse().unwrap(),
        work: WriteOp::Put(value.as_object().unwrap().clone()),
        source: Source::Client,
    };
    let jobs = documents.into_iter().map(job);
    let outcomes = DocumentWriter::new(&store, [actor; 16]).unwrap().run(&store, jobs, 1_700_000_000_000);
    assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
    store
}
