//! Changes of peers between the wire and the disk: counts them, and quarantines those that were refused.
//!
//! An entry of the quarantine is a document from one peer, with the hashes of all refused bytes. If the peer sends the
//! same bytes again, they are dropped unread, and the connection stays open for other documents. The document can still
//! come from another peer. The entry is removed when the peer sends a valid version. Entries are not on disk, so a
//! restarted node tries once more.

use std::collections::{BTreeMap, HashMap};

use crate::access::RULES;
use crate::id::{DocId, NodeName};
use crate::index::fingerprints::{IdHash, ScopedFingerprints};
use crate::limits;
use crate::sync::session::PendingChanges;
use crate::sync::session::reconcile::{ReconcileReply, UNKNOWN_PART};
use crate::sync::violations::Quarantined;
use crate::wire::{ChangesFrame, Digest, Frame, RangeItems};
use crate::write::{Chunks, Committed, WriteError};

/// After this many requests for a refused document, the pause between them doubles.
const QUICK_ASKS_COUNT: u32 = 3;
/// The longest of these pauses, in milliseconds.
const ASK_MS_MAX: u64 = 1_800_000;

#[derive(Debug)]
struct QuarantineEntry {
    view: Quarantined,
    hashes: Vec<[u8; 32]>,
    /// The peer's version of the document, if known.
    state: Option<Digest>,
    /// Time at which this node last requested the document, or last allowed the peer to send it.
    asked_ms: u64,
    /// How often that has happened for this version.
    asked_count: u32,
    /// Whether the difference can end without valid changes from this peer.
    ends_in_sync: bool,
    /// Whether the last refusal was for a purge marker.
    is_unverified: bool,
}

impl QuarantineEntry {
    /// Returns whether the peer may send the document again, and records that.
    fn ask_if_due(&mut self, now_ms: u64) -> bool {
        let is_due = self.is_due(now_ms);
        if is_due {
            (self.asked_ms, self.asked_count) = (now_ms, self.asked_count.saturating_add(1));
        }
        is_due
    }

    fn is_due(&self, now_ms: u64) -> bool {
        let factor = 2_u64.saturating_pow(self.asked_count.saturating_sub(QUICK_ASKS_COUNT - 1));
        now_ms >= self.asked_ms + limits::QUARANTINE_ASK_MS.saturating_mul(factor).min(ASK_MS_MAX)
    }

    /// Makes this node read the document again, because the result can be another one now.
    fn retry(&mut self) {
        (self.hashes, self.state, self.asked_count) = (Vec::new(), None, 0);
    }
}

/// Changes that were refused for the first time.
#[derive(Debug)]
pub(crate) struct RefusedChanges {
    pub(crate) reason: String,
    pub(crate) chunks: Chunks,
}

/// What the engine knows of the changes that peers have sent.
#[derive(Debug, Default)]
pub(crate) struct Intake {
    /// By name, because the changes can outlive their connection.
    pending: HashMap<NodeName, PendingChanges>,
    /// The quarantine, by peer and id hash, because reconciliation names documents by their hash.
    refused: BTreeMap<NodeName, BTreeMap<IdHash, QuarantineEntry>>,
    /// Whether peers have changes of clients whose commit has not finished.
    is_writing: bool,
}

impl Intake {
    /// Returns the numbers of received and committed changes of a peer.
    pub(crate) fn pending(&self, peer: &NodeName) -> PendingChanges {
        self.pending.get(peer).copied().unwrap_or_default()
    }

    /// Records that peers have got changes of a commit that is under way, or that the commit has finished.
    pub(crate) fn writing(&mut self, is_writing: bool) {
        self.is_writing = is_writing;
    }

