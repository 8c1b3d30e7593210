//! Copies a store of format 2 to a new file of the current format.
//!
//! In: the path of the store. Out: the same path with a store that can be opened. The old file stays until the new one is
//! complete and synced; then one rename replaces it. A copy that was interrupted continues at the next start.
//!
//! Format 2 is that of builds before the first release. The Automerge chunks and the records of documents are the same. Versions
//! have 16 bytes, so they are computed again from the heads. There are no indexes; the next start builds them. The records of the
//! log have SHA-256 digests. No document is loaded, so the copy needs the same memory for any number and size of documents.

mod log;
#[cfg(test)]
mod tests;

use std::fs::{self, File, OpenOptions};
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use ::redb::backends::FileBackend;
use ::redb::{
    Builder, Database, Error, Key, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition,
};
use peat_mesh_core::panics;
use peat_mesh_core::store::DocWrite;

use super::FORMAT;
use crate::files::private;
use crate::store::StartupProgress;
use crate::store::commit::TableWriter;
use crate::store::error::OpenError;
use crate::store::fault::Fault;
use crate::store::staged_file::StagedFile;
use crate::store::tables::{self, CHANGES, CHUNKS, COLLECTIONS, DOCUMENTS, JSON, META};
use crate::store::tally::Tally;
use crate::store::{cache, file};

/// The format that this module reads.
pub(in crate::store) const FORMAT_2: u32 = 2;
/// Size of the rows that one transaction copies, in bytes.
const PIECE_BYTES: usize = if cfg!(test) { 16 * 1024 } else { 8 * 1024 * 1024 };
/// Length of a version, in bytes.
const VERSION_BYTES: usize = 16;
/// Length of a change before its version, in bytes.
const CHANGE_FIXED_BYTES: usize = 3;
/// The key in `meta_v1` of an incomplete copy: number and last sequence number of the old store.
const SOURCE_KEY: &str = "copied_from";

/// Replaces a store of format 2 by a copy in the current format.
///
/// # Errors
/// When a file cannot be read or written, or the store is corrupt. The old store stays as it is.
pub(in crate::store) fn replace(path: &Path, progress: Option<&StartupProgress>) -> Result<(), OpenError> {
    // The lock of the old file keeps out a second process until the new file has its name.
    let Some(old) = open_old(path, progress)? else { return Ok(()) };
    let new_path = path.with_file_name(file::NEW_FILE);
    let bytes = fs::metadata(path).map_err(|source| OpenError::io(path, source))?.len();
    tracing::info!(file = %path.display(), bytes, "Copying the store from format {FORMAT_2} to format {FORMAT}");
    let copied = panics::caught(|| copy(&old, path, &new_path));
    let copied =
        copied.unwrap_or_else(|panic| Err(OpenError::corrupt(path, &format!("redb panicked: {panic}"))));
    if let Err(error) = copied {
        // The old store works only if it has space.
        let _ = fs::remove_file(&new_path);
        return Err(match error {
            OpenError::NoSpace { source, .. } => {
                OpenError::NoSpaceForCopy { path: path.to_owned(), bytes, source }
            }
            other => other,
        });
    }
    passed("the copy is complete");
    fs::rename(&new_path, path).map_err(|source| OpenError::io(path, source))?;
    passed("the copy has its name");
    let folder = path.parent().unwrap_or(Path::new(""));
    file::sync_folder(folder).map_err(|source| OpenError::io(folder, source))
}

/// Opens the old store. Returns `None` if another process has just replaced it. Writes of redb stay in memory.
fn open_old(path: &Path, progress: Option<&StartupProgress>) -> Result<Option<Database>, OpenError> {
    let failed = |source| OpenError::io(path, source);
    let file = OpenOptions::new().read(true).write(true).open(path).map_err(failed)?;
    let opened = file.try_clone().map_err(failed)?;
    let backend = FileBackend::new(file);
    // The caller has just opened the file, and checked all pages.
    let database = panics::caught(|| {
        file::load(path, (StagedFile::over(backend, Arc::default()), None), cache::BYTES_MIN, false, progress)
    });
    let database =
        database.map_err(|panic| OpenError::corrupt(path, &format!("redb panicked: {panic}")))??;
    let is_replaced = !is_at(&opened, path).map_err(failed)?;
    let format = super::format(&database).map_err(|error| OpenError::redb(path, error))?;
    Ok((!is_replaced && format == Some(FORMAT_2)).then_some(database))
}

/// Returns whether the path still leads to an open file.
fn is_at(file: &File, path: &Path) -> std::io::Result<bool> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let (file, path) = (file.metadata()?, fs::metadata(path)?);
        Ok((file.dev(), file.ino()) == (path.dev(), path.ino()))
    }
    #[cfg(not(unix))]
    {
        let _ = (file, path);
        Ok(true)
    }
}

fn copy(old: &Database, path: &Path, new_path: &Path) -> Result<(), OpenError> {
    let failed = |fault| OpenError::fault(path, fault);
    let store = super::store_number(old).map_err(|error| failed(error.into()))?;
    let last_seq = file::last_seq(old).map_err(|error| failed(error.into()))?;
    let logged = log::commits(path, store, last_seq)?;
    let write = || {
        // An earlier version that has written since an interrupted copy has changed the last number.
        let source = [store.to_le_bytes(), last_seq.to_le_bytes()].concat();
        let new = open_copy(new_path, &source)?;
        let from = old.begin_read()?;
        copy_documents(&from, &new)?;
        finish(&from, &new, store, logged.iter().flatten())?;
        Ok(new.close().map_err(Error::from)?)
    };
    write().map_err(failed)
}

