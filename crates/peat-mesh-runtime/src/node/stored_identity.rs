//! Tells the operator of an enrolled device when its stored identity is in the way.

use peat_mesh_core::sync::io::DialError;

use super::Node;
use crate::identity::kept::configured::NEW_IDENTITY;

impl Node {
    /// Returns why this device is not using its configured name or enrollment line, and how to fix that.
    ///
    /// This happens when they conflict with the identity stored in the data folder. The result is `None` if
    /// there is no such conflict.
    #[must_use]
    pub fn identity_problem(&self) -> Option<String> {
        let peers = self.shared.peers.borrow().clone();
        let news = self.shared.members.news.borrow();
        let is_revoked =
            news.is_revoked || peers.iter().any(|hub| hub.dial_error == Some(DialError::Revoked));
        if news.is_enrolled && is_revoked && peers.iter().all(|hub| hub.conn.is_none()) {
            return Some(format!(
                "the key of this device is revoked, and a new enrollment line does not replace it. To enroll it as a new device, \
                 {NEW_IDENTITY}"
            ));
        }
        news.identity_problem.clone()
    }
}
