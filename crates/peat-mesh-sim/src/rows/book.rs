//! All writes of one document without history, and the checks of its rows against them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use peat_mesh_core::Heads;
use peat_mesh_core::id::NodeTag;
use peat_mesh_core::latest::{HORIZON_MS, REMOVED_FIELDS_COUNT_MAX, Row, Stamp, WRITERS_COUNT_MAX, heads_of};

use crate::verdict::{Excuse, Promise, Violation};

/// A leaf that follows the time of its hub ignores a smaller difference, in milliseconds.
const FOLLOWING_MS_MAX: u64 = 250;

/// The numbers of the writes that have reached a copy of the document.
#[derive(Debug, Clone, Default)]
pub(crate) struct Knowledge {
    pub(crate) heard: BTreeSet<usize>,
    /// The writes that a delete has seen.
    buried: BTreeSet<usize>,
}

impl Knowledge {
    fn add(&mut self, other: &Self) {
        self.heard.extend(&other.heard);
        self.buried.extend(&other.buried);
    }
}

#[derive(Debug, Clone)]
struct BookedWrite {
    node: NodeTag,
    stamp: Stamp,
    deadline_ms: Option<u64>,
    /// The deadline that a right clock would have given.
    true_deadline_ms: Option<u64>,
    /// The write that has set the deadline: an earlier one if this write has only kept it.
    deadline_stamp: Stamp,
    /// The highest stamp and the latest deadline that a correction of its date has given to the write.
    redated: (Stamp, Option<u64>),
    /// The fields that were set or removed. Only a device that may not read sets a value again.
    fields: Vec<(String, Option<String>)>,
    knew: BTreeSet<usize>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct RowBook {
    writes: Vec<BookedWrite>,
    /// The knowledge in each row that a node has had.
    copies: HashMap<Heads, Knowledge>,
    /// The rows that clients have made.
    pub(crate) rows: Vec<Bytes>,
    /// The numbers of those rows whose node has raised their stamps since. A backup would have prevented that, so no archive has them.
    restamped: BTreeSet<usize>,
    /// Writes that a client has deleted.
    deleted: BTreeSet<usize>,
    /// The stamp up to which a device that may not read has deleted all writes.
    deleted_until: Stamp,
    /// Writes that such a delete covers because they follow it within the difference of two right clocks.
    nearly_deleted: BTreeSet<usize>,
    /// Writes whose commit has failed. Peers can have them, but their clients got an error.
    failed: BTreeSet<usize>,
    /// Writes that no disk had at some time, and why.
    lost: BTreeMap<usize, Excuse>,
    /// The latest right time at which a node has worked on the document, in milliseconds since 1970.
    latest_ms: u64,
    /// The later times up to which wrong clocks may have let the document expire.
    ahead_ms: BTreeMap<Excuse, u64>,
    /// Why the dates that a slow clock has given to writes may remain.
    slow_clocks: BTreeSet<Excuse>,
}

pub(super) fn unpack(bytes: &[u8]) -> Row<'_> {
    Row::check(bytes).expect("nodes make valid rows").0
}

