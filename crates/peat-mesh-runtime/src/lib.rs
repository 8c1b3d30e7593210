//! The node of peat-mesh: collections, the store, blobs, connections and discovery.
//!
//! Programs depend on the crate `peat-mesh`, which re-exports this one and has the introduction.

// All modules are private. The public API is the list of re-exports below.
#![allow(unreachable_pub)]
#![cfg_attr(
    not(feature = "internals"),
    allow(dead_code, unused_imports, reason = "some items are only for tests and benches")
)]

mod access;
mod blobs;
mod capacity;
mod changes;
mod collection;
mod config;
mod discovery;
mod error;
mod files;
mod identity;
mod node;
mod patience;
mod process_memory;
#[cfg(feature = "relay")]
mod relay;
#[cfg(any(test, feature = "internals"))]
mod rig;
mod runtime;
mod sleep;
mod status;
mod store;
#[doc(hidden)]
pub mod tasks;
mod tokens;
mod transport;

pub use peat_mesh_core::access::{Denial, Patterns, Principal, Rights, RightsError, RuleError};
pub use peat_mesh_core::clock::TimeSource;
pub use peat_mesh_core::document::{ParseError, PatchError};
pub use peat_mesh_core::fleet::{DeliveryState, PendingCause};
pub use peat_mesh_core::id::{NameError, NodeTag};
pub use peat_mesh_core::latest::{CollectionSettings, History};
pub use peat_mesh_core::membership::{
    GroupError, Invitation, MemberKind, MemberRecord, MemberRights, PendingReason, SecretError, SecretId,
    SignError,
};
pub use peat_mesh_core::presence::{
    Label, LinkState, LinkView, NodeState, NodeView, PathKind, PathStats, Topology,
};
pub use peat_mesh_core::query::definition::DefinitionError;
pub use peat_mesh_core::query::{Explanation, ExpressionError, Projection, QueryError};
pub use peat_mesh_core::required::RequiredSetting;
pub use peat_mesh_core::retention::RetentionPolicy;
pub use peat_mesh_core::schema::SchemaViolation;
pub use peat_mesh_core::store::{Action, DocumentChange, Origin, SavedDocument, StoreError};
pub use peat_mesh_core::sync::io::{Distance, Event, PeerRef};
pub use peat_mesh_core::sync::{LinkLoad, PeerState, Quarantined, ReplicaState, Violation};
pub use peat_mesh_core::take::{Eviction, Take, TakeError};
pub use peat_mesh_core::usage::{ByteCount, DataUsage};
pub use peat_mesh_core::wire::{DeviceProblem, LeafWarning, SpaceForecast, SpaceUse, StrandedWrites};
pub use peat_mesh_core::{DocId, EndpointId, NodeName, Version, VersionError};
pub use peat_mesh_schema::SchemaError;

pub use crate::blobs::BlobOpenError;
pub use crate::blobs::api::{
    Blob, BlobCounts, BlobError, BlobHash, BlobHashError, BlobPage, BlobProvider, BlobReader, BlobRisk,
    BlobRisks, BlobState, Blobs, Content, FetchStep, Fetching, MissingBlob, Retention, UndeliveredBlobs,
};
pub use crate::capacity::{SpaceResource, SpaceUnit};
pub use crate::changes::{
    Change, Changes, ChangesRequest, Cursor, CursorError, Live, LiveDocument, LiveEvent, LiveRequest,
};
pub use crate::collection::ahead::AheadError;
pub use crate::collection::backup::Backup;
pub use crate::collection::delivery::{DeviceDelivery, DocumentDelivery};
pub use crate::collection::erase::Erase;
pub use crate::collection::{
    Adoption, Aggregate, Aggregated, AllowedWrites, Attachment, Batch, Collection, CollectionGap,
    CollectionInfo, ConflictKind, Document, FieldConflict, Filter, HistoryEntry, IndexInfo, List, LookedUp,
    Move, Page, Patch, Receipt, UnfitDocument, UnfitPage, Verdict, Write,
};
#[cfg(feature = "kubernetes")]
pub use crate::config::KubernetesOptions;
#[cfg(feature = "http")]
pub use crate::error::HttpError;
pub use crate::error::{Error, MoveError, ReadError, SyncError, WriteError};
pub use crate::files::text::{TextError, decode_text};
pub use crate::identity::{FormationSecret, Identity, RelayKeys, RelayKeysError};
pub use crate::node::ForgetError;
pub use crate::node::compaction::{Compaction, CompactionPhase, CompactionStatus};
pub use crate::node::erasures::{DroppedWriteInfo, DroppedWrites};
pub use crate::node::space::{CollectionSpace, ResourceSpace, SpaceStatus};
pub use crate::node::take::TakeStatus;
pub use crate::node::{
    AffectedEnrollment, ChosenDevice, ClockStatus, DeviceChoice, DeviceConnection, DeviceStatus,
    EarlierRevocation, EnrollmentInfo, GroupChange, GroupDevice, GroupInfo, GroupPreview, GroupSettings,
    LeafState, LeafStatus, MemberError, MemberInfo, MemberSelection, NewEnrollment, Node, PendingLeaf,
    Placement, RestoredMembers, Revocation, RevokeOptions, SecretRetirement, SleepStatus, TokenRecord,
};
#[cfg(feature = "relay")]
pub use crate::relay::{Relay, RelayError, RelaySettings};
pub use crate::runtime::{Discovery, FolderError, InvalidSetting, NodeBuilder, Setting, StartError};
pub use crate::status::lag::{Lag, NextDial};
pub use crate::status::{
    AbsentPeer, CheckName, Path, PeerDetails, PeerStatus, ReadinessCheck, Reconciliation, Replicas, Status,
    SyncStatus,
};
pub use crate::store::{OpenError, StartupProgress};
pub use crate::tokens::{Token, TokenError, TokenKey};
pub use crate::transport::{BindError, RelayProxy};

