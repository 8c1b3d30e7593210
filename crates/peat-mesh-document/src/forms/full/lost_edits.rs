//! Edits that were lost because another node has [moved](crate::diff::moves) their list item at the same time.
//!
//! Such an edit is in a deleted copy of the item, and no change that has deleted this copy knew it. It counts as a conflict of the
//! copy that clients see, until a write that knows the edit changes that field. An edit that has [followed](super::follow_up) the
//! move is not lost.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap, HashSet};

use automerge::{Automerge, Change, ChangeHash, ObjId, ObjType, ReadDoc};

use super::history::is_part;
use crate::diff::list::ItemIdentity;
use crate::diff::moves;
use crate::format::legacy::{Key, ObjectId, OpId, OpType};
use crate::json::print;
use crate::json::view::{self, MapNode, ViewValue};
use crate::limits::CONFLICTS_COUNT_MAX;
use crate::{DocumentError, repeats};

/// The value that an edit has given to a field of a deleted copy.
pub(super) struct LostEdit {
    /// The field in the copy that clients see.
    pub(super) field: String,
    pub(super) json: String,
    pub(super) change: ChangeHash,
}

/// Returns the lost edits of a document with the content `root`. Stops soon after [`CONFLICTS_COUNT_MAX`].
pub(super) fn find(doc: &Automerge, root: &MapNode) -> Result<Vec<LostEdit>, DocumentError> {
    let mut found = Vec::new();
    if let Some(log) = moves::has_items(root).then(|| EditLog::read(doc)).flatten() {
        log.search_map(root, "doc", &mut found)?;
    }
    Ok(found)
}

/// What the changes have done since the first concurrent ones. A change is given by its index in causal order.
struct EditLog<'a> {
    doc: &'a Automerge,
    hashes: Vec<ChangeHash>,
    indexes: HashMap<ChangeHash, usize>,
    deps: Vec<Vec<usize>>,
    /// The stamps of each [follow-up](super::follow_up).
    stamps: HashMap<usize, Vec<usize>>,
    /// The stamps after the follow-ups of an edit, by its [marks](repeats::marks).
    followed: HashMap<[u8; 8], Vec<usize>>,
    /// The changes that have edited an object, by key. The key of list elements and characters is empty.
    writers: HashMap<ObjId, HashMap<String, Vec<usize>>>,
    /// For each list, the objects that were deleted from it, and the changes that did so.
    deleted: HashMap<ObjId, BTreeMap<ObjId, Vec<usize>>>,
}

/// One of the objects that an item has been.
struct ItemCopy<'a> {
    value: &'a ViewValue,
    creator: usize,
    /// Empty if clients see the copy.
    deleters: &'a [usize],
    /// Its index in the list; `None` if it is deleted.
    at: Option<usize>,
}

/// The keys that lead to a field of an item, its value, and changes that have written it.
type WrittenField<'a> = (Vec<&'a str>, &'a ViewValue, Vec<usize>);

impl<'a> EditLog<'a> {
    /// Returns `None` if no changes are concurrent.
    fn read(doc: &'a Automerge) -> Option<Self> {
        let all = doc.get_changes_meta(&[]);
        let hashes: Vec<_> = all.iter().map(|change| change.hash).collect();
        let indexes: HashMap<_, _> = hashes.iter().copied().zip(0..).collect();
        let deps: Vec<Vec<usize>> = all
            .iter()
            .map(|change| change.deps.iter().filter_map(|dep| indexes.get(dep).copied()).collect())
            .collect();
        // A change that does not directly follow its newest dependency is concurrent to the changes between them.
        let after_deps = deps.iter().map(|deps| deps.iter().max().map_or(0, |dep| dep + 1));
        let first = after_deps.enumerate().filter(|(at, next)| next < at).map(|(_, next)| next).min()?;
        let mut stamps: HashMap<_, Vec<_>> = HashMap::new();
        let mut followed: HashMap<_, Vec<_>> = HashMap::new();
        for (at, change) in all.iter().enumerate() {
            if repeats::ends_follow_ups(change.message.as_deref()) {
                let parts = deps[at].iter().filter(|dep| is_part(&all[**dep]));
                parts.for_each(|part| stamps.entry(*part).or_default().push(at));
                let marks = repeats::followed(change.message.as_deref());
                marks.for_each(|mark| followed.entry(mark).or_default().push(at));
            }
        }
        let changes = doc.get_changes(&hashes[first.saturating_sub(1)..first]);
        let (writers, deleted) = (HashMap::new(), HashMap::new());
        let mut log = Self { doc, hashes, indexes, deps, stamps, followed, writers, deleted };
        changes.iter().filter(|change| !change.is_empty()).for_each(|change| log.add(change));
        Some(log)
    }

