//! Which time a node chooses, and when it removes rows by it.

use super::*;
use crate::id::NodeTag;

const RIGHT: i64 = 1_800_000_000_000;
const HOUR: i64 = 3_600_000;
const YEAR: i64 = 365 * 24 * HOUR;
const UNSET: i64 = -RIGHT;

fn reading(running_ms: u64, error_ms: i64) -> ClockReading {
    ClockReading { running_ms, wall_ms: running_ms.saturating_add_signed(RIGHT + error_ms) }
}

fn started(has_secret: bool, error_ms: i64) -> Election {
    Election::new(has_secret, &StoredClock::default(), reading(0, error_ms))
}

/// Returns peers with the secret that live by their wall clocks, and have accepted their jumps.
fn peers(errors_ms: &[i64]) -> Vec<PeerClock> {
    let peer = |(number, error_ms): (u8, &i64)| {
        let wall = Some(RIGHT + error_ms);
        PeerClock { tag: NodeTag([number; 8]), has_secret: true, wall, now: wall, ended: wall }
    };
    (0..).zip(errors_ms).map(peer).collect()
}

/// Returns the errors of the time and of the time for removals.
fn errors(election: &mut Election, reading: ClockReading, peers: &[PeerClock]) -> (i64, i64) {
    election.decide(reading, peers);
    let time = election.state.at(reading);
    (reading.base_of(time.now_ms) - RIGHT, reading.base_of(time.ended_ms) - RIGHT)
}

#[test]
fn node_takes_the_time_of_the_majority_and_the_later_of_two_within_a_day() {
    for (has_secret, own, theirs, expected) in [
        (true, -2 * HOUR, &[0][..], (0, -2 * HOUR)),
        (true, 0, &[-2 * HOUR], (0, -2 * HOUR)),
        (true, YEAR, &[0], (YEAR, YEAR)),
        (true, 0, &[YEAR], (0, 0)),
        (true, YEAR, &[0, 0], (0, 0)),
        (true, -YEAR, &[0, 0], (0, 0)),
        (true, 0, &[0, 2 * HOUR], (0, 0)),
        (true, 0, &[0, YEAR, YEAR], (0, 0)),
        (true, UNSET, &[0], (0, 0)),
        (false, YEAR, &[0], (0, 0)),
        (false, -2 * HOUR, &[0], (0, 0)),
    ] {
        let found = errors(&mut started(has_secret, own), reading(0, own), &peers(theirs));
        assert_eq!(found, expected, "{has_secret}, {own}, {theirs:?}");
    }
}

#[test]
fn invited_devices_move_no_time_and_confirm_no_jump() {
    let devices: Vec<_> =
        peers(&[HOUR; 3]).into_iter().map(|it| PeerClock { has_secret: false, ..it }).collect();
    let mut hub = started(true, 0);
    assert_eq!(errors(&mut hub, reading(0, 0), &devices), (0, 0));
    assert_eq!(errors(&mut hub, reading(0, HOUR), &devices), (HOUR, 0));
}

#[test]
fn invited_device_decides_no_tie() {
    let mut all = peers(&[0, -2 * HOUR]);
    all[1].has_secret = false;
    assert_eq!(errors(&mut started(true, -2 * HOUR), reading(0, -2 * HOUR), &all).0, 0);
}

#[test]
fn device_with_a_right_clock_removes_nothing_by_the_time_of_a_hub_with_a_new_store() {
    let mut device = started(false, 0);
    errors(&mut device, reading(0, 0), &peers(&[0]));
    assert_eq!(errors(&mut device, reading(9, 0), &peers(&[YEAR])), (YEAR, 0));
}

#[test]
fn device_follows_the_jump_of_its_hub_and_removes_nothing() {
    let hub = PeerClock { ended: Some(RIGHT), ..peers(&[YEAR])[0] };
    assert_eq!(errors(&mut started(false, 0), reading(0, 0), &[hub]), (YEAR, 0));
}

#[test]
fn one_of_two_clocks_that_jumps_is_ignored_until_the_other_one_follows_or_a_day_has_passed() {
    for (own, theirs) in [(2 * HOUR, 0), (0, 2 * HOUR)] {
        let mut node = started(true, 0);
        errors(&mut node, reading(0, 0), &peers(&[0]));
        assert_eq!(
            node.state.at(reading(0, own)).now_ms,
            RIGHT as u64,
            "before the engine has seen the step"
        );
        assert_eq!(errors(&mut node, reading(1, own), &peers(&[theirs])), (0, 0));
        assert_eq!(errors(&mut node, reading(DAY_MS, own), &peers(&[theirs])).0, 2 * HOUR);
        assert_eq!(errors(&mut node, reading(DAY_MS, YEAR), &peers(&[YEAR])), (YEAR, YEAR));
    }
}

