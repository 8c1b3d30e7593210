//! Documents that leave the store without remains.

use super::super::{DocWrite, IndexChanges, IndexKey, IndexRange, Removal, Store};
use super::ContractCheck;
use super::writes::{Reading, append, delete, doc, heads, put};

pub(super) const CHECKS: &[ContractCheck] = &[a_removal_leaves_nothing, the_newest_number_survives_a_removal];

fn keys() -> Vec<IndexKey> {
    vec![IndexKey { index: "i".into(), key: [1].into() }]
}

fn remove(store: &dyn Store, docs: &[&str]) {
    let index = IndexChanges { added: Vec::new(), removed: keys() };
    let removals: Vec<_> = docs.iter().map(|text| Removal { doc: doc(text), index: index.clone() }).collect();
    store.remove(&removals).expect("the removal succeeds");
}

fn seqs(store: &dyn Store) -> Vec<u64> {
    store.changes(0, 10).iter().map(|change| change.seq).collect()
}

fn a_removal_leaves_nothing(store: &dyn Store) {
    let index = IndexChanges { added: keys(), removed: Vec::new() };
    let first = DocWrite { index, plain: Some("fields".into()), ..put("a/1", 1) };
    store.write(&[first, append("a/1", 2, "more"), delete("a/2", 3), put("b/1", 4)]);
    assert!(store.get("a/1").is_some());
    remove(store, &["a/1", "a/2", "a/unknown"]);
    assert_eq!((store.get("a/1"), store.known("a/2"), store.loaded("a/1")), (None, None, Vec::new()));
    assert_eq!(store.plain(&doc("a/1")).ok(), Some(None));
    assert_eq!(store.index_rows("i", &IndexRange::all(), 10).ok(), Some(Vec::new()));
    assert_eq!(store.all_heads(), [(doc("b/1"), heads(4))]);
    assert_eq!((store.counts(), seqs(store)), (vec![("b".to_owned(), 1)], vec![4]));
    let removed = [None, Some("a"), Some("b")].map(|collection| store.removed_seq(collection).ok());
    assert_eq!(removed, [Some(3), Some(3), Some(0)]);
}

fn the_newest_number_survives_a_removal(store: &dyn Store) {
    store.write(&[put("a/1", 1), put("a/2", 2)]);
    remove(store, &["a/2"]);
    remove(store, &["a/1"]);
    assert_eq!((store.newest(), seqs(store)), (2, Vec::new()));
    store.refuse(&[put("a/2", 2)]);
    store.write(&[put("a/2", 3), put("a/3", 4)]);
    assert_eq!(seqs(store), [3, 4]);
    remove(store, &["a/3"]);
    assert_eq!((store.newest(), seqs(store)), (4, vec![3]));
}
