//! What several test programs share: node processes, their clients, and a Kubernetes API server.

#![allow(missing_docs, missing_debug_implementations, clippy::new_without_default, clippy::unwrap_used)]

pub mod clients;
mod clock;
pub mod cluster;
mod http;
mod lines;
mod load;
mod ports;
mod process;
pub mod recording;
mod run;
mod seed;
mod skip;
mod wait;

pub use clock::{FakeClock, unset_offset};
pub use http::{Answer, Http};
pub use lines::Lines;
pub use load::{Load, check_nothing_is_missing};
pub use ports::reserve_port;
pub use process::*;
pub use run::TestRun;
pub use seed::seed;
pub use skip::skip;
pub use wait::{Observation, PATIENCE, until, until_async, until_within};
