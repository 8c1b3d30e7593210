//! Which devices a request for the fleet lists, and in which order.

use std::cmp::Ordering;
use std::time::Duration;

use peat_mesh_runtime::{DataUsage, LeafState, LeafStatus, NodeName};

use super::{attention, warning_names};
use crate::error::ApiError;
use crate::request::flag;

/// Fewest hex digits that find a key.
const KEY_DIGITS_MIN: usize = 6;

/// How a field orders devices.
#[derive(Clone, Copy)]
enum FieldOrder {
    Text(fn(&LeafStatus) -> Option<&str>),
    Other(fn(&LeafStatus, &LeafStatus) -> Ordering),
}

/// The fields to sort by. "Never" is the longest time ago.
const ORDERS: [(&str, FieldOrder); 23] = {
    use FieldOrder::{Other, Text};
    [
        ("name", Text(|leaf| Some(leaf.name.as_str()))),
        ("key", Other(|a, b| a.key.cmp(&b.key))),
        ("group", Text(|leaf| leaf.group.as_ref().map(NodeName::as_str))),
        ("hub", Text(|leaf| leaf.hub.as_ref().map(NodeName::as_str))),
        ("connected", Other(|a, b| (a.is_connected, a.is_asleep).cmp(&(b.is_connected, b.is_asleep)))),
        ("in_sync", Other(|a, b| a.is_in_sync.cmp(&b.is_in_sync))),
        ("last_contact_secs", Other(|a, b| by_age(a.last_contact, b.last_contact))),
        ("last_in_sync_secs", Other(|a, b| by_age(a.last_in_sync, b.last_in_sync))),
        ("waiting", Other(|a, b| a.documents_waiting.cmp(&b.documents_waiting))),
        ("bytes_sent", Other(|a, b| a.bytes_sent.cmp(&b.bytes_sent))),
        ("bytes_received", Other(|a, b| a.bytes_received.cmp(&b.bytes_received))),
        ("usage_today", Other(|a, b| by_usage(a, b, |usage| Some(usage.today?.total())))),
        ("usage_month", Other(|a, b| by_usage(a, b, |usage| Some(usage.month?.total())))),
        ("usage_forecast_bytes", Other(|a, b| by_usage(a, b, |usage| usage.forecast_bytes))),
        ("version", Text(|leaf| leaf.version.as_deref())),
        ("clock_ahead_secs", Other(|a, b| a.clock_ahead_secs.cmp(&b.clock_ahead_secs))),
        ("ahead", Other(|a, b| a.ahead.cmp(&b.ahead))),
        ("warnings", Other(|a, b| warning_names(a).cmp(warning_names(b)))),
        ("state", Text(|leaf| Some(leaf.state().as_str()))),
        ("host", Text(|leaf| leaf.host.as_deref())),
        ("address", Other(|a, b| a.address.cmp(&b.address))),
        ("used_percent", Other(|a, b| a.used_percent.cmp(&b.used_percent))),
        ("attention", Other(|a, b| attention::reasons(a).count().cmp(&attention::reasons(b).count()))),
    ]
};

/// An unknown usage is less than any other, so the reverse order begins with the devices that use the most.
fn by_usage(a: &LeafStatus, b: &LeafStatus, bytes: fn(DataUsage) -> Option<u64>) -> Ordering {
    a.data_usage.and_then(bytes).cmp(&b.data_usage.and_then(bytes))
}

fn by_age(a: Option<Duration>, b: Option<Duration>) -> Ordering {
    let secs = |age: Option<Duration>| age.map_or(u64::MAX, |age| age.as_secs());
    secs(a).cmp(&secs(b))
}

/// Compares texts with each run of digits as a number of any length.
fn natural(a: &str, b: &str) -> Ordering {
    // A number is the digit 0, its length without leading zeros, and its digits. So it stands where a digit would.
    fn parts(text: &str) -> impl Iterator<Item = (u8, usize, &[u8])> {
        text.as_bytes().chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit()).map(|part| {
            match part {
                [other] if !other.is_ascii_digit() => (*other, 0, &part[..0]),
                _ => {
                    let digits = &part[part.iter().take_while(|digit| **digit == b'0').count()..];
                    (b'0', digits.len(), digits)
                }
            }
        })
    }
    parts(a).cmp(parts(b)).then_with(|| a.cmp(b))
}

