//! Adds the operations of an edit to the op set. They are those that Automerge would make.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::str;

use automerge::{ActorId, AutomergeError, ObjId, ObjType, Prop};

use super::present::PresentOps;
use super::{NO_OP, OpEntry, OpSet};
use crate::diff::op_writer::OpWriter;
use crate::format::columns::{actions, put_prefixed, types};
use crate::forms::single_change;
use crate::json::value::{Scalar, WantedContent};
use crate::limits::PART_OPERATIONS_COUNT_MAX;

/// An edit of an op set. Its ops belong to no change until the caller [adds](OpSet::add_own) these.
///
/// After an error, Automerge must make the edit, and the op set must not be used.
pub(super) struct OpSetWriter<'a> {
    op_set: &'a mut OpSet,
    present: &'a PresentOps,
    lists: BTreeMap<u32, ListStart<'a>>,
    /// The first value of each field that the edit has deleted. `present` still has it.
    deleted: BTreeSet<u32>,
    /// The first op of each part.
    starts: Vec<usize>,
    compared_chars: usize,
}

/// The elements of a list or text that are before all of its edits.
struct ListStart<'a> {
    values: &'a [u32],
    count: usize,
    /// The index after the last insertion, and the last element of that.
    inserted: Option<(usize, u32)>,
}

/// What an operation refers to.
#[derive(Clone, Copy)]
struct OpPlace {
    object: u32,
    key: u32,
    is_field: bool,
    is_insert: bool,
}

impl OpPlace {
    fn element(object: u32, key: u32) -> Self {
        Self { object, key, is_field: false, is_insert: false }
    }

    fn after(object: u32, key: u32) -> Self {
        Self { is_insert: true, ..Self::element(object, key) }
    }
}

/// New objects whose content is not written yet.
type Unfilled<'a> = VecDeque<(u32, &'a WantedContent)>;

impl<'a> OpSetWriter<'a> {
    pub(super) fn new(op_set: &'a mut OpSet, present: &'a PresentOps) -> Self {
        Self {
            starts: vec![op_set.operations.len()],
            op_set,
            present,
            lists: BTreeMap::new(),
            deleted: BTreeSet::new(),
            compared_chars: 0,
        }
    }

    /// Returns the ops of each part.
    pub(super) fn finish(mut self) -> Vec<Range<usize>> {
        self.starts.push(self.op_set.operations.len());
        self.starts.windows(2).map(|ends| ends[0]..ends[1]).filter(|ops| !ops.is_empty()).collect()
    }

    /// Returns the id of a new object. It has no number yet, so it has its index instead, and an empty actor.
    fn new_id(op: u32) -> ObjId {
        ObjId::Id(0, ActorId::from(&[][..]), op as usize)
    }

    fn object(&self, id: &ObjId) -> Result<u32, AutomergeError> {
        match id {
            ObjId::Id(0, _, op) => Ok(*op as u32),
            _ => self.op_set.object_op(id).ok_or(AutomergeError::Fail),
        }
    }

    fn list(&mut self, list: u32) -> (&OpSet, &mut ListStart<'a>) {
        let (op_set, present) = (&*self.op_set, self.present);
        let start = self.lists.entry(list).or_insert_with(|| {
            let values = present.within(list);
            ListStart { values, count: op_set.places(values).count(), inserted: None }
        });
        (op_set, start)
    }

