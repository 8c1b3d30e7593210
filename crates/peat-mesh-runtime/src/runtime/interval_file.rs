//! The file `sync-interval` in the data folder of a leaf, which contains the sync interval of its group.
//!
//! A hub tells the interval with each first connection. The file matters only if the leaf restarts without a hub: it would otherwise dial
//! like a leaf that stays connected. A missing or damaged file therefore costs traffic, and nothing else.

use std::fs;
use std::path::{Path, PathBuf};

use tokio::sync::watch;
use tracing::warn;

use crate::files::private;
use crate::tasks::spawn_blocking;

const NAME: &str = "sync-interval";

/// Returns the stored note, or no bytes if there is none.
pub(super) fn read(folder: &Path) -> Vec<u8> {
    fs::read(folder.join(NAME)).unwrap_or_default()
}

/// Stores the note whenever it changes, until its sender is dropped.
pub(super) async fn keep(folder: PathBuf, mut notes: watch::Receiver<Vec<u8>>) {
    while notes.changed().await.is_ok() {
        let (path, note) = (folder.join(NAME), notes.borrow_and_update().clone());
        let written = spawn_blocking(move || match note.is_empty() {
            true => private::remove_file(&path),
            false => private::replace_file(&path, |file| file.write_all(&note)),
        });
        if let Ok(Err(cause)) = written.await {
            warn!(%cause, "Cannot store the sync interval of the group. After a restart, this leaf needs a hub to learn it");
        }
    }
}
