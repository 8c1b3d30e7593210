//! Writes and reads columns as Automerge stores them.
//!
//! A column has one value for each row, and repeats are stored once. A run has one of three forms: a positive length and one
//! value, a negative length and that many different values, or 0 and the number of empty rows. Numbers are LEB128.

use std::borrow::Cow;
use std::io::Read;
use std::str;

use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};

use super::claims::{ChunkReader, DEFLATED};

/// Smallest column that is deflated in a saved document, in bytes. Automerge uses the same value.
const DEFLATE_BYTES_MIN: usize = 256;

/// Room that a column gets at first, in bytes. Most columns of small changes need no more, and growing takes a lock.
pub(crate) const COLUMN_BYTES_MIN: usize = 64;

/// The ids of the columns of operations. The lower four bits are the type, and columns are sorted by their id.
pub(crate) mod ids {
    pub(crate) const OBJECT_ACTORS: u64 = 0x01;
    pub(crate) const OBJECTS: u64 = 0x02;
    pub(crate) const ELEMENT_ACTORS: u64 = 0x11;
    pub(crate) const ELEMENTS: u64 = 0x13;
    pub(crate) const KEYS: u64 = 0x15;
    /// Only in saved documents.
    pub(crate) const ACTORS: u64 = 0x21;
    /// Only in saved documents.
    pub(crate) const NUMBERS: u64 = 0x23;
    pub(crate) const INSERTS: u64 = 0x34;
    pub(crate) const ACTIONS: u64 = 0x42;
    pub(crate) const METAS: u64 = 0x56;
    pub(crate) const VALUES: u64 = 0x57;
    /// Only in changes: how many operations each one replaces.
    pub(crate) const PREDECESSORS: u64 = 0x70;
    /// Only in saved documents: how many operations replace each one.
    pub(crate) const SUCCESSORS: u64 = 0x80;
    /// Added to the id of predecessors or successors: the column with their actors.
    pub(crate) const THEIR_ACTORS: u64 = 0x01;
    /// Added to the id of predecessors or successors: the column with their numbers.
    pub(crate) const THEIR_NUMBERS: u64 = 0x03;
}

/// The ids of the columns with properties of changes. The lower four bits are the type.
pub(crate) mod change_ids {
    pub(crate) const ACTOR: u64 = 0x01;
    pub(crate) const SEQ: u64 = 0x03;
    pub(crate) const LAST_OPERATION: u64 = 0x13;
    pub(crate) const TIME: u64 = 0x23;
    pub(crate) const MESSAGE: u64 = 0x35;
    pub(crate) const DEPENDENCIES: u64 = 0x40;
    pub(crate) const DEPENDENCY_INDEXES: u64 = 0x43;
    pub(crate) const EXTRA: u64 = 0x56;
}

/// The actions of operations.
pub(crate) mod actions {
    pub(crate) const MAKE_MAP: u64 = 0;
    pub(crate) const PUT: u64 = 1;
    pub(crate) const MAKE_LIST: u64 = 2;
    pub(crate) const DELETE: u64 = 3;
    pub(crate) const MAKE_TEXT: u64 = 4;
    pub(crate) const INCREMENT: u64 = 5;
}

/// The types of scalars.
pub(crate) mod types {
    pub(crate) const NULL: u64 = 0;
    pub(crate) const FALSE: u64 = 1;
    pub(crate) const TRUE: u64 = 2;
    pub(crate) const UINT: u64 = 3;
    pub(crate) const INT: u64 = 4;
    pub(crate) const FLOAT: u64 = 5;
    pub(crate) const STRING: u64 = 6;
    pub(crate) const BYTES: u64 = 7;
    pub(crate) const COUNTER: u64 = 8;
    pub(crate) const TIMESTAMP: u64 = 9;
}

/// A value that a column of runs can have.
pub(crate) trait Value<'a>: Copy + PartialEq {
    fn put(self, bytes: &mut Vec<u8>);
    fn read(bytes: &mut ChunkReader<'a>) -> Option<Self>;
}

impl Value<'_> for u64 {
    fn put(self, bytes: &mut Vec<u8>) {
        put_unsigned(bytes, self);
    }

    fn read(bytes: &mut ChunkReader<'_>) -> Option<Self> {
        bytes.unsigned().ok()
    }
}

impl Value<'_> for i64 {
    fn put(self, bytes: &mut Vec<u8>) {
        put_signed(bytes, self);
    }

    fn read(bytes: &mut ChunkReader<'_>) -> Option<Self> {
        bytes.signed().ok()
    }
}

impl<'a> Value<'a> for &'a str {
    fn put(self, bytes: &mut Vec<u8>) {
        put_prefixed(bytes, self.as_bytes());
    }

    fn read(bytes: &mut ChunkReader<'a>) -> Option<Self> {
        str::from_utf8(bytes.prefixed().ok()?).ok()
    }
}

