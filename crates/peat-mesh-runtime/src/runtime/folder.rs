//! Creates the data folder, and checks that this process can write to it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tracing::info;

use crate::config::DataFolder;
use crate::files::private;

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

/// Returns the data folder, and creates it if necessary. If it cannot be used, takes the fallback and logs that.
pub(super) fn prepare(folder: &DataFolder) -> Result<PathBuf, FolderError> {
    let made = make(&folder.path);
    match (made, &folder.fallback) {
        (Ok(()), _) => Ok(folder.path.clone()),
        (Err(cause), Some(fallback)) => {
            make(fallback).map_err(|cause| wrong(fallback, cause))?;
            info!(
                "PEAT_DATA_DIR is not set and {} cannot be used ({cause}); using {}",
                folder.path.display(),
                fallback.display()
            );
            Ok(fallback.clone())
        }
        (Err(cause), None) => Err(wrong(&folder.path, cause)),
    }
}

fn wrong(path: &Path, cause: io::Error) -> FolderError {
    FolderError { path: path.display().to_string(), cause }
}

fn make(path: &Path) -> io::Result<()> {
    private::create_folder(path)?;
    // An existing folder may be read-only.
    let probe = path.join(".peat-writable");
    match std::fs::write(&probe, b"") {
        // The folder is writable, but out of inodes. The node must start, so that it can serve reads and delete files.
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => Ok(()),
        written => written.and_then(|()| std::fs::remove_file(&probe)),
    }
}
