//! What reads see: the tables as of one moment, and for one document also its writes that only the log has.

use std::sync::{Arc, OnceLock};

use ::redb::{Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable};
use bytes::Bytes;
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{DocWrite, DocumentMeta, StoredDocument, StoredPlain, StoredRow};

use super::commit::{record_after, replaces};
use super::fault::Fault;
use super::rows;
use super::tables::{self, CHUNKS, COLLECTIONS, DOCUMENTS, INDEX_ROWS, INDEXES, JSON, PLAIN};

/// The tables as of one moment. Opening a table costs more than one read, so they stay open until a transaction changes them.
pub(super) struct ReadTables {
    documents: ReadOnlyTable<&'static str, &'static [u8]>,
    pub(super) json: ReadOnlyTable<&'static str, &'static [u8]>,
    chunks: ReadOnlyTable<(&'static str, u32), &'static [u8]>,
    /// `None` in a store that has no such table yet.
    plain: Option<ReadOnlyTable<&'static str, &'static [u8]>>,
    /// Open when the first query needs them.
    for_queries: OnceLock<Arc<QueryTables>>,
    pub(super) transaction: ReadTransaction,
}

/// The tables that each query reads several times.
pub(super) struct QueryTables {
    pub(super) collections: ReadOnlyTable<&'static str, u64>,
    pub(super) indexes: ReadOnlyTable<&'static str, &'static [u8]>,
    pub(super) index_rows: ReadOnlyTable<(&'static str, &'static [u8], &'static str), ()>,
}

impl ReadTables {
    pub(super) fn open(database: &Database) -> Result<Self, Fault> {
        let transaction = database.begin_read()?;
        Ok(Self {
            documents: transaction.open_table(DOCUMENTS)?,
            json: transaction.open_table(JSON)?,
            chunks: transaction.open_table(CHUNKS)?,
            plain: rows::optional(&transaction, PLAIN)?,
            for_queries: OnceLock::new(),
            transaction,
        })
    }

    pub(super) fn for_queries(&self) -> Result<Arc<QueryTables>, Fault> {
        if let Some(tables) = self.for_queries.get() {
            return Ok(Arc::clone(tables));
        }
        let tables = QueryTables {
            collections: self.transaction.open_table(COLLECTIONS)?,
            indexes: self.transaction.open_table(INDEXES)?,
            index_rows: self.transaction.open_table(INDEX_ROWS)?,
        };
        Ok(Arc::clone(self.for_queries.get_or_init(|| Arc::new(tables))))
    }
}

impl std::fmt::Debug for ReadTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadTables").finish_non_exhaustive()
    }
}

/// How many logged writes a read needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ViewDepth {
    /// Enough for [`DocumentView::document`], [`DocumentView::row`] and [`DocumentView::chunk_of`].
    Newest,
    /// Back to the last write that replaces the chunks.
    History,
}

/// One document with its commits.
pub(super) struct DocumentView<'a> {
    pub(super) doc: &'a DocId,
    pub(super) tables: Arc<ReadTables>,
    /// The logged writes, the newest first. The tables may have the older ones already.
    pub(super) logged: Vec<Arc<DocWrite>>,
}

impl DocumentView<'_> {
    pub(super) fn record(&self) -> Result<Option<DocumentMeta>, Fault> {
        let (stored, later) = self.parts()?;
        Ok(later.fold(stored, |before, write| Some(record_after(write, before.as_ref()))))
    }

    pub(super) fn document(&self) -> Result<Option<StoredDocument>, Fault> {
        let doc = self.doc.clone();
        if let Some(write) = self.logged.first() {
            return Ok(write.json.clone().map(|json| StoredDocument {
                doc,
                version: write.heads.version(),
                json,
            }));
        }
        Ok(match self.tables.json.get(self.doc.as_str())? {
            Some(packed) => Some(tables::unpack_json(doc, packed.value())?),
            None => None,
        })
    }

    pub(super) fn row(&self) -> Result<Option<StoredRow>, Fault> {
        if let Some(write) = self.logged.first() {
            return Ok(Some(StoredRow::from(&**write)));
        }
        let key = self.doc.as_str();
        let Some(record) = self.tables.documents.get(key)? else { return Ok(None) };
        let json = self.tables.json.get(key)?;
        Ok(Some(rows::join(key, record.value(), json.as_ref().map(|json| json.value()))?))
    }

    pub(super) fn chunks(&self) -> Result<Vec<Bytes>, Fault> {
        let (stored, later) = self.parts()?;
        let mut chunks = if stored.is_some() { self.stored_chunks(0)? } else { Vec::new() };
        chunks.extend(later.map(|write| write.chunk.bytes().clone()));
        Ok(chunks)
    }

    /// Returns the chunk of the newest write, if that has this sequence number.
    pub(super) fn chunk_of(&self, seq: u64) -> Result<Option<Bytes>, Fault> {
        if let Some(write) = self.logged.first() {
            return Ok((write.seq == seq).then(|| write.chunk.bytes().clone()));
        }
        match self.record()? {
            Some(record) if record.seq == seq => Ok(self.stored_chunks(record.increments_count)?.pop()),
            _ => Ok(None),
        }
    }

    /// Returns the present fields, and the increments after them.
    pub(super) fn plain(&self) -> Result<Option<StoredPlain>, Fault> {
        let (stored, later) = self.parts()?;
        let stored = if stored.is_some() { self.stored_plain()? } else { None };
        Ok(later.fold(stored, |before, write| match (&write.json, &write.plain) {
            (None, _) => None,
            (_, Some(packed)) => Some(StoredPlain { packed: packed.clone(), increments: Vec::new() }),
            (_, None) => before.map(|mut plain| {
                plain.increments.push(write.chunk.bytes().clone());
                plain
            }),
        }))
    }

    /// Returns the record in the tables, unless a logged write replaces what they have, and the writes after it, the oldest first.
    fn parts(&self) -> Result<(Option<DocumentMeta>, impl Iterator<Item = &DocWrite>), Fault> {
        let key = self.doc.as_str();
        let packed = if self.logged.last().is_some_and(|write| replaces(write)) {
            None
        } else {
            self.tables.documents.get(key)?
        };
        let stored = packed.map(|packed| tables::unpack_record(key, packed.value())).transpose()?;
        let seq = stored.as_ref().map_or(0, |record| record.seq);
        Ok((stored, self.logged.iter().rev().map(Arc::as_ref).filter(move |write| write.seq > seq)))
    }

    /// Returns the chunks in the tables from this number on.
    fn stored_chunks(&self, first: u32) -> Result<Vec<Bytes>, Fault> {
        let mut chunks = Vec::new();
        for entry in self.tables.chunks.range((self.doc.as_str(), first)..=(self.doc.as_str(), u32::MAX))? {
            chunks.push(Bytes::copy_from_slice(entry?.1.value()));
        }
        Ok(chunks)
    }

    fn stored_plain(&self) -> Result<Option<StoredPlain>, Fault> {
        let Some(table) = &self.tables.plain else { return Ok(None) };
        let Some(row) = table.get(self.doc.as_str())? else { return Ok(None) };
        let Some((increments_count, packed)) = row.value().split_first_chunk() else { return Ok(None) };
        let first = u32::from_le_bytes(*increments_count).saturating_add(1);
        Ok(Some(StoredPlain {
            packed: Bytes::copy_from_slice(packed),
            increments: self.stored_chunks(first)?,
        }))
    }
}

#[cfg(test)]
mod tests;
