//! Sets the rights and the hubs of a group.

use std::collections::BTreeSet;
use std::time::Duration;

use peat_mesh_core::membership::{Group, GroupEdit, GroupError, HubAddress, MemberList, MemberRights};

use super::{GroupSettings, known_group, places_in};
use crate::discovery::static_list::StaticPeer;
use crate::error::first_names;
use crate::node::sleep::ttl_warning;
use crate::node::{MemberError, Node};

/// Most devices that a message names.
const NAMES_COUNT_MAX: usize = 10;

/// A change to a group. Anything that you do not set remains as it is. Lists are comma-separated, and can be
/// empty.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct GroupChange {
    edit: GroupEdit,
    peers: Option<String>,
    /// `None` removes data only if this change takes a permission away.
    removes_data: Option<bool>,
    is_confirmed: bool,
    is_forced: bool,
}

impl GroupChange {
    /// Sets the collections in which each leaf reads and writes the ids with its own name as their prefix.
    pub fn own(mut self, collections: impl Into<String>) -> Self {
        self.edit.own = Some(collections.into());
        self
    }

    /// Sets what else the leaves receive: `collection` and `collection/prefix`, or `*`.
    pub fn read(mut self, collections: impl Into<String>) -> Self {
        self.edit.read = Some(collections.into());
        self
    }

    /// Sets what else the leaves may write, in the same form.
    pub fn write(mut self, collections: impl Into<String>) -> Self {
        self.edit.write = Some(collections.into());
        self
    }

    /// Makes the hubs reject writes under these former permissions, or under all of them with `*`. Writes
    /// that a leaf has not uploaded yet then remain on that leaf.
    pub fn refuse(mut self, collections: impl Into<String>) -> Self {
        self.edit.refuse = Some(collections.into());
        self
    }

    /// Sets the hubs that the leaves dial first: `name@host:port` or `name@relay`.
    pub fn peers(mut self, peers: impl Into<String>) -> Self {
        self.peers = Some(peers.into());
        self
    }

    /// Sets how often the leaves [sync](crate::NodeBuilder::sync_interval), unless a device has its own
    /// setting. With `None`, they stay connected.
    pub fn sync_interval(mut self, interval: Option<Duration>) -> Self {
        self.edit.sync_interval = Some(interval);
        self
    }

    /// Sets how many bytes each leaf may [use](Node::data_usage) in a calendar month. `None` removes the budget. A budget only
    /// makes hubs warn, and never cuts a device off.
    pub fn data_budget(mut self, bytes: Option<u64>) -> Self {
        self.edit.data_budget = Some(bytes);
        self
    }

    /// Sets how long a leaf may be silent before it needs attention, from a minute to a year. `None` restores the default of four days.
    pub fn silence_limit(mut self, limit: Option<Duration>) -> Self {
        self.edit.silence_limit = Some(limit);
        self
    }

    /// Sets whether the leaves remove the documents and files that they may no longer read, provided that a
    /// hub proves that it has them. By default, they do so if this change takes a permission away.
    ///
    /// With `false`, they keep that data, where no erasure reaches it. With `true`, they remove what earlier
    /// changes have left even if this one takes nothing away, which requires [confirmation](Self::confirm).
    pub fn remove_data(self, removes_data: bool) -> Self {
        Self { removes_data: Some(removes_data), ..self }
    }

    /// Sets whether the change may give devices [wider permissions](GroupPreview::wider), or order them to
    /// [remove data](Self::remove_data).
    pub fn confirm(self, is_confirmed: bool) -> Self {
        Self { is_confirmed, ..self }
    }

    /// Sets whether to apply a change that would otherwise fail with [`MemberError::NeedsForce`].
    pub fn force(self, is_forced: bool) -> Self {
        Self { is_forced, ..self }
    }

    /// Returns the edit of the group `name` in this list.
    fn to_edit(&self, list: &MemberList, name: &str) -> Result<GroupEdit, GroupError> {
        let address = |peer: StaticPeer| match peer.name() {
            Some(name) => Ok(HubAddress { name: name.clone(), address: peer.place.to_string() }),
            None => Err(GroupError::Peers("give names instead of endpoint ids".to_owned())),
        };
        let parse = |text: &String| {
            let peers = StaticPeer::parse_list(text).map_err(|all| GroupError::Peers(all.join("; ")))?;
            peers.into_iter().map(address).collect()
        };
        let edit = GroupEdit { hubs: self.peers.as_ref().map(parse).transpose()?, ..self.edit.clone() };
        let after = GroupSettings::of(list, &list.edited_group(name, &edit)?);
        let is_narrower =
            list.listed_group(name).is_some_and(|it| !lost(&GroupSettings::of(list, it), &after).is_empty());
        Ok(GroupEdit { removes_data: self.removes_data.unwrap_or(is_narrower), ..edit })
    }
}

