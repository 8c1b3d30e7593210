//! The target of a download: `<file>.part` until the blob is complete and verified, or a stream such as standard output.

use std::ffi::OsString;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use blake3::Hasher;
use bytes::Bytes;
use tokio::task::{block_in_place, yield_now};

use super::error::ClientError;
use super::progress::ProgressLine;
use peat_mesh::BlobHash;
use peat_mesh::tasks::spawn_blocking;

/// Suffix of the file name until the blob is complete.
const ENDING: &str = ".part";
/// Size of one read, in bytes.
const READ_BYTES: usize = 1024 * 1024;
/// The mode of a file that only its owner can read.
const PRIVATE_MODE: u32 = 0o600;
/// The mode of other files, before the umask.
const USUAL_MODE: u32 = 0o666;

pub(crate) struct PartialFile {
    out: Out,
    hasher: Hasher,
    bytes: u64,
}

enum Out {
    /// `part` is renamed to `target` after the check.
    File { file: File, part: PathBuf, target: PathBuf },
    /// Standard output, a device or a pipe. `out` is `None` after a canceled write.
    Stream { out: Option<Box<dyn Write + Send>>, path: PathBuf },
}

impl PartialFile {
    /// Opens the partial file of `target` and locks it against other processes. `-` is standard output.
    pub(crate) async fn open(target: &Path) -> Result<Self, ClientError> {
        Self::open_with(target, USUAL_MODE).await
    }

    /// Does the same as [`open`](Self::open) for a file that only its owner may read, because no rule protects its documents.
    pub(crate) async fn open_private(target: &Path) -> Result<Self, ClientError> {
        let part = Self::open_with(target, PRIVATE_MODE).await?;
        if let Out::File { file, .. } = &part.out {
            // An earlier run can have left the file with another mode. File systems without modes, such as FAT, refuse this.
            let _ = file.set_permissions(Permissions::from_mode(PRIVATE_MODE));
        }
        Ok(part)
    }

    async fn open_with(target: &Path, mode: u32) -> Result<Self, ClientError> {
        let out = if target == Path::new("-") {
            Out::Stream { out: Some(Box::new(io::stdout())), path: "standard output".into() }
        } else {
            let named = target.to_owned();
            // Opening a pipe waits for a reader.
            let opened = spawn_blocking(move || out(&named, mode)).await;
            opened.unwrap_or_else(|error| Err(ClientError::file(target, error)))?
        };
        Ok(Self { out, hasher: Hasher::new(), bytes: 0 })
    }

    /// Reports the file that was finished. Standard output, devices and pipes are no change.
    pub(crate) fn tell_written(&self) {
        if let Out::File { target, .. } = &self.out {
            changed!("wrote {} ({})", target.display(), crate::terminal::counted(self.bytes, "byte"));
        }
    }

    /// Returns the number of received bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads and hashes the data that an earlier run has left.
    pub(crate) async fn take_up(&mut self, progress: &ProgressLine) -> Result<(), ClientError> {
        let Out::File { file, part, .. } = &mut self.out else {
            return Ok(());
        };
        let mut piece = vec![0; READ_BYTES];
        loop {
            let read = block_in_place(|| {
                let read = file.read(&mut piece)?;
                self.hasher.update(&piece[..read]);
                io::Result::Ok(read)
            });
            match read.map_err(|error| ClientError::file(part.clone(), error))? {
                0 => return Ok(()),
                read => {
                    self.bytes += read as u64;
                    progress.add(read);
                }
            }
            // Lets the task react to Ctrl-C.
            yield_now().await;
        }
    }

    pub(crate) async fn append(&mut self, piece: Bytes) -> Result<(), ClientError> {
        match &mut self.out {
            Out::File { file, part, .. } => block_in_place(|| {
                file.write_all(&piece).map_err(|error| ClientError::file(part.clone(), error))?;
                self.hasher.update(&piece);
                Ok(())
            })?,
            Out::Stream { out, path } => {
                let failed = |error: io::Error| stream_failed(path, &error);
                let mut stream = out.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?;
                let written = piece.clone();
                // Writes can block on a slow reader. On this thread, they do not delay Ctrl-C.
                let writing = spawn_blocking(move || {
                    stream.write_all(&written)?;
                    stream.flush()?;
                    Ok(stream)
                });
                let written = writing.await.unwrap_or_else(|error| Err(io::Error::other(error)));
                *out = Some(written.map_err(failed)?);
                block_in_place(|| self.hasher.update(&piece));
            }
        }
        self.bytes += piece.len() as u64;
        Ok(())
    }