/// Opens an interrupted copy of this source, or creates an empty one.
fn open_copy(path: &Path, source: &[u8]) -> Result<Database, Fault> {
    let is_continued = |database: &Database| {
        let meta = database.begin_read()?.open_table(META)?;
        Ok::<_, Error>(meta.get(SOURCE_KEY)?.is_some_and(|found| found.value() == source))
    };
    if let Ok(Ok(database)) = panics::caught(|| open_database(path))
        && is_continued(&database).unwrap_or(false)
    {
        return Ok(database);
    }
    fs::remove_file(path).map_err(Error::Io)?;
    let database = open_database(path)?;
    super::run(&database)?;
    let transaction = database.begin_write()?;
    transaction.open_table(META)?.insert(SOURCE_KEY, source)?;
    transaction.commit()?;
    passed("the copy is created");
    Ok(database)
}

/// Opens or creates a file of redb.
fn open_database(path: &Path) -> Result<Database, Error> {
    let file = private::create_file().truncate(false).open(path)?;
    let mut builder = Builder::new();
    builder.set_cache_size(cache::BYTES_MIN).set_check_integrity_on_open(true);
    Ok(builder.create_with_backend(FileBackend::new(file))?)
}

/// Copies the rows of all documents, in pieces.
fn copy_documents(old: &ReadTransaction, new: &Database) -> Result<(), Fault> {
    let documents = old.open_table(DOCUMENTS)?;
    let version = |doc: &str| {
        let missing = || tables::corrupt(&DOCUMENTS, doc, "is missing");
        let packed = documents.get(doc)?.ok_or_else(missing)?;
        let mut version = Vec::new();
        tables::put_version(&tables::unpack_record(doc, packed.value())?.heads.version(), &mut version);
        Ok::<_, Fault>(version)
    };
    copy_table(old, new, DOCUMENTS, |_, record| Ok(record.to_vec()))?;
    copy_table(old, new, CHUNKS, |_, chunk| Ok(chunk.to_vec()))?;
    copy_table(old, new, JSON, |doc, packed| {
        let json = packed.get(VERSION_BYTES..).ok_or_else(|| tables::corrupt(&JSON, doc, "is too short"))?;
        Ok([&version(doc)?, json].concat())
    })?;
    copy_table(old, new, CHANGES, |seq, packed| {
        let corrupt = || tables::corrupt(&CHANGES, &seq.to_string(), "is no change");
        let (fixed, rest) = packed.split_at_checked(CHANGE_FIXED_BYTES).ok_or_else(corrupt)?;
        let names = rest.get(VERSION_BYTES..).ok_or_else(corrupt)?;
        let doc = names.get(usize::from(fixed[2])..).and_then(|doc| str::from_utf8(doc).ok());
        Ok([fixed, &version(doc.ok_or_else(corrupt)?)?, names].concat())
    })
}

/// Copies the rows of a table that the new store lacks. Rows are copied in the order of their keys.
fn copy_table<K: Key + 'static>(
    old: &ReadTransaction,
    new: &Database,
    table: TableDefinition<'static, K, &'static [u8]>,
    convert: impl Fn(&K::SelfType<'_>, &[u8]) -> Result<Vec<u8>, Fault>,
) -> Result<(), Fault> {
    let from = old.open_table(table)?;
    loop {
        let transaction = new.begin_write()?;
        let mut bytes = 0;
        {
            let mut to = transaction.open_table(table)?;
            let last = to.last()?.map(|(key, _)| K::as_bytes(&key.value()).as_ref().to_vec());
            let after = last.as_deref().map_or(Bound::Unbounded, |key| Bound::Excluded(K::from_bytes(key)));
            for row in from.range((after, Bound::Unbounded))? {
                let (key, value) = row?;
                let value = convert(&key.value(), value.value())?;
                to.insert(key.value(), value.as_slice())?;
                bytes += K::as_bytes(&key.value()).as_ref().len() + value.len();
                if bytes >= PIECE_BYTES {
                    break;
                }
            }
        }
        if bytes == 0 {
            return Ok(transaction.abort()?);
        }
        transaction.commit()?;
        passed("a piece is copied");
    }
}

/// Adds the numbers of documents and the commits that only the old log has. From then on, the copy is complete.
fn finish<'a>(
    old: &ReadTransaction,
    new: &Database,
    store: u64,
    logged: impl Iterator<Item = &'a DocWrite>,
) -> Result<(), Fault> {
    let transaction = new.begin_write()?;
    {
        let mut to = transaction.open_table(COLLECTIONS)?;
        for row in old.open_table(COLLECTIONS)?.iter()? {
            let (collection, count) = row?;
            to.insert(collection.value(), count.value())?;
        }
        transaction.open_table(META)?.remove(SOURCE_KEY)?;
    }
    let tally = Tally::default();
    let mut batch = TableWriter::new(&transaction, &tally)?;
    for write in logged {
        batch.apply(&[write])?;
    }
    batch.finish()?;
    // The sizes lack the copied documents.
    transaction.open_table(META)?.remove(crate::store::sizes::STATE)?;
    // Clients continue their change streams with this number.
    super::set_number(&transaction, super::STORE_KEY, store)?;
    transaction.commit()?;
    Ok(())
}

/// Tells a test that the copy has passed a step.
fn passed(_step: &'static str) {
    #[cfg(test)]
    tests::passed(_step);
}
