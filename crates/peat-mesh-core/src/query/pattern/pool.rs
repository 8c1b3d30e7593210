//! Shares compiled patterns within the process, and limits their memory.
//!
//! A pattern stays while an expression has it, or while it is among the recent ones. Rules have their own list of recent patterns, so
//! filters cannot displace them. A full pool refuses only filters with new, large patterns: a refused rule would deny.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use lru::LruCache;

use super::automaton::{PatternAutomaton, PatternRefusal, PatternSource};

/// Memory of all patterns at which the pool is full, in bytes.
pub(super) const POOL_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Most memory of the recent patterns of rules, and of those of filters, in bytes.
pub(super) const RECENT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Memory that the patterns of a filter get even from a full pool, in bytes. The text of a filter can take as much.
pub(super) const GUARANTEED_BYTES: usize = 64 * 1024;
/// Size at which a compilation for a full pool ends, in bytes. The compiler needs more memory than its result.
const TRIAL_BYTES_MAX: usize = 4 * GUARANTEED_BYTES;
/// Memory of a pattern besides its text and its automaton, in bytes (estimated).
const ENTRY_BYTES: usize = 384;

#[derive(Debug, thiserror::Error)]
#[error(
    "the patterns of open queries fill the {POOL_BYTES_MAX} bytes that the node has for them; use smaller counts in {{…}}, or \
     try again later"
)]
pub(super) struct PatternPoolFull;

/// The result of a compilation. Dropping it locks its pool.
pub(super) struct PooledPattern {
    pub(super) source: PatternSource,
    /// A refusal is kept, too, because a rule can take a wrong pattern from `auth` again and again.
    pub(super) compiled: Result<PatternAutomaton, PatternRefusal>,
    bytes: usize,
    /// Whether it was added to a full pool. It then counts against the guarantee of each filter, so that none can collect many.
    is_excess: bool,
    pool: &'static PatternPool,
}

impl Drop for PooledPattern {
    fn drop(&mut self) {
        let mut contents = self.pool.lock();
        contents.bytes -= self.bytes;
        // Another thread may have compiled the pattern again.
        if contents.all.get(&self.source).is_some_and(|entry| entry.strong_count() == 0) {
            contents.all.remove(&self.source);
        }
    }
}

#[derive(Default)]
pub(super) struct PatternPool(Mutex<PatternPoolContents>);

#[derive(Default)]
struct PatternPoolContents {
    all: HashMap<PatternSource, Weak<PooledPattern>>,
    bytes: usize,
    of_rules: RecentPatterns,
    of_filters: RecentPatterns,
}

impl PatternPool {
    /// Returns a pattern, and subtracts from `guaranteed_bytes` what a filter takes beyond the limit.
    pub(super) fn get(
        &'static self,
        source: PatternSource,
        guaranteed_bytes: &mut usize,
    ) -> Result<Arc<PooledPattern>, PatternPoolFull> {
        let known = self.lock().all.get(&source).and_then(Weak::upgrade);
        let pattern = known.map_or_else(|| self.compile(source), Ok)?;
        if pattern.is_excess && self.is_full_for(&pattern.source) {
            *guaranteed_bytes = guaranteed_bytes.checked_sub(pattern.bytes).ok_or(PatternPoolFull)?;
        }
        let _displaced = match pattern.source.is_rule {
            true => self.lock().of_rules.add(&pattern),
            false => self.lock().of_filters.add(&pattern),
        };
        Ok(pattern)
    }

    /// Compiles without the lock, so that nobody waits. If two threads compile the same pattern, both get the first result.
    fn compile(&'static self, source: PatternSource) -> Result<Arc<PooledPattern>, PatternPoolFull> {
        let is_trial = self.is_full_for(&source) && source.bytes_max > TRIAL_BYTES_MAX;
        let bytes_max = if is_trial { TRIAL_BYTES_MAX } else { source.bytes_max };
        let compiled = PatternAutomaton::new(&PatternSource { bytes_max, ..source.clone() });
        if is_trial && matches!(compiled, Err(PatternRefusal::TooLarge)) {
            return Err(PatternPoolFull);
        }
        let bytes = ENTRY_BYTES + source.text.len() + compiled.as_ref().map_or(0, PatternAutomaton::bytes);
        let mut contents = self.lock();
        if let Some(first) = contents.all.get(&source).and_then(Weak::upgrade) {
            return Ok(first);
        }
        let is_excess = contents.bytes >= POOL_BYTES_MAX;
        let pattern = Arc::new(PooledPattern { source, compiled, bytes, is_excess, pool: self });
        contents.all.insert(pattern.source.clone(), Arc::downgrade(&pattern));
        contents.bytes += bytes;
        Ok(pattern)
    }

    fn is_full_for(&self, source: &PatternSource) -> bool {
        !source.is_rule && self.bytes() >= POOL_BYTES_MAX
    }

    pub(super) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    fn lock(&self) -> MutexGuard<'_, PatternPoolContents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct RecentPatterns {
    patterns: LruCache<PatternSource, Arc<PooledPattern>>,
    bytes: usize,
}

impl Default for RecentPatterns {
    fn default() -> Self {
        Self { patterns: LruCache::unbounded(), bytes: 0 }
    }
}

impl RecentPatterns {
    /// Returns the patterns that had to make room. The caller must drop them after it has unlocked the pool.
    fn add(&mut self, pattern: &Arc<PooledPattern>) -> Vec<Arc<PooledPattern>> {
        self.patterns.get_or_insert(pattern.source.clone(), || {
            self.bytes += pattern.bytes;
            Arc::clone(pattern)
        });
        let mut displaced = Vec::new();
        while self.bytes > RECENT_BYTES_MAX
            && let Some((_, oldest)) = self.patterns.pop_lru()
        {
            self.bytes -= oldest.bytes;
            displaced.push(oldest);
        }
        displaced
    }
}
