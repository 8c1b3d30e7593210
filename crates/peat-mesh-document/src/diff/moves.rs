//! Finds the list items with an id that have moved between the base of an edit and the present content.
//!
//! Automerge has no move: the item is deleted, and a copy is inserted. A concurrent edit of the item thus ends in a deleted object,
//! and two concurrent moves leave two copies. This module decides what puts that right.

use std::cell::LazyCell;
use std::collections::HashMap;

use automerge::{AutomergeError, ObjId};

use super::list::ItemIdentity;
use super::op_writer::OpWriter;
use super::{edit, rebase};
use crate::json::view::{MapNode, ViewValue};

/// What the copy of a moved item needs.
pub(crate) enum ItemRepair<'a> {
    /// The other side has removed the item, or there is another copy.
    Remove,
    /// The node has made the copy. It lacks the edit of the client.
    AddEdit { base: &'a MapNode, edited: &'a MapNode },
    /// The client has made the copy. It lacks the changes since the base.
    AddPresent { base: &'a MapNode, present: &'a MapNode },
}

/// Repairs by the object that needs them.
pub(crate) type ItemRepairs<'a> = HashMap<&'a ObjId, ItemRepair<'a>>;

/// Returns whether a map has a list item with an id, at any depth.
pub(crate) fn has_items(map: &MapNode) -> bool {
    fn has(value: &ViewValue) -> bool {
        match value {
            ViewValue::Map(map) => has_items(map),
            ViewValue::List(_, items) => {
                items.iter().any(|item| ItemIdentity::by_id(item).is_some() || has(item))
            }
            ViewValue::Scalar(_) | ViewValue::Text(..) => false,
        }
    }
    map.fields.values().any(|field| has(&field.node))
}

/// Adds the repairs that the merge of `edited` and `present` needs. Both descend from `base`.
pub(crate) fn find<'a>([base, edited, present]: [&'a MapNode; 3], repairs: &mut ItemRepairs<'a>) {
    for (key, field) in &base.fields {
        if let (Some(edited), Some(present)) = (edited.fields.get(key), present.fields.get(key)) {
            find_in_value([&field.node, &edited.node, &present.node], repairs);
        }
    }
}

fn find_in_value<'a>(values: [&'a ViewValue; 3], repairs: &mut ItemRepairs<'a>) {
    match values {
        [ViewValue::Map(base), ViewValue::Map(edited), ViewValue::Map(present)] => {
            find([base, edited, present], repairs);
        }
        // An edit that replaces the whole list does not merge with it.
        [ViewValue::List(old, base), ViewValue::List(new, edited), ViewValue::List(_, present)]
            if old == new =>
        {
            find_in_list([base, edited, present], repairs);
        }
        _ => {}
    }
}

fn find_in_list<'a>(lists: [&'a [ViewValue]; 3], repairs: &mut ItemRepairs<'a>) {
    let [in_base, in_edited, in_present] = lists.map(by_object);
    let ids = LazyCell::new(|| lists.map(by_id));
    for item in lists[0] {
        let Some(object) = item.object() else { continue };
        let (kept, stayed) = (in_edited.get(object).copied(), in_present.get(object).copied());
        if let (Some(kept), Some(stayed)) = (kept, stayed) {
            find_in_value([item, kept, stayed], repairs);
            continue;
        }
        let (ViewValue::Map(base), Some(id)) = (item, ItemIdentity::by_id(item)) else { continue };
        let [old, mine, theirs] = ids.each_ref().map(|items| items.get(&id).map_or(&[][..], Vec::as_slice));
        if old.len() > 1 || mine.len() > 1 {
            continue;
        }
        let is_copy = |(object, _): &(&ObjId, &MapNode)| !in_base.contains_key(object);
        let moved = mine.iter().copied().find(is_copy).filter(|_| kept.is_none());
        if let Some(ViewValue::Map(present)) = stayed {
            let changed = moved.filter(|_| !present.is(&base.to_content()));
            repairs.extend(changed.map(|(copy, _)| (copy, ItemRepair::AddPresent { base, present })));
            continue;
        }
        // If both have moved the item, the copy of the node stays, because others may have edited it.
        repairs.extend(moved.map(|(copy, _)| (copy, ItemRepair::Remove)));
        let edited = match kept {
            Some(ViewValue::Map(kept)) => Some(kept),
            _ => moved.map(|(_, edited)| edited),
        };
        if edited.is_none_or(|edited| !edited.is(&base.to_content())) {
            let repair = || edited.map_or(ItemRepair::Remove, |edited| ItemRepair::AddEdit { base, edited });
            repairs.extend(theirs.iter().copied().filter(is_copy).map(|(copy, _)| (copy, repair())));
        }
    }
}

fn by_object(items: &[ViewValue]) -> HashMap<&ObjId, &ViewValue> {
    items.iter().filter_map(|item| Some((item.object()?, item))).collect()
}

fn by_id(items: &[ViewValue]) -> HashMap<ItemIdentity, Vec<(&ObjId, &MapNode)>> {
    let mut found: HashMap<_, Vec<_>> = HashMap::new();
    for item in items {
        if let (Some(id), Some(object), ViewValue::Map(map)) =
            (ItemIdentity::by_id(item), item.object(), item)
        {
            found.entry(id).or_default().push((object, map));
        }
    }
    found
}

/// Writes the repairs of the items in `have`.
pub(crate) fn repair(
    writer: &mut dyn OpWriter,
    have: &MapNode,
    repairs: &ItemRepairs<'_>,
) -> Result<(), AutomergeError> {
    have.fields.values().try_for_each(|field| repair_value(writer, &field.node, repairs))
}

fn repair_value(
    writer: &mut dyn OpWriter,
    have: &ViewValue,
    repairs: &ItemRepairs<'_>,
) -> Result<(), AutomergeError> {
    match have {
        ViewValue::Map(have) => {
            let sides = match have.ids.last().and_then(|object| repairs.get(object)) {
                Some(ItemRepair::AddEdit { base, edited }) => [*base, *edited, have],
                Some(ItemRepair::AddPresent { base, present }) => [*base, have, *present],
                Some(ItemRepair::Remove) | None => return repair(writer, have, repairs),
            };
            edit::map(writer, have, &rebase::item(sides.map(MapNode::to_content).each_ref()))
        }
        // Backwards, so that the indexes stay valid.
        ViewValue::List(list, items) => items.iter().enumerate().rev().try_for_each(|(at, item)| match item
            .object()
            .and_then(|object| repairs.get(object))
        {
            Some(ItemRepair::Remove) => writer.pause().and_then(|()| writer.delete(list, at.into())),
            _ => repair_value(writer, item, repairs),
        }),
        ViewValue::Scalar(_) | ViewValue::Text(..) => Ok(()),
    }
}
