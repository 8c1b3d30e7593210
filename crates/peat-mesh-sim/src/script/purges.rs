//! Runs a scenario while admins erase, cut and purge its documents, and retention deletes and purges them. Its later edits reuse their ids.
//!
//! The ledger checks each commit. Also, traffic ends, and an older node gets no marker, syncs other collections, and converges after its upgrade.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::membership::{Capabilities, Keyring};
use peat_mesh_core::retention::RetentionPolicy;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::play::{CONVERGED_MS_MAX_LARGE, take_step};
use super::{Script, name};
use crate::site::{Edit, Site};
use crate::weather::Weather;
use crate::world::{OmittedRule, World, checks};

/// The kinds of purges, by their frequency.
pub(super) const KINDS: [MarkerKind; 4] =
    [MarkerKind::Soft, MarkerKind::Soft, MarkerKind::Cut, MarkerKind::Erase];
/// Longer than the slowest redial and a reconciliation, in milliseconds.
const SETTLE_MS: u64 = 60_000;
/// Longer than the first reconciliation of a new connection, in milliseconds.
const FIRST_SYNC_MS: u64 = 10_000;

const HOUR: Duration = Duration::from_secs(3_600);
/// A reserve for the deletes and the markers of all documents, in bytes.
const RESERVE_BYTES: u64 = 100_000;

/// Runs a scenario with purge markers. `prints` enables the trace.
///
/// # Errors
/// Returns the violations, one per line. A panic is a violation, too.
pub fn play_purges(script: &Script, omitted: Option<OmittedRule>, prints: bool) -> Result<(), String> {
    let mut world = World::new(script.seed);
    if prints {
        world.print_trace();
    }
    if let Some(rule) = omitted {
        world.omit(rule);
    }
    let played = catch_unwind(AssertUnwindSafe(|| play_through(&mut world, script)));
    let played = played.unwrap_or_else(|_| Err("a node panicked; the message is above".to_owned()));
    played.map_err(|error| format!("with purges, at {} ms: {error}", world.now_ms()))
}

fn play_through(world: &mut World, script: &Script) -> Result<(), String> {
    let rng = &mut StdRng::seed_from_u64(script.seed ^ 4);
    let (sites, older) = build(world, rng, script);
    // Retention alone must drop no edit.
    let kinds = if rng.random_bool(0.25) { &KINDS[..1] } else { &KINDS[..] };
    let has_retention = rng.random_bool(0.5);
    for (number, step) in script.steps.iter().enumerate() {
        world.remark(&step.to_string());
        take_step(world, &sites, step);
        let site = sites[rng.random_range(0..sites.len())];
        let doc = format!("d/{}", rng.random_range(0..script.documents));
        match (rng.random_range(0..24), older) {
            (0..3, _) => world.purge_at_random(rng, site, &doc, kinds),
            (3, Some(older)) => _ = world.edit(older, &doc, Edit::Field),
            (4..7, _) if has_retention => walk_at_random(world, rng, site),
            _ => {}
        }
        checks::check_step(world, number).map_err(|error| format!("after step {number}, {step}: {error}"))?;
    }
    world.remark("the faults end");
    world.heal_all();
    world.set_weather(Weather::calm());
    for site in &sites {
        world.store(*site).end_failures();
        world.store(*site).free_disk();
        world.restart(*site);
        world.take(*site, "*");
    }
    if let Some(older) = older {
        check_other_collections(world, sites[0], older)?;
        world.set_capabilities(older, Capabilities::ALL);
    }
    world.run_until_converged(CONVERGED_MS_MAX_LARGE)?;
    world.run_for(SETTLE_MS);
    world.check_idle()?;
    checks::check(world)?;
    if has_retention {
        check_retention_on_full_disk(world, sites[rng.random_range(0..sites.len())], script.documents)?;
    }
    Ok(())
}

/// Sets the retention of the collection `d` at a node, or lets the node walk.
pub(super) fn walk_at_random(world: &mut World, rng: &mut StdRng, site: Site) {
    if world.get(site, "_retention/d").is_none() || rng.random_bool(0.1) {
        let [deleted, purged] = [(); 2].map(|()| HOUR * rng.random_range(1..=3));
        world.set_retention(site, "d", RetentionPolicy::default().delete_after(deleted).purge_after(purged));
    }
    world.walk_retention(site, HOUR * rng.random_range(0..=3));
}

