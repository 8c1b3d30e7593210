//! The one type that chooses the form of a document.
//!
//! Each method tries the cheapest form that can do its work, and goes on to the next one if that is [unsupported](FastPath):
//!
//! ```text
//! single change ──▶ head state ──▶ op set ──▶ Automerge
//!                       ▲             │           │
//!                       └─────────────┴───────────┘  a long history has one head again
//! ```
//!
//! A form is never converted for the next one. That one loads the chunks from the [host](DocumentHost).

mod cut;
mod first;
mod host;
mod loading;
mod purge;

use std::borrow::Cow;

use automerge::ReadDoc;
use bytes::Bytes;
use serde_json::{Map, Value};

pub use self::first::ParsedDocument;
pub use self::host::{ChosenHistory, DocumentHost, FormError};
use self::host::{check_time, damaged, refused};
pub use self::purge::Purged;
use super::FastPath;
use super::full::{Document, LargeMerge, Merged};
use super::head_state::HeadState;
use super::op_set::OpSetDocument;
use super::thresholds::Thresholds;
use crate::heads::{Heads, Version};
use crate::json::value;
use crate::{DocumentError, Intent, Marks, UsedKey, limits, panics};

/// A document that a writer changes. It has the form that makes the work cheapest.
///
/// After an error, the caller must compare its [heads](Self::heads) with the stored ones, and load it again if they differ. An op
/// set, and any document after [`FormError::Damaged`], must not be used again at all.
#[derive(Debug)]
pub struct EditableDocument {
    held: HeldForm,
    /// The first stored chunk has all of them, because each new one rebuilds the document.
    marks: Marks,
    thresholds: Thresholds,
    /// Size of the changes that the next load must read one by one, because the store got the head state before them.
    loose_bytes: u64,
    /// The document stays in Automerge until it has this many loose bytes.
    automerge_bytes: u64,
}

#[derive(Debug)]
enum HeldForm {
    /// The document has no changes, or a fast path has consumed it.
    Nothing,
    HeadState(HeadState),
    OpSet(OpSetDocument),
    Automerge(Box<Document>),
}

/// The form of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Only the chunks, as a new document has them.
    Unloaded,
    /// The present values, without the history.
    HeadState,
    /// A large history, without the indexes of Automerge.
    OpSet,
    /// The whole history in Automerge.
    Automerge,
}

impl Form {
    /// All forms, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Unloaded, Self::HeadState, Self::OpSet, Self::Automerge];
}

/// Writes.
impl EditableDocument {
    /// Returns a document without changes.
    #[must_use]
    pub fn new(thresholds: Thresholds) -> Self {
        Self {
            held: HeldForm::Nothing,
            marks: Marks::default(),
            thresholds,
            loose_bytes: 0,
            automerge_bytes: thresholds.head_state_every_bytes,
        }
    }

    /// Makes the content equal to `object`, and returns the bytes of the new changes. They are empty if nothing changes.
    ///
    /// # Errors
    /// Like [`Document::put`], and when the history cannot be loaded.
    pub fn put<H: DocumentHost>(
        &mut self,
        host: &H,
        object: &Map<String, Value>,
        intent: &Intent,
    ) -> Result<Bytes, H::Error> {
        let is_new = self.is_new();
        let is_large = self.has_large_history();
        let needs_blanks = !intent.first_paths.is_empty() && self.can_take_blanks();
        if self.form() == Form::HeadState && !needs_blanks {
            // Before the head state is taken, so that invalid content does not cost a load.
            let want = refused(host, value::root_up_to(object, intent.elements_max(0)).map_err(Into::into))?;
            if let HeldForm::HeadState(state) = self.take()
                && let FastPath::Done((state, new)) = state.write(&want, &self.actor(host), intent)
            {
                self.held = HeldForm::HeadState(state);
                return Ok(new);
            }
        }
        if (is_large || !is_new && self.thresholds.is_large(OpSetDocument::operations_for(object)))
            && !needs_blanks
            && let Some(op_set) = self.take_op_set(host)?
            && let FastPath::Done((op_set, new)) =
                refused(host, op_set.write(object, &self.actor(host), intent))?
        {
            self.held = HeldForm::OpSet(op_set);
            return Ok(new);
        }
        let new = self.with_automerge(host, |document| document.write(object, intent))?;
        refused(host, new.map(Option::unwrap_or_default))
    }

