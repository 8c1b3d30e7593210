//! Everything that works with a released version keeps working: its data, and nodes that run it in the same formation.
//!
//! `data` has their data folders and the answers of their API. Tests that run their programs are in the extended suite, and need
//! `PEAT_RELEASED`. `tests/tour` runs the released examples of the manual.

#![cfg(feature = "node")]
#![allow(unreachable_pub, dead_code, clippy::unwrap_used)]

mod absent_peers;
mod and_back;
mod api;
mod authors;
mod backups;
mod calendar;
mod copies;
mod devices;
mod enrolled;
mod files;
mod formation;
mod functions;
mod groups;
mod keys;
mod latest;
mod leaves;
mod locks;
mod markers;
mod merges;
mod migration;
mod positions;
mod purges;
mod readings;
mod rows;
mod rules;
mod schemas;
mod sleeping;
mod spellings;
mod stored;
mod tokens;
