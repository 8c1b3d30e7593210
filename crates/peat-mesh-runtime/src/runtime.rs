//! The tasks and threads behind a [`Node`](crate::Node): starts, connects and stops them. Only this module connects
//! discovery, transport, store and blobs.
//!
//! ```text
//! discovery ──┐                             ┌── store
//!             ├─▶ driver (owns the engine) ─┤
//! transport ──┘          ▲                  └── writer (owns the write queue)
//!                        └── committed ─────────┘
//! ```
//!
//! Clients read directly from the store. The writer puts the writes of clients and of peers into common commits.

mod answers;
mod builder;
mod clock_log;
mod compaction;
mod driver;
mod ended_secrets;
mod evictions;
mod fleet;
mod fleet_files;
mod folder;
mod health;
mod interval_file;
mod member_file;
mod network;
mod opening;
mod parting;
mod parts;
mod preparing;
mod presence;
mod probes;
mod providers;
mod receipts;
mod renewing;
mod slow_writes;
mod sources;
mod start;
mod stop;
mod trials;
mod waits;
mod watchdog;
mod withdrawals;
pub(crate) mod writer;

use peat_mesh_core::store::StoreError;

pub use builder::{Discovery, InvalidSetting, NodeBuilder, Setting};
pub use folder::FolderError;

use crate::blobs;
use crate::store::OpenError;
use crate::transport::BindError;

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Some settings are not valid.
    #[error("{}", list(.0))]
    Settings(Vec<InvalidSetting>),
    /// The data folder cannot be used.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The store cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The blobs cannot be opened.
    #[error(transparent)]
    Blobs(#[from] blobs::BlobOpenError),
    /// The member list cannot be read. The node does not start without it, because it would accept revoked
    /// keys.
    #[error("the file `members` in the data folder cannot be read: {0}")]
    Members(#[source] std::io::Error),
    /// A leaf cannot read or store its key and its group.
    #[error(
        "the file `membership` in the data folder cannot be used: {0}. It contains the key of this device: \
         restore it, or delete it to enroll as a new device"
    )]
    Membership(#[source] std::io::Error),
    /// The data folder lists the node's newest secret as removed or retired. Whoever has that secret would
    /// become a member again. [`NodeBuilder::reinstate_secret`] overrides this.
    #[error(
        "the secret {id} was {how}, so this node doesn't start with it: everyone who has that secret could \
         join again. Give the node the formation's current secret. If you really want the old one back, set \
         PEAT_REINSTATE_SECRET={id}"
    )]
    #[non_exhaustive]
    EndedSecret {
        /// The id of the secret, as [`FormationSecret::ids`](crate::FormationSecret::ids) returns it.
        id: String,
        /// How it has ended, for people.
        how: &'static str,
    },
    /// The sockets cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The operating system could not start a thread.
    #[error("a thread could not be started: {0}")]
    Thread(#[source] std::io::Error),
}

fn list(errors: &[InvalidSetting]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}
