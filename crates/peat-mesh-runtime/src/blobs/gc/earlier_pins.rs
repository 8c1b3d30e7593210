//! Takes over the pins of builds before the first release, which have them in a database of their own, `references.db`.
//!
//! The rest of this database is not needed: the index of the document store has the references, and grace periods start again.

use std::fs;
use std::path::Path;

use peat_mesh_core::panics;
use redb4::{Builder, Error, ReadableDatabase, ReadableTable, TableDefinition};
use tracing::{info, warn};

use super::delete::blocking;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::files::BlobFiles;
use crate::blobs::stored::{PINNED, tag};

const FILE: &str = "references.db";
const PINS: TableDefinition<&[u8; 32], ()> = TableDefinition::new("pins_v1");

/// Pins the blobs that the old database pins, and deletes it. Does nothing if there is none.
pub(in crate::blobs) async fn take_over(folder: &Path, files: &BlobFiles) -> Result<(), BlobError> {
    let path = folder.join(FILE);
    if !path.exists() {
        return Ok(());
    }
    let from = path.clone();
    let read =
        blocking(move || Ok(panics::caught(|| read(&from).map_err(|error| error.to_string())))).await?;
    let pins = match read.and_then(|read| read) {
        Ok(pins) => pins,
        Err(cause) => {
            let file = path.display();
            warn!(%file, %cause, "Cannot read which blobs are pinned, they can be deleted when no document references them");
            return Ok(());
        }
    };
    for hash in &pins {
        files.set_tag(&tag(PINNED, *hash), [0; 32]).await?;
    }
    files.sync_index().await?;
    if let Err(cause) = fs::remove_file(&path) {
        // The next start pins the same blobs again.
        warn!(file = %path.display(), %cause, "Cannot delete a file of an earlier version");
    }
    info!(pins = pins.len(), "Took over the pinned blobs of an earlier version");
    Ok(())
}

fn read(path: &Path) -> Result<Vec<BlobHash>, Error> {
    let database = Builder::new().set_check_integrity_on_open(true).open(path)?;
    let pins = database.begin_read()?.open_table(PINS)?;
    pins.iter()?.map(|row| Ok(BlobHash(*row?.0.value()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::stored::reclaim;

    #[tokio::test]
    async fn pins_of_an_earlier_version_stay() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        let database = Builder::new().create(&path).unwrap();
        let transaction = database.begin_write().unwrap();
        transaction.open_table(PINS).unwrap().insert(&[7; 32], ()).unwrap();
        transaction.commit().unwrap();
        drop(database);

        let files = BlobFiles::open(
            folder.path(),
            &crate::files::guard::FolderGuard::new(folder.path()),
            reclaim::pair().1,
        )
        .await
        .unwrap();
        let pinned = async || files.tag(&tag(PINNED, BlobHash([7; 32]))).await.unwrap().is_some();
        assert!(!pinned().await);
        take_over(folder.path(), &files).await.unwrap();
        assert!(pinned().await && !path.exists());
        take_over(folder.path(), &files).await.unwrap();

        fs::write(&path, [0x5a; 5_000]).unwrap();
        take_over(folder.path(), &files).await.unwrap();
        assert!(pinned().await && path.exists(), "an unreadable file stays");
        files.close().await.unwrap();
    }
}
