//! Keeps a node from trusting a removed or retired secret again, as it would after a rollback of its configuration.

use std::path::Path;

use peat_mesh_core::NodeName;
use peat_mesh_core::membership::RootSecret;
use peat_mesh_core::store::Store;
use peat_mesh_core::write::{FormerKeys, SecretEnd};
use tracing::warn;

use super::{StartError, member_file};
use crate::config::Config;

/// Leaves the secrets that have ended out of the configuration. This must come before anything notes the secrets of this start.
///
/// # Errors
/// When the newest secret has ended, and the node has no invitation instead.
pub(super) fn leave_out(
    folder: &Path,
    store: &dyn Store,
    name: &NodeName,
    config: &mut Config,
) -> Result<(), StartError> {
    let keyring = config.secret.keyring();
    let secrets = Vec::from_iter(keyring.secrets().map(RootSecret::id));
    let Some(newest) = secrets.first() else { return Ok(()) };
    let keys = FormerKeys::read(store, keyring)?;
    // The file of a large fleet is long, and no secret of the last start is retired.
    let successions = match secrets.iter().all(|id| keys.was_present(*id)) {
        true => Vec::new(),
        false => member_file::successions(folder).map_err(StartError::Members)?,
    };
    let (mut ended, mut refusal) = (Vec::new(), None);
    for id in &secrets {
        let how = match keys.end_of(*id, &successions) {
            None => continue,
            Some(SecretEnd::Removed) => "removed with `secret remove`",
            Some(SecretEnd::Retired) => "retired in favor of a newer one",
        };
        if config.reinstated_secrets.contains(&id.to_string()) {
            warn!("Trusting the secret {id} although it was {how}, because PEAT_REINSTATE_SECRET names it");
            continue;
        }
        refusal.get_or_insert(StartError::EndedSecret { id: id.to_string(), how });
        ended.push((*id, how));
    }
    let Some(refusal) = refusal else { return Ok(()) };
    let ids = Vec::from_iter(ended.iter().map(|(id, _)| *id));
    let is_invited = keyring.invitations().any(|(invitation, _)| invitation.record().name() == name);
    let rest = keyring.without(&ids, name).filter(|_| is_invited || !ids.contains(newest)).ok_or(refusal)?;
    for (id, how) in ended {
        warn!("Ignoring the secret {id}, because it was {how}. Take its line out of the secret file");
    }
    config.secret = config.secret.with_keyring(rest);
    Ok(())
}
