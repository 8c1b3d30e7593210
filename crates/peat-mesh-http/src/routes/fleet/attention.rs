//! Why someone should look at a device. The list, its filter and its counts all use these names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use peat_mesh_runtime::{ClockStatus, LeafState, LeafStatus, LeafWarning};

/// A disk or a store is low on space from this fill, in percent of its whole limit. That is below the fill at which a store
/// reaches its reserve, and refuses writes.
const LOW_SPACE_PERCENT: u8 = 75;
/// A device is silent after this long without a contact, which a long weekend does not reach. The alert of the chart has the same time.
const SILENT_AFTER: Duration = Duration::from_secs(96 * 3_600);
/// Most names in the counts of a fleet. Each device can make up kinds of problems.
const COUNTED_NAMES_MAX: usize = 64;
/// Keeps what a device says about itself apart from what its hub has found.
const OWN_REPORT: &str = "reports:";

/// Returns whether the next connection ends a warning. After each change of a group, all devices that are away have such a warning.
fn ends_by_itself(warning: LeafWarning, leaf: &LeafStatus) -> bool {
    !leaf.is_connected && matches!(warning, LeafWarning::Outdated | LeafWarning::NotRenewed)
}

/// Returns whether a device has exceeded its data budget, or will at its usual rate. An inactive key has an outdated count.
pub(crate) fn budget_reason(leaf: &LeafStatus) -> Option<&'static str> {
    let (budget, usage) = leaf.data_budget.zip(leaf.data_usage).filter(|_| !leaf.is_inactive_key)?;
    if usage.month?.total() > budget {
        return Some("over_budget");
    }
    (usage.forecast_bytes? > budget).then_some("will_exceed_budget")
}

/// Returns each reason once. Being off is none, because many fleets are off at night.
pub(super) fn reasons(leaf: &LeafStatus) -> impl Iterator<Item = String> {
    let found = [
        ("paused", !leaf.lost_settings.is_empty()),
        ("ahead", leaf.ahead.is_some_and(|count| count > 0)),
        ("overdue", leaf.due_at.is_some() && leaf.state() == LeafState::Off),
        ("silent", leaf.last_contact.is_some_and(|age| age >= SILENT_AFTER)),
        ("refused", leaf.is_refused),
        ("wrong_clock", leaf.clock_ahead_secs.is_some_and(ClockStatus::is_wrong)),
        ("low_space", leaf.used_percent.is_some_and(|percent| percent >= LOW_SPACE_PERCENT)),
    ];
    let found =
        found.into_iter().filter_map(|(name, applies)| applies.then_some(name)).chain(budget_reason(leaf));
    let reported =
        BTreeSet::from_iter(&leaf.problem_kinds).into_iter().map(|kind| format!("{OWN_REPORT}{kind}"));
    let warnings = leaf.warnings.iter().filter(|it| !ends_by_itself(**it, leaf)).map(|it| it.as_str());
    warnings.chain(found).map(str::to_owned).chain(reported)
}

/// Keeps all that hubs have found, and the most common of the problems that devices report.
pub(super) fn most_common(counts: BTreeMap<String, usize>) -> BTreeMap<String, usize> {
    let mut all = Vec::from_iter(counts);
    all.sort_by_key(|(name, count)| (name.starts_with(OWN_REPORT), Reverse(*count)));
    all.into_iter().take(COUNTED_NAMES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_that_devices_make_up_displace_no_finding_of_a_hub() {
        let made_up = (0..1_000).map(|number| (format!("{OWN_REPORT}{number}"), number + 2));
        let counts = most_common(made_up.chain([("wrong_clock".to_owned(), 1)]).collect());
        assert_eq!(counts.len(), COUNTED_NAMES_MAX);
        assert_eq!([counts.get("wrong_clock"), counts.get("reports:999")], [Some(&1), Some(&1_001)]);
    }
}
