//! Walks through the present and the removed values, and lists what clients do not see.

use std::collections::{BTreeMap, HashMap};

use automerge::{ActorId, ObjId, ObjType};
use data_encoding::HEXLOWER;

use super::super::NO_OP;
use super::follow_ups::FollowUps;
use super::tree::ValueTree;
use super::{Ancestry, FoundConflicts, OpSet};
use crate::conflict::FieldStep;
use crate::format::files::FILE_KEY;
use crate::heads::Version;
use crate::limits::DOCUMENT_DEPTH_LEVELS_MAX;
use crate::{Conflict, ConflictKind, DocumentError, repeats};

pub(super) struct ConflictSearch<'a> {
    pub(super) tree: ValueTree<'a>,
    pub(super) ancestry: &'a Ancestry,
    pub(super) follow_ups: FollowUps,
    /// For a value, the changes that have resolved its conflict.
    pub(super) resolvers: HashMap<u32, Vec<u32>>,
    /// The changes that have created the document again after a delete.
    new_lives: Vec<u32>,
    pub(super) found: FoundConflicts,
    count_max: usize,
}

/// Where a value is, or would be if clients saw it.
#[derive(Clone)]
pub(super) struct ValueSite {
    pub(super) path: Vec<FieldStep>,
    /// The group that clients see there.
    shown: Vec<u32>,
    /// The changes that have removed the value, or something around it. What one of them knew is no conflict.
    pub(super) removers: Vec<u32>,
    pub(super) kind: ConflictKind,
}

impl<'a> ConflictSearch<'a> {
    /// Adds to the conflicts that were `found` already.
    pub(super) fn run(
        op_set: &'a OpSet,
        ancestry: &'a Ancestry,
        new_lives: Vec<u32>,
        found: FoundConflicts,
        count_max: usize,
    ) -> Result<FoundConflicts, DocumentError> {
        let mut resolvers: HashMap<u32, Vec<u32>> = HashMap::new();
        for at in 0..op_set.changes.len() as u32 {
            for value in repeats::resolved(op_set.message(at)).filter_map(|mark| marked(op_set, mark)) {
                resolvers.entry(value).or_default().push(at);
            }
        }
        let tree = ValueTree::of(op_set);
        let mut search = Self {
            tree,
            ancestry,
            follow_ups: FollowUps::of(op_set),
            resolvers,
            new_lives,
            found,
            count_max,
        };
        let root = ValueSite {
            path: Vec::new(),
            shown: vec![NO_OP],
            removers: Vec::new(),
            kind: ConflictKind::Value,
        };
        search.search(&[NO_OP], &root)?;
        Ok(search.found)
    }

    /// Searches the content of a group for values that have lost, or were removed.
    fn search(&mut self, group: &[u32], site: &ValueSite) -> Result<(), DocumentError> {
        let kind = self.tree.kind(group);
        if !matches!(kind, Some(ObjType::Map | ObjType::List)) || site.path.len() > DOCUMENT_DEPTH_LEVELS_MAX
        {
            return Ok(());
        }
        let is_shown = group == site.shown;
        let content = self.tree.content(group);
        let lost = self.lost_references(group);
        for (reference, winner) in &lost {
            self.report(&[*reference], site, &[*winner])?;
        }
        let reported = self.report_files(group, site)?;
        let mut position = 0;
        for place in self.tree.op_set.places(&content) {
            let winners = self.tree.winners(place);
            let shown = (is_shown && !winners.is_empty()).then_some((position, &winners[..]));
            position += usize::from(!winners.is_empty());
            for &value in place.iter().filter(|value| !winners.contains(value) && !reported.contains(value)) {
                let object = self.tree.op_set.op(value).object;
                if !self.may_hide_edits(value, site) || lost.iter().any(|(reference, _)| *reference == object)
                {
                    continue;
                }
                let inner = self.inner_site(site, value, shown);
                match self.tree.is_removed(value) {
                    true => self.report_fields(&[value], inner.clone())?,
                    false => self.report(&[value], &inner, &winners)?,
                }
                self.search(&[value], &inner)?;
            }
            if let (Some(winner), Some(_)) = (winners.last(), self.tree.kind(&winners)) {
                self.search(&winners, &self.inner_site(site, *winner, shown))?;
            }
        }
        if is_shown && kind == Some(ObjType::List) { self.report_doubles(group[0], site) } else { Ok(()) }
    }

