//! The members of the formation: lists, invites and revokes them, and repairs a document in which one has contradicted itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use peat_mesh_core::access::Denial;
use peat_mesh_core::membership::{
    GroupError, Invitation, ListRecord, MemberKind, MemberList, MemberRecord, MemberRights, PendingDevices,
    SignError,
};
use peat_mesh_core::presence::{LinkState, NodeState, NodeView, Topology};
use peat_mesh_core::scope::PeerPattern;
use peat_mesh_core::write::choose_history;
use peat_mesh_core::{DocId, EndpointId, NodeName};
use tokio::sync::{mpsc, watch};

use crate::error::WriteError;
use crate::identity::FormationSecret;
use crate::node::{AffectedEnrollment, Node, RevokeOptions};
use crate::tasks::spawn_blocking;
use crate::tokens::TokenKey;

/// Fewest hex digits that select a key.
pub(super) const KEY_DIGITS_MIN: usize = 10;

/// The way to the member list of a running node.
pub(crate) struct MemberHandle {
    pub(crate) secret: FormationSecret,
    /// What the clients of this node may do.
    pub(crate) rights: MemberRights,
    /// What this node hands in. A leaf in a group also has its former write rights here.
    pub(crate) invited: MemberRights,
    /// Whether devices can reach this node over a relay.
    pub(crate) has_relays: bool,
    pub(crate) pending: watch::Receiver<Arc<PendingDevices>>,
    pub(crate) news: watch::Receiver<LeafNews>,
    pub(crate) additions: mpsc::Sender<Vec<ListRecord>>,
    pub(crate) list: watch::Receiver<Arc<MemberList>>,
    pub(crate) stored: watch::Receiver<StoredMembers>,
}

#[cfg(any(test, feature = "internals"))]
impl MemberHandle {
    pub(crate) fn without_runtime(secret: FormationSecret) -> Self {
        let stored = StoredMembers { list: Arc::new(MemberList::new(secret.keyring())), failure: None };
        let list = watch::channel(Arc::clone(&stored.list)).1;
        Self {
            has_relays: false,
            secret,
            list,
            rights: MemberRights::ALL,
            invited: MemberRights::ALL,
            pending: watch::channel(Arc::default()).1,
            news: watch::channel(LeafNews::default()).1,
            additions: mpsc::channel(1).0,
            stored: watch::channel(stored).1,
        }
    }
}

/// What hubs have told this leaf since its start.
#[derive(Debug, Default)]
pub(crate) struct LeafNews {
    /// Also accepts the tokens of all secrets that the hubs trust. `None` unless this node is a leaf.
    pub(crate) token_key: Option<TokenKey>,
    pub(crate) must_restart: bool,
    /// The permissions of an invitation that has arrived since the start. No hub accepts a write outside them.
    pub(crate) renewed_rights: Option<MemberRights>,
    /// Whether the secret file has an enrollment line, so that the key is only in the data folder.
    pub(crate) is_enrolled: bool,
    /// Whether the last answer says that the key is revoked.
    pub(crate) is_revoked: bool,
    /// What the stored identity overrides of the configuration.
    pub(crate) identity_problem: Option<String>,
}

/// The member list after the last attempt to store it.
#[derive(Debug)]
pub(crate) struct StoredMembers {
    pub(crate) list: Arc<MemberList>,
    pub(crate) failure: Option<String>,
}

/// A key that belongs, or once belonged, to the formation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberInfo {
    /// The name of the node.
    pub name: NodeName,
    /// The endpoint id of the node.
    pub key: EndpointId,
    /// Whether the node has the secret, has an invitation, or is revoked.
    ///
    /// It is `None` if this node cannot tell, because a node with a different secret lies
    /// between the two.
    pub kind: Option<MemberKind>,
    /// The collections that the node receives and may write. A leaf in a group has the group's permissions.
    /// They are empty if the kind is not known.
    pub rights: MemberRights,
    /// The group of a leaf.
    pub group: Option<NodeName>,
    /// The enrollment key with which a leaf has joined.
    pub enrollment: Option<EndpointId>,
    /// Whether a chain of links leads to the node.
    pub is_reachable: bool,
    /// The [ids](FormationSecret::ids) of the node's secrets, as far as this node knows them.
    ///
    /// For an invited key, this is the secret that signed the invitation. For a leaf in a group, it is the
    /// secret with which the leaf last connected.
    pub secrets: Vec<String>,
    /// The signed revocations of the key, one for each secret. Empty unless the key is revoked.
    pub revocations: Vec<MemberRecord>,
}