/// What a change does to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupPreview {
    /// The group before the change, or `None` for a new group.
    pub before: Option<GroupSettings>,
    /// The group after the change.
    pub after: GroupSettings,
    /// The number of its leaves.
    pub devices_count: usize,
    /// The permissions that the leaves gain, such as `read depots`, which require
    /// [confirmation](GroupChange::confirm). The list is empty if the group has no leaves or enrollment
    /// lines.
    pub wider: Vec<String>,
    /// Human-readable warnings about the change.
    pub warnings: Vec<String>,
}

impl GroupPreview {
    /// Returns whether the change makes a difference.
    #[must_use]
    pub fn is_change(&self) -> bool {
        self.before.as_ref() != Some(&self.after)
    }
}

fn collection_in(right: &str) -> &str {
    right.split_once('/').map_or(right, |(collection, _)| collection)
}

pub(super) fn covers(rights: &[String], right: &str) -> bool {
    rights.iter().any(|it| it == "*" || it == right || it == collection_in(right))
}

fn gained(before: &GroupSettings, after: &GroupSettings) -> Vec<String> {
    let had_all = |name: &str| covers(&before.read, name) && covers(&before.write, name);
    let own = after.own.iter().filter(|name| !covers(&before.own, name) && !had_all(name));
    let read = after.read.iter().filter(|right| !covers(&before.read, right));
    let write = after.write.iter().filter(|right| !covers(&before.write, right));
    let all =
        own.map(|it| ("own", it)).chain(read.map(|it| ("read", it))).chain(write.map(|it| ("write", it)));
    all.map(|(kind, right)| format!("{kind} {right}")).collect()
}

/// Returns the permissions under which the leaves hold documents that they may no longer hold. A leaf keeps what it may still write.
fn lost<'a>(before: &'a GroupSettings, after: &GroupSettings) -> BTreeSet<&'a str> {
    let all = before.own.iter().filter(|it| !covers(&after.own, it)).chain(&before.read).chain(&before.write);
    all.filter(|right| !covers(&after.read, right) && !covers(&after.write, right))
        .map(String::as_str)
        .collect()
}

/// Returns what a change removes, leaves undone, or puts at risk.
fn warnings(list: &MemberList, group: &Group, preview: &GroupPreview, removes_data: bool) -> Vec<String> {
    let (name, after) = (&group.name, &preview.after);
    let mut all = Vec::from_iter(list.lines_losing_their_hubs(group).into_iter().map(|(key, is_certain)| {
        let (line, drops) = (key.to_string(), if is_certain { "drops" } else { "may drop" });
        format!(
            "this {drops} the last address of the enrollment line with the key {line:.10}. Devices with that \
             disk image that have not joined yet know no other address, so keep this one working, or give \
             them a new line"
        )
    }));
    let Some(before) = preview.before.as_ref().filter(|_| preview.devices_count > 0) else { return all };
    if !after.peers.is_empty() && before.peers.iter().any(|peer| !after.peers.contains(peer)) {
        all.push(format!("keep the dropped addresses working until `peat-mesh-node group list` counts no device of {name} as outdated"));
    }
    let lost = Vec::from_iter(lost(before, after)).join(", ");
    all.extend((!lost.is_empty()).then(|| match removes_data {
        true => format!(
            "the devices remove their copies of {lost}, and of anything else that they may no longer read, as far as \
             a hub has them; `group set --keep-data` takes a permission away without that"
        ),
        false => format!(
            "the devices keep their copies of {lost}, with the files, and no erasure reaches those copies. To \
             remove them, run `peat-mesh-node group set {name} --remove-data`"
        ),
    }));
    all
}

/// Returns the collections that a hub must take to serve the leaves of a group. None if the group names only other hubs.
fn asked_of<'a>(settings: &'a GroupSettings, hub: &str) -> BTreeSet<&'a str> {
    let is_it = |peer: &String| peer.split('@').next() == Some(hub);
    let is_used = settings.peers.is_empty() || settings.peers.iter().any(is_it);
    settings.own.iter().chain(&settings.write).filter(|_| is_used).map(|it| collection_in(it)).collect()
}

impl Node {
    /// Checks a change like [`Node::set_group`], but does not apply it or require confirmation.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Node::set_group`].
    pub async fn preview_group(&self, name: &str, change: GroupChange) -> Result<GroupPreview, MemberError> {
        let name = name.to_owned();
        self.with_list(move |node, list| node.checked_change(list, &name, &change)).await
    }

