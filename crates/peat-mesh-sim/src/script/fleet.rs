//! Scenarios with hubs and devices whose invitations are replaced, while links, nodes and disks fail and months pass.
//!
//! 1. A leaf learns nothing of other devices, and no change outside its rights reaches a node. The world checks each frame.
//! 2. What a leaf may write reaches all hubs, and what a hub has reaches the leaves that may read it.
//! 3. No document is deleted that nobody has deleted.
//! 4. A healthy leaf is in sync.
//! 5. Of what a leaf may only read, it has the hub's version or a later one. It counts exactly the later ones as ahead.
//! 6. A leaf drops these only on order, and never a revocation.
//! 7. A parked leaf brings back no deleted document, and the hubs get its own deletes.
//! 8. A hub that has lost a setting gets no documents of that collection from a leaf that still has it.
//! 9. No hub claims a delivery that did not happen. After the faults, each hub knows which documents each leaf has.
//! 10. All of this also holds after writes have waited for the share of their leaf.
//! 11. A purge marker reaches each device that has its document. Except that of a cut, it also returns from each leaf to the hubs.
//! 12. No write ends before its time, although the clocks of some devices stand still while they are off.
//! 13. A leaf with a sync interval hangs up, and its syncs move all that a lasting connection would.
//!
//! In half of the scenarios, an admin also manages `groups`. In a third, leaves `sleep`.

mod checks;
mod deliveries;
mod groups;
mod lost_settings;
mod parking;
mod purges;
mod removals;
mod sleep;

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh_core::access::BLOCKED;
use peat_mesh_core::latest::{HORIZON_MS, SETTINGS};
use peat_mesh_core::membership::{Capabilities, MemberRights};
use peat_mesh_core::{DocId, Heads};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::fleet::FleetWorld;
use crate::site::{Edit, Site};
use crate::weather::Weather;
use crate::world::{ClockKind, OmittedRule, World, parse};

const ROUNDS_COUNT: usize = 3;
const STEPS_COUNT: usize = 40;
/// The names of the devices, and one more prefix.
const PREFIXES: [&str; 4] = ["truck-7", "truck-70", "truck-8", "depot"];
const KEYSPACES: [&str; 8] = ["p~", "p~", "p~", "d", "d", "wages", BLOCKED, "_repairs"];
/// Shares of leaves in bytes: for no document, for one, for a few, and for all.
const SHARES: [u64; 6] = [0, 400, 800, 1_500, u64::MAX, u64::MAX];
/// The lives of the rows that expire: shorter than a step, than a sleep, and than neither, in milliseconds.
const TTLS_MS: [u64; 3] = [20_000, HORIZON_MS / 4, 100 * HORIZON_MS];
/// 400 days, in milliseconds.
const AWAY_MS: u64 = 400 * 86_400_000;
/// Longer than the slowest redial, and the pause between two reconciliations of a leaf, in milliseconds.
const SETTLE_MS: u64 = 100_000;

struct FleetScenario {
    fleet: FleetWorld,
    rng: StdRng,
    /// The invitations that each device has had: their rights, and the numbers of their keys.
    invitations: BTreeMap<Site, Vec<(MemberRights, usize)>>,
    docs: Vec<DocId>,
    /// The documents that a client has deleted, or given a deadline.
    deleted: BTreeSet<DocId>,
    /// The documents that each disk must still have, unless they are deleted.
    held: BTreeMap<Site, BTreeSet<DocId>>,
    /// The documents that an admin has told a leaf to drop.
    dropped: BTreeSet<(Site, DocId)>,
    /// The versions that each device had in common with its hub when the fleet last settled.
    anchored: BTreeMap<Site, BTreeMap<DocId, Heads>>,
    /// The nodes whose disk may have stored a commit that it reported as failed.
    doubting: BTreeSet<Site>,
    omitted: Option<OmittedRule>,
    /// `None` in a scenario without purge markers.
    purge_rng: Option<StdRng>,
    /// `None` in a scenario in which all leaves stay connected.
    sleep_rng: Option<StdRng>,
    has_groups: bool,
    admin: groups::AdminPast,
}

