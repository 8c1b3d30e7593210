//! Opens the file, or creates it if it is missing.
//!
//! In: a folder. Out: an open database, or an [`OpenError`] that names the file and a remedy. An existing file is never
//! replaced, and a refused file is not changed. A new file gets its name when it is complete and synced, so an empty file is
//! always corrupt.

use std::fs::{self, TryLockError};
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;

use ::redb::backends::{FileBackend, InMemoryBackend};
use ::redb::{Builder, Database, Error, ReadableDatabase, StorageBackend};
use peat_mesh_core::panics;

use super::cache::CacheSize;
use super::checked_file::{self, CheckedFile};
use super::durable::Durable;
use super::error::OpenError;
use super::fault::Fault;
use super::file::{FILE, NEW_FILE, disk_bytes, exists, last_seq, load, sync_folder};
use super::lock::StoreLock;
use super::log::{self, Log, Replay};
use super::migrations::format_2::{self, FORMAT_2};
use super::migrations::{self, FORMAT, FORMAT_MARKERS, FORMAT_MIN};
use super::opened::Opened;
use super::progress::StartupProgress;
use super::read_ahead::ReadAhead;
use super::staged_file::StagedFile;
use super::tables;
use crate::files::private;
use crate::process_memory;

/// What to do if the log is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfLogMissing {
    /// Create an empty log: the store is new, or an operator has moved the log away.
    Create,
    /// Fail: the log was there when the store was opened for the first time.
    Fail,
}

/// Creates the folder of a store if it is missing, and locks it.
pub(super) fn claim(folder: &Path) -> Result<StoreLock, OpenError> {
    private::create_folder(folder).map_err(|source| match source.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => OpenError::io(folder, source),
        _ => OpenError::Folder { path: folder.to_owned(), source },
    })?;
    StoreLock::take(folder)
}

/// Opens the store in a [claimed](claim) folder. Creates the file if it is missing.
pub(super) fn open(
    folder: &Path,
    durable: &Arc<Durable>,
    progress: Option<&StartupProgress>,
) -> Result<Opened, OpenError> {
    let path = folder.join(FILE);
    if !exists(&path)? {
        create(folder, &path)?;
    }
    match open_file(&path, IfLogMissing::Create, durable, progress) {
        Err(OpenError::OtherFormat { found: FORMAT_2, .. }) => {
            durable.forget_file();
            format_2::replace(&path, progress)?;
            open_file(&path, IfLogMissing::Create, durable, progress)
        }
        opened => opened,
    }
}

/// Opens an existing file. If this process has opened it before, returns to what is certainly on the disk.
pub(super) fn open_file(
    path: &Path,
    missing: IfLogMissing,
    durable: &Arc<Durable>,
    progress: Option<&StartupProgress>,
) -> Result<Opened, OpenError> {
    let (store_bytes, memory_bytes) = (disk_bytes(path), process_memory::allowed_bytes());
    let cache = CacheSize::new(store_bytes, memory_bytes);
    tracing::info!(file = %path.display(), "Opening redb database with cache_size={} bytes", cache.bytes);
    let failed = |source| OpenError::io(path, source);
    let sums = checked_file::take(path.parent().unwrap_or(Path::new(""))).filter(|sums| !sums.is_empty());
    // Without checksums, redb has to check every page now.
    let is_unchecked = sums.is_none();
    let syncs_count = durable.syncs_count();
    let header = durable.begin(path, is_unchecked).map_err(failed)?;
    let file = durable.open(path).map_err(failed)?;
    let len = file.metadata().map_err(failed)?.len();
    if len == 0 {
        return Err(OpenError::corrupt(path, &"the file is empty (0 bytes)"));
    }
    let ahead = ReadAhead::new(&file, store_bytes, memory_bytes);
    let backend = FileBackend::new(file);
    #[cfg(test)]
    let backend = super::disk::Tap(backend);
    let file = CheckedFile::over(backend, sums.unwrap_or_default());
    let staged = StagedFile::over(file.clone(), Arc::clone(durable));
    if let Some(header) = header {
        staged.write(0, &header).map_err(|error| failed(error.into()))?;
    }
    // redb may panic on corrupt pages. Its writes are only staged at this point.
    let tried = panics::caught(|| {
        let database = load(path, (staged.clone(), ahead), cache.bytes, is_unchecked, progress)?;
        check(path, &database)?;
        migrations::run(&database).map_err(|error| OpenError::redb(path, error))?;
        let (log, replay) = take_log(path, &database, missing, durable)?;
        Opened::new((database, cache), (staged.clone(), file), Arc::clone(durable), log, replay)
            .map_err(|fault| OpenError::fault(path, fault))
    });
    if durable.syncs_count() != syncs_count {
        // The database was still closing, and the header is older than its last commit.
        return Err(OpenError::InUse { path: path.to_owned() });
    }
    let opened = tried.map_err(|panic| OpenError::corrupt(path, &format!("redb panicked: {panic}")))??;
    if let Err(error) = staged.release() {
        // The guard has logged a lost folder.
        if durable.is_lost() {
            return Ok(opened);
        }
        tracing::warn!(file = %path.display(), cause = %error, "The disk refuses writes, the store can only be read");
    }
    Ok(opened)
}

