//! One document without history: how a write, a delete and a merge change it.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::{KnownWrites, Lifetime, Stamp, packed};
use crate::id::NodeTag;

/// Most removed fields whose names a row keeps.
pub const REMOVED_FIELDS_COUNT_MAX: usize = 32;
/// Most idempotency keys that a row keeps.
pub(crate) const KEYS_COUNT_MAX: usize = 8;

/// A document without history. The default is one that never existed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Row<'a> {
    /// The top-level fields, ordered by name.
    pub fields: Vec<RowField<'a>>,
    /// The newest write or the delete, with the deadline of the document.
    pub newest: NewestWrite<'a>,
    /// The write that has set or removed the deadline. A patch that keeps the deadline also keeps this stamp.
    pub deadline_stamp: Stamp,
    /// The writes that are in this row, or were.
    pub known: KnownWrites,
    /// The writes that deletions have seen.
    pub gone: KnownWrites,
    /// The latest deadline that the document ever had, in milliseconds since 1970.
    pub until_ms: u64,
    /// Whether the document was ever without a deadline.
    pub was_lasting: bool,
    /// The newest idempotency keys, each followed by the digest of its write. The oldest is first.
    pub keys: Vec<(Stamp, [u8; 16])>,
}

/// A top-level field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowField<'a> {
    /// The name as JSON text, without the quotes.
    pub name: &'a str,
    /// The write that has set or removed the field.
    pub stamp: Stamp,
    /// The value as JSON text; `None` for a removed field.
    pub value: Option<&'a str>,
}

/// A write or delete. The greater one wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NewestWrite<'a> {
    /// The result of [`Row::next_stamp`].
    pub stamp: Stamp,
    /// The node that has accepted the write.
    pub node: NodeTag,
    /// When the document expires, in milliseconds since 1970.
    pub deadline_ms: Option<u64>,
    /// The author; empty if there is none.
    pub by: &'a str,
}

impl NewestWrite<'_> {
    fn without_deadline(self) -> Self {
        Self { deadline_ms: None, ..self }
    }
}

