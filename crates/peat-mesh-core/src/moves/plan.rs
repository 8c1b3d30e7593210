//! Decides whether a document can move to an id, and makes the notes for both writes.

use std::collections::BTreeSet;
use std::rc::Rc;

use data_encoding::HEXLOWER;

use super::trail::Trail;
use super::{LinkedDocuments, MoveAccess, Origins, digest};
use crate::document::{IdempotencyKey, MoveNote, MoveStep};
use crate::heads::Version;
use crate::index::blob_refs;
use crate::limits::INDEX_KEYS_COUNT_MAX;
use crate::read::AnswerError;

/// What a request for a move leads to.
#[derive(Debug)]
pub enum MoveDecision {
    /// The document can move.
    Write(Box<MovePlan>),
    /// A request with the same key has made this move, and this version of the new document.
    Repeated(Version),
    /// The document has another write with the same key.
    KeyReused,
    /// The document is deleted.
    Missing,
    /// The document has the field `moved_to`.
    Moved,
    /// Another document has the id.
    Taken,
}

/// The two writes of a move. Both must share a commit, and fail if their documents have other versions.
#[derive(Debug)]
pub struct MovePlan {
    /// The version of the old document.
    pub version: Version,
    /// Its content.
    pub json: String,
    /// The note for the old document.
    pub departure: MoveNote,
    /// The version that a return replaces; `None` if the new document must not exist.
    pub replaced: Option<Version>,
    /// The note for the new document.
    pub arrival: MoveNote,
    /// The key for the new document. With it, two nodes that make the same move create the same content, and not two of them.
    pub arrival_key: IdempotencyKey,
}

impl LinkedDocuments<'_> {
    /// Decides about a move of this document to another id of its collection.
    ///
    /// # Errors
    /// When the store fails, or a linked document cannot be read.
    pub fn plan(&mut self, to: &str, key: Option<IdempotencyKey>) -> Result<MoveDecision, AnswerError> {
        let (trail, target) = (Rc::clone(&self.trail), self.trail_of(to)?);
        if let Some(earlier) = trail.writes.iter().find(|write| key.is_some() && write.key == key) {
            let note =
                earlier.moved.as_ref().filter(|note| note.step == MoveStep::Departure && note.other == to);
            let Some(note) = note else { return Ok(MoveDecision::KeyReused) };
            let arrival = target.and_then(|target| {
                let (at, _) = target.notes().find(|(_, own)| trail.is_pair(note, own))?;
                Some(target.heads_of([at]).version())
            });
            // Without the new document, this node cannot name its version.
            return Ok(arrival.map_or(MoveDecision::Moved, MoveDecision::Repeated));
        }
        if trail.is_deleted {
            return Ok(MoveDecision::Missing);
        }
        if trail.moved_to.is_some() {
            return Ok(MoveDecision::Moved);
        }
        let version = trail.heads.version();
        let token = digest(&format!("{} {to} {version}", trail.doc));
        let departure = MoveNote { step: MoveStep::Departure, token, other: to.to_owned(), held: Vec::new() };
        let mut arrival =
            MoveNote { step: MoveStep::Arrival, other: trail.id().to_owned(), ..departure.clone() };
        let mut replaced = None;
        // If the target confirms the move, another node has made it, and only that half is here yet. The key then skips the arrival.
        if let Some(target) = target.filter(|target| !target.confirms(&trail, &departure)) {
            let origins = self.origins()?;
            let is_free = target.is_deleted || target.is_away() && self.is_readable(&target);
            if is_free && origins.contains_key(to) {
                (arrival.step, arrival.held) = (MoveStep::Return, self.late_files(&target, &origins)?);
                replaced = (!target.is_deleted).then(|| target.heads.version());
            } else if !target.is_deleted {
                return Ok(MoveDecision::Taken);
            }
        }
        let arrival_key = IdempotencyKey::new("", departure.token.as_bytes());
        let json = trail.json.clone();
        Ok(MoveDecision::Write(Box::new(MovePlan {
            version,
            json,
            departure,
            replaced,
            arrival,
            arrival_key,
        })))
    }

    /// Returns the files in the late work of a document, also in work that the caller may not read.
    fn late_files(&mut self, trail: &Trail, origins: &Origins) -> Result<Vec<String>, AnswerError> {
        let access = self.access;
        self.access = MoveAccess { can_read: &|_, _| true, ..access };
        let conflicts = self.late_work(trail, origins);
        self.access = access;
        let named = |json: String| blob_refs::referenced(&format!("{{\"value\":{json}}}"));
        let files: BTreeSet<_> = conflicts?.iter().flat_map(|conflict| named(conflict.json())).collect();
        Ok(files.iter().take(INDEX_KEYS_COUNT_MAX).map(|hash| HEXLOWER.encode(hash)).collect())
    }
}