pub(super) struct FleetChoice {
    /// In lower case. An empty text finds all.
    search: String,
    /// Off by default: a device could otherwise put itself into the result of any search, with which a script then acts.
    searches_hosts: bool,
    /// Empty for all.
    states: Vec<LeafState>,
    group: Option<String>,
    attention: Option<String>,
    field: (&'static str, FieldOrder),
    is_reversed: bool,
    is_natural: bool,
}

fn state(name: &str) -> Result<LeafState, ApiError> {
    LeafState::ALL.iter().copied().find(|state| state.as_str() == name.trim().replace(' ', "_")).ok_or_else(
        || {
            let known = Vec::from_iter(LeafState::ALL.iter().map(|state| state.as_str())).join(", ");
            ApiError::Malformed(format!("there is no state {name:?}; the states are {known}"))
        },
    )
}

impl FleetChoice {
    pub(super) fn new(
        [search, hosts, states, group, attention, order, natural]: [Option<String>; 7],
    ) -> Result<Self, ApiError> {
        let order = order.as_deref().unwrap_or("name");
        let (is_reversed, field) = order.strip_prefix('-').map_or((false, order), |field| (true, field));
        let Some(field) = ORDERS.into_iter().find(|(name, _)| *name == field) else {
            let known = ORDERS.map(|(name, _)| name).join(", ");
            return Err(ApiError::Malformed(format!("cannot order by {field:?}; the fields are {known}")));
        };
        Ok(Self {
            search: search.unwrap_or_default().trim().to_lowercase(),
            searches_hosts: flag("hosts", hosts)?,
            states: states.iter().flat_map(|all| all.split(',')).map(state).collect::<Result<_, _>>()?,
            group,
            attention,
            field,
            is_reversed,
            is_natural: flag("natural", natural)?,
        })
    }

    /// Returns whether the order depends on what waits for devices that are off.
    pub(super) fn needs_waiting(&self) -> bool {
        ["waiting", "last_in_sync_secs"].contains(&self.field.0)
    }

    /// Filters and sorts leaves that are ordered by name. Equal ones stay in the order of their names.
    pub(super) fn apply(&self, leaves: &mut Vec<LeafStatus>) {
        leaves.retain(|leaf| self.passes_filters(leaf) && (self.search.is_empty() || self.is_found(leaf)));
        if self.is_natural {
            leaves.sort_by(|a, b| natural(a.name.as_str(), b.name.as_str()));
        }
        leaves.sort_by(|a, b| if self.is_reversed { self.compare(b, a) } else { self.compare(a, b) });
    }

    fn compare(&self, a: &LeafStatus, b: &LeafStatus) -> Ordering {
        match self.field.1 {
            FieldOrder::Text(text) => match (text(a), text(b)) {
                (Some(a), Some(b)) if self.is_natural => natural(a, b),
                (a, b) => a.cmp(&b),
            },
            FieldOrder::Other(compare) => compare(a, b),
        }
    }

    fn passes_filters(&self, leaf: &LeafStatus) -> bool {
        let has = |wanted: &String| {
            attention::findings(leaf)
                .any(|(name, is_urgent)| if wanted == "any" { is_urgent } else { *wanted == name })
        };
        (self.states.is_empty() || self.states.contains(&leaf.state()))
            && self
                .group
                .as_deref()
                .is_none_or(|group| leaf.group.as_ref().is_some_and(|it| it.as_str() == group))
            && self.attention.as_ref().is_none_or(has)
    }

    /// Only a longer text finds a key, because most keys have any short number.
    fn is_found(&self, leaf: &LeafStatus) -> bool {
        let text = self.search.as_str();
        let names = [&leaf.name].into_iter().chain(&leaf.group).chain(&leaf.hub).map(NodeName::as_str);
        let host = leaf.host.as_deref().filter(|_| self.searches_hosts);
        names.chain(leaf.version.as_deref()).chain(host).any(|name| name.to_lowercase().contains(text))
            || self.searches_hosts
                && leaf.address.is_some_and(|address| address.to_string().starts_with(text))
            || warning_names(leaf).any(|warning| warning == text)
            || ["pending", "asleep"].contains(&text) && leaf.state().as_str() == text
            || attention::budget_reason(leaf) == Some(text)
            || text == "files_missing" && leaf.has_missing_files
            || text.len() >= KEY_DIGITS_MIN && leaf.key.to_string().contains(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn natural_order_compares_numbers_of_any_length_by_value() {
        let huge = format!("van-{}", "9".repeat(40));
        let sorted =
            ["", "van", "van-", "van-0", "van-02", "van-2", "van-2a", "van-10", &huge, "van-a", "vän"];
        for (at, earlier) in sorted.iter().enumerate() {
            for (other_at, other) in sorted.iter().enumerate() {
                assert_eq!(natural(earlier, other), at.cmp(&other_at), "{earlier} and {other}");
            }
        }
    }
}
