//! Creates random scenarios from seeds.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{NAMES, Script, Step};
use crate::site::Edit;
use crate::weather::Weather;

/// The default of a real node.
const MAX_PEERS: usize = 16;
/// Speeds of slow links, in bytes per millisecond: from a poor radio to a poor DSL line.
const SLOW_BYTES_PER_MS: std::ops::RangeInclusive<u64> = 2..=100;

impl Script {
    /// Creates a scenario with 5 nodes on a network that is worse than QUIC.
    #[must_use]
    pub fn random(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = NAMES.len();
        let links = links(&mut rng, nodes);
        let documents = rng.random_range(1..=8);
        let count = rng.random_range(30..=120);
        let steps = (0..count).flat_map(|_| step(&mut rng, nodes, &links, documents)).collect();
        let weather = if rng.random_bool(0.8) { Weather::rough() } else { Weather::calm() };
        let max_peers = usize::MAX / 4;
        Self {
            seed,
            nodes,
            max_peers,
            thresholds: super::thresholds(seed),
            weather,
            documents,
            links,
            steps,
            old_nodes: 0,
            places: Vec::new(),
        }
        .with_rules()
        .with_evictions()
        .with_full_disks()
    }

    /// Creates a scenario with 2 to 50 nodes on a network like QUIC. Of 100 consecutive seeds, 91 have up to 8 nodes, 6
    /// up to 16, 2 up to 40, and 1 has 50.
    #[must_use]
    pub fn scaled(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ SCALED);
        let nodes = match seed % 100 {
            7 => 50,
            28 | 78 => rng.random_range(17..=40),
            11 | 22 | 33 | 44 | 55 | 66 => rng.random_range(9..=16),
            _ => rng.random_range(2..=8),
        };
        Self::of(seed, nodes, &mut rng)
    }

    fn of(seed: u64, nodes: usize, rng: &mut StdRng) -> Self {
        let is_large = nodes > MAX_PEERS;
        let links = if is_large { all(nodes) } else { links(rng, nodes) };
        let documents = rng.random_range(1..=8);
        let count = if is_large { rng.random_range(40..=80) } else { rng.random_range(30..=120) };
        let steps = (0..count).flat_map(|_| stream_step(rng, nodes, &links, documents)).collect();
        let weather = match rng.random_range(0..4) {
            0 => Weather::calm(),
            1 => Weather { latency_ms: 100..=400, ..Weather::streams() },
            _ => Weather::streams(),
        };
        Self {
            seed,
            nodes,
            max_peers: MAX_PEERS,
            thresholds: super::thresholds(seed),
            weather,
            documents,
            links,
            steps,
            old_nodes: 0,
            places: Vec::new(),
        }
        .with_rules()
        .with_evictions()
        .with_full_disks()
        .with_places()
    }

    /// Makes nodes evict the documents and take them again, in a third of the scenarios. Has random numbers of its own.
    fn with_evictions(mut self) -> Self {
        let mut rng = StdRng::seed_from_u64(self.seed ^ EVICTED);
        // A scope needs a connection that loses and repeats no frame.
        if rng.random_ratio(1, 3) && self.weather.lost == 0.0 && self.weather.reordered == 0.0 {
            for _ in 0..rng.random_range(2..=TAKES_MAX) {
                let (at, site) = (
                    rng.random_range(0..=self.steps.len()),
                    rng.random_range(0..self.nodes - self.old_nodes),
                );
                let list = ["other", "other", "d", "*"][rng.random_range(0..4)];
                self.steps.splice(at..at, [Step::Take(site, list), pause(&mut rng)]);
            }
        }
        self
    }

    /// Fills disks for a while, in half of the scenarios. Has random numbers of its own.
    fn with_full_disks(mut self) -> Self {
        let mut rng = StdRng::seed_from_u64(self.seed ^ FILLED);
        for _ in 0..rng.random_range(1..=FULL_DISKS_MAX) * usize::from(rng.random_bool(0.5)) {
            let (site, at) = (rng.random_range(0..self.nodes), rng.random_range(0..=self.steps.len()));
            self.steps.insert(rng.random_range(at..=self.steps.len()), Step::FreeDisk(site));
            // Both at once, so that the edit makes the first commit of the delete fail.
            let [edited, deleted] = [(); 2].map(|()| rng.random_range(0..self.documents));
            let writes = [Step::Edit(site, edited, Edit::Field), Step::Delete(site, deleted)];
            let reserve_bytes = RESERVES_BYTES[rng.random_range(0..RESERVES_BYTES.len())];
            self.steps.splice(at..at, [Step::FillDisk(site, reserve_bytes)].into_iter().chain(writes));
        }
        self
    }

    /// Spreads the machines of half of the scenarios over 2 or 3 places. Has random numbers of its own.
    fn with_places(mut self) -> Self {
        let mut rng = StdRng::seed_from_u64(self.seed ^ PLACED);
        if rng.random_bool(0.5) {
            let count = rng.random_range(2..=3);
            self.places = (0..self.nodes).map(|_| rng.random_range(0..count)).collect();
        }
        self
    }

    /// Adds changes of rules to half of the scenarios, and an old node to some of these. Has random numbers of its own.
    fn with_rules(mut self) -> Self {
        let mut rng = StdRng::seed_from_u64(self.seed ^ RULED);
        if rng.random_bool(0.5) {
            // Documents of an old node come after their rules only if no frame is lost, and no second old node passes them on.
            let is_like_quic = self.weather.lost == 0.0 && self.weather.reordered == 0.0;
            let may_be_old = is_like_quic && self.nodes <= self.max_peers;
            self.old_nodes = usize::from(rng.random_bool(0.4) && may_be_old);
            for number in 0..rng.random_range(1..=RULES_MAX) {
                let at = rng.random_range(0..=self.steps.len());
                let (site, doc) = (rng.random_range(0..self.nodes), rng.random_range(0..self.documents));
                // Both at once, so that the document can arrive first.
                self.steps.splice(at..at, [Step::Rule(site, number), Step::Edit(site, doc, Edit::Field)]);
            }
        }
        self
    }
}

