//! Documents without history, for collections with `history: latest`.
//!
//! Such a document is one [`Row`]: its present fields with stamps. Nodes send and merge whole rows. The hash of a row is its only head.
//! ADR 17 has the rules.
//!
//! - `row` writes, deletes and merges rows, with the help of `known`. `packed` has their bytes.
//! - `time`: when a row expires and ends, and by which clock.
//! - `settings`: which collections have rows.
//!
//! `write::rows` commits rows, `write::aging` lets them expire, and `sync::rows` has what sessions know about them.

mod known;
mod packed;
mod row;
mod settings;
#[cfg(test)]
mod tests;
mod time;

pub use known::{KnownWrites, WRITERS_COUNT_MAX};
pub use packed::{heads_of, is_row, newest_author};
pub(crate) use row::KEYS_COUNT_MAX;
pub use row::{NewestWrite, REMOVED_FIELDS_COUNT_MAX, Row, RowField};
pub use settings::{CollectionSettings, History, SETTINGS};
pub(crate) use time::RowClock;
pub use time::{CLOCK_MS_MIN, HORIZON_MS, Lifetime, RowExpiry, SKEW_MS_MAX, Stamp};

/// What the sync engine tells the writer about rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowNote {
    /// The slowest clock of the peers has changed.
    Clock {
        /// That clock minus the clock of this node, in milliseconds.
        offset_ms: i64,
    },
    /// This node has found that a peer has the same rows.
    Meetings {
        /// The [shelf](crate::DocId::shelf) of the rows.
        shelf: String,
        /// All meetings of the shelf, for [`Store::remember`](crate::store::Store::remember).
        packed: Vec<u8>,
        /// Number of evicted rows that the engine knows of. A later eviction makes the note void.
        evicted_count: u64,
    },
}
