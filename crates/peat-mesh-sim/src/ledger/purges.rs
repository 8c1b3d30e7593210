//! Predicts which changes purge markers remove, from the past of each change. It reads no marker.
//!
//! 1. No node has both a hard marker and a write that it names.
//! 2. Each acknowledged write survives, was seen by a purge, or builds on an erased write and is reported.
//! 3. A soft marker drops no write that it does not name, so it never changes whether a document finally exists.
//! 4. A reused id keeps its writes, and no node uses a sequence number twice.
//! 5. If all writes are purged, only markers remain.

use std::collections::BTreeSet;

use bytes::Bytes;
use peat_mesh_core::document::{DroppedWrite, MarkerKind, Marks, OpSet, chunk_sizes, is_kept_actor};
use peat_mesh_core::heads::ChangeHash;
use peat_mesh_core::store::Action;
use peat_mesh_core::write::Committed;
use peat_mesh_core::{DocId, NodeName};

use super::{History, Ledger, Made, Mark};
use crate::authored::{self, Authored};
use crate::site::{Op, Planned};
use crate::verdict::{Promise, Violation};

impl Made {
    /// Returns a change that is not the write of a client.
    fn unasked(
        by: &NodeName,
        mark: Mark,
        past: BTreeSet<usize>,
        number: usize,
        hash: Option<ChangeHash>,
    ) -> Self {
        let hash = hash.expect("a checksum begins its hash");
        Self {
            op: None,
            by: by.clone(),
            mark,
            replaced_all: false,
            past,
            first_twin: number,
            rules: BTreeSet::new(),
            hash,
            checksum: std::array::from_fn(|at| hash.0[at]),
            acknowledged: false,
            has_failed: false,
            lost: None,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        !matches!(self.mark, Mark::Delete | Mark::Marker(..))
    }

    fn marker(&self) -> Option<(MarkerKind, &BTreeSet<usize>)> {
        if let Mark::Marker(kind, named) = &self.mark { Some((*kind, named)) } else { None }
    }
}

/// What the markers among some changes name.
struct NamedChanges<'a> {
    made: &'a [Made],
    named: BTreeSet<usize>,
    /// The first twin of each write that a hard marker names.
    erased: BTreeSet<usize>,
}

impl NamedChanges<'_> {
    /// Returns the writes among a change and its ancestors.
    fn writes(&self, number: usize) -> impl Iterator<Item = usize> {
        self.made[number].past.iter().copied().chain([number]).filter(|at| self.made[*at].is_write())
    }

    fn is_erased(&self, number: usize) -> bool {
        self.writes(number).any(|at| self.erased.contains(&self.made[at].first_twin))
    }

    fn is_obsolete(&self, number: usize) -> bool {
        self.made[number].marker().is_none()
            && (self.is_erased(number) || self.writes(number).all(|at| self.named.contains(&at)))
    }
}

impl History {
    fn named(&self, known: &BTreeSet<usize>) -> NamedChanges<'_> {
        let mut all = NamedChanges { made: &self.made, named: BTreeSet::new(), erased: BTreeSet::new() };
        for (kind, named) in known.iter().filter_map(|at| self.made[*at].marker()) {
            all.named.extend(named);
            all.erased.extend(named.iter().filter(|_| kind.is_hard()).map(|at| self.made[*at].first_twin));
        }
        all
    }

    /// Records the marker that a node has made, if its whole document has one beyond the `known` changes.
    pub(super) fn add_marker(
        &mut self,
        by: &NodeName,
        known: &mut BTreeSet<usize>,
        whole: &Bytes,
        plan: Option<&Planned>,
    ) {
        let (hashes, mut markers) =
            OpSet::load(std::slice::from_ref(whole)).expect("the changes were read before").markers();
        for (bytes, _) in chunk_sizes(&markers) {
            let marker = markers.split_to(bytes);
            let change =
                authored::changes(&marker).and_then(|mut all| all.pop()).expect("a marker is a change");
            let number = *self.by_author.entry((change.actor, change.seq)).or_insert(self.made.len());
            if number == self.made.len() {
                let kind = Marks::of(&marker).strongest().expect("a marker has a kind");
                let mut named = if kind.is_hard() { self.named(known).named } else { BTreeSet::new() };
                named.extend(known.iter().filter(|at| self.made[**at].is_write()));
                let hash = hashes.as_slice().iter().find(|hash| hash.0.starts_with(&change.checksum));
                let made =
                    Made::unasked(by, Mark::Marker(kind, named), BTreeSet::new(), number, hash.copied());
                self.made.push(Made { op: plan.map(|plan| plan.op), ..made });
            }
            if known.insert(number) {
                known.retain(|at| self.made[*at].marker().is_some());
            }
        }
    }

    /// Records the parts that a cut has kept for devices, and takes them out of its `changes`. Each builds only on the markers.
    pub(super) fn add_kept_parts(
        &mut self,
        by: &NodeName,
        known: &mut BTreeSet<usize>,
        changes: &mut Vec<Authored>,
        whole: &Bytes,
    ) {
        let markers = known.clone();
        for part in changes.extract_if(.., |change| is_kept_actor(&change.actor)) {
            let op_set = OpSet::load(std::slice::from_ref(whole)).expect("the changes were read before");
            let hash = op_set.hashes().iter().copied().find(|hash| hash.0.starts_with(&part.checksum));
            let number = self.made.len();
            self.by_author.insert((part.actor, part.seq), number);
            self.made.push(Made::unasked(by, Mark::Kept, markers.clone(), number, hash));
            known.insert(number);
        }
    }

    /// Returns what is wrong with the changes that a node has after a merge.
    pub(super) fn check_merge(&self, before: &BTreeSet<usize>, after: &BTreeSet<usize>) -> Option<Violation> {
        before.iter().chain(after).find_map(|at| self.made[*at].marker())?;
        let named = self.named(after);
        let needed = after.iter().filter(|at| !named.is_obsolete(**at));
        let needed: BTreeSet<usize> =
            needed.flat_map(|at| self.made[*at].past.iter().chain([at])).copied().collect();
        if after.iter().any(|at| named.is_erased(*at)) {
            Some(Promise::Erasure.broken("has an erased write beside its marker"))
        } else if before.difference(after).any(|at| !named.is_obsolete(*at)) {
            Some(Promise::Durability.broken("has dropped a change that no marker removes"))
        } else if needed != *after {
            Some(Promise::Erasure.broken("keeps a purged change that no other one needs"))
        } else if before
            .difference(after)
            .any(|at| !self.is_purged(*at, after) && !self.is_reported(*at, after))
        {
            Some(Promise::Durability.broken("has dropped a write without a report"))
        } else {
            None
        }
    }

    /// Returns whether the markers among the `known` changes remove this change, and an admin who purged the document had seen it.
    pub(super) fn is_purged(&self, number: usize, known: &BTreeSet<usize>) -> bool {
        // The marker that had seen it can be lost with a disk.
        let was_seen = || self.made.iter().filter_map(Made::marker).any(|(_, named)| named.contains(&number));
        (!self.made[number].is_write() || was_seen()) && self.named(known).is_obsolete(number)
    }

    /// Returns whether those markers remove this write, and a node has reported it as dropped.
    pub(super) fn is_reported(&self, number: usize, known: &BTreeSet<usize>) -> bool {
        self.reported.contains(&self.made[number].hash) && self.named(known).is_obsolete(number)
    }
}

