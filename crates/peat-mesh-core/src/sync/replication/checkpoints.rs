//! The moments at which this node had the same rows as a peer. They let a node that was away for longer than the horizon adopt deletes.
//!
//! A checkpoint says: at this sequence number, the rows of this disk had this fingerprint. If the peer remembers the same fingerprint,
//! it had every row that has not changed here since. A row without a deadline that the peer lacks now was deleted there.
//! A restored, replaced or evicted copy does not remember the fingerprint, so nothing is deleted for it.
//!
//! The store has one value for all checkpoints of a keyspace, and one for its lineage. The lineage begins with a random mark, which the
//! first value has, too. So whatever removes the first value makes the lineage void.

mod migration;

use std::collections::BTreeMap;

use crate::id::NodeTag;
use crate::index::fingerprints::Fingerprint;
use crate::scope::Collections;

/// Most checkpoints of one keyspace. The oldest one is dropped first.
const CHECKPOINTS_COUNT_MAX: usize = 4096;
/// Most checkpoints with one peer. The answer about the last one can be lost.
const PER_PEER_COUNT_MAX: usize = 2;
const CHECKPOINT_BYTES: usize = 8 + 12 + 8;
/// No keyspace has this fingerprint.
const NO_ROWS: Fingerprint = Fingerprint([0; 12]);

/// Returns the tag under which the checkpoints with a peer are stored. It depends on the prefixes that both compare, because a checkpoint
/// says nothing about other ones.
pub(crate) fn partner(peer: NodeTag, compared: &Collections, keyspace: &str) -> NodeTag {
    compared.prefixes(keyspace).fold(peer, |tag, prefix| {
        let hash = blake3::hash(&[&tag.0, prefix.as_bytes()].concat());
        NodeTag(std::array::from_fn(|at| hash.as_bytes()[at]))
    })
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Checkpoint {
    pub(crate) peer: NodeTag,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) seq: u64,
}

/// The checkpoints of each keyspace, the newest first.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    all: BTreeMap<String, Vec<CheckpointEntry>>,
    /// Read from the store, and never added to.
    of_leaves: migration::LeafCheckpoints,
}

/// One entry of a stored value. Both kinds have the bytes of a checkpoint.
#[derive(Debug, Clone, Copy)]
enum CheckpointEntry {
    Checkpoint(Checkpoint),
    /// The random number that the other values of the keyspace must repeat.
    Mark(u64),
}

impl CheckpointEntry {
    fn fields(self) -> (NodeTag, Fingerprint, u64) {
        match self {
            Self::Checkpoint(it) => (it.peer, it.fingerprint, it.seq),
            Self::Mark(random) => (NodeTag([0; 8]), NO_ROWS, random),
        }
    }

    fn pack(&self) -> impl Iterator<Item = u8> {
        let (tag, fingerprint, number) = self.fields();
        tag.0.into_iter().chain(fingerprint.0).chain(number.to_le_bytes())
    }

    fn unpack(bytes: &[u8]) -> Option<Self> {
        let (tag, rest) = bytes.split_first_chunk()?;
        let (fingerprint, number) = rest.split_first_chunk()?;
        let number = u64::from_le_bytes(number.try_into().ok()?);
        match Fingerprint(*fingerprint) {
            // Any other entry without rows is a date, see `migration`.
            NO_ROWS => (*tag == [0; 8]).then_some(Self::Mark(number)),
            fingerprint => {
                Some(Self::Checkpoint(Checkpoint { peer: NodeTag(*tag), fingerprint, seq: number }))
            }
        }
    }

    fn unpack_all(value: &[u8]) -> Vec<Self> {
        value.chunks(CHECKPOINT_BYTES).filter_map(Self::unpack).collect()
    }
}

impl Checkpoints {
    /// Reads the results of [`Checkpoints::add`].
    pub(crate) fn unpack(values: Vec<(String, Vec<u8>)>) -> Self {
        let (others, keyspaces): (Vec<_>, Vec<_>) =
            values.into_iter().partition(|(key, _)| key.contains('/'));
        let all =
            keyspaces.into_iter().map(|(keyspace, value)| (keyspace, CheckpointEntry::unpack_all(&value)));
        let mut checkpoints = Self { all: all.collect(), of_leaves: BTreeMap::new() };
        checkpoints.of_leaves = migration::read_leaves(&others, &checkpoints);
        checkpoints
    }

