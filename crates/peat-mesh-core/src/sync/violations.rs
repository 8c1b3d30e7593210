//! Protocol violations of authenticated peers: counters, and how long a peer is refused.
//!
//! A violation ends the connection. After the first one, the peer can reconnect immediately. After each further one,
//! the peer is neither dialed nor accepted for a time that doubles up to [`limits::BROKEN_WAIT_MS_MAX`].

use crate::id::{DocId, NodeName};
use crate::limits;

/// A kind of protocol violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Violation {
    /// The peer sent an invalid frame.
    Frame,
    /// The peer sent a second `Hello` or `Scope`.
    Opening,
    /// The peer sent an invalid gossip message.
    Overlay,
    /// The peer sent changes that are corrupt or contradict known changes.
    Changes,
    /// The peer requested too many ranges or documents that were not offered.
    Unoffered,
    /// The peer started too many reconciliations without progress.
    Rounds,
    /// The peer read no data for [`limits::NOT_READING_MS_MAX`].
    NotReading,
    /// The peer did not answer for [`limits::NOT_ANSWERING_MS_MAX`].
    NotAnswering,
    /// The peer ended its half of the stream and kept the connection open.
    HalfOpen,
}

impl Violation {
    /// All kinds, in the order of their counters.
    pub const ALL: [Self; 9] = [
        Self::Frame,
        Self::Opening,
        Self::Overlay,
        Self::Changes,
        Self::Unoffered,
        Self::Rounds,
        Self::NotReading,
        Self::NotAnswering,
        Self::HalfOpen,
    ];

    /// Returns the label that metrics use.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Frame => "frame",
            Self::Opening => "opening",
            Self::Overlay => "overlay",
            Self::Changes => "changes",
            Self::Unoffered => "unoffered",
            Self::Rounds => "rounds",
            Self::NotReading => "not_reading",
            Self::NotAnswering => "not_answering",
            Self::HalfOpen => "half_open",
        }
    }
}

/// A document that this node rejects from one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quarantined {
    /// The rejected document.
    pub document: DocId,
    /// The peer that sent the document.
    pub peer: NodeName,
    /// The cause, for logs and status output.
    pub reason: String,
    /// Time of the first rejection, on the engine's clock.
    pub since_ms: u64,
    /// Time of the last rejection, on the engine's clock.
    pub last_ms: u64,
    /// How many times the document was rejected.
    pub times: u64,
    /// Size of the last rejected changes, in bytes.
    pub bytes: u64,
}

/// Protocol violations and quarantined documents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violations {
    /// Number of violations of each kind.
    pub broken_rules: Vec<(Violation, u64)>,
    /// Documents that this node refuses from peers.
    pub quarantined: Vec<Quarantined>,
}

/// Number of violations of each kind since the start of the engine.
#[derive(Debug, Default)]
pub(crate) struct ViolationCounts([u64; Violation::ALL.len()]);

impl ViolationCounts {
    pub(crate) fn add(&mut self, rule: Violation) {
        self.0[rule as usize] += 1;
    }

    pub(crate) fn all(&self) -> Vec<(Violation, u64)> {
        Violation::ALL.into_iter().zip(self.0).collect()
    }
}

/// Protocol violations of one peer, and how long it is refused.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Penalty {
    /// Number of violations, each less than [`limits::BROKEN_FORGET_MS`] after the one before.
    offences: u32,
    last_ms: u64,
    /// Time until which the peer is neither dialed nor accepted.
    pub(crate) until_ms: u64,
}

impl Penalty {
    /// Records a violation.
    pub(crate) fn add(&mut self, now_ms: u64) {
        if now_ms >= self.last_ms + limits::BROKEN_FORGET_MS {
            self.offences = 0;
        }
        let wait_ms = match self.offences {
            0 => 0,
            again => (limits::BROKEN_WAIT_MS_MIN << (again - 1).min(20)).min(limits::BROKEN_WAIT_MS_MAX),
        };
        self.offences = self.offences.saturating_add(1);
        (self.last_ms, self.until_ms) = (now_ms, now_ms + wait_ms);
    }

    /// Returns the cause if the peer is refused now.
    pub(crate) fn refusal(&self, now_ms: u64) -> Option<String> {
        let wait_ms = self.until_ms.checked_sub(now_ms).filter(|wait_ms| *wait_ms > 0)?;
        Some(format!("refused for {} s after {} protocol violations", wait_ms.div_ceil(1_000), self.offences))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_violation_has_its_own_counter() {
        for (index, rule) in Violation::ALL.into_iter().enumerate() {
            assert_eq!(rule as usize, index, "{rule:?}");
        }
    }

    #[test]
    fn repeated_violations_lengthen_the_refusal_until_forgotten() {
        let mut penalty = Penalty::default();
        let mut waits = Vec::new();
        let mut now_ms = 1_000;
        for _ in 0..14 {
            penalty.add(now_ms);
            waits.push(penalty.until_ms - now_ms);
            now_ms = penalty.until_ms;
            assert_eq!(penalty.refusal(now_ms), None);
        }
        assert_eq!(waits[..3], [0, limits::BROKEN_WAIT_MS_MIN, 2 * limits::BROKEN_WAIT_MS_MIN]);
        assert!(waits.is_sorted(), "{waits:?}");
        assert_eq!(*waits.last().unwrap(), limits::BROKEN_WAIT_MS_MAX);
        now_ms += limits::BROKEN_FORGET_MS;
        penalty.add(now_ms);
        assert_eq!(penalty.until_ms, now_ms);
        penalty.add(now_ms);
        let refusal = penalty.refusal(now_ms).unwrap();
        assert!(refusal.contains("after 2 ") && refusal.contains("for 1 s"), "{refusal}");
    }
}
