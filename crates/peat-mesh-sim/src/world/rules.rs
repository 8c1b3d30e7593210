//! Access rules.

use peat_mesh_core::access::{RULES, Rule};

use super::World;
use crate::site::{Op, Site};

/// Access rules.
impl World {
    /// Sets the rule of a collection. Rules with even numbers hide all documents from restricted clients.
    pub fn set_rule(&mut self, site: Site, collection: &str, number: usize) -> Op {
        let read = format!("{} && {number} == {number}", !number.is_multiple_of(2));
        let rule = Rule { read: Some(read), write: None };
        self.put(site, &format!("{RULES}/{collection}"), rule.to_document().into())
    }
}
