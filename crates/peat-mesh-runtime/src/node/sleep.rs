//! The schedule of a leaf with a sync interval, for its clients.

use std::time::Duration;

use peat_mesh_core::duration;
use peat_mesh_core::sync::is_ttl_short;

use super::Node;
use crate::Lag;

/// The schedule of a leaf that has a [sync interval](crate::NodeBuilder::sync_interval).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SleepStatus {
    /// The mean time between two syncs.
    pub interval: Duration,
    /// Whether the interval comes from the leaf's group, rather than from the device's own settings.
    pub is_from_group: bool,
    /// Whether the leaf has disconnected until its next sync.
    pub is_asleep: bool,
    /// How long ago the last sync ended, or `None` if the leaf has not synced since it started.
    pub last_sync: Option<Duration>,
    /// The time until the next sync, or `None` while the leaf is connected or dialing.
    pub next_sync: Option<Duration>,
    /// Whether the leaf is asleep, or its sync is not overdue yet. It is `false` before the first sync, and
    /// while the network is switched off.
    pub is_on_time: bool,
    /// A human-readable reason why the last sync did not transfer all documents. It is `None` unless the
    /// cause persists.
    pub unfinished: Option<String>,
}

impl Node {
    /// Returns the schedule of this node, or `None` unless it is a leaf with a sync interval.
    #[must_use]
    pub fn sleep_status(&self) -> Option<SleepStatus> {
        let (view, now_ms) = (self.shared.sleep.view()?, self.uptime().as_millis() as u64);
        Some(SleepStatus {
            interval: Duration::from_millis(view.interval_ms),
            is_from_group: !view.is_own,
            is_asleep: view.is_asleep,
            last_sync: view.last_ms.map(|at_ms| Duration::from_millis(now_ms.cast_signed().abs_diff(at_ms))),
            next_sync: view.next_ms.map(|at_ms| Duration::from_millis(at_ms.saturating_sub(now_ms))),
            is_on_time: view.overdue_ms.is_some_and(|at_ms| now_ms < at_ms) && self.is_online(),
            unfinished: view.unfinished.and_then(|hub| match Lag::of(&hub, now_ms) {
                lag @ (Lag::LostSetting { .. } | Lag::OverShare) => Some(lag.to_string()),
                _ => hub.last_error.clone(),
            }),
        })
    }

    /// Returns a warning if this leaf has a collection or a recent write whose ttl is short for its sync interval.
    #[doc(hidden)]
    #[must_use]
    pub fn short_ttl_warning(&self) -> Option<String> {
        let view = self.shared.sleep.view()?;
        let rights = &self.shared.members.rights;
        let set = self.short_ttls(view.interval_ms, |name| rights.has_part(name));
        set.into_iter().next().or(view.short_ttl).map(|short| ttl_warning(short, view.interval_ms))
    }

    /// Returns the collections whose ttl is short for a sync interval, each with that ttl in milliseconds.
    pub(super) fn short_ttls(&self, interval_ms: u64, is_used: impl Fn(&str) -> bool) -> Vec<(String, u64)> {
        let mut all = self.shared.changes.ttls();
        all.retain(|(name, ttl_ms)| is_ttl_short(*ttl_ms, interval_ms) && is_used(name));
        all
    }
}

pub(super) fn ttl_warning((collection, ttl_ms): (String, u64), interval_ms: u64) -> String {
    format!(
        "a ttl in {collection} ({}) is below twice the sync interval ({}): writes cause more syncs, and documents can expire unseen",
        duration::print(ttl_ms.next_multiple_of(1_000)),
        duration::print(interval_ms)
    )
}
