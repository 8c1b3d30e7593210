//! Hubs erase, cut and purge documents, also by retention, while devices edit them and reuse their ids.

use peat_mesh_core::DocId;
use peat_mesh_core::document::MarkerKind;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::FleetScenario;
use crate::script::purges::{KINDS, draw_purge, draw_walk};
use crate::script::step::Step;
use crate::site::{Edit, Site};
use crate::verdict::{Promise, Violation};

impl FleetScenario {
    /// Returns steps that purge a document, or write one that may be purged.
    pub(super) fn draw_purge(&self, rng: &mut StdRng) -> Vec<Step> {
        let world = &self.fleet.world;
        let docs = Vec::from_iter(self.docs.iter().filter(|doc| self.has_purges && doc.collection() == "d"));
        let Some(&doc) = docs.choose(rng) else { return Vec::new() };
        let mut writers = world.sites();
        writers.retain(|site| world.client_rights(*site).may_write_document(doc));
        let (hub, doc) = (self.any_hub(rng), doc.as_str().to_owned());
        match (rng.random_range(0..5), writers.choose(rng)) {
            (0, _) => draw_purge(rng, hub, doc, &KINDS),
            (1, Some(writer)) => vec![Step::Edit(writer.0, doc, Edit::Field)],
            (2, _) => draw_walk(rng, world, hub),
            _ => Vec::new(),
        }
    }

    /// Returns whether a device has a cut that the hubs have lost. It takes no edit of the history before.
    pub(super) fn has_lost_cut(&self, device: Site, doc: &DocId) -> bool {
        let [own, of_hub] =
            [device, self.fleet.hubs[0]].map(|site| self.fleet.world.marks(site, doc.as_str()));
        own.iter().any(|marker| marker.kind == MarkerKind::Cut && !of_hub.contains(marker))
    }

    /// Checks that a node of a settled fleet and the first hub have each other's markers.
    pub(super) fn check_markers(&self, site: Site, doc: &DocId) -> Result<(), Violation> {
        let world = &self.fleet.world;
        let rights = &world.machine(site).rights;
        let reads = rights.may_read_document(doc);
        let writes = rights.may_write_document(doc) && world.heads(site, doc.as_str()).is_some();
        let [own, of_hub] = [site, self.fleet.hubs[0]].map(|site| world.marks(site, doc.as_str()));
        if (reads || writes) && of_hub.iter().any(|marker| !own.contains(marker)) {
            return Err(Promise::Erasure.broken(format!("{} lacks a marker of {doc:?}", world.name(site))));
        }
        let must_return = |kind| match kind {
            MarkerKind::Cut => reads && writes,
            _ => writes || reads && rights.is_leaf(),
        };
        if own.iter().any(|marker| must_return(marker.kind) && !of_hub.contains(marker)) {
            return Err(Promise::Erasure
                .broken(format!("the hubs lack a marker that {} has of {doc:?}", world.name(site))));
        }
        Ok(())
    }
}
