//! All values that a document has ever had, by their object and their field or list element.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;

use automerge::ObjType;

use super::super::present::{OpSetContent, PresentOps};
use super::super::{NO_OP, OpSet, pairs_of};
use crate::DocumentError;
use crate::diff::list::ItemIdentity;
use crate::format::columns::{actions, types};
use crate::format::files::FILE_KEY;
use crate::forms::single_change;
use crate::json::print;
use crate::json::view::{self, ViewValue};

/// A value is given by the operation that has written it. A *group* is one value, or several maps that are read as one.
pub(super) struct ValueTree<'a> {
    pub(super) op_set: &'a OpSet,
    present: PresentOps,
    /// Ordered by object, then by field or by place in the list, then by age.
    values: Vec<u32>,
    objects: HashMap<u32, Range<usize>>,
    /// Pairs of a value and an operation that overwrites, removes or increments it, in order.
    successors: Vec<(u32, u32)>,
    /// For each value, the last change of anything in it.
    last_changes: Vec<u32>,
    actor_positions: Vec<u64>,
    items: RefCell<HashMap<u32, ListItems>>,
    /// The ids of the items whose copies were wanted. Reading an id reads the whole item, and each of its fields can ask for the copies.
    ids: RefCell<HashMap<u32, Option<ItemIdentity>>>,
}

/// The copies of each item with an id that a list has had, in its order, and their positions if they are still there.
type ListItems = HashMap<ItemIdentity, Vec<(u32, Option<usize>)>>;

impl<'a> ValueTree<'a> {
    pub(super) fn of(op_set: &'a OpSet) -> Self {
        let is_value =
            |op: &u32| ![actions::DELETE, actions::INCREMENT].contains(&op_set.op(*op).action.into());
        let mut values = Vec::from_iter((0..op_set.operations.len() as u32).filter(is_value));
        let actor_positions = op_set.positions(&op_set.sorted_actors(0..op_set.actors.len() as u32));
        op_set.sort_as_saved(&mut values, |op| op_set.age(op, &actor_positions));
        let mut objects: HashMap<u32, Range<usize>> = HashMap::new();
        for (at, value) in values.iter().enumerate() {
            objects.entry(op_set.op(*value).object).or_insert(at..at).end = at + 1;
        }
        let mut successors = Vec::from_iter(op_set.replaced.iter().map(|(new, old)| (*old, *new)));
        successors.sort_unstable();
        let mut last_changes = Vec::from_iter(op_set.operations.iter().map(|op| op.change));
        for (old, new) in &successors {
            last_changes[*old as usize] = op_set.op(*new).change;
        }
        for (at, op) in op_set.operations.iter().enumerate().rev().filter(|(_, op)| op.object != NO_OP) {
            last_changes[op.object as usize] = last_changes[op.object as usize].max(last_changes[at]);
        }
        let present = PresentOps::with_removed_objects(op_set);
        Self {
            op_set,
            present,
            values,
            objects,
            successors,
            last_changes,
            actor_positions,
            items: RefCell::default(),
            ids: RefCell::default(),
        }
    }

    pub(super) fn change(&self, op: u32) -> u32 {
        self.op_set.op(op).change
    }

    pub(super) fn last_change(&self, value: u32) -> u32 {
        self.last_changes[value as usize]
    }

    /// Returns a number that orders operations in the same way on all nodes.
    pub(super) fn age(&self, op: u32) -> u64 {
        self.op_set.age(op, &self.actor_positions)
    }

