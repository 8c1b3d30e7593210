//! A group: the rights and the hubs that an admin sets once for many leaves, and how an edit changes them.
//!
//! A write right that an edit takes away becomes a *former* one. A leaf accepts no new writes under it, but still hands in those that
//! it has accepted. Only a refusal ends that.

use std::collections::BTreeSet;
use std::time::Duration;

use super::MemberRights;
use super::fields::{UnreadFields, put_sized};
use super::rights::parse;
use crate::id::{NodeName, check_prefix};
use crate::scope::Collections;

/// Most hub addresses of a group.
pub const GROUP_HUBS_COUNT_MAX: usize = 16;

/// Where a leaf reaches a hub.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HubAddress {
    /// The name of the hub.
    pub name: NodeName,
    /// `host:port` or `relay`.
    pub address: String,
}

impl HubAddress {
    /// Returns whether only a relay leads there.
    #[must_use]
    pub fn is_relay(&self) -> bool {
        self.address == "relay"
    }
}

/// What all leaves of a group have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The name, which has no slash.
    pub name: NodeName,
    /// The collections in which each leaf reads and writes the ids with its own name as their prefix.
    pub own: Collections,
    /// What else the leaves receive.
    pub read: Collections,
    /// What else they may write.
    pub write: Collections,
    /// What `own` had before, unless it is refused.
    pub former_own: Collections,
    /// What `write` had before, unless it is refused.
    pub former_write: Collections,
    /// The former rights under which hubs take nothing. A present right wins against this.
    pub refused: Collections,
    /// The hubs that the leaves dial first.
    pub hubs: Vec<HubAddress>,
}

/// A part of a group that has its own version, and merges by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupPart {
    Rights,
    Hubs,
}

impl GroupPart {
    pub(super) const ALL: [Self; 2] = [Self::Rights, Self::Hubs];
}

/// A change of a group. `None` keeps what the group has.
#[derive(Debug, Clone, Default)]
pub struct GroupEdit {
    /// Names of collections, with commas between them.
    pub own: Option<String>,
    /// As [`MemberRights::new`] takes it.
    pub read: Option<String>,
    /// As [`MemberRights::new`] takes it.
    pub write: Option<String>,
    /// Former rights to end, in addition to those that are refused already. `*` ends all.
    pub refuse: Option<String>,
    /// All addresses.
    pub hubs: Option<Vec<HubAddress>>,
    /// Orders the leaves to remove what they may no longer read.
    pub removes_data: bool,
    /// The sync interval of the leaves. With `Some(None)`, they stay connected.
    pub sync_interval: Option<Option<Duration>>,
    /// The monthly data budget of each leaf, in bytes. `Some(None)` removes it.
    pub data_budget: Option<Option<u64>>,
    /// How long a leaf may be silent before it needs attention. `Some(None)` restores the default.
    pub silence_limit: Option<Option<Duration>>,
}

impl GroupEdit {
    /// Returns whether the edit gives all lists of a part.
    pub(super) fn names_all_of(&self, part: GroupPart) -> bool {
        match part {
            GroupPart::Rights => self.own.is_some() && self.read.is_some() && self.write.is_some(),
            GroupPart::Hubs => self.hubs.is_some(),
        }
    }
}

/// Why a group, a group membership or an enrollment cannot be signed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The signer has only invitations.
    #[error("only a node with the formation secret manages groups; use a hub")]
    NoSecret,
    /// The name is not a valid group name.
    #[error("{0:?} is not a valid group name: use letters a-z A-Z, digits and - _ .")]
    Name(String),
    /// No group has this name.
    #[error("there is no group {0}; `peat-mesh-node group list` shows all groups")]
    Unknown(String),
    /// A list of collections is not valid.
    #[error("invalid rights: {0}")]
    Rights(String),
    /// The list of hubs is not valid.
    #[error("invalid peers: {0}")]
    Peers(String),
    /// The group does not fit into its record.
    #[error(
        "the group is {0} bytes too long; use fewer or shorter names and addresses, or remove some former \
         write permissions with --refuse"
    )]
    TooLarge(usize),
    /// The device cannot be in the group, for this reason.
    #[error("{0} cannot be in this group: {1}")]
    Device(NodeName, String),
    /// The group has devices or enrollment lines.
    #[error("the group {0} still has devices or enrollment lines; move or revoke them first")]
    InUse(NodeName),
    /// The sync interval is not valid.
    #[error("invalid sync interval: {0}")]
    Interval(String),
    /// The data budget is not valid.
    #[error("invalid data budget: {0}")]
    Budget(String),
    /// The silence limit is not valid.
    #[error("invalid silence limit: {0}")]
    SilenceLimit(String),
}

impl Group {
    /// Returns a group without rights and hubs.
    pub(super) fn new(name: &str) -> Result<Self, GroupError> {
        let checked = NodeName::new(name).ok().filter(|_| !name.contains('/'));
        Ok(Self {
            name: checked.ok_or_else(|| GroupError::Name(name.to_owned()))?,
            own: Collections::none(),
            read: Collections::none(),
            write: Collections::none(),
            former_own: Collections::none(),
            former_write: Collections::none(),
            refused: Collections::none(),
            hubs: Vec::new(),
        })
    }

    /// Returns the present rights of a leaf with this name.
    #[must_use]
    pub fn rights(&self, leaf: &NodeName) -> MemberRights {
        let own = partitions(&self.own, leaf);
        MemberRights::of_leaf(self.read.or(&own), self.write.or(&own))
    }

    /// Returns the former write rights of a leaf that has been in the group from its beginning.
    pub(super) fn former(&self, leaf: &NodeName) -> Collections {
        self.former_write.or(&partitions(&self.former_own, leaf))
    }