impl RowBook {
    /// Records the write or delete of a client. `is_new`: the client saw no document. `lag_ms`: how far the clock is behind.
    pub(crate) fn wrote(&mut self, here: &mut Knowledge, bytes: &Bytes, is_new: bool, lag_ms: i64) {
        let row = unpack(bytes);
        if is_new || row.is_deleted() {
            here.buried.clone_from(&here.heard);
        }
        // A device that may not read also deletes the writes that it does not know.
        // If its clock is slow, it covers the newest of them only after the correction.
        let deletes_all =
            row.gone.floor > Stamp::default() && row.gone.floor.ms() + 1 >= row.newest.stamp.ms();
        let is_covered = |number: &usize| deletes_all || self.writes[*number].stamp <= row.gone.floor;
        self.deleted.extend((0..self.writes.len()).filter(is_covered));
        self.deleted_until = self.deleted_until.max(row.gone.floor);
        if row.is_deleted() {
            self.deleted.extend(&here.heard);
        } else {
            let fields = row.fields.iter().filter(|field| field.stamp == row.newest.stamp);
            let heard = here.heard.iter().filter(|_| row.deadline_stamp != row.newest.stamp);
            let kept_ms = heard.filter_map(|number| self.writes[*number].true_deadline_ms).min();
            self.writes.push(BookedWrite {
                true_deadline_ms: row
                    .newest
                    .deadline_ms
                    .map(|ms| kept_ms.unwrap_or(ms.saturating_add_signed(lag_ms))),
                node: row.newest.node,
                stamp: row.newest.stamp,
                deadline_ms: row.newest.deadline_ms,
                deadline_stamp: row.deadline_stamp,
                redated: (row.newest.stamp, row.newest.deadline_ms),
                // Fields that begin with `_` only fill the list of removed ones.
                fields: fields
                    .filter(|it| !it.name.starts_with('_'))
                    .map(|it| (it.name.to_owned(), it.value.map(str::to_owned)))
                    .collect(),
                knew: here.heard.clone(),
            });
            here.heard.insert(self.writes.len() - 1);
            // Such a delete goes by the stamps, and so also covers a write that follows it within the difference of two right clocks.
            let (stamp, floor) = (row.newest.stamp, self.deleted_until);
            if stamp <= floor && floor.ms() < stamp.ms() + FOLLOWING_MS_MAX {
                self.nearly_deleted.insert(self.writes.len() - 1);
            }
        }
        self.copies.entry(heads_of(bytes)).or_default().add(here);
        self.rows.push(bytes.clone());
    }

    /// Records that the commit of the last call of [`Self::wrote`] has failed.
    pub(crate) fn note_failure(&mut self) {
        if self.rows.last().is_some_and(|bytes| !unpack(bytes).is_deleted()) {
            self.failed.insert(self.writes.len() - 1);
        }
    }

    /// Returns the writes of a copy that their clients can rely on.
    pub(crate) fn acknowledged(&self, copy: &Knowledge) -> BTreeSet<usize> {
        &copy.heard - &self.failed
    }

    /// Records a row whose node can have corrected the dates of its writes. Copies with the earlier dates stay valid.
    pub(crate) fn redated(&mut self, here: &Knowledge, bytes: &[u8]) {
        if self.copies.contains_key(&heads_of(bytes)) {
            return;
        }
        let row = unpack(bytes);
        self.copies.insert(heads_of(bytes), here.clone());
        let node = row.newest.node;
        let last = self.writes.iter().filter(|write| write.node == node).map(|write| write.stamp).max();
        if last.is_some_and(|last| row.known.has(node, Stamp(last.0 + 1))) {
            // A node only raises its writes after the last one of another node.
            let theirs = row.known.writers.iter().filter(|(writer, _)| *writer != node);
            let theirs = theirs.map(|(_, stamp)| *stamp).max().unwrap_or_default();
            let is_raised = |number: &usize| {
                let made = unpack(&self.rows[*number]).newest;
                made.node == node && made.stamp > theirs
            };
            self.restamped.extend((0..self.rows.len()).filter(is_raised));
        }
        for number in &here.heard {
            let write = &mut self.writes[*number];
            if write.node != row.newest.node {
                continue;
            }
            write.redated.0 = write.redated.0.max(row.newest.stamp);
            if let Some((old_ms, new_ms)) = write.deadline_ms.zip(row.newest.deadline_ms) {
                write.deadline_ms = Some(old_ms.min(new_ms));
                write.redated.1 = write.redated.1.max(Some(new_ms));
            }
        }
    }

    /// Returns the row that a client has made, unless no archive can have it.
    pub(crate) fn archived(&self, number: usize) -> Option<&Bytes> {
        self.rows.get(number).filter(|_| !self.restamped.contains(&number))
    }

