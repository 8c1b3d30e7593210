//! Passes the differences between the view of a document and the wanted content to an [`OpWriter`].
//!
//! If several merged maps have a value for a key, a new value is written to the map with the winning value. The
//! new value has the greatest operation id, so it wins on all replicas. A new key is added to the map that
//! Automerge shows. A removed key is deleted from every map that has it.

use std::collections::BTreeMap;

use automerge::{AutomergeError, ObjId, Prop};

use super::list::{self, ListEdit};
use super::op_writer::{AutomergeWriter, OpWriter};
use super::text;
use super::walk::{self, DiffTarget, ValueShape};
use crate::Intent;
use crate::json::value::{self, Scalar, ValueError, WantedContent};
use crate::json::view::{MapNode, ViewField, ViewValue};
use crate::limits::PART_OPERATIONS_COUNT_MAX;

/// Refuses content with too many elements. An oversized document can stay so.
pub(crate) fn check_size(
    have: &MapNode,
    want: &BTreeMap<String, WantedContent>,
    intent: &Intent,
) -> Result<(), ValueError> {
    // Most writes need not count what the document has.
    value::check_size(want, intent.elements_max(0))
        .or_else(|_| value::check_size(want, intent.elements_max(have.elements_count())))
}

/// Writes all fields of a document that has no changes yet.
pub(crate) fn first(
    writer: &mut AutomergeWriter,
    want: &BTreeMap<String, WantedContent>,
) -> Result<(), AutomergeError> {
    if want.values().map(WantedContent::operations_count).sum::<usize>() <= PART_OPERATIONS_COUNT_MAX {
        return writer.put_root(want);
    }
    want.iter().try_for_each(|(key, content)| create(writer, &automerge::ROOT, key.as_str(), content))
}

/// Makes a map equal to the wanted fields.
pub(crate) fn map(
    writer: &mut dyn OpWriter,
    have: &MapNode,
    want: &BTreeMap<String, WantedContent>,
) -> Result<(), AutomergeError> {
    walk::map(&mut ViewEdit(writer), have, want)
}

/// An edit of a view.
struct ViewEdit<'w>(&'w mut dyn OpWriter);

#[derive(Clone, Copy)]
enum ViewSlot<'a> {
    Field(&'a MapNode, &'a str, &'a ViewField),
    Element(&'a ObjId, usize, &'a ViewValue),
}

impl<'a> ViewSlot<'a> {
    fn value(self) -> &'a ViewValue {
        match self {
            Self::Field(_, _, field) => &field.node,
            Self::Element(_, _, value) => value,
        }
    }

    /// Returns where the winning value is.
    fn address(self) -> (&'a ObjId, Prop) {
        match self {
            Self::Field(map, key, field) => (&map.ids[field.home], key.into()),
            Self::Element(list, at, _) => (list, at.into()),
        }
    }
}

impl ViewEdit<'_> {
    /// Deletes the values that other merged maps have for a field. Otherwise, they would stay as conflicts, and hidden maps would be
    /// read as part of a new object.
    fn delete_hidden(&mut self, slot: ViewSlot<'_>) -> Result<(), AutomergeError> {
        let ViewSlot::Field(map, key, field) = slot else { return Ok(()) };
        field.also.iter().try_for_each(|other| self.0.delete(&map.ids[*other], key.into()))
    }
}

impl<'a> DiffTarget<'a> for ViewEdit<'_> {
    type Error = AutomergeError;
    type Map = &'a MapNode;
    type List = (&'a ObjId, &'a [ViewValue]);
    type Slot = ViewSlot<'a>;

    fn fields(map: Self::Map) -> impl Iterator<Item = (&'a String, Self::Slot)> {
        map.fields.iter().map(move |(key, field)| (key, ViewSlot::Field(map, key, field)))
    }

    fn field(map: Self::Map, key: &'a str) -> Option<Self::Slot> {
        Some(ViewSlot::Field(map, key, map.fields.get(key)?))
    }

    fn element((list, items): Self::List, at: usize) -> Self::Slot {
        ViewSlot::Element(list, at, &items[at])
    }

    fn shape(slot: Self::Slot) -> ValueShape<'a, Self::Map, Self::List> {
        match slot.value() {
            ViewValue::Map(map) => ValueShape::Map(map),
            ViewValue::List(list, items) => ValueShape::List((list, items)),
            ViewValue::Text(..) => ValueShape::Text,
            ViewValue::Scalar(scalar) => ValueShape::Scalar(scalar),
        }
    }

    fn steps((_, items): Self::List, want: &[WantedContent]) -> Vec<ListEdit> {
        list::steps(items, want)
    }

    fn pause(&mut self) -> Result<(), AutomergeError> {
        self.0.pause()
    }

    fn add(&mut self, map: Self::Map, key: &'a str, want: &'a WantedContent) -> Result<(), AutomergeError> {
        let shown = &map.ids[map.ids.len() - 1];
        create(self.0, shown, key, want)
    }

    fn replace(&mut self, slot: Self::Slot, want: &'a WantedContent) -> Result<(), AutomergeError> {
        self.delete_hidden(slot)?;
        let (parent, prop) = slot.address();
        create(self.0, parent, prop, want)
    }

    fn delete(&mut self, slot: Self::Slot) -> Result<(), AutomergeError> {
        let (parent, prop) = slot.address();
        self.0.delete(parent, prop)?;
        self.delete_hidden(slot)
    }

    fn increment(&mut self, slot: Self::Slot, by: i64) -> Result<(), AutomergeError> {
        let (parent, prop) = slot.address();
        self.0.increment(parent, prop, by)
    }

    fn insert(
        &mut self,
        (list, _): Self::List,
        at: usize,
        items: &'a [WantedContent],
    ) -> Result<(), AutomergeError> {
        insert(self.0, list, at, items)
    }

    fn edit_text(&mut self, slot: Self::Slot, want: &str) -> Result<bool, AutomergeError> {
        let ViewValue::Text(id, have) = slot.value() else { return Ok(false) };
        text::edit(self.0, id, have, want)
    }
}

