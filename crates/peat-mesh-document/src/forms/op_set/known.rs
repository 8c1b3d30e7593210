//! Which changes a stored document has, without reading their operations.
//!
//! Peers ask for the newest changes of a busy document, and repeat them, many times a second. These changes follow the saved
//! document as chunks of their own, so the long history before them is seldom needed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use automerge::ChangeHash;
use bytes::Bytes;

use super::decode::{change_deps, checked_hash};
use super::{OpSet, verified};
use crate::format::chunks::{self, Chunk, ChunkKind};
use crate::format::claims;
use crate::heads::Heads;
use crate::{DocumentError, limits};

/// Number of newest changes that [`KnownChanges::have`] returns without gaps.
const HAVE_NEWEST_COUNT: usize = limits::HAVE_COUNT_MAX / 2;
/// Sets the gaps between older changes: a gap is the distance from the newest change, divided by this number. Ten
/// million changes need about 100 hashes.
const HAVE_STEP_DIVISOR: usize = 8;

/// The hashes of the changes in stored chunks.
#[derive(Debug, Default)]
pub struct KnownChanges {
    /// The saved document, as long as only its heads are known.
    unread: Option<Bytes>,
    saved_heads: Vec<ChangeHash>,
    /// The changes of the saved document in their order, once it is read.
    saved: Arc<[ChangeHash]>,
    /// The changes after the saved document, with their chunks.
    later: Vec<(ChangeHash, Bytes)>,
    /// All of these hashes, and whether each one is only among the later changes.
    all: HashMap<ChangeHash, bool>,
}

/// What the chunks of a peer add to a document.
#[derive(Debug, PartialEq, Eq)]
pub enum Addition {
    /// The document has all of their changes.
    Nothing,
    /// All new changes depend on changes that the document lacks.
    Missing,
    /// These chunks must be merged. The document has those before them.
    Chunks(Bytes),
}

impl KnownChanges {
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub fn read(stored: &[Bytes]) -> Result<Self, DocumentError> {
        let mut known = Self::default();
        if stored.iter().all(|chunks| known.add(chunks)) {
            return Ok(known);
        }
        Ok(Self::of(&OpSet::load(stored)?))
    }

    pub(crate) fn of(op_set: &OpSet) -> Self {
        let mut known = Self { saved_heads: op_set.heads().as_slice().to_vec(), ..Self::default() };
        known.set_saved(op_set.hashes());
        known
    }

    /// Adds the next stored chunks. Returns `false` if they need an op set; this value must not be used then.
    pub fn add(&mut self, chunks: &Bytes) -> bool {
        let Ok(all) = chunks::split(chunks) else { return false };
        all.into_iter().all(|chunk| self.add_chunk(chunk, chunks.slice_ref(chunk.bytes)).is_some())
    }

    fn add_chunk(&mut self, chunk: Chunk<'_>, bytes: Bytes) -> Option<()> {
        if chunk.kind == ChunkKind::Document {
            self.saved_heads = claims::heads(chunk).filter(|_| self.all.is_empty())?;
            self.all.extend(self.saved_heads.iter().map(|head| (*head, false)));
            self.unread = Some(bytes);
            return Some(());
        }
        let hash = checked_hash(chunk)?;
        if !self.knows(&hash) {
            self.all.insert(hash, true);
            self.later.push((hash, bytes));
        }
        Some(())
    }

    fn set_saved(&mut self, saved: Arc<[ChangeHash]>) {
        self.all.extend(saved.iter().map(|hash| (*hash, false)));
        (self.unread, self.saved) = (None, saved);
    }

    /// Reads as much as `knows` needs for these hashes. Returns the op set of the saved document if it had to load it.
    ///
    /// # Errors
    /// When the saved document is corrupt.
    pub fn look_for(&mut self, hashes: &[ChangeHash]) -> Result<Option<OpSet>, DocumentError> {
        let Some(unread) = self.unread.as_ref().filter(|_| !self.knows_all(hashes)) else { return Ok(None) };
        let (saved, op_set) =
            match verified::changes(&chunks::hash(Chunk { kind: ChunkKind::Document, bytes: unread })) {
                Some(saved) => (saved, None),
                None => {
                    let op_set = OpSet::load(std::slice::from_ref(unread))?;
                    (op_set.hashes(), Some(op_set))
                }
            };
        self.set_saved(saved);
        Ok(op_set)
    }

    /// Returns whether the document certainly has a change. Call [`look_for`](Self::look_for) first to find all of them.
    fn knows(&self, hash: &ChangeHash) -> bool {
        self.all.contains_key(hash)
    }

    /// Returns whether the document has all of these changes. Call [`look_for`](Self::look_for) first.
    pub fn knows_all(&self, hashes: &[ChangeHash]) -> bool {
        hashes.iter().all(|hash| self.knows(hash))
    }

