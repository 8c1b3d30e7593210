//! Decides which node of a site fetches a blob over a far link. The other nodes get it from that one, so it crosses only once.
//!
//! All nodes of a site receive a document at the same moment, so they also start their fetches together. Before a node requests
//! anything from a far peer, it therefore asks its near peers for their [`SiteRole`], in rounds:
//!
//! 1. If a peer already supplies the blob, or contends with a lower ticket, the node steps back and keeps asking.
//! 2. Otherwise, the node contends itself. It has the turn after a round in which it contended and no peer did.
//!
//! A node announces that it contends before it asks, so of two nodes, at least one sees the other. A peer that doesn't reply
//! is left out: the worst result of a wrong decision is a second copy on the link.

use std::collections::BTreeMap;
use std::time::Duration;

use peat_mesh_core::EndpointId;
use tokio::time::Instant;

use crate::blobs::find::{Availability, ProviderReply};

/// Pause between two rounds while several nodes contend.
const CONTEND_EVERY: Duration = Duration::from_millis(20);
/// Pause between two rounds while a peer supplies the blob.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);
/// How long a peer may contend. It normally decides within two rounds, each of which can wait for a frozen node.
const CONTEND_WITHIN: Duration = Duration::from_secs(15);
/// How long a peer may supply the blob without receiving anything. It normally notices a stall by itself, and gives up its turn.
const SUPPLY_WITHIN: Duration = Duration::from_secs(120);

/// What a fetch tells the near peers that want the same blob.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::blobs) enum SiteRole {
    #[default]
    None,
    /// The node is about to fetch from a far peer, unless another node has a lower ticket.
    Contending { ticket: u64 },
    /// The node fetches from a far peer.
    Supplying,
}

/// The rounds of one attempt. Uses no clock and no network.
#[derive(Debug)]
pub(super) struct SiteTurn {
    ticket: u64,
    is_contending: bool,
    pause: Duration,
    /// The peers that this node has waited for, each with its last reply and the time since which that hasn't changed.
    awaited: BTreeMap<EndpointId, ((Availability, u64), Instant)>,
}

impl SiteTurn {
    pub(super) fn new(ticket: u64) -> Self {
        Self { ticket, is_contending: true, pause: Duration::ZERO, awaited: BTreeMap::new() }
    }

    /// Returns the role of this node during its next round.
    pub(super) fn role(&self) -> SiteRole {
        if self.is_contending { SiteRole::Contending { ticket: self.ticket } } else { SiteRole::None }
    }

    /// Returns the pause before the next round.
    pub(super) fn pause(&self) -> Duration {
        self.pause
    }

    /// Handles the replies of a round. Returns whether this node has the turn.
    pub(super) fn decide(&mut self, now: Instant, replies: &[(EndpointId, ProviderReply)]) -> bool {
        let (mut is_supplied, mut lowest_ticket) = (false, None);
        for (peer, reply) in replies {
            let state = (reply.has, reply.have_bytes);
            let known = self.awaited.entry(*peer).or_insert((state, now));
            if known.0 != state {
                *known = (state, now);
            }
            let unchanged_for = now.saturating_duration_since(known.1);
            match reply.has {
                Availability::Growing if unchanged_for < SUPPLY_WITHIN => is_supplied = true,
                Availability::Contending if unchanged_for < CONTEND_WITHIN => {
                    lowest_ticket = lowest_ticket.into_iter().chain([reply.have_bytes]).min();
                }
                _ => {}
            }
        }
        let was_contending = self.is_contending;
        (self.is_contending, self.pause) = match lowest_ticket {
            _ if is_supplied => (false, FOLLOW_EVERY),
            Some(ticket) => (self.ticket < ticket, CONTEND_EVERY),
            None => (true, Duration::ZERO),
        };
        was_contending && !is_supplied && lowest_ticket.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(has: Availability, have_bytes: u64) -> [(EndpointId, ProviderReply); 1] {
        [(EndpointId([1; 32]), ProviderReply { has, size: None, have_bytes, busy: 0 })]
    }

    #[test]
    fn lower_ticket_gets_the_turn_only_after_the_other_node_has_stepped_back() {
        let now = Instant::now();
        let (mut low, mut high) = (SiteTurn::new(1), SiteTurn::new(2));
        assert!(!low.decide(now, &reply(Availability::Contending, 2)));
        assert!(!high.decide(now, &reply(Availability::Contending, 1)));
        assert_eq!([low.role(), high.role()], [SiteRole::Contending { ticket: 1 }, SiteRole::None]);
        assert!(low.decide(now, &reply(Availability::Nothing, 0)));
    }

    #[test]
    fn node_waits_for_a_supplier_only_while_that_makes_progress() {
        let (mut now, mut turn) = (Instant::now(), SiteTurn::new(1));
        for have_bytes in [0, 100, 200, 200] {
            assert!(!turn.decide(now, &reply(Availability::Growing, have_bytes)));
            now += SUPPLY_WITHIN;
        }
        assert_eq!(turn.role(), SiteRole::Contending { ticket: 1 });
        assert!(turn.decide(now, &reply(Availability::Growing, 200)));
    }
}
