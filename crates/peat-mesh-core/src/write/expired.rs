//! Counts the writes of a leaf that have expired before a hub got them.
//!
//! A leaf has no receipt for each write. So it remembers its present *absence*: since when no hub has got its writes. A row counts
//! if it was written during the absence, and its deadline has passed before the leaf could send again. It counts when it ends, or
//! else when the absence does. Until then, a correction of the time can still bring it back.

use serde::{Deserialize, Serialize};

use super::DocumentWriter;
use crate::clock::{HubReach, StoredClock};
use crate::id::{DocId, NodeTag};
use crate::latest::Row;
use crate::store::{Origin, Store, StoreError};

const NOTE: &str = "expired";
/// The count is stored when it has grown by this part. Rows can end every 10 s for months, and each note costs a commit.
const UNSTORED_PARTS: u64 = 64;
/// Changes that are read at a time.
const PAGE_CHANGES_COUNT: usize = 4_096;

/// The documents that a leaf has written, and that have expired before a hub got them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExpiredWrites {
    /// Their number, since the store was made.
    pub count: u64,
    /// When the leaf has next reached a hub after the last of them, in milliseconds since 1970; `None` until then.
    pub met_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct HubAbsence {
    /// The time of its first write is not earlier, in milliseconds since 1970.
    from_ms: u64,
    /// The last sequence number before any of its writes has expired.
    seq: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ExpiredNote {
    expired: ExpiredWrites,
    /// `None` unless the absence has a write with a deadline.
    absence: Option<HubAbsence>,
}

#[derive(Debug, Default)]
pub(super) struct ExpiredCounter {
    note: ExpiredNote,
    stored: ExpiredNote,
    /// The absence, until its first write with a deadline.
    begun: Option<HubAbsence>,
    /// When the leaf could send again, in milliseconds since 1970; `None` while it cannot.
    sending_ms: Option<u64>,
    /// Whether a hub has all writes of the absence that it will get.
    is_over: bool,
    /// The time of the last write with a deadline, in milliseconds since 1970.
    pub(super) written_ms: u64,
}

impl ExpiredCounter {
    /// Continues the last run. Without a stored absence, that run has sent its writes.
    pub(super) fn read(store: &dyn Store, clock: &StoredClock) -> Result<Self, StoreError> {
        let mut note: ExpiredNote = serde_json::from_str(&store.note(NOTE)?).unwrap_or_default();
        // An older version has run since, and can have ended the absence.
        note.absence.take_if(|_| clock.wall_ms.is_none());
        let begun = Some(HubAbsence { from_ms: clock.latest_ms + 1, seq: store.last_seq()? });
        Ok(Self { note, stored: note, begun, ..Self::default() })
    }

    /// Follows the link to the hub. `seq` is the last sequence number.
    pub(super) fn follow(&mut self, reach: HubReach, now_ms: u64, seq: u64) {
        self.is_over = reach == HubReach::Current;
        match reach {
            HubReach::NotYet => {}
            HubReach::Lost { since_ms } => {
                self.begun.get_or_insert(HubAbsence { from_ms: since_ms, seq });
                self.sending_ms = None;
            }
            HubReach::Sending { since_ms } => self.sending_ms = Some(since_ms),
            HubReach::Current => _ = self.sending_ms.get_or_insert(now_ms),
        }
        let has_write = |begun: &HubAbsence| begun.from_ms <= self.written_ms;
        self.note.absence = self.note.absence.or(self.begun.filter(has_write));
        self.begun.take_if(|_| self.is_over);
    }

    /// Returns whether a hub has got the writes of this leaf, and gets new ones.
    pub(super) fn has_hub(&self) -> bool {
        self.is_over
    }

    fn is_counted(&self, store: &dyn Store, doc: &DocId, tags: &[NodeTag]) -> Result<bool, StoreError> {
        let Some((absence, stored)) = self.note.absence.zip(store.row(doc)?) else { return Ok(false) };
        let has_expired = |(row, _): (Row<'_>, _)| {
            tags.contains(&row.newest.node)
                && row
                    .newest
                    .deadline_ms
                    .is_some_and(|ms| self.sending_ms.is_none_or(|sending_ms| ms <= sending_ms))
        };
        if stored.changed_ms < absence.from_ms || !Row::unpack(&stored.bytes).is_some_and(has_expired) {
            return Ok(false);
        }
        // A hub that lags sends expired rows back.
        Ok(store
            .changes_since(stored.seq.saturating_sub(1), 1)?
            .iter()
            .all(|change| change.origin == Origin::Local))
    }

    /// Stores the count and the absence, if they have changed.
    pub(super) fn keep(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        // A note that fails is not repeated, so that a full disk gets no attempt in each turn. The next change writes all.
        if std::mem::replace(&mut self.stored, self.note) == self.note {
            return Ok(());
        }
        // Numbers can always be printed.
        store.set_note(NOTE, &serde_json::to_string(&self.note).unwrap_or_default())
    }

    pub(super) fn add(&mut self, count: u64) {
        if count > 0 {
            self.note.expired = ExpiredWrites { count: self.note.expired.count + count, met_ms: None };
        }
    }
}

impl DocumentWriter {
    /// Returns the writes of this leaf that have expired before a hub got them.
    #[must_use]
    pub fn expired_writes(&self) -> ExpiredWrites {
        self.expired.note.expired
    }

    /// Returns how many of these hidden rows no hub has got in time.
    pub(super) fn count_unsent<'a>(
        &self,
        store: &dyn Store,
        mut docs: impl Iterator<Item = &'a DocId>,
    ) -> Result<u64, StoreError> {
        if self.expired.note.absence.is_none() {
            return Ok(0);
        }
        let tags = &self.timeline.clock.tags;
        docs.try_fold(0, |count, doc| Ok(count + u64::from(self.expired.is_counted(store, doc, tags)?)))
    }

    /// Ends an absence that is over, and stores the count if that is due.
    pub(super) fn note_expired(&mut self, store: &dyn Store, now_ms: u64) -> Result<(), StoreError> {
        let ExpiredCounter { note, sending_ms, is_over, .. } = self.expired;
        let is_counted = is_over && sending_ms.is_some_and(|ms| self.expiry.has_hidden_all(ms));
        if let Some(HubAbsence { mut seq, .. }) = note.absence.filter(|_| is_counted) {
            let mut count = 0;
            loop {
                let page = store.changes_since(seq, PAGE_CHANGES_COUNT)?;
                let Some(last) = page.last() else { break };
                seq = last.seq;
                count +=
                    self.count_unsent(store, page.iter().filter(|it| it.is_expired()).map(|it| &it.doc))?;
            }
            self.expired.add(count);
            let ExpiredNote { expired, absence } = &mut self.expired.note;
            (expired.met_ms, *absence) = (expired.met_ms.or(Some(now_ms)), None);
        }
        let ExpiredCounter { note, stored, .. } = self.expired;
        let has_grown = note.expired.count - stored.expired.count > stored.expired.count / UNSTORED_PARTS;
        if has_grown || note.absence != stored.absence { self.expired.keep(store) } else { Ok(()) }
    }
}
