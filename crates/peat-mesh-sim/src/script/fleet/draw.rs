//! Draws the permissions and the steps of a fleet.

use peat_mesh_core::DocId;
use peat_mesh_core::access::BLOCKED;
use peat_mesh_core::latest::HORIZON_MS;
use peat_mesh_core::membership::MemberRights;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{AWAY_MS, FleetScenario, FleetStep, PREFIXES, TTLS_MS};
use crate::script::pick;
use crate::script::step::Step;
use crate::site::{Edit, Site};
use crate::world::parse;

const ROUNDS_COUNT: usize = 3;
/// The turns of a round with a write or a fault. One more turn begins the round, and one ends it.
const TURNS_COUNT: usize = 40;
const KEYSPACES: [&str; 8] = ["p~", "p~", "p~", "d", "d", "wages", BLOCKED, "_repairs"];
/// The keyspaces and ids to which most writes of each prefix go, so that replicas diverge. Only the row `passing` gets deadlines.
const SHARED_IDS: [(&str, &str); 4] =
    [("p~", "lasting"), ("p~", "lasting"), ("p~", "passing"), ("d", "shared")];
/// Shares of leaves in bytes: for no document, for one, for a few, and for all.
const SHARES: [u64; 6] = [0, 400, 800, 1_500, u64::MAX, u64::MAX];
/// Short pauses end in the middle of handshakes, and long ones have sync checkpoints, in milliseconds.
const PAUSES_MS: [u64; 8] = [2, 40, 300, 300, 2_000, 2_000, 8_000, 70_000];

/// Returns rights with any mix of whole collections, prefixes and directions.
pub(super) fn draw_rights(rng: &mut StdRng, name: &str, is_leaf: bool) -> MemberRights {
    let (mut read, mut write) = (Vec::new(), Vec::new());
    for collection in ["p", "d"] {
        let (own, other) = (format!("{collection}/{name}"), format!("{collection}/{}", pick(rng, &PREFIXES)));
        let (both, whole) = (format!("{own},{other}"), collection.to_owned());
        let (reads, writes) = match rng.random_range(0..12) {
            0..3 => (own.clone(), own),
            3..5 => (both.clone(), both),
            5 => (whole.clone(), whole),
            6 => (both, own),
            7 => (whole, own),
            8 => (other, own),
            9 => (String::new(), pick(rng, &[own, both, whole])),
            10 => (pick(rng, &[own, whole]), String::new()),
            _ => (String::new(), String::new()),
        };
        read.push(reads);
        write.push(writes);
    }
    MemberRights::new(&read.join(","), &write.join(",")).expect("valid rights").leaf(is_leaf)
}

impl FleetScenario {
    pub(super) fn draw_turn(&self, turn: usize, rng: &mut StdRng) -> Option<Vec<Step>> {
        let mut steps = Vec::new();
        match (turn / (TURNS_COUNT + 2), turn % (TURNS_COUNT + 2)) {
            (ROUNDS_COUNT, 0) if self.has_groups => steps = self.draw_slips(rng),
            (ROUNDS_COUNT.., _) => return None,
            (_, 0) => steps = self.draw_beginning(rng),
            (_, 1..=TURNS_COUNT) => {
                if rng.random_bool(0.6) {
                    steps.extend(self.draw_write(turn, rng));
                } else {
                    steps = self.draw_trouble(rng);
                }
                steps.extend(self.draw_purge(rng));
                steps.extend(self.draw_waking(rng));
                steps.extend(self.draw_admin_step(rng));
                steps.push(Step::Wait(pick(rng, &PAUSES_MS)));
            }
            _ => {
                let (hub, device) = (self.any_hub(rng), self.any_device(rng));
                steps.push(Step::Fleet(FleetStep::EndFaults));
                steps.extend(
                    rng.random_bool(0.6).then(|| Step::Fleet(FleetStep::Overrule(hub, device, rng.random()))),
                );
                steps
                    .extend(rng.random_bool(0.4).then(|| Step::Fleet(FleetStep::Park(self.any_device(rng)))));
            }
        }
        Some(steps)
    }

    pub(super) fn any_hub(&self, rng: &mut StdRng) -> usize {
        pick(rng, &self.fleet.hubs).0
    }

    /// Returns any device, even one that is revoked.
    pub(super) fn any_device(&self, rng: &mut StdRng) -> usize {
        pick(rng, &self.all_devices).0
    }

