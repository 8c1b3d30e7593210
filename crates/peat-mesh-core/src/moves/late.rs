//! Turns the writes that a move has left behind into conflicts, one for each field.
//!
//! Building a version takes time, and a person types a note in many writes. So only the ends of a *run* are compared: a chain of
//! writes of one author. The mark of a resolution names the first and the last write of its run, and its field. More work on the
//! same field then begins a new run, and what was used does not count again. A write that is unaware of the work before it begins a
//! run, too, and replaces none of that work.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use super::fields::{self, FieldChange};
use super::trail::Trail;
use super::{LinkedDocuments, MOVED_TO, MoveConflict, Origins, digest, marks_in, short_hash};
use crate::document::{Conflict, ConflictKind, MoveStep, Resolution};
use crate::heads::Heads;
use crate::read::AnswerError;
use crate::store::MemoryClaim;

/// The start of the mark `late-<first write>-<last write>-<field>`. Part of the format.
const LATE: &str = "late-";
/// The start of the mark for a conflict that the old document had at the time of the move. Part of the format.
const LOST: &str = "lost-";

/// Late writes of one author, each on the one before.
struct LateRun<'m> {
    base: Heads,
    first: usize,
    last: usize,
    /// The digests of the fields that are resolved for all of these writes.
    resolved: BTreeSet<&'m str>,
}

