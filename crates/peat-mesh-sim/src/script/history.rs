//! A mesh edits documents with history. The invariants are checked after each step, and what the clients have seen at the end.

use peat_mesh_core::document::Thresholds;
use peat_mesh_core::write::FormCounts;
use peat_mesh_history as history;
use rand::RngExt;
use rand::rngs::StdRng;

use super::mesh::{Mesh, doc};
use super::step::Step;
use super::{Run, Scenario, pick};
use crate::site::{Edit, Op};
use crate::verdict::{Promise, Violation};
use crate::weather::Weather;
use crate::world::{Reply, World, checks};

/// All nodes must converge within this time after the last fault, in milliseconds.
const CONVERGED_MS_MAX: u64 = 120_000;
/// The same for a formation with gossip, in which nodes search for lost nodes less often.
pub(super) const CONVERGED_MS_MAX_LARGE: u64 = 300_000;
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

/// What a run with history has measured.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Report {
    /// Number of nodes.
    pub nodes: usize,
    /// How often each update after the last fault was sent, per receiving node. The minimum is 1.
    pub sends_per_node: Vec<f64>,
    /// Upper limit for the mean of `sends_per_node`.
    pub sends_bound: f64,
    /// Number of acknowledged client requests.
    pub acknowledged: usize,
    /// The sizes at which documents have changed their form.
    pub thresholds: Thresholds,
    /// The writes of all nodes, by the form of their documents.
    pub forms: FormCounts,
    /// How often a node has prepared writes beside its writer.
    pub slow_writes: u64,
    /// Time from the last fault until all nodes had converged, in milliseconds.
    pub converged_ms: u64,
    /// Hash of all events. Equal runs have the same hash.
    pub trace_hash: u64,
    /// Statistics of the recorded history.
    pub history: history::Summary,
}

impl Report {
    pub(crate) fn mean_sends(&self) -> f64 {
        self.sends_per_node.iter().sum::<f64>() / self.sends_per_node.len() as f64
    }
}

pub(super) struct HistoryScenario {
    world: World,
    mesh: Mesh,
    ops: Vec<Op>,
}

impl Scenario for HistoryScenario {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn draw(&mut self, turn: usize, _: &mut StdRng) -> Option<Vec<Step>> {
        (turn == 0).then(|| self.mesh.steps.clone())
    }

    fn take(&mut self, number: u32, step: &Step, rng: &mut StdRng) -> Result<(), Violation> {
        let world = &mut self.world;
        self.ops.extend(step.take(number, world));
        let sites = world.sites();
        (0..LOOKS).for_each(|_| world.observe(pick(rng, &sites), &self.mesh.any_doc(rng)));
        world.follow(pick(rng, &sites));
        checks::check_step(world, number)
    }

    fn finish(&mut self, rng: &mut StdRng) -> Result<Option<Report>, Violation> {
        // A commit that is still due to fail does so during the updates.
        self.world.end_outages();
        // In 30 % of the runs, nodes must converge on the bad network.
        if rng.random_bool(0.7) {
            self.world.set_weather(Weather::calm());
        }
        let converged_ms = self.converge()?;
        checks::check(&self.world)?;
        let sends_per_node = self.spread(rng)?;
        checks::check(&self.world)?;
        let (history, world) = (self.look_at_the_end()?, &self.world);
        let report = Report {
            nodes: self.mesh.nodes,
            sends_per_node,
            sends_bound: self.sends_bound(),
            acknowledged: self.ops.iter().filter(|op| *world.reply(**op) == Reply::Done).count(),
            thresholds: self.mesh.thresholds,
            forms: world.forms,
            slow_writes: world.slow_writes_count,
            converged_ms,
            trace_hash: world.trace_hash(),
            history,
        };
        let (mean, Report { sends_bound, sends_per_node, .. }) = (report.mean_sends(), &report);
        if mean > *sends_bound {
            return Err(Promise::Cost.broken(format!(
                "an update is sent {mean:.2} times per receiving node, more than {sends_bound:.2}: {sends_per_node:.2?}"
            )));
        }
        Ok(Some(report))
    }
}

impl HistoryScenario {
    pub(super) fn new(run: &Run, mut world: World) -> Self {
        let mesh = Mesh::draw(run);
        world.record_history();
        mesh.add_nodes(&mut world);
        mesh.connect(&mut world);
        Self { world, mesh, ops: Vec::new() }
    }

    /// Waits until all nodes have converged and report each other as reachable. Returns the milliseconds until convergence.
    fn converge(&mut self) -> Result<u64, Violation> {
        let world = &mut self.world;
        let limit_ms = if self.mesh.is_large() { CONVERGED_MS_MAX_LARGE } else { CONVERGED_MS_MAX };
        let converged_ms = world.run_until_converged(limit_ms)?;
        world.set_weather(Weather::calm());
        world.settle_converged()?;
        // If a presence record is lost, the next one follows after a full period.
        let until_ms = world.now_ms() + PRESENT_MS_MAX;
        while let Some(missing) = checks::absence(world) {
            if world.now_ms() >= until_ms {
                let text = format!("presence is incomplete after {PRESENT_MS_MAX} ms: {missing}");
                return Err(Promise::Convergence.broken(text));
            }
            world.run_for(1_000);
        }
        Ok(converged_ms)
    }

    /// Writes some updates without faults. Returns how often each was sent, per receiving node.
    fn spread(&mut self, rng: &mut StdRng) -> Result<Vec<f64>, Violation> {
        let world = &mut self.world;
        let (sites, mut sends) = (world.sites(), Vec::new());
        for number in 0..UPDATES {
            let (before, site) = (world.traffic().sends(), pick(rng, &sites));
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
                let text = format!("an update after the last fault was not acknowledged: {reply:?}");
                return Err(Promise::Convergence.broken(text));
            }
            sends.push((world.traffic().sends() - before) as f64 / (sites.len() - 1) as f64);
        }
        Ok(sends)
    }

    /// Returns the upper limit for the mean sends of an update per receiving node.
    fn sends_bound(&self) -> f64 {
        let Mesh { nodes, links, .. } = &self.mesh;
        let others = *nodes as f64 - 1.0;
        if self.mesh.is_large() {
            return SENDS_MAX_OVERLAY;
        }
        let is_full = links.len() == nodes * (nodes - 1) / 2;
        // An update crosses the links of a spanning tree once, and all other links at most twice.
        let flooded = if is_full { 1.0 } else { (2.0 * links.len() as f64 - others) / others };
        flooded * SENDS_SLACK
    }

    /// Reads all documents on all nodes, and checks the recorded history.
    fn look_at_the_end(&mut self) -> Result<history::Summary, Violation> {
        let world = &mut self.world;
        world.sites().into_iter().for_each(|site| world.follow(site));
        world.record_quiet();
        for site in world.sites() {
            (0..self.mesh.documents).for_each(|number| world.observe(site, &doc(number)));
        }
        history::check(&world.history()).map_err(|violations| {
            Promise::Durability.broken(Vec::from_iter(violations.iter().map(ToString::to_string)).join("\n"))
        })
    }
}
