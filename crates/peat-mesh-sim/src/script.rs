//! Scenarios: lists of steps that can be printed and replayed.
//!
//! - `draw` creates a scenario from a seed.
//! - `play` runs a scenario, and checks the invariants after each step and at the end.
//! - `rows` runs it with documents without history.
//! - `purges` runs it with erasures, cuts, soft purges and retention.
//! - `lifecycle` has scenarios of its own, with wrong clocks and one-way devices.
//! - `unsent` has scenarios with a device that writes without a link.
//! - `fleet` has scenarios with hubs and leaves.

mod draw;
mod fleet;
mod lifecycle;
mod play;
mod purges;
mod rows;
mod unsent;

use std::fmt;

use peat_mesh_core::document::Thresholds;
use peat_mesh_core::write::FormCounts;

use crate::site::Edit;
use crate::weather::Weather;

pub use fleet::play_fleet;
pub use lifecycle::play_lifecycle;
pub use play::{play, play_recorded};
pub use purges::play_purges;
pub use rows::play_rows;
pub use unsent::play_unsent;

const NAMES: [&str; 5] = ["alice", "bob", "carol", "dave", "erin"];

/// The thresholds that consecutive seeds have in turn, and their names. No document of a scenario reaches those of a real node, so
/// only the tiny ones test all forms. Automerge alone tests the reference that the other forms fall back to.
pub const THRESHOLDS: [(&str, Thresholds); 3] = [
    ("default thresholds", Thresholds::DEFAULT),
    ("tiny thresholds", Thresholds::TINY),
    ("Automerge alone", Thresholds::AUTOMERGE_ALONE),
];

fn thresholds(seed: u64) -> Thresholds {
    THRESHOLDS[(seed % THRESHOLDS.len() as u64) as usize].1
}

fn name(number: usize) -> String {
    NAMES.get(number).map_or_else(|| format!("node-{number}"), |name| (*name).to_owned())
}

/// A step of a scenario. Machines and documents are given by number.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// A client of a machine changes a document.
    Edit(usize, usize, Edit),
    /// A client of a machine deletes a document.
    Delete(usize, usize),
    /// An admin at a machine sets the rule of all documents. The number distinguishes the rules; those with even numbers hide all
    /// documents from restricted clients.
    Rule(usize, usize),
    /// A node takes only these collections, in the format of `PEAT_TAKE`.
    Take(usize, &'static str),
    /// The link between two machines goes down. Printed scripts call this step `cut`.
    Disconnect(usize, usize),
    /// The link between two machines is restored.
    Heal(usize, usize),
    /// The connections between two machines break. The link stays.
    Break(usize, usize),
    /// A node is killed.
    Crash(usize),
    /// A killed node is started again.
    Restart(usize),
    /// The disk of a machine is copied.
    Backup(usize),
    /// A node is killed and started on its last backup, or on an empty disk.
    Restore(usize),
    /// The next commit of a node fails.
    FailCommit(usize),
    /// The disk of a node fails right after the next commit.
    FailAfterCommit(usize),
    /// The disk of a machine fills up, except for a reserve of this many bytes.
    FillDisk(usize, u64),
    /// The disk of a machine has space again.
    FreeDisk(usize),
    /// A machine gets another address.
    Move(usize),
    /// Discovery of the first machine forgets the second one for some milliseconds.
    Forget(usize, usize, u64),
    /// All links between the machines below this number and the other machines go down.
    Split(usize),
    /// All links are restored.
    HealAll,
    /// The link between two machines gets this speed, in bytes per millisecond.
    Slow(usize, usize, u64),
    /// Time passes, in milliseconds.
    Run(u64),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |site: &usize| name(*site);
        match self {
            Self::Edit(site, doc, edit) => write!(f, "edit {} d/{doc} {edit:?}", name(site)),
            Self::Delete(site, doc) => write!(f, "delete {} d/{doc}", name(site)),
            Self::Rule(site, number) => write!(f, "rule {} {number}", name(site)),
            Self::Take(site, list) => write!(f, "take {} {list}", name(site)),
            Self::Disconnect(a, b) => write!(f, "cut {} {}", name(a), name(b)),
            Self::Heal(a, b) => write!(f, "heal {} {}", name(a), name(b)),
            Self::Break(a, b) => write!(f, "break {} {}", name(a), name(b)),
            Self::Crash(site) => write!(f, "crash {}", name(site)),
            Self::Restart(site) => write!(f, "restart {}", name(site)),
            Self::Backup(site) => write!(f, "backup {}", name(site)),
            Self::Restore(site) => write!(f, "restore {}", name(site)),
            Self::FailCommit(site) => write!(f, "fail-commit {}", name(site)),
            Self::FailAfterCommit(site) => write!(f, "fail-after-commit {}", name(site)),
            Self::FillDisk(site, reserve_bytes) => write!(f, "fill-disk {} {reserve_bytes}", name(site)),
            Self::FreeDisk(site) => write!(f, "free-disk {}", name(site)),
            Self::Move(site) => write!(f, "move {}", name(site)),
            Self::Forget(site, peer, ms) => write!(f, "forget {} {} {ms}", name(site), name(peer)),
            Self::Split(number) => write!(f, "split before {}", name(number)),
            Self::HealAll => write!(f, "heal all"),
            Self::Slow(a, b, bytes_per_ms) => write!(f, "slow {} {} {bytes_per_ms}", name(a), name(b)),
            Self::Run(ms) => write!(f, "run {ms}"),
        }
    }
}

