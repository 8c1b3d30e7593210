//! Runs a scenario, and checks the invariants after each step and at the end.

use std::panic::{AssertUnwindSafe, catch_unwind};

use peat_mesh_history::{self as history, History};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::{Report, Script, Step, name};
use crate::site::{Edit, Op, Site};
use crate::weather::Weather;
use crate::world::checks;
use crate::world::{Reply, World};

/// All nodes must converge within this time after the last fault, in milliseconds.
const CONVERGED_MS_MAX: u64 = 120_000;
/// Time limit for more than [`LARGE_NODES`] nodes, in milliseconds. They search for lost nodes less often.
pub(super) const CONVERGED_MS_MAX_LARGE: u64 = 300_000;
const LARGE_NODES: usize = 16;
/// Time from convergence until all nodes must report each other as reachable, in milliseconds.
const PRESENT_MS_MAX: u64 = 150_000;
/// Number of reads after each step.
const LOOKS: usize = 3;
/// Number of updates after the last fault, whose sends are counted.
const UPDATES: usize = 8;
/// Interval between the counted updates, in milliseconds.
const UPDATE_EVERY_MS: u64 = 2_000;
/// Limit for the mean sends of an update per receiving node, with gossip whose tree has not settled.
const SENDS_MAX_OVERLAY: f64 = 2.0;
/// Factor on the limit without gossip. A reconciliation can request an update that is already in transit.
const SENDS_SLACK: f64 = 1.5;

/// Runs a scenario, ends all faults, and checks that the nodes converge. `prints` enables the trace.
///
/// # Errors
/// Returns the violations, one per line. A panic is a violation, too.
pub fn play(script: &Script, prints: bool) -> Result<Report, String> {
    play_recorded(script, prints).0
}

/// Runs a scenario like [`play`]. Also returns the recorded history, even after a violation.
pub fn play_recorded(script: &Script, prints: bool) -> (Result<Report, String>, History) {
    let mut world = World::new(script.seed);
    world.record_history();
    if prints {
        world.print_trace();
    }
    // After a panic, only the recorded history is used.
    let played = catch_unwind(AssertUnwindSafe(|| play_through(&mut world, script)));
    let played = played.unwrap_or_else(|_| Err("a node panicked; the message is above".to_owned()));
    (played, world.history())
}

fn play_through(world: &mut World, script: &Script) -> Result<Report, String> {
    let mut rng = StdRng::seed_from_u64(script.seed ^ 1);
    let mut read_rng = StdRng::seed_from_u64(script.seed ^ 2);
    world.set_max_peers(script.max_peers);
    world.set_thresholds(script.thresholds);
    let sites: Vec<Site> = (0..script.nodes).map(|number| world.node(&name(number))).collect();
    sites.iter().zip(&script.places).for_each(|(site, place)| world.set_place(&[*site], *place));
    if script.old_nodes > 0 {
        // Without tokens, nodes do not wait for the rules of older ones.
        sites.iter().for_each(|site| world.preload(*site, [("_tokens/reader".to_owned(), json!({}))]));
    }
    sites[script.nodes - script.old_nodes..].iter().for_each(|site| world.downgrade(*site));
    script.links.iter().for_each(|(a, b)| world.link(sites[*a], sites[*b]));
    world.set_weather(script.weather.clone());
    world.set_disk_ms(rng.random_range(1..=100), rng.random_range(0..=50));
    let (mut ops, mut cuts, mut crashes) = (Vec::new(), 0, 0);
    for (number, step) in script.steps.iter().enumerate() {
        world.remark(&step.to_string());
        ops.extend(take_step(world, &sites, step));
        cuts += usize::from(matches!(step, Step::Disconnect(..) | Step::Break(..) | Step::Split(_)));
        crashes += usize::from(matches!(step, Step::Crash(_) | Step::Restore(_)));
        look(world, &mut read_rng, script.documents);
        checks::check_step(world, number).map_err(|error| format!("after step {number}, {step}: {error}"))?;
    }
    world.remark("the faults end");
    world.heal_all();
    sites.iter().for_each(|site| world.store(*site).free_disk());
    sites.iter().for_each(|site| world.restart(*site));
    sites.iter().for_each(|site| world.take(*site, "*"));
    // In 30 % of the runs, nodes must converge on the bad network.
    if rng.random_bool(0.7) {
        world.set_weather(Weather::calm());
    }
    let converged_ms = settle(world, script.nodes)?;
    checks::check(world)?;
    let sends_per_node = spread(world, &mut rng)?;
    let sends_bound = sends_bound(script);
    let mean = sends_per_node.iter().sum::<f64>() / sends_per_node.len() as f64;
    if mean > sends_bound {
        return Err(format!(
            "an update is sent {mean:.2} times per receiving node, more than {sends_bound:.2}: {sends_per_node:.2?}"
        ));
    }
    checks::check(world)?;
    let history = look_at_the_end(world, script.documents)?;
    let all = world.traffic().all();
    Ok(Report {
        seed: script.seed,
        nodes: script.nodes,
        cuts,
        crashes,
        sends_per_node,
        sends_bound,
        acknowledged: ops.iter().filter(|op| *world.reply(**op) == Reply::Done).count(),
        requests: ops.len(),
        thresholds: script.thresholds,
        forms: world.forms,
        slow_writes: world.slow_writes_count,
        frames: all.frames,
        bytes: all.bytes,
        virtual_ms: world.now_ms(),
        converged_ms,
        trace_hash: world.trace_hash(),
        history,
    })
}

