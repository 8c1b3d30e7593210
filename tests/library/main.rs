//! Tests of the library: nodes and their parts inside the test process.

#![cfg(all(feature = "node", feature = "internals"))]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod backup;
mod erasure;
mod federation;
mod formation;
mod kubernetes;
mod recovery;
mod relays;
mod restarts;
mod rig;
mod two_nodes;
