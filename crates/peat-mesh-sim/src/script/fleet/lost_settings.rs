//! All hubs have lost the rule of a collection, or its setting `latest`.

use peat_mesh_core::DocId;
use peat_mesh_core::required::RequiredSetting;
use serde_json::json;

use super::{FleetScenario, PREFIXES};
use crate::site::Site;
use crate::verdict::{Promise, Violation};

impl FleetScenario {
    /// Checks that the leaves wait for each lost setting, and then sets it again.
    pub(super) fn replace_lost_settings(&mut self) -> Result<(), Violation> {
        for setting in [RequiredSetting::Latest("p".to_owned()), RequiredSetting::Rule("p".to_owned())] {
            let doc = setting.address();
            if self.fleet.hubs.iter().any(|hub| self.fleet.world.get(*hub, doc.as_str()).is_some()) {
                continue;
            }
            self.run_until(|_| Ok(()))?;
            for device in self.fleet.devices.clone() {
                self.check_paused(device, &setting)?;
            }
            let hub = self.fleet.hubs[0];
            match setting {
                RequiredSetting::Rule(_) => self.fleet.world.set_rule(hub, "p", 0),
                _ => self.fleet.world.put(hub, doc.as_str(), json!({ "history": "latest" })),
            };
        }
        // Only a group lets a leaf write all collections, and so wait for this one.
        let (hubs, other) = (&self.fleet.hubs, RequiredSetting::Latest("other".to_owned()).address());
        if self.has_groups && hubs.iter().all(|hub| self.fleet.world.get(*hub, other.as_str()).is_none()) {
            self.fleet.world.put(hubs[0], other.as_str(), json!({}));
        }
        Ok(())
    }

    fn check_paused(&mut self, leaf: Site, setting: &RequiredSetting) -> Result<(), Violation> {
        let world = &self.fleet.world;
        let rights = world.client_rights(leaf);
        let knows_setting = rights.is_leaf() && world.get(leaf, setting.address().as_str()).is_some();
        let rows = PREFIXES.map(|prefix| {
            self.new_row(prefix, format_args!("{}-{}", setting.address().collection(), leaf.0))
        });
        let Some(row) = rows.into_iter().find(|row| knows_setting && rights.may_write_document(row)) else {
            return Ok(());
        };
        self.edit(leaf, &row, None);
        self.run_until(|this| this.check_waiting(leaf, setting, &row))
    }

    fn check_waiting(&self, leaf: Site, setting: &RequiredSetting, row: &DocId) -> Result<(), Violation> {
        let world = &self.fleet.world;
        if self.fleet.hubs.iter().any(|hub| world.get(*hub, row.as_str()).is_some()) {
            return Err(Promise::Permissions.broken(format!("a hub has taken {row:?} without {setting}")));
        }
        match self.fleet.uplink(leaf) {
            Some((_, view))
                if !view.in_sync && view.lost_settings.contains(setting) && world.is_ready(leaf) =>
            {
                Ok(())
            }
            uplink => Err(Promise::Convergence.broken(format!(
                "{} is unready, or does not wait for {setting}: {uplink:#?}",
                world.name(leaf)
            ))),
        }
    }
}
