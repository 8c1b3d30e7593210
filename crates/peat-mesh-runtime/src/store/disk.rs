//! A simulated disk for tests, which can fail and lose unsynced writes.
//!
//! The real files stand for the page cache: a killed process leaves them as they are. In addition, this module keeps what is
//! on the disk. When the power is lost, any blocks that were written since the last sync may be there or not.
//!
//! A failed sync is like that of Linux: any blocks that it covers may be on the disk or not, and all of them count as clean.
//! So the next sync succeeds without writing them. Reads find them in the page cache until [`Disk::evict`]. Until then, the disk
//! also gets no later write to these blocks, like on ext4.

mod tests;

use std::cell::RefCell;
use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use ::redb::{BackendError, StorageBackend};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{file, log};

/// Size of a page of the page cache, in bytes.
const BLOCK_BYTES: usize = 4096;

/// Returns random numbers.
pub(super) type Chance<'a> = &'a mut dyn FnMut() -> u64;

#[derive(Debug)]
enum DiskStep {
    Write(u64, Vec<u8>),
    SetLen(u64),
}

/// One file on the disk.
#[derive(Debug, Default)]
pub(super) struct Disk {
    durable: Vec<u8>,
    unsynced: Vec<DiskStep>,
    /// The numbers of blocks that a failed sync has covered, and that are still in the page cache.
    stuck: HashSet<usize>,
    /// Decides what a failed sync writes.
    seed: u64,
    /// Whether writes fail because there is no space.
    pub(super) is_full: bool,
    /// How many of the next syncs fail.
    pub(super) failing_syncs: u32,
}

impl Disk {
    fn new(durable: Vec<u8>, seed: u64) -> Self {
        Self { durable, seed, ..Self::default() }
    }

    fn take(&mut self, step: DiskStep) -> io::Result<()> {
        if self.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.unsynced.push(step);
        Ok(())
    }

    /// Makes all writes since the last sync durable. If it fails, the disk has any of them, and forgets the others.
    fn sync(&mut self) -> io::Result<()> {
        if self.failing_syncs == 0 {
            self.write(&mut || true, BLOCK_BYTES);
            return Ok(());
        }
        self.failing_syncs -= 1;
        self.seed += 1;
        let mut random = StdRng::seed_from_u64(self.seed);
        let written = self.write_some(&mut || random.next_u64(), BLOCK_BYTES);
        self.stuck.extend(written);
        Err(io::Error::other("the disk has failed"))
    }

    /// Writes any of the blocks that were written since the last sync, and returns the numbers of all of them.
    fn write_some(&mut self, chance: Chance<'_>, block: usize) -> Vec<usize> {
        let (all, none) = (chance().is_multiple_of(4), chance().is_multiple_of(4));
        self.write(&mut || all || !none && chance().is_multiple_of(2), block)
    }

    /// Writes the blocks for which `is_written` returns `true`, and returns the numbers of all of them. The disk writes blocks of
    /// `block` bytes as a whole.
    fn write(&mut self, is_written: &mut dyn FnMut() -> bool, block: usize) -> Vec<usize> {
        let mut numbers = Vec::new();
        for step in self.unsynced.drain(..) {
            let DiskStep::Write(offset, data) = &step else {
                apply(&mut self.durable, &step);
                continue;
            };
            let mut from = 0;
            while from < data.len() {
                let at = *offset as usize + from;
                let to = data.len().min((at / block + 1) * block - *offset as usize);
                if is_written() && !self.stuck.contains(&(at / BLOCK_BYTES)) {
                    apply(&mut self.durable, &DiskStep::Write(at as u64, data[from..to].to_vec()));
                }
                numbers.push(at / BLOCK_BYTES);
                from = to;
            }
        }
        numbers
    }

    /// Returns the content after a loss of power.
    fn lose_power(&mut self, chance: Chance<'_>, block: usize) -> &[u8] {
        self.write_some(chance, block);
        self.stuck.clear();
        (self.is_full, self.failing_syncs) = (false, 0);
        &self.durable
    }

