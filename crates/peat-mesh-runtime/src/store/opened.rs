//! The open database and its log: how a commit gets to the disk, and to the reads after it.
//!
//! A small commit is complete when the log has it, so clients and peers get it before the database changes a page. There are only
//! two ways to read, and each first gives the database the commits that it needs: [`Opened::database`] for everything, and
//! [`Opened::view`] for one document.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use ::redb::{Database, Durability, ReadOnlyTable, ReadTransaction, ReadableDatabase, WriteTransaction};
use bytes::Bytes;
use peat_mesh_core::id::DocId;
use peat_mesh_core::panics;
use peat_mesh_core::store::{
    ChunkWrite, DocWrite, DocumentMeta, Origin, Removal, StoredDocument, StoredPlain, StoredRow, check_order,
};

use super::checked_file::CheckedFile;
use super::commit::TableWriter;
use super::durable::Durable;
use super::fault::Fault;
use super::index::RecentRows;
use super::log::{Log, LogGuard};
use super::migrations::{self, FORMAT_ROWS};
use super::rows::{self, MEETINGS};
use super::staged_file::StagedFile;
use super::tables::{self, CHUNKS, COLLECTIONS, DOCUMENTS, INDEX_ROWS, INDEXES, JSON, PLAIN};
use super::tally::Tally;

/// Most writes that wait for a read. A transaction copies a dozen pages before its first write, and a read can have to wait for it.
const WRITES_COUNT_MAX: usize = if cfg!(test) { 16 } else { 256 };

/// An open database and its log.
#[derive(Debug)]
pub(super) struct Opened {
    database: Database,
    pub(super) staged: StagedFile,
    durable: Arc<Durable>,
    file: CheckedFile,
    log: Mutex<Log>,
    logged: Mutex<Logged>,
    view: Mutex<Option<Arc<ReadTables>>>,
    recent: RwLock<RecentRows>,
    pub(super) tally: Arc<Tally>,
    /// Whether the file has the format for documents without history.
    has_rows: AtomicBool,
}

impl Opened {
    /// `writes` are those that the log has and the database lacks.
    pub(super) fn new(
        database: Database,
        (staged, file): (StagedFile, CheckedFile),
        durable: Arc<Durable>,
        log: Log,
        writes: Vec<DocWrite>,
    ) -> Result<Self, Fault> {
        let (log, recent) = (Mutex::new(log), RwLock::new(RecentRows::load(&database)?));
        let (logged, view) = Default::default();
        let tally = Arc::new(Tally::load(&database)?);
        let has_rows = AtomicBool::new(migrations::format(&database)? == Some(FORMAT_ROWS));
        let opened = Self { database, staged, durable, file, log, logged, view, recent, tally, has_rows };
        opened.logged().add(writes);
        // This writes nothing to the disk. The commits stay in the log until the next one, which makes the database durable.
        opened.apply_logged(|_| true)?;
        Ok(opened)
    }

    /// Returns the database with all commits.
    pub(super) fn database(&self) -> Result<&Database, Fault> {
        self.apply_logged(|_| true)?;
        Ok(&self.database)
    }