    fn draw_beginning(&self, rng: &mut StdRng) -> Vec<Step> {
        let mut steps = Vec::from_iter(rng.random_bool(0.5).then_some(Step::Fleet(FleetStep::PoorLinks)));
        steps.extend(self.draw_intervals(rng));
        let shares = self
            .fleet
            .hubs
            .iter()
            .map(|hub| (hub.0, pick(rng, &SHARES)))
            .filter(|(_, bytes)| *bytes < u64::MAX);
        steps.extend(shares.map(|(hub, bytes)| Step::Fleet(FleetStep::Share(hub, bytes))));
        steps
    }

    /// Returns a step that creates, changes or deletes a document at a node that may do that.
    fn draw_write(&self, turn: usize, rng: &mut StdRng) -> Option<Step> {
        let world = &self.fleet.world;
        let site = pick(rng, &world.sites());
        let enrolled = self.all_devices.iter().map(|it| world.name(*it)).filter(|it| !PREFIXES.contains(it));
        let prefixes = Vec::from_iter(PREFIXES.into_iter().chain(enrolled));
        let ids = |(keyspace, id): (&str, &str)| {
            Vec::from_iter(prefixes.iter().map(|prefix| parse(&format!("{keyspace}/{prefix}:{id}"))))
        };
        let mut docs: Vec<DocId> = match rng.random_range(0..10) {
            0..6 => SHARED_IDS.into_iter().flat_map(ids).collect(),
            6..9 => KEYSPACES.into_iter().flat_map(|keyspace| ids((keyspace, &turn.to_string()))).collect(),
            _ => self.docs.iter().filter(|doc| world.get(site, doc.as_str()).is_some()).cloned().collect(),
        };
        docs.retain(|doc| world.client_rights(site).may_write_document(doc));
        // A hub may write all prefixes, and would rarely pick the document that a device is editing.
        if !world.machine(site).rights.are_limited() && rng.random_bool(0.5) {
            let device = world.client_rights(Site(self.any_device(rng)));
            if docs.iter().any(|doc| device.may_write_document(doc)) {
                docs.retain(|doc| device.may_write_document(doc));
            }
        }
        let doc = docs.choose(rng)?;
        let may_delete = doc.collection() != BLOCKED && world.get(site, doc.as_str()).is_some();
        let may_expire = !doc.key().ends_with(":lasting") && rng.random_bool(0.4);
        let (ttl_ms, field) = (may_expire.then(|| pick(rng, &TTLS_MS)), rng.random_range(0..3));
        let (site, name) = (site.0, doc.as_str().to_owned());
        Some(match rng.random_range(0..10) {
            0..2 if may_delete => Step::Delete(site, name),
            _ if !doc.is_row() => Step::Edit(site, name, Edit::Field),
            2 => Step::Put(site, name, field, ttl_ms),
            _ => Step::Set(site, name, field, ttl_ms),
        })
    }

    fn draw_trouble(&self, rng: &mut StdRng) -> Vec<Step> {
        let (hub, device) = (self.any_hub(rng), self.any_device(rng));
        let (site, (Site(a), Site(b))) = (pick(rng, &[hub, device]), pick(rng, &self.fleet.world.links()));
        let hubs = || self.fleet.hubs.iter().map(|hub| hub.0);
        vec![match rng.random_range(0..29) {
            0 | 1 => Step::Disconnect(a, b),
            2 => Step::HealAll,
            3 => Step::Break(a, b),
            4 => Step::Crash(site),
            5 | 6 => Step::RestartAll,
            8 if self.is_hostile => Step::BackupFor(hub, self.any_hub(rng)),
            7 | 8 => Step::Backup(site),
            9 | 10 => Step::Restore(site),
            11 => match rng.random_range(0..3) {
                0 => Step::FailDisk(hub, true),
                _ => return vec![Step::FailDisk(hub, false), Step::FreeDisk(site)],
            },
            12 => Step::FailAfterCommit(site),
            13 => Step::Skip(2 * HORIZON_MS),
            14 => Step::Skip(AWAY_MS),
            15 => Step::Fleet(FleetStep::RemoveHidden(device)),
            16 | 17 => return hubs().map(Step::Backup).collect(),
            18 => return hubs().map(Step::Restore).collect(),
            19 => Step::ReplaceDisk(site),
            20 => Step::Fleet(FleetStep::DropAhead(hub, device)),
            21 => Step::FillDisk(site, rng.random_range(0..1_000)),
            22 => Step::CutPower(site, rng.random_range(0..3)),
            // The device loses all its links, and writes offline.
            23 | 24 => return hubs().map(|hub| Step::Disconnect(hub, device)).collect(),
            // Each new line discards what the groups have done.
            26.. if self.has_groups => return Vec::new(),
            _ => Step::Fleet(FleetStep::Reinvite(device)),
        }]
    }
}
