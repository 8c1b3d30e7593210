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
//! In half of the scenarios, an admin also manages `groups`. Independently of that, hubs purge documents in half of them, and leaves
//! `sleep` in 40 %.

mod checks;
mod deliveries;
mod draw;
mod groups;
mod lost_settings;
mod parking;
mod purges;
mod removals;
mod sleep;

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh_core::access::BLOCKED;
use peat_mesh_core::latest::{HORIZON_MS, SETTINGS};
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::{DocId, Heads};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use self::draw::draw_rights;
pub use self::groups::AdminStep;
use super::step::Step;
use super::{Report, Run, Scenario, pick};
use crate::fleet::FleetWorld;
use crate::site::{Edit, Site};
use crate::verdict::{Excuse, Promise, Violation};
use crate::weather::Weather;
use crate::world::{ClockKind, OmittedRule, World, parse};

/// The names of the devices, and one more prefix.
const PREFIXES: [&str; 4] = ["truck-7", "truck-70", "truck-8", "depot"];
/// The lives of the rows that expire: shorter than a step, than a sleep, and than neither, in milliseconds.
const TTLS_MS: [u64; 3] = [20_000, HORIZON_MS / 4, 100 * HORIZON_MS];
/// 400 days, in milliseconds.
const AWAY_MS: u64 = 400 * 86_400_000;

/// A step that only a fleet takes. Machines are given by number.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum FleetStep {
    /// Frames are late, and connections break, until the faults end.
    PoorLinks,
    /// A hub limits the share of each leaf to this many bytes.
    Share(usize, u64),
    /// A device restarts with this sync interval in milliseconds. With 0 it stays connected, and with `None` its group decides.
    Interval(usize, Option<u64>),
    /// A client of a device begins or stops to wait for a hub.
    NeedHub(usize, bool),
    /// A device removes the documents outside its permissions.
    RemoveHidden(usize),
    /// An admin at a hub orders a leaf to drop what it is ahead by.
    DropAhead(usize, usize),
    /// A device gets an earlier invitation, one with other permissions and any key, or another enrollment line.
    Reinvite(usize),
    /// All faults end, and the fleet is checked.
    EndFaults,
    /// After the faults, a hub edits the documents of which a leaf has another version. With `true`, it drops them instead.
    Overrule(usize, usize, bool),
    /// After the faults, a leaf is parked for over a year.
    Park(usize),
}

pub(super) struct FleetScenario {
    /// While the fleet settles, its list of devices leaves out the revoked ones.
    fleet: FleetWorld,
    all_devices: Vec<Site>,
    /// The number and the random stream of the present step.
    number: u32,
    rng: StdRng,
    /// Whether the faults have ended, and the fleet has been checked since.
    is_settled: bool,
    /// The invitations that each device has had: their rights, and the numbers of their keys.
    invitations: BTreeMap<Site, Vec<(MemberRights, usize)>>,
    docs: BTreeSet<DocId>,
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
    is_hostile: bool,
    has_purges: bool,
    has_sleep: bool,
    has_groups: bool,
    admin: groups::AdminPast,
}

impl AsMut<World> for FleetScenario {
    fn as_mut(&mut self) -> &mut World {
        &mut self.fleet.world
    }
}

impl Scenario for FleetScenario {
    fn world(&mut self) -> &mut World {
        &mut self.fleet.world
    }

    fn draw(&mut self, turn: usize, rng: &mut StdRng) -> Option<Vec<Step>> {
        self.draw_turn(turn, rng)
    }

    fn take(&mut self, number: u32, step: &Step, rng: &mut StdRng) -> Result<(), Violation> {
        (self.number, self.rng) = (number, rng.fork());
        match *step {
            Step::Fleet(FleetStep::EndFaults) => return self.end_faults(),
            Step::Fleet(FleetStep::Overrule(hub, leaf, drops)) => {
                return self.end_faults().and_then(|()| self.overrule(Site(hub), Site(leaf), drops));
            }
            Step::Fleet(FleetStep::Park(leaf)) => {
                return self.end_faults().and_then(|()| self.park(Site(leaf)));
            }
            Step::Admin(AdminStep::Slip(slip)) => return self.end_faults().and_then(|()| self.slip(slip)),
            _ => {}
        }
        self.is_settled = false;
        self.fleet.devices.clone_from(&self.all_devices);
        match step {
            Step::Fleet(step) => self.take_own(step),
            Step::Admin(step) => self.manage(step)?,
            _ => self.take_shared(step),
        }
        // No other step lets a node work.
        if matches!(step, Step::Wait(_)) {
            self.check_disks()?;
            self.check_claims()?;
            self.check_revocations()?;
        }
        Ok(())
    }

