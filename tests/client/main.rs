//! The commands for a running node, `blob`, `import`, `status` and others, with a real node or a scripted HTTP server.

#![cfg(feature = "node")]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod access;
mod apply;
mod backup;
mod broken;
mod bulk;
mod certificates;
mod changes;
mod conflicts;
mod databases;
mod documents;
mod follow;
mod hints;
mod metrics;
mod pipes;
mod proxies;
mod restore;
mod rig;
mod round_trips;
mod schemas;
mod settings;
mod take;
mod tokens;
mod versions;
mod words;