    /// Works like [`put`](Self::put), but writes only the differences between an older version and `object`. Later changes of other
    /// fields stay.
    ///
    /// # Errors
    /// Like `put`, and when this node does not have the version.
    pub fn put_based_on<H: DocumentHost>(
        &mut self,
        host: &H,
        base: &Version,
        object: &Map<String, Value>,
        intent: &Intent,
    ) -> Result<Bytes, H::Error> {
        let new = self.with_automerge(host, |document| document.write_based_on(base, object, intent))?;
        refused(host, new.map(Option::unwrap_or_default))
    }

    /// Deletes the document, and returns the bytes of the new changes. They are empty if it is deleted already, or has no changes.
    ///
    /// # Errors
    /// When the history cannot be loaded.
    pub fn delete<H: DocumentHost>(&mut self, host: &H, intent: &Intent) -> Result<Bytes, H::Error> {
        if self.has_large_history()
            && let Some(op_set) = self.take_op_set(host)?
            && let FastPath::Done((op_set, new)) = op_set.write_tombstone(&self.actor(host), intent)
        {
            self.held = HeldForm::OpSet(op_set);
            return Ok(new);
        }
        self.with_automerge(host, |document| document.write_tombstone(intent).unwrap_or_default())
    }

    /// Adds the changes of a peer, as [`Document::merge`] does. Changes that contradict the known ones replace these if they belong
    /// to the [chosen history](DocumentHost::chosen_history). Changes that markers have made obsolete are removed.
    ///
    /// # Errors
    /// Like `Document::merge`, and when the history cannot be loaded.
    pub fn merge<H: DocumentHost>(&mut self, host: &H, chunks: &Bytes) -> Result<Merged, H::Error> {
        if self.must_judge(chunks) { self.merge_judged(host, chunks) } else { self.merge_all(host, chunks) }
    }

    fn merge_all<H: DocumentHost>(&mut self, host: &H, chunks: &Bytes) -> Result<Merged, H::Error> {
        let is_large = self.has_large_history();
        let mut chunks = chunks.clone();
        if self.is_large_merge(host, &chunks)? {
            let stored = host.chunks()?;
            // A peer can send a document again while the first copy is under way.
            if stored.first() == Some(&chunks) {
                return Ok(Merged::default());
            }
            let heads = self.heads();
            if self.form() == Form::OpSet {
                // The merge needs the memory.
                self.held = HeldForm::Nothing;
            }
            match Document::merge_large(&stored, &heads, &chunks) {
                FastPath::Done(LargeMerge::Whole(op_set, new)) => {
                    self.held = HeldForm::OpSet(op_set);
                    return Ok(Merged { new, is_whole: true, ..Merged::default() });
                }
                FastPath::Done(LargeMerge::Few(new)) => chunks = new,
                FastPath::Unsupported => {}
            }
        }
        if self.form() == Form::HeadState
            && let HeldForm::HeadState(state) = self.take()
            && let Ok(FastPath::Done((state, new))) = panics::caught(|| state.merge(&chunks))
        {
            self.held = HeldForm::HeadState(state);
            return Ok(Merged { new, ..Merged::default() });
        }
        if is_large
            && let Some(op_set) = self.take_op_set(host)?
            && let FastPath::Done((op_set, merged)) = op_set.merge(&chunks)
        {
            self.held = HeldForm::OpSet(op_set);
            return Ok(merged);
        }
        check_time(host, std::slice::from_ref(&chunks))?;
        self.with_automerge(host, |document| merge_or_repair(host, document, &chunks))?
    }

