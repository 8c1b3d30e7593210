//! A commit under way: loads the document of each request, changes it, and collects what the store must write.
//!
//! Later requests see earlier ones. [`ClientEdit`] decides what the request of a client does to its document.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;

use super::cache::{Cache, Loaded};
use super::deferred::HeldDocuments;
use super::edit::ClientEdit;
use super::purge::{MarkerAuthority, Purges};
use super::repeated::{BatchChanges, Remainder};
use super::replacing::Replacements;
use super::shares::DraftShares;
use super::timeline::RowClock;
use super::{
    Committed, ContentChange, JsonSnapshot, ParsedDocument, Source, WriteError, WriteFate, WriteOp,
    WriteRequest,
};
use crate::access::RULES;
use crate::document::{
    self, ActorId, DocumentError, EditableDocument, Form, Marks, Merged, ParseError, Thresholds,
};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::{DocumentKeys, Indexes};
use crate::latest;
use crate::membership::MemberRights;
use crate::store::{Action, ChunkWrite, DocWrite, Store};
use crate::{limits, panics};

/// Smaller changes are not searched for many operations, in bytes.
const LONG_CHANGES_BYTES_MIN: usize = 1024;

/// How many writes each form of a document has made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FormCounts([u64; Form::ALL.len()]);

impl FormCounts {
    /// Returns the number of writes that this form has made.
    #[must_use]
    pub fn of(&self, form: Form) -> u64 {
        self.0[form as usize]
    }

    fn count(&mut self, form: Form) {
        self.0[form as usize] += 1;
    }
}

impl std::ops::AddAssign for FormCounts {
    fn add_assign(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(count, more)| *count += more);
    }
}

/// The writes of one commit.
pub(super) struct CommitDraft<'a> {
    pub(super) actor: &'a ActorId,
    pub(super) authority: Option<&'a dyn MarkerAuthority>,
    pub(super) thresholds: Thresholds,
    pub(super) indexes: &'a Indexes,
    pub(super) store: &'a dyn Store,
    pub(super) now_ms: u64,
    pub(super) clock: &'a RowClock,
    /// The rights of this node.
    pub(super) rights: &'a MemberRights,
    /// The sequence number of the last write.
    pub(super) seq: u64,
    /// The documents that this batch has loaded. They cannot leave memory before the commit.
    pub(super) open: HashMap<DocId, Loaded>,
    /// The documents that this batch has stored and not kept loaded, and their places in `writes`.
    pub(super) unloaded: HashMap<DocId, usize>,
    pub(super) writes: Vec<DocWrite>,
    /// For each write, the content before and after.
    pub(super) contents: Vec<ContentChange>,
    /// Documents that have too many keys for an index since a write of this batch.
    pub(super) truncated: Vec<(DocId, Arc<str>)>,
    /// A document of this batch with [`limits::OUTGROWN_CHANGES_COUNT`] changes.
    pub(super) outgrown: Option<DocId>,
    /// The writes of documents with history, by the form that has made them.
    pub(super) forms: FormCounts,
    pub(super) replaced: Replacements,
    pub(super) purges: Purges,
    /// Documents with deferred writes. `None` if the batch makes writes that take long, too.
    pub(super) held: Option<&'a HeldDocuments>,
    /// Documents with writes that this batch has deferred.
    pub(super) deferred: HashSet<DocId>,
    /// Whether all writes are deferred if one is.
    pub(super) is_group: bool,
    /// Estimated time that Automerge and schemas have taken of this batch, in microseconds.
    pub(super) automerge_us: Cell<u64>,
    /// The changes of the document that peers have repeated last.
    pub(super) known: Option<BatchChanges>,
    /// The document of the last request, if it is an op set that is not among the open ones. The next request often needs it, too.
    pub(super) last_op_set: Option<(DocId, Loaded)>,
    /// The space that the writes take of the store's limit, in bytes. `None` if they are admitted together at the commit.
    pub(super) taken_bytes: Option<i64>,
    pub(super) shares: DraftShares,
}

