//! An open file or folder, and whether its path still leads to it.
//!
//! Only the device and the inode number identify a file. Its times and its count of links don't, because a snapshot, `cp -al` or
//! `chown` changes them. While the file is open, no other file can get its number.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

/// Most bytes of a write that are compared later. They cover the header of the database, or that of a record in the log.
const SAMPLE_BYTES_MAX: usize = 512;

/// What someone has done to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum FileFate {
    #[error("deleted or moved")]
    Gone,
    #[error("replaced")]
    Replaced,
    #[error("overwritten")]
    Overwritten,
}

/// A file or folder that the guard keeps open.
#[derive(Debug)]
pub(crate) struct HeldFile {
    path: PathBuf,
    file: File,
    first_number: (u64, u64),
    /// `false` if the file system can show one file with two numbers at the same time.
    pub(super) has_reliable_number: bool,
    /// `None` during a write, and after one that has failed.
    sample: Mutex<Option<ContentSample>>,
}

/// Bytes that the node has written and synced.
#[derive(Debug)]
struct ContentSample {
    offset: u64,
    bytes: Vec<u8>,
    /// The modification time at which the file last had these bytes. This spares most checks a read from the disk.
    modified: Option<SystemTime>,
}

impl ContentSample {
    /// Returns `false` if the file cannot be read, because a failing disk is reported as such.
    fn is_missing_in(&self, file: &File) -> bool {
        let mut found = vec![0; self.bytes.len()];
        match file.read_exact_at(&mut found, self.offset) {
            Ok(()) => found != self.bytes,
            Err(error) => error.kind() == ErrorKind::UnexpectedEof,
        }
    }
}

fn number(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

impl HeldFile {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::new(path, File::open(path)?)
    }

    pub(super) fn new(path: &Path, file: File) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            first_number: number(&file.metadata()?),
            has_reliable_number: has_reliable_numbers(&file),
            file,
            sample: Mutex::default(),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a path that leads to this very folder, even after it was moved or hidden. It is valid until this is dropped.
    /// Without Linux's `/proc`, this is the ordinary path.
    pub(crate) fn anchored_path(&self) -> PathBuf {
        let link = PathBuf::from(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&self.file)));
        let works = fs::metadata(link.join(".")).is_ok_and(|found| number(&found) == self.first_number);
        if works { link } else { self.path.clone() }
    }

    fn sample(&self) -> MutexGuard<'_, Option<ContentSample>> {
        self.sample.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn modified(&self) -> Option<SystemTime> {
        self.file.metadata().and_then(|file| file.modified()).ok()
    }

    /// Must be called before the node changes the bytes of [`HeldFile::expect`].
    pub(crate) fn expect_anything(&self) {
        *self.sample() = None;
    }

    /// Records bytes that are on the disk. The file counts as overwritten once it has others there.
    pub(crate) fn expect(&self, offset: u64, bytes: &[u8]) {
        let bytes = bytes[..bytes.len().min(SAMPLE_BYTES_MAX)].to_vec();
        *self.sample() = Some(ContentSample { offset, bytes, modified: self.modified() });
    }

    pub(super) fn is_overwritten(&self) -> bool {
        let mut sample = self.sample();
        let Some(sample) = &mut *sample else { return false };
        let modified = self.modified();
        std::mem::replace(&mut sample.modified, modified) != modified && sample.is_missing_in(&self.file)
    }

    /// The quick check, which needs one system call. If it fails, [`HeldFile::fate`] decides.
    pub(super) fn has_first_number(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|found| number(&found) == self.first_number)
    }

    /// Returns whether the path is known to lead to no file, or to another one.
    pub(crate) fn is_detached(&self) -> bool {
        self.fate().is_some()
    }

    pub(super) fn fate(&self) -> Option<FileFate> {
        let found = match fs::metadata(&self.path) {
            Ok(found) => found,
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Some(FileFate::Gone);
            }
            // A failing disk or a missing permission proves nothing.
            Err(_) => return None,
        };
        // The number can change, for example when an overlay file system copies a folder to its upper layer.
        let is_same = self.file.metadata().is_ok_and(|own| number(&own) == number(&found))
            || !self.has_reliable_number && found.dev() == self.first_number.0 && !self.has_other_content();
        (!is_same).then_some(FileFate::Replaced)
    }

    /// Returns whether the file at the path lacks the node's last write. Even an exact copy does after the next commit.
    fn has_other_content(&self) -> bool {
        let is_missing =
            |sample: &ContentSample| File::open(&self.path).is_ok_and(|at| sample.is_missing_in(&at));
        self.sample().as_ref().is_some_and(is_missing)
    }
}

#[cfg(target_os = "linux")]
fn has_reliable_numbers(file: &File) -> bool {
    /// The magic numbers of FUSE, CIFS, SMB 2, 9p and VirtualBox's shared folders, which can invent a number at each lookup.
    const UNRELIABLE: [u32; 5] = [0x6573_5546, 0xff53_4d42, 0xfe53_4d42, 0x0102_1997, 0x786f_4256];
    !rustix::fs::fstatfs(file).is_ok_and(|system| UNRELIABLE.contains(&(system.f_type as u32)))
}

#[cfg(not(target_os = "linux"))]
fn has_reliable_numbers(_: &File) -> bool {
    true
}
