//! The open database and its log: how a commit gets to the disk, and to the reads after it.
//!
//! A small commit is complete when the log has it, so clients and peers get it before the database changes a page. There are only
//! two ways to read: [`Opened::database`] first gives the database all commits, and [`Opened::view`] adds those of one document.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use ::redb::{Database, Durability, WriteTransaction};
use peat_mesh_core::id::DocId;
use peat_mesh_core::panics;
use peat_mesh_core::store::{DocWrite, Removal, check_order};

use super::cache::CacheSize;
use super::checked_file::CheckedFile;
use super::commit::{TableWriter, replaces};
use super::durable::Durable;
use super::ended::OlderLimit;
use super::fault::Fault;
use super::index::RecentRows;
use super::log::{Amendment, Log, LogGuard, Replay};
use super::logged::{Logged, detached};
use super::migrations::{self, FORMAT_ROWS};
use super::remains;
use super::rows::{self, SYNC_CHECKPOINTS};
use super::sizes;
use super::space;
use super::staged_file::StagedFile;
use super::tables;
use super::tally::Tally;
use super::view::{DocumentView, QueryTables, ReadTables, ViewDepth};

/// An open database and its log.
#[derive(Debug)]
pub(super) struct Opened {
    database: Database,
    pub(super) cache: CacheSize,
    pub(super) staged: StagedFile,
    durable: Arc<Durable>,
    file: CheckedFile,
    log: Mutex<Log>,
    logged: Mutex<Logged>,
    /// Held while logged writes go to the database.
    applying: Mutex<()>,
    view: Mutex<Option<Arc<ReadTables>>>,
    recent: RwLock<RecentRows>,
    pub(super) tally: Arc<Tally>,
    format: AtomicU32,
    /// Most bytes of the [older changes](super::ended) of ended rows, as of the last removal.
    pub(super) older_bytes_max: AtomicU64,
    /// Whether the log had amendments, which change rows without a new sequence number.
    pub(super) was_amended: bool,
}

impl Opened {
    pub(super) fn new(
        (database, cache): (Database, CacheSize),
        (staged, file): (StagedFile, CheckedFile),
        durable: Arc<Durable>,
        log: Log,
        replay: Replay,
    ) -> Result<Self, Fault> {
        sizes::renew(&database)?;
        let (log, recent) = (Mutex::new(log), RwLock::new(RecentRows::load(&database)?));
        let (logged, applying, view) = Default::default();
        let tally = Arc::new(Tally::load(&database)?);
        let format = AtomicU32::new(migrations::format(&database)?.unwrap_or_default());
        let was_amended = replay.amendments.is_some();
        let opened = Self {
            database,
            cache,
            staged,
            durable,
            file,
            log,
            logged,
            applying,
            view,
            recent,
            tally,
            format,
            older_bytes_max: AtomicU64::new(u64::MAX),
            was_amended,
        };
        opened.logged().add(replay.commits.into_iter().flatten().map(Arc::new));
        // This writes nothing to the disk. The commits stay in the log until the next one, which makes the database durable.
        opened.apply_logged()?;
        if let Some(amendments) = &replay.amendments {
            let transaction = opened.begin_write()?;
            for (_, amendment) in amendments {
                opened.apply_amendment(&transaction, amendment)?;
            }
            opened.commit_amended(transaction, opened.log().amendment_number, Durability::None)?;
        }
        Ok(opened)
    }

    /// Returns the database with all commits.
    pub(super) fn database(&self) -> Result<&Database, Fault> {
        self.apply_logged()?;
        Ok(&self.database)
    }

    /// Gives the database all commits that can concern an index.
    pub(super) fn update_index(&self, index: &str) -> Result<(), Fault> {
        let is_behind = self.logged().may_change_index(index);
        if is_behind { self.apply_logged() } else { Ok(()) }
    }

