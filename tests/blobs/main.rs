//! Blobs over HTTP, with real processes that are connected by QUIC.

#![cfg(feature = "node")]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod attachments;
mod background;
mod between;
mod crashes;
mod disk;
mod durability;
mod local;
mod lost_index;
mod mesh;
mod rig;
mod uploads;
