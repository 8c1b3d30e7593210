//! Runs the faults of a mesh while admins erase, cut and purge its documents, and retention deletes and purges them. Later edits reuse
//! their ids.
//!
//! The ledger checks each commit. The traffic must also end.

use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::membership::Keyring;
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
/// Longer than the first reconciliation of a new connection, in milliseconds.
const FIRST_SYNC_MS: u64 = 10_000;
/// A reserve for the deletes and the markers of all documents, in bytes.
const RESERVE_BYTES: u64 = 100_000;

pub(super) struct PurgeScenario {
    world: World,
    mesh: Mesh,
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
        match rng.random_range(0..8) {
            0 => steps.extend(draw_purge(rng, site, doc, self.kinds)),
            1 if self.has_retention => steps.extend(draw_walk(rng, &self.world, site)),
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
        let mesh = Mesh::draw(run);
        mesh.add_nodes(&mut world);
        let secret = Keyring::of_secret(&[1; 32]).to_text();
        for site in world.sites() {
            world.set_secret(site, &secret);
        }
        mesh.connect(&mut world);
        world.wait_for_all_acks();
        // Retention alone must drop no edit.
        let kinds = if run.stream("kinds").random_bool(0.25) { &KINDS[..1] } else { &KINDS[..] };
        Self { world, mesh, kinds, has_retention: run.stream("retention").random_bool(0.5) }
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
