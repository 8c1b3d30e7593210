//! What the writes of a batch share, so that the rule of a collection is parsed once for all of them.

use std::collections::HashMap;
use std::sync::Arc;

use peat_mesh_core::DocId;
use peat_mesh_core::access::{AccessSettings, Denial, Guard, Principal};

use crate::error::WriteError;
use crate::node::Node;

/// What a caller may do in a collection.
#[derive(Clone)]
pub(super) struct PreparedAccess {
    /// What the writer must check; `None` if all writes are allowed.
    pub(super) guard: Option<Guard>,
    /// Whether the caller has the right to read.
    pub(super) read: Result<(), Denial>,
}

/// The access by collection, with the caller and the settings for which it holds.
#[derive(Default)]
pub(super) struct PreparedRules(HashMap<String, (Arc<Principal>, Arc<AccessSettings>, PreparedAccess)>);

impl PreparedRules {
    /// Checks the rights for a write.
    pub(super) fn check_write(&mut self, node: &Node, doc: &DocId) -> Result<PreparedAccess, WriteError> {
        // Nodes read the settings that they share from these collections.
        if doc.collection().starts_with('_') {
            return Err(WriteError::ReadOnly(doc.clone()));
        }
        let access = self.access(node, doc.collection())?;
        node.check_writable_id(doc)?;
        Ok(access)
    }

    /// Returns the access under the present rule, or why the caller cannot write to the collection.
    pub(super) fn access(&mut self, node: &Node, collection: &str) -> Result<PreparedAccess, Denial> {
        let prepare = || {
            Ok(PreparedAccess { guard: node.writable(collection)?, read: node.check_read(Some(collection)) })
        };
        let Some(caller) = &node.principal else { return prepare() };
        // First, so that a rule that comes meanwhile makes the entry void.
        let settings = node.shared().changes.current_settings();
        if let Some((known_caller, known_settings, access)) = self.0.get(collection)
            && Arc::ptr_eq(known_caller, caller)
            && Arc::ptr_eq(known_settings, &settings)
        {
            return Ok(access.clone());
        }
        let access = prepare()?;
        self.0.insert(collection.to_owned(), (Arc::clone(caller), settings, access.clone()));
        Ok(access)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::Token;
    use crate::rig::{Rig, within};

    #[tokio::test]
    async fn rule_is_prepared_again_only_for_another_caller_or_rule() {
        let rig = Rig::new();
        let orders = rig.node().collection::<Value>("orders").unwrap();
        orders.set_rule(&json!({"write": "new.by == auth.name && new.at < now()"})).await.unwrap();
        let [anna, ben] = ["anna", "ben"].map(|name| {
            rig.node().on_behalf_of(Token::new(name, "write=*".parse().unwrap()).unwrap().principal().into())
        });
        let mut rules = PreparedRules::default();
        let mut guard = |node| rules.access(node, "orders").unwrap().guard;

        let first = guard(&anna);
        // A rule that is parsed again has another time.
        within(async {
            while anna.writable("orders").unwrap() == first {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
        assert_eq!(guard(&anna), first);
        assert_ne!(guard(&ben), first);
        orders.set_rule(&json!({"write": "true"})).await.unwrap();
        assert_eq!(guard(&ben), None);
    }
}
