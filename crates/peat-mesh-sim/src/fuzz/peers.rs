//! Runs nodes that edit documents and rows, while the input breaks the connection between two of them and corrupts its frames.
//!
//! Corrupt frames stand for a faulty or hostile peer, hub or leaf. `checks` has what must hold all the same.
//!
//! The first byte of the input selects the nodes. Alice has the secret, and the faults are on her link to Bob.
//!
//! | bits | meaning |
//! |---|---|
//! | 0 | the link is far |
//! | 1 | Bob is a leaf |
//! | 2 | Carol has an honest link to Alice. She is a hub if Bob is a leaf, and otherwise a leaf |
//! | 3 | the nodes have synced before the first action |

mod checks;
mod corrupt;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use peat_mesh_core::heads::{ChangeHash, Heads};
use peat_mesh_core::latest::RowExpiry;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::rig::{Rig, RigLink};
use peat_mesh_core::store::{MemoryStore, Store};
use peat_mesh_core::sync::io::Input as Fact;
use peat_mesh_core::wire::Decoder;
use peat_mesh_core::write::{WriteError, WriteOp, WriteOptions, WriteRequest};
use peat_mesh_core::{ConnId, DocId};
use serde_json::{Map, Value, json};

use super::input::Input;

const ALICE: usize = 0;
const BOB: usize = 1;
const CAROL: usize = 2;
/// What a leaf reads and writes. Collections whose names end with `s` have rows.
const LEAF_RIGHTS: [&str; 2] = ["d,rs,down,downs,own/bob", "d,rs,up,ups,own/bob"];
/// The edited documents.
const DOCUMENTS: [&str; 16] = [
    "d/0",
    "d/1",
    "d/2",
    "d/3",
    "rs~/0",
    "rs~/1",
    "down/0",
    "downs~/0",
    "downs~/1",
    "up/0",
    "ups~/0",
    "ups~/1",
    "own/bob:0",
    "own/eve:0",
    "hidden/0",
    "_rules/d",
];
/// Maximum number of actions per input.
const ACTIONS_MAX: usize = 150;
/// Time to converge after the last fault, in milliseconds. Longer than the maximum dial backoff.
const HEAL_MS_MAX: u64 = 120_000;
/// Interval between two checks for convergence, in milliseconds.
const STEP_MS: u64 = 50;
/// Time in which new nodes exchange all their kinds of frames, in milliseconds.
const FIRST_SYNC_MS: u64 = 12_000;
/// Maximum number of frames per action. More means that the nodes never stop sending.
const FRAMES_MAX: usize = 20_000;

/// Runs the actions of the input. Returns the names of the corrupt and forged frames that an engine has got.
///
/// # Panics
/// Panics if a node loses an acknowledged change, stores a document that does not load, exceeds the rights of a leaf, or does
/// not converge.
pub fn peers(data: &[u8]) -> BTreeSet<&'static str> {
    let mut input = Input::new(data);
    let mut nodes = Nodes::new(input.byte());
    for _ in 0..ACTIONS_MAX {
        if input.is_empty() {
            break;
        }
        nodes.act(&mut input);
    }
    nodes.heal();
    nodes.check();
    nodes.foreign
}

/// All nodes. The frames between Alice and Bob wait until the input delivers them.
struct Nodes {
    rig: Rig,
    link: RigLink,
    bob_rights: MemberRights,
    edits: u64,
    /// The changes of documents with history that clients have made.
    acknowledged: BTreeMap<DocId, BTreeSet<ChangeHash>>,
    /// The heads after the last write of a client of Alice.
    written_by_alice: BTreeMap<DocId, Heads>,
    /// The rows that a client has given a deadline, after which they can leave the store.
    expiring: BTreeSet<DocId>,
    /// The last valid frame of each kind, from any link.
    seen: BTreeMap<u8, Bytes>,
    foreign: BTreeSet<&'static str>,
}