/// Selects the keys to revoke: all keys of a name or of `<cluster>/*`, the key that begins with the given
/// digits, or the key that matches both.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemberSelection<'a> {
    /// A name, or `<cluster>/*`.
    pub name: Option<&'a str>,
    /// At least 10 hex digits of a key. If you give all 64 digits and a name, the key does not have to be in
    /// the member list.
    pub key: Option<&'a str>,
}

/// The result of revoking members.
#[derive(Debug)]
#[non_exhaustive]
pub struct Revocation {
    /// The signed revocations.
    pub records: Vec<MemberRecord>,
    /// Why some keys with the selected names are still members. **The selected nodes are locked out only if
    /// this is empty.**
    pub remaining: Vec<MemberError>,
    /// The enrollment keys of the revoked devices. Their revocations are included in `records`.
    pub enrollments: Vec<AffectedEnrollment>,
}

/// Why the member list was not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberError {
    /// The caller is not an admin.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The record cannot be signed.
    #[error(transparent)]
    Sign(#[from] SignError),
    /// A group, a group membership or an enrollment cannot be signed.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The change gives a group's devices more permissions, and [was not
    /// confirmed](crate::GroupChange::confirm).
    #[error("this gives the devices of the group ({devices_count} now) more permissions, so confirm it: {}", .wider.join(", "))]
    Unconfirmed {
        /// The permissions that they gain.
        wider: Vec<String>,
        /// The number of devices.
        devices_count: usize,
    },
    /// The operation looks like a mistake, for the given reason. Use force to run it anyway.
    #[error("{0}. To go on anyway, use force")]
    NeedsForce(String),
    /// The operation is not possible, for the given reason.
    #[error("{0}")]
    Refused(String),
    /// One of the given names, keys or ids matches nothing.
    #[error("{0}")]
    NoMatch(String),
    /// A line is not a record.
    #[error("a record is incomplete or was changed")]
    Damaged,
    /// The selection is not valid.
    #[error("give the name of a node, <cluster>/*, or at least {KEY_DIGITS_MIN} hex digits of a key")]
    Selection,
    /// No member matches.
    #[error(
        "this node knows no invitation of {0}; `peat-mesh-node members` lists all. To revoke one that was never used, give its \
         name and all 64 digits of its key"
    )]
    Unknown(String),
    /// A selected node has a key of which this node has no record.
    #[error(
        "cannot revoke key {:.10} of {name}, because this node has no record of that key. Run the command on a node that \
         {name} connects to",
        .key.to_string()
    )]
    Unlisted {
        /// The name of the node.
        name: NodeName,
        /// The endpoint id of the node.
        key: EndpointId,
    },
    /// A record belongs to another formation.
    #[error("no secret that this node trusts has signed the record of {0}")]
    Untrusted(NodeName),
    /// The change is in effect, but may be lost if this node restarts.
    #[error("the change applies and was sent to the peers, but this node cannot store it: {0}")]
    NotStored(String),
    /// Someone has deleted or replaced the data folder of this running node, so nothing was changed.
    #[error("{0}")]
    FolderLost(String),
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
}

