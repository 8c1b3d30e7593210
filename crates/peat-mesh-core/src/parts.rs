//! Splits large changes into parts for a thin link, and keeps received parts until the whole change is committed.
//!
//! A part is a range of one Automerge chunk, or of a run of small ones, and is named by its hash. So any sender splits the same change
//! into the same parts, and a transfer continues on any later connection. The engine orders this work, which runs beside it.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::document::{self, ActorId, Document};
use crate::id::DocId;
use crate::limits;
use crate::read::RuleCopy;
use crate::store::Store;
use crate::wire::{ChangesFrame, Frame, PartHash};

/// A change counts as replaced if it is this many times larger than the present content of its document.
const REPLACED_RATIO: usize = 8;

/// Keeps parts across restarts. It can lose or corrupt any of them: the peer then sends them again.
pub trait PartStore {
    /// Returns the content that was stored under this name.
    fn get(&self, hash: PartHash) -> Option<Bytes>;
    /// Stores a part.
    fn put(&mut self, hash: PartHash, bytes: Bytes);
    /// Removes a part if it exists.
    fn delete(&mut self, hash: PartHash);
}

impl PartStore for BTreeMap<PartHash, Bytes> {
    fn get(&self, hash: PartHash) -> Option<Bytes> {
        BTreeMap::get(self, &hash).cloned()
    }

    fn put(&mut self, hash: PartHash, bytes: Bytes) {
        self.insert(hash, bytes);
    }

    fn delete(&mut self, hash: PartHash) {
        self.remove(&hash);
    }
}

/// Work that the engine has ordered. The caller runs it in the order of the effects.
#[derive(Debug)]
pub struct PartWork(pub(crate) PartJob);

#[derive(Debug)]
pub(crate) enum PartJob {
    /// Splits the frame with these changes.
    Split {
        id: u64,
        doc: DocId,
        chunks: Bytes,
        rule: Option<RuleCopy>,
    },
    /// Finds out whether the content of a change of this size was deleted or replaced.
    Check {
        id: u64,
        doc: DocId,
        change_bytes: usize,
    },
    /// Reads the parts of an offer that are here.
    Find {
        id: u64,
        parts: Vec<PartHash>,
    },
    Keep(PartHash, Bytes),
    Forget(Vec<PartHash>),
}

/// The result of [`PartWork::run`], for the engine.
#[derive(Debug)]
pub struct PartReply(pub(crate) PartResult);

#[derive(Debug)]
pub(crate) enum PartResult {
    /// `change_bytes` is the size of the largest change.
    Split {
        id: u64,
        parts: Vec<(PartHash, Bytes)>,
        change_bytes: usize,
        is_history: bool,
    },
    IsHistory {
        id: u64,
    },
    /// Parts with their positions in the offer.
    Found {
        id: u64,
        parts: Vec<(u64, Bytes)>,
    },
}

impl PartWork {
    /// Returns whether the caller may drop this work when too much waits. The engine limits all other work.
    #[must_use]
    pub fn is_optional(&self) -> bool {
        !matches!(self.0, PartJob::Split { .. })
    }

    /// Does the work. Returns the result, if the engine needs one.
    pub fn run(self, store: &dyn Store, kept: &mut dyn PartStore) -> Option<PartReply> {
        let result = match self.0 {
            PartJob::Split { id, doc, chunks, rule } => Some(split(store, id, doc, chunks, rule)),
            PartJob::Check { id, doc, change_bytes } => {
                is_history(store, &doc, change_bytes).then_some(PartResult::IsHistory { id })
            }
            PartJob::Find { id, parts } => {
                let read = |hash| kept.get(hash).filter(|bytes| PartHash::of(bytes) == hash);
                let parts: Vec<_> =
                    (0..).zip(parts).filter_map(|(index, hash)| Some((index, read(hash)?))).collect();
                (!parts.is_empty()).then_some(PartResult::Found { id, parts })
            }
            PartJob::Keep(hash, bytes) => {
                kept.put(hash, bytes);
                None
            }
            PartJob::Forget(parts) => {
                parts.into_iter().for_each(|hash| kept.delete(hash));
                None
            }
        };
        result.map(PartReply)
    }
}

fn split(store: &dyn Store, id: u64, doc: DocId, chunks: Bytes, rule: Option<RuleCopy>) -> PartResult {
    let chunks = as_changes(&chunks).unwrap_or(chunks);
    let sizes = document::chunk_sizes(&chunks);
    let changes = sizes.iter().filter(|(_, is_change)| *is_change);
    let change_bytes = changes.map(|(bytes, _)| *bytes).max().unwrap_or_default();
    let is_history = is_history(store, &doc, change_bytes);

    let documents =
        rule.map(|rule| (rule.doc, rule.chunks)).into_iter().chain([(doc, chunks.clone())]).collect();
    let frame = Frame::Changes(ChangesFrame { repair: true, audience: Vec::new(), documents }).encode();
    // The chunks are the end of the frame.
    let mut at = frame.len() - chunks.len();
    let mut borders = vec![0, at];
    for (bytes, _) in sizes {
        if bytes >= limits::PART_BYTES_MAX {
            borders.extend([at, at + bytes]);
        }
        at += bytes;
    }
    borders.push(frame.len());
    let parts = borders.windows(2).flat_map(|ends| frame[ends[0]..ends[1]].chunks(limits::PART_BYTES_MAX));
    let parts = parts.map(|part| (PartHash::of(part), frame.slice_ref(part))).collect();
    PartResult::Split { id, parts, change_bytes, is_history }
}

/// Replaces a snapshot by its changes, whose bytes are the same on every node and at any time. Returns `None` for a snapshot with
/// many operations, whose changes would cost both nodes much more time and memory.
fn as_changes(chunks: &[u8]) -> Option<Bytes> {
    let (_, is_change) = *document::chunk_sizes(chunks).first()?;
    if is_change || document::takes_long(chunks) {
        return None;
    }
    // Nothing is written to this copy, so the actor is never used.
    let document = Document::load([chunks], &ActorId::from([0; 16])).ok()?;
    let changes = document.changes_since(&[], limits::FRAME_BYTES_MAX).concat();
    (changes.len() <= limits::FRAME_BYTES_MAX / 2).then(|| changes.into())
}

fn is_history(store: &dyn Store, doc: &DocId, change_bytes: usize) -> bool {
    let is_replaced =
        |json: &str| change_bytes > limits::SMALL_CHANGE_BYTES_MAX.max(json.len() * REPLACED_RATIO);
    store.document(doc).is_ok_and(|present| present.is_none_or(|present| is_replaced(&present.json)))
}
