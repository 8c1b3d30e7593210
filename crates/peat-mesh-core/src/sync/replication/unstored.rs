//! Documents for which the store or the share of their sender had no space. This node requests each of them less and less often.
//!
//! The entries belong to the name of a peer, so they outlast its connections and the sleeps of a leaf. A new version of a document
//! ends its pause, because that version can be a delete.

use std::collections::BTreeMap;

use super::intake::claim;
use crate::id::{DocId, NodeName};
use crate::index::fingerprints::{HeadsHash, IdHash, ScopedFingerprints};
use crate::store::StoreError;
use crate::sync::session::Session;
use crate::wire::{Digest, Frame};

/// The first pause, in milliseconds. Each further one is twice as long.
const PAUSE_MS_MIN: u64 = 15_000;
/// The longest pause, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_800_000;
/// Most documents of one peer. A peer that has more is told that the store or its share is full.
const PER_PEER_COUNT_MAX: usize = 64;
/// Most peers with such documents.
const PEERS_COUNT_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Unstored {
    peers: BTreeMap<NodeName, PeerUnstored>,
    /// Increases whenever the store may have gained space.
    epoch: u64,
}

#[derive(Debug, Default)]
struct PeerUnstored {
    documents: BTreeMap<IdHash, UnstoredEntry>,
    /// The last error of the store.
    reason: Option<String>,
}

#[derive(Debug)]
struct UnstoredEntry {
    doc: DocId,
    /// The peer's version, as far as this node has seen it.
    state: Option<Digest>,
    pause_ms: u64,
    until_ms: u64,
    /// The epoch in which the store had no space. `None` if it was the share that had none.
    epoch: Option<u64>,
}

impl UnstoredEntry {
    fn rests(&self, now_ms: u64, epoch: u64) -> bool {
        now_ms < self.until_ms && self.epoch.is_none_or(|own| own == epoch)
    }

    /// Returns whether the peer has not sent the document for so long that it probably no longer has it.
    fn is_stale(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms + PAUSE_MS_MAX
    }
}

impl Unstored {
    /// Records that a document did not fit. `error` is `None` if it exceeds the share of the peer.
    pub(crate) fn refused(&mut self, now_ms: u64, peer: &NodeName, doc: &DocId, error: Option<&StoreError>) {
        if !self.peers.contains_key(peer) && self.peers.len() >= PEERS_COUNT_MAX {
            self.peers.pop_first();
        }
        let (of_peer, at) = (self.peers.entry(peer.clone()).or_default(), IdHash::of(doc));
        if of_peer.documents.len() >= PER_PEER_COUNT_MAX && !of_peer.documents.contains_key(&at) {
            of_peer.documents.retain(|_, entry| !entry.is_stale(now_ms));
            if of_peer.documents.len() >= PER_PEER_COUNT_MAX {
                return;
            }
        }
        let entry = of_peer.documents.entry(at).or_insert_with(|| UnstoredEntry {
            doc: doc.clone(),
            state: None,
            pause_ms: 0,
            until_ms: 0,
            epoch: None,
        });
        if !entry.rests(now_ms, self.epoch) {
            entry.pause_ms = (2 * entry.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            (entry.until_ms, entry.epoch) = (now_ms + entry.pause_ms, error.map(|_| self.epoch));
            of_peer.reason = error.map(ToString::to_string);
        }
    }

    /// Ends the pauses that the store has caused.
    pub(crate) fn space_freed(&mut self) {
        self.epoch += 1;
    }

    /// Forgets the documents of a peer that is in sync, or whose share has space again.
    pub(crate) fn forget(&mut self, peer: &NodeName) {
        self.peers.remove(peer);
    }

    /// Notes the versions that a frame of the peer names.
    pub(crate) fn note_versions(&mut self, peer: &NodeName, frame: &Frame) {
        let Some(of_peer) = self.peers.get_mut(peer) else { return };
        let mut note = |at: IdHash, state: Digest| {
            if let Some(entry) = of_peer.documents.get_mut(&at)
                && entry.state.replace(state) != Some(state)
            {
                entry.until_ms = entry.until_ms.saturating_sub(entry.pause_ms);
            }
        };
        match frame {
            Frame::Items(ranges) => {
                ranges.iter().flat_map(|range| &range.items).for_each(|(at, state)| note(*at, *state));
            }
            Frame::Want(wants) => {
                for want in wants {
                    let at = IdHash::of(&want.doc);
                    note(at, HeadsHash::of(&want.heads).digest(at));
                }
            }
            _ => {}
        }
    }

    /// Returns whether this node does not request a document from a peer now.
    pub(crate) fn rests(&self, now_ms: u64, peer: &NodeName, doc: &DocId) -> bool {
        let entry = self.peers.get(peer).and_then(|of_peer| of_peer.documents.get(&IdHash::of(doc)));
        entry.is_some_and(|entry| entry.rests(now_ms, self.epoch))
    }

    /// Returns the error of the store for the last document of a peer that did not fit.
    pub(crate) fn reason(&self, peer: &NodeName) -> Option<&str> {
        self.peers.get(peer)?.reason.as_deref()
    }

    /// Changes the frames of a reconciliation so that the peer sends none of the paused documents that this node does not have.
    pub(crate) fn spare(
        &self,
        now_ms: u64,
        session: &Session,
        stored: ScopedFingerprints<'_>,
        frames: &mut Vec<Frame>,
    ) {
        let Some(of_peer) = self.peers.get(&session.hello.name) else { return };
        // The peer's permissions can have changed since, and it must not hear of documents outside them.
        let resting = of_peer
            .documents
            .iter()
            .filter(|(_, entry)| entry.rests(now_ms, self.epoch) && session.scope.may_receive(&entry.doc));
        for at in resting.map(|(at, _)| *at).filter(|at| stored.at(*at).is_none()) {
            frames.retain_mut(|frame| {
                claim(frame, at, true);
                let Frame::Fetch(positions) = frame else { return true };
                positions.retain(|other| *other != at);
                !positions.is_empty()
            });
        }
    }
}
