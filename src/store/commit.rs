//! Writes documents to the tables within one transaction.
//!
//! In: writes, one by one and in order. [`TableWriter::finish`] then writes the counts of the collections. The caller commits the
//! transaction, or drops it to discard all writes.

use std::collections::BTreeMap;

use ::redb::{ReadableTable, ReadableTableMetadata, Table, WriteTransaction};
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{
    Action, ChunkWrite, DocWrite, DocumentChange, DocumentMeta, Removal, StoreError,
};

use super::fault::Fault;
use super::rows::{self, DUE, ENDED, ENDED_COUNT_MAX};
use super::tables::{self, CHANGES, CHUNKS, COLLECTIONS, DOCUMENTS, JSON, META, PLAIN};
use super::tally::{TalliedTable, Tally};

/// The open tables of a write transaction.
pub(super) struct TableWriter<'txn> {
    transaction: &'txn WriteTransaction,
    tally: &'txn Tally,
    documents: TalliedTable<'txn, &'static str, &'static [u8]>,
    json: TalliedTable<'txn, &'static str, &'static [u8]>,
    chunks: TalliedTable<'txn, (&'static str, u32), &'static [u8]>,
    changes: TalliedTable<'txn, u64, &'static [u8]>,
    collections: Table<'txn, &'static str, u64>,
    /// Open when the first write needs it.
    plain: Option<TalliedTable<'txn, &'static str, &'static [u8]>>,
    /// Open when the first write needs it.
    due: Option<TalliedTable<'txn, (bool, u64, &'static str), ()>>,
    /// For each collection, how many more live documents it has.
    counted: BTreeMap<String, i64>,
}

impl<'txn> TableWriter<'txn> {
    pub(super) fn new(transaction: &'txn WriteTransaction, tally: &'txn Tally) -> Result<Self, Fault> {
        Ok(Self {
            transaction,
            tally,
            documents: tally.open(transaction, DOCUMENTS)?,
            json: tally.open(transaction, JSON)?,
            chunks: tally.open(transaction, CHUNKS)?,
            changes: tally.open(transaction, CHANGES)?,
            collections: transaction.open_table(COLLECTIONS)?,
            plain: None,
            due: None,
            counted: BTreeMap::new(),
        })
    }

    pub(super) fn apply(&mut self, write: &DocWrite) -> Result<(), Fault> {
        let doc = write.doc.as_str();
        let before = if write.doc.is_row() { self.write_row(write)? } else { self.write_history(write)? };
        if let Some(before) = &before {
            self.changes.remove(before.seq)?;
        }
        let (was_live, is_live) = (before.is_some_and(|before| !before.deleted), write.json.is_some());
        let version = write.heads.version_of_change(write.is_expired());
        if let Some(json) = &write.json {
            self.json.insert(doc, tables::pack_json(&version, json).as_slice())?;
        } else if was_live {
            self.json.remove(doc)?;
        }
        let change = DocumentChange {
            seq: write.seq,
            doc: write.doc.clone(),
            action: if is_live { Action::Put } else { Action::Delete },
            origin: write.origin.clone(),
            version,
        };
        self.changes.insert(write.seq, tables::pack_change(&change).as_slice())?;

        let difference = i64::from(is_live) - i64::from(was_live);
        if difference != 0 {
            *self.counted.entry(write.doc.shelf().to_owned()).or_default() += difference;
        }
        Ok(())
    }

    /// Writes the record and the chunk of a document with history. Returns the record before.
    fn write_history(&mut self, write: &DocWrite) -> Result<Option<DocumentMeta>, Fault> {
        let doc = write.doc.as_str();
        let before =
            self.documents.get(doc)?.map(|packed| tables::unpack_record(doc, packed.value())).transpose()?;
        let record = self.write_chunk(write, before.clone())?;
        self.documents.insert(doc, tables::pack_record(&record).as_slice())?;
        self.write_plain(write, &record, before.is_none())?;
        Ok(before)
    }

    /// Writes the record and the time of a row. Returns the record before.
    fn write_row(&mut self, write: &DocWrite) -> Result<Option<DocumentMeta>, Fault> {
        let (doc, record) = (write.doc.as_str(), rows::pack_record(write));
        let (before, due) = match self.documents.insert(doc, record.as_slice())? {
            Some(packed) => {
                (Some(tables::unpack_record(doc, packed.value())?), rows::due_key(doc, packed.value()))
            }
            None => (None, None),
        };
        if let Some(due) = due {
            self.due()?.remove(due)?;
        }
        if let Some(due) = rows::due_key(doc, &record) {
            self.due()?.insert(due, ())?;
        }
        Ok(before)
    }

