//! The states of a node between its start and being ready, and their texts for `/ready` and the log.

use std::fmt;

use crate::id::NodeName;

/// Longest time without progress before a node that started with documents is ready, in milliseconds.
pub(super) const QUIET_MS_MAX: u64 = 30_000;
/// Most peers that a message names.
const NAMES_COUNT_MAX: usize = 3;

/// What a node waits for after its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum StartState {
    /// Discovery has not listed all peers.
    #[default]
    Listing,
    /// The first dials to these peers are running.
    Connecting(Vec<String>),
    /// These peers were not in sync with this node yet.
    Syncing(Vec<String>),
    /// The connected peers are empty. In a large formation, others may still bring documents.
    Listening,
    /// The connected peers are empty, and have not reported whether they wait.
    Asking,
    /// This other node has only a part of the documents yet.
    Following(NodeName),
    Blocked(Blocked),
    Ready(ReadyReason),
}

/// Why a node is ready. The numbers count peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadyReason {
    CaughtUp { met: usize, others: usize },
    AllEmpty(usize),
    NoneReachable(usize),
    NoProgress,
}

impl fmt::Display for StartState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listing => write!(f, "waiting for discovery to list the peers"),
            Self::Connecting(peers) => write!(f, "connecting to {}", listed(peers)),
            Self::Syncing(peers) => write!(f, "catching up with {}", listed(peers)),
            Self::Listening => write!(f, "waiting for documents of other peers"),
            Self::Asking => write!(f, "checking whether the peers wait for documents"),
            Self::Following(node) => {
                write!(f, "waiting until {node} has caught up; its /ready has the details")
            }
            Self::Blocked(blocked) => write!(f, "{blocked}"),
            Self::Ready(reason) => write!(f, "at the start: {reason}"),
        }
    }
}

impl fmt::Display for ReadyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::CaughtUp { met, others: 0 } => write!(f, "caught up with {}", peers(met)),
            Self::CaughtUp { met, others } => {
                write!(f, "caught up with {}, not with {others} others", peers(met))
            }
            Self::AllEmpty(0) | Self::NoneReachable(0) => write!(f, "there are no peers to catch up with"),
            Self::AllEmpty(count) => {
                write!(f, "none of {} has documents that are missing here", peers(count))
            }
            Self::NoneReachable(count) => write!(f, "none of {} could be reached", peers(count)),
            Self::NoProgress => {
                write!(f, "no progress for {} s; serving the local data", QUIET_MS_MAX / 1_000)
            }
        }
    }
}

/// Why a node is not ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Blocked {
    /// These peers have another formation secret.
    OtherFormation(Vec<String>),
    /// This pod has documents, and all peers that answer have another formation secret.
    Refused(Vec<String>),
    /// This node has refused these peers because of their version.
    TooOld(Vec<String>),
    /// These peers cannot be reached, and why the first one cannot.
    Unreachable(Vec<String>, String),
    /// No source of discovery has listed its peers yet.
    Unlisted,
    /// This other node is empty, too, and waits for its peers.
    Behind(NodeName),
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherFormation(peers) => write!(
                f,
                "this node started empty and {} refused it because the formation secrets differ. Give all nodes the \
                 same PEAT_FORMATION_SECRET",
                listed(peers)
            )?,
            Self::Refused(peers) => write!(
                f,
                "{} refused this node because the formation secrets differ, as after a rollback to an old secret. Give it the \
                 secret of its peers",
                listed(peers)
            )?,
            // Starting alone is no remedy here, because a rolling update would then replace the pods that have the data.
            Self::TooOld(peers) => {
                return write!(
                    f,
                    "this node cannot get the data of {}, because version 0.6 and earlier are not supported. Keep the old nodes \
                     running, and upgrade through 0.7, as docs/guides/upgrade.md describes",
                    listed(peers)
                );
            }
            Self::Unreachable(peers, reason) => {
                write!(
                    f,
                    "this node started empty and cannot reach {} ({reason}). Make them reachable",
                    listed(peers)
                )?;
            }
            Self::Behind(node) => write!(
                f,
                "this node started empty, and so did {node}, which waits for its peers. Its /ready has the cause. Remove \
                 the cause"
            )?,
            Self::Unlisted => write!(
                f,
                "this node started empty and discovery has not listed its peers yet. The check `discovery` has the \
                 cause. Remove the cause"
            )?,
        }
        write!(f, ", or set PEAT_START_ALONE=true if this node may start without the data of its peers")
    }
}

fn peers(count: usize) -> String {
    if count == 1 { "1 peer".to_owned() } else { format!("{count} peers") }
}

fn listed(names: &[String]) -> String {
    match names.len().saturating_sub(NAMES_COUNT_MAX) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..NAMES_COUNT_MAX].join(", ")),
    }
}