/// Most changes of the taken collections in one scenario.
const TAKES_MAX: usize = 16;
/// Gives `with_evictions` other random numbers than the rest of the scenario.
const EVICTED: u64 = 0x0e51_c7ed;

/// Most disks that fill up in one scenario.
const FULL_DISKS_MAX: usize = 3;
/// The reserves of full disks: for no delete, for a few, and for all.
const RESERVES_BYTES: [u64; 3] = [0, 400, 100_000];
/// Gives `with_full_disks` other random numbers than the rest of the scenario.
const FILLED: u64 = 0x0f11_1ed0;

/// Most changes of rules in one scenario.
const RULES_MAX: usize = 8;
/// Gives `with_rules` other random numbers than the rest of the scenario.
const RULED: u64 = 0x0a0b_1e5e;

/// Gives `with_places` other random numbers than the rest of the scenario.
const PLACED: u64 = 0x0091_aced;
/// Gives `scaled` other random numbers than `random` for the same seed.
const SCALED: u64 = 0x5ca1_ed00;

fn all(count: usize) -> Vec<(usize, usize)> {
    (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b))).collect()
}

/// Returns a random topology: full mesh, ring, chain, star, or tree with up to one extra link.
fn links(rng: &mut StdRng, count: usize) -> Vec<(usize, usize)> {
    let chain = (1..count).map(|site| (site - 1, site));
    match rng.random_range(0..5) {
        0 => all(count),
        1 if count > 2 => chain.chain([(0, count - 1)]).collect(),
        1 => chain.collect(),
        2 => chain.collect(),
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

fn step(rng: &mut StdRng, nodes: usize, links: &[(usize, usize)], documents: usize) -> Vec<Step> {
    let site = rng.random_range(0..nodes);
    let (a, b) = links[rng.random_range(0..links.len())];
    let doc = rng.random_range(0..documents);
    let pause = pause(rng);
    let step = match rng.random_range(0..100) {
        0..52 => Step::Edit(site, doc, Edit::ALL[rng.random_range(0..Edit::ALL.len())]),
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
        _ => Step::Forget(a, b, rng.random_range(100..10_000)),
    };
    vec![step, pause]
}

fn pause(rng: &mut StdRng) -> Step {
    match rng.random_range(0..20) {
        0 => Step::Run(rng.random_range(5_000..20_000)),
        1..6 => Step::Run(rng.random_range(100..2_000)),
        6..12 => Step::Run(rng.random_range(1..50)),
        _ => Step::Run(0),
    }
}

/// Returns a random step like [`step`], or one for the whole mesh or a slow link.
fn stream_step(rng: &mut StdRng, nodes: usize, links: &[(usize, usize)], documents: usize) -> Vec<Step> {
    let (a, b) = links[rng.random_range(0..links.len())];
    let special = match rng.random_range(0..100) {
        0..3 => Step::Split(rng.random_range(1..nodes)),
        3..7 => Step::HealAll,
        7..10 => Step::Slow(a, b, rng.random_range(SLOW_BYTES_PER_MS)),
        _ => return step(rng, nodes, links, documents),
    };
    vec![special, pause(rng)]
}
