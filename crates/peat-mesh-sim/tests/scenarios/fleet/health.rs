//! What hubs know about how a leaf is: its health, its sessions, its stranded writes, and why a delivery is pending.

use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::fleet::PendingCause;
use peat_mesh_core::wire::{
    DeviceProblem, HostName, LeafHealth, LeafReport, LeafWarning, SpaceForecast, SpaceUse,
};
use peat_mesh_sim::{FleetWorld, Site, Weather};
use serde_json::json;

use super::hubs::one_leaf;
use super::{SETTLE_MS, hubs, rights, settle, truck};

const MB: u64 = 1_000_000;

fn report(fleet: &FleetWorld, hub: Site) -> LeafReport {
    fleet.world.leaf_reports(hub).remove(0)
}

fn with_store(bytes: u64) -> LeafHealth {
    LeafHealth { store: SpaceUse::new(bytes, Some(1_000 * MB)), ..LeafHealth::default() }
}

fn full() -> LeafHealth {
    LeafHealth { refuses_writes: true, problems: vec![DeviceProblem::new("store", "full")], ..with_store(MB) }
}

/// Returns the hub and the end of each session, the newest one first.
fn sessions(fleet: &FleetWorld, hub: Site) -> Vec<(String, &'static str)> {
    let details = report(fleet, hub).details.unwrap();
    let all = details.sessions.iter();
    all.map(|it| (it.hub.to_string(), it.end.as_ref().map_or("open", |(_, end)| end.as_str()))).collect()
}

#[test]
fn warning_of_a_leaf_reaches_all_hubs_outlasts_its_connection_and_ends_with_its_cause() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    let warns = |fleet: &FleetWorld| {
        [own, other].map(|hub| report(fleet, hub).warnings.has(LeafWarning::RefusesWrites))
    };
    fleet.world.set_health(leaf, full());
    fleet.world.run_for(2_000);
    assert_eq!(report(&fleet, other).health(), Some(&full()));

    fleet.world.disconnect(leaf, own);
    for _ in 0..600 {
        fleet.world.run_for(100);
        assert_eq!(warns(&fleet), [true; 2]);
    }
    fleet.world.set_health(leaf, with_store(MB));
    fleet.world.run_for(11_000);
    assert_eq!(warns(&fleet), [false; 2]);
}

#[test]
fn idle_leaf_sends_nothing_for_its_health_while_that_hardly_changes() {
    let [silent, measured] = [false, true].map(|is_measured| {
        let (mut fleet, [leaf, ..]) = one_leaf(1);
        fleet.world.set_health(leaf, with_store(100 * MB));
        fleet.world.run_for(1_000);
        fleet.world.reset_traffic();
        for step in 0..360 {
            fleet.world.set_health(leaf, with_store(100 * MB + u64::from(is_measured) * step * 10_000));
            fleet.world.run_for(5_000);
        }
        assert_eq!(report(&fleet, fleet.hubs[0]).health(), Some(&with_store(100 * MB)));
        fleet.world.traffic().of(leaf).map(|count| count.bytes)
    });
    assert_eq!(silent, measured);
}

#[test]
fn forecast_is_sent_only_when_its_warning_begins_shifts_or_ends() {
    let (mut fleet, [leaf, _, other]) = one_leaf(1);
    let mut measure = |resource, hours: u64, has_warning| {
        let forecast = SpaceForecast::new(resource, Some(Duration::from_secs(hours * 3_600)), has_warning);
        fleet.world.set_health(leaf, LeafHealth { forecast: Some(forecast.clone()), ..with_store(MB) });
        fleet.world.run_for(310_000);
        report(&fleet, other).health().unwrap().forecast == Some(forecast)
    };
    assert!(measure("disk", 9_000, false));
    assert!(!measure("memory", 900, false));
    assert!(measure("disk", 100, true));
    assert!(!measure("disk", 90, true));
    assert!(measure("disk", 50, true));
    assert!(measure("inodes", 50, true));
    assert!(measure("disk", 900, false));
}

#[test]
fn growing_store_is_reported_every_five_minutes_and_a_flapping_warning_every_ten_seconds() {
    type Measure = fn(u64) -> LeafHealth;
    let cases: [(Measure, usize); 2] = [
        (|second| with_store(second * MB), 3),
        (|second| LeafHealth { refuses_writes: second % 2 == 0, ..with_store(MB) }, 61),
    ];
    for (measure, count_max) in cases {
        let (mut fleet, [leaf, own, _]) = one_leaf(1);
        let mut seen = Vec::new();
        for second in 0..605 {
            fleet.world.set_health(leaf, measure(second));
            fleet.world.run_for(1_000);
            seen.extend(report(&fleet, own).details.and_then(|it| it.health.as_ref().map(Arc::clone)));
        }
        seen.dedup();
        assert!((3..=count_max).contains(&seen.len()), "{}", seen.len());
    }
}

#[test]
fn other_hub_gets_the_whole_report_with_its_warning() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    fleet.world.set_health(leaf, full());
    settle(&mut fleet);
    assert_eq!(report(&fleet, other), report(&fleet, own));
    assert!(report(&fleet, other).warnings.has(LeafWarning::RefusesWrites));
}

#[test]
fn host_name_and_address_reach_all_hubs_and_outlast_the_connection() {
    let named = LeafHealth { host: HostName::new("van-17"), ..with_store(MB) };
    let seen = |fleet: &FleetWorld, hub| {
        let report = report(fleet, hub);
        (report.health().unwrap().host.is_some(), report.address().is_some())
    };
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    fleet.world.set_health(leaf, named);
    settle(&mut fleet);
    fleet.world.crash(leaf);
    fleet.world.run_for(SETTLE_MS);
    assert_eq!([own, other].map(|hub| seen(&fleet, hub)), [(true, true); 2]);
}

