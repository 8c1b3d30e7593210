//! Runs the faults of a mesh on documents without history, and checks their [properties](crate::rows). It adds expiry, wrong clocks,
//! readers, nodes that are away for months, and copies of disks that are put back.

use peat_mesh_core::latest::HORIZON_MS;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;

use super::mesh::Mesh;
use super::step::Step;
use super::{Report, Run, Scenario, pick};
use crate::site::Site;
use crate::verdict::Violation;
use crate::weather::Weather;
use crate::world::{World, checks};

const YEAR_MS: i64 = 12 * HORIZON_MS as i64;
/// The errors of clocks that NTP keeps right, in milliseconds.
pub(super) const SMALL_ERRORS_MS: [i64; 4] = [0, 700, -3_000, 3_000];
const SMALL_ERROR_MS_MAX: i64 = 3_000;
const CLOCK_ERRORS_MS: [i64; 8] = [0, 700, -3_000, 40_000, -600_000, 7_200_000, 2 * YEAR_MS, -2 * YEAR_MS];
const TTLS_MS: [u64; 4] = [500, 8_000, 90_000, 10 * HORIZON_MS];

/// A step that only a run with rows takes. Its first argument is a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RowStep {
    /// A client adds 20 fields to a row with this ttl, and removes them again.
    Churn(usize, String, Option<u64>),
    /// An admin restores the row that the write with this number has made from an archive.
    RestoreCopy(usize, String, usize),
    /// All nodes meet. Then the first machine is off for three months, while the second one deletes a row.
    AwayForMonths(usize, usize, String),
    /// A node evicts its rows, and is put back on a copy of its disk from before or during the eviction.
    UndoEviction(usize),
    /// A bad GPS fix throws the clock 19 years ahead for a few seconds.
    BadFix(usize),
}

pub(super) struct RowScenario {
    world: World,
    mesh: Mesh,
    sites: Vec<Site>,
    is_hostile: bool,
}

fn row_of(doc: &str) -> String {
    doc.replacen('/', "~/", 1)
}

impl Scenario for RowScenario {
    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn draw(&mut self, turn: usize, rng: &mut StdRng) -> Option<Vec<Step>> {
        let first = match self.mesh.steps.get(turn)? {
            Step::Edit(site, doc, _) => draw_edit(rng, *site, row_of(doc)),
            Step::Delete(site, doc) => Step::Delete(*site, row_of(doc)),
            step => step.clone(),
        };
        let [site, other] = [(); 2].map(|()| rng.random_range(0..self.mesh.nodes));
        let stays_up = self.world.is_up(Site(site)) && first != Step::Crash(site);
        let second = match rng.random_range(0..150) {
            0..3 if self.is_hostile => Some(Step::SetClock(site, pick(rng, &CLOCK_ERRORS_MS))),
            0..3 => stays_up.then(|| Step::SetClock(site, pick(rng, &SMALL_ERRORS_MS))),
            3 => Some(Step::Skip(HORIZON_MS * rng.random_range(1..6) / 2)),
            4 => Some(Step::Rows(RowStep::AwayForMonths(site, other, row_of(&self.mesh.any_doc(rng))))),
            5 if self.is_hostile => Some(Step::Rows(RowStep::UndoEviction(site))),
            6 if self.is_hostile => Some(Step::BackupFor(other, site)),
            7 if self.is_hostile => Some(Step::Rows(RowStep::BadFix(site))),
            _ => None,
        };
        Some([first].into_iter().chain(second).collect())
    }