    /// Returns the rows of one document with all its commits. Those of other documents can stay in the log.
    pub(super) fn view<'a>(&self, doc: &'a DocId) -> Result<DocumentView<'a>, Fault> {
        self.apply_logged(|logged| logged.last(doc).is_some())?;
        Ok(DocumentView { doc, tables: self.tables()? })
    }

    /// Returns a row. Each write has the whole row, so commits can stay in the log.
    pub(super) fn row(&self, doc: &DocId) -> Result<Option<StoredRow>, Fault> {
        if let Some(write) = self.logged().last(doc) {
            return Ok(Some(write.into()));
        }
        let (tables, key) = (self.tables()?, doc.as_str());
        let Some(record) = tables.documents.get(key)? else { return Ok(None) };
        let json = tables.json.get(key)?;
        Ok(Some(rows::join(key, record.value(), json.as_ref().map(|json| json.value()))?))
    }

    /// Replaces the meetings of a keyspace durably, and with them all commits before.
    pub(super) fn remember(&self, keyspace: &str, meetings: &[u8]) -> Result<(), Fault> {
        let mut log = self.log();
        self.staged.release().map_err(Fault::Disk)?;
        let transaction = self.transaction()?;
        if meetings.is_empty() {
            transaction.open_table(MEETINGS)?.remove(keyspace)?;
        } else {
            transaction.open_table(MEETINGS)?.insert(keyspace, meetings)?;
        }
        transaction.commit()?;
        log.restart();
        Ok(())
    }

    /// Begins a transaction that follows all commits.
    pub(super) fn transaction(&self) -> Result<WriteTransaction, Fault> {
        self.apply_logged(|_| true)?;
        self.begin_write()
    }

    /// Returns whether the database lacks a delete, whose free space the tally does not know yet.
    pub(super) fn has_logged_delete(&self) -> bool {
        self.logged().writes.iter().any(|write| write.json.is_none())
    }

    fn logged(&self) -> MutexGuard<'_, Logged> {
        self.logged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes documents durably, in one transaction.
    pub(super) fn commit(&self, writes: &[DocWrite]) -> Result<(), Fault> {
        let mut log = self.log();
        let last_seq = check_order(log.last_seq, writes)?;
        self.staged.release().map_err(Fault::Disk)?;
        if !self.has_rows.load(Ordering::Relaxed) && writes.iter().any(rows::needs_format) {
            // First, because an older program would not understand the log either.
            let transaction = self.transaction()?;
            migrations::set_format(&transaction, FORMAT_ROWS)?;
            transaction.commit()?;
            log.restart();
            self.has_rows.store(true, Ordering::Relaxed);
        }
        if log.append(writes) {
            self.durable.commit(last_seq);
            self.keep(writes);
            return Ok(());
        }
        self.apply_logged(|_| true)?;
        self.write(writes, Durability::Immediate)?;
        log.last_seq = last_seq;
        log.restart();
        self.durable.commit(last_seq);
        Ok(())
    }

    /// Removes documents durably. The log has no records for this.
    pub(super) fn remove(&self, removals: &[Removal]) -> Result<(), Fault> {
        let mut log = self.log();
        self.staged.release().map_err(Fault::Disk)?;
        let transaction = self.transaction()?;
        let mut batch = TableWriter::new(&transaction, &self.tally)?;
        batch.remove(removals)?;
        batch.finish()?;
        let index_changes = || removals.iter().map(|removal| (&removal.doc, &removal.index));
        let moved = self.recent().write(&transaction, &self.tally, index_changes())?;
        self.tally.save(&transaction)?;
        transaction.commit()?;
        self.drop_view();
        self.recent_mut().keep(moved, index_changes());
        log.restart();
        Ok(())
    }

    /// Writes a fact about the file durably.
    pub(super) fn set_meta(&self, key: &str, value: &[u8]) -> Result<(), Fault> {
        let mut log = self.log();
        self.staged.release().map_err(Fault::Disk)?;
        let transaction = self.transaction()?;
        transaction.open_table(tables::META)?.insert(key, value)?;
        transaction.commit()?;
        log.restart();
        Ok(())
    }

    /// Keeps a commit that the log has, until a read needs it.
    fn keep(&self, writes: &[DocWrite]) {
        self.logged().add(writes.iter().map(detached));
        // After a failure or a panic, the commit is still safe in the log, and the next read opens the database again.
        let _ = panics::caught(|| self.apply_logged(|logged| logged.writes.len() > WRITES_COUNT_MAX));
    }

    /// Writes all commits that only the log has to the database if `is_due` says so. This needs no sync.
    fn apply_logged(&self, is_due: impl FnOnce(&Logged) -> bool) -> Result<(), Fault> {
        // Other threads that need these commits wait here, and then find them in the database.
        let mut logged = self.logged();
        if !logged.writes.is_empty() && is_due(&logged) {
            self.write(&logged.writes, Durability::None)?;
            *logged = Logged::default();
        }
        Ok(())
    }

    /// Makes the database durable with all commits, and starts the log again.
    pub(super) fn make_durable(&self, log: &mut Log) -> Result<(), Fault> {
        self.staged.release().map_err(Fault::Disk)?;
        // Reads wait for the first transaction, but not for the disk.
        self.apply_logged(|_| true)?;
        // A durable commit makes all earlier commits durable.
        self.begin_write()?.commit()?;
        log.restart();
        Ok(())
    }

    /// Writes documents and the rows of their indexes in one transaction.
    fn write(&self, writes: &[DocWrite], durability: Durability) -> Result<(), Fault> {
        let mut transaction = self.begin_write()?;
        let mut batch = TableWriter::new(&transaction, &self.tally)?;
        batch.apply(writes)?;
        batch.finish()?;
        let index_changes = || writes.iter().map(|write| (&write.doc, &write.index));
        let moved = self.recent().write(&transaction, &self.tally, index_changes())?;
        self.tally.save(&transaction)?;
        transaction.set_durability(durability)?;
        transaction.commit()?;
        self.drop_view();
        self.recent_mut().keep(moved, index_changes());
        Ok(())
    }

    /// Returns the tables as of the last transaction.
    fn tables(&self) -> Result<Arc<ReadTables>, Fault> {
        // A transaction that ends now waits for this lock, and then drops the view.
        let mut current = self.view.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(view) = &*current {
            return Ok(Arc::clone(view));
        }
        let transaction = self.database.begin_read()?;
        let view = Arc::new(ReadTables {
            documents: transaction.open_table(DOCUMENTS)?,
            json: transaction.open_table(JSON)?,
            chunks: transaction.open_table(CHUNKS)?,
            plain: rows::optional(&transaction, PLAIN)?,
            for_queries: OnceLock::new(),
            transaction,
        });
        *current = Some(Arc::clone(&view));
        Ok(view)
    }

    /// Returns the tables for queries as of the last transaction. Call [`Opened::database`] before, so that they have all commits.
    pub(super) fn query_tables(&self) -> Result<Arc<QueryTables>, Fault> {
        let view = self.tables()?;
        if let Some(tables) = view.for_queries.get() {
            return Ok(Arc::clone(tables));
        }
        let tables = QueryTables {
            collections: view.transaction.open_table(COLLECTIONS)?,
            indexes: view.transaction.open_table(INDEXES)?,
            index_rows: view.transaction.open_table(INDEX_ROWS)?,
        };
        Ok(Arc::clone(view.for_queries.get_or_init(|| Arc::new(tables))))
    }

    /// Begins a transaction. Pages that a view still shows could not be used again.
    fn begin_write(&self) -> Result<WriteTransaction, Fault> {
        self.drop_view();
        Ok(self.database.begin_write()?)
    }

    /// Must be called after each transaction that has changed documents or indexes.
    pub(super) fn drop_view(&self) {
        *self.view.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    pub(super) fn log(&self) -> LogGuard<'_> {
        LogGuard::new(&self.log)
    }

    /// Returns the newest changes of index rows. Only the transaction that writes them changes them.
    pub(super) fn recent(&self) -> RwLockReadGuard<'_, RecentRows> {
        self.recent.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn recent_mut(&self) -> RwLockWriteGuard<'_, RecentRows> {
        self.recent.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the database, and saves the checksums of its pages for the next start. Returns the file if all of this has worked.
    pub(super) fn close(self, folder: &Path) -> Option<CheckedFile> {
        let is_ready = || self.staged.release().is_ok() && self.apply_logged(|_| true).is_ok();
        if panics::caught(is_ready) != Ok(true) {
            // The next start finds the commits in the log.
            return None;
        }
        let closed = self.database.close().map_err(|error| error.to_string());
        if let Err(cause) = closed.and_then(|()| self.file.save(folder).map_err(|error| error.to_string())) {
            tracing::warn!(%cause, "The next start has to check every page of the store");
            return None;
        }
        Some(self.file)
    }
}

