//! The moments at which this node had the same rows as a peer. They let a node that was away for longer than the horizon adopt deletes.
//!
//! A meeting says: at this sequence number, the rows of this disk had this fingerprint. If the peer remembers the same fingerprint,
//! it had every row that has not changed here since. A row without a deadline that the peer lacks now was deleted there.
//! A restored, replaced or evicted copy does not remember the fingerprint, so nothing is deleted for it.

use std::collections::BTreeMap;

use crate::id::NodeTag;
use crate::index::fingerprints::Fingerprint;

/// Most meetings of one shelf. The oldest one is dropped first.
const MEETINGS_COUNT_MAX: usize = 4096;
/// Most meetings with one peer. The answer about the last one can be lost.
const PER_PEER_COUNT_MAX: usize = 2;
const MEETING_BYTES: usize = 8 + 12 + 8;

#[derive(Debug, Clone, Copy)]
pub(super) struct Meeting {
    pub(super) peer: NodeTag,
    pub(super) fingerprint: Fingerprint,
    pub(super) seq: u64,
}

/// The meetings of each shelf, the newest first.
#[derive(Debug, Default)]
pub(super) struct Meetings(BTreeMap<String, Vec<Meeting>>);

impl Meetings {
    /// Reads the results of [`Meetings::add`].
    pub(super) fn unpack(shelves: Vec<(String, Vec<u8>)>) -> Self {
        let meeting = |bytes: &[u8]| {
            let (peer, rest) = bytes.split_first_chunk()?;
            let (fingerprint, seq) = rest.split_first_chunk()?;
            let seq = u64::from_le_bytes(seq.try_into().ok()?);
            Some(Meeting { peer: NodeTag(*peer), fingerprint: Fingerprint(*fingerprint), seq })
        };
        let all = |packed: &[u8]| packed.chunks(MEETING_BYTES).filter_map(meeting).collect();
        Self(shelves.into_iter().map(|(shelf, packed)| (shelf, all(&packed))).collect())
    }

    /// Adds a meeting. Returns all meetings of the shelf for the store.
    pub(super) fn add(&mut self, shelf: &str, meeting: Meeting) -> Vec<u8> {
        let (all, mut count) = (self.0.entry(shelf.to_owned()).or_default(), 0);
        all.insert(0, meeting);
        all.retain(|other| {
            count += usize::from(other.peer == meeting.peer);
            other.peer != meeting.peer || count <= PER_PEER_COUNT_MAX
        });
        all.truncate(MEETINGS_COUNT_MAX);
        all.iter()
            .flat_map(|it| it.peer.0.into_iter().chain(it.fingerprint.0).chain(it.seq.to_le_bytes()))
            .collect()
    }

    /// Returns the meetings with a peer, the newest first.
    pub(super) fn with(&self, shelf: &str, peer: NodeTag) -> impl Iterator<Item = &Meeting> {
        self.0.get(shelf).into_iter().flatten().filter(move |meeting| meeting.peer == peer)
    }

    pub(super) fn shelves(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Forgets a shelf. Returns whether it had meetings.
    pub(super) fn forget(&mut self, shelf: &str) -> bool {
        self.0.remove(shelf).is_some()
    }
}
