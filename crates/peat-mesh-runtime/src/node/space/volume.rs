//! What the system says about the file system of a path.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The numbers by which Linux tells file systems apart.
const TMPFS: u64 = 0x0102_1994;
const FAT: u64 = 0x4d44;
const FAT_FILE_BYTES_MAX: u64 = u32::MAX as u64;

/// A file system. Its size or its number of inodes is 0 if it does not report them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Volume {
    pub(super) device: u64,
    pub(super) bytes: u64,
    pub(super) free_bytes: u64,
    pub(super) inodes: u64,
    pub(super) free_inodes: u64,
    /// Whether its files take memory, like those of an `emptyDir` with `medium: Memory`.
    pub(super) is_in_memory: bool,
    /// The length of the longest file that this process can write there; `None` without a limit.
    pub(super) file_bytes_max: Option<u64>,
}

impl Volume {
    /// Blocks.
    pub(super) fn of(path: &Path) -> Self {
        let (Ok(file), Ok(disk)) = (fs::metadata(path), rustix::fs::statvfs(path)) else {
            return Self::default();
        };
        let kind = kind(path);
        let of_kind = (kind == Some(FAT)).then_some(FAT_FILE_BYTES_MAX);
        Self {
            device: file.dev(),
            bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            inodes: disk.f_files,
            free_inodes: disk.f_favail,
            is_in_memory: kind == Some(TMPFS),
            file_bytes_max: getrlimit(Resource::Fsize).current.into_iter().chain(of_kind).min(),
        }
    }
}

#[cfg(target_os = "linux")]
fn kind(path: &Path) -> Option<u64> {
    rustix::fs::statfs(path).ok().map(|disk| disk.f_type as u64)
}

#[cfg(not(target_os = "linux"))]
fn kind(_: &Path) -> Option<u64> {
    None
}
