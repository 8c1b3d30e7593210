//! Finds the deletes that an edit has undone.

use std::collections::BTreeSet;

use super::{Ancestry, OpSet};
use crate::{Conflict, ConflictKind, repeats};

/// The mark that resolves all deletes that its write knows. Part of the format.
const MARK: &str = "delete";

/// Returns at most one conflict for the undone deletes. Also returns the last changes that have created the document again on purpose.
pub(super) fn undone(op_set: &OpSet, ancestry: &Ancestry) -> (Vec<Conflict>, Vec<u32>) {
    let change = |at: u32| &op_set.changes[at as usize];
    let is_tombstone = |at: &u32| op_set.deletes(change(*at));
    let all = || 0..op_set.changes.len() as u32;
    let begins_life = |at: &u32| {
        if is_tombstone(at) || !change(*at).deps.iter().any(is_tombstone) {
            return false;
        }
        let deps = written_deps(op_set, *at);
        let tombstones = Vec::from_iter(deps.iter().copied().filter(is_tombstone));
        deps.iter().all(|dep| ancestry.any_knows(&tombstones, *dep))
    };
    let is_meant = |at: &u32| !repeats::undoes_delete(op_set.message(op_set.end_of_write(*at)));
    let mut lives = Vec::new();
    for at in all().rev().filter(begins_life) {
        if !ancestry.any_knows(&lives, at) && is_meant(&at) {
            lives.push(at);
        }
    }
    let resolving = all().filter(|at| repeats::resolved(op_set.message(*at)).any(|mark| mark == MARK));
    let resolving = Vec::from_iter(resolving);
    let is_deleted = op_set.newest(op_set.changes.len()).iter().all(|head| is_tombstone(&(*head as u32)));
    let is_open = |tombstone: &u32| {
        !is_deleted
            && !ancestry.any_knows(&resolving, *tombstone)
            // Two nodes can create the document again concurrently. A delete that knows one of them is undone by the other.
            && (lives.is_empty() || lives.iter().any(|life| ancestry.knows(*tombstone, *life)))
    };
    let open = ancestry.newest(all().filter(is_tombstone).collect()).into_iter().filter(is_open);
    let conflict = open.max_by_key(|at| (change(*at).seconds, change(*at).hash)).map(|at| Conflict {
        marks: vec![MARK.to_owned()],
        ..op_set.conflict(ConflictKind::Deleted, &[], "null".to_owned(), at)
    });
    (Vec::from_iter(conflict), lives)
}

/// Returns the dependencies of a change. A blank one is no write, so its own dependencies take its place.
fn written_deps(op_set: &OpSet, at: u32) -> BTreeSet<u32> {
    let mut deps = BTreeSet::new();
    let mut open = vec![at];
    while let Some(next) = open.pop() {
        for &dep in &op_set.changes[next as usize].deps {
            if deps.insert(dep) && op_set.is_blank(dep) {
                open.push(dep);
            }
        }
    }
    deps.retain(|dep| !op_set.is_blank(*dep));
    deps
}
