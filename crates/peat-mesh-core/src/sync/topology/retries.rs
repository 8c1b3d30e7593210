//! How a leaf with a sync interval backs off while it cannot reach any hub.
//!
//! Such a leaf has two ways to look for a hub. An ordinary dial only knocks, which costs a few dozen bytes, so the pause between dials
//! grows slowly. A *search* may also look up host names, send a full-size packet and log in at a relay. That costs kilobytes, so the
//! pause between searches doubles. The engine only counts the searches, and the runtime does each expensive thing once per search.

use rand::{Rng, RngExt};

use crate::limits::{BACKOFF_MS_MAX, DIAL_RETRY_MS_MAX};

/// How long a sync is retried with full dials, in milliseconds. That is enough for two. The knocks after them are just as frequent at first.
const QUICK_MS: u64 = 20_000;
/// How long the pause between two searches may grow even with a short sync interval, in milliseconds.
const SEARCH_PAUSE_MS_MIN: u64 = 90_000;
/// The pause between two dials is the duration of the outage divided by this number, so a short outage delays a sync only briefly.
const OUTAGE_PARTS: u64 = 16;
/// The pause between two searches may grow to this many sync intervals.
const SEARCH_INTERVALS_COUNT: u64 = 2;
/// A connection that lasts this long ends the outage even if its sync is unfinished, in milliseconds. Otherwise, a long transfer would
/// wait longer after each interruption.
const USEFUL_MS: u64 = 60_000;
/// This many shorter connections in a row end the outage, too. A hub may reconnect its leaf on purpose, and a weak link breaks at times.
const SHORT_CONNECTIONS_COUNT_MAX: u32 = 3;
/// Shortest time between two early searches, in milliseconds. An application may ask for a hub many times a second.
const EARLY_GAP_MS: u64 = DIAL_RETRY_MS_MAX;

/// What the engine knows about a leaf that is awake.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AwakeLeaf {
    pub(crate) interval_ms: u64,
    pub(crate) has_hub: bool,
    /// Whether a client is waiting for a hub.
    pub(crate) is_needed: bool,
    /// Whether an unsent write has just reached half of its ttl.
    pub(crate) is_urgent: bool,
}

/// Why the pause before the next dial ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// A search is due.
    Search,
    /// The application needs a hub.
    Early,
}

#[derive(Debug, Default)]
pub(crate) struct Retries {
    outage: Option<Outage>,
    /// The number of searches since the start of the node.
    pub(crate) searches_count: u64,
}

/// A sync that is due and has not finished yet.
#[derive(Debug, Default)]
struct Outage {
    since_ms: u64,
    /// Since when the leaf has had its present hub.
    connected_ms: Option<u64>,
    /// The connections in a row that have ended before the sync was finished.
    short_connections_count: u32,
    /// Whether the next failure is followed by a long pause.
    is_thrifty: bool,
    /// When the next search is due.
    search_ms: u64,
    /// No early search begins before this time.
    early_ms: u64,
    /// Whether a change of the network has already brought a search forward. A modem that reconnects every minute would otherwise
    /// defeat the backoff.
    has_used_hint: bool,
    has_hint: bool,
}

impl Outage {
    fn new(now_ms: u64, short_connections_count: u32) -> Self {
        Self { since_ms: now_ms, search_ms: now_ms + QUICK_MS, short_connections_count, ..Self::default() }
    }

    fn is_backing_off(&self) -> bool {
        self.is_thrifty && self.connected_ms.is_none()
    }

    /// Starts over if the leaf has found a hub, unless its connections keep ending early.
    fn follow_connection(&mut self, now_ms: u64, has_hub: bool) {
        let short_count = self.short_connections_count;
        match (self.connected_ms, has_hub) {
            (Some(since_ms), _) if now_ms >= since_ms + USEFUL_MS => *self = Self::new(now_ms, 0),
            (_, true) if short_count < SHORT_CONNECTIONS_COUNT_MAX => {
                *self = Self { connected_ms: self.connected_ms, ..Self::new(now_ms, short_count) };
            }
            (Some(_), false) => self.short_connections_count = short_count.saturating_add(1),
            _ => {}
        }
        self.connected_ms = has_hub.then(|| self.connected_ms.unwrap_or(now_ms));
    }
}

impl Retries {
    pub(crate) fn is_backing_off(&self) -> bool {
        self.outage.as_ref().is_some_and(Outage::is_backing_off)
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.outage.as_ref().filter(|outage| outage.connected_ms.is_none()).map(|outage| outage.search_ms)
    }

    /// Returns the shortest pause after a failed dial, in milliseconds.
    pub(crate) fn pause_ms(&self, now_ms: u64, interval_ms: u64) -> Option<u64> {
        let outage = self.outage.as_ref().filter(|outage| outage.is_thrifty)?;
        Some(((now_ms - outage.since_ms) / OUTAGE_PARTS).min(interval_ms).min(BACKOFF_MS_MAX))
    }

    /// Ends the outage, because the leaf has finished its sync or no longer has a sync interval.
    pub(crate) fn end(&mut self) {
        self.outage = None;
    }

    /// Records that this node has a new way into the network.
    pub(crate) fn network_changed(&mut self) {
        self.outage.iter_mut().for_each(|outage| outage.has_hint = outage.is_backing_off());
    }

    /// Counts the time for which the machine was suspended as part of the pause.
    pub(crate) fn suspended(&mut self, paused_ms: u64) {
        if let Some(outage) = self.outage.as_mut().filter(|outage| outage.is_backing_off()) {
            outage.search_ms = outage.search_ms.saturating_sub(paused_ms);
        }
    }

    /// Updates the state. Returns a reason if the leaf must dial its hubs now.
    pub(crate) fn step(&mut self, now_ms: u64, leaf: AwakeLeaf, rng: &mut impl Rng) -> Option<Retry> {
        let outage = self.outage.get_or_insert_with(|| Outage::new(now_ms, 0));
        let was_backing_off = outage.is_backing_off();
        outage.follow_connection(now_ms, leaf.has_hub);
        let age_ms = now_ms - outage.since_ms;
        outage.is_thrifty = age_ms >= QUICK_MS && !leaf.is_needed;
        if leaf.has_hub {
            return None;
        }
        let is_early = was_backing_off && (leaf.is_needed || leaf.is_urgent);
        let is_due = now_ms >= outage.search_ms;
        let is_hinted = std::mem::take(&mut outage.has_hint) && !outage.has_used_hint;
        if is_early && now_ms >= outage.early_ms {
            outage.early_ms = now_ms + EARLY_GAP_MS;
        } else if is_due || is_hinted {
            outage.has_used_hint = !is_due;
        } else {
            return is_early.then_some(Retry::Early);
        }
        let pause_ms = age_ms.min(search_pause_ms_max(leaf.interval_ms));
        // A whole fleet loses its hubs at the same moment.
        outage.search_ms = now_ms + rng.random_range(pause_ms * 9 / 10..=pause_ms);
        self.searches_count += 1;
        Some(if is_early { Retry::Early } else { Retry::Search })
    }
}

/// Returns the longest pause between two searches, in milliseconds.
pub(crate) fn search_pause_ms_max(interval_ms: u64) -> u64 {
    (SEARCH_INTERVALS_COUNT * interval_ms).clamp(SEARCH_PAUSE_MS_MIN, BACKOFF_MS_MAX)
}
