//! Tests of documents through their public methods.

mod any_json;
mod authors;
mod blanks;
mod conflicts;
mod editing;
mod exchange;
mod first;
mod head_state;
mod hostile;
mod laws;
mod merging;
mod moves;
mod nothing_lost;
mod op_set;
mod purge;
mod single_change;
mod versions;

use serde_json::{Map, Value};

use bytes::Bytes;

pub(crate) use self::any_json::any_value;
use super::*;
use crate::format::{chunks, claims};
use crate::forms::head_state::HeadState;
use crate::heads::Heads;
use crate::json::value;
use automerge::{Automerge, ChangeHash};

/// Creates a document without Automerge.
fn create(
    object: &Map<String, Value>,
    actor: &ActorId,
    now_ms: u64,
) -> Result<Option<ParsedDocument>, DocumentError> {
    EditableDocument::create(Thresholds::DEFAULT, object, actor, &Intent::at(now_ms))
}

/// Parses a document without Automerge.
fn parse_simple(chunks: &Bytes) -> Option<ParsedDocument> {
    EditableDocument::parse_simple(Thresholds::DEFAULT, chunks)
}

/// The fast paths in place. After `None`, the head state is empty.
impl HeadState {
    fn put(&mut self, object: &Map<String, Value>, actor: &ActorId, now_ms: u64) -> Option<Bytes> {
        self.put_with(object, actor, &Intent::at(now_ms))
    }

    fn put_with(&mut self, object: &Map<String, Value>, actor: &ActorId, intent: &Intent) -> Option<Bytes> {
        let new;
        (*self, new) = std::mem::take(self).write(&value::root(object).unwrap(), actor, intent).done()?;
        Some(new)
    }

    fn receive(&mut self, chunks: &Bytes) -> Option<Bytes> {
        let new;
        (*self, new) = std::mem::take(self).merge(chunks).done()?;
        Some(new)
    }
}

/// Returns an actor. Actors sort by their number.
fn actor(number: u8) -> ActorId {
    ActorId::from([number; 16])
}

fn object(json: &str) -> Map<String, Value> {
    parse_object(json.as_bytes()).unwrap()
}

/// Returns an empty document of this actor.
fn new(number: u8) -> Document {
    Document::new(&actor(number))
}

/// Returns a document after one put.
fn with(number: u8, json: &str) -> Document {
    let mut doc = new(number);
    doc.put(&object(json), 1_000).unwrap();
    doc
}

/// Returns another replica with the same changes.
fn copy(doc: &Document, number: u8) -> Document {
    Document::load([&*doc.save()], &actor(number)).unwrap()
}

fn put(doc: &mut Document, json: &str) -> Option<Bytes> {
    doc.put(&object(json), 2_000).unwrap()
}

/// Applies a JSON Patch as a node does.
fn patch(doc: &mut Document, steps: Value) {
    let patch = Patch::steps(steps.to_string().as_bytes()).unwrap();
    let mut intent = Intent { is_relative: patch.is_relative(), ..Intent::at(2_000) };
    let object = patch.apply_noting(&doc.to_json().unwrap(), &mut intent.first_paths).unwrap();
    doc.write(&object, &intent).unwrap();
    assert_eq!(doc.to_json().unwrap(), stored_json(&object).unwrap());
}

fn all(doc: &Document) -> Vec<u8> {
    doc.changes_since(&[], usize::MAX).concat()
}

/// Exchanges all changes, and checks that both replicas are equal then.
fn meet(one: &mut Document, other: &mut Document) {
    let (from_one, from_other) = (all(one), all(other));
    assert!(!one.merge(&from_other).unwrap().missing);
    assert!(!other.merge(&from_one).unwrap().missing);
    check_same(one, other);
}

fn check_same(one: &Document, other: &Document) {
    assert_eq!(one.heads(), other.heads());
    assert_eq!(one.to_json().unwrap(), other.to_json().unwrap());
    assert_eq!(one.is_deleted(), other.is_deleted());
}

/// Checks the content of a document, also after it was saved and loaded.
#[track_caller]
fn check_reads(doc: &Document, json: &str) {
    let want: Value = serde_json::from_str(json).unwrap();
    let read: Value = serde_json::from_str(&doc.to_json().unwrap()).unwrap();
    assert_eq!(read, want);
    let loaded = copy(doc, 99);
    assert_eq!(loaded.to_json().unwrap(), doc.to_json().unwrap());
    assert_eq!(loaded.heads(), doc.heads());
}

/// Returns the number of operations in the changes of a write.
fn operations(changes: &[u8]) -> usize {
    chunks::split(changes).unwrap().into_iter().map(|chunk| chunks::change(chunk).unwrap().len()).sum()
}

/// Changes some bytes of a chunk, and corrects its checksum, so that the content is parsed.
fn corrupt(chunk: &[u8], flips: &[(proptest::sample::Index, u8)]) -> Bytes {
    let mut bytes = chunk.to_vec();
    for (at, byte) in flips {
        let at = at.index(bytes.len());
        bytes[at] = *byte;
    }
    let hash = <sha2::Sha256 as sha2::Digest>::digest(&bytes[8..]);
    bytes[4..8].copy_from_slice(&hash[..4]);
    bytes.into()
}