impl MemberSelection<'_> {
    /// Signs revocations for the selected members. Pass each member together with its
    /// [kind](MemberInfo::kind).
    ///
    /// # Errors
    /// Fails if no selected member has an invitation, or `secret` cannot sign.
    pub fn revoke(
        self,
        secret: &FormationSecret,
        members: impl IntoIterator<Item = (NodeName, EndpointId, Option<MemberKind>)>,
    ) -> Result<Revocation, MemberError> {
        let names =
            self.name.map_or(Ok(PeerPattern::All), PeerPattern::parse).map_err(|_| MemberError::Selection)?;
        let digits = self.key.unwrap_or_default().to_ascii_lowercase();
        if digits.len() < KEY_DIGITS_MIN && (self.key.is_some() || names == PeerPattern::All) {
            return Err(MemberError::Selection);
        }
        let is_selected =
            |name: &NodeName, key: EndpointId| names.has(name) && key.to_string().starts_with(&digits);
        let whole_key = digits.parse::<EndpointId>().ok();
        let (mut invited, mut others) = (Vec::new(), Vec::new());
        for (name, key, kind) in members {
            if kind == Some(MemberKind::Secret) || secret.keyring().secret_of(&name, key).is_some() {
                others.push((name.clone(), key, MemberError::from(SignError::HasSecret(name))));
            } else if kind.is_none() && whole_key != Some(key) {
                // The key can be derived from a secret that this node does not have.
                others.push((name.clone(), key, MemberError::Unlisted { name, key }));
            } else if is_selected(&name, key) {
                invited.push((name, key));
            }
        }
        others.retain(|(name, key, _)| {
            is_selected(name, *key) || invited.iter().any(|(revoked, _)| revoked == name)
        });
        if invited.is_empty() {
            match (others.pop(), names, whole_key) {
                (Some((.., error)), ..) => return Err(error),
                (None, PeerPattern::One(name), Some(key)) => invited.push((name, key)),
                _ => return Err(MemberError::Unknown(self.key.or(self.name).unwrap_or_default().to_owned())),
            }
        }
        let records = invited.iter().map(|(name, key)| secret.keyring().revoke(name, *key));
        Ok(Revocation {
            records: records.collect::<Result<Vec<_>, _>>()?.concat(),
            remaining: others.into_iter().map(|(.., error)| error).collect(),
            enrollments: Vec::new(),
        })
    }
}

/// Returns the nodes to which a chain of links leads that has only nodes for which `is_open` is true.
fn reached(topology: &Topology, is_open: impl Fn(&NodeView) -> bool) -> BTreeSet<EndpointId> {
    let reachable = topology.nodes.iter().filter(|node| node.state == NodeState::Reachable);
    let (open, closed): (Vec<&NodeView>, Vec<&NodeView>) = reachable.partition(|node| is_open(node));
    if closed.is_empty() {
        return open.iter().map(|node| node.node).collect();
    }
    let mut peers: BTreeMap<EndpointId, Vec<EndpointId>> =
        open.iter().map(|node| (node.node, Vec::new())).collect();
    for node in &open {
        let links = node.links.iter().filter(|link| link.state == LinkState::Up);
        for (peer, _) in links.filter_map(|link| link.peer.as_ref()) {
            // A node with many links does not list all of them.
            peers.entry(node.node).and_modify(|peers| peers.push(*peer));
            peers.entry(*peer).and_modify(|peers| peers.push(node.node));
        }
    }
    let mut edge = Vec::from_iter(open.iter().filter(|node| node.is_self).map(|node| node.node));
    let mut reached = BTreeSet::new();
    while let Some(node) = edge.pop() {
        if let Some(next) = peers.remove(&node) {
            reached.insert(node);
            edge.extend(next);
        }
    }
    reached
}

impl Node {
    pub(crate) fn member_list(&self) -> Arc<MemberList> {
        Arc::clone(&self.shared.members.list.borrow())
    }

    /// Returns whether this node has the formation secret, and so can invite and revoke.
    #[must_use]
    pub fn can_invite(&self) -> bool {
        self.shared.members.secret.can_sign()
    }

    /// Returns the [ids](FormationSecret::ids) of the secrets that this node trusts.
    #[must_use]
    pub fn secret_ids(&self) -> Vec<String> {
        self.shared.members.secret.ids()
    }