    /// Returns the values of the elements before an index, and forgets the others.
    fn before(&mut self, list: u32, end: usize) -> Result<&'a [u32], AutomergeError> {
        let (op_set, start) = self.list(list);
        let later = start.count.checked_sub(end).ok_or(AutomergeError::InvalidIndex(end))?;
        let later: usize = op_set.places(start.values).rev().take(later).map(<[u32]>::len).sum();
        *start =
            ListStart { values: &start.values[..start.values.len() - later], count: end, inserted: None };
        Ok(start.values)
    }

    /// Returns the values of some elements, and forgets these and the later ones.
    fn take(&mut self, list: u32, elements: Range<usize>) -> Result<&'a [u32], AutomergeError> {
        let values = self.before(list, elements.end)?;
        Ok(&values[self.before(list, elements.start)?.len()..])
    }

    /// Returns the element before an index.
    fn previous(&mut self, list: u32, at: usize) -> Result<u32, AutomergeError> {
        match self.list(list).1.inserted {
            Some((end, last)) if end == at => Ok(last),
            _ => Ok(self.before(list, at)?.last().map_or(NO_OP, |op| self.op_set.target(*op))),
        }
    }

    /// Fails unless each element of a text is one character, as in all texts of nodes. Otherwise, indexes differ.
    fn check_text(&self, text: u32) -> Result<(), AutomergeError> {
        let is_char = |op: &OpEntry| {
            op.kind() == types::STRING
                && str::from_utf8(self.op_set.value(op)).is_ok_and(|value| value.chars().count() == 1)
        };
        let is_valid = self.lists.contains_key(&text)
            || self.present.within(text).iter().all(|op| is_char(self.op_set.op(*op)));
        is_valid.then_some(()).ok_or(AutomergeError::Fail)
    }

    fn field(&mut self, object: u32, name: &str) -> OpPlace {
        let key = self.op_set.bytes.len() as u32;
        put_prefixed(&mut self.op_set.bytes, name.as_bytes());
        OpPlace { object, key, is_field: true, is_insert: false }
    }

    /// Returns a field or element, and its values.
    fn find(&mut self, parent: &ObjId, prop: Prop) -> Result<(OpPlace, &'a [u32]), AutomergeError> {
        let object = self.object(parent)?;
        match prop {
            Prop::Map(name) => {
                let order = |op: &u32| self.op_set.name(self.op_set.op(*op)).cmp(&Some(name.as_bytes()));
                let all = self.present.within(object);
                let rest = &all[all.partition_point(|op| order(op).is_lt())..];
                let values = &rest[..rest.partition_point(|op| order(op).is_eq())];
                let is_deleted = values.first().is_some_and(|value| self.deleted.contains(value));
                Ok((self.field(object, &name), if is_deleted { &[] } else { values }))
            }
            Prop::Seq(at) => {
                let values = self.take(object, at..at + 1)?;
                Ok((OpPlace::element(object, self.op_set.target(values[0])), values))
            }
        }
    }

    /// Adds an operation, and returns its index. `value` appends the bytes of its value, and returns their type.
    fn add(
        &mut self,
        place: OpPlace,
        action: u64,
        old: &[u32],
        value: impl FnOnce(&mut Vec<u8>) -> u64,
    ) -> u32 {
        let (index, value_at) = (self.op_set.operations.len() as u32, self.op_set.bytes.len());
        let meta = value(&mut self.op_set.bytes) | ((self.op_set.bytes.len() - value_at) as u64) << 4;
        let OpPlace { object, key, is_field, is_insert } = place;
        self.op_set.operations.push(OpEntry {
            change: NO_OP,
            object,
            key,
            is_field,
            is_insert,
            action: action as u8,
            meta: meta as u32,
            value_at: value_at as u32,
        });
        self.op_set.replaced.extend(old.iter().map(|old| (index, *old)));
        index
    }

    fn add_value<'b>(
        &mut self,
        place: OpPlace,
        old: &[u32],
        content: &'b WantedContent,
        unfilled: &mut Unfilled<'b>,
    ) -> u32 {
        if let WantedContent::Scalar(scalar) = content {
            return self.add(place, actions::PUT, old, |bytes| scalar.encode(bytes));
        }
        let op = self.add(place, single_change::action(content.kind()), old, |_| types::NULL);
        unfilled.push_back((op, content));
        op
    }

    /// Inserts elements after another one. Returns the last one.
    fn add_items<'b>(
        &mut self,
        list: u32,
        after: u32,
        items: &'b [WantedContent],
        unfilled: &mut Unfilled<'b>,
    ) -> u32 {
        items.iter().fold(after, |last, item| self.add_value(OpPlace::after(list, last), &[], item, unfilled))
    }

    /// Inserts characters after another one. Returns the last one.
    fn add_chars(&mut self, text: u32, after: u32, chars: &str) -> u32 {
        chars.chars().fold(after, |last, char| {
            self.add(OpPlace::after(text, last), actions::PUT, &[], |bytes| {
                bytes.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
                types::STRING
            })
        })
    }

    /// Writes the content of new objects, level by level.
    fn fill(&mut self, mut unfilled: Unfilled<'_>) {
        while let Some((object, content)) = unfilled.pop_front() {
            match content {
                WantedContent::Map(fields) => {
                    for (name, value) in fields {
                        let place = self.field(object, name);
                        self.add_value(place, &[], value, &mut unfilled);
                    }
                }
                WantedContent::List(items) => _ = self.add_items(object, NO_OP, items, &mut unfilled),
                WantedContent::Text(chars) => _ = self.add_chars(object, NO_OP, chars),
                WantedContent::Scalar(_) => {}
            }
        }
    }
}

