//! The moves in the history of one document, and the writes that none of them has carried.

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;
use serde_json::value::RawValue;

use super::{MOVED_TO, Origins};
use crate::document::{Document, DocumentError, MoveNote, MoveStep, PastWrite};
use crate::heads::Heads;
use crate::id::DocId;

/// The writes of a document. Other parts name a write by its position in `writes`.
#[derive(Debug)]
pub(super) struct Trail {
    pub(super) doc: DocId,
    pub(super) writes: Vec<PastWrite>,
    pub(super) heads: Heads,
    /// The present content, or the last one before a delete.
    pub(super) json: String,
    pub(super) is_deleted: bool,
    /// The field `moved_to` of the content; `None` if it is missing or null.
    pub(super) moved_to: Option<Value>,
    /// The writes with the note of a move, since the id was last used for another document.
    moves: Vec<usize>,
}

impl Trail {
    pub(super) fn read(doc: DocId, document: &Document) -> Result<Self, DocumentError> {
        let (heads, writes, json) = (document.heads(), document.writes(), document.to_json()?);
        let fields = serde_json::from_str::<BTreeMap<String, &RawValue>>(&json).unwrap_or_default();
        let moved_to = fields.get(MOVED_TO).and_then(|value| serde_json::from_str(value.get()).ok()?);
        let is_deleted = document.is_deleted();
        let mut trail = Self { doc, writes, heads, json, is_deleted, moved_to, moves: Vec::new() };
        let is_return =
            |write: &PastWrite| write.moved.as_ref().is_some_and(|note| note.step == MoveStep::Return);
        let reuses = trail.writes.iter().filter(|write| write.is_reuse && !is_return(write));
        let former = trail.known(reuses.flat_map(|write| write.parents.iter().copied()));
        trail.moves =
            (0..former.len()).filter(|at| !former[*at] && trail.writes[*at].moved.is_some()).collect();
        Ok(trail)
    }

    pub(super) fn id(&self) -> &str {
        self.doc.key()
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = (usize, &MoveNote)> {
        self.moves.iter().filter_map(|at| Some((*at, self.writes[*at].moved.as_ref()?)))
    }

    /// Also returns the notes of former documents with this id.
    pub(super) fn all_notes(&self) -> impl Iterator<Item = &MoveNote> {
        self.writes.iter().filter_map(|write| write.moved.as_ref())
    }

    pub(super) fn steps(&self, is_wanted: impl Fn(MoveStep) -> bool) -> Vec<usize> {
        self.notes().filter(|(_, note)| is_wanted(note.step)).map(|(at, _)| at).collect()
    }

    /// Returns whether a note of this document and one of the document that it names are the halves of one move.
    pub(super) fn is_pair(&self, own: &MoveNote, theirs: &MoveNote) -> bool {
        let departs = |note: &MoveNote| note.step == MoveStep::Departure;
        theirs.other == self.id() && theirs.token == own.token && departs(theirs) != departs(own)
    }

    /// Returns whether this document has the other half of a note of the document `other`.
    pub(super) fn confirms(&self, other: &Self, note: &MoveNote) -> bool {
        note.other == self.id() && self.notes().any(|(_, own)| other.is_pair(note, own))
    }

    /// Returns the departures that have led to one of these documents.
    pub(super) fn departures_to(&self, origins: &Origins) -> Vec<usize> {
        let is_linked = |note: &MoveNote| origins.get(&note.other).is_some_and(|to| to.confirms(self, note));
        let departures = self.notes().filter(|(_, note)| note.step == MoveStep::Departure && is_linked(note));
        departures.map(|(at, _)| at).collect()
    }

    /// Returns the departures after which nothing has moved here. There are none if a client has removed `moved_to`: then the
    /// document shows its own work again.
    pub(super) fn open_departures(&self) -> Vec<usize> {
        let mut open = self.newest(self.moves.clone());
        let departures = self.steps(|step| step == MoveStep::Departure);
        open.retain(|at| self.moved_to.is_some() && departures.contains(at));
        open
    }

    /// Returns the departure that has written the present `moved_to`; `None` if a client has, or the document is deleted.
    pub(super) fn link(&self) -> Option<usize> {
        let (to, open) = (self.moved_to.as_ref().filter(|_| !self.is_deleted)?, self.open_departures());
        self.notes().find(|(at, note)| open.contains(at) && *to == note.other).map(|(at, _)| at)
    }

    pub(super) fn is_away(&self) -> bool {
        !self.open_departures().is_empty()
    }

    /// Returns for each write whether it is one of these, or one of these knows it.
    pub(super) fn known(&self, writes: impl IntoIterator<Item = usize>) -> Vec<bool> {
        let mut known = vec![false; self.writes.len()];
        writes.into_iter().for_each(|at| known[at] = true);
        for at in (0..known.len()).rev() {
            if known[at] {
                self.writes[at].parents.iter().for_each(|parent| known[*parent] = true);
            }
        }
        known
    }

    /// Returns those of these writes that none of the others knows.
    pub(super) fn newest(&self, mut writes: Vec<usize>) -> Vec<usize> {
        let earlier = self.known(writes.iter().flat_map(|at| self.writes[*at].parents.iter().copied()));
        writes.retain(|at| !earlier[*at]);
        writes
    }

    pub(super) fn heads_of(&self, writes: impl IntoIterator<Item = usize>) -> Heads {
        Heads::new(writes.into_iter().map(|at| self.writes[at].hash).collect())
    }

    /// Returns for each write whether these departures have left it behind: it has come after the last one, or a return has
    /// overwritten it. A write that meets a return on its way merges as usual, and is not late.
    pub(super) fn late_writes(&self, departures: &[usize]) -> Vec<bool> {
        let mut late = vec![false; self.writes.len()];
        let mut add = |present: Vec<bool>, carriers: Vec<usize>| {
            if carriers.is_empty() {
                return;
            }
            let carried = self.writes.iter().zip(self.known(carriers)).filter(|(_, is_carried)| *is_carried);
            let carried: HashSet<_> = carried.map(|(write, _)| write.identity).collect();
            for (at, write) in self.writes.iter().enumerate() {
                late[at] |= present[at] && !carried.contains(&write.identity);
            }
        };
        for back in self.steps(|step| step == MoveStep::Return) {
            let overwritten = self.known(self.writes[back].parents.iter().copied());
            let carriers = departures.iter().copied().filter(|at| overwritten[*at]).collect();
            add(overwritten, carriers);
        }
        let open = self.open_departures().into_iter().filter(|at| departures.contains(at));
        add(vec![true; self.writes.len()], open.collect());
        let mut seen = HashSet::new();
        for (is_late, write) in late.iter_mut().zip(&self.writes) {
            *is_late = *is_late && seen.insert(write.identity);
        }
        late
    }
}
