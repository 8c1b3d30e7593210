//! The space for the [older changes](crate::store::ended) of expired rows. They only spare a reader a new start, so they give way to
//! any write.

use std::sync::atomic::Ordering;

use ::redb::ReadableDatabase;
use peat_mesh_core::store::{DocWrite, Removal, StoreError};
use tracing::info;

use super::{RedbStore, limit};
use crate::store::commit::TableWriter;
use crate::store::ended::{OlderChanges, OlderLimit};
use crate::store::reserve::CommitPurpose;
use crate::store::tables::META;

/// Most bytes of the older changes: about four million expiries.
const OLDER_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// They take at most this part of the free space. So they shrink while the store fills up.
const FREE_PARTS: u64 = 8;
/// Steps of their walk in a commit of their own. The pages of these steps fit into the reserve of a small disk.
const STEPS_COUNT: usize = 4;
const GAVE_WAY: &str =
    "Forgot old expiries to make space for a write; a reader that has missed them gets a reset";

impl RedbStore {
    pub(super) fn older_changes(&self) -> Result<OlderChanges, StoreError> {
        self.with(&|| "read the kept expiries".to_owned(), |database| {
            OlderChanges::read(&database.begin_read()?.open_table(META)?)
        })
    }

    fn older_bytes_max(&self) -> u64 {
        let used = self.space_use();
        let below_limit_bytes = used.bytes_max.map_or(u64::MAX, |max| max.saturating_sub(used.bytes));
        OLDER_BYTES_MAX.min(below_limit_bytes.min(self.reserve.disk().free_bytes) / FREE_PARTS)
    }

    pub(super) fn remove_documents(&self, removals: &[Removal]) -> Result<(), StoreError> {
        let bytes_max = self.older_bytes_max();
        let operation = || format!("remove {} documents", removals.len());
        self.write_logged(&operation, (CommitPurpose::Relief, removals.len()), |opened, may_log| {
            opened.older_bytes_max.store(bytes_max, Ordering::Relaxed);
            opened.remove(removals, may_log)
        })
        .inspect(|()| self.index_growth.add(removals.iter().map(|removal| (&removal.doc, &removal.index))))
    }

    /// Calls `attempt`, and again if its writes lack space that older changes have taken.
    pub(super) fn giving_way<T>(
        &self,
        writes: &[DocWrite],
        attempt: impl Fn() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        // If the disk refuses that, too, the caller gets the error of its own write.
        let drop_some = || self.drop_older_changes(OlderLimit::now(0)).unwrap_or(false);
        loop {
            match attempt() {
                Err(StoreError::Limit { .. }) if self.can_make_room_for(writes) && drop_some() => {
                    info!("{GAVE_WAY}")
                }
                // Each failure makes the store check its whole file, so all of them go at once.
                Err(StoreError::Full { .. }) if self.is_short_of_space() && drop_some() => {
                    while drop_some() {}
                    info!("{GAVE_WAY}");
                    self.refill_from_free_pages();
                    return attempt();
                }
                done => return done,
            }
        }
    }

    fn can_make_room_for(&self, writes: &[DocWrite]) -> bool {
        let free_bytes = self.if_open().map_or(0, |opened| opened.tally.free_bytes());
        self.older_changes()
            .is_ok_and(|older| older.bytes + free_bytes >= writes.iter().map(limit::size).sum())
    }

    /// Lets the older changes age while no rows end. Call this once an hour, until it returns `false`.
    pub(crate) fn age_expiries(&self) -> Result<bool, StoreError> {
        self.drop_older_changes(OlderLimit::now(self.older_bytes_max()))
    }

    /// Drops some of the older changes that exceed a limit. Returns `false` if nothing was to do.
    fn drop_older_changes(&self, limit: OlderLimit) -> Result<bool, StoreError> {
        if !self.older_changes()?.has_work(limit) {
            return Ok(false);
        }
        let _no_copy_step = self.shrinking();
        self.write(&|| "drop kept expiries".to_owned(), true, |opened| {
            opened.change(|transaction| {
                let mut writer = TableWriter::new(transaction, &opened.tally)?;
                (0..STEPS_COUNT).try_for_each(|_| writer.keep_ended(&[], limit))?;
                writer.finish()
            })
        })?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
