//! All changes of a document as a set of operations, without Automerge.
//!
//! To read a saved document, Automerge keeps all of its changes in memory, with about 2 KB for each. To apply a change, it needs
//! 600 bytes for each operation. But both kinds of chunks have the same operations, only in another order. An [`OpSet`] converts
//! between them, with about 200 bytes for a change and 24 for an operation.
//!
//! ```text
//! saved document ──┐          ┌──▶ saved document: for the store, and for Automerge instead of a large change
//!                  ├─▶ OpSet ─┤
//! changes ─────────┘          └──▶ changes: for peers, and for Automerge instead of a long saved history
//! ```
//!
//! A saved document counts only if the changes that it gives have its heads. Methods return `None` for chunks that are invalid,
//! or that no node writes. Automerge reads these, or names the error.

mod append;
mod conflicts;
mod decode;
mod document;
mod encode;
mod kept;
mod known;
mod peers;
mod present;
mod purge;
mod reread;
mod summary;
mod verified;
mod writer;

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use automerge::{ActorId, Automerge, Change, ChangeHash};
use bytes::Bytes;

pub use self::conflicts::FoundConflicts;
pub(crate) use self::document::OpSetDocument;
pub use self::known::{Addition, KnownChanges, follows};
pub(crate) use self::purge::MarkedHistory;
pub use self::purge::{DroppedWrite, PurgeRule};
pub use self::summary::HistorySummary;
use super::FastPath;
use crate::format::chunks::{self, ChunkKind};
use crate::format::claims::{ChunkReader, Size};
use crate::format::columns::actions;
use crate::format::stack;
use crate::heads::Heads;
use crate::limits;
use crate::memory::{self, with_memory};

/// Stands for the root instead of an object, and for the start of a list instead of an element.
const NO_OP: u32 = u32::MAX;

/// The changes of one document, in causal order. Actors, changes and operations refer to each other by their indexes.
/// A `u32` that is named `op` is such an index.
#[derive(Debug, Default)]
pub struct OpSet {
    actors: Vec<ActorEntry>,
    actor_indexes: HashMap<ActorId, u32>,
    changes: Vec<ChangeEntry>,
    change_indexes: HashMap<ChangeHash, u32>,
    /// The chunks of the last changes, whose operations are not in `operations` yet.
    packed: VecDeque<Bytes>,
    /// Ordered by change, and then by number.
    operations: Vec<OpEntry>,
    /// Pairs of an operation and one that it replaces, ordered by the first.
    replaced: Vec<(u32, u32)>,
    /// The values of all operations, and the names of fields with their lengths.
    bytes: Vec<u8>,
}

#[derive(Debug)]
struct ActorEntry {
    id: ActorId,
    /// The changes that are not packed.
    changes: Vec<u32>,
    /// Operations whose numbers and indexes both follow each other: the numbers, and the first index.
    spans: Vec<(Range<u32>, u32)>,
}

#[derive(Debug)]
struct ChangeEntry {
    hash: ChangeHash,
    deps: Box<[u32]>,
    actor: u32,
    seq: u64,
    /// The time, in seconds since 1970.
    seconds: i64,
    message: Box<str>,
    /// The numbers of the operations.
    numbers: Range<u32>,
    /// The index of the first operation; 0 while the change is packed.
    first_op: u32,
}

#[derive(Debug, Clone, Copy)]
struct OpEntry {
    change: u32,
    /// The operation that created the object.
    object: u32,
    /// The position of a field's name in [`OpSet::bytes`], or the operation that created a list element.
    key: u32,
    is_field: bool,
    /// Whether the operation creates an element after that of `key`.
    is_insert: bool,
    action: u8,
    /// The type of the value in the lower four bits, and its length in the others.
    meta: u32,
    /// The position of the value in [`OpSet::bytes`].
    value_at: u32,
}

impl OpEntry {
    /// Returns the type of the value.
    fn kind(&self) -> u64 {
        u64::from(self.meta & 0b1111)
    }

    fn is_deletion(&self) -> bool {
        u64::from(self.action) == actions::DELETE
    }
}

impl ChangeEntry {
    fn ops(&self) -> Range<u32> {
        self.first_op..self.first_op + (self.numbers.end - self.numbers.start)
    }

    fn size(&self) -> Size {
        Size::of_change(self.numbers.len() as u64, 0)
    }
}

