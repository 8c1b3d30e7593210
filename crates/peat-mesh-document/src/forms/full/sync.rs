//! Merges changes of peers, and finds the changes that a peer lacks.

use std::collections::{HashMap, HashSet, VecDeque};

use automerge::{ActorId, Automerge, Change, ChangeHash, ChangeMetadata, ReadDoc};
use bytes::Bytes;

use crate::format::chunks::{self, ChunkKind};
use crate::format::claims::{LOOSE_OPERATION_WORK_BYTES, Size};
use crate::format::stack;
use crate::forms::FastPath;
use crate::forms::op_set::OpSetDocument;
use crate::heads::Heads;
use crate::memory::with_memory;
use crate::{Document, DocumentError, KnownChanges, OpSet, Purged, limits};

/// The result of [`Document::merge`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Merged {
    /// The changes that were new here, in causal order, or the whole document.
    pub new: Bytes,
    /// Whether `new` has all changes of the document, and not only new ones.
    pub is_whole: bool,
    /// Whether changes were left out because their dependencies are missing.
    pub missing: bool,
    /// Whether the document has lost changes that contradict a chosen history.
    pub is_repair: bool,
    /// What markers have done.
    pub purged: Purged,
}

/// The result of [`Document::merge_large`].
pub(crate) enum LargeMerge {
    /// Only these few changes are new, or none. The caller must merge them.
    Few(Bytes),
    /// The document with all changes, and the same as chunks that begin with a saved document.
    Whole(OpSetDocument, Bytes),
}

impl Document {
    /// Applies Automerge chunks from a peer: saved documents or single changes, one after the other. Known changes
    /// have no effect. Changes with missing dependencies are left out, and the caller must request what is
    /// missing.
    ///
    /// # Errors
    /// When a chunk cannot be read, or contradicts itself or the known changes. The document is unchanged then.
    pub fn merge(&mut self, chunks: &[u8]) -> Result<Merged, DocumentError> {
        let is_new = self.automerge.is_empty();
        if !Self::is_large_merge(chunks, is_new) {
            return self.merge_directly(chunks);
        }
        let own = (!is_new).then(|| self.automerge.save_nocompress().into());
        let merged = Self::merge_large(own.as_slice(), &self.heads(), &Bytes::copy_from_slice(chunks));
        drop(own);
        match merged {
            FastPath::Unsupported => self.merge_directly(chunks),
            FastPath::Done(LargeMerge::Few(new)) => self.merge_directly(&new),
            FastPath::Done(LargeMerge::Whole(op_set, new)) => {
                let Some(document) = op_set.into_full(&self.actor, new.len()) else {
                    return self.merge_directly(chunks);
                };
                *self = document;
                Ok(Merged { new, is_whole: true, ..Merged::default() })
            }
        }
    }

    /// Returns whether Automerge can need too much memory to merge these chunks. `is_new`: the document has no changes yet.
    pub(crate) fn is_large_merge(chunks: &[u8], is_new: bool) -> bool {
        chunks::check(chunks).is_ok_and(|size| {
            // Automerge merges two saved documents by applying the changes of one.
            let loose_operations = if is_new { size.loose_operations } else { size.operations };
            Size { loose_operations, ..size }.needs_op_set()
        })
    }

    /// Merges chunks of a peer with the stored ones, which have these heads. Invalid or missing changes are unsupported.
    pub(crate) fn merge_large(stored: &[Bytes], heads: &Heads, chunks: &Bytes) -> FastPath<LargeMerge> {
        let Some(size) = chunks::total(stored.iter().chain([chunks])) else { return FastPath::Unsupported };
        FastPath::from(with_memory(size.work_bytes(), || {
            if let Some(document) = Self::load_if_later(heads, chunks) {
                return Some(LargeMerge::Whole(document, chunks.clone()));
            }
            let mut op_set = OpSet::read(stored)?;
            let new = op_set.add(chunks)?;
            if op_set.size(new.clone()).read_us() <= limits::LIGHT_READ_US_MAX {
                return Some(LargeMerge::Few(op_set.chunks(new)));
            }
            chunks::check_memory(op_set.size(0..new.end).op_set_bytes()).ok()?;
            let op_set = op_set.unpacked()?;
            let saved = op_set.save()?;
            Some(LargeMerge::Whole(OpSetDocument::new(op_set.reread(&saved)?)?, saved))
        }))
    }

    /// Loads a peer's saved document if it adds much to these heads. It need not be merged and saved again then.
    fn load_if_later(heads: &Heads, chunks: &Bytes) -> Option<OpSetDocument> {
        let first = *chunks::split(chunks).ok()?.first()?;
        if first.kind != ChunkKind::Document || !chunks::takes_long(first.bytes) {
            return None;
        }
        let theirs = OpSet::read(std::slice::from_ref(chunks))?;
        let new: Size = theirs.missing(heads.as_slice()).map(|index| theirs.size(index..index + 1)).sum();
        if new.read_us() <= limits::LIGHT_READ_US_MAX
            || !heads.as_slice().iter().all(|hash| theirs.knows(hash))
        {
            return None;
        }
        OpSetDocument::new(theirs)
    }

