//! Draws the machines, links and faults of a mesh. The runs with history, rows and purges build on it.

use peat_mesh_core::document::Thresholds;
use rand::RngExt;
use rand::rngs::StdRng;

use super::step::Step;
use super::{Run, pick};
use crate::random::stream;
use crate::site::{Edit, Site};
use crate::weather::Weather;
use crate::world::World;

const NAMES: [&str; 5] = ["alice", "bob", "carol", "dave", "erin"];
/// The default of a real node.
const MAX_PEERS: usize = 16;
/// Speeds of slow links, in bytes per millisecond: from a poor radio to a poor DSL line.
const SLOW_BYTES_PER_MS: std::ops::RangeInclusive<u64> = 2..=100;
/// Most changes of the taken collections in one scenario.
const TAKES_MAX: usize = 16;
/// Most disks that fill up in one scenario.
const FULL_DISKS_MAX: usize = 3;
/// The reserves of full disks: for no delete, for a few, and for all.
const RESERVES_BYTES: [u64; 3] = [0, 400, 100_000];
/// Most changes of rules in one scenario.
const RULES_MAX: usize = 8;

/// The thresholds from which a scenario draws, and their names. No document of a scenario reaches those of a real node, so only the
/// tiny ones test all forms. Automerge alone tests the reference that the other forms fall back to.
pub const THRESHOLDS: [(&str, Thresholds); 3] = [
    ("default thresholds", Thresholds::DEFAULT),
    ("tiny thresholds", Thresholds::TINY),
    ("Automerge alone", Thresholds::AUTOMERGE_ALONE),
];

/// A mesh, and the steps that run on it.
#[derive(Debug)]
pub(super) struct Mesh {
    pub(super) nodes: usize,
    /// Size of the largest formation without gossip.
    pub(super) max_peers: usize,
    pub(super) thresholds: Thresholds,
    /// The network conditions until the faults end.
    pub(super) weather: Weather,
    pub(super) documents: usize,
    /// Pairs of machines that can reach each other.
    pub(super) links: Vec<(usize, usize)>,
    pub(super) steps: Vec<Step>,
    /// The place of each machine. Empty if all are in one place.
    places: Vec<usize>,
    /// The longest commit and the longest read, in milliseconds.
    disk_ms: (u64, u64),
}

pub(super) fn doc(number: usize) -> String {
    format!("d/{number}")
}

impl Mesh {
    /// Draws the mesh of a seed. Of 100 meshes on a network like QUIC, about 91 have up to 8 nodes, 6 up to 16, 2 up to 40, and 1 has
    /// 50. Half of the hostile seeds have 5 nodes instead, usually on a network that is worse than QUIC.
    pub(super) fn draw(run: &Run) -> Self {
        let stream = |purpose: &str| stream(run.seed, format_args!("mesh {purpose}"));
        let is_rough = run.is_hostile() && stream("roughness").random_bool(0.5);
        let rng = &mut stream("size");
        let nodes = match rng.random_range(0..100) {
            _ if is_rough => NAMES.len(),
            0 => 50,
            1..3 => rng.random_range(17..=40),
            3..9 => rng.random_range(9..=16),
            _ => rng.random_range(2..=8),
        };
        let is_large = nodes > MAX_PEERS;
        let turns_count = if is_large { rng.random_range(40..=80) } else { rng.random_range(30..=120) };
        let mut mesh = Self {
            nodes,
            max_peers: if is_rough { usize::MAX / 4 } else { MAX_PEERS },
            thresholds: pick(&mut stream("thresholds"), &THRESHOLDS).1,
            weather: match stream("weather").random_range(0..20) {
                0..16 if is_rough => Weather::rough(),
                _ if is_rough => Weather::calm(),
                0..5 => Weather::calm(),
                5..10 => Weather { latency_ms: 100..=400, ..Weather::streams() },
                _ => Weather::streams(),
            },
            documents: rng.random_range(1..=8),
            links: if is_large { all(nodes) } else { links(&mut stream("links"), nodes) },
            steps: Vec::new(),
            places: Vec::new(),
            disk_ms: (rng.random_range(1..=100), rng.random_range(0..=50)),
        };
        let rng = &mut stream("steps");
        mesh.steps = (0..turns_count).flat_map(|_| [mesh.step(rng, is_rough), pause(rng)]).collect();
        mesh.add_rules(&mut stream("rules"));
        mesh.add_evictions(&mut stream("evictions"));
        mesh.add_full_disks(&mut stream("full disks"));
        let rng = &mut stream("places");
        if !is_rough && rng.random_bool(0.5) {
            let count = rng.random_range(2..=3);
            mesh.places = (0..nodes).map(|_| rng.random_range(0..count)).collect();
        }
        mesh
    }

    /// Returns whether connections keep all their frames in order. Scopes rely on that.
    pub(super) fn is_like_quic(&self) -> bool {
        self.weather.lost == 0.0 && self.weather.reordered == 0.0
    }

    pub(super) fn is_large(&self) -> bool {
        self.nodes > self.max_peers
    }

