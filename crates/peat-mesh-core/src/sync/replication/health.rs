//! When a leaf tells its hub how it is: at the start of a session, and after a change that an operator would notice.
//!
//! The data usage never causes a packet of its own. When it has grown noticeably, the health goes along with another frame.

use std::sync::Arc;

use crate::id::ConnId;
use crate::usage::UsageReport;
use crate::wire::{DeviceProblem, LeafHealth, SpaceForecast, SpaceUse};

/// Shortest time between a frame and one with a new warning, or without an old one, in milliseconds.
const WARNING_EVERY_MS: u64 = 10_000;
/// Shortest time between a frame and one with other news, in milliseconds.
const NEWS_EVERY_MS: u64 = 300_000;
/// A size is news when it has changed by this part of the used space, or of the free space if that is less.
const STEP_PARTS: u64 = 16;
/// Smaller changes of a size are never news, in bytes.
const STEP_BYTES_MIN: u64 = 256 * 1024;
/// During a warning, the time until a resource is full is news when it has changed by this part.
const FULL_IN_STEP_PARTS: u32 = 4;
/// The data usage has grown noticeably when it has grown by this part of the day's bytes, and by [`USAGE_STEP_BYTES_MIN`].
const USAGE_STEP_PARTS: u64 = 32;
const USAGE_STEP_BYTES_MIN: u64 = 4_096;

#[derive(Debug, Default)]
pub(crate) struct HealthSender {
    current: Option<Arc<LeafHealth>>,
    hub: Option<ConnId>,
    /// What the hub has got over this connection, and when.
    sent: Option<(Arc<LeafHealth>, u64)>,
    due_ms: Option<u64>,
    /// Whether the current input has sent another frame to the hub.
    has_ride: bool,
}

fn has_grown(old: UsageReport, new: UsageReport) -> bool {
    let step_bytes = (old.today.total() / USAGE_STEP_PARTS).max(USAGE_STEP_BYTES_MIN);
    old.day != new.day || old.today.total().abs_diff(new.today.total()) >= step_bytes
}

fn has_moved(old: SpaceUse, new: SpaceUse) -> bool {
    let free_bytes = old.bytes_max.map_or(u64::MAX, |max| max.saturating_sub(old.bytes));
    let step_bytes = (old.bytes.min(free_bytes) / STEP_PARTS).max(STEP_BYTES_MIN);
    old.bytes.abs_diff(new.bytes) >= step_bytes
        || old.bytes_max.unwrap_or(0).abs_diff(new.bytes_max.unwrap_or(0)) >= step_bytes
}

/// Returns the forecast of a leaf that warns. Any other forecast changes with each measurement, and so is never news.
fn space_warning(health: &LeafHealth) -> Option<&SpaceForecast> {
    health.forecast.as_ref().filter(|forecast| forecast.has_warning)
}

fn has_shifted(old: &SpaceForecast, new: &SpaceForecast) -> bool {
    old.resource != new.resource
        || match (old.full_in, new.full_in) {
            (Some(old), Some(new)) => old.abs_diff(new) > old / FULL_IN_STEP_PARTS,
            (old, new) => old != new,
        }
}

/// Returns how long after the frame with `old` the hub must get `new`; `None` if it need not.
fn pause_ms(old: &LeafHealth, new: &LeafHealth) -> Option<u64> {
    let has_same_kinds = old.problems.iter().map(|it| &it.kind).eq(new.problems.iter().map(|it| &it.kind));
    // The last of them are counted just after the first frame of a session.
    let [had, has] =
        [old, new].map(|it| it.problems.iter().find(|it| it.kind == DeviceProblem::EXPIRED_WRITES));
    if !has_same_kinds
        || had != has
        || old.are_expired_writes_replaced != new.are_expired_writes_replaced
        || space_warning(old).is_some() != space_warning(new).is_some()
        || (old.refuses_writes, &old.stranded, &old.take) != (new.refuses_writes, &new.stranded, &new.take)
    {
        return Some(WARNING_EVERY_MS);
    }
    let spaces = [(old.store, new.store), (old.files, new.files), (old.disk, new.disk)];
    let is_shifted =
        space_warning(old).zip(space_warning(new)).is_some_and(|(old, new)| has_shifted(old, new));
    (old.problems != new.problems || is_shifted || spaces.into_iter().any(|(old, new)| has_moved(old, new)))
        .then_some(NEWS_EVERY_MS)
}

impl HealthSender {
    pub(crate) fn set(&mut self, health: Arc<LeafHealth>) {
        self.current = Some(health);
        self.plan();
    }

    pub(crate) fn connected(&mut self, conn: ConnId) {
        (self.hub, self.sent) = (Some(conn), None);
        self.plan();
    }

    pub(crate) fn disconnected(&mut self, conn: ConnId) {
        self.hub.take_if(|hub| *hub == conn);
        self.plan();
    }

    fn plan(&mut self) {
        self.due_ms = self.hub.and(self.current.as_ref()).and_then(|current| match &self.sent {
            Some((sent, at_ms)) => pause_ms(sent, current).map(|pause_ms| at_ms + pause_ms),
            None => Some(0),
        });
    }

    pub(crate) fn note_frame(&mut self, conn: ConnId) {
        self.has_ride |= self.hub == Some(conn);
    }

    /// Returns the connection to the hub if a frame was sent over it since the last call.
    pub(crate) fn take_ride(&mut self) -> Option<ConnId> {
        let has_ride = std::mem::take(&mut self.has_ride);
        self.hub.filter(|_| has_ride)
    }

    /// Makes the health due now if the hub's count of the data usage is out of date.
    pub(crate) fn offer_ride(&mut self, now_ms: u64) {
        let Some(((sent, at_ms), current)) = self.sent.as_ref().zip(self.current.as_ref()) else { return };
        let is_outdated = sent.usage.zip(current.usage).is_some_and(|(old, new)| has_grown(old, new));
        if is_outdated && now_ms >= at_ms + WARNING_EVERY_MS {
            self.due_ms = Some(now_ms);
        }
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.due_ms
    }

    /// Returns what must be sent now, and over which connection.
    pub(crate) fn take_due(&mut self, now_ms: u64) -> Option<(ConnId, Arc<LeafHealth>)> {
        self.due_ms.take_if(|due_ms| *due_ms <= now_ms)?;
        let health = self.current.clone()?;
        self.sent = Some((Arc::clone(&health), now_ms));
        Some((self.hub?, health))
    }
}
