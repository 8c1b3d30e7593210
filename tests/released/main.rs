//! The stored data of every release opens, nodes of version 0.7 sync with those of today, and nodes of version 0.6 are refused.
//!
//! `data` has the data folders and backups of the releases, and the answers of their API. Tests that run the programs of 0.6 and 0.7
//! are in the extended suite, and need `PEAT_RELEASED`. `tests/tour` runs the examples in the manual of 0.7.

#![cfg(feature = "node")]
#![allow(unreachable_pub, clippy::unwrap_used)]

mod api;
mod backups;
mod calendar;
mod copies;
mod devices;
mod enrolled;
mod files;
mod formation;
mod groups;
mod indexes;
mod keys;
mod leaves;
mod markers;
mod migration;
mod positions;
mod refusal;
mod rollbacks;
mod rolling;
mod rows;
mod rules;
mod schemas;
mod sleeping;
mod stored;
