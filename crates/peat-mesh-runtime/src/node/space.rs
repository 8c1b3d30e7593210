//! How full the memory and the disk of a node are, and what fills them.

mod growth;
#[cfg(test)]
mod tests;
mod warning;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::id::collection_of;
use peat_mesh_core::store::StoreSizes;
use tracing::warn;

pub(crate) use self::growth::SpaceGrowth;
use self::growth::{SAMPLE_EVERY, StoredAmounts};
use super::{Node, process_memory};
use crate::error::ReadError;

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

/// Something that the documents of a node can use up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SpaceResource {
    /// The memory of the process, up to the limit of its container or systemd unit, or to what the machine has left.
    Memory,
    /// Documents and blobs, up to what their disk has left.
    Disk,
    /// The store of the documents, up to the size at which its configured limit refuses writes.
    Store,
}

impl SpaceResource {
    /// Returns the name in the HTTP API and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::Store => "store",
        }
    }
}

/// What a node uses of one resource.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResourceSpace {
    /// The resource.
    pub resource: SpaceResource,
    /// What the node uses.
    pub bytes: u64,
    /// The most that it can use.
    pub bytes_max: u64,
    /// About when the rest is used up if the data keeps growing. `None` if the data does not grow, and for 20 minutes after the start.
    pub full_in: Option<Duration>,
    /// Why an operator should act now, and the remedy.
    pub warning: Option<String>,
}

/// What one collection takes in the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CollectionSpace {
    /// The name.
    pub name: String,
    /// The number of its documents, without deleted ones.
    pub documents: u64,
    /// All its documents with their histories, also deleted ones. Indexes, blobs and free pages of the store do not count.
    pub bytes: u64,
}

/// What the store and the system say at one moment.
#[derive(Debug, Default)]
struct SpaceReading {
    sizes: StoreSizes,
    blobs_bytes: u64,
    /// The used bytes, and the most.
    memory: Option<(u64, u64)>,
}

impl SpaceReading {
    fn new(sizes: StoreSizes, blobs_bytes: u64) -> Self {
        let memory = process_memory::used_bytes().and_then(|bytes| {
            let of_machine = process_memory::available_bytes().map(|left| bytes + left);
            Some((bytes, of_machine.into_iter().chain(process_memory::limit_bytes()).min()?))
        });
        Self { sizes, blobs_bytes, memory }
    }

    fn amounts(&self) -> StoredAmounts {
        let sum = |all: &[(String, u64)]| all.iter().map(|(_, number)| number).sum();
        StoredAmounts {
            documents_count: sum(&self.sizes.counts),
            documents_bytes: sum(&self.sizes.keyspaces),
            blobs_bytes: self.blobs_bytes,
        }
    }

    fn collections(&self) -> Vec<CollectionSpace> {
        let mut all = BTreeMap::<&str, CollectionSpace>::new();
        for (keyspace, count) in &self.sizes.counts {
            all.entry(collection_of(keyspace)).or_default().documents += count;
        }
        for (keyspace, bytes) in &self.sizes.keyspaces {
            all.entry(collection_of(keyspace)).or_default().bytes += bytes;
        }
        all.retain(|name, _| !name.starts_with('_'));
        let mut all =
            Vec::from_iter(all.into_iter().map(|(name, it)| CollectionSpace { name: name.to_owned(), ..it }));
        all.sort_by_key(|collection| Reverse(collection.bytes));
        all
    }

    fn status(&self, growth: &SpaceGrowth) -> SpaceStatus {
        let (collections, own_bytes) = (self.collections(), self.sizes.bytes + self.blobs_bytes);
        let limits = [
            (SpaceResource::Memory, self.memory),
            (
                SpaceResource::Disk,
                self.sizes.free_bytes.map(|free| (own_bytes, own_bytes.saturating_add(free))),
            ),
            (SpaceResource::Store, self.sizes.bytes_max.map(|max| (self.sizes.bytes, max))),
        ];
        let resources = limits.into_iter().filter_map(|(resource, limit)| {
            let (bytes, bytes_max) = limit?;
            let full_in = growth.time_for(resource, bytes_max.saturating_sub(bytes));
            let space = ResourceSpace { resource, bytes, bytes_max, full_in, warning: None };
            Some(ResourceSpace { warning: warning::of(&space, &collections, self.amounts()), ..space })
        });
        SpaceStatus { resources: resources.collect(), collections }
    }
}

impl Node {
    /// Returns how full the memory and the disk of this node are, when they will be full, and the size of each collection. This reads
    /// no document.
    ///
    /// # Errors
    /// When the caller is no admin, the store fails, or the node stops.
    pub async fn space(&self) -> Result<SpaceStatus, ReadError> {
        self.check_admin()?;
        let reading = self.read_space(false).await?;
        Ok(reading.status(&self.growth()))
    }

    async fn read_space(&self, may_lag: bool) -> Result<SpaceReading, ReadError> {
        let blobs_bytes = self.blobs().counts().bytes;
        self.read(move |store| Ok(SpaceReading::new(store.sizes(may_lag)?, blobs_bytes))).await
    }

    fn growth(&self) -> MutexGuard<'_, SpaceGrowth> {
        self.shared.growth.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Measures the growth, and logs the warnings. Ends when the node stops.
    pub(crate) async fn watch_space(self) {
        let mut logged = BTreeMap::<SpaceResource, Instant>::new();
        while self.shared.stopping.run_until_cancelled(tokio::time::sleep(SAMPLE_EVERY)).await.is_some() {
            // `/ready` reports a store that cannot be read.
            let Ok(reading) = self.read_space(true).await else { continue };
            self.growth().add(reading.amounts());
            logged.retain(|_, at| at.elapsed() < LOG_EVERY);
            let status = reading.status(&self.growth());
            for ResourceSpace { resource, warning, .. } in status.resources {
                if let Some(warning) = warning.filter(|_| !logged.contains_key(&resource)) {
                    warn!("Running out of space: {warning}");
                    logged.insert(resource, Instant::now());
                }
            }
        }
    }
}
