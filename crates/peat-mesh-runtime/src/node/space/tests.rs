//! The warnings of a hub with the memory and the volume of the chart.

use peat_mesh_core::store::StoreSizes;

use super::*;
use crate::store::StoreFootprint;

const MINUTE_MS: u64 = 60_000;
const GIB: u64 = 1 << 30;

fn hub(readings_count: u64) -> SpaceReading {
    let named = |name: &str, number| (name.to_owned(), number);
    let (keyspaces, bytes) = (
        vec![named("_rules", 900), named("orders", 5_000), named("readings~", 390 * readings_count)],
        650 * readings_count,
    );
    let (free_bytes, memory_bytes) = (GIB - bytes, 50_000_000 + 90 * readings_count);
    let volume = Volume { bytes: GIB, free_bytes, inodes: 65_536, free_inodes: 65_000, ..Volume::default() };
    SpaceReading {
        sizes: StoreSizes {
            keyspaces,
            counts: vec![named("_rules", 1), named("readings~", readings_count)],
            bytes,
            bytes_max: None,
            free_bytes: Some(free_bytes),
        },
        store: StoreFootprint {
            database_bytes: bytes,
            compaction_bytes: bytes,
            disk_room_bytes: free_bytes.saturating_sub(bytes.min(64 << 20)),
            ..StoreFootprint::default()
        },
        store_volume: volume,
        blob_volume: volume,
        memory: Some(MemoryUse {
            bytes: memory_bytes,
            available_bytes: None,
            shared: vec![(256 << 20, memory_bytes)],
        }),
        ..SpaceReading::default()
    }
}

/// Returns the status after each of these readings, which are a minute apart.
fn statuses(readings: impl IntoIterator<Item = SpaceReading>) -> impl Iterator<Item = SpaceStatus> {
    let mut growth = SpaceGrowth::default();
    readings.into_iter().map(move |reading| {
        growth.add(&reading);
        SpaceStatus::new(&reading, &growth)
    })
}

fn warned(status: SpaceStatus) -> Vec<&'static str> {
    status.resources.iter().filter(|it| it.warning.is_some()).map(|it| it.resource.as_str()).collect()
}

/// Returns the warnings after a hub has had these numbers of readings, one for each minute.
fn warnings(counts: impl IntoIterator<Item = u64>) -> Vec<String> {
    let last = statuses(counts.into_iter().map(hub)).last().unwrap();
    last.resources.into_iter().filter_map(|space| space.warning).collect()
}

fn minutes_until_full(readings: impl IntoIterator<Item = SpaceReading>, resource: SpaceResource) -> u64 {
    let last = statuses(readings).last().unwrap();
    last.resources.iter().find(|it| it.resource == resource).unwrap().full_in.unwrap().as_secs() / 60
}

#[test]
fn hub_of_300_vans_says_after_20_minutes_when_it_will_be_full() {
    assert!(warnings((1..20).map(|minute| 1_800 * minute)).is_empty());
    assert_eq!(
        warnings((1..=20).map(|minute| 1_800 * minute)),
        [
            "the node uses 19 % of its memory, and has 215 MB left for 22 hours at the current rate of growth; give it more memory, or \
             keep fewer documents in readings: remove old ones, and put several readings into one",
            "the node uses 2 % of its disk space, and has 1050 MB left for 14 hours at the current rate of growth; give it more disk \
             space, or keep less in readings: delete documents, and set a ttl for new ones, or a retention if they have history"
        ]
    );
}

#[test]
fn import_slow_growth_and_growth_that_expiry_has_ended_get_no_warning() {
    assert!(warnings((0..30).map(|minute| if minute < 25 { 0 } else { 500_000 })).is_empty());
    assert!(warnings((0..5_000).map(|minute| 30 * minute)).is_empty());
    assert!(warnings((0..200).map(|minute| 1_800 * minute.min(60))).is_empty());
}

#[test]
fn disk_without_space_for_a_compaction_gets_a_warning_at_once() {
    let [warning] = &warnings([1_100_000])[..] else { panic!() };
    assert!(warning.contains("358 MB left; the rest is too small for a compaction"), "{warning}");
}

#[test]
fn documents_that_expire_in_time_never_cause_a_warning() {
    let expiring = |ttl_minutes: u64| {
        statuses((0..400).map(move |minute| {
            let ttls_ms = [("readings".to_owned(), ttl_minutes * MINUTE_MS)].into();
            SpaceReading { ttls_ms, ..hub(1_800 * minute.min(ttl_minutes)) }
        }))
    };
    assert!(expiring(300).map(warned).all(|names| names.is_empty()));
    // The readings of a whole day fit neither into the memory nor onto the disk.
    assert_eq!(warned(expiring(24 * 60).nth(20).unwrap()), ["memory", "disk"]);
}

#[test]
fn deadlines_of_the_newest_writes_outrank_the_ttl_of_their_collection() {
    let warned_with = |lifetime_ms: Option<u64>| {
        let readings = (0..30).map(|minute| {
            let mut reading = hub(1_800 * minute);
            reading.ttls_ms.extend(lifetime_ms.is_none().then(|| ("readings".to_owned(), 60 * MINUTE_MS)));
            reading.store.lifetimes_ms.insert("readings~".to_owned(), lifetime_ms);
            reading
        });
        warned(statuses(readings).last().unwrap())
    };
    assert_eq!([Some(60 * MINUTE_MS), None].map(warned_with), [vec![], vec!["memory", "disk"]]);
}

