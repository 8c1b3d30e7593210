//! The summary of many runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use peat_mesh_core::document::Form;

use crate::feature::Feature;
use crate::script::{Kind, Outcome, Report, Run, THRESHOLDS};
use crate::verdict::{Excuse, Harm, Ruling};

/// A draw with fewer fleets can miss a feature by chance.
const COVERED_FLEETS_COUNT_MIN: u64 = 500;
/// The share of the fleets in which each feature, and each pair of features, must take effect.
const FEATURE_PERCENT_MIN: u64 = 20;
const PAIR_PERCENT_MIN: u64 = 2;

/// What the runs of one kind add up to.
#[derive(Debug, Default)]
struct KindTally {
    runs_count: u64,
    failed_count: u64,
    steps_count: u64,
    virtual_ms: u64,
    busy: Duration,
}

/// The results of a draw of seeds.
#[derive(Debug, Default)]
pub struct Tally {
    kinds: BTreeMap<Kind, KindTally>,
    seeds: BTreeSet<u64>,
    failed_seeds: BTreeSet<u64>,
    harms: BTreeMap<Harm, u64>,
    excuses: BTreeMap<Excuse, u64>,
    /// The number of fleets with both features. A feature paired with itself is counted alone.
    pairs: BTreeMap<(Feature, Feature), u64>,
    reports: Vec<Report>,
}

fn pairs(features: &[Feature]) -> impl Iterator<Item = (Feature, Feature)> {
    features.iter().enumerate().flat_map(|(at, first)| features[at..].iter().map(|second| (*first, *second)))
}

impl Tally {
    /// Adds the outcome of a run that has kept its thread busy for this time.
    pub fn add(&mut self, run: &Run, outcome: Outcome, busy: Duration) {
        let kind = self.kinds.entry(run.kind).or_default();
        kind.runs_count += 1;
        kind.steps_count += outcome.steps.len() as u64;
        kind.virtual_ms += outcome.virtual_ms;
        kind.busy += busy;
        self.seeds.insert(run.seed);
        if let Err(Ruling::Fault(harm)) = outcome.result.map_err(|violation| violation.ruling()) {
            kind.failed_count += 1;
            self.failed_seeds.insert(run.seed);
            *self.harms.entry(harm).or_default() += 1;
        }
        for (excuse, count) in outcome.excuses {
            *self.excuses.entry(excuse).or_default() += count;
        }
        if run.kind == Kind::Fleet {
            pairs(&Vec::from_iter(outcome.features))
                .for_each(|pair| *self.pairs.entry(pair).or_default() += 1);
        }
        self.reports.extend(outcome.report);
    }

