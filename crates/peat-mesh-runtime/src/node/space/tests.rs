//! The warnings of a hub with the memory and the volume of the chart.

use super::*;

fn hub(readings_count: u64) -> SpaceReading {
    let named = |name: &str, number| (name.to_owned(), number);
    let (keyspaces, bytes) = (
        vec![named("_rules", 900), named("orders", 5_000), named("readings~", 390 * readings_count)],
        650 * readings_count,
    );
    SpaceReading {
        sizes: StoreSizes {
            keyspaces,
            counts: vec![named("_rules", 1), named("readings~", readings_count)],
            bytes,
            bytes_max: None,
            free_bytes: Some((1 << 30) - bytes),
        },
        blobs_bytes: 0,
        memory: Some((50_000_000 + 90 * readings_count, 256 << 20)),
    }
}

/// Returns the warnings after a hub has had these numbers of readings, one for each minute.
fn warnings(counts: impl IntoIterator<Item = u64>) -> Vec<String> {
    let (mut growth, mut last) = (SpaceGrowth::default(), SpaceReading::default());
    for count in counts {
        last = hub(count);
        growth.add(last.amounts());
    }
    last.status(&growth).resources.into_iter().filter_map(|space| space.warning).collect()
}

#[test]
fn hub_of_300_vans_says_after_20_minutes_when_it_will_be_full() {
    assert!(warnings((1..20).map(|minute| 1_800 * minute)).is_empty());
    assert_eq!(
        warnings((1..=20).map(|minute| 1_800 * minute)),
        [
            "the node uses 19 % of its memory, and has 215 MB left for 22 hours at the present growth; give it more memory, or \
             keep fewer documents in readings: remove old ones, and put several readings into one",
            "the node uses 2 % of its disk space, and has 1050 MB left for 14 hours at the present growth; give it more disk \
             space, or keep less in readings: delete documents, and set a ttl for new ones, or with history a retention"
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
fn collection_with_only_deleted_documents_is_listed_and_settings_are_not() {
    let listed =
        hub(100).collections().into_iter().map(|it| format!("{} {} {}", it.name, it.documents, it.bytes));
    assert_eq!(Vec::from_iter(listed), ["readings 100 39000", "orders 0 5000"]);
}
