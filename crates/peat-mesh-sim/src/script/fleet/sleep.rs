//! Leaves sleep during the faults, with an interval of their own or of their group, and clients wake them.
//!
//! The other checks need a connection, so all leaves are kept awake for them.

use peat_mesh_core::DocId;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::{FleetScenario, SETTLE_MS};
use crate::world::OmittedRule;

/// The intervals of devices and groups, in milliseconds. With 0, a leaf stays connected.
const INTERVALS_MS: [Option<u64>; 4] = [None, Some(0), Some(10_000), Some(40_000)];

/// Returns the random numbers for sleep, in every third scenario.
pub(super) fn rng_of(seed: u64, omitted: Option<OmittedRule>) -> Option<StdRng> {
    (seed % 3 == 1 && omitted.is_none()).then(|| StdRng::seed_from_u64(seed ^ 5))
}

impl FleetScenario {
    /// Gives the devices new intervals, and lets them sleep.
    pub(super) fn begin_sleep(&mut self) {
        let Some(rng) = &mut self.sleep_rng else { return };
        for &device in &self.fleet.devices {
            let choices = &INTERVALS_MS[if self.has_groups { 0 } else { 1 }..];
            self.fleet.world.set_sync_interval(device, choices.choose(rng).copied().flatten());
            self.fleet.world.set_hub_needed(device, false);
        }
    }

    /// Sometimes returns an interval for an edit of a group.
    pub(super) fn draw_interval_ms(&mut self) -> Option<u64> {
        self.sleep_rng.as_mut().and_then(|rng| INTERVALS_MS.choose(rng).copied().flatten())
    }

    /// Lets a client begin or stop to wait for a hub.
    pub(super) fn disturb_sleep(&mut self) {
        let Some(rng) = &mut self.sleep_rng else { return };
        if let Some(&device) = self.fleet.devices.choose(rng).filter(|_| rng.random_bool(0.3)) {
            self.fleet.world.set_hub_needed(device, rng.random_bool(0.3));
        }
    }

    /// Checks that each leaf with an interval hangs up, and that its syncs have moved all that a lasting connection moves. Keeps the
    /// leaves awake afterwards.
    pub(super) fn settle_asleep(&mut self) -> Result<(), String> {
        if self.sleep_rng.is_none() {
            return Ok(());
        }
        self.set_hubs_needed(false);
        self.run_until_quiet()?;
        let since_ms = self.fleet.world.now_ms();
        self.fleet.world.run_for(2 * SETTLE_MS);
        let world = &self.fleet.world;
        for &leaf in &self.fleet.devices {
            if world.sleep(leaf).is_some() && !world.has_synced_since(leaf, since_ms) {
                return Err(format!("{} finishes no sync: {:#?}", world.name(leaf), world.peers(leaf)));
            }
        }
        let asleep = self.contents();
        self.set_hubs_needed(true);
        self.run_until_quiet()?;
        // A row can reach its deadline meanwhile.
        let may_end = |doc: &DocId| doc.is_row() && self.deleted.contains(doc);
        let mut pairs = asleep.into_iter().zip(self.contents());
        match pairs.find(|(((_, doc), old), (_, new))| old != new && !(new.is_none() && may_end(doc))) {
            Some(((what, old), (_, new))) => {
                Err(format!("{what:?} was {old:?} after the syncs, and is {new:?} with a lasting connection"))
            }
            None => Ok(()),
        }
    }

    fn set_hubs_needed(&mut self, is_needed: bool) {
        self.fleet.devices.iter().for_each(|device| self.fleet.world.set_hub_needed(*device, is_needed));
    }

    /// Returns the name of each node with each document, and its content there.
    fn contents(&self) -> Vec<((String, DocId), Option<Value>)> {
        let world = &self.fleet.world;
        let all = self.nodes().into_iter().flat_map(|site| self.docs.iter().map(move |doc| (site, doc)));
        all.map(|(site, doc)| ((world.name(site).to_owned(), doc.clone()), world.get(site, doc.as_str())))
            .collect()
    }
}
