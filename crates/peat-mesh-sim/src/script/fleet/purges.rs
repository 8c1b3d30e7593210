//! Hubs erase, cut and purge documents, also by retention, while devices edit them and reuse their ids.

use peat_mesh_core::DocId;
use peat_mesh_core::document::MarkerKind;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::FleetScenario;
use crate::script::purges::{KINDS, walk_at_random};
use crate::site::{Edit, Site};
use crate::world::OmittedRule;

/// Returns the random numbers for purges, in every second scenario.
pub(super) fn rng_of(seed: u64, omitted: Option<OmittedRule>) -> Option<StdRng> {
    // That rule is omitted by giving all sessions the capabilities of version 0.3.
    let has_purges = !seed.is_multiple_of(2) && omitted != Some(OmittedRule::HubsDecide);
    has_purges.then(|| StdRng::seed_from_u64(seed ^ 4))
}

impl FleetScenario {
    /// Purges a document, or writes one that may be purged.
    pub(super) fn purge(&mut self) {
        let Some(rng) = &mut self.purge_rng else { return };
        let world = &mut self.fleet.world;
        let docs: Vec<&DocId> = self.docs.iter().filter(|doc| doc.collection() == "d").collect();
        let Some(&doc) = docs.choose(rng) else { return };
        let mut writers = world.sites();
        writers.retain(|site| world.client_rights(*site).may_write_document(doc));
        match (rng.random_range(0..5), self.fleet.hubs.choose(rng), writers.choose(rng)) {
            (0, Some(hub), _) => {
                world.purge_at_random(rng, *hub, doc.as_str(), &KINDS);
                self.deleted.insert(doc.clone());
            }
            (1, _, Some(writer)) => {
                world.note(*writer, &format!("writes {doc:?}"));
                world.edit(*writer, doc.as_str(), Edit::Field);
            }
            (2, Some(hub), _) => walk_at_random(world, rng, *hub),
            _ => {}
        }
    }

    /// Returns whether a device has a cut that the hubs have lost. It takes no edit of the history before.
    pub(super) fn has_lost_cut(&self, device: Site, doc: &DocId) -> bool {
        let [own, of_hub] =
            [device, self.fleet.hubs[0]].map(|site| self.fleet.world.marks(site, doc.as_str()));
        own.iter().any(|marker| marker.kind == MarkerKind::Cut && !of_hub.contains(marker))
    }

    /// Checks that a node of a settled fleet and the first hub have each other's markers.
    pub(super) fn check_markers(&self, site: Site, doc: &DocId) -> Result<(), String> {
        let world = &self.fleet.world;
        let rights = &world.machine(site).rights;
        let reads = rights.may_read_document(doc);
        let writes = rights.may_write_document(doc) && world.heads(site, doc.as_str()).is_some();
        let [own, of_hub] = [site, self.fleet.hubs[0]].map(|site| world.marks(site, doc.as_str()));
        if (reads || writes) && of_hub.iter().any(|marker| !own.contains(marker)) {
            return Err(format!("{} lacks a marker of {doc:?}", world.name(site)));
        }
        let must_return = |kind| match kind {
            MarkerKind::Cut => reads && writes,
            _ => writes || reads && rights.is_leaf(),
        };
        if own.iter().any(|marker| must_return(marker.kind) && !of_hub.contains(marker)) {
            return Err(format!("the hubs lack a marker that {} has of {doc:?}", world.name(site)));
        }
        Ok(())
    }
}