    fn add(&mut self, change: &Change) {
        let Some(&index) = self.indexes.get(&change.hash()) else { return };
        let object = |id: &OpId| ObjId::Id(id.0, id.1.clone(), 0);
        for operation in change.decode().operations {
            let ObjectId::Id(parent) = &operation.obj else { continue };
            // The first content of an object is no edit.
            if parent.1 == *change.actor_id() && parent.0 >= change.start_op().get() {
                continue;
            }
            let key = match &operation.key {
                Key::Map(key) => key.to_string(),
                Key::Seq(_) => String::new(),
            };
            let writers = self.writers.entry(object(parent)).or_default().entry(key).or_default();
            if writers.last() != Some(&index) {
                writers.push(index);
            }
            if operation.action == OpType::Delete && !operation.key.is_map_key() {
                let items = operation.pred.iter().map(object);
                for item in items.filter(|item| matches!(self.doc.object_type(item), Ok(ObjType::Map))) {
                    self.deleted.entry(object(parent)).or_default().entry(item).or_default().push(index);
                }
            }
        }
    }

    fn search_map(&self, map: &MapNode, path: &str, found: &mut Vec<LostEdit>) -> Result<(), DocumentError> {
        let mut objects = map.fields.iter().filter(|(_, field)| field.node.object().is_some());
        objects.try_for_each(|(key, field)| self.search(&field.node, &format!("{path}.{key}"), found))
    }

    fn search(&self, value: &ViewValue, path: &str, found: &mut Vec<LostEdit>) -> Result<(), DocumentError> {
        match value {
            ViewValue::Map(map) => self.search_map(map, path, found),
            ViewValue::List(list, items) => {
                if let Some(deleted) = self.deleted.get(list) {
                    self.search_list(items, deleted, path, found)?;
                }
                let mut objects = items.iter().enumerate().filter(|(_, item)| item.object().is_some());
                objects.try_for_each(|(at, item)| self.search(item, &format!("{path}[{at}]"), found))
            }
            ViewValue::Scalar(_) | ViewValue::Text(..) => Ok(()),
        }
    }

    fn search_list(
        &self,
        items: &[ViewValue],
        deleted: &BTreeMap<ObjId, Vec<usize>>,
        path: &str,
        found: &mut Vec<LostEdit>,
    ) -> Result<(), DocumentError> {
        let read =
            |item: &ObjId| view::value(self.doc, &automerge::Value::Object(ObjType::Map), item.clone());
        let gone = deleted.keys().map(read).collect::<Result<Vec<_>, _>>()?;
        let shown = items.iter().enumerate().map(|(at, item)| (item, &[][..], Some(at)));
        let hidden = gone.iter().zip(deleted.values()).map(|(item, deleters)| (item, &deleters[..], None));
        let mut by_id: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (value, deleters, at) in shown.chain(hidden) {
            let Some(id) = ItemIdentity::by_id(value) else { continue };
            let creator = value.object().and_then(|object| self.doc.hash_for_opid(object));
            let Some(&creator) = creator.and_then(|hash| self.indexes.get(&hash)) else { continue };
            by_id.entry(id).or_default().push(ItemCopy { value, creator, deleters, at });
        }
        // Copies that clients see come first. Without any, the item was removed.
        let mut moved: Vec<_> = by_id.into_values().filter(|copies| copies[0].at.is_some()).collect();
        moved.sort_by_key(|copies| copies[0].at);
        for copies in &moved {
            for gone in copies.iter().filter(|copy| copy.at.is_none()) {
                if found.len() < CONFLICTS_COUNT_MAX {
                    self.search_copy(gone, copies, path, found);
                }
            }
        }
        Ok(())
    }