#[test]
fn each_jump_counts_after_a_day_also_across_restarts() {
    let stored = StoredClock { settled_ms: Some(RIGHT as u64), ..StoredClock::default() };
    let mut node = Election::new(true, &stored, reading(0, HOUR));
    assert_eq!(errors(&mut node, reading(DAY_MS - 1, YEAR), &[]), (YEAR, 0));
    assert_eq!(errors(&mut node, reading(DAY_MS, YEAR), &[]), (YEAR, HOUR));
    assert_eq!(errors(&mut node, reading(2 * DAY_MS, YEAR), &[]), (YEAR, YEAR));

    let stored = StoredClock { pending: Some(((RIGHT + HOUR) as u64, 5)), ..stored };
    let mut node = Election::new(true, &stored, reading(0, HOUR));
    assert!(!node.is_due(reading(4, HOUR)) && node.is_due(reading(5, HOUR)));
    assert_eq!(errors(&mut node, reading(5, HOUR), &[]), (HOUR, HOUR));
}

#[test]
fn node_keeps_the_time_of_its_peers_offline_until_its_clock_is_set() {
    for own in [UNSET, -2 * HOUR] {
        let mut node = started(true, own);
        errors(&mut node, reading(0, own), &peers(&[0]));
        assert_eq!(errors(&mut node, reading(9, own), &[]).0, 0);
        assert_eq!(errors(&mut node, reading(9, -HOUR), &[]).0, -HOUR);
    }
}

#[test]
fn node_without_a_clock_continues_at_the_stored_time() {
    let stored = StoredClock { latest_ms: RIGHT as u64, ..StoredClock::default() };
    let time = Election::new(true, &stored, reading(0, UNSET)).state.at(reading(7, UNSET));
    assert_eq!((time.now_ms, time.source), (RIGHT as u64 + 7, TimeSource::Stored));
}

/// Returns the note of a device whose clock was ten days behind its hub.
fn behind_its_hub() -> StoredClock {
    let (latest_ms, wall_ms) = (RIGHT as u64, Some((RIGHT - 240 * HOUR) as u64));
    StoredClock {
        latest_ms,
        settled_ms: Some(latest_ms),
        floor_ms: Some(latest_ms),
        wall_ms,
        ..StoredClock::default()
    }
}

#[test]
fn invited_device_starts_no_earlier_than_its_hub_was_and_stays_there() {
    let mut device = Election::new(false, &behind_its_hub(), reading(0, -240 * HOUR));
    for running_ms in [0, 2 * DAY_MS] {
        assert!(!device.is_due(reading(running_ms, -240 * HOUR)));
        assert_eq!(errors(&mut device, reading(running_ms, -240 * HOUR), &[]), (0, 0));
    }
    let mut hub = Election::new(true, &behind_its_hub(), reading(0, -240 * HOUR));
    assert_eq!(errors(&mut hub, reading(0, -240 * HOUR), &[]).0, -240 * HOUR);
}

#[test]
fn clock_that_is_still_behind_adds_only_the_time_that_a_note_can_lack() {
    let note_ms = StoredClock::EVERY_MS as i64;
    for (advanced_ms, expected_ms) in [(-HOUR, 0), (5_000, 5_000), (200 * HOUR, note_ms), (241 * HOUR, HOUR)]
    {
        let start = reading(0, advanced_ms - 240 * HOUR);
        let mut device = Election::new(false, &behind_its_hub(), start);
        assert_eq!(errors(&mut device, start, &[]).0, expected_ms, "{advanced_ms}");
    }
}

#[test]
fn device_leaves_the_time_of_its_last_hub_for_a_clock_that_is_set_or_another_hub() {
    for (own, theirs) in [(-HOUR, &[][..]), (-240 * HOUR, &[-HOUR])] {
        let mut device = Election::new(false, &behind_its_hub(), reading(0, -240 * HOUR));
        assert_eq!(errors(&mut device, reading(9, own), &peers(theirs)).0, -HOUR);
        assert_eq!(device.state.floor_base, Some(RIGHT - HOUR));
    }
}

#[test]
fn guess_does_not_make_the_jump_of_the_last_run_count() {
    let pending = Some(((RIGHT + YEAR) as u64, 5));
    let (latest_ms, settled_ms) = ((RIGHT + YEAR) as u64, Some(RIGHT as u64));
    let stored = StoredClock { latest_ms, settled_ms, pending, ..StoredClock::default() };
    let mut node = Election::new(true, &stored, reading(0, UNSET));
    assert_eq!(errors(&mut node, reading(2 * DAY_MS, UNSET), &[]), (YEAR, 0));
}

#[test]
fn nodes_that_live_by_the_time_of_a_single_hub_remove_rows_only_when_it_does() {
    let hub = PeerClock { ended: Some(RIGHT - 62 * HOUR), ..peers(&[0])[0] };
    for (has_secret, own, expected) in [(false, 0, -62 * HOUR), (true, UNSET, -62 * HOUR), (true, 0, 0)] {
        let mut node = started(has_secret, own);
        errors(&mut node, reading(0, own), &peers(&[0]));
        assert_eq!(errors(&mut node, reading(9, own), &[hub]), (0, expected), "{has_secret}, {own}");
        assert_eq!(errors(&mut node, reading(DAY_MS, own), &[]).1, expected);
        assert_eq!(errors(&mut node, reading(DAY_MS + 9, own), &[]).1, 0);
    }
}
