//! Nodes that adopt what they wrote before they knew that a collection keeps no history.

use peat_mesh_core::adoption::AdoptionPass;
use peat_mesh_core::store::Store;

use super::{OmittedRule, World};
use crate::site::{Ask, Site};

/// Longer than the commit of one page, in milliseconds.
const PAGE_MS: u64 = 1_000;

/// Adoption.
impl World {
    /// Lets a running node adopt its writes, as it does when it has caught up. The pass is interrupted after `pages_count` pages.
    pub fn adopt(&mut self, site: Site, collection: &str, pages_count: usize) {
        let machine = self.machine(site);
        let rights = machine.rights.clone();
        let pass =
            AdoptionPass::begin(self.store(site), collection, machine.id.tag(), rights, self.node_ms(site));
        let Some(mut pass) = pass.expect("a store in memory can be read") else { return };
        for _ in 0..pages_count {
            let page = pass.next_page(self.store(site)).expect("a store in memory can be read");
            let Some(requests) = page else { return };
            for request in requests {
                let exists = matches!(self.store(site).record(&request.doc), Ok(Some(_)));
                if !exists || self.omitted != Some(OmittedRule::Adoption) {
                    self.enqueue(site, Ask::Unplanned(request));
                }
            }
            self.run_for(PAGE_MS);
        }
    }
}
