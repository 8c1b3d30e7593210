//! What the request for a row has in the place of hashes: the writes that its sender knows, or an [`Outline`].
//!
//! `node: 8 bytes, stamp: u64, kind: u8, 15 zero bytes`. A known write has kind 0.

use crate::clock::{CLOCK_MS_MIN, STEP_MS_MIN};
use crate::heads::ChangeHash;
use crate::id::NodeTag;
use crate::latest::{KnownWrites, NewestWrite, Row, Stamp, WRITERS_COUNT_MAX};

const KIND_AT: usize = 16;
const GONE: u8 = 1;
const GONE_FLOOR: u8 = 2;
const NEWEST: u8 = 3;
const AHEAD_SINCE: u8 = 4;
const OLDEST: u8 = 5;

/// What has become of a row, for a device that may write it but not read it. Has no content and no author.
pub(crate) struct Outline {
    /// The writes that deletes or expiry have ended.
    gone: KnownWrites,
    newest: (NodeTag, Stamp),
    /// When the hub got the newest stamp, if that is from the future. The device raises its stamps after this time.
    ahead_since: Option<Stamp>,
    /// The oldest stamp in the row, if that is not the newest one. It tells an old document from a new one with the same id.
    oldest: Option<Stamp>,
}

impl Outline {
    pub(crate) fn of(row: &Row<'_>, changed_ms: u64, device: NodeTag, now_ms: u64, ended_ms: u64) -> Self {
        let own = row.known.writers.iter().find(|(writer, _)| *writer == device);
        let mut gone = row.gone.clone();
        if !row.lifetime().is_live(ended_ms) {
            // The device does not know deadlines of others. Its copy would come back after the row has left the store.
            gone.add(own.copied().as_slice(), row.known.floor);
        }
        let is_ahead =
            (CLOCK_MS_MIN..row.newest.stamp.ms().saturating_sub(STEP_MS_MIN)).contains(&changed_ms);
        // If the time has gone back, a write that seems later can be one that the newest write has replaced. The device sees that only
        // while these stamps are in the future.
        let settled_ms = own.filter(|_| row.newest.stamp.ms() <= now_ms).map_or(0, |(_, stamp)| stamp.ms());
        Self {
            gone,
            newest: (row.newest.node, row.newest.stamp),
            ahead_since: is_ahead.then_some(Stamp::at(changed_ms.max(settled_ms))),
            oldest: Some(row.oldest_stamp()).filter(|stamp| *stamp < row.newest.stamp && !row.is_deleted()),
        }
    }

    pub(crate) fn encode(&self) -> Vec<ChangeHash> {
        let entry = |kind, write| {
            let mut hash = pack_write(write);
            hash.0[KIND_AT] = kind;
            hash
        };
        let nobody = NodeTag::default();
        let mut hashes: Vec<_> = self.gone.writers.iter().map(|write| entry(GONE, *write)).collect();
        hashes.extend([entry(GONE_FLOOR, (nobody, self.gone.floor)), entry(NEWEST, self.newest)]);
        hashes.extend(self.ahead_since.map(|stamp| entry(AHEAD_SINCE, (nobody, stamp))));
        hashes.extend(self.oldest.map(|stamp| entry(OLDEST, (nobody, stamp))));
        hashes
    }

    /// Returns `None` if the request has no outline.
    pub(crate) fn decode(hashes: &[ChangeHash]) -> Option<Self> {
        let of_kind = |kind: u8| hashes.iter().filter(move |hash| hash.0[KIND_AT] == kind).map(unpack_write);
        let stamp = |kind| of_kind(kind).next().map(|(_, stamp)| stamp);
        let writers: Vec<_> = of_kind(GONE).take(WRITERS_COUNT_MAX).collect();
        Some(Self {
            gone: KnownWrites::new(&writers, stamp(GONE_FLOOR)?),
            newest: of_kind(NEWEST).next()?,
            ahead_since: stamp(AHEAD_SINCE),
            oldest: stamp(OLDEST),
        })
    }

    /// Returns the deleted row that the writer merges, with `ahead_since` as its `until_ms` and `oldest` as its `deadline_stamp`.
    pub(crate) fn into_tombstone(self) -> Row<'static> {
        let (node, stamp) = self.newest;
        let mut row = Row { known: self.gone, ..Row::default() };
        row.delete(NewestWrite { stamp, node, ..NewestWrite::default() });
        row.until_ms = self.ahead_since.map_or(0, Stamp::ms);
        row.deadline_stamp = self.oldest.map_or(stamp, |oldest| oldest.min(stamp));
        row
    }
}

/// Returns a node and its stamp in the place of a hash.
pub(crate) fn pack_write((node, stamp): (NodeTag, Stamp)) -> ChangeHash {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&node.0);
    hash[8..16].copy_from_slice(&stamp.0.to_be_bytes());
    ChangeHash(hash)
}

pub(crate) fn unpack_write(hash: &ChangeHash) -> (NodeTag, Stamp) {
    let words = hash.0.as_chunks::<8>().0;
    (NodeTag(words[0]), Stamp(u64::from_be_bytes(words[1])))
}
