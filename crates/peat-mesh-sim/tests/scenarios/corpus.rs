//! Replays the saved inputs of the fuzz targets. `tests/library/recovery.rs` of the workspace replays those of the store.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use peat_mesh_sim::fuzz;

fn replay(target: &str, mut play: impl FnMut(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target);
    let mut count = 0;
    for entry in fs::read_dir(&corpus).unwrap() {
        let path = entry.unwrap().path();
        // Shows which input fails.
        println!("{}", path.display());
        play(&fs::read(path).unwrap());
        count += 1;
    }
    assert!(count > 0, "{} is empty", corpus.display());
}

#[test]
fn decoded_frames_survive_encoding_and_decoding() {
    replay("frames", fuzz::frames);
}

#[test]
fn the_handshake_fails_without_the_secret() {
    replay("handshake", fuzz::handshake);
}

#[test]
fn reconciliation_finds_exactly_the_differences() {
    replay("reconciliation", fuzz::reconciliation);
}

#[test]
fn merged_chunks_can_be_loaded_again() {
    replay("chunks", fuzz::chunks);
}

#[test]
fn an_index_never_changes_the_result_of_a_query() {
    replay("expressions", |data| {
        fuzz::parse_expressions(data);
        fuzz::expressions(data);
    });
}

#[test]
fn two_peers_converge_after_corrupt_frames() {
    let mut foreign = BTreeSet::new();
    replay("peers", |data| foreign.extend(fuzz::peers(data)));
    let of_hubs = ["lineage", "anchors", "reached", "ahead", "drop-ahead", "settings", "delivery-receipt"];
    for name in of_hubs.into_iter().chain(["clock", "meet", "met", "recall", "fleet"]) {
        assert!(foreign.contains(name), "no saved input has a corrupt {name} frame");
    }
}

#[test]
fn changed_invitations_records_and_greetings_give_nothing() {
    replay("members", fuzz::members);
    for number in 0..3_000_u32 {
        fuzz::members(&blake3::hash(&number.to_le_bytes()).as_bytes()[..4 + number as usize % 8]);
    }
}
