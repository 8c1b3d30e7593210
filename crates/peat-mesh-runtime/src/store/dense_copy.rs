//! Copies the database to a file without free pages, in small steps between commits.
//!
//! redb can compact a file only while nothing reads or writes. Here, each step repeats the changes of rows that are copied already,
//! and copies the next rows. The last step also copies the small tables, whose changes no [`Tally`](super::tally::Tally) notes.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ::redb::backends::FileBackend;
use ::redb::{
    Builder, Database, Durability, Error, Key, ReadTransaction, ReadableDatabase, ReadableTable,
    ReadableTableMetadata, TableDefinition, TableError, TableHandle, Value, WriteTransaction,
};

use super::checked_file::CheckedFile;
use super::durable::Durable;
use super::ended::ENDED;
use super::fault::Fault;
use super::opened::Opened;
use super::purged_blobs::PURGED_BLOBS;
use super::remains::{self, ERASED, ERASED_BLOBS};
use super::rows::{DUE, SYNC_CHECKPOINTS};
use super::staged_file::StagedFile;
use super::tables::{
    CHANGES, CHUNKS, COLLECTIONS, DOCUMENTS, INDEX_CHANGES, INDEX_ROWS, INDEXES, JSON, META, PLAIN,
};
use super::tally;
use crate::files::guard::FolderGuard;
use crate::files::private;

/// The name of the copy until it is complete.
pub(super) const FILE: &str = "documents.redb.copy";
/// Size of the rows that one step copies, in bytes.
const STEP_BYTES: usize = if cfg!(test) { 16 * 1024 } else { 128 * 1024 };
/// The copy is synced after this many steps, so that no sync takes long.
const SYNC_EVERY_STEPS: u64 = 8;
/// Memory for cached pages of the copy, in bytes.
const CACHE_BYTES: usize = 4 * 1024 * 1024;

/// The tables that are only written as a [`TalliedTable`](super::tally::TalliedTable).
const LARGE: &[&dyn CopiedTable] = &[
    &DOCUMENTS,
    &JSON,
    &CHUNKS,
    &PLAIN,
    &INDEX_ROWS,
    &INDEX_CHANGES,
    &DUE,
    &ENDED,
    &ERASED,
    &ERASED_BLOBS,
    &PURGED_BLOBS,
    &CHANGES,
];
const SMALL: &[&dyn CopiedTable] = &[&META, &COLLECTIONS, &INDEXES, &SYNC_CHECKPOINTS];

/// The transactions of the database and of its copy.
type CopyEnds<'a> = (&'a ReadTransaction, &'a WriteTransaction);

/// A table with keys of any type, as bytes.
trait CopiedTable: TableHandle {
    /// Copies or removes the rows with these keys, except those after `last`.
    fn repeat(&self, ends: CopyEnds<'_>, keys: &[Vec<u8>], last: Option<&[u8]>) -> Result<(), Fault>;

    /// Copies the rows after a key until `is_enough`, which gets the size of each. Returns the last key; `None` at the end.
    fn copy(
        &self,
        ends: CopyEnds<'_>,
        after: Option<&[u8]>,
        is_enough: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Option<Vec<u8>>, Fault>;
}

impl<K: Key, V: Value> CopiedTable for TableDefinition<'static, K, V> {
    fn repeat(&self, (from, to): CopyEnds<'_>, keys: &[Vec<u8>], last: Option<&[u8]>) -> Result<(), Fault> {
        if keys.is_empty() {
            return Ok(());
        }
        let (from, mut to) = (from.open_table(*self)?, to.open_table(*self)?);
        for key in keys.iter().filter(|key| last.is_none_or(|last| K::compare(key, last).is_le())) {
            match from.get(K::from_bytes(key))? {
                Some(value) => to.insert(K::from_bytes(key), value.value())?,
                None => to.remove(K::from_bytes(key))?,
            };
        }
        Ok(())
    }

    fn copy(
        &self,
        (from, to): CopyEnds<'_>,
        after: Option<&[u8]>,
        is_enough: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let from = match from.open_table(*self) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            table => table?,
        };
        // These tables are created on first use, so the copy needs no empty ones.
        if [ERASED.name(), ERASED_BLOBS.name(), PURGED_BLOBS.name()].contains(&self.name())
            && from.is_empty()?
        {
            return Ok(None);
        }
        let mut to = to.open_table(*self)?;
        let first = after.map_or(Bound::Unbounded, |key| Bound::Excluded(K::from_bytes(key)));
        for entry in from.range((first, Bound::Unbounded))? {
            let (key, value) = entry?;
            let (key, value) = (key.value(), value.value());
            to.insert(&key, &value)?;
            let key = K::as_bytes(&key);
            if is_enough(key.as_ref().len() + V::as_bytes(&value).as_ref().len()) {
                return Ok(Some(key.as_ref().to_vec()));
            }
        }
        Ok(None)
    }
}

