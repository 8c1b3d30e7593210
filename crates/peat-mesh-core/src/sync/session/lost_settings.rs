//! The settings that a leaf has, and of which its hub has no trace.
//!
//! Both ends name their settings before their scopes, so both find the same lost ones. Their collections are *paused*: the scope of the
//! session leaves them out in both directions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Session;
use crate::id::DocId;
use crate::required::{REQUIRED_SETTINGS_COUNT_MAX, RequiredSetting};
use crate::sync::view::PeerView;

/// Has only settings of collections that the leaf may write.
#[derive(Debug, Default)]
pub(crate) struct SessionSettings {
    /// With deleted ones.
    pub(crate) of_hub: BTreeSet<RequiredSetting>,
    /// Without deleted ones. Empty once the scope is agreed.
    pub(crate) of_leaf: BTreeSet<RequiredSetting>,
    pub(crate) lost: Arc<[RequiredSetting]>,
}

impl SessionSettings {
    /// Returns whether the hub has no trace of a setting. A hub that cannot name all of its own has not been emptied.
    pub(crate) fn hub_lacks(&self, setting: &RequiredSetting) -> bool {
        self.of_hub.len() < REQUIRED_SETTINGS_COUNT_MAX && !self.of_hub.contains(setting)
    }

    /// Finds the lost settings, and returns their collections.
    pub(crate) fn agree(&mut self) -> BTreeSet<String> {
        let of_leaf = std::mem::take(&mut self.of_leaf);
        self.lost = of_leaf.into_iter().filter(|setting| self.hub_lacks(setting)).collect();
        self.lost.iter().map(|setting| setting.collection().to_owned()).collect()
    }

    pub(crate) fn is_lost(&self, doc: &DocId) -> bool {
        RequiredSetting::of(doc).is_some_and(|setting| self.lost.contains(&setting))
    }
}

impl Session {
    /// Returns whether a collection waits for a lost setting.
    pub(crate) fn has_paused(&self) -> bool {
        !self.settings.lost.is_empty()
    }

    pub(super) fn describe_paused(&self, view: &mut PeerView) {
        view.in_sync &= !self.has_paused();
        view.lost_settings = self.settings.lost.clone();
    }

    /// Returns whether the peer is not meant to get a document. One of a paused collection merely waits.
    pub(crate) fn excludes(&self, doc: &DocId) -> bool {
        self.scope.is_settled()
            && !self.scope.may_send(doc)
            && self.settings.lost.iter().all(|setting| setting.collection() != doc.collection())
    }
}
