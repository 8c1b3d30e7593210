//! Tells whether a later write has replaced an edit in a removed value, by writing the same field of another object.

use std::collections::{BTreeMap, HashMap, HashSet};

use automerge::ObjType;

use super::super::NO_OP;
use super::search::ConflictSearch;
use crate::limits::DOCUMENT_DEPTH_LEVELS_MAX;
use crate::{ConflictKind, DocumentError};

impl ConflictSearch<'_> {
    /// Removes those `edits` of a hidden value whose field a write has set or removed that knew them.
    pub(super) fn drop_rewritten(
        &self,
        value: u32,
        kind: ConflictKind,
        edits: &mut Vec<u32>,
    ) -> Result<(), DocumentError> {
        let tree = &self.tree;
        let own: HashSet<u32> = edits.iter().map(|op| tree.change(*op)).collect();
        let Some(&first) = own.iter().min() else { return Ok(()) };
        let mut writers = Vec::new();
        let twins = self.twins(value, &mut writers);
        // A write that lacks the innermost removal has not seen this conflict.
        let removed = tree.outwards(value).find(|op| tree.is_removed(*op));
        let removers = Vec::from_iter(removed.into_iter().flat_map(|op| tree.removers(op)));
        let knows_removal =
            |change: u32| removers.iter().any(|remover| self.ancestry.knows(change, *remover));
        let is_list = |value: u32| tree.kind(&[value]) == Some(ObjType::List);
        // A new list, or a further item, replaces no lost item. Only an equal one does.
        let mut items: HashMap<String, Vec<u32>> = HashMap::new();
        let depth = tree.outwards(value).count();
        let has_fields = tree.has_fields(&[value]) && depth <= DOCUMENT_DEPTH_LEVELS_MAX;
        // Another object replaces only the fields that it has, whether clients see it or not.
        let mut objects = Vec::new();
        for &twin in twins.iter().filter(|twin| **twin != value && tree.last_change(**twin) > first) {
            if kind == ConflictKind::Removed && is_list(value) && is_list(twin) {
                for item in tree.within(twin).iter().filter(|item| knows_removal(tree.change(**item))) {
                    items.entry(tree.json(&[*item])?).or_default().push(tree.change(*item));
                }
                continue;
            }
            if has_fields && tree.is_map(twin) {
                objects.push(tree.change(twin));
                continue;
            }
            if !self.is_mere_copy(twin, &twins) {
                writers.push(tree.change(twin));
            }
            if kind == ConflictKind::Moved || tree.is_map(value) {
                self.add_editors(twin, &mut writers);
            }
        }
        writers.retain(|writer| !own.contains(writer));
        let stamps = writers.iter().flat_map(|writer| self.follow_ups.stamps(*writer));
        let writers =
            self.ancestry.newest(stamps.chain(&writers).copied().filter(|at| knows_removal(*at)).collect());
        let mut adders = HashMap::new();
        edits.retain(|op| {
            let item = tree.outwards(*op).find(|op| !items.is_empty() && tree.op_set.op(*op).object == value);
            let adders = item
                .and_then(|item| *adders.entry(item).or_insert_with(|| items.get(&tree.json(&[item]).ok()?)));
            !adders
                .into_iter()
                .chain([&writers])
                .any(|changes| self.ancestry.any_knows(changes, tree.change(*op)))
        });
        if objects.is_empty() {
            return Ok(());
        }
        objects.retain(|creator| !own.contains(creator) && knows_removal(*creator));
        let mut fields: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for op in std::mem::take(edits) {
            match Vec::from_iter(tree.outwards(op)).into_iter().rev().nth(depth) {
                Some(field) => fields.entry(field).or_default().push(op),
                None if self.ancestry.any_knows(&objects, tree.change(op)) => {}
                None => edits.push(op),
            }
        }
        for (field, mut inner) in fields {
            self.drop_rewritten(field, kind, &mut inner)?;
            edits.append(&mut inner);
        }
        Ok(())
    }

    /// Returns all values that the field of `value` has had, in any object. Adds the changes that have removed one of them, or have
    /// removed or replaced a field around one, to `writers`.
    fn twins(&self, value: u32, writers: &mut Vec<u32>) -> Vec<u32> {
        let tree = &self.tree;
        let mut twins = vec![NO_OP];
        for step in Vec::from_iter(tree.outwards(value)).into_iter().rev() {
            twins = match tree.name(step) {
                Some(name) => tree.field(&twins, name),
                None => tree.copies(&twins, step).into_iter().map(|(copy, _)| copy).collect(),
            };
            if twins.is_empty() {
                twins.push(step);
            }
            if step != value && tree.is_map(step) {
                let others =
                    twins.iter().filter(|twin| !tree.is_map(**twin) && !self.is_mere_copy(**twin, &twins));
                writers.extend(others.map(|twin| tree.change(*twin)));
            }
            let movers: HashSet<u32> =
                twins.iter().filter(|_| tree.name(step).is_none()).map(|copy| tree.change(*copy)).collect();
            // An item is gone only with its last copy.
            if tree.name(step).is_some() || twins.iter().all(|copy| tree.is_removed(*copy)) {
                writers.extend(
                    twins.iter().flat_map(|twin| tree.removers(*twin)).filter(|at| !movers.contains(at)),
                );
            }
        }
        twins
    }

    /// Returns whether a value was only written because its item has moved.
    fn is_mere_copy(&self, value: u32, twins: &[u32]) -> bool {
        let tree = &self.tree;
        let change = tree.change(value);
        let items = |value: u32| tree.outwards(value).filter(|op| tree.name(*op).is_none());
        // The move has copied an earlier content then, which can have been equal.
        let has_unknown_edits = |old: u32| {
            let mut editors = Vec::new();
            self.add_editors(old, &mut editors);
            editors.iter().any(|editor| !self.ancestry.knows(change, *editor))
        };
        let is_origin = |old: &u32| {
            items(*old).any(|item| tree.removers(item).any(|remover| remover == change))
                && (tree.json(&[*old]) == tree.json(&[value]) || has_unknown_edits(*old))
        };
        items(value).any(|item| tree.change(item) == change) && twins.iter().any(is_origin)
    }

    /// Adds the changes that have edited something in a value since its creation.
    fn add_editors(&self, value: u32, writers: &mut Vec<u32>) {
        let tree = &self.tree;
        let mut open = vec![value];
        while let Some(next) = open.pop() {
            let inner = tree.within(next);
            let ops =
                inner.iter().flat_map(|op| tree.removals(*op).chain([*op])).chain(tree.increments(next));
            writers.extend(ops.map(|op| tree.change(op)).filter(|change| *change != tree.change(value)));
            open.extend(inner);
        }
    }
}
