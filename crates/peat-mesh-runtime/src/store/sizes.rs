//! The bytes of each keyspace. Each transaction updates them in [`META`], so that they are known without a look at any document.
//!
//! The *state* of the tables is stored with these sizes. If a start finds another state or none, it counts again, which migrates
//! the stores of releases that kept no sizes.

use std::collections::BTreeMap;

use ::redb::{
    Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    WriteTransaction,
};
use peat_mesh_core::id::{DocId, is_row_keyspace};
use peat_mesh_core::store::DocumentMeta;

use super::fault::Fault;
use super::tables::{self, CHANGES, CHUNKS, COLLECTIONS, DOCUMENTS, JSON, META};

/// The keys of the sizes have a keyspace after this.
const KEYS: std::ops::Range<&str> = "bytes/".."bytes0";
/// The key of the state.
pub(super) const STATE: &str = "sized";
/// About the size of the metadata of a document in all tables, in bytes.
const METADATA_BYTES: u64 = 120;
/// The number of tables that have the address of a document.
const ADDRESSES_COUNT: u64 = 4;

/// Changes with each write, each removal and each fold. Empty tables have no numbers.
pub(super) fn state(
    changes: &impl ReadableTable<u64, &'static [u8]>,
    documents: &impl ReadableTableMetadata,
    chunks: &impl ReadableTableMetadata,
) -> Result<Vec<u64>, Fault> {
    let Some((last_seq, _)) = changes.last()? else { return Ok(Vec::new()) };
    Ok(vec![last_seq.value(), documents.len()?, chunks.len()?])
}

/// Returns the size of a document without its entry in [`JSON`]. The chunk of a row includes that.
pub(super) fn of_record(doc: &DocId, record: &DocumentMeta) -> i64 {
    let fixed_bytes = METADATA_BYTES + ADDRESSES_COUNT * doc.as_str().len() as u64;
    (fixed_bytes + record.snapshot_bytes + record.increments_bytes).cast_signed()
}

/// What a transaction adds to each keyspace, in bytes.
#[derive(Debug, Default)]
pub(super) struct SizeChanges(BTreeMap<String, i64>);

impl SizeChanges {
    pub(super) fn add(&mut self, doc: &DocId, bytes: i64) {
        match self.0.get_mut(doc.keyspace()) {
            Some(sum) => *sum += bytes,
            None => _ = self.0.insert(doc.keyspace().to_owned(), bytes),
        }
    }

    /// Records that the entry of a document in [`JSON`] has another length.
    pub(super) fn change_json(&mut self, doc: &DocId, before_bytes: usize, after_bytes: usize) {
        if !doc.is_row() {
            self.add(doc, after_bytes as i64 - before_bytes as i64);
        }
    }

    pub(super) fn write(self, transaction: &WriteTransaction, state: &[u64]) -> Result<(), Fault> {
        let mut meta = transaction.open_table(META)?;
        for (keyspace, added) in self.0.into_iter().filter(|(_, added)| *added != 0) {
            let key = [KEYS.start, &keyspace].concat();
            match tables::number(&meta, &key)?.saturating_add_signed(added) {
                0 => meta.remove(key.as_str())?,
                bytes => meta.insert(key.as_str(), &bytes.to_le_bytes()[..])?,
            };
        }
        meta.insert(STATE, tables::pack_numbers(state).as_slice())?;
        Ok(())
    }
}

/// Returns the bytes of each keyspace that has documents, also deleted ones.
pub(super) fn read(transaction: &ReadTransaction) -> Result<Vec<(String, u64)>, Fault> {
    let mut sizes = Vec::new();
    for entry in transaction.open_table(META)?.range(KEYS)? {
        let (key, bytes) = entry?;
        let bytes = bytes.value().try_into().map_or(0, u64::from_le_bytes);
        sizes.push((key.value()[KEYS.start.len()..].to_owned(), bytes));
    }
    Ok(sizes)
}

