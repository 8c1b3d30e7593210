//! Recent updates: which ones this node knows, and how many bytes of them the protocol keeps.

use std::collections::{HashMap, VecDeque};

use crate::limits;
use crate::wire::{GossipId, Hint, UpdateId, hint_of};

#[derive(Debug, Default)]
pub(crate) struct RecentUpdates {
    known: HashMap<UpdateId, KnownUpdate>,
    /// The full hashes of known updates, by their first bytes.
    hints: HashMap<Hint, UpdateId>,
    forget: VecDeque<(u64, UpdateId)>,
    /// The updates that the protocol keeps: until when, and their sizes in bytes.
    kept: VecDeque<(u64, usize)>,
    kept_bytes: usize,
}

/// The state of a known update.
#[derive(Debug)]
struct KnownUpdate {
    is_with_protocol: bool,
    /// The neighbor that sent the update along the tree, and the number of links that the update had crossed
    /// before.
    brought: Option<(GossipId, u16)>,
}

impl RecentUpdates {
    /// Returns whether the protocol has an update, or `None` if the update is new here.
    pub(crate) fn get(&self, id: &UpdateId) -> Option<bool> {
        self.known.get(id).map(|known| known.is_with_protocol)
    }

    /// Returns the full hash of a known update.
    pub(crate) fn spell(&self, hint: &Hint) -> Option<UpdateId> {
        self.hints.get(hint).copied()
    }

    pub(crate) fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.kept_bytes + bytes <= limits::KEPT_BYTES_MAX
    }

    /// Notes that the protocol keeps an update of this size until `until_ms`.
    pub(crate) fn keep(&mut self, until_ms: u64, bytes: usize) {
        self.kept_bytes += bytes;
        self.kept.push_back((until_ms, bytes));
    }

    /// Remembers an update until `until_ms`, so that it is not accepted twice.
    pub(crate) fn remember(&mut self, until_ms: u64, id: UpdateId, is_with_protocol: bool) {
        self.known.insert(id, KnownUpdate { is_with_protocol, brought: None });
        self.hints.insert(hint_of(&id), id);
        self.forget.push_back((until_ms, id));
    }

    pub(crate) fn brought(&mut self, id: UpdateId, by: GossipId, hops: u16) {
        if let Some(known) = self.known.get_mut(&id) {
            known.brought = Some((by, hops));
        }
    }

    /// Returns the neighbor that sent an update, if the path through `by` is at least `links_min` links shorter.
    /// `by` replaces that neighbor here.
    pub(crate) fn farther(
        &mut self,
        hint: &Hint,
        by: GossipId,
        hops: u16,
        links_min: u16,
    ) -> Option<GossipId> {
        let (other, farther) = self.known.get_mut(self.hints.get(hint)?)?.brought.as_mut()?;
        if *other == by || hops.saturating_add(links_min) > *farther {
            return None;
        }
        *farther = hops;
        Some(std::mem::replace(other, by))
    }

    pub(crate) fn expire(&mut self, now_ms: u64) {
        while let Some((until_ms, bytes)) = self.kept.front().copied()
            && until_ms <= now_ms
        {
            self.kept.pop_front();
            self.kept_bytes -= bytes;
        }
        while let Some((until_ms, id)) = self.forget.front().copied()
            && until_ms <= now_ms
        {
            self.forget.pop_front();
            self.known.remove(&id);
            self.hints.remove(&hint_of(&id));
        }
    }
}
