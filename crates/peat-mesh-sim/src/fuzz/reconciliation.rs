//! Checks that reconciliation finds the same differences as a comparison of two maps.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use peat_mesh_core::heads::{ChangeHash, Heads};
use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::open::{NodeSetup, open};
use peat_mesh_core::read::{ReadReply, ReadRequest};
use peat_mesh_core::rig::connected;
use peat_mesh_core::store::MemoryStore;
use peat_mesh_core::sync::Engine;
use peat_mesh_core::sync::io::{Effect, Input as Fact};
use peat_mesh_core::wire::{Decoder, Hello, Want};
use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName};

use super::input::Input;

/// Maximum number of documents that both nodes have.
const COMMON_MAX: usize = 3_000;
/// Maximum number of documents that differ.
const DIFFERENT_MAX: usize = 300;
/// Maximum number of steps of a reconciliation: the probe, up to 32 splits, the list and the requests.
const STEPS_MAX: usize = 36;

type Model = BTreeMap<DocId, Heads>;

/// Runs one reconciliation between two nodes, whose documents come from the input.
///
/// # Panics
/// Panics if the reconciliation does not end, or does not find exactly the differences.
pub fn reconciliation(data: &[u8]) {
    let mut input = Input::new(data);
    let (left, right) = models(&mut input);
    let mut engines = [engine(1, &left), engine(2, &right)];
    let mut found = [Found::default(), Found::default()];
    let mut frames: [VecDeque<bytes::BytesMut>; 2] = Default::default();
    for (number, dialed) in [(0, true), (1, false)] {
        let far = if number == 0 { 2 } else { 1 };
        let hello = Hello { name: name(far), incarnation: u64::from(far) };
        let peer = EndpointId([far; 32]);
        let effects = engines[number].handle(0, connected(CONN, peer, hello, dialed, None));
        let documents = [&left, &right][number];
        perform(&mut engines[number], documents, effects, &mut frames[1 - number], &mut found[number]);
    }
    let mut steps = 0;
    while frames.iter().any(|frames| !frames.is_empty()) {
        steps += 1;
        assert!(steps <= STEPS_MAX, "the reconciliation does not end");
        // A node receives all waiting frames before the other node receives its answers.
        for number in 0..2 {
            for mut frame in std::mem::take(&mut frames[number]) {
                let frame = Decoder::default().take(&mut frame).ok().flatten();
                let frame = frame.expect("a node sends whole frames that can be decoded");
                let effects = engines[number].handle(0, Fact::Received { conn: CONN, frame });
                let documents = [&left, &right][number];
                perform(
                    &mut engines[number],
                    documents,
                    effects,
                    &mut frames[1 - number],
                    &mut found[number],
                );
            }
        }
    }
    let [mine, theirs] = found;
    let only = |some: &Model, other: &Model| -> BTreeSet<DocId> {
        some.keys().filter(|doc| !other.contains_key(*doc)).cloned().collect()
    };
    assert_eq!(mine.whole, only(&left, &right), "documents only on the first node are sent whole");
    assert_eq!(theirs.whole, only(&right, &left), "documents only on the second node are sent whole");
    let is_changed = |doc: &&DocId| right.get(*doc).is_some_and(|heads| *heads != left[*doc]);
    let changed: BTreeSet<DocId> = left.keys().filter(is_changed).cloned().collect();
    let asked: BTreeSet<DocId> = mine.asked.union(&theirs.asked).cloned().collect();
    assert_eq!(asked, changed, "documents that differ are requested");
}

const CONN: ConnId = ConnId(1);

#[derive(Default)]
struct Found {
    whole: BTreeSet<DocId>,
    asked: BTreeSet<DocId>,
}

fn name(number: u8) -> NodeName {
    NodeName::new(&format!("node-{number}")).expect("a valid name")
}

fn engine(number: u8, model: &Model) -> Engine {
    let mut fingerprints = Fingerprints::default();
    for (doc, heads) in model {
        fingerprints.set(doc, heads);
    }
    let setup = NodeSetup::new(EndpointId([number; 32]), u64::from(number));
    open::<(), ()>(&MemoryStore::new(), setup, &mut Some(fingerprints))
        .expect("a store in memory can be read")
        .engine
}

/// Performs the effects of an `Engine`: queues its frames, and records its read requests. The replies have heads, but no changes.
fn perform(
    engine: &mut Engine,
    documents: &Model,
    effects: Vec<Effect>,
    out: &mut VecDeque<bytes::BytesMut>,
    found: &mut Found,
) {
    let mut effects = VecDeque::from(effects);
    while let Some(effect) = effects.pop_front() {
        match effect {
            Effect::Send { frame, .. } => {
                let bytes = peat_mesh_core::limits::frame_cost_bytes(frame.len());
                out.push_back(bytes::BytesMut::from(&frame[..]));
                effects.extend(engine.handle(0, Fact::Sent { conn: CONN, bytes }));
            }
            Effect::Read { conn, requests } => {
                let mut answer = ReadReply::default();
                for request in requests {
                    match request {
                        ReadRequest::Whole(doc) => assert!(found.whole.insert(doc), "nothing is sent twice"),
                        ReadRequest::After { from, .. } if from.is_empty() => {
                            assert!(found.whole.is_empty(), "nothing is sent twice");
                            found.whole.extend(documents.keys().cloned());
                        }
                        ReadRequest::Want(want) => _ = found.asked.insert(want.doc),
                        ReadRequest::Ask(doc) => {
                            let heads = documents[&doc].clone();
                            answer.wants.push(Want::first(doc, heads));
                        }
                        other => panic!("unexpected request: {other:?}"),
                    }
                }
                effects.extend(engine.handle(0, Fact::ReadDone { conn, answer: Box::new(answer) }));
            }
            Effect::Close { reason, .. } => panic!("a correct peer is disconnected: {reason:?}"),
            _ => {}
        }
    }
}

fn models(input: &mut Input<'_>) -> (Model, Model) {
    let mut left = Model::new();
    let common = input.below(COMMON_MAX);
    for number in 0..common {
        left.insert(doc("c", number), heads(0, 1));
    }
    let mut right = left.clone();
    for _ in 0..DIFFERENT_MAX {
        if input.is_empty() {
            break;
        }
        let number = usize::from(input.byte()) * 256 + usize::from(input.byte());
        let (collection, side, count) = match input.byte() {
            kind if kind & 1 == 0 => ("c", kind & 2 == 0, kind >> 4),
            kind => ("own", kind & 2 == 0, kind >> 4),
        };
        let side = if side { &mut left } else { &mut right };
        match count {
            // This side does not have the document.
            0 => _ = side.remove(&doc(collection, number)),
            count => _ = side.insert(doc(collection, number), heads(number, count)),
        }
    }
    (left, right)
}

fn doc(collection: &str, number: usize) -> DocId {
    DocId::new(collection, &number.to_string()).expect("a valid address")
}

fn heads(number: usize, count: u8) -> Heads {
    let hash = |head| {
        let mut hash = [head; 32];
        hash[..8].copy_from_slice(&(number as u64).to_le_bytes());
        ChangeHash(hash)
    };
    Heads::new((1..=count).map(hash).collect())
}
