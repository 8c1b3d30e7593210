//! Ranges of the ids in a collection, which a store reads in either direction.

use super::StoredDocument;

/// Greater than each character of an id.
const AFTER_IDS: char = '\x7f';

/// The direction in which a range is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From its start, in ascending order.
    Forward,
    /// From its end, in descending order.
    Backward,
}

impl Direction {
    /// Returns the next item in this direction.
    pub fn next<I: DoubleEndedIterator>(self, items: &mut I) -> Option<I::Item> {
        match self {
            Self::Forward => items.next(),
            Self::Backward => items.next_back(),
        }
    }

    /// Returns the other direction.
    #[must_use]
    pub fn reversed(self) -> Self {
        match self {
            Self::Forward => Self::Backward,
            Self::Backward => Self::Forward,
        }
    }
}

/// A range of ids within one collection. Its ends are any texts, and need not be ids.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdRange {
    /// The first text of the range.
    pub start: String,
    /// The first text after the range.
    pub end: String,
}

impl IdRange {
    /// Returns the range of all ids.
    #[must_use]
    pub fn all() -> Self {
        Self::starting_with("")
    }

    /// Returns the range of the ids that begin with a text.
    #[must_use]
    pub fn starting_with(start: &str) -> Self {
        Self { start: start.to_owned(), end: format!("{start}{AFTER_IDS}") }
    }

    /// Returns the range of one id.
    #[must_use]
    pub fn only(id: &str) -> Self {
        // No text lies between a text and the same text with a zero byte at its end.
        Self { start: id.to_owned(), end: format!("{id}\0") }
    }

    /// Returns whether the range has no other text than its start.
    #[must_use]
    pub fn is_single(&self) -> bool {
        self.end.strip_suffix('\0') == Some(&self.start)
    }

    /// Returns whether the range has no text.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.end <= self.start
    }

    /// Returns whether an id is in the range.
    #[must_use]
    pub fn contains(&self, id: &str) -> bool {
        *self.start <= *id && *id < *self.end
    }

    /// Returns the part that is also in another range.
    #[must_use]
    pub fn within(&self, other: &Self) -> Self {
        Self { start: (&self.start).max(&other.start).clone(), end: (&self.end).min(&other.end).clone() }
    }

    /// Removes a part of the range, and everything that a reader in this direction meets before it.
    pub fn pass(&mut self, part: Self, direction: Direction) {
        match direction {
            Direction::Forward => self.start = part.end,
            Direction::Backward => self.end = part.start,
        }
    }

    /// Removes everything that a reader in this direction meets after an id of the range.
    pub fn stop_at(&mut self, id: &str, direction: Direction) {
        let only = Self::only(id);
        match direction {
            Direction::Forward => self.end = only.end,
            Direction::Backward => self.start = only.start,
        }
    }

    /// Returns both ends as `keyspace/id`.
    #[must_use]
    pub fn addresses(&self, keyspace: &str) -> (String, String) {
        (format!("{keyspace}/{}", self.start), format!("{keyspace}/{}", self.end))
    }
}

/// The first documents of a range.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredBatch {
    /// The documents, in the direction of the read.
    pub documents: Vec<StoredDocument>,
    /// Whether the range has further documents.
    pub has_more: bool,
}

/// The size at which a [`StoredBatch`] ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchSize {
    /// Most documents.
    pub count_max: usize,
    /// The batch ends with the document with which its JSON reaches this size, in bytes.
    pub bytes_target: usize,
}

impl BatchSize {
    /// Returns whether a batch with this many documents and bytes takes no further document.
    #[must_use]
    pub fn is_reached(self, count: usize, json_bytes: usize) -> bool {
        count >= self.count_max || json_bytes >= self.bytes_target
    }
}
