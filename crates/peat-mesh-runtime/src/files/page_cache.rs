//! Tells the system which parts of a file to keep in its page cache.

use std::fs::File;

/// Drops a file from the page cache, so that reads find what is on the disk, and writes reach it. After a failed sync, Linux counts
/// cached pages as clean, although the disk may lack them.
pub(crate) fn drop_cached(file: &File) {
    // Dirty pages cannot be dropped. After this call all pages are clean, also if it fails.
    if let Err(error) = file.sync_data() {
        tracing::debug!(cause = %error, "the disk has lost writes that were not acknowledged");
    }
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) {
        tracing::debug!(cause = %error, "cannot drop the cached pages of a file");
    }
}

/// Asks the system to read a part of a file in the background. A later read reports any failure.
pub(crate) fn read_ahead(file: &File, offset: u64, bytes: u64) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, offset, std::num::NonZeroU64::new(bytes), rustix::fs::Advice::WillNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = (file, offset, bytes);
}