    /// Returns all invited and revoked keys, and those of the other known nodes, sorted by name.
    #[must_use]
    pub fn members(&self) -> Vec<MemberInfo> {
        let (list, topology, mut members) = (self.member_list(), self.topology(), BTreeMap::new());
        let mut reachable = reached(&topology, |node| !list.is_revoked(node.node));
        reachable.extend(self.reported_fleet().iter().filter(|leaf| leaf.is_connected).map(|leaf| leaf.key));
        let member = |name: &NodeName, key, kind, rights, secrets| MemberInfo {
            name: name.clone(),
            key,
            kind,
            rights,
            group: list.place(key).map(|place| place.group.clone()),
            enrollment: list.place(key).and_then(|place| Some(place.enrolled?.0)),
            is_reachable: reachable.contains(&key),
            secrets,
            revocations: Vec::new(),
        };
        for record in list.records() {
            let (key, kind, rights) = (record.key(), record.kind(), record.rights().clone());
            if list.is_revoked(key) == (kind == MemberKind::Revoked) {
                let secrets =
                    Vec::from_iter((kind == MemberKind::Invited).then(|| record.signer().to_string()));
                let mut revocations =
                    members.remove(&key).map_or_else(Vec::new, |known: MemberInfo| known.revocations);
                revocations.extend((kind == MemberKind::Revoked).then(|| record.clone()));
                members.insert(
                    key,
                    MemberInfo { revocations, ..member(record.name(), key, Some(kind), rights, secrets) },
                );
            }
        }
        for member in members.values_mut().filter(|member| member.kind == Some(MemberKind::Invited)) {
            let Some((_, group)) = list.group_of(member.key) else { continue };
            // The record also has former write rights, and each secret signs one, whether the leaf has got it or not.
            member.rights = group.rights(&member.name);
            let confirmed = list.holding(member.key).and_then(|holding| holding.confirmed);
            member.secrets = Vec::from_iter(confirmed.map(|it| it.secret.to_string()));
        }
        let invited = topology.nodes.iter().filter(|node| members.contains_key(&node.node));
        let invited_ms: BTreeMap<&NodeName, i64> =
            invited.map(|node| (&node.name, node.started_ms)).collect();
        // A node without the secret cannot derive keys. If it gets all records, each key without one has the secret.
        let trusted = self.secret_ids();
        let has_all_records = |node: &NodeView| node.secrets.iter().all(|id| trusted.contains(id));
        let others_have_secret = !self.can_invite() && topology.nodes.iter().all(has_all_records);
        for node in &topology.nodes {
            let (name, key) = (&node.name, node.node);
            let is_replaced = node.state != NodeState::Reachable
                && invited_ms.get(name).is_some_and(|started_ms| *started_ms > node.started_ms);
            if is_replaced || members.contains_key(&key) {
                continue;
            }
            let source = list.keyring().secret_of(name, key).map(|secret| secret.id().to_string());
            let (kind, rights) = match source.is_some() || others_have_secret {
                true => (Some(MemberKind::Secret), MemberRights::ALL),
                false => (None, MemberRights::none()),
            };
            let secrets = if node.secrets.is_empty() { Vec::from_iter(source) } else { node.secrets.clone() };
            members.insert(key, member(name, key, kind, rights, secrets));
        }
        let mut members: Vec<MemberInfo> = members.into_values().collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members
    }

