//! The reports that hubs exchange about leaves, and their encoding.
//!
//! ```text
//! key: 32 bytes, name: text, hub: text, version: text, flags: u8,
//! contact: var, in sync: var, waiting: var, sent: var, received: var, clock (zigzag): var,
//! ahead: summary, lost: settings, warnings: var, run: { id: u64, previous: u64, heard: var }, receipt
//! ```
//!
//! The flags, from the lowest bit: connected, in sync, has a clock, and one for each field of the last line that is present.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::decode::FrameBody;
use super::encode::{put_summary, put_text, put_var};
use super::hubs::put_settings;
use super::{DeliveryReceipt, LeafDetails, LeafHealth, LeafWarnings, SessionEnd, WireError};
use crate::id::{EndpointId, NodeName};
use crate::index::fingerprints::Summary;
use crate::limits;
use crate::presence::Label;
use crate::required::RequiredSetting;

/// Minimum size of a report, in bytes.
const REPORT_BYTES_MIN: usize = 45;

/// What a hub has last seen of a leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafReport {
    /// The key of the leaf.
    pub key: EndpointId,
    /// The name of the leaf.
    pub name: NodeName,
    /// The hub that has made the report.
    pub hub: NodeName,
    /// The version of the leaf's program.
    pub version: Label,
    /// Whether the leaf was still connected.
    pub is_connected: bool,
    /// Whether hub and leaf were in sync.
    pub is_in_sync: bool,
    /// Orders the reports of a leaf: the time of the contact in milliseconds since 1970, but more than in the report before.
    pub contact_ms: u64,
    /// When the leaf was last in sync, in milliseconds since 1970; 0 if that is not known.
    pub in_sync_ms: u64,
    /// Documents that were on their way, in both directions.
    pub waiting_count: u64,
    /// Bytes that the hub has sent over this connection.
    pub sent_bytes: u64,
    /// Bytes that the hub has received over this connection.
    pub received_bytes: u64,
    /// The wall clock of the leaf minus that of the hub, in seconds.
    pub clock_ahead_secs: Option<i64>,
    /// The documents by which the leaf is ahead; `None` if that is not known.
    pub ahead: Option<Summary>,
    /// The first settings of which only the leaf knew.
    pub lost_settings: Vec<RequiredSetting>,
    /// What needs an operator.
    pub warnings: LeafWarnings,
    /// The process of the leaf.
    pub run: Option<LeafRun>,
    /// What that process has last confirmed.
    pub receipt: Option<DeliveryReceipt>,
    /// Its health and its last sessions.
    pub details: Option<Arc<LeafDetails>>,
}

/// One process of a leaf, from its start to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeafRun {
    /// Its [incarnation](super::Hello::incarnation).
    pub id: u64,
    /// Another process that had begun before this one was heard; `id` if none is known.
    pub(crate) previous: u64,
    /// When the hub last heard it, in milliseconds since 1970. The clocks of earlier reports have no effect on this.
    pub(crate) heard_ms: u64,
}

impl LeafReport {
    /// Most lost settings in a report. Further ones appear when these are set.
    pub const LOST_SETTINGS_COUNT_MAX: usize = 16;

    fn optional_fields(&self) -> [bool; 5] {
        [
            self.ahead.is_some(),
            !self.lost_settings.is_empty(),
            self.warnings.0 != 0,
            self.run.is_some(),
            self.receipt.is_some(),
        ]
    }

    /// Returns when the hub last heard the leaf, in milliseconds since 1970.
    #[must_use]
    pub fn heard_ms(&self) -> u64 {
        self.run.map_or(self.contact_ms, |run| run.heard_ms)
    }

    /// Returns what the leaf has last said about itself.
    #[must_use]
    pub fn health(&self) -> Option<&LeafHealth> {
        self.details.as_ref()?.health.as_deref()
    }

    /// Returns for how long the leaf has hung up at the end of its last session, in milliseconds. `None` after any other end.
    #[must_use]
    pub fn sleep_ms(&self) -> Option<u64> {
        self.sleeps_ms().next().flatten()
    }

    /// Returns whether the leaf has hung up at the end of its last session, or of the one before.
    #[must_use]
    pub fn is_sleeper(&self) -> bool {
        self.sleeps_ms().take(2).any(|sleep_ms| sleep_ms.is_some())
    }

    fn sleeps_ms(&self) -> impl Iterator<Item = Option<u64>> {
        self.details.iter().flat_map(|details| &details.sessions).map(|session| match session.end {
            // A leaf must not keep itself out of the alerts for silent devices.
            Some((_, SessionEnd::Asleep(secs))) => {
                Some(secs.saturating_mul(1_000).min(2 * limits::SYNC_INTERVAL_MS_MAX))
            }
            _ => None,
        })
    }