    pub(crate) fn mark(&self, keyspace: &str) -> Option<u64> {
        self.all.get(keyspace)?.iter().find_map(|entry| match entry {
            CheckpointEntry::Mark(random) => Some(*random),
            _ => None,
        })
    }

    /// Returns the mark of a keyspace. If it has none, `random` becomes the mark.
    pub(crate) fn need_mark(&mut self, keyspace: &str, random: u64) -> u64 {
        self.mark(keyspace).unwrap_or_else(|| {
            self.insert(keyspace, CheckpointEntry::Mark(random));
            random
        })
    }

    /// Adds a checkpoint. Returns all checkpoints of the keyspace for the store.
    pub(crate) fn add(&mut self, keyspace: &str, checkpoint: Checkpoint) -> Vec<u8> {
        self.insert(keyspace, CheckpointEntry::Checkpoint(checkpoint));
        self.packed(keyspace)
    }

    fn insert(&mut self, keyspace: &str, entry: CheckpointEntry) {
        let all = self.all.entry(keyspace.to_owned()).or_default();
        all.insert(0, entry);
        let mut count = 0;
        all.retain(|other| {
            let has_same_tag = other.fields().0 == entry.fields().0;
            count += usize::from(has_same_tag);
            !has_same_tag || count <= PER_PEER_COUNT_MAX
        });
        all.truncate(CHECKPOINTS_COUNT_MAX);
    }

    /// Returns all checkpoints of a keyspace for the store.
    pub(crate) fn packed(&self, keyspace: &str) -> Vec<u8> {
        self.all.get(keyspace).into_iter().flatten().flat_map(CheckpointEntry::pack).collect()
    }

    /// Returns the checkpoints with a peer, the newest first.
    pub(crate) fn with(&self, keyspace: &str, peer: NodeTag) -> impl Iterator<Item = &Checkpoint> {
        let of_leaf = self.of_leaves.get(keyspace).and_then(|leaves| leaves.get(&peer));
        of_leaf.into_iter().chain(self.all.get(keyspace)).flatten().filter_map(move |entry| match entry {
            CheckpointEntry::Checkpoint(checkpoint) if checkpoint.peer == peer => Some(checkpoint),
            _ => None,
        })
    }

    pub(crate) fn keyspaces(&self) -> impl Iterator<Item = &String> {
        self.all.keys()
    }

    /// Forgets a keyspace. Returns whether it had checkpoints.
    pub(crate) fn forget(&mut self, keyspace: &str) -> bool {
        self.of_leaves.remove(keyspace);
        self.all.remove(keyspace).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAF: NodeTag = NodeTag([7; 8]);

    /// Returns the stored bytes of an entry.
    pub(super) fn entry(tag: u8, print: u8, number: u64) -> Vec<u8> {
        [&[tag; 8][..], &[print; 12], &number.to_le_bytes()].concat()
    }

    #[test]
    fn marks_and_checkpoints_keep_their_stored_bytes() {
        let stored = [entry(7, 5, 5), entry(0, 0, 99)].concat();
        let mut read = Checkpoints::unpack(vec![("p~".to_owned(), stored.clone())]);
        assert_eq!(read.mark("p~"), Some(99));
        let new = Checkpoint { peer: LEAF, fingerprint: Fingerprint([6; 12]), seq: 6 };
        assert_eq!(read.add("p~", new), [entry(7, 6, 6), stored].concat());
    }

    #[test]
    fn other_prefixes_have_other_checkpoints() {
        let of = |set| partner(LEAF, &Collections::parse_with_partitions(set).unwrap(), "p~");
        assert_eq!([of("p"), of("*"), of("p,q/a")], [LEAF; 3]);
        let tags = std::collections::BTreeSet::from(["p", "p/a", "p/ab", "p/a,p/b"].map(of));
        assert_eq!(tags.len(), 4);
    }
}
