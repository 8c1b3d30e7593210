//! Keeps the last change of each row that has left the store, so that a reader that was away still learns of the expiry or delete.
//!
//! [`ENDED`] lists the newest of these changes. The *older* ones stay in the change index for about a day, as far as there is space.
//! No table lists them. They are found again by a walk through the change index, as the deletes of rows that have no record.

use std::ops::Bound;
use std::time::UNIX_EPOCH;

use ::redb::{ReadableTable, ReadableTableMetadata, TableDefinition, WriteTransaction};
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::Action;

use super::fault::Fault;
use super::tables::{self, META};
use super::tally::Tally;

/// The sequence numbers of the newest changes whose rows have ended.
pub(super) const ENDED: TableDefinition<u64, ()> = TableDefinition::new("ended_v1");
/// Most entries of [`ENDED`]. They stay whatever their age, and also in a full store.
pub(super) const ENDED_COUNT_MAX: u64 = if cfg!(test) { 4 } else { 20_000 };
/// The key of [`OlderChanges`] in [`META`]. The value has the fields in their order, each number as a u64.
const KEY: &str = "ended/older";
/// Older changes stay for this many hours in which the node runs. So a stop or a jump of the clock takes only one of them.
const HOURS_COUNT: usize = 24;
/// What a change takes beside its value, in bytes.
const KEY_BYTES: u64 = 12;
/// One step of the walk reads this many changes, and [`WALKED_PER_ROW_COUNT`] more for each row that has just ended.
const WALKED_COUNT_MIN: usize = 512;
const WALKED_PER_ROW_COUNT: usize = 4;

/// What decides which older changes stay.
#[derive(Debug, Clone, Copy)]
pub(super) struct OlderLimit {
    pub(super) bytes_max: u64,
    /// The hours since 1970.
    pub(super) hour: u64,
}

impl OlderLimit {
    pub(super) fn now(bytes_max: u64) -> Self {
        Self { bytes_max, hour: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 3_600 }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OlderChanges {
    pub(super) bytes: u64,
    /// They are after this sequence number, where the walk continues.
    after_seq: u64,
    pub(super) last_seq: u64,
    hour: u64,
    /// What `last_seq` was at the beginning of each of the last hours, the newest first.
    hourly_seqs: Vec<u64>,
}

impl OlderChanges {
    pub(super) fn read(meta: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<Self, Fault> {
        Ok(match tables::numbers(meta, KEY)?[..] {
            [bytes, after_seq, last_seq, hour, ref hourly @ ..] => {
                Self { bytes, after_seq, last_seq, hour, hourly_seqs: hourly.to_vec() }
            }
            _ => Self::default(),
        })
    }

    fn pack(&self) -> Vec<u8> {
        tables::pack_numbers(
            &[&[self.bytes, self.after_seq, self.last_seq, self.hour], &self.hourly_seqs[..]].concat(),
        )
    }

    fn set_hour(&mut self, hour: u64) {
        if self.bytes > 0 && std::mem::replace(&mut self.hour, hour) != hour {
            self.hourly_seqs.truncate(HOURS_COUNT);
            self.hourly_seqs.insert(0, self.last_seq);
        }
    }

    /// Returns whether [`keep`] has work without new changes.
    pub(super) fn has_work(&self, limit: OlderLimit) -> bool {
        self.bytes > 0 && self.hour != limit.hour || self.is_due(self.after_seq + 1, limit)
    }

    /// Adds a change. Returns `false` if the walk has passed it.
    fn add(&mut self, seq: u64, bytes: u64, hour: u64) -> bool {
        if self.bytes == 0 {
            *self = Self { after_seq: seq - 1, hour, ..Self::default() };
        }
        if seq > self.after_seq {
            (self.bytes, self.last_seq) = (self.bytes + bytes, self.last_seq.max(seq));
        }
        seq > self.after_seq
    }

    /// Returns whether the walk must pass the change with this sequence number.
    fn is_due(&self, seq: u64, limit: OlderLimit) -> bool {
        let is_old = self.hourly_seqs.get(HOURS_COUNT).is_some_and(|old_seq| seq <= *old_seq);
        self.bytes > if is_old { 0 } else { limit.bytes_max }
    }
}

/// Keeps the changes with these sequence numbers, whose records are removed already. Returns some changes that must go instead.
pub(super) fn keep(
    (transaction, tally): (&WriteTransaction, &Tally),
    documents: &impl ReadableTable<&'static str, &'static [u8]>,
    changes: &impl ReadableTable<u64, &'static [u8]>,
    seqs: &[u64],
    limit: OlderLimit,
) -> Result<Vec<(DocId, u64)>, Fault> {
    let (mut ended, mut meta) = (tally.open(transaction, ENDED)?, transaction.open_table(META)?);
    let before = OlderChanges::read(&meta)?;
    let (mut older, mut dropped) = (before.clone(), Vec::new());
    older.set_hour(limit.hour);
    for seq in seqs {
        ended.insert(*seq, ())?;
    }
    while ended.len()? > ENDED_COUNT_MAX {
        let Some(seq) = ended.first()?.map(|(seq, _)| seq.value()) else { break };
        ended.remove(seq)?;
        if let Some(packed) = changes.get(seq)?
            && !older.add(seq, KEY_BYTES + packed.value().len() as u64, limit.hour)
        {
            dropped.push((tables::unpack_change(seq, packed.value())?.doc, seq));
        }
    }
    let mut walk = changes.range((Bound::Excluded(older.after_seq), Bound::Unbounded))?;
    for _ in 0..WALKED_COUNT_MIN + WALKED_PER_ROW_COUNT * seqs.len() {
        let next = walk.next().transpose()?.map(|(seq, packed)| (seq.value(), packed));
        let Some((seq, packed)) = next.filter(|(seq, _)| *seq <= older.last_seq) else {
            older.bytes = 0;
            break;
        };
        if !older.is_due(seq, limit) {
            // Sequence numbers have gaps.
            older.after_seq = seq - 1;
            break;
        }
        older.after_seq = seq;
        let change = tables::unpack_change(seq, packed.value())?;
        if change.action == Action::Delete && change.doc.is_row() && ended.get(seq)?.is_none() {
            let key = change.doc.as_str();
            let record = documents.get(key)?.map(|it| tables::unpack_record(key, it.value())).transpose()?;
            if record.is_none_or(|record| record.seq != seq) {
                older.bytes = older.bytes.saturating_sub(KEY_BYTES + packed.value().len() as u64);
                dropped.push((change.doc, seq));
            }
        }
    }
    if older != before {
        meta.insert(KEY, older.pack().as_slice())?;
    }
    Ok(dropped)
}
