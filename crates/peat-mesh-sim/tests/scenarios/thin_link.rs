//! Two places with a thin link between them: what crosses first, how often, and what a broken link costs.

use peat_mesh_sim::{Site, World, large_document};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

/// Runs a test for some seeds, with `each` connected nodes on both sides of a link of 1 Mbit/s. The first of each side carry the
/// documents. `THIN_SEEDS` sets the number of seeds.
fn with_sides(each: usize, test: impl Fn(&mut World, &[Site], &[Site])) {
    let seeds = std::env::var("THIN_SEEDS").map_or(2, |count| count.parse().expect("a number"));
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut world = World::new(seed);
        let mut sides =
            ["a", "b"].map(|side| (0..each).map(|n| world.node(&format!("{side}{n}"))).collect::<Vec<_>>());
        world.set_place(&sides[1], 1);
        world.link_all(&sides.concat());
        world.run_for(10_000);
        sides.iter_mut().for_each(|side| side.sort_by_key(|site| carried_count(&world, *site) == 0));
        assert_eq!(world.sites().iter().map(|site| carried_count(&world, *site)).sum::<usize>(), 2);
        world.reset_traffic();
        test(&mut world, &sides[0], &sides[1]);
    }
}

fn carried_count(world: &World, site: Site) -> usize {
    world.peers(site).iter().filter_map(|peer| peer.load).filter(|load| !load.is_standby).count()
}

fn import(world: &mut World, site: Site, count: usize, bytes: usize) {
    (0..count).for_each(|n| _ = world.put(site, &format!("log/{n}"), large_document(n, bytes)));
}

#[track_caller]
fn within(world: &mut World, ms_max: u64, holds: impl Fn(&World) -> bool) {
    let since_ms = world.now_ms();
    while !holds(world) && world.now_ms() < since_ms + 10 * ms_max {
        world.run_for(50);
    }
    assert!(world.now_ms() - since_ms <= ms_max, "after {} ms", world.now_ms() - since_ms);
}

#[track_caller]
fn arrives(world: &mut World, ms_max: u64, doc: &str, from: Site, to: Site) {
    world.run_for(20);
    within(world, ms_max, |world| world.heads(to, doc) == world.heads(from, doc));
}

#[track_caller]
fn assert_one_copy(world: &mut World, count: u64) {
    world.come_together();
    world.run_for(30_000);
    let crossed = world.traffic().crossed();
    assert!((count..=count * 12 / 10).contains(&crossed), "{crossed} of {count}");
}

#[test]
#[ignore = "extended: a large simulation"]
fn import_crosses_once_and_compressed() {
    with_sides(3, |world, a, _| {
        import(world, a[2], 500, 800);
        assert_one_copy(world, 500);
        assert!(world.crossed_bytes(0, 1) < 500 * 600, "{}", world.crossed_bytes(0, 1));
        assert!(world.sites().iter().flat_map(|site| world.peers(*site)).all(|peer| peer.sync.in_sync));
    });
}

#[test]
fn updates_of_all_nodes_cross_once() {
    with_sides(3, |world, _, _| {
        for n in 0..300 {
            world.put(world.sites()[n % 6], &format!("positions/{}", n % 6), json!({ "n": n }));
            world.run_for(100);
        }
        assert_one_copy(world, 300);
    });
}

#[test]
#[ignore = "extended: a large simulation"]
fn backlog_of_an_outage_crosses_once() {
    with_sides(3, |world, a, b| {
        world.split(a, b);
        world.run_for(20_000);
        import(world, a[1], 800, 800);
        world.put(b[1], "notes/one", json!({}));
        world.run_for(5_000);
        assert_one_copy(world, 801);
    });
}

#[test]
fn empty_node_gets_documents_from_its_own_side() {
    with_sides(2, |world, a, b| {
        import(world, a[0], 300, 200);
        world.come_together();
        world.restore_backup(b[0]);
        assert_one_copy(world, 300);
    });
}

#[test]
fn others_take_over_from_a_crashed_carrier() {
    for side in [0, 1] {
        with_sides(3, |world, a, b| {
            import(world, a[1], 600, 800);
            world.run_for(1_500);
            world.crash([a[0], b[0]][side]);
            world.put(a[2], "alarms/fire", json!({}));
            arrives(world, 4_000, "alarms/fire", a[2], b[2]);
            world.run_until_converged(5_000).unwrap();
            assert!(world.traffic().crossed() < 720, "{}", world.traffic().crossed());
        });
    }
}

