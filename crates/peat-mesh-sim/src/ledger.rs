//! Records all commits and acknowledgements, and predicts the content of each document.
//!
//! The ledger uses no CRDT. It stores the past of each change: the changes that the node had before. From that it
//! derives the heads and keys of a document.

mod purges;

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh_core::document::{MarkerKind, Marks, OpSet};
use peat_mesh_core::heads::{ChangeHash, Heads};
use peat_mesh_core::write::Committed;
use peat_mesh_core::write::are_markers;
use peat_mesh_core::{DocId, NodeName};

use crate::authored::{self, Authored};
use crate::site::{Op, Planned};
use crate::verdict::{Excuse, Promise, Verdict, Violation};

/// The effect of a change, as far as it can be checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mark {
    /// Added a key that no other change writes.
    Root(String),
    /// Added a key to the object `nested` that no other change writes.
    Nested(String),
    /// Deleted the document.
    Delete,
    /// Purged the writes with these numbers.
    Marker(MarkerKind, BTreeSet<usize>),
    /// Wrote the values of a device again after a cut. The content of the document is not checked.
    Kept,
    /// Any other write. The content of the document is not checked.
    Free,
}

#[derive(Debug)]
struct Made {
    op: Option<Op>,
    by: NodeName,
    mark: Mark,
    /// The client saw no document, so the write removed all content in its past.
    replaced_all: bool,
    past: BTreeSet<usize>,
    /// The number of the first write with the same shared change. Only equal cuts at two nodes have one in common.
    first_twin: usize,
    /// The changes of the collection's rule that the node had.
    rules: BTreeSet<usize>,
    hash: ChangeHash,
    checksum: [u8; 4],
    acknowledged: bool,
    /// Whether the commit of this change has failed.
    has_failed: bool,
    /// Why the last disk with this change no longer had it, if that has ever happened.
    lost: Option<Excuse>,
}

#[derive(Debug, Default)]
struct History {
    made: Vec<Made>,
    by_author: BTreeMap<(Vec<u8>, u64), usize>,
    /// The dropped writes that a node has reported.
    reported: BTreeSet<ChangeHash>,
    /// The first cut with a shared change after each set of markers.
    cuts: BTreeMap<BTreeSet<usize>, usize>,
}

/// The expected document for a set of changes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Expected {
    /// Whether the document exists.
    pub(crate) lives: bool,
    pub(crate) heads: Option<Heads>,
    /// Keys of the document, with their values.
    pub(crate) root: BTreeMap<String, usize>,
    /// Keys of the object `nested`, with their values.
    pub(crate) nested: BTreeMap<String, usize>,
    /// Keys that a concurrent write may have removed with the object `nested`.
    pub(crate) nested_open: BTreeSet<String>,
    /// Whether the content cannot be predicted.
    pub(crate) free: bool,
}

/// The node that commits a write.
#[derive(Debug)]
pub(crate) struct Committer<'a> {
    pub(crate) name: &'a NodeName,
    /// The changes of the collection's rule that the node has.
    pub(crate) rules: BTreeSet<usize>,
    /// Whether a client of the node made the change.
    pub(crate) is_local: bool,
}

/// All changes that were ever committed.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    documents: BTreeMap<DocId, History>,
    pub(crate) verdict: Verdict,
}

