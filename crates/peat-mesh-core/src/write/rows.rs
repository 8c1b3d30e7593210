//! The part of a commit that writes rows: requests of clients, rows of peers, and expiry.

use bytes::Bytes;

use super::batch::CommitDraft;
use super::edit::ClientEdit;
use super::{
    Chunks, Committed, JsonSnapshot, ParsedDocument, Source, WriteError, WriteFate, WriteOp, WriteRequest,
};
use crate::clock::{CLOCK_MS_MIN, STEP_MS_MIN};
use crate::document::ActorId;
use crate::heads::Heads;
use crate::id::{DocId, NodeTag};
use crate::latest::{self, DateError, DeadlineClock, Lifetime, Redating, Row, SharedRows, Stamp};
use crate::limits;
use crate::store::{Action, ChunkWrite, StoreError, StoredRow};

/// A row before a request.
pub(super) struct RowBefore<'a> {
    pub(super) row: Row<'a>,
    /// Empty if the row does not exist.
    pub(super) heads: Heads,
    /// The content that the store and the indexes have. Its deadline can have passed.
    pub(super) json: Option<&'a str>,
    /// The sequence number of the last change.
    seq: u64,
    /// If the row got a stamp from the future: that stamp plus the time that has passed since, in milliseconds since 1970. Later
    /// stamps continue from there, so that all nodes still order their writes by time.
    pub(super) ahead_ms: Option<u64>,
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
            fate: WriteFate::Applied,
            deadline_ms: self.row.newest.deadline_ms,
            half_life_ms: None,
            may_have_moved: false,
            purge: None,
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

/// Returns the tag of the node that has an actor.
pub(super) fn node_of(actor: &ActorId) -> NodeTag {
    NodeTag(actor.to_bytes().last_chunk().copied().unwrap_or_default())
}

