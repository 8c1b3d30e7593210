//! What proves that a peer once had a row of this node. If the peer lacks such a row, it has deleted it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Row;
use crate::id::{DocId, NodeTag};

/// Longest time for which a hub has a new point of its lineage only in memory, in milliseconds.
pub(crate) const LINEAGE_UNSTORED_MS_MAX: u64 = 1_000;

/// Where the rows of a keyspace come from. For each run of a hub, a time on that run's engine clock, in milliseconds: the rows
/// include all that the hub had then, or have deleted it since.
pub type Lineage = BTreeMap<u64, u64>;

/// A run, and a time in it.
pub(crate) type LineagePoint = (u64, u64);

/// A leaf's note of one point in the [`Lineage`] of its hub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Anchor {
    pub(crate) run: u64,
    pub(crate) run_ms: u64,
    /// The last change of the leaf.
    pub(crate) seq: u64,
    /// The time of the leaf, in milliseconds since 1970.
    pub(crate) clock_ms: u64,
    /// The rows that the hub had, too. `None` if the two have only met.
    pub(crate) rows: Option<AnchoredRows>,
}

/// The part of a keyspace that a leaf and its hub have found equal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AnchoredRows {
    pub(crate) fingerprint: [u8; 12],
    /// `None` for the whole keyspace.
    pub(crate) prefixes: Option<Vec<String>>,
    /// The [`short_hash`] of each row that was ahead.
    pub(crate) except: Vec<u32>,
}

/// Returns a hash of an address. A collision only withholds a proof.
pub(crate) fn short_hash(doc: &DocId) -> u32 {
    let [a, b, c, d, ..] = *blake3::hash(doc.as_str().as_bytes()).as_bytes();
    u32::from_be_bytes([a, b, c, d])
}

impl Anchor {
    /// Returns whether the hub had a row whose last change here is `seq`.
    pub(crate) fn covers(&self, doc: &DocId, seq: u64) -> bool {
        self.rows.as_ref().is_some_and(|rows| {
            seq <= self.seq
                && rows.prefixes.as_ref().is_none_or(|all| all.iter().any(|prefix| prefix == doc.prefix()))
                && !rows.except.contains(&short_hash(doc))
        })
    }

    pub(crate) fn point(&self) -> LineagePoint {
        (self.run, self.run_ms)
    }
}

/// Returns whether a lineage includes a point.
pub(crate) fn reaches(lineage: &Lineage, (run, run_ms): LineagePoint) -> bool {
    lineage.get(&run).is_some_and(|end_ms| run_ms <= *end_ms)
}

/// Returns whether a lineage includes a point, or can have missed it in a crash. `all` are the points that the leaf knows.
///
/// A crash only loses the last moment of a run. If more is missing, the hub was restored, and it never had the rows of that point.
pub(crate) fn nearly_reaches(
    lineage: &Lineage,
    point: LineagePoint,
    all: impl IntoIterator<Item = LineagePoint>,
) -> bool {
    let mut of_run = all.into_iter().chain([point]).filter(|(run, _)| *run == point.0);
    reaches(lineage, point)
        || of_run.all(|(run, run_ms)| reaches(lineage, (run, run_ms.saturating_sub(LINEAGE_UNSTORED_MS_MAX))))
}

/// What the ends of a session remember of each other's rows, by [keyspace](DocId::keyspace).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedRows {
    /// The nodes whose own writes the peer must have: the peer itself, and those for which it carries documents to this site.
    pub(crate) writers: Vec<NodeTag>,
    /// The last change of this node at the newest sync checkpoint that both remember.
    pub(crate) seqs: BTreeMap<String, u64>,
    /// At a leaf: its anchors from earlier sessions, the oldest first, and what the hub has of their runs.
    pub(crate) anchors: BTreeMap<String, (Vec<Anchor>, Lineage)>,
}

impl SharedRows {
    /// Returns whether the present data of the peer once included a row whose last change here is `seq`.
    pub(crate) fn peer_had(&self, doc: &DocId, seq: u64) -> bool {
        self.seqs.get(doc.keyspace()).is_some_and(|last| seq <= *last)
            || self.anchors.get(doc.keyspace()).is_some_and(|(anchors, lineage)| {
                anchors.iter().any(|anchor| reaches(lineage, anchor.point()) && anchor.covers(doc, seq))
            })
    }

    /// Returns whether the hubs show no loss around the time at which a row arrived, and all writes of this leaf in it are older.
    /// That is no proof: the leaf was cut off before its next anchor, or the hub crashed before it stored that point.
    pub(crate) fn hub_likely_had(&self, doc: &DocId, seq: u64, row: &Row<'_>, me: NodeTag) -> bool {
        let Some((anchors, lineage)) = self.anchors.get(doc.keyspace()) else { return false };
        let before = || anchors.iter().rev().filter(|anchor| anchor.seq < seq);
        let nearest = anchors.iter().find(|anchor| anchor.covers(doc, seq)).or_else(|| before().next());
        let sent_ms = before().find(|anchor| anchor.covers(doc, 0)).map_or(0, |anchor| anchor.clock_ms);
        nearest
            .is_some_and(|anchor| nearly_reaches(lineage, anchor.point(), anchors.iter().map(Anchor::point)))
            && row.known.writers.iter().all(|(writer, stamp)| *writer != me || stamp.ms() < sent_ms)
    }
}
