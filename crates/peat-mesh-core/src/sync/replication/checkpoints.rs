//! The moments at which this node had the same rows as a peer. They let a node that was away for longer than the horizon adopt deletes.
//!
//! A checkpoint says: at this sequence number, the rows of this disk had this fingerprint. If the peer remembers the same fingerprint,
//! it had every row that has not changed here since. A row without a deadline that the peer lacks now was deleted there.
//! A restored, replaced or evicted copy does not remember the fingerprint, so nothing is deleted for it.
//!
//! That needs a peer whose fingerprints are those of its store. Version 0.2 can load them from another copy, and does not [`vouch`].
//! So this node notes the date on which such a peer last had the same rows. No deletion after that date can end within the horizon.
//!
//! The store has one value for all checkpoints of a keyspace, and one more for each leaf. These begin with a random mark, which the
//! first value has, too. So whatever removes the first value makes them void, also in an older version.

use std::collections::BTreeMap;

use crate::id::NodeTag;
use crate::index::fingerprints::Fingerprint;
use crate::latest::SKEW_MS_MAX;
use crate::scope::Collections;

/// Most checkpoints of one keyspace. The oldest one is dropped first.
const CHECKPOINTS_COUNT_MAX: usize = 4096;
/// Most checkpoints with one peer. The answer about the last one can be lost.
const PER_PEER_COUNT_MAX: usize = 2;
const CHECKPOINT_BYTES: usize = 8 + 12 + 8;
/// Shortest time between two dates for a peer, in milliseconds. Each one costs a commit.
const DATE_EVERY_MS: u64 = SKEW_MS_MAX;
/// No keyspace has this fingerprint.
const NO_ROWS: Fingerprint = Fingerprint([0; 12]);

/// Returns the entry of a Recall frame which says that the sender's fingerprints are those of its store. Version 0.2 ignores it.
pub(crate) fn vouch() -> (String, Fingerprint) {
    (String::new(), NO_ROWS)
}

/// The peer of the entry whose `seq` is the mark of a keyspace.
const MARK: NodeTag = NodeTag([0; 8]);

/// Returns the tag under which the dates of a peer are stored like checkpoints. Version 0.2 takes them for those of an unknown node.
fn dates_of(peer: NodeTag) -> NodeTag {
    NodeTag(peer.0.map(|byte| !byte))
}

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
    all: BTreeMap<String, Vec<Checkpoint>>,
    of_leaves: BTreeMap<String, BTreeMap<NodeTag, Vec<Checkpoint>>>,
}

fn pack<'a>(checkpoints: impl IntoIterator<Item = &'a Checkpoint>) -> Vec<u8> {
    let bytes = |it: &Checkpoint| it.peer.0.into_iter().chain(it.fingerprint.0).chain(it.seq.to_le_bytes());
    checkpoints.into_iter().flat_map(bytes).collect()
}

impl Checkpoints {
    /// Reads the results of [`Checkpoints::add`].
    pub(crate) fn unpack(keyspaces: Vec<(String, Vec<u8>)>) -> Self {
        let checkpoint = |bytes: &[u8]| {
            let (peer, rest) = bytes.split_first_chunk()?;
            let (fingerprint, seq) = rest.split_first_chunk()?;
            let seq = u64::from_le_bytes(seq.try_into().ok()?);
            Some(Checkpoint { peer: NodeTag(*peer), fingerprint: Fingerprint(*fingerprint), seq })
        };
        let all = |packed: &[u8]| packed.chunks(CHECKPOINT_BYTES).filter_map(checkpoint).collect::<Vec<_>>();
        let (of_leaves, others): (Vec<_>, Vec<_>) =
            keyspaces.into_iter().partition(|(key, _)| key.contains('/'));
        let others = others.into_iter().map(|(keyspace, packed)| (keyspace, all(&packed)));
        let mut checkpoints = Self { all: others.collect(), of_leaves: BTreeMap::new() };
        for (key, packed) in of_leaves {
            if let (Some((keyspace, _)), [mark, own @ ..]) = (key.split_once('/'), &all(&packed)[..])
                && let Some(newest) = own.first()
                && checkpoints.mark(keyspace).is_some_and(|current| current.seq == mark.seq)
            {
                checkpoints
                    .of_leaves
                    .entry(keyspace.to_owned())
                    .or_default()
                    .insert(newest.peer, own.to_vec());
            }
        }
        checkpoints
    }

    fn mark(&self, keyspace: &str) -> Option<Checkpoint> {
        self.with(keyspace, MARK).next().copied()
    }