impl<'a> Row<'a> {
    /// Returns whether deletions have seen all writes.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.gone.covers(&self.known)
    }

    /// Returns when the row expires and ends.
    #[must_use]
    pub fn lifetime(&self) -> Lifetime {
        let Self { newest: NewestWrite { stamp, deadline_ms, .. }, until_ms, was_lasting, .. } = *self;
        Lifetime { is_deleted: self.is_deleted(), deadline_ms, stamp, until_ms, was_lasting }
    }

    /// Returns the stamp of the next write: the clock, but more than all stamps in this row.
    #[must_use]
    pub fn next_stamp(&self, now_ms: u64) -> Stamp {
        Stamp::at(now_ms).max(Stamp(self.known.newest().max(self.newest.stamp).0 + 1))
    }

    /// Makes the content equal to a JSON object in its stored form. Equal fields keep their stamps. Call [`Row::delete`] first
    /// if the document has expired.
    pub fn write(&mut self, json: &'a str, write: NewestWrite<'a>) {
        let wanted = packed::split(json, write.stamp).unwrap_or_default();
        self.fields = unite(&self.fields, &wanted, |field, old, new| {
            let value = new.and_then(|new| new.value);
            old.filter(|old| old.value == value).unwrap_or(RowField { stamp: write.stamp, value, ..field })
        });
        if self.forget_oldest_removals() {
            // Older copies give no fields from now on. Only a concurrent edit can bring back those whose names are gone.
            self.gone = self.known.clone();
        }
        self.known.add(&[(write.node, write.stamp)], Stamp(0));
        self.until_ms = self.until_ms.max(write.deadline_ms.unwrap_or_default());
        self.was_lasting |= write.deadline_ms.is_none();
        (self.newest, self.deadline_stamp) = (write, write.stamp);
    }

    /// Deletes all writes that this row knows.
    pub fn delete(&mut self, write: NewestWrite<'a>) {
        self.fields.clear();
        self.gone = self.known.clone();
        (self.newest, self.deadline_stamp) = (write.without_deadline(), write.stamp);
    }

    /// Deletes all writes up to this one, also those that this row does not know. For a node that may not read them.
    pub(crate) fn delete_all(&mut self, write: NewestWrite<'a>) {
        self.known.add(&[], write.stamp);
        self.delete(write);
    }

    /// Works like [`Row::delete_all`], before a [`Row::write`] that stamps all its fields, and removes the other ones by name. A
    /// concurrent edit keeps the deleted copy alive, and only a name keeps its field from coming back with that.
    pub(crate) fn replace_all(&mut self, write: NewestWrite<'a>) {
        let fields = std::mem::take(&mut self.fields);
        self.delete_all(write);
        // No JSON value is empty.
        self.fields
            .extend(fields.into_iter().map(|field| RowField { value: field.value.and(Some("")), ..field }));
    }

    /// Lets a tombstone last for a horizon after this stamp. It deletes no further write, and keeps the stamps that
    /// [`Row::is_reborn`] reads.
    pub(crate) fn renew(&mut self, stamp: Stamp, node: NodeTag) {
        (self.newest, self.was_lasting) = (NewestWrite { stamp, node, ..self.newest }, true);
    }

    /// Returns whether this is the tombstone of [`Row::delete_all`].
    pub(crate) fn deletes_all(&self) -> bool {
        self.is_deleted() && self.gone.floor >= self.deadline_stamp
    }

    /// Returns whether the floor comes from a write in this row, and not from an outline. A PUT or a DELETE gets its stamp right there.
    pub(crate) fn has_own_floor(&self) -> bool {
        let floor = self.gone.floor;
        let mut stamps = self.fields.iter().map(|field| field.stamp).chain([self.deadline_stamp]);
        stamps.any(|stamp| floor <= stamp && stamp.ms() <= floor.ms() + 1)
    }

    /// Returns whether a node can have made the delete or the deadline of this row.
    pub(crate) fn is_ended_by(&self, node: NodeTag) -> bool {
        self.newest.node == node || self.known.writers.contains(&(node, self.deadline_stamp))
    }

    /// Makes the next [`Row::write`] stamp these fields, even if their values stay, or they are absent before and after.
    pub(crate) fn touch(&mut self, names: &'a [String]) {
        for name in names {
            // No JSON value is empty.
            let field = RowField { name, stamp: Stamp(0), value: Some("") };
            match self.fields.binary_search_by(|other| other.order(&field)) {
                Ok(at) => self.fields[at] = field,
                Err(at) => self.fields.insert(at, field),
            }
        }
    }

    /// Returns the row that has the writes and deletions of both.
    #[must_use]
    pub fn merge(&self, other: &Self, now_ms: u64) -> Self {
        let mut row = Self {
            known: self.known.clone(),
            gone: self.gone.clone(),
            until_ms: self.until_ms.max(other.until_ms),
            was_lasting: self.was_lasting || other.was_lasting,
            ..Self::default()
        };
        row.known.add(&other.known.writers, other.known.floor);
        row.gone.add(&other.gone.writers, other.gone.floor);
        assert!(
            row.known.covers(&self.known) && row.known.covers(&other.known),
            "a merge keeps the known writes of both rows"
        );
        row.add_keys(self.keys.iter().chain(&other.keys).copied());
        let sides = [self, other].map(|side| Some(side).filter(|side| !row.gone.covers(&side.known)));
        let newest = sides.iter().flatten().map(|side| side.newest.without_deadline()).max();
        let deadline =
            sides.iter().flatten().map(|side| (side.deadline_stamp, side.newest.deadline_ms)).max();
        let Some((newest, (deadline_stamp, deadline_ms))) = newest.zip(deadline) else {
            row.delete(self.newest.without_deadline().max(other.newest.without_deadline()));
            return row;
        };
        (row.newest, row.deadline_stamp) = (NewestWrite { deadline_ms, ..newest }, deadline_stamp);
        // A write that did not know an expired document does not bring its fields back.
        let is_live = row.lifetime().is_live(now_ms);
        let sides = sides.map(|side| side.filter(|side| !is_live || side.lifetime().is_live(now_ms)));
        let [mine, theirs] = sides.map(|side| side.map_or(&[][..], |side| &side.fields));
        row.fields = unite(mine, theirs, |field, _, theirs| {
            theirs.filter(|theirs| (theirs.stamp, theirs.value) > (field.stamp, field.value)).unwrap_or(field)
        });
        row.forget_oldest_removals();
        row
    }

    /// Keeps the names of the newest removed fields. Returns whether there were too many.
    fn forget_oldest_removals(&mut self) -> bool {
        let mut removed: Vec<_> = self.removed().map(|field| (field.stamp, field.name)).collect();
        let at = removed.len().saturating_sub(REMOVED_FIELDS_COUNT_MAX);
        if at > 0 {
            let oldest = *removed.select_nth_unstable(at).1;
            self.fields.retain(|field| field.value.is_some() || (field.stamp, field.name) >= oldest);
        }
        at > 0
    }

    /// Returns whether this row has nothing from the time of an old one, and so is what follows a delete that has ended.
    pub(crate) fn is_reborn(&self, old: &Self) -> bool {
        old.lifetime().may_be_forgotten(self.oldest_stamp().ms())
    }

    /// Returns whether this row has seen all writes and deletes of another one.
    pub(crate) fn has_seen(&self, other: &Self) -> bool {
        self.known.covers(&other.known)
            && self.gone.covers(&other.gone)
            && self.newest.stamp >= other.newest.stamp
    }

    /// Returns whether this row knows all deadlines that another one has had, including the lack of one.
    pub(crate) fn lasts_as_long(&self, other: &Self) -> bool {
        self.until_ms >= other.until_ms && self.was_lasting >= other.was_lasting
    }

    /// Returns whether a node that stores this row may confirm another one: it has seen its writes, or a delete of all of them.
    pub(crate) fn confirms(&self, other: &Self) -> bool {
        self.has_seen(other) || self.gone.covers(&other.known)
    }

    /// Returns the stamp of the oldest write of which the row has a trace.
    pub(crate) fn oldest_stamp(&self) -> Stamp {
        let stamps =
            self.fields.iter().map(|field| field.stamp).chain(self.known.writers.iter().map(|(_, it)| *it));
        stamps.fold(self.deadline_stamp, Stamp::min)
    }

    /// Returns the fields that writes have removed.
    pub fn removed(&self) -> impl Iterator<Item = &RowField<'a>> {
        self.fields.iter().filter(|field| field.value.is_none())
    }

    pub(crate) fn add_keys(&mut self, keys: impl IntoIterator<Item = (Stamp, [u8; 16])>) {
        self.keys.extend(keys);
        self.keys.sort_unstable();
        self.keys.dedup();
        self.keys.drain(..self.keys.len().saturating_sub(KEYS_COUNT_MAX));
    }
}

