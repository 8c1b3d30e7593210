//! Writes documents to the tables within one transaction.
//!
//! In: writes in the order of their commits. [`TableWriter::finish`] then writes their changes and the counts of the collections. The caller commits
//! the transaction, or drops it to discard all writes.

use std::collections::BTreeMap;

use ::redb::{ReadableTable, Table, WriteTransaction};
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{
    Action, ChunkWrite, DocWrite, DocumentChange, DocumentMeta, IndexChanges, Removal, StoreError,
};

use super::ended::{self, OlderLimit};
use super::fault::Fault;
use super::rows::{self, DUE};
use super::sizes::{self, SizeChanges};
use super::tables::{self, CHANGES, CHUNKS, COLLECTIONS, DOCUMENTS, JSON, META, PLAIN};
use super::tally::{TalliedTable, Tally};

/// Fewest new documents with ascending addresses that are inserted together.
const SORTED_COUNT_MIN: usize = if cfg!(test) { 2 } else { 16 };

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
    sizes: SizeChanges,
    /// The packed changes of the writes, by their sequence numbers.
    new_changes: BTreeMap<u64, Vec<u8>>,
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
            sizes: SizeChanges::default(),
            new_changes: BTreeMap::new(),
        })
    }

    pub(super) fn apply(&mut self, writes: &[&DocWrite]) -> Result<(), Fault> {
        // So each document is written once, and each page is needed only for a moment.
        let mut writes = writes.to_vec();
        writes.sort_by(|one, other| one.doc.cmp(&other.doc));
        let mut rest = &writes[..];
        while let Some(ascending) = rest.chunk_by(|one, next| one.doc < next.doc).next() {
            let mut done = self.sorted_count(ascending)?;
            self.add_sorted(&rest[..done])?;
            // A busy document has many writes in a row.
            let mut documents = rest[done..].chunk_by(|one, next| one.doc == next.doc);
            while done < ascending.len()
                && let Some(same @ [earlier @ .., last]) = documents.next()
            {
                self.write(earlier, last)?;
                done += same.len();
            }
            rest = &rest[done..];
        }
        Ok(())
    }

    /// Returns how many of the first writes with ascending addresses lie between two stored documents; 0 if these are few.
    fn sorted_count(&self, ascending: &[&DocWrite]) -> Result<usize, Fault> {
        if ascending.len() < SORTED_COUNT_MIN {
            return Ok(0);
        }
        let count = match self.documents.range(ascending[0].doc.as_str()..)?.next().transpose()? {
            Some((next, _)) => ascending.partition_point(|write| write.doc.as_str() < next.value()),
            None => ascending.len(),
        };
        Ok(if count < SORTED_COUNT_MIN { 0 } else { count })
    }

    /// Writes the new documents that [`Self::sorted_count`] has found.
    fn add_sorted(&mut self, writes: &[&DocWrite]) -> Result<(), Fault> {
        let mut records = Vec::with_capacity(writes.len());
        for write in writes {
            let doc = write.doc.as_str();
            let record = record_after(write, None);
            self.resize(&write.doc, None, Some(&record));
            let record = if write.doc.is_row() {
                rows::pack_record(write)
            } else {
                self.write_plain(write, &record, true)?;
                tables::pack_record(&record)
            };
            if let Some(due) = rows::due_key(doc, &record) {
                self.due()?.insert(due, ())?;
            }
            records.push((doc, record));
            self.note(write, false);
        }
        self.documents.insert_sorted(records.into_iter())?;
        self.json.insert_sorted(writes.iter().filter_map(|write| {
            let json = packed_json(write)?;
            self.sizes.change_json(&write.doc, 0, json.len());
            Some((write.doc.as_str(), json))
        }))?;
        let with_history = writes.iter().filter(|write| !write.doc.is_row());
        self.chunks.insert_sorted(with_history.map(|write| ((write.doc.as_str(), 0), write.chunk.bytes())))
    }

    /// Writes a document. Of its `earlier` writes, only the chunks remain.
    fn write(&mut self, earlier: &[&DocWrite], write: &DocWrite) -> Result<(), Fault> {
        let doc = write.doc.as_str();
        let before =
            if write.doc.is_row() { self.write_row(write)? } else { self.write_history(earlier, write)? };
        if let Some(before) = &before
            && self.new_changes.remove(&before.seq).is_none()
        {
            self.changes.remove(before.seq)?;
        }
        let was_live = before.is_some_and(|before| !before.deleted);
        let json = packed_json(write);
        let replaced = match &json {
            Some(json) => self.json.insert(doc, json.as_slice())?,
            None if was_live => self.json.remove(doc)?,
            None => None,
        };
        self.sizes.change_json(
            &write.doc,
            replaced.map_or(0, |it| it.value().len()),
            json.map_or(0, |it| it.len()),
        );
        self.note(write, was_live);
        Ok(())
    }

    /// Keeps the change of a write and the count of its collection for [`Self::finish`].
    fn note(&mut self, write: &DocWrite, was_live: bool) {
        let is_live = write.json.is_some();
        let change = DocumentChange {
            seq: write.seq,
            doc: write.doc.clone(),
            action: if is_live { Action::Put } else { Action::Delete },
            origin: write.origin.clone(),
            version: write.heads.version_of_change(write.is_expired()),
        };
        self.new_changes.insert(write.seq, tables::pack_change(&change));
        self.count(&write.doc, i64::from(is_live) - i64::from(was_live));
    }

    fn resize(&mut self, doc: &DocId, before: Option<&DocumentMeta>, after: Option<&DocumentMeta>) {
        let [before, after] = [before, after].map(|record| record.map_or(0, |it| sizes::of_record(doc, it)));
        self.sizes.add(doc, after - before);
    }

    fn count(&mut self, doc: &DocId, difference: i64) {
        match self.counted.get_mut(doc.keyspace()) {
            Some(count) => *count += difference,
            None if difference == 0 => {}
            None => _ = self.counted.insert(doc.keyspace().to_owned(), difference),
        }
    }

    /// Writes the record and the chunks of a document with history. Returns the record before.
    fn write_history(
        &mut self,
        earlier: &[&DocWrite],
        last: &DocWrite,
    ) -> Result<Option<DocumentMeta>, Fault> {
        let doc = last.doc.as_str();
        let before =
            self.documents.get(doc)?.map(|packed| tables::unpack_record(doc, packed.value())).transpose()?;
        let mut record = before.clone();
        let first = earlier.iter().chain([&last]).enumerate().filter(|(_, write)| replaces(write)).last();
        for write in &earlier[first.map_or(0, |(at, _)| at)..] {
            record = Some(self.write_chunk(write, record.as_ref())?);
        }
        let record = self.write_chunk(last, record.as_ref())?;
        self.documents.insert(doc, tables::pack_record(&record).as_slice())?;
        self.resize(&last.doc, before.as_ref(), Some(&record));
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
        self.resize(&write.doc, before.as_ref(), Some(&record_after(write, None)));
        Ok(before)
    }

    fn due(&mut self) -> Result<&mut TalliedTable<'txn, (bool, u64, &'static str), ()>, Fault> {
        Ok(match &mut self.due {
            Some(table) => table,
            closed => closed.insert(self.tally.open(self.transaction, DUE)?),
        })
    }

    /// Keeps the changes of rows that have ended, for readers that are behind, and drops some for which there is no room.
    pub(super) fn keep_ended(&mut self, seqs: &[u64], limit: OlderLimit) -> Result<(), Fault> {
        let dropped =
            ended::keep((self.transaction, self.tally), &*self.documents, &*self.changes, seqs, limit)?;
        self.drop_changes(&dropped)
    }

    /// Removes documents.
    pub(super) fn remove(&mut self, removals: &[Removal], limit: OlderLimit) -> Result<(), Fault> {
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
            self.resize(doc, Some(&record), None);
            if doc.is_row() && record.deleted {
                ended.push(record.seq);
                continue;
            }
            self.chunks.remove_range(key, 0..=record.increments_count)?;
            self.plain()?.remove(key)?;
            let json_bytes = self.json.remove(key)?.map(|json| json.value().len());
            if let Some(bytes) = json_bytes {
                self.sizes.change_json(doc, bytes, 0);
                self.count(doc, -1);
            }
            dropped.push((doc.clone(), record.seq));
        }
        self.drop_changes(&dropped)?;
        if ended.is_empty() { Ok(()) } else { self.keep_ended(&ended, limit) }
    }

    /// Removes changes. The last one stays because of its sequence number: reads skip it, and a later removal drops it.
    fn drop_changes(&mut self, dropped: &[(DocId, u64)]) -> Result<(), Fault> {
        let mut meta = self.transaction.open_table(META)?;
        let mut seqs = vec![tables::number(&meta, &tables::removed_key(None))?];
        let mut newest = BTreeMap::new();
        for (doc, removed) in dropped {
            seqs.push(*removed);
            for collection in [None, Some(doc.keyspace())] {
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

    /// Removes deleted or expired rows, each only if it still has its sequence number.
    pub(super) fn end(&mut self, rows: &[(DocId, u64)], limit: OlderLimit) -> Result<(), Fault> {
        let mut removals = Vec::with_capacity(rows.len());
        for (doc, seq) in rows {
            let key = doc.as_str();
            let record = self
                .documents
                .get(key)?
                .map(|packed| tables::unpack_record(key, packed.value()))
                .transpose()?;
            if record.is_some_and(|record| record.deleted && record.seq == *seq) {
                removals.push(Removal { doc: doc.clone(), index: IndexChanges::default() });
            }
        }
        self.remove(&removals, limit)
    }

    /// Replaces the chunks of a document by a snapshot of them, if `change` is still its last one.
    pub(super) fn fold(&mut self, change: &DocumentChange, snapshot: &[u8]) -> Result<(), Fault> {
        let doc = change.doc.as_str();
        let before =
            self.documents.get(doc)?.map(|packed| tables::unpack_record(doc, packed.value())).transpose()?;
        let Some(before) = before.filter(|before| before.seq == change.seq) else { return Ok(()) };
        self.chunks.remove_range(doc, 1..=before.increments_count)?;
        self.chunks.insert((doc, 0), snapshot)?;
        self.plain()?.remove(doc)?;
        let record = DocumentMeta {
            snapshot_bytes: snapshot.len() as u64,
            increments_bytes: 0,
            increments_count: 0,
            ..before.clone()
        };
        self.resize(&change.doc, Some(&before), Some(&record));
        self.documents.insert(doc, tables::pack_record(&record).as_slice())?;
        Ok(())
    }

    fn plain(&mut self) -> Result<&mut TalliedTable<'txn, &'static str, &'static [u8]>, Fault> {
        Ok(match &mut self.plain {
            Some(table) => table,
            closed => closed.insert(self.tally.open(self.transaction, PLAIN)?),
        })
    }

    /// Writes the chunk and the present fields, and returns the record with the new sizes.
    fn write_chunk(
        &mut self,
        write: &DocWrite,
        before: Option<&DocumentMeta>,
    ) -> Result<DocumentMeta, Fault> {
        let (doc, record) = (write.doc.as_str(), record_after(write, before));
        if record.increments_count == 0 {
            self.chunks.remove_range(doc, 1..=before.map_or(0, |before| before.increments_count))?;
        }
        self.chunks.insert((doc, record.increments_count), write.chunk.bytes().as_ref())?;
        self.write_plain(write, &record, before.is_none())?;
        Ok(record)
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

    /// Writes the changes, and the counts and sizes of the collections.
    pub(super) fn finish(mut self) -> Result<(), Fault> {
        self.changes.insert_sorted(self.new_changes.into_iter())?;
        self.sizes
            .write(self.transaction, &sizes::state(&*self.changes, &*self.documents, &*self.chunks)?)?;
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

fn packed_json(write: &DocWrite) -> Option<Vec<u8>> {
    Some(tables::pack_json(&write.heads.version(), write.json.as_ref()?))
}

/// Returns whether a write needs nothing of the earlier ones of its document.
pub(super) fn replaces(write: &DocWrite) -> bool {
    write.doc.is_row() || matches!(write.chunk, ChunkWrite::Replace(_))
}

/// Returns the record of a document after a write.
pub(super) fn record_after(write: &DocWrite, before: Option<&DocumentMeta>) -> DocumentMeta {
    let bytes = write.chunk.bytes().len() as u64;
    let (snapshot_bytes, increments_bytes, increments_count) = match (&write.chunk, before) {
        (ChunkWrite::Append(_), Some(before)) => (
            before.snapshot_bytes,
            before.increments_bytes + bytes,
            before.increments_count.saturating_add(1),
        ),
        _ => (bytes, 0, 0),
    };
    DocumentMeta {
        seq: write.seq,
        heads: write.heads.clone(),
        deleted: write.json.is_none(),
        changed_ms: write.changed_ms,
        snapshot_bytes,
        increments_bytes,
        increments_count,
    }
}
