//! Attacks on real node processes, by unauthenticated peers and by members that violate the protocol. After each
//! attack, two honest nodes must still sync.

#![cfg(all(feature = "node", feature = "internals"))]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod blobs;
mod garbage;
mod hostile;
mod leaves;
mod liars;
mod members;
mod raw;
mod strangers;
mod too_old;
