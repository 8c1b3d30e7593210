//! The writes that apply or drop late work.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::{LinkedDocuments, MOVED_TO, MoveConflict, fields};
use crate::document::{ConflictKind, IdempotencyKey, MoveStep, Resolution};
use crate::heads::Version;
use crate::read::AnswerError;

/// A write of late work that would count twice if two nodes made it on their own versions, such as a new list item.
///
/// Each node makes it on the version with which the document has arrived, and with the same key. So all make the same change.
#[derive(Debug)]
pub struct LateAddition {
    /// The version to edit.
    pub base: Version,
    /// The content of that version after the edit.
    pub json: String,
    /// The idempotency key.
    pub key: IdempotencyKey,
    /// The marks of the conflict.
    pub marks: Vec<String>,
}

impl LinkedDocuments<'_> {
    /// Adds the choices about [conflicts](Self::conflicts) to a resolution for the present version. Returns the writes that must
    /// share its commit. `used` must have the order of the list.
    ///
    /// # Errors
    /// When the document cannot be read, or becomes too large.
    pub fn resolve(
        &mut self,
        resolution: &mut Resolution,
        used: &[&MoveConflict],
        discarded: &[&MoveConflict],
    ) -> Result<Vec<LateAddition>, AnswerError> {
        let (trail, mut additions) = (Rc::clone(&self.trail), Vec::new());
        if used.iter().any(|conflict| conflict.kind != ConflictKind::Late) {
            resolution.json = None;
        }
        resolution.marks.extend(discarded.iter().flat_map(|conflict| conflict.marks.clone()));
        let Some(json) = resolution.json.as_mut().filter(|_| !used.is_empty()) else { return Ok(additions) };
        let (present, mut content) = (fields::parse(&trail.json)?, fields::parse(json)?);
        let arrival = trail.heads_of(trail.newest(trail.steps(|step| step != MoveStep::Departure)));
        let arrived = self.content_at(&trail, &arrival)?;
        let is_stranded = trail.is_away();
        // Later work on a field can build on an addition, such as the edit of a new item. So all work on one field goes the same way.
        let can_merge = |one: &MoveConflict| {
            arrived.as_ref().is_some_and(|arrived| one.change.merges_from(arrived, &present))
        };
        let rewritten =
            BTreeSet::from_iter(used.iter().filter(|one| !can_merge(one)).map(|one| &one.change.path));
        for conflict in used {
            match (&arrived, content.as_object_mut()) {
                (_, Some(fields)) if is_stranded => {
                    // Without the field, apps show the document again.
                    fields.remove(MOVED_TO);
                    // The content has all additions already, but other late work can have overwritten a value.
                    if conflict.change.replaces() {
                        content = conflict.change.applied_to(&content)?;
                    }
                }
                (Some(arrived), _) if !rewritten.contains(&conflict.change.path) => {
                    additions.push(LateAddition {
                        base: arrival.version(),
                        json: conflict.change.applied_to(arrived)?.to_string(),
                        key: IdempotencyKey::new("", conflict.id().as_bytes()),
                        marks: conflict.marks.clone(),
                    });
                    continue;
                }
                _ => content = conflict.change.applied_to(&content)?,
            }
            resolution.marks.extend(conflict.marks.iter().cloned());
        }
        *json = content.to_string();
        Ok(additions)
    }
}