    /// Adds a checkpoint with a leaf. Returns the keys and values for the store. `random` becomes the mark if the keyspace has none.
    pub(crate) fn add_of_leaf(
        &mut self,
        keyspace: &str,
        checkpoint: Checkpoint,
        random: u64,
    ) -> Vec<(String, Vec<u8>)> {
        let mut values = Vec::new();
        let mark = self.mark(keyspace).unwrap_or_else(|| {
            let mark = Checkpoint { peer: MARK, fingerprint: NO_ROWS, seq: random };
            values.push((keyspace.to_owned(), self.add(keyspace, mark)));
            mark
        });
        let own = self.of_leaves.entry(keyspace.to_owned()).or_default().entry(checkpoint.peer).or_default();
        own.insert(0, checkpoint);
        own.truncate(PER_PEER_COUNT_MAX);
        let key = format!("{keyspace}/{:016x}", u64::from_be_bytes(checkpoint.peer.0));
        values.push((key, pack([&mark].into_iter().chain(&*own))));
        values
    }

    /// Adds a checkpoint. Returns all checkpoints of the keyspace for the store.
    pub(crate) fn add(&mut self, keyspace: &str, checkpoint: Checkpoint) -> Vec<u8> {
        let (all, mut count) = (self.all.entry(keyspace.to_owned()).or_default(), 0);
        all.insert(0, checkpoint);
        all.retain(|other| {
            count += usize::from(other.peer == checkpoint.peer);
            other.peer != checkpoint.peer || count <= PER_PEER_COUNT_MAX
        });
        all.truncate(CHECKPOINTS_COUNT_MAX);
        pack(&*all)
    }

    /// Notes that a peer has the same rows at this time. Returns all checkpoints of the keyspace for the store.
    pub(crate) fn add_date(&mut self, keyspace: &str, peer: NodeTag, clock_ms: u64) -> Vec<u8> {
        self.add(keyspace, Checkpoint { peer: dates_of(peer), fingerprint: NO_ROWS, seq: clock_ms })
    }

    /// Returns the last date of a peer, in milliseconds since 1970; 0 if there is none.
    pub(crate) fn date_ms(&self, keyspace: &str, peer: NodeTag) -> u64 {
        self.with(keyspace, dates_of(peer)).next().map_or(0, |date| date.seq)
    }

    pub(crate) fn is_date_due(&self, keyspace: &str, peer: NodeTag, clock_ms: u64) -> bool {
        self.date_ms(keyspace, peer).abs_diff(clock_ms) >= DATE_EVERY_MS
    }

    /// Returns the checkpoints with a peer, the newest first.
    pub(crate) fn with(&self, keyspace: &str, peer: NodeTag) -> impl Iterator<Item = &Checkpoint> {
        let of_leaf = self.of_leaves.get(keyspace).and_then(|leaves| leaves.get(&peer));
        of_leaf
            .into_iter()
            .chain(self.all.get(keyspace))
            .flatten()
            .filter(move |checkpoint| checkpoint.peer == peer)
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

    fn checkpoint(peer: NodeTag, seq: u64) -> Checkpoint {
        Checkpoint { peer, fingerprint: Fingerprint([seq as u8; 12]), seq }
    }

    fn seqs(store: &BTreeMap<String, Vec<u8>>, peer: NodeTag) -> Vec<u64> {
        Checkpoints::unpack(store.clone().into_iter().collect()).with("p~", peer).map(|met| met.seq).collect()
    }

    #[test]
    fn each_leaf_has_a_small_value_with_its_last_checkpoints() {
        let (mut checkpoints, mut store) = (Checkpoints::default(), BTreeMap::new());
        (1..=3).for_each(|seq| store.extend(checkpoints.add_of_leaf("p~", checkpoint(LEAF, seq), 99)));
        for number in 1..=2 * CHECKPOINTS_COUNT_MAX as u64 {
            store.extend(checkpoints.add_of_leaf("p~", checkpoint(NodeTag(number.to_be_bytes()), 5), number));
        }
        assert_eq!(seqs(&store, LEAF), [3, 2]);
        assert!(store.values().all(|value| value.len() <= 3 * CHECKPOINT_BYTES));
    }

    #[test]
    fn checkpoints_of_leaves_are_void_without_their_mark() {
        let (mut checkpoints, mut store) = (Checkpoints::default(), BTreeMap::new());
        store.extend(checkpoints.add_of_leaf("p~", checkpoint(LEAF, 1), 99));
        assert!(checkpoints.forget("p~") && store.remove("p~").is_some());
        assert!(seqs(&store, LEAF).is_empty() && checkpoints.with("p~", LEAF).next().is_none());
        let other = NodeTag([8; 8]);
        store.extend(checkpoints.add_of_leaf("p~", checkpoint(other, 2), 100));
        assert_eq!([seqs(&store, LEAF), seqs(&store, other)], [vec![], vec![2]]);
    }

    #[test]
    fn other_prefixes_have_other_checkpoints() {
        let of = |set| partner(LEAF, &Collections::parse_with_partitions(set).unwrap(), "p~");
        assert_eq!([of("p"), of("*"), of("p,q/a")], [LEAF; 3]);
        let tags = std::collections::BTreeSet::from(["p", "p/a", "p/ab", "p/a,p/b"].map(of));
        assert_eq!(tags.len(), 4);
    }
}
