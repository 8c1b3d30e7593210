//! The list of everything that a node's data can use up, and which errors each entry causes.
//!
//! The list connects rejections with warnings. A new variant of [`StoreError`] or [`BlobError`] must name its resources here, and a
//! new resource does not compile until `node/space` measures it and has a remedy for it.

use peat_mesh_core::store::StoreError;

use crate::blobs::api::BlobError;

/// By default, the kubelet evicts pods without a volume when less than this much of the machine's disk is free, in percent.
pub(crate) const EVICTION_BYTES_PERCENT: u64 = 10;
/// The same for the disk's inodes.
pub(crate) const EVICTION_INODES_PERCENT: u64 = 5;
/// How much earlier such a pod is short of space, in percent of the disk. Other pods fill the disk at a rate that this node cannot
/// forecast, and if it also holds the container images, evictions can begin at 15 %.
pub(crate) const EVICTION_MARGIN_PERCENT: u64 = 5;

/// Defines [`SpaceResource`] together with the list of its variants, so that the forecast cannot leave one out.
macro_rules! resources {
    ($($(#[$doc:meta])* $variant:ident = $name:literal in $unit:ident,)*) => {
        /// Something that the data of a node can use up.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum SpaceResource {
            $($(#[$doc])* $variant,)*
        }

        impl SpaceResource {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the name in the HTTP API and in metrics.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Returns what the amounts of this resource count.
            #[must_use]
            pub fn unit(self) -> SpaceUnit {
                match self {
                    $(Self::$variant => SpaceUnit::$unit,)*
                }
            }
        }
    };
}

// Programs can rely on the order of `/space`, so add new entries at the end.
resources! {
    /// The memory of the process, up to what its container, its systemd unit or the machine has left.
    Memory = "memory" in Bytes,
    /// Documents and blobs, up to what their disk has left.
    Disk = "disk" in Bytes,
    /// The store of the documents, up to the size at which its configured limit rejects writes.
    Store = "store" in Bytes,
    /// The blobs, up to their configured limit.
    Files = "files" in Bytes,
    /// The blobs, up to what their disk has left, if that is not the disk of the documents.
    FilesDisk = "files_disk" in Bytes,
    /// The whole data folder, up to the configured limit for compactions. In a pod, that stands for the size of its `emptyDir`.
    Folder = "folder" in Bytes,
    /// The inodes of the file system. Each blob takes at least one.
    Inodes = "inodes" in Inodes,
    /// The database, up to the size to which the system lets it grow as a single file.
    FileSize = "file_size" in Bytes,
}

/// The unit in which a [`SpaceResource`] is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpaceUnit {
    /// Bytes of memory or of disk space.
    Bytes,
    /// Files and folders of a file system.
    Inodes,
}

impl SpaceUnit {
    /// Returns the name used in the HTTP API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Inodes => "inodes",
        }
    }
}

impl SpaceResource {
    /// Returns the resources whose exhaustion can cause this error. The list is empty if the error has nothing to do with space.
    #[doc(hidden)]
    #[must_use]
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub fn of_store_error(error: &StoreError) -> &'static [Self] {
        match error {
            StoreError::Full { .. } => &[Self::Disk, Self::Folder, Self::Inodes, Self::FileSize],
            StoreError::Limit { .. } => &[Self::Store],
            StoreError::Io { .. }
            | StoreError::FolderLost { .. }
            | StoreError::Corrupt { .. }
            | StoreError::OutOfOrder { .. } => &[],
            _ => &[],
        }
    }

    /// Works like [`SpaceResource::of_store_error`] for blobs.
    pub(crate) fn of_blob_error(error: &BlobError) -> &'static [Self] {
        match error {
            BlobError::Full { .. } => &[Self::Disk, Self::FilesDisk, Self::Inodes],
            BlobError::Quota { .. } => &[Self::Files],
            // A share belongs to one leaf, so the fleet view reports it. The blob is not lost, but waits on that leaf.
            BlobError::OverShare => &[],
            BlobError::NotFound { .. }
            | BlobError::NotHere { .. }
            | BlobError::Interrupted { .. }
            | BlobError::InFetch { .. }
            | BlobError::Source(_)
            | BlobError::Store(_) => &[],
        }
    }
}
