//! What the space forecast needs to know about the files of the store, beyond the sizes of its collections.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ::redb::{ReadTransaction, ReadableTable, ReadableTableMetadata};
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{Action, IndexChanges, IndexKey, StoreError};

use super::RedbStore;
use crate::store::fault::Fault;
use crate::store::space::{taken_bytes, taken_bytes_without};
use crate::store::tables::{self, CHANGES, DOCUMENTS, INDEX_ROWS};
use crate::store::{dense_copy, log, rows};

/// What the table adds to the name, the key and the address in a row of an index, in bytes.
const INDEX_ROW_EXTRA_BYTES: usize = 12;
/// About the space of a row of an index once it has moved from the journal to the table, in bytes.
const INDEX_ROW_PAGE_BYTES: u64 = 128;
/// The room for a compaction includes this many index rows of the next writes, so that the warning comes before them.
const NEXT_INDEX_ROWS_COUNT: u64 = 2_048;
const PAGE_BYTES: u64 = 4096;
/// This many of the newest changes show how long new documents live.
const PROBED_CHANGES_COUNT: usize = 128;

/// The files of a store at one moment. All sizes are in bytes.
#[derive(Debug, Default)]
pub(crate) struct StoreFootprint {
    /// The file of the database.
    pub(crate) path: PathBuf,
    /// The space that this file takes.
    pub(crate) database_bytes: u64,
    /// The space of the copy that a running compaction has written so far. The other sizes count it as free.
    pub(crate) copying_bytes: u64,
    /// About the most space that a compaction would need.
    pub(crate) compaction_bytes: u64,
    /// What the disk leaves for a compaction.
    pub(crate) disk_room_bytes: u64,
    /// What the data folder takes, and its limit; `None` without a limit.
    pub(crate) folder: Option<(u64, u64)>,
    /// How much the index rows of each keyspace have grown since the start.
    pub(crate) index_bytes: BTreeMap<String, i64>,
    /// How long the newest documents of each keyspace without history live, in milliseconds. `None` if some of them never expire.
    pub(crate) lifetimes_ms: BTreeMap<String, Option<u64>>,
}

/// How many bytes of index rows the writes have added to each keyspace. The file shows them only much later and in large steps,
/// because they first wait in the journal.
#[derive(Debug, Default)]
pub(super) struct IndexGrowth(Mutex<BTreeMap<String, i64>>);

impl IndexGrowth {
    fn sums(&self) -> MutexGuard<'_, BTreeMap<String, i64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add<'a>(&self, changes: impl Iterator<Item = (&'a DocId, &'a IndexChanges)>) {
        let mut sums = self.sums();
        for (doc, changes) in changes.filter(|(_, changes)| !changes.is_empty()) {
            let row = |key: &IndexKey| key.index.len() + key.key.len() + doc.as_str().len();
            let size =
                |keys: &[IndexKey]| keys.iter().map(|key| row(key) + INDEX_ROW_EXTRA_BYTES).sum::<usize>();
            let bytes = size(&changes.added) as i64 - size(&changes.removed) as i64;
            match sums.get_mut(doc.keyspace()) {
                Some(sum) => *sum += bytes,
                None => _ = sums.insert(doc.keyspace().to_owned(), bytes),
            }
        }
    }
}

impl RedbStore {
    /// Measures the files, without a write to the disk. The size of the data folder leaves out the content of the folder `skipped`,
    /// which can have too many files to list.
    pub(crate) fn footprint(&self, skipped: &Path) -> Result<StoreFootprint, StoreError> {
        let (removed_bytes, indexes_bytes, lifetimes_ms) =
            self.read(&|| "read its sizes".to_owned(), |opened| {
                let waiting_count = opened.recent().waiting_count() as u64;
                let transaction = &opened.tables()?.transaction;
                let indexes_bytes = draining_bytes(transaction.open_table(INDEX_ROWS)?.len()?, waiting_count);
                Ok((opened.tally.free_bytes(), indexes_bytes, lifetimes_ms(transaction)?))
            })?;
        let database_bytes = self.file_bytes();
        let copying_bytes = taken_bytes(&self.path.with_file_name(dense_copy::FILE));
        // A compaction first moves the log and the journal of the indexes into the database.
        let pending_bytes = log::FILE_BYTES as u64 + indexes_bytes;
        let folder = self.copy_limit.as_ref().map(|limit| {
            (taken_bytes_without(&limit.folder, skipped).saturating_sub(copying_bytes), limit.bytes_max)
        });
        Ok(StoreFootprint {
            path: self.path.clone(),
            database_bytes,
            copying_bytes,
            compaction_bytes: database_bytes.saturating_sub(removed_bytes) + pending_bytes,
            disk_room_bytes: self.disk_room_bytes().saturating_add(copying_bytes),
            folder,
            index_bytes: self.index_growth.sums().clone(),
            lifetimes_ms,
        })
    }
}