    /// Returns whether no run has failed, and the fleets have exercised all features.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.failed_seeds.is_empty() && self.too_rare().is_empty()
    }

    fn fleets_count(&self) -> u64 {
        self.kinds.get(&Kind::Fleet).map_or(0, |kind| kind.runs_count)
    }

    fn percent(&self, pair: (Feature, Feature)) -> u64 {
        100 * self.pairs.get(&pair).copied().unwrap_or_default() / self.fleets_count()
    }

    fn too_rare(&self) -> Vec<(Feature, Feature)> {
        let is_rare = |pair: &(Feature, Feature)| {
            self.percent(*pair) < if pair.0 == pair.1 { FEATURE_PERCENT_MIN } else { PAIR_PERCENT_MIN }
        };
        pairs(&Feature::ALL)
            .filter(|pair| self.fleets_count() >= COVERED_FLEETS_COUNT_MIN && is_rare(pair))
            .collect()
    }

    fn write_features(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shares =
            Feature::ALL.map(|feature| format!("{feature:?} {} %", self.percent((feature, feature))));
        writeln!(f, "features in fleets: {}", shares.join(", "))?;
        if let Some(pair @ (first, second)) = pairs(&Feature::ALL).min_by_key(|pair| self.pairs.get(pair)) {
            writeln!(f, "rarest pair: {first:?} with {second:?}, {} %", self.percent(pair))?;
        }
        self.too_rare()
            .into_iter()
            .try_for_each(|pair| writeln!(f, "too rare: {pair:?}, {} %", self.percent(pair)))
    }

    /// Writes what the runs with history have measured.
    fn write_reports(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reports = &self.reports;
        let sum = |value: fn(&Report) -> usize| reports.iter().map(value).sum::<usize>();
        writeln!(
            f,
            "with history: {} nodes, {} acknowledged writes, {} reads and {} events checked",
            sum(|report| report.nodes),
            sum(|report| report.acknowledged),
            sum(|report| report.history.reads),
            sum(|report| report.history.events),
        )?;
        for (name, thresholds) in THRESHOLDS {
            let some = || reports.iter().filter(|report| report.thresholds == thresholds);
            let writes =
                |form| format!("{form:?} {}", some().map(|report| report.forms.of(form)).sum::<u64>());
            writeln!(
                f,
                "  {name}: {} seeds; writes by form: {}",
                some().count(),
                Form::ALL.map(writes).join(", ")
            )?;
        }
        let mut converged_ms = Vec::from_iter(reports.iter().map(|report| report.converged_ms));
        converged_ms.sort_unstable();
        let [half, most, all] = [50, 99, 100].map(|part| converged_ms[(converged_ms.len() - 1) * part / 100]);
        writeln!(f, "  converged after {half} ms (p50), {most} ms (p99), {all} ms (max)")?;
        for (what, sizes) in [("up to 16 nodes", 0..17), ("more nodes", 17..usize::MAX)] {
            let some = || reports.iter().filter(|report| sizes.contains(&report.nodes));
            let mut sends = Vec::from_iter(some().flat_map(|report| report.sends_per_node.iter().copied()));
            sends.sort_unstable_by(f64::total_cmp);
            let nearest =
                100.0 * some().map(|report| report.mean_sends() / report.sends_bound).fold(0.0, f64::max);
            if let (Some(half), Some(most)) = (sends.get(sends.len() / 2), sends.last()) {
                writeln!(
                    f,
                    "  sends per update and receiving node, {what}: {half:.2} (p50), {most:.2} (max); \
                     the highest mean of a mesh is {nearest:.0} % of its limit"
                )?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed_count = self.failed_seeds.len();
        writeln!(f, "{} seeds passed, {failed_count} failed", self.seeds.len() - failed_count)?;
        self.harms.iter().try_for_each(|(harm, count)| writeln!(f, "  {harm:?}: {count} runs"))?;
        writeln!(f, "kind       failed   steps  virtual minutes  seconds (means of a run)")?;
        for (kind, KindTally { runs_count, failed_count, steps_count, virtual_ms, busy }) in &self.kinds {
            let (steps_count, minutes) = (steps_count / runs_count, virtual_ms / runs_count / 60_000);
            let secs = busy.as_secs_f64() / *runs_count as f64;
            writeln!(f, "{:<10} {failed_count:>6} {steps_count:>7} {minutes:>16} {secs:>8.3}", kind.name())?;
        }
        for (excuse, count) in &self.excuses {
            writeln!(f, "excused {count:>8} times: {excuse:?} (docs/{})", excuse.section())?;
        }
        if self.fleets_count() > 0 {
            self.write_features(f)?;
        }
        if self.reports.is_empty() { Ok(()) } else { self.write_reports(f) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Profile;

    fn tally_of(features: impl Fn(u64, Feature) -> bool) -> Tally {
        let mut tally = Tally::default();
        for seed in 0..COVERED_FLEETS_COUNT_MIN {
            let features = Feature::ALL.into_iter().filter(|feature| features(seed, *feature)).collect();
            let outcome = Outcome { features, ..Outcome::of(Ok(())) };
            tally.add(&Run::new(Kind::Fleet, Profile::Ordinary, seed), outcome, Duration::ZERO);
        }
        tally
    }

    #[test]
    fn large_draw_fails_if_a_feature_is_rare_or_two_features_never_meet() {
        assert!(tally_of(|seed, _| seed % 5 == 0).has_passed());
        let rare = tally_of(|seed, feature| feature != Feature::Sleep || seed % 6 == 0);
        assert_eq!(rare.too_rare(), [(Feature::Sleep, Feature::Sleep)]);
        let apart = tally_of(|seed, feature| feature != [Feature::Sleep, Feature::Purge][seed as usize % 2]);
        assert_eq!(apart.too_rare(), [(Feature::Sleep, Feature::Purge)]);
        assert!(!apart.has_passed());
    }
}