    /// Returns [`LeafDetails::wrong_clock_ms`].
    #[must_use]
    pub fn wrong_clock_ms(&self) -> Option<u64> {
        self.details.as_ref()?.wrong_clock_ms
    }

    /// Returns [`LeafDetails::missing_files_ms`].
    #[must_use]
    pub fn missing_files_ms(&self) -> Option<u64> {
        self.details.as_ref()?.missing_files_ms
    }

    /// Returns from where the leaf has last connected.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        self.details.as_ref()?.address
    }
}

pub(super) fn put_reports(out: &mut BytesMut, reports: &[LeafReport], has_details: bool) {
    put_var(out, reports.len() as u64);
    for report in reports {
        out.put_slice(&report.key.0);
        for text in [report.name.as_str(), report.hub.as_str(), report.version.as_str()] {
            put_text(out, text);
        }
        let flags = [report.is_connected, report.is_in_sync, report.clock_ahead_secs.is_some()];
        let flags = flags.into_iter().chain(report.optional_fields());
        out.put_u8(flags.rfold(0, |higher, flag| higher << 1 | u8::from(flag)));
        let secs = report.clock_ahead_secs.unwrap_or_default();
        let LeafReport { contact_ms, in_sync_ms, waiting_count, sent_bytes, received_bytes, .. } = *report;
        let clock = (secs << 1 ^ secs >> 63) as u64;
        for number in [contact_ms, in_sync_ms, waiting_count, sent_bytes, received_bytes, clock] {
            // A frame has room for 63 bits.
            put_var(out, number.min(i64::MAX as u64));
        }
        if let Some(ahead) = &report.ahead {
            put_summary(out, ahead);
        }
        if !report.lost_settings.is_empty() {
            put_settings(out, report.lost_settings.iter());
        }
        if report.warnings.0 != 0 {
            put_var(out, report.warnings.0);
        }
        if let Some(run) = report.run {
            out.put_u64(run.id);
            out.put_u64(run.previous);
            put_var(out, run.heard_ms.min(i64::MAX as u64));
        }
        if let Some(receipt) = &report.receipt {
            receipt.put(out);
        }
        if has_details {
            out.put_u8(report.details.is_some().into());
        }
        if let Some(details) = &report.details {
            details.put(out);
        }
    }
}

impl FrameBody {
    pub(super) fn leaf_reports(&mut self, has_details: bool) -> Result<Vec<LeafReport>, WireError> {
        self.list("reports", limits::LEAF_REPORTS_PER_FRAME_MAX, REPORT_BYTES_MIN, |body| {
            body.leaf_report(has_details)
        })
    }

    fn leaf_report(&mut self, has_details: bool) -> Result<LeafReport, WireError> {
        let (key, name, hub) = (EndpointId(self.array()?), self.node_name("name")?, self.node_name("hub")?);
        let version = self.text("version", limits::LABEL_BYTES_MAX)?;
        let version = Label::new(&version).map_err(|error| self.bad("version", error))?;
        let flags = self.u8()?;
        Ok(LeafReport {
            key,
            name,
            hub,
            version,
            is_connected: flags & 1 != 0,
            is_in_sync: flags & 2 != 0,
            contact_ms: self.var()?,
            in_sync_ms: self.var()?,
            waiting_count: self.var()?,
            sent_bytes: self.var()?,
            received_bytes: self.var()?,
            clock_ahead_secs: self
                .var()
                .map(|it| (flags & 4 != 0).then_some((it >> 1) as i64 ^ -((it & 1) as i64)))?,
            ahead: (flags & 8 != 0).then(|| self.summary()).transpose()?,
            lost_settings: match flags & 16 {
                0 => Vec::new(),
                _ => self.settings(LeafReport::LOST_SETTINGS_COUNT_MAX)?,
            },
            warnings: LeafWarnings(if flags & 32 == 0 { 0 } else { self.var()? }),
            run: match flags & 64 {
                0 => None,
                _ => Some(LeafRun { id: self.u64()?, previous: self.u64()?, heard_ms: self.var()? }),
            },
            receipt: (flags & 128 != 0).then(|| self.delivery_receipt()).transpose()?,
            details: match has_details && self.choice("has details", [false, true])? {
                true => Some(Arc::new(self.leaf_details()?)),
                false => None,
            },
        })
    }

    pub(super) fn node_name(&mut self, field: &'static str) -> Result<NodeName, WireError> {
        let name = self.text(field, limits::NODE_NAME_BYTES_MAX)?;
        NodeName::new(&name).map_err(|error| self.bad(field, error))
    }
}
