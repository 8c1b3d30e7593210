//! The operations that lead from the present fields to the wanted ones.

use std::collections::{BTreeMap, VecDeque};

use automerge::{ActorId, ObjType, ScalarValue};

use super::present::{Fields, Present, PresentElement, PresentValue};
use crate::diff::list::{self, ListEdit};
use crate::diff::walk::{self, DiffTarget, ValueShape};
use crate::format::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use crate::forms::Unsupported;
use crate::json::value::WantedContent;
use crate::json::view::ViewValue;

/// The operations of one change, as Automerge would make them.
pub(super) struct ChangeOperations<'a> {
    actor: &'a ActorId,
    /// The number of the last operation before the change.
    last_op: u64,
    operations: Vec<Op>,
}

/// The content of a new object, list or text.
#[derive(Clone, Copy)]
enum NewContent<'a> {
    Map(&'a BTreeMap<String, WantedContent>),
    List(&'a [WantedContent]),
    Text(&'a str),
}

/// A present value, and where it is.
#[derive(Clone, Copy)]
pub(super) struct PresentSlot<'a> {
    /// The operation that created the object or list; `None` for the root.
    parent: Option<&'a OpId>,
    key: SlotKey<'a>,
    value: &'a PresentValue,
}

#[derive(Clone, Copy)]
enum SlotKey<'a> {
    Field(&'a str),
    Element(&'a OpId),
}

impl PresentSlot<'_> {
    fn address(self) -> (ObjectId, Key) {
        let key = match self.key {
            SlotKey::Field(key) => Key::Map(key.into()),
            SlotKey::Element(element) => Key::Seq(ElementId::Id(element.clone())),
        };
        (object_id(self.parent), key)
    }
}

fn object_id(operation: Option<&OpId>) -> ObjectId {
    operation.cloned().map_or(ObjectId::Root, ObjectId::Id)
}

/// New objects that are still empty.
type Empty<'a> = VecDeque<(ObjectId, NewContent<'a>)>;

impl<'a> ChangeOperations<'a> {
    pub(super) fn new(actor: &'a ActorId, last_op: u64) -> Self {
        Self { actor, last_op, operations: Vec::new() }
    }

    /// Returns the operations for all fields that differ, unless a text must be edited.
    pub(super) fn between(
        mut self,
        have: &'a Fields,
        want: &'a BTreeMap<String, WantedContent>,
    ) -> Result<Vec<Op>, Unsupported> {
        walk::map(&mut self, (None, have), want)?;
        Ok(self.operations)
    }

    /// Writes a value with all its content.
    fn put(&mut self, object: &ObjectId, key: Key, before: Option<&PresentValue>, want: &'a WantedContent) {
        let mut empty = Empty::new();
        self.create(object, key, before, want, &mut empty);
        self.fill(empty);
    }

    /// Writes the content of new objects, level by level.
    fn fill(&mut self, mut empty: Empty<'a>) {
        while let Some((object, parts)) = empty.pop_front() {
            match parts {
                NewContent::Map(fields) => {
                    for (key, content) in fields {
                        self.create(&object, Key::Map(key.as_str().into()), None, content, &mut empty);
                    }
                }
                NewContent::List(items) => self.insert_after(&object, ElementId::Head, items, &mut empty),
                NewContent::Text(text) => {
                    let mut last = ElementId::Head;
                    for character in text.chars() {
                        let put = OpType::Put(ScalarValue::Str(character.to_string().into()));
                        last = ElementId::Id(self.push(&object, Key::Seq(last), None, put));
                    }
                }
            }
        }
    }

    /// Inserts elements into a list after this one.
    fn insert_after(
        &mut self,
        list: &ObjectId,
        mut last: ElementId,
        items: &'a [WantedContent],
        empty: &mut Empty<'a>,
    ) {
        for content in items {
            last = ElementId::Id(self.create(list, Key::Seq(last), None, content, empty));
        }
    }

    /// Writes a value, and adds it to `empty` if its content must follow.
    fn create(
        &mut self,
        object: &ObjectId,
        key: Key,
        before: Option<&PresentValue>,
        content: &'a WantedContent,
        empty: &mut Empty<'a>,
    ) -> OpId {
        let (action, parts) = match content {
            WantedContent::Scalar(scalar) => (OpType::Put(scalar.to_automerge()), None),
            WantedContent::Text(text) => (OpType::Make(ObjType::Text), Some(NewContent::Text(text))),
            WantedContent::List(items) => (OpType::Make(ObjType::List), Some(NewContent::List(items))),
            WantedContent::Map(fields) => (OpType::Make(ObjType::Map), Some(NewContent::Map(fields))),
        };
        let id = self.push(object, key, before, action);
        empty.extend(parts.map(|parts| (ObjectId::Id(id.clone()), parts)));
        id
    }