/// A mesh, and the steps that run on it.
#[derive(Debug, Clone)]
pub struct Script {
    /// Seed of all random decisions.
    pub seed: u64,
    /// Number of machines.
    pub nodes: usize,
    /// Size of the largest formation without gossip.
    pub max_peers: usize,
    /// The sizes at which documents change their form.
    pub thresholds: Thresholds,
    /// Network conditions during the steps.
    pub weather: Weather,
    /// Number of documents.
    pub documents: usize,
    /// Pairs of machines that can reach each other.
    pub links: Vec<(usize, usize)>,
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// Number of the last machines whose nodes send documents without their rules, like those of version 0.1.
    pub old_nodes: usize,
    /// The place of each machine, see [`World::set_place`](crate::World::set_place). Empty if all are in one place.
    pub places: Vec<usize>,
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (a, b) in &self.links {
            writeln!(f, "link {} {}", name(*a), name(*b))?;
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

/// The result of a scenario.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Report {
    /// Seed of the scenario.
    pub seed: u64,
    /// Number of nodes.
    pub nodes: usize,
    /// Number of steps that disconnected links or broke connections.
    pub cuts: usize,
    /// Number of steps that killed a node.
    pub crashes: usize,
    /// How often each update after the last fault was sent, per receiving node. The minimum is 1.
    pub sends_per_node: Vec<f64>,
    /// Upper limit for the mean of `sends_per_node`.
    pub sends_bound: f64,
    /// Number of acknowledged client requests.
    pub acknowledged: usize,
    /// Number of client requests.
    pub requests: usize,
    /// The sizes at which documents have changed their form.
    pub thresholds: Thresholds,
    /// The writes of all nodes, by the form of their documents.
    pub forms: FormCounts,
    /// How often a node has prepared writes beside its writer.
    pub slow_writes: u64,
    /// Number of sent frames.
    pub frames: u64,
    /// Size of all sent frames, in bytes.
    pub bytes: u64,
    /// Virtual duration of the run, in milliseconds.
    pub virtual_ms: u64,
    /// Time from the last fault until all nodes had converged, in milliseconds.
    pub converged_ms: u64,
    /// Hash of all events. Equal runs have the same hash.
    pub trace_hash: u64,
    /// Statistics of the recorded history.
    pub history: peat_mesh_history::Summary,
}