/// Returns a copy of a write that does not keep the whole frame of a peer in memory.
fn detached(write: &DocWrite) -> DocWrite {
    let mut write = write.clone();
    if let (Origin::Peer(_), ChunkWrite::Append(chunk) | ChunkWrite::Replace(chunk)) =
        (&write.origin, &mut write.chunk)
    {
        *chunk = Bytes::copy_from_slice(chunk);
    }
    write
}

/// The writes that only the log has, in the order of their commits.
#[derive(Debug, Default)]
struct Logged {
    writes: Vec<DocWrite>,
    /// The position of the last write of each document.
    docs: HashMap<DocId, usize>,
}

impl Logged {
    fn add(&mut self, writes: impl IntoIterator<Item = DocWrite>) {
        for write in writes {
            self.docs.insert(write.doc.clone(), self.writes.len());
            self.writes.push(write);
        }
    }

    fn last(&self, doc: &DocId) -> Option<&DocWrite> {
        self.writes.get(*self.docs.get(doc)?)
    }
}

/// The tables as of one moment. Opening a table costs more than one read, so they stay open until a transaction changes them.
struct ReadTables {
    documents: ReadOnlyTable<&'static str, &'static [u8]>,
    json: ReadOnlyTable<&'static str, &'static [u8]>,
    chunks: ReadOnlyTable<(&'static str, u32), &'static [u8]>,
    /// `None` in a store that has no such table yet.
    plain: Option<ReadOnlyTable<&'static str, &'static [u8]>>,
    /// Open when the first query needs them.
    for_queries: OnceLock<Arc<QueryTables>>,
    transaction: ReadTransaction,
}

/// The tables that each query reads several times.
pub(super) struct QueryTables {
    pub(super) collections: ReadOnlyTable<&'static str, u64>,
    pub(super) indexes: ReadOnlyTable<&'static str, &'static [u8]>,
    pub(super) index_rows: ReadOnlyTable<(&'static str, &'static [u8], &'static str), ()>,
}

impl std::fmt::Debug for ReadTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadTables").finish_non_exhaustive()
    }
}

