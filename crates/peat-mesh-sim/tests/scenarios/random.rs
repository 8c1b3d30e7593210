//! Random runs of all kinds, and the tools that explain their failures.
//!
//! `SEED` replays one seed with its trace. The program `sim` plays many more.

use peat_mesh_core::clock::ClockRule;
use peat_mesh_sim::{Kind, OmittedRule, Profile, Run};

/// A mesh with more nodes takes too long for a test. The program `sim` plays those.
const NODES_MAX: usize = 8;

/// Returns the runs of a kind for the first seeds, in both profiles. It ignores `SEED`, so a test can search them for a certain event.
pub(crate) fn first_runs(kind: Kind, seeds_count: u64) -> impl Iterator<Item = Run> {
    let has_mesh = matches!(kind, Kind::History | Kind::Rows | Kind::Purges);
    let runs = (0..seeds_count).flat_map(move |seed| in_both_profiles(kind, seed));
    runs.filter(move |run| !has_mesh || run.mesh_size() <= NODES_MAX)
}

/// Returns the runs of `SEED`, or else the [first ones](first_runs). Use it for what every run must satisfy.
pub(crate) fn runs(kind: Kind, seeds_count: u64) -> impl Iterator<Item = Run> {
    let runs = match std::env::var("SEED") {
        Ok(seed) => in_both_profiles(kind, seed.parse().expect("SEED is a number")).map(Run::printing).into(),
        Err(_) => Vec::from_iter(first_runs(kind, seeds_count)),
    };
    runs.into_iter()
}

fn in_both_profiles(kind: Kind, seed: u64) -> [Run; 2] {
    Profile::ALL.map(|profile| Run::new(kind, profile, seed))
}

pub(crate) fn assert_all_pass(kind: Kind, seeds_count: u64) {
    runs(kind, seeds_count).for_each(|run| _ = run.assert_passes());
}

/// Checks that one of the first seeds fails with this text if the nodes don't follow a rule.
#[track_caller]
pub(crate) fn assert_noticed(kind: Kind, seeds_count: u64, rule: OmittedRule, text: &str) {
    let fails = |run: &Run| run.clone().omitting(rule).play().result.is_err_and(|it| it.text.contains(text));
    let run = first_runs(kind, seeds_count).find(fails);
    println!("{rule:?}: {:?}", run.as_ref().map(|run| (run.profile, run.seed)));
    assert!(run.is_some(), "{rule:?}: {text}");
}

#[test]
fn recorded_steps_replay_the_same_run() {
    for run in Kind::ALL.into_iter().filter_map(|kind| runs(kind, 10).next()) {
        let drawn = run.assert_passes();
        let replayed = run.clone().with_steps(drawn.steps.clone()).assert_passes();
        assert_eq!(
            (replayed.virtual_ms, replayed.excuses, replayed.features, replayed.report),
            (drawn.virtual_ms, drawn.excuses, drawn.features, drawn.report),
            "{run:?}"
        );
    }
}

#[test]
fn failure_shrinks_to_a_few_steps_that_are_all_needed() {
    let mut failing =
        first_runs(Kind::Unsent, 100).map(|run| run.omitting(OmittedRule::Clock(ClockRule::Floor)));
    let run = failing.find(|run| run.play().result.is_err()).unwrap();
    let (violation, shrunk) = (run.play().result.unwrap_err(), run.shrink().unwrap());
    let outcome = shrunk.play();
    assert!(outcome.result.as_ref().is_err_and(|it| it.is_like(&violation)));
    assert!(outcome.steps.len() <= 3, "{:?}", outcome.steps);
    for at in 0..outcome.steps.len() {
        let fewer = [&outcome.steps[..at], &outcome.steps[at + 1..]].concat();
        assert!(!run.clone().with_steps(fewer).play().result.is_err_and(|it| it.is_like(&violation)));
    }
    let test = shrunk.as_test(&outcome);
    assert!(test.contains(&format!("{:?},\n", outcome.steps[0])) && test.contains("is van"), "{test}");
}

#[test]
fn panic_is_a_fault_of_its_run() {
    use peat_mesh_sim::steps::Crash;
    for kind in Kind::ALL {
        let outcome = Run::new(kind, Profile::Ordinary, 1).with_steps([(0, Crash(99))]).play();
        assert!(outcome.result.unwrap_err().text.contains("panic: "), "{kind:?}");
    }
}