    fn finish(&mut self, rng: &mut StdRng) -> Result<Option<Report>, Violation> {
        (self.number, self.rng) = (u32::MAX, rng.fork());
        self.end_faults().map(|()| None)
    }
}

impl FleetScenario {
    pub(super) fn new(run: &Run, mut world: World) -> Self {
        let (mut rng, omitted) = (run.stream("setup"), run.omitted);
        let has = |feature, probability| run.stream(feature).random_bool(probability);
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
            None => has("groups", 0.5),
        };
        if has_groups {
            fleet.invite_to_port(groups::FIRST_PORT);
        }
        let leaves_part = if !has_groups && has("convoy", 0.25) { 0.2 } else { 1.0 };
        for name in &PREFIXES[..3] {
            let rng = &mut run.stream(name);
            let is_leaf = rng.random_bool(leaves_part);
            let rights = draw_rights(rng, name, is_leaf);
            let device = fleet.add([((*name).to_owned(), rights.clone())])[0];
            if rng.random_bool(0.25) {
                fleet.world.set_place(&[device], 0);
            }
            let clock = pick(rng, &[ClockKind::Battery, ClockKind::Stopping, ClockKind::Forgetting]);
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
        let has_purges = has("purges", 0.5);
        if has_purges {
            fleet.world.wait_for_all_acks();
        }
        let (all_devices, docs, deleted, held, dropped, anchored, doubting, admin) = Default::default();
        let mut scenario = Self {
            fleet,
            all_devices,
            number: 0,
            rng,
            is_settled: false,
            invitations,
            docs,
            deleted,
            held,
            dropped,
            anchored,
            doubting,
            omitted,
            is_hostile: run.is_hostile(),
            has_purges,
            has_sleep: has("sleep", 0.4) && omitted.is_none(),
            has_groups,
            admin,
        };
        if has_groups {
            scenario.begin_groups();
        }
        scenario.all_devices = scenario.fleet.devices.clone();
        scenario
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        pick(&mut self.rng, choices)
    }

    /// Returns the hubs, and the devices that take part.
    fn nodes(&self) -> Vec<Site> {
        [&self.fleet.hubs[..], &self.fleet.devices].concat()
    }

    /// Takes a step that all kinds of run share, and notes what the checks must expect after it.
    fn take_shared(&mut self, step: &Step) {
        match step {
            Step::Edit(site, doc, _)
            | Step::Set(site, doc, ..)
            | Step::Put(site, doc, ..)
            | Step::Delete(site, doc)
            | Step::Purge(site, doc, _) => {
                let doc = parse(doc);
                // The node of a real client checks this.
                if !self.fleet.world.machine(Site(*site)).accepts_write(&doc) {
                    return;
                }
                // The world checks when a row ends.
                let stays = matches!(step, Step::Edit(..) | Step::Set(.., None) | Step::Put(.., None));
                self.deleted.extend((!stays).then(|| doc.clone()));
                self.docs.insert(doc);
            }
            Step::Restore(site) | Step::ReplaceDisk(site) => {
                self.held.remove(&Site(*site));
                self.anchored.remove(&Site(*site));
            }
            Step::FailAfterCommit(site) => _ = self.doubting.insert(Site(*site)),
            _ => {}
        }
        step.take(self.number, &mut self.fleet.world);
    }

    fn take_own(&mut self, step: &FleetStep) {
        let world = &mut self.fleet.world;
        match *step {
            FleetStep::PoorLinks => world.set_weather(Weather::streams()),
            FleetStep::Share(hub, bytes) => world.set_leaf_share(Site(hub), bytes),
            FleetStep::Interval(device, interval_ms) => {
                world.set_sync_interval(Site(device), interval_ms);
                world.set_hub_needed(Site(device), false);
            }
            FleetStep::NeedHub(device, is_needed) => world.set_hub_needed(Site(device), is_needed),
            FleetStep::RemoveHidden(device) => self.remove_hidden(Site(device)),
            FleetStep::DropAhead(hub, leaf) => self.drop_ahead(Site(hub), Site(leaf)),
            FleetStep::Reinvite(device) if self.replace_line(Site(device)) => {}
            FleetStep::Reinvite(device) => self.replace_invitation(Site(device)),
            FleetStep::EndFaults | FleetStep::Overrule(..) | FleetStep::Park(_) => {
                unreachable!("this is no fault")
            }
        }
    }

