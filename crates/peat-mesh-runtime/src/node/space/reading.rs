//! Measures each [`SpaceResource`].

use std::cmp::Reverse;
use std::collections::BTreeMap;

use peat_mesh_core::id::{collection_of, is_row_keyspace};
use peat_mesh_core::store::StoreSizes;

use super::CollectionSpace;
use super::volume::Volume;
use crate::blobs::BlobFootprint;
use crate::capacity::{
    EVICTION_BYTES_PERCENT, EVICTION_INODES_PERCENT, EVICTION_MARGIN_PERCENT, SpaceResource,
};
use crate::process_memory::MemoryUse;
use crate::store::StoreFootprint;

/// About the memory of a document that a leaf has written, with the gaps that a growing node leaves, in bytes.
pub(super) const DOCUMENT_MEMORY_BYTES: u64 = 90;
/// Other programs can fill a disk of which the node uses next to nothing. So the disk is low with less than these amounts free, or
/// with less than [`LOW_PARTS`] of it if it is small.
const LOW_BYTES: u64 = 64 * 1024 * 1024;
const LOW_INODES: u64 = 1_000;
const LOW_PARTS: u64 = 8;
/// About the number of files and folders that a node has apart from its blobs.
const OTHER_INODES: u64 = 16;
/// A compaction gets its warning when less than this part of its copy would be left to spare.
const COPY_MARGIN_PARTS: u64 = 8;
/// A leaf that cannot drop files counts them all once its undelivered ones take this many times the space that is left.
const STUCK_FACTOR: u64 = 3;

/// What the store and the system say at one moment.
#[derive(Debug, Default)]
pub(super) struct SpaceReading {
    pub(super) sizes: StoreSizes,
    pub(super) store: StoreFootprint,
    pub(super) blobs: BlobFootprint,
    /// The `ttl` of each collection that has one, in milliseconds.
    pub(super) ttls_ms: BTreeMap<String, u64>,
    pub(super) store_volume: Volume,
    pub(super) blob_volume: Volume,
    pub(super) memory: Option<MemoryUse>,
    /// Whether the data folder belongs to a pod without a volume, which the kubelet evicts long before the disk is full.
    pub(super) is_ephemeral: bool,
}

/// How full one resource is. All amounts are in its unit.
#[derive(Debug, Default)]
pub(super) struct ResourceGauge {
    pub(super) used: u64,
    pub(super) max: u64,
    /// The part of `used` that a leaf frees when it needs the space.
    pub(super) droppable: u64,
    /// The part of `used` that will expire.
    pub(super) expiring: u64,
    /// The part of `max` in which some writes are already rejected.
    pub(super) reserve: u64,
    /// The resource is low with less than this left, including the reserve, however little of it the node uses.
    pub(super) left_min: u64,
    /// Whether a compaction will soon have no room for its copy, or already has none.
    pub(super) lacks_copy: bool,
    /// Whether `max` is the point at which the kubelet evicts the pod.
    pub(super) ends_in_eviction: bool,
    pub(super) costs: DataCosts,
}

/// How much of a resource each kind of new data takes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DataCosts {
    pub(super) per_document: f64,
    /// For each byte that the database grows.
    pub(super) per_store_byte: f64,
    pub(super) per_blob: f64,
    pub(super) per_blob_byte: f64,
}

impl ResourceGauge {
    /// Returns the amount at which the first writes are rejected.
    pub(super) fn usable(&self) -> u64 {
        self.max.saturating_sub(self.reserve)
    }

    /// Returns the amount that the node cannot free by itself right now.
    pub(super) fn needed(&self) -> u64 {
        self.used.saturating_sub(self.droppable)
    }

    pub(super) fn left(&self) -> u64 {
        self.usable().saturating_sub(self.needed())
    }

    pub(super) fn is_nearly_gone(&self) -> bool {
        self.max.saturating_sub(self.needed()) < self.left_min
    }
}

