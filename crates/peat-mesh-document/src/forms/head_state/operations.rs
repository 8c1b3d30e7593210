//! The operations that lead from the present fields to the wanted ones.

use std::collections::{BTreeMap, VecDeque};

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, ObjType, ScalarValue};

use super::present::{Fields, Present, PresentElement, PresentValue};
use crate::diff::list::{self, ListEdit};
use crate::json::value::{self, Scalar, WantedContent};
use crate::json::view::ViewValue;

/// The operations of one change, in the order in which [`edit`](crate::diff::edit) makes them.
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

/// New objects that are still empty.
type Empty<'a> = VecDeque<(ObjectId, NewContent<'a>)>;

impl<'a> ChangeOperations<'a> {
    pub(super) fn new(actor: &'a ActorId, last_op: u64) -> Self {
        Self { actor, last_op, operations: Vec::new() }
    }

    /// Returns the operations for all fields that differ. Returns `None` if a text must be edited.
    pub(super) fn between(
        mut self,
        have: &Fields,
        want: &'a BTreeMap<String, WantedContent>,
    ) -> Option<Vec<Op>> {
        self.change_object(&ObjectId::Root, have, want)?;
        Some(self.operations)
    }

    fn change_object(
        &mut self,
        object: &ObjectId,
        have: &Fields,
        want: &'a BTreeMap<String, WantedContent>,
    ) -> Option<()> {
        for (key, field) in have.iter().filter(|(key, _)| !want.contains_key(*key)) {
            self.add(object, Key::Map(key.as_str().into()), Some(field), OpType::Delete);
        }
        for (key, content) in value::in_order(want) {
            self.change(object, Key::Map(key.as_str().into()), have.get(key), content)?;
        }
        Some(())
    }

    fn change_list(
        &mut self,
        list: &ObjectId,
        have: &[PresentElement],
        want: &'a [WantedContent],
    ) -> Option<()> {
        let nodes: Vec<ViewValue> = have.iter().map(|item| item.field.value.to_node()).collect();
        let element = |at: usize| ElementId::Id(have[at].element.clone());
        for step in list::steps(&nodes, want).iter().rev() {
            match step {
                ListEdit::Change { at, want: index } => {
                    self.change(list, Key::Seq(element(*at)), Some(&have[*at].field), &want[*index])?;
                }
                ListEdit::Delete { at } => {
                    self.add(list, Key::Seq(element(*at)), Some(&have[*at].field), OpType::Delete);
                }
                ListEdit::Insert { at, want: range } => {
                    let mut empty = Empty::new();
                    let last = at.checked_sub(1).map_or(ElementId::Head, element);
                    self.insert(list, last, &want[range.clone()], &mut empty);
                    self.fill(empty);
                }
            }
        }
        Some(())
    }

    /// Makes a field or an element equal to `want`, in place if possible.
    fn change(
        &mut self,
        parent: &ObjectId,
        key: Key,
        have: Option<&PresentValue>,
        want: &'a WantedContent,
    ) -> Option<()> {
        if let Some(field) = have {
            let id = || ObjectId::Id(field.operation.clone());
            match (&field.value, want) {
                (Present::Object(have), WantedContent::Map(want)) => {
                    return self.change_object(&id(), have, want);
                }
                (have, want) if have.is(want) => return Some(()),
                (Present::List(have), WantedContent::List(want)) => {
                    return self.change_list(&id(), have, want);
                }
                (Present::Text(_), WantedContent::Text(_)) => return None,
                (Present::Scalar(Scalar::Counter(have)), WantedContent::Scalar(Scalar::Counter(want))) => {
                    if let Some(difference) = want.checked_sub(*have) {
                        self.add(parent, key, Some(field), OpType::Increment(difference));
                        return Some(());
                    }
                }
                _ => {}
            }
        }
        let mut empty = Empty::new();
        self.create(parent, key, have, want, &mut empty);
        self.fill(empty);
        Some(())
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
                NewContent::List(items) => self.insert(&object, ElementId::Head, items, &mut empty),
                NewContent::Text(text) => {
                    let mut last = ElementId::Head;
                    for character in text.chars() {
                        let put = OpType::Put(ScalarValue::Str(character.to_string().into()));
                        last = ElementId::Id(self.add(&object, Key::Seq(last), None, put));
                    }
                }
            }
        }
    }

    /// Inserts elements into a list after this one.
    fn insert(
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
        let id = self.add(object, key, before, action);
        empty.extend(parts.map(|parts| (ObjectId::Id(id.clone()), parts)));
        id
    }

    fn add(&mut self, object: &ObjectId, key: Key, before: Option<&PresentValue>, action: OpType) -> OpId {
        let insert = before.is_none() && matches!(key, Key::Seq(_));
        let pred = before.into_iter().flat_map(PresentValue::operations).cloned().collect();
        self.operations.push(Op { action, obj: object.clone(), key, pred, insert });
        OpId(self.last_op + self.operations.len() as u64, self.actor.clone())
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

/// Returns whether the fields have no empty key, and at most this many bytes.
pub(super) fn fit(fields: &BTreeMap<String, WantedContent>, bytes_max: usize) -> bool {
    let mut room = bytes_max;
    fit_in(fields, &mut room)
}

fn fit_in(fields: &BTreeMap<String, WantedContent>, room: &mut usize) -> bool {
    fields.iter().all(|(key, content)| !key.is_empty() && takes(room, key.len()) && fits(content, room))
}

fn fits(content: &WantedContent, room: &mut usize) -> bool {
    match content {
        WantedContent::Scalar(Scalar::Str(text)) => takes(room, text.len()),
        WantedContent::Scalar(Scalar::Bytes(bytes)) => takes(room, bytes.len()),
        WantedContent::Scalar(_) => takes(room, size_of::<u64>()),
        WantedContent::Text(text) => takes(room, text.len()),
        WantedContent::List(items) => items.iter().all(|item| takes(room, 1) && fits(item, room)),
        WantedContent::Map(fields) => fit_in(fields, room),
    }
}

fn takes(room: &mut usize, bytes: usize) -> bool {
    room.checked_sub(bytes).map(|rest| *room = rest).is_some()
}
