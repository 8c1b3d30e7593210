//! Loads a document in one of its forms, and brings it back to the head state.

use bytes::Bytes;

use super::host::{DocumentHost, begin_long_work, check_time, damaged};
use super::{EditableDocument, Form, HeldForm};
use crate::forms::FastPath;
use crate::forms::full::Document;
use crate::forms::head_state::HeadState;
use crate::forms::op_set::OpSetDocument;
use crate::heads::Heads;
use crate::{Marks, limits, panics};

/// An op set with more JSON is not searched for its head state, in bytes. That would read its whole history in vain.
const HEAD_STATE_JSON_BYTES_MAX: usize = 16 * limits::HEAD_STATE_BYTES_MAX;
/// Estimated time of a change of a small document in Automerge, in microseconds.
const EDIT_US_MIN: u64 = 50;
/// Automerge changes a document about this many times faster than it loads it.
const READ_TO_EDIT_RATIO: u64 = 10;

impl EditableDocument {
    /// Loads the document from the head state that [`settle`](Self::settle) has returned, and the increments after it.
    ///
    /// Returns `false` if these do not lead to `heads`. The caller must then [`load`](Self::load) the document.
    pub fn resume(&mut self, packed: &[u8], increments: &[Bytes], heads: &Heads) -> bool {
        let (marks, packed) = Marks::split_from(packed);
        let read = || HeadState::unpack(packed)?.with_stored(increments).done();
        let state = self.thresholds.has_fast_paths.then(|| panics::caught(read).ok().flatten()).flatten();
        let Some(state) = state.filter(|state| state.heads() == *heads) else { return false };
        self.marks = marks;
        self.held = HeldForm::HeadState(state);
        self.loose_bytes = increments.iter().map(|chunk| chunk.len() as u64).sum();
        true
    }

    /// Loads the document from the chunks of its host.
    ///
    /// # Errors
    /// When the chunks cannot be loaded.
    pub fn load<H: DocumentHost>(&mut self, host: &H) -> Result<(), H::Error> {
        let chunks = host.chunks()?;
        let Some((snapshot, increments)) = chunks.split_first() else { return Ok(()) };
        check_time(host, std::slice::from_ref(snapshot))?;
        self.marks = Marks::of(snapshot);
        if self.thresholds.has_fast_paths
            && let Ok(FastPath::Done(state)) = panics::caught(|| HeadState::load(&chunks))
        {
            self.held = HeldForm::HeadState(state);
            self.loose_bytes = increments.iter().map(|chunk| chunk.len() as u64).sum();
            return Ok(());
        }
        if self.thresholds.is_large(OpSetDocument::operations_in(&chunks)) {
            begin_long_work(host)?;
            if let FastPath::Done(op_set) = OpSetDocument::load(&chunks) {
                self.held = HeldForm::OpSet(op_set);
                return Ok(());
            }
        }
        let document = self.load_automerge(host, &chunks)?;
        if self.thresholds.is_long(document.changes_count()) {
            // The store gets the head state with the next change.
            self.loose_bytes = self.thresholds.head_state_every_bytes;
        }
        self.held = self.without_history(host, document)?;
        Ok(())
    }

    /// Records that the store gets an increment of this size.
    #[inline]
    pub fn count_increment(&mut self, bytes: usize) {
        self.loose_bytes += bytes as u64;
    }

    /// Records that the store replaces the snapshot. It drops the head state then, and the next load would need the whole history.
    pub fn count_new_snapshot(&mut self) {
        self.loose_bytes = self.loose_bytes.max(self.thresholds.head_state_every_bytes);
    }

