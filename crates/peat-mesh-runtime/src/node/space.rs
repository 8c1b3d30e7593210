//! How full a node is, and what fills it.
//!
//! For each [`SpaceResource`], `reading` measures the use and the limit, `growth` estimates when the rest is used up, and `warning`
//! decides whether an operator must act.

mod growth;
mod reading;
#[cfg(test)]
mod tests;
mod volume;
mod warning;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use tracing::warn;

use self::growth::{SAMPLE_EVERY, SpaceGrowth};
use self::reading::SpaceReading;
use self::volume::Volume;
use super::Node;
use crate::blobs::BlobFootprint;
use crate::capacity::SpaceResource;
use crate::error::ReadError;
use crate::process_memory::MemoryUse;
use crate::store::RedbStore;

/// Shortest time between two log lines about one resource.
const LOG_EVERY: Duration = Duration::from_secs(6 * 60 * 60);

/// How full a node is. See [`Node::space`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceStatus {
    /// The resources whose limit is known.
    pub resources: Vec<ResourceSpace>,
    /// The collections that take space, the largest first.
    pub collections: Vec<CollectionSpace>,
}

/// What a node uses of one resource. The amounts are in the [unit](SpaceResource::unit) of the resource, which is not always bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResourceSpace {
    /// The resource.
    pub resource: SpaceResource,
    /// What the node uses.
    pub bytes: u64,
    /// The most that the node can use.
    pub bytes_max: u64,
    /// The part of `bytes` that causes no warning, because this leaf drops these files when it needs their space.
    pub droppable_bytes: u64,
    /// Roughly how long until the resource runs out, if the data keeps growing.
    ///
    /// It is `None` if the data is not growing, if expiry will stop the growth in time, and for the first 20
    /// minutes after the node starts.
    pub full_in: Option<Duration>,
    /// Why an operator should act now, and what to do.
    pub warning: Option<String>,
}

/// The space that one collection uses in the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CollectionSpace {
    /// The name.
    pub name: String,
    /// The number of its documents, without deleted ones.
    pub documents: u64,
    /// The size of all its documents, including their histories and deleted documents. Indexes, blobs and the
    /// store's free pages are not counted.
    pub bytes: u64,
}

/// What a node needs to measure its space.
#[derive(Debug, Default)]
pub(crate) struct SpaceMeter {
    /// Weak, so that the folder can be opened again after a shutdown.
    database: Weak<RedbStore>,
    growth: Mutex<SpaceGrowth>,
    is_ephemeral: bool,
}

impl SpaceMeter {
    pub(crate) fn new(database: &Arc<RedbStore>, is_ephemeral: bool) -> Self {
        Self { database: Arc::downgrade(database), growth: Mutex::default(), is_ephemeral }
    }
}

impl SpaceStatus {
    fn new(reading: &SpaceReading, growth: &SpaceGrowth) -> Self {
        let collections = reading.collections();
        let resources = SpaceResource::ALL.iter().filter_map(|&resource| {
            let gauge = reading.gauge(resource)?;
            let full_in = growth.time_for(gauge.costs, gauge.left());
            Some(ResourceSpace {
                resource,
                bytes: gauge.used,
                bytes_max: gauge.max,
                droppable_bytes: gauge.droppable,
                full_in,
                warning: warning::of(resource, &gauge, full_in, (reading, &collections)),
            })
        });
        Self { resources: resources.collect(), collections }
    }
}

impl Node {
    /// Returns how close this node is to each of its limits, when it will reach them, and the size of each
    /// collection. This does not read any documents.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, the store fails, or the node stops.
    pub async fn space(&self) -> Result<SpaceStatus, ReadError> {
        self.check_admin()?;
        let reading = self.read_space(false).await?;
        Ok(SpaceStatus::new(&reading, &self.growth()))
    }

    /// Works like [`Node::space`], but can miss the last small commits. In return, it writes nothing to the disk.
    pub(crate) async fn recent_space(&self) -> Result<SpaceStatus, ReadError> {
        let reading = self.read_space(true).await?;
        Ok(SpaceStatus::new(&reading, &self.growth()))
    }

    async fn read_space(&self, may_lag: bool) -> Result<SpaceReading, ReadError> {
        let mut blobs = match &self.shared.blob_store {
            Some(store) => store.footprint().await,
            None => BlobFootprint::default(),
        };
        let ttls_ms = self.shared.changes.ttls().into_iter().collect();
        let database = Weak::clone(&self.shared.space.database);
        let is_ephemeral = self.shared.space.is_ephemeral;
        self.read(move |store| {
            let sizes = store.sizes(may_lag)?;
            let footprint = database.upgrade().map(|database| database.footprint(&blobs.folder));
            let store = footprint.transpose()?.unwrap_or_default();
            blobs.measure_files();
            let (store_volume, blob_volume) = (Volume::of(&store.path), Volume::of(&blobs.folder));
            Ok(SpaceReading {
                sizes,
                store,
                blobs,
                ttls_ms,
                store_volume,
                blob_volume,
                memory: MemoryUse::read(),
                is_ephemeral,
            })
        })
        .await
    }

    fn growth(&self) -> MutexGuard<'_, SpaceGrowth> {
        self.shared.space.growth.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Measures the growth, and logs the warnings. Ends when the node stops.
    pub(crate) async fn watch_space(self) {
        let mut logged = BTreeMap::<SpaceResource, Instant>::new();
        while self.shared.stopping.run_until_cancelled(tokio::time::sleep(SAMPLE_EVERY)).await.is_some() {
            // `/ready` reports a store that cannot be read.
            let Ok(reading) = self.read_space(true).await else { continue };
            self.growth().add(&reading);
            logged.retain(|_, at| at.elapsed() < LOG_EVERY);
            let status = SpaceStatus::new(&reading, &self.growth());
            for ResourceSpace { resource, warning, .. } in status.resources {
                if let Some(warning) = warning.filter(|_| !logged.contains_key(&resource)) {
                    warn!("Running out of space: {warning}");
                    logged.insert(resource, Instant::now());
                }
            }
        }
    }
}
