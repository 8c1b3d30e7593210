//! Two different changes with one author and one number. No document can have both, so a repair drops one of them.

use std::collections::HashMap;

use automerge::{ActorId, Automerge, Change};

use crate::author::node_of;
use crate::format::chunks::{self, ChunkKind};
use crate::{ChosenHistory, Document, DocumentError, Merged};

/// Returns the hashes of changes by their authors and numbers.
fn numbered(changes: &[Change]) -> HashMap<(&ActorId, u64), automerge::ChangeHash> {
    changes.iter().map(|change| ((change.actor_id(), change.seq()), change.hash())).collect()
}

/// Returns the error for a new change whose number a known change has.
pub(crate) fn find(known: &Automerge, new: &[Change]) -> Option<DocumentError> {
    let (new, known) = (numbered(new), known.get_changes_meta(&[]));
    let twin =
        known.iter().find(|own| new.get(&(&*own.actor, own.seq)).is_some_and(|hash| *hash != own.hash))?;
    Some(DocumentError::Contradiction { author: node_of(&twin.actor), number: twin.seq })
}

impl Document {
    /// Takes the changes of a peer that contradict the known ones. Returns `None`, and changes nothing, unless they belong to the
    /// chosen history and the known ones do not.
    pub(crate) fn repair(
        &mut self,
        theirs: &[u8],
        chosen: &ChosenHistory,
    ) -> Result<Option<Merged>, DocumentError> {
        let is_chosen = |document: &Self| chosen.heads.as_slice().iter().all(|hash| document.knows(hash));
        if is_chosen(self) {
            return Ok(None);
        }
        let repaired = self.yielding_to(theirs)?;
        // A long history comes in pieces, and only the last one has the heads.
        if !is_chosen(&repaired) && !chosen.is_of_sender {
            return Ok(None);
        }
        let Some(new) = repaired.snapshot() else { return Ok(None) };
        *self = repaired;
        Ok(Some(Merged { new, is_whole: true, is_repair: true, ..Merged::default() }))
    }

    /// Returns this document with the changes of a peer, and without those that contradict them or build on such changes.
    pub(crate) fn yielding_to(&self, theirs: &[u8]) -> Result<Self, DocumentError> {
        let mut offered = Vec::new();
        for piece in chunks::split(theirs)? {
            match piece.kind {
                ChunkKind::Change => offered.push(chunks::change(piece)?),
                ChunkKind::Document => {
                    let other = super::read(piece.bytes)?;
                    offered.extend(chunks::guarded(|| Ok(other.get_changes(&[])))?);
                }
            }
        }
        let (offered, own) = (numbered(&offered), self.automerge.get_changes(&[]));
        let agrees =
            |own: &&Change| offered.get(&(own.actor_id(), own.seq())).is_none_or(|hash| *hash == own.hash());
        let kept: Vec<u8> = own.iter().filter(agrees).flat_map(Change::raw_bytes).copied().collect();
        let mut document = Self::new(&self.actor);
        // A merge leaves out changes whose dependencies are missing.
        for chunks in [&kept[..], theirs].into_iter().filter(|chunks| !chunks.is_empty()) {
            document.merge(chunks)?;
        }
        Ok(document)
    }
}