    /// Drops the history as soon as the next changes can do without it. Returns the head state if the store should get it now. Call
    /// this after each write that leaves the document alive, when the host has its changes.
    ///
    /// `json_bytes` is the size of the content. `has_room`: the host can keep the document in its present form.
    ///
    /// # Errors
    /// When the history cannot be loaded again. The document must not be used then.
    pub fn settle<H: DocumentHost>(
        &mut self,
        host: &H,
        json_bytes: usize,
        has_room: bool,
    ) -> Result<Option<Bytes>, H::Error> {
        let every_bytes = self.thresholds.head_state_every_bytes;
        if self.form() == Form::Automerge
            && (self.loose_bytes >= self.automerge_bytes || self.takes_long() || !has_room)
            && let HeldForm::Automerge(document) = self.take()
        {
            self.held = self.without_history(host, document)?;
            self.loose_bytes = if self.form() == Form::HeadState { every_bytes } else { 0 };
        }
        if let HeldForm::OpSet(op_set) = &self.held
            && self.thresholds.is_long(op_set.changes_count())
            && json_bytes <= HEAD_STATE_JSON_BYTES_MAX
            && let Some(state) = op_set.to_head_state(&self.actor(host))
        {
            self.held = HeldForm::HeadState(state);
            self.loose_bytes = every_bytes;
        }
        let actor = self.actor(host);
        match &mut self.held {
            HeldForm::HeadState(state) if self.loose_bytes >= every_bytes => {
                self.loose_bytes = 0;
                Ok(state.pack(&actor).map(|packed| self.marks.before(packed)))
            }
            _ => Ok(None),
        }
    }

    /// Returns the head state instead of a long history, if the document has one.
    fn without_history<H: DocumentHost>(
        &self,
        host: &H,
        mut document: Box<Document>,
    ) -> Result<HeldForm, H::Error> {
        if !self.thresholds.is_long(document.changes_count()) {
            return Ok(HeldForm::Automerge(document));
        }
        match panics::caught(|| HeadState::read(&mut document)) {
            Ok(Ok(Some(state))) => Ok(HeldForm::HeadState(state)),
            Ok(Ok(None)) => Ok(HeldForm::Automerge(document)),
            Ok(Err(_)) | Err(_) => self.load_automerge(host, &host.chunks()?).map(HeldForm::Automerge),
        }
    }

    /// Takes the document out as an op set, which is loaded if necessary. Returns `None`, and keeps the present form, if only
    /// Automerge can read the chunks.
    pub(super) fn take_op_set<H: DocumentHost>(
        &mut self,
        host: &H,
    ) -> Result<Option<OpSetDocument>, H::Error> {
        if self.form() == Form::OpSet
            && let HeldForm::OpSet(op_set) = self.take()
        {
            return Ok(Some(op_set));
        }
        begin_long_work(host)?;
        let op_set = OpSetDocument::load(&host.chunks()?).done();
        if op_set.is_some() {
            self.held = HeldForm::Nothing;
        }
        Ok(op_set)
    }

    /// Runs `work` on the document in Automerge, which is loaded if necessary.
    pub(super) fn with_automerge<H: DocumentHost, T>(
        &mut self,
        host: &H,
        work: impl FnOnce(&mut Document) -> T,
    ) -> Result<T, H::Error> {
        let work = |document: &mut Document| {
            let done = work(document);
            host.count_automerge_us(EDIT_US_MIN + document.read_us() / READ_TO_EDIT_RATIO);
            done
        };
        match &mut self.held {
            HeldForm::Automerge(document) => return Ok(work(document)),
            // Automerge needs the memory.
            HeldForm::OpSet(_) => self.held = HeldForm::Nothing,
            // It stays for the thread that takes over if the load takes long.
            HeldForm::HeadState(_) | HeldForm::Nothing => {}
        }
        let mut document = self.load_automerge(host, &host.chunks()?)?;
        let done = work(&mut document);
        self.held = HeldForm::Automerge(document);
        // If this happens often, the document keeps its history for longer.
        self.automerge_bytes = self.automerge_bytes.saturating_mul(2);
        Ok(done)
    }

    fn load_automerge<H: DocumentHost>(&self, host: &H, chunks: &[Bytes]) -> Result<Box<Document>, H::Error> {
        check_time(host, chunks)?;
        let document =
            damaged(host, Document::load(chunks.iter().map(|chunk| &chunk[..]), &self.actor(host)))?;
        host.count_automerge_us(document.read_us());
        Ok(Box::new(document))
    }
}
