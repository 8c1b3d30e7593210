//! The health and the sessions in a leaf's report, and their encoding.
//!
//! ```text
//! uptime: var, n: var, n × { hub: text, id: var, began: var, duration: var, end: u8, cause: text }, flags: u8, health, address: text,
//! wrong clock in ms: var, missing files in ms: var
//! ```
//!
//! The flags, from the lowest bit: has health, has an address, and one for each field of the last line.
//!
//! An uptime of 0 is unknown. The end is 0 for an open connection, or counts the variants of [`SessionEnd`] from 1.
//! The cause of [`SessionEnd::Asleep`] is `asleep for N s`.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::decode::FrameBody;
use super::encode::{put_text, put_var};
use super::health::{DETAIL_BYTES_MAX, put_number, shortened};
use super::{LeafHealth, WireError};
use crate::id::NodeName;

/// Longest text of an IPv6 address, in bytes.
const ADDRESS_BYTES_MAX: usize = 45;
/// The text around the seconds of [`SessionEnd::Asleep`]. Part of the protocol.
const ASLEEP: (&str, &str) = ("asleep for ", " s");

/// How a leaf is, and how its last connections have ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeafDetails {
    /// How long its process had run when the hub last heard it, in milliseconds.
    pub uptime_ms: Option<u64>,
    /// Its last sessions with any hub, the newest one first.
    pub sessions: Vec<LeafSession>,
    /// What it has last said about itself. `None` if it hasn't said anything.
    pub health: Option<Arc<LeafHealth>>,
    /// From where it has last connected. `None` if that was through a relay, or is not known.
    pub address: Option<IpAddr>,
    /// How long hubs have seen its system clock wrong without a break, in milliseconds. `None` if the clock is right.
    pub wrong_clock_ms: Option<u64>,
    /// The same for the time in which its hub has been waiting for one of its files.
    pub missing_files_ms: Option<u64>,
}

/// One connection between a leaf and a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafSession {
    /// The name of the hub.
    pub hub: NodeName,
    /// Tells the session from others of this leaf at that hub.
    pub(crate) id: u64,
    /// When it began, in milliseconds since 1970.
    pub began_ms: u64,
    /// How long it lasted until the leaf was last heard, in milliseconds, and why it ended. `None` while it is open.
    pub end: Option<(u64, SessionEnd)>,
}

/// Why a connection between a leaf and a hub has ended. The usual causes take one byte, because each report repeats them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionEnd {
    /// The leaf has said goodbye.
    Stopped,
    /// No packet has arrived until the timeout.
    Silence,
    /// The same process of the leaf has connected to this hub again.
    Reconnected,
    /// Another process of the leaf has connected to this hub.
    Restarted,
    /// The hub has stopped.
    HubStopped,
    /// The leaf has connected to another hub before this one has reported an end.
    Moved,
    /// Any other cause, for people.
    Other(String),
    /// The leaf has said goodbye after its hub told it to ask for its invitation.
    Renewed,
    /// The leaf has hung up until its next sync, which is due after this many seconds.
    Asleep(u64),
}

impl SessionEnd {
    pub(crate) fn other(cause: &str) -> Self {
        Self::Other(shortened(cause, DETAIL_BYTES_MAX))
    }

    /// Returns the name in the HTTP API.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Silence => "silence",
            Self::Reconnected => "reconnected",
            Self::Restarted => "restarted",
            Self::HubStopped => "hub_stopped",
            Self::Moved => "moved",
            Self::Other(_) => "other",
            Self::Renewed => "renewed",
            Self::Asleep(_) => "asleep",
        }
    }
}

impl fmt::Display for SessionEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "the node on the device was shut down",
            Self::Silence => "the device fell silent: it lost its power or its network, or its node crashed",
            Self::Reconnected => "the device lost this connection, and made a new one",
            Self::Restarted => "a new process of the device connected, after a crash or a loss of power",
            Self::HubStopped => "the hub stopped",
            Self::Moved => "the device connected to another hub",
            Self::Other(cause) => cause,
            Self::Renewed => "the node on the device restarted for a change of its group or of the secret",
            Self::Asleep(_) => "the device hung up until its next sync",
        })
    }
}

