//! Marks the stamps of writes whose date is in doubt, and corrects their dates later.
//!
//! The mark is in the counter of a stamp, so it needs no memory, survives a restart, and means nothing to other nodes:
//!
//! ```text
//! milliseconds: 48 bits | 1 | mark − 1: 6 bits | counter: 8 bits | fixed deadline: 1 bit
//! ```

use super::{NewestWrite, Row, Stamp};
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

/// How wrong the clock was that has made a stamp.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DateError {
    /// What must be added to the clock, in milliseconds.
    pub(crate) ms: i64,
    /// Whether only the deadline moves: another node can have a copy of the write, or no peer has shown the error.
    pub(crate) keeps_stamp: bool,
    /// Whether the node has restarted since. Then `ms` is wrong by as much as the wall clock was about the time without power.
    pub(crate) is_earlier_run: bool,
}

impl DateError {
    /// Returns how far the deadline of a write moves, in milliseconds. Across a restart, too long is better than lost: the deadline
    /// moves back only until a write from the future counts as written now.
    fn shift_ms(self, written_ms: u64, now_ms: u64) -> i64 {
        let back_ms = -(written_ms.saturating_sub(now_ms) as i64);
        if self.is_earlier_run { self.ms.max(back_ms) } else { self.ms }
    }
}

/// What a node has learned about the dates of its writes.
pub(crate) struct Redating<'a> {
    pub(crate) node: NodeTag,
    /// The other keys that this node has had. Their writes were made by the same clock.
    pub(crate) former: &'a [NodeTag],
    /// Returns `None` for a stamp that is not in doubt.
    pub(crate) error: &'a dyn Fn(Stamp) -> Option<DateError>,
    /// The right time of the last write, in milliseconds since 1970.
    pub(crate) written_ms: u64,
    /// The last write gets at least this stamp.
    pub(crate) newest: Stamp,
    /// The mark for the new stamps.
    pub(crate) mark: u8,
}

/// What a correction of deadlines needs besides a [`Redating`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeadlineClock {
    /// The time of the node, in milliseconds since 1970.
    pub(crate) now_ms: u64,
    /// What the wrong clock has shown at the last change of the row.
    pub(crate) changed_ms: u64,
    /// Whether the present time is in doubt, too. Then a deadline that stays still needs the new mark.
    pub(crate) is_in_doubt: bool,
}

impl Row<'_> {
    /// Returns the row with the right dates; `None` if they are right. Stamps only rise, so that the result wins against each
    /// copy of the misdated row.
    pub(crate) fn redated(&self, redating: &Redating<'_>, clock: DeadlineClock) -> Option<Self> {
        let restamped = self.restamped(redating);
        if self.is_deleted() {
            return restamped.or_else(|| self.with_later_end(redating, clock));
        }
        let old = self.deadline_stamp;
        let Some((error, deadline_ms)) = (redating.error)(old).zip(self.newest.deadline_ms) else {
            return restamped;
        };
        let shift_ms = error.shift_ms(old.ms().min(clock.changed_ms), clock.now_ms);
        // A row does not name the writer of its deadline, and the mark of another node can be the same. Too long is better than lost.
        // An earlier correction has moved the stamp a little.
        let has_written = self.known.has(redating.node, Stamp::at(old.ms().saturating_sub(STEP_MS_MIN)));
        let is_own = has_written && (shift_ms > 0 || old > self.others_newest(redating));
        let is_wrong = shift_ms.unsigned_abs() > STEP_MS_MIN || clock.is_in_doubt;
        if !is_own || !is_wrong || old.has_fixed_deadline() {
            return restamped;
        }
        let deadline_ms = deadline_ms.saturating_add_signed(shift_ms).clamp(1, CLOCK_MS_MAX);
        let mut row = restamped.unwrap_or_else(|| self.clone());
        row.newest.deadline_ms = Some(deadline_ms);
        row.until_ms = row.until_ms.max(deadline_ms);
        if row.deadline_stamp == old {
            row.deadline_stamp = Stamp(old.0 + 1).marked(redating.mark, false);
            row.newest.stamp = row.newest.stamp.max(row.deadline_stamp);
        }
        Some(row)
    }

    /// Returns a tombstone that keeps its stamp with the horizon that a right clock would have given to it.
    fn with_later_end(&self, redating: &Redating<'_>, clock: DeadlineClock) -> Option<Self> {
        let NewestWrite { stamp, node, .. } = self.newest;
        let error =
            (redating.error)(stamp).filter(|error| error.keeps_stamp && error.ms > STEP_MS_MIN as i64)?;
        let right_ms = stamp.ms().saturating_add_signed(error.ms).min(clock.now_ms);
        let mut row = Some(self).filter(|row| row.was_lasting && node == redating.node)?.clone();
        row.renew(row.next_stamp(right_ms).marked(redating.mark, false), node);
        Some(row)
    }

    /// Returns the row with the right stamps for the unsent writes after the last one of another node; `None` if they are right.
    pub(crate) fn restamped(&self, redating: &Redating<'_>) -> Option<Self> {
        let Redating { node, error, written_ms, newest, mark, .. } = *redating;
        let error_ms = |stamp| error(stamp).filter(|error| !error.keeps_stamp).map_or(0, |error| error.ms);
        let theirs = self.others_newest(redating);
        let mut row = Some(self).filter(|row| row.newest.node == node)?.clone();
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
                let new = right.max(Stamp(old.max(last.1).0 + 1)).marked(mark, old.has_fixed_deadline());
                assert!(new > old && new > last.1, "restamping never lowers or reorders stamps");
                last = (old, new);
            }
            *stamp = last.1;
        }
        // A floor that has risen can cover further writers.
        row.known.add(&[], Stamp(0));
        row.gone.add(&[], Stamp(0));
        Some(row)
    }

    /// Gives all writes of a row that no node has yet other times and a mark. Their order stays.
    pub(crate) fn move_stamps(&mut self, moved_ms: impl Fn(u64) -> u64, mark: u8) {
        let mut stamps: Vec<&mut Stamp> = self.stamps().filter(|stamp| stamp.0 > 0).collect();
        stamps.sort_unstable();
        let mut old = Stamp(0);
        let mut new = Stamp(0);
        for stamp in stamps {
            if *stamp != old {
                old = *stamp;
                new = Stamp::at(moved_ms(old.ms())).max(Stamp(new.0 + 1)).marked(mark, false);
            }
            *stamp = new;
        }
    }

    fn others_newest(&self, Redating { node, former, .. }: &Redating<'_>) -> Stamp {
        let theirs =
            self.known.writers.iter().filter(|(writer, _)| writer != node && !former.contains(writer));
        theirs.map(|(_, stamp)| *stamp).max().unwrap_or_default()
    }

    fn stamps(&mut self) -> impl Iterator<Item = &mut Stamp> {
        let sets = [&mut self.known, &mut self.gone].into_iter();
        sets.flat_map(|set| set.writers.iter_mut().map(|(_, stamp)| stamp).chain([&mut set.floor]))
            .chain(self.fields.iter_mut().map(|field| &mut field.stamp))
            .chain(self.keys.iter_mut().map(|(stamp, _)| stamp))
            .chain([&mut self.newest.stamp, &mut self.deadline_stamp])
    }
}