    /// Drops clean pages from the page cache, so that reads find what is on the disk.
    fn evict(&mut self, cache: &File, is_evicted: &mut dyn FnMut() -> bool) -> io::Result<()> {
        let of = |step: &DiskStep| match step {
            DiskStep::Write(offset, data) => {
                *offset as usize / BLOCK_BYTES..(*offset as usize + data.len()).div_ceil(BLOCK_BYTES)
            }
            DiskStep::SetLen(_) => 0..0,
        };
        let dirty: HashSet<usize> = self.unsynced.iter().flat_map(of).collect();
        let mut cached = vec![0; cache.metadata()?.len() as usize];
        cache.read_exact_at(&mut cached, 0)?;
        let mut on_disk = self.durable.clone();
        on_disk.resize(cached.len(), 0);
        let pages = cached.chunks(BLOCK_BYTES).zip(on_disk.chunks(BLOCK_BYTES));
        for (number, (page, found)) in pages.enumerate() {
            if (found != page || self.stuck.contains(&number)) && !dirty.contains(&number) && is_evicted() {
                cache.write_all_at(found, (number * BLOCK_BYTES) as u64)?;
                self.stuck.remove(&number);
            }
        }
        Ok(())
    }
}

fn apply(bytes: &mut Vec<u8>, step: &DiskStep) {
    match step {
        DiskStep::SetLen(len) => bytes.resize(*len as usize, 0),
        DiskStep::Write(at, data) => {
            let end = *at as usize + data.len();
            bytes.resize(bytes.len().max(end), 0);
            bytes[*at as usize..end].copy_from_slice(data);
        }
    }
}

/// The files of a store on the disk.
#[derive(Debug, Default)]
pub(super) struct Disks {
    /// The folder of the files that stand for the page cache.
    folder: PathBuf,
    pub(super) database: Disk,
    pub(super) log: Disk,
    /// Whether the process is killed when it syncs the log.
    pub(super) dies_at_sync: bool,
}

thread_local! {
    /// The disk of the store that this thread uses; `None` without a simulated disk.
    static DISKS: RefCell<Option<Disks>> = const { RefCell::new(None) };
}

/// Calls a function with the disk of this thread, if there is one.
pub(super) fn with<T>(act: impl FnOnce(&mut Disks) -> T) -> Option<T> {
    DISKS.with_borrow_mut(|disks| disks.as_mut().map(act))
}

/// Reports a write to the log, and returns whether the disk accepts it.
pub(super) fn log_is_written(offset: u64, bytes: &[u8]) -> io::Result<()> {
    with(|disks| disks.log.take(DiskStep::Write(offset, bytes.to_vec()))).unwrap_or(Ok(()))
}

/// Reports a sync of the log, and returns whether it succeeds.
pub(super) fn log_is_synced() -> io::Result<()> {
    let sync = |disks: &mut Disks| {
        if std::mem::take(&mut disks.dies_at_sync) {
            // A killed process writes nothing more.
            (disks.database.is_full, disks.log.is_full) = (true, true);
            return Err(io::Error::other("killed"));
        }
        disks.log.sync()
    };
    with(sync).unwrap_or(Ok(()))
}

/// The file of the database, which reports its writes to the disk.
#[derive(Debug)]
pub(super) struct Tap<B>(pub(super) B);

fn tap(act: impl FnOnce(&mut Disk) -> io::Result<()>) -> io::Result<()> {
    with(|disks| act(&mut disks.database)).unwrap_or(Ok(()))
}

impl<B: StorageBackend> StorageBackend for Tap<B> {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        tap(|disk| disk.take(DiskStep::SetLen(len)))?;
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        tap(Disk::sync)?;
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        tap(|disk| disk.take(DiskStep::Write(offset, data.to_vec())))?;
        self.0.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }

    locks_of!(|this| this.0);
}

/// Syncs a file, and drops all of its pages from the page cache.
pub(super) fn drop_cached(file: &File) {
    with(|disks| {
        let folder = disks.folder.clone();
        for (name, disk) in [(file::FILE, &mut disks.database), (log::FILE, &mut disks.log)] {
            let Ok(cache) = File::options().read(true).write(true).open(folder.join(name)) else { continue };
            if cache.metadata().unwrap().ino() == file.metadata().unwrap().ino() {
                // After a failure, the pages are clean, too.
                let _ = disk.sync();
                disk.evict(&cache, &mut || true).unwrap();
            }
        }
    });
}
