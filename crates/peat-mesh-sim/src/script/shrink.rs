//! Reduces a failing run to the steps that its failure needs, and prints it as a test.

use std::fmt::Write;

use super::{Outcome, Run};

/// A fault can list every document that differs. The comment of a test only shows its beginning.
const FAULT_LINES_COUNT_MAX: usize = 8;

impl Run {
    /// Returns a run with fewer steps in which the same check fails, or `None` if this run passes.
    #[must_use]
    pub fn shrink(&self) -> Option<Self> {
        let Outcome { result, steps, .. } = self.play();
        let violation = result.err()?;
        let steps = shrink(steps, |steps| {
            let outcome = self.clone().with_steps(steps).play();
            outcome.result.is_err_and(|found| found.is_like(&violation)).then_some(outcome.steps)
        });
        Some(self.clone().with_steps(steps))
    }

    /// Returns a test for `tests/scenarios/findings.rs` that takes the steps of an outcome of this run.
    #[must_use]
    pub fn as_test(&self, outcome: &Outcome) -> String {
        let Self { kind, profile, seed, .. } = self;
        let mut test = String::new();
        let fault = outcome.result.as_ref().err().map(ToString::to_string).unwrap_or_default();
        test.extend(fault.lines().take(FAULT_LINES_COUNT_MAX).map(|line| format!("// {line}\n")));
        let _ = writeln!(test, "#[test]\nfn {}_{}_{seed}() {{", profile.name(), kind.name());
        test.extend(outcome.machines.iter().enumerate().map(|(at, it)| format!("    // {at} is {it}.\n")));
        test.push_str("    let steps = [\n");
        for step in &outcome.steps {
            // Debug prints a `String` like a literal. No argument contains a quote.
            let text = format!("{step:?}");
            let parts = text.split_inclusive('"').zip(["", ".into()"].into_iter().cycle());
            let line = String::from_iter(parts.flat_map(|(part, suffix)| [part, suffix]));
            let _ = writeln!(test, "        {line},");
        }
        let run = format!("Run::new(Kind::{kind:?}, Profile::{profile:?}, {seed})");
        let _ = write!(test, "    ];\n    {run}.with_steps(steps).assert_passes();\n}}");
        test
    }
}

/// Removes ever smaller chunks by delta debugging, until no single item can be removed. If a candidate still fails, `fails` returns
/// the items that were used up to the failure.
fn shrink<T: Clone>(mut items: Vec<T>, mut fails: impl FnMut(Vec<T>) -> Option<Vec<T>>) -> Vec<T> {
    let mut chunk_count = items.len().div_ceil(2);
    while !items.is_empty() {
        let (count, mut end) = (items.len(), items.len());
        // Late items go first, because they cannot be what an earlier one depends on.
        while end > 0 {
            let start = end.saturating_sub(chunk_count);
            if let Some(fewer) = fails([&items[..start], &items[end..]].concat()) {
                items = fewer;
            }
            end = start.min(items.len());
        }
        if chunk_count == 1 && items.len() == count {
            break;
        }
        chunk_count = chunk_count.min(items.len()).div_ceil(2).max(1);
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_items_that_a_failure_needs_remain() {
        for needed in [vec![], vec![0], vec![199], vec![3, 4, 90, 150]] {
            let fails = |items: Vec<u32>| needed.iter().all(|it| items.contains(it)).then_some(items);
            assert_eq!(shrink((0..200).collect(), fails), needed);
        }
    }
}