impl OpSet {
    /// Reads chunks. Each change must come after its dependencies.
    pub(crate) fn read(chunks: &[Bytes]) -> Option<Self> {
        let mut op_set = Self::default();
        for chunks in chunks {
            op_set.add(chunks)?;
        }
        Some(op_set)
    }

    /// Adds the changes that are new, and returns their indexes. After `None`, the op set must not be used.
    pub(crate) fn add(&mut self, chunks: &Bytes) -> Option<Range<usize>> {
        let before = self.changes.len();
        for chunk in chunks::split(chunks).ok()? {
            match chunk.kind {
                ChunkKind::Change => self.add_change(chunks.slice_ref(chunk.bytes))?,
                ChunkKind::Document if self.changes.is_empty() => *self = Self::decode(chunk, None)?,
                ChunkKind::Document => self.add_from(&Self::decode(chunk, None)?)?,
            }
        }
        Some(before..self.changes.len())
    }

    fn add_from(&mut self, other: &Self) -> Option<()> {
        for (index, change) in other.changes.iter().enumerate() {
            if !self.knows(&change.hash) {
                self.add_change(other.change(index))?;
            }
        }
        Some(())
    }

    /// Returns whether the op set has the change with this hash.
    pub fn knows(&self, hash: &ChangeHash) -> bool {
        self.change_indexes.contains_key(hash)
    }

    /// Returns the hashes of the newest changes.
    pub fn heads(&self) -> Heads {
        Heads::new(self.newest(self.changes.len()).iter().map(|index| self.changes[*index].hash).collect())
    }

    /// Returns the heads among the first `count` changes, ordered by hash.
    fn newest(&self, count: usize) -> Vec<usize> {
        let mut is_head = vec![true; count];
        for dep in self.changes[..count].iter().flat_map(|change| &change.deps) {
            is_head[*dep as usize] = false;
        }
        let mut heads: Vec<usize> = (0..count).filter(|index| is_head[*index]).collect();
        heads.sort_unstable_by_key(|index| self.changes[*index].hash);
        heads
    }

    /// Returns what these changes hold.
    pub(crate) fn size(&self, changes: Range<usize>) -> Size {
        self.changes[changes].iter().map(ChangeEntry::size).sum()
    }

    /// Returns whether reading all changes takes longer than the writer may be busy.
    pub(crate) fn takes_long(&self) -> bool {
        self.size(0..self.changes.len()).read_us() > limits::LIGHT_READ_US_MAX
    }

    /// Returns the chunks of these changes.
    pub(crate) fn chunks(&self, changes: impl Iterator<Item = usize>) -> Bytes {
        let mut chunks = Vec::new();
        changes.for_each(|index| chunks.extend_from_slice(&self.change(index)));
        chunks.into()
    }

    fn change(&self, index: usize) -> Bytes {
        match index.checked_sub(self.changes.len() - self.packed.len()) {
            Some(at) => self.packed[at].clone(),
            None => self.encode_change(index).0.into(),
        }
    }

    /// Returns all changes as a saved document, and checks that reading it gives the same changes.
    ///
    /// `None` stands for a document that is larger than nodes accept, or than the memory allows.
    pub(crate) fn fold(chunks: &[Bytes]) -> FastPath<Option<Bytes>> {
        let Some(size) = chunks::total(chunks) else { return FastPath::Unsupported };
        if !memory::fits(size.op_set_bytes()) {
            return FastPath::Done(None);
        }
        FastPath::from(with_memory(size.op_set_bytes(), || {
            let op_set = Self::read(chunks)?.unpacked()?;
            let Some(saved) = op_set.save() else { return Some(None) };
            op_set.reread(&saved).map(|_| Some(saved))
        }))
    }

    /// Returns all changes as a saved document; `None` if it is larger than nodes accept. No change must be packed.
    pub(crate) fn save(&self) -> Option<Bytes> {
        let saved = self.encode_document(self.changes.len());
        // The limits depend on the size of the chunk, and a column with many equal values can become very small.
        [true, false]
            .into_iter()
            .map(|deflates| saved.chunk(deflates))
            .find(|chunk| chunks::check(chunk).is_ok())
    }