// These two and `decode_text` are stable API, and hidden only because few programs need them. They are functions, because
// rustdoc ignores `hidden` on a re-export when `peat-mesh` re-exports it with `*`.

/// Returns a time in milliseconds since 1970 as RFC 3339 text in UTC.
#[doc(hidden)]
pub fn print_moment(ms: i64) -> String {
    peat_mesh_core::document::print_moment(ms)
}

/// Returns whether the node catches a panic of this thread, so that a panic hook need not report it.
#[doc(hidden)]
#[must_use]
pub fn is_caught_panic() -> bool {
    peat_mesh_core::panics::is_expected()
}

/// The parsers and limits with which the program checks settings and backups. They change without notice.
#[doc(hidden)]
pub mod checks {
    pub use crate::collection::schema::SchemaChoices;
    pub use crate::node::FileSettings;
    pub use crate::node::enrollment_name;
    pub use crate::node::schemas::is_strict_schema;
    pub use peat_mesh_core::access::Rule;
    pub use peat_mesh_core::document::Marks;
    pub use peat_mesh_core::duration::{
        parse as parse_duration, parse_interval, parse_silence_limit, print as print_duration,
    };
    pub use peat_mesh_core::index::blob_refs::in_history as history_files;
    pub use peat_mesh_core::index::conflict_files::find as conflict_files;
    pub use peat_mesh_core::limits::INDEXES_COUNT_MAX;
    pub use peat_mesh_core::query::definition::Definition;
    pub use peat_mesh_core::settings::SettingKind;
    pub use peat_mesh_core::size::{parse as parse_size, print as print_size};
    pub use peat_mesh_core::usage::budget::parse as parse_budget;
    pub use peat_mesh_schema::{CompiledSchema, SchemaField, SchemaReview, repeated_key};
}

/// Parts for `peat-mesh-http`. Like all hidden methods, they change without notice.
#[cfg(feature = "http")]
#[doc(hidden)]
pub mod for_http {
    pub use crate::blobs::uploads::{UploadError, UploadStatus, Uploads};
    pub use crate::collection::backup::MarkerCheck;
    pub use crate::collection::{DocumentDetails, ErasureTrace};
    pub use crate::node::budget::UnsentAnswer;
    pub use crate::node::schemas::ActiveSchema;
    pub use crate::status::lag::count;
    pub use crate::transport::log_limit::Flood;
    pub use peat_mesh_core::write::{AuthorityKey, KeyStanding};
    pub mod tls {
        pub use crate::transport::tls::{server, use_one_provider};
    }
}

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
    pub mod rig {
        pub use crate::rig::*;
    }
    /// See the module of the same name.
    pub mod store {
        pub use crate::store::*;
    }
    /// See the module of the same name.
    pub mod tls {
        pub use crate::transport::tls::*;
    }
    /// See the module of the same name.
    pub mod transport {
        pub use crate::transport::{
            HubAsker, Locality, TrafficMeter, Transport, TransportEvent, TransportSettings,
        };
    }
    pub use crate::node::{peer_views, put_bytes};
}
