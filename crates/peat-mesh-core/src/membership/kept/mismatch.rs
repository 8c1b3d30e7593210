//! Where a stored membership differs from what the enrollment line and the name of a device ask for.
//!
//! An invitation needs no such check: it must fit the name, and another one discards the stored membership.

use super::KeptMembership;
use crate::id::NodeName;
use crate::membership::root::endpoint_id;
use crate::membership::{Keyring, derived_name};

/// A part of the configuration that a device does not follow, because it keeps its identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentityMismatch {
    /// Its line needs approval, and the device is configured with another name.
    Name,
    /// Its line admits devices without approval, but not under the name that an earlier line has given it.
    ChosenName,
    /// It has a new line, which is of another group than its place.
    Group,
}

impl KeptMembership {
    /// Returns what this membership overrides of a secret file and a configured name.
    #[must_use]
    pub fn mismatch(&self, file: &Keyring, name: &NodeName) -> Option<IdentityMismatch> {
        let line = file.enrollment()?.enrollment();
        if line.needs_approval && self.name != *name {
            return Some(IdentityMismatch::Name);
        }
        let Some(place) = self.place() else {
            let is_stuck = !line.needs_approval && self.name != derived_name(endpoint_id(&self.key));
            return is_stuck.then_some(IdentityMismatch::ChosenName);
        };
        // With the line that has enrolled the device, another group is the decision of an admin.
        let is_new = place.enrolled.is_none_or(|(by, _)| by != line.key);
        (is_new && place.group != line.group).then_some(IdentityMismatch::Group)
    }

    /// Returns whether a hub has ever invited this device. The line of another secret removes its place, but not the other traces.
    #[must_use]
    pub fn was_admitted(&self) -> bool {
        self.place().is_some() || !self.worked.is_empty() || !self.retired.is_empty()
    }
}
