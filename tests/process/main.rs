//! Tests of the program: real processes with a controlled environment. They check what it prints, answers and writes.

#![cfg(feature = "node")]
#![allow(clippy::unwrap_used)]

#[path = "../common/cluster.rs"]
mod cluster;
#[path = "../common/process.rs"]
mod common;

mod access;
mod bulk;
mod clocks;
mod crashes;
mod disk;
mod environment;
mod https;
mod indexes;
mod keys;
mod kubernetes;
mod latest;
mod log;
mod members;
mod memory;
mod network;
mod private;
mod readers;
mod ready;
mod small_files;
mod starting;
mod stopping;
mod sync;
mod thin_volume;
mod topology;
mod twins;