impl OpWriter for OpSetWriter<'_> {
    fn pause(&mut self) -> Result<(), AutomergeError> {
        let end = self.op_set.operations.len();
        if self.starts.last().is_some_and(|start| end - start >= PART_OPERATIONS_COUNT_MAX) {
            self.starts.push(end);
        }
        Ok(())
    }

    fn put(&mut self, parent: &ObjId, prop: Prop, content: &WantedContent) -> Result<(), AutomergeError> {
        let ((place, old), mut unfilled) = (self.find(parent, prop)?, Unfilled::new());
        self.add_value(place, old, content, &mut unfilled);
        self.fill(unfilled);
        Ok(())
    }

    fn put_object(&mut self, parent: &ObjId, prop: Prop, kind: ObjType) -> Result<ObjId, AutomergeError> {
        let (place, old) = self.find(parent, prop)?;
        Ok(Self::new_id(self.add(place, single_change::action(kind), old, |_| types::NULL)))
    }

    fn increment(&mut self, parent: &ObjId, prop: Prop, by: i64) -> Result<(), AutomergeError> {
        let (place, old) = self.find(parent, prop)?;
        self.add(place, actions::INCREMENT, old, |bytes| Scalar::Int(by).encode(bytes));
        Ok(())
    }

    fn delete(&mut self, parent: &ObjId, prop: Prop) -> Result<(), AutomergeError> {
        let (place, old) = self.find(parent, prop)?;
        self.deleted.extend(old.first().filter(|_| place.is_field));
        self.add(place, actions::DELETE, old, |_| types::NULL);
        Ok(())
    }

    fn insert(&mut self, list: &ObjId, at: usize, items: &[WantedContent]) -> Result<(), AutomergeError> {
        let (list, mut unfilled) = (self.object(list)?, Unfilled::new());
        let after = self.previous(list, at)?;
        let last = self.add_items(list, after, items, &mut unfilled);
        self.list(list).1.inserted = Some((at + items.len(), last));
        self.fill(unfilled);
        Ok(())
    }

    fn insert_object(&mut self, list: &ObjId, at: usize, kind: ObjType) -> Result<ObjId, AutomergeError> {
        let list = self.object(list)?;
        let place = OpPlace::after(list, self.previous(list, at)?);
        let op = self.add(place, single_change::action(kind), &[], |_| types::NULL);
        self.list(list).1.inserted = Some((at + 1, op));
        Ok(Self::new_id(op))
    }

    fn insert_chars(&mut self, text: &ObjId, at: usize, chars: &str) -> Result<(), AutomergeError> {
        let text = self.object(text)?;
        self.check_text(text)?;
        let after = self.previous(text, at)?;
        let last = self.add_chars(text, after, chars);
        self.list(text).1.inserted = Some((at + chars.chars().count(), last));
        Ok(())
    }

    fn delete_chars(&mut self, text: &ObjId, chars: Range<usize>) -> Result<(), AutomergeError> {
        let text = self.object(text)?;
        self.check_text(text)?;
        let values = self.take(text, chars)?;
        for values in self.op_set.places(values).collect::<Vec<_>>() {
            let place = OpPlace::element(text, self.op_set.target(values[0]));
            self.add(place, actions::DELETE, values, |_| types::NULL);
        }
        Ok(())
    }

    fn compared_chars(&mut self) -> &mut usize {
        &mut self.compared_chars
    }
}
