//! Syncs the files of blobs, and does not trust a file whose sync has failed.
//!
//! After a failed sync, Linux marks the pages clean, and the next sync succeeds without writing them.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::blobs::api::BlobHash;

/// Bytes that are written again at a time.
const REWRITE_BYTES: usize = 256 * 1024;

/// The files whose sync has failed; cheap to clone. All methods block.
#[derive(Debug, Clone, Default)]
pub(super) struct FailedSyncs(Arc<Mutex<HashSet<PathBuf>>>);

impl FailedSyncs {
    fn paths(&self) -> MutexGuard<'_, HashSet<PathBuf>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Syncs a file, and remembers a failure.
    pub(super) fn sync(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all().inspect_err(|_| _ = self.paths().insert(path.to_owned()))
    }

    /// Syncs a complete file. After an earlier failure, writes it again, and compares its content with `hash`.
    pub(super) fn finish(&self, path: &Path, hash: Option<BlobHash>) -> io::Result<()> {
        self.sync(path)?;
        if !self.paths().contains(path) {
            return Ok(());
        }
        let (mut from, mut to) = (File::open(path)?, File::options().write(true).open(path)?);
        let (mut buffer, mut hasher) = (vec![0; REWRITE_BYTES], blake3::Hasher::new());
        while let bytes @ 1.. = from.read(&mut buffer)? {
            hasher.update(&buffer[..bytes]);
            to.write_all(&buffer[..bytes])?;
        }
        if hash.is_some_and(|hash| hasher.finalize() != hash.0) {
            return Err(io::Error::other("the disk has lost a part of the blob in a failed sync"));
        }
        to.sync_all()?;
        self.paths().remove(path);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn file_is_checked_and_rewritten_after_a_failed_sync() {
        let (file, syncs) = (tempfile::NamedTempFile::new().unwrap(), FailedSyncs::default());
        let hash = Some(BlobHash(blake3::hash(b"photo").into()));
        syncs.paths().insert(file.path().to_owned());
        std::fs::write(&file, b"ph\0\0\0").unwrap();
        assert!(syncs.finish(file.path(), hash).is_err());

        std::fs::write(&file, b"photo").unwrap();
        for is_rewritten in [true, false] {
            file.as_file().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            syncs.finish(file.path(), hash).unwrap();
            let modified = file.as_file().metadata().unwrap().modified().unwrap();
            assert_eq!(modified > SystemTime::UNIX_EPOCH, is_rewritten);
        }
        assert_eq!(std::fs::read(&file).unwrap(), b"photo");
    }
}
