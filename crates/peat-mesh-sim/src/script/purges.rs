//! Runs the faults of a mesh while admins erase, cut and purge its documents, and retention deletes and purges them. Later edits reuse
//! their ids.
//!
//! The ledger checks each commit. Also, traffic ends, and an older node gets no marker, syncs other collections, and converges after its upgrade.

use std::collections::BTreeSet;

use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::membership::{Capabilities, Keyring};
use rand::RngExt;
use rand::rngs::StdRng;

use super::history::CONVERGED_MS_MAX_LARGE;
use super::mesh::{Mesh, doc};
use super::step::Step;
use super::{Report, Run, Scenario, pick};
use crate::site::{Edit, Site};
use crate::verdict::{Promise, Violation};
use crate::weather::Weather;
use crate::world::{World, checks};

/// The kinds of purges, by their frequency.
pub(super) const KINDS: [MarkerKind; 4] =
    [MarkerKind::Soft, MarkerKind::Soft, MarkerKind::Cut, MarkerKind::Erase];
/// An older node never gets in sync, so it gets this time for the slowest redial and a reconciliation, in milliseconds.
const OLDER_SYNC_MS: u64 = 60_000;
/// Longer than the first reconciliation of a new connection, in milliseconds.
const FIRST_SYNC_MS: u64 = 10_000;
/// A reserve for the deletes and the markers of all documents, in bytes.
const RESERVE_BYTES: u64 = 100_000;

pub(super) struct PurgeScenario {
    world: World,
    mesh: Mesh,
    /// An additional node of version 0.2 or 0.3.
    older: Option<Site>,
    kinds: &'static [MarkerKind],
    has_retention: bool,
}

/// Returns the steps that purge a document with any of these kinds. A soft marker mostly follows a new delete.
pub(super) fn draw_purge(rng: &mut StdRng, site: usize, doc: String, kinds: &[MarkerKind]) -> Vec<Step> {
    let kind = pick(rng, kinds);
    let delete = (kind == MarkerKind::Soft && rng.random_bool(0.7)).then(|| Step::Delete(site, doc.clone()));
    delete.into_iter().chain([Step::Purge(site, doc, kind)]).collect()
}

/// Returns the steps that let a node walk, and that sometimes set the retention of the collection `d` first.
pub(super) fn draw_walk(rng: &mut StdRng, world: &World, site: usize) -> Vec<Step> {
    let is_set = world.get(Site(site), "_retention/d").is_none() || rng.random_bool(0.1);
    let policy = is_set.then(|| Step::Retain(site, rng.random_range(1..=3), rng.random_range(1..=3)));
    policy.into_iter().chain([Step::Walk(site, rng.random_range(0..=3))]).collect()
}

impl Scenario for PurgeScenario {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn draw(&mut self, turn: usize, rng: &mut StdRng) -> Option<Vec<Step>> {
        let mut steps = vec![self.mesh.steps.get(turn)?.clone()];
        let (site, doc) = (rng.random_range(0..self.mesh.nodes), self.mesh.any_doc(rng));
        match (rng.random_range(0..96), self.older) {
            (0..12, _) => steps.extend(draw_purge(rng, site, doc, self.kinds)),
            (12..16, Some(older)) => steps.push(Step::Edit(older.0, doc, Edit::Field)),
            (16..28, _) if self.has_retention => steps.extend(draw_walk(rng, &self.world, site)),
            (28, _) if self.mesh.is_like_quic() => steps.push(Step::Downgrade(site, rng.random_range(5..=6))),
            _ => {}
        }
        Some(steps)
    }

    fn take(&mut self, number: u32, step: &Step, _: &mut StdRng) -> Result<(), Violation> {
        step.take(number, &mut self.world);
        checks::check_step(&mut self.world, number)
    }

    fn finish(&mut self, rng: &mut StdRng) -> Result<Option<Report>, Violation> {
        let world = &mut self.world;
        world.set_weather(Weather::calm());
        world.end_disk_failures();
        world.end_outages();
        if let Some(older) = self.older {
            check_other_collections(world, Site(0), older)?;
            world.set_capabilities(older, Capabilities::ALL);
        }
        world.settle_converged()?;
        world.check_idle()?;
        checks::check(world)?;
        if self.has_retention {
            self.check_retention_on_full_disk(Site(rng.random_range(0..self.mesh.nodes)))?;
        }
        Ok(None)
    }
}

