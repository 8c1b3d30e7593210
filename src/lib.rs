//! Syncs JSON documents and files between machines, without a central server.
//!
//! Nodes that share a secret make up a *formation*. They find each other, connect over QUIC, and merge their documents.
//! You can read and write on any node while it is offline, and the edits are merged when the nodes reconnect.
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
//! If you keep several such nodes running on one LAN, they find each other, and each one receives all positions.
//!
//! The repository's `examples/` folder contains complete programs: two nodes in one process, a sensor that writes while it is
//! offline, a live view of a collection, a live query, a web service that embeds a node, and a pod that finds its peers in Kubernetes.
//!
//! # Where to start
//!
//! | task | API |
//! |---|---|
//! | starting and connecting nodes | [`Node`], also named [`PeatMesh`]; [`NodeBuilder`], [`Discovery`] |
//! | reading and writing | [`Node::collection`], [`Collection`] |
//! | queries | [`List`], [`Filter`] |
//! | reacting to changes, even after a restart | [`Collection::changes`], [`Changes`] |
//! | waiting until other nodes have a write | [`Write::replicas`] |
//! | seeing why a peer is behind | [`Node::status`], [`PeerStatus::lag`] |
//! | adding devices that could be stolen | [`Node::invite`], [`Node::revoke`] |
//! | managing a fleet of such devices remotely | [`Node::set_group`], [`Node::enroll`] |
//! | files | [`Node::blobs`], [`Blobs`] |
//! | serving programs in other languages | `HttpServer`, or the `peat-mesh-node` binary |
//!
//! # Terms
//!
//! A *peer* is another node, as seen from this one. A *device* is a node that has an invitation instead of the secret. In a
//! *fleet*, each device is a *leaf* that connects to one *hub* at a time, and a hub is a node that has the secret. A *blob* is a
//! file that is named by the hash of its content.
//!
//! The *caller* is the [`Principal`] that you pass to [`Node::on_behalf_of`]. Without one, the caller is your program itself,
//! which counts as an admin.
//!
//! # Features
//!
//! | feature | adds |
//! |---|---|
//! | `automerge-backend` | Automerge documents in redb, and their sync over iroh. Every build includes them, even without this feature |
//! | `http`, or `broker` | the HTTP, SSE and WebSocket API |
//! | `kubernetes` | discovery through EndpointSlices |
//! | `relay` | a relay for nodes that have no direct path |
//! | `program` | `http`, and the `peat-mesh-node` binary |
//! | `node` (the default) | all of the above |
//!
//! With `default-features = false`, you get only the library.
//!
//! Your program may turn on serde_json's `arbitrary_precision` and `preserve_order`. The node still stores sorted keys, and numbers
//! as 64-bit integers and floats, so `1.50` is read back as `1.5`. Store a decimal as a string if it must keep all its digits.

#[cfg(feature = "http")]
#[doc(inline)]
pub use peat_mesh_http::{
    HttpAccess, HttpListener, HttpServer, Issuers, KeptPort, LogTail, RoleRights, ShownSetting,
};
#[cfg(feature = "http")]
#[doc(hidden)]
pub use peat_mesh_http::{REJECTIONS_TARGET, check_age, check_ttl};
#[doc(inline)]
pub use peat_mesh_runtime::*;

/// An invitation for one device. Create it with [`Node::invite`], whose documentation has an example.
///
#[doc(inline)]
pub use peat_mesh_runtime::Invitation;

/// Another name for [`Node`].
///
/// ```
/// use peat_mesh::{FormationSecret, PeatMesh};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// let mesh = PeatMesh::builder("peat-mesh-0", FormationSecret::generate())
/// #   .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([])
///     .start().await?;
/// assert_eq!(mesh.name().as_str(), "peat-mesh-0");
/// mesh.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub type PeatMesh = Node;