/// Returns about the most space that a compaction needs for emptying the journal of the indexes.
fn draining_bytes(stored_count: u64, waiting_count: u64) -> u64 {
    // Each new row can split a full page of the table, so a few of them can double a table that the last compaction has packed.
    let split_bytes =
        ((waiting_count + NEXT_INDEX_ROWS_COUNT) * PAGE_BYTES).min(stored_count * INDEX_ROW_PAGE_BYTES);
    // The new rows end up in both the database and its copy.
    split_bytes + 2 * waiting_count * INDEX_ROW_PAGE_BYTES
}

/// Reads the deadlines of the newest documents, because a write can have another one than its collection's `ttl` would give it.
fn lifetimes_ms(transaction: &ReadTransaction) -> Result<BTreeMap<String, Option<u64>>, Fault> {
    let (mut all, documents) = (BTreeMap::new(), transaction.open_table(DOCUMENTS)?);
    for entry in transaction.open_table(CHANGES)?.iter()?.rev().take(PROBED_CHANGES_COUNT) {
        let (seq, packed) = entry?;
        let change = tables::unpack_change(seq.value(), packed.value())?;
        let doc = change.doc.as_str();
        if change.action == Action::Put
            && change.doc.is_row()
            && let Some(packed) = documents.get(doc)?
        {
            let written_ms = tables::unpack_record(doc, packed.value())?.changed_ms;
            let lifetime =
                rows::due_key(doc, packed.value()).map(|(_, due_ms, _)| due_ms.saturating_sub(written_ms));
            let longest: &mut Option<u64> = all.entry(change.doc.keyspace().to_owned()).or_insert(lifetime);
            *longest = longest.zip(lifetime).map(|(one, other)| one.max(other));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::latest::{CLOCK_MS_MIN, RowExpiry};
    use peat_mesh_core::store::Store;
    use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteOptions, WriteRequest};
    use serde_json::json;

    use super::*;

    #[test]
    fn footprint_knows_the_lifetimes_and_the_index_rows_of_new_documents() {
        let folder = tempfile::tempdir().unwrap();
        let store = RedbStore::open(folder.path()).unwrap();
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        let put = |doc: &str, ttl_secs: Option<u64>| {
            let content = json!({"photo": {"$blob": "ab".repeat(32), "size": 1}});
            let expiry = ttl_secs.map(|secs| RowExpiry::After(secs * 1_000));
            let options = WriteOptions { expiry, ..WriteOptions::default() };
            WriteRequest::of_client(doc.parse().unwrap(), WriteOp::Put(content.as_object().unwrap().clone()))
                .with(options)
        };
        let requests =
            [("a~/1", Some(60)), ("a~/2", Some(90)), ("b~/1", Some(60)), ("b~/2", None), ("c/1", None)];
        writer.run(&store, requests.map(|(doc, ttl_secs)| put(doc, ttl_secs)), CLOCK_MS_MIN);
        store.sizes(false).unwrap();
        let footprint = store.footprint(Path::new("")).unwrap();
        assert_eq!(footprint.lifetimes_ms, [("a~".to_owned(), Some(90_000)), ("b~".to_owned(), None)].into());
        assert!(footprint.index_bytes["c"] > 32);
        writer.remove(&store, vec!["c/1".parse().unwrap()]).unwrap();
        assert_eq!(store.footprint(Path::new("")).unwrap().index_bytes["c"], 0);
    }
}