    /// Returns `false` for most values that were overwritten or removed, at little cost.
    fn may_hide_edits(&self, value: u32, around: &ValueSite) -> bool {
        let tree = &self.tree;
        let mut removers = tree.removers(value).chain(around.removers.iter().copied());
        (tree.kind(&[value]).is_some() || tree.is_counter(value) || !tree.is_removed(value))
            && !removers.any(|remover| self.ancestry.knows_all(remover, tree.last_change(value)))
    }

    /// Returns the site of a value in the object at `around`. `shown` has position and winners of its place, if clients see that.
    fn inner_site(&self, around: &ValueSite, value: u32, shown: Option<(usize, &[u32])>) -> ValueSite {
        let tree = &self.tree;
        let mut site = around.clone();
        let mut kind = ConflictKind::Removed;
        let key = |name| FieldStep::Key(String::from_utf8_lossy(name).into_owned());
        let step;
        (step, site.shown) = match (tree.name(value), shown) {
            (Some(name), Some((_, winners))) => (key(name), winners.to_vec()),
            (Some(name), None) => (key(name), tree.winners(&tree.field(&around.shown, name))),
            (None, Some((position, winners))) => (FieldStep::Position(position), winners.to_vec()),
            (None, None) => match self.successor(&around.shown, value) {
                Some((copy, position)) => {
                    kind = ConflictKind::Moved;
                    (FieldStep::Position(position), vec![copy])
                }
                None => (FieldStep::End, Vec::new()),
            },
        };
        site.path.push(step);
        if tree.is_removed(value) {
            let is_later =
                |life: &u32| tree.removers(value).any(|remover| self.ancestry.knows(*life, remover));
            site.removers.extend(tree.removers(value).chain(self.new_lives.iter().copied().filter(is_later)));
            site.kind = kind;
        }
        site
    }

    /// Returns the copy that clients see instead of an item, and its position. If both were in the list side by side, they are two
    /// items with one id.
    fn successor(&self, list: &[u32], item: u32) -> Option<(u32, usize)> {
        let tree = &self.tree;
        let is_successor = |(copy, _): &(u32, usize)| {
            let creator = tree.change(*copy);
            let is_move = |remover: u32| {
                remover == creator
                    || !self.follow_ups.stamps(remover).is_empty()
                    || !self.ancestry.knows(remover, creator)
            };
            !tree.is_removed(item) || tree.removers(item).any(is_move)
        };
        tree.copies(list, item)
            .into_iter()
            .filter_map(|(copy, position)| Some((copy, position?)))
            .find(is_successor)
    }

    /// Reports the edits in a removed group, field by field. A file, a new object, and an item that is in no list are one value.
    fn report_fields(&mut self, group: &[u32], mut site: ValueSite) -> Result<(), DocumentError> {
        let tree = &self.tree;
        let is_new = group.iter().all(|object| self.is_unseen(*object, &site.removers));
        if !tree.has_fields(group)
            || is_new && tree.kind(&site.shown) != Some(ObjType::Map)
            || site.path.last() == Some(&FieldStep::End)
            || site.path.len() > DOCUMENT_DEPTH_LEVELS_MAX
        {
            return self.report(group, &site, &[]);
        }
        site.removers.extend(group.iter().filter_map(|object| self.resolvers.get(object)).flatten());
        let content = tree.content(group);
        for place in self.tree.op_set.places(&content) {
            let winners = self.tree.winners(place);
            if let Some(winner) = winners.last() {
                self.report_fields(&winners, self.inner_site(&site, *winner, None))?;
            }
        }
        Ok(())
    }

