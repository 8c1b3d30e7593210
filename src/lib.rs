//! Syncs JSON documents and files between machines, without a central server.
//!
//! Nodes that share a secret are a *formation*. They find each other, connect over QUIC, and merge their documents. Each
//! node can be read and written while it is offline, and edits are merged when the nodes meet again.
//!
//! ```
//! use peat_mesh::Node;
//! use serde_json::{Value, json};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! #   let folder = tempfile::tempdir()?;
//!     let secret = "kYwk3yXQmKcsEBqDpe2CjvUObEqbBVQkBmVZrjJrZPk=".parse()?; // the same on every node
//!     let node = Node::builder("vehicle-7", secret)
//! #       .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([])
//!         .start().await?;
//!     let positions = node.collection::<Value>("positions")?;
//!     positions.put("vehicle-7", &json!({ "lat": 50.03, "lon": 8.56 })).await?; // on disk when this returns
//!     println!("{:?}", positions.get("vehicle-7").await?);
//!     node.shutdown().await;
//!     Ok(())
//! }
//! ```
//!
//! Nodes that keep running on one LAN find each other, and each has all positions. `examples/` has four programs: two nodes
//! in one process, a sensor that writes while it is offline, a live view of a collection, and a web service with a node
//! inside.
//!
//! | for | use |
//! |---|---|
//! | reading and writing | [`Node::collection`], [`Collection`] |
//! | reacting to changes, also after a restart | [`Collection::changes`], [`Cursor`] |
//! | waiting until other nodes have a write | [`Write::replicas`] |
//! | seeing why a peer is behind | [`Node::status`], [`PeerStatus::lag`] |
//! | devices that can be stolen | [`Node::invite`], [`Node::revoke`] |
//! | files | [`Node::blobs`] |
//! | programs in other languages | `HttpServer`, or the program `peat-mesh-node` |
//!
//! # Features
//!
//! | feature | adds |
//! |---|---|
//! | `http` | the HTTP, SSE and WebSocket API |
//! | `kubernetes` | discovery by EndpointSlices |
//! | `relay` | a relay for nodes that have no direct path |
//! | `program` | `http`, and the program `peat-mesh-node` |
//! | `node` | all of these; the default |
//!
//! With `default-features = false`, you get only the library.

// All modules are private. The public API is the list of re-exports below.
#![allow(unreachable_pub)]
#![cfg_attr(
    not(feature = "internals"),
    allow(dead_code, unused_imports, reason = "some items are only for tests and benches")
)]

mod access;
mod backup;
mod blobs;
mod changes;
mod clients;
mod collection;
mod config;
mod discovery;
mod error;
#[cfg(feature = "http")]
mod http;
mod identity;
mod lag;
mod log_limit;
mod node;
mod page_cache;
mod private;
#[cfg(feature = "relay")]
mod relay;
mod runtime;
mod saved_copy;
mod status;
mod store;
mod text;
mod tls;
mod tokens;
mod transport;

pub use peat_mesh_core::access::{Denial, Patterns, Principal, Rights, RightsError, RuleError};
pub use peat_mesh_core::clock::TimeSource;
pub use peat_mesh_core::document::{ParseError, PatchError, print_moment};
pub use peat_mesh_core::id::{NameError, NodeTag};
pub use peat_mesh_core::latest::{CollectionSettings, History};
pub use peat_mesh_core::membership::{
    Invitation, MemberKind, MemberRecord, MemberRights, SecretError, SecretId, SignError,
};
pub use peat_mesh_core::panics::is_expected as is_caught_panic;
pub use peat_mesh_core::presence::{
    Label, LinkState, LinkView, NodeState, NodeView, PathKind, PathStats, Topology,
};
pub use peat_mesh_core::query::definition::DefinitionError;
pub use peat_mesh_core::query::{Explanation, ExpressionError, Projection, QueryError};
pub use peat_mesh_core::store::{Action, DocumentChange, Origin, SavedDocument, StoreError};
pub use peat_mesh_core::sync::io::{Distance, Event, PeerRef};
pub use peat_mesh_core::sync::{LinkLoad, PeerState, Quarantined, ReplicaState, Violation};
pub use peat_mesh_core::take::{Eviction, Take, TakeError};
pub use peat_mesh_core::{DocId, EndpointId, NodeName, Version, VersionError};

pub use crate::backup::Backup;
pub use crate::blobs::BlobOpenError;
pub use crate::blobs::api::{
    Blob, BlobCounts, BlobError, BlobHash, BlobHashError, BlobPage, BlobProvider, BlobReader, BlobRisk,
    BlobRisks, BlobState, Blobs, Content, FetchStep, Fetching, MissingBlob, Retention,
};
pub use crate::changes::{
    Change, Changes, ChangesRequest, Cursor, CursorError, Live, LiveDocument, LiveEvent, LiveRequest,
};
pub use crate::collection::{
    Adoption, Aggregate, Aggregated, AllowedWrites, Attachment, Batch, Collection, CollectionGap,
    CollectionInfo, Document, FieldConflict, Filter, HistoryEntry, IndexInfo, List, LookedUp, Page, Patch,
    Receipt, Verdict, Write,
};
#[cfg(feature = "kubernetes")]
pub use crate::config::KubernetesOptions;
pub use crate::error::{Error, ReadError, SyncError, WriteError};
#[cfg(feature = "http")]
pub use crate::http::{
    HttpAccess, HttpError, HttpListener, HttpServer, Issuers, LogTail, RoleRights, ShownSetting,
};
pub use crate::identity::{FormationSecret, Identity, RelayKeys, RelayKeysError};
pub use crate::lag::{Lag, NextDial};
#[cfg(feature = "http")]
pub(crate) use crate::node::budget::UnsentAnswer;
pub use crate::node::take::TakeStatus;
pub use crate::node::{ClockStatus, MemberError, MemberInfo, MemberSelection, Node, Revocation, TokenRecord};
#[cfg(feature = "relay")]
pub use crate::relay::{Relay, RelayError, RelaySettings};
pub use crate::runtime::{Discovery, FolderError, InvalidSetting, NodeBuilder, Setting, StartError};
pub use crate::status::{
    CheckName, Path, PeerDetails, PeerStatus, ReadinessCheck, Reconciliation, Replicas, Status, SyncStatus,
};
pub use crate::store::OpenError;
pub use crate::text::{TextError, decode_text};
pub use crate::tokens::{Token, TokenError, TokenKey};
pub use crate::transport::BindError;

/// Parts for tests and benches of this project. They change without notice.
#[cfg(feature = "internals")]
#[doc(hidden)]
pub mod internals {
    /// See the module of the same name.
    pub mod blobs {
        pub use crate::blobs::*;
    }
    /// See the module of the same name.
    pub mod discovery {
        pub use crate::discovery::*;
    }
    /// See the module of the same name.
    pub mod store {
        pub use crate::store::*;
    }
    /// See the module of the same name.
    pub mod tls {
        pub use crate::tls::*;
    }
    pub use crate::node::{peer_views, put_bytes};
}
