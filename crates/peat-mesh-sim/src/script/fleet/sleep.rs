//! Leaves sleep during the faults, with an interval of their own or of their group, and clients wake them.
//!
//! The other checks need a connection, so all leaves are kept awake for them.

use std::collections::BTreeMap;

use peat_mesh_core::DocId;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

use super::{FleetScenario, FleetStep};
use crate::script::pick;
use crate::script::step::Step;
use crate::verdict::{Promise, Violation};

/// The intervals of devices and groups, in milliseconds. With 0, a leaf stays connected.
const INTERVALS_MS: [Option<u64>; 4] = [None, Some(0), Some(10_000), Some(40_000)];

impl FleetScenario {
    /// Returns the steps that give the devices new intervals, and let them sleep.
    pub(super) fn draw_intervals(&self, rng: &mut StdRng) -> Vec<Step> {
        let (devices, choices) = (self.all_devices.iter(), &INTERVALS_MS[usize::from(!self.has_groups)..]);
        let intervals = devices.map(|device| Step::Fleet(FleetStep::Interval(device.0, pick(rng, choices))));
        intervals.filter(|_| self.has_sleep).collect()
    }

    /// Sometimes returns an interval for an edit of a group.
    pub(super) fn draw_interval_ms(&self, rng: &mut StdRng) -> Option<u64> {
        pick(rng, &INTERVALS_MS).filter(|_| self.has_sleep)
    }

    /// Sometimes returns a step in which a client begins or stops to wait for a hub.
    pub(super) fn draw_waking(&self, rng: &mut StdRng) -> Option<Step> {
        let step = FleetStep::NeedHub(self.any_device(rng), rng.random_bool(0.3));
        (self.has_sleep && rng.random_bool(0.3)).then_some(Step::Fleet(step))
    }

    /// Checks that each leaf with an interval hangs up, and that its syncs have moved all that a lasting connection moves. Keeps the
    /// leaves awake afterwards.
    pub(super) fn settle_asleep(&mut self) -> Result<(), Violation> {
        if !self.has_sleep {
            return Ok(());
        }
        self.set_hubs_needed(false);
        self.run_until(|_| Ok(()))?;
        let asleep = self.contents();
        self.set_hubs_needed(true);
        self.run_until(|_| Ok(()))?;
        // A row can reach its deadline meanwhile.
        let may_end = |doc: &DocId| doc.is_row() && self.deleted.contains(doc);
        let awake = self.contents();
        let mut pairs = asleep.into_iter().filter_map(|(what, old)| Some((awake.get(&what)?, what, old)));
        match pairs.find(|(new, (_, doc), old)| old != *new && !(new.is_none() && may_end(doc))) {
            Some((new, what, old)) => Err(Promise::Delivery.broken(format!(
                "{what:?} was {old:?} after the syncs, and is {new:?} with a lasting connection"
            ))),
            None => Ok(()),
        }
    }

    fn set_hubs_needed(&mut self, is_needed: bool) {
        self.fleet.devices.iter().for_each(|device| self.fleet.world.set_hub_needed(*device, is_needed));
    }

    /// Returns the name of each node with each document that it shows, and its content there.
    fn contents(&self) -> BTreeMap<(String, DocId), Option<Value>> {
        let world = &self.fleet.world;
        let all = self.nodes().into_iter().flat_map(|site| self.docs.iter().map(move |doc| (site, doc)));
        // A leaf removes withdrawn documents in passes with pauses, so that can take several syncs.
        all.filter(|(site, doc)| world.client_rights(*site).holds(doc))
            .map(|(site, doc)| ((world.name(site).to_owned(), doc.clone()), world.get(site, doc.as_str())))
            .collect()
    }
}
