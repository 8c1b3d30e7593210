//! Access rules, and nodes that send documents without them.

use peat_mesh_core::access::{RULES, Rule};

use super::World;
use crate::site::{Op, Site};

/// Access rules.
impl World {
    /// Makes a node send documents without their rules, like those of version 0.1. Restarts it.
    pub fn downgrade(&mut self, site: Site) {
        self.machines[site.0].is_old = true;
        self.reboot(site);
    }

    /// Sets the rule of a collection. Rules with even numbers hide all documents from restricted clients.
    pub fn set_rule(&mut self, site: Site, collection: &str, number: usize) -> Op {
        let read = format!("{} && {number} == {number}", !number.is_multiple_of(2));
        let rule = Rule { read: Some(read), write: None };
        self.put(site, &format!("{RULES}/{collection}"), rule.to_document().into())
    }
}