impl Nodes {
    fn new(setup: u8) -> Self {
        let link = if setup & 1 == 0 { RigLink::Near } else { RigLink::Far };
        let is_leaf = setup & 2 != 0;
        let rights = MemberRights::new(LEAF_RIGHTS[0], LEAF_RIGHTS[1]).expect("valid rights");
        let mut rig = Rig::default();
        rig.stopped = vec![(ALICE, BOB), (BOB, ALICE)];
        for name in &["alice", "bob", "carol"][..if setup & 4 == 0 { 2 } else { 3 }] {
            rig.site_with(name, MemoryStore::default(), |setup| setup);
        }
        let (acknowledged, written_by_alice, expiring, foreign) = Default::default();
        let seen = corrupt::rare_frames().map(|frame| (frame[0], frame)).into();
        let bob_rights = if is_leaf { rights.clone() } else { MemberRights::ALL };
        let mut nodes =
            Self { rig, link, bob_rights, edits: 0, acknowledged, written_by_alice, expiring, seen, foreign };
        for collection in ["rs", "downs", "ups"] {
            let setting = json!({ "history": "latest" }).as_object().cloned().unwrap_or_default();
            let doc = DocId::new("_collections", collection).expect("a valid address");
            nodes.write(ALICE, WriteRequest::of_client(doc, WriteOp::Put(setting)));
        }
        if let Some(leaf) = is_leaf.then_some(BOB).or(nodes.has_carol().then_some(CAROL)) {
            nodes.rig.link(ALICE, leaf, RigLink::Leaf(rights));
        }
        nodes.link_all();
        nodes.rig.settle();
        if setup & 8 != 0 {
            nodes.sync_first();
        }
        nodes
    }

    fn has_carol(&self) -> bool {
        self.rig.sites.len() > CAROL
    }

    fn link_all(&mut self) {
        self.rig.link(ALICE, BOB, self.link.clone());
        if self.has_carol() {
            self.rig.link(ALICE, CAROL, RigLink::Near);
        }
    }

    fn sync_first(&mut self) {
        for doc in ["rs~/0", "downs~/0"] {
            self.edit(ALICE, doc.parse().expect("a valid address"), None);
        }
        let stopped = std::mem::take(&mut self.rig.stopped);
        self.rig.run_for(FIRST_SYNC_MS);
        // A leaf names its anchors only on a later connection.
        self.rig.disconnect(ALICE);
        self.rig.run_for(FIRST_SYNC_MS);
        self.rig.stopped = stopped;
    }

    fn act(&mut self, input: &mut Input<'_>) {
        self.note_arrived();
        let kind = input.byte();
        let who = usize::from(kind >> 7);
        let variant = (kind >> 4) % 8;
        match (kind % 16, variant) {
            (0..3, _) => {
                let ttl_ms = (variant >= 6).then(|| 1 << (input.byte() % 16));
                self.edit(who, self.doc(input), ttl_ms);
            }
            (3, _) => _ = self.write(who, WriteRequest::of_client(self.doc(input), WriteOp::Delete)),
            (4..8, _) => _ = self.rig.take_one(1 - who, who),
            (8..11, 0..3) => {
                if let Some((conn, frame)) = self.rig.intercept(1 - who, who) {
                    let corrupt = match variant {
                        0 => corrupt::mangle(&frame, input),
                        _ => Some(corrupt::rewrite(&frame, input)),
                    };
                    self.deliver(who, conn, &corrupt.unwrap_or_default());
                }
            }
            (8..11, 3..6) => {
                // Also in the other direction, so that a leaf sends the frames of a hub.
                if let Some((_, frame)) = self.seen.range(input.byte() % corrupt::KINDS_COUNT..).next() {
                    self.insert(who, &corrupt::rewrite(frame, input));
                }
            }
            (8..11, _) => self.insert(who, &corrupt::forge(input)),
            (11, _) => self.rig.run_for(1 << (input.byte() % 14)),
            (12, _) => self.rig.disconnect(who),
            (13, _) => {
                self.rig.restart(who);
                self.link_all();
            }
            _ => _ = self.deliver_all(),
        }
        self.rig.settle();
    }

    fn doc(&self, input: &mut Input<'_>) -> DocId {
        DOCUMENTS[input.below(DOCUMENTS.len())].parse().expect("a valid address")
    }

