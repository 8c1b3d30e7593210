//! Marks the stamps of writes whose date is in doubt, and corrects their dates later.
//!
//! The mark is in the counter of a stamp, so it needs no memory, survives a restart, and means nothing to other nodes:
//!
//! ```text
//! milliseconds: 48 bits | 1 | mark − 1: 6 bits | counter: 8 bits | fixed deadline: 1 bit
//! ```

use super::{Row, Stamp};
use crate::clock::{CLOCK_MS_MAX, STEP_MS_MIN};
use crate::id::NodeTag;

/// Marks are 1 to this number. 0 is no mark.
pub(crate) const MARKS_COUNT: u8 = 64;
const IS_MARKED: u64 = 1 << 15;
const MARK_SHIFT: u32 = 9;

impl Stamp {
    pub(crate) fn mark(self) -> u8 {
        if self.0 & IS_MARKED == 0 { 0 } else { (self.0 >> MARK_SHIFT) as u8 % MARKS_COUNT + 1 }
    }

    /// Returns whether a marked write has named its deadline as a date. That deadline does not depend on the clock.
    fn has_fixed_deadline(self) -> bool {
        self.0 & 1 == 1
    }

    /// Returns the first stamp from this one on that has the mark.
    pub(crate) fn marked(self, mark: u8, has_fixed_deadline: bool) -> Self {
        let Some(number) = mark.checked_sub(1) else {
            return if self.mark() == 0 { self } else { Self::at(self.ms() + 1) };
        };
        let counter = IS_MARKED | u64::from(number) << MARK_SHIFT | u64::from(has_fixed_deadline);
        let first = self.0.max(self.ms() << 16 | counter);
        let stamp = Self(first + ((first ^ counter) & 1));
        if stamp.mark() == mark { stamp } else { Self((self.ms() + 1) << 16 | counter) }
    }
}

/// What a node has learned about the dates of its writes.
pub(crate) struct Redating<'a> {
    pub(crate) node: NodeTag,
    /// Returns what must be added to the clock that has made a stamp, in milliseconds.
    pub(crate) error_ms: &'a dyn Fn(Stamp) -> i64,
    /// The right time of the last write, in milliseconds since 1970.
    pub(crate) written_ms: u64,
    /// The last write gets at least this stamp.
    pub(crate) newest: Stamp,
    /// The mark for the new stamps.
    pub(crate) mark: u8,
}

impl Row<'_> {
    /// Returns the row with the right dates; `None` if they are right. Stamps only rise, so that the result wins against each
    /// copy of the misdated row.
    pub(crate) fn redated(&self, redating: &Redating<'_>) -> Option<Self> {
        let Redating { node, error_ms, written_ms, newest, mark } = *redating;
        let theirs = self.known.writers.iter().filter(|(writer, _)| *writer != node).map(|(_, stamp)| *stamp);
        let theirs = theirs.max().unwrap_or_default();
        let mut row = self.clone();
        let mut stamps: Vec<&mut Stamp> = row.stamps().filter(|stamp| **stamp > theirs).collect();
        stamps.sort_unstable();
        let first = stamps.iter().position(|stamp| error_ms(**stamp).unsigned_abs() > STEP_MS_MIN)?;
        let mut last = (Stamp(0), Stamp(0));
        for stamp in stamps.drain(first..) {
            let old = *stamp;
            if old != last.0 {
                // A stamp is later than its clock if the row already had a later one.
                let right = Stamp::at(old.ms().saturating_add_signed(error_ms(old)).min(written_ms));
                let right = if old == self.newest.stamp { right.max(newest) } else { right };
                last = (old, right.max(Stamp(old.max(last.1).0 + 1)).marked(mark, old.has_fixed_deadline()));
            }
            *stamp = last.1;
        }
        if row.deadline_stamp != self.deadline_stamp && !self.deadline_stamp.has_fixed_deadline() {
            let shifted =
                |ms: u64| ms.saturating_add_signed(error_ms(self.deadline_stamp)).clamp(1, CLOCK_MS_MAX);
            row.newest.deadline_ms = row.newest.deadline_ms.map(shifted);
            row.until_ms = row.until_ms.max(row.newest.deadline_ms.unwrap_or_default());
        }
        // A floor that has risen can cover further writers.
        row.known.add(&[], Stamp(0));
        row.gone.add(&[], Stamp(0));
        (self.newest.node == node).then_some(row)
    }

    fn stamps(&mut self) -> impl Iterator<Item = &mut Stamp> {
        let sets = [&mut self.known, &mut self.gone].into_iter();
        sets.flat_map(|set| set.writers.iter_mut().map(|(_, stamp)| stamp).chain([&mut set.floor]))
            .chain(self.fields.iter_mut().map(|field| &mut field.stamp))
            .chain(self.keys.iter_mut().map(|(stamp, _)| stamp))
            .chain([&mut self.newest.stamp, &mut self.deadline_stamp])
    }
}
