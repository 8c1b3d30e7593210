//! Chooses the one far peer that makes the second copy of a blob. Otherwise, each of them would fetch it over this node's link.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use peat_mesh_core::EndpointId;
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::sync::io::Distance;
use tokio::time::Instant;

use super::BlobSafety;
use crate::blobs::api::BlobHash;
use crate::blobs::find::CopyState;

/// How often the chosen peer asks again while it fetches the blob.
pub(super) const RENEW_EVERY: Duration = Duration::from_secs(60);
/// How long a peer remains the chosen one after it has last asked. A link that breaks for a moment doesn't cause another copy.
const CHOSEN_FOR: Duration = Duration::from_secs(180);
/// How long the near peers have to begin their copy. They may have a policy that makes none.
const NEAR_FIRST_FOR: Duration = Duration::from_secs(10);
/// How long this node remembers that they have had that time. A far peer asks again after half an hour at the latest.
const WAITED_FOR: Duration = Duration::from_secs(3_600);
/// Most blobs with a chosen peer.
const CHOICES_COUNT_MAX: usize = 65_536;

/// For each blob: the far peer that makes its second copy, or `None` while other peers have their turn, and since when.
#[derive(Debug, Default)]
pub(super) struct CopyChoices(Mutex<HashMap<BlobHash, (Option<EndpointId>, Instant)>>);

/// Whether another peer may be making the second copy without having been chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OtherPeers {
    Absent,
    /// A near peer is connected.
    Near,
    /// A peer is fetching the blob. A far one can do so for its policy, or because this node is an invited device.
    Fetching,
}

impl CopyChoices {
    /// Returns whether a far peer may fetch a blob now.
    fn choose(&self, hash: BlobHash, peer: EndpointId, others: OtherPeers, now: Instant) -> bool {
        let mut choices = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if choices.len() >= choices.capacity().min(CHOICES_COUNT_MAX) {
            choices.retain(|_, (chosen, since)| {
                now < *since + if chosen.is_some() { CHOSEN_FOR } else { WAITED_FOR }
            });
        }
        let chosen = match choices.get(&hash) {
            Some((Some(chosen), since)) if *chosen != peer && now < *since + CHOSEN_FOR => return false,
            Some((None, since)) if now < *since + NEAR_FIRST_FOR => return false,
            None if choices.len() >= CHOICES_COUNT_MAX => return false,
            None | Some((None, _)) if others == OtherPeers::Fetching => None,
            None if others == OtherPeers::Near => None,
            _ => Some(peer),
        };
        choices.insert(hash, (chosen, now));
        chosen.is_some()
    }
}

impl BlobSafety {
    /// Answers a far peer that offers to make the second copy of a blob which this node has.
    pub(in crate::blobs) fn yield_copy(&self, hash: BlobHash, peer: EndpointId) -> CopyState {
        if self.fetcher.holders.of(hash).is_some_and(|holder| holder != peer) {
            return CopyState::Copied;
        }
        let is_near =
            |view: &PeerView| view.conn.is_some() && view.distance == Distance::Near && view.scope.is_none();
        let others = match (self.fetcher.responses.is_running(hash), self.views().iter().any(is_near)) {
            (true, _) => OtherPeers::Fetching,
            (false, true) => OtherPeers::Near,
            (false, false) => OtherPeers::Absent,
        };
        if self.choices.choose(hash, peer, others, Instant::now()) {
            CopyState::OnDisk
        } else {
            CopyState::Busy
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOB: BlobHash = BlobHash([7; 32]);
    const PEERS: [EndpointId; 2] = [EndpointId([1; 32]), EndpointId([2; 32])];

    #[test]
    fn another_far_peer_is_chosen_only_after_the_first_one_has_stopped_asking() {
        let (choices, start) = (CopyChoices::default(), Instant::now());
        let ask = |peer: usize, after| choices.choose(BLOB, PEERS[peer], OtherPeers::Absent, start + after);
        assert!(ask(0, Duration::ZERO) && !ask(1, Duration::ZERO));
        assert!(ask(0, RENEW_EVERY) && !ask(1, CHOSEN_FOR));
        assert!(ask(1, RENEW_EVERY + CHOSEN_FOR) && !ask(0, RENEW_EVERY + CHOSEN_FOR));
    }

    #[test]
    fn far_peer_waits_until_the_near_peers_have_had_their_chance() {
        let (choices, start) = (CopyChoices::default(), Instant::now());
        let ask = |others, turns: u32| choices.choose(BLOB, PEERS[0], others, start + NEAR_FIRST_FOR * turns);
        assert!(!ask(OtherPeers::Near, 0) && !ask(OtherPeers::Fetching, 1) && !ask(OtherPeers::Near, 1));
        assert!(ask(OtherPeers::Near, 2));
    }
}
