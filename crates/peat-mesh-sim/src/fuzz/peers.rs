//! Runs two nodes that edit documents, while the input cuts their connection and corrupts frames.
//!
//! Corrupt frames stand for a faulty or hostile peer. No node may panic, lose an acknowledged change, or store a
//! document that does not load. After the corruption ends, both nodes must converge.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::heads::ChangeHash;
use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::store::{MemoryStore, Store};
use peat_mesh_core::sync::Engine;
use peat_mesh_core::sync::io::Input as Fact;
use peat_mesh_core::sync::rig::Rig;
use peat_mesh_core::wire::{ChangesFrame, Decoder, Frame};
use peat_mesh_core::write::WriteOp;
use peat_mesh_core::{ConnId, DocId};
use serde_json::{Map, Value};

use super::input::Input;

/// Number of edited documents.
const DOCUMENTS: usize = 4;
/// Maximum number of actions per input.
const ACTIONS_MAX: usize = 150;
/// Time to converge after the last fault, in milliseconds. Longer than the maximum dial backoff.
const HEAL_MS_MAX: u64 = 120_000;
/// Interval between two checks for convergence, in milliseconds.
const STEP_MS: u64 = 50;
/// Maximum number of frames per action. More means that the nodes never stop sending.
const FRAMES_MAX: usize = 20_000;

/// Runs the actions of the input on two nodes.
///
/// # Panics
/// Panics if a node loses an acknowledged change, stores a document that does not load, or does not converge.
pub fn peers(data: &[u8]) {
    let mut input = Input::new(data);
    let mut pair = Pair::new();
    for _ in 0..ACTIONS_MAX {
        if input.is_empty() {
            break;
        }
        pair.act(&mut input);
    }
    pair.heal();
    pair.check();
}

/// Both nodes. Their frames wait until the input delivers them.
struct Pair {
    rig: Rig,
    edits: u64,
    acknowledged: BTreeMap<DocId, BTreeSet<ChangeHash>>,
}

impl Pair {
    fn new() -> Self {
        let mut rig = Rig::default();
        rig.stopped = vec![(0, 1), (1, 0)];
        for name in ["alice", "bob"] {
            rig.site_with(name, MemoryStore::default(), Engine::announcing);
        }
        rig.link(0, 1);
        rig.settle();
        Self { rig, edits: 0, acknowledged: BTreeMap::new() }
    }

    fn act(&mut self, input: &mut Input<'_>) {
        let kind = input.byte();
        let who = usize::from(kind >> 7);
        match kind % 16 {
            0..3 => self.edit(who, doc(input.below(DOCUMENTS))),
            3 => _ = self.write(who, doc(input.below(DOCUMENTS)), WriteOp::Delete),
            4..8 => _ = self.rig.take_one(1 - who, who),
            8..11 => {
                if let Some((conn, frame)) = self.rig.intercept(1 - who, who)
                    && let Some(mangled) = mangle(&frame, input)
                {
                    self.deliver(who, conn, &mangled);
                }
            }
            11 => self.rig.run_for(1 << (input.byte() % 14)),
            12 => self.rig.cut(who),
            13 => {
                self.rig.restart(who, Engine::announcing);
                self.rig.link(0, 1);
            }
            _ => _ = self.deliver_all(),
        }
        self.rig.settle();
    }

    /// Adds a key to a document, as a client does.
    fn edit(&mut self, who: usize, doc: DocId) {
        self.edits += 1;
        let parse = |json: String| serde_json::from_str(&json).expect("what is stored is JSON");
        let mut object: Map<String, Value> = self.json(who, &doc).map(parse).unwrap_or_default();
        object.insert(format!("k{}", self.edits), self.edits.into());
        assert!(self.write(who, doc, WriteOp::Put(object)), "a client's write is accepted");
    }

    /// Returns whether the write was acknowledged.
    fn write(&mut self, who: usize, doc: DocId, work: WriteOp) -> bool {
        let Ok(written) = self.rig.write(who, doc.clone(), work).result else { return false };
        self.acknowledged.entry(doc).or_default().insert(written.heads.as_slice()[0]);
        true
    }

    /// Delivers any bytes to a node. An invalid or incomplete frame ends the connection.
    fn deliver(&mut self, who: usize, conn: ConnId, bytes: &[u8]) {
        let mut bytes = BytesMut::from(bytes);
        while !bytes.is_empty() && self.rig.connections(who).contains(&(conn, 1 - who)) {
            match Decoder::default().take(&mut bytes) {
                Ok(Some(frame)) => self.rig.feed(who, Fact::Received { conn, frame }),
                Ok(None) | Err(_) => self.rig.cut(who),
            }
        }
    }

    /// Delivers up to [`FRAMES_MAX`] frames. Returns whether none is left.
    fn deliver_all(&mut self) -> bool {
        self.rig.arrived.clear();
        (0..FRAMES_MAX / 2).any(|_| [self.rig.take_one(1, 0), self.rig.take_one(0, 1)] == [false; 2])
    }

