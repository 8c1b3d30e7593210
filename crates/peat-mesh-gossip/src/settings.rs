//! The timers and sizes of the gossip protocol.

use iroh_gossip::proto::{Config, HyparviewConfig, PlumtreeConfig};
use n0_future::time::Duration;

use crate::limits;

/// Settings of the gossip protocol. Nodes of one formation should have the same.
#[derive(Debug, Clone)]
pub struct GossipSettings {
    /// Number of neighbors that a node keeps.
    pub degree: usize,
    /// Number of other nodes that a node remembers, to replace lost neighbors.
    pub reserve: usize,
    /// How long a node collects announcements of updates before it sends them, in milliseconds. A longer time
    /// gives fewer messages, but gaps in the tree are noticed later.
    pub announce_every_ms: u64,
    /// How long a node waits for an announced update to arrive along the tree before it requests the update, in
    /// milliseconds.
    pub ask_after_ms: u64,
    /// How long a node waits for an answer before it requests the update from the next neighbor, in milliseconds.
    pub ask_again_ms: u64,
    /// A neighbor replaces another one in the tree if the path through it is at least this many links shorter.
    pub shorten_links_min: u16,
    /// How long an update is kept for neighbors that may lack it, in milliseconds.
    pub keep_ms: u64,
    /// How long the hash of an update is kept, so that the update is not accepted twice, in milliseconds.
    pub remember_ms: u64,
    /// How often a node sends some of the nodes that it knows to a random other node, in milliseconds.
    pub shuffle_every_ms: u64,
    /// How long a node may take to accept a request to become a neighbor, including the dial, in milliseconds.
    pub neighbor_ms_max: u64,
}

impl Default for GossipSettings {
    fn default() -> Self {
        Self {
            degree: 5,
            reserve: 30,
            announce_every_ms: 200,
            ask_after_ms: 400,
            ask_again_ms: 300,
            shorten_links_min: 2,
            keep_ms: 10_000,
            remember_ms: 30_000,
            shuffle_every_ms: 30_000,
            neighbor_ms_max: 5_000,
        }
    }
}

impl GossipSettings {
    /// Returns the settings for a node that connects to all others in formations of up to `max_peers` nodes.
    #[must_use]
    pub fn for_max_peers(max_peers: usize) -> Self {
        let default = Self::default();
        // With two neighbors each, the loss of a few nodes would split the formation.
        Self { degree: max_peers.clamp(3, default.degree), ..default }
    }

    pub(crate) fn config(&self) -> Config {
        Config {
            membership: HyparviewConfig {
                active_view_capacity: self.degree,
                passive_view_capacity: self.reserve,
                shuffle_interval: Duration::from_millis(self.shuffle_every_ms),
                neighbor_request_timeout: Duration::from_millis(self.neighbor_ms_max),
                ..HyparviewConfig::default()
            },
            broadcast: PlumtreeConfig {
                // `Missing` has already waited when the full hashes arrive.
                graft_timeout_1: Duration::from_millis(1),
                graft_timeout_2: Duration::from_millis(self.ask_again_ms),
                dispatch_timeout: Duration::from_millis(self.announce_every_ms),
                message_cache_retention: Duration::from_millis(self.keep_ms),
                message_id_retention: Duration::from_millis(self.remember_ms),
                ..PlumtreeConfig::default()
            },
            max_message_size: limits::CONTROL_BYTES_MAX,
        }
    }
}
