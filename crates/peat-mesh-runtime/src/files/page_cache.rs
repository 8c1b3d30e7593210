//! Ends the trust in cached pages. After a failed sync, Linux counts them as clean, although the disk may lack them.

use std::fs::File;

/// Drops a file from the page cache, so that reads find what is on the disk, and writes reach it.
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