/// Runs the scenario of a seed. `prints` enables the trace.
///
/// # Errors
/// Returns the first violation.
pub fn play_fleet(seed: u64, omitted: Option<OmittedRule>, prints: bool) -> Result<(), String> {
    let mut scenario = FleetScenario::new(seed, omitted, prints);
    let played = (0..ROUNDS_COUNT).try_for_each(|_| scenario.play_round());
    let played = played.and_then(|()| if scenario.has_groups { scenario.play_slips() } else { Ok(()) });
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
    fn new(seed: u64, omitted: Option<OmittedRule>, prints: bool) -> Self {
        let (mut world, mut rng) = (World::new(seed), StdRng::seed_from_u64(seed ^ 3));
        if prints {
            world.print_trace();
        }
        if let Some(rule) = omitted {
            world.omit(rule);
        }
        world.set_disk_ms(rng.random_range(1..=50), rng.random_range(0..=50));
        let mut fleet = FleetWorld::new(world, rng.random_range(1..=3));
        for setting in ["_tokens/reader", "_schemas/p", "_schemas/other", &format!("{SETTINGS}/other")] {
            fleet.world.put(fleet.hubs[0], setting, json!({}));
        }
        fleet.world.run_for(5_000);
        fleet.hubs.iter().for_each(|hub| fleet.world.backup(*hub));
        // After the backups, so that a restore can lose it.
        fleet.world.set_rule(fleet.hubs[0], "p", 0);
        let (mut invitations, mut convoy) = (BTreeMap::new(), Vec::new());
        let has_groups = match omitted {
            Some(rule) => matches!(rule, OmittedRule::Group(_) | OmittedRule::Reached),
            None => seed % 4 >= 2,
        };
        if has_groups {
            fleet.invite_to_port(groups::FIRST_PORT);
        }
        let leaves_part = if !has_groups && rng.random_bool(0.25) { 0.2 } else { 1.0 };
        for name in &PREFIXES[..3] {
            let is_leaf = rng.random_bool(leaves_part);
            let rights = draw_rights(&mut rng, name, is_leaf);
            let device = fleet.add([((*name).to_owned(), rights.clone())])[0];
            if rng.random_bool(0.25) {
                fleet.world.set_place(&[device], 0);
            }
            let clock =
                [ClockKind::Battery, ClockKind::Stopping, ClockKind::Forgetting][rng.random_range(0..3)];
            fleet.world.set_clock_kind(device, clock);
            if !is_leaf {
                fleet.world.leave_nat(device);
                convoy.push(device);
            }
            invitations.insert(device, vec![(rights, 0)]);
        }
        fleet.world.link_all(&convoy);
        fleet.world.run_for(5_000);
        fleet.world.wait_for_row_acks();
        let (docs, deleted, held, dropped, anchored, doubting, admin) = Default::default();
        let purge_rng = purges::rng_of(seed, omitted);
        if purge_rng.is_some() {
            fleet.world.wait_for_all_acks();
        }
        let mut scenario = Self {
            fleet,
            rng,
            invitations,
            docs,
            deleted,
            held,
            dropped,
            anchored,
            doubting,
            omitted,
            purge_rng,
            sleep_rng: sleep::rng_of(seed, omitted),
            has_groups,
            admin,
        };
        if has_groups {
            scenario.begin_groups();
        }
        scenario
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.rng).expect("there is a choice").clone()
    }

    /// Returns the hubs, and the devices that take part.
    fn nodes(&self) -> Vec<Site> {
        [&self.fleet.hubs[..], &self.fleet.devices].concat()
    }

    fn play_round(&mut self) -> Result<(), String> {
        let weather = self.pick(&[Weather::calm(), Weather::streams()]);
        self.fleet.world.set_weather(weather);
        if self.has_groups {
            self.recall_devices();
        }
        self.begin_sleep();
        // One node goes back to an older version, until the faults end.
        let older = Some(self.pick(&self.fleet.world.sites())).filter(|_| self.rng.random_bool(0.2));
        if let Some(site) = older {
            let is_previous = self.has_groups && self.rng.random_bool(0.8);
            let version = if is_previous {
                self.pick(&[Capabilities::VERSION_0_4, Capabilities::VERSION_0_5])
            } else {
                Capabilities::VERSION_0_3
            };
            self.fleet.world.set_capabilities(site, version);
        }
        for hub in self.fleet.hubs.clone() {
            let bytes = self.pick(&SHARES);
            self.fleet.world.set_leaf_share(hub, bytes);
        }
        for _ in 0..STEPS_COUNT {
            if self.rng.random_bool(0.6) {
                self.write();
            } else {
                self.trouble();
            }
            self.purge();
            self.disturb_sleep();
            if self.has_groups {
                self.manage()?;
            }
            // Short steps end in the middle of handshakes, and long ones have sync checkpoints.
            let ms = self.pick(&[2, 40, 300, 300, 2_000, 2_000, 8_000, 70_000]);
            self.fleet.world.run_for(ms);
            self.check_disks()?;
            self.check_claims()?;
        }
        let world = &mut self.fleet.world;
        world.remark("the faults end");
        world.set_weather(Weather::calm());
        world.heal_all();
        for site in world.sites() {
            world.set_disk_failing(site, false);
            world.store(site).free_disk();
            world.store(site).end_failures();
            world.restart(site);
        }
        for hub in &self.fleet.hubs {
            world.set_leaf_share(*hub, u64::MAX);
        }
        if let Some(site) = older {
            world.set_capabilities(site, Capabilities::ALL);
        }
        // Such a hub gives no anchors until its next start.
        for hub in
            std::mem::take(&mut self.doubting).into_iter().filter(|site| self.fleet.hubs.contains(site))
        {
            world.crash(hub);
            world.restart(hub);
        }
        if self.has_groups {
            self.admit_devices()?;
        }
        self.settle_asleep()?;
        self.replace_lost_settings()?;
        self.settle()?;
        if self.rng.random_bool(0.6) {
            self.overrule()?;
        }
        if self.rng.random_bool(0.4) { self.park() } else { Ok(()) }
    }

    /// Lets a hub edit or drop the documents of which a leaf has another version.
    fn overrule(&mut self) -> Result<(), String> {
        let hub = self.pick(&self.fleet.hubs.clone());
        let leaf = self.pick(&self.fleet.devices.clone());
        let is_dropped = self.rng.random();
        if is_dropped {
            self.drop_ahead(hub, leaf);
        }
        let mut edited = Vec::new();
        for doc in self.docs.clone().iter().filter(|_| !is_dropped) {
            let [own, theirs] = [leaf, hub].map(|site| self.fleet.world.get(site, doc.as_str()));
            if own.is_some() && own != theirs && !self.has_lost_cut(leaf, doc) {
                self.edit(hub, doc);
                edited.push(doc.clone());
            }
        }
        self.settle()?;
        let world = &self.fleet.world;
        let rights = &world.machine(leaf).rights;
        for doc in edited
            .iter()
            .filter(|doc| rights.is_leaf() && rights.may_read_document(doc) && doc.collection() != BLOCKED)
        {
            if world.heads(leaf, doc.as_str()) != world.heads(hub, doc.as_str()) {
                return Err(format!("{} hides a change of its hub in {doc:?}", world.name(leaf)));
            }
        }
        match self.fleet.world.ahead(leaf).iter().find(|doc| is_dropped && doc.collection() != BLOCKED) {
            Some(doc) => Err(format!("{} has not dropped {doc:?}", self.fleet.world.name(leaf))),
            None => Ok(()),
        }
    }

    fn drop_ahead(&mut self, hub: Site, leaf: Site) {
        let world = &mut self.fleet.world;
        world.note(leaf, "is told to drop what it is ahead by");
        world.drop_ahead(hub, leaf);
        if self.omitted != Some(OmittedRule::LastCopies) {
            let ahead = world.ahead(leaf);
            self.dropped.extend(
                ahead.iter().filter(|doc| doc.collection() != BLOCKED).map(|doc| (leaf, doc.clone())),
            );
        }
    }

    /// Creates, changes or deletes a document at a node that may do that.
    fn write(&mut self) {
        let site = self.pick(&self.fleet.world.sites());
        let (kind, number, world) = (self.rng.random_range(0..6), self.docs.len(), &mut self.fleet.world);
        let rights = world.client_rights(site).clone();
        let enrolled =
            self.fleet.devices.iter().map(|it| world.name(*it)).filter(|it| !PREFIXES.contains(it));
        let prefixes = Vec::from_iter(PREFIXES.into_iter().chain(enrolled));
        let mut docs: Vec<DocId> = if kind < 3 {
            let ids =
                |keyspace| prefixes.iter().map(move |prefix| parse(&format!("{keyspace}/{prefix}:{number}")));
            KEYSPACES.into_iter().flat_map(ids).collect()
        } else {
            self.docs.iter().filter(|doc| world.get(site, doc.as_str()).is_some()).cloned().collect()
        };
        docs.retain(|doc| rights.may_write_document(doc));
        let Some(doc) = docs.choose(&mut self.rng).cloned() else { return };
        if kind == 5 && doc.collection() != BLOCKED {
            self.delete(site, &doc)
        } else if doc.is_row() && self.rng.random_bool(0.25) {
            let ttl_ms = self.pick(&TTLS_MS);
            self.write_expiring(site, &doc, ttl_ms)
        } else {
            self.edit(site, &doc)
        }
        self.docs.extend((kind < 3).then_some(doc));
    }

    fn edit(&mut self, site: Site, doc: &DocId) {
        let world = &mut self.fleet.world;
        world.note(site, &format!("writes {doc:?}"));
        if doc.is_row() {
            let field = format!("f{}", self.rng.random_range(0..3));
            world.set_fields(site, doc.as_str(), json!({ field: world.now_ms() }), None);
        } else {
            world.edit(site, doc.as_str(), Edit::Field);
        }
    }

    fn write_expiring(&mut self, site: Site, doc: &DocId, ttl_ms: u64) {
        let world = &mut self.fleet.world;
        world.note(site, &format!("writes {doc:?} for {ttl_ms} ms"));
        world.set_fields(site, doc.as_str(), json!({ "f0": world.now_ms() }), Some(ttl_ms));
        // The world checks when it ends.
        self.deleted.insert(doc.clone());
    }

    fn delete(&mut self, site: Site, doc: &DocId) {
        let world = &mut self.fleet.world;
        world.note(site, &format!("deletes {doc:?}"));
        if doc.is_row() {
            world.delete_row(site, doc.as_str());
        } else {
            world.delete(site, doc.as_str());
        }
        self.deleted.insert(doc.clone());
    }

    fn trouble(&mut self) {
        let (hub, device) = (self.pick(&self.fleet.hubs.clone()), self.pick(&self.fleet.devices.clone()));
        let (site, (a, b)) = (self.pick(&[hub, device]), self.pick(&self.fleet.world.links()));
        let (kind, world) = (self.rng.random_range(0..25), &mut self.fleet.world);
        world.remark(&format!(
            "trouble {kind} with {}, {} or {}",
            world.name(site),
            world.name(a),
            world.name(b)
        ));
        match kind {
            0 | 1 => world.disconnect(a, b),
            2 => world.heal_all(),
            3 => world.break_connections(a, b),
            4 => world.crash(site),
            5 | 6 => world.sites().into_iter().for_each(|site| world.restart(site)),
            7 => world.backup(site),
            8 => world.backup_for(hub, *self.fleet.hubs.choose(&mut self.rng).unwrap_or(&hub)),
            9 | 10 => {
                world.restore_backup(site);
                self.held.remove(&site);
                self.anchored.remove(&site);
            }
            11 => match self.rng.random_range(0..4) {
                0 => world.set_disk_failing(hub, true),
                1 => world.fill_disk(site, self.rng.random_range(0..1_000)),
                _ => {
                    world.set_disk_failing(hub, false);
                    world.store(site).free_disk();
                }
            },
            12 => {
                world.fail_after_next_commit(site);
                self.doubting.insert(site);
            }
            13 => world.skip_ms(2 * HORIZON_MS),
            14 => world.skip_ms(AWAY_MS),
            15 => self.remove_hidden(device),
            16 | 17 => {
                for hub in &self.fleet.hubs {
                    world.backup(*hub);
                }
            }
            18 => {
                for hub in &self.fleet.hubs {
                    world.restore_backup(*hub);
                    self.held.remove(hub);
                }
            }
            19 => {
                world.replace_disk(site);
                self.held.remove(&site);
                self.anchored.remove(&site);
            }
            20 => self.drop_ahead(hub, device),
            // Each new line discards what the groups have done.
            22.. if self.has_groups => {}
            _ if self.replace_line(device) => {}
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
        // A renewal can widen them meanwhile.
        let rights = world.machine(device).rights.clone();
        world.remove_hidden(device);
        world.run_for(2_000);
        world.take(device, "*");
        let is_kept = |doc: &DocId| rights.may_read_document(doc) || rights.may_write_document(doc);
        self.held.entry(device).or_default().retain(is_kept);
    }
}
