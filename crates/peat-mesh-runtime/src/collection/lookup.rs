//! Reads documents for a caller that has a copy of them, which can be newer than that of this node.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use peat_mesh_core::document::{MarkerKind, Marks};
use peat_mesh_core::moves::MOVED_TO;
use peat_mesh_core::query::{self, MayContinue, QueryError};
use peat_mesh_core::store::{MemoryClaim, Store, StoredDocument};
use peat_mesh_core::{DocId, Version, panics, read, write};

use super::{Collection, Document, Filter, in_time, read_with_deadline};
use crate::access::Readable;
use crate::error::ReadError;
use crate::node::lives::{Cursor, Resume};

/// Size of the documents after which a lookup ends, in bytes.
const LOOKUP_BYTES_TARGET: usize = 1024 * 1024;
/// Time after which a lookup ends, in milliseconds.
const LOOKUP_MS_TARGET: u64 = 500;

/// What a caller must do with its copy of a document. See [`Collection::lookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LookedUp {
    /// Replace your copy with this JSON text, which includes all changes that you have seen.
    Present(Document<String>),
    /// Remove your copy, because the document is deleted, hidden, or does not match. The version is included
    /// if the caller may know it.
    Absent(Option<Version>),
    /// Keep your copy, because this node is missing changes that you have seen, or the id is outside the
    /// node's [prefixes](crate::Node::prefixes).
    Behind,
}

/// What erasures mean for the copy of a caller.
#[derive(Debug, Default)]
pub struct ErasureTrace {
    /// The names of all erasures of the id. They are the same on all nodes.
    pub erasures: Vec<String>,
    /// The names of those that have kept the present content.
    pub cuts: Vec<String>,
    /// The names of all markers, also those of a retention.
    pub markers: Vec<String>,
    /// The versions of the caller that a marker has removed, or that have not arrived.
    pub missing: Vec<Version>,
    /// Whether the id was erased, and the history has none of the versions that the caller has seen.
    pub is_erased: bool,
}

impl ErasureTrace {
    fn of(marks: &Marks) -> Self {
        Self {
            erasures: names(marks, MarkerKind::Erase),
            cuts: names(marks, MarkerKind::Cut),
            markers: marks.iter().map(|marker| marker.to_string()).collect(),
            ..Self::default()
        }
    }
}

/// What a client must know before it replaces a document that its copy lacks.
#[derive(Debug, Clone, Copy)]
pub struct DocumentDetails {
    /// The time since the last change, by the clock of this node, in milliseconds.
    pub age_ms: u64,
    /// Whether this node had the present version at the cursor of the client. `false` for a cursor that it does not know.
    pub is_unchanged: bool,
    /// Whether a move has written its field `moved_to`.
    pub has_moved: bool,
}

impl<T> Collection<T> {
    /// Reads documents by id, without ever going back to an older version than the caller has seen.
    ///
    /// With each id, pass the versions that the caller has seen on other nodes. After an erasure or a purge,
    /// a node cannot tell removed versions from missing ones, so it never reports that it is behind for that
    /// id.
    ///
    /// The results are in the order of the request. If they are large or slow to read, you get only the first
    /// ones, but always at least one.
    ///
    /// # Errors
    /// Fails if an id or the filter is not valid, or the store cannot be read.
    pub async fn lookup(
        &self,
        copies: Vec<(String, Vec<Version>)>,
        filter: Option<Filter>,
    ) -> Result<Vec<LookedUp>, ReadError> {
        Ok(self.lookup_traced(copies, filter).await?.into_iter().map(|(state, _)| state).collect())
    }

    /// Returns the names of the markers of an id, for a caller that has just read or written it.
    #[doc(hidden)]
    pub async fn trace(&self, id: &str) -> Result<ErasureTrace, ReadError> {
        if !self.node.shared().changes.erasures.has_markers(&self.name) {
            return Ok(ErasureTrace::default());
        }
        let doc = self.address(id)?;
        self.node.read(move |store| Ok(ErasureTrace::of(&write::marks(store, &doc)?))).await
    }

    /// Returns the details of a document that the caller has just looked up; `None` if it has changed meanwhile.
    #[doc(hidden)]
    pub async fn details(
        &self,
        found: &Document<String>,
        since: Option<Cursor>,
    ) -> Result<Option<DocumentDetails>, ReadError> {
        let has_moved = found.value.contains(MOVED_TO) && self.moved_to(found.id()).await?.is_some();
        let doc = self.address(found.id())?;
        let (record, last_seq) =
            self.node.read(move |store| Ok((store.record(&doc)?, store.last_seq()?))).await?;
        let since = since.and_then(|since| self.node.shared().lives.find(Resume::Cursor(since), last_seq));
        Ok(record.filter(|record| record.heads.version() == *found.version()).map(|record| DocumentDetails {
            age_ms: self.node.now_ms().unsigned_abs().saturating_sub(record.changed_ms),
            is_unchanged: since.is_some_and(|since| record.seq <= since.seq),
            has_moved,
        }))
    }