/// The rows of one document. The tables can lack commits of other documents, so these cannot be read here.
pub(super) struct DocumentView<'a> {
    doc: &'a DocId,
    tables: Arc<ReadTables>,
}

impl DocumentView<'_> {
    pub(super) fn record(&self) -> Result<Option<DocumentMeta>, Fault> {
        Ok(match self.tables.documents.get(self.doc.as_str())? {
            Some(packed) => Some(tables::unpack_record(self.doc.as_str(), packed.value())?),
            None => None,
        })
    }

    pub(super) fn document(&self) -> Result<Option<StoredDocument>, Fault> {
        Ok(match self.tables.json.get(self.doc.as_str())? {
            Some(packed) => Some(tables::unpack_json(self.doc.clone(), packed.value())?),
            None => None,
        })
    }

    /// Returns the chunks from this number on.
    pub(super) fn chunks(&self, first: u32) -> Result<Vec<Bytes>, Fault> {
        let mut chunks = Vec::new();
        for entry in self.tables.chunks.range((self.doc.as_str(), first)..=(self.doc.as_str(), u32::MAX))? {
            chunks.push(Bytes::copy_from_slice(entry?.1.value()));
        }
        Ok(chunks)
    }

    /// Returns the present fields, and the increments after them.
    pub(super) fn plain(&self) -> Result<Option<StoredPlain>, Fault> {
        let Some(table) = &self.tables.plain else { return Ok(None) };
        let Some(row) = table.get(self.doc.as_str())? else { return Ok(None) };
        let Some((increments_count, packed)) = row.value().split_first_chunk() else { return Ok(None) };
        let first = u32::from_le_bytes(*increments_count).saturating_add(1);
        Ok(Some(StoredPlain { packed: Bytes::copy_from_slice(packed), increments: self.chunks(first)? }))
    }
}
