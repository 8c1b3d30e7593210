//! Leaves that sleep between their syncs.

use peat_mesh_core::sync::SleepView;
use peat_mesh_core::sync::io::Input;

use super::World;
use crate::site::Site;

/// Sync intervals.
impl World {
    /// Restarts a device with a sync interval of its own. With 0 it stays connected, and with `None` its group decides.
    pub fn set_sync_interval(&mut self, leaf: Site, interval_ms: Option<u64>) {
        self.machines[leaf.0].sync_interval_ms = interval_ms;
        self.reboot(leaf);
    }

    /// Sets whether a client of a leaf waits for a hub, also after a restart.
    pub fn set_hub_needed(&mut self, leaf: Site, is_needed: bool) {
        self.machines[leaf.0].needs_hub = is_needed;
        self.feed(leaf, self.machines[leaf.0].epoch, Input::HubNeeded(is_needed));
    }

    /// Returns the schedule of a leaf; `None` while it is down, or has no sync interval.
    #[must_use]
    pub fn sleep(&self, leaf: Site) -> Option<SleepView> {
        self.machines[leaf.0].process.as_ref()?.engine.sleep()
    }

    /// Returns whether a leaf has finished a sync after this time.
    #[must_use]
    pub fn has_synced_since(&self, leaf: Site, since_ms: u64) -> bool {
        self.sleep(leaf).and_then(|sleep| sleep.last_ms).is_some_and(|at_ms| at_ms > since_ms.cast_signed())
    }
}