impl Ledger {
    /// Records a committed write, and adds its changes to those `known` on this node.
    pub(crate) fn committed(
        &mut self,
        Committer { name: by, rules, is_local }: Committer<'_>,
        doc: &DocId,
        known: &mut BTreeSet<usize>,
        written: &Committed,
        plan: Option<&Planned>,
    ) {
        let Some(mut changes) = authored::all_changes(&written.new) else {
            self.verdict
                .report([Promise::Integrity.broken(format!("{by} committed invalid changes to {doc}"))]);
            return;
        };
        let history = self.documents.entry(doc.clone()).or_default();
        // Changes with a marker are the whole document.
        let is_whole = !Marks::of(&written.new).is_empty();
        if is_local && is_whole {
            history.add_marker(by, known, &written.new, plan);
        }
        let is_erasure = are_markers(&written.new);
        if !is_local || is_erasure {
            let before = if is_whole { std::mem::take(known) } else { known.clone() };
            for change in changes {
                match history.by_author.get(&(change.actor.clone(), change.seq)) {
                    Some(number) if history.made[*number].checksum == change.checksum => {
                        known.insert(*number);
                    }
                    _ => self.verdict.report([Promise::Integrity
                        .broken(format!("{by} accepted a change to {doc} that no node made"))]),
                }
            }
            self.verdict
                .report(history.check_merge(&before, known).map(|it| it.at(format_args!("{doc} on {by}"))));
            return;
        }
        // A saved document also has the changes before the new one.
        changes.retain(|change| {
            let made = history.by_author.get(&(change.actor.clone(), change.seq));
            made.is_none_or(|number| history.made[*number].checksum != change.checksum)
        });
        let known_count = known.len();
        history.add_kept_parts(by, known, &mut changes, &written.new);
        if changes.is_empty() && known.len() > known_count {
            return;
        }
        let [Authored { actor, seq, checksum }] = &changes[..] else {
            self.verdict.report([Promise::Integrity
                .broken(format!("{by} made {} changes to {doc} for one request", changes.len()))]);
            return;
        };
        let [hash] = written.heads.as_slice() else {
            self.verdict.report([
                Promise::Integrity.broken(format!("{by} has several heads of {doc} after its own write"))
            ]);
            return;
        };
        let number = history.made.len();
        if history.by_author.insert((actor.clone(), *seq), number).is_some() {
            self.verdict.report([Promise::Integrity
                .broken(format!("{by} used sequence number {seq} for two changes of {doc}"))]);
        }
        let is_shared_cut = plan.is_some_and(|plan| plan.is_cut)
            && OpSet::load(std::slice::from_ref(&written.new))
                .is_ok_and(|all| all.changes_count() > known.len() + 1);
        let first_twin =
            if is_shared_cut { *history.cuts.entry(known.clone()).or_insert(number) } else { number };
        history.made.push(Made {
            op: plan.map(|plan| plan.op),
            by: by.clone(),
            mark: plan.map_or(Mark::Free, |plan| plan.mark.clone()),
            replaced_all: plan.is_some_and(|plan| plan.saw_nothing) && !known.is_empty(),
            past: known.clone(),
            first_twin,
            rules,
            hash: *hash,
            checksum: *checksum,
            acknowledged: false,
            has_failed: false,
            lost: None,
        });
        known.insert(number);
    }

    pub(crate) fn acknowledge(&mut self, doc: &DocId, op: Op) {
        let made = self.documents.get_mut(doc).into_iter().flat_map(|history| &mut history.made);
        made.filter(|made| made.op == Some(op)).for_each(|made| made.acknowledged = true);
    }

    /// Records that the commit of a request has failed. A second commit of the request makes another change.
    pub(crate) fn attempt_failed(&mut self, doc: &DocId, op: Op) {
        let made = self.documents.get_mut(doc).into_iter().flat_map(|history| &mut history.made);
        made.filter(|made| made.op == Some(op)).for_each(|made| made.has_failed = true);
    }

    /// Checks that a node sends only committed changes.
    pub(crate) fn sent(&mut self, by: &NodeName, doc: &DocId, chunks: &[u8]) {
        let Some(changes) = authored::changes(chunks) else {
            self.verdict.report([Promise::Integrity.broken(format!("{by} sent invalid changes of {doc}"))]);
            return;
        };
        let history = self.documents.entry(doc.clone()).or_default();
        for change in changes {
            let made = history.by_author.get(&(change.actor, change.seq)).map(|at| &history.made[*at]);
            if made.is_none_or(|made| made.checksum != change.checksum) {
                self.verdict.report([Promise::Integrity
                    .broken(format!("{by} sent a change of {doc} that was never committed"))]);
            }
        }
    }

    /// Records why the changes that are on no disk are gone.
    pub(crate) fn disk_lost(&mut self, cause: Excuse, doc_is_known: impl Fn(&DocId, usize) -> bool) {
        for (doc, history) in &mut self.documents {
            for (number, made) in history.made.iter_mut().enumerate() {
                made.lost = made.lost.or((!doc_is_known(doc, number)).then_some(cause));
            }
        }
    }

