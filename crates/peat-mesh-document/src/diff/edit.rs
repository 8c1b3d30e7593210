//! Changes a document to the wanted content with as few operations as possible.
//!
//! If several merged maps have a value for a key, a new value is written to the map with the winning value. The
//! new value has the greatest operation id, so it wins on all replicas. A new key is added to the map that
//! Automerge shows. A removed key is deleted from every map that has it.

use std::collections::BTreeMap;

use automerge::{AutomergeError, ObjId, Prop};

use super::list::{self, ListEdit};
use super::op_writer::{AutomergeWriter, OpWriter};
use super::text;
use crate::Intent;
use crate::json::value::{self, Scalar, ValueError, WantedContent};
use crate::json::view::{MapNode, ViewValue};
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
    for (key, field) in &have.fields {
        if !want.contains_key(key) {
            writer.pause()?;
            writer.delete(&have.ids[field.home], key.into())?;
            for other in &field.also {
                writer.delete(&have.ids[*other], key.into())?;
            }
        }
    }
    for (key, content) in value::in_order(want) {
        let Some(field) = have.fields.get(key) else {
            let shown = &have.ids[have.ids.len() - 1];
            create(writer, shown, key.as_str(), content)?;
            continue;
        };
        let home = &have.ids[field.home];
        if in_place(writer, home, key.as_str(), &field.node, content)? {
            continue;
        }
        // Otherwise, hidden values would stay as conflicts, and hidden maps would be read as part of a new object.
        for other in &field.also {
            writer.delete(&have.ids[*other], key.into())?;
        }
        create(writer, home, key.as_str(), content)?;
    }
    Ok(())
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

/// Changes a value without replacing it. Returns `false` when the caller must replace it: the type or a scalar
/// changes, or the edit deletes too much at once.
pub(crate) fn in_place(
    writer: &mut dyn OpWriter,
    parent: &ObjId,
    prop: impl Into<Prop>,
    have: &ViewValue,
    want: &WantedContent,
) -> Result<bool, AutomergeError> {
    match (have, want) {
        (ViewValue::Map(have), WantedContent::Map(want)) => map(writer, have, want)?,
        (ViewValue::List(id, have), WantedContent::List(want)) => return list::edit(writer, id, have, want),
        (ViewValue::Text(id, have), WantedContent::Text(want)) => return text::edit(writer, id, have, want),
        (ViewValue::Scalar(Scalar::Counter(have)), WantedContent::Scalar(Scalar::Counter(want))) => {
            writer.pause()?;
            match want.checked_sub(*have) {
                Some(0) => {}
                Some(difference) => writer.increment(parent, prop.into(), difference)?,
                None => return Ok(false),
            }
        }
        (ViewValue::Scalar(have), WantedContent::Scalar(want)) => return Ok(have == want),
        _ => return Ok(false),
    }
    Ok(true)
}

/// Writes a value with all its content under a key, or over a list element.
pub(crate) fn create(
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
pub(crate) fn insert(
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
