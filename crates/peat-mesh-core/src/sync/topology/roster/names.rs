//! The key under which each discovered name is dialed.
//!
//! Discovery lists a name under the id that the node would have with the lines of this node. A node with an invitation or a newer
//! secret has another key. A wrong key only costs a dial, because the handshake checks name and key.

use std::collections::BTreeMap;

use crate::id::{EndpointId, NodeName};

/// The names that discovery lists. Discovery limits their number.
#[derive(Debug, Default)]
pub(crate) struct ListedNames {
    pub(crate) names: BTreeMap<EndpointId, NodeName>,
    /// The id in discovery and the current key of each name.
    pub(crate) keys: BTreeMap<NodeName, (EndpointId, EndpointId)>,
}

impl ListedNames {
    /// Adds a name. Returns whether it is new.
    pub(crate) fn add(&mut self, listed: EndpointId, name: &NodeName) -> bool {
        self.keys.entry(name.clone()).or_insert((listed, listed));
        self.names.insert(listed, name.clone()).is_none()
    }

    /// Removes an id of discovery, and returns its key.
    pub(crate) fn remove(&mut self, listed: EndpointId) -> EndpointId {
        self.names.remove(&listed).and_then(|name| self.keys.remove(&name)).map_or(listed, |(_, key)| key)
    }

    /// Returns the key for an id of discovery.
    pub(crate) fn key(&self, listed: EndpointId) -> EndpointId {
        self.names.get(&listed).and_then(|name| self.of(name)).map_or(listed, |(_, key)| key)
    }

    /// Returns the id in discovery and the current key.
    pub(crate) fn of(&self, name: &NodeName) -> Option<(EndpointId, EndpointId)> {
        self.keys.get(name).copied()
    }

    pub(crate) fn set(&mut self, name: &NodeName, key: EndpointId) {
        if let Some((_, current)) = self.keys.get_mut(name) {
            *current = key;
        }
    }
}