    pub(crate) fn documents(&self) -> impl Iterator<Item = &DocId> {
        self.documents.keys()
    }

    /// Returns acknowledged writes that are missing from the `known` changes.
    pub(crate) fn missing(&self, doc: &DocId, known: &BTreeSet<usize>) -> Vec<Violation> {
        self.absent(doc, known, |number| known.contains(&number), "is missing")
    }

    /// Returns the acknowledged writes that are not present, unless one of the `markers` has removed them on purpose.
    #[track_caller]
    fn absent(
        &self,
        doc: &DocId,
        markers: &BTreeSet<usize>,
        is_present: impl Fn(usize) -> bool,
        what: &str,
    ) -> Vec<Violation> {
        let (Some(history), mut violations) = (self.documents.get(doc), Vec::new()) else {
            return Vec::new();
        };
        for (number, made) in history.made.iter().enumerate() {
            if made.acknowledged
                && !made.has_failed
                && !is_present(number)
                && !history.is_purged(number, markers)
            {
                let text = format!("{:?} of {} to {doc} was acknowledged, but {what}", made.mark, made.by);
                let dropped = history.is_reported(number, markers).then_some(Excuse::DroppedByErasure);
                violations.push(Promise::Durability.broken(text).under(dropped).under(made.lost));
            }
        }
        violations
    }

    /// Returns a node that had a rule outside `rules` when it made one of the `known` changes.
    pub(crate) fn writer_with_other_rule(
        &self,
        doc: &DocId,
        known: &BTreeSet<usize>,
        rules: &BTreeSet<usize>,
    ) -> Option<&NodeName> {
        let history = self.documents.get(doc)?;
        let mut made = known.iter().map(|number| &history.made[*number]);
        made.find(|made| !made.rules.is_subset(rules)).map(|made| &made.by)
    }

    /// Returns acknowledged writes that are on no disk.
    pub(crate) fn nowhere(&self, doc: &DocId, is_known: impl Fn(usize) -> bool) -> Vec<Violation> {
        let count = self.documents.get(doc).map_or(0, |history| history.made.len());
        self.absent(doc, &(0..count).collect(), is_known, "is on no disk")
    }

    pub(crate) fn hashes(&self, doc: &DocId, known: &BTreeSet<usize>) -> Vec<ChangeHash> {
        let history = self.documents.get(doc);
        history
            .into_iter()
            .flat_map(|history| known.iter().map(|number| history.made[*number].hash))
            .collect()
    }

    /// Returns the expected document for the `known` changes.
    pub(crate) fn expected(&self, doc: &DocId, known: &BTreeSet<usize>) -> Expected {
        let mut expected = Expected::default();
        let Some(history) = self.documents.get(doc) else { return expected };
        let made: BTreeMap<usize, &Made> = known.iter().map(|at| (*at, &history.made[*at])).collect();
        let built_on: BTreeSet<usize> = made.values().flat_map(|made| &made.past).copied().collect();
        let newest = || made.iter().filter(|(number, _)| !built_on.contains(number)).map(|(_, made)| made);
        expected.lives = newest().any(|made| made.is_write());
        expected.heads = Some(Heads::new(newest().map(|made| made.hash).collect()));
        expected.free = made.values().any(|made| matches!(made.mark, Mark::Free | Mark::Kept));
        for (number, change) in &made {
            let mut replaced = made.iter().filter(|(_, other)| other.replaced_all);
            let is_removed = replaced.clone().any(|(_, other)| other.past.contains(number));
            // A concurrent write that replaced the document may have removed the object.
            let is_open = replaced.any(|(other, _)| other != number && !change.past.contains(other));
            let value = change.op.map_or(0, |op| op.0);
            match &change.mark {
                _ if is_removed => {}
                Mark::Root(key) => _ = expected.root.insert(key.clone(), value),
                Mark::Nested(key) if is_open => _ = expected.nested_open.insert(key.clone()),
                Mark::Nested(key) => _ = expected.nested.insert(key.clone(), value),
                Mark::Delete | Mark::Marker(..) | Mark::Kept | Mark::Free => {}
            }
        }
        expected
    }
}