    /// Returns the op set of all changes. `saved` is the result of [`look_for`](Self::look_for).
    ///
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub fn op_set(&self, saved: Option<OpSet>, stored: &[Bytes]) -> Result<OpSet, DocumentError> {
        let with_later = |mut op_set: OpSet| {
            self.later.iter().try_for_each(|(_, chunk)| op_set.add_change(chunk.clone())).map(|()| op_set)
        };
        saved.and_then(with_later).map_or_else(|| OpSet::load(stored), Ok)
    }

    /// Returns the hashes of the newest changes.
    pub fn heads(&self) -> Heads {
        let deps: HashSet<ChangeHash> = self.later.iter().flat_map(|(_, chunk)| change_deps(chunk)).collect();
        let newest = self.saved_heads.iter().chain(self.later.iter().map(|(hash, _)| hash));
        // A peer's document is stored as it came, so a later change can repeat a saved one.
        let is_head =
            |hash: &&ChangeHash| !deps.contains(hash) && (self.all[hash] || self.saved_heads.contains(hash));
        Heads::new(newest.filter(is_head).copied().collect())
    }

    /// Returns the changes that a peer lacks if it has those in `have` and all before them. Returns `None` if some of them are in the
    /// saved document, or if they have more than `bytes_max`.
    pub fn changes_after(&self, have: &[ChangeHash], bytes_max: usize) -> Option<Bytes> {
        let mut covered: HashSet<ChangeHash> = have.iter().copied().collect();
        let mut lacked = Vec::new();
        for (hash, chunk) in self.later.iter().rev() {
            if covered.remove(hash) { covered.extend(change_deps(chunk)) } else { lacked.push(&chunk[..]) }
        }
        lacked.reverse();
        let fits = lacked.iter().map(|chunk| chunk.len()).sum::<usize>() <= bytes_max;
        (fits && self.saved_heads.iter().all(|head| covered.contains(head))).then(|| lacked.concat().into())
    }

    /// Returns at most [`limits::HAVE_COUNT_MAX`] hashes of changes in this document. With them, a peer that does
    /// not know the heads finds the common history in one step.
    ///
    /// The heads come first, then all other hashes if there are few. Otherwise, the newest ones follow, and then
    /// older ones with growing gaps.
    pub fn have(&self) -> Vec<ChangeHash> {
        let mut have = self.heads().as_slice().to_vec();
        have.truncate(limits::HAVE_COUNT_MAX);
        let saved = if self.unread.is_some() { &self.saved_heads[..] } else { &self.saved[..] };
        let count = saved.len() + self.later.len();
        let mut named: HashSet<ChangeHash> = have.iter().copied().collect();
        let mut back = 1;
        while have.len() < limits::HAVE_COUNT_MAX && back <= count {
            let at = count - back;
            let hash = saved.get(at).copied().unwrap_or_else(|| self.later[at - saved.len()].0);
            if named.insert(hash) {
                have.push(hash);
            }
            let is_near = count <= limits::HAVE_COUNT_MAX || back < HAVE_NEWEST_COUNT;
            back += if is_near { 1 } else { back / HAVE_STEP_DIVISOR };
        }
        have
    }

    /// Returns the change that this node has got last.
    ///
    /// # Errors
    /// When the saved document is corrupt.
    pub fn newest(&mut self) -> Result<Option<ChangeHash>, DocumentError> {
        if self.later.is_empty() {
            // The search for an unknown change reads the saved document.
            self.look_for(&[ChangeHash([0; 32])])?;
        }
        Ok(self.later.last().map(|(hash, _)| hash).or(self.saved.last()).copied())
    }

    /// Returns what the chunks of a peer add. Invalid chunks are left to the merge, which names the error.
    ///
    /// # Errors
    /// When the saved document is corrupt.
    pub fn addition(&mut self, sent: &Bytes) -> Result<Addition, DocumentError> {
        let (Ok(all), Ok(_)) = (chunks::split(sent), chunks::check(sent)) else {
            return Ok(Addition::Chunks(sent.clone()));
        };
        let (mut known_bytes, mut is_missing) = (0, false);
        for chunk in all {
            let rest = || Ok(Addition::Chunks(sent.slice(known_bytes..)));
            let Some(hash) = checked_hash(chunk) else { return rest() };
            if let Some(heads) = claims::heads(chunk) {
                if heads.is_empty() || !self.knows_all(&heads) {
                    return rest();
                }
            } else if !self.knows(&hash) {
                let deps: Vec<ChangeHash> = change_deps(chunk.bytes).collect();
                self.look_for(&[hash])?;
                if !self.knows(&hash) && self.knows_all(&deps) {
                    return rest();
                }
                is_missing |= !self.knows(&hash);
            }
            known_bytes += if is_missing { 0 } else { chunk.bytes.len() };
        }
        Ok(if is_missing { Addition::Missing } else { Addition::Nothing })
    }
}

/// Returns whether chunks begin with a change that depends on one of these heads. Such a change is new.
pub fn follows(sent: &[u8], heads: &Heads) -> bool {
    let first = chunks::split(sent).ok().and_then(|all| all.first().copied());
    first.is_some_and(|first| {
        first.kind == ChunkKind::Change && change_deps(first.bytes).any(|dep| heads.as_slice().contains(&dep))
    })
}
