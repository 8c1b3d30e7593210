//! Tests of the program: real processes with a controlled environment. They check what it prints, answers and writes.

#![cfg(feature = "node")]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod absent_peers;
mod access;
mod bulk;
mod child;
mod clocks;
#[cfg(target_os = "linux")]
mod closed_network;
mod compaction;
mod conflicts;
mod crashes;
mod dev;
mod disk;
mod environment;
mod fleet;
mod hangup;
mod history;
mod https;
mod indexes;
mod kept_logs;
mod keys;
mod kubernetes;
mod latest;
mod log;
mod lost_folder;
mod members;
mod memory;
mod model;
mod moves;
mod network;
mod open_files;
mod private;
mod readers;
mod ready;
mod relay_proxy;
mod small_files;
#[cfg(target_os = "linux")]
mod space;
mod starting;
mod stopping;
mod sync;
mod thin_volume;
mod topology;
mod twins;
