//! Scenarios with hubs and devices whose invitations are replaced, while links, nodes and disks fail and months pass.
//!
//! 1. A leaf learns nothing of other devices, and no change outside its rights reaches a node. The world checks each frame.
//! 2. What a leaf may write reaches all hubs, and what a hub has reaches the leaves that may read it.
//! 3. No document is deleted that nobody has deleted.
//! 4. A healthy leaf is in sync.

mod checks;

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh_core::DocId;
use peat_mesh_core::latest::{HORIZON_MS, SETTINGS};
use peat_mesh_core::membership::MemberRights;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::fleet::FleetWorld;
use crate::site::{Edit, Site};
use crate::weather::Weather;
use crate::world::{World, parse};

const ROUNDS_COUNT: usize = 3;
const STEPS_COUNT: usize = 40;
/// The names of the devices, and one more prefix.
const PREFIXES: [&str; 4] = ["truck-7", "truck-70", "truck-8", "depot"];
const KEYSPACES: [&str; 4] = ["p~", "p~", "d", "wages"];
/// Longer than the slowest redial, and the pause between two reconciliations of a leaf, in milliseconds.
const SETTLE_MS: u64 = 100_000;

struct FleetScenario {
    fleet: FleetWorld,
    rng: StdRng,
    /// The invitations that each device has had: their rights, and the numbers of their keys.
    invitations: BTreeMap<Site, Vec<(MemberRights, usize)>>,
    docs: Vec<DocId>,
    /// The documents that a client has deleted.
    deleted: BTreeSet<DocId>,
    /// The documents that each disk must still have, unless they are deleted.
    held: BTreeMap<Site, BTreeSet<DocId>>,
}

/// Runs the scenario of a seed. `prints` enables the trace.
///
/// # Errors
/// Returns the first violation.
pub fn play_fleet(seed: u64, prints: bool) -> Result<(), String> {
    let mut scenario = FleetScenario::new(seed, prints);
    let played = (0..ROUNDS_COUNT).try_for_each(|_| scenario.play_round());
    played.map_err(|error| format!("fleet, at {} ms: {error}", scenario.fleet.world.now_ms()))
}

/// Returns rights with any mix of whole collections, prefixes and directions.
fn draw_rights(rng: &mut StdRng, name: &str, is_leaf: bool) -> MemberRights {
    let (mut read, mut write) = (Vec::new(), Vec::new());
    for collection in ["p", "d"] {
        let (own, other) = (format!("{collection}/{name}"), PREFIXES[rng.random_range(0..PREFIXES.len())]);
        let (other, whole) = (format!("{collection}/{other}"), collection.to_owned());
        let both = format!("{own},{other}");
        let (reads, writes) = match rng.random_range(0..12) {
            0..3 => (own.clone(), own),
            3..5 => (both.clone(), both),
            5 => (whole.clone(), whole),
            6 => (both, own),
            7 => (whole, own),
            8 => (other, own),
            9 => (String::new(), [own, both, whole].choose(rng).cloned().unwrap_or_default()),
            10 => ([own, whole].choose(rng).cloned().unwrap_or_default(), String::new()),
            _ => (String::new(), String::new()),
        };
        read.push(reads);
        write.push(writes);
    }
    MemberRights::new(&read.join(","), &write.join(",")).expect("valid rights").leaf(is_leaf)
}

