//! Backlog and slots in a model of a hub that reads its packets in order, in simulated time.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

fn source(number: u32) -> HandshakeSource {
    HandshakeSource::V4(number.into())
}

#[derive(Clone, Copy)]
struct Dialer {
    source: HandshakeSource,
    start: Duration,
    /// The time until it answers the hub; `None` for a silent stranger.
    delay: Option<Duration>,
}

fn crowd(count: u32, sources_count: u32, delay: Option<Duration>) -> Vec<Dialer> {
    (0..count).map(|n| Dialer { source: source(n % sources_count), start: n * MS / 4, delay }).collect()
}

/// With the index of a dialer, or the number of a handshake.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Packet {
    First(usize),
    Proof(u64),
    Last(u64),
    Timeout(u64),
    OwnKnock,
    Tick,
}

#[derive(Debug, Default)]
struct Outcome {
    /// When the last member got in.
    end: Duration,
    /// Handshakes of members that began, and did not finish.
    wasted_count: usize,
    /// The longest time for which a packet waited, as would the ping of a connected leaf.
    lag: Duration,
}

/// Runs until all members are in. A whole handshake takes the hub `cost`, and a first packet a hundredth of that.
fn run(cost: Duration, dialers: &[Dialer]) -> Outcome {
    let start = Instant::now();
    let mut backlog = Backlog::new();
    let mut table = HandshakeTable::default();
    let mut running: BTreeMap<u64, usize> = BTreeMap::new();
    let mut packets = BTreeSet::from([(Duration::ZERO, Packet::Tick)]);
    packets.extend(dialers.iter().enumerate().map(|(index, dialer)| (dialer.start, Packet::First(index))));
    let mut missing_count = dialers.iter().filter(|dialer| dialer.delay.is_some()).count();
    let mut outcome = Outcome::default();
    let mut now = Duration::ZERO;
    let mut is_knocking = false;
    while missing_count > 0 {
        let (arrived, packet) = packets.pop_first().unwrap();
        now = now.max(arrived);
        assert!(now < 600 * SECOND, "{missing_count} members are locked out");
        outcome.lag = outcome.lag.max(now - arrived);
        let mut failed = Vec::new();
        match packet {
            Packet::First(index) => {
                now += cost / 100;
                backlog.add(start + now, dialers[index].source, index);
            }
            Packet::Proof(number) => {
                if let Some(index) = running.get(&number) {
                    now += cost / 4;
                    table.has_proved(start + now, number);
                    packets.insert((now + dialers[*index].delay.unwrap(), Packet::Last(number)));
                }
            }
            Packet::Last(number) => {
                table.remove(number);
                if running.remove(&number).is_some() {
                    now += cost / 2;
                    missing_count -= 1;
                }
            }
            Packet::Timeout(number) => {
                table.remove(number);
                failed.extend(running.remove(&number));
            }
            Packet::OwnKnock => {
                is_knocking = false;
                backlog.caught_up();
            }
            Packet::Tick => _ = packets.insert((now + 50 * MS, Packet::Tick)),
        }
        while let Some((index, (number, loser))) = backlog.admit(start + now, &mut table, ()) {
            failed.extend(loser.and_then(|(number, ())| running.remove(&number)));
            now += cost / 4;
            running.insert(number, index);
            packets.insert((now + HANDSHAKE_MAX, Packet::Timeout(number)));
            packets.extend(dialers[index].delay.map(|delay| (now + delay, Packet::Proof(number))));
        }
        outcome.wasted_count += failed.iter().filter(|index| dialers[**index].delay.is_some()).count();
        failed.extend(std::iter::from_fn(|| backlog.refuse(start + now, &table)));
        assert!(backlog.len() <= WAITING_COUNT_MAX);
        for index in failed {
            // Members return after a short backoff, and strangers at once.
            let pause_ms = if dialers[index].delay.is_some() { 1_500 + index * 617 % 1_000 } else { 20 };
            packets.insert((now + pause_ms as u32 * MS, Packet::First(index)));
        }
        if backlog.needs_catch_up() && !std::mem::replace(&mut is_knocking, true) {
            packets.insert((now, Packet::OwnKnock));
        }
    }
    Outcome { end: now, ..outcome }
}

#[test]
fn slow_hub_finishes_each_handshake_of_a_crowd_and_answers_its_leaves() {
    for sources_count in [1, 3, 300] {
        let outcome = run(100 * MS, &crowd(300, sources_count, Some(50 * MS)));
        assert_eq!(outcome.wasted_count, 0);
        // A leaf takes its hub for silent after 2 s. The handshakes alone take 30 s.
        assert!(outcome.lag < SECOND && outcome.end < 40 * SECOND, "{sources_count}: {outcome:?}");
    }
}

#[test]
fn fast_hub_finishes_each_handshake_of_a_distant_crowd() {
    for sources_count in [1, 600] {
        let outcome = run(2 * MS, &crowd(600, sources_count, Some(700 * MS)));
        assert_eq!(outcome.wasted_count, 0);
        assert!(outcome.end < 10 * SECOND, "{sources_count}: {outcome:?}");
    }
}

#[test]
fn crowd_that_is_slow_enough_to_seem_silent_gets_in() {
    let outcome = run(2 * MS, &crowd(1_000, 1, Some(2_300 * MS)));
    assert!(outcome.end < 40 * SECOND, "{outcome:?}");
}

#[test]
fn silent_strangers_lock_no_member_out() {
    for cost in [10 * MS, 100 * MS] {
        for (own_source, wait_max) in [(0, 10 * SECOND), (1, SECOND)] {
            for start in (0..4).map(|step| 3 * SECOND + step * 1_100 * MS) {
                let mut dialers = crowd(300, 1, None);
                dialers.push(Dialer { source: source(own_source), start, delay: Some(50 * MS) });
                let outcome = run(cost, &dialers);
                assert!(
                    outcome.end < start + wait_max,
                    "{cost:?}, source {own_source}, from {start:?}: {outcome:?}"
                );
            }
        }
    }
}

#[test]
fn few_dialers_wait_longer_than_a_crowd() {
    let start = Instant::now();
    let mut backlog = Backlog::new();
    backlog.add(start, source(1), 0);
    (1..18).for_each(|dialer| backlog.add(start, source(0), dialer));
    let table = HandshakeTable::<()>::default();
    let mut refused = |after| Vec::from_iter(std::iter::from_fn(|| backlog.refuse(start + after, &table)));
    assert!(refused(CROWD_WAIT_MAX - MS).is_empty());
    assert_eq!(refused(CROWD_WAIT_MAX), [1, 2]);
    assert_eq!(refused(WAIT_MAX).len(), PATIENT_COUNT_MAX);
}