    /// Returns whether a row has had or has deleted all these writes. A write that has lost against another one leaves no trace in it.
    pub(crate) fn includes(&self, row: &[u8], writes: &BTreeSet<usize>) -> bool {
        let (known, floor) = (self.copies.get(&heads_of(row)), unpack(row).gone.floor);
        let is_deleted =
            |number: &usize| self.deleted.contains(number) && self.writes[*number].stamp <= floor;
        writes.iter().all(|number| known.is_some_and(|it| it.heard.contains(number)) || is_deleted(number))
    }

    /// Records that a leaf has taken another copy in the place of its own.
    pub(crate) fn replaced(&self, here: &mut Knowledge, copy: &Heads) {
        *here = self.copies.get(copy).cloned().unwrap_or_default();
    }

    /// Records a merge with this result. `shows_news`: clients see other content afterwards.
    pub(crate) fn merged(
        &mut self,
        here: &mut Knowledge,
        theirs: &[u8],
        result: &Heads,
        shows_news: bool,
    ) -> Option<Violation> {
        if *result == heads_of(theirs) {
            // A new document has replaced the row. Like the end of a delete, that excuses no loss.
            let Row { known, gone, until_ms, .. } = unpack(theirs);
            // The floor of a device that may not read covers writes whose deadlines it has never seen.
            let is_in_row = |write: &BookedWrite| {
                known.has(write.node, write.stamp) && write.deadline_ms <= Some(until_ms)
            };
            // A later write of the same node only seems to include a deleted one.
            let is_forgotten = |number: usize| {
                here.buried.contains(&number)
                    && !gone.has(self.writes[number].node, self.writes[number].stamp)
            };
            here.heard.retain(|number| is_in_row(&self.writes[*number]) && !is_forgotten(*number));
            here.buried.retain(|number| here.heard.contains(number));
        }
        let theirs = self.copies.get(&heads_of(theirs)).cloned().unwrap_or_else(|| {
            // A node has adopted a delete, or got an outline. That excuses no loss, and tells another node nothing.
            self.raise(here, &unpack(theirs));
            let gone = unpack(theirs).gone;
            let is_gone =
                |number: &usize| gone.has(self.writes[*number].node, self.writes[*number].redated.0);
            let heard: BTreeSet<usize> = here.heard.iter().copied().filter(is_gone).collect();
            Knowledge { buried: heard.clone(), heard }
        });
        let is_late = theirs.heard.is_subset(&here.buried);
        here.add(&theirs);
        self.copies.entry(result.clone()).or_default().add(here);
        (is_late && shows_news).then(|| Promise::Deletion.broken("a late copy changes something"))
    }

    /// Records that a device raises the writes that it has made since its hub got a stamp from the future.
    fn raise(&mut self, here: &Knowledge, outline: &Row<'_>) {
        for number in here.heard.iter().filter(|_| !outline.was_lasting && outline.until_ms > 0) {
            let write = &mut self.writes[*number];
            // The device may have corrected a slow stamp before.
            let stamp = write.redated.0;
            if stamp.ms() > outline.until_ms && stamp < outline.newest.stamp {
                write.redated.0 = Stamp::at(outline.newest.stamp.ms() + stamp.ms() - outline.until_ms + 2);
            }
        }
    }

    /// Records that only these writes are still on a disk, and why the others are not.
    pub(crate) fn keep_only(&mut self, cause: Excuse, is_kept: impl Fn(usize) -> bool) {
        for number in (0..self.writes.len()).filter(|number| !is_kept(*number)) {
            self.lost.entry(number).or_insert(cause);
        }
    }

    /// Records the right time, in milliseconds since 1970.
    pub(crate) fn note_time(&mut self, now_ms: u64) {
        self.latest_ms = self.latest_ms.max(now_ms);
    }

    pub(crate) fn has_blind_put(&self) -> bool {
        self.deleted_until > Stamp::default()
    }

