//! A backend for redb with which the check after a crash reads the file only once.
//!
//! redb walks all trees twice: it compares the checksums, and then it collects the pages that are in use. The second walk needs only
//! the first byte of a leaf, which says that it is one. So this backend notes the leaves in the first walk, and answers for them in the
//! second one without the disk. redb empties its cache afterwards.
//!
//! That relies on the steps of redb 5.0, which `Cargo.toml` pins. The rest of such a leaf is invalid, so a version that reads more
//! of it fails to open the file, before anything is written.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ::redb::{BackendError, StorageBackend};

use super::progress::StartupProgress;
use super::read_ahead::ReadAhead;

/// Size of the smallest page, in bytes.
const PAGE_BYTES: u64 = 4096;
/// The first byte of a leaf.
const LEAF: u8 = 1;
/// The progress that redb reports before and after the second walk through the tables.
const SECOND_WALK: std::ops::Range<f64> = 0.6..0.9;
/// The first pages of a walk are always read again. Among them is the list of the tables, whose content the second walk needs.
const FIRST_PAGES_COUNT: usize = 64;

/// A handle to the backend. redb owns one, and its callback owns another one.
#[derive(Debug, Clone)]
pub(super) struct OnePassFile(Arc<OnePassState>);

#[derive(Debug)]
struct OnePassState {
    under: Box<dyn StorageBackend>,
    progress: Option<StartupProgress>,
    /// Saves the lock for all later reads.
    is_repairing: AtomicBool,
    walk: Mutex<RepairWalk>,
    /// Ends with the check.
    ahead: Mutex<Option<ReadAhead>>,
}

#[derive(Debug, Default)]
struct RepairWalk {
    is_second: bool,
    first_offsets: Vec<u64>,
    /// A bit for each page of the file: whether the first walk has found a leaf there.
    leaves: Vec<u64>,
}

/// Returns the word and the bit of an offset in [`RepairWalk::leaves`].
fn bit(offset: u64) -> (usize, u64) {
    let page = offset / PAGE_BYTES;
    ((page / 64) as usize, 1 << (page % 64))
}

impl RepairWalk {
    fn note(&mut self, offset: u64, page: &[u8]) {
        if self.first_offsets.len() < FIRST_PAGES_COUNT {
            self.first_offsets.push(offset);
        } else if page.first() == Some(&LEAF) && !self.first_offsets.contains(&offset) {
            let (word, bit) = bit(offset);
            self.leaves.resize(self.leaves.len().max(word + 1), 0);
            self.leaves[word] |= bit;
        }
    }

    fn is_known_leaf(&self, offset: u64) -> bool {
        let (word, bit) = bit(offset);
        self.leaves.get(word).is_some_and(|word| word & bit != 0)
    }
}

impl OnePassFile {
    /// `progress` hears of each read of the disk.
    pub(super) fn over(
        under: impl StorageBackend,
        ahead: Option<ReadAhead>,
        progress: Option<StartupProgress>,
    ) -> Self {
        let (is_repairing, walk) = Default::default();
        Self(Arc::new(OnePassState {
            under: Box::new(under),
            progress,
            is_repairing,
            walk,
            ahead: Mutex::new(ahead),
        }))
    }

    fn ahead(&self) -> MutexGuard<'_, Option<ReadAhead>> {
        self.0.ahead.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn walk(&self) -> MutexGuard<'_, RepairWalk> {
        self.0.walk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the progress that the repair callback of redb gets.
    pub(super) fn follow_repair(&self, progress: f64) {
        if progress < SECOND_WALK.start {
            // After an incomplete commit, the first walk begins again with the commit before.
            *self.walk() = RepairWalk::default();
            self.0.is_repairing.store(true, Ordering::Release);
        } else if SECOND_WALK.contains(&progress) {
            self.walk().is_second = true;
        } else {
            self.end_repair();
        }
    }

    /// From now on, all reads go to the disk.
    pub(super) fn end_repair(&self) {
        self.0.is_repairing.store(false, Ordering::Release);
        *self.walk() = RepairWalk::default();
        *self.ahead() = None;
        self.0.progress.iter().for_each(StartupProgress::end_check);
    }
}

impl StorageBackend for OnePassFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.under.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut walk = self.0.is_repairing.load(Ordering::Acquire).then(|| self.walk());
        if walk.as_ref().is_some_and(|walk| walk.is_second && walk.is_known_leaf(offset))
            && let [kind, rest @ ..] = &mut *out
        {
            *kind = LEAF;
            rest.fill(u8::MAX);
            return Ok(());
        }
        if walk.is_some() {
            self.ahead().iter_mut().for_each(|ahead| ahead.prepare(offset));
        }
        self.0.under.read(offset, out)?;
        walk.iter_mut().filter(|walk| !walk.is_second).for_each(|walk| walk.note(offset, out));
        self.0.progress.iter().for_each(|progress| progress.note_read(out.len() as u64));
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.under.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.under.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.under.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.under.close()
    }

    locks_of!(|this| this.0.under);
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::store::Store;

    use super::super::RedbStore;
    use super::super::redb::tests::{killed, many};
    use super::*;

    #[test]
    fn a_start_after_a_crash_reads_a_store_larger_than_the_cache_once_and_keeps_its_pages() {
        let folder = tempfile::tempdir().unwrap();
        let store = RedbStore::open(folder.path()).unwrap();
        let large = |seqs| {
            let mut writes = many(seqs);
            writes
                .iter_mut()
                .for_each(|write| write.json = Some(format!(r#"{{"n":"{:03000}"}}"#, write.seq)));
            writes
        };
        store.commit(&large(1..12_001)).unwrap();
        let (copy, progress) = (killed(&store), StartupProgress::default());
        let reopened = RedbStore::open_with(
            copy.path(),
            crate::files::guard::FolderGuard::new(copy.path()),
            Some(&progress),
        )
        .unwrap();
        let (read_bytes, file_bytes) = (progress.read_bytes(), store.file_bytes());
        assert!(
            (36_000_000..file_bytes * 11 / 10).contains(&read_bytes),
            "{read_bytes} of {file_bytes} bytes"
        );

        // New documents would overwrite pages that the repair has missed.
        reopened.commit(&large(12_001..24_001)).unwrap();
        let again = killed(&reopened);
        let again = RedbStore::open(again.path()).unwrap();
        for write in large(1..24_001) {
            assert_eq!(again.document(&write.doc).unwrap().map(|stored| stored.json), write.json);
        }
    }
}