    /// Returns the rights for the invitation of a leaf that has had the write rights `earlier`.
    pub(super) fn carrying(&self, leaf: &NodeName, earlier: &Collections) -> MemberRights {
        let MemberRights { read, write, .. } = self.rights(leaf);
        MemberRights::of_leaf(read, write.or(&earlier.listed_outside(&self.refused)))
    }

    /// Returns what may cross a session with a leaf that shows an invitation with these rights.
    ///
    /// A scope names only collections, and each end adds the prefixes that it knows. So a collection crosses in neither direction if the
    /// invitation reads too much of it, or may keep only some of its prefixes for writing. The leaf would take the others for deleted.
    pub(super) fn narrow(&self, leaf: &NodeName, shown: &MemberRights) -> MemberRights {
        let present = self.carrying(leaf, &shown.write);
        let write = shown.write.and(&present.write);
        let refused = shown.write.listed_outside(&write);
        let split = write.partitions().map(|(name, _)| name).filter(|name| refused.has_part(name));
        let mut excess = BTreeSet::from_iter(split.map(str::to_owned));
        let Some(names) = shown.read.names() else {
            let whole = present.read.without_partitions().listed_without(&excess);
            return MemberRights::of_leaf(whole.clone(), write.and(&whole).listed_without(&excess));
        };
        let outside = shown.read.listed_outside(&present.read);
        excess.extend(names.iter().filter(|name| outside.has_part(name)).map(|name| (*name).to_owned()));
        let write = match write {
            // No set can say "all but these".
            Collections::All if !excess.is_empty() => {
                Collections::of(names.into_iter().map(str::to_owned).collect())
            }
            write => write,
        };
        MemberRights::of_leaf(shown.read.listed_without(&excess), write.listed_without(&excess))
    }

    /// Returns the group after an edit.
    pub(super) fn edited(&self, edit: &GroupEdit) -> Result<Self, GroupError> {
        let given = |text: &Option<String>, old: &Collections| match text {
            Some(text) => parse(text).map_err(GroupError::Rights),
            None => Ok(old.clone()),
        };
        let own = given(&edit.own, &self.own)?;
        if own.names().is_none() || own.partitions().next().is_some() {
            return Err(GroupError::Rights("`own` takes only names of collections".to_owned()));
        }
        let (read, write) = (given(&edit.read, &self.read)?, given(&edit.write, &self.write)?);
        let hubs = edit.hubs.clone().unwrap_or_else(|| self.hubs.clone());
        if hubs.len() > GROUP_HUBS_COUNT_MAX {
            return Err(GroupError::Peers(format!("more than {GROUP_HUBS_COUNT_MAX} addresses")));
        }
        let (lost_own, lost_write) = (self.own.listed_outside(&own), self.write.listed_outside(&write));
        // An earlier refusal must not strand the writes under a right that was granted again after it.
        let still_refused = match lost_own.or(&lost_write).names() {
            Some(names) if names.is_empty() => self.refused.clone(),
            Some(names) if self.refused != Collections::All => {
                self.refused.listed_without(&names.into_iter().map(str::to_owned).collect())
            }
            _ => Collections::none(),
        };
        let refused = still_refused.or(&given(&edit.refuse, &Collections::none())?);
        let former_own = self.former_own.or(&lost_own).listed_outside(&own).listed_outside(&refused);
        let former_write = self.former_write.or(&lost_write).listed_outside(&write).listed_outside(&refused);
        if edit.refuse.is_some() && former_write == Collections::All {
            return Err(GroupError::Rights(
                "the group could once write all collections, so only * can be refused".to_owned(),
            ));
        }
        Ok(Self { name: self.name.clone(), own, read, write, former_own, former_write, refused, hubs })
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_sized(out, self.name.as_str().as_bytes());
        self.put_rights(out);
        self.put_hubs(out);
    }

    /// Returns the encoding of one part.
    pub(super) fn bytes_of(&self, part: GroupPart) -> Vec<u8> {
        let mut out = Vec::new();
        match part {
            GroupPart::Rights => self.put_rights(&mut out),
            GroupPart::Hubs => self.put_hubs(&mut out),
        }
        out
    }

    fn put_rights(&self, out: &mut Vec<u8>) {
        for set in [&self.own, &self.read, &self.write, &self.former_own, &self.former_write, &self.refused] {
            put_sized(out, set.to_string().as_bytes());
        }
    }

    fn put_hubs(&self, out: &mut Vec<u8>) {
        out.push(self.hubs.len() as u8);
        for hub in &self.hubs {
            put_sized(out, hub.name.as_str().as_bytes());
            put_sized(out, hub.address.as_bytes());
        }
    }

    pub(super) fn read(fields: &mut UnreadFields<'_>) -> Option<Self> {
        Some(Self {
            name: fields.name()?,
            own: fields.collections()?,
            read: fields.collections()?,
            write: fields.collections()?,
            former_own: fields.collections()?,
            former_write: fields.collections()?,
            refused: fields.collections()?,
            hubs: fields.list(GROUP_HUBS_COUNT_MAX, |fields| {
                Some(HubAddress { name: fields.name()?, address: fields.text()?.to_owned() })
            })?,
        })
    }
}

/// Returns the partitions of a leaf in some collections. There are none if no id can begin with its name.
pub(super) fn partitions(collections: &Collections, leaf: &NodeName) -> Collections {
    let names = collections.names().filter(|_| check_prefix(leaf.as_str()).is_ok());
    Collections::of(names.into_iter().flatten().map(|name| format!("{name}/{leaf}")).collect())
}