    /// Invites a node as [`FormationSecret::invite`] does, and adds it to the member list.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, or the peers are not valid.
    ///
    /// # Examples
    /// A truck joins without the formation secret. It can read orders, and write positions.
    ///
    /// ```
    /// # use peat_mesh_runtime as peat_mesh;
    /// use peat_mesh::{MemberRights, Node, NodeName};
    /// use serde_json::{Value, json};
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let folder = tempfile::tempdir()?;
    /// # let depot = Node::builder("depot", peat_mesh::FormationSecret::generate())
    /// #     .data_dir(folder.path().join("depot")).bind([127, 0, 0, 1].into()).discovery([]).start().await?;
    /// let rights = MemberRights::new("orders", "positions")?;
    /// let peers = format!("depot@{}", depot.addresses()[0]);
    /// let line = depot.invite(&NodeName::new("truck")?, rights, &peers).await?.to_text();
    ///
    /// // On the truck, the line replaces the secret and the list of peers.
    /// let truck = Node::builder("truck", line.parse()?)
    /// #   .data_dir(folder.path().join("truck")).bind([127, 0, 0, 1].into()).discovery([])
    ///     .start().await?;
    /// assert!(!truck.can_invite());
    /// truck.wait_for_peer().await?;
    ///
    /// truck.collection("positions")?.put("truck", &json!({ "lat": 50.03 })).replicas(2).await?;
    /// assert!(depot.collection::<Value>("positions")?.get("truck").await?.is_some());
    /// # truck.shutdown().await;
    /// # depot.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn invite(
        &self,
        name: &NodeName,
        rights: MemberRights,
        peers: &str,
    ) -> Result<Invitation, MemberError> {
        self.check_admin()?;
        let list = self.member_list();
        let invited = list.records().filter(|record| !record.rights().is_leaf());
        let invited =
            invited.filter(|record| record.kind() == MemberKind::Invited && !list.is_revoked(record.key()));
        let known: BTreeSet<_> = invited.map(|record| (record.name().clone(), record.key())).collect();
        let known = Vec::from_iter(known);
        let invitation = self.shared.members.secret.invite(name, rights, peers, &known)?;
        self.add_members(vec![invitation.record().clone()]).await?;
        Ok(invitation)
    }

    /// Revokes invitations permanently. Within a second, all connected nodes disconnect the revoked keys.
    ///
    /// Check [`Revocation::remaining`] in the result. If a device joined with an enrollment line, that line's
    /// key is revoked too. To change that, use [`Node::revoke_with`].
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, or no invitation is selected.
    pub async fn revoke(&self, selection: MemberSelection<'_>) -> Result<Revocation, MemberError> {
        self.revoke_with(selection, RevokeOptions::default()).await
    }

    /// Adds records that were signed elsewhere, and waits until they are on disk.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or a key has no record signed by a trusted secret.
    pub async fn add_members(&self, records: Vec<MemberRecord>) -> Result<(), MemberError> {
        self.check_admin()?;
        let secret = self.shared.members.secret.clone();
        let check = move || records.into_iter().partition(|record| secret.keyring().trusts(record));
        let (trusted, others): (Vec<_>, Vec<_>) =
            spawn_blocking(check).await.map_err(|_| MemberError::Stopped)?;
        // The signer can have a secret that this node does not have yet.
        let keys: BTreeSet<EndpointId> = trusted.iter().map(MemberRecord::key).collect();
        if let Some(other) = others.iter().find(|other| !keys.contains(&other.key())) {
            return Err(MemberError::Untrusted(other.name().clone()));
        }
        self.add_records(trusted.into_iter().map(Into::into).collect()).await
    }

    /// Adds records that a trusted secret has signed, and waits until they are on disk.
    pub(crate) async fn add_records(&self, trusted: Vec<ListRecord>) -> Result<(), MemberError> {
        // Such a node has no peers either, so the change would seem to apply and be gone after the restart.
        if let Some(loss) = self.shared.store().ok().and_then(|store| store.folder_loss()) {
            return Err(MemberError::FolderLost(loss.to_string()));
        }
        let handle = &self.shared.members;
        handle.additions.send(trusted.clone()).await.map_err(|_| MemberError::Stopped)?;
        let mut stored = handle.stored.clone();
        let stored =
            stored.wait_for(|stored| !trusted.iter().any(|record| stored.list.lacks_any(record))).await;
        stored
            .map_err(|_| MemberError::Stopped)?
            .failure
            .clone()
            .map(MemberError::NotStored)
            .map_or(Ok(()), Err)
    }

    /// Makes all nodes adopt this node's history of a document wherever theirs contradicts it. They lose the
    /// contradicting changes, and all changes based on them.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or this node does not have the document.
    pub async fn repair(&self, doc: &DocId) -> Result<(), WriteError> {
        self.check_admin()?;
        let wanted = doc.clone();
        let record = self.read_for_write(move |store| store.record(&wanted)).await?;
        let heads = record.ok_or_else(|| WriteError::NotFound(doc.clone()))?.heads;
        self.write(choose_history(doc, self.name(), &heads)?).await.map(drop)
    }

    /// Waits until a hub has given this leaf new permissions, secrets or addresses, which are on disk but
    /// take effect only after a restart.
    ///
    /// When this returns, call [`Node::shutdown`], and start a new node with the same settings. Until then,
    /// the node keeps using its earlier invitation, except that it rejects writes that the hubs no longer
    /// accept. A device that has just enrolled does not sync until it restarts.
    ///
    /// On a node that is not a leaf, this never returns.
    pub async fn renewed(&self) {
        if self.shared.members.news.clone().wait_for(|news| news.must_restart).await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns whether a peer has an invitation that excludes anything.
    pub(crate) fn is_limited(&self, peer: EndpointId) -> bool {
        self.member_list().invitation(peer).is_some_and(|record| record.rights().are_limited())
    }

    /// Returns whether the invitation of this node limits what it reads or writes, or makes it a leaf.
    #[must_use]
    pub fn has_limited_rights(&self) -> bool {
        self.shared().members.rights.are_limited()
    }
}