impl<'a> Value<'a> for &'a [u8] {
    fn put(self, bytes: &mut Vec<u8>) {
        put_prefixed(bytes, self);
    }

    fn read(bytes: &mut ChunkReader<'a>) -> Option<Self> {
        bytes.prefixed().ok()
    }
}

/// Writes a column of runs.
#[derive(Debug)]
pub(crate) struct Runs<T> {
    bytes: Vec<u8>,
    /// The value of the last rows.
    last: Option<T>,
    /// The number of rows with this value, which are not in `bytes` yet.
    count: u64,
    /// Where a run of different values begins in `bytes`, with one byte for its length.
    different_at: usize,
    /// The number of values in this run.
    different_count: u64,
}

impl<T> Default for Runs<T> {
    fn default() -> Self {
        Self { bytes: Vec::new(), last: None, count: 0, different_at: 0, different_count: 0 }
    }
}

impl<'a, T: Value<'a>> Runs<T> {
    /// Adds this value `count` times.
    pub(crate) fn push(&mut self, value: Option<T>, count: u64) {
        if value == self.last {
            self.count += count;
        } else if count > 0 {
            self.end_rows();
            (self.last, self.count) = (value, count);
        }
    }

    fn end_rows(&mut self) {
        if self.count > 0 && self.bytes.is_empty() {
            self.bytes = Vec::with_capacity(COLUMN_BYTES_MIN);
        }
        match (self.last, self.count) {
            (_, 0) => {}
            (Some(value), 1) => {
                if self.different_count == 0 {
                    self.different_at = self.bytes.len();
                    self.bytes.push(0);
                }
                self.different_count += 1;
                value.put(&mut self.bytes);
            }
            (Some(value), count) => {
                self.end_different();
                put_signed(&mut self.bytes, count.cast_signed());
                value.put(&mut self.bytes);
            }
            (None, count) => {
                self.end_different();
                self.bytes.push(0);
                put_unsigned(&mut self.bytes, count);
            }
        }
    }

    fn end_different(&mut self) {
        if self.different_count > 0 {
            let end = self.bytes.len();
            put_signed(&mut self.bytes, -self.different_count.cast_signed());
            if let [length] = self.bytes[end..] {
                self.bytes[self.different_at] = length;
                self.bytes.truncate(end);
            } else {
                let length = self.bytes.split_off(end);
                self.bytes.splice(self.different_at..=self.different_at, length);
            }
            self.different_count = 0;
        }
    }

    /// Returns the column. It is empty if all rows are.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        if !self.bytes.is_empty() || self.last.is_some() {
            self.end_rows();
            self.end_different();
        }
        self.bytes
    }
}

/// Returns a column that has the same value in all rows.
pub(crate) fn same<'a>(value: impl Value<'a>, count: u64) -> Vec<u8> {
    let mut runs = Runs::default();
    runs.push(Some(value), count);
    runs.finish()
}

/// Writes a column that has the difference of each number to the one before.
#[derive(Debug, Default)]
pub(crate) struct Differences {
    runs: Runs<i64>,
    last: i64,
}

impl Differences {
    pub(crate) fn push(&mut self, number: Option<i64>) {
        self.runs.push(number.map(|number| number.wrapping_sub(self.last)), 1);
        self.last = number.unwrap_or(self.last);
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.runs.finish()
    }
}

/// Writes a column of booleans, which alternates between counts of `false` and of `true`.
#[derive(Debug, Default)]
pub(crate) struct Switches {
    bytes: Vec<u8>,
    last: bool,
    count: u64,
}

impl Switches {
    /// Adds this value `count` times.
    pub(crate) fn push(&mut self, value: bool, count: u64) {
        if value == self.last {
            self.count += count;
        } else if count > 0 {
            put_unsigned(&mut self.bytes, self.count);
            (self.last, self.count) = (value, count);
        }
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        if self.count > 0 {
            put_unsigned(&mut self.bytes, self.count);
        }
        self.bytes
    }
}

/// Reads a column of runs. A column that is invalid or ends too early continues with empty rows.
pub(crate) struct ColumnReader<'a, T> {
    rest: ChunkReader<'a>,
    /// The value of the next rows.
    next: Option<T>,
    /// The number of rows with this value.
    count: u64,
    /// The number of different values that follow.
    different_count: u64,
}

impl<'a, T: Value<'a>> ColumnReader<'a, T> {
    pub(crate) fn new(column: &'a [u8]) -> Self {
        Self { rest: ChunkReader(column), next: None, count: 0, different_count: 0 }
    }

    /// Returns the value of the next row.
    pub(crate) fn next(&mut self) -> Option<T> {
        self.take(1).0
    }

    /// Returns the value of the next rows, and their number, which is at most `count_max`.
    pub(crate) fn take(&mut self, count_max: u64) -> (Option<T>, u64) {
        if self.count == 0 {
            (self.next, self.count) = self.run().unwrap_or((None, u64::MAX));
        }
        let count = count_max.min(self.count);
        self.count -= count;
        (self.next, count)
    }

    pub(crate) fn skip(&mut self, mut count: u64) {
        while count > 0 {
            count -= self.take(count).1;
        }
    }

    fn run(&mut self) -> Option<(Option<T>, u64)> {
        if self.different_count == 0 {
            let length = self.rest.signed().ok()?;
            match length {
                0 => return Some((None, self.rest.unsigned().ok()?)),
                1.. => return Some((Some(T::read(&mut self.rest)?), length.cast_unsigned())),
                _ => self.different_count = length.unsigned_abs(),
            }
        }
        self.different_count -= 1;
        Some((Some(T::read(&mut self.rest)?), 1))
    }
}

