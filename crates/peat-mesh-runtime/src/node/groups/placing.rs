//! Puts leaves into groups: new ones, those that have no group, and those of another group.

use std::collections::BTreeMap;

use peat_mesh_core::membership::{
    Group, GroupEdit, GroupError, Invitation, ListRecord, MemberList, MemberRights,
};
use peat_mesh_core::{EndpointId, NodeName};

use super::change::covers;
use super::{GroupSettings, known_group};
use crate::node::members::KEY_DIGITS_MIN;
use crate::node::{MemberError, Node, invited_leaves};

/// A selection of devices, which includes every device that matches one of the names or one of the keys.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct DeviceChoice {
    names: Vec<String>,
    keys: Vec<String>,
    from: Option<String>,
    keeps_data: bool,
    pub(super) is_dry_run: bool,
}

impl DeviceChoice {
    /// Adds names to the selection. `*` matches any characters.
    pub fn names(mut self, patterns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.names.extend(patterns.into_iter().map(Into::into));
        self
    }

    /// Adds keys to the selection. Give at least 10 hex digits of each key.
    pub fn keys(mut self, keys: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.keys.extend(keys.into_iter().map(|digits| digits.into().to_ascii_lowercase()));
        self
    }

    /// Makes [`Node::add_to_group`] select leaves from this group, instead of leaves that have no group.
    pub fn from_group(self, group: Option<String>) -> Self {
        Self { from: group, ..self }
    }

    /// Sets whether the leaves that [`Node::add_to_group`] adds keep the documents and files that their new group may not read.
    /// By default, they [remove them](crate::GroupChange::remove_data).
    pub fn keep_data(self, keeps_data: bool) -> Self {
        Self { keeps_data, ..self }
    }

    /// Sets whether the operation only reports what it would do.
    pub fn dry_run(self, is_dry_run: bool) -> Self {
        Self { is_dry_run, ..self }
    }

    /// Returns the chosen devices, ordered by name, each with whether its key was given. Each name and key must match.
    pub(super) fn among<'a>(
        &self,
        all: &BTreeMap<EndpointId, &'a NodeName>,
        what: &str,
    ) -> Result<Vec<(&'a NodeName, EndpointId, bool)>, MemberError> {
        if self.names.is_empty() && self.keys.is_empty()
            || self.keys.iter().any(|it| it.len() < KEY_DIGITS_MIN)
        {
            return Err(MemberError::Selection);
        }
        let unknown =
            |text: &str| MemberError::NoMatch(format!("this node knows no {what} that matches {text:?}"));
        let mut chosen = BTreeMap::new();
        for pattern in &self.names {
            let found = Vec::from_iter(all.iter().filter(|(_, name)| matches(pattern, name.as_str())));
            found.first().ok_or_else(|| unknown(pattern))?;
            chosen.extend(found.into_iter().map(|(key, name)| ((*name, *key), false)));
        }
        let printed = BTreeMap::from_iter(all.iter().map(|(key, name)| (key.to_string(), (*name, *key))));
        for digits in &self.keys {
            let mut found = printed.range(digits.clone()..).take_while(|(key, _)| key.starts_with(digits));
            chosen.insert(*found.next().ok_or_else(|| unknown(digits))?.1, true);
            if found.next().is_some() {
                return Err(MemberError::Refused(format!(
                    "several keys begin with {digits}; give all 64 digits"
                )));
            }
        }
        Ok(chosen.into_iter().map(|((name, key), is_by_key)| (name, key, is_by_key)).collect())
    }
}

/// Returns whether a name fits a pattern in which `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(start).and_then(|name| name.strip_suffix(end));
    between
        .and_then(|text| middle.split('*').try_fold(text, |text, part| Some(text.split_once(part)?.1)))
        .is_some()
}

/// A device that an operation affects.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChosenDevice {
    /// The name of the device.
    pub name: NodeName,
    /// The endpoint id of the device.
    pub key: EndpointId,
    /// A human-readable note about the device.
    pub note: Option<String>,
}

impl ChosenDevice {
    pub(super) fn new(name: &NodeName, key: EndpointId, note: Option<String>) -> Self {
        Self { name: name.clone(), key, note }
    }
}

/// The result of adding or approving devices. Each list is sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Placement {
    /// The devices that are new in the group.
    pub added: Vec<ChosenDevice>,
    /// The devices that were already in the group.
    pub unchanged: Vec<ChosenDevice>,
    /// The devices that matched, but were not added. Each one's note gives the reason.
    pub skipped: Vec<ChosenDevice>,
    /// Whether an added device loses a permission, so that the group's devices remove what they may no longer read.
    pub removes_data: bool,
}

impl Placement {
    /// Notes the result of signing a place. A device that cannot be in the group must not hold up the others.
    pub(super) fn note<R: Into<ListRecord>>(
        &mut self,
        device: ChosenDevice,
        signed: Result<R, GroupError>,
    ) -> Result<Option<ListRecord>, GroupError> {
        match signed {
            Err(GroupError::Device(_, reason)) => {
                self.skipped.push(ChosenDevice { note: Some(reason), ..device });
                Ok(None)
            }
            signed => signed.map(|record| {
                self.added.push(device);
                Some(record.into())
            }),
        }
    }
}

