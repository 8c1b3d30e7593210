//! Collections that cross a session in one direction only. Their receiver can have more than their sender, so equal fingerprints
//! need a *mirror*: the receiver compares only the versions that the sender is known to have, and that are on its own disk.
//!
//! - The mirror for a device with limited rights begins empty, and outlasts its connections. So the device never hears of the
//!   documents of others. Where the device names the fingerprint of all that this node has in a range, the mirror gets that range. So
//!   a device that is the only writer of its prefix lists next to nothing for a new mirror.
//! - A leaf needs none, see [`ahead`](super::ahead).
//! - Any other mirror begins as a copy of the receiver's fingerprints, when the first lasting difference appears.
//!
//! A sender whose peer has a mirror sends no document just because the mirror lacks it. It *offers* its heads, in a request that it has
//! no right to make. The receiver adds them to the mirror if it has them, and requests the changes otherwise. A mirror only ever gets
//! versions that its node has on disk, or that its purge markers remove. So a wrong one costs bytes, and loses nothing.

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use super::Session;
use super::reconcile::{ReconcileReply, compare_groups, single_ranges};
use super::scope::AgreedScope;
use crate::heads::{Heads, Version};
use crate::id::{DocId, EndpointId};
use crate::index::fingerprints::{Fingerprints, HeadsHash, IdHash, Mirror, Prefix, ScopedFingerprints};
use crate::limits;
use crate::read::{ReadReply, ReadRequest};
use crate::store::Action;
use crate::wire::{Digest, Frame, RangeGroup, RangeItems, Want};
use crate::write::{Committed, WriteFate};

/// Most offers of a peer that are being looked up in the store. The next reconciliation finds further ones again.
const CHECKS_COUNT_MAX: usize = 4 * limits::ITEMS_PER_FRAME_MAX;
/// Most groups of ranges with which one peer can fill its mirrors. The fingerprint of a part has only 32 bits, so a device that could
/// guess without a limit would get the ids of others into its mirror.
const FILLING_GROUPS_COUNT_MAX: usize = 4_096;

/// What one session knows about mirrors.
#[derive(Debug, Default)]
pub(crate) struct OneWay {
    pub(crate) is_peer_limited: bool,
    /// Whether a limited peer has answered a reconciliation with settings, which this node drops.
    pub(crate) has_dropped_settings: bool,
    has_mirror: bool,
    pub(crate) peer_has_mirror: bool,
    /// The rows that the peer has sent on request: its version, and the state here after the merge. A row has no history in which
    /// an offer could be looked up.
    merged: HashMap<IdHash, (Version, HeadsHash)>,
    checks_count: usize,
}

/// The version that the peer has of a document which it only sends.
pub(crate) struct MirrorOffer {
    doc: DocId,
    heads: Heads,
}

impl OneWay {
    /// Lets the next reconciliation request a row again.
    pub(crate) fn forget_merge(&mut self, doc: &DocId) {
        if !self.merged.is_empty() {
            self.merged.remove(&IdHash::of(doc));
        }
    }

    /// Returns the documents that a session compares. On standby, a mirror falls behind, so its collections are left out.
    pub(crate) fn documents<'a>(
        &self,
        fingerprints: &'a Fingerprints,
        peer: EndpointId,
        scope: &'a AgreedScope,
        is_standby: bool,
    ) -> ScopedFingerprints<'a> {
        let own = scope.compared_without(self.has_mirror, self.peer_has_mirror && is_standby);
        let mirror = (self.has_mirror && !is_standby).then(|| fingerprints.mirrors.get(&peer)).flatten();
        fingerprints.of(own).with_mirror(mirror.map(|mirror| &mirror.documents))
    }
}

impl Session {
    /// Returns whether a mirror can have a document.
    fn is_mirrored(&self, doc: &DocId) -> bool {
        self.scope.is_only_received(doc)
    }

    /// Returns whether this node offers a document that differs.
    pub(crate) fn offers(&self, doc: &DocId) -> bool {
        self.scope.is_only_sent(doc)
    }

    /// Returns whether a peer without documents can get all in the order of the store. Otherwise, they are listed.
    pub(crate) fn can_stream(&self) -> bool {
        let has_partitions = self.scope.compared().partitions().next().is_some();
        !(has_partitions
            || self.ahead.is_some()
            || self.one_way.peer_has_mirror
            || self.scope.has_only_received())
    }

