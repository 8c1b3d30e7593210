//! Gossip for large formations: chooses a few neighbors for each node, and spreads updates over them to all nodes.
//!
//! The protocol is that of `iroh-gossip`. HyParView keeps a small, random, connected set of neighbors. PlumTree
//! sends an update along a tree of them (eager push), and only its hash over all other links (lazy push). With
//! these hashes, a node notices missing updates and repairs the tree. This crate runs the state machine of
//! `iroh-gossip` without any I/O:
//!
//! [`Overlay`] is the state machine of one node. It takes messages of neighbors, and returns messages and updates. The sync
//! engine uses it as its [`Gossip`](peat_mesh_core::sync::gossip::Gossip).
//!
//! The caller passes the time in milliseconds and a seed for random numbers. The same inputs give the same
//! outputs.

mod engine;
pub mod limits;
mod missing;
mod overlay;
mod recent;
mod settings;
mod wire;

pub use engine::gossip_for;
pub use overlay::{Output, Overlay};
pub use settings::GossipSettings;
pub use wire::{GossipError, Topic};
