//! Writes documents to the tables within one transaction.
//!
//! In: writes, one by one and in order. [`TableWriter::finish`] then writes the counts of the collections. The caller commits the
//! transaction, or drops it to discard all writes.

use std::collections::BTreeMap;

use ::redb::{ReadableTable, Table, WriteTransaction};
use peat_mesh_core::store::{
    Action, ChunkWrite, DocWrite, DocumentChange, DocumentMeta, Removal, StoreError,
};

use super::fault::Fault;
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
            counted: BTreeMap::new(),
        })
    }

    pub(super) fn apply(&mut self, write: &DocWrite) -> Result<(), Fault> {
        let doc = write.doc.as_str();
        let before = match self.documents.get(doc)? {
            Some(packed) => Some(tables::unpack_record(doc, packed.value())?),
            None => None,
        };
        if let Some(before) = &before {
            self.changes.remove(before.seq)?;
        }
        let (is_new, was_live) = (before.is_none(), before.as_ref().is_some_and(|before| !before.deleted));
        let record = self.write_chunk(write, before)?;
        self.documents.insert(doc, tables::pack_record(&record).as_slice())?;

        self.write_plain(write, &record, is_new)?;
        let version = write.heads.version();
        if let Some(json) = &write.json {
            self.json.insert(doc, tables::pack_json(&version, json).as_slice())?;
        } else if was_live {
            self.json.remove(doc)?;
        }
        let change = DocumentChange {
            seq: write.seq,
            doc: write.doc.clone(),
            action: if record.deleted { Action::Delete } else { Action::Put },
            origin: write.origin.clone(),
            version,
        };
        self.changes.insert(write.seq, tables::pack_change(&change).as_slice())?;

        let difference = i64::from(!record.deleted) - i64::from(was_live);
        if difference != 0 {
            *self.counted.entry(write.doc.collection().to_owned()).or_default() += difference;
        }
        Ok(())
    }

    /// Removes documents. The last change stays because of its sequence number: reads skip it, and a later removal drops it.
    pub(super) fn remove(&mut self, removals: &[Removal]) -> Result<(), Fault> {
        let mut meta = self.transaction.open_table(META)?;
        let mut seqs = vec![tables::number(&meta, &tables::removed_key(None))?];
        let mut newest = BTreeMap::new();
        for Removal { doc, .. } in removals {
            let key = doc.as_str();
            let record = match self.documents.remove(key)? {
                Some(packed) => tables::unpack_record(key, packed.value())?,
                None => continue,
            };
            for number in 0..=record.increments_count {
                self.chunks.remove((key, number))?;
            }
            self.plain()?.remove(key)?;
            if self.json.remove(key)?.is_some() {
                *self.counted.entry(doc.collection().to_owned()).or_default() -= 1;
            }
            seqs.push(record.seq);
            for collection in [None, Some(doc.collection())] {
                let seq = newest.entry(collection).or_default();
                *seq = record.seq.max(*seq);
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
