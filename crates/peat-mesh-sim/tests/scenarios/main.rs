//! Scenarios in the simulator, one subject for each module.

#![allow(clippy::unwrap_used)]

mod backlog;
mod convergence;
mod corpus;
mod cost;
mod crash;
mod first_contact;
mod fleet;
mod formation;
mod history;
mod load;
mod partition;
mod presence;
mod purges;
mod scale;
mod scope;
mod sites;
mod swarm;
mod thin_link;
mod tombstone;
mod writer;

/// The program that replays a seed. Cargo builds it together with these tests.
const SIM: &str = env!("CARGO_BIN_EXE_sim");