    fn take(&mut self, number: u32, step: &Step, rng: &mut StdRng) -> Result<(), Violation> {
        let world = &mut self.world;
        match *step {
            Step::Rows(RowStep::Churn(site, ref doc, ttl_ms)) => {
                let names = (0..20).map(|at| format!("_{number}-{at}"));
                world.set_fields(Site(site), doc, names.clone().map(|name| (name, 0)).collect(), ttl_ms);
                world.remove_fields(Site(site), doc, names);
            }
            Step::Rows(RowStep::RestoreCopy(site, ref doc, copy)) => {
                world.merge_old_copy(Site(site), doc, copy)
            }
            Step::Rows(RowStep::AwayForMonths(site, other, ref doc)) => {
                self.leave_for_months(site, other, doc)?
            }
            Step::Rows(RowStep::UndoEviction(site)) => self.undo_eviction(Site(site), rng)?,
            Step::Rows(RowStep::BadFix(site)) => {
                let error_ms = world.machine(Site(site)).clock_error_ms;
                world.set_clock_error_ms(Site(site), 19 * YEAR_MS);
                world.run_for(3_000);
                world.set_clock_error_ms(Site(site), error_ms);
            }
            _ => _ = step.take(number, world),
        }
        self.world.read_on(pick(rng, &self.sites), "d", rng.random_range(0..4));
        Ok(())
    }

    fn finish(&mut self, _: &mut StdRng) -> Result<Option<Report>, Violation> {
        self.meet().map(|()| None)
    }
}

/// Returns a change of a row. Those with even numbers never expire, 1 and 5 always do, and the others sometimes.
fn draw_edit(rng: &mut StdRng, site: usize, doc: String) -> Step {
    let expires = doc.ends_with(['1', '5']) || doc.ends_with(['3', '7']) && rng.random_bool(0.5);
    let (ttl_ms, field) = (expires.then(|| pick(rng, &TTLS_MS)), rng.random_range(0..6));
    match rng.random_range(0..12) {
        0 => Step::Rows(RowStep::RestoreCopy(site, doc, rng.random_range(0..8))),
        1 => Step::Remove(site, doc, field),
        2 => Step::Rows(RowStep::Churn(site, doc, ttl_ms)),
        _ => Step::Set(site, doc, field, ttl_ms),
    }
}

impl RowScenario {
    pub(super) fn new(run: &Run, mut world: World) -> Self {
        let mesh = Mesh::draw(run);
        let sites = mesh.add_nodes(&mut world);
        world.keep_latest(sites[0], "d");
        world.preload(sites[0], [("_tokens/reader".to_owned(), json!({}))]);
        sites[1..].iter().for_each(|site| world.copy_disk(sites[0], *site));
        sites.iter().for_each(|site| world.backup(*site));
        mesh.connect(&mut world);
        world.wait_for_row_acks();
        Self { world, mesh, sites, is_hostile: run.is_hostile() }
    }

    fn leave_for_months(&mut self, site: usize, deleter: usize, doc: &str) -> Result<(), Violation> {
        self.meet()?;
        let world = &mut self.world;
        world.crash(Site(site));
        world.delete_row(Site(deleter), doc);
        world.run_for(3_000);
        world.skip_ms(3 * HORIZON_MS);
        world.set_weather(self.mesh.weather.clone());
        Ok(())
    }

    fn undo_eviction(&mut self, site: Site, rng: &mut StdRng) -> Result<(), Violation> {
        self.meet()?;
        let world = &mut self.world;
        world.note(site, "evicts by mistake");
        world.backup(site);
        world.take(site, "other");
        world.run_for(rng.random_range(0..2_000));
        if rng.random_bool(0.5) {
            world.backup(site);
        }
        world.run_for(rng.random_range(0..20_000));
        world.restore_backup(site);
        world.run_for(20_000);
        self.meet()?;
        self.world.set_weather(self.mesh.weather.clone());
        Ok(())
    }

    /// Ends all faults, and checks the result.
    fn meet(&mut self) -> Result<(), Violation> {
        let (world, sites) = (&mut self.world, &self.sites);
        world.remark("all nodes meet");
        world.set_weather(Weather::calm());
        world.end_outages();
        let mut wrong = sites.clone();
        wrong.retain(|site| world.machine(*site).clock_error_ms.abs() > SMALL_ERROR_MS_MAX);
        if !wrong.is_empty() {
            world.run_until_rows_rest()?;
        }
        for site in wrong {
            world.set_clock_error_ms(site, SMALL_ERROR_MS_MAX * world.machine(site).clock_error_ms.signum());
        }
        world.settle_converged()?;
        sites.iter().try_for_each(|site| world.check_reader(*site, "d"))?;
        checks::check(world)
    }
}
