//! Runs the faults of a scenario on documents without history, and adds expiry, wrong clocks, readers, nodes that are away for months, and
//! copies of disks that are put back.

use std::panic::{AssertUnwindSafe, catch_unwind};

use peat_mesh_core::latest::HORIZON_MS;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::play::{CONVERGED_MS_MAX_LARGE, take_step};
use super::{Script, Step, name};
use crate::site::Site;
use crate::weather::Weather;
use crate::world::{World, checks};

const YEAR_MS: i64 = 12 * HORIZON_MS as i64;
const CLOCK_ERRORS_MS: [i64; 8] = [0, 700, -3_000, 40_000, -600_000, 7_200_000, 2 * YEAR_MS, -2 * YEAR_MS];
const TTLS_MS: [u64; 4] = [500, 8_000, 90_000, 10 * HORIZON_MS];

/// Runs a scenario with rows, and checks the [properties](crate::rows). `prints` enables the trace.
///
/// # Errors
/// Returns the violations, one per line. A panic is a violation, too.
pub fn play_rows(script: &Script, prints: bool) -> Result<(), String> {
    let mut world = World::new(script.seed);
    if prints {
        world.print_trace();
    }
    let played = catch_unwind(AssertUnwindSafe(|| play_through(&mut world, script)));
    let played = played.unwrap_or_else(|_| Err("a node panicked; the message is above".to_owned()));
    played.map_err(|error| format!("with rows: {error}"))
}

fn play_through(world: &mut World, script: &Script) -> Result<(), String> {
    let rng = &mut StdRng::seed_from_u64(script.seed ^ 3);
    world.set_max_peers(script.max_peers);
    let sites: Vec<Site> = (0..script.nodes).map(|number| world.node(&name(number))).collect();
    sites.iter().zip(&script.places).for_each(|(site, place)| world.set_place(&[*site], *place));
    world.keep_latest(sites[0], "d");
    world.preload(sites[0], [("_tokens/reader".to_owned(), json!({}))]);
    sites[1..].iter().for_each(|site| world.copy_disk(sites[0], *site));
    sites.iter().for_each(|site| world.backup(*site));
    if script.old_nodes > 0 || script.nodes > script.max_peers {
        // An additional node, because rows do not pass through it.
        let old = world.node("old");
        world.downgrade(old);
        sites.iter().for_each(|site| world.link(*site, old));
    }
    script.links.iter().for_each(|(a, b)| world.link(sites[*a], sites[*b]));
    world.wait_for_row_acks();
    world.set_weather(script.weather.clone());
    world.set_disk_ms(rng.random_range(1..=100), rng.random_range(0..=50));
    for (number, step) in script.steps.iter().enumerate() {
        world.remark(&step.to_string());
        match step {
            Step::Edit(site, doc, _) => edit(world, rng, sites[*site], *doc, number),
            Step::Delete(site, doc) => world.delete_row(sites[*site], &format!("d~/{doc}")),
            _ => _ = take_step(world, &sites, step),
        }
        let site = sites[rng.random_range(0..sites.len())];
        world.read_on(site, "d", number % 4);
        match rng.random_range(0..150) {
            0..3 => {
                world.set_clock_error_ms(site, CLOCK_ERRORS_MS[rng.random_range(0..CLOCK_ERRORS_MS.len())])
            }
            3 => world.skip_ms(HORIZON_MS * rng.random_range(1..6) / 2),
            4 => {
                meet(world, &sites)?;
                world.remark(&format!("{} is away for months", world.name(site)));
                world.crash(site);
                let other = sites[rng.random_range(0..sites.len())];
                world.delete_row(other, &format!("d~/{}", rng.random_range(0..script.documents)));
                world.run_for(3_000);
                world.skip_ms(3 * HORIZON_MS);
                world.set_weather(script.weather.clone());
            }
            5 => {
                undo_eviction(world, rng, &sites, site, script.nodes <= script.max_peers)?;
                world.set_weather(script.weather.clone());
            }
            7 => {
                let error_ms = world.machine(site).clock_error_ms;
                world.set_clock_error_ms(site, 19 * YEAR_MS);
                world.run_for(3_000);
                world.set_clock_error_ms(site, error_ms);
            }
            6 => world.backup_for(sites[rng.random_range(0..sites.len())], site),
            _ => {}
        }
    }
    meet(world, &sites)
}

/// Changes a document. Those with even numbers never expire, 1 and 5 always do, and the others sometimes.
fn edit(world: &mut World, rng: &mut StdRng, site: Site, doc: usize, number: usize) {
    let expires = doc % 4 == 1 || doc % 4 == 3 && rng.random_bool(0.5);
    let ttl_ms = expires.then(|| TTLS_MS[rng.random_range(0..TTLS_MS.len())]);
    let (doc, field) = (format!("d~/{doc}"), format!("f{}", rng.random_range(0..6)));
    match rng.random_range(0..12) {
        0 => world.merge_old_copy(site, &doc, rng.random_range(0..8)),
        1 => world.remove_fields(site, &doc, [field]),
        2 => {
            let names = (0..20).map(|at| format!("_{number}-{at}"));
            world.set_fields(site, &doc, names.clone().map(|name| (name, 0)).collect(), ttl_ms);
            world.remove_fields(site, &doc, names);
        }
        // A reference to a blob, so that rows have keys in an index.
        _ => world.set_fields(site, &doc, json!({ field: { "$blob": format!("{number:064x}") } }), ttl_ms),
    }
}

/// Evicts the rows of a node, and puts back a copy of its disk from before or during the eviction. `may_be_0_2`: the node meets all
/// its peers, as one of version 0.2 must.
fn undo_eviction(
    world: &mut World,
    rng: &mut StdRng,
    sites: &[Site],
    site: Site,
    may_be_0_2: bool,
) -> Result<(), String> {
    let is_0_2 = may_be_0_2 && rng.random_bool(0.5);
    world.set_vouches(site, !is_0_2);
    meet(world, sites)?;
    world.remark(&format!("{} evicts by mistake; version 0.2: {is_0_2}", world.name(site)));
    world.backup(site);
    world.take(site, "other");
    world.run_for(rng.random_range(0..2_000));
    if !is_0_2 && rng.random_bool(0.5) {
        world.backup(site);
    }
    world.run_for(rng.random_range(0..20_000));
    if is_0_2 {
        world.restore_backup_beside_fingerprints(site);
    } else {
        world.restore_backup(site);
    }
    world.run_for(20_000);
    world.set_vouches(site, true);
    meet(world, sites)
}

/// Ends all faults, and checks the result.
fn meet(world: &mut World, sites: &[Site]) -> Result<(), String> {
    world.remark("all nodes meet");
    world.heal_all();
    world.set_weather(Weather::calm());
    for site in sites {
        world.store(*site).free_disk();
        world.restart(*site);
        world.take(*site, "*");
    }
    if sites.iter().any(|site| world.machine(*site).clock_error_ms.abs() > 3_000) {
        world.run_until_rows_rest()?;
    }
    for site in sites {
        world.set_clock_error_ms(*site, world.machine(*site).clock_error_ms.clamp(-3_000, 3_000));
    }
    world.run_until_converged(CONVERGED_MS_MAX_LARGE)?;
    world.run_for(12_000);
    world.run_until_converged(CONVERGED_MS_MAX_LARGE)?;
    sites.iter().try_for_each(|site| world.check_reader(*site, "d"))?;
    checks::check(world)
}
