//! The bytes of a row, in frames, stores and backups. Equal rows have equal bytes.
//!
//! ```text
//! 'R', deleted + 2 × was lasting: u8, stamp: var, deadline or 0: var, until − deadline: var
//! node: 8 bytes, author: text, stamp of the deadline: near
//! known, gone:      floor: var, n: var, n × { node: 8 bytes, stamp: near }
//! idempotency keys: n: var, n × { stamp: near, 16 bytes }
//! removed fields:   n: var, n × { name: text, stamp: near }
//! other fields:     n: var, n × stamp: near
//! the JSON object, unless the document is deleted: all remaining bytes
//! ```
//! `var` is LEB128, and `text` a `var` length and UTF-8. `near` is a `var` of the stamp XOR the first one.

use bytes::Bytes;

use super::row::KEYS_COUNT_MAX;
use super::{
    KnownWrites, Lifetime, NewestWrite, REMOVED_FIELDS_COUNT_MAX, Row, RowField, Stamp, WRITERS_COUNT_MAX,
};
use crate::clock::CLOCK_MS_MAX;
use crate::document::{Author, ParseError, check_object};
use crate::heads::{ChangeHash, Heads};
use crate::id::NodeTag;
use crate::limits::DOCUMENT_ELEMENTS_COUNT_MAX;

/// No Automerge chunk begins with this byte.
const MAGIC: u8 = b'R';
/// Most fields of a row. A merge can have more than one write may have.
const FIELDS_COUNT_MAX: usize = 2 * DOCUMENT_ELEMENTS_COUNT_MAX;

/// Returns whether these bytes are meant as a row, and not as Automerge chunks.
#[must_use]
pub fn is_row(bytes: &[u8]) -> bool {
    bytes.first() == Some(&MAGIC)
}

/// Returns the hash of a packed row, which is its only head.
#[must_use]
pub fn heads_of(row: &[u8]) -> Heads {
    Heads::new(vec![ChangeHash(*blake3::hash(row).as_bytes())])
}

/// Returns the author of the newest write in a packed row, or in Automerge chunks.
#[must_use]
pub fn newest_author(bytes: &[u8]) -> Option<Author> {
    let mut reader = RowReader(bytes);
    match reader.lifetime() {
        Some(_) => reader.array::<8>().and(reader.text()).and_then(Author::new),
        None => Author::of_newest(bytes),
    }
}

impl Lifetime {
    /// Reads the beginning of a packed row.
    #[must_use]
    pub fn read(row: &[u8]) -> Option<Self> {
        RowReader(row).lifetime()
    }
}

impl<'a> Row<'a> {
    /// Returns the bytes of the row, and the JSON with which they end.
    #[must_use]
    pub fn pack(&self) -> (Bytes, String) {
        let NewestWrite { stamp: newest, node, deadline_ms, by } = self.newest;
        let (is_deleted, deadline_ms) = (self.is_deleted(), deadline_ms.unwrap_or_default());
        let json = if is_deleted { String::new() } else { self.json() };
        let out = &mut Vec::with_capacity(128 + json.len());
        out.extend([MAGIC, u8::from(is_deleted) | u8::from(self.was_lasting) << 1]);
        for number in [newest.0, deadline_ms, self.until_ms.saturating_sub(deadline_ms)] {
            put_var(out, number);
        }
        out.extend(node.0);
        put_text(out, by);
        put_var(out, self.deadline_stamp.0 ^ newest.0);
        for known in [&self.known, &self.gone] {
            put_var(out, known.floor.0);
            put_var(out, known.writers.len() as u64);
            for (node, stamp) in &known.writers {
                out.extend(node.0);
                put_var(out, stamp.0 ^ newest.0);
            }
        }
        put_var(out, self.keys.len() as u64);
        for (stamp, key) in &self.keys {
            put_var(out, stamp.0 ^ newest.0);
            out.extend(key);
        }
        let removed_count = self.removed().count();
        put_var(out, removed_count as u64);
        for field in self.removed() {
            put_text(out, field.name);
            put_var(out, field.stamp.0 ^ newest.0);
        }
        put_var(out, (self.fields.len() - removed_count) as u64);
        for field in self.fields.iter().filter(|field| field.value.is_some()) {
            put_var(out, field.stamp.0 ^ newest.0);
        }
        out.extend_from_slice(json.as_bytes());
        (std::mem::take(out).into(), json)
    }

