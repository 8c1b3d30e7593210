//! The space for the [older changes](crate::store::ended) of expired rows. They only spare a reader a new start, so they give way to
//! any write.

use std::sync::atomic::Ordering;

use ::redb::ReadableDatabase;
use peat_mesh_core::store::{Removal, StoreError};

use super::RedbStore;
use crate::store::commit::TableWriter;
use crate::store::ended::{OlderChanges, OlderLimit};
use crate::store::reserve::CommitPurpose;
use crate::store::tables::META;

/// Most bytes of the older changes: about four million expiries.
const OLDER_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// They take at most this part of the free space. So they shrink while the store fills up.
const FREE_PARTS: u64 = 8;
/// Steps of their walk in one commit when they give way. The pages of these steps fit into the reserve of a small disk.
const STEPS_COUNT: usize = 4;

impl RedbStore {
    pub(super) fn older_changes(&self) -> Result<OlderChanges, StoreError> {
        self.with(&|| "read the kept expiries".to_owned(), |database| {
            OlderChanges::read(&database.begin_read()?.open_table(META)?)
        })
    }

    pub(super) fn remove_documents(&self, removals: &[Removal]) -> Result<(), StoreError> {
        let used = self.space_use();
        let below_limit_bytes = used.bytes_max.map_or(u64::MAX, |max| max.saturating_sub(used.bytes));
        let bytes_max =
            OLDER_BYTES_MAX.min(below_limit_bytes.min(self.reserve.disk().free_bytes) / FREE_PARTS);
        let operation = || format!("remove {} documents", removals.len());
        self.write_logged(&operation, (CommitPurpose::Relief, removals.len()), |opened, may_log| {
            opened.older_bytes_max.store(bytes_max, Ordering::Relaxed);
            opened.remove(removals, may_log)
        })
    }

    /// Calls `write`, and again if it lacks space that older changes have taken.
    pub(super) fn giving_way<T>(&self, write: impl Fn() -> Result<T, StoreError>) -> Result<T, StoreError> {
        loop {
            match write() {
                Err(StoreError::Limit { .. }) if self.drop_older_changes() => {}
                // Each failure makes the store check its whole file, so all of them go at once.
                Err(StoreError::Full { .. }) if self.is_short_of_space() && self.drop_older_changes() => {
                    while self.drop_older_changes() {}
                    self.refill_from_free_pages();
                    return write();
                }
                done => return done,
            }
        }
    }

    /// Drops some of the older changes. Returns `false` if there are none, or if the disk refuses that, too.
    fn drop_older_changes(&self) -> bool {
        if !self.older_changes().is_ok_and(|older| older.bytes > 0) {
            return false;
        }
        let _no_copy_step = self.shrinking();
        let dropped = self.write(&|| "drop kept expiries".to_owned(), true, |opened| {
            opened.change(|transaction| {
                let mut writer = TableWriter::new(transaction, &opened.tally)?;
                (0..STEPS_COUNT).try_for_each(|_| writer.keep_ended(&[], OlderLimit::now(0)))?;
                writer.finish()
            })
        });
        dropped.is_ok()
    }
}

#[cfg(test)]
mod tests;