/// A copy under way.
#[derive(Debug)]
pub(super) struct DenseCopy {
    database: Database,
    file: CheckedFile,
    path: PathBuf,
    /// Number of complete tables in [`LARGE`].
    tables_count: usize,
    /// The last key that was copied of the next table.
    last: Option<Vec<u8>>,
    steps_count: u64,
    copied_rows_count: u64,
    /// Number of rows in the database at the first step.
    rows_count: u64,
}

impl DenseCopy {
    /// Creates an empty copy beside the database at this path.
    pub(super) fn begin(original: &Path, guard: &Arc<FolderGuard>) -> Result<Self, Fault> {
        let path = original.with_file_name(FILE);
        let file = private::create_file().truncate(true).open(&path).map_err(Fault::Disk)?;
        let file = CheckedFile::over(FileBackend::new(file), Vec::new());
        // redb writes when it closes an incomplete copy, which must not reach a lost folder.
        let staged = StagedFile::over(file.clone(), Durable::new(guard));
        staged.release().map_err(Fault::Disk)?;
        let database = Builder::new().set_cache_size(CACHE_BYTES).create_with_backend(staged);
        Ok(Self {
            database: database.map_err(Error::from)?,
            file,
            path,
            tables_count: 0,
            last: None,
            steps_count: 0,
            copied_rows_count: 0,
            rows_count: 0,
        })
    }

    /// Copies some rows. Returns whether the copy is equal to the database, and on disk. No commit may run during the call.
    pub(super) fn step(&mut self, opened: &Opened) -> Result<bool, Fault> {
        let (from, mut to) = (opened.database()?.begin_read()?, self.database.begin_write()?);
        if self.steps_count == 0 {
            for table in from.list_tables()? {
                self.rows_count += from.open_untyped_table(table)?.len()?;
            }
        }
        let (ends, changed) = ((&from, &to), opened.tally.follow());
        let keys = |table: &dyn CopiedTable| changed.get(table.name()).map_or(&[][..], Vec::as_slice);
        for table in &LARGE[..self.tables_count] {
            table.repeat(ends, keys(*table), None)?;
        }
        let next = LARGE.get(self.tables_count);
        if let Some(table) = next {
            if let Some(last) = &self.last {
                table.repeat(ends, keys(*table), Some(last))?;
            }
            // A step copies more rows than commits have added, so the copy ends under any load.
            let (mut bytes, mut rows_count, added_count) = (0, 0, keys(*table).len());
            self.last = table.copy(ends, self.last.as_deref(), &mut |row_bytes| {
                (bytes, rows_count) = (bytes + row_bytes, rows_count + 1);
                bytes >= STEP_BYTES && rows_count > 2 * added_count
            })?;
            self.tables_count += usize::from(self.last.is_none());
            self.steps_count += 1;
            self.copied_rows_count += rows_count as u64;
            if !self.steps_count.is_multiple_of(SYNC_EVERY_STEPS) {
                to.set_durability(Durability::None)?;
            }
        } else {
            copy_rest(ends)?;
        }
        to.commit()?;
        Ok(next.is_none())
    }

    /// Returns about how much of an incomplete copy is done.
    pub(super) fn percent(&self) -> u8 {
        (self.copied_rows_count * 100 / self.rows_count.max(1)).min(99) as u8
    }

    /// Closes a complete copy, and gives it the name of the database. Returns the checksums of its pages.
    pub(super) fn replace(self, original: &Path, guard: &FolderGuard) -> Result<CheckedFile, Fault> {
        self.database.close().map_err(Error::from)?;
        guard.replace(&self.path, original).map_err(Fault::Disk)?;
        Ok(self.file)
    }
}

/// Copies the small tables. Fails if the database has a table that the copy would lose.
fn copy_rest((from, to): CopyEnds<'_>) -> Result<(), Fault> {
    for table in from.list_tables()? {
        if !LARGE.iter().chain(SMALL).any(|known| known.name() == table.name()) {
            return Err(Fault::Disk(std::io::Error::other(format!("table {} is unknown", table.name()))));
        }
    }
    for table in SMALL {
        table.copy((from, to), None, &mut |_| false)?;
    }
    for key in [tally::FREE, remains::DENSE] {
        to.open_table(META)?.remove(key)?;
    }
    Ok(())
}
