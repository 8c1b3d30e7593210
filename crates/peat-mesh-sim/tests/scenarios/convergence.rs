//! Random edits and faults in meshes whose documents have a history.

use peat_mesh_core::document::{Form, Thresholds};
use peat_mesh_sim::{Kind, Profile, Run, Weather, World, check};

use crate::random::{assert_all_pass, runs};

const SEEDS: u64 = 100;

#[test]
fn random_meshes_keep_all_invariants_after_each_step() {
    assert_all_pass(Kind::History, 5);
}

#[test]
#[ignore = "extended: a large simulation"]
fn all_nodes_converge_and_no_acknowledged_write_is_missing() {
    let reports = Vec::from_iter(runs(Kind::History, SEEDS).map(|run| run.assert_passes().report.unwrap()));
    if std::env::var("SEED").is_ok() {
        return;
    }
    // The scenarios must have tested what their thresholds are for.
    let seeds_with = |thresholds, form| {
        reports.iter().filter(|report| report.thresholds == thresholds && report.forms.of(form) > 0).count()
            as u64
    };
    for form in Form::ALL {
        assert!(seeds_with(Thresholds::TINY, form) > SEEDS / 3, "few documents become {form:?}");
        assert_eq!(seeds_with(Thresholds::AUTOMERGE_ALONE, form) > 0, form == Form::Automerge, "{form:?}");
    }
}

#[test]
fn a_node_accepts_writes_after_a_failed_commit() {
    use peat_mesh_sim::steps::{FailAfterCommit, FailCommit};
    let run = runs(Kind::History, 10).next().unwrap();
    run.with_steps([(0, FailCommit(0)), (1, FailAfterCommit(1))]).assert_passes();
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 5, 8] {
        let play = |seed| Run::new(Kind::History, Profile::Hostile, seed).assert_passes().report.unwrap();
        let [first, second, other] = [seed, seed, seed + 1].map(play);
        assert_eq!(first, second);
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
