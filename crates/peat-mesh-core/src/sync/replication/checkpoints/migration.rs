//! The two kinds of stored checkpoints that no node writes any more.
//!
//! A *date* says when a peer of version 0.2 last had the same rows. It has the inverted tag of the peer, no rows, and a time in the
//! place of the sequence number. It only made a node doubt what that version remembered, so it is skipped.
//!
//! A hub stored one value for each leaf of version 0.3, under `<keyspace>/<tag>`. These are still read. Such a leaf has no anchor until
//! its first sync after the upgrade, so nothing else shows that the hub once had its rows. Without the checkpoint, the leaf would bring
//! back the rows that the hub has deleted and forgotten in the meantime.

use std::collections::BTreeMap;

use super::{CheckpointEntry, Checkpoints};
use crate::id::NodeTag;

/// By keyspace and leaf, the newest first.
pub(super) type LeafCheckpoints = BTreeMap<String, BTreeMap<NodeTag, Vec<CheckpointEntry>>>;

/// Reads the values of leaves. A value without the present mark of its keyspace is void, because the rows were evicted since.
pub(super) fn read_leaves(values: &[(String, Vec<u8>)], known: &Checkpoints) -> LeafCheckpoints {
    let mut all = LeafCheckpoints::new();
    for (key, value) in values {
        if let Some((keyspace, _)) = key.split_once('/')
            && let [CheckpointEntry::Mark(mark), own @ ..] = &CheckpointEntry::unpack_all(value)[..]
            && let Some(CheckpointEntry::Checkpoint(newest)) = own.first()
            && known.mark(keyspace) == Some(*mark)
        {
            all.entry(keyspace.to_owned()).or_default().insert(newest.peer, own.to_vec());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::super::tests::entry;
    use super::*;

    fn seqs(checkpoints: &Checkpoints, tag: u8) -> Vec<u64> {
        checkpoints.with("p~", NodeTag([tag; 8])).map(|met| met.seq).collect()
    }

    /// As a checkpoint, the time in a date would claim that the peer had every row, and so delete all that the peer lacks.
    #[test]
    fn date_is_skipped_and_the_entries_around_it_are_kept() {
        let (newer, older, mark) = (entry(7, 6, 6), entry(7, 5, 5), entry(0, 0, 99));
        let stored = [&newer[..], &entry(!7, 0, 1_800_000_000_000), &older, &mark].concat();
        let read = Checkpoints::unpack(vec![("p~".to_owned(), stored)]);
        assert_eq!((seqs(&read, 7), seqs(&read, !7), read.mark("p~")), (vec![6, 5], vec![], Some(99)));
        assert_eq!(read.packed("p~"), [newer, older, mark].concat());
    }

    #[test]
    fn checkpoints_of_a_leaf_count_only_with_the_mark_of_their_keyspace() {
        let read = |mark: Option<u64>| {
            let of_leaf = [entry(0, 0, 99), entry(7, 6, 6), entry(7, 5, 5)].concat();
            let first = mark.map(|mark| ("p~".to_owned(), entry(0, 0, mark)));
            Checkpoints::unpack(
                first.into_iter().chain([("p~/0707070707070707".to_owned(), of_leaf)]).collect(),
            )
        };
        assert_eq!(
            [Some(99), Some(100), None].map(|mark| seqs(&read(mark), 7)),
            [vec![6, 5], vec![], vec![]]
        );
        let mut evicted = read(Some(99));
        assert!(evicted.forget("p~") && seqs(&evicted, 7).is_empty());
    }
}