/// Returns the number of live documents in each keyspace that has any.
pub(super) fn counts(transaction: &ReadTransaction) -> Result<Vec<(String, u64)>, Fault> {
    let mut counts = Vec::new();
    for entry in transaction.open_table(COLLECTIONS)?.iter()? {
        let (name, count) = entry?;
        counts.push((name.value().to_owned(), count.value()));
    }
    Ok(counts)
}

/// Counts all documents if the stored sizes are missing or outdated. The next checkpoint makes the result durable.
pub(super) fn renew(database: &Database) -> Result<(), Fault> {
    let before = database.begin_read()?;
    let documents = before.open_table(DOCUMENTS)?;
    let state = state(&before.open_table(CHANGES)?, &documents, &before.open_table(CHUNKS)?)?;
    if tables::numbers(&before.open_table(META)?, STATE)? == state {
        return Ok(());
    }
    let mut sizes = SizeChanges::default();
    for entry in documents.iter()? {
        let (key, packed) = entry?;
        // The first read of an invalid document reports it.
        if let (Ok(doc), Ok(record)) =
            (key.value().parse(), tables::unpack_record(key.value(), packed.value()))
        {
            sizes.add(&doc, of_record(&doc, &record));
        }
    }
    let json = before.open_table(JSON)?;
    for (keyspace, bytes) in sizes.0.iter_mut().filter(|(keyspace, _)| !is_row_keyspace(keyspace)) {
        for entry in json.range(format!("{keyspace}/").as_str()..format!("{keyspace}0").as_str())? {
            *bytes += entry?.1.value().len() as i64;
        }
    }
    let mut transaction = database.begin_write()?;
    transaction.open_table(META)?.retain_in(KEYS, |_, _| false)?;
    sizes.write(&transaction, &state)?;
    transaction.set_durability(Durability::None)?;
    Ok(transaction.commit()?)
}

#[cfg(test)]
mod tests {
    use peat_mesh_core::latest::CLOCK_MS_MIN;
    use peat_mesh_core::store::Store;
    use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteRequest};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use serde_json::Map;

    use super::super::RedbStore;
    use super::super::redb::tests::{killed, opened};
    use super::*;

    #[test]
    fn sizes_after_any_writes_are_those_of_a_new_count() {
        let (folder, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
        let store = RedbStore::open(folder.path()).unwrap();
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        let doc = |number: usize| format!("{}/{}", ["a", "a~", "b"][number % 3], number / 3).parse().unwrap();
        let mut folded_count = 0;
        for round in 0..30 {
            let requests = Vec::from_iter((0..rng.random_range(1..40)).map(|_| {
                let object =
                    Map::from_iter([("text".to_owned(), "x".repeat(rng.random_range(0..300)).into())]);
                let work = if rng.random_bool(0.2) { WriteOp::Delete } else { WriteOp::Put(object) };
                WriteRequest::of_client(doc(rng.random_range(0..30)), work)
            }));
            writer.run(&store, requests, CLOCK_MS_MIN + round);
            if round % 5 == 4 {
                writer.remove(&store, (0..4).map(|_| doc(rng.random_range(0..30))).collect()).unwrap();
                let folds = store.prepare_folds(0, u64::MAX).unwrap();
                folded_count += folds.count();
                store.commit_folds(&folds).unwrap();
            }
        }
        let sizes = store.sizes(false).unwrap().keyspaces;
        assert!(folded_count > 0 && sizes.len() == 3, "{sizes:?}");
        opened(&store).set_meta("bytes/evicted", &[1; 8]).unwrap();
        opened(&store).set_meta(STATE, &[]).unwrap();
        let copy = killed(&store);
        assert_eq!(RedbStore::open(copy.path()).unwrap().sizes(false).unwrap().keyspaces, sizes);
        writer.remove(&store, (0..30).map(doc).collect()).unwrap();
        assert!(store.sizes(false).unwrap().keyspaces.iter().all(|(name, _)| name == "evicted"));
    }
}
