//! Adds [markers](crate::marker) to a document, and merges into one that has some. A document that loses changes is built anew.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use automerge::{ActorId, ChangeHash};
use bytes::Bytes;
use serde_json::{Map, Value};

use super::host::{DocumentHost, check_time, damaged, refused};
use super::{EditableDocument, HeldForm, merge_or_repair};
use crate::format::{chunks, files};
use crate::forms::FastPath;
use crate::forms::op_set::{MarkedHistory, OpSetDocument};
use crate::heads::Heads;
use crate::marker::Marker;
use crate::{
    Document, DocumentError, DroppedWrite, Intent, MarkerId, MarkerKind, Marks, Merged, OpSet, PurgeRule,
};

/// What markers have done in one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Purged {
    /// The strongest of the markers that are new here.
    pub marker: Option<MarkerKind>,
    /// Whether such a marker has removed stored changes.
    pub has_removed: bool,
    /// The lost writes, both stored and received ones.
    pub dropped: Vec<DroppedWrite>,
    /// The changes of those writes, and of the deletes that a cut has undone. No node may confirm them.
    pub lost: Vec<ChangeHash>,
    /// After a new marker, the changes that were stored before and still are.
    pub remaining: Vec<ChangeHash>,
    /// After a new marker, the values of `$blob` in the stored changes that are gone.
    pub files: BTreeSet<String>,
    /// If the received changes are a cut that this node declines: the other markers on which they build.
    pub under_declined: Vec<ChangeHash>,
}

impl EditableDocument {
    /// Returns the markers of the document.
    #[must_use]
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// Replaces the history by a marker. The result is the whole document, or empty if nothing is left to purge.
    ///
    /// # Errors
    /// When the history cannot be loaded, or the host signs no markers.
    pub fn purge<H: DocumentHost>(&mut self, host: &H, kind: MarkerKind) -> Result<Merged, H::Error> {
        let stored = host.chunks()?;
        let op_set = load(host, &stored)?;
        let history = damaged(host, MarkedHistory::of(&op_set, host.omitted_rule()))?;
        let Some(named) = history.to_name(kind) else { return Ok(Merged::default()) };
        let signature = host.sign_marker(&named.statement(kind))?;
        let marker = Marker { kind, named, signature }.change();
        let kept = Bytes::from([&op_set.markers().1, marker.raw_bytes()].concat());
        let stays = vec![false; op_set.changes_count()];
        let files = if has_files(&stored) { op_set.leaving_files(&stays) } else { BTreeSet::new() };
        let merged = self.rebuild(host, [kept, Bytes::new()])?;
        Ok(Merged {
            purged: Purged { marker: Some(kind), has_removed: true, files, ..Purged::default() },
            ..merged
        })
    }

    /// Returns the heads and the chunk of a stored history without its forged markers; `None` if it has none. A write of the `present`
    /// content replaces the changes that depend on them. It builds on `purged`: changes that the markers have removed, if a peer has any.
    ///
    /// # Errors
    /// When the history cannot be loaded, or the content cannot be written.
    pub fn without_forgeries(
        (stored, purged): (&[Bytes], &Bytes),
        present: Option<&Map<String, Value>>,
        actor: &ActorId,
        is_signed: impl Fn(MarkerId, &[u8], &[u8; 64]) -> bool,
    ) -> Result<Option<(Heads, Bytes)>, DocumentError> {
        chunks::check_memory(chunks::total(stored).unwrap_or_default().op_set_bytes())?;
        chunks::guarded(|| {
            let Some(kept) = OpSet::load(stored)?.before_forgeries(is_signed) else { return Ok(None) };
            let kept = if purged.is_empty() { kept } else { judged_union(kept, purged)? };
            let mut document = Document::load((!kept.is_empty()).then_some(&kept[..]), actor)?;
            let intent = Intent { is_oversized: true, ..Intent::default() };
            // A tombstone needs a write before it.
            if present.is_some() || kept.is_empty() {
                document.write(present.unwrap_or(&Map::new()), &intent)?;
            }
            if present.is_none() {
                document.write_tombstone(&intent);
            }
            let saved = document.snapshot().ok_or_else(|| chunks::bad("the history is too large"))?;
            Ok(Some((document.heads(), saved)))
        })
    }