    fn json(&self) -> String {
        let present = || self.fields.iter().filter_map(|field| Some((field.name, field.value?)));
        let bytes: usize = present().map(|(name, value)| name.len() + value.len() + 4).sum();
        let mut json = String::with_capacity(bytes + 2);
        json.push('{');
        for (number, (name, value)) in present().enumerate() {
            json.extend([if number == 0 { "\"" } else { ",\"" }, name, "\":", value]);
        }
        json.push('}');
        json
    }

    /// Returns the node that has written a packed row, if it knows of no other one. Reads no field.
    pub(crate) fn only_writer(bytes: &[u8]) -> Option<NodeTag> {
        let reader = &mut RowReader(bytes);
        let (stamp, node) = (reader.lifetime()?.stamp, NodeTag(reader.array()?));
        reader.text().and(reader.stamp(stamp))?;
        reader.known(stamp)?.writers.iter().all(|(writer, _)| *writer == node).then_some(node)
    }

    /// Reads a row and its JSON from bytes that [`Row::check`] has accepted, or that this node has made.
    #[must_use]
    pub fn unpack(bytes: &'a [u8]) -> Option<(Self, &'a str)> {
        let reader = &mut RowReader(bytes);
        let Lifetime { is_deleted, deadline_ms, stamp, until_ms, was_lasting } = reader.lifetime()?;
        let newest = NewestWrite { stamp, deadline_ms, node: NodeTag(reader.array()?), by: reader.text()? };
        let deadline_stamp = reader.stamp(stamp)?;
        let (known, gone) = (reader.known(stamp)?, reader.known(stamp)?);
        let keys = reader.list(KEYS_COUNT_MAX, |reader| Some((reader.stamp(stamp)?, reader.array()?)))?;
        let removed = reader.list(REMOVED_FIELDS_COUNT_MAX, |reader| {
            Some(RowField { name: reader.text()?, stamp: reader.stamp(stamp)?, value: None })
        })?;
        let stamps = reader.list(FIELDS_COUNT_MAX, |reader| reader.stamp(stamp))?;
        let json = str::from_utf8(reader.0).ok()?;
        let mut fields = if is_deleted { Vec::new() } else { split(json, stamp)? };
        let is_complete = fields.len() == stamps.len();
        fields.iter_mut().zip(stamps).for_each(|(field, stamp)| field.stamp = stamp);
        for field in removed {
            fields.insert(fields.binary_search_by(|other| other.order(&field)).err()?, field);
        }
        let row = Self { fields, newest, deadline_stamp, known, gone, until_ms, was_lasting, keys };
        (is_complete && row.is_deleted() == is_deleted).then_some((row, json))
    }

    /// Reads a row and its JSON from bytes of a peer or a backup.
    ///
    /// # Errors
    /// The reason, if no node makes such bytes.
    pub fn check(bytes: &'a [u8]) -> Result<(Self, &'a str), String> {
        let (row, json) = Self::unpack(bytes).filter(|(row, _)| row.is_possible()).ok_or("invalid row")?;
        if row.next_stamp(0).ms() > CLOCK_MS_MAX {
            return Err("the row has a stamp after the year 4000".to_owned());
        }
        let parsed = match if row.is_deleted() && json.is_empty() { Ok(()) } else { check_object(json) } {
            // A merge can have more elements than one write may have.
            Err(ParseError::TooManyElements { .. }) => row.fields.iter().try_for_each(|field| {
                field.value.map_or(Ok(()), |value| check_object(&format!("{{\"{}\":{value}}}", field.name)))
            }),
            parsed => parsed,
        };
        parsed.map(|()| (row, json)).map_err(|error| error.to_string())
    }

