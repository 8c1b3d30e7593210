//! Notices when the data folder of a running node is no longer the node's own.
//!
//! A process can keep writing to a file that someone has deleted or replaced, and even the sync succeeds. The next start then
//! finds none of these writes. So the guard keeps the essential files open, and checks that their paths still lead to them.
//!
//! The first check that fails is final. From then on, the node confirms nothing, and it leaves the folder alone, because that may be
//! a copy which the operator has just put there. The functions of [`private`](super::private) find the guard by the path that they get,
//! so code that writes a small file doesn't have to know about it.

mod held_file;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};

use peat_mesh_core::store::StoreError;
use tokio_util::sync::CancellationToken;

use self::held_file::FileFate;
pub(crate) use self::held_file::HeldFile;

/// The guards of all nodes in this process, the oldest first.
static GUARDS: Mutex<Vec<Weak<FolderGuard>>> = Mutex::new(Vec::new());

/// The error for a data folder that is no longer the node's own.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "{} was {fate} while this node was running, so the node rejects all writes and has disconnected from its peers. Save \
     what it still holds with `peat-mesh-node backup`, and then restart it",
    path.display()
)]
pub(crate) struct FolderLoss {
    path: PathBuf,
    fate: FileFate,
}

impl From<FolderLoss> for io::Error {
    fn from(loss: FolderLoss) -> Self {
        Self::other(loss)
    }
}

impl From<FolderLoss> for StoreError {
    fn from(loss: FolderLoss) -> Self {
        Self::FolderLost { reason: loss.to_string() }
    }
}

/// Watches the essential files in one data folder. All checks block.
#[derive(Debug)]
pub(crate) struct FolderGuard {
    folder: PathBuf,
    held: RwLock<HeldFiles>,
    loss: OnceLock<FolderLoss>,
    lost: CancellationToken,
}

#[derive(Debug, Default)]
struct HeldFiles {
    essential: Vec<Arc<HeldFile>>,
    /// The folders above them, the outermost first. These name the cause better, and they can still be compared if the node has no
    /// permission to enter their replacement.
    folders: Vec<HeldFile>,
}

impl FolderGuard {
    /// Returns a guard that holds no file yet. It takes over from an earlier guard of the same folder.
    pub(crate) fn new(folder: &Path) -> Arc<Self> {
        let (held, loss, lost) = Default::default();
        let guard = Arc::new(Self { folder: folder.to_owned(), held, loss, lost });
        let mut all = GUARDS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&guard));
        guard
    }

    /// Fails if this path is in a data folder that its node has lost.
    pub(super) fn check_around(path: &Path) -> Result<(), FolderLoss> {
        let all = Vec::from_iter(
            GUARDS.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade),
        );
        let around = all.iter().filter(|guard| path.starts_with(&guard.folder));
        around.max_by_key(|guard| guard.folder.components().count()).map_or(Ok(()), |guard| guard.check())
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    fn held(&self) -> RwLockReadGuard<'_, HeldFiles> {
        self.held.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn held_mut(&self) -> RwLockWriteGuard<'_, HeldFiles> {
        self.held.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a file or a folder to the checks, unless its path is among them already.
    ///
    /// Open a file for writing first, because an overlay file system copies it then.
    pub(crate) fn hold(&self, path: &Path) -> io::Result<Arc<HeldFile>> {
        let mut held = self.held_mut();
        if let Some(known) = held.essential.iter().find(|known| known.path() == path) {
            return Ok(Arc::clone(known));
        }
        let file = Arc::new(HeldFile::open(path)?);
        let above = path.ancestors().skip(1).take_while(|folder| folder.starts_with(&self.folder));
        for folder in Vec::from_iter(above).into_iter().rev() {
            if !held.folders.iter().any(|known| known.path() == folder) {
                held.folders.extend(HeldFile::open(folder).ok());
            }
        }
        held.essential.push(Arc::clone(&file));
        Ok(file)
    }

    /// Renames a file of the node over one that is held. No check sees the moment in between.
    pub(crate) fn replace(&self, new: &Path, path: &Path) -> io::Result<()> {
        let file = Arc::new(HeldFile::new(path, File::open(new)?)?);
        let mut held = self.held_mut();
        self.check_names_of(&held)?;
        self.check_content_of(&held)?;
        fs::rename(new, path)?;
        held.essential.retain(|old| old.path() != path);
        held.essential.push(file);
        Ok(())
    }

    /// Closes all held files. A loss that was found remains.
    pub(crate) fn release(&self) {
        *self.held_mut() = HeldFiles::default();
    }

    /// Returns what an earlier check has found. Doesn't block.
    pub(crate) fn known(&self) -> Result<(), FolderLoss> {
        self.loss.get().cloned().map_or(Ok(()), Err)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.loss.get().is_some()
    }

    /// Waits until a check has failed.
    pub(crate) async fn until_lost(&self) {
        self.lost.cancelled().await;
    }

    /// Makes both checks.
    pub(crate) fn check(&self) -> Result<(), FolderLoss> {
        self.check_names().and_then(|()| self.check_content())
    }

    /// Makes both checks on a thread that may block.
    pub(crate) async fn check_async(self: &Arc<Self>) -> Result<(), FolderLoss> {
        let guard = Arc::clone(self);
        // The guard keeps the result.
        let _ = crate::tasks::spawn_blocking(move || guard.check()).await;
        self.known()
    }

    /// Checks that each path still leads to the held file. Call this after a sync, and before you confirm the write.
    pub(crate) fn check_names(&self) -> Result<(), FolderLoss> {
        self.check_names_of(&self.held())
    }

    /// Checks that nobody has copied other content into a held file. Call this before a write, which would damage that copy and
    /// hide the traces.
    pub(crate) fn check_content(&self) -> Result<(), FolderLoss> {
        self.check_content_of(&self.held())
    }

    fn check_names_of(&self, held: &HeldFiles) -> Result<(), FolderLoss> {
        self.known()?;
        let fate = |file: &HeldFile| Some(FolderLoss { fate: file.fate()?, path: file.path().to_owned() });
        if held.essential.iter().all(|file| file.has_first_number()) {
            return Ok(());
        }
        let mut all = held.folders.iter().chain(held.essential.iter().map(Arc::as_ref));
        all.find_map(fate).map_or(Ok(()), |loss| Err(self.lose(loss)))
    }

    fn check_content_of(&self, held: &HeldFiles) -> Result<(), FolderLoss> {
        self.known()?;
        let Some(file) = held.essential.iter().find(|file| file.is_overwritten()) else { return Ok(()) };
        Err(self.lose(FolderLoss { path: file.path().to_owned(), fate: FileFate::Overwritten }))
    }

    fn lose(&self, loss: FolderLoss) -> FolderLoss {
        if self.loss.set(loss.clone()).is_ok() {
            tracing::error!("Lost the data folder: {loss}");
            self.lost.cancel();
        }
        loss
    }
}
