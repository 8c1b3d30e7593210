//! Applies `mesh.yaml`, and tells the developer what has happened.

use std::collections::BTreeSet;

use peat_mesh::Node;

use super::DevError;
use super::watched::WatchedFile;
use crate::apply::{ExactOutcome, ExactSettings};

pub(super) const FILE: &str = "mesh.yaml";
/// Stands in for the hash of an applied file, and records that the node has had valid settings.
const HAD_SETTINGS: &str = "dev";

/// Makes the settings of the node those of the file. `is_save` is false at the start.
pub(super) async fn apply(node: &Node, file: &WatchedFile, is_save: bool) {
    if let Err(cause) = attempt(node, file, is_save).await {
        note!("{FILE}: cannot apply all of it: {cause}; save it again to retry");
    }
}

async fn attempt(node: &Node, file: &WatchedFile, is_save: bool) -> Result<(), DevError> {
    let ExactOutcome { changes, warnings, mistakes, left_out } = match file.parse(ExactSettings::parse).await
    {
        Ok(settings) => settings.apply(node).await?,
        Err(mistakes) => ExactOutcome { mistakes, ..ExactOutcome::default() },
    };
    let had_settings = node.is_applied(HAD_SETTINGS).await?;
    if had_settings || mistakes.is_empty() {
        node.report_apply("the node has the last valid settings of mesh.yaml", &BTreeSet::new());
    }
    if !mistakes.is_empty() {
        file.print(&mistakes);
        match had_settings {
            true => note!("{FILE}: not applied, so the last good settings stay in force"),
            // Without rules, the app would seem to work, and then fail in production.
            false => note!("{FILE}: not applied, so the node serves no documents until you correct it"),
        }
        return Ok(());
    }
    if !had_settings {
        node.record_applied(HAD_SETTINGS).await?;
    }
    for warning in warnings {
        note!("{FILE}: warning: {}", warning.replace(char::is_control, " "));
    }
    if !changes.is_empty() {
        note!("{FILE}: {}", changes.join(", "));
    } else if is_save && left_out.is_empty() {
        note!("{FILE}: valid, and no setting has changed");
    }
    if !left_out.is_empty() {
        file.print(&left_out);
        note!(
            "{FILE}: the rest is applied; this change needs a start with --fresh (`npm run fresh` in the app template), \
             which deletes all development data"
        );
    }
    Ok(())
}
