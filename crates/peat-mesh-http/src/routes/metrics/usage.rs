//! The metrics for the data usage of leaves.

use std::cmp::Reverse;

use peat_mesh_runtime::{ByteCount, DataUsage, LeafStatus};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::DEVICES_COUNT_MAX;
use crate::routes::fleet::attention::budget_reason;

type Gauges = Family<[(&'static str, String); 2], Gauge>;

fn set(gauges: &Gauges, labels: [(&'static str, &str); 2], value: u64) {
    let labels = labels.map(|(name, value)| (name, value.to_owned()));
    gauges.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
}

fn periods(usage: DataUsage) -> impl Iterator<Item = (&'static str, ByteCount)> {
    let all = [("today", usage.today), ("month", usage.month)];
    all.into_iter().filter_map(|(period, count)| Some((period, count?)))
}

/// Registers what this leaf has used.
pub(super) fn own(usage: DataUsage, registry: &mut Registry) {
    let gauges = Gauges::default();
    for (period, count) in periods(usage) {
        for (direction, bytes) in [("sent", count.sent), ("received", count.received)] {
            set(&gauges, [("period", period), ("direction", direction)], bytes);
        }
    }
    let help = "What this leaf has sent and received for the mesh, today and in this month (UTC)";
    registry.register_with_unit("data_usage", help, Unit::Bytes, gauges);
}

/// Registers what the leaves of a hub have used. A leaf whose usage is unknown has no series.
pub(super) fn fleet(fleet: &[LeafStatus], registry: &mut Registry) {
    let active = fleet.iter().filter(|leaf| !leaf.is_inactive_key);
    let mut leaves = Vec::from_iter(active.filter_map(|leaf| Some((leaf, leaf.data_usage?))));
    leaves.sort_by_key(|(_, usage)| Reverse(usage.month.map(ByteCount::total)));
    let (used, warned) = (Gauges::default(), Gauges::default());
    // Without a series, a healthy fleet would look like a missing metric.
    set(&used, [("device", ""), ("period", "")], 0);
    set(&warned, [("device", ""), ("cause", "")], 0);
    for (leaf, usage) in leaves.iter().take(DEVICES_COUNT_MAX) {
        for (period, count) in periods(*usage) {
            set(&used, [("device", leaf.name.as_str()), ("period", period)], count.total());
        }
    }
    let causes = leaves.iter().filter_map(|(leaf, _)| Some((leaf, budget_reason(leaf)?)));
    for (leaf, cause) in causes.take(DEVICES_COUNT_MAX) {
        set(&warned, [("device", leaf.name.as_str()), ("cause", cause)], 1);
    }
    let help = "On a hub: data usage today and in this month (UTC), for the devices that have used the most";
    registry.register_with_unit("fleet_data_usage", help, Unit::Bytes, used);
    let help = "On a hub: 1 for each device that has exceeded its data budget, or will at its usual rate";
    registry.register("fleet_budget_warning", help, warned);
}