/// Opens the log. Returns it with what the database lacks.
fn take_log(
    path: &Path,
    database: &Database,
    missing: IfLogMissing,
    durable: &Durable,
) -> Result<(Log, Replay), OpenError> {
    let failed = |error| OpenError::redb(path, error);
    if missing == IfLogMissing::Create && !exists(&path.with_file_name(log::FILE))? {
        // A log that was moved away must not be accepted again.
        migrations::number_store_anew(database).map_err(failed)?;
        Log::create(path.parent().unwrap_or(Path::new("")))?;
    }
    let store = migrations::store_number(database).map_err(failed)?;
    let last_seq = last_seq(database).map_err(failed)?;
    let known = durable.last_seq();
    let amended = amended(database).map_err(|fault| OpenError::fault(path, fault))?;
    // The check of a large database takes long, and opening the log can write to it.
    durable.check_folder().map_err(|source| OpenError::io(path, source))?;
    let (mut log, mut replay) =
        Log::open(path.parent().unwrap_or(Path::new("")), store, (last_seq, amended), known)?;
    durable.guard().map_or(Ok(()), |guard| log.add_to(guard))?;
    if let Some(known) = known.filter(|known| *known > log.last_seq) {
        let found = log.last_seq;
        return Err(OpenError::corrupt(path, &format!("it ends at change {found}, and {known} was written")));
    }
    durable.commit(log.last_seq);
    // The caller of an amendment that has failed believes that nothing has changed.
    let known = durable.amendment_number().unwrap_or(log.amendment_number);
    replay.amendments.iter_mut().for_each(|all| all.retain(|(number, _)| *number <= known));
    durable.amend(known);
    if !replay.commits.is_empty() {
        tracing::info!(commits = replay.commits.len(), "Restoring the newest writes from the log");
    }
    Ok((log, replay))
}

fn amended(database: &Database) -> Result<u64, Fault> {
    tables::number(&database.begin_read()?.open_table(tables::META)?, tables::AMENDED)
}

fn check(path: &Path, database: &Database) -> Result<(), OpenError> {
    let failed = |error| OpenError::redb(path, error);
    match migrations::format(database).map_err(failed)? {
        None => Err(OpenError::corrupt(path, &"another program has created this redb file")),
        Some(found) if !(FORMAT_MIN..=FORMAT_MARKERS).contains(&found) => {
            Err(OpenError::OtherFormat { path: path.to_owned(), found, known: FORMAT_MARKERS })
        }
        Some(FORMAT..=FORMAT_MARKERS) => migrations::check_tables(database).map_err(failed),
        Some(_) => Ok(()),
    }
}

/// Creates an empty store. The file gets its name when it is complete and synced.
///
/// A lock keeps two processes from creating the file at the same time. The second one finds it.
fn create(folder: &Path, path: &Path) -> Result<(), OpenError> {
    let new_path = folder.join(NEW_FILE);
    let failed = |source| OpenError::io(&new_path, source);
    let file = private::create_file().truncate(false).open(&new_path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(OpenError::InUse { path: new_path });
        }
        // The file system has no locks. redb logs a warning about this.
        Err(TryLockError::Error(_)) => {}
    }
    if exists(path)? {
        return fs::remove_file(&new_path).or_else(|error| match error.kind() {
            ErrorKind::NotFound => Ok(()),
            _ => Err(failed(error)),
        });
    }
    let bytes = empty_store().map_err(|error| OpenError::redb(&new_path, error))?;
    file.set_len(0).map_err(failed)?;
    (&file).write_all(&bytes).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    fs::rename(&new_path, path).map_err(failed)?;
    sync_folder(folder).map_err(|source| OpenError::io(folder, source))
}

/// Returns the bytes of an empty store.
fn empty_store() -> Result<Vec<u8>, Error> {
    let staged = StagedFile::over(InMemoryBackend::new(), Arc::default());
    let database = Builder::new().create_with_backend(staged.clone())?;
    migrations::run(&database)?;
    drop(database);
    Ok(staged.to_bytes()?)
}

#[cfg(test)]
mod tests;
