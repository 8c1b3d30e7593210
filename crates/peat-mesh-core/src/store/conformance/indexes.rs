//! Rows of indexes: written with documents, read by ranges, and built in steps.

use super::super::{
    BuildProgress, BuildStep, DocWrite, IndexChanges, IndexKey, IndexRange, IndexRow, IndexState, Store,
};
use super::ContractCheck;
use super::writes::{Reading, delete, doc, put};

pub(super) const CHECKS: &[ContractCheck] = &[
    keys_are_written_with_documents,
    a_refused_commit_writes_no_keys,
    rows_are_ordered_and_read_in_pages,
    ranges_have_exactly_the_keys_between_their_ends,
    an_index_is_built_in_steps,
];

fn keys(all: &[(&str, &[u8])]) -> Vec<IndexKey> {
    all.iter().map(|(index, key)| IndexKey { index: (*index).into(), key: (*key).into() }).collect()
}

fn row(key: &[u8], text: &str) -> IndexRow {
    IndexRow { key: key.into(), doc: doc(text) }
}

fn adds(write: DocWrite, added: &[(&str, &[u8])]) -> DocWrite {
    DocWrite { index: IndexChanges { added: keys(added), removed: Vec::new() }, ..write }
}

fn rows(store: &dyn Store, index: &str, range: &IndexRange) -> Vec<IndexRow> {
    let rows = store.index_rows(index, range, usize::MAX).expect("an index is read");
    for limit in [1, usize::MAX] {
        let mut visited = Vec::new();
        let mut visit = |key: &[u8], doc: &str| {
            visited.push(row(key, doc));
            visited.len() < limit
        };
        store.for_each_index_row(index, range, &mut visit).expect("an index is read");
        assert_eq!(visited, rows[..limit.min(rows.len())]);
    }
    rows
}

fn all(store: &dyn Store, index: &str) -> Vec<IndexRow> {
    rows(store, index, &IndexRange::all())
}

fn keys_are_written_with_documents(store: &dyn Store) {
    assert!(all(store, "x").is_empty());
    store.write(&[
        adds(put("a/1", 1), &[("x", b"one"), ("y", b"one")]),
        adds(put("a/2", 2), &[("x", b"one")]),
    ]);
    assert_eq!(all(store, "x"), [row(b"one", "a/1"), row(b"one", "a/2")]);
    assert_eq!(all(store, "y"), [row(b"one", "a/1")]);
    let index = IndexChanges { added: keys(&[("x", b"two")]), removed: keys(&[("x", b"one")]) };
    let removed = IndexChanges { added: Vec::new(), removed: keys(&[("x", b"one")]) };
    store.write(&[DocWrite { index, ..put("a/1", 3) }, DocWrite { index: removed, ..delete("a/2", 4) }]);
    assert_eq!(all(store, "x"), [row(b"two", "a/1")]);
    assert_eq!(all(store, "y"), [row(b"one", "a/1")]);
    assert!(all(store, "").is_empty() && all(store, "x\0").is_empty());
}

fn a_refused_commit_writes_no_keys(store: &dyn Store) {
    store.write(&[put("a/1", 5)]);
    store.refuse(&[adds(put("a/2", 6), &[("x", b"one")]), adds(put("a/3", 6), &[("x", b"one")])]);
    assert!(all(store, "x").is_empty());
}