    fn is_possible(&self) -> bool {
        self.known.covers(&self.gone)
            && self.fields.is_sorted_by(|a, b| a.order(b).is_lt())
            && self.fields.iter().all(|field| field.stamp <= self.newest.stamp)
            && self.deadline_stamp <= self.newest.stamp
            && (!self.is_deleted() || self.fields.is_empty() && self.newest.deadline_ms.is_none())
    }
}

/// Returns the fields of a JSON object without white space, all with one stamp.
pub(super) fn split(json: &str, stamp: Stamp) -> Option<Vec<RowField<'_>>> {
    let mut rest = json.strip_prefix('{')?.strip_suffix('}')?;
    let mut fields = Vec::with_capacity(16);
    while !rest.is_empty() && fields.len() < FIELDS_COUNT_MAX {
        rest = rest.strip_prefix(if fields.is_empty() { "\"" } else { ",\"" })?;
        let (name, after) = rest.split_at_checked(string_end(rest.as_bytes(), 0)?)?;
        let after = after.strip_prefix("\":")?;
        let (value, after) = after.split_at_checked(value_end(after.as_bytes())?)?;
        fields.push(RowField { name, stamp, value: Some(value) });
        rest = after;
    }
    rest.is_empty().then_some(fields)
}

/// Returns the position of the quote that ends a string whose content begins at `at`.
fn string_end(text: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match text.get(at)? {
            b'"' => return Some(at),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Returns the length of the value with which a text begins.
fn value_end(text: &[u8]) -> Option<usize> {
    let (mut at, mut levels) = (0, 0_usize);
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => at = string_end(text, at + 1)?,
            b'{' | b'[' => levels += 1,
            b'}' | b']' => levels = levels.checked_sub(1)?,
            b',' if levels == 0 => break,
            // Events and exports need a document on one line.
            ..=b' ' => return None,
            _ => {}
        }
        at += 1;
    }
    Some(at)
}

fn put_var(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_var(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

/// The unread bytes of a row.
struct RowReader<'a>(&'a [u8]);

impl<'a> RowReader<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    /// Reads a number of up to 63 bits, so that no sum of two overflows.
    fn var(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..63).step_by(7) {
            let byte = *self.0.split_off_first()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn stamp(&mut self, near: Stamp) -> Option<Stamp> {
        Some(Stamp(self.var()? ^ near.0))
    }

    fn text(&mut self) -> Option<&'a str> {
        let bytes = usize::try_from(self.var()?).ok()?;
        str::from_utf8(self.0.split_off(..bytes)?).ok()
    }

    fn list<T>(&mut self, count_max: usize, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count =
            usize::try_from(self.var()?).ok().filter(|count| *count <= count_max.min(self.0.len()))?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn known(&mut self, near: Stamp) -> Option<KnownWrites> {
        let floor = Stamp(self.var()?);
        let writers = self.list(WRITERS_COUNT_MAX, |reader| {
            Some((NodeTag(reader.array()?), reader.stamp(near).filter(|stamp| *stamp > floor)?))
        })?;
        writers.is_sorted_by(|a, b| a.0 < b.0).then_some(KnownWrites { writers, floor })
    }

    fn lifetime(&mut self) -> Option<Lifetime> {
        let [MAGIC, flags @ 0..4] = self.array::<2>()? else { return None };
        let (stamp, deadline_ms) = (Stamp(self.var()?), self.var()?);
        Some(Lifetime {
            is_deleted: flags & 1 != 0,
            was_lasting: flags & 2 != 0,
            stamp,
            deadline_ms: (deadline_ms > 0).then_some(deadline_ms),
            until_ms: Some(deadline_ms + self.var()?).filter(|ms| *ms <= CLOCK_MS_MAX)?,
        })
    }
}
