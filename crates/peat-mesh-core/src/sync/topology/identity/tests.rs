use std::collections::VecDeque;

use super::*;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::index::fingerprints::Fingerprints;
use crate::rig;
use crate::sync::Engine;
use crate::sync::io::{Disconnect, Effect, Input};
use crate::wire::Hello;

const ME: EndpointId = EndpointId([5; 32]);
const PEER: EndpointId = EndpointId([9; 32]);

fn admitted(conn: u64, peer: EndpointId) -> Input {
    let hello = Hello { name: NodeName::new("peer").unwrap(), incarnation: 2 };
    rig::connected(ConnId(conn), peer, hello, peer != ME, None)
}

fn seen() -> Input {
    Input::Discovered { peer: PEER, name: None, addresses: vec![([127, 0, 0, 1], 1).into()] }
}

/// Counts the reports of a duplicate, and the reports that the duplicate is gone.
fn reports(effects: &[Effect]) -> (usize, usize) {
    let count = |is_one: fn(&Event) -> bool| {
        effects.iter().filter(|it| matches!(it, Effect::Notify(event) if is_one(event))).count()
    };
    (count(|it| matches!(it, Event::DuplicateIdentity { .. })), count(|it| *it == Event::IdentityUnique))
}

#[test]
fn duplicate_identity_report_ends_after_a_minute() {
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1);
    assert_eq!(reports(&engine.handle(5_000, admitted(1, ME))), (1, 0));
    assert_eq!(reports(&engine.handle(6_000, admitted(2, ME))), (0, 0), "reports are rate-limited");
    assert_eq!(reports(&engine.handle(20_000, admitted(3, ME))), (1, 0));
    let over_ms = 20_000 + limits::IDENTITY_QUIET_MS;
    assert_eq!(reports(&engine.handle(over_ms - 1, Input::Tick)), (0, 0));
    assert_eq!(engine.next_wakeup(), Some(over_ms));
    assert_eq!(reports(&engine.handle(over_ms, Input::Tick)), (0, 1));
    assert_eq!(reports(&engine.handle(2 * over_ms, Input::Tick)), (0, 0), "once");
    assert_eq!(
        reports(&engine.handle(2 * over_ms + 1, admitted(4, ME))),
        (1, 0),
        "a new sign starts a new report"
    );
}

/// Two processes with one name, and a peer that keeps the connection of the one that came last.
struct Twins {
    engines: [Engine; 2],
    now_ms: u64,
    holder: Option<(usize, u64)>,
    dials: u64,
    /// The last report of each process: its time, and whether there was a duplicate.
    last: [Option<(u64, bool)>; 2],
}

impl Twins {
    fn run(&mut self, until_ms: u64, running: &[usize]) {
        loop {
            let next = running.iter().filter_map(|who| Some((self.engines[*who].next_wakeup()?, *who))).min();
            let Some((at_ms, who)) = next.filter(|(at_ms, _)| *at_ms <= until_ms) else { break };
            self.now_ms = at_ms.max(self.now_ms + 1);
            self.feed(who, Input::Tick);
        }
        self.now_ms = until_ms;
    }

    fn feed(&mut self, who: usize, input: Input) {
        let mut inputs = VecDeque::from([(who, input)]);
        while let Some((who, input)) = inputs.pop_front() {
            for effect in self.engines[who].handle(self.now_ms, input) {
                match effect {
                    Effect::Dial { .. } => {
                        self.dials += 1;
                        let old = self.holder.replace((who, self.dials));
                        if let Some((other, conn)) = old.filter(|(other, _)| *other != who) {
                            let why = Disconnect::DuplicateIdentity;
                            inputs.push_back((other, Input::Closed { conn: ConnId(conn), why }));
                        }
                        inputs.push_back((who, admitted(self.dials, PEER)));
                    }
                    Effect::Notify(Event::DuplicateIdentity { .. }) => {
                        self.last[who] = Some((self.now_ms, true))
                    }
                    Effect::Notify(Event::IdentityUnique) => self.last[who] = Some((self.now_ms, false)),
                    _ => {}
                }
            }
        }
    }
}

#[test]
fn two_processes_with_one_name_are_reported_until_one_ends() {
    const HOUR_MS: u64 = 3_600_000;
    let engines = [1, 2].map(|seed| rig::lone_engine(ME, Fingerprints::default(), seed));
    let mut twins = Twins { engines, now_ms: 0, holder: None, dials: 0, last: [None; 2] };
    twins.feed(0, seen());
    twins.feed(1, seen());
    for minute in 2..=60 {
        twins.run(minute * 60_000, &[0, 1]);
        for last in twins.last {
            let (at_ms, is_duplicate) = last.expect("both report the duplicate within two minutes");
            assert!(is_duplicate && at_ms + limits::IDENTITY_QUIET_MS > twins.now_ms, "{last:?}, {minute}");
        }
    }
    assert!(twins.dials < HOUR_MS / limits::DIAL_RETRY_MS_MAX * 2, "{} dials", twins.dials);
    twins.run(HOUR_MS + 2 * limits::IDENTITY_QUIET_MS, &[0]);
    assert!(matches!(twins.last[0], Some((_, false))), "{:?}", twins.last);
}
