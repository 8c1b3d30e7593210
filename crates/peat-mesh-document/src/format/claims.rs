//! Counts what an Automerge chunk claims to hold, before Automerge reads the chunk.
//!
//! Automerge keeps operations and changes in columns, and a column repeats a value: 12 bytes are enough to claim
//! 2⁶² operations. Automerge iterates over all of them and allocates memory for them. Columns of a document can also
//! be deflated, which makes them up to 1,000 times smaller. So a chunk of 100 bytes could stop a node. [`check`]
//! reads only the lengths of the runs, in time proportional to the bytes of the columns.
//!
//! ```text
//! change:    dependencies │ actor │ sequence number, first operation, time │ message │ other actors
//!            │ list of columns │ columns │ extra bytes
//! document:  actors │ heads │ list of columns of changes │ list of columns of operations
//!            │ columns of changes │ columns of operations │ positions of the heads
//! ```

use std::io::Read;

use automerge::ChangeHash;
use flate2::bufread::DeflateDecoder;

use super::checked;
use super::chunks::{self, Chunk, ChunkKind};
use crate::{DocumentError, limits, memory};

/// The cause for which a chunk is refused.
type Reason = &'static str;

pub(crate) const CUT_OFF: Reason = "a chunk ends too early";
pub(crate) const NUMBER: Reason = "a number in a chunk has more than 64 bits";
pub(crate) const ACTORS: Reason = "a chunk names too many actors";
pub(crate) const COLUMNS: Reason = "a chunk has too many columns";
pub(crate) const ROWS: Reason = "a chunk claims too many operations or changes";
pub(crate) const BYTES: Reason = "a chunk is too large after inflating";
pub(crate) const DEFLATE: Reason = "a column cannot be inflated";
pub(crate) const CLOCKS: Reason = "a document has too many changes of too many actors";
pub(crate) const UNKNOWN_ACTOR: Reason = "an operation names an actor that its chunk does not list";
pub(crate) const VALUES: Reason = "a chunk has fewer bytes than its values need";
pub(crate) const MARKS: Reason = "marks in a text are not supported";

/// Size of a change hash, in bytes.
const HASH_BYTES: u64 = 32;
/// The bit of a column id that marks a deflated column.
pub(crate) const DEFLATED: u64 = 0b1000;
/// The id of the column with the actions of operations, in changes and in documents.
const ACTION_COLUMN: u64 = 0x42;
/// The action of an operation that formats a range of text.
const MARK: u64 = 7;

/// What a chunk or document holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) changes: u64,
    pub(crate) operations: u64,
    /// Operations that are in single changes, and not in a saved document.
    pub(crate) loose_operations: u64,
    /// Size of all columns after inflating, in bytes.
    pub(crate) bytes: u64,
}

impl Size {
    pub(crate) fn of_change(operations: u64, bytes: u64) -> Self {
        Self { changes: 1, operations, loose_operations: operations, bytes }
    }

    /// Returns an estimate of the memory that Automerge needs for the changes if it gets all of them at once, in bytes.
    pub(crate) fn changes_bytes(self) -> u64 {
        self.changes * CHANGE_WORK_BYTES + self.loose_operations * LOOSE_OPERATION_WORK_BYTES
    }

    /// Returns whether Automerge must get this through a [`OpSet`](crate::OpSet).
    pub(crate) fn needs_op_set(self) -> bool {
        self.changes_bytes() > limits::CHANGES_WORK_BYTES_MAX || !self.loads_at_once()
    }

    /// Returns whether the process has the memory with which Automerge reads these operations from one saved document.
    pub(crate) fn loads_at_once(self) -> bool {
        memory::fits(self.operations * OPERATION_WORK_BYTES)
    }

    /// Returns an estimate of the memory that a [`OpSet`](crate::OpSet) needs to read and save this, in bytes.
    pub(crate) fn op_set_bytes(self) -> u64 {
        self.operations * OPERATION_OP_SET_BYTES + self.changes * CHANGE_OP_SET_BYTES + 3 * self.bytes
    }