fn rows_are_ordered_and_read_in_pages(store: &dyn Store) {
    let long = [0xff; 200];
    let keys: [&[u8]; 7] = [b"", &[0], b"a", b"a\0", b"ab", b"b", &long];
    let docs = ["a-b/1", "a/1", "a/10", "a/2", "b/1"];
    let mut expected = Vec::new();
    for (seq, text) in (1..).zip(docs.iter().rev()) {
        store.write(&[adds(put(text, seq), &keys.map(|key| ("x", key)))]);
        expected.extend(keys.map(|key| row(key, text)));
    }
    expected.sort_by(|one, other| (&one.key, one.doc.as_str()).cmp(&(&other.key, other.doc.as_str())));
    assert_eq!(all(store, "x"), expected);
    for limit in [1, 3, 35] {
        let (mut range, mut found) = (IndexRange::all(), Vec::new());
        loop {
            let page = store.index_rows("x", &range, limit).expect("an index is read");
            let Some(last) = page.last() else { break };
            range = range.after(last);
            found.extend(page);
        }
        assert_eq!(found, expected, "in pages of {limit}");
    }
    assert!(store.index_rows("x", &IndexRange::all(), 0).expect("an index is read").is_empty());
}

fn ranges_have_exactly_the_keys_between_their_ends(store: &dyn Store) {
    let keys: [&[u8]; 6] = [b"a", b"a\0", b"ab", b"b", &[0xff], &[0xff, 0xff]];
    store.write(&[adds(put("a/1", 1), &keys.map(|key| ("x", key))), adds(put("a/2", 2), &[("x", b"a")])]);
    store.write(&[adds(put("b/1", 3), &[("x", b"a"), ("y", b"z")])]);
    let found = |range| rows(store, "x", &range).into_iter().map(|row| row.key.to_vec()).collect::<Vec<_>>();
    assert_eq!(found(IndexRange::exact(b"a")), [b"a"; 3]);
    assert_eq!(found(IndexRange::exact(b"c")), [b""; 0]);
    assert_eq!(found(IndexRange::prefix(b"a")), [&b"a"[..], b"a", b"a", b"a\0", b"ab"]);
    assert_eq!(found(IndexRange::prefix(&[0xff])), keys[4..]);
    assert_eq!(found(IndexRange::prefix(b"")).len(), 8);
    let between = IndexRange { key: b"ab".to_vec(), end: Some(vec![0xff]), ..IndexRange::all() };
    assert_eq!(found(between), keys[2..4]);
    let first = row(b"a", "a/1");
    assert_eq!(rows(store, "x", &IndexRange::exact(b"a").after_collection(&first)), [row(b"a", "b/1")]);
    let reversed = IndexRange { key: b"b".to_vec(), end: Some(b"a".to_vec()), ..IndexRange::all() };
    assert_eq!(found(reversed), [b""; 0]);
}

fn an_index_is_built_in_steps(store: &dyn Store) {
    let states = || store.index_states().expect("states are read");
    assert!(states().is_empty());
    store.write(&[put("a/1", 1), put("a/2", 2)]);
    let state = |name: &str, version, progress| IndexState { name: name.to_owned(), version, progress };
    let step = |name, version, progress| BuildStep::new(name, Some((version, progress)));
    let build = |step: BuildStep| store.build_index(&step).expect("a step is written");
    let indexing = BuildProgress::Indexing(Some(doc("a/1")), 1);
    build(BuildStep { added: vec![row(b"k", "a/1")], ..step("x", 7, indexing.clone()) });
    build(step("w", 1, BuildProgress::Indexing(None, 0)));
    assert_eq!(states(), [state("w", 1, BuildProgress::Indexing(None, 0)), state("x", 7, indexing)]);
    build(BuildStep { added: vec![row(b"k", "a/2")], ..step("x", 7, BuildProgress::Complete) });
    assert_eq!(all(store, "x"), [row(b"k", "a/1"), row(b"k", "a/2")]);
    build(BuildStep { removed: all(store, "x"), ..step("x", 8, BuildProgress::Clearing) });
    assert_eq!(states()[1], state("x", 8, BuildProgress::Clearing));
    assert!(all(store, "x").is_empty());
    build(BuildStep::new("w", None));
    build(BuildStep::new("x", None));
    assert!(states().is_empty());
    assert_eq!(store.newest(), 2, "an index is no change of a document");
    store.write(&[adds(put("a/3", 3), &[("x", b"one")])]);
    assert_eq!(all(store, "x"), [row(b"one", "a/3")]);
}