    /// Returns the actor for new changes.
    pub(super) fn actor<'a, H: DocumentHost>(&self, host: &'a H) -> Cow<'a, ActorId> {
        actor_after(&self.marks, host)
    }

    /// Returns whether markers can remove anything in a merge. They name no write that builds on all of them.
    pub(super) fn must_judge(&self, sent: &[u8]) -> bool {
        let is_later = || !self.is_deleted() && files::continues(sent, &self.heads());
        !(Marks::of(sent).is_empty() && (self.marks.is_empty() || is_later()))
    }

    /// Takes the union with the changes of a peer, without those that are obsolete.
    pub(super) fn merge_judged<H: DocumentHost>(
        &mut self,
        host: &H,
        sent: &Bytes,
    ) -> Result<Merged, H::Error> {
        check_time(host, std::slice::from_ref(sent))?;
        refused(host, chunks::check(sent).and_then(|size| chunks::check_memory(size.op_set_bytes())))?;
        let stored = host.chunks()?;
        let mut union = load(host, &stored)?;
        let stored_count = union.changes_count();
        let missing = refused(host, chunks::guarded(|| union.add_ready(sent)))?;
        let history = refused(host, MarkedHistory::of(&union, host.omitted_rule()))?;
        let mut marker = None;
        let mut unverified = Vec::new();
        for entry @ (_, new) in history.markers.iter().filter(|(index, _)| *index >= stored_count) {
            if !host.accepts_marker(&new.named.statement(new.kind), &new.signature)? {
                unverified.push(entry);
            }
            marker = marker.max(Some(new.kind));
        }
        if !unverified.is_empty() {
            let markers = Arc::new(history.unverified(&unverified, stored_count));
            return refused(host, Err(DocumentError::UnverifiedMarker(markers)));
        }
        let (stays, dropped) = history.judge();
        let loses_changes = stays[..stored_count].contains(&false);
        let has_removed = marker.is_some() && loses_changes;
        // A device has only its own part of a cut. At a hub that has lost the cut, that part would replace the values of others.
        if has_removed && host.declines_partial_cuts() && union.is_partial_cut(stored_count, &stays) {
            let uncut = MarkedHistory::with_cuts_before(&union, host.omitted_rule(), stored_count);
            let uncut = refused(host, uncut)?;
            if uncut.judge().0[..stored_count] != stays[..stored_count] {
                return self
                    .decline_cut(host, &union, &uncut, stored_count)
                    .map(|it| Merged { missing, ..it });
            }
        }
        let lost = history.lost();
        let remaining = marker.map_or_else(Vec::new, |_| {
            let judged = union.hashes();
            (0..stored_count).filter(|at| stays[*at]).map(|at| judged[at]).collect()
        });
        let added = union.staying(stored_count..stays.len(), &stays);
        let is_rebuilt = marker.is_some() || loses_changes;
        let kept = is_rebuilt.then(|| union.staying(0..stored_count, &stays));
        drop(union);
        let files = match marker {
            // Received changes do not count: nothing has checked their operations.
            Some(_) if has_files(&stored) => load(host, &stored)?.leaving_files(&stays),
            _ => BTreeSet::new(),
        };
        let merged = match kept {
            Some(kept) => self.rebuild(host, [kept, added])?,
            None if added.is_empty() => Merged::default(),
            None => self.merge_all(host, &added)?,
        };
        let purged = Purged { marker, has_removed, dropped, lost, remaining, files, ..Purged::default() };
        Ok(Merged { missing, purged, ..merged })
    }

    /// Takes only the markers other than those of cuts from the changes that follow the stored ones. An erasure must not wait for a cut.
    fn decline_cut<H: DocumentHost>(
        &mut self,
        host: &H,
        union: &OpSet,
        uncut: &MarkedHistory<'_>,
        stored_count: usize,
    ) -> Result<Merged, H::Error> {
        let markers = || uncut.markers.iter().map(|(index, _)| *index);
        let others = union.chunks(markers().filter(|index| *index >= stored_count));
        let mut merged =
            if others.is_empty() { Merged::default() } else { self.merge_judged(host, &others)? };
        merged.purged.under_declined = union.built_on(stored_count, markers());
        Ok(merged)
    }

    /// Makes the document of some of its own changes, and some of a peer. Nothing changes if these do not fit together.
    fn rebuild<H: DocumentHost>(&mut self, host: &H, parts: [Bytes; 2]) -> Result<Merged, H::Error> {
        let all = Bytes::from(parts.concat());
        let marks = Marks::of(&all);
        check_time(host, std::slice::from_ref(&all))?;
        let is_large = self.thresholds.is_large(OpSetDocument::operations_in(&parts));
        let mut is_repair = false;
        self.held = if is_large && let FastPath::Done(op_set) = OpSetDocument::load(&parts) {
            HeldForm::OpSet(op_set)
        } else {
            let mut document = Document::new(&actor_after(&marks, host));
            for part in parts.iter().filter(|part| !part.is_empty()) {
                is_repair |= merge_or_repair(host, &mut document, part)?.is_repair;
            }
            HeldForm::Automerge(Box::new(document))
        };
        // Markers alone are smaller than a saved document.
        let has_writes = self.changes_count() > marks.iter().count() as u64;
        self.marks = marks;
        let saved = if has_writes { self.snapshot(host, &all)? } else { None };
        Ok(Merged { new: saved.unwrap_or(all), is_whole: true, is_repair, ..Merged::default() })
    }
}

/// Returns the changes of both histories, without those that their markers remove. A write on top of such a one would be dropped.
fn judged_union(own: Bytes, sent: &Bytes) -> Result<Bytes, DocumentError> {
    chunks::check_memory(chunks::check(sent)?.op_set_bytes())?;
    let mut union = OpSet::load(&Vec::from_iter((!own.is_empty()).then_some(own)))?;
    union.add_ready(sent)?;
    let (stays, _) = MarkedHistory::of(&union, None)?.judge();
    Ok(union.staying(0..stays.len(), &stays))
}

fn actor_after<'a, H: DocumentHost>(marks: &Marks, host: &'a H) -> Cow<'a, ActorId> {
    match marks.is_empty() || host.omitted_rule() == Some(PurgeRule::NewActor) {
        true => Cow::Borrowed(host.actor()),
        false => Cow::Owned(marks.actor_after(host.actor())),
    }
}

fn has_files(stored: &[Bytes]) -> bool {
    stored.iter().any(|chunks| files::may_name_files(chunks))
}

pub(super) fn load<H: DocumentHost>(host: &H, stored: &[Bytes]) -> Result<OpSet, H::Error> {
    check_time(host, stored)?;
    let size = chunks::total(stored).unwrap_or_default();
    host.count_automerge_us(size.read_us());
    damaged(host, chunks::check_memory(size.op_set_bytes()).and_then(|()| OpSet::load(stored)))
}
