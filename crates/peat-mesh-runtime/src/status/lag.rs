//! Why a peer is not in sync, as an enum. `Display` prints the reason for people.

use std::fmt;
use std::time::Duration;

use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::sync::{PeerState, PeerView};
use peat_mesh_core::wire::LeafWarning;

/// Unsent bytes above which a peer counts as slow.
const SLOW_BYTES: u64 = 1024 * 1024;
/// Bytes for a far peer from which they count as a backlog. A probe and its receipt are less.
const BACKLOG_BYTES: u64 = 2_000;
/// How long a peer may take to answer a probe before that is the reason for the lag, in milliseconds.
const SLOW_ANSWER_MS: u64 = 500;

/// Why a peer is not in sync with this node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lag {
    /// The peer is not connected.
    NotConnected {
        /// Why the last connection ended or the last dial failed.
        error: Option<String>,
        /// What this node does about it.
        next: NextDial,
    },
    /// The peer is connected, but no packet arrives from it.
    Silent {
        /// How long the peer has been silent.
        time: Duration,
    },
    /// This node's store rejects writes, so the peer's changes cannot be applied.
    StoreFailed {
        /// The cause, for example a full disk.
        reason: String,
    },
    /// A collection does not sync between a hub and a leaf, because the hub has lost a setting that the leaf
    /// still has.
    LostSetting {
        /// The first such setting.
        setting: RequiredSetting,
    },
    /// Changes are on their way.
    Transfer {
        /// Documents that this node still has to send.
        documents_to_send: u64,
        /// Bytes that were sent, and that the peer has not accepted yet.
        bytes_to_send: u64,
        /// Documents that the peer still has to send.
        documents_to_receive: u64,
        /// Changes of the peer that are not on this node's disk yet.
        documents_to_apply: u64,
    },
    /// Changes are queued for the link to a far peer.
    Backlog {
        /// Bytes that still have to reach the peer (estimated).
        bytes: u64,
        /// The speed of the link. `None` until it is measured.
        bytes_per_second: Option<u64>,
        /// Time until the peer has these bytes (estimated). `None` until the speed is measured.
        time: Option<Duration>,
    },
    /// Writes are waiting on a leaf, because they would exceed its quota on the hub.
    OverShare,
    /// Another connection carries the documents between the sites of both nodes.
    Standby,
    /// The peer was asked whether it has the same documents, and does not answer.
    NoAnswer {
        /// How long ago it was asked.
        time: Duration,
    },
    /// A reconciliation is running.
    Reconciling {
        /// How long it has been running.
        time: Duration,
        /// Number of responses from the peer so far.
        answers: u32,
    },
    /// Documents have changed since both were in sync. The next reconciliation starts soon.
    Changed {
        /// How long ago both were in sync.
        time: Duration,
    },
    /// No reconciliation has finished since the peer connected.
    NotCompared {
        /// How long the peer has been connected.
        time: Duration,
    },
    /// This node is a leaf that has disconnected until its next sync.
    Asleep {
        /// The time until then.
        next: Duration,
    },
}

/// When this node dials a peer that is not connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextDial {
    /// The node is dialing now.
    Now,
    /// The node dials after this time.
    In(Duration),
    /// The node does not need to dial, because in a large formation, changes reach the peer through other
    /// nodes.
    Idle,
    /// The node does not dial again unless discovery finds the peer again.
    Unlisted,
}