impl LinkedDocuments<'_> {
    /// Returns the late work in one of the origins of this document.
    pub(super) fn late_work(
        &mut self,
        trail: &Trail,
        origins: &Origins,
    ) -> Result<Vec<MoveConflict>, AnswerError> {
        let (departures, marks) = (trail.departures_to(origins), marks_in(origins.values()));
        let mut conflicts = self.lost_before(trail, &departures, &marks)?;
        conflicts.extend(self.left_behind(trail, &departures, &marks)?);
        Ok(conflicts)
    }

    /// Returns the late work of this document if the one to which it has moved is deleted, or has lost its history.
    pub(super) fn stranded_work(&mut self) -> Result<Vec<MoveConflict>, AnswerError> {
        let (trail, departures) = (Rc::clone(&self.trail), self.trail.open_departures());
        let found = self.destinations(&trail, &departures)?;
        if trail.is_deleted || !found.present.is_empty() || !found.unknown.is_empty() {
            return Ok(Vec::new());
        }
        let mut trails = vec![Rc::clone(&trail)];
        for id in &found.passed {
            trails.extend(self.trail_of(id)?);
        }
        if !trails.iter().all(|trail| self.is_readable(trail)) {
            return Ok(Vec::new());
        }
        let mut conflicts = self.left_behind(&trail, &departures, &marks_in(&trails))?;
        conflicts.retain(|conflict| conflict.kind == ConflictKind::Late);
        Ok(conflicts)
    }

    fn left_behind(
        &mut self,
        trail: &Trail,
        departures: &[usize],
        marks: &BTreeSet<&str>,
    ) -> Result<Vec<MoveConflict>, AnswerError> {
        let mut conflicts: Vec<MoveConflict> = Vec::new();
        if !self.is_readable(trail) {
            return Ok(conflicts);
        }
        let mut by_field: BTreeMap<Vec<String>, Vec<usize>> = BTreeMap::new();
        for run in runs(trail, departures, marks) {
            let (write, is_aware) = (&trail.writes[run.last], trail.writes[run.first].unaware.is_none());
            let Some(before) = self.content_at(trail, &run.base)? else { continue };
            let Some(after) = self.content_at(trail, &trail.heads_of([run.last]))? else { continue };
            let (kind, changes) = match write.is_deletion {
                true if !is_unaware_delete(trail, run.last) => continue,
                true => (ConflictKind::Deleted, vec![FieldChange::default()]),
                false => (ConflictKind::Late, FieldChange::between(&before, &after)),
            };
            for change in changes {
                let field = |length: usize| digest(&format!("{} {:?}", trail.id(), &change.path[..length]));
                if (0..=change.path.len()).any(|length| run.resolved.contains(&*field(length))) {
                    continue;
                }
                let [first, last] = [run.first, run.last].map(|at| short_hash(&trail.writes[at]));
                let mark = format!("{LATE}{first}-{last}-{}", field(change.path.len()));
                let next = MoveConflict::new(kind, trail.id(), write, change, mark);
                let places = by_field.entry(next.change.path.clone()).or_default();
                match places.iter().rfind(|at| is_aware && conflicts[**at].leads_to(&next)) {
                    Some(at) => conflicts[*at].continue_with(next),
                    None => {
                        self.claim(&next)?;
                        places.push(conflicts.len());
                        conflicts.push(next);
                    }
                }
            }
        }
        conflicts.retain(|one| one.kind == ConflictKind::Deleted || one.change.before != one.change.after);
        Ok(conflicts)
    }

    /// Returns the conflicts that a document had when it moved, and still has. The copy of its content lacks these values.
    fn lost_before(
        &mut self,
        trail: &Trail,
        departures: &[usize],
        marks: &BTreeSet<&str>,
    ) -> Result<Vec<MoveConflict>, AnswerError> {
        let mut conflicts = Vec::new();
        let heads = trail.heads_of(trail.open_departures().into_iter().filter(|at| departures.contains(at)));
        if heads.is_empty() || !self.is_readable(trail) {
            return Ok(conflicts);
        }
        // An unaware write ends the conflicts of its fields, although nobody has decided about them.
        let since = trail.open_departures().first().map_or(&[][..], |at| &trail.writes[*at..]);
        let mut present = match since.iter().find(|write| write.unaware.is_some()) {
            Some(unaware) => self.history_of(trail).up_to(&unaware.base)?.conflicts()?,
            None => self.history_of(trail).conflicts()?,
        };
        present.retain(|one| {
            matches!(one.kind, ConflictKind::Value | ConflictKind::Moved | ConflictKind::Removed)
                && one.field.strip_prefix("doc.") != Some(MOVED_TO)
        });
        if present.is_empty() {
            return Ok(conflicts);
        }
        let Some(before) = self.content_at(trail, &heads)? else { return Ok(conflicts) };
        let (access, moved) = (self.access, self.history_of(trail).up_to(&heads)?);
        let is_open = |lost: &Conflict| {
            let can_read =
                |version| moved.last_json_at(version).is_ok_and(|json| (access.can_read)(&trail.doc, &json));
            present.iter().any(|one| one.version == lost.version && one.json == lost.json)
                && (access.may_continue)()
                && lost.sources.iter().chain([&lost.version]).all(can_read)
        };
        for lost in moved.conflicts()? {
            let mark = format!("{LOST}{}", lost.id());
            if marks.contains(&*mark) || !is_open(&lost) {
                continue;
            }
            let Some(after) = Resolution::new(&before.to_string(), &[&lost], &[])?.json else { continue };
            for change in FieldChange::between(&before, &fields::parse(&after)?) {
                let conflict = MoveConflict {
                    kind: ConflictKind::Late,
                    from: trail.id().to_owned(),
                    node: lost.node,
                    by: lost.by.clone(),
                    at_ms: lost.at_ms,
                    version: lost.version.clone(),
                    change,
                    marks: vec![mark.clone()],
                };
                self.claim(&conflict)?;
                conflicts.push(conflict);
            }
        }
        Ok(conflicts)
    }

    fn claim(&self, conflict: &MoveConflict) -> Result<(), AnswerError> {
        let bytes = conflict.json().len() + conflict.previous_json().map_or(0, |json| json.len());
        Ok(self.store.claim(MemoryClaim::Kept(bytes))?)
    }
}

impl MoveConflict {
    /// Returns whether later work on the same field goes on from this one. What two people have added stays apart.
    fn leads_to(&self, next: &Self) -> bool {
        let is_same_author = self.by == next.by && (self.by.is_some() || self.node == next.node);
        self.change.after == next.change.before
            && (is_same_author || self.change.replaces() && next.change.replaces())
    }

    fn continue_with(&mut self, mut next: Self) {
        next.change.before = self.change.before.take();
        self.marks.append(&mut next.marks);
        *self = Self { marks: std::mem::take(&mut self.marks), ..next };
    }
}