    /// Returns one document with its commits. Does not wait for a transaction.
    pub(super) fn view<'a>(&self, doc: &'a DocId, depth: ViewDepth) -> Result<DocumentView<'a>, Fault> {
        // With the lock, so that each write is in the tables or among the logged ones.
        let all = self.logged();
        let mut logged = Vec::new();
        for write in all.of(doc) {
            logged.push(Arc::clone(write));
            if depth == ViewDepth::Newest || replaces(write) {
                break;
            }
        }
        Ok(DocumentView { doc, tables: self.tables()?, logged })
    }

    /// Replaces sync checkpoints durably. Without `may_log`, the database gets them at once.
    pub(super) fn remember(&self, key: &str, value: &[u8], may_log: bool) -> Result<(), Fault> {
        if value.is_empty() {
            return self.change(|transaction| {
                transaction.open_table(SYNC_CHECKPOINTS)?.remove(key)?;
                Ok(())
            });
        }
        // An eviction removes the value of the keyspace itself, which voids the others. No log may bring that one back.
        let may_log = may_log && key.contains('/');
        let amendment = Amendment::Checkpoints { key: key.to_owned(), value: value.to_vec() };
        if may_log {
            let mut log = self.log();
            self.staged.release().map_err(Fault::Disk)?;
            // A busy hub has one each second. A transaction for each would change the pages of all its leaves again and again.
            if log.amend(&amendment) {
                self.durable.amend(log.amendment_number);
                self.logged().amendments.push((log.amendment_number, Arc::new(amendment)));
                return Ok(());
            }
        }
        self.amend(&amendment, false)
    }

    /// Makes a change without a sequence number durable: in the log if possible, else with a checkpoint.
    fn amend(&self, amendment: &Amendment, may_log: bool) -> Result<(), Fault> {
        let mut log = self.log();
        self.staged.release().map_err(Fault::Disk)?;
        // The log gets only what the database accepts, or the next start would fail.
        let transaction = self.transaction()?;
        self.apply_amendment(&transaction, amendment)?;
        if may_log && log.amend(amendment) {
            self.commit_amended(transaction, log.amendment_number, Durability::None)?;
        } else {
            self.commit_amended(transaction, log.amendment_number, Durability::Immediate)?;
            log.restart();
        }
        self.durable.amend(log.amendment_number);
        Ok(())
    }

    fn apply_amendment(&self, transaction: &WriteTransaction, amendment: &Amendment) -> Result<(), Fault> {
        match amendment {
            Amendment::Checkpoints { key, value } => {
                transaction.open_table(SYNC_CHECKPOINTS)?.insert(key.as_str(), value.as_slice())?;
                Ok(())
            }
            Amendment::Ended(rows) => {
                let mut batch = TableWriter::new(transaction, &self.tally)?;
                batch.end(rows, self.older_limit())?;
                batch.finish()?;
                remains::note_removed(transaction)
            }
        }
    }

    fn older_limit(&self) -> OlderLimit {
        OlderLimit::now(self.older_bytes_max.load(Ordering::Relaxed))
    }

    /// Commits a transaction after which the database has all amendments up to this number.
    fn commit_amended(
        &self,
        mut transaction: WriteTransaction,
        number: u64,
        durability: Durability,
    ) -> Result<(), Fault> {
        transaction.open_table(tables::META)?.insert(tables::AMENDED, &number.to_le_bytes()[..])?;
        self.tally.save(&transaction)?;
        transaction.set_durability(durability)?;
        transaction.commit()?;
        self.drop_view();
        Ok(())
    }

    /// Returns the rows with their sequence numbers if all of them are deleted or expired.
    fn ended_rows(&self, removals: &[Removal]) -> Result<Option<Vec<(DocId, u64)>>, Fault> {
        let mut rows = Vec::new();
        for Removal { doc, index } in removals {
            if !doc.is_row() || !index.is_empty() {
                return Ok(None);
            }
            match self.view(doc, ViewDepth::Newest)?.record()? {
                Some(record) if record.deleted => rows.push((doc.clone(), record.seq)),
                _ => return Ok(None),
            }
        }
        Ok(Some(rows))
    }

    /// Begins a transaction that follows all commits.
    pub(super) fn transaction(&self) -> Result<WriteTransaction, Fault> {
        self.apply_logged()?;
        self.begin_write()
    }

    /// Returns whether the database lacks a delete, whose free space the tally does not know yet.
    pub(super) fn has_logged_delete(&self) -> bool {
        self.logged().has_delete()
    }

    fn logged(&self) -> MutexGuard<'_, Logged> {
        self.logged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes documents durably, in one transaction. Without `may_log`, the database gets them at once.
    pub(super) fn commit(&self, writes: &[DocWrite], may_log: bool) -> Result<(), Fault> {
        let mut log = self.log();
        let last_seq = check_order(log.last_seq, writes)?;
        self.staged.release().map_err(Fault::Disk)?;
        if self.format.load(Ordering::Relaxed) < FORMAT_ROWS && writes.iter().any(rows::needs_format) {
            self.raise_format(&mut log, FORMAT_ROWS)?;
        }
        let is_logged = may_log && log.append(writes);
        // The log has just checked the folder. Readers must not see a commit that the next start won't find.
        if !is_logged || self.durable.is_lost() {
            self.durable.check_folder().map_err(Fault::Disk)?;
        }
        if is_logged {
            self.durable.commit(last_seq);
            self.keep(writes);
            return Ok(());
        }
        self.apply_logged()?;
        self.write(&Vec::from_iter(writes), Durability::Immediate)?;
        log.last_seq = last_seq;
        log.restart();
        self.durable.commit(last_seq);
        Ok(())
    }

    /// Must come before the commit that needs this format, because the format also applies to the log.
    pub(super) fn raise_format(&self, log: &mut Log, format: u32) -> Result<(), Fault> {
        if self.format.load(Ordering::Relaxed) < format {
            self.staged.release().map_err(Fault::Disk)?;
            let transaction = self.transaction()?;
            migrations::set_format(&transaction, format)?;
            transaction.commit()?;
            log.restart();
            self.format.store(format, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Removes documents durably. Without `may_log`, the database gets that at once. So it does unless all are rows that have ended.
    pub(super) fn remove(&self, removals: &[Removal], may_log: bool) -> Result<(), Fault> {
        if let Some(rows) = self.ended_rows(removals)? {
            return self.amend(&Amendment::Ended(rows), may_log);
        }
        let mut log = self.log();
        self.staged.release().map_err(Fault::Disk)?;
        let transaction = self.transaction()?;
        let mut batch = TableWriter::new(&transaction, &self.tally)?;
        batch.remove(removals, self.older_limit())?;
        batch.finish()?;
        remains::note_removed(&transaction)?;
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
        self.change(|transaction| {
            transaction.open_table(tables::META)?.insert(key, value)?;
            Ok(())
        })
    }

    /// Makes a change for which the log has no records durable, and with it all commits before.
    pub(super) fn change<T>(
        &self,
        work: impl FnOnce(&WriteTransaction) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let mut log = self.log();
        self.staged.release().map_err(Fault::Disk)?;
        let transaction = self.transaction()?;
        let done = work(&transaction)?;
        self.tally.save(&transaction)?;
        transaction.commit()?;
        self.drop_view();
        log.restart();
        Ok(done)
    }

    /// Keeps a commit that the log has, until a checkpoint or a query needs it.
    fn keep(&self, writes: &[DocWrite]) {
        let mut logged = self.logged();
        logged.add(writes.iter().map(detached));
        if logged.is_due() {
            drop(logged);
            // After a failure or a panic, the commit is still safe in the log, and the next query or checkpoint reports the cause.
            let _ = panics::caught(|| self.apply_logged());
        }
    }

    /// Writes all commits and amendments that only the log has to the database. This needs no sync.
    fn apply_logged(&self) -> Result<(), Fault> {
        // Other threads that need these commits wait here, and then find them in the database.
        let _turn = self.applying.lock().unwrap_or_else(PoisonError::into_inner);
        let logged = self.logged();
        let (writes, amendments) = (logged.writes().to_vec(), logged.amendments.clone());
        drop(logged);
        if !writes.is_empty() {
            self.write(&Vec::from_iter(writes.iter().map(Arc::as_ref)), Durability::None)?;
            self.logged().forget(writes.len());
        }
        if let Some((number, _)) = amendments.last() {
            let transaction = self.begin_write()?;
            amendments.iter().try_for_each(|(_, amendment)| self.apply_amendment(&transaction, amendment))?;
            self.commit_amended(transaction, *number, Durability::None)?;
            self.logged().amendments.drain(..amendments.len());
        }
        Ok(())
    }

    /// Makes the database durable with all commits, and starts the log again.
    pub(super) fn make_durable(&self, log: &mut Log) -> Result<(), Fault> {
        self.staged.release().map_err(Fault::Disk)?;
        // Reads wait for the first transaction, but not for the disk.
        self.apply_logged()?;
        // A durable commit makes all earlier commits durable.
        self.begin_write()?.commit()?;
        log.restart();
        Ok(())
    }

    /// Writes documents and the rows of their indexes in one transaction.
    fn write(&self, writes: &[&DocWrite], durability: Durability) -> Result<(), Fault> {
        let mut transaction = self.begin_write()?;
        let mut batch = TableWriter::new(&transaction, &self.tally)?;
        batch.apply(writes)?;
        batch.finish()?;
        if writes.iter().any(|write| write.json.is_none() && write.doc.is_row()) {
            remains::note_removed(&transaction)?;
        }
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
    pub(super) fn tables(&self) -> Result<Arc<ReadTables>, Fault> {
        // A transaction that ends now waits for this lock, and then drops the view.
        let mut current = self.view.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(view) = &*current {
            return Ok(Arc::clone(view));
        }
        let view = Arc::new(ReadTables::open(&self.database)?);
        *current = Some(Arc::clone(&view));
        Ok(view)
    }

    /// Returns the tables for queries as of the last transaction. Call [`Opened::database`] before, so that they have all commits.
    pub(super) fn query_tables(&self) -> Result<Arc<QueryTables>, Fault> {
        self.tables()?.for_queries()
    }

    /// Begins a transaction. Pages that a view still shows could not be used again.
    fn begin_write(&self) -> Result<WriteTransaction, Fault> {
        self.drop_view();
        // Reads begin transactions, too. After a loss, their pages stay in memory.
        let _ = self.durable.check_content();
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

    /// Frees the blocks of all pages that the check of the database has not read. Must come before any other use of the database.
    pub(super) fn give_back_free_pages(&self, path: &Path) -> io::Result<()> {
        let ranges = self.file.untouched()?;
        if ranges.is_empty() {
            return Ok(());
        }
        let file = self.durable.open_checked(path, self.staged.is_released())?;
        // After a crash, the disk must not name an earlier commit, which has used these pages.
        file.sync_data()?;
        ranges.into_iter().try_for_each(|range| space::punch_hole(&file, range))?;
        // Some file systems reuse blocks only after that.
        file.sync_all()?;
        self.staged.release()
    }

    /// Closes the database, and saves the checksums of its pages for the next start. Returns the file if all of this has worked.
    pub(super) fn close(self, folder: &Path) -> Option<CheckedFile> {
        let is_ready = || self.staged.release().is_ok() && self.apply_logged().is_ok();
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
