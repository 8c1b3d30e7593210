//! How often a leaf tries its other hubs while its hub cannot store its writes.
//!
//! Hubs hold the same documents, so they tend to fill up together, and each move costs a handshake and a reconciliation. The leaf
//! therefore tries every hub once, and then stays where it is for a pause that doubles. This state outlasts connections and sleeps.

use std::collections::BTreeSet;

use crate::id::EndpointId;

/// The first pause, in milliseconds.
const PAUSE_MS_MIN: u64 = 20_000;
/// The longest pause, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_800_000;
/// The longest pause of a leaf with a sync interval, in milliseconds. Its sleep adds to the pause.
const SLEEPER_PAUSE_MS_MAX: u64 = 600_000;
/// A search ends if no further hub has accepted the leaf for this long, in milliseconds. It includes the stay at the last one.
const QUIET_MS_MAX: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct HubSearch {
    /// The hubs that could not store the writes during this search.
    tried: BTreeSet<EndpointId>,
    found_ms: u64,
    pause_ms: u64,
    /// When the last search has ended, during the pause after it.
    ended_ms: Option<u64>,
    /// The hubs that have rejected the last change that they got. Their next session begins with a sample.
    doubted: BTreeSet<EndpointId>,
}

impl HubSearch {
    /// Records that `hub` cannot store the writes. Returns whether the leaf stays there for now.
    pub(crate) fn rests(
        &mut self,
        now_ms: u64,
        hub: EndpointId,
        mut hubs: impl Iterator<Item = EndpointId>,
        is_sleeper: bool,
    ) -> bool {
        let pause_ms = if is_sleeper { self.pause_ms.min(SLEEPER_PAUSE_MS_MAX) } else { self.pause_ms };
        self.ended_ms.take_if(|ended_ms| now_ms >= *ended_ms + pause_ms);
        if self.ended_ms.is_none() {
            if self.tried.insert(hub) {
                self.found_ms = now_ms;
            }
            if now_ms >= self.found_ms + QUIET_MS_MAX || hubs.all(|hub| self.tried.contains(&hub)) {
                self.end(now_ms);
            }
        }
        self.ended_ms.is_some()
    }

    /// Ends a running search, and begins the pause.
    pub(crate) fn end(&mut self, now_ms: u64) {
        if !std::mem::take(&mut self.tried).is_empty() {
            self.pause_ms = (2 * self.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            self.ended_ms = Some(now_ms);
        }
    }

    /// Ends the pause, because a caller waits for a hub.
    pub(crate) fn hurry(&mut self) {
        self.ended_ms = None;
    }

    /// Records that a hub has all writes.
    pub(crate) fn succeed(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn has_tried(&self, hub: EndpointId) -> bool {
        self.tried.contains(&hub)
    }

    pub(crate) fn is_doubted(&self, hub: EndpointId) -> bool {
        self.doubted.contains(&hub)
    }

    pub(crate) fn set_doubted(&mut self, hub: EndpointId, is_doubted: bool) {
        match is_doubted {
            true => self.doubted.insert(hub),
            false => self.doubted.remove(&hub),
        };
    }
}