/// Checks that retention deletes and purges all documents at a node whose disk is full, and that all nodes follow.
fn check_retention_on_full_disk(world: &mut World, site: Site, documents: usize) -> Result<(), String> {
    let docs: Vec<String> = (0..documents).map(|number| format!("d/{number}")).collect();
    world.set_retention(site, "d", RetentionPolicy::default().delete_after(HOUR).purge_after(HOUR));
    docs.iter().for_each(|doc| _ = world.edit(site, doc, Edit::Field));
    world.run_until_converged(CONVERGED_MS_MAX_LARGE)?;
    world.fill_disk(site, RESERVE_BYTES);
    // One walk notes the time of a change, and the next one finds it due. That is so for the edits, and then for the deletes.
    for _ in 0..4 {
        world.walk_retention(site, HOUR);
        world.run_for(FIRST_SYNC_MS);
    }
    if let Some(doc) =
        docs.iter().find(|doc| world.get(site, doc).is_some() || world.marks(site, doc).is_empty())
    {
        return Err(format!("retention has not purged {doc} on the full disk of {}", world.name(site)));
    }
    world.store(site).free_disk();
    world.run_until_converged(CONVERGED_MS_MAX_LARGE)?;
    checks::check(world)
}

/// Returns the nodes of the script, and in some scenarios an additional one of version 0.2 or 0.3.
fn build(world: &mut World, rng: &mut StdRng, script: &Script) -> (Vec<Site>, Option<Site>) {
    world.set_max_peers(script.max_peers);
    world.set_thresholds(script.thresholds);
    let sites: Vec<Site> = (0..script.nodes).map(|number| world.node(&name(number))).collect();
    // A scope needs a connection that loses no frame.
    let is_like_quic = script.weather.lost == 0.0 && script.weather.reordered == 0.0;
    let has_older = is_like_quic && (rng.random_bool(0.5) || script.nodes > script.max_peers);
    let older = has_older.then(|| world.node("older"));
    let secret = Keyring::of_secret(&[1; 32]).to_text();
    for site in world.sites() {
        world.set_secret(site, &secret);
    }
    for (site, place) in sites.iter().zip(&script.places) {
        world.set_place(&[*site], *place);
    }
    for (a, b) in &script.links {
        world.link(sites[*a], sites[*b]);
    }
    if let Some(older) = older {
        let capabilities = if rng.random_bool(0.7) { Capabilities::VERSION_0_3 } else { Capabilities::NONE };
        world.set_capabilities(older, capabilities);
        sites.iter().for_each(|site| world.link(*site, older));
    }
    world.wait_for_all_acks();
    world.set_weather(script.weather.clone());
    world.set_disk_ms(rng.random_range(1..=100), rng.random_range(0..=50));
    (sites, older)
}

/// Checks that new collections cross between an older node and the others, and nothing else does after that.
fn check_other_collections(world: &mut World, newer: Site, older: Site) -> Result<(), String> {
    let has_mirrors = world.machine(older).capabilities().has(Capabilities::MIRRORS);
    let docs = ["down/1", if has_mirrors { "up/1" } else { "down/2" }];
    world.run_for(SETTLE_MS);
    world.edit(newer, docs[0], Edit::Field);
    world.edit(older, docs[1], Edit::Field);
    world.run_for(2 * SETTLE_MS);
    for site in world.sites() {
        if let Some(doc) = docs.iter().find(|doc| world.get(site, doc).is_none()) {
            return Err(format!("{doc} does not reach {} before the upgrade", world.name(site)));
        }
    }
    // In a large formation, the older node finds no neighbor, and tries one node after the other. Each gets its purged changes once.
    let links_count = |world: &World| world.peers(older).iter().filter(|view| view.sync.in_sync).count();
    loop {
        let before = links_count(world);
        let idle = world.check_idle();
        world.run_for(FIRST_SYNC_MS);
        if links_count(world) <= before {
            return idle;
        }
    }
}
