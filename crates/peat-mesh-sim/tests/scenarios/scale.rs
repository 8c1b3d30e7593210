//! Meshes of 2 to 50 nodes, checked after each step.
//!
//! To run 1,000 seeds: `target/debug/sim --seeds 1000`.

use peat_mesh_sim::{Script, play};

use crate::SIM;

fn run(seed: u64) {
    let script = Script::scaled(seed);
    if let Err(error) = play(&script, false) {
        panic!("replay with: {SIM} --seed {seed}\n{error}\n{script}");
    }
}

#[test]
fn small_meshes_keep_all_invariants_after_each_step() {
    // Larger meshes take too long for a default test. `.ci/full sim` runs them with the program `sim`.
    (0..7).chain([11]).for_each(run);
}

#[test]
fn a_node_accepts_writes_after_a_failed_commit() {
    [98, 164].into_iter().for_each(run);
}
