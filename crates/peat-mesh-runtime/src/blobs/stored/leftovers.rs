//! Removes files that the store of iroh-blobs leaves behind.
//!
//! - Temporary files of failed uploads: all of them before the store is opened, and unused ones after each failed upload.
//! - The files that describe a blob whose content is gone, when the store is opened. Content is never removed here.
//! - The bitfields of deleted blobs, whenever the garbage collector searches for unreferenced blobs.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::blobs::api::BlobHash;
use crate::files::private;
use crate::tasks::spawn_blocking;

/// Wait before the next attempt while files are still in use.
const AGAIN: Duration = Duration::from_millis(500);
/// Most attempts in a row. Files that are still in use then stay until another upload fails.
const LOOKS_COUNT_MAX: u32 = 20;

/// Extensions of the files in the data folder that have no content.
const PARTS: [&str; 3] = ["obao4", "sizes4", "bitfield"];

/// Removes all files in a folder. Returns their number.
pub(in crate::blobs) fn remove_all(folder: &Path) -> io::Result<usize> {
    let mut removed = 0;
    for name in names(folder)? {
        fs::remove_file(folder.join(name))?;
        removed += 1;
    }
    Ok(removed)
}

/// Removes the files of all blobs that are not in `known`, except their content. Returns the number of files.
pub(in crate::blobs) fn remove_unknown(folder: &Path, known: &HashSet<BlobHash>) -> io::Result<usize> {
    let mut removed = 0;
    for name in names(folder)? {
        let path = folder.join(name);
        let is_part = path.extension().is_some_and(|end| PARTS.iter().any(|part| end == *part));
        let stem = path.file_stem().and_then(|stem| stem.to_str());
        let hash = stem.and_then(|stem| stem.parse::<BlobHash>().ok());
        let is_unknown = hash.is_some_and(|hash| !known.contains(&hash));
        if is_part && is_unknown {
            fs::remove_file(path)?;
            removed += 1;
        }
    }
    Ok(removed)
}

/// Removes the bitfields whose blob has no content file.
///
/// The store writes the bitfield of an incomplete blob when it closes the blob's files, and it does so in the background after
/// syncing them. On a slow disk, that can be long after the blob was deleted, and the store offers no way to wait for it.
/// If a new fetch of the blob loses its bitfield here, the store computes it again from the content.
pub(in crate::blobs) fn remove_late_bitfields(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == "bitfield")
            && !path.with_extension("data").try_exists()?
        {
            private::remove_file(&path)?;
        }
    }
    Ok(())
}

fn names(folder: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// The folder for temporary files, and the uploads that use it.
#[derive(Debug)]
pub(in crate::blobs) struct Leftovers {
    folder: PathBuf,
    /// Number of running uploads.
    running: AtomicUsize,
    /// Number of running uploads that have received all content. They still need their files, although these may be closed.
    finishing: AtomicUsize,
    wanted: Notify,
}

impl Leftovers {
    pub(in crate::blobs) fn new(folder: PathBuf) -> Self {
        Self { folder, running: AtomicUsize::new(0), finishing: AtomicUsize::new(0), wanted: Notify::new() }
    }

    pub(in crate::blobs) fn begin(self: &Arc<Self>) -> RunningUpload {
        self.running.fetch_add(1, Ordering::SeqCst);
        RunningUpload { leftovers: Arc::clone(self), finished: false }
    }

    /// Registers that an upload has received all content, until the result is dropped.
    pub(in crate::blobs) fn finishing(self: &Arc<Self>) -> Finishing {
        self.finishing.fetch_add(1, Ordering::SeqCst);
        Finishing(Arc::clone(self))
    }

    /// Waits until an upload has failed.
    pub(in crate::blobs) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Removes unused files. Tries again for some seconds while other files are in use.
    pub(in crate::blobs) async fn sweep(self: &Arc<Self>) {
        for _ in 0..LOOKS_COUNT_MAX {
            let this = Arc::clone(self);
            match spawn_blocking(move || this.look()).await {
                Ok(Ok(0)) => return,
                Ok(Ok(_)) => tokio::time::sleep(AGAIN).await,
                Ok(Err(error)) => {
                    let folder = self.folder.display();
                    warn!("Cannot remove files of failed uploads in {folder}: {error}");
                    return;
                }
                Err(_) => return,
            }
        }
    }

    /// Removes unused files. Returns the number of files that are still in use.
    fn look(&self) -> io::Result<usize> {
        let names = names(&self.folder)?;
        let open = open_files();
        // A closed file can belong to an upload that has received all content. So nothing is removed while there is one.
        let is_still = self.finishing.load(Ordering::SeqCst) == 0;
        let is_idle = self.running.load(Ordering::SeqCst) == 0;
        let mut left = 0;
        for name in names {
            let is_free = open.as_ref().map_or(is_idle, |open| !open.contains(&name));
            if !is_still || !is_free {
                left += 1;
                continue;
            }
            // The file is missing if the upload has finished in the meantime.
            private::remove_file(&self.folder.join(&name))?;
            debug!(file = %name.display(), "Removed file of a failed upload");
        }
        Ok(left)
    }
}

/// Returns the names of the files that this process has open. `None` if `/proc` is not available.
fn open_files() -> Option<HashSet<OsString>> {
    let mut open = HashSet::new();
    for entry in fs::read_dir("/proc/self/fd").ok()? {
        // A file that was closed in the meantime has no link.
        let target = entry.ok().and_then(|entry| fs::read_link(entry.path()).ok());
        open.extend(target.and_then(|target| Some(target.file_name()?.to_owned())));
    }
    Some(open)
}

/// A running upload. If it is dropped without [`RunningUpload::finished`], its file must be removed.
#[derive(Debug)]
pub(in crate::blobs) struct RunningUpload {
    leftovers: Arc<Leftovers>,
    finished: bool,
}

impl RunningUpload {
    pub(in crate::blobs) fn finished(mut self) {
        self.finished = true;
    }
}

impl Drop for RunningUpload {
    fn drop(&mut self) {
        self.leftovers.running.fetch_sub(1, Ordering::SeqCst);
        if !self.finished {
            self.leftovers.wanted.notify_one();
        }
    }
}

/// An upload that has received all content.
#[derive(Debug)]
pub(in crate::blobs) struct Finishing(Arc<Leftovers>);

impl Drop for Finishing {
    fn drop(&mut self) {
        self.0.finishing.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn only_unused_files_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let leftovers = Arc::new(Leftovers::new(folder.path().to_owned()));
        fs::write(folder.path().join("left.temp"), "x").unwrap();
        let _open = File::create(folder.path().join("open.temp")).unwrap();
        let running = leftovers.begin();
        let finishing = leftovers.finishing();
        assert_eq!(leftovers.look().unwrap(), 2, "an upload is finishing");
        drop(finishing);
        assert_eq!(leftovers.look().unwrap(), 1, "a file is open");
        assert_eq!(names(folder.path()).unwrap(), ["open.temp"]);
        running.finished();
    }

    #[test]
    fn only_files_of_unknown_blobs_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let [known, unknown] = ["a", "b"].map(|digit| digit.repeat(64));
        for name in [&known, &unknown] {
            for part in PARTS {
                fs::write(folder.path().join(format!("{name}.{part}")), "x").unwrap();
            }
        }
        fs::write(folder.path().join(format!("{unknown}.data")), "x").unwrap();
        fs::write(folder.path().join("README.data"), "x").unwrap();
        assert_eq!(remove_unknown(folder.path(), &HashSet::from([known.parse().unwrap()])).unwrap(), 3);
        assert_eq!(names(folder.path()).unwrap().len(), 5);
    }
}
