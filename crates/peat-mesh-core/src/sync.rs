//! The sync engine: knows the peers, finds out what each one lacks, and decides what to send.
//!
//! [`Engine::handle`] takes one [`Input`](io::Input) and the time, and returns [`Effect`](io::Effect)s. The engine holds fingerprints, the known
//! peers and one `Session` for each connection. It has no documents, no sockets and no clock.
//!
//! Imports run downward: `engine`, `topology`, `replication`, `session`, and then the files beside them.

mod engine;
pub mod gossip;
pub mod io;
mod patience;
mod replication;
mod session;
mod topology;
mod view;
mod violations;

pub use engine::Engine;
pub use patience::patience_ms;
pub use replication::acks::ReplicaState;
pub use replication::catch_up::{StartOptions, StartProgress, StartReport};
pub use replication::write_coalescer::COALESCING_FRAMES_COUNT_MIN;
#[doc(hidden)]
pub use session::far::LaneReader;
pub use topology::reporter::REPORT_EVERY_MS;
pub use topology::sleep::{SleepView, is_ttl_short, sleep_grace_ms};
pub use view::{LinkLoad, LinkSync, PeerState, PeerView, Reconciliation, SyncVerdict, WhyUnknown};
pub use violations::{Quarantined, Violation, Violations};
