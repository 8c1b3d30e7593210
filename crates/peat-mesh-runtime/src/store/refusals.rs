//! Remembers the commits that did not fit on the disk, so that similar ones are refused without an attempt.
//!
//! After each failed attempt, the store checks its whole database again, and reads wait for that.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::reserve::CommitPurpose;

/// A disk with less free space counts as full after a commit has failed, in bytes. With more, only this commit was too large, or the
/// disk is a thin volume, whose space the file system does not know.
pub(super) const FULL_BYTES: u64 = 1024 * 1024;
/// After a refusal, a smaller commit of content is tried if it leaves this many bytes. It can share its commit with deletes, which
/// would fail with it.
const CONTENT_SPARE_BYTES: u64 = 4 * 1024 * 1024;
/// The pause after a failed commit. Each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A pause also lasts this many times as long as the last check, so that most reads of a large database do not wait.
const PAUSE_CHECKS_COUNT: u32 = 4;

/// What a commit asks of the disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct CommitNeed {
    pub(super) purpose: CommitPurpose,
    /// About the most space that the commit takes.
    pub(super) bytes: u64,
}

#[derive(Debug)]
struct RefusedCommit {
    bytes: u64,
    /// The space that was left for such commits.
    usable_bytes: u64,
    pause: Duration,
    until: Instant,
    reason: String,
}

impl RefusedCommit {
    fn is_like(&self, need: CommitNeed) -> bool {
        need.bytes > self.bytes / 2
    }
}

/// The last commit of each purpose that did not fit.
#[derive(Debug, Default)]
pub(super) struct RefusedCommits {
    by_purpose: BTreeMap<CommitPurpose, RefusedCommit>,
    /// The end of the pause after the last check.
    rest_until: Option<Instant>,
}

impl RefusedCommits {
    /// Returns why a commit has failed; `None` if none has.
    pub(super) fn reason(&self) -> Option<String> {
        self.by_purpose.values().next().map(|refused| refused.reason.clone())
    }

    /// Returns why a commit that has `usable_bytes` must not be tried.
    pub(super) fn refuses(&self, need: CommitNeed, usable_bytes: u64, now: Instant) -> Option<String> {
        let refused = self.by_purpose.get(&need.purpose).filter(|refused| now < refused.until)?;
        let spare_bytes = if need.purpose == CommitPurpose::Content { CONTENT_SPARE_BYTES } else { 0 };
        let has_more_space = usable_bytes >= refused.usable_bytes.saturating_add(FULL_BYTES);
        let is_small = !refused.is_like(need) && need.bytes + spare_bytes <= usable_bytes;
        (!has_more_space && !is_small).then(|| refused.reason.clone())
    }

    pub(super) fn note_check(&mut self, begun: Instant, now: Instant) {
        self.rest_until = Some(now + PAUSE_MAX.min(PAUSE_CHECKS_COUNT * (now - begun)));
    }

    /// Returns whether a check that can wait may begin.
    pub(super) fn may_check(&self, now: Instant) -> bool {
        self.rest_until.is_none_or(|until| until <= now)
    }

    pub(super) fn note_failure(&mut self, need: CommitNeed, usable_bytes: u64, reason: String, now: Instant) {
        let pause =
            self.by_purpose.get(&need.purpose).map_or(PAUSE_MIN, |last| PAUSE_MAX.min(2 * last.pause));
        let until = self.rest_until.unwrap_or(now).max(now + pause);
        let refused = RefusedCommit { bytes: need.bytes, usable_bytes, pause, until, reason };
        self.by_purpose.insert(need.purpose, refused);
    }

    /// Forgets the failures that a successful commit disproves. Those of later purposes had at least as much space.
    pub(super) fn note_success(&mut self, need: CommitNeed, now: Instant) {
        self.by_purpose.retain(|purpose, refused| {
            *purpose < need.purpose || now < refused.until && !refused.is_like(need)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::CommitPurpose::{Content, Delete, Relief};
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn need(purpose: CommitPurpose, bytes: u64) -> CommitNeed {
        CommitNeed { purpose, bytes }
    }

    #[test]
    fn failed_commit_is_tried_again_with_more_space_or_after_a_growing_pause() {
        let now = Instant::now();
        let mut refused = RefusedCommits::default();
        let write = need(Content, 100_000);
        refused.note_failure(write, 0, "full".to_owned(), now);
        refused.note_success(need(Relief, 100_000), now);
        assert_eq!(refused.refuses(write, MIB - 1, now).as_deref(), Some("full"));
        assert_eq!(refused.refuses(write, MIB, now), None);
        assert_eq!(refused.refuses(need(Delete, 100_000), 0, now), None);
        assert_eq!(refused.refuses(write, 0, now + PAUSE_MIN), None);
        refused.note_failure(write, 0, "full".to_owned(), now);
        assert!(refused.refuses(write, 0, now + PAUSE_MIN).is_some());
        refused.note_success(write, now);
        assert_eq!(refused.reason(), None);
    }

    #[test]
    fn long_check_makes_the_pause_longer() {
        let begun = Instant::now();
        let [now, early, due] = [60, 299, 300].map(|secs| begun + Duration::from_secs(secs));
        let mut refused = RefusedCommits::default();
        let write = need(Content, 100_000);
        refused.note_check(begun, now);
        refused.note_failure(write, 0, "full".to_owned(), now);
        assert!(refused.refuses(write, 0, early).is_some() && !refused.may_check(early));
        assert!(refused.refuses(write, 0, due).is_none() && refused.may_check(due));
    }

    #[test]
    fn commit_that_is_too_large_holds_up_no_small_one_and_stays_refused() {
        let now = Instant::now();
        let mut refused = RefusedCommits::default();
        let [small, large] = [100_000, 50 * MIB].map(|bytes| need(Content, bytes));
        refused.note_failure(large, 20 * MIB, "full".to_owned(), now);
        assert_eq!(refused.refuses(small, 20 * MIB, now), None);
        refused.note_success(small, now);
        assert!(refused.refuses(large, 20 * MIB, now).is_some());
    }
}
