//! Positions in the changes of a store, and the lives that they belong to.
//!
//! A life lasts from one start of a node to the next. It has a random number, and its sequence numbers begin at the time in
//! milliseconds. A restored copy of a store begins a new life, so it refuses all positions that came after the copy was made.
//!
//! The lives are in a file beside the store. Without this file, readers with a cursor begin again.

use std::io::{self, Write};
use std::path::Path;
use std::str::FromStr;
use std::{fmt, fs};

use serde::{Deserialize, Serialize};

use crate::private;
use crate::text::decode_lossy;

const FILE: &str = "lives.json";
/// Most lives with changes that are kept. A reader with a cursor of an older life begins again.
const LIVES_COUNT_MAX: usize = 1_024;

/// A position in the changes of one node. Save it as text to continue after a restart.
///
/// Another node does not know it, and neither does a copy of the store from before this position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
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

/// The error for text that is not a cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a cursor, which looks like 00f1e2d3c4b5a697-42")]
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
    pub(crate) fn start(folder: &Path, store: u64, last_seq: u64, now_ms: u64) -> Self {
        let (path, mut lives) = (folder.join(FILE), Self::new(store));
        if let Ok(json) = fs::read(&path) {
            lives.known = serde_json::from_str(&decode_lossy(&json)).unwrap_or_else(|cause| {
                tracing::warn!(file = %path.display(), %cause, "Replacing a damaged file. Readers of events must begin again");
                Vec::new()
            });
        }
        lives.begin(rand::random(), last_seq, now_ms);
        // A node with a full disk must start, too.
        if let Err(cause) = lives.save(&path) {
            tracing::warn!(file = %path.display(), %cause, "Readers of events must begin again after the next start");
        }
        lives
    }

    fn begin(&mut self, random: u64, last_seq: u64, now_ms: u64) {
        // The others made no change that the store has.
        self.known.retain(|life| life.first_seq <= last_seq);
        let first_seq = now_ms.max(last_seq + 1);
        let unused_count = first_seq - 1 - self.changes_count(last_seq);
        self.known.push(Life { random, previous_seq: last_seq, first_seq, unused_count });
        self.known.drain(..self.known.len().saturating_sub(LIVES_COUNT_MAX));
    }

    fn save(&self, path: &Path) -> io::Result<()> {
        let new = path.with_extension("new");
        let mut file = private::create_file().truncate(true).open(&new)?;
        file.write_all(&serde_json::to_vec(&self.known)?)?;
        file.sync_data()?;
        fs::rename(new, path)
    }

    /// Returns the sequence number for the first change of the present life.
    pub(crate) fn first_seq(&self) -> u64 {
        self.known.last().map_or(1, |life| life.first_seq)
    }

    fn life_of(&self, seq: u64) -> Option<&Life> {
        self.known[..self.known.partition_point(|life| life.first_seq <= seq)].last()
    }

    /// Returns the position after a change of this store.
    pub(crate) fn cursor(&self, seq: u64) -> Cursor {
        Cursor { life: self.store ^ self.life_of(seq).map_or(0, |life| life.random), seq }
    }

    /// Returns the number of changes up to this one.
    pub(crate) fn changes_count(&self, seq: u64) -> u64 {
        seq.saturating_sub(self.life_of(seq).map_or(0, |life| life.unused_count))
    }

    /// Returns the sequence number of a position; `None` if this store has never been at this position.
    pub(crate) fn find(&self, position: Resume, last_seq: u64) -> Option<u64> {
        let seq = match position {
            Resume::Cursor(cursor) if cursor != self.cursor(cursor.seq) => return None,
            Resume::Cursor(Cursor { seq, .. }) | Resume::Seq(seq) => seq,
        };
        let is_unused = self.known.iter().any(|life| life.previous_seq < seq && seq < life.first_seq);
        (seq <= last_seq && !is_unused).then_some(seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restarted(lives: &Lives, last_seq: u64, now_ms: u64) -> Lives {
        let mut lives = lives.clone();
        lives.begin(rand::random(), last_seq, now_ms);
        lives
    }

    #[test]
    fn copy_refuses_positions_after_its_last_change() {
        let monday = restarted(&Lives::new(7), 0, 1_000);
        let tuesday = restarted(&monday, 1_005, 2_000);
        // The file of the lives can be newer than the copy of the database.
        for file in [&monday, &tuesday] {
            let restored = restarted(file, 1_002, 3_000);
            for (seq, found) in [(0, Some(0)), (1_002, Some(1_002)), (1_003, None), (2_001, None), (42, None)]
            {
                assert_eq!(restored.find(Resume::Seq(seq), 3_009), found);
                assert_eq!(restored.find(Resume::Cursor(tuesday.cursor(seq)), 3_009), found);
            }
            assert_eq!(restored.changes_count(3_009), 3 + 10);
        }
    }

    #[test]
    fn cursors_need_no_clock() {
        let copy = restarted(&Lives::new(7), 0, 1_000);
        let (lost, restored) = (restarted(&copy, 1_002, 5), restarted(&copy, 1_002, 5));
        assert_eq!(restored.first_seq(), 1_003);
        assert_eq!(restored.find(Resume::Cursor(lost.cursor(1_004)), 1_009), None);
        assert_eq!(restored.find(Resume::Cursor(restored.cursor(1_004)), 1_009), Some(1_004));
    }

    #[test]
    fn only_lives_with_changes_replace_old_ones() {
        let mut lives = restarted(&Lives::new(7), 0, 1_000);
        let (old, many) = (Resume::Cursor(lives.cursor(1_000)), LIVES_COUNT_MAX as u64);
        (0..many).for_each(|number| lives.begin(number, 1_000, 2_000 + number));
        assert_eq!(lives.find(old, 1_000), Some(1_000));
        (0..many).for_each(|number| lives.begin(number, lives.first_seq(), lives.first_seq() + 10));
        assert_eq!(lives.find(old, lives.first_seq()), None);
        assert_eq!(lives.find(Resume::Cursor(lives.cursor(1_000)), lives.first_seq()), Some(1_000));
        assert_eq!(lives.changes_count(lives.first_seq()), many + 2);
    }

    #[test]
    fn corrupt_file_makes_readers_begin_again() {
        let folder = tempfile::tempdir().unwrap();
        let saved = Resume::Cursor(Lives::start(folder.path(), 7, 0, 1_000).cursor(1_001));
        assert_eq!(Lives::start(folder.path(), 7, 1_001, 2_000).find(saved, 1_001), Some(1_001));
        fs::write(folder.path().join(FILE), "[{").unwrap();
        assert_eq!(Lives::start(folder.path(), 7, 1_001, 3_000).find(saved, 1_001), None);
    }
}
