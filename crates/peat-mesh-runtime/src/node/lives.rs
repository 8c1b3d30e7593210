//! Positions in the changes of a store, and the lives that they belong to.
//!
//! A life lasts from one start of a node to the next. It has a random number. Its sequence numbers begin at the time in
//! milliseconds plus a large number that belongs to the node, so they rise even after the loss of the store, and no two nodes use
//! the same ones. A restored copy of a store begins a new life, so it refuses all positions that came after the copy was made.
//!
//! The lives are in a file beside the store. Without this file, readers with a cursor begin again.

use std::path::Path;
use std::str::FromStr;
use std::{fmt, fs, io};

use peat_mesh_core::EndpointId;
use peat_mesh_core::gaps::ReadPosition;
use peat_mesh_core::latest::CLOCK_MS_MIN;
use serde::{Deserialize, Serialize};

use crate::files::private;
use crate::files::text::decode_lossy;

const FILE: &str = "lives.json";
/// Most lives with changes that are kept. A reader with a cursor of an older life begins again.
const LIVES_COUNT_MAX: usize = 1_024;
/// The numbers of a node begin below this one. That leaves as many again below 2^53, up to which JavaScript counts exactly.
const ORIGIN_SEQ_MAX: u64 = 1 << 52;
/// Most numbers that a life skips if it cannot begin at the time.
const SKIPPED_COUNT_MAX: u64 = 1 << 34;

/// A position in one node's stream of changes. Save it as a string to resume after a restart.
///
/// A cursor is not valid on another node, or on a copy of the store that was made before this position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The number of the life, XOR [`ReadPosition::began_seq`] during a first copy. With another life, that gives an unused number.
    life: u64,
    seq: u64,
}

impl Cursor {
    /// Returns the sequence number of the last change before this position.
    #[must_use]
    pub fn seq(self) -> u64 {
        self.seq
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.life, self.seq)
    }
}

/// The error returned when a string is not a valid cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a cursor; a cursor looks like 00f1e2d3c4b5a697-42")]
pub struct CursorError;

impl FromStr for Cursor {
    type Err = CursorError;

    fn from_str(text: &str) -> Result<Self, CursorError> {
        let (life, seq) = text.split_once('-').ok_or(CursorError)?;
        let life = u64::from_str_radix(life, 16).map_err(|_| CursorError)?;
        Ok(Self { life, seq: seq.parse().map_err(|_| CursorError)? })
    }
}

/// The position after which a reader wants to continue.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Resume {
    Cursor(Cursor),
    /// A sequence number without its life.
    Seq(u64),
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Life {
    random: u64,
    /// The last sequence number in the store at the start.
    previous_seq: u64,
    first_seq: u64,
    /// Numbers below `first_seq` that no change has had.
    unused_count: u64,
}

/// The lives of a store, the oldest first. Changes before the oldest one count as one life with the number of the store.
#[derive(Debug, Clone)]
pub(crate) struct Lives {
    store: u64,
    known: Vec<Life>,
}

impl Lives {
    /// Returns the lives of a store whose sequence numbers have no gaps.
    pub(crate) fn new(store: u64) -> Self {
        Self { store, known: Vec::new() }
    }

    /// Reads the lives in the folder of an open store, and adds the one that begins now.
    pub(crate) fn start(folder: &Path, store: u64, last_seq: u64, node: EndpointId, now_ms: u64) -> Self {
        let (path, mut lives) = (folder.join(FILE), Self::new(store));
        if let Ok(json) = fs::read(&path) {
            lives.known = serde_json::from_str(&decode_lossy(&json)).unwrap_or_else(|cause| {
                tracing::warn!(file = %path.display(), %cause, "Replacing a damaged file. Clients that \
                    follow events must start over");
                Vec::new()
            });
        }
        lives.begin(rand::random(), last_seq, u64::from_be_bytes(node.tag().0) % ORIGIN_SEQ_MAX + now_ms);
        // A node with a full disk must start, too.
        if let Err(cause) = lives.save(&path) {
            tracing::warn!(file = %path.display(), %cause, "Clients that follow events must start over after \
                the next start");
        }
        lives
    }

    fn begin(&mut self, random: u64, last_seq: u64, wanted_seq: u64) {
        // The others made no change that the store has.
        self.known.retain(|life| life.first_seq <= last_seq);
        // The store can be the clone of another node, which continues right after `last_seq`.
        let skipped_count = if last_seq < ORIGIN_SEQ_MAX / 2 * 3 { random % SKIPPED_COUNT_MAX } else { 0 };
        let first_seq = if wanted_seq > last_seq { wanted_seq } else { last_seq + 1 + skipped_count };
        let unused_count = first_seq - 1 - self.changes_count(last_seq);
        self.known.push(Life { random, previous_seq: last_seq, first_seq, unused_count });
        self.known.drain(..self.known.len().saturating_sub(LIVES_COUNT_MAX));
    }

    fn save(&self, path: &Path) -> io::Result<()> {
        private::replace_file(path, |file| file.write_all(&serde_json::to_vec(&self.known)?))
    }

    /// Returns the sequence number for the first change of the present life.
    pub(crate) fn first_seq(&self) -> u64 {
        self.known.last().map_or(1, |life| life.first_seq)
    }

    fn life_of(&self, seq: u64) -> Option<&Life> {
        self.known[..self.known.partition_point(|life| life.first_seq <= seq)].last()
    }

    /// Returns the position after a change of this store.
    pub(crate) fn cursor_at(&self, seq: u64) -> Cursor {
        Cursor { life: self.store ^ self.life_of(seq).map_or(0, |life| life.random), seq }
    }

    /// Returns the cursor of a reader.
    pub(crate) fn cursor(&self, ReadPosition { seq, began_seq }: ReadPosition) -> Cursor {
        Cursor {
            life: self.cursor_at(seq).life ^ if 0 < seq && seq < began_seq { began_seq } else { 0 },
            seq,
        }
    }

    /// Returns the number of changes up to this one.
    pub(crate) fn changes_count(&self, seq: u64) -> u64 {
        seq.saturating_sub(self.life_of(seq).map_or(0, |life| life.unused_count))
    }

    /// Returns a position; `None` if this store has never been there.
    pub(crate) fn find(&self, position: Resume, last_seq: u64) -> Option<ReadPosition> {
        let (seq, began_seq) = match position {
            Resume::Cursor(cursor) => (cursor.seq, cursor.life ^ self.cursor_at(cursor.seq).life),
            // Without its life, a number says nothing about its node.
            Resume::Seq(seq) if seq > 0 && self.life_of(seq).is_none() && self.has_lost_lives() => {
                return None;
            }
            Resume::Seq(seq) => (seq, 0),
        };
        let is_used = |seq: u64| {
            seq <= last_seq && !self.known.iter().any(|life| life.previous_seq < seq && seq < life.first_seq)
        };
        let has_begun = began_seq == 0 || began_seq > seq && is_used(began_seq);
        (is_used(seq) && has_begun).then_some(ReadPosition { seq, began_seq })
    }

    /// Returns whether the numbers before the oldest known life have gaps. Version 0.1 counts from 1.
    fn has_lost_lives(&self) -> bool {
        self.known.first().is_some_and(|life| life.previous_seq >= CLOCK_MS_MIN)
    }
}

#[cfg(test)]
mod tests;
