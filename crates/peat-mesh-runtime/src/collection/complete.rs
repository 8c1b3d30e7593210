//! Finds out whether this node has all documents of a collection, for readers that replace their own copy by them.

use peat_mesh_core::sync::{PeerState, PeerView, SyncVerdict, WhyUnknown};

use super::Collection;
use crate::error::ReadError;
use crate::status::CheckName;

/// Why a node may be missing documents of a collection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CollectionGap {
    /// The node's invitation does not allow it to receive the collection. Waiting does not help.
    #[error("the invitation of this node does not let it receive the collection")]
    NotReceived,
    /// The node has not caught up since it started. The string is the detail of the `sync` readiness check.
    #[error("this node has not caught up since its start: {0}")]
    Starting(String),
    /// The node has not been in sync with this peer since they connected.
    #[error("this node has not caught up with {0}")]
    Behind(String),
    /// The node knows peers that may have the collection, but is not connected to any of them.
    #[error("this node is not connected to a peer that has the collection, such as {0}")]
    Alone(String),
}

impl<T> Collection<T> {
    /// Returns why this node may be missing documents that its peers have, or `None` if it has caught up with
    /// them or has no peers.
    ///
    /// # Errors
    /// Fails if the caller cannot read the collection, or the node does not [take](crate::Node::take) it.
    pub fn gap(&self) -> Result<Option<CollectionGap>, ReadError> {
        self.node.readable(&self.name)?;
        let shared = self.node.shared();
        if !shared.members.rights.may_read(&self.name) {
            return Ok(Some(CollectionGap::NotReceived));
        }
        let mut checks = self.node.checks().into_iter();
        if let Some(check) = checks.find(|check| check.name == CheckName::Sync && !check.ok) {
            return Ok(Some(CollectionGap::Starting(check.detail)));
        }
        let views = shared.peers.borrow().clone();
        // A verdict is about one connection, and a change of the taken collections ends all connections.
        let has_met_any = views.iter().any(|view| view.verdict(&self.name) == SyncVerdict::CaughtUp);
        let mut away = None;
        for view in views.iter() {
            match view.verdict(&self.name) {
                SyncVerdict::CaughtUp | SyncVerdict::Unknown(WhyUnknown::NotReceived) => {}
                SyncVerdict::Unknown(_) if has_met_any => {}
                SyncVerdict::Unknown(WhyUnknown::NotConnected) => away = away.or(Some(view)),
                _ => return Ok(Some(CollectionGap::Behind(view.display_name()))),
            }
        }
        Ok(away.map(|view| CollectionGap::Alone(view.display_name())))
    }

    /// Returns a peer whose documents may not be reaching this node, even though there is no
    /// [gap](Self::gap).
    ///
    /// Either this node keeps failing to connect to the peer, or the connection excludes the collection.
    /// Limited devices are not considered.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn unheard_peer(&self) -> Result<Option<String>, ReadError> {
        self.node.check_admin()?;
        let is_unheard = |view: &&PeerView| match view.state {
            PeerState::Connected => !view.received.has_collection(&self.name),
            PeerState::Dialing | PeerState::Waiting => true,
            PeerState::Idle | PeerState::Lost => false,
        };
        let views = self.node.shared().peers.borrow().clone();
        Ok(views
            .iter()
            .filter(is_unheard)
            .find(|view| !self.node.is_limited(view.peer))
            .map(PeerView::display_name))
    }
}
