//! Tells the sync engine what purge markers have done to a request.

use bytes::Bytes;

use super::WriteRequest;
use super::batch::CommitDraft;
use super::cache::Loaded;
use crate::document::{KnownChanges, Marks, Purged};
use crate::heads::{ChangeHash, Heads};

/// What the sync engine must know of a request whose document has markers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PurgeOutcome {
    /// Whether the request has added a marker.
    pub has_new_marker: bool,
    /// Whether that marker has removed stored changes.
    pub has_removed: bool,
    /// Whether the document has lost markers, because a hub cannot verify them.
    pub has_given_up: bool,
    /// The newest of the received changes that markers remove.
    pub obsolete: Vec<ChangeHash>,
    /// The stored and received changes whose effect a marker has removed without knowing them.
    pub lost: Vec<ChangeHash>,
    /// After a new marker, the changes that were stored before and still are.
    pub remaining: Vec<ChangeHash>,
    /// If `obsolete` is a cut that this node declines: the other markers on which that builds.
    pub under_declined: Vec<ChangeHash>,
    /// The received chunks, unless all were stored. They can be one piece of a history that stays as a whole.
    pub left_out: Option<Bytes>,
}

impl CommitDraft<'_> {
    /// Returns `None` if there is nothing to tell. Must be called after the write. `is_missing`: changes lacked their dependencies.
    pub(super) fn purge_outcome(
        &self,
        request: &WriteRequest,
        loaded: &Loaded,
        purged: &mut Purged,
        is_missing: bool,
    ) -> Option<Box<PurgeOutcome>> {
        // The merge can have declined the markers that it has got.
        let has_got_markers = || request.work.chunks().is_some_and(|chunks| !Marks::of(chunks).is_empty());
        if loaded.document.marks().is_empty() && !has_got_markers() {
            return None;
        }
        let obsolete = if is_missing { None } else { self.unstored_heads(request, &loaded.heads) };
        let obsolete = obsolete.unwrap_or_default();
        let left_out = request.work.chunks().filter(|_| is_missing || !obsolete.is_empty()).cloned();
        (purged.marker.is_some() || left_out.is_some() || !purged.lost.is_empty()).then(|| {
            Box::new(PurgeOutcome {
                has_new_marker: purged.marker.is_some(),
                has_removed: purged.has_removed,
                has_given_up: false,
                obsolete,
                lost: std::mem::take(&mut purged.lost),
                remaining: std::mem::take(&mut purged.remaining),
                under_declined: std::mem::take(&mut purged.under_declined),
                left_out,
            })
        })
    }

    /// Returns the heads of merged chunks that the document lacks. After an error, the peer merely sends them again.
    fn unstored_heads(&self, request: &WriteRequest, stored: &Heads) -> Option<Vec<ChangeHash>> {
        let sent = KnownChanges::read(std::slice::from_ref(request.work.chunks()?)).ok()?.heads();
        if sent.are_among(stored) {
            return None;
        }
        let mut known = KnownChanges::read(&self.chunks(&request.doc).ok()?).ok()?;
        known.look_for(sent.as_slice()).ok()?;
        Some(sent.as_slice().iter().copied().filter(|head| !known.knows_all(&[*head])).collect())
    }
}