impl<'a> RowField<'a> {
    /// Returns the name without the escapes of JSON. Stored objects are ordered by this text.
    #[must_use]
    pub fn key(&self) -> Cow<'a, str> {
        if !self.name.contains('\\') {
            return self.name.into();
        }
        serde_json::from_str(&format!("\"{}\"", self.name)).map_or(self.name.into(), Cow::Owned)
    }

    pub(super) fn order(&self, other: &Self) -> Ordering {
        if self.name == other.name {
            return Ordering::Equal;
        }
        self.key().cmp(&other.key()).then(self.name.cmp(other.name))
    }
}

/// Returns one field for each name in two ordered lists. `choose` gets the first field with the name, and that of each list.
fn unite<'a>(
    mut left: &[RowField<'a>],
    mut right: &[RowField<'a>],
    choose: impl Fn(RowField<'a>, Option<RowField<'a>>, Option<RowField<'a>>) -> RowField<'a>,
) -> Vec<RowField<'a>> {
    let mut fields = Vec::with_capacity(left.len().max(right.len()));
    loop {
        let order = left.first().zip(right.first()).map_or(Ordering::Equal, |(a, b)| a.order(b));
        let a = if order.is_le() { left.split_off_first().copied() } else { None };
        let b = if order.is_ge() { right.split_off_first().copied() } else { None };
        let Some(first) = a.or(b) else { return fields };
        fields.push(choose(first, a, b));
    }
}
