//! The newest changes of index rows, which wait to be sorted into the table of rows.
//!
//! The rows of one document lie all over that table, and each of them costs a page. So a commit only appends its changes to a
//! journal, and keeps them in memory. When there are [`ROWS_COUNT_MAX`], they are sorted, and the next commits move them to the
//! table. Neighbors share a page, so this writes a fraction of the pages.
//!
//! ```text
//!  commit ──▶ index_changes_v1, and newest changes in memory ──many──▶ sorted changes ──some with each commit──▶ index_rows_v1
//! ```
//! The journal drops changes when the table has them. It does no harm to move a change again after a crash, because the
//! journal also has all later changes.

mod clearing;

use std::cmp::Ordering;
use std::sync::Arc;

use ::redb::{Database, ReadableDatabase, ReadableTable, WriteTransaction};
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{Direction, IndexChanges, IndexRange};

pub(in crate::store) use self::clearing::JournalStrip;
use super::super::fault::Fault;
use super::super::log::record::{decode_changes, encode_changes};
use super::super::tables::{INDEX_CHANGES, INDEX_ROWS, corrupt};
use super::super::tally::{TalliedTable, Tally};

/// Number of changed rows that are moved to the table together. Each takes about 100 bytes of memory.
const ROWS_COUNT_MAX: usize = if cfg!(test) { 16 } else { 128 * 1024 };
/// Size at which an entry of the journal is complete, in bytes. A commit with fewer changes needs one entry. An entry of more
/// than 32 KiB would take a page of twice that size.
const ENTRY_BYTES_TARGET: usize = 30 * 1024;
/// Most rows that one step of a scrub moves.
const DRAINED_ROWS_COUNT_MAX: usize = if cfg!(test) { 8 } else { 1_024 };
/// Most entries of the journal that one step of a scrub drops.
const DRAINED_ENTRIES_COUNT_MAX: u64 = if cfg!(test) { 2 } else { 256 };
/// Bytes of a key that are compared first.
const START_BYTES: usize = 12;

/// A row of an index. Within an index, rows are ordered as in the table.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RecentRow {
    /// The position in [`RecentRows::names`].
    index: u32,
    /// The beginning of the key, which decides most comparisons without a look at other memory.
    start: [u8; START_BYTES],
    key: Box<[u8]>,
    doc: Arc<str>,
}

impl RecentRow {
    fn new(index: u32, key: &[u8], doc: Arc<str>) -> Self {
        let mut start = [0; START_BYTES];
        let len = key.len().min(START_BYTES);
        start[..len].copy_from_slice(&key[..len]);
        Self { index, start, key: key.into(), doc }
    }
}

/// A row, and whether it was added or removed.
type RowChange = (RecentRow, bool);

/// The changes that are not in the table of rows yet.
#[derive(Debug, Default)]
pub(in crate::store) struct RecentRows {
    /// The names of the indexes.
    names: Vec<Arc<str>>,
    /// Sorted lists of changes, the newest list last. Each has less than half as many changes as the one before.
    lists: Vec<Vec<RowChange>>,
    /// Sorted changes that are older than those in `lists`. The first ones are in the table.
    moving: Vec<RowChange>,
    moved_count: usize,
    /// The number of the next entry in the journal.
    next: u64,
    /// The number of the first entry in the journal that is not part of `moving`.
    moving_end: u64,
    /// The table has the changes of all entries with lower numbers.
    needed_from: u64,
    strip: Option<JournalStrip>,
}

/// What a transaction has done. [`RecentRows::keep`] takes it over after the commit.
#[derive(Debug)]
pub(in crate::store) struct IndexTransaction {
    appended_count: u64,
    moved_count: usize,
}

impl RecentRows {
    /// Reads the journal.
    pub(in crate::store) fn load(database: &Database) -> Result<Self, Fault> {
        let (mut recent, mut all) = (Self::default(), Vec::new());
        for entry in database.begin_read()?.open_table(INDEX_CHANGES)?.iter()? {
            let (number, packed) = entry?;
            let number = number.value();
            for (doc, changes) in decode_entry(number, packed.value())? {
                recent.add(&doc, &changes, &mut all);
            }
            recent.next = number + 1;
        }
        recent.keep_list(all);
        Ok(recent)
    }

