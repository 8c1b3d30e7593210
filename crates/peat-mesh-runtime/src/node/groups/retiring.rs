//! Tells who outlasts the end of a secret. The secret files of the hubs decide when it ends.

use std::collections::BTreeMap;

use peat_mesh_core::membership::{MemberKind, MemberList};

use super::ChosenDevice;
use crate::node::fleet::former_leaves;
use crate::node::{MemberError, Node};

/// How retiring a secret affects the members. Each list is sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretRetirement {
    /// Whether this node still has the secret.
    pub is_present: bool,
    /// The leaves in groups that have connected with a newer secret.
    pub renewed: Vec<ChosenDevice>,
    /// The leaves in groups that get a newer secret whenever they return.
    pub carried_over: Vec<ChosenDevice>,
    /// The members that will or may lose their access. Each one's note says what to do.
    pub cut_off: Vec<ChosenDevice>,
    /// The `retired:…` lines for the secret file, including those from earlier rotations. They contain only
    /// public data. The list is empty if there are no groups.
    pub lines: Vec<String>,
}

impl Node {
    /// Returns what would happen if the hubs no longer had the secret with this
    /// [id](crate::FormationSecret::ids). This changes nothing.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or this node has no secret that succeeds the given one.
    pub async fn retirement(&self, secret_id: &str) -> Result<SecretRetirement, MemberError> {
        let id = secret_id.to_ascii_lowercase();
        self.with_list(move |node, list| node.judge_retirement(list, &id)).await
    }

    fn judge_retirement(&self, list: &MemberList, id: &str) -> Result<SecretRetirement, MemberError> {
        let trusted = Vec::from_iter(list.keyring().secrets().map(|secret| secret.id().to_string()));
        let lines =
            BTreeMap::from_iter(list.successions().map(|it| (it.to_string(), it.ids().0.to_string())));
        let newer = match trusted.iter().position(|it| it == id) {
            _ if trusted.is_empty() => return Err(peat_mesh_core::membership::GroupError::NoSecret.into()),
            Some(0) => {
                return Err(MemberError::Refused(format!(
                    "{id} is the newest secret of this node; first give the hubs a new secret, and keep this \
                     one after `previous:`"
                )));
            }
            Some(position) => &trusted[..position],
            None if lines.values().any(|old| old == id) => &trusted[..],
            None => {
                return Err(MemberError::NoMatch(format!(
                    "the secret {id:?} is neither one of this node's secrets nor a predecessor of them; \
                     `peat-mesh-node secret list` shows the ids"
                )));
            }
        };
        let mut result = SecretRetirement {
            is_present: newer.len() < trusted.len(),
            lines: lines.into_iter().filter(|(_, old)| !newer.contains(old)).map(|(line, _)| line).collect(),
            ..SecretRetirement::default()
        };
        let known = self.shared.fleet.borrow().known.clone();
        let ids = list.keyring().secrets().map(|secret| secret.id());
        let ending = ids.chain(list.successions().map(|it| it.ids().0)).find(|it| it.to_string() == id);
        let moment = self.fleet_moment();
        for member in self.members() {
            let device =
                |note: Option<&str>| ChosenDevice::new(&member.name, member.key, note.map(str::to_owned));
            let has_newer = member.secrets.iter().any(|it| newer.contains(it));
            let is_connected = known.leaf(member.key).is_some_and(|leaf| moment.is_connected(leaf));
            let obstacle = ending.and_then(|ending| {
                Some(
                    list.return_obstacle(member.key, ending, is_connected, self.shared.members.has_relays)?
                        .to_string(),
                )
            });
            let remedy = match member.kind {
                Some(MemberKind::Revoked) => continue,
                _ if obstacle.is_some() => obstacle.as_deref().unwrap_or_default(),
                _ if member.group.is_some() && has_newer => {
                    result.renewed.push(device(None));
                    continue;
                }
                _ if member.group.is_some() => {
                    result.carried_over.push(device(None));
                    continue;
                }
                _ if has_newer || !member.secrets.iter().any(|it| it == id) => continue,
                _ if member.rights.is_leaf() => "it has no group; to keep it, run `peat-mesh-node group add`",
                Some(MemberKind::Invited) => "it is not a leaf, and needs a new invitation",
                _ => "it does not have the new secret",
            };
            result.cut_off.push(device(Some(remedy)));
        }
        let remedy =
            "it has no group, and its secret has ended; `peat-mesh-node group add --key` lets it in again";
        let former = former_leaves(list, &known);
        result.cut_off.extend(former.map(|it| ChosenDevice::new(&it.name, it.key, Some(remedy.to_owned()))));
        result.cut_off.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(result)
    }
}