    /// Creates or changes a group. Each of its leaves gets the change when it next connects, and keeps its key.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, the change is not valid, or it needs a
    /// confirmation or force.
    ///
    /// # Examples
    /// ```
    /// # use peat_mesh_runtime as peat_mesh;
    /// use peat_mesh::{GroupChange, Node, NodeName};
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let folder = tempfile::tempdir()?;
    /// # let hub = Node::builder("hub", peat_mesh::FormationSecret::generate())
    /// #     .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([]).start().await?;
    /// hub.set_group("trucks", GroupChange::default().own("orders").peers("hub@hub.example.org:11204")).await?;
    /// let line = hub.invite_into(&NodeName::new("truck-7")?, "trucks").await?.to_text();
    ///
    /// // A year later, without a visit to the truck:
    /// let done = hub.set_group("trucks", GroupChange::default().read("depots").confirm(true)).await?;
    /// assert_eq!(done.wider, ["read depots"]);
    /// # hub.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_group(&self, name: &str, change: GroupChange) -> Result<GroupPreview, MemberError> {
        let name = name.to_owned();
        let sign = move |node: &Self, list: &MemberList| {
            let preview = node.checked_change(list, &name, &change)?;
            if !preview.wider.is_empty() && !change.is_confirmed {
                let GroupPreview { wider, devices_count, .. } = preview;
                return Err(MemberError::Unconfirmed { wider, devices_count });
            }
            let is_ordered = change.removes_data == Some(true);
            if is_ordered && !change.is_confirmed {
                return Err(MemberError::Refused(
                    "removing data from devices needs a confirmation".to_owned(),
                ));
            }
            if !preview.is_change() && !is_ordered && !node.can_invite() {
                return Ok((Vec::new(), preview));
            }
            Ok((list.set_group(&name, &change.to_edit(list, &name)?, node.now_ms().unsigned_abs())?, preview))
        };
        let (records, preview) = self.with_list(sign).await?;
        self.add_many_records(records.into_iter().map(Into::into).collect()).await?;
        Ok(preview)
    }

    /// Removes a group, once all its devices and enrollment lines have been moved or revoked. If one of its
    /// leaves turns up later, that leaf has no permissions.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, or the group is unknown or in use.
    pub async fn remove_group(&self, name: &str) -> Result<(), MemberError> {
        let name = name.to_owned();
        let records = self
            .with_list(move |node, list| Ok(list.remove_group(&name, node.now_ms().unsigned_abs())?))
            .await?;
        self.add_many_records(records.into_iter().map(Into::into).collect()).await
    }

    /// Returns a warning if a change lets leaves write a collection with history that they may not read.
    fn new_write_only(&self, before: &GroupSettings, after: &GroupSettings) -> Option<String> {
        let [before, after] =
            [before, after].map(|it| MemberRights::new(&it.read.join(","), &it.write.join(",")).ok());
        let known = before.as_ref().map(MemberRights::write_only_collections).unwrap_or_default();
        let mut names = after.as_ref()?.write_only_collections();
        names.retain(|name| !known.contains(name) && !self.shared().changes.has_rows(name));
        MemberRights::write_only_warning(&names)
    }

    fn checked_change(
        &self,
        list: &MemberList,
        name: &str,
        change: &GroupChange,
    ) -> Result<GroupPreview, MemberError> {
        let edit = change.to_edit(list, name)?;
        if edit.removes_data {
            known_group(list, name)?;
        }
        let group = list.edited_group(name, &edit)?;
        let before = list.listed_group(name).map(|group| GroupSettings::of(list, group));
        let mut after = GroupSettings::of(list, &group);
        after.sync_interval = edit.sync_interval.unwrap_or(after.sync_interval);
        after.data_budget = edit.data_budget.unwrap_or(after.data_budget);
        after.silence_limit = edit.silence_limit.unwrap_or(after.silence_limit);
        let devices_count = places_in(list, name).count();
        let old = before.clone().unwrap_or_default();
        let wider = if list.is_in_use(&group.name) { gained(&old, &after) } else { Vec::new() };
        let mut preview = GroupPreview { before, after, devices_count, wider, warnings: Vec::new() };
        preview.warnings = warnings(list, &group, &preview, edit.removes_data);
        preview.warnings.extend(self.new_write_only(&old, &preview.after));
        if old.sync_interval != preview.after.sync_interval {
            preview.warnings.extend(self.sleep_warnings(&preview.after));
        }
        let pauses = |it: &GroupSettings| it.silence_limit.zip(it.sync_interval);
        if pauses(&old) != pauses(&preview.after)
            && pauses(&preview.after).is_some_and(|(limit, interval)| limit < interval)
        {
            let warning = "the silence limit is shorter than the sync interval, so a device only counts as silent \
                           once it has missed a sync";
            preview.warnings.push(warning.to_owned());
        }
        let mut refused = edit.refuse.iter().flat_map(|list| list.split(',')).map(str::trim);
        let is_present = |right: &&str| {
            !["", "*"].contains(right)
                && (covers(&preview.after.own, right) || covers(&preview.after.write, right))
        };
        if let Some(right) = refused.find(is_present) {
            let reason = format!(
                "the group may still write {right}, and only a former write permission can be refused"
            );
            return Err(GroupError::Rights(reason).into());
        }
        if !preview.is_change() {
            return Ok(preview);
        }
        // Also finds a group that is too large, and a node without the secret.
        list.set_group(name, &edit, 0)?;
        let checks = [
            self.check_taken_by_hubs(list, [&old, &preview.after]),
            edit.refuse.as_ref().map_or(Ok(()), |_| self.check_handed_in(list, &group)),
        ];
        // One force gets past all reasons, so the admin must see all.
        let mut reasons = Vec::new();
        for check in checks {
            match check {
                Err(MemberError::NeedsForce(reason)) => reasons.push(reason),
                other => other?,
            }
        }
        if !reasons.is_empty() && !change.is_forced {
            return Err(MemberError::NeedsForce(reasons.join(". Also, ")));
        }
        Ok(preview)
    }

    /// Returns what an admin should know about a new sync interval.
    fn sleep_warnings(&self, after: &GroupSettings) -> Vec<String> {
        let Some(interval_ms) = after.sync_interval.map(|interval| interval.as_millis() as u64) else {
            return Vec::new();
        };
        let rights = after.own.iter().chain(&after.read).chain(&after.write);
        let is_used = |name: &str| rights.clone().any(|right| ["*", name].contains(&collection_in(right)));
        self.short_ttls(interval_ms, is_used).into_iter().map(|it| ttl_warning(it, interval_ms)).collect()
    }

    /// A hub turns away each leaf that may write what the hub does not take. Only what a change adds is checked.
    fn check_taken_by_hubs(
        &self,
        list: &MemberList,
        [before, after]: [&GroupSettings; 2],
    ) -> Result<(), MemberError> {
        let added = |hub: &str| &asked_of(after, hub) - &asked_of(before, hub);
        let taken = self.shared.changes.taken().clone();
        let is_taken = |name: &str| if name == "*" { taken.names().is_none() } else { taken.has(name) };
        if let Some(name) = added(self.name().as_str()).into_iter().find(|name| !is_taken(name)) {
            return Err(MemberError::Refused(format!(
                "the hub {} does not take {name}, and would turn these leaves away; change that with `peat-mesh-node take`",
                self.name()
            )));
        }
        let views = self.shared.peers.borrow().clone();
        for view in views.iter().filter(|view| list.invitation(view.peer).is_none()) {
            let Some(hub) = &view.name else { continue };
            // A scope between two hubs looks the same from here, so force gets past this.
            let is_missing = |name: &&str| is_taken(name) && !view.compared.has_part(name);
            if let Some(name) = added(hub.as_str()).into_iter().find(is_missing) {
                return Err(MemberError::NeedsForce(format!(
                    "the hub {hub} does not sync {name} with this node; if it does not take {name}, it turns these leaves away"
                )));
            }
        }
        Ok(())
    }

    /// Refuses while a leaf can still have writes under a former right.
    fn check_handed_in(&self, list: &MemberList, after: &Group) -> Result<(), MemberError> {
        let (known, moment) = (self.shared.fleet.borrow().known.clone(), self.fleet_moment());
        let has_same_writes = list
            .group(after.name.as_str())
            .is_some_and(|it| (&it.own, &it.write) == (&after.own, &after.write));
        let has_handed_in = |key| {
            list.current_holding(key).zip(known.leaf(key)).is_some_and(|(holding, leaf)| {
                leaf.report.is_in_sync && moment.is_connected(leaf)
                    || leaf.report.in_sync_ms > holding.since_ms
            })
        };
        let open =
            places_in(list, after.name.as_str()).filter(|it| !has_same_writes || !has_handed_in(it.key));
        match BTreeSet::from_iter(open.map(|place| &place.name)) {
            names if names.is_empty() => Ok(()),
            names => Err(MemberError::NeedsForce(format!(
                "these devices have not been in sync under their current permissions, so the refusal can \
                 strand their writes: {}",
                first_names(names, NAMES_COUNT_MAX)
            ))),
        }
    }
}