#[test]
fn others_take_over_from_a_carrier_with_a_full_disk() {
    with_sides(2, |world, a, b| {
        world.put(a[1], "alarms/fire", json!({}));
        for _ in 0..2_000 {
            world.fail_next_commit(b[0]);
            world.run_for(1);
        }
        assert_eq!([b[0], b[1]].map(|site| world.get(site, "alarms/fire")), [None, Some(json!({}))]);
    });
}

#[test]
fn node_that_may_not_hand_on_is_no_carrier() {
    for scopes in ["*: send=maps", "*: receive=maps"] {
        with_sides(2, |world, a, b| {
            world.set_scopes(b[0], scopes);
            world.run_for(10_000);
            for (from, to, doc) in [(a[1], b[1], "tracks/a"), (b[1], a[1], "tracks/b")] {
                world.put(from, doc, json!({}));
                arrives(world, 500, doc, from, to);
            }
        });
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn new_changes_pass_a_backlog_and_a_large_document() {
    with_sides(1, |world, a, b| {
        import(world, a[0], 2_000, 800);
        world.put(a[0], "reports/large", large_document(0, 1_500_000));
        // The last one follows a change that is still in the backlog.
        for (doc, ms_max) in
            [("positions/7", 700), ("_settings/x", 700), ("log/new", 700), ("log/1999", 1_500)]
        {
            world.run_for(1_000);
            world.put(a[0], doc, json!({ "is_new": true }));
            arrives(world, ms_max, doc, a[0], b[0]);
        }
        let load = world.peers(a[0])[0].load.unwrap();
        assert!((110_000..130_000).contains(&load.bytes_per_s.unwrap()), "{load:?}");
        let took_ms = world.run_until_converged(20_000).unwrap();
        assert!(
            took_ms > 5_000 && took_ms.abs_diff(load.ms_left.unwrap()) < took_ms / 4,
            "{took_ms} {load:?}"
        );
    });
}

#[test]
fn alarm_of_an_outage_passes_its_backlog() {
    with_sides(1, |world, a, b| {
        world.split(a, b);
        world.run_for(20_000);
        import(world, a[0], 2_000, 800);
        world.put(a[0], "warnings/fire", json!({}));
        world.run_for(1_000);
        world.heal_all();
        within(world, 20_000, |world| world.connections(a[0], b[0]) == 1);
        arrives(world, 1_500, "warnings/fire", a[0], b[0]);
    });
}

#[test]
#[ignore = "extended: a large simulation"]
fn backlogs_in_both_directions_fill_slow_and_fast_links() {
    for (bytes_per_ms, delay_ms, count) in [(3, 100, 2), (125, 400, 40), (2_000, 20, 150)] {
        with_sides(1, |world, a, b| {
            world.set_thin_links(bytes_per_ms, delay_ms);
            world.break_connections(a[0], b[0]);
            world.run_for(20_000);
            for n in 0..2 * count {
                world.put(
                    [a[0], b[0]][n % 2],
                    &format!("files/{n}"),
                    large_document(n, 50_000 + n % 3 * 50_000),
                );
            }
            // Hex digits compress to less than 60 %.
            let least_ms = count as u64 * 65_000 / bytes_per_ms;
            // Eight round trips open the window and confirm the end. Every 30 s, the path runs empty for another one.
            let waits_ms = (8 + least_ms.div_ceil(30_000)) * 2 * delay_ms;
            let took_ms = world.run_until_converged(600_000).unwrap();
            assert!(
                took_ms < least_ms * 12 / 10 + waits_ms,
                "{took_ms} ms at {bytes_per_ms}, least {least_ms}"
            );
        });
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn large_change_continues_after_restarts_and_edits() {
    with_sides(1, |world, a, b| {
        world.set_thin_links(25, 100);
        let mut report = large_document(0, 1_500_000);
        for round in 0..4 {
            report["n"] = round.into();
            world.put(a[0], "reports/large", report.clone());
            within(world, 20_000, |world| world.parts_count(b[0]) > 18 * (round + 1));
            assert_eq!(world.get(b[0], "reports/large"), None);
            world.crash([a[0], b[0]][round % 2]);
            world.restart([a[0], b[0]][round % 2]);
        }
        world.come_together();
        // The compressed text has 860 kB.
        assert!(world.crossed_bytes(0, 1) < 1_050_000, "{}", world.crossed_bytes(0, 1));
        assert_eq!(world.parts_count(b[0]), 0);
    });
}

#[test]
#[ignore = "extended: a large simulation"]
fn deleted_or_replaced_content_comes_last() {
    for is_deleted in [true, false] {
        with_sides(1, |world, a, b| {
            world.put(a[0], "reports/old", large_document(0, 2_000_000));
            world.run_for(2_000);
            if is_deleted {
                world.delete(a[0], "reports/old")
            } else {
                world.put(a[0], "reports/old", json!({}))
            };
            world.put(a[0], "reports/new", large_document(1, 500_000));
            arrives(world, 3_500, "reports/new", a[0], b[0]);
            world.come_together();
            assert!(world.crossed_bytes(0, 1) < 1_600_000, "{}", world.crossed_bytes(0, 1));
        });
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn acks_of_2000_writes_count_far_nodes_during_a_backlog() {
    with_sides(2, |world, a, b| {
        import(world, a[1], 300, 12_000);
        (0..2_000).for_each(|n| _ = world.put(a[1], &format!("orders/{n}"), json!({ "n": n })));
        world.run_for(100);
        (0..2_000).for_each(|n| world.wait_for_acks(a[1], &format!("orders/{n}"), n));
        within(world, 10_000, |world| (0..2_000).all(|n| world.acks_count(a[1], n) == 3));
        assert_eq!(world.get(b[0], "log/299"), None);
    });
}

#[test]
fn far_node_in_sync_is_asked_for_the_ack_of_a_row_at_a_small_cost() {
    with_sides(1, |world, a, b| {
        world.keep_latest(a[0], "p");
        world.run_for(30_000);
        world.put_row(a[0], "p~/truck-7", json!({ "speed": 62 }), None);
        world.run_for(30_000);
        assert!(world.peers(a[0])[0].sync.in_sync && world.get(b[0], "p~/truck-7").is_some());
        world.reset_traffic();
        world.wait_for_acks(a[0], "p~/truck-7", 1);
        assert_eq!(world.acks_count(a[0], 1), 0, "only the peer may confirm");
        within(world, 500, |world| world.acks_count(a[0], 1) == 1);
        let bytes = world.crossed_bytes(0, 1) + world.crossed_bytes(1, 0);
        println!("{bytes} bytes");
        assert!(bytes < 200, "{bytes}");
    });
}

#[test]
fn idle_sides_send_almost_nothing() {
    with_sides(3, |world, _, _| {
        world.run_for(600_000);
        assert!(world.crossed_bytes(0, 1) < 600 * 40, "{}", world.crossed_bytes(0, 1));
    });
}

#[test]
#[ignore = "extended: a large simulation"]
fn large_and_small_writes_survive_random_faults() {
    with_sides(2, |world, a, b| {
        let mut rng = StdRng::seed_from_u64(world.trace_hash());
        world.set_thin_links(50, 100);
        for n in 0..40 {
            let (site, doc) =
                (world.sites()[rng.random_range(0..4)], format!("d/{}", rng.random_range(0..5)));
            match rng.random_range(0..12) {
                0..3 => _ = world.put(site, &doc, large_document(n, 140_000)),
                3..5 => _ = world.put(site, &doc, json!({ "n": n })),
                5 => _ = world.delete(site, &doc),
                6 => _ = world.set_rule(site, "d", n),
                7 => world.split(a, b),
                8 => world.heal_all(),
                9 => world.fail_next_commit(site),
                10 => world.crash(site),
                _ => world.restart(site),
            }
            world.run_for(rng.random_range(0..1_500));
        }
        world.sites().into_iter().for_each(|site| world.restart(site));
        world.come_together();
        let peers =
            |world: &World| world.sites().iter().flat_map(|site| world.peers(*site)).collect::<Vec<_>>();
        within(world, 30_000, |world| {
            peers(world).iter().all(|peer| peer.in_sync && peer.documents_to_send == 0)
        });
    });
}
