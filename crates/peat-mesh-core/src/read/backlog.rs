//! Reads what a leaf has written since its hub's last confirmation, in the order of the writes.
//!
//! The hub may have any of it already. So this reads only documents for which a second copy is cheap, and does no harm.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{AnswerError, ReadReply, whole};
use crate::id::DocId;
use crate::latest::Lifetime;
use crate::limits;
use crate::scope::Collections;
use crate::store::{DocumentChange, Origin, Store, StoreError};
use crate::wire::KEYSPACE_PRINTS_COUNT_MAX;

/// A keyspace with fewer writes is left to the reconciliation, which needs no further round trips for them.
pub const BACKLOG_COUNT_MIN: u64 = 16;
/// The number of the last writes of each keyspace that a survey names.
const NEWEST_COUNT: usize = 32;
/// Most bytes of a history of which the hub can lack only the end.
const EDITED_BYTES_MAX: u64 = 1024;
/// Most bytes of a history without increments, which is most likely new.
const CREATED_BYTES_MAX: u64 = 16 * 1024;
/// A read ends after this many bytes. After a broken link, the backlog continues with a whole read.
const READ_BYTES_TARGET: usize = 32 * 1024;
/// Changes that a survey reads at a time.
const PAGE_CHANGES_COUNT: usize = 4_096;

/// Some writes of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BacklogRange {
    /// They have a sequence number above this one.
    pub(crate) after_seq: u64,
    pub(crate) last_seq: u64,
    /// The documents that the hub gets.
    pub(crate) sent: Collections,
    /// `None` asks for a [`BacklogSurvey`].
    pub(crate) keyspaces: Option<BTreeSet<String>>,
    /// See [`BACKLOG_COUNT_MIN`].
    pub(crate) count_min: u64,
    /// The later one of the times of both ends, in milliseconds since 1970.
    pub(crate) clock_ms: u64,
}

/// The keyspaces that have a backlog.
#[derive(Debug, Default)]
pub struct BacklogSurvey {
    pub(crate) keyspaces: BTreeSet<String>,
    /// The number of their writes.
    pub(crate) count: u64,
    /// The last ones of these.
    pub(crate) newest: Vec<DocId>,
}

/// The result of a read of a [`BacklogRange`].
#[derive(Debug)]
pub enum BacklogRead {
    /// The range had no keyspaces.
    Survey(BacklogSurvey),
    /// The reply has the writes up to this sequence number.
    UpTo(u64),
}

impl BacklogRange {
    fn has(&self, change: &DocumentChange) -> bool {
        let doc = &change.doc;
        change.seq <= self.last_seq
            && change.origin == Origin::Local
            && !change.is_expired()
            && !doc.is_setting()
            && self.sent.has(doc)
            && self.keyspaces.as_ref().is_none_or(|keyspaces| keyspaces.contains(doc.keyspace()))
    }

    /// Returns whether a document can be sent without a question.
    fn may_repeat(&self, store: &dyn Store, doc: &DocId) -> Result<bool, StoreError> {
        if doc.is_row() {
            // The hub can have deleted and forgotten an old row, which only a reconciliation finds out.
            let lifetime = store.row(doc)?.and_then(|row| Lifetime::read(&row.bytes));
            return Ok(lifetime.is_some_and(|row| !row.may_be_forgotten(self.clock_ms)));
        }
        Ok(store.record(doc)?.is_some_and(|record| {
            let bytes_max = if record.increments_count == 0 { CREATED_BYTES_MAX } else { EDITED_BYTES_MAX };
            record.snapshot_bytes + record.increments_bytes <= bytes_max
        }))
    }

    fn survey(&self, store: &dyn Store) -> Result<BacklogSurvey, StoreError> {
        let mut found = BTreeMap::<String, (u64, VecDeque<DocId>)>::new();
        let mut next = Some(self.after_seq);
        while let Some(after) = next.filter(|after| *after < self.last_seq) {
            let page = store.changes_since(after, PAGE_CHANGES_COUNT)?;
            next = page.last().map(|change| change.seq);
            for change in page.into_iter().filter(|change| self.has(change)) {
                let (count, newest) = found.entry(change.doc.keyspace().to_owned()).or_default();
                *count += 1;
                newest.drain(..newest.len().saturating_sub(NEWEST_COUNT - 1));
                newest.push_back(change.doc);
            }
        }
        let mut survey = BacklogSurvey::default();
        let found = found.into_iter().filter(|(_, (count, _))| *count >= self.count_min);
        for (keyspace, (count, newest)) in found.take(KEYSPACE_PRINTS_COUNT_MAX) {
            survey.keyspaces.insert(keyspace);
            survey.count += count;
            survey
                .newest
                .extend(newest.into_iter().filter(|doc| self.may_repeat(store, doc).unwrap_or(false)));
        }
        Ok(survey)
    }
}

/// Adds the survey of a range, or else its next documents. Returns the rest of the range.
pub(super) fn answer(store: &dyn Store, range: &BacklogRange, reply: &mut ReadReply) -> Option<BacklogRange> {
    if range.keyspaces.is_none() {
        // After an error of the store, the reconciliation finds the documents, and reports the cause.
        reply.backlog = Some(BacklogRead::Survey(range.survey(store).unwrap_or_default()));
        return None;
    }
    let page = store.changes_since(range.after_seq, limits::ANSWER_BATCH_DOCUMENTS_MAX).ok()?;
    let (mut after_seq, mut bytes) = (None, 0);
    for change in page.iter().take_while(|change| change.seq <= range.last_seq) {
        if bytes >= READ_BYTES_TARGET {
            break;
        }
        after_seq = Some(change.seq);
        let before = reply.changes.len();
        if range.has(change)
            && let Err(error) = add(store, range, &change.doc, reply)
        {
            reply.changes.truncate(before);
            reply.failed.push((change.doc.clone(), error));
        }
        bytes += reply.changes[before..].iter().map(|(_, piece)| piece.len()).sum::<usize>();
    }
    reply.backlog = Some(BacklogRead::UpTo(after_seq.unwrap_or(range.last_seq)));
    Some(BacklogRange { after_seq: after_seq.filter(|seq| *seq < range.last_seq)?, ..range.clone() })
}

fn add(
    store: &dyn Store,
    range: &BacklogRange,
    doc: &DocId,
    reply: &mut ReadReply,
) -> Result<(), AnswerError> {
    if range.may_repeat(store, doc)? { whole(doc, store.chunks(doc)?, reply) } else { Ok(()) }
}
