//! Finds the other copies of a document that two nodes have moved at the same time.

use super::fields::FieldChange;
use super::{LinkedDocuments, MOVED_TO, MoveConflict, Origins, marks_in, short_hash};
use crate::document::{ConflictKind, MoveStep};
use crate::read::AnswerError;

/// The start of the mark `fork-<the other departure>`. Part of the format.
const FORK: &str = "fork-";

impl LinkedDocuments<'_> {
    /// Returns a conflict for each other id that has the content of this document, until that copy is deleted.
    pub(super) fn forks(&mut self, origins: &Origins) -> Result<Vec<MoveConflict>, AnswerError> {
        let (mut conflicts, marks) = (Vec::new(), marks_in(origins.values()));
        for trail in origins.values() {
            let own = trail.departures_to(origins);
            for (at, note) in
                trail.notes().filter(|(at, note)| note.step == MoveStep::Departure && !own.contains(at))
            {
                let mark = format!("{FORK}{}", short_hash(&trail.writes[at]));
                let has_raced = own.iter().any(|own| trail.newest(vec![*own, at]).len() == 2);
                if !has_raced
                    || marks.contains(&*mark)
                    || !self.is_readable(trail)
                    || self.content_at(trail, &trail.heads_of([at]))?.is_none()
                {
                    continue;
                }
                let found = self.destinations(trail, &[at])?;
                let mut copies = found.present.iter().chain(&found.unknown);
                let Some(copy) = copies.find(|id| !origins.contains_key(*id)) else { continue };
                // A caller learns no id that only hidden documents name.
                let is_named = self.trail_of(copy)?.is_some_and(|copy| self.is_readable(&copy));
                let after = Some(if is_named { copy } else { &note.other }.as_str().into());
                let change = FieldChange { path: vec![MOVED_TO.to_owned()], before: None, after };
                conflicts.push(MoveConflict::new(
                    ConflictKind::Forked,
                    trail.id(),
                    &trail.writes[at],
                    change,
                    mark,
                ));
            }
        }
        Ok(conflicts)
    }
}