impl LeafDetails {
    /// Most sessions in a report.
    pub const SESSIONS_COUNT_MAX: usize = 8;

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_number(out, self.uptime_ms.unwrap_or(0));
        put_var(out, self.sessions.len() as u64);
        for session in &self.sessions {
            put_text(out, session.hub.as_str());
            for number in [session.id, session.began_ms, session.end.as_ref().map_or(0, |(ms, _)| *ms)] {
                put_number(out, number);
            }
            let asleep;
            let (code, cause) = match session.end.as_ref().map(|(_, end)| end) {
                None => (0, ""),
                Some(SessionEnd::Stopped) => (1, ""),
                Some(SessionEnd::Silence) => (2, ""),
                Some(SessionEnd::Reconnected) => (3, ""),
                Some(SessionEnd::Restarted) => (4, ""),
                Some(SessionEnd::HubStopped) => (5, ""),
                Some(SessionEnd::Moved) => (6, ""),
                Some(SessionEnd::Other(cause)) => (7, cause.as_str()),
                Some(SessionEnd::Renewed) => (8, ""),
                Some(SessionEnd::Asleep(secs)) => {
                    asleep = format!("{}{secs}{}", ASLEEP.0, ASLEEP.1);
                    (9, asleep.as_str())
                }
            };
            out.put_u8(code);
            put_text(out, cause);
        }
        let durations_ms = [self.wrong_clock_ms, self.missing_files_ms];
        let flags = [self.health.is_some(), self.address.is_some()].into_iter();
        let flags = flags.chain(durations_ms.map(|ms| ms.is_some()));
        out.put_u8(flags.rfold(0, |higher, flag| higher << 1 | u8::from(flag)));
        if let Some(health) = &self.health {
            health.put(out);
        }
        if let Some(address) = self.address {
            put_text(out, &address.to_string());
        }
        durations_ms.into_iter().flatten().for_each(|ms| put_number(out, ms));
    }
}

impl FrameBody {
    pub(super) fn leaf_details(&mut self) -> Result<LeafDetails, WireError> {
        let uptime_ms = Some(self.var()?).filter(|ms| *ms > 0);
        let sessions = self.list("sessions", LeafDetails::SESSIONS_COUNT_MAX, 7, Self::leaf_session)?;
        let flags = self.u8()?;
        if flags >> 4 != 0 {
            return Err(self.bad("flags", flags));
        }
        let [has_health, has_address, has_wrong_clock, has_missing_files] =
            [1, 2, 4, 8].map(|bit| flags & bit != 0);
        let health = has_health.then(|| self.leaf_health().map(Arc::new)).transpose()?;
        let address = has_address.then(|| self.text("address", ADDRESS_BYTES_MAX)).transpose()?;
        let address = address.map(|text| text.parse().map_err(|_| self.bad("address", text))).transpose()?;
        let wrong_clock_ms = has_wrong_clock.then(|| self.var()).transpose()?;
        let missing_files_ms = has_missing_files.then(|| self.var()).transpose()?;
        Ok(LeafDetails { uptime_ms, sessions, health, address, wrong_clock_ms, missing_files_ms })
    }

    fn leaf_session(&mut self) -> Result<LeafSession, WireError> {
        let hub = self.node_name("hub")?;
        let (id, began_ms, duration_ms) = (self.var()?, self.var()?, self.var()?);
        let end = match (self.u8()?, self.text("cause", DETAIL_BYTES_MAX)?) {
            (0, _) => None,
            (1, _) => Some(SessionEnd::Stopped),
            (2, _) => Some(SessionEnd::Silence),
            (3, _) => Some(SessionEnd::Reconnected),
            (4, _) => Some(SessionEnd::Restarted),
            (5, _) => Some(SessionEnd::HubStopped),
            (6, _) => Some(SessionEnd::Moved),
            (8, _) => Some(SessionEnd::Renewed),
            (9, cause) => {
                let secs =
                    cause.strip_prefix(ASLEEP.0).and_then(|it| it.strip_suffix(ASLEEP.1)?.parse().ok());
                Some(secs.map_or(SessionEnd::Other(cause), SessionEnd::Asleep))
            }
            (_, cause) => Some(SessionEnd::Other(cause)),
        };
        Ok(LeafSession { hub, id, began_ms, end: end.map(|end| (duration_ms, end)) })
    }
}
