//! The state and the messages with which a file gets from a leaf to its hub.
//!
//! 1. On the leaf, `deliveries` decides which blobs to offer. `safety/delivery.rs` sends them as one of the `offers`.
//! 2. On the hub, `safety/acceptance.rs` answers, and claims the blobs that documents reference.
//! 3. `fetch/charging.rs` counts each fetched blob in the `shares` of the leaves.
//! 4. A leaf without space removes delivered blobs, in `safety/dropping.rs`.
//!
//! These four tasks stay in their folders: they use `gc`, `fetch` and `stored`, which use this module.

pub(super) mod deliveries;
pub(super) mod offers;
pub(super) mod shares;
