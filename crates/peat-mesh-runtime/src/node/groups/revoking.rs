//! Revokes devices. A stolen device has the line with which it has enrolled, so the key of that line is revoked, too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use peat_mesh_core::id::NameError;
use peat_mesh_core::membership::{MemberKind, MemberList, MemberRecord};
use peat_mesh_core::{EndpointId, NodeName};

use super::GroupDevice;
use crate::node::fleet::former_leaves;
use crate::node::{MemberError, MemberSelection, Node, Revocation};

/// Most devices that a revocation lists for one enrollment key.
const LATEST_COUNT_MAX: usize = 10;

/// What happens to the enrollment keys of revoked devices. By default, the keys are revoked too, but the
/// other devices that joined with them remain members.
#[derive(Debug, Clone, Copy, Default)]
#[must_use]
pub struct RevokeOptions {
    keeps_enrollment: bool,
    enrolled_since: Option<SystemTime>,
    is_dry_run: bool,
}

impl RevokeOptions {
    /// Sets whether the enrollment keys stay valid, as for a device that was scrapped.
    pub fn keep_enrollment(self, keeps_enrollment: bool) -> Self {
        Self { keeps_enrollment, ..self }
    }

    /// Also revokes each device that has joined with one of these keys at this time or later.
    pub fn enrolled_since(self, enrolled_since: Option<SystemTime>) -> Self {
        Self { enrolled_since, ..self }
    }

    /// Sets whether to return the revocations without applying them. The returned records are nevertheless
    /// valid.
    pub fn dry_run(self, is_dry_run: bool) -> Self {
        Self { is_dry_run, ..self }
    }
}

/// An enrollment key that a revoked device joined with, or that was itself revoked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AffectedEnrollment {
    /// The public part of the key.
    pub key: EndpointId,
    /// Whether it is revoked now.
    pub is_revoked: bool,
    /// Up to 10 devices that joined with this key and are still members, most recent first. A thief may have
    /// enrolled them.
    pub latest: Vec<GroupDevice>,
}

/// Returns the name under which an enrollment key is revoked. A revocation marks its name as used, so no device may have that name.
///
/// # Errors
/// Never.
pub fn enrollment_name(key: EndpointId) -> Result<NodeName, NameError> {
    NodeName::new(&format!("enrollment-{:.10}", key.to_string()))
}

impl Node {
    /// Works like [`Node::revoke`], with options for enrolled devices. A key can also select an enrollment key, or a pending device.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Node::revoke`].
    pub async fn revoke_with(
        &self,
        selection: MemberSelection<'_>,
        options: RevokeOptions,
    ) -> Result<Revocation, MemberError> {
        let (name, key) = (selection.name.map(str::to_owned), selection.key.map(str::to_owned));
        let sign = move |node: &Self, list: &MemberList| {
            node.sign_revocations(
                list,
                MemberSelection { name: name.as_deref(), key: key.as_deref() },
                options,
            )
        };
        let revocation = self.with_list(sign).await?;
        if !options.is_dry_run {
            self.add_many_records(revocation.records.iter().cloned().map(Into::into).collect()).await?;
        }
        Ok(revocation)
    }

    fn sign_revocations(
        &self,
        list: &MemberList,
        selection: MemberSelection<'_>,
        options: RevokeOptions,
    ) -> Result<Revocation, MemberError> {
        let known = self.shared.fleet.borrow().known.clone();
        // A name must not select the spare device that waits for the name of the stolen one.
        let pending = if selection.key.is_some() { self.waiting_devices(list) } else { Vec::new() };
        let pending = Vec::from_iter(pending.into_iter().map(|(device, _)| device));
        let mut lines = BTreeSet::from_iter(list.enrollments().map(|it| it.key));
        lines.extend(list.places().filter_map(|place| Some(place.enrolled?.0)));
        // So a scrapped device of an earlier secret can leave the fleet view.
        let unlisted = former_leaves(list, &known).map(|it| (it.name.clone(), it.key));
        let unlisted = unlisted.chain(pending.iter().map(|device| (device.name.clone(), device.key)));
        let valid_lines = lines.iter().filter(|key| !list.is_revoked(**key));
        let unlisted =
            unlisted.chain(valid_lines.filter_map(|key| Some((enrollment_name(*key).ok()?, *key))));
        let members = self.members().into_iter().map(|member| (member.name, member.key, member.kind));
        let all = members.chain(unlisted.map(|(name, key)| (name, key, Some(MemberKind::Invited))));
        let mut revocation = selection.revoke(&self.shared.members.secret, all)?;

        let selected = BTreeSet::from_iter(revocation.records.iter().map(MemberRecord::key));
        let mut affected = &selected & &lines;
        affected.extend(selected.iter().filter_map(|key| Some(list.place(*key)?.enrolled?.0)));
        affected
            .extend(pending.iter().filter(|it| selected.contains(&it.key)).filter_map(|it| it.enrollment));
        let mut further = BTreeMap::new();
        for key in affected {
            let others =
                list.enrolled_by(key).filter(|it| !selected.contains(&it.key) && !list.is_revoked(it.key));
            let is_suspect = |device: &GroupDevice| {
                device.enrolled.zip(options.enrolled_since).is_some_and(|((_, at), since)| at >= since)
            };
            let (suspects, mut latest): (Vec<_>, Vec<_>) =
                others.map(|place| GroupDevice::of(list, place)).partition(is_suspect);
            further.extend(suspects.into_iter().map(|device| (device.key, device.name)));
            if !options.keeps_enrollment && !selected.contains(&key) {
                further.extend(enrollment_name(key).map(|name| (key, name)));
            }
            latest.sort_by_key(|device| Reverse(device.enrolled));
            latest.truncate(LATEST_COUNT_MAX);
            let is_revoked = !options.keeps_enrollment || selected.contains(&key) || list.is_revoked(key);
            revocation.enrollments.push(AffectedEnrollment { key, is_revoked, latest });
        }
        for (key, name) in further {
            revocation.records.extend(list.keyring().revoke(&name, key)?);
        }
        Ok(revocation)
    }
}