    fn merge_directly(&mut self, chunks: &[u8]) -> Result<Merged, DocumentError> {
        let have = self.automerge.get_heads();
        let (mut taken, mut offered) = (None, Vec::new());
        for (index, piece) in chunks::split(chunks)?.into_iter().enumerate() {
            match piece.kind {
                ChunkKind::Change => offered.push(chunks::change(piece)?),
                ChunkKind::Document => {
                    let other = super::read(piece.bytes)?;
                    if index == 0 && other.get_heads() != have && other.get_missing_deps(&have).is_empty() {
                        // The saved document has all changes of this one, and takes its place.
                        taken = Some((other, piece.bytes));
                    } else {
                        let base = taken.as_ref().map_or(&self.automerge, |(other, _)| other);
                        offered.extend(chunks::guarded(|| Ok(base.get_changes_added(&other)))?);
                    }
                }
            }
        }
        let base = taken.as_ref().map_or(&self.automerge, |(other, _)| other);
        let (ready, missing) = ready(base, offered);
        let is_whole = taken.is_some();
        if !is_whole && ready.is_empty() {
            return Ok(Merged { missing, ..Merged::default() });
        }
        let (base, mut new) = match taken {
            None => (self.automerge.clone(), Vec::new()),
            Some((other, bytes)) => {
                let changes = chunks::guarded(|| Ok(other.get_changes_meta(&have)))?;
                check_numbers(&self.automerge, changes.iter().map(Numbers::from))?;
                drop(changes);
                self.bytes = 0;
                (other, bytes.to_vec())
            }
        };
        let mut next = apply(base, &ready)
            .map_err(|error| super::contradiction::find(&self.automerge, &ready).unwrap_or(error))?;
        ready.iter().for_each(|change| new.extend_from_slice(change.raw_bytes()));
        next.set_actor(self.actor.clone());
        self.automerge = next;
        self.bytes += new.len();
        Ok(Merged { new: new.into(), is_whole, missing, ..Merged::default() })
    }

    /// Returns whether the document has the change with this hash.
    #[must_use]
    pub fn knows(&self, hash: &ChangeHash) -> bool {
        self.automerge.get_missing_deps(&[*hash]).is_empty()
    }

    /// Returns the changes that a peer lacks if it has the changes in `have` and all before them. Ignores unknown
    /// hashes. The changes are in causal order, in pieces of about `piece_bytes`, each with at least one change.
    #[must_use]
    pub fn changes_since(&self, have: &[ChangeHash], piece_bytes: usize) -> Vec<Bytes> {
        OpSet::of(&self.automerge).next_changes(have, piece_bytes, usize::MAX).0
    }

    /// Returns the hashes with which a peer that does not know the heads finds the common history.
    #[must_use]
    pub fn have(&self) -> Vec<ChangeHash> {
        KnownChanges::of(&OpSet::of(&self.automerge)).have()
    }

    /// Returns the document as it was at these heads, which it must know.
    pub(crate) fn fork_at(&self, heads: &[ChangeHash]) -> Result<Automerge, DocumentError> {
        let size = self.size();
        let by_op_set =
            || OpSet::read(&[self.automerge.save_nocompress().into()])?.until(heads)?.into_automerge();
        with_memory(size.work_bytes(), || match size.needs_op_set().then(by_op_set).flatten() {
            Some(fork) => Ok(fork),
            None => Ok(self.automerge.fork_at(heads)?),
        })
    }
}

/// Largest operation number. Automerge stores these numbers in 32 bits, and panics above.
const OP_NUMBER_MAX: u64 = u32::MAX as u64;

/// Returns the offered changes that are new and have all their dependencies, in causal order. Also returns whether
/// others were left out.
fn ready(base: &Automerge, offered: Vec<Change>) -> (Vec<Change>, bool) {
    let knows = |hash: &ChangeHash| base.get_missing_deps(&[*hash]).is_empty();
    let mut seen = HashSet::new();
    let mut waits: Vec<usize> = Vec::new();
    let mut waiting: HashMap<ChangeHash, Vec<usize>> = HashMap::new();
    let mut new: Vec<Option<Change>> = Vec::new();
    let mut order = VecDeque::new();
    for change in offered {
        let hash = change.hash();
        if !seen.insert(hash) || knows(&hash) {
            continue;
        }
        let index = new.len();
        let deps: HashSet<&ChangeHash> = change.deps().iter().filter(|dep| !knows(dep)).collect();
        for dep in &deps {
            waiting.entry(**dep).or_default().push(index);
        }
        if deps.is_empty() {
            order.push_back(index);
        }
        waits.push(deps.len());
        new.push(Some(change));
    }

    let mut ready = Vec::with_capacity(new.len());
    while let Some(index) = order.pop_front() {
        let Some(change) = new[index].take() else { continue };
        for next in waiting.remove(&change.hash()).unwrap_or_default() {
            waits[next] -= 1;
            if waits[next] == 0 {
                order.push_back(next);
            }
        }
        ready.push(change);
    }
    let missing = ready.len() < new.len();
    if missing {
        super::blanks::drop_unused(&mut ready);
    }
    (ready, missing)
}

