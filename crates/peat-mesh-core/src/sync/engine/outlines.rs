//! Tells a device that may write a collection, but not read it, what has become of its rows.
//!
//! The *outline* of a row has its oldest and newest stamps, and the writes that deletes or expiry have ended. It has no content and no
//! author. It travels in the request for the row, where version 0.2 ignores it.

use bytes::Bytes;

use super::Engine;
use crate::clock::{CLOCK_MS_MIN, STEP_MS_MIN};
use crate::heads::ChangeHash;
use crate::id::{ConnId, DocId, NodeTag};
use crate::latest::{KnownWrites, NewestWrite, Row, Stamp, WRITERS_COUNT_MAX};
use crate::read::{ReadReply, pack_write, unpack_write};
use crate::wire::Want;

/// The byte of a hash that tells what its node and stamp are. It is 0 for a known write.
const KIND_AT: usize = 16;
const GONE: u8 = 1;
const GONE_FLOOR: u8 = 2;
const NEWEST: u8 = 3;
/// When the hub got the newest stamp, if that is from the future.
const AHEAD_SINCE: u8 = 4;
/// The oldest stamp in the row, if that is not the newest one. It tells an old document from a new one with the same id.
const OLDEST: u8 = 5;

fn pack(row: &Row<'_>, changed_ms: u64, device: NodeTag, ended_ms: u64) -> Vec<ChangeHash> {
    let mut gone = row.gone.clone();
    if !row.lifetime().is_live(ended_ms) {
        // The device does not know deadlines of others. Its copy would come back after the row has left the store.
        let own = row.known.writers.iter().find(|(writer, _)| *writer == device);
        gone.add(own.copied().as_slice(), row.known.floor);
    }
    let is_ahead = (CLOCK_MS_MIN..row.newest.stamp.ms().saturating_sub(STEP_MS_MIN)).contains(&changed_ms);
    let since = is_ahead.then_some((AHEAD_SINCE, (NodeTag::default(), Stamp::at(changed_ms))));
    let oldest = Some(row.oldest_stamp()).filter(|stamp| *stamp < row.newest.stamp && !row.is_deleted());
    let oldest = oldest.map(|stamp| (OLDEST, (NodeTag::default(), stamp)));
    let others =
        [(GONE_FLOOR, (NodeTag::default(), gone.floor)), (NEWEST, (row.newest.node, row.newest.stamp))];
    let entry = |(kind, write)| {
        let mut hash = pack_write(write);
        hash.0[KIND_AT] = kind;
        hash
    };
    gone.writers
        .iter()
        .map(|write| (GONE, *write))
        .chain(others)
        .chain(since)
        .chain(oldest)
        .map(entry)
        .collect()
}

/// Returns an outline as a deleted row, with [`AHEAD_SINCE`] as its `until_ms` and [`OLDEST`] as its `deadline_stamp`; `None` if the
/// request has none.
fn unpack(hashes: &[ChangeHash]) -> Option<Bytes> {
    let of_kind = |kind: u8| hashes.iter().filter(move |hash| hash.0[KIND_AT] == kind).map(unpack_write);
    let (node, stamp) = of_kind(NEWEST).next()?;
    let writers: Vec<(NodeTag, Stamp)> = of_kind(GONE).take(WRITERS_COUNT_MAX).collect();
    let mut row = Row { known: KnownWrites::new(&writers, of_kind(GONE_FLOOR).next()?.1), ..Row::default() };
    row.delete(NewestWrite { stamp, node, ..NewestWrite::default() });
    row.until_ms = of_kind(AHEAD_SINCE).next().map_or(0, |(_, stamp)| stamp.ms());
    row.deadline_stamp = of_kind(OLDEST).next().map_or(stamp, |(_, oldest)| oldest.min(stamp));
    Some(row.pack().0)
}

impl Engine {
    /// Returns whether this node may write the collection of a row without reading it, and the peer may do both.
    pub(super) fn is_blind(&self, conn: ConnId, doc: &DocId) -> bool {
        doc.is_row() && self.roster.as_ref().is_some_and(|roster| roster.is_blind(conn, doc))
    }

    /// Adds outlines to the requests for a peer.
    pub(super) fn add_outlines(&self, conn: ConnId, answer: &mut ReadReply) {
        let Some(session) = self.sessions.get(&conn) else { return };
        let ended_ms = self.clocks.ended_ms();
        let is_blind = |doc: &DocId| self.roster.as_ref().is_some_and(|it| it.is_peer_blind_for(conn, doc));
        for want in answer.wants.iter_mut().filter(|want| is_blind(&want.doc)) {
            if let Some(stored) = answer.compared.get(&want.doc)
                && let Some((row, _)) = Row::unpack(&stored.bytes)
            {
                want.have = pack(&row, stored.changed_ms, session.peer.tag(), ended_ms);
            }
        }
    }

    /// Merges the outlines in the requests of a peer.
    pub(super) fn take_outlines(&mut self, now_ms: u64, conn: ConnId, wants: &[Want]) {
        let is_own =
            |want: &&Want| self.is_blind(conn, &want.doc) && self.fingerprints.state(&want.doc).is_some();
        let outlines =
            wants.iter().filter(is_own).filter_map(|want| Some((want.doc.clone(), unpack(&want.have)?)));
        let outlines = outlines.collect();
        self.merge_deletions(now_ms, conn, outlines);
    }
}