/// Reads a column of [`Differences`].
pub(crate) struct Sums<'a> {
    rows: ColumnReader<'a, i64>,
    last: i64,
}

impl<'a> Sums<'a> {
    pub(crate) fn new(column: &'a [u8]) -> Self {
        Self { rows: ColumnReader::new(column), last: 0 }
    }

    /// Returns the number in the next row.
    pub(crate) fn next(&mut self) -> Option<i64> {
        self.last = self.last.checked_add(self.rows.next()?)?;
        Some(self.last)
    }
}

/// Reads a column of [`Switches`].
pub(crate) struct Booleans<'a> {
    rest: ChunkReader<'a>,
    next: bool,
    /// The number of rows with the value `next`.
    count: u64,
}

impl<'a> Booleans<'a> {
    pub(crate) fn new(column: &'a [u8]) -> Self {
        Self { rest: ChunkReader(column), next: true, count: 0 }
    }

    /// Returns the value of the next row; `None` after the last one.
    pub(crate) fn next(&mut self) -> Option<bool> {
        while self.count == 0 {
            (self.next, self.count) = (!self.next, self.rest.unsigned().ok()?);
        }
        self.count -= 1;
        Some(self.next)
    }
}

/// Returns the columns in `list`, whose bytes come next in `body`.
pub(crate) fn take<'a>(
    mut list: ChunkReader<'a>,
    body: &mut ChunkReader<'a>,
) -> Option<Vec<(u64, &'a [u8])>> {
    let mut columns = Vec::new();
    while !list.0.is_empty() {
        let (id, length) = (list.unsigned().ok()?, list.unsigned().ok()?);
        columns.push((id, body.take(length).ok()?));
    }
    Some(columns)
}

/// The ids and bytes of columns, none of them deflated.
pub(crate) struct Inflated<'a>(Vec<(u64, Cow<'a, [u8]>)>);

impl<'a> Inflated<'a> {
    /// Inflates the columns of a chunk that [`claims`](super::claims) has checked.
    pub(crate) fn new(columns: &[(u64, &'a [u8])]) -> Option<Self> {
        let inflated = columns.iter().map(|(id, bytes)| {
            if id & DEFLATED == 0 {
                return Some((*id, Cow::Borrowed(*bytes)));
            }
            let mut inflated = Vec::new();
            DeflateDecoder::new(*bytes).read_to_end(&mut inflated).ok()?;
            Some((id & !DEFLATED, Cow::Owned(inflated)))
        });
        inflated.collect::<Option<_>>().map(Self)
    }

    /// Returns a column, which is empty if the chunk lacks it.
    pub(crate) fn get(&self, id: u64) -> &[u8] {
        self.iter().find(|column| column.0 == id).unwrap_or_default().1
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.0.iter().map(|(id, bytes)| (*id, &bytes[..]))
    }
}

/// Returns the id and the bytes of a deflated column; `None` if the column is too small for that.
pub(crate) fn deflate(id: u64, bytes: &[u8]) -> Option<(u64, Vec<u8>)> {
    (bytes.len() >= DEFLATE_BYTES_MIN).then(|| {
        let mut deflated = Vec::new();
        // Reading from memory does not fail.
        _ = DeflateEncoder::new(bytes, Compression::default()).read_to_end(&mut deflated);
        (id | DEFLATED, deflated)
    })
}

/// Writes the ids and lengths of columns.
pub(crate) fn put_list<'a>(bytes: &mut Vec<u8>, columns: impl Iterator<Item = (u64, &'a [u8])> + Clone) {
    put_unsigned(bytes, columns.clone().count() as u64);
    for (id, column) in columns {
        put_unsigned(bytes, id);
        put_unsigned(bytes, column.len() as u64);
    }
}

pub(crate) fn put_prefixed(bytes: &mut Vec<u8>, value: &[u8]) {
    put_unsigned(bytes, value.len() as u64);
    bytes.extend_from_slice(value);
}

pub(crate) fn put_unsigned(bytes: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        bytes.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

pub(crate) fn put_signed(bytes: &mut Vec<u8>, mut number: i64) {
    // The highest of the 7 bits in the last byte is the sign.
    while !(-0x40..0x40).contains(&number) {
        bytes.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    bytes.push((number & 0x7f) as u8);
}
