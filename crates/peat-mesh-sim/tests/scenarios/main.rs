//! Scenarios in the simulator, one subject for each module.

#![allow(clippy::unwrap_used)]

mod backlog;
mod convergence;
mod corpus;
mod cost;
mod crash;
mod findings;
mod first_contact;
mod fleet;
mod formation;
mod history;
mod load;
mod partition;
mod presence;
mod purges;
mod random;
mod scope;
mod sites;
mod swarm;
mod thin_link;
mod tombstone;
mod writer;
