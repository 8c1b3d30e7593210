//! Documents without history, for collections with `history: latest`.
//!
//! Such a document is one [`Row`]: its present fields with stamps. Nodes send and merge whole rows. The hash of a row is its only head.
//! ADR 17 has the rules.
//!
//! - `row` writes, deletes and merges rows, with the help of `known`. `packed` has their bytes.
//! - `time`: when a row expires and ends. `dating` corrects the dates of writes that a wrong clock has made.
//! - `settings`: which collections have rows.
//! - `shared`: what proves that a peer once had a row.
//!
//! `write::rows` commits rows, `write::expiry_sweep` lets them expire, and `sync::replication::rows` has what the engine knows about them.

mod dating;
mod known;
mod packed;
mod row;
mod settings;
mod shared;
#[cfg(test)]
mod tests;
mod time;

pub use crate::clock::CLOCK_MS_MIN;
pub(crate) use dating::{DateError, DeadlineClock, MARKS_COUNT, Redating};
pub use known::{KnownWrites, WRITERS_COUNT_MAX};
pub use packed::{heads_of, is_row, newest_author};
pub(crate) use row::KEYS_COUNT_MAX;
pub use row::{NewestWrite, REMOVED_FIELDS_COUNT_MAX, Row, RowField};
pub use settings::{CollectionSettings, History, SETTINGS};
pub(crate) use shared::{
    Anchor, AnchoredRows, LINEAGE_UNSTORED_MS_MAX, LineagePoint, nearly_reaches, reaches, short_hash,
};
pub use shared::{Lineage, SharedRows};
pub use time::{END_EVERY_MS, HORIZON_MS, Lifetime, RowExpiry, SKEW_MS_MAX, Stamp};

/// Tells the writer that this node has found a peer with the same rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowNote {
    /// The [keyspace](crate::DocId::keyspace) of the rows.
    pub keyspace: String,
    /// All sync checkpoints of the keyspace, for [`Store::remember`](crate::store::Store::remember).
    pub packed: Vec<u8>,
    /// Number of evicted rows that the engine knows of. A later eviction makes the note void.
    pub evicted_count: u64,
}