/// Carries out a step. Returns the request of a client, if the step is one.
pub(super) fn take_step(world: &mut World, sites: &[Site], step: &Step) -> Option<Op> {
    match step {
        Step::Edit(site, doc, edit) => return Some(world.edit(sites[*site], &format!("d/{doc}"), *edit)),
        Step::Delete(site, doc) => return Some(world.delete(sites[*site], &format!("d/{doc}"))),
        Step::Rule(site, number) => return Some(world.set_rule(sites[*site], "d", *number)),
        Step::Take(site, list) => world.take(sites[*site], list),
        Step::Disconnect(a, b) => world.disconnect(sites[*a], sites[*b]),
        Step::Heal(a, b) => world.heal(sites[*a], sites[*b]),
        Step::Break(a, b) => world.break_connections(sites[*a], sites[*b]),
        Step::Crash(site) => world.crash(sites[*site]),
        Step::Restart(site) => world.restart(sites[*site]),
        Step::Backup(site) => world.backup(sites[*site]),
        Step::Restore(site) => world.restore_backup(sites[*site]),
        Step::FailCommit(site) => world.fail_next_commit(sites[*site]),
        Step::FailAfterCommit(site) => world.fail_after_next_commit(sites[*site]),
        Step::FillDisk(site, reserve_bytes) => world.fill_disk(sites[*site], *reserve_bytes),
        Step::FreeDisk(site) => world.store(sites[*site]).free_disk(),
        Step::Move(site) => world.move_away(sites[*site]),
        Step::Forget(a, b, ms) => world.forget(sites[*a], sites[*b], *ms),
        Step::Split(at) => world.split(&sites[..*at], &sites[*at..]),
        Step::HealAll => world.heal_all(),
        Step::Slow(a, b, bytes_per_ms) => world.set_speed(sites[*a], sites[*b], *bytes_per_ms),
        Step::Run(ms) => world.run_for(*ms),
    }
    None
}

/// Reads random documents and changes. Because of the separate `read_rng`, this does not change the run.
fn look(world: &mut World, read_rng: &mut StdRng, documents: usize) {
    let sites = world.sites();
    for _ in 0..LOOKS {
        let site = sites[read_rng.random_range(0..sites.len())];
        world.observe(site, &format!("d/{}", read_rng.random_range(0..documents)));
    }
    world.follow(sites[read_rng.random_range(0..sites.len())]);
}

/// Reads all documents on all nodes, and checks the recorded history.
fn look_at_the_end(world: &mut World, documents: usize) -> Result<history::Summary, String> {
    world.sites().into_iter().for_each(|site| world.follow(site));
    world.record_quiet();
    for site in world.sites() {
        (0..documents).for_each(|doc| world.observe(site, &format!("d/{doc}")));
    }
    history::check(&world.history()).map_err(|violations| {
        let lines: Vec<String> = violations.iter().map(ToString::to_string).collect();
        lines.join("\n")
    })
}

/// Waits until all nodes have converged and report each other as reachable. Returns the milliseconds until convergence,
/// which is checked twice, because frames can be in transit.
fn settle(world: &mut World, nodes: usize) -> Result<u64, String> {
    let is_large = nodes > LARGE_NODES;
    let converged_ms_max = if is_large { CONVERGED_MS_MAX_LARGE } else { CONVERGED_MS_MAX };
    let converged_ms = world.run_until_converged(converged_ms_max)?;
    world.set_weather(Weather::calm());
    world.run_for(12_000);
    world.run_until_converged(converged_ms_max)?;
    // If a presence record is lost, the next one follows after a full period.
    let until_ms = world.now_ms() + PRESENT_MS_MAX;
    while let Some(missing) = checks::absence(world) {
        if world.now_ms() >= until_ms {
            return Err(format!("presence is incomplete after {PRESENT_MS_MAX} ms: {missing}"));
        }
        world.run_for(1_000);
    }
    Ok(converged_ms)
}

/// Writes some updates without faults. Returns how often each was sent, per receiving node.
fn spread(world: &mut World, rng: &mut StdRng) -> Result<Vec<f64>, String> {
    let sites = world.sites();
    let mut sends = Vec::new();
    for number in 0..UPDATES {
        let before = world.traffic().sends();
        let site = sites[rng.random_range(0..sites.len())];
        // The first write fails if an earlier step that makes a commit fail is still pending.
        let mut reply = Reply::Waiting;
        for _ in 0..2 {
            let op = world.edit(site, &format!("update/{number}"), Edit::Field);
            world.run_for(UPDATE_EVERY_MS);
            reply = world.reply(op).clone();
            if reply == Reply::Done {
                break;
            }
        }
        world.run_until_converged(CONVERGED_MS_MAX)?;
        if reply != Reply::Done {
            return Err(format!("an update after the last fault was not acknowledged: {reply:?}"));
        }
        sends.push((world.traffic().sends() - before) as f64 / (sites.len() - 1) as f64);
    }
    Ok(sends)
}

/// Returns the upper limit for the mean sends of an update per receiving node.
fn sends_bound(script: &Script) -> f64 {
    let others = script.nodes as f64 - 1.0;
    if script.nodes > script.max_peers {
        return SENDS_MAX_OVERLAY;
    }
    let is_full = script.links.len() == script.nodes * (script.nodes - 1) / 2;
    // An update crosses the links of a spanning tree once, and all other links at most twice.
    let flooded = if is_full { 1.0 } else { (2.0 * script.links.len() as f64 - others) / others };
    flooded * SENDS_SLACK
}