    /// Adds the lost edits of a deleted copy. `copies` are all with its id, and `path` leads to their list.
    fn search_copy(
        &self,
        gone: &ItemCopy<'_>,
        copies: &[ItemCopy<'_>],
        path: &str,
        found: &mut Vec<LostEdit>,
    ) {
        let mut writers = Vec::new();
        self.add_writers(gone.value, &mut writers);
        let (ViewValue::Map(item), Some(&first)) = (gone.value, writers.iter().min()) else { return };
        let mut fields = Vec::new();
        self.add_unknown(item, &self.known_to(gone.deleters.to_vec(), first), &[], &mut fields);
        let successor = LazyCell::new(|| copies.iter().find(|copy| self.is_successor(copy, gone)));
        for (keys, value, mut lost) in fields {
            let Some(ItemCopy { value: shown, at: Some(at), .. }) = *successor else { return };
            let json = print::node(value);
            if json_at(shown, &keys).as_ref() == Some(&json) {
                continue;
            }
            let known = self.known_to(self.later_writers(gone, copies, &keys), first);
            let is_lost =
                |change: &usize| !known.contains(change) && !self.has_followed(*change, gone, copies);
            lost.sort_unstable();
            if let Some(change) = lost.into_iter().rfind(is_lost) {
                let field = format!("{path}[{at}].{}", keys.join("."));
                found.push(LostEdit { field, json, change: self.hashes[change] });
            }
        }
    }

    /// Returns whether a node has carried `edit` from `gone` to another copy, when it merged the edit or the move.
    fn has_followed(&self, edit: usize, gone: &ItemCopy<'_>, copies: &[ItemCopy<'_>]) -> bool {
        let is_carried = |merged: usize, stamp: usize| {
            let known = self.known_to(vec![stamp], gone.creator);
            let moves_count =
                |copy: &ItemCopy<'_>| copy.deleters.iter().filter(|at| known.contains(at)).count();
            let has_met = match merged == edit {
                true => moves_count(gone) > 0,
                // After another move, the node has no longer shown the edit.
                false => moves_count(gone) == 1 && known.contains(&edit),
            };
            has_met && copies.iter().any(|copy| known.contains(&copy.creator) && moves_count(copy) == 0)
        };
        gone.deleters.iter().copied().chain([edit]).any(|merged| {
            let named =
                repeats::marks(None, &self.hashes[merged]).filter_map(|mark| self.followed.get(&mark));
            named.chain(self.stamps.get(&merged)).flatten().any(|stamp| is_carried(merged, *stamp))
        })
    }

    /// Returns whether clients see `copy` instead of `gone`. If both were in the list side by side, they are two items with one id.
    fn is_successor(&self, copy: &ItemCopy<'_>, gone: &ItemCopy<'_>) -> bool {
        let is_move = |deleter: &usize| {
            *deleter == copy.creator
                || self.stamps.contains_key(deleter)
                || !self.known_to(vec![*deleter], copy.creator).contains(&copy.creator)
        };
        copy.at.is_some() && gone.deleters.iter().any(is_move)
    }

