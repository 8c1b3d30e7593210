//! Decides between the stored identity of an enrolled device and its configuration, and explains it when the stored identity wins.

use std::path::Path;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::{IdentityMismatch, KeptMembership};
use peat_mesh_core::store::Store;

use crate::files::private;
use crate::identity::FormationSecret;

/// The file with the configured name at the first start, for a device whose own name comes from its key.
const HOST_FILE: &str = "membership.host";
/// A store with this many changes counts as used, even if all are settings.
const SETTINGS_COUNT_MAX: usize = 1_024;

/// How an operator gives a device a new identity.
pub(crate) const NEW_IDENTITY: &str = "export the documents that no hub has, stop the node, and delete the file `membership` in its data folder";

/// Returns whether a device gives up its stored identity for the configured name. Nothing may depend on that identity yet.
pub(crate) fn takes_name(
    stored: &KeptMembership,
    file: &FormationSecret,
    name: &NodeName,
    store: &dyn Store,
) -> bool {
    stored.mismatch(file.keyring(), name) == Some(IdentityMismatch::Name)
        && !stored.was_admitted()
        && is_unused(store)
}

/// Returns whether a store certainly has only settings. Their ids do not begin with the name of the device.
fn is_unused(store: &dyn Store) -> bool {
    store.changes_since(0, SETTINGS_COUNT_MAX).is_ok_and(|changes| {
        changes.len() < SETTINGS_COUNT_MAX
            && changes.iter().all(|change| change.doc.collection().starts_with('_'))
    })
}

/// Returns what a device ignores of its configuration, and the remedy. Clients without a token can read the text.
pub(crate) fn problem(
    folder: &Path,
    kept: &KeptMembership,
    file: &FormationSecret,
    name: &NodeName,
) -> Option<String> {
    let own = kept.name();
    let remedy = match kept.mismatch(file.keyring(), name) {
        Some(IdentityMismatch::Name) => format!(
            "this device is configured as {name}, but stays {own}, because it has writes or an invitation under that name. If it \
             is {own}, set HOSTNAME accordingly"
        ),
        Some(IdentityMismatch::ChosenName) => format!(
            "this device keeps the name {own} from an earlier line, so it cannot join by itself. Run \
             `peat-mesh-node approve` on a hub"
        ),
        Some(IdentityMismatch::Group) => {
            "this device stays in its group, although its enrollment line belongs to another group. To move \
             it, run `peat-mesh-node group add` with --from on a hub"
                .to_owned()
        }
        None if file.derives_name() && has_moved(folder, own, name) => format!(
            "the key of {own} was made under another host name, so other copies of this data folder may have \
             the same key. If there are none, delete the file `{HOST_FILE}`"
        ),
        None => return None,
    };
    Some(format!("{remedy}. To enroll it as a new device, {NEW_IDENTITY}"))
}

/// Returns whether the device `own` has first run under another configured name. Stores the name if this is its first run.
fn has_moved(folder: &Path, own: &NodeName, name: &NodeName) -> bool {
    let path = folder.join(HOST_FILE);
    match std::fs::read_to_string(&path).unwrap_or_default().trim().split_once(' ') {
        Some((device, first)) if device == own.as_str() => first != name.as_str(),
        _ => {
            // Only a warning depends on the file.
            let _ = private::replace_file(&path, |file| writeln!(file, "{own} {name}"));
            false
        }
    }
}
