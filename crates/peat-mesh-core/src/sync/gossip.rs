//! The border to gossip, which spreads changes over a few neighbors when the formation is large.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};

use crate::id::{EndpointId, NodeTag};
use crate::wire::{ChangesFrame, Decoder, Frame};

/// A gossip protocol: chooses the neighbors of this node, and forwards messages to all nodes. Has no connections and no
/// clock.
pub trait Gossip: fmt::Debug + Send {
    /// Starts again without neighbors.
    fn restart(&mut self, seed: u64);

    /// Returns the current neighbors.
    fn neighbors(&self) -> &BTreeSet<EndpointId>;

    /// Returns the total size of the messages that are kept for neighbors that may lack them, in bytes.
    fn kept_bytes(&self) -> usize;

    /// Returns the latest time for the next [`GossipInput::Tick`].
    fn next_wakeup(&self) -> Option<u64>;

    /// Processes an input that happened at `now_ms`.
    ///
    /// # Errors
    /// When a neighbor has sent an invalid message, with the cause.
    fn handle(&mut self, now_ms: u64, input: GossipInput<'_>) -> Result<Vec<GossipOutput>, String>;
}

/// What gossip must know.
#[derive(Debug)]
pub enum GossipInput<'a> {
    /// Time has passed, see [`Gossip::next_wakeup`].
    Tick,
    /// The number of other members that this node knows.
    Known(usize),
    /// A random member, after [`GossipOutput::SeekContact`].
    Contact(EndpointId),
    /// A frame that all nodes must get.
    Broadcast(Bytes),
    /// A message of a peer.
    Received {
        /// The sender.
        from: EndpointId,
        /// Known addresses of the sender.
        addresses: &'a [SocketAddr],
        /// The encoded message.
        bytes: &'a [u8],
    },
    /// A peer has disconnected or cannot be reached.
    Lost(EndpointId),
    /// The formation is small again, so this node connects to all others.
    Leave,
}

/// What gossip wants.
#[derive(Debug, PartialEq, Eq)]
pub enum GossipOutput {
    /// Send a message. If there is no connection to the receiver, open one.
    Send {
        /// The receiver.
        to: EndpointId,
        /// The encoded message.
        bytes: Bytes,
    },
    /// Changes have arrived, see [`gossiped_changes`].
    Deliver {
        /// The neighbor that sent them.
        from: EndpointId,
        /// The changes.
        changes: ChangesFrame,
        /// Whether neighbors get them from this node, too. Otherwise, the engine reconciles with the neighbors.
        is_forwarded: bool,
    },
    /// Another node has reported the addresses of a node.
    Heard {
        /// The node with these addresses.
        peer: EndpointId,
        /// The reported addresses.
        addresses: Vec<SocketAddr>,
    },
    /// A random member is needed, see [`GossipInput::Contact`].
    SeekContact,
    /// A broadcast was too large, or too many are kept already. The engine reconciles with the neighbors instead.
    NotSent,
}

/// Returns the changes in a broadcast. Returns `None` unless it is exactly one frame of new changes with the mark of gossip.
/// With this mark, the receiver knows that the neighbor has not parsed the changes.
#[must_use]
pub fn gossiped_changes(content: &[u8]) -> Option<ChangesFrame> {
    let mut content = BytesMut::from(content);
    match Decoder::default().take(&mut content) {
        Ok(Some(Frame::Changes(changes))) => {
            let is_gossiped = !changes.repair && changes.audience == [NodeTag::OVERLAY];
            (is_gossiped && content.is_empty()).then_some(changes)
        }
        _ => None,
    }
}