    pub(super) fn is_unseen(&self, op: u32, removers: &[u32]) -> bool {
        let change = self.tree.change(op);
        !self.tree.op_set.is_blank(change) && !self.ancestry.any_knows(removers, change)
    }

    /// Returns the operations in a group that no remover knew, and nobody has resolved. Also returns all its values for files.
    fn unseen_edits(&self, group: &[u32], site: &ValueSite) -> (Vec<u32>, Vec<u32>) {
        let tree = &self.tree;
        let mut edits = Vec::new();
        let mut files = Vec::new();
        let mut open = vec![(group.to_vec(), site.removers.clone())];
        while let Some((group, mut removers)) = open.pop() {
            removers.extend(group.iter().filter_map(|value| self.resolvers.get(value)).flatten());
            files.extend(group.iter().filter(|value| tree.name(**value) == Some(FILE_KEY)));
            let content = tree.content(&group);
            // A removal within something that was removed has its effect.
            let removed = content.iter().filter(|_| site.kind == ConflictKind::Moved);
            let removals = removed.flat_map(|value| tree.removals(*value));
            let own = group.iter().flat_map(|value| tree.increments(*value).chain([*value]));
            edits.extend(own.chain(removals).filter(|op| self.is_unseen(*op, &removers)));
            let inner = tree.op_set.places(&content).map(|place| tree.winners(place));
            match tree.kind(&group) {
                Some(ObjType::Text) => {
                    edits.extend(inner.flatten().filter(|op| self.is_unseen(*op, &removers)))
                }
                _ => open.extend(inner.map(|winners| (winners, removers.clone()))),
            }
        }
        (edits, files)
    }

    /// Lists a hidden group if it has edits that are lost. `rivals` have won against it.
    fn report(&mut self, group: &[u32], site: &ValueSite, rivals: &[u32]) -> Result<(), DocumentError> {
        let tree = &self.tree;
        let op_set = tree.op_set;
        let Some(&value) = group.last() else { return Ok(()) };
        let (mut edits, files) = self.unseen_edits(group, site);
        if site.kind != ConflictKind::Value {
            for item in tree.outwards(value).filter(|op| tree.name(*op).is_none() && tree.is_removed(*op)) {
                self.follow_ups.drop_carried(tree, self.ancestry, item, &mut edits);
            }
            if rivals.is_empty() {
                self.drop_rewritten(value, site.kind, &mut edits)?;
            }
        }
        // After a merge, an increment adds to all counters of its field.
        let others = || [rivals, &site.shown].into_iter().filter(|other| !other.is_empty());
        let mut shared = Vec::from_iter(others().flat_map(|other| tree.increments(other[0])));
        shared.sort_unstable();
        edits.retain(|op| shared.binary_search(op).is_err());
        edits.sort_by_key(|op| tree.age(*op));
        let edit = if site.kind == ConflictKind::Value { edits.first() } else { edits.last() };
        let Some(&edit) = edit else { return Ok(()) };
        let hashes =
            files.into_iter().map(|file| String::from_utf8_lossy(op_set.value(op_set.op(file))).into_owned());
        self.found.files.extend(hashes);
        if self.is_full() {
            return Ok(());
        }
        let json = tree.json(group)?;
        // Two equal counts are not the same count.
        let has_counted = tree.is_counter(value) && edits != [value];
        if !has_counted && others().any(|other| tree.json(other).is_ok_and(|other| other == json)) {
            return Ok(());
        }
        let members = self.lost_members(value, rivals);
        let marks = group.iter().chain(&members).map(|value| mark(op_set, *value));
        let conflict = Conflict {
            marks: marks.collect(),
            sources: self.sources(group, tree.change(edit)),
            ..op_set.conflict(site.kind, &site.path, json, tree.change(edit))
        };
        match has_counted {
            true => self.found.listed.push(conflict),
            false => self.list_once(conflict),
        }
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.found.listed.len() >= self.count_max
    }

