//! Removes the rows of an index without making the store larger first.
//!
//! A row that is removed through the journal takes twice its space until the journal is moved. So a row that only the table has is
//! removed right there, and an index with many rows in the journal is *stripped* from it, one part after the other.

use std::sync::Arc;

use ::redb::{ReadableTable, WriteTransaction};
use peat_mesh_core::store::IndexRow;

use super::{DRAINED_ENTRIES_COUNT_MAX, RecentRow, RecentRows, RowChange, decode_entry, drop_entries};
use crate::store::fault::Fault;
use crate::store::log::record::encode_changes;
use crate::store::tables::{INDEX_CHANGES, INDEX_ROWS};
use crate::store::tally::Tally;

/// An index with fewer rows in the journal is not worth stripping.
const STRIPPED_ROWS_COUNT_MIN: usize = if cfg!(test) { 4 } else { 1_024 };
/// Size of the entries that one step rewrites, in bytes.
const STRIP_STEP_BYTES: usize = if cfg!(test) { 256 } else { 128 * 1024 };

/// How far an index is stripped from the journal.
///
/// Until that is complete, the disk lacks changes that memory has. The index must not be cleared or built meanwhile, or a row that
/// seemed to be removed would be back after a restart.
#[derive(Debug, Clone)]
pub(in crate::store) struct JournalStrip {
    index: Arc<str>,
    /// The number of the next entry; `None` when all are done.
    next: Option<u64>,
}

impl RecentRows {
    /// Returns the sorted lists that together have all changes from the entry `needed_from` on.
    fn all_lists(&self) -> impl Iterator<Item = &Vec<RowChange>> {
        self.lists.iter().chain([&self.moving])
    }

    /// Removes the rows that the journal does not mention from the table. Returns the others.
    pub(in crate::store) fn remove_from_table(
        &self,
        transaction: &WriteTransaction,
        tally: &Tally,
        index: &str,
        rows: &[IndexRow],
    ) -> Result<Vec<IndexRow>, Fault> {
        // Memory no longer has these entries, but a start would repeat them.
        let drop_moved = || {
            drop_entries(
                &mut tally.open(transaction, INDEX_CHANGES)?,
                self.needed_from,
                DRAINED_ENTRIES_COUNT_MAX,
            )
        };
        if rows.is_empty() || !drop_moved()? {
            return Ok(rows.to_vec());
        }
        let position = self.position(index).unwrap_or(u32::MAX);
        let (mut table, mut others) = (tally.open(transaction, INDEX_ROWS)?, Vec::new());
        for row in rows {
            let wanted = RecentRow::new(position, &row.key, row.doc.as_str().into());
            if self.all_lists().any(|list| list.binary_search_by(|(row, _)| row.cmp(&wanted)).is_ok()) {
                others.push(row.clone());
            } else {
                table.remove((index, &*row.key, row.doc.as_str()))?;
            }
        }
        Ok(others)
    }

    /// Returns the strip that is under way, or a new one. `cleared` is the index that is being cleared, if there is one.
    pub(in crate::store) fn due_strip(&mut self, cleared: Option<&str>) -> Option<JournalStrip> {
        // An index is stripped only once, because writes keep adding rows.
        self.strip.take_if(|strip| strip.next.is_none() && cleared != Some(&strip.index));
        if let Some(strip) = &self.strip {
            return strip.next.map(|_| strip.clone());
        }
        let position = self.position(cleared?)?;
        let count = |list: &Vec<RowChange>| {
            list.partition_point(|(row, _)| row.index <= position)
                - list.partition_point(|(row, _)| row.index < position)
        };
        (self.all_lists().map(count).sum::<usize>() >= STRIPPED_ROWS_COUNT_MIN)
            .then(|| JournalStrip { index: Arc::clone(&self.names[position as usize]), next: Some(0) })
    }

    /// Takes over the result of [`JournalStrip::step`], after its commit.
    pub(in crate::store) fn keep_strip(&mut self, strip: JournalStrip) {
        if let (None, Some(position)) = (strip.next, self.position(&strip.index)) {
            let is_kept = |(row, _): &RowChange| row.index != position;
            self.moved_count = self.moving[..self.moved_count].iter().filter(|row| is_kept(row)).count();
            self.lists.iter_mut().chain([&mut self.moving]).for_each(|list| list.retain(is_kept));
        }
        self.strip = Some(strip);
    }
}

impl JournalStrip {
    /// Rewrites the next entries without the keys of the index.
    pub(in crate::store) fn step(
        &self,
        transaction: &WriteTransaction,
        tally: &Tally,
    ) -> Result<Self, Fault> {
        let mut journal = tally.open(transaction, INDEX_CHANGES)?;
        let (mut changed, mut read_bytes, mut next) = (Vec::new(), 0, None);
        for entry in journal.range(self.next.unwrap_or(u64::MAX)..)? {
            let (number, packed) = entry?;
            let (number, packed) = (number.value(), packed.value());
            if read_bytes >= STRIP_STEP_BYTES {
                next = Some(number);
                break;
            }
            read_bytes += packed.len();
            let mut rest = Vec::new();
            for (doc, mut changes) in decode_entry(number, packed)? {
                changes.added.retain(|key| key.index != self.index);
                changes.removed.retain(|key| key.index != self.index);
                if !changes.is_empty() {
                    encode_changes(&doc, &changes, &mut rest).expect("the journal has had these keys");
                }
            }
            changed.extend((rest.len() < packed.len()).then_some((number, rest)));
        }
        for (number, rest) in changed {
            if rest.is_empty() {
                journal.remove(number)?;
            } else {
                journal.insert(number, rest.as_slice())?;
            }
        }
        Ok(Self { index: Arc::clone(&self.index), next })
    }
}
