//! What the file system says about its space, and how a file gives back the blocks that it does not need.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use peat_mesh_core::wire::SpaceUse;

/// The size of a disk and its free space, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskSpace {
    pub(super) bytes: u64,
    pub(super) free_bytes: u64,
}

impl DiskSpace {
    /// A disk that reports no size counts as empty, so only failed writes show that it is full.
    pub(super) fn of(path: &Path) -> Self {
        match rustix::fs::statvfs(path) {
            Ok(disk) if disk.f_blocks > 0 => Self {
                bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
                free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            },
            _ => Self { bytes: 0, free_bytes: u64::MAX },
        }
    }
}

/// Returns how full the disk of a path is. As with `df`, the free space that only root can use does not count.
pub(crate) fn disk_use(path: &Path) -> SpaceUse {
    let Ok(disk) = rustix::fs::statvfs(path) else { return SpaceUse::default() };
    let bytes = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize);
    let bytes_max = bytes.saturating_add(disk.f_bavail.saturating_mul(disk.f_frsize));
    SpaceUse::new(bytes, (bytes_max > 0).then_some(bytes_max))
}

/// Returns the space that a file or a whole folder takes, as `du` counts it. Leaves out what cannot be read.
pub(super) fn taken_bytes(path: &Path) -> u64 {
    taken_bytes_without(path, Path::new(""))
}

/// Works like [`taken_bytes`], but leaves out the content of the folder `skipped`.
pub(super) fn taken_bytes_without(path: &Path, skipped: &Path) -> u64 {
    let mut bytes = 0;
    let mut paths = vec![path.to_owned()];
    while let Some(path) = paths.pop() {
        let Ok(found) = fs::symlink_metadata(&path) else { continue };
        bytes += found.blocks() * 512;
        if found.is_dir() && path != skipped {
            paths.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    bytes
}

/// Frees the blocks in a range of a file. The file keeps its length, and has zeros there.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(super) fn punch_hole(file: &File, range: Range<u64>) -> io::Result<()> {
    use rustix::fs::FallocateFlags;
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(rustix::fs::fallocate(file, flags, range.start, range.end - range.start)?)
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub(super) fn punch_hole(_: &File, _: Range<u64>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