    /// Records a later time by which a node has judged the document.
    pub(crate) fn note_fast_clock(&mut self, cause: Excuse, ms: u64) {
        let latest_ms = self.ahead_ms.entry(cause).or_default();
        *latest_ms = ms.max(*latest_ms);
    }

    pub(crate) fn note_slow_clock(&mut self, cause: Excuse) {
        self.slow_clocks.insert(cause);
    }

    /// Returns whether the node of a write has lost it, and has written again. Rows cannot tell such writes apart.
    fn is_orphan(&self, number: usize) -> bool {
        let write = &self.writes[number];
        self.writes.iter().enumerate().any(|(at, other)| {
            let is_unrelated = at != number && !other.knew.contains(&number) && !write.knew.contains(&at);
            is_unrelated && other.node == write.node && other.redated.0 >= write.stamp
        })
    }

    /// Returns `None` if a delete or a deadline has ended a write. Otherwise, returns the limits that can explain its absence.
    fn absence(&self, number: usize) -> Option<Vec<Excuse>> {
        let write = &self.writes[number];
        let later = || self.writes.iter().filter(|other| other.redated.0 >= write.deadline_stamp);
        let has_passed =
            |deadline: fn(&BookedWrite) -> Option<u64>, ms| later().filter_map(deadline).any(|it| it <= ms);
        if self.deleted.contains(&number) || has_passed(|it| it.true_deadline_ms, self.latest_ms) {
            return None;
        }
        let mut causes =
            Vec::from_iter(self.nearly_deleted.contains(&number).then_some(Excuse::SmallClockError));
        causes.extend(
            self.ahead_ms.iter().filter(|(_, ms)| has_passed(|it| it.true_deadline_ms, **ms)).map(|it| it.0),
        );
        // A later write that keeps the stamp of a slow clock loses against a blind delete, as against any write.
        let latest_ms = self.ahead_ms.values().copied().fold(self.latest_ms, u64::max);
        if write.redated.0 <= self.deleted_until || has_passed(|it| it.deadline_ms, latest_ms) {
            causes.extend(&self.slow_clocks);
        }
        let writers = self.writes.iter().filter(|other| other.stamp >= write.stamp).map(|other| other.node);
        causes
            .extend((BTreeSet::from_iter(writers).len() > WRITERS_COUNT_MAX).then_some(Excuse::ManyWriters));
        causes.extend(self.is_orphan(number).then_some(Excuse::RestoredWriter));
        Some(causes)
    }

    /// Returns whether a later write has removed a field, and the row has no room for that name. A concurrent copy can then bring back
    /// any earlier value.
    fn is_removal_forgotten(&self, here: &Knowledge, row: &Row<'_>, number: usize, name: &str) -> bool {
        let removes = |other: &BookedWrite| {
            other.knew.contains(&number)
                && other.fields.iter().any(|(of, value)| of == name && value.is_none())
        };
        row.removed().count() == REMOVED_FIELDS_COUNT_MAX
            && here.heard.iter().any(|at| removes(&self.writes[*at]))
    }