    /// Returns an estimate of the memory that Automerge needs to read this, in bytes.
    pub(crate) fn work_bytes(self) -> u64 {
        self.operations * OPERATION_WORK_BYTES + self.changes * CHANGE_WORK_BYTES + 2 * self.bytes
    }

    /// Returns an estimate of the memory for loading this and comparing two of its versions, in bytes.
    pub(crate) fn past_bytes(self) -> u64 {
        self.work_bytes() + self.operations * OPERATION_VIEW_BYTES + 4 * self.bytes
    }

    /// Returns an estimate of the time that Automerge needs to read this, in microseconds.
    pub(crate) fn read_us(self) -> u64 {
        2 * self.operations + 5 * self.changes
    }
}

impl std::iter::Sum for Size {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::default(), |one, other| Self {
            changes: one.changes + other.changes,
            operations: one.operations + other.operations,
            loose_operations: one.loose_operations + other.loose_operations,
            bytes: one.bytes + other.bytes,
        })
    }
}

/// Estimated memory that Automerge needs to read an operation, in bytes.
const OPERATION_WORK_BYTES: u64 = 100;
/// Estimated memory that Automerge needs to read a change without its operations, in bytes.
const CHANGE_WORK_BYTES: u64 = 2400;
/// Estimated memory that Automerge needs to apply an operation of a single change, in bytes.
pub(crate) const LOOSE_OPERATION_WORK_BYTES: u64 = 600;
/// Estimated memory of an operation in the tree of a version, in bytes.
const OPERATION_VIEW_BYTES: u64 = 250;
/// Estimated memory of an operation in an op set that is saved, in bytes.
const OPERATION_OP_SET_BYTES: u64 = 36;
/// Estimated memory of a change without its operations in an op set, in bytes.
const CHANGE_OP_SET_BYTES: u64 = 200;

/// Refuses a chunk that claims more than the limits allow. Returns its size.
///
/// Marks are refused, too: no node makes or shows them, and some of them make a saved document impossible to load.
pub(crate) fn check(chunk: Chunk<'_>) -> Result<Size, DocumentError> {
    let read = |free_rows: u64| {
        let rows_max = free_rows + chunk.bytes.len() as u64;
        ChunkClaims { rows_max, actors: 0, bytes: 0, inflater: None }.read(chunk).map_err(chunks::bad)
    };
    match chunk.kind {
        ChunkKind::Change => read(limits::CHANGE_ROWS_COUNT_MAX),
        ChunkKind::Document => checked::size(chunk.bytes, || read(limits::SNAPSHOT_ROWS_COUNT_MAX)),
    }
}

/// Returns the heads of a saved document; `None` for a single change.
pub(crate) fn heads(chunk: Chunk<'_>) -> Option<Vec<ChangeHash>> {
    if chunk.kind != ChunkKind::Document {
        return None;
    }
    let read = || {
        let mut body = ChunkReader(chunk.bytes.get(chunks::FIXED_BYTES..).ok_or(CUT_OFF)?);
        body.unsigned()?;
        body.actors()?;
        body.hashes()
    };
    let (hashes, _) = read().ok()?.as_chunks();
    Some(hashes.iter().copied().map(ChangeHash).collect())
}

struct ChunkClaims<'a> {
    rows_max: u64,
    /// Number of actors that the chunk lists.
    actors: u64,
    /// Total size of the columns so far, in bytes: inflated, and repeated texts counted each time.
    bytes: u64,
    /// Reused for all columns, because a new inflater allocates memory.
    inflater: Option<DeflateDecoder<&'a [u8]>>,
}

