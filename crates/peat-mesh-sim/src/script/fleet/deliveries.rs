//! The checks of what hubs say about deliveries.

use peat_mesh_core::wire::LeafWarning;

use super::FleetScenario;
use crate::site::Site;
use crate::verdict::{Promise, Violation};

impl FleetScenario {
    /// Returns each hub with each leaf.
    fn hubs_and_leaves(&self) -> Vec<(Site, Site)> {
        let leaves =
            self.fleet.devices.iter().filter(|site| self.fleet.world.machine(**site).rights.is_leaf());
        leaves.flat_map(|leaf| self.fleet.hubs.iter().map(move |hub| (*hub, *leaf))).collect()
    }

    /// Checks that each version that a hub calls delivered was on the disk of the process that the hub last knows of, under any key.
    pub(super) fn check_claims(&self) -> Result<(), Violation> {
        let world = &self.fleet.world;
        for &hub in &self.fleet.hubs {
            for report in world.known_fleet(hub).into_iter().flat_map(|known| known.reports()) {
                for doc in self.docs.iter().filter(|doc| world.claim(hub, report.key, doc) == Some(true)) {
                    let claimed = report.run.zip(world.heads(hub, doc.as_str()));
                    if claimed.is_none_or(|(run, heads)| !world.has_stored(report.key, run.id, doc, &heads)) {
                        return Err(Promise::Acks.broken(format!(
                            "{} claims a delivery of {doc:?} to {} that did not happen",
                            world.name(hub),
                            report.name
                        )));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that each hub knows the present disk of each leaf. A leaf confirms its own rows, and those that end, minutes later.
    pub(super) fn check_settled_claims(&self) -> Result<(), Violation> {
        let world = &self.fleet.world;
        for (hub, leaf) in self.hubs_and_leaves() {
            let device = world.machine(leaf);
            let report = world.known_fleet(hub).and_then(|known| known.report(device.id));
            if report.is_none_or(|it| {
                !it.is_connected || it.warnings.has(LeafWarning::Duplicate) || it.warnings.do_documents_wait()
            }) {
                return Err(Promise::Convergence.broken(format!(
                    "{} has a wrong report of {}: {report:?}",
                    world.name(hub),
                    device.name
                )));
            }
            for doc in
                self.docs.iter().filter(|doc| !doc.is_setting() && device.rights.may_read_document(doc))
            {
                let Some(heads) = world.heads(hub, doc.as_str()) else { continue };
                let has = world.heads(leaf, doc.as_str()) == Some(heads);
                let claim = world.claim(hub, device.id, doc);
                let is_wrong = if claim == Some(true) { !has } else { has && !doc.is_row() };
                if is_wrong {
                    let promise = if has { Promise::Convergence } else { Promise::Acks };
                    let (hub, leaf) = (world.name(hub), &device.name);
                    return Err(
                        promise.broken(format!("{hub} says {claim:?} about {doc:?} on {leaf}: {report:?}"))
                    );
                }
            }
        }
        Ok(())
    }
}