    /// Returns whether the chunks of a peer have too many operations for Automerge.
    fn is_large_merge<H: DocumentHost>(&self, host: &H, chunks: &Bytes) -> Result<bool, H::Error> {
        if !self.thresholds.has_fast_paths || chunks.len() <= self.thresholds.counted_chunks_bytes_min {
            return Ok(false);
        }
        let all = std::slice::from_ref(chunks);
        check_time(host, all)?;
        Ok(Document::is_large_merge(chunks, self.is_new())
            || self.thresholds.is_large(OpSetDocument::operations_in(all)))
    }
}

fn merge_or_repair<H: DocumentHost>(
    host: &H,
    document: &mut Document,
    chunks: &[u8],
) -> Result<Merged, H::Error> {
    match document.merge(chunks) {
        Err(error @ DocumentError::Contradiction { .. }) => match host.chosen_history()? {
            Some(chosen) => {
                refused(host, document.repair(chunks, &chosen).and_then(|merged| merged.ok_or(error)))
            }
            None => refused(host, Err(error)),
        },
        merged => refused(host, merged),
    }
}

/// Reads.
impl EditableDocument {
    /// Returns the content as [`Document::to_json`] does.
    ///
    /// # Errors
    /// When changes of a peer are nested deeper than the limit.
    pub fn json(&self) -> Result<String, DocumentError> {
        match &self.held {
            HeldForm::Nothing => Ok("{}".to_owned()),
            HeldForm::HeadState(state) => Ok(state.to_json()),
            HeldForm::OpSet(op_set) => op_set.to_json(),
            HeldForm::Automerge(document) => document.to_json(),
        }
    }

    /// Returns `false` if the content has no such field at its top level. It does not read the content.
    #[must_use]
    pub fn may_have_field(&self, name: &str) -> bool {
        match &self.held {
            HeldForm::Nothing => false,
            HeldForm::HeadState(state) => state.has_field(name),
            HeldForm::OpSet(_) => true,
            HeldForm::Automerge(document) => {
                !matches!(document.automerge.get(automerge::ROOT, name), Ok(None))
            }
        }
    }

    /// Reads from the whole history.
    ///
    /// # Errors
    /// When the history cannot be loaded, or `read` fails.
    pub fn read_history<H: DocumentHost, T>(
        &mut self,
        host: &H,
        read: impl FnOnce(&Document) -> Result<T, DocumentError>,
    ) -> Result<T, H::Error> {
        refused(host, self.with_automerge(host, |document| read(document))?)
    }

    /// Returns the content at an older version, as [`Document::json_at`] does.
    ///
    /// # Errors
    /// When this node does not have the version, or the history cannot be loaded.
    pub fn json_at<H: DocumentHost>(
        &mut self,
        host: &H,
        version: &Version,
    ) -> Result<Option<String>, H::Error> {
        self.read_history(host, |document| document.json_at(version))
    }

    /// Returns the whole history as one chunk; `None` if nodes would refuse a chunk of that size. `new` has the changes that the
    /// host does not have yet.
    ///
    /// # Errors
    /// When the history cannot be loaded.
    pub fn snapshot<H: DocumentHost>(&mut self, host: &H, new: &Bytes) -> Result<Option<Bytes>, H::Error> {
        match &mut self.held {
            HeldForm::Automerge(document) => Ok(document.snapshot()),
            HeldForm::OpSet(op_set) => damaged(host, op_set.snapshot()),
            HeldForm::Nothing | HeldForm::HeadState(_) => {
                let mut chunks = host.chunks()?;
                chunks.push(new.clone());
                check_time(host, &chunks)?;
                damaged(host, Document::fold(&chunks))
            }
        }
    }

    /// Returns the present form.
    #[must_use]
    #[inline]
    pub fn form(&self) -> Form {
        match self.held {
            HeldForm::Nothing => Form::Unloaded,
            HeldForm::HeadState(_) => Form::HeadState,
            HeldForm::OpSet(_) => Form::OpSet,
            HeldForm::Automerge(_) => Form::Automerge,
        }
    }