    pub(super) fn name(&self, op: u32) -> Option<&'a [u8]> {
        self.op_set.name(self.op_set.op(op))
    }

    /// Returns an operation, and then the objects around it.
    pub(super) fn outwards(&self, op: u32) -> impl Iterator<Item = u32> {
        std::iter::successors(Some(op), |op| {
            Some(self.op_set.op(*op).object).filter(|object| *object != NO_OP)
        })
    }

    /// Returns `None` for a scalar, and for an empty group.
    pub(super) fn kind(&self, group: &[u32]) -> Option<ObjType> {
        match *group.last()? {
            NO_OP => Some(ObjType::Map),
            value => single_change::made(self.op_set.op(value).action.into()),
        }
    }

    pub(super) fn is_map(&self, value: u32) -> bool {
        self.kind(&[value]) == Some(ObjType::Map)
    }

    /// Returns whether a group is an object whose fields merge one by one. A reference to a file is one value.
    pub(super) fn has_fields(&self, group: &[u32]) -> bool {
        self.kind(group) == Some(ObjType::Map) && self.field(group, FILE_KEY).is_empty()
    }

    pub(super) fn is_counter(&self, value: u32) -> bool {
        self.op_set.op(value).kind() == types::COUNTER
    }

    fn successors(&self, value: u32, are_increments: bool) -> impl Iterator<Item = u32> {
        let adds = move |op: &u32| {
            u64::from(self.op_set.op(*op).action) == actions::INCREMENT && self.is_counter(value)
        };
        let all = pairs_of(&self.successors, value..value + 1).iter().map(|pair| pair.1);
        all.filter(move |op| adds(op) == are_increments)
    }

    pub(super) fn increments(&self, value: u32) -> impl Iterator<Item = u32> {
        self.successors(value, true)
    }

    /// Returns the operations that have overwritten or removed a value.
    pub(super) fn removals(&self, value: u32) -> impl Iterator<Item = u32> {
        self.successors(value, false)
    }

    /// Returns the changes of the [removals](Self::removals).
    pub(super) fn removers(&self, value: u32) -> impl Iterator<Item = u32> {
        self.removals(value).map(|op| self.change(op))
    }

    pub(super) fn is_removed(&self, value: u32) -> bool {
        self.removals(value).next().is_some()
    }

    pub(super) fn within(&self, object: u32) -> &[u32] {
        self.objects.get(&object).map_or(&[], |range| &self.values[range.clone()])
    }

    /// Returns all values in a group, in the order that [`OpSet::places`] needs.
    pub(super) fn content(&self, group: &[u32]) -> Vec<u32> {
        let mut values = Vec::from_iter(group.iter().flat_map(|object| self.within(*object)).copied());
        if group.len() > 1 {
            values.sort_by_key(|value| (self.name(*value), self.age(*value)));
        }
        values
    }

    /// Returns all values of a field in these objects, the oldest first.
    pub(super) fn field(&self, objects: &[u32], name: &[u8]) -> Vec<u32> {
        let mut found = Vec::new();
        for values in objects.iter().map(|object| self.within(*object)) {
            let rest = &values[values.partition_point(|value| self.name(*value) < Some(name))..];
            found.extend(rest.iter().take_while(|value| self.name(**value) == Some(name)));
        }
        found.sort_by_key(|value| self.age(*value));
        found
    }

    /// Returns the group that wins among the values of one field or element.
    pub(super) fn winners(&self, place: &[u32]) -> Vec<u32> {
        let mut values = Vec::from_iter(place.iter().copied().filter(|value| !self.is_removed(*value)));
        match self.kind(&values) {
            Some(ObjType::Map) => values.retain(|value| self.is_map(*value)),
            _ => _ = values.drain(..values.len().saturating_sub(1)),
        }
        values
    }

    /// Returns the changes that have written the [JSON](Self::json) of a group.
    pub(super) fn writers(&self, group: &[u32]) -> Vec<u32> {
        let mut writers = Vec::new();
        let mut open = group.to_vec();
        while let Some(value) = open.pop() {
            writers.extend(self.increments(value).chain([value]).map(|op| self.change(op)));
            open.extend(self.present.within(value));
        }
        writers
    }

    fn view(&self, group: &[u32]) -> Result<ViewValue, DocumentError> {
        let content = OpSetContent { op_set: self.op_set, present: &self.present };
        view::value(&content, group.iter().map(|value| content.candidate(*value)).collect())
    }

    pub(super) fn json(&self, group: &[u32]) -> Result<String, DocumentError> {
        Ok(print::node(&self.view(group)?))
    }

    pub(super) fn identity(&self, item: u32) -> Option<ItemIdentity> {
        ItemIdentity::by_id(&self.is_map(item).then(|| self.view(&[item]))?.ok()?)
    }

    /// Returns all values of a list, each with its position if it is shown there.
    pub(super) fn items(&self, list: u32) -> Vec<(u32, Option<usize>)> {
        let mut items = Vec::new();
        let mut position = 0;
        for place in self.op_set.places(self.within(list)) {
            let winner = self.winners(place).pop();
            items.extend(place.iter().map(|value| (*value, (winner == Some(*value)).then_some(position))));
            position += usize::from(winner.is_some());
        }
        items
    }

    /// Returns the [items](Self::items) of these lists that have the id of `item`.
    pub(super) fn copies(&self, lists: &[u32], item: u32) -> Vec<(u32, Option<usize>)> {
        let mut ids = self.ids.borrow_mut();
        let Some(id) = &*ids.entry(item).or_insert_with(|| self.identity(item)) else { return Vec::new() };
        let by_id = |list: u32| {
            let mut by_id = ListItems::new();
            for item in self.items(list) {
                if let Some(id) = self.identity(item.0) {
                    by_id.entry(id).or_default().push(item);
                }
            }
            by_id
        };
        let mut copies = Vec::new();
        for list in lists.iter().filter(|list| self.kind(&[**list]) == Some(ObjType::List)) {
            let mut items = self.items.borrow_mut();
            copies.extend(items.entry(*list).or_insert_with(|| by_id(*list)).get(id).into_iter().flatten());
        }
        copies
    }
}
