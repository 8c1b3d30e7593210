//! A busy hub coalesces the writes of its leaves, unless someone waits for them.

use peat_mesh_core::store::Store;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::{has, hubs, settle, truck};

const TRUCKS_COUNT: usize = 5;
/// Longer than a write takes to its hub's disk without a wait, in milliseconds.
const DIRECT_MS: u64 = 100;

struct Trucks {
    fleet: FleetWorld,
    hub: Site,
    trucks: Vec<Site>,
    count: usize,
}

impl Trucks {
    fn new() -> Self {
        let mut fleet = hubs(1, 1);
        let trucks = fleet.add((0..TRUCKS_COUNT).map(truck));
        settle(&mut fleet);
        Self { hub: fleet.hubs[0], fleet, trucks, count: 0 }
    }

    /// Lets the next truck write a reading, and some time pass. Returns the truck and the reading.
    fn write(&mut self, ttl_ms: Option<u64>, pause_ms: u64) -> (Site, String) {
        self.count += 1;
        let number = self.count % TRUCKS_COUNT;
        let doc = format!("p~/truck-{number}:{}", self.count);
        self.fleet.world.put_row(self.trucks[number], &doc, json!({}), ttl_ms);
        self.fleet.world.run_for(pause_ms);
        (self.trucks[number], doc)
    }

    /// Returns a reading that has just begun to wait at the hub.
    fn coalesced(&mut self) -> (Site, String) {
        (0..15).for_each(|_| _ = self.write(None, 25));
        self.fleet.world.run_for(300 + DIRECT_MS);
        let (truck, doc) = self.write(None, DIRECT_MS);
        assert!(!has(&self.fleet, self.hub, &doc));
        (truck, doc)
    }
}

#[test]
fn thirty_readings_a_second_share_their_commits_also_with_expiries() {
    let mut all = Trucks::new();
    let (mut docs, mut seqs) = (Vec::new(), Vec::new());
    for number in 0_usize..600 {
        docs.push(all.write(Some(5_000), 33).1);
        seqs.push(all.fleet.world.store(all.hub).last_seq().unwrap());
        assert!(
            number.checked_sub(11).is_none_or(|earlier| has(&all.fleet, all.hub, &docs[earlier])),
            "{number}"
        );
    }
    seqs.dedup();
    assert!(seqs.len() < 600 / 6, "{} commits", seqs.len());
}

#[test]
fn few_writes_wait_for_nothing_also_after_many() {
    let mut all = Trucks::new();
    all.coalesced();
    all.fleet.world.run_for(1_000);
    for _ in 0..30 {
        let (_, doc) = all.write(None, DIRECT_MS);
        assert!(has(&all.fleet, all.hub, &doc));
        all.fleet.world.run_for(30);
    }
}

#[test]
fn request_for_an_ack_ends_the_wait_and_is_answered_after_the_commit() {
    let mut all = Trucks::new();
    let (truck, doc) = all.coalesced();
    all.fleet.world.wait_for_acks(truck, &doc, 1);
    for _ in 0..DIRECT_MS {
        all.fleet.world.run_for(1);
        assert!(all.fleet.world.acks_count(truck, 1) == 0 || has(&all.fleet, all.hub, &doc));
    }
    assert!(has(&all.fleet, all.hub, &doc));
    all.fleet.world.run_for(DIRECT_MS);
    assert_eq!(all.fleet.world.acks_count(truck, 1), 1);
}

#[test]
fn stop_ends_the_wait_and_a_crash_loses_nothing() {
    let mut all = Trucks::new();
    let (_, doc) = all.coalesced();
    all.fleet.world.crash(all.hub);
    all.fleet.world.restart(all.hub);
    settle(&mut all.fleet);
    assert!(has(&all.fleet, all.hub, &doc));

    let (_, doc) = all.coalesced();
    all.fleet.world.leave(all.hub);
    all.fleet.world.run_for(DIRECT_MS);
    assert!(has(&all.fleet, all.hub, &doc));
}