    /// Loads the changes into Automerge, which gets the first ones as a saved document, and the others in steps. No change must
    /// be packed.
    pub(crate) fn into_automerge(self) -> Option<Automerge> {
        let (count, heads) = (self.changes.len(), self.heads());
        let (mut done, is_small) = (self.step_end(0), self.size(0..count).loads_at_once());
        for (index, change) in self.changes.iter().enumerate().skip(done) {
            // A saved document needs less memory for a large change, and more for all changes before it.
            let before = Size { changes: (index - done) as u64, ..Size::default() };
            if change.numbers.len() >= limits::PART_OPERATIONS_COUNT_MAX
                && change.size().changes_bytes() > before.changes_bytes()
                && Size::of_change(change.ops().end.into(), 0).loads_at_once()
                && (is_small || self.text_append(index).is_none())
            {
                done = index + 1;
            }
        }
        let (first, later) = (self.size(0..done), &self.changes[done..]);
        if !first.loads_at_once() || !later.iter().all(|change| memory::fits(change.size().changes_bytes())) {
            return None;
        }
        let saved = self.encode_document(done).chunk(false);
        let mut steps = Vec::new();
        while done < count {
            let append = self.text_append(done);
            let step = done..if append.is_some() { done + 1 } else { self.step_end(done) };
            done = step.end;
            steps.push((append, self.chunks(step)));
        }
        drop(self);
        stack::with_room(count as u64, || {
            let mut automerge = chunks::load(&saved).ok()?;
            for (append, step) in steps {
                if let Some(next) = append.and_then(|append| append.added_to(&automerge)) {
                    automerge = next;
                    continue;
                }
                let changes = chunks::split(&step).ok()?;
                automerge
                    .apply_changes(changes.iter().filter_map(|chunk| Change::try_from(chunk.bytes).ok()))
                    .ok()?;
            }
            (automerge.get_heads() == heads.as_slice()).then_some(automerge)
        })
    }

    /// Returns the end of the changes from `start` on that Automerge can get at a time.
    fn step_end(&self, start: usize) -> usize {
        let mut bytes = 0;
        let has_room = |change: &&ChangeEntry| {
            let is_first = bytes == 0;
            bytes += change.size().changes_bytes();
            is_first || bytes <= limits::CHANGES_WORK_BYTES_MAX
        };
        start + self.changes[start..].iter().take_while(has_room).count()
    }

    fn actor(&self, index: u32) -> &[u8] {
        self.actors[index as usize].id.to_bytes()
    }

    fn op(&self, index: u32) -> &OpEntry {
        &self.operations[index as usize]
    }

    /// Returns the number and the actor of an operation.
    fn id(&self, op: u32) -> (u32, u32) {
        let change = &self.changes[self.op(op).change as usize];
        (change.numbers.start + (op - change.first_op), change.actor)
    }

    /// Returns the name of the field that an operation changes; `None` in a list or text.
    fn name(&self, op: &OpEntry) -> Option<&[u8]> {
        let rest = op.is_field.then(|| self.bytes.get(op.key as usize..).unwrap_or_default())?;
        Some(ChunkReader(rest).prefixed().unwrap_or_default())
    }

    fn value(&self, op: &OpEntry) -> &[u8] {
        &self.bytes[op.value_at as usize..][..(op.meta >> 4) as usize]
    }

    /// Returns the key of the field or element that an operation creates or changes.
    fn target(&self, index: u32) -> u32 {
        let op = self.op(index);
        if op.is_insert { index } else { op.key }
    }
}

/// Returns the pairs whose first operation is in a range. `pairs` must be ordered by that operation.
fn pairs_of(pairs: &[(u32, u32)], ops: Range<u32>) -> &[(u32, u32)] {
    let rest = &pairs[pairs.partition_point(|pair| pair.0 < ops.start)..];
    &rest[..rest.iter().take_while(|pair| pair.0 < ops.end).count()]
}

/// Finds the pairs of one operation after another. That needs no search if their indexes follow each other.
struct PairCursor<'a> {
    /// Ordered by their first operation.
    pairs: &'a [(u32, u32)],
    /// The end of the last result.
    at: usize,
}

impl<'a> PairCursor<'a> {
    fn new(pairs: &'a [(u32, u32)]) -> Self {
        Self { pairs, at: 0 }
    }

    fn of(&mut self, op: u32) -> &'a [(u32, u32)] {
        let (before, after) = self.pairs.split_at(self.at);
        if before.last().is_some_and(|pair| pair.0 >= op) || after.first().is_some_and(|pair| pair.0 < op) {
            self.at = self.pairs.partition_point(|pair| pair.0 < op);
        }
        let rest = &self.pairs[self.at..];
        let count = rest.iter().take_while(|pair| pair.0 == op).count();
        self.at += count;
        &rest[..count]
    }
}
