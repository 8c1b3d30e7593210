//! Lets the sync engine use an [`Overlay`].

use std::collections::BTreeSet;

use bytes::Bytes;
use peat_mesh_core::EndpointId;
use peat_mesh_core::sync::gossip::{Gossip, GossipInput, GossipOutput, gossiped_changes};

use crate::overlay::{Output, Overlay};
use crate::settings::GossipSettings;

/// Returns the [gossip](peat_mesh_core::open::NodeSetup::gossip) of the node `me`, for formations with more than `max_peers` nodes.
#[must_use]
pub fn gossip_for(me: EndpointId, max_peers: usize) -> (Box<dyn Gossip>, usize) {
    // The engine restarts the overlay with a seed of its own.
    (Box::new(Overlay::new(me, GossipSettings::for_max_peers(max_peers), 0)), max_peers)
}

impl Gossip for Overlay {
    fn restart(&mut self, seed: u64) {
        *self = Self::new(self.me.into(), self.settings.clone(), seed);
    }

    fn neighbors(&self) -> &BTreeSet<EndpointId> {
        self.neighbors()
    }

    fn kept_bytes(&self) -> usize {
        self.kept_bytes()
    }

    fn next_wakeup(&self) -> Option<u64> {
        self.next_wakeup()
    }

    fn handle(&mut self, now_ms: u64, input: GossipInput<'_>) -> Result<Vec<GossipOutput>, String> {
        let outputs = match input {
            GossipInput::Tick => self.tick(now_ms),
            GossipInput::Known(count) => {
                self.set_known_count(count);
                Vec::new()
            }
            GossipInput::Contact(peer) => self.meet(now_ms, peer),
            GossipInput::Lost(peer) => self.lost(now_ms, peer),
            GossipInput::Leave => self.leave(now_ms),
            GossipInput::Broadcast(frame) => match self.broadcast(now_ms, frame) {
                Some(outputs) => outputs,
                None => return Ok(vec![GossipOutput::NotSent]),
            },
            GossipInput::Received { from, addresses, bytes } => {
                let is_valid = |content: &Bytes| gossiped_changes(content).is_some();
                let received = self.received(now_ms, from, addresses, bytes, is_valid);
                received.map_err(|error| error.to_string())?
            }
        };
        Ok(outputs.into_iter().filter_map(convert).collect())
    }
}

fn convert(output: Output) -> Option<GossipOutput> {
    let deliver = |from, content: &[u8], is_forwarded| {
        Some(GossipOutput::Deliver { from, changes: gossiped_changes(content)?, is_forwarded })
    };
    match output {
        Output::Send { to, bytes } => Some(GossipOutput::Send { to, bytes }),
        Output::Deliver { from, content, .. } => deliver(from, &content, true),
        Output::DeliverOnly { from, content } => deliver(from, &content, false),
        Output::Heard { peer, addresses } => Some(GossipOutput::Heard { peer, addresses }),
        Output::SeekContact => Some(GossipOutput::SeekContact),
        // The engine compares the set of neighbors.
        Output::NeighborUp(_) | Output::NeighborDown(_) | Output::LetGo(_) => None,
    }
}
