//! The one guard against sync loops: a session repeats the same version of a row less and less often.
//!
//! A peer can ignore a row for many reasons, such as its clock, its permissions or its version. Each reconciliation then finds the same
//! difference. This node doesn't need to know the reason: a row that is requested again right after it was sent has not helped.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;

use crate::id::DocId;
use crate::limits;

/// Most versions that a session remembers. Further ones are sent whenever they are requested.
const VERSIONS_COUNT_MAX: usize = 16 * 1024;
/// The pause after the first repeat, in milliseconds. That repeat doesn't wait, because one failed commit is enough to cause it.
const PAUSE_MS_MIN: u64 = 500;
/// The longest pause, in milliseconds.
const PAUSE_MS_MAX: u64 = 300_000;
/// A peer that asks later than this after a pause is backing off by itself, in milliseconds. Its disk may be full, for example, and a
/// longer pause would only delay the row when there is space again.
const PROMPT_MS_MAX: u64 = 2 * limits::RECONCILE_EVERY_MS;

#[derive(Debug, Clone, Copy)]
struct SentRow {
    pause_ms: u64,
    /// The end of the pause, on the engine's clock.
    until_ms: u64,
}

/// The versions of rows that reconciliation has sent since both ends were last equal.
#[derive(Debug, Default)]
pub(crate) struct SentRows {
    /// By a hash of the address and the bytes. A collision only delays a row.
    versions: HashMap<u64, SentRow>,
}

impl SentRows {
    /// Returns whether a document may be sent now, and records it if so. Documents with history always may.
    pub(crate) fn admit(&mut self, now_ms: u64, doc: &DocId, bytes: &Bytes) -> bool {
        if !doc.is_row() {
            return true;
        }
        let mut hasher = DefaultHasher::new();
        (doc, bytes).hash(&mut hasher);
        let (key, has_room) = (hasher.finish(), self.versions.len() < VERSIONS_COUNT_MAX);
        match self.versions.get_mut(&key) {
            Some(sent) if now_ms < sent.until_ms => return false,
            Some(sent) => {
                if now_ms <= sent.until_ms + PROMPT_MS_MAX {
                    sent.pause_ms = (2 * sent.pause_ms).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
                }
                sent.until_ms = now_ms + sent.pause_ms;
            }
            None if has_room => _ = self.versions.insert(key, SentRow { pause_ms: 0, until_ms: now_ms }),
            None => {}
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Returns the times at which a document is sent to a peer that asks for it at a fixed interval for an hour.
    fn sends(sent: &mut SentRows, doc: &str, every_ms: usize) -> Vec<u64> {
        let (doc, bytes) = (doc.parse().unwrap(), Bytes::from_static(b"row"));
        (0..HOUR_MS).step_by(every_ms).filter(|now_ms| sent.admit(*now_ms, &doc, &bytes)).collect()
    }

    #[test]
    fn same_version_is_repeated_after_pauses_that_double_up_to_a_limit() {
        let times = sends(&mut SentRows::default(), "p~/1", 100);
        assert_eq!(times[..6], [0, 100, 600, 1_600, 3_600, 7_600]);
        assert_eq!(times[times.len() - 1] - times[times.len() - 2], PAUSE_MS_MAX);
    }

    #[test]
    fn new_versions_histories_and_peers_that_back_off_never_wait() {
        let mut sent = SentRows::default();
        assert_eq!(sends(&mut sent, "p~/1", 15_000).len(), 240);
        assert_eq!(sends(&mut sent, "d/1", 1_000).len(), 3_600);
        let last_ms = *sends(&mut sent, "p~/2", 100).last().unwrap();
        assert!(sent.admit(last_ms + 1, &"p~/2".parse().unwrap(), &Bytes::from_static(b"other")));
    }

    #[test]
    fn full_memory_does_not_grow_and_holds_up_no_row() {
        let (mut sent, doc) = (SentRows::default(), "p~/1".parse().unwrap());
        for number in 0..2 * VERSIONS_COUNT_MAX {
            assert!(sent.admit(0, &doc, &Bytes::from(number.to_string())));
        }
        assert_eq!(sent.versions.len(), VERSIONS_COUNT_MAX);
    }
}