    /// Returns the hashes of the newest changes.
    #[must_use]
    pub fn heads(&self) -> Heads {
        match &self.held {
            HeldForm::Nothing => Heads::none(),
            HeldForm::HeadState(state) => state.heads(),
            HeldForm::OpSet(op_set) => op_set.heads(),
            HeldForm::Automerge(document) => document.heads(),
        }
    }

    /// Returns whether the document is deleted, or has no changes.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        match &self.held {
            HeldForm::Nothing => true,
            HeldForm::HeadState(state) => state.is_new(),
            HeldForm::OpSet(op_set) => op_set.is_deleted(),
            HeldForm::Automerge(document) => document.is_deleted(),
        }
    }

    /// Returns the number of changes in the history. That of a head state can be too low.
    #[must_use]
    pub fn changes_count(&self) -> u64 {
        match &self.held {
            HeldForm::Nothing => 0,
            HeldForm::HeadState(state) => state.changes_count(),
            HeldForm::OpSet(op_set) => op_set.changes_count(),
            HeldForm::Automerge(document) => document.changes_count(),
        }
    }

    /// Returns the idempotency keys of at least the newest [`USED_KEYS_COUNT_MAX`](crate::limits::USED_KEYS_COUNT_MAX) writes.
    #[must_use]
    pub fn used_keys(&self) -> Cow<'_, [UsedKey]> {
        match &self.held {
            HeldForm::Nothing => Cow::default(),
            HeldForm::HeadState(state) => state.used_keys().into(),
            HeldForm::OpSet(op_set) => op_set.used_keys().into(),
            HeldForm::Automerge(document) => document.used_keys().into(),
        }
    }

    /// Returns an estimate of the memory that the document uses, in bytes.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        match &self.held {
            HeldForm::Nothing => 0,
            HeldForm::HeadState(state) => state.weight_bytes(),
            HeldForm::OpSet(op_set) => op_set.weight_bytes(),
            HeldForm::Automerge(document) => document.weight_bytes(),
        }
    }

    /// Returns whether a change of the document takes longer than the writer may be busy.
    #[must_use]
    pub fn takes_long(&self) -> bool {
        match &self.held {
            HeldForm::Nothing | HeldForm::HeadState(_) => false,
            HeldForm::OpSet(_) => true,
            HeldForm::Automerge(document) => document.takes_long(),
        }
    }

    /// Returns `false` if it would be in vain to load the document into Automerge for blanks.
    fn can_take_blanks(&self) -> bool {
        match &self.held {
            HeldForm::Nothing | HeldForm::Automerge(_) => true,
            HeldForm::HeadState(state) => state.actors_count() < limits::SHARED_ACTORS_COUNT_MAX,
            HeldForm::OpSet(op_set) => {
                op_set.actors_count() < limits::SHARED_ACTORS_COUNT_MAX && op_set.fits_automerge()
            }
        }
    }

    /// Returns whether the document has no changes. Ask before a fast path, which can leave nothing.
    fn is_new(&self) -> bool {
        match &self.held {
            HeldForm::Nothing => true,
            HeldForm::HeadState(_) | HeldForm::OpSet(_) => false,
            HeldForm::Automerge(document) => document.automerge.is_empty(),
        }
    }

    /// Returns whether work that needs the history should load it as an op set. A document that is in Automerge already stays there.
    fn has_large_history(&self) -> bool {
        match &self.held {
            HeldForm::Nothing | HeldForm::Automerge(_) => false,
            HeldForm::HeadState(state) => self.thresholds.is_large(state.operations_count_min()),
            HeldForm::OpSet(_) => true,
        }
    }

    fn take(&mut self) -> HeldForm {
        std::mem::replace(&mut self.held, HeldForm::Nothing)
    }
}