impl PurgeScenario {
    pub(super) fn new(run: &Run, mut world: World) -> Self {
        let (mesh, rng) = (Mesh::draw(run), &mut run.stream("older node"));
        let sites = mesh.add_nodes(&mut world);
        let has_older = run.is_hostile() && mesh.is_like_quic() && (rng.random_bool(0.5) || mesh.is_large());
        let older = has_older.then(|| world.node("older"));
        let secret = Keyring::of_secret(&[1; 32]).to_text();
        for site in world.sites() {
            world.set_secret(site, &secret);
        }
        if let Some(older) = older {
            let capabilities =
                if rng.random_bool(0.7) { Capabilities::VERSION_0_3 } else { Capabilities::NONE };
            world.set_capabilities(older, capabilities);
            sites.iter().for_each(|site| world.link(*site, older));
        }
        mesh.connect(&mut world);
        world.wait_for_all_acks();
        // Retention alone must drop no edit.
        let kinds = if run.stream("kinds").random_bool(0.25) { &KINDS[..1] } else { &KINDS[..] };
        Self { world, mesh, older, kinds, has_retention: run.stream("retention").random_bool(0.5) }
    }

    /// Checks that retention deletes and purges all documents at a node whose disk is full, and that all nodes follow.
    fn check_retention_on_full_disk(&mut self, site: Site) -> Result<(), Violation> {
        let (world, docs) = (&mut self.world, Vec::from_iter((0..self.mesh.documents).map(doc)));
        Step::Retain(site.0, 1, 1).take(0, world);
        docs.iter().for_each(|doc| _ = world.edit(site, doc, Edit::Field));
        world.run_until_converged(CONVERGED_MS_MAX_LARGE)?;
        world.fill_disk(site, RESERVE_BYTES);
        // One walk notes the time of a change, and the next one finds it due. That is so for the edits, and then for the deletes.
        for _ in 0..4 {
            Step::Walk(site.0, 1).take(0, world);
            world.run_for(FIRST_SYNC_MS);
        }
        if let Some(doc) =
            docs.iter().find(|doc| world.get(site, doc).is_some() || world.marks(site, doc).is_empty())
        {
            let text = format!("retention has not purged {doc} on the full disk of {}", world.name(site));
            return Err(Promise::Erasure.broken(text));
        }
        world.store(site).free_disk();
        world.run_until_converged(CONVERGED_MS_MAX_LARGE)?;
        checks::check(world)
    }
}

/// Checks that new collections cross between an older node and the others, and nothing else does after that.
fn check_other_collections(world: &mut World, newer: Site, older: Site) -> Result<(), Violation> {
    let has_mirrors = world.machine(older).capabilities().has(Capabilities::MIRRORS);
    let docs = ["down/1", if has_mirrors { "up/1" } else { "down/2" }];
    world.run_for(OLDER_SYNC_MS);
    world.edit(newer, docs[0], Edit::Field);
    world.edit(older, docs[1], Edit::Field);
    world.run_for(2 * OLDER_SYNC_MS);
    for site in world.sites() {
        if let Some(doc) = docs.iter().find(|doc| world.get(site, doc).is_none()) {
            let text = format!("{doc} does not reach {} before the upgrade", world.name(site));
            return Err(Promise::Delivery.broken(text));
        }
    }
    // In a large formation, the older node finds no neighbor, and tries one node after the other. Each gets its purged changes once.
    let synced = |world: &World| {
        Vec::from_iter(world.peers(older).iter().filter(|it| it.sync.in_sync).map(|it| it.peer))
    };
    let mut met = BTreeSet::from_iter(synced(world));
    loop {
        let (met_count, idle) = (met.len(), world.check_idle());
        world.run_for(FIRST_SYNC_MS);
        met.extend(synced(world));
        if met.len() == met_count {
            return idle;
        }
    }
}
