//! Messages between neighbors, and their encoding.
//!
//! They are the messages of `iroh-gossip`, in its encoding (postcard), without two fields that the receiver knows:
//! the topic, of which there is only one, and the hash of a complete update. An announcement has only the first 8
//! bytes of each hash, because the receiver nearly always has the update already. If not, it requests the full
//! hash.
//!
//! The fields of `iroh-gossip`'s messages are private. So received bytes are checked in a copy of their layout
//! first, and then converted.

use std::convert::Infallible;
use std::net::SocketAddr;

use bytes::Bytes;
use iroh_gossip::proto;
use peat_mesh_core::EndpointId;
use serde::{Deserialize, Serialize};

use crate::limits;

/// The only topic. Never sent, and not secret.
pub(crate) const TOPIC: [u8; 32] = *b"peat-mesh/1 one overlay for all.";

/// The id of a node in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct GossipId(pub(crate) [u8; 32]);

impl From<EndpointId> for GossipId {
    fn from(id: EndpointId) -> Self {
        Self(id.0)
    }
}

impl From<GossipId> for EndpointId {
    fn from(key: GossipId) -> Self {
        Self(key.0)
    }
}

/// The hash of an update.
pub(crate) type UpdateId = [u8; 32];

/// The first 8 bytes of an [`UpdateId`]. Enough to recognize a known update.
pub(crate) type Hint = [u8; 8];

pub(crate) fn hint_of(id: &UpdateId) -> Hint {
    let mut hint = [0; 8];
    hint.copy_from_slice(&id[..8]);
    hint
}

/// The error for an invalid message of a neighbor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GossipError {
    /// The bytes do not have the layout of a message.
    #[error("invalid gossip message: {0}")]
    Layout(postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    /// The message exceeds a limit.
    #[error("a gossip message has {count} {what}, at most {max} are allowed")]
    TooMuch {
        /// The unit of `count`, such as "hops".
        what: &'static str,
        /// The number in the message.
        count: usize,
        /// The maximum.
        max: usize,
    },
    /// An update that a correct node does not forward.
    #[error("a gossip update is not a valid frame of changes")]
    Content,
    /// A neighbor has announced too many updates without sending them.
    #[error("neighbor announced more than {max} updates without sending them")]
    Missing {
        /// The maximum number of missing updates.
        max: usize,
    },
}

/// The purpose of a message, for statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// Changes the neighbors of nodes.
    Members,
    /// Carries an update.
    Update,
    /// Announces updates, or repairs the tree.
    Mending,
}

impl Topic {
    /// Returns the topic of an encoded message, from its first byte.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        match bytes.first() {
            Some(0) => Self::Members,
            Some(1) => Self::Update,
            _ => Self::Mending,
        }
    }
}