/// Returns whether [`map`] would create or extend a list, or create or change a text or counter. Such an edit must not count twice.
pub(crate) fn adds_to_map(have: &MapNode, want: &BTreeMap<String, WantedContent>) -> bool {
    want.iter().any(|(key, want)| adds(have.fields.get(key).map(|field| &field.node), want))
}

/// Returns whether the edit of one value must not count twice. `have` is `None` for a new value.
pub(crate) fn adds(have: Option<&ViewValue>, want: &WantedContent) -> bool {
    match (have, want) {
        (Some(ViewValue::Map(have)), WantedContent::Map(want)) => adds_to_map(have, want),
        (Some(ViewValue::List(_, have)), WantedContent::List(want)) => {
            want.len() > have.len()
                || list::steps(have, want).iter().any(|step| match step {
                    ListEdit::Change { at, want: index } => adds(Some(&have[*at]), &want[*index]),
                    ListEdit::Delete { .. } => false,
                    ListEdit::Insert { .. } => true,
                })
        }
        (_, WantedContent::Map(want)) => want.values().any(|want| adds(None, want)),
        (_, WantedContent::List(_) | WantedContent::Text(_) | WantedContent::Scalar(Scalar::Counter(_))) => {
            !have.is_some_and(|have| have.is(want))
        }
        (_, WantedContent::Scalar(_)) => false,
    }
}

/// Writes a value with all its content under a key, or over a list element.
fn create(
    writer: &mut dyn OpWriter,
    parent: &ObjId,
    prop: impl Into<Prop>,
    content: &WantedContent,
) -> Result<(), AutomergeError> {
    writer.pause()?;
    if content.operations_count() <= PART_OPERATIONS_COUNT_MAX {
        return writer.put(parent, prop.into(), content);
    }
    let id = writer.put_object(parent, prop.into(), content.kind())?;
    fill(writer, &id, content)
}

/// Inserts elements into a list.
fn insert(
    writer: &mut dyn OpWriter,
    list: &ObjId,
    at: usize,
    items: &[WantedContent],
) -> Result<(), AutomergeError> {
    let (mut start, mut count) = (0, 0);
    for (index, item) in items.iter().enumerate() {
        let item_count = item.operations_count();
        if count + item_count > PART_OPERATIONS_COUNT_MAX {
            splice(writer, list, at + start, &items[start..index])?;
            (start, count) = (index, 0);
        }
        if item_count > PART_OPERATIONS_COUNT_MAX {
            writer.pause()?;
            let id = writer.insert_object(list, at + index, item.kind())?;
            fill(writer, &id, item)?;
            start = index + 1;
        } else {
            count += item_count;
        }
    }
    splice(writer, list, at + start, &items[start..])
}

fn splice(
    writer: &mut dyn OpWriter,
    list: &ObjId,
    at: usize,
    items: &[WantedContent],
) -> Result<(), AutomergeError> {
    if items.is_empty() {
        return Ok(());
    }
    writer.pause()?;
    writer.insert(list, at, items)
}

/// Writes the content of a new object.
fn fill(writer: &mut dyn OpWriter, id: &ObjId, content: &WantedContent) -> Result<(), AutomergeError> {
    match content {
        WantedContent::Map(fields) => {
            fields.iter().try_for_each(|(key, value)| create(writer, id, key.as_str(), value))
        }
        WantedContent::List(items) => insert(writer, id, 0, items),
        WantedContent::Text(text) => text::insert(writer, id, 0, text),
        WantedContent::Scalar(_) => Ok(()),
    }
}