    /// Ends all faults, reconnects the nodes, and waits until they converge.
    fn heal(&mut self) {
        self.rig.cut(0);
        self.rig.link(0, 1);
        for _ in 0..HEAL_MS_MAX / STEP_MS {
            self.rig.run_for(STEP_MS);
            assert!(self.deliver_all(), "two peers never stop sending");
            let [alice, bob] = [0, 1].map(|who| self.rig.sites[who].engine.fingerprints().summary());
            if alice == bob && !self.rig.connections(0).is_empty() {
                return;
            }
        }
        let states = [0, 1].map(|who| (self.documents(who), self.rig.sites[who].engine.peers()));
        panic!("two peers do not converge: {states:?}");
    }

    fn json(&self, who: usize, doc: &DocId) -> Option<String> {
        self.rig.sites[who].store.document(doc).expect("a store in memory can be read").map(|it| it.json)
    }

    /// Returns the JSON of all documents of a node, and `None` for deleted ones.
    fn documents(&self, who: usize) -> BTreeMap<DocId, Option<String>> {
        let mut all = Vec::new();
        self.rig.sites[who]
            .store
            .for_each_heads(&mut |doc, _| all.push(doc))
            .expect("a store in memory can be read");
        all.into_iter().map(|doc| (doc.clone(), self.json(who, &doc))).collect()
    }

    /// Checks that each document loads, matches its stored JSON, and has all acknowledged changes.
    fn check(&self) {
        for (who, site) in self.rig.sites.iter().enumerate() {
            assert_eq!(site.failed_reads_count, 0, "stored documents can be read");
            let loaded = Fingerprints::load(&site.store).expect("a store in memory can be read");
            assert_eq!(
                site.engine.fingerprints().summary(),
                loaded.summary(),
                "the fingerprints match the disk"
            );
            let load = |doc: &DocId| {
                let chunks = site.store.chunks(doc).expect("a store in memory can be read");
                Document::load(chunks.iter().map(|chunk| &chunk[..]), &ActorId::from([0; 16]))
                    .unwrap_or_else(|error| panic!("{doc} does not load: {error}"))
            };
            for (doc, json) in self.documents(who) {
                let document = load(&doc);
                let found =
                    (!document.is_deleted()).then(|| document.to_json().expect("a document has JSON"));
                assert_eq!(found, json, "{doc} has other JSON than its chunks");
            }
            for (doc, hashes) in &self.acknowledged {
                let document = load(doc);
                assert!(hashes.iter().all(|hash| document.knows(hash)), "node {who} lost a change of {doc}");
            }
        }
        assert_eq!(self.documents(0), self.documents(1), "the documents are equal");
    }
}

fn doc(number: usize) -> DocId {
    DocId::new("d", &number.to_string()).expect("a valid address")
}

/// Changes, removes, duplicates or inserts some bytes of a frame. Returns `None` if the frame is lost.
///
/// Never moves whole changes to another document. A node cannot detect that, because these changes are valid. Two
/// documents that both have the first change of one actor never converge.
fn mangle(frame: &Bytes, input: &mut Input<'_>) -> Option<Bytes> {
    let mut bytes = frame.to_vec();
    for _ in 0..=input.byte() % 4 {
        let kind = input.byte();
        // Half of the changes are in the first 32 bytes, which have the lengths and counts.
        let end = if kind & 8 == 0 { bytes.len().max(1) } else { bytes.len().clamp(1, 32) };
        let at = input.below(end);
        match kind % 8 {
            0 => bytes.truncate(at),
            1 => bytes.insert(at.min(bytes.len()), input.byte()),
            2 if at < bytes.len() => _ = bytes.remove(at),
            3 => bytes.extend_from_within(at.min(bytes.len())..),
            4 => return None,
            // Corrects the length in the header, so that the decoder reads the body.
            5 if bytes.len() > 6 => {
                let body = (bytes.len() - 6) as u32;
                bytes[2..6].copy_from_slice(&body.to_be_bytes());
            }
            6 if at < bytes.len() => bytes[at] = input.byte(),
            _ if at < bytes.len() => bytes[at] ^= 1 << (input.byte() % 8),
            _ => {}
        }
    }
    (!is_misnamed(frame, &bytes)).then(|| bytes.into())
}

fn is_misnamed(frame: &[u8], mangled: &[u8]) -> bool {
    let changes = |bytes: &[u8]| -> Vec<(DocId, Bytes)> {
        let mut stream = BytesMut::from(bytes);
        let mut found = Vec::new();
        while let Ok(Some(frame)) = Decoder::default().take(&mut stream) {
            if let Frame::Changes(ChangesFrame { documents, .. }) = frame {
                found.extend(documents);
            }
        }
        found
    };
    let real = changes(frame);
    changes(mangled).iter().any(|(doc, chunks)| {
        let is_another = |(other, real): &(DocId, Bytes)| other != doc && shares_a_chunk(real, chunks);
        real.iter().any(is_another)
    })
}

/// Returns whether two sequences of chunks have a chunk in common, by its magic bytes and checksum.
fn shares_a_chunk(real: &[u8], chunks: &[u8]) -> bool {
    const MARK: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
    let heads = chunks.windows(8).filter(|head| head[..4] == MARK);
    heads.into_iter().any(|head| real.windows(8).any(|other| other == head))
}