/// A message as it is sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GossipMessage {
    /// Changes the neighbors of nodes.
    Members(MembershipMessage),
    /// Carries an update, without its hash.
    Update { content: Bytes, scope: DeliveryScope },
    /// Asks the receiver not to push updates, because another neighbor pushes them.
    Prune,
    /// Asks the receiver to push updates, and to send the update with this hash now.
    Graft { id: Option<UpdateId>, hops: u16 },
    /// Announces updates by their full hashes, with their hops.
    Announce(Vec<(UpdateId, u16)>),
    /// Announces updates by the first bytes of their hashes, with their hops.
    Hint(Vec<(Hint, u16)>),
    /// Requests the full hashes that start with these bytes.
    Spell(Vec<Hint>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MembershipMessage {
    Join(Option<Bytes>),
    ForwardJoin(GossipPeer, u16),
    Shuffle(GossipId, Vec<GossipPeer>, u16),
    ShuffleReply(Vec<GossipPeer>),
    Neighbor(Priority, Option<Bytes>),
    Disconnect { is_alive: bool, obsolete: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Priority {
    High,
    Low,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GossipPeer {
    id: GossipId,
    addresses: Option<Bytes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeliveryScope {
    Swarm(u16),
    Neighbors,
}

/// The layout of `iroh_gossip::proto::Message`.
#[derive(Serialize, Deserialize)]
struct Full {
    topic: [u8; 32],
    message: FullMessage,
}

#[derive(Serialize, Deserialize)]
enum FullMessage {
    Members(MembershipMessage),
    Gossip(FullGossip),
}

#[derive(Serialize, Deserialize)]
enum FullGossip {
    Update { id: UpdateId, content: Bytes, scope: DeliveryScope },
    Prune,
    Graft { id: Option<UpdateId>, hops: u16 },
    Announce(Vec<(UpdateId, u16)>),
}

impl GossipMessage {
    /// Decodes and checks a message of a neighbor.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, GossipError> {
        let (message, rest): (Self, _) = postcard::take_from_bytes(bytes).map_err(GossipError::Layout)?;
        most("bytes after its end", rest.len(), 0)?;
        message.check()?;
        Ok(message)
    }

    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_vec(self).expect("plain data can be encoded in memory").into()
    }

    pub(crate) fn from_proto(message: &proto::Message<GossipId>) -> Self {
        let bytes = postcard::to_vec(message).expect("plain data can be encoded in memory");
        let full: Full =
            postcard::from_bytes(&bytes).expect("the layout is that of iroh-gossip, see the tests");
        match full.message {
            FullMessage::Members(members) => Self::Members(members),
            FullMessage::Gossip(FullGossip::Update { content, scope, .. }) => Self::Update { content, scope },
            FullMessage::Gossip(FullGossip::Prune) => Self::Prune,
            FullMessage::Gossip(FullGossip::Graft { id, hops }) => Self::Graft { id, hops },
            FullMessage::Gossip(FullGossip::Announce(ids)) => Self::Announce(ids),
        }
    }

    /// Converts the message for the protocol. Returns `None` for messages that only this crate uses.
    pub(crate) fn into_proto(self) -> Option<proto::Message<GossipId>> {
        let message = match self {
            Self::Hint(_) | Self::Spell(_) => return None,
            Self::Members(members) => FullMessage::Members(members),
            Self::Update { content, scope } => FullMessage::Gossip(FullGossip::Update {
                id: *blake3::hash(&content).as_bytes(),
                content,
                scope,
            }),
            Self::Prune => FullMessage::Gossip(FullGossip::Prune),
            Self::Graft { id, hops } => FullMessage::Gossip(FullGossip::Graft { id, hops }),
            Self::Announce(ids) => FullMessage::Gossip(FullGossip::Announce(ids)),
        };
        let bytes =
            postcard::to_vec(&Full { topic: TOPIC, message }).expect("plain data can be encoded in memory");
        Some(postcard::from_bytes(&bytes).expect("the layout is that of iroh-gossip, see the tests"))
    }

    /// Returns the message with which a neighbor would name `node`.
    pub(crate) fn told_of(node: EndpointId) -> Self {
        Self::Members(MembershipMessage::ShuffleReply(vec![GossipPeer { id: node.into(), addresses: None }]))
    }

    pub(crate) fn is_about_members(&self) -> bool {
        matches!(self, Self::Members(_))
    }

    /// Replaces the addresses that the sender reports about itself with those that this node sees. A node rarely
    /// knows how others reach it.
    pub(crate) fn set_sender_addresses(&mut self, addresses: &[SocketAddr]) {
        if let Self::Members(MembershipMessage::Join(data) | MembershipMessage::Neighbor(_, data)) = self {
            *data = (!addresses.is_empty()).then(|| encode_addresses(addresses));
        }
    }

    fn check(&self) -> Result<(), GossipError> {
        match self {
            Self::Members(members) => members.check(),
            Self::Update { content, scope } => {
                most("bytes of an update", content.len(), limits::PAYLOAD_BYTES_MAX)?;
                match scope {
                    DeliveryScope::Swarm(hops) => check_hops(*hops),
                    // Correct nodes never send these.
                    DeliveryScope::Neighbors => most("updates for neighbors only", 1, 0),
                }
            }
            Self::Prune => Ok(()),
            Self::Graft { hops, .. } => check_hops(*hops),
            Self::Announce(ids) => {
                most("announcements", ids.len(), limits::ANNOUNCED_PER_MESSAGE_MAX)?;
                ids.iter().try_for_each(|(_, hops)| check_hops(*hops))
            }
            Self::Hint(hints) => {
                most("announcements", hints.len(), limits::ANNOUNCED_PER_MESSAGE_MAX)?;
                hints.iter().try_for_each(|(_, hops)| check_hops(*hops))
            }
            Self::Spell(hints) => most("requests for hashes", hints.len(), limits::ANNOUNCED_PER_MESSAGE_MAX),
        }
    }
}

impl MembershipMessage {
    fn check(&self) -> Result<(), GossipError> {
        match self {
            Self::Join(data) | Self::Neighbor(_, data) => check_data(data.as_ref()),
            Self::ForwardJoin(node, steps) => {
                check_data(node.addresses.as_ref())?;
                most("steps", (*steps).into(), limits::WALK_STEPS_MAX.into())
            }
            Self::Shuffle(_, nodes, steps) => {
                check_nodes(nodes)?;
                most("steps", (*steps).into(), limits::WALK_STEPS_MAX.into())
            }
            Self::ShuffleReply(nodes) => check_nodes(nodes),
            Self::Disconnect { .. } => Ok(()),
        }
    }
}

fn check_nodes(nodes: &[GossipPeer]) -> Result<(), GossipError> {
    most("nodes", nodes.len(), limits::NODES_PER_MESSAGE_MAX)?;
    nodes.iter().try_for_each(|node| check_data(node.addresses.as_ref()))
}

fn check_data(data: Option<&Bytes>) -> Result<(), GossipError> {
    most("bytes of addresses", data.map_or(0, Bytes::len), limits::ADDRESSES_BYTES_MAX)
}

fn check_hops(hops: u16) -> Result<(), GossipError> {
    most("hops", hops.into(), limits::HOPS_MAX.into())
}

fn most(what: &'static str, count: usize, max: usize) -> Result<(), GossipError> {
    if count > max { Err(GossipError::TooMuch { what, count, max }) } else { Ok(()) }
}

/// Returns the hash that identifies an update.
pub(crate) fn update_id(content: &[u8]) -> UpdateId {
    *blake3::hash(content).as_bytes()
}

fn encode_addresses(addresses: &[SocketAddr]) -> Bytes {
    let addresses = &addresses[..addresses.len().min(limits::ADDRESSES_PER_NODE_MAX)];
    postcard::to_vec(addresses).expect("plain data can be encoded in memory").into()
}

/// Decodes the addresses that came with a node's id. Returns none if they are malformed.
pub(crate) fn decode_addresses(data: &[u8]) -> Vec<SocketAddr> {
    let mut addresses: Vec<SocketAddr> = postcard::from_bytes(data).unwrap_or_default();
    addresses.truncate(limits::ADDRESSES_PER_NODE_MAX);
    addresses
}

#[cfg(test)]
mod tests;
