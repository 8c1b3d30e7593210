//! The settings that leaves have, and of which this hub has no trace.

use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::write::{self, WriteOp, WriteRequest};
use serde_json::Map;
use tracing::info;

use super::Node;
use crate::error::WriteError;

impl Node {
    /// Returns whether this node has neither a setting nor its tombstone.
    pub(super) fn lacks_trace(&self, setting: &RequiredSetting) -> bool {
        self.shared.store().is_ok_and(|store| matches!(store.record(&setting.address()), Ok(None)))
    }

    /// Returns whether documents of a leaf wait for a setting.
    pub(crate) fn has_lost(&self, setting: &RequiredSetting) -> bool {
        let fleet = self.shared.fleet.borrow().clone();
        let mut reported = fleet.known.reports().flat_map(|report| &report.lost_settings);
        reported.any(|lost| lost == setting) && self.lacks_trace(setting)
    }

    /// Stores a tombstone for a lost setting. It has no common history with any version of the setting, so one that another hub
    /// sets at the same time wins.
    pub(crate) async fn delete_lost(&self, setting: &RequiredSetting) -> Result<(), WriteError> {
        let doc = setting.address();
        let now_ms = self.now_ms().unsigned_abs();
        let chunks = {
            let actor = ActorId::from(write::actor(rand::random(), self.endpoint_id().tag()));
            let mut tombstone = Document::new(&actor);
            // An empty object is always accepted.
            let _ = tombstone.put(&Map::new(), now_ms);
            tombstone.delete(now_ms);
            tombstone.save()
        };
        self.write(WriteRequest::of_client(doc, WriteOp::Merge(chunks))).await?;
        info!("Deleted {setting}, which only devices still had");
        Ok(())
    }
}
