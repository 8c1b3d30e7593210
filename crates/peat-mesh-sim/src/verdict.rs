//! Decides what a failed check means.
//!
//! A check only reports what it has found, and which of the manual's limits were reached at that time. [`Violation::ruling`] alone
//! classifies the finding or excuses it, and [`Verdict`] counts the excuses.

mod excuse;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::Location;

pub use self::excuse::Excuse;
use crate::trace::number_of;

/// The promise that a check is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// An acknowledged write or record is kept until something replaces it.
    Durability,
    /// A write wins against the writes that its node had seen, and against earlier ones.
    Order,
    /// A write with a ttl lives until its deadline.
    Lifetime,
    /// A deleted document stays deleted.
    Deletion,
    /// When the faults have ended, each write reaches all nodes that may have it.
    Delivery,
    /// A write with a ttl is gone after its deadline.
    Expiry,
    /// Nodes and clients only learn and write what their permissions allow.
    Permissions,
    /// Erased content is gone from every node that has the marker.
    Erasure,
    /// A node only confirms what it has on disk, and a hub only claims deliveries that have happened.
    Acks,
    /// Connected nodes end with the same documents, and report that correctly.
    Convergence,
    /// Traffic ends, and queues stay within their limits.
    Cost,
    /// Nodes follow the protocol, and their stores are consistent.
    Integrity,
    /// Devices find a hub, and follow their group.
    Membership,
}

/// What a violation does to users, from the worst to the mildest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// A write or a delete is lost.
    Loss,
    /// Someone can see or change what they must not.
    Leak,
    /// A client was told that its data is safe, although it is not.
    FalseAck,
    /// Anything else, such as endless traffic.
    Other,
}

/// The meaning of a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ruling {
    /// The manual states this limit.
    Excused(Excuse),
    /// The run fails.
    Fault(Harm),
}

/// What a check has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The promise that is broken.
    pub promise: Promise,
    /// The finding, for people.
    pub text: String,
    /// The place of the check in the source, by which the shrinker recognizes it.
    check: &'static Location<'static>,
    /// The limits that were reached.
    circumstances: Vec<Excuse>,
}

impl Promise {
    /// Returns a violation of this promise.
    #[track_caller]
    pub fn broken(self, text: impl Into<String>) -> Violation {
        Violation { promise: self, text: text.into(), check: Location::caller(), circumstances: Vec::new() }
    }
}

impl Violation {
    /// Returns the verdict on this violation. Nothing else may classify or excuse one.
    #[must_use]
    pub fn ruling(&self) -> Ruling {
        use Promise::*;
        if let Some(excuse) = self.circumstances.iter().find(|excuse| excuse.covers(self.promise)) {
            return Ruling::Excused(*excuse);
        }
        Ruling::Fault(match self.promise {
            Durability | Order | Lifetime | Deletion | Delivery => Harm::Loss,
            Expiry | Permissions | Erasure => Harm::Leak,
            Acks => Harm::FalseAck,
            Convergence | Cost | Integrity | Membership => Harm::Other,
        })
    }

    /// Returns whether the same check has found both violations.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (self.check, self.promise) == (other.check, other.promise)
    }

    /// Adds the limits that were reached. The first one that covers the promise is counted.
    pub(crate) fn under(mut self, circumstances: impl IntoIterator<Item = Excuse>) -> Self {
        self.circumstances.extend(circumstances);
        self
    }

    /// Says where the violation was found.
    pub(crate) fn at(self, place: impl fmt::Display) -> Self {
        Self { text: format!("{place}: {}", self.text), ..self }
    }

    /// Adds lines that help to understand the violation.
    pub(crate) fn with_details(self, details: &str) -> Self {
        Self { text: format!("{}\n{details}", self.text), ..self }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ruling() {
            Ruling::Excused(excuse) => write!(f, "excused by {excuse:?}: {}", self.text),
            Ruling::Fault(harm) => write!(f, "{harm:?} ({:?}): {}", self.promise, self.text),
        }
    }
}

/// The faults and the excuses of one run.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The faults that were found in the middle of a step, where no check can end the run.
    faults: Vec<Violation>,
    /// Each excuse with the hash of its finding, because checks find the same thing again after each step.
    excused: RefCell<BTreeSet<(Excuse, u64)>>,
}

impl Verdict {
    /// Counts the excuses among these violations. Returns the most harmful fault, followed by the texts of the others.
    pub(crate) fn judge(&self, violations: impl IntoIterator<Item = Violation>) -> Result<(), Violation> {
        let mut faults = Vec::new();
        for violation in violations {
            match violation.ruling() {
                Ruling::Excused(excuse) => {
                    self.excused.borrow_mut().insert((excuse, number_of(&violation.text)));
                }
                Ruling::Fault(harm) => faults.push((harm, violation)),
            }
        }
        faults.sort_by_key(|(harm, _)| *harm);
        let faults = faults.into_iter().map(|(_, fault)| fault);
        faults.reduce(|worst, other| worst.with_details(&other.text)).map_or(Ok(()), Err)
    }

    /// Judges violations in the middle of a step. A fault ends the run after that step.
    pub(crate) fn report(&mut self, violations: impl IntoIterator<Item = Violation>) {
        let fault = self.judge(violations).err();
        self.faults.extend(fault);
    }

    pub(crate) fn faults(&self) -> &[Violation] {
        &self.faults
    }

    /// Returns the first reported fault. Later ones are usually its consequences.
    pub(crate) fn so_far(&self) -> Result<(), Violation> {
        self.faults.first().cloned().map_or(Ok(()), Err)
    }

    /// Returns how many different findings each excuse has covered.
    pub(crate) fn excuses(&self) -> BTreeMap<Excuse, u64> {
        let mut counts = BTreeMap::new();
        self.excused.borrow().iter().for_each(|(excuse, _)| *counts.entry(*excuse).or_default() += 1);
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excuse_covers_only_its_promises_and_counts_each_finding_once() {
        let verdict = Verdict::default();
        let early = |text| Promise::Lifetime.broken(text).under([Excuse::ClockSetWhileStopped]);
        assert_eq!(verdict.judge([early("a"), early("b"), early("a")]), Ok(()));
        assert_eq!(verdict.excuses(), [(Excuse::ClockSetWhileStopped, 2)].into());
        let leak = Promise::Permissions.broken("c").under(Excuse::ALL.iter().copied());
        assert_eq!(leak.ruling(), Ruling::Fault(Harm::Leak));
    }

    #[test]
    fn loss_is_not_hidden_behind_a_milder_fault() {
        let found = [Promise::Cost.broken("slow"), Promise::Durability.broken("gone")];
        let fault = Verdict::default().judge(found).unwrap_err();
        assert_eq!((fault.ruling(), &*fault.text), (Ruling::Fault(Harm::Loss), "gone\nslow"));
    }
}