    /// Returns the changes that have written a field of the other copies. A follow-up knows what its stamps know.
    fn later_writers(&self, gone: &ItemCopy<'_>, copies: &[ItemCopy<'_>], keys: &[&str]) -> Vec<usize> {
        let by_deleter: HashMap<_, _> =
            copies.iter().flat_map(|copy| copy.deleters.iter().map(move |at| (*at, copy.value))).collect();
        let mut writers = Vec::new();
        for copy in copies.iter().filter(|copy| !std::ptr::eq(copy.value, gone.value)) {
            self.add_writers_at(copy.value, keys, &mut writers);
            // One write can move the item and change the field.
            if by_deleter
                .get(&copy.creator)
                .is_some_and(|old| json_at(old, keys) != json_at(copy.value, keys))
            {
                writers.push(copy.creator);
            }
        }
        let stamps = writers.iter().filter_map(|writer| self.stamps.get(writer)).flatten();
        stamps.chain(&writers).copied().collect()
    }

    /// Adds the fields that changes outside `known` have written. A list or a text is one field. `keys` lead to `map`.
    fn add_unknown<'v>(
        &self,
        map: &'v MapNode,
        known: &HashSet<usize>,
        keys: &[&'v str],
        fields: &mut Vec<WrittenField<'v>>,
    ) {
        for (key, field) in &map.fields {
            let keys = [keys, &[key.as_str()]].concat();
            let mut writers = self.writers_of(map, key);
            if !matches!(field.node, ViewValue::Map(_)) {
                self.add_writers(&field.node, &mut writers);
            }
            writers.retain(|writer| !known.contains(writer));
            match &field.node {
                value if !writers.is_empty() => fields.push((keys, value, writers)),
                ViewValue::Map(map) => self.add_unknown(map, known, &keys, fields),
                _ => {}
            }
        }
    }

    fn writers_of(&self, map: &MapNode, key: &str) -> Vec<usize> {
        map.ids.iter().filter_map(|id| self.writers.get(id)?.get(key)).flatten().copied().collect()
    }

    /// Adds the changes that have written a field of `value`, something in it, or an object around it.
    fn add_writers_at(&self, value: &ViewValue, keys: &[&str], writers: &mut Vec<usize>) {
        match (value, keys) {
            (_, []) => self.add_writers(value, writers),
            (ViewValue::Map(map), [key, rest @ ..]) => {
                writers.extend(self.writers_of(map, key));
                if let Some(field) = map.fields.get(*key) {
                    self.add_writers_at(&field.node, rest, writers);
                }
            }
            _ => {}
        }
    }

    /// Adds the changes that have edited something in `value`.
    fn add_writers(&self, value: &ViewValue, writers: &mut Vec<usize>) {
        let objects = match value {
            ViewValue::Scalar(_) => return,
            ViewValue::Text(text, _) => std::slice::from_ref(&**text),
            ViewValue::List(list, items) => {
                items.iter().for_each(|item| self.add_writers(item, writers));
                std::slice::from_ref(&**list)
            }
            ViewValue::Map(map) => {
                map.fields.values().for_each(|field| self.add_writers(&field.node, writers));
                &map.ids[..]
            }
        };
        writers
            .extend(objects.iter().filter_map(|id| self.writers.get(id)).flat_map(HashMap::values).flatten());
    }

    /// Returns these changes and all that they build on, back to the index `first`.
    fn known_to(&self, mut changes: Vec<usize>, first: usize) -> HashSet<usize> {
        let mut known = HashSet::new();
        while let Some(change) = changes.pop() {
            if change >= first && known.insert(change) {
                changes.extend(&self.deps[change]);
            }
        }
        known
    }
}

/// Returns the JSON text of a field; `None` if it is missing.
fn json_at(item: &ViewValue, keys: &[&str]) -> Option<String> {
    let field = keys.iter().try_fold(item, |value, key| match value {
        ViewValue::Map(map) => Some(&map.fields.get(*key)?.node),
        _ => None,
    });
    field.map(print::node)
}
