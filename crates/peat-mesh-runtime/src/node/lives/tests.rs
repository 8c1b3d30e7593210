//! Which positions a store knows after restarts, restores and the loss of its lives.

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn restarted(lives: &Lives, last_seq: u64, wanted_seq: u64) -> Lives {
    let mut lives = lives.clone();
    lives.begin(rand::random(), last_seq, wanted_seq);
    lives
}

fn found(lives: &Lives, position: Resume, last_seq: u64) -> Option<u64> {
    lives.find(position, last_seq).map(|position| position.seq)
}

fn started(node: u8, last_seq: u64, now_ms: u64) -> Lives {
    Lives::start(tempfile::tempdir().unwrap().path(), 7, last_seq, EndpointId([node; 32]), now_ms)
}

#[test]
fn copy_refuses_positions_after_its_last_change() {
    let monday = restarted(&Lives::new(7), 0, 1_000);
    let tuesday = restarted(&monday, 1_005, 2_000);
    // The file of the lives can be newer than the copy of the database.
    for file in [&monday, &tuesday] {
        let restored = restarted(file, 1_002, 3_000);
        for (seq, expected) in [(0, Some(0)), (1_002, Some(1_002)), (1_003, None), (2_001, None), (42, None)]
        {
            assert_eq!(found(&restored, Resume::Seq(seq), 3_009), expected);
            assert_eq!(found(&restored, Resume::Cursor(tuesday.cursor_at(seq)), 3_009), expected);
        }
        assert_eq!(restored.changes_count(3_009), 3 + 10);
    }
}

#[test]
fn nodes_that_start_together_know_no_number_of_each_other() {
    let [a, b] = [1, 255].map(|node| started(node, 0, NOW_MS));
    // The clone has the store of the node with the larger numbers.
    let clone = restarted(&b, b.first_seq() + 9, a.first_seq());
    for (one, other) in [(&a, &b), (&b, &a), (&b, &clone), (&clone, &b)] {
        assert_eq!(found(one, Resume::Seq(other.first_seq() + 50), one.first_seq() + 100), None);
        assert!(one.first_seq() < 1 << 53);
    }
    assert!(
        started(1, 0, NOW_MS + 200).first_seq() > a.first_seq() + 100,
        "numbers rise after the loss of a store"
    );
}

#[test]
fn cursor_of_a_first_copy_knows_when_it_began() {
    let lives = restarted(&Lives::new(7), 0, 1_000);
    let position = ReadPosition { seq: 1_001, began_seq: 1_005 };
    let saved = Resume::Cursor(lives.cursor(position).to_string().parse().unwrap());
    assert_eq!(lives.find(saved, 1_009), Some(position));
    assert_eq!(restarted(&lives, 1_003, 2_000).find(saved, 2_009), None, "the reader can have newer content");
    assert_eq!(lives.cursor(ReadPosition { seq: 1_005, ..position }), lives.cursor_at(1_005));
}

#[test]
fn positions_need_no_clock() {
    let copy = restarted(&Lives::new(7), 0, 1_000);
    let (lost, restored) = (restarted(&copy, 1_002, 5), restarted(&copy, 1_002, 5));
    let [lost_seq, seq] = [&lost, &restored].map(Lives::first_seq);
    assert!(seq > 1_002);
    assert_eq!(found(&restored, Resume::Cursor(lost.cursor_at(lost_seq)), seq), None);
    assert_eq!(found(&restored, Resume::Seq(lost_seq), seq), None);
    assert_eq!(found(&restored, Resume::Cursor(restored.cursor_at(seq)), seq), Some(seq));
}

#[test]
fn only_lives_with_changes_replace_old_ones() {
    let mut lives = restarted(&Lives::new(7), 0, 1_000);
    let (old, many) = (Resume::Cursor(lives.cursor_at(1_000)), LIVES_COUNT_MAX as u64);
    (0..many).for_each(|number| lives.begin(number, 1_000, 2_000 + number));
    assert_eq!(found(&lives, old, 1_000), Some(1_000));
    (0..many).for_each(|number| lives.begin(number, lives.first_seq(), lives.first_seq() + 10));
    assert_eq!(found(&lives, old, lives.first_seq()), None);
    assert_eq!(found(&lives, Resume::Cursor(lives.cursor_at(1_000)), lives.first_seq()), Some(1_000));
    assert_eq!(lives.changes_count(lives.first_seq()), many + 2);
}

#[test]
fn corrupt_file_makes_readers_begin_again() {
    let folder = tempfile::tempdir().unwrap();
    let start = |last_seq, now_ms| Lives::start(folder.path(), 7, last_seq, EndpointId([1; 32]), now_ms);
    let first = start(0, NOW_MS);
    let seq = first.first_seq();
    let saved = [Resume::Cursor(first.cursor_at(seq)), Resume::Seq(seq)];
    assert_eq!(saved.map(|saved| found(&start(seq, NOW_MS + 9), saved, seq)), [Some(seq); 2]);
    fs::write(folder.path().join(FILE), "[{").unwrap();
    assert_eq!(saved.map(|saved| found(&start(seq, NOW_MS + 20), saved, seq)), [None; 2]);
}
