//! How long a leaf has had a wrong clock, or a file that its hub is waiting for.
//!
//! Both are normal for a while, and need an operator only if they last. A hub sees a leaf only during contacts, and a night in
//! which the device was parked says nothing about either. So each report adds only a limited part of the time since the last one.

use std::sync::Arc;

use crate::clock::DIFFERENCE_MS_MAX;
use crate::wire::LeafReport;

/// The most that a restart of the leaf adds to the time of a wrong clock, in milliseconds. The clock may have been corrected
/// after the last contact, and lost again without power.
const RESTART_MS_MAX: u64 = 5 * 60_000;
/// The most that a gap between two contacts adds to the time of missing files, in milliseconds. No file can travel in a gap.
const GAP_MS_MAX: u64 = 60 * 60_000;

/// Sets the durations in a new report, by continuing those of the report before it.
pub(super) fn carry_on(report: &mut LeafReport, known: Option<&LeafReport>) {
    let gap_ms = known.map_or(0, |known| report.heard_ms().saturating_sub(known.heard_ms()));
    let run = |report: &LeafReport| report.run.map(|run| run.id);
    let clock_gap_ms = if known.and_then(run) == run(report) { gap_ms } else { gap_ms.min(RESTART_MS_MAX) };
    let clock_ms = known.and_then(LeafReport::wrong_clock_ms).map(|ms| ms.saturating_add(clock_gap_ms));
    let wrong_clock_ms = match report.clock_ahead_secs {
        // A new connection has not compared the clocks yet.
        None => clock_ms,
        Some(secs) => (secs.unsigned_abs() > DIFFERENCE_MS_MAX / 1_000).then(|| clock_ms.unwrap_or(0)),
    };
    let files_ms = known.and_then(LeafReport::missing_files_ms);
    let files_ms = files_ms.map_or(0, |ms| ms.saturating_add(gap_ms.min(GAP_MS_MAX)));
    if let Some(details) = report.details.as_mut().map(Arc::make_mut) {
        details.wrong_clock_ms = wrong_clock_ms;
        details.missing_files_ms = report.warnings.are_files_missing().then_some(files_ms);
    }
}