    /// Adds the machines, without their links.
    pub(super) fn add_nodes(&self, world: &mut World) -> Vec<Site> {
        world.set_max_peers(self.max_peers);
        world.set_thresholds(self.thresholds);
        let name = |at: usize| NAMES.get(at).map_or_else(|| format!("node-{at}"), |name| (*name).to_owned());
        let sites = Vec::from_iter((0..self.nodes).map(|at| world.node(&name(at))));
        sites.iter().zip(&self.places).for_each(|(site, place)| world.set_place(&[*site], *place));
        sites
    }

    /// Links the machines, and lets the faults of the network begin.
    pub(super) fn connect(&self, world: &mut World) {
        self.links.iter().for_each(|(a, b)| world.link(Site(*a), Site(*b)));
        world.set_weather(self.weather.clone());
        world.set_disk_ms(self.disk_ms.0, self.disk_ms.1);
    }

    pub(super) fn any_doc(&self, rng: &mut StdRng) -> String {
        doc(rng.random_range(0..self.documents))
    }

    fn step(&self, rng: &mut StdRng, is_rough: bool) -> Step {
        let (site, (a, b), doc) =
            (rng.random_range(0..self.nodes), pick(rng, &self.links), self.any_doc(rng));
        match rng.random_range(0..if is_rough { 100 } else { 111 }) {
            0..52 => Step::Edit(site, doc, pick(rng, &Edit::ALL)),
            52..62 => Step::Delete(site, doc),
            62..69 => Step::Disconnect(a, b),
            69..76 => Step::Heal(a, b),
            76..80 => Step::Break(a, b),
            80..85 => Step::Crash(site),
            85..90 => Step::Restart(site),
            90..92 => Step::Backup(site),
            92..94 => Step::Restore(site),
            94 => Step::FailCommit(site),
            95 => Step::FailAfterCommit(site),
            96..98 => Step::Move(site),
            98..100 => Step::Forget(a, b, rng.random_range(100..10_000)),
            100..103 => Step::Split(rng.random_range(1..self.nodes)),
            103..108 => Step::HealAll,
            _ => Step::Slow(a, b, rng.random_range(SLOW_BYTES_PER_MS)),
        }
    }

    /// Adds changes of rules to half of the scenarios.
    fn add_rules(&mut self, rng: &mut StdRng) {
        if rng.random_bool(0.5) {
            for number in 0..rng.random_range(1..=RULES_MAX) {
                let (at, site) = (rng.random_range(0..=self.steps.len()), rng.random_range(0..self.nodes));
                // Both at once, so that the document can arrive first.
                let steps = [Step::Rule(site, number), Step::Edit(site, self.any_doc(rng), Edit::Field)];
                self.steps.splice(at..at, steps);
            }
        }
    }

    /// Makes nodes evict the documents and take them again, in a third of the scenarios.
    fn add_evictions(&mut self, rng: &mut StdRng) {
        if rng.random_ratio(1, 3) && self.is_like_quic() {
            for _ in 0..rng.random_range(2..=TAKES_MAX) {
                let at = rng.random_range(0..=self.steps.len());
                let site = rng.random_range(0..self.nodes);
                let list = pick(rng, &["other", "other", "d", "*"]).to_owned();
                self.steps.splice(at..at, [Step::Take(site, list), pause(rng)]);
            }
        }
    }

    /// Fills disks for a while, in half of the scenarios.
    fn add_full_disks(&mut self, rng: &mut StdRng) {
        for _ in 0..rng.random_range(1..=FULL_DISKS_MAX) * usize::from(rng.random_bool(0.5)) {
            let (site, at) = (rng.random_range(0..self.nodes), rng.random_range(0..=self.steps.len()));
            self.steps.insert(rng.random_range(at..=self.steps.len()), Step::FreeDisk(site));
            let steps = [
                Step::FillDisk(site, pick(rng, &RESERVES_BYTES)),
                // Both at once, so that the edit makes the first commit of the delete fail.
                Step::Edit(site, self.any_doc(rng), Edit::Field),
                Step::Delete(site, self.any_doc(rng)),
            ];
            self.steps.splice(at..at, steps);
        }
    }
}

fn all(count: usize) -> Vec<(usize, usize)> {
    (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b))).collect()
}

/// Returns a random topology: full mesh, ring, chain, star, or tree with up to one extra link.
fn links(rng: &mut StdRng, count: usize) -> Vec<(usize, usize)> {
    let chain = (1..count).map(|site| (site - 1, site));
    match rng.random_range(0..5) {
        0 => all(count),
        1 if count > 2 => chain.chain([(0, count - 1)]).collect(),
        1 | 2 => chain.collect(),
        3 => (1..count).map(|site| (0, site)).collect(),
        _ => {
            let mut links: Vec<_> = (1..count).map(|site| (rng.random_range(0..site), site)).collect();
            let more = (rng.random_range(0..count - 1), count - 1);
            if !links.contains(&more) {
                links.push(more);
            }
            links
        }
    }
}

fn pause(rng: &mut StdRng) -> Step {
    Step::Wait(match rng.random_range(0..20) {
        0 => rng.random_range(5_000..20_000),
        1..6 => rng.random_range(100..2_000),
        6..12 => rng.random_range(1..50),
        _ => 0,
    })
}