    /// Discards all received data. Returns `false` if it was written to a stream already.
    pub(crate) fn begin_again(&mut self) -> Result<bool, ClientError> {
        match &mut self.out {
            Out::File { file, part, .. } => {
                let emptied = file.set_len(0).and_then(|()| file.rewind());
                emptied.map_err(|error| ClientError::file(part.clone(), error))?;
            }
            Out::Stream { .. } if self.bytes > 0 => return Ok(false),
            Out::Stream { .. } => {}
        }
        self.hasher.reset();
        self.bytes = 0;
        Ok(true)
    }

    /// Returns whether the received data is the complete blob.
    pub(crate) fn is(&self, hash: BlobHash) -> bool {
        *self.hasher.finalize().as_bytes() == hash.0
    }

    /// Returns the size of the file that [`finish`](Self::finish) would replace, in bytes; 0 if there is none.
    pub(crate) fn replaced_bytes(&self) -> u64 {
        let Out::File { target, .. } = &self.out else { return 0 };
        target.metadata().map_or(0, |found| found.len())
    }

    /// Appends a suffix to the final name, and returns that name; `None` for a stream.
    pub(crate) fn divert(&mut self, suffix: &str) -> Option<PathBuf> {
        let Out::File { target, .. } = &mut self.out else { return None };
        target.as_mut_os_string().push(suffix);
        Some(target.clone())
    }

    /// Syncs the file to disk and gives it its final name.
    pub(crate) fn finish(&mut self) -> Result<(), ClientError> {
        block_in_place(|| match &mut self.out {
            Out::File { file, part, target } => {
                file.sync_all().map_err(|error| ClientError::file(part.clone(), error))?;
                fs::rename(part, &*target).map_err(|error| ClientError::file(target.clone(), error))
            }
            // Each piece was flushed.
            Out::Stream { .. } => Ok(()),
        })
    }

    /// Removes the partial file. Returns `false` if the data was written to a stream already.
    pub(crate) fn discard(self) -> bool {
        let Out::File { part, .. } = self.out else { return false };
        // The next run replaces a file that cannot be removed.
        let _ = fs::remove_file(part);
        true
    }

    /// Returns the partial file, which stays for the next run. Removes it if it is empty.
    pub(crate) fn leave(self) -> Option<PathBuf> {
        let Out::File { part, .. } = self.out else {
            return None;
        };
        if self.bytes > 0 {
            return Some(part);
        }
        // An empty file that cannot be removed does no harm.
        let _ = fs::remove_file(part);
        None
    }
}

/// Opens the target itself if it is a device or a pipe, and its partial file otherwise.
fn out(target: &Path, mode: u32) -> Result<Out, ClientError> {
    match fs::metadata(target) {
        Ok(found) if found.is_dir() => {
            return Err(ClientError::file(target, "this is a folder; name a file in it"));
        }
        Ok(found) if !found.is_file() => {
            let out = File::options().write(true).open(target);
            let out = out.map_err(|error| ClientError::file(target, error))?;
            return Ok(Out::Stream { out: Some(Box::new(out)), path: target.to_owned() });
        }
        _ => {}
    }
    // Replaces the target of a symlink, not the symlink.
    let target = fs::canonicalize(target).unwrap_or_else(|_| target.to_owned());
    let mut part = OsString::from(&target);
    part.push(ENDING);
    let part = PathBuf::from(part);
    let file = locked(&part, mode)?;
    Ok(Out::File { file, part, target })
}

/// Opens or creates the partial file, and locks it.
fn locked(part: &Path, mode: u32) -> Result<File, ClientError> {
    loop {
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(mode).open(part);
        let file = file.map_err(|error| ClientError::file(part, error))?;
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(ClientError::file(
                part,
                "another process is writing this file; wait until it has finished",
            ));
        }
        // The process that had the lock may have renamed the file. Then the file is complete and must not be changed.
        if is_at(&file, part) {
            return Ok(file);
        }
    }
}

/// Returns whether `path` still names the open file.
fn is_at(file: &File, path: &Path) -> bool {
    match (file.metadata(), fs::metadata(path)) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) == (named.dev(), named.ino()),
        _ => false,
    }
}

fn stream_failed(path: &Path, error: &io::Error) -> ClientError {
    match error.kind() {
        io::ErrorKind::BrokenPipe => ClientError::OutputClosed,
        _ => ClientError::file(path, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_partial_file_is_not_reused() {
        let folder = tempfile::tempdir().unwrap();
        let [part, target] = ["map.part", "map"].map(|name| folder.path().join(name));
        let file = locked(&part, USUAL_MODE).unwrap();
        assert!(is_at(&file, &part));
        assert!(locked(&part, USUAL_MODE).is_err());
        fs::rename(&part, &target).unwrap();
        assert!(!is_at(&file, &part));
        let other = locked(&part, USUAL_MODE).unwrap();
        assert!(is_at(&other, &part) && !is_at(&file, &part));
    }
}