    fn mirror<'a>(&self, fingerprints: &'a mut Fingerprints) -> Option<&'a mut Fingerprints> {
        let mirror = fingerprints.mirrors.get_mut(&self.peer).filter(|_| self.one_way.has_mirror)?;
        Some(&mut mirror.documents)
    }

    /// Records the peer's version of a document, if it belongs in the mirror. A comparison would count any other document twice.
    fn note_held(&self, fingerprints: &mut Fingerprints, doc: &DocId, state: HeadsHash) {
        if let Some(mirror) = self.mirror(fingerprints).filter(|_| self.is_mirrored(doc)) {
            mirror.set_state(doc, state);
        }
    }

    /// Makes a mirror with the documents of this node, unless there is one. Returns whether the peer must be told.
    fn copy_to_mirror(&mut self, fingerprints: &mut Fingerprints) -> bool {
        if std::mem::replace(&mut self.one_way.has_mirror, true) {
            return false;
        }
        let mut documents = Fingerprints::default();
        fingerprints.of(self.scope.compared()).for_each(Prefix::ALL, &mut |entry| {
            let doc = entry.doc();
            if self.is_mirrored(&doc) {
                documents.set_state(&doc, entry.state());
            }
        });
        fingerprints
            .mirrors
            .insert(self.peer, Mirror { scope: self.scope.hash(), documents, ..Mirror::default() });
        true
    }

    /// Returns whether the mirror can lack many documents that both ends have.
    pub(crate) fn asks_for_parts(&self) -> bool {
        self.one_way.has_mirror && self.one_way.is_peer_limited && self.reconciler.equal_at_ms().is_none()
    }

    /// Answers the fingerprints of split ranges. First adds those to the mirror in which the peer has all that this node has.
    pub(crate) fn compare_groups(
        &self,
        fingerprints: &mut Fingerprints,
        groups: &[RangeGroup],
    ) -> ReconcileReply {
        let mirror = fingerprints.mirrors.get_mut(&self.peer).filter(|_| self.asks_for_parts());
        let is_filling = mirror.is_some_and(|mirror| {
            mirror.groups_count = mirror.groups_count.saturating_add(groups.len());
            mirror.groups_count <= FILLING_GROUPS_COUNT_MAX
        });
        for group in groups.iter().filter(|_| is_filling) {
            for (number, theirs) in group.parts.iter().enumerate().filter(|(_, theirs)| theirs.is_some()) {
                let (range, mut proved) = (group.prefix.part(number), Vec::new());
                let stored = fingerprints.of(self.scope.compared()).without_keyspaces(&self.backlog.own);
                let is_equal =
                    |it: ScopedFingerprints<'_>| it.summary(range).through(group.window) == *theirs;
                if !is_equal(self.in_ranges(fingerprints)) && is_equal(stored) {
                    stored.for_each(range, &mut |entry| proved.push((entry.doc(), entry.state())));
                }
                proved.iter().for_each(|(doc, state)| self.note_held(fingerprints, doc, *state));
            }
        }
        compare_groups(self.in_ranges(fingerprints), groups, is_filling)
    }

    /// Records documents that the peer lacks. Returns whether it must be told of a new mirror.
    pub(crate) fn note_lacked(&mut self, fingerprints: &mut Fingerprints, docs: &[DocId]) -> bool {
        let lacked: Vec<&DocId> = docs.iter().filter(|doc| self.is_mirrored(doc)).collect();
        let is_new = !lacked.is_empty() && self.copy_to_mirror(fingerprints);
        if let Some(mirror) = self.mirror(fingerprints) {
            for doc in lacked {
                mirror.remove(doc);
            }
        }
        is_new
    }

    /// Records that changes of the peer are on disk. Most likely, the peer has the resulting version.
    pub(crate) fn note_merged(
        &mut self,
        fingerprints: &mut Fingerprints,
        doc: &DocId,
        written: &Committed,
        repair: bool,
    ) {
        if !self.is_mirrored(doc) || written.heads.is_empty() {
            return;
        }
        let state = HeadsHash::of(&written.heads);
        // Only a request tells the peer about a delete, and the rows of a backlog come without one.
        let has_told = written.action == Action::Put || self.scope.has_asked(doc);
        if let WriteFate::RowHeld(theirs) = &written.fate
            && repair
            && has_told
            && *theirs != written.heads.version()
        {
            if self.one_way.merged.len() >= limits::SCOPE_ASKED_COUNT_MAX {
                self.one_way.merged.clear();
            }
            self.one_way.merged.insert(IdHash::of(doc), (theirs.clone(), state));
        }
        self.note_held(fingerprints, doc, state);
    }

    /// Removes everything from the reply to `ranges` that the scope excludes, or that only the mirror lacks.
    pub(crate) fn filter_reply(
        &mut self,
        now_ms: u64,
        fingerprints: &mut Fingerprints,
        ranges: &[RangeItems],
        reply: &mut ReconcileReply,
    ) {
        if !self.is_scoped() {
            return;
        }
        let theirs: HashMap<IdHash, Digest> = ranges.iter().flat_map(|range| &range.items).copied().collect();
        let is_leaf = self.ahead.is_some();
        let is_left = |scope: &AgreedScope, doc: &DocId| {
            is_leaf || scope.is_only_received(doc) || scope.is_only_sent(doc)
        };
        self.scope.filter_reply(now_ms, fingerprints, &theirs, reply, is_left);

        let mut differing: Vec<DocId> = reply.asks.extract_if(.., |doc| self.is_mirrored(doc)).collect();
        if self.one_way.has_mirror {
            // On standby, the comparison also leaves out stored documents that don't belong in the mirror.
            let stored = fingerprints.of(self.scope.compared());
            let mirrored = |at| stored.at(at).map(|entry| entry.doc()).filter(|doc| self.is_mirrored(doc));
            for frame in &mut reply.frames {
                if let Frame::Fetch(positions) = frame {
                    positions.retain(|at| mirrored(*at).map(|doc| differing.push(doc)).is_none());
                }
            }
            reply.frames.retain(|frame| !matches!(frame, Frame::Fetch(positions) if positions.is_empty()));
        }
        let mut unknown = Vec::new();
        for doc in differing {
            let at = IdHash::of(&doc);
            let state = fingerprints.state(&doc);
            let Some((state, digest)) = state.zip(theirs.get(&at).copied()) else { continue };
            // With a mirror, this node usually has the peer's history already.
            let may_ask = doc.is_row() || !self.one_way.has_mirror;
            // A row that was just merged differs from the peer's for good, and only an offer ends that.
            let may_ask = may_ask && self.one_way.merged.get(&at).is_none_or(|(_, mine)| *mine != state);
            if state.digest(at) == digest {
                self.note_held(fingerprints, &doc, state);
            } else if may_ask
                && self.scope.is_worth_asking(now_ms, at, Some((digest, doc.is_row().then_some(state))))
            {
                reply.asks.push(doc);
            } else {
                unknown.push(at);
            }
        }
        // The peer answers these with offers.
        reply.frames.extend(single_ranges(self.documents(fingerprints), unknown));
    }

    /// Records that this node has an offered version, or else requests it.
    fn answer_offer(
        &mut self,
        now_ms: u64,
        fingerprints: &mut Fingerprints,
        (doc, heads, is_held): (DocId, Heads, bool),
        reply: &mut ReconcileReply,
    ) {
        let at = IdHash::of(&doc);
        let theirs = HeadsHash::of(&heads);
        let mine = fingerprints.state(&doc);
        if is_held {
            if mine != Some(theirs) && self.copy_to_mirror(fingerprints) {
                reply.frames.insert(0, Frame::Mirror);
            }
            self.note_held(fingerprints, &doc, theirs);
        } else if self.scope.is_worth_asking(
            now_ms,
            at,
            Some((theirs.digest(at), mine.filter(|_| doc.is_row()))),
        ) || self.scope.is_unanswered(at)
        {
            reply.asks.push(doc);
        }
    }

    /// Gives a session with a limited device its mirror, as soon as the scope is known. Returns whether the peer must be told.
    pub(crate) fn begin_mirror(&mut self, fingerprints: &mut Fingerprints, has_own_limits: bool) -> bool {
        // A row that only the mirror lacks must never look deleted, so the device does not wait for the frame.
        self.one_way.peer_has_mirror |= has_own_limits && self.scope.has_only_sent();
        if !self.one_way.is_peer_limited || !self.scope.has_only_received() {
            return false;
        }
        let scope = self.scope.hash();
        let mirrors = &mut fingerprints.mirrors;
        if mirrors.get(&self.peer).is_none_or(|mirror| mirror.scope != scope) {
            let gets_markers = !has_own_limits;
            let groups_count = mirrors.get(&self.peer).map_or(0, |mirror| mirror.groups_count);
            mirrors.insert(self.peer, Mirror { scope, gets_markers, groups_count, ..Mirror::default() });
        }
        self.one_way.has_mirror = true;
        true
    }

    /// Removes the offers from the entries of a [`Frame::Want`], so that only requests stay.
    pub(crate) fn take_offers(&self, wants: &mut Vec<Want>) -> Vec<MirrorOffer> {
        let offers = wants.extract_if(.., |want| self.is_mirrored(&want.doc));
        offers.map(|Want { doc, heads, .. }| MirrorOffer { doc, heads }).collect()
    }

    /// Answers offers of the peer. Also returns the reads for those that only the store can decide. `to_look_up` returns the heads that
    /// the store must have, or `None` in a collection without markers.
    pub(crate) fn offered(
        &mut self,
        now_ms: u64,
        fingerprints: &mut Fingerprints,
        offers: Vec<MirrorOffer>,
        to_look_up: impl Fn(&DocId, &Heads) -> Option<Heads>,
    ) -> (ReconcileReply, Vec<ReadRequest>) {
        self.received(now_ms, &Frame::Want(Vec::new()));
        self.credits.received(&Frame::Want(Vec::new()), true);
        self.reconciler.difference_found(now_ms);
        let mut reply = ReconcileReply::default();
        let mut gets_markers = false;
        if let Some(mirror) = fingerprints.mirrors.get_mut(&self.peer) {
            mirror.has_stale_checks &= self.one_way.checks_count > 0;
            gets_markers = mirror.gets_markers;
        }
        let mut fetched = Vec::new();
        let mut requests = Vec::new();
        for MirrorOffer { doc, heads } in offers {
            let at = IdHash::of(&doc);
            let theirs = HeadsHash::of(&heads);
            let is_held = match fingerprints.state(&doc) {
                None => {
                    fetched.push(at);
                    continue;
                }
                Some(mine) if mine == theirs => true,
                Some(mine) if doc.is_row() => {
                    self.one_way.merged.remove(&at) == Some((heads.version(), mine))
                }
                Some(_) => {
                    let needed = to_look_up(&doc, &heads);
                    let gets_markers = gets_markers && needed.is_some();
                    let needed = needed.unwrap_or_else(|| heads.clone());
                    let keeper = self.hello.name.clone();
                    requests.push(ReadRequest::Offered { doc, heads, needed, gets_markers, keeper });
                    continue;
                }
            };
            self.answer_offer(now_ms, fingerprints, (doc, heads, is_held), &mut reply);
        }
        reply.frames.extend((!fetched.is_empty()).then_some(Frame::Fetch(fetched)));
        requests.truncate(CHECKS_COUNT_MAX.saturating_sub(self.one_way.checks_count));
        self.one_way.checks_count += requests.len();
        (reply, requests)
    }

    /// Answers offers that were looked up in the store.
    pub(crate) fn offers_checked(
        &mut self,
        now_ms: u64,
        fingerprints: &mut Fingerprints,
        ReadReply { offered: mut offers, markers, .. }: ReadReply,
    ) -> ReconcileReply {
        self.one_way.checks_count = self.one_way.checks_count.saturating_sub(offers.len());
        self.markers.postpone(&mut offers, &markers);
        if fingerprints.mirrors.get(&self.peer).is_some_and(|mirror| mirror.has_stale_checks) {
            offers.retain(|(_, _, is_held)| !is_held);
        }
        self.reconciler.difference_found(now_ms);
        let mut reply = ReconcileReply::default();
        for offer in offers {
            self.answer_offer(now_ms, fingerprints, offer, &mut reply);
        }
        reply
    }
}
