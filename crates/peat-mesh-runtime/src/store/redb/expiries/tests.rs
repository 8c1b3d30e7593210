//! How long the changes of expired rows stay.

use std::ops::Range;

use peat_mesh_core::latest::{CLOCK_MS_MIN, RowExpiry};
use peat_mesh_core::store::{IndexChanges, Store};
use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteOptions, WriteRequest};
use serde_json::Map;

use super::*;
use crate::store::ended::ENDED_COUNT_MAX;
use crate::store::redb::tests::{killed, opened, put};

const NEWEST_COUNT: usize = ENDED_COUNT_MAX as usize;

fn write(
    store: &RedbStore,
    docs: impl IntoIterator<Item = String>,
    bytes: usize,
    expiry: Option<RowExpiry>,
) -> bool {
    let put = |doc: String| {
        let object = Map::from_iter([("text".to_owned(), "x".repeat(bytes).into())]);
        WriteRequest::of_client(doc.parse().unwrap(), WriteOp::Put(object))
            .with(WriteOptions { expiry, ..WriteOptions::default() })
    };
    let mut writer = DocumentWriter::new(store, rand::random()).unwrap();
    let outcomes = writer.run(store, docs.into_iter().map(put), CLOCK_MS_MIN);
    writer.expire_rows(store, CLOCK_MS_MIN + 1).unwrap();
    outcomes.iter().all(|outcome| outcome.result.is_ok())
}

/// Lets rows expire, and returns their removals.
fn expire(store: &RedbStore, numbers: Range<u64>) -> Vec<Removal> {
    let docs = numbers.map(|number| format!("p~/{number:05}"));
    assert!(write(store, docs.clone(), 1, Some(RowExpiry::After(1))));
    docs.map(|doc| Removal { doc: doc.parse().unwrap(), index: IndexChanges::default() }).collect()
}

fn end(store: &RedbStore, removals: &[Removal], limit: OlderLimit) {
    let opened = opened(store);
    let ended = opened.change(|transaction| {
        let mut writer = TableWriter::new(transaction, &opened.tally)?;
        writer.remove(removals, limit)?;
        writer.finish()
    });
    ended.unwrap();
}

fn expiries(store: &RedbStore) -> Vec<u64> {
    let changes = store.changes_since(0, usize::MAX).unwrap();
    changes.iter().filter(|change| change.is_expired()).map(|change| change.seq).collect()
}

#[test]
fn expiries_stay_for_a_day_in_which_a_jump_of_the_clock_is_one_hour() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    for step in 0..40 {
        let hour = if (10..20).contains(&step) { 500_000 + step } else { step };
        end(&store, &expire(&store, step * 10..step * 10 + 10), OlderLimit { bytes_max: u64::MAX, hour });
        let kept = expiries(&store);
        assert_eq!(kept.len(), (10 * (step as usize + 1)).min(250 + NEWEST_COUNT), "{step}");
        assert_eq!(store.removed_seq(Some("p~")).unwrap(), if step < 25 { 0 } else { kept[0] - 1 });
    }
    for hour in 40..65 {
        while store.drop_older_changes(OlderLimit { bytes_max: u64::MAX, hour }).unwrap() {}
    }
    assert_eq!(expiries(&store).len(), NEWEST_COUNT, "they also age while no rows end");
}

#[test]
fn limit_drops_the_oldest_expiries_and_no_change_of_a_stored_row() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap();
    store.remove(&expire(&store, 0..50)).unwrap();
    store.durable_bytes().unwrap();
    // These have their records still, and ids of ended rows.
    let late = expire(&store, 0..1);
    assert!(write(&store, ["p~/00001".to_owned()], 1, None));
    store.remove(&expire(&store, 50..100)).unwrap();
    let copy = killed(&store);
    let store = RedbStore::open(copy.path()).unwrap();
    assert_eq!((expiries(&store).len(), store.removed_seq(None).unwrap()), (101, 0));

    let limit = OlderLimit::now(10 * store.older_changes().unwrap().bytes / (100 - ENDED_COUNT_MAX));
    end(&store, &expire(&store, 100..101), limit);
    let first = store.changes_since(0, 2).unwrap();
    assert_eq!([0, 1].map(|at| first[at].doc.key()), ["00000", "00001"]);
    assert_eq!(expiries(&store).len(), 1 + 10 + NEWEST_COUNT);
    end(&store, &late, limit);
    assert_eq!(expiries(&store).len(), 10 + NEWEST_COUNT);
    assert_eq!(store.removed_seq(Some("p~")).unwrap(), expiries(&store)[0] - 1);
}

#[test]
fn expiries_give_way_before_the_limit_of_the_store_refuses_a_write() {
    let folder = tempfile::tempdir().unwrap();
    let store = RedbStore::open(folder.path()).unwrap().with_bytes_max(Some(6 << 20));
    for step in 0..10 {
        store.remove(&expire(&store, step * 500..step * 500 + 500)).unwrap();
    }
    let mut huge = put("q/huge", u64::MAX);
    huge.json = Some("x".repeat(5 << 20));
    assert!(store.admit(&[huge], 0).is_err());
    let mut kept_counts = vec![expiries(&store).len()];
    while write(&store, [format!("q~/{}", kept_counts.len())], 30_000, None) {
        kept_counts.push(expiries(&store).len());
    }
    kept_counts.dedup();
    assert!(kept_counts[0] == 5_000 && kept_counts.len() > 2, "{kept_counts:?}");
    assert!(store.older_changes().unwrap().bytes < 31_000);
}
