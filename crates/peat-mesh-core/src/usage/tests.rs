use super::*;
use crate::clock::{NodeTime, TimeSource};
use crate::size;

/// January 1, 2027, in days since 1970.
const JANUARY: u64 = 20_819;
const YEARS: u64 = 4 * 365;

/// Returns noon of a day, counted from 1 for January 1, 2027.
fn on(day: u64) -> NodeTime {
    let now_ms = (JANUARY + day - 1) * DAY_MS + DAY_MS / 2;
    NodeTime { now_ms, ended_ms: now_ms, unconfirmed_ms: 0, source: TimeSource::System }
}

fn sent(bytes: u64) -> ByteCount {
    ByteCount { sent: bytes, received: 0 }
}

/// Returns a ledger with these bytes on the first days of January.
fn ledger(days: &[u64]) -> UsageLedger {
    let mut ledger = UsageLedger::default();
    (1..).zip(days).for_each(|(day, bytes)| ledger.add(on(day), sent(*bytes)));
    ledger
}

fn counts(ledger: &UsageLedger, time: NodeTime) -> [u64; 2] {
    let report = UsageLedger::decode(&ledger.encode()).report(time);
    [report.today.total(), report.month.total()]
}

#[test]
fn day_and_month_begin_at_zero_and_the_ledger_stays_small() {
    let mut ledger = ledger(&[1; 31]);
    assert_eq!([on(31), on(32)].map(|time| counts(&ledger, time)), [[1, 31], [0, 0]]);
    (32..=365).for_each(|day| ledger.add(on(day), sent(1)));
    assert_eq!(counts(&ledger, on(365)), [1, 31]);
    assert!(ledger.encode().len() <= UsageLedger::BYTES_MAX);
}

#[test]
fn count_goes_on_while_the_clock_is_unset_or_jumps_years_ahead() {
    let unset = NodeTime { now_ms: 5_000, source: TimeSource::Stored, ..on(1) };
    let jumped = NodeTime { unconfirmed_ms: YEARS * DAY_MS, ..on(2 + YEARS) };
    for wrong in [unset, jumped] {
        let mut ledger = ledger(&[100, 10]);
        ledger.add(wrong, sent(1));
        assert_eq!([wrong, on(2), on(3)].map(|time| counts(&ledger, time)), [[11, 111], [11, 111], [1, 111]]);
    }
}

#[test]
fn correcting_a_clock_that_looked_right_restores_the_count() {
    for wrong_ms in [on(5).now_ms, on(90).now_ms, on(YEARS).now_ms, on(1).now_ms - 500 * DAY_MS] {
        let mut ledger = ledger(&[100, 10]);
        for now_ms in [wrong_ms, wrong_ms + DAY_MS] {
            ledger.add(NodeTime { now_ms, ..on(1) }, sent(1));
        }
        ledger.add(on(2), sent(1));
        assert_eq!(counts(&ledger, on(2)), [13, 113], "{wrong_ms}");
        (3..=6).for_each(|day| ledger.add(on(day), sent(1)));
        assert_eq!(counts(&ledger, on(6)), [1, 117], "{wrong_ms}");
    }
}

#[test]
fn clock_that_is_set_back_for_some_days_keeps_the_count_of_the_month() {
    let mut ledger = ledger(&[10; 20]);
    for days_back in [41, 40, 39] {
        ledger.add(NodeTime { now_ms: on(20).now_ms - days_back * DAY_MS, ..on(20) }, sent(1));
    }
    ledger.add(on(22), sent(1));
    assert_eq!(counts(&ledger, on(22)), [1, 204]);
}

#[test]
fn rate_needs_three_days_and_ignores_one_large_transfer() {
    let rate = |days: &[u64]| ledger(days).report(on(days.len() as u64 + 1)).daily_bytes;
    assert_eq!(rate(&[70, 70]), None);
    assert_eq!(rate(&[70, 70, 70]), Some(70));
    assert_eq!(rate(&[70, 9_000, 70]), Some(70));
    assert_eq!(rate(&[70, 9_000, 9_000]), Some(70), "a transfer can span midnight");
    assert_eq!(rate(&[70, 70, 70, 70, 70, 0, 0]), Some(50), "a weekend lowers the rate");
    assert_eq!(rate(&[70, 70, 70, 70, 900, 900, 900]), Some(900));
}

#[test]
fn report_says_nothing_about_a_later_day_or_month() {
    let report = ledger(&[10, 10, 10, 4]).report(on(4));
    let seen = |day| {
        let usage = report.at(on(day).now_ms);
        (usage.today.map(ByteCount::total), usage.month.map(ByteCount::total), usage.forecast_bytes)
    };
    assert_eq!(seen(4), (Some(4), Some(34), Some(310)));
    assert_eq!(seen(31), (None, Some(34), Some(310)));
    assert_eq!(seen(32), (None, None, None));
}

#[test]
fn budget_needs_a_unit_and_prints_as_it_is_written() {
    assert_eq!(budget::parse(" Off "), Ok(None));
    for (text, printed) in [("100MB", "100MB"), ("1.5 gb", "1500MB"), ("2GiB", "2GiB"), ("4.1M", "4100kB")] {
        assert_eq!(size::print(budget::parse(text).unwrap().unwrap()), printed);
    }
    for text in ["", "100", "0MB", "-5MB", "5B", "MB", "1,5GB", "100 Mbit", "1e3MB", "9999999TB"] {
        assert!(budget::parse(text).is_err(), "{text}");
    }
}