impl<'a> ChunkClaims<'a> {
    fn read(&mut self, chunk: Chunk<'a>) -> Result<Size, Reason> {
        let mut body = ChunkReader(chunk.bytes.get(chunks::FIXED_BYTES..).ok_or(CUT_OFF)?);
        body.unsigned()?; // The length, which `chunks` has checked.
        match chunk.kind {
            ChunkKind::Change => {
                body.hashes()?;
                body.prefixed()?;
                body.unsigned()?;
                body.unsigned()?;
                body.signed()?;
                body.prefixed()?;
                self.actors = 1 + body.actors()?;
                let operations = body.columns()?;
                let operations = self.columns(operations, &mut body)?;
                Ok(Size::of_change(operations, self.bytes))
            }
            ChunkKind::Document => {
                self.actors = body.actors()?;
                body.hashes()?;
                let (changes, operations) = (body.columns()?, body.columns()?);
                let changes = self.columns(changes, &mut body)?;
                if changes * self.actors > limits::CHUNK_CLOCKS_COUNT_MAX {
                    return Err(CLOCKS);
                }
                let operations = self.columns(operations, &mut body)?;
                Ok(Size { changes, operations, loose_operations: 0, bytes: self.bytes })
            }
        }
    }

    /// Checks the columns in `list`, whose bytes come next in `body`. Returns the number of rows in the longest one.
    fn columns(&mut self, mut list: ChunkReader<'a>, body: &mut ChunkReader<'a>) -> Result<u64, Reason> {
        let mut inflated = Vec::new();
        let (mut rows_max, mut value_bytes) = (0, 0);
        while !list.0.is_empty() {
            let (id, length) = (list.unsigned()?, list.unsigned()?);
            let packed = body.take(length)?;
            let column = if id & DEFLATED == 0 {
                packed
            } else {
                self.inflate(packed, &mut inflated)?;
                &inflated
            };
            self.add(column.len() as u64)?;
            let id = id & !DEFLATED;
            let rest = ChunkReader(column);
            // The lower three bits are the type.
            let rows = match id & 0b111 {
                1 => rest
                    .runs(|row, _| if row.unsigned()? < self.actors { Ok(()) } else { Err(UNKNOWN_ACTOR) }),
                3 => rest.runs(|row, _| row.signed().map(drop)),
                4 => rest.switches(),
                5 => rest.runs(|row, count| self.add(count.saturating_mul(row.prefixed()?.len() as u64))),
                6 => rest.runs(|row, count| {
                    // The upper bits are the length of a value in the next column.
                    value_bytes = count.saturating_mul(row.unsigned()? >> 4).saturating_add(value_bytes);
                    Ok(())
                }),
                7 if value_bytes > column.len() as u64 => Err(VALUES),
                7 => {
                    value_bytes = 0;
                    Ok(0)
                }
                _ => rest.runs(|row, _| {
                    if row.unsigned()? == MARK && id == ACTION_COLUMN { Err(MARKS) } else { Ok(()) }
                }),
            }?;
            if rows > self.rows_max {
                return Err(ROWS);
            }
            rows_max = rows_max.max(rows);
        }
        if value_bytes > 0 { Err(VALUES) } else { Ok(rows_max) }
    }

    fn inflate(&mut self, column: &'a [u8], inflated: &mut Vec<u8>) -> Result<(), Reason> {
        let inflater = self.inflater.get_or_insert_with(|| DeflateDecoder::new(&[]));
        inflater.reset(column);
        inflated.clear();
        // One byte more than the limit, so that a longer column is detected.
        let room = limits::CHUNK_INFLATED_BYTES_MAX - self.bytes + 1;
        inflater.take(room).read_to_end(inflated).map(drop).map_err(|_| DEFLATE)
    }

    fn add(&mut self, bytes: u64) -> Result<(), Reason> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > limits::CHUNK_INFLATED_BYTES_MAX { Err(BYTES) } else { Ok(()) }
    }
}

/// The bytes that are not parsed yet.
#[derive(Clone, Copy)]
pub(crate) struct ChunkReader<'a>(pub(crate) &'a [u8]);

