//! Ends the evaluation of an expression that takes too long for one document.
//!
//! There are two limits. The caller can stop any evaluation, usually by the time. Macros, patterns, and computed texts and lists
//! also have a budget of steps, which is the same on all nodes, and also holds on the writer thread. Other expressions have no
//! budget, because they read each value only once.

use std::cell::Cell;

use bumpalo::Bump;

use super::datum::Datum;

/// Work between two questions whether the evaluation may continue, in bytes of text or elements of a list.
const STEPS_COUNT: usize = 16 * 1024;
/// The budget of all macros and patterns of an expression for one document, in steps.
pub(super) const BUDGET_STEPS_MAX: usize = 1_000_000;
/// The budget for a result that is only a shortcut, in steps.
const SHORTCUT_STEPS_MAX: usize = 20_000;
/// Bytes that one step of the budget compares.
pub(super) const STEP_BYTES: usize = 16;
/// Bytes of a computed text that one step of the budget pays for. So the budget also limits the memory.
const KEPT_STEP_BYTES: usize = 4;

/// Counts the work of an evaluation. Once it has ended the evaluation, every result is missing.
pub(super) struct Limit<'a> {
    may_continue: &'a dyn Fn() -> bool,
    /// Steps until the next question.
    steps: Cell<usize>,
    /// Steps that are left of the budget.
    budget: Cell<usize>,
    /// Whether the present work counts against the budget.
    is_metered: Cell<bool>,
    end: Cell<Option<LimitEnd>>,
    /// The computed texts.
    texts: Bump,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LimitEnd {
    Stopped,
    Exhausted,
}

impl<'a> Limit<'a> {
    pub(super) fn new(may_continue: &'a dyn Fn() -> bool) -> Self {
        Self {
            may_continue,
            steps: Cell::new(STEPS_COUNT),
            budget: Cell::new(BUDGET_STEPS_MAX),
            is_metered: Cell::new(false),
            end: Cell::new(None),
            texts: Bump::new(),
        }
    }

    /// Returns a small limit for work without a document, which no caller can stop.
    pub(super) fn for_shortcut() -> Self {
        Self { budget: Cell::new(SHORTCUT_STEPS_MAX), ..Self::new(&|| true) }
    }

    /// Returns a limit with a whole budget, which the same caller can stop.
    pub(super) fn renewed(&self) -> Self {
        Self::new(self.may_continue)
    }

    /// Joins parts to a text that lasts as long as the limit. It is missing if the budget does not pay for it.
    pub(super) fn text(&self, parts: &[&str]) -> Datum<'_> {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        match self.metered(|| self.spend(1 + bytes / KEPT_STEP_BYTES)) {
            true => Datum::Text(self.texts.alloc_str(&parts.concat())),
            false => Datum::Missing,
        }
    }

    /// Returns whether the caller has stopped the evaluation.
    pub(super) fn is_over(&self) -> bool {
        self.end.get() == Some(LimitEnd::Stopped)
    }

    /// Returns whether the evaluation has needed more than its budget.
    pub(super) fn is_exhausted(&self) -> bool {
        self.end.get() == Some(LimitEnd::Exhausted)
    }

    pub(super) fn is_metered(&self) -> bool {
        self.is_metered.get()
    }

    /// Counts `work` against the budget.
    pub(super) fn metered<T>(&self, work: impl FnOnce() -> T) -> T {
        let was_metered = self.is_metered.replace(true);
        let result = work();
        self.is_metered.set(was_metered);
        result
    }

    /// Counts work. Returns false if the evaluation must end.
    pub(super) fn spend(&self, steps: usize) -> bool {
        if self.end.get().is_some() {
            return false;
        }
        if self.is_metered() {
            let Some(left) = self.budget.get().checked_sub(steps) else {
                self.end.set(Some(LimitEnd::Exhausted));
                return false;
            };
            self.budget.set(left);
        }
        if let Some(left) = self.steps.get().checked_sub(steps) {
            self.steps.set(left);
            return true;
        }
        self.steps.set(STEPS_COUNT);
        self.end.set((!(self.may_continue)()).then_some(LimitEnd::Stopped));
        self.end.get().is_none()
    }

    /// Counts the work for a function or a comparison that reads a value.
    pub(super) fn spend_on(&self, value: Datum<'_>) -> bool {
        self.spend(match value {
            Datum::Text(text) if self.is_metered() => text.len() / STEP_BYTES,
            // Reading a time parses its text.
            Datum::Time(_) if self.is_metered() => 4,
            // The operations that read elements count them.
            _ if self.is_metered() => 0,
            Datum::Text(text) => text.len(),
            // The number of elements does not tell how large they are.
            Datum::List(items) if !items.is_empty() => STEPS_COUNT + 1,
            Datum::Object(members) if !members.is_empty() => STEPS_COUNT + 1,
            _ => 1,
        })
    }
}