    /// Writes changes to the journal, and moves earlier ones to the table of rows.
    pub(in crate::store) fn write<'a>(
        &self,
        transaction: &WriteTransaction,
        tally: &Tally,
        changes: impl Iterator<Item = (&'a DocId, &'a IndexChanges)>,
    ) -> Result<IndexTransaction, Fault> {
        let mut done = IndexTransaction { appended_count: 0, moved_count: 0 };
        let mut changes = changes.filter(|(_, changes)| !changes.is_empty()).peekable();
        if changes.peek().is_none() {
            return Ok(done);
        }
        let mut journal = tally.open(transaction, INDEX_CHANGES)?;
        let (mut entry, mut rows_count) = (Vec::new(), 0);
        while let Some((doc, changed)) = changes.next() {
            encode_changes(doc, changed, &mut entry).expect("limits.rs keeps the keys of a document short");
            rows_count += changed.added.len() + changed.removed.len();
            if entry.len() >= ENTRY_BYTES_TARGET || changes.peek().is_none() {
                journal.insert(self.next + done.appended_count, entry.as_slice())?;
                done.appended_count += 1;
                entry.clear();
            }
        }
        drop_entries(&mut journal, self.needed_from, 2 * done.appended_count)?;
        done.moved_count = self.move_rows(transaction, tally, 2 * rows_count)?;
        Ok(done)
    }

    /// Writes the next sorted changes to the table of rows. Returns how many.
    fn move_rows(
        &self,
        transaction: &WriteTransaction,
        tally: &Tally,
        count_max: usize,
    ) -> Result<usize, Fault> {
        let mut rows = tally.open(transaction, INDEX_ROWS)?;
        let left = &self.moving[self.moved_count..];
        for (row, is_added) in left.iter().take(count_max) {
            let key = (&*self.names[row.index as usize], &*row.key, &*row.doc);
            if *is_added {
                rows.insert(key, ())?;
            } else {
                rows.remove(key)?;
            }
        }
        Ok(left.len().min(count_max))
    }

    /// Returns how many added rows are not in the table yet.
    pub(in crate::store) fn waiting_count(&self) -> usize {
        let changes = self.lists.iter().flatten().chain(&self.moving[self.moved_count..]);
        changes.filter(|(_, is_added)| *is_added).count()
    }

    /// Returns the number of the next entry in the journal.
    pub(in crate::store) fn journal_end(&self) -> u64 {
        self.next
    }

    /// Returns whether the next commits move rows to the table.
    pub(in crate::store) fn is_moving(&self) -> bool {
        self.moved_count < self.moving.len()
    }

    /// Returns the number of changes that the table lacks.
    pub(in crate::store) fn unmoved_count(&self) -> usize {
        self.lists.iter().map(Vec::len).sum::<usize>() + self.moving.len() - self.moved_count
    }

    /// Returns whether the table can lack changes of the entries before `end`.
    pub(in crate::store) fn is_needed_before(&self, end: u64) -> bool {
        // The numbers begin again when a database with an empty journal is opened.
        self.needed_from < end.min(self.next)
    }

    /// Moves some rows, or drops some entries before `end`. Also returns whether no such entry is left.
    pub(super) fn drain(
        &self,
        transaction: &WriteTransaction,
        tally: &Tally,
        end: u64,
        rows_count_max: usize,
    ) -> Result<(IndexTransaction, bool), Fault> {
        let mut done = IndexTransaction { appended_count: 0, moved_count: 0 };
        if self.is_needed_before(end) {
            done.moved_count =
                self.move_rows(transaction, tally, rows_count_max.min(DRAINED_ROWS_COUNT_MAX))?;
            return Ok((done, false));
        }
        let mut journal = tally.open(transaction, INDEX_CHANGES)?;
        Ok((done, drop_entries(&mut journal, end, DRAINED_ENTRIES_COUNT_MAX)?))
    }

    /// Takes over what a transaction has done, after its commit.
    pub(in crate::store) fn keep<'a>(
        &mut self,
        done: IndexTransaction,
        changes: impl Iterator<Item = (&'a DocId, &'a IndexChanges)>,
    ) {
        self.next += done.appended_count;
        self.moved_count += done.moved_count;
        let mut list = Vec::new();
        changes.for_each(|(doc, changes)| self.add(doc, changes, &mut list));
        if !list.is_empty() {
            self.keep_list(list);
        }
    }

    /// Adds the changes of a document to a list.
    fn add(&mut self, doc: &DocId, changes: &IndexChanges, list: &mut Vec<RowChange>) {
        if changes.is_empty() {
            return;
        }
        let doc: Arc<str> = doc.as_str().into();
        let removed = changes.removed.iter().map(|key| (key, false));
        for (key, is_added) in removed.chain(changes.added.iter().map(|key| (key, true))) {
            let index = self.names.iter().position(|name| *name == key.index).unwrap_or_else(|| {
                self.names.push(Arc::clone(&key.index));
                self.names.len() - 1
            });
            list.push((RecentRow::new(index as u32, &key.key, Arc::clone(&doc)), is_added));
        }
    }

    /// Sorts a list of new changes, and adds it to the others.
    fn keep_list(&mut self, mut list: Vec<RowChange>) {
        // The sort keeps the order of equal rows, of which the last one counts.
        list.sort_by(|(one, _), (other, _)| one.cmp(other));
        list.reverse();
        list.dedup_by(|(one, _), (other, _)| one == other);
        list.reverse();
        while let Some(older) = self.lists.pop_if(|older| older.len() <= 2 * list.len()) {
            list = merge(older, list);
        }
        self.lists.push(list);
        self.move_on(|recent| recent.lists.iter().map(Vec::len).sum::<usize>() >= ROWS_COUNT_MAX);
    }

    /// Ends a move that is complete, and then begins the next one if it `is_due`.
    pub(super) fn move_on(&mut self, is_due: impl FnOnce(&Self) -> bool) {
        if self.moved_count == self.moving.len() {
            self.needed_from = self.moving_end;
            (self.moving, self.moved_count) = Default::default();
            if is_due(self) {
                let newest_first = std::mem::take(&mut self.lists).into_iter().rev();
                self.moving = newest_first.reduce(|newer, older| merge(older, newer)).unwrap_or_default();
                self.moving_end = self.next;
            }
        }
    }

    fn position(&self, index: &str) -> Option<u32> {
        self.names.iter().position(|name| **name == *index).map(|position| position as u32)
    }

    /// Returns the changed rows of an index in a range, and whether each was added or removed.
    pub(super) fn range(
        &self,
        index: &str,
        range: &IndexRange,
        direction: Direction,
    ) -> impl Iterator<Item = ((&[u8], &str), bool)> {
        let index = self.position(index).unwrap_or(u32::MAX);
        let first = RecentRow::new(index, &range.key, range.doc.as_str().into());
        let is_inside = |row: &RecentRow| {
            row.index == index
                && range
                    .end
                    .as_ref()
                    .is_none_or(|end| (&*row.key, &*row.doc) < (end.as_slice(), range.end_doc.as_str()))
        };
        let part = |list: &'_ [RowChange]| {
            let start = list.partition_point(|(row, _)| *row < first);
            let end = start + list[start..].partition_point(|(row, _)| is_inside(row));
            start..end
        };
        // The newest changes come first.
        let lists = self.lists.iter().rev().map(Vec::as_slice).chain([&self.moving[self.moved_count..]]);
        let mut lists: Vec<_> =
            lists.map(|list| list[part(list)].iter()).filter(|list| list.len() > 0).collect();
        std::iter::from_fn(move || {
            let mut best: Option<(usize, &RowChange)> = None;
            for (number, list) in lists.iter_mut().enumerate() {
                let Some(head) = direction.next(&mut list.clone()) else { continue };
                match (best.map(|(_, best)| head.0.cmp(&best.0)), direction) {
                    // A newer list has the same row.
                    (Some(Ordering::Equal), _) => _ = direction.next(list),
                    (Some(Ordering::Greater), Direction::Forward)
                    | (Some(Ordering::Less), Direction::Backward) => {}
                    _ => best = Some((number, head)),
                }
            }
            let next = direction.next(&mut lists[best?.0])?;
            Some(((&*next.0.key, &*next.0.doc), next.1))
        })
    }
}

