//! The core of peat-mesh: writes, queries, sync and wire format, without any I/O.
//!
//! The core has no socket, disk, clock or source of randomness. The caller passes time, ids and random numbers,
//! and carries out the returned effects. So `peat-mesh-sim` runs a whole mesh in one thread from one seed, and
//! `peat-mesh` runs the same code on QUIC and a disk.
//!
//! Two state machines do the work. A [`write::DocumentWriter`] turns write requests into changes and one commit. The
//! sync engine, [`sync::Engine`], takes [`sync::io::Input`]s and returns [`sync::io::Effect`]s. The caller passes the
//! results of each one to the other, and sends frames to other nodes:
//!
//! ```
//! use peat_mesh_core::sync::Engine;
//! use peat_mesh_core::index::fingerprints::Fingerprints;
//! use peat_mesh_core::sync::io::{Distance, Effect, Input};
//! use peat_mesh_core::store::{MemoryStore, Store};
//! use peat_mesh_core::wire::Hello;
//! use peat_mesh_core::write::{DocumentWriter, WriteOp, WriteRequest};
//! use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let (store, now_ms) = (MemoryStore::default(), 0);
//! let mut writer = DocumentWriter::new(&store, [1; 16])?; // Use a random actor in production.
//! let mut engine = Engine::new(EndpointId([1; 32]), Fingerprints::load(&store)?, 42);
//!
//! // A peer has connected and passed the handshake. The engine starts a reconciliation.
//! let hello = Hello { name: NodeName::new("bob")?, incarnation: 7 };
//! let effects = engine.handle(now_ms, Input::Connected {
//!     conn: ConnId(1), peer: EndpointId([2; 32]), hello, dialed: true, address: None, distance: Distance::Unknown,
//! });
//! assert!(effects.iter().any(|effect| matches!(effect, Effect::Send { .. })));
//!
//! // A client writes a document. After the commit, the engine sends the change to the peer.
//! let object = serde_json::Map::from_iter([("n".to_owned(), 1.into())]);
//! let doc = DocId::new("notes", "one")?;
//! let request = WriteRequest::of_client(doc.clone(), WriteOp::Put(object));
//! let outcomes = writer.run(&store, vec![request], 1_700_000_000_000);
//! assert_eq!(store.document(&doc)?.ok_or("document not found")?.json, r#"{"n":1}"#);
//! let effects = engine.handle(now_ms, Input::Committed(outcomes));
//! assert!(matches!(effects[..], [Effect::Send { conn: ConnId(1), .. }]));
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
pub mod parts;
pub mod presence;
pub mod query;
pub mod read;
pub mod required;
pub mod retention;
pub mod schema;
pub mod scope;
pub mod shares;
pub mod store;
pub mod sync;
pub mod take;
pub mod wire;
pub mod write;

pub use heads::{ChangeHash, Heads, Version, VersionError};
pub use id::{ConnId, DocId, EndpointId, NodeName};
pub use peat_mesh_document as document;
pub use peat_mesh_document::{Author, heads, id, limits, memory, panics};
