//! Adds the traffic of a leaf to its ledger, and stores that ledger every few minutes.

mod file;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::usage::{ByteCount, DataUsage, UsageLedger, UsageReport};
use tracing::debug;

use self::file::UsageFile;
use super::{Node, NodeClock};
use crate::transport::TrafficMeter;

/// Longest time between two saves, and so the most that a power cut loses. The first saves come sooner, because some devices
/// are switched off again right after their sync.
const SAVE_EVERY: Duration = Duration::from_secs(3 * 60);

#[derive(Debug)]
pub(crate) struct UsageCounter {
    meter: TrafficMeter,
    /// The ledger, and how much of the meter's total it includes.
    counted: Mutex<(UsageLedger, ByteCount)>,
    /// Separate from the ledger, so that a slow disk doesn't block a request for the status.
    saving: Mutex<Saving>,
    started: Instant,
}

#[derive(Debug)]
struct Saving {
    file: UsageFile,
    saved: UsageLedger,
    due: Instant,
}

impl UsageCounter {
    pub(crate) fn open(folder: &Path, meter: TrafficMeter) -> Self {
        let ((file, ledger), started) = (UsageFile::open(folder), Instant::now());
        let saving = Saving { file, saved: ledger.clone(), due: started };
        Self {
            meter,
            counted: Mutex::new((ledger, ByteCount::default())),
            saving: Mutex::new(saving),
            started,
        }
    }

    /// Adds the traffic since the last call to the ledger.
    fn count(&self, clock: &NodeClock) -> MutexGuard<'_, (UsageLedger, ByteCount)> {
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let total = self.meter.total();
        let before = std::mem::replace(&mut counted.1, total);
        let new = ByteCount { sent: total.sent - before.sent, received: total.received - before.received };
        counted.0.add(clock.time(), new);
        counted
    }

    pub(crate) fn report(&self, clock: &NodeClock) -> UsageReport {
        self.count(clock).0.report(clock.time())
    }

    /// Stores the ledger if it has changed, and either the last save is old enough or the node is stopping. Blocks.
    pub(crate) fn save(&self, clock: &NodeClock, is_stopping: bool) {
        let mut saving = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if now < saving.due && !is_stopping {
            return;
        }
        let ledger = self.count(clock).0.clone();
        if ledger == saving.saved {
            return;
        }
        saving.due = now + (now - self.started).min(SAVE_EVERY);
        match saving.file.write(&ledger) {
            Ok(()) => saving.saved = ledger,
            // The store reports a full or broken disk.
            Err(cause) => debug!(%cause, "Cannot store the data usage"),
        }
    }
}

impl Node {
    /// Returns how many bytes this leaf has sent and received for the mesh, today and in this calendar month (UTC). The count
    /// includes packet headers, failed dials and relay traffic, but not DNS. Returns `None` if this node is not a leaf.
    #[must_use]
    pub fn data_usage(&self) -> Option<DataUsage> {
        // The report is current, even if the clock is wrong.
        self.shared.usage.as_ref().map(|usage| usage.report(&self.shared.clock).at(0))
    }
}