#[test]
fn restarted_leaf_has_two_sessions_and_the_uptime_of_the_last_one() {
    let (mut fleet, [leaf, own, _]) = one_leaf(1);
    fleet.world.run_for(2_000);
    fleet.world.crash(leaf);
    fleet.world.restart(leaf);
    settle(&mut fleet);
    let details = report(&fleet, own).details.unwrap();
    assert!((SETTLE_MS - 61_000..=SETTLE_MS).contains(&details.uptime_ms.unwrap()), "{details:?}");
    assert_eq!(details.sessions.len(), 2);
}

#[test]
fn each_hub_knows_why_the_last_sessions_of_a_leaf_have_ended() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    let [first, second] = [own, other].map(|hub| fleet.world.name(hub).to_owned());
    // Only an outage makes a connection silent, and it must last that long.
    fleet.world.set_weather(Weather { silence_ms: 5_000..=5_000, ..Weather::calm() });
    fleet.world.disconnect(leaf, own);
    fleet.world.crash(leaf);
    fleet.world.run_for(SETTLE_MS);
    assert_eq!(sessions(&fleet, other), [(first.clone(), "silence")]);
    fleet.world.heal_all();
    fleet.world.restart(leaf);
    settle(&mut fleet);
    fleet.world.crash(own);
    fleet.world.run_for(SETTLE_MS);
    assert_eq!(sessions(&fleet, other), [(second, "open"), (first.clone(), "moved"), (first, "silence")]);

    for _ in 0..10 {
        fleet.world.crash(leaf);
        fleet.world.restart(leaf);
        fleet.world.run_for(SETTLE_MS);
    }
    assert_eq!(sessions(&fleet, other).len(), 8);
}

#[test]
fn hub_remembers_why_it_has_refused_a_leaf_until_it_accepts_it() {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    fleet.world.set_leaves_count_max(hub, 0);
    let leaf = fleet.add([truck(0)])[0];
    fleet.world.run_for(10_000);
    assert!(fleet.world.refusal(hub, leaf).unwrap().contains("the hub is full"));
    assert_eq!(fleet.world.leaf_reports(hub), []);
    fleet.world.set_leaves_count_max(hub, 1);
    settle(&mut fleet);
    assert_eq!(fleet.world.refusal(hub, leaf), None);
}

#[test]
fn only_unconfirmed_writes_outside_a_narrower_invitation_are_stranded() {
    for (doc, read) in [("orders", ""), ("p~", ""), ("orders", "orders/t"), ("p~", "p/t")] {
        let collection = doc.trim_end_matches('~');
        let write = |fleet: &mut FleetWorld, site, id: &str| match doc {
            "p~" => fleet.world.put_row(site, &format!("p~/{id}"), json!({}), None),
            _ => _ = fleet.world.put(site, &format!("orders/{id}"), json!({})),
        };
        let mut fleet = hubs(1, 1);
        let hub = fleet.hubs[0];
        let wide = rights("orders/t,p/t,notes/t", "orders/t,p/t,notes/t");
        let leaf = fleet.add([("t".to_owned(), wide.clone())])[0];
        settle(&mut fleet);
        write(&mut fleet, leaf, "t:delivered");
        settle(&mut fleet);
        fleet.world.keep_confirmation(leaf);
        write(&mut fleet, hub, "t:foreign");
        settle(&mut fleet);
        fleet.world.disconnect(leaf, hub);
        write(&mut fleet, leaf, "t:unsent");
        fleet.world.put(leaf, "notes/t:unsent", json!({}));
        fleet.world.run_for(SETTLE_MS);
        fleet.world.keep_confirmation(leaf);
        assert_eq!(fleet.world.stranded(leaf), []);

        fleet.invite(leaf, rights(read, "notes/t"), 1);
        fleet.world.heal(leaf, hub);
        settle(&mut fleet);
        fleet.world.keep_confirmation(leaf);
        assert_eq!(fleet.world.stranded(leaf), [(collection.to_owned(), 1)], "{doc}, reads {read:?}");

        fleet.invite(leaf, wide, 2);
        settle(&mut fleet);
        fleet.world.keep_confirmation(leaf);
        fleet.invite(leaf, rights(read, "notes/t"), 3);
        assert_eq!(fleet.world.stranded(leaf), [], "{doc}, reads {read:?}");
    }
}

#[test]
fn pending_delivery_names_the_cause_that_lasts_longest() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    let policies = peat_mesh_core::index::blob_refs::Policies::parse("").ok();
    fleet.world.set_health(leaf, LeafHealth { policies, ..with_store(MB) });
    let with_file = json!({ "plan": { "$blob": "ab".repeat(32) } });
    fleet.world.put(own, "maps/1", json!({}));
    fleet.world.run_for(2_000);
    fleet.world.crash(leaf);
    for (doc, content) in
        [("maps/2", json!({})), ("maps/3", with_file.clone()), ("orders/truck-0:1", with_file)]
    {
        fleet.world.put(own, doc, content);
    }
    fleet.world.run_for(SETTLE_MS);
    let cause = |doc, file_bytes| fleet.world.pending_cause(other, leaf, doc, file_bytes);
    assert_eq!([cause("maps/1", 0), cause("maps/2", 0)], [None, Some(PendingCause::Off)]);
    // A leaf fetches only the small files under its own prefix by default.
    assert_eq!(
        [cause("maps/3", MB), cause("orders/truck-0:1", MB), cause("orders/truck-0:1", 20 * MB)],
        [PendingCause::Policy, PendingCause::Off, PendingCause::Policy].map(Some)
    );
}
