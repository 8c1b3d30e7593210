//! Counts the writes of a leaf that have expired before a hub got them.
//!
//! A leaf has no receipt for each write. So it remembers its present *absence*: since when no hub has got its writes. A row counts
//! if it was written during the absence, and its deadline has passed before the leaf could send again. It counts when it ends, or
//! else when the absence does. Until then, a correction of the time can still bring it back.

mod unreplaced;

use serde::{Deserialize, Serialize};

pub use self::unreplaced::LostWrites;
use self::unreplaced::UnreplacedWrites;
use super::DocumentWriter;
use crate::clock::{HubReach, StoredClock};
use crate::id::{DocId, NodeTag};
use crate::latest::Row;
use crate::store::{DocWrite, Origin, Store, StoreError};

const NOTE: &str = "expired";
/// The note is stored when the unreplaced writes have grown by this part. Rows can end every 10 s for months, and each note costs a commit.
const UNSTORED_PARTS: u64 = 64;
/// Any other change of the note is stored at most this often while the leaf has no hub, in milliseconds.
const NOTE_EVERY_MS: u64 = 15 * 60_000;
/// How long expired writes are reported after the leaf has reached a hub again, in milliseconds.
const REPORTED_MS: u64 = 7 * 24 * 60 * 60_000;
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

impl ExpiredWrites {
    /// Returns their number, or 0 if hubs have known about the last of them for a week. `now_ms` is the time of the node.
    #[must_use]
    pub fn recent_count(self, now_ms: u64) -> u64 {
        if self.met_ms.is_none_or(|ms| now_ms < ms + REPORTED_MS) { self.count } else { 0 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct HubAbsence {
    /// The time of its first write is not earlier, in milliseconds since 1970.
    from_ms: u64,
    /// The last sequence number before any of its writes has expired.
    seq: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ExpiredNote {
    expired: ExpiredWrites,
    /// `None` unless the absence has a write with a deadline.
    absence: Option<HubAbsence>,
    unreplaced: UnreplacedWrites,
}

#[derive(Debug, Default)]
pub(super) struct ExpiredCounter {
    note: ExpiredNote,
    stored: ExpiredNote,
    /// When [`DocumentWriter::note_expired`] has last stored the note, in milliseconds since 1970.
    stored_ms: u64,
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
        let json: serde_json::Value = serde_json::from_str(&store.note(NOTE)?).unwrap_or_default();
        let mut note = ExpiredNote::deserialize(&json).unwrap_or_default();
        if json.get("unreplaced").is_none() {
            note.unreplaced = UnreplacedWrites::of_unknown_documents(note.expired);
        }
        // An older version has run since, and can have ended the absence.
        note.absence.take_if(|_| clock.wall_ms.is_none());
        let begun = Some(HubAbsence { from_ms: clock.latest_ms + 1, seq: store.last_seq()? });
        Ok(Self { stored: note.clone(), note, begun, ..Self::default() })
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
        if std::mem::replace(&mut self.stored, self.note.clone()) == self.note {
            return Ok(());
        }
        // Numbers can always be printed.
        store.set_note(NOTE, &serde_json::to_string(&self.note).unwrap_or_default())
    }

    /// Counts documents that [`DocumentWriter::unsent`] has returned.
    pub(super) fn add(&mut self, docs: &[DocId], now_ms: u64) {
        for doc in docs {
            self.note.expired = ExpiredWrites { count: self.note.expired.count + 1, met_ms: None };
            self.note.unreplaced.add(doc, now_ms);
        }
    }

    /// Notes which expired writes a successful commit has replaced.
    pub(super) fn committed(&mut self, writes: &[DocWrite]) {
        for write in writes.iter().filter(|write| write.origin == Origin::Local && write.json.is_some()) {
            self.note.unreplaced.replace(&write.doc);
        }
    }
}

impl DocumentWriter {
    /// Returns the writes of this leaf that have expired before a hub got them.
    #[must_use]
    pub fn expired_writes(&self) -> ExpiredWrites {
        self.expired.note.expired
    }

    /// Returns those of the expired writes that no newer write of the same document has replaced.
    #[must_use]
    pub fn lost_writes(&self) -> LostWrites {
        self.expired.note.unreplaced.lost()
    }

    /// Returns those of these hidden rows that no hub has got in time.
    pub(super) fn unsent<'a>(
        &self,
        store: &dyn Store,
        docs: impl Iterator<Item = &'a DocId>,
    ) -> Result<Vec<DocId>, StoreError> {
        let mut unsent = Vec::new();
        if self.expired.note.absence.is_some() {
            for doc in docs {
                if self.expired.is_counted(store, doc, &self.timeline.clock.tags)? {
                    unsent.push(doc.clone());
                }
            }
        }
        Ok(unsent)
    }

    /// Ends an absence that is over, and stores the count if that is due.
    pub(super) fn note_expired(&mut self, store: &dyn Store, now_ms: u64) -> Result<(), StoreError> {
        let ExpiredCounter { sending_ms, is_over, .. } = self.expired;
        let is_counted = is_over && sending_ms.is_some_and(|ms| self.expiry.has_hidden_all(ms));
        if let Some(HubAbsence { seq, .. }) = self.expired.note.absence.filter(|_| is_counted) {
            let before = self.expired.note.clone();
            // The next attempt starts over, and must not count a page twice.
            self.count_hidden(store, seq, now_ms).inspect_err(|_| self.expired.note = before)?;
            let ExpiredNote { expired, absence, .. } = &mut self.expired.note;
            (expired.met_ms, *absence) = (expired.met_ms.or(Some(now_ms)), None);
        }
        self.expired.note.unreplaced.follow(now_ms, is_over);
        let ExpiredCounter { note, stored, stored_ms, .. } = &mut self.expired;
        let has_grown =
            note.unreplaced.count() > stored.unreplaced.count() + stored.unreplaced.count() / UNSTORED_PARTS;
        let may_store = is_over || now_ms.abs_diff(*stored_ms) >= NOTE_EVERY_MS;
        if has_grown || note.absence != stored.absence || may_store && note != stored {
            *stored_ms = now_ms;
            self.expired.keep(store)?;
        }
        Ok(())
    }

    /// Counts the unsent rows that were hidden after a sequence number.
    fn count_hidden(&mut self, store: &dyn Store, mut seq: u64, now_ms: u64) -> Result<(), StoreError> {
        loop {
            let page = store.changes_since(seq, PAGE_CHANGES_COUNT)?;
            let Some(last) = page.last() else { return Ok(()) };
            seq = last.seq;
            let unsent = self.unsent(store, page.iter().filter(|it| it.is_expired()).map(|it| &it.doc))?;
            self.expired.add(&unsent, now_ms);
        }
    }
}
