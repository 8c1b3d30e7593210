//! The part of a commit that writes rows: requests of clients, rows of peers, and expiry.

use bytes::Bytes;

use super::batch::CommitDraft;
use super::edit::ClientEdit;
use super::{Chunks, Committed, JsonSnapshot, ParsedDocument, WriteError, WriteOp, WriteRequest};
use crate::heads::Heads;
use crate::id::DocId;
use crate::latest::{self, Lifetime, Row};
use crate::limits;
use crate::store::{Action, ChunkWrite, StoredRow};

/// A row before a request.
pub(super) struct RowBefore<'a> {
    pub(super) row: Row<'a>,
    /// Empty if the row does not exist.
    pub(super) heads: Heads,
    /// The content that the store and the indexes have. Its deadline can have passed.
    pub(super) json: Option<&'a str>,
}

impl RowBefore<'_> {
    /// Returns the content that clients see.
    pub(super) fn present(&self, now_ms: u64) -> Option<&str> {
        self.json.filter(|_| self.row.lifetime().is_live(now_ms))
    }

    fn unchanged(&self) -> Committed {
        Committed {
            heads: self.heads.clone(),
            seq: None,
            action: if self.json.is_some() { Action::Put } else { Action::Delete },
            created: false,
            new: Bytes::new(),
            missing: false,
            earlier: None,
            deadline_ms: self.row.newest.deadline_ms,
        }
    }
}

/// Checks the row of a peer or a backup.
pub(super) fn parse(bytes: &Bytes) -> Result<ParsedDocument, String> {
    let (row, json) = Row::check(bytes)?;
    Ok(parsed(bytes.clone(), (!row.is_deleted()).then(|| json.to_owned())))
}

fn parsed(bytes: Bytes, json: Option<String>) -> ParsedDocument {
    ParsedDocument { heads: latest::heads_of(&bytes), json, new: bytes, plain: None }
}

impl CommitDraft<'_> {
    /// Returns the time for stamps and deadlines, or 0 without a clock.
    pub(super) fn row_ms(&self) -> u64 {
        self.clock.now_ms(self.now_ms).unwrap_or_default()
    }

    pub(super) fn run_row(&mut self, request: &WriteRequest) -> Result<Committed, WriteError> {
        let stored = self.stored_row(&request.doc)?;
        let before = match &stored {
            Some(StoredRow { bytes, heads, is_live, .. }) => {
                if !matches!(request.work, WriteOp::Expire) {
                    self.defer_large(&request.doc, bytes)?;
                }
                let (row, json) = unpack(&request.doc, bytes)?;
                RowBefore { row, heads: heads.clone(), json: is_live.then_some(json) }
            }
            None => RowBefore { row: Row::default(), heads: Heads::none(), json: None },
        };
        match (&request.work, &stored) {
            (WriteOp::Adopt { chunks, prepared }, _) if latest::is_row(chunks) => {
                self.merge_row(request, &before, prepared.clone())
            }
            (WriteOp::Merge(chunks) | WriteOp::Adopt { chunks, .. }, _) => {
                self.defer_large(&request.doc, chunks)?;
                let theirs = parse(chunks).map_err(|reason| WriteError::Refused {
                    doc: request.doc.clone(),
                    reason,
                    chunks: Some(Chunks::of(chunks)),
                })?;
                self.merge_row(request, &before, theirs)
            }
            (WriteOp::Expire, Some(stored)) if stored.is_live && before.present(self.row_ms()).is_none() => {
                let expired = self.write_row(request, &before, parsed(stored.bytes.clone(), None));
                // Each node has its own clock.
                Ok(Committed { new: Bytes::new(), ..expired })
            }
            (WriteOp::Expire, _) => Ok(before.unchanged()),
            _ => Ok(match ClientEdit::new(self, request).edit_row(&before)? {
                Some((bytes, json)) => self.write_row(request, &before, parsed(bytes, Some(json))),
                None => Committed {
                    earlier: ClientEdit::new(self, request).earlier_row(&before),
                    ..before.unchanged()
                },
            }),
        }
    }

    fn defer_large(&self, doc: &DocId, row: &[u8]) -> Result<(), WriteError> {
        if row.len() as u64 > limits::DEFERRED_CHUNKS_BYTES_MIN { self.defer(doc) } else { Ok(()) }
    }

    /// Returns a row as the store and the writes of this batch have it.
    fn stored_row(&self, doc: &DocId) -> Result<Option<StoredRow>, WriteError> {
        match self.adopted.get(doc) {
            Some(place) => Ok(Some(StoredRow::from(&self.writes[*place]))),
            None => Ok(self.store.row(doc)?),
        }
    }

    fn merge_row(
        &mut self,
        request: &WriteRequest,
        before: &RowBefore<'_>,
        theirs: ParsedDocument,
    ) -> Result<Committed, WriteError> {
        let (new, earlier) = (theirs.new.clone(), Some(theirs.heads.version()));
        let has_ended =
            Lifetime::read(&new).is_some_and(|row| row.has_ended(self.clock.ended_ms(self.now_ms)));
        let merged = if before.heads == theirs.heads || before.heads.is_empty() && !has_ended {
            theirs
        } else {
            let merged = before.row.merge(&unpack(&request.doc, &new)?.0, self.row_ms());
            // A late copy changes nothing, but a deletion counts at any time.
            if has_ended && (before.json.is_none() || !merged.is_deleted()) {
                return Ok(before.unchanged());
            }
            let (bytes, json) = merged.pack();
            parsed(bytes, Some(json))
        };
        if merged.heads == before.heads {
            return Ok(Committed { earlier, ..before.unchanged() });
        }
        Ok(Committed { new, earlier, ..self.write_row(request, before, merged) })
    }

    fn write_row(
        &mut self,
        request: &WriteRequest,
        before: &RowBefore<'_>,
        row: ParsedDocument,
    ) -> Committed {
        let ParsedDocument { heads, json, new, .. } = row;
        let (lifetime, now_ms, place) = (Lifetime::read(&new), self.row_ms(), self.writes.len());
        let json = json.filter(|_| lifetime.is_some_and(|lifetime| lifetime.is_live(now_ms)));
        let action = if json.is_some() { Action::Put } else { Action::Delete };
        let created = json.is_some() && before.present(now_ms).is_none();
        let mut keys = self.indexes.keys(&request.doc, before.json);
        let mut content = JsonSnapshot::new(before.json, &before.heads);
        let chunk = ChunkWrite::Replace(new.clone());
        let seq = Some(self.write(request, heads.clone(), json, chunk, &mut keys, &mut content));
        self.contents[place].previous = (!before.heads.is_empty()).then(|| before.heads.version());
        self.writes[place].changed_ms = now_ms;
        self.adopted.insert(request.doc.clone(), place);
        let deadline_ms = lifetime.and_then(|lifetime| lifetime.deadline_ms);
        Committed { heads, seq, action, created, new, missing: false, earlier: None, deadline_ms }
    }
}

fn unpack<'a>(doc: &DocId, bytes: &'a [u8]) -> Result<(Row<'a>, &'a str), WriteError> {
    Row::unpack(bytes)
        .ok_or_else(|| WriteError::Damaged { doc: doc.clone(), reason: "invalid row".to_owned() })
}
