//! Random edits and faults on 5 nodes, from seeds.
//!
//! A failure prints `SEED=…`. With this variable in the environment, the test runs only that seed and prints its trace.

use std::thread;

use peat_mesh_core::document::{Form, Thresholds};
use peat_mesh_sim::{Report, Script, Weather, World, check, play};

use crate::SIM;

const SEEDS: u64 = 200;
const THREADS: u64 = 2;

fn run(seed: u64, prints: bool) -> Report {
    let script = Script::random(seed);
    play(&script, prints).unwrap_or_else(|error| {
        panic!("SEED={seed}\nreplay with: {SIM} --rough --seed {seed}\n{error}\n{script}")
    })
}

#[test]
#[ignore = "extended: a large simulation"]
fn all_nodes_converge_and_no_acknowledged_write_is_missing() {
    if let Ok(seed) = std::env::var("SEED") {
        run(seed.parse().expect("SEED is a number"), true);
        return;
    }
    let reports: Vec<Report> = thread::scope(|scope| {
        let run_part =
            |part| (part..SEEDS).step_by(THREADS as usize).map(|seed| run(seed, false)).collect::<Vec<_>>();
        let threads: Vec<_> = (0..THREADS).map(|part| scope.spawn(move || run_part(part))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    // The scenarios must have tested what their thresholds are for.
    let seeds_with = |thresholds, form| {
        reports.iter().filter(|report| report.thresholds == thresholds && report.forms.of(form) > 0).count()
            as u64
    };
    for form in Form::ALL {
        assert!(seeds_with(Thresholds::TINY, form) > SEEDS / 6, "few documents become {form:?}");
        assert_eq!(seeds_with(Thresholds::AUTOMERGE_ALONE, form) > 0, form == Form::Automerge, "{form:?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 5, 8] {
        let script = Script::random(seed);
        let [first, second] = [play(&script, false).unwrap(), play(&script, false).unwrap()];
        assert_eq!(first, second);
        let other = play(&Script::random(seed + 1), false).unwrap();
        assert_ne!(first.trace_hash, other.trace_hash);
    }
}

#[test]
fn an_idle_mesh_keeps_one_connection_per_pair() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        let sites = world.nodes(["alice", "bob", "carol", "dave", "erin"]);
        world.link_all(&sites);
        let calm = Weather::calm();
        world.set_weather(Weather { latency_ms: 1..=400, dial_fails: 0.3, ..calm });
        world.run_until_quiet();
        world.run_for(10_000);
        for (a, b) in world.links() {
            assert_eq!(world.connections(a, b), 1, "SEED={seed}");
        }
        check(&world).unwrap();
    }
}