    /// Works like [`lookup`](Self::lookup), and also reports erasures.
    #[doc(hidden)]
    pub async fn lookup_traced(
        &self,
        copies: Vec<(String, Vec<Version>)>,
        filter: Option<Filter>,
    ) -> Result<Vec<(LookedUp, ErasureTrace)>, ReadError> {
        let settings = self.node.shared().changes.current_settings();
        let states = self.lookup_among(self.node.readable(&self.name)?, copies, filter, |_| true).await?;
        self.node.check_rule_since(&settings, &self.name)?;
        Ok(states)
    }

    /// Reports only erasures, and each document as absent. The right to write is enough, because a writer must not repeat erased content.
    #[doc(hidden)]
    pub async fn lookup_erasures(
        &self,
        copies: Vec<(String, Vec<Version>)>,
    ) -> Result<Vec<(LookedUp, ErasureTrace)>, ReadError> {
        if self.node.writable(&self.name).is_err() {
            self.node.readable(&self.name)?;
        }
        let is_erased = |marks: &Marks| marks.strongest() == Some(MarkerKind::Erase);
        let states = self.lookup_among(None, copies, Some("false".into()), is_erased).await?;
        let stripped = |(_, ErasureTrace { erasures, is_erased, .. })| {
            (LookedUp::Absent(None), ErasureTrace { erasures, is_erased, ..ErasureTrace::default() })
        };
        Ok(states.into_iter().map(stripped).collect())
    }

    /// Reads without a check of the caller's rights. An id whose markers fail `needs_read` counts as absent.
    async fn lookup_among(
        &self,
        readable: Readable,
        copies: Vec<(String, Vec<Version>)>,
        filter: Option<Filter>,
        needs_read: fn(&Marks) -> bool,
    ) -> Result<Vec<(LookedUp, ErasureTrace)>, ReadError> {
        let wanted = filter.map(|filter| filter.parse(&self.node)).transpose()?;
        let copies = copies.into_iter().map(|(id, seen)| Ok((self.address(&id)?, seen)));
        let copies = copies.collect::<Result<Vec<_>, ReadError>>()?;
        let node = self.node.detached();
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let until = Instant::now() + Duration::from_millis(LOOKUP_MS_TARGET);
            let may_continue = RefCell::new(may_continue);
            let may_continue = || may_continue.borrow_mut()(0);
            let matches = |filter: &Option<query::Filter>, stored: &StoredDocument| {
                let Some(filter) = filter else { return Ok(true) };
                let matches = filter.matches_json_while(stored.doc.key(), &stored.json, &may_continue);
                matches.ok_or(QueryError::Stopped { documents_read: None, index: None })
            };
            let (mut states, mut bytes) = (Vec::new(), 0);
            for (doc, seen) in &copies {
                if !states.is_empty() && (bytes >= LOOKUP_BYTES_TARGET || Instant::now() >= until) {
                    break;
                }
                // First, so that the caller never gets the name of an erasure without its verdict.
                let marks = node.shared().changes.erasures.marks(store, doc)?;
                if !needs_read(&marks) {
                    states.push((LookedUp::Absent(None), ErasureTrace::default()));
                    continue;
                }
                // The content is read last, so it is at least as new.
                let record = store.record(doc)?;
                let version = record.as_ref().map(|record| record.heads.version());
                // A row has no earlier versions that show what it includes.
                let is_current = doc.is_row() || seen.iter().all(|seen| Some(seen) == version.as_ref());
                let missing = if is_current { Some(Vec::new()) } else { missing_of(store, doc, seen) };
                let has_all = missing.as_ref().is_some_and(|missing| missing.is_empty() || !marks.is_empty());
                let (stored, expires_at) = read_with_deadline(store, doc)?;
                let state = match stored {
                    _ if !has_all || node.check_part(doc).is_err() => LookedUp::Behind,
                    None => LookedUp::Absent(version.filter(|_| readable.is_none())),
                    Some(stored) if !matches(&readable, &stored)? => LookedUp::Absent(None),
                    Some(stored) if !matches(&wanted, &stored)? => LookedUp::Absent(Some(stored.version)),
                    Some(stored) => {
                        bytes += stored.json.len();
                        store.claim(MemoryClaim::Kept(stored.json.len()))?;
                        LookedUp::Present(Document { expires_at, ..Document::text(stored) })
                    }
                };
                let marks = if state == LookedUp::Behind { Marks::default() } else { marks };
                let trace = ErasureTrace::of(&marks);
                let missing = missing.filter(|_| !marks.is_empty()).unwrap_or_default();
                let is_erased = !trace.erasures.is_empty() && !is_current && missing.len() == seen.len();
                states.push((state, ErasureTrace { missing, is_erased, ..trace }));
            }
            Ok(states)
        };
        in_time(&self.node, read).await
    }
}

fn names(marks: &Marks, kind: MarkerKind) -> Vec<String> {
    marks.iter().filter(|marker| marker.kind == kind).map(|marker| marker.to_string()).collect()
}

/// Returns those of these versions that the history of a document lacks; `None` without a history that can be read.
fn missing_of(store: &dyn Store, doc: &DocId, versions: &[Version]) -> Option<Vec<Version>> {
    let check = || {
        read::with_history(store, doc, |history| {
            Ok(versions.iter().filter(|version| !history.has_version(version)).cloned().collect::<Vec<_>>())
        })
    };
    panics::caught(check).ok()?.ok()?
}
