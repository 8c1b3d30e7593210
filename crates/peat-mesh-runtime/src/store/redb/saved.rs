//! The files with what a node has computed from all documents, so that the next start need not read these.
//!
//! Such a file is written when the store closes, and deleted at the start. It counts only for the database that was closed then, byte
//! for byte: removals take no sequence number, so two copies of a store can have the same last change and other documents.
//!
//! ```text
//!  0         8                       48            56
//! +---------+-----------------------+-------------+-------------+--------------------+
//! | magic   | state of the database | last change | the content | hash of everything |
//! | 8 bytes | 40 bytes              | u64         |             | before, 32 bytes   |
//! +---------+-----------------------+-------------+-------------+--------------------+
//! ```

use std::io::{ErrorKind, Read};
use std::sync::{Mutex, MutexGuard, PoisonError};

use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::shares::SavedShares;
use peat_mesh_core::store::Store;
use tracing::warn;

use super::super::checked_file::{CheckedFile, FileState};
use super::{RedbStore, fingerprints};
use crate::files::saved_copy;

const SHARES_FILE: &str = "shares";
const SHARES_MAGIC: &[u8; 8] = b"PMSHARE1";

#[derive(Debug)]
pub(super) enum SavedContent {
    Fingerprints(Fingerprints),
    Shares(SavedShares),
}

/// What a store needs to read and write these files.
#[derive(Debug)]
pub(super) struct SavedFiles {
    /// The state of the database before it was opened; `None` if no file can fit it.
    opened_state: Option<FileState>,
    /// Each content with its last change, until the store closes.
    kept: Mutex<Vec<(u64, SavedContent)>>,
}

impl SavedFiles {
    pub(super) fn new(opened_state: Option<FileState>) -> Self {
        Self { opened_state, kept: Mutex::default() }
    }

    fn kept(&self) -> MutexGuard<'_, Vec<(u64, SavedContent)>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the content of a file that continues with this header.
pub(super) fn unpack_after<T>(
    header: &[u8],
    file: &mut impl Read,
    unpack: impl FnOnce(&mut dyn FnMut(&mut [u8]) -> bool) -> Option<T>,
) -> Option<T> {
    let (mut found, mut has_failed) = (vec![0; header.len()], false);
    file.read_exact(&mut found).ok().filter(|()| found == header)?;
    let content = unpack(&mut |buffer| {
        // An error of the disk must not look like the end of the content.
        file.read_exact(buffer).inspect_err(|it| has_failed |= it.kind() != ErrorKind::UnexpectedEof).is_ok()
    });
    content.filter(|_| !has_failed)
}

impl RedbStore {
    /// Returns the bytes that follow the magic in a file that counts.
    pub(super) fn saved_header(&self) -> Option<Vec<u8>> {
        Some([&self.saved.opened_state?[..], &self.last_seq().ok()?.to_le_bytes()].concat())
    }

    /// Returns what the leaves used of their shares at the last stop. Call this before the first change.
    pub(crate) fn take_shares(&self) -> Option<SavedShares> {
        let mut file = saved_copy::take_reader(&self.folder().join(SHARES_FILE))?;
        unpack_after(&[&SHARES_MAGIC[..], &self.saved_header()?].concat(), &mut file, SavedShares::unpack)
    }

    /// Takes the shares after the last change. [`Store::close`] saves them.
    pub(crate) fn keep_shares(&self, shares: SavedShares) {
        self.keep_for_start(SavedContent::Shares(shares));
    }

    pub(super) fn keep_for_start(&self, content: SavedContent) {
        // After a failure, the database can have returned to a commit before a removal.
        if let Some(last_seq) = self.last_seq().ok().filter(|_| !self.health.has_failed()) {
            self.saved.kept().push((last_seq, content));
        }
    }

    /// Saves what was kept, for a database that is closed.
    pub(super) fn save_for_start(&self, closed: &CheckedFile) {
        for (last_seq, content) in self.saved.kept().drain(..) {
            let (name, magic) = match content {
                SavedContent::Fingerprints(_) => (fingerprints::FILE, fingerprints::MAGIC),
                SavedContent::Shares(_) => (SHARES_FILE, SHARES_MAGIC),
            };
            let saved = closed.state().and_then(|state| {
                saved_copy::save_pieces(&self.folder().join(name), |write| {
                    write(&[&magic[..], &state, &last_seq.to_le_bytes()].concat());
                    match &content {
                        SavedContent::Fingerprints(fingerprints) => fingerprints.pack(write),
                        SavedContent::Shares(shares) => shares.pack(write),
                    }
                })
            });
            if let Err(cause) = saved {
                warn!(%cause, "The next start has to read all documents");
            }
        }
    }
}
