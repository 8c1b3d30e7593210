//! Decides when a resource needs its operator, and says what helps.

use std::time::Duration;

use super::CollectionSpace;
use super::reading::{DOCUMENT_MEMORY_BYTES, ResourceGauge, SpaceReading};
use crate::capacity::{SpaceResource, SpaceUnit};
use crate::status::lag::count;

/// A resource gets a warning when the data that stays uses this much of it, in percent.
const LASTING_PERCENT_MIN: u64 = 75;
/// The same together with the documents that will expire. So little room is left then that any burst of writes would be rejected.
const USED_PERCENT_MIN: u64 = 90;
/// It also gets one if it will be full within this time, which is longer than a holiday weekend.
const NOTICE: Duration = Duration::from_secs(7 * 24 * 60 * 60);

pub(super) fn of(
    resource: SpaceResource,
    gauge: &ResourceGauge,
    full_in: Option<Duration>,
    (reading, collections): (&SpaceReading, &[CollectionSpace]),
) -> Option<String> {
    let percent_of = |used: u64| (used.saturating_mul(100) / gauge.usable().max(1)).min(100);
    let percent = percent_of(gauge.needed());
    let soon = full_in.filter(|time| *time < NOTICE);
    let is_low = percent >= USED_PERCENT_MIN
        || percent_of(gauge.needed().saturating_sub(gauge.expiring)) >= LASTING_PERCENT_MIN
        || gauge.is_nearly_gone();
    if !is_low && soon.is_none() && !gauge.lacks_copy {
        return None;
    }
    let (what, larger) = match resource {
        SpaceResource::Memory => ("memory", "give it more memory"),
        SpaceResource::Disk => ("disk space", "give it more disk space"),
        SpaceResource::Store => ("space for documents", "raise PEAT_STORE_MAX_BYTES"),
        SpaceResource::Files => ("space for files", "raise PEAT_BLOB_MAX_BYTES"),
        SpaceResource::FilesDisk => ("disk space for files", "give the folder `blobs` more disk space"),
        SpaceResource::Folder => (
            "space for the data folder",
            "raise PEAT_COMPACTION_MAX_BYTES (in the Helm chart, persistence.ephemeralSizeLimit)",
        ),
        SpaceResource::Inodes => ("inodes", "give it a larger disk, or one with more inodes"),
        SpaceResource::FileSize => (
            "space for the database file",
            "allow larger files (`ulimit -f`, LimitFSIZE in systemd, or a file system other than FAT)",
        ),
    };
    let left = match resource.unit() {
        SpaceUnit::Bytes => format!("{} MB", gauge.left() / 1_000_000),
        SpaceUnit::Inodes => count(gauge.left(), "inode"),
    };
    let mut text = format!("the node uses {percent} % of its {what}, and has {left} left");
    if let Some(time) = soon {
        text += &format!(" for {} at the current rate of growth", rounded(time));
    }
    if gauge.ends_in_eviction {
        text += " before Kubernetes evicts its pod, which deletes the data folder";
    }
    if gauge.lacks_copy {
        text += "; the rest is too small for a compaction, or soon will be, and without one, erased and expired content stays \
                 on the disk";
    }
    let smaller = smaller(resource, gauge, soon.is_some(), (reading, collections));
    Some(format!("{text}; {larger}{}", smaller.map(|remedy| format!(", or {remedy}")).unwrap_or_default()))
}

/// Returns how to need less of a resource; `None` if something else than the data takes it.
fn smaller(
    resource: SpaceResource,
    gauge: &ResourceGauge,
    is_growing: bool,
    (reading, collections): (&SpaceReading, &[CollectionSpace]),
) -> Option<String> {
    let (documents_bytes, blobs) = (reading.documents_bytes(), &reading.blobs);
    let has_blobs = gauge.costs.per_blob_byte > 0.0 && blobs.bytes > documents_bytes;
    let fewer_files = || match blobs.stuck_bytes {
        0 => "keep fewer files: PEAT_BLOB_MAX_BYTES limits them".to_owned(),
        _ => "let it deliver its files to a hub".to_owned(),
    };
    Some(match resource {
        SpaceResource::Memory if reading.store_volume.is_in_memory => {
            "move its data folder, which is in memory, to a disk".to_owned()
        }
        SpaceResource::Memory => {
            let largest = collections.iter().max_by_key(|collection| collection.documents)?;
            let documents_count: u64 = collections.iter().map(|collection| collection.documents).sum();
            if !is_growing && documents_count * DOCUMENT_MEMORY_BYTES < gauge.used / 4 {
                return None;
            }
            format!(
                "keep fewer documents in {}: remove old ones, and put several readings into one",
                largest.name
            )
        }
        SpaceResource::Files | SpaceResource::Inodes if blobs.stuck_bytes == 0 => {
            (blobs.count > 0).then(|| "keep fewer files".to_owned())?
        }
        SpaceResource::Files | SpaceResource::Inodes | SpaceResource::FilesDisk => fewer_files(),
        SpaceResource::Disk | SpaceResource::Folder if has_blobs => fewer_files(),
        SpaceResource::Disk | SpaceResource::Folder | SpaceResource::Store | SpaceResource::FileSize => {
            // Most of the file is not documents, and a compaction has room to shrink it.
            if !is_growing && !gauge.lacks_copy && documents_bytes < gauge.used / 7 {
                return Some("run `peat-mesh-node compact`".to_owned());
            }
            format!(
                "keep less in {}: delete documents, and set a ttl for new ones, or a retention if they have history",
                collections.first()?.name
            )
        }
    })
}

fn rounded(time: Duration) -> String {
    match time.as_secs() / 3_600 {
        0 => "less than an hour".to_owned(),
        hours @ ..48 => count(hours, "hour"),
        hours => count(hours / 24, "day"),
    }
}