impl Ledger {
    pub(crate) fn reported(&mut self, dropped: Vec<(DocId, DroppedWrite)>) {
        for (doc, write) in dropped {
            self.documents.entry(doc).or_default().reported.insert(write.change);
        }
    }

    /// Records that a device has given up markers which its hub cannot verify. One put replaces the changes that depend on them, and a
    /// tombstone follows it in a deleted document.
    pub(crate) fn gave_up(
        &mut self,
        by: &NodeName,
        doc: &DocId,
        known: &mut BTreeSet<usize>,
        written: &Committed,
    ) {
        let history = self.documents.entry(doc.clone()).or_default();
        let changes = authored::all_changes(&written.new).expect("a device saves valid changes");
        let op_set = OpSet::load(std::slice::from_ref(&written.new)).expect("the changes were read before");
        let (before, last) = (std::mem::take(known), changes.len() - 1);
        for (at, change) in changes.into_iter().enumerate() {
            let number = *history.by_author.entry((change.actor, change.seq)).or_insert(history.made.len());
            if number == history.made.len() {
                let hash = op_set.hashes().iter().copied().find(|hash| hash.0.starts_with(&change.checksum));
                let mark =
                    if at == last && written.action == Action::Delete { Mark::Delete } else { Mark::Free };
                history.made.push(Made::unasked(by, mark, known.clone(), number, hash));
            }
            known.insert(number);
        }
        if !before.difference(known).any(|at| history.made[*at].marker().is_some()) {
            self.verdict.report([Promise::Durability
                .broken(format!("{by} has replaced changes of {doc} without giving up a marker"))]);
        }
    }

    /// Returns the number of the write that a request has made, unless it has made none.
    pub(crate) fn write_of(&self, doc: &DocId, op: Op) -> Option<usize> {
        self.documents.get(doc)?.made.iter().rposition(|made| made.op == Some(op) && made.is_write())
    }

    /// Returns whether the markers among the `known` changes remove a write that none of them has seen.
    pub(crate) fn is_dropped(&self, doc: &DocId, number: usize, known: &BTreeSet<usize>) -> bool {
        let named = self.documents[doc].named(known);
        named.is_erased(number) && !named.named.contains(&number)
    }

    /// Returns whether any marker would drop a write on its own.
    pub(crate) fn can_be_dropped(&self, doc: &DocId, number: usize) -> bool {
        (0..self.documents[doc].made.len()).any(|marker| self.is_dropped(doc, number, &[marker].into()))
    }

    /// Returns whether a change is a marker that a leaf must keep when it takes the version of its hub.
    pub(crate) fn is_lasting_marker(&self, doc: &DocId, number: usize) -> bool {
        self.documents[doc].made[number].marker().is_some_and(|(kind, _)| kind != MarkerKind::Cut)
    }

    /// Returns whether a change is a marker, a kept part, or one that the markers among the `known` changes remove.
    pub(crate) fn is_marker_or_purged(
        &self,
        doc: &DocId,
        hash: &ChangeHash,
        known: &BTreeSet<usize>,
    ) -> bool {
        let history = &self.documents[doc];
        let number = history.made.iter().position(|made| made.hash == *hash);
        let is_of_purge = |made: &Made| made.marker().is_some() || made.mark == Mark::Kept;
        number.is_some_and(|at| is_of_purge(&history.made[at]) || history.named(known).is_obsolete(at))
    }
}