    /// Checks a row that clients see.
    pub(crate) fn check_shown(&self, here: &Knowledge, bytes: &[u8], now_ms: u64) -> Vec<Violation> {
        let row = unpack(bytes);
        let writers_count = row.known.writers.len().max(row.gone.writers.len());
        if writers_count > WRITERS_COUNT_MAX || row.removed().count() > REMOVED_FIELDS_COUNT_MAX {
            return vec![Promise::Cost.broken("a row has too many names")];
        }
        let left: Vec<usize> = here.heard.difference(&here.buried).copied().collect();
        if left.is_empty() {
            return vec![Promise::Deletion.broken("the document was deleted, and is back")];
        }
        let is_alive = |number: &usize| {
            // A patch keeps the deadline, and so any correction of it that arrives later.
            let replaces = |at: &usize| {
                let other = &self.writes[*at];
                other.knew.contains(number) && other.deadline_stamp == other.stamp && !self.is_orphan(*at)
            };
            self.writes[*number].redated.1.is_none_or(|ms| now_ms < ms) && !left.iter().any(replaces)
        };
        // A write that a delete did not know keeps the deleted ones, and their deadline.
        if !here.heard.iter().rev().any(is_alive) {
            return vec![Promise::Expiry.broken("the document has expired, and is back")];
        }
        // This runs at each commit, so a pass over all writes for each write would make a scenario cubic.
        let mut sources = HashMap::<&str, Vec<usize>>::new();
        for &number in &here.heard {
            for (name, value) in &self.writes[number].fields {
                if value.is_some() && *value == value_of(&row, name) {
                    sources.entry(name).or_default().push(number);
                }
            }
        }
        let mut violations = Vec::new();
        for number in left {
            let write = &self.writes[number];
            for (name, _) in write.fields.iter().filter(|(_, value)| value.is_some()) {
                if let Some(shown) = sources.get(name.as_str())
                    && shown.iter().all(|other| write.knew.contains(other))
                    && let Some(causes) = self.absence(number)
                {
                    let is_forgotten = self.is_removal_forgotten(here, &row, number, name);
                    let violation =
                        Promise::Order.broken(format!("write {number} loses against a write that it knew"));
                    violations.push(
                        violation.under(is_forgotten.then_some(Excuse::ManyRemovedFields)).under(causes),
                    );
                }
            }
        }
        violations
    }

    /// Checks that a row may leave its disk.
    pub(crate) fn check_ended(&self, here: &Knowledge, now_ms: u64) -> Option<Violation> {
        let heard = || here.heard.iter().map(|number| &self.writes[*number]);
        let horizon_ms = heard().map(|write| write.stamp.ms()).min().unwrap_or_default() + HORIZON_MS;
        let is_early = heard().any(|write| now_ms < write.deadline_ms.unwrap_or(horizon_ms));
        is_early.then(|| Promise::Deletion.broken("a row has ended while an older copy can be live"))
    }

    /// Checks that a row has not taken the last copy of a live write with it.
    pub(crate) fn check_last_copy(
        &self,
        here: &Knowledge,
        is_last: impl Fn(usize) -> bool,
    ) -> Vec<Violation> {
        let check = |number: usize| {
            let (causes, write) = (self.absence(number)?, &self.writes[number]);
            Some(
                Promise::Lifetime
                    .broken(format!("write {number} ends before its time: {write:?}"))
                    .under(causes),
            )
        };
        here.heard
            .difference(&here.buried)
            .copied()
            .filter(|number| is_last(*number))
            .filter_map(check)
            .collect()
    }

    /// Checks the row on which nodes agree. `is_due` tells which writes must have reached them.
    pub(crate) fn check_complete(
        &self,
        bytes: Option<&[u8]>,
        is_due: impl Fn(usize) -> bool,
    ) -> Vec<Violation> {
        let (row, mut violations) = (bytes.map(unpack).unwrap_or_default(), Vec::new());
        for (number, write) in self.writes.iter().enumerate() {
            let is_missing = |(name, value): &(String, Option<String>)| {
                let wins = |(at, other): (usize, &BookedWrite)| {
                    at != number
                        && other.redated.0 >= write.stamp
                        && other.fields.iter().any(|(of, _)| of == name)
                };
                value.is_some() && value_of(&row, name) != *value && !self.writes.iter().enumerate().any(wins)
            };
            if write.fields.iter().any(is_missing)
                && let Some(causes) = self.absence(number)
                && is_due(number)
            {
                let violation = Promise::Durability.broken(format!("write {number} is lost: {write:?}"));
                violations.push(violation.under(self.lost.get(&number).copied()).under(causes));
            }
        }
        violations
    }
}

fn value_of(row: &Row<'_>, name: &str) -> Option<String> {
    row.fields.iter().find(|field| field.name == name)?.value.map(str::to_owned)
}
