//! The patterns of `matches`: regular expressions in the syntax of RE2, as in CEL.
//!
//! `syntax` parses a pattern, and `automaton` compiles it for the small `alphabet` that the pattern needs. `pool` shares the result
//! within the process. `search` reads a text, and counts its work against the budget.

mod alphabet;
mod automaton;
mod pool;
mod search;
mod syntax;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Arc, LazyLock};

use self::automaton::{PATTERNS_BYTES_MAX, PatternSource};
use self::pool::{GUARANTEED_BYTES, PatternPool, PooledPattern};
pub(super) use self::search::PatternStates;
use super::limit::Limit;

/// Most text of all patterns of an expression, in bytes.
const PATTERNS_TEXT_BYTES_MAX: usize = 4 * 1024;
/// Most classes in the patterns of an expression that ignore case. To fold a large class takes milliseconds.
const FOLDED_CLASSES_COUNT_MAX: usize = 32;

static POOL: LazyLock<PatternPool> = LazyLock::new(PatternPool::default);

/// A compiled pattern.
#[derive(Clone)]
pub(super) struct Pattern(Arc<PooledPattern>);

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.source.text == other.0.source.text
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pattern").field(&self.0.source.text).finish()
    }
}

/// What the patterns of one expression have used of their limits.
pub(super) struct PatternUsage {
    is_rule: bool,
    text_bytes: usize,
    bytes: usize,
    folded_classes: usize,
    /// What is left of [`GUARANTEED_BYTES`].
    guaranteed_bytes: usize,
}

impl PatternUsage {
    pub(super) fn new(is_rule: bool) -> Self {
        Self { is_rule, text_bytes: 0, bytes: 0, folded_classes: 0, guaranteed_bytes: GUARANTEED_BYTES }
    }
}

impl Pattern {
    /// Returns a pattern, or why it is refused. Compiles it only if the process does not have it.
    pub(super) fn new(text: &str, used: &mut PatternUsage) -> Result<Self, String> {
        Self::from_pool(&POOL, text, used)
    }

    fn from_pool(pool: &'static PatternPool, text: &str, used: &mut PatternUsage) -> Result<Self, String> {
        used.text_bytes += text.len();
        if used.text_bytes > PATTERNS_TEXT_BYTES_MAX {
            return Err(format!("the patterns have more than {PATTERNS_TEXT_BYTES_MAX} bytes"));
        }
        let (translated, folded_classes) = syntax::translate(text);
        used.folded_classes += folded_classes;
        if used.folded_classes > FOLDED_CLASSES_COUNT_MAX {
            return Err(format!("the patterns with (?i) have more than {FOLDED_CLASSES_COUNT_MAX} classes"));
        }
        let bytes_max = PATTERNS_BYTES_MAX.saturating_sub(used.bytes);
        let source = PatternSource { text: translated.into(), is_rule: used.is_rule, bytes_max };
        let pooled = pool.get(source, &mut used.guaranteed_bytes).map_err(|error| error.to_string())?;
        used.bytes += pooled.compiled.as_ref().map_err(ToString::to_string)?.counted_bytes;
        Ok(Self(pooled))
    }

    /// Returns the memory for [`Pattern::is_in`]; `None` if the limit has ended the evaluation.
    pub(super) fn states(&self, limit: &Limit<'_>) -> Option<PatternStates> {
        PatternStates::new(self.0.compiled.as_ref().ok()?, limit)
    }

    /// Returns whether a part of a text matches; `None` if the limit has ended the evaluation.
    pub(super) fn is_in(&self, text: &str, states: &mut PatternStates, limit: &Limit<'_>) -> Option<bool> {
        states.search(self.0.compiled.as_ref().ok()?, text, limit)
    }
}
