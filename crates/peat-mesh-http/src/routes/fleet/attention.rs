//! What there is to say about a device, and whether a person has something to do about it.
//!
//! Each finding has a name, and is either a reason for *attention* or a *notice* about a normal state. The same name can be both,
//! at different times: a wrong clock is normal right after booting, and needs attention if it stays wrong. A query by name finds both.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use peat_mesh_runtime::{ClockStatus, LeafState, LeafStatus, LeafWarning};

/// A disk or a store is low on space from this fill, in percent of its whole limit. That is below the fill at which a store
/// reaches its reserve, and refuses writes. If the device has a forecast, that decides whether it needs attention.
const LOW_SPACE_PERCENT: u8 = 75;
/// From this fill, a disk needs attention whatever the forecast says, because other programs can take the rest at any time.
const FULL_DISK_PERCENT: u8 = 90;
/// The silence limit of a device whose group has set none. A long weekend does not reach it.
const SILENCE_LIMIT_DEFAULT: Duration = Duration::from_secs(96 * 3_600);
/// How long a device has to set its clock after booting. The chart's alert for the clocks of nodes waits just as long.
const WRONG_CLOCK_MAX: Duration = Duration::from_secs(10 * 60);
/// How long a hub waits for the files of a device before it takes them to be stuck. A large file on a slow link needs hours.
const FILES_MISSING_MAX: Duration = Duration::from_secs(6 * 3_600);
/// How long a device that connects has to confirm the settings of its group. Each new device does that on its first connection.
const RENEWAL_MAX: Duration = Duration::from_secs(60);
/// Most names in the counts of a fleet. Each device can make up kinds of problems.
const COUNTED_NAMES_MAX: usize = 64;
/// Keeps what a device says about itself apart from what its hub has found.
const OWN_REPORT: &str = "reports:";

/// Returns whether a new connection ends a warning. After each change of a group, all devices that are away have such a warning.
fn ends_by_itself(warning: LeafWarning, leaf: &LeafStatus) -> bool {
    let may_still_renew = !leaf.is_connected || leaf.connected_for.is_some_and(|time| time < RENEWAL_MAX);
    may_still_renew && matches!(warning, LeafWarning::Outdated | LeafWarning::NotRenewed)
}

/// Returns whether a device has exceeded its data budget, or will at its usual rate. An inactive key has an outdated count.
pub(crate) fn budget_reason(leaf: &LeafStatus) -> Option<&'static str> {
    let (budget, usage) = leaf.data_budget.zip(leaf.data_usage).filter(|_| !leaf.is_inactive_key)?;
    if usage.month?.total() > budget {
        return Some("over_budget");
    }
    (usage.forecast_bytes? > budget).then_some("will_exceed_budget")
}

/// Returns how long a device may be silent.
pub(crate) fn silence_limit(leaf: &LeafStatus) -> Duration {
    leaf.silence_limit.unwrap_or(SILENCE_LIMIT_DEFAULT)
}

/// Returns `None` if a device has enough space, or else whether it needs attention.
fn low_space(leaf: &LeafStatus) -> Option<bool> {
    let is_low = leaf.used_percent >= Some(LOW_SPACE_PERCENT);
    let is_urgent = leaf.space_forecast.as_ref().map_or(is_low, |forecast| {
        forecast.has_warning || leaf.disk_percent_without_files >= Some(FULL_DISK_PERCENT)
    });
    (is_low || is_urgent).then_some(is_urgent)
}

/// Returns each name once, and whether it needs attention. Where a hub cannot tell, it does.
pub(super) fn findings(leaf: &LeafStatus) -> impl Iterator<Item = (String, bool)> {
    let is_off = leaf.state() == LeafState::Off;
    let is_silent = is_off && leaf.last_contact >= Some(silence_limit(leaf));
    let is_clock_wrong = leaf.clock_ahead_secs.is_some_and(ClockStatus::is_wrong);
    let (attention, notice) =
        (|applies: bool| applies.then_some(true), |applies: bool| applies.then_some(false));
    let found = [
        ("paused", attention(!leaf.lost_settings.is_empty())),
        ("ahead", attention(leaf.ahead.is_some_and(|count| count > 0))),
        ("unused_invitation", notice(leaf.state() == LeafState::Invited)),
        ("off", notice(is_off && !is_silent)),
        ("overdue", notice(is_off && leaf.due_at.is_some())),
        ("silent", attention(is_silent)),
        ("refused", leaf.is_refused.then_some(!leaf.has_found_other_hub)),
        (
            "wrong_clock",
            is_clock_wrong.then(|| leaf.clock_wrong_for.is_none_or(|time| time >= WRONG_CLOCK_MAX)),
        ),
        ("low_space", low_space(leaf)),
        ("files_missing", leaf.has_missing_files.then(|| leaf.files_missing_for >= Some(FILES_MISSING_MAX))),
    ];
    let found = found.into_iter().filter_map(|(name, is_urgent)| Some((name, is_urgent?)));
    let found = found.chain(budget_reason(leaf).map(|name| (name, true)));
    let reported = BTreeSet::from_iter(&leaf.problem_kinds)
        .into_iter()
        .map(|kind| (format!("{OWN_REPORT}{kind}"), !leaf.harmless_problem_kinds.contains(kind)));
    let warnings = leaf.warnings.iter().map(|it| (it.as_str(), !ends_by_itself(*it, leaf)));
    warnings.chain(found).map(|(name, is_urgent)| (name.to_owned(), is_urgent)).chain(reported)
}

/// Returns why a person has something to do about a device.
pub(crate) fn reasons(leaf: &LeafStatus) -> impl Iterator<Item = String> {
    findings(leaf).filter_map(|(name, is_urgent)| is_urgent.then_some(name))
}

/// Returns the normal states of a device.
pub(super) fn notices(leaf: &LeafStatus) -> impl Iterator<Item = String> {
    findings(leaf).filter_map(|(name, is_urgent)| (!is_urgent).then_some(name))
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
