//! Finds what a device has written without knowing any write of others, and the [kept parts](crate::kept) of a history.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};

use automerge::ChangeHash;
use bytes::Bytes;

use super::{ChangeEntry, MarkedHistory, OpSet};
use crate::author::node_of;
use crate::heads::Heads;
use crate::id::{NodeName, NodeTag};
use crate::kept::{BlindWriter, KeptPart};
use crate::repeats;

/// Most devices for which a cut keeps a part: those that have written last. Each costs a read of its writes.
const KEPT_PARTS_COUNT_MAX: usize = 16;

/// Who has made some changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MadeBy {
    /// Markers and blanks, which have no content.
    Nobody,
    /// The blind writer with this index.
    Device(usize),
    Others,
}

impl MadeBy {
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Nobody, one) | (one, Self::Nobody) => one,
            _ if self == other => self,
            _ => Self::Others,
        }
    }
}

/// The changes that one blind writer has made on its own.
#[derive(Debug)]
pub(crate) struct OwnBranch<'a> {
    pub(crate) name: &'a NodeName,
    /// The key of its last change.
    pub(crate) tag: NodeTag,
    /// Whether each change of the history belongs to the branch.
    pub(crate) changes: Vec<bool>,
}

impl OpSet {
    /// Returns the branches of the blind writers. A change that builds on a write of others belongs to none: a device knows the heads of
    /// its hub, and could otherwise get their content by naming them.
    pub(crate) fn own_branches<'a>(&self, writers: &'a [BlindWriter]) -> Vec<OwnBranch<'a>> {
        if writers.is_empty() {
            return Vec::new();
        }
        let made_by = self.made_with_ancestors_by(writers);
        let mut newest: Vec<(usize, NodeTag)> = Vec::new();
        for (change, by) in self.changes.iter().zip(&made_by).rev() {
            if let MadeBy::Device(writer) = *by
                && newest.len() < KEPT_PARTS_COUNT_MAX
                && newest.iter().all(|(known, _)| *known != writer)
                && !repeats::is_shared_actor(self.actor(change.actor))
            {
                newest.extend(node_of(&self.actors[change.actor as usize].id).map(|tag| (writer, tag)));
            }
        }
        let branch = |(writer, tag): (usize, NodeTag)| {
            let mut changes = vec![false; self.changes.len()];
            for (index, change) in self.changes.iter().enumerate().rev() {
                changes[index] |=
                    made_by[index] == MadeBy::Device(writer) || self.marker_id(change).is_some();
                if changes[index] {
                    change.deps.iter().for_each(|dep| changes[*dep as usize] = true);
                }
            }
            OwnBranch { name: &writers[writer].name, tag, changes }
        };
        newest.into_iter().map(branch).collect()
    }

    fn made_with_ancestors_by(&self, writers: &[BlindWriter]) -> Vec<MadeBy> {
        let by_tag: HashMap<NodeTag, usize> = writers
            .iter()
            .enumerate()
            .flat_map(|(at, it)| it.tags.iter().map(move |tag| (*tag, at)))
            .collect();
        let mut made_by = vec![MadeBy::Nobody; self.changes.len()];
        // A shared change names no node. It belongs to those whose changes follow it, which the loop has seen by then.
        for (index, change) in self.changes.iter().enumerate().rev() {
            let actor = &self.actors[change.actor as usize].id;
            made_by[index] = match made_by[index] {
                _ if self.marker_id(change).is_some() || repeats::is_blank_actor(actor.to_bytes()) => {
                    MadeBy::Nobody
                }
                MadeBy::Nobody if repeats::is_shared_actor(actor.to_bytes()) => MadeBy::Others,
                followers if repeats::is_shared_actor(actor.to_bytes()) => followers,
                _ => node_of(actor)
                    .and_then(|tag| by_tag.get(&tag))
                    .map_or(MadeBy::Others, |writer| MadeBy::Device(*writer)),
            };
            for dep in &change.deps {
                made_by[*dep as usize] = made_by[*dep as usize].and(made_by[index]);
            }
        }
        for (index, change) in self.changes.iter().enumerate() {
            made_by[index] =
                change.deps.iter().fold(made_by[index], |by, dep| by.and(made_by[*dep as usize]));
        }
        made_by
    }

    /// Returns the parts that cuts have kept for a device: their hashes, and their chunks. They build only on markers.
    ///
    /// A part that a marker names is left out. It stays here for a later write of others, but the device would drop it.
    pub fn kept_for(&self, name: &NodeName) -> (Heads, Bytes) {
        let history = LazyCell::new(|| MarkedHistory::of(self, None).ok());
        let mut kept: Vec<usize> = Vec::new();
        for (index, change) in self.changes.iter().enumerate() {
            let is_known = |dep: &u32| {
                self.marker_id(&self.changes[*dep as usize]).is_some()
                    || kept.binary_search(&(*dep as usize)).is_ok()
            };
            if self.kept_part(change).is_some_and(|part| part.is_for(name))
                && change.deps.iter().all(is_known)
                && history.as_ref().is_some_and(|history| !history.names(change))
            {
                kept.push(index);
            }
        }
        (
            Heads::new(kept.iter().map(|index| self.changes[*index].hash).collect()),
            self.chunks(kept.into_iter()),
        )
    }

    /// Returns whether the changes from `first` on that stay are a cut without all of its content: markers, and a partial kept part.
    pub(crate) fn is_partial_cut(&self, first: usize, stays: &[bool]) -> bool {
        let staying = self.changes.iter().zip(stays).skip(first).filter(|(_, stays)| **stays);
        let mut writes =
            staying.map(|(change, _)| change).filter(|change| self.marker_id(change).is_none()).peekable();
        writes.peek().is_some()
            && writes.all(|change| self.kept_part(change).is_some_and(|part| part.is_partial))
    }

    /// Returns the hashes of the changes among `markers` on which a change from `first` on builds.
    pub(crate) fn built_on(&self, first: usize, markers: impl Iterator<Item = usize>) -> Vec<ChangeHash> {
        let deps =
            self.changes[first..].iter().flat_map(|change| change.deps.iter().map(|dep| *dep as usize));
        let deps = BTreeSet::from_iter(deps);
        markers.filter(|index| deps.contains(index)).map(|index| self.changes[index].hash).collect()
    }

    fn kept_part(&self, change: &ChangeEntry) -> Option<KeptPart> {
        KeptPart::of_actor(self.actor(change.actor))
    }
}
