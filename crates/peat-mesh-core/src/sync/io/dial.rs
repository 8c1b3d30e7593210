//! Causes of failed dials.

use crate::membership::LeafRefusal;

/// Why a dial failed. Each cause needs a different action of the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// Another connection to the peer exists or is being opened.
    #[error("another connection to this peer is in use")]
    InUse,
    /// The node at this address has an unexpected key, or refuses this node's proof of membership.
    #[error("the formation secrets differ, or the node at this address has another name; letter case counts")]
    OtherFormation,
    /// The peer knows that the invitation of this node is revoked.
    #[error("the invitation of this node is revoked; it needs a new one")]
    Revoked,
    /// This node knows that the invitation of the peer is revoked.
    #[error("the node at this address is revoked")]
    RevokedPeer,
    /// No packet came back.
    #[error("no answer: the peer is not running, or UDP is blocked on the way")]
    NoAnswer,
    /// The peer has refused to begin a handshake.
    #[error("the peer is busy with other connections, or is stopping")]
    Busy,
    /// This node has refused the peer because of its version.
    #[error("the peer runs version 0.6 or earlier, which is not supported; upgrade it through 0.7")]
    TooOld {
        /// Whether the peer is in the same network or cluster as this node.
        is_near: bool,
    },
    /// The peer answers, but the two cannot work together, for example because another program has its address.
    #[error("{0}")]
    Unsuitable(String),
    /// Any other cause.
    #[error("{0}")]
    Other(String),
    /// The hub has answered the question of this leaf, which must wait for an admin.
    #[error("{}", LeafRefusal::Pending)]
    Pending,
}

impl From<LeafRefusal> for DialError {
    fn from(refusal: LeafRefusal) -> Self {
        match refusal {
            LeafRefusal::Pending => Self::Pending,
            LeafRefusal::Revoked => Self::Unsuitable(refusal.to_string()),
            // The failed handshake has a better hint.
            _ => Self::Other(refusal.to_string()),
        }
    }
}

impl DialError {
    /// Returns whether the peer has answered, and every dial will end in the same way until an operator acts.
    pub(crate) fn is_lasting(&self) -> bool {
        matches!(
            self,
            Self::OtherFormation
                | Self::Revoked
                | Self::RevokedPeer
                | Self::TooOld { .. }
                | Self::Unsuitable(_)
        )
    }
}