impl CommitDraft<'_> {
    /// Returns the tag of this node.
    pub(super) fn node(&self) -> NodeTag {
        node_of(self.actor)
    }

    pub(super) fn run_row(&mut self, request: &WriteRequest) -> Result<Committed, WriteError> {
        let stored = self.stored_row(&request.doc)?;
        let before = match &stored {
            Some(StoredRow { bytes, heads, seq, changed_ms, is_live }) => {
                if !matches!(request.work, WriteOp::Expire) {
                    self.defer_large(&request.doc, bytes)?;
                }
                let (row, json) = unpack(&request.doc, bytes)?;
                let (stamp_ms, changed_ms) = (row.newest.stamp.ms(), self.clock.corrected_ms(*changed_ms));
                let is_ahead = (CLOCK_MS_MIN..stamp_ms.saturating_sub(STEP_MS_MIN)).contains(&changed_ms);
                let ahead_ms = is_ahead.then(|| stamp_ms + self.now_ms.saturating_sub(changed_ms));
                RowBefore { row, heads: heads.clone(), json: is_live.then_some(json), seq: *seq, ahead_ms }
            }
            None => {
                RowBefore { row: Row::default(), heads: Heads::none(), json: None, seq: 0, ahead_ms: None }
            }
        };
        if let Some(expected) = &request.options().replaces {
            return Ok(self.replace_row(request, &before, expected));
        }
        // The sweep comes first, unless the disk has refused it. An edit or a merge would take the row for expired, and drop its fields.
        if !matches!(request.work, WriteOp::Expire | WriteOp::Delete)
            && stored.as_ref().is_some_and(|stored| self.redated(&before, stored).is_some())
        {
            let reason = "its date is not corrected yet, because the last commit has failed".to_owned();
            return Err(StoreError::Io { operation: format!("write {}", request.doc), reason }.into());
        }
        match (&request.work, &stored) {
            (WriteOp::MergeParsed { chunks, prepared }, _) if latest::is_row(chunks) => {
                self.merge_row(request, &before, prepared.clone())
            }
            (WriteOp::Merge(chunks) | WriteOp::MergeParsed { chunks, .. }, _) => {
                self.defer_large(&request.doc, chunks)?;
                let dated = match request.options().adopted {
                    Some(from) => {
                        self.date_adopted(&request.doc, &before, unpack(&request.doc, chunks)?.0, from)?
                    }
                    None => Some(chunks.clone()),
                };
                let Some(chunks) = &dated else { return Ok(before.unchanged()) };
                let theirs = parse(chunks).map_err(|reason| WriteError::Refused {
                    doc: request.doc.clone(),
                    reason,
                    chunks: Some(Chunks::of(chunks)),
                })?;
                self.merge_row(request, &before, theirs)
            }
            (WriteOp::Expire, Some(stored)) => self.retime_row(request, &before, stored),
            (WriteOp::Purge(_), _) => Err(super::purge::refusal(&request.doc, "it has no history to purge")),
            (WriteOp::Expire, None) => Ok(before.unchanged()),
            (
                WriteOp::Put(_)
                | WriteOp::PutText(_)
                | WriteOp::PutPrepared(_)
                | WriteOp::Patch(_)
                | WriteOp::Restore(_)
                | WriteOp::Delete,
                _,
            ) => Ok(match ClientEdit::new(self, request).edit_row(&before)? {
                Some((bytes, json)) => self.write_row(request, &before, parsed(bytes, Some(json))),
                None => Committed {
                    fate: ClientEdit::new(self, request)
                        .repeated_version(&before)
                        .map_or(WriteFate::Applied, WriteFate::Repeated),
                    ..before.unchanged()
                },
            }),
        }
    }

    /// Replaces a row by that of the hub, if it still has the `expected` heads.
    fn replace_row(&mut self, request: &WriteRequest, before: &RowBefore<'_>, expected: &Heads) -> Committed {
        // A tombstone that knows no write deletes nothing elsewhere, and has ended already.
        let bytes = request.work.chunks().cloned().unwrap_or_else(|| Row::default().pack().0);
        let Some(row) = parse(&bytes).ok().filter(|_| before.heads == *expected) else {
            return before.unchanged();
        };
        self.replaced.keep(&request.doc, expected, before.json);
        // The renewal of a delete keeps its writes.
        let fate = if request.source == Source::Client { WriteFate::Applied } else { WriteFate::RowReplaced };
        Committed { fate, ..self.write_row(request, before, row) }
    }

    /// Returns the row with the right dates; `None` if it has them.
    fn redated<'a>(&self, before: &RowBefore<'a>, stored: &StoredRow) -> Option<Row<'a>> {
        if !self.clock.has_misdated() {
            return None;
        }
        // A device can have got another key before it meets its hub.
        let node = Some(before.row.newest.node).filter(|node| self.clock.tags.contains(node));
        let redating = Redating {
            node: node.unwrap_or_else(|| self.node()),
            former: &self.clock.tags,
            error: &|stamp| self.clock.error(stamp, stored.seq),
            written_ms: self.clock.corrected_ms(stored.changed_ms),
            newest: Stamp::at(before.ahead_ms.unwrap_or_default()),
            mark: self.clock.mark,
        };
        let (changed_ms, is_in_doubt) = (stored.changed_ms, self.clock.is_in_doubt());
        before.row.redated(&redating, DeadlineClock { now_ms: self.now_ms, changed_ms, is_in_doubt })
    }

    /// Corrects the dates of a row, and shows or hides it.
    fn retime_row(
        &mut self,
        request: &WriteRequest,
        before: &RowBefore<'_>,
        stored: &StoredRow,
    ) -> Result<Committed, WriteError> {
        if let Some(row) = self.redated(before, stored) {
            let (bytes, json) = row.pack();
            return Ok(self.write_row(request, before, parsed(bytes, Some(json))));
        }
        if stored.is_live == before.row.lifetime().is_live(self.now_ms) {
            return Ok(before.unchanged());
        }
        let json = (!stored.is_live).then(|| unpack(&request.doc, &stored.bytes)).transpose()?;
        let row = parsed(stored.bytes.clone(), json.map(|(_, json)| json.to_owned()));
        let shown = self.write_row(request, before, row);
        if let Some(write) = self.writes.last_mut() {
            write.changed_ms = stored.changed_ms;
        }
        // The row stays the same for peers.
        Ok(Committed { new: Bytes::new(), ..shown })
    }

    fn defer_large(&self, doc: &DocId, row: &[u8]) -> Result<(), WriteError> {
        if row.len() as u64 > limits::DEFERRED_CHUNKS_BYTES_MIN { self.defer(doc) } else { Ok(()) }
    }

    /// Returns a row as the store and the writes of this batch have it.
    fn stored_row(&self, doc: &DocId) -> Result<Option<StoredRow>, WriteError> {
        match self.unloaded.get(doc) {
            Some(place) => Ok(Some(StoredRow::from(&self.writes[*place]))),
            None => Ok(self.store.row(doc)?),
        }
    }

    /// Merges the row of a peer or a backup. What is stored afterward decides whether this node confirms it, whichever way the merge
    /// has taken.
    fn merge_row(
        &mut self,
        request: &WriteRequest,
        before: &RowBefore<'_>,
        theirs: ParsedDocument,
    ) -> Result<Committed, WriteError> {
        let (bytes, heads) = (theirs.new.clone(), theirs.heads.clone());
        let committed = self.take_row(request, before, theirs)?;
        if committed.fate == WriteFate::RowReplaced {
            return Ok(committed);
        }
        let is_held = committed.heads == heads || {
            let other = unpack(&request.doc, &bytes)?.0;
            match committed.seq.and(self.writes.last()) {
                Some(write) => unpack(&request.doc, write.chunk.bytes())?.0.confirms(&other),
                None => !before.heads.is_empty() && before.row.confirms(&other),
            }
        };
        assert!(is_held || committed.seq.is_none(), "a merge that changes a row keeps the merged writes");
        let is_held = is_held && !committed.missing;
        let fate = if is_held { WriteFate::RowHeld(heads.version()) } else { WriteFate::RowIgnored };
        Ok(Committed { fate, ..committed })
    }

    /// Stores a row, merges it, or leaves the stored one as it is.
    fn take_row(
        &mut self,
        request: &WriteRequest,
        before: &RowBefore<'_>,
        theirs: ParsedDocument,
    ) -> Result<Committed, WriteError> {
        let new = theirs.new.clone();
        // All that such a node gets is an outline, whose end says nothing.
        let is_outline = self.rights.is_blind_for(&request.doc) && request.source != Source::Client;
        let ended_ms = self.now_ms.saturating_sub(self.clock.lag_ms);
        let has_ended = !is_outline && Lifetime::read(&new).is_some_and(|row| row.has_ended(ended_ms));
        let mut fate = WriteFate::Applied;
        let merged = if before.heads.is_empty() && (has_ended || is_outline) {
            return Ok(before.unchanged());
        } else if before.heads.is_empty() || before.heads == theirs.heads {
            theirs
        } else {
            let mut other = unpack(&request.doc, &new)?.0;
            let raised = is_outline.then(|| self.raised_to_outline(before, &mut other)).flatten();
            let mut merged = raised.as_ref().unwrap_or(&before.row).merge(&other, self.now_ms);
            // A late copy changes nothing, but a deletion counts at any time.
            if has_ended && (before.json.is_none() || !merged.is_deleted()) {
                return Ok(before.unchanged());
            }
            if is_outline
                && other.newest.stamp.ms()
                    > self.now_ms.max(before.ahead_ms.unwrap_or_default()) + STEP_MS_MIN
            {
                // The next write must win against a stamp from the future.
                merged.newest.stamp = merged.newest.stamp.max(other.newest.stamp);
            }
            let is_replaced = raised.is_none() && self.is_replaced(request, before, &other);
            let replacing =
                || if other.confirms(&before.row) { WriteFate::Applied } else { WriteFate::RowReplaced };
            let loses_writes = || !other.known.covers(&before.row.known) || merged.fields != other.fields;
            // A peer passes a write on as it has arrived. So only the peer's own row can show that the stored one was deleted, or
            // change writes that the stored one has seen. Otherwise, two late copies could undo each other on node after node.
            let is_inconclusive = || match is_replaced {
                true => loses_writes(),
                false => before.row.has_seen(&other) && merged.fields != before.row.fields,
            };
            if let Source::Peer { repair, .. } = request.source
                && self.rights.is_leaf()
                && !self.rights.may_write_document(&request.doc)
            {
                // Such a leaf only ever has a row that a hub had. A pushed row is one write, so the leaf requests the hub's merge.
                let is_older = before.row.has_seen(&other);
                if !is_replaced && (is_older || !repair) {
                    return Ok(Committed { missing: !is_older, ..before.unchanged() });
                }
                if loses_writes() {
                    self.replaced.keep(&request.doc, &before.heads, before.present(self.now_ms));
                }
                fate = replacing();
                theirs
            } else if request.source.is_pushed()
                && self.rights.may_write_document(&request.doc)
                && !is_outline
                && is_inconclusive()
            {
                return Ok(Committed { missing: true, ..before.unchanged() });
            } else if is_replaced {
                // Unless the peer had this row, a node that may only read can have the last copy of a write.
                let had = |met: &SharedRows| met.peer_had(&request.doc, before.seq);
                if matches!(&request.source, Source::Peer { met, .. } if !had(met)) && loses_writes() {
                    self.replaced.keep(&request.doc, &before.heads, before.present(self.now_ms));
                }
                fate = replacing();
                theirs
            } else if self.is_outlived(request, &before.row, &other) {
                return Ok(before.unchanged());
            } else {
                let (bytes, json) = merged.pack();
                parsed(bytes, Some(json))
            }
        };
        if merged.heads == before.heads {
            return Ok(before.unchanged());
        }
        Ok(Committed { new, fate, ..self.write_row(request, before, merged) })
    }

    /// Returns the stored row with the stamps that its writes would have got if this node had known a stamp from the future.
    fn raised_to_outline<'a>(&self, before: &RowBefore<'a>, outline: &mut Row<'_>) -> Option<Row<'a>> {
        // An adopted delete is lasting, and an outline is not.
        let since_ms = if outline.was_lasting || !outline.is_deleted() {
            0
        } else {
            std::mem::take(&mut outline.until_ms)
        };
        if since_ms == 0 || before.ahead_ms.is_some() {
            return None;
        }
        let lead_ms = outline.newest.stamp.ms().saturating_sub(since_ms) as i64;
        // An own stamp from the future is from before the time went back. The write of the hub can be the answer to it.
        let made_since = since_ms.saturating_add(1)..=self.now_ms + STEP_MS_MIN;
        // The floor of another device must stay. It would delete all that is written until the time has caught up with it.
        let theirs = if before.row.has_own_floor() { Stamp(0) } else { before.row.gone.floor };
        let is_later =
            |stamp: Stamp| made_since.contains(&stamp.ms()) && theirs < stamp && stamp < outline.newest.stamp;
        before.row.restamped(&Redating {
            node: self.node(),
            former: &[],
            error: &|stamp| {
                is_later(stamp).then_some(DateError {
                    ms: lead_ms,
                    keeps_stamp: false,
                    is_earlier_run: false,
                })
            },
            written_ms: u64::MAX,
            newest: Stamp(0),
            mark: self.clock.mark,
        })
    }

    /// Returns whether the stored row has nothing to give to that of a peer. A merge could keep fields that all other nodes have dropped.
    fn is_replaced(&self, request: &WriteRequest, before: &RowBefore<'_>, theirs: &Row<'_>) -> bool {
        let (Source::Peer { met, .. }, mine) = (&request.source, &before.row) else { return false };
        if self.rights.may_write_document(&request.doc) {
            return met.peer_had(&request.doc, before.seq) && theirs.is_reborn(mine);
        }
        let has_expired = !mine.is_deleted() && !mine.lifetime().is_live(self.now_ms);
        // The row of a restored writer covers its lost writes, but can end before their copies. A leaf gets rows only from its hub.
        let lasts = self.rights.is_leaf() || theirs.lasts_as_long(mine);
        theirs.has_seen(mine) && lasts
            || has_expired && theirs.deadline_stamp > mine.newest.stamp
            || theirs.is_reborn(mine)
            || self.is_outlived(request, mine, theirs) && has_lost_own_write(&met.writers, mine, theirs)
    }

    /// Returns whether a node that may only read gets the former document of a reused id. It could tell no peer of a merge, so it
    /// would keep the old fields for good. If the writers merge the two rows, their result replaces the stored one.
    fn is_outlived(&self, request: &WriteRequest, mine: &Row<'_>, theirs: &Row<'_>) -> bool {
        matches!(request.source, Source::Peer { .. })
            && !self.rights.may_write_document(&request.doc)
            && mine.is_reborn(theirs)
            && !theirs.known.covers(&mine.known)
    }

    fn write_row(
        &mut self,
        request: &WriteRequest,
        before: &RowBefore<'_>,
        row: ParsedDocument,
    ) -> Committed {
        let ParsedDocument { heads, json, new, .. } = row;
        let (lifetime, now_ms, place) = (Lifetime::read(&new), self.now_ms, self.writes.len());
        let json = json.filter(|_| lifetime.is_some_and(|lifetime| lifetime.is_live(now_ms)));
        let action = if json.is_some() { Action::Put } else { Action::Delete };
        let created = json.is_some() && before.present(now_ms).is_none();
        let mut keys = self.indexes.keys(&request.doc, before.json);
        let mut content = JsonSnapshot::new(before.json, &before.heads);
        let chunk = ChunkWrite::Replace(new.clone());
        let seq = Some(self.write(request, heads.clone(), json, chunk, &mut keys, &mut content));
        self.contents[place].previous = (!before.heads.is_empty()).then(|| before.heads.version());
        // A stamp that has been on its way must not put back the time from which later stamps continue. That time ends with a stamp
        // that is not from the future, or a device that may not read would raise its earlier writes above this one.
        let stamp_ms = lifetime.map(|row| row.stamp.ms()).filter(|ms| *ms > now_ms + STEP_MS_MIN);
        let late_ms = before.ahead_ms.zip(stamp_ms).map_or(0, |(ahead_ms, ms)| ahead_ms.saturating_sub(ms));
        self.writes[place].changed_ms = now_ms.saturating_sub(late_ms);
        self.unloaded.insert(request.doc.clone(), place);
        let deadline_ms = lifetime.and_then(|lifetime| lifetime.deadline_ms);
        let lifetimes = lifetime.into_iter().chain(before.present(now_ms).map(|_| before.row.lifetime()));
        let half_life_ms = lifetimes.filter_map(|lifetime| lifetime.half_life_ms(now_ms)).min();
        Committed {
            heads,
            seq,
            action,
            created,
            new,
            missing: false,
            fate: WriteFate::Applied,
            deadline_ms,
            half_life_ms,
            may_have_moved: false,
            purge: None,
        }
    }
}

/// Returns whether one of some nodes has written to `mine`, but now has another row without that write. That node was restored. It has
/// not just been away, so a node that may only read cannot expect it to catch up.
fn has_lost_own_write(nodes: &[NodeTag], mine: &Row<'_>, theirs: &Row<'_>) -> bool {
    let is_lost =
        |(writer, stamp): &(NodeTag, Stamp)| nodes.contains(writer) && !theirs.known.has(*writer, *stamp);
    mine.known.writers.iter().any(is_lost) && !mine.known.covers(&theirs.known)
}

fn unpack<'a>(doc: &DocId, bytes: &'a [u8]) -> Result<(Row<'a>, &'a str), WriteError> {
    Row::unpack(bytes)
        .ok_or_else(|| WriteError::Damaged { doc: doc.clone(), reason: "invalid row".to_owned() })
}
