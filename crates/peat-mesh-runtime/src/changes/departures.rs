//! Finds out whether a document has left the sight of a reader that was away.
//!
//! A reader under a rule gets no change of a document that is hidden now: the id alone could reveal too much. That is right only if
//! the reader cannot have the document. Otherwise, it gets `reset`. There are two proofs:
//!
//! - The id decides the rule or the filter, as with `prefix == auth.name`.
//! - The [earlier fields](EarlierFields) show that the rule allowed no state of the document since the position of the reader.
//!
//! The check always goes up to the newest change before the reader gets a page. The change index has only the newest change of a
//! document, so the position of the reader would otherwise pass a departure whose document comes on a later page.

use std::sync::Arc;
use std::time::Instant;

use peat_mesh_core::DocId;
use peat_mesh_core::query::{EarlierFields, Filter, QueryError};
use peat_mesh_core::store::{Store, StoredDocument};

use super::stream::PAGE_CHANGES_COUNT;
use crate::access::Readable;
use crate::error::ReadError;
use crate::node::Node;
use crate::node::dispatcher::TimedRule;

/// What a reader can see of a collection.
#[derive(Debug, Clone)]
pub(super) struct Sight {
    collection: String,
    /// The filter of the reader, within the prefixes of this node.
    wanted: Option<Filter>,
    /// With `timed`, all that the rule can ever show, until [`Sight::under`] narrows it.
    pub(super) readable: Readable,
    /// A rule with `now()` may have shown other documents than it would today.
    pub(super) timed: Option<Arc<TimedRule>>,
    earlier: Arc<EarlierFields>,
    /// The sequence number after which `earlier` has the fields that the rule reads; `None` if it reads none.
    pub(super) noted_after: Option<u64>,
}

/// How far the departures are checked.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DepartureProgress {
    seq: u64,
    /// Whether the check is in the change index, where each hidden document counts. It must go on to the end of the index.
    is_scanning: bool,
}

/// The result of [`Sight::check`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Departures {
    None,
    /// The reader may have a document that is hidden now.
    Possible,
    /// The time is over. The next check continues.
    Unfinished,
}

/// A read of the store for one reader.
pub(super) struct SightRead<'a> {
    pub(super) store: &'a dyn Store,
    pub(super) has_rows: bool,
    pub(super) may_continue: &'a dyn Fn() -> bool,
}

impl SightRead<'_> {
    pub(super) fn matches(&self, filter: &Filter, doc: &DocId, json: &str) -> Result<bool, QueryError> {
        let matches = filter.matches_json_while(doc.key(), json, self.may_continue);
        matches.ok_or(QueryError::Stopped { documents_read: None, index: None })
    }

    pub(super) fn shows(&self, rule: &Filter, stored: Option<&StoredDocument>) -> Result<bool, QueryError> {
        stored.map_or(Ok(false), |stored| self.matches(rule, &stored.doc, &stored.json))
    }
}

impl Sight {
    pub(super) fn new(node: &Node, collection: &str, wanted: Option<Filter>) -> Result<Self, ReadError> {
        let (readable, earlier) = (node.readable(collection)?, Arc::clone(&node.shared().changes.earlier));
        let wanted = node.within_part(collection, wanted);
        let timed = TimedRule::find(node, collection, wanted.as_ref()).map(Arc::new);
        let at_any_time = timed.as_ref().map(|timed| &timed.at_any_time);
        let noted_after = match at_any_time.or(readable.as_ref()) {
            Some(rule) if rule.is_unknown() => Some(u64::MAX),
            Some(rule) => earlier.watch(collection, rule, node.shared().store()?.last_seq()?),
            None => None,
        };
        let readable = at_any_time.map(Filter::without_time).or(readable);
        Ok(Self { collection: collection.to_owned(), wanted, readable, timed, earlier, noted_after })
    }

    /// Returns the sight under the timed rule of one moment.
    pub(super) fn under(&self, rule: Filter) -> Self {
        Self { readable: Some(rule), ..self.clone() }
    }

    /// Returns whether the present settings have the same rule for the reader.
    pub(super) fn is_current(&self, node: &Node) -> Result<bool, ReadError> {
        let readable = node.readable(&self.collection)?;
        Ok(match (&self.timed, TimedRule::find(node, &self.collection, None)) {
            (Some(before), Some(now)) => before.is_same(&now),
            (None, None) => readable == self.readable,
            _ => false,
        })
    }

    /// Returns whether the reader is told of a change of a document; `None` if that depends on the content.
    pub(super) fn by_address(&self, read: &SightRead<'_>, doc: &DocId) -> Option<bool> {
        let known = |filter: &Readable| filter.as_ref().map_or(Some(true), |it| it.known_for_id(doc.key()));
        if doc.collection() != self.collection
            || doc.is_row() != read.has_rows
            || known(&self.wanted) == Some(false)
        {
            return Some(false);
        }
        match &self.timed {
            Some(timed) => timed.at_any_time.known_for_id(doc.key()),
            None => known(&self.readable),
        }
    }

    /// Checks the changes after `at`. Call this after the documents of a page were read, so that it covers what they show.
    pub(super) fn check(
        &self,
        read: &SightRead<'_>,
        at: u64,
        progress: &mut DepartureProgress,
        until: Instant,
    ) -> Result<Departures, QueryError> {
        let is_timeless = self.timed.is_none();
        let Some(rule) = self.readable.as_ref().filter(|_| self.noted_after.is_some() || !is_timeless) else {
            return Ok(Departures::None);
        };
        let last_seq = read.store.last_seq()?;
        progress.seq = progress.seq.max(at);
        while progress.is_scanning || progress.seq < last_seq {
            let is_noted = is_timeless
                && !progress.is_scanning
                && self.noted_after.is_some_and(|seq| seq <= progress.seq);
            let noted = is_noted
                .then(|| self.earlier.between(&self.collection, progress.seq, last_seq, PAGE_CHANGES_COUNT));
            let noted = noted.flatten();
            progress.is_scanning = noted.is_none();
            let changes: Vec<_> = match noted {
                Some(noted) => noted.into_iter().map(|it| (it.seq, it.doc, Some(it.json))).collect(),
                None => {
                    let changes = read.store.changes_since(progress.seq, PAGE_CHANGES_COUNT)?;
                    changes.into_iter().map(|it| (it.seq, it.doc, None)).collect()
                }
            };
            let is_last = changes.len() < PAGE_CHANGES_COUNT;
            for (number, (seq, doc, before)) in changes.into_iter().enumerate() {
                if number > 0 && Instant::now() >= until {
                    return Ok(Departures::Unfinished);
                }
                if self.by_address(read, &doc).is_none()
                    && before.map_or(Ok(true), |before| read.matches(rule, &doc, &before))?
                    && !read.shows(rule, read.store.document(&doc)?.as_ref())?
                {
                    return Ok(Departures::Possible);
                }
                progress.seq = seq;
            }
            if is_last {
                *progress = DepartureProgress { seq: progress.seq.max(last_seq), is_scanning: false };
            }
        }
        Ok(Departures::None)
    }
}

#[cfg(test)]
mod tests;