/// Adds changes to `doc`, which the caller discards after an error.
///
/// Automerge does not keep the bytes of a change, but encodes them again when they are requested. If another
/// program encoded the change differently, the hash differs. Then peers could not get the change from this node,
/// and the saved document could not be loaded. So this function checks that all hashes stay the same.
fn apply(mut doc: Automerge, changes: &[Change]) -> Result<Automerge, DocumentError> {
    if changes.is_empty() {
        return Ok(doc);
    }
    check_numbers(&doc, changes.iter().map(Numbers::from))?;
    chunks::guarded(move || {
        let before = doc.get_heads();
        let count = doc.stats().num_changes + changes.len() as u64;
        let mut rest = changes;
        while !rest.is_empty() {
            let mut operations = 0;
            let fits = |change: &&Change| {
                operations += change.len();
                operations <= APPLIED_OPERATIONS_COUNT_MAX
            };
            let (some, others) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            rest = others;
            chunks::check_memory(some[0].len() as u64 * LOOSE_OPERATION_WORK_BYTES)?;
            with_memory(operations as u64 * LOOSE_OPERATION_WORK_BYTES, || {
                stack::with_room(count, || doc.apply_changes(some.iter().cloned()))
            })?;
        }
        let again: HashSet<ChangeHash> = doc.get_changes(&before).iter().map(Change::hash).collect();
        if changes.iter().all(|change| again.contains(&change.hash())) {
            Ok(doc)
        } else {
            Err(chunks::bad("a change is not encoded as Automerge encodes it"))
        }
    })
}

/// Most operations that Automerge gets at a time, unless a single change has more.
const APPLIED_OPERATIONS_COUNT_MAX: usize = 4 * limits::PART_OPERATIONS_COUNT_MAX;

/// The numbers of a change.
struct Numbers<'a> {
    hash: ChangeHash,
    deps: &'a [ChangeHash],
    actor: &'a ActorId,
    seq: u64,
    start_op: u64,
    max_op: u64,
}

impl<'a> From<&'a Change> for Numbers<'a> {
    fn from(change: &'a Change) -> Self {
        let start_op = change.start_op().get();
        Self {
            hash: change.hash(),
            deps: change.deps(),
            actor: change.actor_id(),
            seq: change.seq(),
            start_op,
            max_op: start_op.saturating_add(change.len() as u64) - 1,
        }
    }
}

impl<'a> From<&'a ChangeMetadata<'_>> for Numbers<'a> {
    fn from(change: &'a ChangeMetadata<'_>) -> Self {
        Self {
            hash: change.hash,
            deps: &change.deps,
            actor: &change.actor,
            seq: change.seq,
            start_op: change.start_op,
            max_op: change.max_op,
        }
    }
}

/// Checks that the sequence number and the first operation number of each change follow from its dependencies.
/// Automerge relies on this without checking it.
fn check_numbers<'a>(
    doc: &Automerge,
    changes: impl Iterator<Item = Numbers<'a>>,
) -> Result<(), DocumentError> {
    let mut made: HashMap<ChangeHash, (&ActorId, u64, u64)> = HashMap::new();
    for change in changes {
        let mut last_op = 0;
        let mut follows = change.seq == 1;
        for dep in change.deps {
            let (same_actor, seq, max_op) = match made.get(dep) {
                Some((actor, seq, max_op)) => (*actor == change.actor, *seq, *max_op),
                None => match doc.get_change_meta_by_hash(dep) {
                    Some(meta) => (*meta.actor == *change.actor, meta.seq, meta.max_op),
                    None => continue,
                },
            };
            last_op = last_op.max(max_op);
            follows |= same_actor && seq.checked_add(1) == Some(change.seq);
        }
        if !follows {
            return Err(chunks::bad("a change does not follow the previous change of its actor"));
        }
        if change.start_op != last_op + 1 {
            return Err(chunks::bad("operation numbers do not follow those of the dependencies"));
        }
        if change.max_op > OP_NUMBER_MAX {
            return Err(chunks::bad("a change has an operation number above 32 bits"));
        }
        made.insert(change.hash, (change.actor, change.seq, change.max_op));
    }
    Ok(())
}