impl Lag {
    /// Returns the reason for a peer that is not in sync.
    pub(crate) fn of(view: &PeerView, now_ms: u64) -> Self {
        let since = |then_ms: u64| Duration::from_millis(now_ms.saturating_sub(then_ms));
        if let Some(at_ms) = view.next_dial_ms.filter(|_| view.is_asleep) {
            return Self::Asleep { next: Duration::from_millis(at_ms.saturating_sub(now_ms)) };
        }
        if view.state != PeerState::Connected {
            let next = match (view.state, view.next_dial_ms) {
                (PeerState::Dialing, _) => NextDial::Now,
                (PeerState::Idle, _) => NextDial::Idle,
                (_, Some(at_ms)) => NextDial::In(Duration::from_millis(at_ms.saturating_sub(now_ms))),
                (_, None) => NextDial::Unlisted,
            };
            return Self::NotConnected { error: view.last_error.clone(), next };
        }
        if let Some(since_ms) = view.silent_since_ms {
            return Self::Silent { time: since(since_ms) };
        }
        if let Some(setting) = view.lost_settings.first() {
            return Self::LostSetting { setting: setting.clone() };
        }
        if view.warnings.has(LeafWarning::OverShare) {
            return Self::OverShare;
        }
        if let Some(load) = view.load.filter(|load| load.bytes_left >= BACKLOG_BYTES) {
            let time = load.ms_left.map(Duration::from_millis);
            return Self::Backlog { bytes: load.bytes_left, bytes_per_second: load.bytes_per_s, time };
        }
        let waits = [view.documents_to_send, view.sync.documents_to_receive, view.documents_to_merge];
        if waits != [0; 3] || view.bytes_unsent >= SLOW_BYTES {
            return Self::Transfer {
                documents_to_send: view.documents_to_send,
                bytes_to_send: view.bytes_unsent,
                documents_to_receive: view.sync.documents_to_receive,
                documents_to_apply: view.documents_to_merge,
            };
        }
        if view.load.is_some_and(|load| load.is_standby) {
            return Self::Standby;
        }
        let unanswered = view.sync.asked_ms.map(since);
        match (unanswered, &view.sync.current, view.in_step_at_ms) {
            (Some(time), _, _) if time.as_millis() >= u128::from(SLOW_ANSWER_MS) => Self::NoAnswer { time },
            (_, Some(current), _) => {
                Self::Reconciling { time: since(current.began_ms), answers: current.rounds }
            }
            (_, None, Some(at_ms)) => Self::Changed { time: since(at_ms) },
            (_, None, None) => Self::NotCompared { time: since(view.since_ms) },
        }
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotConnected { error, next } => {
                f.write_str("not connected")?;
                if let Some(error) = error {
                    write!(f, ": {}", error.trim_end_matches('.'))?;
                }
                match next {
                    NextDial::Now => f.write_str("; dialing now"),
                    NextDial::In(time) => write!(f, "; next dial in {}", Span(*time)),
                    NextDial::Idle => f.write_str("; changes reach this peer through other nodes"),
                    NextDial::Unlisted => f.write_str("; discovery no longer lists this peer"),
                }
            }
            Self::Asleep { next } => write!(f, "this leaf sleeps; next sync in {}", Span(*next)),
            Self::Silent { time } => write!(
                f,
                "no packet for {}: the process or machine of the peer is down, or the network is interrupted",
                Span(*time)
            ),
            Self::StoreFailed { reason } => {
                write!(f, "this node cannot write the changes of the peer: {reason}")
            }
            Self::Transfer { documents_to_send, bytes_to_send, documents_to_receive, documents_to_apply } => {
                let mut parts = Vec::new();
                if *documents_to_send > 0 {
                    parts.push(format!("{} to send", count(*documents_to_send, "document")));
                }
                if *bytes_to_send >= SLOW_BYTES {
                    parts.push(format!("the peer reads slowly, {bytes_to_send} bytes are on their way"));
                }
                if *documents_to_receive > 0 {
                    parts.push(format!("{} to receive", count(*documents_to_receive, "document")));
                }
                if *documents_to_apply > 0 {
                    parts.push(format!("{} to write to disk", count(*documents_to_apply, "received change")));
                }
                f.write_str(&parts.join("; "))
            }
            Self::Backlog { bytes, bytes_per_second, time } => {
                write!(f, "{} kB to send", bytes / 1_000)?;
                match bytes_per_second.zip(*time) {
                    Some((rate, time)) => {
                        write!(f, " at {:.1} kB/s, about {} left", rate as f64 / 1e3, Span(time))
                    }
                    None => f.write_str(", the speed of the link is not measured yet"),
                }
            }
            Self::LostSetting { setting } => write!(
                f,
                "the hub has lost {setting}, so the documents of this collection wait on the device; {}",
                setting.remedy()
            ),
            Self::OverShare => f.write_str(
                "writes wait on the device, because they do not fit into its share of the hub; delete or erase some of its \
                 documents, or raise PEAT_LEAF_STORE_MAX_BYTES at the hubs",
            ),
            Self::Standby => {
                f.write_str("on standby: another connection carries the documents between both sites")
            }
            Self::NoAnswer { time } => {
                write!(f, "no answer to a reconciliation that started {} ago", Span(*time))
            }
            Self::Reconciling { time, answers } => {
                let answers = count((*answers).into(), "answer");
                write!(f, "reconciliation running for {}, {answers} so far", Span(*time))
            }
            Self::Changed { time } => {
                write!(
                    f,
                    "documents changed after the last sync {} ago; reconciliation starts soon",
                    Span(*time)
                )
            }
            Self::NotCompared { time } => {
                write!(f, "connected for {}, the first reconciliation has not finished", Span(*time))
            }
        }
    }
}

/// Returns the number with its noun, in the plural unless it is 1.
pub fn count(number: u64, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// Prints a duration: in milliseconds below 1 s, then in seconds.
struct Span(Duration);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_millis() {
            ms @ 0..1_000 => write!(f, "{ms} ms"),
            ms @ 1_000..10_000 => write!(f, "{}.{} s", ms / 1_000, ms % 1_000 / 100),
            ms => write!(f, "{} s", ms / 1_000),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_names_everything_that_waits() {
        let lag = Lag::Transfer {
            documents_to_send: 1,
            bytes_to_send: SLOW_BYTES,
            documents_to_receive: 0,
            documents_to_apply: 12,
        };
        let text = "1 document to send; the peer reads slowly, 1048576 bytes are on their way; \
                    12 received changes to write to disk";
        assert_eq!(lag.to_string(), text);
        let lag = Lag::Backlog {
            bytes: 900_000,
            bytes_per_second: Some(22_500),
            time: Some(Duration::from_secs(40)),
        };
        assert_eq!(lag.to_string(), "900 kB to send at 22.5 kB/s, about 40 s left");
        let error = Some("no answer.".to_owned());
        let lag = Lag::NotConnected { error, next: NextDial::In(Duration::from_millis(1_250)) };
        assert_eq!(lag.to_string(), "not connected: no answer; next dial in 1.2 s");
    }
}
