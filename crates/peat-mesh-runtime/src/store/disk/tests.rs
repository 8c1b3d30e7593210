//! Random histories of commits, failures, kills and losses of power, compared with a model.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use peat_mesh_core::store::{
    ChunkWrite, DocWrite, IndexChanges, IndexKey, IndexRange, IndexRow, Removal, Store, StoreError,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tempfile::TempDir;

use super::super::redb::tests::{drop_database, killed, many, put};
use super::super::{RedbStore, log};
use super::*;

const SEEDS_COUNT: u64 = 60;
const INDEX: &str = "numbers";

/// The `changed_ms` of the write with each sequence number. All writes have different ones.
type Writes = BTreeMap<u64, u64>;

struct Story {
    folder: TempDir,
    store: Option<RedbStore>,
    /// Stores of killed processes. They must not close their files properly.
    gone: Vec<(RedbStore, TempDir)>,
    acknowledged: Writes,
    /// Failed commits that a reader has seen.
    shown: Writes,
    failed: Vec<(u64, u64)>,
    writes_count: u64,
    last_seq: u64,
    /// The numbers in the last anchors that were acknowledged, and that were tried.
    anchors: RangeInclusive<u64>,
    steps: Vec<String>,
}

impl Story {
    fn new(seed: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        drop(RedbStore::open(folder.path()).unwrap());
        let disk = |name: &str| Disk::new(fs::read(folder.path().join(name)).unwrap(), seed);
        let (database, log) = (disk(file::FILE), disk(log::FILE));
        let disks = Disks { folder: folder.path().to_owned(), database, log, dies_at_sync: false };
        DISKS.set(Some(disks));
        let store = Some(RedbStore::open(folder.path()).unwrap());
        Self {
            folder,
            store,
            gone: Vec::new(),
            acknowledged: Writes::new(),
            shown: Writes::new(),
            failed: Vec::new(),
            writes_count: 0,
            last_seq: 0,
            anchors: 0..=0,
            steps: Vec::new(),
        }
    }

    fn store(&self) -> &RedbStore {
        self.store.as_ref().unwrap()
    }

    fn step(&mut self, chance: Chance<'_>) {
        match chance() % 100 {
            0..15 => self.remember(),
            15..55 => self.commit([1, 1, 1, 1, 5, 60, 300][(chance() % 7) as usize]),
            55..63 => {
                self.steps.push("checkpoint".to_owned());
                if self.store().checkpoint().is_err() {
                    drop_database(self.store());
                }
            }
            63..78 => self.fault(chance() % 6),
            78..84 => {
                self.steps.push("heal".to_owned());
                heal();
            }
            84..88 => {
                self.steps.push("drop the database".to_owned());
                drop_database(self.store());
            }
            88..91 => {
                if chance().is_multiple_of(2) {
                    heal();
                }
                self.kill();
            }
            91..94 => {
                self.steps.push("killed in the middle of:".to_owned());
                with(|disks| disks.dies_at_sync = true);
                self.commit(1);
                heal();
                self.kill();
            }
            _ => {
                self.steps.push("lose power".to_owned());
                let copy = lose_power(chance);
                self.start_again(copy);
            }
        }
    }

    fn remember(&mut self) {
        let number = self.anchors.end() + 1;
        let result = self.store().remember("things~/anchors", &number.to_le_bytes());
        self.steps.push(format!("remember {number}: {result:?}"));
        self.anchors = if result.is_ok() { number } else { *self.anchors.start() }..=number;
        if result.is_err() {
            drop_database(self.store());
        }
    }