impl FleetScenario {
    fn new(seed: u64, prints: bool) -> Self {
        let (mut world, mut rng) = (World::new(seed), StdRng::seed_from_u64(seed ^ 3));
        if prints {
            world.print_trace();
        }
        world.set_disk_ms(rng.random_range(1..=50), rng.random_range(0..=50));
        let mut fleet = FleetWorld::new(world, rng.random_range(1..=3));
        for setting in ["_tokens/reader".to_owned(), format!("{SETTINGS}/other")] {
            fleet.world.put(fleet.hubs[0], &setting, json!({}));
        }
        fleet.world.run_for(5_000);
        // A hub that loses the settings with its disk would take the rows for another kind of document.
        fleet.hubs.iter().for_each(|hub| fleet.world.backup(*hub));
        let (mut invitations, mut convoy) = (BTreeMap::new(), Vec::new());
        let leaves_part = if rng.random_bool(0.25) { 0.2 } else { 1.0 };
        for name in &PREFIXES[..3] {
            let is_leaf = rng.random_bool(leaves_part);
            let rights = draw_rights(&mut rng, name, is_leaf);
            let device = fleet.add([((*name).to_owned(), rights.clone())])[0];
            if rng.random_bool(0.25) {
                fleet.world.set_place(&[device], 0);
            }
            if !is_leaf {
                fleet.world.leave_nat(device);
                convoy.push(device);
            }
            invitations.insert(device, vec![(rights, 0)]);
        }
        fleet.world.link_all(&convoy);
        fleet.world.run_for(5_000);
        let (docs, deleted, held) = Default::default();
        Self { fleet, rng, invitations, docs, deleted, held }
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.rng).expect("there is a choice").clone()
    }

    fn play_round(&mut self) -> Result<(), String> {
        let weather = self.pick(&[Weather::calm(), Weather::streams()]);
        self.fleet.world.set_weather(weather);
        for _ in 0..STEPS_COUNT {
            if self.rng.random_bool(0.6) {
                self.write();
            } else {
                self.trouble();
            }
            // Short steps end in the middle of handshakes, and long ones have sync checkpoints.
            let ms = self.pick(&[2, 40, 300, 300, 2_000, 2_000, 8_000, 70_000]);
            self.fleet.world.run_for(ms);
            self.check_disks()?;
        }
        let world = &mut self.fleet.world;
        world.remark("the faults end");
        world.set_weather(Weather::calm());
        world.heal_all();
        for site in world.sites() {
            world.set_disk_full(site, false);
            world.restart(site);
        }
        self.settle()
    }

    /// Creates, changes or deletes a document at a node that may do that.
    fn write(&mut self) {
        let site = self.pick(&self.fleet.world.sites());
        let (kind, number, world) = (self.rng.random_range(0..6), self.docs.len(), &mut self.fleet.world);
        let rights = world.machine(site).rights.clone();
        let mut docs: Vec<DocId> = if kind < 3 {
            let ids = |keyspace| PREFIXES.map(|prefix| parse(&format!("{keyspace}/{prefix}:{number}")));
            KEYSPACES.into_iter().flat_map(ids).collect()
        } else {
            self.docs.iter().filter(|doc| world.get(site, doc.as_str()).is_some()).cloned().collect()
        };
        docs.retain(|doc| rights.may_write_document(doc));
        let Some(doc) = docs.choose(&mut self.rng).cloned() else { return };
        world.note(site, &format!("{} {doc:?}", if kind == 5 { "deletes" } else { "writes" }));
        match (kind, doc.is_row()) {
            (5, true) => world.delete_row(site, doc.as_str()),
            (5, false) => _ = world.delete(site, doc.as_str()),
            (_, true) => world.set_fields(site, doc.as_str(), json!({ "at": world.now_ms() }), None),
            (_, false) => _ = world.edit(site, doc.as_str(), Edit::Field),
        }
        match kind {
            0..3 => self.docs.push(doc),
            5 => _ = self.deleted.insert(doc),
            _ => {}
        }
    }

    fn trouble(&mut self) {
        let (hub, device) = (self.pick(&self.fleet.hubs.clone()), self.pick(&self.fleet.devices.clone()));
        let (site, (a, b)) = (self.pick(&[hub, device]), self.pick(&self.fleet.world.links()));
        let (kind, world) = (self.rng.random_range(0..20), &mut self.fleet.world);
        world.remark(&format!(
            "trouble {kind} with {}, {} or {}",
            world.name(site),
            world.name(a),
            world.name(b)
        ));
        match kind {
            0 | 1 => world.cut(a, b),
            2 => world.heal_all(),
            3 => world.break_connections(a, b),
            4 => world.crash(site),
            5 | 6 => world.sites().into_iter().for_each(|site| world.restart(site)),
            7 => world.backup(site),
            8 => world.backup_for(hub, *self.fleet.hubs.choose(&mut self.rng).unwrap_or(&hub)),
            9 | 10 => {
                world.restore_backup(site);
                self.held.remove(&site);
            }
            11 => world.set_disk_full(hub, self.rng.random()),
            12 => world.fail_after_next_commit(site),
            13 | 14 => world.skip_ms(2 * HORIZON_MS),
            15 => self.remove_hidden(device),
            _ => self.replace_invitation(device),
        }
    }

    /// Gives a device an earlier invitation, or one with other rights and any key.
    fn replace_invitation(&mut self, device: Site) {
        let mut invitations = self.invitations[&device].clone();
        let (mut rights, mut key_number) = self.pick(&invitations);
        if self.rng.random_bool(0.7) {
            rights = draw_rights(&mut self.rng, self.fleet.world.name(device), rights.is_leaf());
            key_number = self.pick(&[key_number, invitations.len()]);
            invitations.push((rights.clone(), key_number));
        }
        let line = format!("gets key {key_number}, reads {} and writes {}", rights.read(), rights.write());
        self.fleet.world.note(device, &line);
        self.fleet.invite(device, rights, key_number);
        self.invitations.insert(device, invitations);
    }

    fn remove_hidden(&mut self, device: Site) {
        let world = &mut self.fleet.world;
        world.remove_hidden(device);
        world.run_for(2_000);
        world.take(device, "*");
        let rights = &world.machine(device).rights;
        let is_kept = |doc: &DocId| rights.may_read_document(doc) || rights.may_write_document(doc);
        self.held.entry(device).or_default().retain(is_kept);
    }
}