/// Returns whether a delete is work that the move has missed. One that knew the move only cleans up.
fn is_unaware_delete(trail: &Trail, delete: usize) -> bool {
    let (known, heads) = (trail.known([delete]), trail.heads_of([delete]));
    let is_undone = trail.writes.iter().any(|write| write.base == heads && write.moved.is_none());
    let last_move = trail.notes().filter(|(at, _)| known[*at]).last();
    !is_undone && last_move.is_none_or(|(_, note)| note.step != MoveStep::Departure)
}

/// Divides the late writes into runs, in causal order.
fn runs<'m>(trail: &Trail, departures: &[usize], marks: &BTreeSet<&'m str>) -> Vec<LateRun<'m>> {
    let late = trail.late_writes(departures);
    if !late.contains(&true) {
        return Vec::new();
    }
    let previous = |at: usize| match trail.writes[at].parents[..] {
        [parent] if trail.writes[at].base.as_slice() == [trail.writes[parent].hash] => Some(parent),
        _ => None,
    };
    let mut next = vec![Vec::new(); late.len()];
    for at in 0..late.len() {
        previous(at).into_iter().for_each(|parent| next[parent].push(at));
    }
    let only_next = |at: &usize| if let [only] = next[*at][..] { Some(only) } else { None };

    let places: HashMap<_, _> =
        trail.writes.iter().enumerate().map(|(at, write)| (short_hash(write), at)).collect();
    let mut resolved: HashMap<[u8; 16], BTreeSet<&str>> = HashMap::new();
    for mark in marks.iter().filter_map(|mark| mark.strip_prefix(LATE)) {
        let [first, last, field] = Vec::from_iter(mark.split('-'))[..] else { continue };
        let Some(&first) = places.get(first) else { continue };
        let covered: Vec<_> = match places.get(last) {
            Some(last) => {
                std::iter::successors(Some(*last), |at| previous(*at)).take_while(|at| *at >= first).collect()
            }
            // The resolution has reached this node before the end of its run.
            None => std::iter::successors(Some(first), only_next).collect(),
        };
        for at in covered {
            resolved.entry(trail.writes[at].identity).or_default().insert(field);
        }
    }

    let (mut runs, mut ends) = (Vec::<LateRun<'_>>::new(), HashMap::new());
    for (at, write) in trail.writes.iter().enumerate().filter(|(at, _)| late[*at]) {
        let resolved = resolved.remove(&write.identity).unwrap_or_default();
        let continues = |parent: &usize| {
            let before = &trail.writes[*parent];
            only_next(parent).is_some()
                && write.unaware.is_none()
                && (&before.by, before.node) == (&write.by, write.node)
                && [before, write].iter().all(|write| !write.is_deletion && write.moved.is_none())
        };
        let run = previous(at).filter(continues).and_then(|parent| ends.remove(&parent));
        let run = run.filter(|run: &usize| runs[*run].resolved == resolved).unwrap_or_else(|| {
            runs.push(LateRun { base: base_of(trail, at, &late), first: at, last: at, resolved });
            runs.len() - 1
        });
        runs[run].last = at;
        ends.insert(at, run);
    }
    runs.sort_by_key(|run| run.last);
    runs
}

/// Returns the version against which a late write is compared. If moves have raced, an arrival or a return is late itself. Its work is
/// then what it has beyond the content that the other move had.
fn base_of(trail: &Trail, at: usize, late: &[bool]) -> Heads {
    match trail.writes[at].moved.as_ref().map(|note| note.step) {
        Some(MoveStep::Arrival) => {
            trail.heads_of(trail.steps(|step| step == MoveStep::Arrival).into_iter().filter(|at| !late[*at]))
        }
        Some(MoveStep::Return) => {
            let (known, mut departures) =
                (trail.known([at]), trail.steps(|step| step == MoveStep::Departure));
            departures.retain(|at| known[*at]);
            trail.heads_of(trail.newest(departures))
        }
        Some(MoveStep::Departure) | None => trail.writes[at].base.clone(),
    }
}
