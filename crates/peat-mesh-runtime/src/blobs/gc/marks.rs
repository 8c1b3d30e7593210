//! State of the garbage collector on disk: pins, and since when blobs are unreferenced.
//!
//! Each mark is a tag in the store of blobs, written in its transactions. The 32 bytes of the tag are a time instead of a
//! hash, so a mark protects no content:
//!
//! ```text
//! pinned:<hash>        zeros                  the blob stays until a client deletes it
//! unreferenced:<hash>  uptime                 nothing references the blob since then
//! unclaimed:<hash>     zeros                  no reference has come or gone since the blob was uploaded
//! clock                uptime, wall clock     when marks were last written
//! ```

use std::collections::BTreeMap;

use super::delete::Sweeper;
use super::uptime::{self, Clock, Uptime};
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::files::BlobFiles;
use crate::blobs::stored::{PINNED, UNREFERENCED, tag};

const CLOCK: &str = "clock";

/// Reads the clock of earlier runs.
pub(in crate::blobs) async fn clock(files: &BlobFiles) -> Result<Clock, BlobError> {
    let written = files.tag(CLOCK).await?.map(|bytes| Uptime::unpack(&bytes));
    Ok(Clock::resume(written, uptime::wall_ms()))
}

impl Sweeper {
    /// Pins blobs. The pins are on disk when this returns.
    pub(super) async fn pin(&self, hashes: &[BlobHash]) -> Result<(), BlobError> {
        let mut is_changed = false;
        for hash in hashes {
            if !self.stored.has_tag(PINNED, *hash).await? {
                self.stored.files.set_tag(&tag(PINNED, *hash), [0; 32]).await?;
                is_changed = true;
            }
        }
        if is_changed { self.stored.files.sync_index().await } else { Ok(()) }
    }

    /// Starts the grace period of a blob now.
    pub(super) async fn start_grace_period(&self, hash: BlobHash) -> Result<(), BlobError> {
        let now = self.references.clock.now().pack(0);
        self.stored.files.set_tag(&tag(UNREFERENCED, hash), now).await
    }

    /// Writes the clock, from which the next run continues.
    pub(super) async fn write_clock(&self) -> Result<(), BlobError> {
        let now = self.references.clock.now().pack(uptime::wall_ms());
        self.stored.files.set_tag(CLOCK, now).await
    }

    /// Returns when the grace period of a blob has started; `None` if it has not.
    pub(super) async fn unreferenced_since(&self, hash: BlobHash) -> Result<Option<Uptime>, BlobError> {
        let mark = self.stored.files.tag(&tag(UNREFERENCED, hash)).await?;
        Ok(mark.map(|bytes| Uptime::unpack(&bytes).0))
    }

    /// Returns all marks of a kind with their times.
    pub(super) async fn marks(&self, kind: &str) -> Result<BTreeMap<BlobHash, Uptime>, BlobError> {
        let marks = self.stored.files.tags(kind).await?;
        Ok(marks.into_iter().map(|(hash, bytes)| (hash, Uptime::unpack(&bytes).0)).collect())
    }

    /// Restarts the grace periods of all blobs.
    pub(super) async fn forget_unreferenced(&self) -> Result<(), BlobError> {
        self.stored.files.delete_tags(UNREFERENCED).await
    }
}
