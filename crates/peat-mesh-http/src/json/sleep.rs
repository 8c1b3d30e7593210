//! The JSON of a leaf's sync schedule.

use std::time::Duration;

use peat_mesh_core::document::print_moment;
use peat_mesh_core::duration;
use peat_mesh_runtime::Node;
use serde::Serialize;
use utoipa::ToSchema;

/// The schedule of a leaf that has a sync interval.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct SyncSchedule {
    #[schema(example = "15m")]
    interval: String,
    /// Where the interval is set: `device` or `group`.
    source: &'static str,
    /// Whether the leaf has disconnected until its next sync.
    pub(super) asleep: bool,
    /// When the last sync ended (RFC 3339). Null if the leaf has not synced since it started.
    last_sync: Option<String>,
    /// When the next sync begins (RFC 3339). Null while the leaf is connected or dialing.
    next_sync: Option<String>,
    /// Why the last sync did not transfer all documents. Present only while the cause persists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unfinished: Option<String>,
    /// A warning that is present only if a `ttl` is less than twice the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

impl SyncSchedule {
    pub(super) fn of(node: &Node) -> Option<Self> {
        let sleep = node.sleep_status()?;
        let now_ms = node.wall_clock_ms(node.uptime().as_millis() as i64);
        let ms = |time: Duration| time.as_millis() as i64;
        Some(Self {
            interval: duration::print(sleep.interval.as_millis() as u64),
            source: if sleep.is_from_group { "group" } else { "device" },
            asleep: sleep.is_asleep,
            last_sync: sleep.last_sync.map(|ago| print_moment(now_ms - ms(ago))),
            next_sync: sleep.next_sync.map(|left| print_moment(now_ms + ms(left))),
            warning: node.short_ttl_warning(),
            unfinished: sleep.unfinished,
        })
    }
}
