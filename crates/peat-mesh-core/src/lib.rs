//! The core of peat-mesh: writes, queries, sync and wire format, without any I/O.
//!
//! The core has no socket, disk, clock or source of randomness. The caller passes time, ids and random numbers,
//! and carries out the returned effects. So `peat-mesh-sim` runs a whole mesh in one thread from one seed, and
//! `peat-mesh` runs the same code on QUIC and a disk.
//!
//! Two state machines do the work, and [`open::open`] starts both. A [`write::WriteQueue`] turns write requests into changes and
//! commits. The sync engine, [`sync::Engine`], takes [`sync::io::Input`]s and returns [`sync::io::Effect`]s. The caller passes the
//! results of each one to the other, and sends frames to other nodes:
//!
//! ```
//! use peat_mesh_core::clock::ClockReading;
//! use peat_mesh_core::open::{NodeCore, NodeSetup, open};
//! use peat_mesh_core::sync::io::{Effect, Input};
//! use peat_mesh_core::store::{MemoryStore, Store};
//! # use peat_mesh_core::wire::Hello;
//! use peat_mesh_core::write::{WriteOp, WriteRequest};
//! use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let (store, now_ms) = (MemoryStore::default(), 0);
//! let reading = ClockReading { running_ms: 0, wall_ms: 1_800_000_000_000 };
//! let setup = NodeSetup { reading, ..NodeSetup::new(EndpointId([1; 32]), 42) }; // Use a random seed in production.
//! let NodeCore { mut engine, mut queue, clock, .. }: NodeCore = open(&store, setup, &mut None)?;
//!
//! // The handshake with a peer has ended in an `Input::Connected`. The engine starts a reconciliation.
//! # let hello = Hello { name: NodeName::new("bob")?, incarnation: 7 };
//! # let connected = peat_mesh_core::rig::connected(ConnId(1), EndpointId([2; 32]), hello, true, None);
//! let effects = engine.handle(now_ms, connected);
//! assert!(effects.iter().any(|effect| matches!(effect, Effect::Send { .. })));
//!
//! // A client writes a document. The engine gets each result of the writer, and sends the change to the peer.
//! let object = serde_json::Map::from_iter([("n".to_owned(), 1.into())]);
//! let doc = DocId::new("notes", "one")?;
//! queue.push(WriteRequest::of_client(doc.clone(), WriteOp::Put(object)), ());
//! let mut inputs: Vec<Input> = Vec::new();
//! while let Some(report) = queue.step(&store, (&clock, reading), &mut inputs) {
//!     inputs.extend(report.event.map(Input::from));
//! }
//! assert_eq!(store.document(&doc)?.ok_or("document not found")?.json, r#"{"n":1}"#);
//! let mut effects = inputs.into_iter().flat_map(|input| engine.handle(now_ms, input));
//! assert!(effects.any(|effect| matches!(effect, Effect::Send { conn: ConnId(1), .. })));
//! # Ok(())
//! # }
//! ```

pub mod access;
pub mod adoption;
#[cfg(test)]
#[path = "../../peat-mesh-document/src/tests/any_json.rs"]
mod any_json;
mod assignments;
pub mod clock;
pub mod duration;
pub mod fleet;
pub mod gaps;
pub mod index;
pub mod latest;
pub mod membership;
pub mod moves;
pub mod open;
mod packing;
pub mod parts;
pub mod presence;
pub mod query;
pub mod read;
pub mod required;
pub mod retention;
#[doc(hidden)]
pub mod rig;
pub mod schema;
pub mod scope;
pub mod settings;
mod shards;
pub mod shares;
pub mod size;
pub mod store;
pub mod sync;
pub mod take;
pub mod usage;
pub mod wire;
pub mod withdrawn;
pub mod write;

pub use heads::{ChangeHash, Heads, Version, VersionError};
pub use id::{ConnId, DocId, EndpointId, NodeName};
pub use peat_mesh_document as document;
pub use peat_mesh_document::{Author, heads, id, limits, memory, panics};
