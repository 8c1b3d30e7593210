//! The moments at which this node had the same rows as a peer. They let a node that was away for longer than the horizon adopt deletes.
//!
//! A meeting says: at this sequence number, the rows of this disk had this fingerprint. If the peer remembers the same fingerprint,
//! it had every row that has not changed here since. A row without a deadline that the peer lacks now was deleted there.
//! A restored, replaced or evicted copy does not remember the fingerprint, so nothing is deleted for it.
//!
//! That needs a peer whose fingerprints are those of its store. Version 0.2 can load them from another copy, and does not [`vouch`].
//! So this node notes the date on which such a peer last had the same rows. No deletion after that date can end within the horizon.

use std::collections::BTreeMap;

use crate::id::NodeTag;
use crate::index::fingerprints::Fingerprint;
use crate::latest::SKEW_MS_MAX;

/// Most meetings of one keyspace. The oldest one is dropped first.
const MEETINGS_COUNT_MAX: usize = 4096;
/// Most meetings with one peer. The answer about the last one can be lost.
const PER_PEER_COUNT_MAX: usize = 2;
const MEETING_BYTES: usize = 8 + 12 + 8;
/// Shortest time between two dates for a peer, in milliseconds. Each one costs a commit.
const DATE_EVERY_MS: u64 = SKEW_MS_MAX;
/// No keyspace has this fingerprint.
const NO_ROWS: Fingerprint = Fingerprint([0; 12]);

/// Returns the entry of a Recall frame which says that the sender's fingerprints are those of its store. Version 0.2 ignores it.
pub(super) fn vouch() -> (String, Fingerprint) {
    (String::new(), NO_ROWS)
}

/// Returns the tag under which the dates of a peer are stored like meetings. Version 0.2 takes them for those of an unknown node.
fn dates_of(peer: NodeTag) -> NodeTag {
    NodeTag(peer.0.map(|byte| !byte))
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Meeting {
    pub(super) peer: NodeTag,
    pub(super) fingerprint: Fingerprint,
    pub(super) seq: u64,
}

/// The meetings of each keyspace, the newest first.
#[derive(Debug, Default)]
pub(super) struct Meetings(BTreeMap<String, Vec<Meeting>>);

impl Meetings {
    /// Reads the results of [`Meetings::add`].
    pub(super) fn unpack(keyspaces: Vec<(String, Vec<u8>)>) -> Self {
        let meeting = |bytes: &[u8]| {
            let (peer, rest) = bytes.split_first_chunk()?;
            let (fingerprint, seq) = rest.split_first_chunk()?;
            let seq = u64::from_le_bytes(seq.try_into().ok()?);
            Some(Meeting { peer: NodeTag(*peer), fingerprint: Fingerprint(*fingerprint), seq })
        };
        let all = |packed: &[u8]| packed.chunks(MEETING_BYTES).filter_map(meeting).collect();
        Self(keyspaces.into_iter().map(|(keyspace, packed)| (keyspace, all(&packed))).collect())
    }

    /// Adds a meeting. Returns all meetings of the keyspace for the store.
    pub(super) fn add(&mut self, keyspace: &str, meeting: Meeting) -> Vec<u8> {
        let (all, mut count) = (self.0.entry(keyspace.to_owned()).or_default(), 0);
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

    /// Notes that a peer has the same rows at this time. Returns all meetings of the keyspace for the store.
    pub(super) fn add_date(&mut self, keyspace: &str, peer: NodeTag, clock_ms: u64) -> Vec<u8> {
        self.add(keyspace, Meeting { peer: dates_of(peer), fingerprint: NO_ROWS, seq: clock_ms })
    }

    /// Returns the last date of a peer, in milliseconds since 1970; 0 if there is none.
    pub(super) fn date_ms(&self, keyspace: &str, peer: NodeTag) -> u64 {
        self.with(keyspace, dates_of(peer)).next().map_or(0, |date| date.seq)
    }

    pub(super) fn is_date_due(&self, keyspace: &str, peer: NodeTag, clock_ms: u64) -> bool {
        self.date_ms(keyspace, peer).abs_diff(clock_ms) >= DATE_EVERY_MS
    }

    /// Returns the meetings with a peer, the newest first.
    pub(super) fn with(&self, keyspace: &str, peer: NodeTag) -> impl Iterator<Item = &Meeting> {
        self.0.get(keyspace).into_iter().flatten().filter(move |meeting| meeting.peer == peer)
    }

    pub(super) fn keyspaces(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Forgets a keyspace. Returns whether it had meetings.
    pub(super) fn forget(&mut self, keyspace: &str) -> bool {
        self.0.remove(keyspace).is_some()
    }
}
