//! Ranges of ids and of index rows, read in both directions.

use super::super::{
    BatchSize, Direction, DocWrite, IdRange, IndexChanges, IndexKey, IndexRange, IndexRow, Store,
};
use super::ContractCheck;
use super::writes::{Reading, delete, doc, json, put};

pub(super) const CHECKS: &[ContractCheck] = &[
    ranges_of_ids_have_the_live_documents_between_their_ends,
    a_batch_of_large_documents_ends_early,
    rows_backward_are_the_rows_forward_in_reverse,
];

fn ranges_of_ids_have_the_live_documents_between_their_ends(store: &dyn Store) {
    let texts = ["a/+", "a/1", "a/1:", "a/2", "a/3", "a/~", "a-b/1", "a0/1"];
    store.write(&Vec::from_iter((1..).zip(texts).map(|(seq, text)| put(text, seq))));
    store.write(&[delete("a/2", 20)]);
    let ends = ["", "+", "1", "1\0", "2", "3", "~", "\x7f", "ü"];
    for (start, end) in ends.iter().flat_map(|start| ends.map(|end| (start, end))) {
        let range = IdRange { start: (*start).to_owned(), end: end.to_owned() };
        let mut wanted =
            Vec::from_iter(["+", "1", "1:", "3", "~"].into_iter().filter(|id| range.contains(id)));
        for direction in [Direction::Forward, Direction::Backward] {
            for count_max in [0, 1, 2, 5, usize::MAX] {
                let first = Vec::from_iter(wanted.iter().take(count_max).map(|id| doc(&format!("a/{id}"))));
                let ids = store.ids_in("a", &range, direction, count_max).expect("ids are read");
                assert_eq!(ids, first, "{range:?} {direction:?}");
                let size = BatchSize { count_max, bytes_target: usize::MAX };
                let batch = store.documents_in("a", &range, direction, size).expect("documents are read");
                let documents = Vec::from_iter(first.iter().filter_map(|doc| store.get(doc.as_str())));
                assert_eq!(batch.documents, documents, "{range:?} {direction:?}");
                assert_eq!(batch.has_more, count_max < wanted.len(), "{range:?} {direction:?}");
            }
            wanted.reverse();
        }
    }
}

fn a_batch_of_large_documents_ends_early(store: &dyn Store) {
    store.write(&[put("a/1", 1), put("a/2", 2), put("a/3", 3)]);
    for (bytes_target, count) in [(1, 1), (json(1).len() + 1, 2)] {
        let size = BatchSize { count_max: 10, bytes_target };
        let batch = store.documents_in("a", &IdRange::all(), Direction::Backward, size);
        let batch = batch.expect("documents are read");
        assert_eq!((batch.documents.len(), batch.has_more), (count, true));
    }
}

/// Has so many changes that a store can keep some rows in memory, and others on disk.
fn rows_backward_are_the_rows_forward_in_reverse(store: &dyn Store) {
    let keys = |key: u64| {
        ["w", "x", "y"].map(|index| IndexKey { index: index.into(), key: [(key % 5) as u8].into() }).to_vec()
    };
    for seq in 1..=50 {
        let removed = if seq > 12 { keys(seq - 12) } else { Vec::new() };
        let index = IndexChanges { added: keys(seq), removed };
        store.write(&[DocWrite { index, ..put(&format!("a/{}", seq % 12), seq) }]);
        let all = store.index_rows("x", &IndexRange::all(), usize::MAX).expect("an index is read");
        assert_eq!(all.len() as u64, seq.min(12));
        for (number, end) in all.iter().enumerate() {
            let before = store.index_rows("x", &IndexRange::all().before(end), usize::MAX);
            assert_eq!(before.expect("an index is read"), all[..number]);
        }
        for (range, limit) in [
            (IndexRange::all(), 5),
            (IndexRange::exact(&[2]), 1),
            (IndexRange::all().after(&all[all.len() / 2]), usize::MAX),
        ] {
            let wanted = store.index_rows("x", &range, usize::MAX).expect("an index is read");
            let (mut left, mut found) = (range.clone(), Vec::<IndexRow>::new());
            loop {
                let page = store.index_rows_backward("x", &left, limit).expect("an index is read");
                assert!(page.len() <= limit);
                let Some(last) = page.last() else { break };
                left = left.before(last);
                found.extend(page);
            }
            found.reverse();
            assert_eq!(found, wanted, "{range:?} after {seq} writes");
        }
    }
}
