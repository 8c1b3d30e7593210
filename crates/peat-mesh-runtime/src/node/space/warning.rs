//! Decides when a resource needs its operator, and says what helps.

use std::time::Duration;

use super::growth::StoredAmounts;
use super::{CollectionSpace, ResourceSpace, SpaceResource};
use crate::status::lag::count;

/// A resource gets a warning from this use on, in percent.
const USED_PERCENT_MIN: u64 = 75;
/// It also gets one if it will be full within this time, which is longer than a holiday weekend.
const NOTICE: Duration = Duration::from_secs(7 * 24 * 60 * 60);

pub(super) fn of(
    space: &ResourceSpace,
    collections: &[CollectionSpace],
    stored: StoredAmounts,
) -> Option<String> {
    let ResourceSpace { resource, bytes, bytes_max, full_in, .. } = *space;
    let percent = bytes.min(bytes_max).saturating_mul(100) / bytes_max.max(1);
    let soon = full_in.filter(|time| *time < NOTICE);
    let lacks_copy = resource == SpaceResource::Disk && bytes_max - bytes < stored.documents_bytes;
    if percent < USED_PERCENT_MIN && soon.is_none() && !lacks_copy {
        return None;
    }
    let (what, larger) = match resource {
        SpaceResource::Memory => ("memory", "give it more memory"),
        SpaceResource::Disk => ("disk space", "give it more disk space"),
        SpaceResource::Store => ("space for documents", "raise PEAT_STORE_MAX_BYTES"),
    };
    let mut text = format!(
        "the node uses {percent} % of its {what}, and has {} MB left",
        bytes_max.saturating_sub(bytes) / 1_000_000
    );
    if let Some(time) = soon {
        text += &format!(" for {} at the present growth", rounded(time));
    }
    if lacks_copy {
        text += "; the rest is too small for a compaction, so erased and expired content stays on the disk";
    }
    let smaller = smaller(space, collections, stored).map(|remedy| format!(", or {remedy}"));
    Some(format!("{text}; {larger}{}", smaller.unwrap_or_default()))
}

/// Returns how to need less of a resource; `None` if something else than the data takes it.
fn smaller(space: &ResourceSpace, collections: &[CollectionSpace], stored: StoredAmounts) -> Option<String> {
    if space.full_in.is_none_or(|time| time >= NOTICE) && stored.bytes(space.resource) < space.bytes / 4 {
        return (space.resource != SpaceResource::Memory).then(|| "run `peat-mesh-node compact`".to_owned());
    }
    Some(match space.resource {
        SpaceResource::Memory => {
            let name = &collections.iter().max_by_key(|collection| collection.documents)?.name;
            format!("keep fewer documents in {name}: remove old ones, and put several readings into one")
        }
        SpaceResource::Disk if stored.blobs_bytes > stored.documents_bytes => {
            "keep fewer files: PEAT_BLOB_MAX_BYTES limits them".to_owned()
        }
        _ => format!(
            "keep less in {}: delete documents, and set a ttl for new ones, or with history a retention",
            collections.first()?.name
        ),
    })
}

fn rounded(time: Duration) -> String {
    match time.as_secs() / 3_600 {
        0 => "less than an hour".to_owned(),
        hours @ ..48 => count(hours, "hour"),
        hours => count(hours / 24, "day"),
    }
}