#[test]
fn store_of_expiring_documents_gets_its_warning_only_when_it_is_nearly_full() {
    let is_warned = |percent: u64, has_ttl: bool| {
        let mut reading = hub(1_000 * percent);
        reading.sizes.bytes_max = Some(65_000_000);
        reading.ttls_ms.extend(has_ttl.then(|| ("readings".to_owned(), MINUTE_MS)));
        warned(statuses([reading]).last().unwrap()) == ["store"]
    };
    assert_eq!([is_warned(80, false), is_warned(80, true), is_warned(90, true)], [true, false, true]);
}

#[test]
fn forecast_counts_index_rows_before_the_file_shows_them() {
    let with_index = |factor: u64| {
        let readings = (0..30).map(|minute| {
            let mut reading = hub(10 * minute);
            reading.store.index_bytes.insert("readings~".to_owned(), (factor * 3_900 * minute).cast_signed());
            reading
        });
        minutes_until_full(readings, SpaceResource::Disk) as f64
    };
    assert!((3.8..4.2).contains(&(with_index(0) / with_index(3))));
}

#[test]
fn forecast_follows_a_file_that_takes_more_or_less_than_usual() {
    for bytes_each in [420, 1_100] {
        let readings = (0..=100).map(|minute| {
            let mut reading = hub(5_000 * minute);
            let bytes = bytes_each * 5_000 * minute;
            (reading.sizes.bytes, reading.store.database_bytes) = (bytes, bytes);
            reading.sizes.bytes_max = Some(bytes_each * 5_000 * 200);
            reading
        });
        let minutes = minutes_until_full(readings, SpaceResource::Store);
        assert!((95..=105).contains(&minutes), "{bytes_each}: {minutes}");
    }
}

#[test]
fn shared_disk_gets_a_warning_only_when_others_have_nearly_filled_it() {
    let with_free = |free_bytes: u64, free_inodes: u64| {
        let mut reading = hub(1_000);
        let volume =
            Volume { bytes: 500 * GIB, free_bytes, inodes: 30_000_000, free_inodes, ..Volume::default() };
        (reading.store_volume, reading.blob_volume) = (volume, volume);
        (reading.sizes.free_bytes, reading.store.disk_room_bytes) = (Some(free_bytes), free_bytes);
        warned(statuses([reading]).last().unwrap())
    };
    assert_eq!(with_free(GIB, 20_000), [""; 0]);
    assert_eq!(with_free(50_000_000, 500), ["disk", "inodes"]);
}

#[test]
fn files_cause_warnings_unless_a_leaf_may_drop_them() {
    let filling = |is_leaf: bool| {
        statuses((1..=95).map(move |count| {
            let bytes = count * 10_000_000;
            let mut reading = hub(0);
            let (lasting_count, lasting_bytes) = if is_leaf { (0, 0) } else { (count, bytes) };
            reading.sizes.free_bytes = Some(GIB - bytes);
            reading.blobs = BlobFootprint {
                count,
                bytes,
                bytes_max: Some(1_000_000_000),
                droppable_bytes: bytes - lasting_bytes,
                lasting_count,
                lasting_bytes,
                ..BlobFootprint::default()
            };
            reading
        }))
    };
    assert!(filling(true).map(warned).all(|names| names.is_empty()));
    assert_eq!(warned(filling(false).nth(20).unwrap()), ["disk", "files"]);
}

#[test]
fn collection_with_only_deleted_documents_is_listed_and_settings_are_not() {
    let listed =
        hub(100).collections().into_iter().map(|it| format!("{} {} {}", it.name, it.documents, it.bytes));
    assert_eq!(Vec::from_iter(listed), ["readings 100 39000", "orders 0 5000"]);
}

#[test]
fn pod_without_a_volume_is_warned_before_the_kubelet_evicts_it() {
    let warned = |is_ephemeral, free_percent: u64, free_inodes_percent: u64| {
        let mut reading = SpaceReading { is_ephemeral, ..hub(1_000) };
        let (bytes, inodes) = (100 * GIB, 1_000_000);
        let (free_bytes, free_inodes) = (free_percent * GIB, free_inodes_percent * inodes / 100);
        let volume = Volume { bytes, free_bytes, inodes, free_inodes, ..Volume::default() };
        (reading.store_volume, reading.blob_volume, reading.sizes.free_bytes) =
            (volume, volume, Some(free_bytes));
        let status = SpaceStatus::new(&reading, &SpaceGrowth::default());
        let disk = status.resources.iter().find(|it| it.resource == SpaceResource::Disk).unwrap();
        let warned = status.resources.iter().filter(|it| it.warning.is_some()).map(|it| it.resource);
        ((disk.bytes_max - disk.bytes) / GIB, Vec::from_iter(warned))
    };
    assert_eq!(warned(false, 8, 4), (8, vec![]));
    assert_eq!(warned(true, 30, 30), (20, vec![]));
    assert_eq!(warned(true, 14, 30), (4, vec![SpaceResource::Disk]));
    assert_eq!(warned(true, 30, 8), (20, vec![SpaceResource::Inodes]));
}