    /// Lists a conflict, or joins it with one that has the same field and value.
    pub(super) fn list_once(&mut self, conflict: Conflict) {
        let listed = &mut self.found.listed;
        match listed.iter_mut().find(|other| other.path == conflict.path && other.json == conflict.json) {
            Some(same) => same.marks.extend(conflict.marks),
            None => listed.push(conflict),
        }
    }

    /// Returns the [sources](Conflict::sources) of a conflict that has these values, and names this change.
    pub(super) fn sources(&self, values: &[u32], change: u32) -> Vec<Version> {
        let op_set = self.tree.op_set;
        let writers = self.tree.writers(values).into_iter().filter(|at| !op_set.is_blank(*at));
        let others = self.ancestry.newest(writers.collect()).into_iter().filter(|at| *at != change);
        let mut sources = Vec::from_iter(others.map(|at| op_set.version_after(at)));
        sources.sort_by_key(Version::to_bytes);
        sources
    }

    /// Lists the further copies of the items that several writes have moved. An item without an id is known by its content.
    fn report_doubles(&mut self, list: u32, site: &ValueSite) -> Result<(), DocumentError> {
        let tree = &self.tree;
        let is_contested = |item: u32| tree.removals(item).nth(1).is_some();
        if self.is_full() || !tree.within(list).iter().any(|item| is_contested(*item)) {
            return Ok(());
        }
        let mut by_id: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for item in tree.items(list).into_iter().filter(|(item, at)| at.is_some() || tree.is_removed(*item)) {
            let id = tree.identity(item.0);
            let json = id.is_none().then(|| tree.json(&[item.0])).transpose()?;
            by_id.entry((id, json)).or_default().push(item);
        }
        for mut copies in by_id.into_values().filter(|copies| copies.iter().any(|copy| is_contested(copy.0)))
        {
            // A change that removes a copy and inserts another one moves the item. So each copy leads back to an original.
            copies.sort_by_key(|(copy, _)| tree.age(*copy));
            let mut moved: HashMap<u32, Vec<u32>> = HashMap::new();
            let mut shown: BTreeMap<u64, Vec<(usize, u32)>> = BTreeMap::new();
            for (copy, position) in copies {
                let original = moved.get_mut(&tree.change(copy)).and_then(Vec::pop).unwrap_or(copy);
                for remover in tree.removers(copy) {
                    moved.entry(remover).or_default().push(original);
                }
                shown
                    .entry(tree.age(original))
                    .or_default()
                    .extend(position.map(|position| (position, copy)));
            }
            for mut doubles in shown.into_values() {
                doubles.sort_unstable();
                for (position, copy) in doubles.iter().skip(1).take(self.count_max - self.found.listed.len())
                {
                    let path = [&site.path[..], &[FieldStep::Position(*position)]].concat();
                    let conflict = tree.op_set.conflict(
                        ConflictKind::Doubled,
                        &path,
                        tree.json(&[*copy])?,
                        tree.change(*copy),
                    );
                    self.found.listed.push(Conflict { first_copy: Some(doubles[0].0), ..conflict });
                }
            }
        }
        Ok(())
    }
}

/// Returns the name of a value in a note: the id of its operation. Part of the format.
pub(super) fn mark(op_set: &OpSet, value: u32) -> String {
    let (number, actor) = op_set.id(value);
    format!("{number}@{}", HEXLOWER.encode(op_set.actor(actor)))
}

fn marked(op_set: &OpSet, mark: &str) -> Option<u32> {
    let (number, actor) = mark.split_once('@')?;
    op_set.object_op(&ObjId::Id(
        number.parse().ok()?,
        ActorId::from(HEXLOWER.decode(actor.as_bytes()).ok()?),
        0,
    ))
}