    fn due(&mut self) -> Result<&mut TalliedTable<'txn, (bool, u64, &'static str), ()>, Fault> {
        Ok(match &mut self.due {
            Some(table) => table,
            closed => closed.insert(self.tally.open(self.transaction, DUE)?),
        })
    }

    /// Keeps the changes of rows that have ended, for readers that are behind. Returns the oldest ones, for which there is no room.
    fn keep_ended(&mut self, seqs: &[u64]) -> Result<Vec<(DocId, u64)>, Fault> {
        let (mut ended, mut oldest) = (self.tally.open(self.transaction, ENDED)?, Vec::new());
        for seq in seqs {
            ended.insert(*seq, ())?;
        }
        while ended.len()? > ENDED_COUNT_MAX {
            let Some(seq) = ended.first()?.map(|(seq, _)| seq.value()) else { break };
            ended.remove(seq)?;
            if let Some(packed) = self.changes.get(seq)? {
                oldest.push((tables::unpack_change(seq, packed.value())?.doc, seq));
            }
        }
        Ok(oldest)
    }

    /// Removes documents. The last change stays because of its sequence number: reads skip it, and a later removal drops it.
    pub(super) fn remove(&mut self, removals: &[Removal]) -> Result<(), Fault> {
        let mut meta = self.transaction.open_table(META)?;
        let mut seqs = vec![tables::number(&meta, &tables::removed_key(None))?];
        let (mut ended, mut dropped) = (Vec::new(), Vec::new());
        for Removal { doc, .. } in removals {
            let key = doc.as_str();
            let (record, due) = match self.documents.remove(key)? {
                Some(packed) => {
                    (tables::unpack_record(key, packed.value())?, rows::due_key(key, packed.value()))
                }
                None => continue,
            };
            if let Some(due) = due {
                self.due()?.remove(due)?;
            }
            if doc.is_row() && record.deleted {
                ended.push(record.seq);
                continue;
            }
            for number in 0..=record.increments_count {
                self.chunks.remove((key, number))?;
            }
            self.plain()?.remove(key)?;
            if self.json.remove(key)?.is_some() {
                *self.counted.entry(doc.shelf().to_owned()).or_default() -= 1;
            }
            dropped.push((doc.clone(), record.seq));
        }
        if !ended.is_empty() {
            dropped.extend(self.keep_ended(&ended)?);
        }
        let mut newest = BTreeMap::new();
        for (doc, removed) in &dropped {
            seqs.push(*removed);
            for collection in [None, Some(doc.shelf())] {
                let seq = newest.entry(collection).or_default();
                *seq = u64::max(*removed, *seq);
            }
        }
        let last = self.changes.last()?.map(|(seq, _)| seq.value());
        for seq in seqs.into_iter().filter(|seq| Some(*seq) != last) {
            self.changes.remove(seq)?;
        }
        for (collection, seq) in newest {
            let key = tables::removed_key(collection);
            let seq = tables::number(&meta, &key)?.max(seq);
            meta.insert(key.as_str(), &seq.to_le_bytes()[..])?;
        }
        Ok(())
    }

    fn plain(&mut self) -> Result<&mut TalliedTable<'txn, &'static str, &'static [u8]>, Fault> {
        Ok(match &mut self.plain {
            Some(table) => table,
            closed => closed.insert(self.tally.open(self.transaction, PLAIN)?),
        })
    }

    /// Writes the chunk, and returns the record with the new sizes.
    fn write_chunk(&mut self, write: &DocWrite, before: Option<DocumentMeta>) -> Result<DocumentMeta, Fault> {
        let doc = write.doc.as_str();
        let record = |snapshot_bytes, increments_bytes, increments_count| DocumentMeta {
            seq: write.seq,
            heads: write.heads.clone(),
            deleted: write.json.is_none(),
            changed_ms: write.changed_ms,
            snapshot_bytes,
            increments_bytes,
            increments_count,
        };
        match (&write.chunk, before) {
            (ChunkWrite::Append(chunk), Some(before)) => {
                let number = before.increments_count.saturating_add(1);
                self.chunks.insert((doc, number), chunk.as_ref())?;
                let bytes = before.increments_bytes + chunk.len() as u64;
                Ok(record(before.snapshot_bytes, bytes, number))
            }
            (ChunkWrite::Append(chunk) | ChunkWrite::Replace(chunk), before) => {
                for number in 1..=before.map_or(0, |before| before.increments_count) {
                    self.chunks.remove((doc, number))?;
                }
                self.chunks.insert((doc, 0), chunk.as_ref())?;
                Ok(record(chunk.len() as u64, 0, 0))
            }
        }
    }

    /// Writes the present fields, or removes old ones that the increments do not follow any more.
    fn write_plain(&mut self, write: &DocWrite, record: &DocumentMeta, is_new: bool) -> Result<(), Fault> {
        let packed = write.plain.as_ref().filter(|_| !record.deleted);
        let stays = is_new || !record.deleted && matches!(write.chunk, ChunkWrite::Append(_));
        if packed.is_none() && stays {
            return Ok(());
        }
        let table = self.plain()?;
        match packed {
            Some(packed) => {
                let row = [&record.increments_count.to_le_bytes()[..], packed].concat();
                table.insert(write.doc.as_str(), row.as_slice())?;
            }
            None => _ = table.remove(write.doc.as_str())?,
        }
        Ok(())
    }

    /// Writes the counts of the collections.
    pub(super) fn finish(mut self) -> Result<(), Fault> {
        for (collection, difference) in self.counted {
            let name = collection.as_str();
            let before = self.collections.get(name)?.map_or(0, |count| count.value());
            match before.checked_add_signed(difference) {
                Some(0) => {
                    self.collections.remove(name)?;
                }
                Some(count) => {
                    self.collections.insert(name, count)?;
                }
                None => {
                    return Err(Fault::Store(StoreError::Corrupt {
                        reason: format!(
                            "table collections_v1, key {name:?} counts {before}, which is too low"
                        ),
                    }));
                }
            }
        }
        Ok(())
    }
}
