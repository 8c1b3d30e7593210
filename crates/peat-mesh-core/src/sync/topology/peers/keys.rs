//! Peers whose keys change, are revoked, or have limited rights.

use super::{DialState, Peers};
use crate::id::{EndpointId, NodeName};
use crate::limits;
use crate::membership::{MemberList, MemberRecord};

impl Peers {
    pub(crate) fn name(&self, id: EndpointId) -> Option<&NodeName> {
        self.peers.get(&id)?.name.as_ref()
    }

    pub(crate) fn is_revoked(&self, id: EndpointId) -> bool {
        self.revoked.contains(&id)
    }

    /// Returns whether a key never enters the table.
    pub(super) fn is_left_out(&self, id: EndpointId) -> bool {
        self.is_revoked(id) || self.leaves.contains(&id)
    }

    /// Forgets a leaf, and never dials it.
    pub(crate) fn leave_out(&mut self, leaf: EndpointId) {
        self.leaves.insert(leaf);
        self.peers.remove(&leaf);
    }

    /// Applies a record of the member list.
    pub(crate) fn apply(&mut self, record: &MemberRecord, list: &MemberList) {
        let id = record.key();
        if list.is_revoked(id) {
            self.revoked.insert(id);
            self.kept.remove(&id);
            self.peers.remove(&id);
        } else if record.rights().is_leaf() {
            self.leave_out(id);
        } else if record.rights().are_limited() {
            // Gossip can neither use this peer nor reach it.
            self.kept.insert(id);
        }
    }

    /// Moves what discovery knows about `listed` to another key. `has_answered`: the new key is about to be connected.
    pub(crate) fn change_key(
        &mut self,
        now_ms: u64,
        listed: EndpointId,
        (old, new): (EndpointId, EndpointId),
        has_answered: bool,
    ) {
        if self.is_kept(listed) {
            self.kept.insert(new);
        }
        let Some(mut peer) = self.peers.remove(&old) else { return };
        let is_live = matches!(peer.status, DialState::Live(_));
        if is_live || self.peers.contains_key(&new) {
            if std::mem::take(&mut peer.is_discovered) {
                self.seen(
                    now_ms,
                    new,
                    peer.name.clone(),
                    std::mem::take(&mut peer.addresses.discovered),
                    false,
                );
            }
            self.peers.extend(is_live.then_some((old, peer)));
        } else if !self.is_left_out(new) {
            // The result of a running dial can come under either key.
            if peer.status == DialState::Dialing {
                let wait_ms =
                    if has_answered { limits::DIAL_RETRY_RECENT_MS_MAX } else { limits::DIAL_RETRY_MS_MIN };
                peer.status = DialState::Idle { dial_at_ms: now_ms + wait_ms };
            }
            peer.backoff.forget_refusals();
            self.peers.insert(new, peer);
        }
    }
}