    /// Adds a key to a document, as a client does. `ttl_ms` applies to a row.
    fn edit(&mut self, who: usize, doc: DocId, ttl_ms: Option<u64>) {
        self.edits += 1;
        let parse = |json: String| serde_json::from_str(&json).expect("what is stored is JSON");
        let mut object: Map<String, Value> = self.json(who, &doc).map(parse).unwrap_or_default();
        object.insert(format!("k{}", self.edits), self.edits.into());
        let expiry = ttl_ms.filter(|_| doc.is_row()).map(RowExpiry::After);
        self.expiring.extend(expiry.map(|_| doc.clone()));
        let request = WriteRequest::of_client(doc, WriteOp::Put(object));
        let request = request.with(WriteOptions { expiry, ..WriteOptions::default() });
        if let Some(Err(error)) = self.write(who, request) {
            panic!("a client's write is refused: {error}");
        }
    }

    /// Returns `None` for a write outside the rights of the node, which its API would refuse.
    fn write(&mut self, who: usize, request: WriteRequest) -> Option<Result<(), WriteError>> {
        let doc = request.doc.clone();
        if who == BOB && !self.bob_rights.may_write_document(&doc) {
            return None;
        }
        Some(self.rig.request(who, request).result.map(|written| {
            if !doc.is_row() {
                self.acknowledged.entry(doc.clone()).or_default().insert(written.heads.as_slice()[0]);
            }
            if who == ALICE {
                self.written_by_alice.insert(doc, written.heads);
            }
        }))
    }

    /// Delivers a frame that the other node has not sent, if the two are connected.
    fn insert(&mut self, who: usize, frame: &[u8]) {
        if let Some(conn) = self.connection() {
            self.deliver(who, conn, frame);
        }
    }

    /// Returns the newest connection between Alice and Bob.
    fn connection(&self) -> Option<ConnId> {
        self.rig.connections(BOB).into_iter().rfind(|(_, other)| *other == ALICE).map(|(conn, _)| conn)
    }

    /// Delivers any bytes to a node. An invalid or incomplete frame ends the connection.
    fn deliver(&mut self, who: usize, conn: ConnId, bytes: &[u8]) {
        let mut bytes = BytesMut::from(bytes);
        while !bytes.is_empty() && self.rig.connections(who).contains(&(conn, 1 - who)) {
            match Decoder::default().take(&mut bytes) {
                Ok(Some(frame)) => {
                    self.foreign.insert(frame.name());
                    self.rig.feed(who, Fact::Received { conn, frame });
                }
                Ok(None) | Err(_) => self.rig.disconnect(BOB),
            }
        }
    }

    fn note_arrived(&mut self) {
        let frames = self.rig.arrived.drain(..).map(|arrived| arrived.frame.encode());
        self.seen.extend(frames.map(|frame| (frame[0], frame)));
    }

    /// Delivers up to [`FRAMES_MAX`] frames. Returns whether none is left.
    fn deliver_all(&mut self) -> bool {
        (0..FRAMES_MAX / 2)
            .any(|_| [self.rig.take_one(BOB, ALICE), self.rig.take_one(ALICE, BOB)] == [false; 2])
    }

    /// Ends all faults, reconnects the nodes, and waits until they converge.
    fn heal(&mut self) {
        self.rig.disconnect(BOB);
        self.link_all();
        self.rig.settle();
        if self.has_moved_changes() {
            return;
        }
        for _ in 0..HEAL_MS_MAX / STEP_MS {
            self.rig.arrived.clear();
            self.rig.run_for(STEP_MS);
            assert!(self.deliver_all(), "two peers never stop sending");
            if self.connection().is_some() && self.difference().is_none() {
                return;
            }
        }
        let peers = [ALICE, BOB].map(|who| self.rig.sites[who].engine.peers());
        panic!("two peers do not converge: {:?} {peers:?}", self.difference());
    }

    fn json(&self, who: usize, doc: &DocId) -> Option<String> {
        self.rig.sites[who].store.document(doc).expect("a store in memory can be read").map(|it| it.json)
    }
}