impl SpaceReading {
    /// Returns `None` if this node has no such limit, or the system does not tell it.
    pub(super) fn gauge(&self, resource: SpaceResource) -> Option<ResourceGauge> {
        let mut gauge = match resource {
            SpaceResource::Memory => self.memory_gauge()?,
            SpaceResource::Disk => {
                let free_bytes = self.sizes.free_bytes?.saturating_add(self.store.copying_bytes);
                let disk = self.on_volume(self.with_blobs(self.sizes.bytes), self.store_volume, free_bytes);
                let reserve = if self.shares_volume() { disk.reserve } else { 0 };
                ResourceGauge { reserve, lacks_copy: self.lacks_copy(self.store.disk_room_bytes), ..disk }
            }
            SpaceResource::Store => {
                ResourceGauge { max: self.sizes.bytes_max?, ..self.documents(self.sizes.bytes) }
            }
            SpaceResource::Files => ResourceGauge {
                used: self.blobs.bytes + self.blobs.upload_bytes,
                max: self.blobs.bytes_max.filter(|max| *max > 0)?,
                droppable: self.blobs.droppable_bytes,
                costs: DataCosts { per_blob_byte: 1.0, ..DataCosts::default() },
                ..ResourceGauge::default()
            },
            SpaceResource::FilesDisk => {
                let volume = Some(self.blob_volume).filter(|it| !self.shares_volume() && it.bytes > 0)?;
                self.on_volume(self.add_blobs(ResourceGauge::default()), volume, volume.free_bytes)
            }
            SpaceResource::Folder => {
                let (other_bytes, max) = self.store.folder?;
                // The listing of the folder has found the index of the blobs already.
                let index_bytes = if self.shares_volume() { self.blobs.index_bytes } else { 0 };
                let folder = self.with_blobs(other_bytes.saturating_sub(index_bytes));
                ResourceGauge { max, lacks_copy: self.lacks_copy(max.saturating_sub(folder.used)), ..folder }
            }
            SpaceResource::Inodes => self.inodes_gauge()?,
            // The database doubles its length whenever it is full, so it can only rely on half of the limit.
            SpaceResource::FileSize => ResourceGauge {
                max: self.store_volume.file_bytes_max? / 2,
                ..self.documents(self.store.database_bytes)
            },
        };
        let stuck_bytes = self.blobs.stuck_bytes;
        if stuck_bytes > 0 && stuck_bytes / STUCK_FACTOR >= gauge.usable().saturating_sub(gauge.used) {
            gauge.droppable = 0;
        }
        Some(gauge)
    }

    /// Returns whether the blobs are on the disk of the documents. Subvolumes of one disk have different devices, but the same size.
    fn shares_volume(&self) -> bool {
        let (store, blobs) = (self.store_volume, self.blob_volume);
        store.device == blobs.device || store.bytes == blobs.bytes && store.inodes == 0
    }

    /// Returns a gauge for files that contain the database, and take `used` bytes.
    fn documents(&self, used: u64) -> ResourceGauge {
        let expiring =
            self.sizes.keyspaces.iter().filter(|(name, _)| self.lifetime_ms(name).flatten().is_some());
        let part =
            expiring.map(|(_, bytes)| bytes).sum::<u64>() as f64 / self.documents_bytes().max(1) as f64;
        ResourceGauge {
            used,
            expiring: (self.store.database_bytes as f64 * part) as u64,
            costs: DataCosts { per_store_byte: 1.0, ..DataCosts::default() },
            ..ResourceGauge::default()
        }
    }

    /// Works like [`SpaceReading::documents`], and adds the blobs if they are on the same disk.
    fn with_blobs(&self, used: u64) -> ResourceGauge {
        let documents = self.documents(used);
        if self.shares_volume() { self.add_blobs(documents) } else { documents }
    }

    fn add_blobs(&self, gauge: ResourceGauge) -> ResourceGauge {
        ResourceGauge {
            used: gauge.used + self.blobs.disk_bytes() + self.blobs.index_bytes,
            droppable: self.blobs.droppable_disk_bytes(),
            costs: DataCosts { per_blob: self.blobs.extra_bytes_each, per_blob_byte: 1.0, ..gauge.costs },
            ..gauge
        }
    }