    fn push(&mut self, object: &ObjectId, key: Key, before: Option<&PresentValue>, action: OpType) -> OpId {
        let insert = before.is_none() && matches!(key, Key::Seq(_));
        let pred = before.into_iter().flat_map(PresentValue::operations).cloned().collect();
        self.operations.push(Op { action, obj: object.clone(), key, pred, insert });
        OpId(self.last_op + self.operations.len() as u64, self.actor.clone())
    }
}

impl<'a> DiffTarget<'a> for ChangeOperations<'a> {
    type Error = Unsupported;
    type Map = (Option<&'a OpId>, &'a Fields);
    type List = (&'a OpId, &'a [PresentElement]);
    type Slot = PresentSlot<'a>;

    fn fields((parent, fields): Self::Map) -> impl Iterator<Item = (&'a String, Self::Slot)> {
        fields.iter().map(move |(key, value)| (key, PresentSlot { parent, key: SlotKey::Field(key), value }))
    }

    fn field((parent, fields): Self::Map, key: &'a str) -> Option<Self::Slot> {
        Some(PresentSlot { parent, key: SlotKey::Field(key), value: fields.get(key)? })
    }

    fn element((list, items): Self::List, at: usize) -> Self::Slot {
        PresentSlot { parent: Some(list), key: SlotKey::Element(&items[at].element), value: &items[at].field }
    }

    fn shape(PresentSlot { value, .. }: Self::Slot) -> ValueShape<'a, Self::Map, Self::List> {
        match &value.value {
            Present::Object(fields) => ValueShape::Map((Some(&value.operation), fields)),
            Present::List(items) => ValueShape::List((&value.operation, items)),
            Present::Text(_) => ValueShape::Text,
            Present::Scalar(scalar) => ValueShape::Scalar(scalar),
        }
    }

    fn steps((_, items): Self::List, want: &[WantedContent]) -> Vec<ListEdit> {
        // Most lists of a document stay as they are, and need no copy then.
        if items.len() == want.len() && items.iter().zip(want).all(|(item, want)| item.field.value.is(want)) {
            return Vec::new();
        }
        let nodes: Vec<ViewValue> = items.iter().map(|item| item.field.value.to_node()).collect();
        list::steps(&nodes, want)
    }

    fn add(
        &mut self,
        (parent, _): Self::Map,
        key: &'a str,
        want: &'a WantedContent,
    ) -> Result<(), Unsupported> {
        self.put(&object_id(parent), Key::Map(key.into()), None, want);
        Ok(())
    }

    fn replace(&mut self, slot: Self::Slot, want: &'a WantedContent) -> Result<(), Unsupported> {
        let (object, key) = slot.address();
        self.put(&object, key, Some(slot.value), want);
        Ok(())
    }

    fn delete(&mut self, slot: Self::Slot) -> Result<(), Unsupported> {
        let (object, key) = slot.address();
        self.push(&object, key, Some(slot.value), OpType::Delete);
        Ok(())
    }

    fn increment(&mut self, slot: Self::Slot, by: i64) -> Result<(), Unsupported> {
        let (object, key) = slot.address();
        self.push(&object, key, Some(slot.value), OpType::Increment(by));
        Ok(())
    }

    fn insert(
        &mut self,
        (list, have): Self::List,
        at: usize,
        items: &'a [WantedContent],
    ) -> Result<(), Unsupported> {
        let last = at.checked_sub(1).map_or(ElementId::Head, |at| ElementId::Id(have[at].element.clone()));
        let mut empty = Empty::new();
        self.insert_after(&object_id(Some(list)), last, items, &mut empty);
        self.fill(empty);
        Ok(())
    }

    fn edit_text(&mut self, slot: Self::Slot, want: &str) -> Result<bool, Unsupported> {
        // A head state has no ids for the characters.
        matches!(&slot.value.value, Present::Text(have) if have == want).then_some(true).ok_or(Unsupported)
    }
}

/// Returns whether an operation must not count twice, as [`edit::adds`](crate::diff::edit::adds) does for a value.
pub(super) fn adds(op: &Op) -> bool {
    op.insert
        || matches!(
            op.action,
            OpType::Increment(_)
                | OpType::Make(ObjType::List | ObjType::Text)
                | OpType::Put(ScalarValue::Counter(_))
        )
}

/// Returns the operations of a change as another actor makes them. `last_op` is the number of the operation before the change.
pub(super) fn by(mut operations: Vec<Op>, actor: &ActorId, last_op: u64) -> Vec<Op> {
    for op in &mut operations {
        let object = if let ObjectId::Id(id) = &mut op.obj { Some(id) } else { None };
        let element = if let Key::Seq(ElementId::Id(id)) = &mut op.key { Some(id) } else { None };
        object.into_iter().chain(element).filter(|id| id.0 > last_op).for_each(|id| id.1 = actor.clone());
    }
    operations
}