/// What a [`CommitDraft`] leaves for the commit. Its fields have the same meaning.
#[derive(Debug, Default)]
pub(super) struct DraftResult {
    pub(super) shares: DraftShares,
    pub(super) writes: Vec<DocWrite>,
    pub(super) contents: Vec<ContentChange>,
    pub(super) truncated: Vec<(DocId, Arc<str>)>,
    pub(super) open: HashMap<DocId, Loaded>,
    pub(super) outgrown: Option<DocId>,
    pub(super) forms: FormCounts,
    pub(super) replaced: Replacements,
    pub(super) purges: Purges,
}

impl<'a> CommitDraft<'a> {
    pub(super) fn new(
        (actor, thresholds): (&'a ActorId, Thresholds),
        indexes: &'a Indexes,
        store: &'a dyn Store,
        (now_ms, clock): (u64, &'a RowClock),
        rights: &'a MemberRights,
        last_seq: u64,
        held: Option<&'a HeldDocuments>,
    ) -> Self {
        Self {
            actor,
            authority: None,
            thresholds,
            indexes,
            store,
            now_ms,
            clock,
            rights,
            seq: last_seq,
            open: HashMap::new(),
            unloaded: HashMap::new(),
            writes: Vec::new(),
            contents: Vec::new(),
            truncated: Vec::new(),
            outgrown: None,
            forms: FormCounts::default(),
            replaced: Replacements::default(),
            purges: Purges::default(),
            held,
            deferred: HashSet::new(),
            is_group: false,
            automerge_us: Cell::new(0),
            known: None,
            last_op_set: None,
            taken_bytes: None,
            shares: DraftShares::default(),
        }
    }

    pub(super) fn finish(self) -> DraftResult {
        let Self { writes, contents, truncated, open, outgrown, forms, replaced, purges, shares, .. } = self;
        DraftResult { writes, contents, truncated, open, outgrown, forms, replaced, purges, shares }
    }

    pub(super) fn run(&mut self, cache: &mut Cache, request: &WriteRequest) -> Result<Committed, WriteError> {
        self.last_op_set.take_if(|(doc, _)| *doc != request.doc);
        if self.held.is_some_and(|held| held.contains_key(&request.doc))
            || self.deferred.contains(&request.doc)
        {
            return Err(WriteError::Deferred { doc: request.doc.clone() });
        }
        if let WriteOp::PutText(text) = &request.work {
            self.defer(&request.doc)?;
            let parsed = self.parse_for(&request.doc, |elements_max| request.parsed(text, elements_max))?;
            return self.run(cache, &parsed);
        }
        self.check_batch_time(&request.doc)?;
        if request.doc.is_row() {
            return self.run_row(request);
        }
        if let Some(markers) = &request.options().gives_up {
            return self.give_up(cache, request, markers);
        }
        if let Some(expected) = &request.options().replaces {
            return self.replace(cache, request, expected);
        }
        if !self.open.contains_key(&request.doc) && !cache.contains(&request.doc) {
            let is_unloaded = self.unloaded.contains_key(&request.doc);
            let record = if is_unloaded { None } else { self.store.record(&request.doc)? };
            if is_unloaded || record.is_some() {
                if let Some(committed) = self.repeated(request, record)? {
                    return Ok(committed);
                }
            } else if let Some((chunks, parsed)) = self.parse_first(request)? {
                return self.store_parsed(request, chunks, parsed);
            }
        }
        let rest = match self.remainder(request)? {
            Remainder::Done(committed) => return Ok(committed),
            Remainder::Chunks(rest) => Some(rest),
            Remainder::All => None,
        };
        let open = self.open.remove(&request.doc).or_else(|| Some(self.last_op_set.take()?.1));
        let mut loaded = match open.or_else(|| cache.take(&request.doc)) {
            Some(loaded) => loaded,
            None => self.load(request)?,
        };
        if loaded.document.takes_long()
            && let Err(deferred) = self.defer(&request.doc)
        {
            self.open.insert(request.doc.clone(), loaded);
            return Err(deferred);
        }
        let was_op_set = loaded.is_op_set();
        let result =
            panics::caught(|| self.change(&mut loaded, request, rest.as_ref())).unwrap_or_else(|panic| {
                Err(WriteError::Damaged {
                    doc: request.doc.clone(),
                    reason: format!("Automerge panicked: {panic}"),
                })
            });
        let is_intact = match &result {
            Ok(_) => true,
            Err(WriteError::Damaged { .. }) => false,
            Err(_) => loaded.document.heads() == loaded.heads,
        };
        // A refused write can have left operations in an op set. Loading it again takes long, so that waits for the next request.
        let is_dropped = result.is_err() && (was_op_set || loaded.is_op_set());
        if !is_intact && !is_dropped {
            // The change was applied and then refused, for example because of its JSON. Go back to the stored state.
            loaded = self.load(request)?;
        }
        if loaded.document.changes_count() >= limits::OUTGROWN_CHANGES_COUNT && !request.doc.is_setting() {
            self.outgrown.get_or_insert_with(|| request.doc.clone());
        }
        let is_settled = !matches!(result, Ok(Committed { seq: Some(_), .. }))
            || self.settle(cache, &mut loaded, request).is_ok();
        let is_kept = match loaded.is_op_set() {
            true => result.is_ok() && self.keeps_op_set(&loaded),
            false => is_settled && !is_dropped,
        };
        if is_kept {
            self.open.insert(request.doc.clone(), loaded);
            return result;
        }
        if let Some(place) = self.writes.iter().rposition(|write| write.doc == request.doc) {
            self.unloaded.insert(request.doc.clone(), place);
        }
        if loaded.is_op_set() && result.is_ok() {
            self.last_op_set = Some((request.doc.clone(), loaded));
        }
        result
    }

    /// Returns whether this batch makes writes that take long. A rule stays however long it takes, because its documents would overtake
    /// it, and be open to clients that it keeps out.
    pub(super) fn may_take_long(&self, doc: &DocId) -> bool {
        self.held.is_none() || doc.collection() == RULES
    }

    /// Refuses a write that takes long, unless this batch makes such writes.
    pub(super) fn defer(&self, doc: &DocId) -> Result<(), WriteError> {
        if self.may_take_long(doc) { Ok(()) } else { Err(WriteError::Deferred { doc: doc.clone() }) }
    }

    /// Returns what a request makes of a document that is not stored here, if no CRDT is needed to find out.
    fn parse_first(&self, request: &WriteRequest) -> Result<Option<(Bytes, ParsedDocument)>, WriteError> {
        // The keys of a large document take long, and it gets a commit of its own.
        let is_large = |bytes| bytes as u64 > limits::DEFERRED_CHUNKS_BYTES_MIN && !request.doc.is_setting();
        let parsed = match &request.work {
            // Only the merge checks and obeys markers.
            WriteOp::Merge(chunks) | WriteOp::MergeParsed { chunks, .. } if !Marks::of(chunks).is_empty() => {
                None
            }
            // The merge refuses a row under this address.
            WriteOp::MergeParsed { chunks, .. } if latest::is_row(chunks) => None,
            WriteOp::PutPrepared(_) if !request.options().is_unconditional() => None,
            WriteOp::MergeParsed { chunks, prepared: parsed }
            | WriteOp::PutPrepared(parsed @ ParsedDocument { new: chunks, .. }) => {
                if is_large(chunks.len().max(parsed.json.as_ref().map_or(0, String::len))) {
                    self.defer(&request.doc)?;
                }
                return Ok(Some((chunks.clone(), parsed.clone())));
            }
            WriteOp::Merge(chunks) => {
                if is_large(chunks.len()) || document::takes_long(chunks) {
                    self.defer(&request.doc)?;
                }
                EditableDocument::parse_simple(self.thresholds, chunks)
            }
            WriteOp::Put(_) => ClientEdit::new(self, request).create_fitting()?,
            WriteOp::PutText(_)
            | WriteOp::Patch(_)
            | WriteOp::Restore(_)
            | WriteOp::Delete
            | WriteOp::Purge(_)
            | WriteOp::Expire => None,
        };
        Ok(parsed.map(|parsed| (parsed.new.clone(), parsed)))
    }

    /// Stores a document that is not stored here yet as it was parsed, without loading it.
    fn store_parsed(
        &mut self,
        request: &WriteRequest,
        chunks: Bytes,
        parsed: ParsedDocument,
    ) -> Result<Committed, WriteError> {
        let mut keys = DocumentKeys::default();
        if request.work.chunks().is_some() && parsed.json.is_some() {
            keys.conflict_files =
                self.files_in(&request.doc, std::slice::from_ref(&chunks))?.unwrap_or_default();
        }
        self.unloaded.insert(request.doc.clone(), self.writes.len());
        self.forms.count(Form::Unloaded);
        let ParsedDocument { heads, json, new, plain } = parsed;
        let is_live = json.is_some();
        let mut content = JsonSnapshot::default();
        let seq =
            self.write(request, heads.clone(), json, ChunkWrite::Replace(chunks), &mut keys, &mut content);
        if let Some(write) = self.writes.last_mut() {
            write.plain = plain;
        }
        let action = if is_live { Action::Put } else { Action::Delete };
        Ok(Committed {
            heads,
            seq: Some(seq),
            action,
            created: is_live,
            new,
            missing: false,
            fate: WriteFate::Applied,
            deadline_ms: None,
            half_life_ms: None,
            may_have_moved: false,
            purge: None,
        })
    }

    /// Adds a write with the next sequence number, which is returned. `keys` and `content` are those of the document before the
    /// write, and become those after it. The caller has set the new `conflict_files` of `keys`.
    pub(super) fn write(
        &mut self,
        request: &WriteRequest,
        heads: Heads,
        json: Option<String>,
        chunk: ChunkWrite,
        keys: &mut DocumentKeys,
        content: &mut JsonSnapshot,
    ) -> u64 {
        let after = JsonSnapshot::new(json.as_deref(), &heads);
        let before = std::mem::replace(content, after.clone());
        let deadline_ms =
            request.doc.is_row().then(|| latest::Lifetime::read(chunk.bytes())?.deadline_ms).flatten();
        self.contents.push(ContentChange {
            before,
            after,
            previous: None,
            is_repair: false,
            marker: None,
            deadline_ms,
        });
        let now =
            self.indexes.keys_with(&request.doc, json.as_deref(), std::mem::take(&mut keys.conflict_files));
        let newly_truncated = now.truncated.iter().filter(|index| !keys.truncated.contains(index));
        self.truncated.extend(newly_truncated.map(|index| (request.doc.clone(), Arc::clone(index))));
        let index = now.since(keys);
        *keys = now;
        self.seq += 1;
        self.writes.push(DocWrite {
            doc: request.doc.clone(),
            seq: self.seq,
            heads,
            json,
            chunk,
            origin: request.source.origin(),
            changed_ms: self.now_ms,
            index,
            plain: None,
        });
        self.seq
    }

    /// `rest` is the part of a peer's chunks that can be new, if that is known.
    fn change(
        &mut self,
        loaded: &mut Loaded,
        request: &WriteRequest,
        rest: Option<&Bytes>,
    ) -> Result<Committed, WriteError> {
        let refused = |error: DocumentError| request.refused(&error);
        let is_first = loaded.heads.is_empty();
        let (mut fate, mut may_have_moved) = (WriteFate::Applied, false);
        let Merged { new, is_whole, missing, is_repair, mut purged } = match &request.work {
            WriteOp::Merge(chunks) | WriteOp::MergeParsed { chunks, .. } => {
                let merged = loaded.document.merge(&self.host(request), rest.unwrap_or(chunks))?;
                Merged { is_whole: merged.is_whole || is_first, ..merged }
            }
            WriteOp::Purge(kind) => ClientEdit::new(self, request).purge(loaded, *kind)?,
            WriteOp::Put(_)
            | WriteOp::PutText(_)
            | WriteOp::PutPrepared(_)
            | WriteOp::Patch(_)
            | WriteOp::Restore(_)
            | WriteOp::Delete
            | WriteOp::Expire => {
                let edit = ClientEdit::new(self, request);
                may_have_moved = edit.may_meet_move(loaded)?;
                let new;
                (new, fate) = match edit.earlier(loaded)? {
                    Some(version) => (Bytes::new(), WriteFate::Repeated(version)),
                    None => (
                        edit.apply_fitting(loaded)?,
                        edit.own_version(loaded).map_or(fate, WriteFate::Joined),
                    ),
                };
                Merged { new, ..Merged::default() }
            }
        };
        let action = if loaded.document.is_deleted() { Action::Delete } else { Action::Put };
        if new.is_empty() {
            let purge = self.purge_outcome(request, loaded, &mut purged, missing);
            self.purges.note(&request.doc, purged, self.rights);
            let heads = loaded.heads.clone();
            return Ok(Committed {
                heads,
                seq: None,
                action,
                created: false,
                new,
                missing,
                fate,
                deadline_ms: None,
                half_life_ms: None,
                may_have_moved,
                purge,
            });
        }
        let json = match action {
            Action::Put => Some(loaded.document.json().map_err(refused)?),
            Action::Delete => None,
        };
        if let Some(json) = &json
            && request.source == Source::Client
            && json.len() > limits::DOCUMENT_JSON_BYTES_MAX
            && !request.has_whole_document()
        {
            self.check_growth(&request.doc, json.len())?;
        }
        // Peers and the next start read a saved document much faster than such changes.
        let is_long = new.len() > LONG_CHANGES_BYTES_MIN && document::takes_long(&new);
        let wants_fold = loaded.wants_fold(new.len(), self.now_ms, self.thresholds);
        // A delete is not folded, because the reserve of a full disk has no space for a whole history.
        let chunk = if is_whole {
            ChunkWrite::Replace(new.clone())
        } else if is_first || is_long || action == Action::Put && wants_fold {
            match loaded.document.snapshot(&self.host(request), &new)? {
                Some(snapshot) => ChunkWrite::Replace(snapshot),
                None if is_first => ChunkWrite::Replace(new.clone()),
                None => {
                    loaded.unfolded_bytes = loaded.increments_bytes;
                    ChunkWrite::Append(new.clone())
                }
            }
        } else {
            ChunkWrite::Append(new.clone())
        };
        if let Some(json) = &json {
            loaded.keys.conflict_files = self.files_after(&request.doc, loaded, json, &new, &chunk)?;
        }
        let new = match &chunk {
            ChunkWrite::Replace(saved) if is_long => saved.clone(),
            _ => new,
        };
        let created = (is_first || loaded.deleted) && action == Action::Put;
        self.forms.count(loaded.document.form());
        loaded.count(&chunk);
        let previous = (!is_first).then(|| loaded.heads.version());
        loaded.deleted = action == Action::Delete;
        loaded.changed_ms = self.now_ms;
        loaded.heads = loaded.document.heads();
        let heads = loaded.heads.clone();
        let seq = self.write(request, heads.clone(), json, chunk, &mut loaded.keys, &mut loaded.content);
        if let Some(content) = self.contents.last_mut() {
            (content.previous, content.is_repair) = (previous, is_repair);
            content.marker = purged.marker;
        }
        let purge = self.purge_outcome(request, loaded, &mut purged, missing);
        self.purges.note(&request.doc, purged, self.rights);
        Ok(Committed {
            heads,
            seq: Some(seq),
            action,
            created,
            new,
            missing,
            fate,
            deadline_ms: None,
            half_life_ms: None,
            may_have_moved,
            purge,
        })
    }

    /// Runs a parser with the limit for elements, which is higher if the document is oversized.
    pub(super) fn parse_for<T>(
        &self,
        doc: &DocId,
        parse: impl Fn(usize) -> Result<T, ParseError>,
    ) -> Result<T, WriteError> {
        let is_oversized = |json: String| document::has_too_many_elements(json.as_bytes());
        let parsed = match parse(limits::DOCUMENT_ELEMENTS_COUNT_MAX) {
            Err(ParseError::TooManyElements { .. }) if self.json(doc)?.is_some_and(is_oversized) => {
                parse(limits::OVERSIZED_ELEMENTS_COUNT_MAX)
            }
            parsed => parsed,
        };
        parsed.map_err(|error| WriteError::Json { doc: doc.clone(), error })
    }

    /// Refuses a patch that makes a document larger than a client may write. An oversized document can stay so.
    pub(super) fn check_growth(&self, doc: &DocId, bytes: usize) -> Result<(), WriteError> {
        let bytes_max = limits::edited_bytes_max(self.json(doc)?.map_or(0, |json| json.len()));
        if bytes <= bytes_max {
            return Ok(());
        }
        let reason = format!("the document would have {bytes} bytes, but at most {bytes_max} are possible");
        Err(WriteError::Refused { doc: doc.clone(), reason, chunks: None })
    }

    /// Returns the content of a document as the store and the writes of this batch have it.
    pub(super) fn json(&self, doc: &DocId) -> Result<Option<String>, WriteError> {
        Ok(match self.writes.iter().rev().find(|write| write.doc == *doc) {
            Some(write) => write.json.clone(),
            None => self.store.document(doc)?.map(|document| document.json),
        })
    }
}
