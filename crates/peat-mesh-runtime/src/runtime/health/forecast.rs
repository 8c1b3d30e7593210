//! The entry of a leaf's space forecast that its hub gets.
//!
//! A node needs a while after its start to measure its growth. A truck that is switched off after a short trip would then take
//! back its warning for the whole night. So the leaf stores a warning, and stands by it until it knows better.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use peat_mesh_core::store::Store;
use peat_mesh_core::wire::{SpaceForecast, SpaceUse};
use serde::{Deserialize, Serialize};
use tracing::debug;

use crate::node::Node;
use crate::node::space::ResourceSpace;

const NOTE: &str = "space-warning";
/// Time between two readings while neither the disk nor the store changes by a percent.
const READ_EVERY: Duration = Duration::from_secs(10 * 60);
/// Time until the next attempt after a reading has failed.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Longest wait for a reading. A store that hangs must not keep the hub from learning about that.
const READ_WAIT: Duration = Duration::from_secs(2);
/// After this long, a node has measured its growth.
const GROWTH_KNOWN_AFTER: Duration = Duration::from_secs(25 * 60);
/// Before that, a stored warning ends if the free space has grown by this part.
const FREED_PARTS: u64 = 4;

/// What matters of a [`ResourceSpace`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ResourceOutlook {
    resource: String,
    /// In the unit of the resource.
    free: u64,
    used_percent: Option<u8>,
    full_in: Option<Duration>,
    has_warning: bool,
}

impl From<&ResourceSpace> for ResourceOutlook {
    fn from(space: &ResourceSpace) -> Self {
        Self {
            resource: space.resource.as_str().to_owned(),
            free: space.bytes_max.saturating_sub(space.bytes),
            used_percent: SpaceUse::new(space.bytes, Some(space.bytes_max)).percent(),
            full_in: space.full_in,
            has_warning: space.warning.is_some(),
        }
    }
}

#[derive(Default)]
pub(super) struct ForecastWatch {
    /// When the next reading is due; `None` if it is due now.
    due: Option<Instant>,
    /// How full the disk and the store were at the last measurement, in percent.
    used_percents: [Option<u8>; 2],
    /// A reading that [`ForecastWatch::report`] has not seen yet.
    reading: Option<Vec<ResourceOutlook>>,
    reported: Option<SpaceForecast>,
}

impl ForecastWatch {
    /// Makes a reading due if the disk or the store has changed by a percent.
    pub(super) fn note_use(&mut self, spaces: [SpaceUse; 2]) {
        let percents = spaces.map(SpaceUse::percent);
        if std::mem::replace(&mut self.used_percents, percents) != percents {
            self.due = None;
        }
    }

    pub(super) async fn read_if_due(&mut self, node: &Node) {
        if self.due.is_none_or(|due| due <= Instant::now()) {
            let space = tokio::time::timeout(READ_WAIT, node.recent_space()).await.ok().and_then(Result::ok);
            self.reading = space.map(|space| space.resources.iter().map(Into::into).collect());
            self.due = Some(Instant::now() + if self.reading.is_some() { READ_EVERY } else { RETRY_AFTER });
        }
    }

    /// Returns the resource that an operator should look at first; `None` until a reading has worked. Blocks on the store.
    pub(super) fn report(&mut self, store: &dyn Store, uptime: Duration) -> Option<SpaceForecast> {
        if let Some(all) = self.reading.take() {
            let stored: Option<ResourceOutlook> =
                store.note(NOTE).ok().and_then(|text| serde_json::from_str(&text).ok());
            let still_applies = |old: &&ResourceOutlook| {
                let is_as_full =
                    |new: &ResourceOutlook| new.free <= old.free.saturating_add(old.free / FREED_PARTS);
                uptime < GROWTH_KNOWN_AFTER
                    && all.iter().any(|new| new.resource == old.resource && is_as_full(new))
            };
            let candidates = all.iter().chain(stored.iter().filter(still_applies));
            let first = candidates.min_by_key(|it| {
                (!it.has_warning, it.full_in.unwrap_or(Duration::MAX), Reverse(it.used_percent))
            });
            let warning = first.filter(|it| it.has_warning);
            // Numbers and strings can always be printed. The store itself reports a full or broken disk.
            if warning != stored.as_ref()
                && let Err(cause) = store.set_note(NOTE, &serde_json::to_string(&warning).unwrap_or_default())
            {
                debug!(%cause, "Cannot record the warning about space");
            }
            self.reported = first.map(|it| SpaceForecast::new(&it.resource, it.full_in, it.has_warning));
        }
        self.reported.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::RedbStore;

    const DAY: Duration = Duration::from_secs(86_400);

    /// Returns what a new process reports about a disk, beside a memory that is fuller and has no warning.
    fn reported(store: &dyn Store, uptime: Duration, free: u64, full_in: Option<Duration>) -> (String, bool) {
        let disk = ResourceOutlook {
            resource: "disk".to_owned(),
            free,
            used_percent: Some(10),
            full_in,
            has_warning: full_in.is_some(),
        };
        let memory = ResourceOutlook {
            resource: "memory".to_owned(),
            used_percent: Some(50),
            full_in: None,
            has_warning: false,
            ..disk
        };
        let mut watch = ForecastWatch { reading: Some(vec![memory, disk]), ..ForecastWatch::default() };
        let forecast = watch.report(store, uptime).unwrap();
        (forecast.resource, forecast.has_warning)
    }

    #[test]
    fn warning_outlasts_restarts_until_space_is_freed_or_the_growth_is_known_again() {
        let folder = tempfile::tempdir().unwrap();
        let store = RedbStore::open(folder.path()).unwrap();
        let (warning, none) = (("disk".to_owned(), true), ("memory".to_owned(), false));
        for (uptime, free) in [(Duration::ZERO, 2_000), (GROWTH_KNOWN_AFTER, 1_000)] {
            assert_eq!(reported(&store, DAY, 1_000, Some(DAY)), warning);
            assert_eq!(reported(&store, Duration::ZERO, 990, None), warning);
            assert_eq!(reported(&store, Duration::ZERO, 1_010, None), warning);
            assert_eq!(reported(&store, uptime, free, None), none);
            assert_eq!(reported(&store, Duration::ZERO, 1_000, None), none);
        }
    }
}