fn decode_entry(number: u64, mut packed: &[u8]) -> Result<Vec<(DocId, IndexChanges)>, Fault> {
    let invalid = || corrupt(&INDEX_CHANGES, &number.to_string(), "is invalid");
    let mut all = Vec::new();
    while !packed.is_empty() {
        all.push(decode_changes(&mut packed).ok_or_else(invalid)?);
    }
    Ok(all)
}

/// Drops the oldest entries before `end`. Returns `true` if it has seen that none is left.
fn drop_entries(
    journal: &mut TalliedTable<'_, u64, &'static [u8]>,
    end: u64,
    count_max: u64,
) -> Result<bool, Fault> {
    for _ in 0..count_max {
        let first = journal.first()?.map(|(number, _)| number.value());
        let Some(first) = first.filter(|first| *first < end) else { return Ok(true) };
        journal.remove(first)?;
    }
    Ok(false)
}

/// Merges two sorted lists. Of two equal rows, the newer one stays.
fn merge(older: Vec<RowChange>, newer: Vec<RowChange>) -> Vec<RowChange> {
    let mut merged = Vec::with_capacity(older.len() + newer.len());
    let (mut older, mut newer) = (older.into_iter().peekable(), newer.into_iter().peekable());
    while let Some((next, _)) = newer.peek() {
        match older.next_if(|(row, _)| row <= next) {
            Some((row, _)) if row == *next => {}
            Some(change) => merged.push(change),
            None => merged.extend(newer.next()),
        }
    }
    merged.extend(older);
    merged
}
