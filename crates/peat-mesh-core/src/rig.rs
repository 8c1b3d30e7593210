//! The mesh in memory, for tests and fuzz targets of all crates: engines with stores and document writers.
//!
//! Connections lose nothing, and time stands still while frames are delivered. `peat-mesh-sim` has delays and faults.
//! All sites have the keys of one formation, and greet each other as real nodes do.

#![allow(clippy::unwrap_used, reason = "only tests run this, and a panic fails them")]

mod link;
mod site;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde_json::Value;

#[cfg(test)]
pub(crate) use self::link::lone_engine;
pub use self::link::{RigLink, RigMember, admission, connected};
pub use self::site::Site;
use crate::heads::{ChangeHash, Heads};
use crate::id::{ConnId, DocId, EndpointId};
use crate::limits;
use crate::open::NodeSetup;
use crate::read::answer;
use crate::store::{ChunkWrite, DocWrite, IndexChanges, MemoryStore, Origin, Store};
use crate::sync::io::{DialError, Disconnect, Effect, Input, merge_requests};
use crate::wire::{Decoder, Frame};
use crate::write::{DocumentWriter, WriteOp, WriteOutcome, WriteRequest};

/// Wall-clock time at the start of a test, in milliseconds since 1970. A node takes a clock before 2025 as not set.
const BEGINNING_MS: u64 = 1_800_000_000_000;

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
    /// The kind of the link between two sites, the smaller number first. Sites that find each other otherwise have the default.
    links: BTreeMap<(usize, usize), RigLink>,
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
    /// Adds a site that publishes no presence, and returns its number.
    pub fn site(&mut self, name: &str, store: MemoryStore) -> usize {
        self.site_with(name, store, |setup| NodeSetup { presence: None, ..setup })
    }

    /// Adds a site. At each start, `configure` can change its setup.
    pub fn site_with(
        &mut self,
        name: &str,
        store: MemoryStore,
        configure: impl Fn(NodeSetup) -> NodeSetup + 'static,
    ) -> usize {
        let (number, member) = (self.sites.len(), RigMember::with_secret(name));
        self.sites.push(Site::start((number, self.now_ms), member, store, Arc::new(configure)));
        number
    }

    /// Crashes a site, and starts it with the same store. It then knows no peers.
    pub fn restart(&mut self, at: usize) {
        self.disconnect(at);
        self.inputs.retain(|(site, _)| *site != at);
        let old = &self.sites[at];
        let mut member = old.member.clone();
        member.hello.incarnation += 1;
        let mut site = Site::start((at, self.now_ms), member, old.store.clone(), Arc::clone(&old.configure));
        site.failed_reads_count = old.failed_reads_count;
        self.sites[at] = site;
    }

    /// Lets two sites discover each other. Their next connections are of this kind. No site discovers a leaf.
    pub fn link(&mut self, a: usize, b: usize, kind: RigLink) {
        if let RigLink::Leaf(rights) = &kind
            && self.sites[b].member.keys.rights() != rights.clone().leaf(true)
        {
            self.sites[b].member = self.sites[b].member.invited(rights.clone());
            self.restart(b);
        }
        self.links.insert((a.min(b), a.max(b)), kind);
        for (at, other) in [(a, b), (b, a)] {
            let member = &self.sites[other].member;
            if !member.keys.rights().is_leaf() {
                let name = Some(member.hello.name.clone());
                let addresses = vec![SocketAddr::from(([127, 0, 0, 1], 1 + other as u16))];
                self.inputs.push_back((at, Input::Discovered { peer: member.id(), name, addresses }));
            }
        }
    }

    /// Returns the connections of a site, each with the site at its other end. The newest is last.
    pub fn connections(&self, at: usize) -> Vec<(ConnId, usize)> {
        let own = self.open.iter().filter(|(_, (a, b))| *a == at || *b == at);
        own.map(|(number, (a, b))| (ConnId(*number), if *a == at { *b } else { *a })).collect()
    }

    /// Breaks all connections of a site. Frames on their way are lost.
    pub fn disconnect(&mut self, at: usize) {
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
        self.request(at, WriteRequest::of_client(doc, work))
    }

    /// Commits a request, and processes all that follows.
    pub fn request(&mut self, at: usize, request: WriteRequest) -> WriteOutcome {
        self.sites[at].queue.push(request, ());
        self.run_writer(at);
        self.settle();
        self.sites[at].answer.take().unwrap()
    }

    fn run_writer(&mut self, at: usize) {
        let inputs = self.sites[at].write(self.now_ms);
        self.queue(at, inputs);
    }

    fn queue(&mut self, at: usize, inputs: impl IntoIterator<Item = Input>) {
        self.inputs.extend(inputs.into_iter().map(|input| (at, input)));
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
                for effect in self.sites[at].handle(self.now_ms, input) {
                    self.effect(at, effect);
                }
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
            let next = wakeups.filter_map(|(at, site)| Some((site.next_wakeup(self.now_ms)?, at))).min();
            let Some((at_ms, at)) = next.filter(|(at_ms, _)| *at_ms <= until_ms) else { break };
            // The clock advances even if an engine always asks for an immediate wakeup.
            self.now_ms = at_ms.max(self.now_ms + 1);
            self.run_writer(at);
            self.queue(at, [Input::Tick]);
            self.settle();
        }
        self.now_ms = self.now_ms.max(until_ms);
    }

    fn dial(&mut self, at: usize, peer: EndpointId) {
        let Some(to) = self.sites.iter().position(|site| site.member.id() == peer) else {
            self.sites[at].failed_dials.push(peer);
            return self.inputs.push_back((at, Input::DialFailed { peer, error: DialError::NoAnswer }));
        };
        self.next += 1;
        self.open.insert(self.next, (at, to));
        let kind = self.links.get(&(at.min(to), at.max(to))).cloned().unwrap_or_default();
        for (here, there) in [(at, to), (to, at)] {
            let [own_list, peer_list] = [here, there].map(|site| self.sites[site].engine.members().unwrap());
            let peer = (&self.sites[there].member, &**peer_list);
            self.queue(here, [kind.handshake(ConnId(self.next), own_list, peer, here == at)]);
        }
    }

    fn effect(&mut self, at: usize, effect: Effect) {
        let site = &mut self.sites[at];
        match effect {
            Effect::Dial { peer, .. } => self.dial(at, peer),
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
            // The simulator coalesces writes.
            Effect::Commit => {}
            Effect::Merge { conn, from, met, is_authority, one_way, changes, .. } => {
                let jobs = merge_requests(conn, from, met, is_authority, &one_way, changes);
                site.merged.extend(jobs.iter().map(|job| job.doc.clone()));
                site.queue.push_frame(jobs.into());
                self.run_writer(at);
            }
            // The simulator carries the questions of leaves.
            Effect::Ask { .. } | Effect::TryHubs(_) | Effect::Answer { .. } => {}
            Effect::Replace(jobs) => {
                site.queue.push_frame(jobs.into());
                self.run_writer(at);
            }
            Effect::Read { conn, requests } => {
                let answer = answer(&site.store, requests);
                site.failed_reads_count += answer.failed.len();
                self.inputs.push_back((at, Input::ReadDone { conn, answer: Box::new(answer) }));
            }
            Effect::Receipt { conn, draft } => {
                let receipt = draft.complete(&site.store, &|_| false);
                self.inputs.push_back((at, Input::ReceiptDone { conn, receipt }));
            }
            Effect::OfferFiles(_) => {}
            Effect::FinishFiles { conn } => self.inputs.push_back((at, Input::FilesFinished { conn })),
            Effect::Parts { conn, work } => {
                let reply = work.run(&site.store, &mut site.parts);
                self.queue(at, reply.map(|reply| Input::PartsDone { conn, reply }));
            }
            Effect::Clock(clock) => {
                site.clock = clock;
                self.run_writer(at);
            }
            Effect::Rows(note) => site.queue.take_note(&site.store, note).unwrap(),
            Effect::Evict(_) | Effect::Withdrawal(_) => unreachable!("the rig takes all collections"),
            Effect::Notify(event) => site.events.push(event),
        }
    }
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
