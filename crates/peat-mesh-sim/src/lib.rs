//! Simulates a whole mesh in one thread. The same seed gives the same run.
//!
//! A [`World`] has machines, and a network that loses, duplicates and reorders frames. Each machine has a disk in
//! memory, and a node with the real [`Engine`](peat_mesh_core::sync::Engine) and
//! [`WriteQueue`](peat_mesh_core::write::WriteQueue). Time is virtual. [`check`] compares the documents on all
//! nodes with the acknowledged writes. A [`Run`] plays a random scenario on such a world.
//!
//! ```
//! use peat_mesh_sim::{World, check};
//! use serde_json::json;
//!
//! let mut world = World::new(1);
//! let [alice, bob] = world.nodes(["alice", "bob"]);
//! world.link(alice, bob);
//! world.put(alice, "airports/EDDF", json!({ "name": "Frankfurt" }));
//! world.run_until_quiet();
//! assert_eq!(world.get(bob, "airports/EDDF"), Some(json!({ "name": "Frankfurt" })));
//! check(&world).unwrap();
//! ```

mod asks;
mod authored;
mod clock;
mod feature;
mod fleet;
pub mod fuzz;
mod histories;
mod large;
mod ledger;
mod membership;
mod network;
mod random;
pub mod rows;
mod script;
mod site;
pub mod swarm;
mod tally;
mod trace;
mod traffic;
mod verdict;
mod weather;
mod world;

pub use feature::Feature;
pub use fleet::FleetWorld;
pub use large::large_document;
pub use script::{Kind, NumberedStep, Outcome, Profile, Report, Run, THRESHOLDS, steps};
pub use site::{Edit, Op, Site};
pub use tally::Tally;
pub use traffic::{Count, Traffic};
pub use verdict::{Excuse, Harm, Promise, Ruling, Violation};
pub use weather::Weather;
pub use world::checks::{check, difference};
pub use world::{ClockKind, OmittedRule, RenewalCosts, Reply, World};