impl<'a> ChunkReader<'a> {
    pub(crate) fn take(&mut self, bytes: u64) -> Result<&'a [u8], Reason> {
        let at = usize::try_from(bytes).map_err(|_| CUT_OFF)?;
        let (taken, rest) = self.0.split_at_checked(at).ok_or(CUT_OFF)?;
        self.0 = rest;
        Ok(taken)
    }

    fn byte(&mut self) -> Result<u8, Reason> {
        let (byte, rest) = self.0.split_first().ok_or(CUT_OFF)?;
        self.0 = rest;
        Ok(*byte)
    }

    /// Reads an unsigned LEB128 number.
    pub(crate) fn unsigned(&mut self) -> Result<u64, Reason> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            if shift == 63 && byte > 1 {
                break;
            }
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(NUMBER)
    }

    /// Reads a signed LEB128 number. The sign is the highest of the 7 bits in the last byte.
    pub(crate) fn signed(&mut self) -> Result<i64, Reason> {
        let mut number = 0;
        for shift in (0..i64::BITS).step_by(7) {
            let byte = self.byte()?;
            if shift == 63 && byte != 0 && byte != 0x7f {
                break;
            }
            number |= i64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                let is_negative = byte & 0x40 != 0 && shift < 63;
                return Ok(if is_negative { number | (-1 << (shift + 7)) } else { number });
            }
        }
        Err(NUMBER)
    }

    /// Reads a length and that many bytes.
    pub(crate) fn prefixed(&mut self) -> Result<&'a [u8], Reason> {
        let length = self.unsigned()?;
        self.take(length)
    }

    pub(crate) fn hashes(&mut self) -> Result<&'a [u8], Reason> {
        let count = self.unsigned()?;
        self.take(count.saturating_mul(HASH_BYTES))
    }

    /// Returns the number of actors.
    pub(crate) fn actors(&mut self) -> Result<u64, Reason> {
        let count = self.unsigned()?;
        if count > limits::CHUNK_ACTORS_COUNT_MAX {
            return Err(ACTORS);
        }
        (0..count).try_for_each(|_| self.prefixed().map(drop))?;
        Ok(count)
    }

    /// Returns the list of columns: an id and a length for each.
    pub(crate) fn columns(&mut self) -> Result<Self, Reason> {
        let count = self.unsigned()?;
        if count > limits::CHUNK_COLUMNS_COUNT_MAX {
            return Err(COLUMNS);
        }
        let list = self.0;
        (0..2 * count).try_for_each(|_| self.unsigned().map(drop))?;
        Ok(Self(&list[..list.len() - self.0.len()]))
    }

    /// Returns the number of rows in a column of runs. `value` reads one value, and gets the number of its repetitions.
    ///
    /// A run has one of three forms: a positive length and one value, a negative length and that many values, or 0 and
    /// the number of empty rows.
    pub(crate) fn runs(
        mut self,
        mut value: impl FnMut(&mut Self, u64) -> Result<(), Reason>,
    ) -> Result<u64, Reason> {
        let mut rows = 0_u64;
        while !self.0.is_empty() {
            let length = self.signed()?;
            let count = if length == 0 { self.unsigned()? } else { length.unsigned_abs() };
            rows = rows.saturating_add(count);
            match length {
                0 => {}
                1.. => value(&mut self, count)?,
                // Each value takes at least a byte, so this ends with the column.
                _ => (0..count).try_for_each(|_| value(&mut self, 1))?,
            }
        }
        Ok(rows)
    }

    /// Returns the number of rows in a column of booleans, which alternates between counts of `false` and of `true`.
    fn switches(mut self) -> Result<u64, Reason> {
        let mut rows = 0_u64;
        while !self.0.is_empty() {
            rows = rows.saturating_add(self.unsigned()?);
        }
        Ok(rows)
    }
}
