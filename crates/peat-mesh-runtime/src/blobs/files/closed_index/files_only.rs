//! Gives a file to each small blob that versions up to 0.3 have stored in the index, where its content would outlast a delete in free
//! pages. Then replaces the index by a copy without these pages. Those versions can read the result.
//!
//! The old index stays valid until the copy takes its name, so a crash or a full disk loses nothing.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use iroh_blobs::api::Tag;
use redb4::backends::FileBackend;
use redb4::{
    Builder, Error, Key, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    TableDefinition, Value, WriteTransaction,
};
use tracing::{info, warn};

use super::super::{FILES_ONLY, INDEX};
use super::{
    CACHE_BYTES, COMPLETE, CONTENTS, ClosedIndex, ENTRIES, IN_INDEX, IndexEdit, TAGS, TREES, VerifiedFile,
    apply,
};
use crate::blobs::api::BlobHash;
use crate::files::private;

const COPY: &str = "blobs.db.copy";
/// With more files, one sync of the whole file system is faster than one for each.
#[cfg(target_os = "linux")]
const SINGLE_SYNCS_COUNT_MAX: usize = 256;

impl ClosedIndex {
    /// Makes sure that the index has the tag [`FILES_ONLY`] if it has no content, and only then. A node also starts without it.
    pub(in crate::blobs) fn move_content_out(self, folder: &Path) -> Result<(), Error> {
        let from = self.database.begin_read()?;
        if from.open_table(TAGS)?.get(Tag::from(FILES_ONLY))?.is_some() {
            if from.open_table(CONTENTS)?.is_empty()? {
                return Ok(());
            }
            // An older version has run since.
            self.commit(vec![IndexEdit::DeleteTag(FILES_ONLY.to_owned())])?;
        }
        let mut written = Vec::new();
        if let Err(cause) = self.replace(&from, folder, &mut written) {
            for path in written.into_iter().chain([folder.join(COPY)]) {
                // The next start overwrites a file that stays.
                let _ = fs::remove_file(path);
            }
            warn!(%cause, "Cannot move small blobs out of {INDEX}, so deleted ones stay in it; the next start tries again");
        } else if !written.is_empty() {
            info!(blobs = written.len(), "Moved small blobs from {INDEX} to files");
        }
        Ok(File::open(folder)?.sync_all()?)
    }

    fn replace(
        &self,
        from: &ReadTransaction,
        folder: &Path,
        written: &mut Vec<PathBuf>,
    ) -> Result<(), Error> {
        let entries = from.open_table(ENTRIES)?;
        let mut edits = vec![IndexEdit::SetTag(FILES_ONLY.to_owned(), [0; 32])];
        for row in from.open_table(CONTENTS)?.iter()? {
            let (hash, content) = row?;
            let hash = hash.value();
            if entries.get(hash)?.is_some_and(|entry| entry.value().starts_with(&[COMPLETE, IN_INDEX])) {
                let path = self.paths.data_path(&hash);
                written.push(path.clone());
                private::create_file().truncate(true).open(path)?.write_all(content.value())?;
                let size = content.value().len() as u64;
                edits.push(IndexEdit::Large(VerifiedFile {
                    hash: BlobHash(*hash.as_bytes()),
                    size,
                    tree: Some(Vec::new()),
                }));
            }
        }
        sync_files(&self.paths.data_path, written)?;
        let file = private::create_file().truncate(true).open(folder.join(COPY))?;
        let copy = Builder::new().set_cache_size(CACHE_BYTES).create_with_backend(FileBackend::new(file)?)?;
        let to = copy.begin_write()?;
        copy_table(from, &to, ENTRIES)?;
        copy_table(from, &to, TAGS)?;
        copy_table(from, &to, TREES)?;
        apply(&to, edits)?;
        to.commit()?;
        copy.close()?;
        Ok(fs::rename(folder.join(COPY), folder.join(INDEX))?)
    }
}

fn copy_table<K: Key + 'static, V: Value + 'static>(
    from: &ReadTransaction,
    to: &WriteTransaction,
    table: TableDefinition<K, V>,
) -> Result<(), Error> {
    let mut copy = to.open_table(table)?;
    for row in from.open_table(table)?.iter()? {
        let (key, value) = row?;
        copy.insert(key.value(), value.value())?;
    }
    Ok(())
}

fn sync_files(folder: &Path, paths: &[PathBuf]) -> io::Result<()> {
    let folder = File::open(folder)?;
    #[cfg(target_os = "linux")]
    if paths.len() > SINGLE_SYNCS_COUNT_MAX {
        return Ok(rustix::fs::syncfs(&folder)?);
    }
    paths.iter().try_for_each(|path| File::open(path)?.sync_all())?;
    folder.sync_all()
}