    fn commit(&mut self, count: u64) {
        let mut keys = self.keys();
        let writes: Vec<DocWrite> = (self.last_seq + 1..=self.last_seq + count)
            .map(|seq| {
                self.writes_count += 1;
                let number = self.writes_count;
                let mut write = put(&format!("things/{:04}", number % 37), seq);
                write.changed_ms = number;
                if number.is_multiple_of(3) {
                    write.chunk = ChunkWrite::Append(vec![3; 100].into());
                }
                if number.is_multiple_of(7) {
                    write.json = None;
                }
                let added = write.json.is_some().then(|| key(number));
                let removed = keys.insert(write.doc.to_string(), added.clone()).flatten();
                write.index = IndexChanges {
                    added: added.into_iter().collect(),
                    removed: removed.into_iter().collect(),
                };
                write
            })
            .collect();
        let numbers = writes.iter().map(|write| (write.seq, write.changed_ms));
        match self.store().commit(&writes) {
            Ok(()) => {
                self.steps.push(format!("commit {count}"));
                self.acknowledged.extend(numbers);
                self.last_seq += count;
            }
            Err(error) => {
                self.steps.push(format!("commit {count} failed ({error})"));
                self.failed.extend(numbers);
                drop_database(self.store());
            }
        }
    }

    /// Returns the key that each document must have: the number of its last write, or none when it is deleted.
    fn keys(&self) -> HashMap<String, Option<IndexKey>> {
        let mut keys = HashMap::new();
        for change in self.read(|store| store.changes_since(0, usize::MAX)) {
            let record = self.read(|store| store.record(&change.doc)).unwrap();
            keys.insert(change.doc.to_string(), (!record.deleted).then(|| key(record.changed_ms)));
        }
        keys
    }

    /// Reads from the store. This works whatever the disk does with writes.
    fn read<T>(&self, read: impl Fn(&RedbStore) -> Result<T, StoreError>) -> T {
        read(self.store()).unwrap_or_else(|error| panic!("{error}: {:?}", self.steps))
    }

    fn check_index(&self) {
        let found = self.read(|store| store.index_rows(INDEX, &IndexRange::all(), usize::MAX));
        let row = |(doc, key): (String, Option<IndexKey>)| {
            Some(IndexRow { key: key?.key, doc: doc.parse().unwrap() })
        };
        let mut wanted: Vec<IndexRow> = self.keys().into_iter().filter_map(row).collect();
        wanted.sort();
        assert_eq!(found, wanted, "{:?}", self.steps);
    }

    fn kill(&mut self) {
        self.steps.push("kill".to_owned());
        // The next start writes the log again.
        with(|disks| (disks.log.is_full, disks.log.failing_syncs) = (false, 0));
        let copy = killed(self.store());
        self.start_again(copy);
    }

    fn fault(&mut self, kind: u64) {
        self.steps.push(format!("fault {kind}"));
        with(|disks| match kind {
            0 => disks.database.is_full = true,
            1 => disks.database.failing_syncs = 1,
            2 => disks.log.is_full = true,
            3 => disks.log.failing_syncs = 1,
            4 => (disks.database.failing_syncs, disks.log.failing_syncs) = (1, 1),
            _ => (disks.database.failing_syncs, disks.log.failing_syncs) = (u32::MAX, u32::MAX),
        });
    }

    /// Drops some clean pages from the page cache.
    fn evict(&mut self, chance: Chance<'_>) {
        let rate = chance() % 4;
        let open =
            |name: &str| File::options().read(true).write(true).open(self.folder.path().join(name)).unwrap();
        with(|disks| {
            disks.database.evict(&open(file::FILE), &mut || chance() % 4 < rate).unwrap();
            disks.log.evict(&open(log::FILE), &mut || chance() % 4 < rate).unwrap();
        });
    }

    fn start_again(&mut self, folder: TempDir) {
        with(|disks| disks.folder = folder.path().to_owned());
        let store = RedbStore::open(folder.path());
        let store = store.unwrap_or_else(|error| panic!("{error}: {:?}", self.steps));
        let gone = self.store.replace(store).unwrap();
        self.gone.push((gone, std::mem::replace(&mut self.folder, folder)));
    }