    /// Limits a gauge by the free space of a disk.
    fn on_volume(&self, gauge: ResourceGauge, volume: Volume, free_bytes: u64) -> ResourceGauge {
        let whole_disk = ResourceGauge {
            max: gauge.used.saturating_add(free_bytes),
            // A device with a tiny disk is healthy as long as it stores no files.
            reserve: if self.blobs.count > 0 { self.blobs.reserve_bytes } else { 0 },
            left_min: LOW_BYTES.min(volume.bytes / LOW_PARTS),
            ..gauge
        };
        self.until_eviction(whole_disk, volume, volume.bytes, EVICTION_BYTES_PERCENT)
    }

    /// Ends the gauge of a pod without a volume where only `percent` of the disk's `total` is free.
    fn until_eviction(
        &self,
        gauge: ResourceGauge,
        volume: Volume,
        total: u64,
        percent: u64,
    ) -> ResourceGauge {
        if !self.is_ephemeral || volume.is_in_memory {
            return gauge;
        }
        let threshold = total / 100 * percent;
        ResourceGauge {
            max: gauge.max.saturating_sub(threshold).max(gauge.used),
            reserve: gauge.reserve.saturating_sub(threshold),
            left_min: gauge.left_min + total / 100 * EVICTION_MARGIN_PERCENT,
            ends_in_eviction: true,
            ..gauge
        }
    }

    fn lacks_copy(&self, room_bytes: u64) -> bool {
        let bytes = self.store.compaction_bytes;
        room_bytes <= bytes + bytes / COPY_MARGIN_PARTS
    }

    fn memory_gauge(&self) -> Option<ResourceGauge> {
        let files = match self.store_volume.is_in_memory {
            true => self.with_blobs(self.sizes.bytes),
            false => ResourceGauge::default(),
        };
        let memory = self.memory.as_ref()?;
        let used = memory.bytes + files.used;
        Some(ResourceGauge {
            used,
            max: memory.bytes_max(used)?,
            costs: DataCosts { per_document: DOCUMENT_MEMORY_BYTES as f64, ..files.costs },
            ..ResourceGauge::default()
        })
    }

    /// A leaf drops no files for lack of inodes, so all of them count.
    fn inodes_gauge(&self) -> Option<ResourceGauge> {
        let of_blobs = (self.blobs.count as f64 * self.blobs.inodes_each) as u64;
        let on = |volume: Volume, used: u64, per_blob: f64| {
            let all = ResourceGauge {
                used,
                max: used.saturating_add(volume.free_inodes),
                left_min: LOW_INODES.min(volume.inodes / LOW_PARTS),
                costs: DataCosts { per_blob, ..DataCosts::default() },
                ..ResourceGauge::default()
            };
            (volume.inodes > 0)
                .then(|| self.until_eviction(all, volume, volume.inodes, EVICTION_INODES_PERCENT))
        };
        let blobs = on(self.blob_volume, OTHER_INODES + of_blobs, self.blobs.inodes_each);
        // The documents need only a few, so a disk of their own matters only when others have used it up.
        let documents = on(self.store_volume, OTHER_INODES, 0.0).filter(ResourceGauge::is_nearly_gone);
        if self.shares_volume() { blobs } else { documents.or(blobs) }
    }

    /// Returns how long the new documents of a keyspace live, in milliseconds: `Some(None)` if they stay, and `None` if that is unknown.
    pub(super) fn lifetime_ms(&self, keyspace: &str) -> Option<Option<u64>> {
        let of_collection = self.ttls_ms.get(collection_of(keyspace)).filter(|_| is_row_keyspace(keyspace));
        self.store.lifetimes_ms.get(keyspace).copied().or(of_collection.map(|ttl_ms| Some(*ttl_ms)))
    }

    pub(super) fn documents_bytes(&self) -> u64 {
        self.sizes.keyspaces.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn collections(&self) -> Vec<CollectionSpace> {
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
}
