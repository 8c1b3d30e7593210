//! The file of the database: its names, and what opening, the log and migrations all do with it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ::redb::{Builder, Database, DatabaseError, Error, ReadableDatabase, ReadableTable};

use super::error::OpenError;
use super::one_pass::OnePassFile;
use super::progress::StartupProgress;
use super::read_ahead::ReadAhead;
use super::staged_file::StagedFile;
use super::tables::CHANGES;

/// The name of the file in its folder.
pub(super) const FILE: &str = "documents.redb";
/// The name of the file until it is complete.
pub(super) const NEW_FILE: &str = "documents.redb.new";

/// Returns the largest sequence number in the database.
pub(super) fn last_seq(database: &Database) -> Result<u64, Error> {
    let changes = database.begin_read()?.open_table(CHANGES)?;
    Ok(changes.last()?.map_or(0, |(seq, _)| seq.value()))
}

pub(super) fn load(
    path: &Path,
    (staged, ahead): (StagedFile, Option<ReadAhead>),
    cache_bytes: usize,
    is_unchecked: bool,
    progress: Option<&StartupProgress>,
) -> Result<Database, OpenError> {
    let (file, shown) = (OnePassFile::over(staged, ahead, progress.cloned()), path.to_owned());
    let (repaired, progress) = (file.clone(), progress.cloned());
    let mut builder = Builder::new();
    builder.set_cache_size(cache_bytes);
    builder.set_check_integrity_on_open(is_unchecked);
    builder.set_repair_callback(move |repair| {
        if repair.progress() == 0.0 {
            tracing::debug!(file = %shown.display(), "checking every page of the store");
            progress.iter().for_each(|progress| progress.begin_check(disk_bytes(&shown)));
        }
        repaired.follow_repair(repair.progress());
    });
    let database = builder.create_with_backend(file.clone());
    file.end_repair();
    database.map_err(|error: DatabaseError| OpenError::redb(path, error.into()))
}

/// Returns whether the path exists. A broken link counts.
pub(super) fn exists(path: &Path) -> Result<bool, OpenError> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(OpenError::io(path, error)),
    }
}

/// Returns the space that a file takes on disk; 0 if it is missing. redb doubles the length of its file long before it writes there.
pub(super) fn disk_bytes(path: &Path) -> u64 {
    // Some file systems compress, or report no blocks.
    fs::metadata(path).map_or(0, |file| (file.blocks() * 512).max(file.len() / 4))
}

/// Syncs a folder, so that a new name of a file is on disk.
pub(super) fn sync_folder(folder: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(folder)?.sync_all() } else { Ok(()) }
}
