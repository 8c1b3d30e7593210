//! Opens the blob folder, after `recovery` has checked its index, and removes what crashes have left there.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use peat_mesh_core::store::Store;
use tokio::sync::watch;
use tracing::{debug, info};

use super::api::BlobError;
use super::gc::delete::blocking;
use super::gc::references::References;
use super::gc::{earlier_pins, marks};
use super::stored::corruption::Corruption;
use super::stored::{StoredBlobs, UNREFERENCED, leftovers};
use super::{OpenedBlobs, files, recovery, uploads};
use crate::config::{Attachments, BlobLimits};
use crate::files::guard::FolderGuard;
use crate::files::private;

/// A grace period below this is logged, because the operator may have meant another unit; in seconds.
const GRACE_SECS_SHORT: u64 = 3_600;

/// Why the blob store could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BlobOpenError {
    /// The folder cannot be created or written.
    #[error(
        "cannot use blob folder {}: {source}. Make it writable for the user that runs this node, or move \
         it away",
        path.display()
    )]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The store in the folder cannot be opened.
    #[error(
        "cannot open blob store {}: {reason}. Check the disk and its free space, or move the folder away \
         to start without blobs; this node can fetch them again from its peers",
        path.display()
    )]
    Store {
        /// The folder.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

/// Opens the blob store in `folder`, and creates the folder if it is missing. Blobs that `documents` name are kept.
///
/// A lock against a second process is not needed: the document store is opened first and has one.
///
/// # Errors
/// When the folder cannot be used, or the store cannot be opened.
pub(crate) async fn open(
    folder: &Path,
    guard: &Arc<FolderGuard>,
    documents: Arc<dyn Store>,
    attachments: Attachments,
    limits: BlobLimits,
) -> Result<OpenedBlobs, BlobOpenError> {
    let [data, temporary] = files::folders(folder);
    let wrong = |source| BlobOpenError::Folder { path: folder.to_owned(), source };
    for path in [&data, &temporary] {
        private::create_folder(path).map_err(wrong)?;
    }
    let removed = leftovers::remove_all(&temporary).map_err(wrong)?;
    if removed > 0 {
        debug!(files = removed, "Removed files of unfinished uploads");
    }
    let grace_secs = attachments.grace_secs;
    if (1..GRACE_SECS_SHORT).contains(&grace_secs) {
        info!("Unreferenced blobs are deleted after {grace_secs} s (PEAT_BLOB_GRACE_SECS, default: 7 days)");
    }
    let broken = |error: BlobError| {
        let reason = if let BlobError::Store(reason) = error { reason } else { error.to_string() };
        BlobOpenError::Store { path: folder.to_owned(), reason }
    };
    let (path, store) = (folder.to_owned(), Arc::clone(&documents));
    let recover = move || recovery::run(&path, &*store).map_err(|error| BlobError::Store(error.to_string()));
    let was_outdated = blocking(recover).await.map_err(broken)?;
    let (corruption, repairs) = Corruption::new();
    let stored = StoredBlobs::open(folder, guard, limits.bytes_max, corruption).await.map_err(broken)?;
    if was_outdated {
        // A blob may have been referenced since the index has started its grace period.
        stored.files.delete_tags(UNREFERENCED).await.map_err(broken)?;
    }
    let known = stored.files.hashes().await.map_err(broken)?.into_iter().collect();
    let removed = leftovers::remove_unknown(&data, &known).map_err(wrong)?;
    if removed > 0 {
        debug!(files = removed, "Removed files that belong to no blob");
    }
    earlier_pins::take_over(folder, &stored.files).await.map_err(broken)?;
    let clock = marks::clock(&stored.files).await.map_err(broken)?;
    let references = References::new(documents, attachments, clock);
    let health = watch::Sender::default();
    let parts = uploads::find_parts(folder);
    Ok(OpenedBlobs {
        stored: Arc::new(stored),
        references: Arc::new(references),
        repairs,
        health,
        limits,
        parts,
    })
}