    /// Checks that all acknowledged writes are there, and only writes that were made. Visible writes must stay visible.
    fn check(&mut self) {
        let last_seq = self.read(RedbStore::last_seq);
        let acknowledged = self.acknowledged.keys().last().copied().unwrap_or(0);
        assert!(
            last_seq >= acknowledged,
            "{acknowledged} was acknowledged, {last_seq} is there: {:?}",
            self.steps
        );
        let shown = self.shown.keys().last().copied().unwrap_or(0);
        assert!(last_seq >= shown, "{shown} was seen, {last_seq} is there: {:?}", self.steps);
        for change in self.read(|store| store.changes_since(0, usize::MAX)) {
            let record = self.read(|store| store.record(&change.doc));
            let (seq, number) = (change.seq, record.unwrap().changed_ms);
            let known = self.acknowledged.get(&seq).or_else(|| self.shown.get(&seq)).copied();
            assert!(
                known.unwrap_or(number) == number,
                "{seq} was {known:?} and is {number}: {:?}",
                self.steps
            );
            if known.is_none() {
                assert!(self.failed.contains(&(seq, number)), "{seq} was never {number}: {:?}", self.steps);
                self.shown.insert(seq, number);
            }
        }
        self.last_seq = last_seq;
        self.check_index();
        let stored = self.read(RedbStore::sync_checkpoints).pop();
        let number = stored.map_or(0, |(_, value)| u64::from_le_bytes(value.try_into().unwrap()));
        assert!(self.anchors.contains(&number), "anchors {number}, not {:?}: {:?}", self.anchors, self.steps);
    }
}

fn key(number: u64) -> IndexKey {
    IndexKey { index: INDEX.into(), key: number.to_be_bytes().into() }
}

fn heal() {
    with(|disks| {
        disks.dies_at_sync = false;
        for disk in [&mut disks.database, &mut disks.log] {
            (disk.is_full, disk.failing_syncs) = (false, 0);
        }
    });
}

fn lose_power(chance: Chance<'_>) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let block = if chance().is_multiple_of(2) { 512 } else { 4096 };
    let write = |name: &str, bytes: &[u8]| fs::write(Path::join(folder.path(), name), bytes).unwrap();
    with(|disks| {
        write(file::FILE, disks.database.lose_power(chance, 4096));
        write(log::FILE, disks.log.lose_power(chance, block));
    });
    folder
}

#[test]
#[ignore = "extended: many cases"]
fn acknowledged_commits_survive_failures_and_losses_of_power() {
    let first = std::env::var("SEED").ok().map(|seed| seed.parse().unwrap());
    let seeds = first.map_or(1..=SEEDS_COUNT, |seed| seed..=seed);
    for seed in seeds {
        println!("SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut chance = move || random.next_u64();
        let mut story = Story::new(seed);
        for _ in 0..10 + chance() % 60 {
            story.step(&mut chance);
            story.evict(&mut chance);
            story.check();
        }
        // Without a simulated disk, the killed stores may close.
        DISKS.set(None);
    }
}

#[test]
fn a_failed_commit_is_removed_from_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.commit(&many(1..6)).unwrap();
    // The log has the record, but its sync fails. The database refuses the commit, too.
    DISKS.set(Some(Disks::default()));
    with(|disks| (disks.log.failing_syncs, disks.database.is_full) = (1, true));
    store.commit(&many(6..7)).unwrap_err();
    DISKS.set(None);
    assert_eq!(RedbStore::open(killed(&store).path()).unwrap().last_seq().unwrap(), 5);
    store.commit(&many(6..9)).unwrap();
    assert_eq!(RedbStore::open(killed(&store).path()).unwrap().last_seq().unwrap(), 8);
}

#[test]
fn a_row_whose_removal_has_failed_stays_for_the_next_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    let tombstone = DocWrite { json: None, ..put("p~/a", 1) };
    store.commit(std::slice::from_ref(&tombstone)).unwrap();
    let removals = [Removal { doc: tombstone.doc.clone(), index: IndexChanges::default() }];
    // The log has the amendment, but its sync fails. The database refuses the removal, too.
    DISKS.set(Some(Disks::default()));
    with(|disks| (disks.log.failing_syncs, disks.database.is_full) = (1, true));
    store.remove(&removals).unwrap_err();
    DISKS.set(None);
    drop_database(&store);
    assert!(store.record(&tombstone.doc).unwrap().is_some());
    store.remove(&removals).unwrap();
    assert!(store.record(&tombstone.doc).unwrap().is_none());
}
