//! Creates the data folder, checks that this process can write to it, and watches that it remains the node's own.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tracing::info;

use crate::config::DataFolder;
use crate::files::guard::FolderGuard;
use crate::files::private;
use crate::node::Node;

/// How often the folder is checked without a write.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The data folder cannot be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data folder {path} cannot be used: {cause}. Set PEAT_DATA_DIR to a folder this user may write to"
)]
pub struct FolderError {
    path: String,
    #[source]
    cause: io::Error,
}

/// Returns the guard of the data folder, and creates the folder if necessary. If it cannot be used, takes the fallback and logs that.
pub(super) fn prepare(folder: &DataFolder) -> Result<Arc<FolderGuard>, FolderError> {
    let made = make(&folder.path);
    match (made, &folder.fallback) {
        (Ok(guard), _) => Ok(guard),
        (Err(cause), Some(fallback)) => {
            let guard = make(fallback).map_err(|cause| wrong(fallback, cause))?;
            info!(
                "PEAT_DATA_DIR is not set and {} cannot be used ({cause}); using {}",
                folder.path.display(),
                fallback.display()
            );
            Ok(guard)
        }
        (Err(cause), None) => Err(wrong(&folder.path, cause)),
    }
}

fn wrong(path: &Path, cause: io::Error) -> FolderError {
    FolderError { path: path.display().to_string(), cause }
}

fn make(path: &Path) -> io::Result<Arc<FolderGuard>> {
    let guard = FolderGuard::new(&independent_of_working_folder(path));
    let path = guard.folder();
    private::create_folder(path)?;
    // An existing folder may be read-only.
    let probe = path.join(".peat-writable");
    match std::fs::write(&probe, b"") {
        // The folder is writable, but out of inodes. The node must start, so that it can serve reads and delete files.
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {}
        written => written.and_then(|()| std::fs::remove_file(&probe))?,
    }
    Ok(guard)
}

/// Returns an absolute path, because the program can change its working folder later. Links stay unresolved, so that the guard
/// notices when one points elsewhere.
fn independent_of_working_folder(path: &Path) -> PathBuf {
    // A process may lack the permission to enter a folder above its working folder.
    let working = std::env::current_dir().ok().filter(|working| working.is_dir());
    working.and_then(|_| std::path::absolute(path).ok()).unwrap_or_else(|| path.to_owned())
}

/// Checks the folder until the node stops. After a loss, takes the node offline: each frame could tell a peer that this node has a
/// document or a file, and a leaf must find another hub.
pub(super) async fn watch(node: Node, guard: Arc<FolderGuard>) {
    let lost = async {
        while guard.check_async().await.is_ok() {
            let _ = tokio::time::timeout(CHECK_EVERY, guard.until_lost()).await;
        }
        node.set_online(false);
    };
    node.stopping().run_until_cancelled(lost).await;
}