impl Node {
    /// Invites a leaf with the permissions and the hubs of a group, and puts it into that group.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, or the group is unknown.
    pub async fn invite_into(&self, name: &NodeName, group: &str) -> Result<Invitation, MemberError> {
        self.check_admin()?;
        let list = self.member_list();
        let known = known_group(&list, group)?;
        let peers = GroupSettings::of(&list, known).peers.join(",");
        let invitation = self.shared.members.secret.invite(name, known.rights(name), &peers, &[])?;
        let invitation = list.keyring().mark_for_group(invitation);
        let place =
            list.set_place((name, invitation.record().key()), group, None, self.now_ms().unsigned_abs())?;
        self.add_records(vec![invitation.record().clone().into(), place.into()]).await?;
        Ok(invitation)
    }

    /// Adds invited leaves to a group. Each leaf receives the group's permissions and hubs when it next
    /// connects.
    ///
    /// If the hubs no longer have the secret that invited a leaf, you can select that leaf only by its key.
    /// If this node has never heard of the leaf, give its name and its complete key.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, a group is unknown, or a name or key
    /// matches no leaf.
    pub async fn add_to_group(&self, group: &str, choice: DeviceChoice) -> Result<Placement, MemberError> {
        let (group, is_dry_run) = (group.to_owned(), choice.is_dry_run);
        let (placement, records) =
            self.with_list(move |node, list| node.sign_places(list, &group, choice)).await?;
        if !is_dry_run {
            self.add_many_records(records).await?;
        }
        Ok(placement)
    }

    fn sign_places(
        &self,
        list: &MemberList,
        group: &str,
        mut choice: DeviceChoice,
    ) -> Result<(Placement, Vec<ListRecord>), MemberError> {
        let target = known_group(list, group)?;
        choice.from.as_deref().map(|from| known_group(list, from)).transpose()?;
        let known = self.shared.fleet.borrow().known.clone();
        let whole_keys =
            Vec::from_iter(choice.keys.iter().filter_map(|digits| digits.parse::<EndpointId>().ok()));
        let retired = whole_keys.iter().filter_map(|key| list.retired_invitation(*key));
        let mut all = BTreeMap::from_iter(known.reports().map(|report| (report.key, &report.name)));
        all.extend(
            retired
                .filter(|it| it.rights().is_leaf())
                .chain(invited_leaves(list))
                .map(|it| (it.key(), it.name())),
        );
        let named = match (&choice.names[..], &whole_keys[..]) {
            ([name], [key]) if !all.contains_key(key) => NodeName::new(name).ok().zip(Some(*key)),
            _ => None,
        };
        if let Some((name, key)) = &named {
            if self.waiting_devices(list).iter().any(|(it, _)| it.key == *key && it.enrollment.is_some()) {
                return Err(MemberError::Refused(format!("{name} is pending; use `peat-mesh-node approve`")));
            }
            choice.names.clear();
            all.insert(*key, name);
        }
        all.retain(|key, _| !list.is_revoked(*key));
        let (mut placement, mut records) = (Placement::default(), Vec::new());
        let now_ms = self.now_ms().unsigned_abs();
        for (name, key, is_by_key) in choice.among(&all, "leaf")? {
            let present = list.place(key).map(|place| place.group.as_str());
            let obstacle = match present {
                Some(present) if present == group => {
                    placement.unchanged.push(ChosenDevice::new(name, key, None));
                    continue;
                }
                Some(present) if choice.from.as_deref() != Some(present) => {
                    Some(format!("it is in the group {present}; to move it, add --from {present}"))
                }
                None if choice.from.is_some() => {
                    Some("it has no group; to add it, leave out --from".to_owned())
                }
                // Admins rely on a change of the secret to shed forgotten devices.
                None if !is_by_key && list.invitation(key).is_none() => Some(
                    "its invitation ended when the secret was changed; to let it in again, pass its key with \
                     --key".to_owned(),
                ),
                _ => None,
            };
            match ChosenDevice::new(name, key, obstacle) {
                device if device.note.is_some() => placement.skipped.push(device),
                device => {
                    records.extend(placement.note(device, list.set_place((name, key), group, None, now_ms))?)
                }
            }
        }
        let loses_rights = |device: &ChosenDevice| loses_rights(list, device, target);
        placement.removes_data = !choice.keeps_data && placement.added.iter().any(loses_rights);
        if placement.removes_data {
            // An order covers only the leaves that its signer has in the group.
            let mut placed = list.clone();
            records.iter().for_each(|record| _ = placed.add_any(record));
            let order = GroupEdit { removes_data: true, ..GroupEdit::default() };
            records.extend(placed.set_group(group, &order, now_ms)?.into_iter().map(Into::into));
        }
        Ok((placement, records))
    }
}

/// Returns whether a leaf can hold documents that a group doesn't allow. That is assumed of one whose permissions are unknown.
fn loses_rights(list: &MemberList, device: &ChosenDevice, group: &Group) -> bool {
    let of_group = list.group_of(device.key).map(|(_, present)| present.rights(&device.name));
    let before = of_group.or_else(|| Some(list.invitation(device.key)?.rights().clone()));
    let held = |rights: MemberRights| {
        let lists = [rights.read(), rights.write()];
        Vec::from_iter(
            lists.iter().flat_map(|list| list.split(',')).filter(|it| !it.is_empty()).map(str::to_owned),
        )
    };
    let after = held(group.rights(&device.name));
    before.is_none_or(|before| held(before).iter().any(|right| !covers(&after, right)))
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn star_stands_for_any_text() {
        for pattern in ["truck-17", "*", "truck-*", "*17", "t*-*7", "truck-17*", "**"] {
            assert!(matches(pattern, "truck-17"), "{pattern}");
        }
        for pattern in ["", "truck-1", "van-*", "truck-17*7", "*-*-*", "*k*u*"] {
            assert!(!matches(pattern, "truck-17"), "{pattern}");
        }
    }
}