    /// Returns whether peers have changes that the fingerprints of this node lack.
    pub(crate) fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// Returns whether any change waits for its commit.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_writing || self.pending.values().any(|pending| !pending.is_empty())
    }

    /// Counts received changes, after removing those that were refused before.
    pub(crate) fn admit(&mut self, now_ms: u64, peer: &NodeName, changes: &mut ChangesFrame) {
        self.filter(now_ms, peer, changes);
        if !changes.documents.is_empty() {
            self.expect(peer, changes.documents.len());
        }
    }

    /// Counts writes in the name of a peer.
    pub(crate) fn expect(&mut self, peer: &NodeName, count: usize) {
        self.pending.entry(peer.clone()).or_default().received += count as u64;
    }

    /// Records the result of a commit. Returns the refusal if the document was not in quarantine yet.
    pub(crate) fn committed(
        &mut self,
        now_ms: u64,
        peer: &NodeName,
        doc: &DocId,
        result: &Result<Committed, WriteError>,
    ) -> Option<RefusedChanges> {
        if let Some(pending) = self.pending.get_mut(peer) {
            pending.committed += 1;
        }
        match result {
            Err(WriteError::Refused { reason, chunks: Some(chunks), .. }) => self
                .refuse(now_ms, peer, doc, chunks, reason)
                .then(|| RefusedChanges { reason: reason.clone(), chunks: chunks.clone() }),
            // The check comes first, because a hash for each document of a joining node takes time.
            Ok(written) if self.has_refused(peer) && written.seq.is_some() && !written.missing => {
                self.remove(peer, IdHash::of(doc));
                None
            }
            _ => None,
        }
    }

    /// Removes the counters of a disconnected peer when all its changes are committed.
    pub(crate) fn forget(&mut self, peer: &NodeName) {
        if self.pending(peer).is_empty() {
            self.pending.remove(peer);
        }
    }

    /// Returns the documents that this node refuses from peers.
    pub(crate) fn quarantined(&self) -> Vec<Quarantined> {
        self.refused.values().flat_map(BTreeMap::values).map(|entry| entry.view.clone()).collect()
    }

    /// Returns whether documents of the peer are in quarantine.
    pub(crate) fn has_refused(&self, peer: &NodeName) -> bool {
        self.refused.contains_key(peer)
    }

    /// Reads the refused changes of a document again, because their result can be another one now.
    pub(crate) fn retry(&mut self, at: IdHash) {
        for entry in self.refused.values_mut().filter_map(|documents| documents.get_mut(&at)) {
            entry.retry();
        }
    }

    /// Reads the changes with unverified markers again, of one peer or of all.
    pub(crate) fn retry_unverified(&mut self, peer: Option<&NodeName>) {
        let peers = self.refused.iter_mut().filter(|(name, _)| peer.is_none_or(|peer| peer == *name));
        for entry in peers.flat_map(|(_, documents)| documents.values_mut()).filter(|it| it.is_unverified) {
            entry.retry();
        }
    }

    /// Removes the contradictions and unverified markers of a peer that was in sync after them. It never sends these documents again.
    pub(crate) fn release(&mut self, peer: &NodeName, equal_at_ms: Option<u64>) {
        if let Some(documents) = self.refused.get_mut(peer) {
            documents.retain(|_, entry| !entry.ends_in_sync || equal_at_ms <= Some(entry.view.last_ms));
            if documents.is_empty() {
                self.refused.remove(peer);
            }
        }
    }

    /// Adds refused changes. Returns whether the document was not in quarantine yet.
    fn refuse(&mut self, now_ms: u64, peer: &NodeName, doc: &DocId, chunks: &Chunks, reason: &str) -> bool {
        let at = IdHash::of(doc);
        if self.refused.get(peer).is_none_or(|documents| !documents.contains_key(&at)) {
            self.make_room(peer);
        }
        let documents = self.refused.entry(peer.clone()).or_default();
        let is_new = !documents.contains_key(&at);
        let entry = documents.entry(at).or_insert_with(|| QuarantineEntry {
            view: Quarantined {
                document: doc.clone(),
                peer: peer.clone(),
                reason: String::new(),
                since_ms: now_ms,
                last_ms: now_ms,
                times: 0,
                bytes: 0,
            },
            hashes: Vec::new(),
            state: None,
            asked_ms: now_ms,
            asked_count: 0,
            ends_in_sync: chunks.contradicting.is_some() || chunks.unverified.is_some(),
            is_unverified: false,
        });
        entry.is_unverified = chunks.unverified.is_some();
        let view = &mut entry.view;
        (view.last_ms, view.times, view.bytes) = (now_ms, view.times + 1, chunks.bytes);
        view.reason = reason.chars().take(limits::REASON_BYTES_MAX / 4).collect();
        if !entry.hashes.contains(&chunks.hash) && entry.hashes.len() < limits::QUARANTINE_HASHES_COUNT_MAX {
            entry.hashes.push(chunks.hash);
        }
        is_new
    }

    /// Removes the oldest entry if the quarantine is full: from this peer if it has reached its own limit, else from
    /// the peer with the most entries.
    fn make_room(&mut self, peer: &NodeName) {
        let own = self.refused.get(peer).map_or(0, BTreeMap::len);
        let all: usize = self.refused.values().map(BTreeMap::len).sum();
        let from = if own >= limits::QUARANTINE_PER_PEER_COUNT_MAX {
            Some(peer.clone())
        } else if all >= limits::QUARANTINE_COUNT_MAX {
            self.refused.iter().max_by_key(|(_, documents)| documents.len()).map(|(name, _)| name.clone())
        } else {
            None
        };
        let Some(from) = from else { return };
        let oldest = self.refused.get(&from).and_then(|documents| {
            documents.iter().min_by_key(|(_, entry)| entry.view.last_ms).map(|(at, _)| *at)
        });
        if let Some(at) = oldest {
            self.remove(&from, at);
        }
    }

    fn remove(&mut self, peer: &NodeName, at: IdHash) {
        if let Some(documents) = self.refused.get_mut(peer) {
            documents.remove(&at);
            if documents.is_empty() {
                self.refused.remove(peer);
            }
        }
    }

    /// Removes received changes that were refused before.
    fn filter(&mut self, now_ms: u64, peer: &NodeName, changes: &mut ChangesFrame) {
        let Some(documents) = self.refused.get_mut(peer) else { return };
        let mut refused_rules = Vec::new();
        changes.documents.retain(|(doc, chunks)| {
            let Some(entry) = documents.get_mut(&IdHash::of(doc)) else { return true };
            // After too many refused variants, the document is dropped unread for a while.
            let is_full = entry.hashes.len() >= limits::QUARANTINE_HASHES_COUNT_MAX;
            if is_full && now_ms >= entry.view.last_ms + limits::QUARANTINE_REST_MS {
                entry.hashes.clear();
                return true;
            }
            let is_known = is_full || entry.hashes.contains(&Chunks::of(chunks).hash);
            if is_known {
                entry.view.times += 1;
                if !is_full {
                    entry.view.last_ms = now_ms;
                }
            }
            if is_known && doc.collection() == RULES {
                refused_rules.push(doc.key().to_owned());
            }
            !is_known
        });
        // No document is stored without the rule that came with it.
        changes.documents.retain(|(doc, _)| !refused_rules.iter().any(|name| name == doc.collection()));
    }

    /// Removes requests for refused documents from a reply, unless the peer has another version now. Each document is
    /// still requested after [`limits::QUARANTINE_ASK_MS`], and then less and less often.
    pub(crate) fn filter_reply(
        &mut self,
        now_ms: u64,
        peer: &NodeName,
        theirs: &[RangeItems],
        reply: &mut ReconcileReply,
    ) {
        let Some(documents) = self.refused.get_mut(peer) else { return };
        let mut useless = Vec::new();
        for (at, digest) in theirs.iter().flat_map(|range| &range.items) {
            let Some(entry) = documents.get_mut(at) else { continue };
            if entry.state != Some(*digest) {
                (entry.state, entry.asked_ms, entry.asked_count) = (Some(*digest), now_ms, 0);
            } else if !entry.ask_if_due(now_ms) {
                useless.push(*at);
            }
        }
        if useless.is_empty() {
            return;
        }
        for frame in &mut reply.frames {
            if let Frame::Fetch(positions) = frame {
                positions.retain(|at| !useless.contains(at));
            }
        }
        reply.frames.retain(|frame| !matches!(frame, Frame::Fetch(positions) if positions.is_empty()));
        reply.asks.retain(|doc| !useless.contains(&IdHash::of(doc)));
    }

    /// Pretends to have another version of each refused document, so that the peer requests it instead of sending all
    /// of it. The peer can still send each document as often as this node would request it.
    pub(crate) fn claim(
        &mut self,
        now_ms: u64,
        peer: &NodeName,
        stored: ScopedFingerprints<'_>,
        frames: &mut [Frame],
    ) {
        let Some(documents) = self.refused.get_mut(peer) else { return };
        for (at, entry) in documents.iter_mut().filter(|(at, _)| stored.at(**at).is_none()) {
            let mut is_meant = false;
            for frame in frames.iter_mut() {
                is_meant |= claim(frame, *at, !entry.is_due(now_ms));
            }
            if is_meant {
                entry.ask_if_due(now_ms);
            }
        }
    }
}

/// Returns whether a frame covers the hash of a document that this node lacks. If `is_wanted`, adds an entry as if the node
/// had the document.
pub(super) fn claim(frame: &mut Frame, at: IdHash, is_wanted: bool) -> bool {
    match frame {
        Frame::Items(ranges) => {
            let Some(range) = ranges.iter_mut().find(|range| range.prefix.contains(at)) else { return false };
            if is_wanted && range.items.len() < limits::ITEMS_PER_FRAME_MAX {
                range.items.push((at, Digest([0; 8])));
            }
            true
        }
        Frame::Ranges(groups) => {
            let Some(group) = groups.iter_mut().find(|group| group.prefix.contains(at)) else { return false };
            let number = (0..16).find(|number| group.prefix.part(*number).contains(at)).unwrap_or(0);
            let part = &mut group.parts[number];
            if part.is_some() {
                return false;
            }
            if is_wanted {
                *part = Some(UNKNOWN_PART);
            }
            true
        }
        _ => false,
    }
}