    /// Ends all faults and checks the fleet, unless nothing has happened since the last time.
    fn end_faults(&mut self) -> Result<(), Violation> {
        if std::mem::replace(&mut self.is_settled, true) {
            return Ok(());
        }
        let world = &mut self.fleet.world;
        world.set_weather(Weather::calm());
        world.end_disk_failures();
        world.end_outages();
        for site in world.sites() {
            let is_hub = self.fleet.hubs.contains(&site);
            if is_hub {
                world.set_leaf_share(site, u64::MAX);
            }
            // A hub in doubt gives no anchors until its next start.
            if self.doubting.remove(&site) && is_hub {
                world.reboot(site);
            }
        }
        if self.has_groups {
            self.admit_devices()?;
        }
        self.settle_asleep()?;
        self.replace_lost_settings()?;
        self.settle()
    }

    /// Lets a hub edit or drop the documents of which a leaf has another version.
    fn overrule(&mut self, hub: Site, leaf: Site, drops: bool) -> Result<(), Violation> {
        if !self.fleet.devices.contains(&leaf) {
            return Ok(());
        }
        if drops {
            self.drop_ahead(hub, leaf);
        }
        let mut edited = Vec::new();
        for doc in self.docs.clone().into_iter().filter(|_| !drops) {
            let [own, theirs] = [leaf, hub].map(|site| self.fleet.world.get(site, doc.as_str()));
            if own.is_some() && own != theirs {
                self.edit(hub, &doc, None);
                edited.push(doc);
            }
        }
        self.settle()?;
        let world = &self.fleet.world;
        let (rights, name) = (&world.machine(leaf).rights, world.name(leaf));
        let is_hidden = |doc: &&DocId| {
            let is_read = rights.is_leaf() && rights.may_read_document(doc) && doc.collection() != BLOCKED;
            is_read && world.heads(leaf, doc.as_str()) != world.heads(hub, doc.as_str())
        };
        world.verdict().judge(edited.iter().filter(is_hidden).map(|doc| {
            let violation = Promise::Delivery.broken(format!("{name} hides a change of its hub in {doc:?}"));
            violation.under(self.has_lost_cut(leaf, doc).then_some(Excuse::CutLostByHubs))
        }))?;
        match world.ahead(leaf).iter().find(|doc| drops && doc.collection() != BLOCKED) {
            Some(doc) => Err(Promise::Convergence.broken(format!("{name} has not dropped {doc:?}"))),
            None => Ok(()),
        }
    }

    fn drop_ahead(&mut self, hub: Site, leaf: Site) {
        let world = &mut self.fleet.world;
        world.drop_ahead(hub, leaf);
        if self.omitted != Some(OmittedRule::LastCopies) {
            let ahead = world.ahead(leaf);
            self.dropped.extend(
                ahead.iter().filter(|doc| doc.collection() != BLOCKED).map(|doc| (leaf, doc.clone())),
            );
        }
    }

    /// Writes a document as a part of the present step.
    fn edit(&mut self, site: Site, doc: &DocId, ttl_ms: Option<u64>) {
        let (name, field) = (doc.as_str().to_owned(), self.rng.random_range(0..3));
        let step = if doc.is_row() {
            Step::Set(site.0, name, field, ttl_ms)
        } else {
            Step::Edit(site.0, name, Edit::Field)
        };
        self.fleet.world.remark(&format!("{step:?}"));
        self.take_shared(&step);
    }

    fn delete(&mut self, site: Site, doc: &DocId) {
        self.fleet.world.note(site, &format!("deletes {doc:?}"));
        self.take_shared(&Step::Delete(site.0, doc.as_str().to_owned()));
    }

    /// Returns the address of a row that no other step writes.
    fn new_row(&self, prefix: &str, name: impl std::fmt::Display) -> DocId {
        parse(&format!("p~/{prefix}:{name}-{}", self.number))
    }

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
