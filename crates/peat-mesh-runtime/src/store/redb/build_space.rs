//! Keeps the build of an index within the limit of the store and the free space of its disk.
//!
//! While a build runs, it takes much more space than its result: new rows wait in the journal before they are copied to their
//! table, where they split full pages. With plenty of room, that doesn't matter. Otherwise, the store
//!
//! 1. moves the journal to the table while there is still room for that,
//! 2. shrinks its file when the room is used up, and
//! 3. postpones the index if even that leaves no room. The writer then removes the rows that it has built.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};

use peat_mesh_core::store::{
    BuildAdmission, BuildProgress, BuildStep, IndexRow, IndexState, Store, StoreError,
};
use tracing::warn;

use super::RedbStore;
use super::limit::PAGES_FACTOR;
use crate::store::index;

/// A build leaves this part of the limit's reserve free below that reserve, for the writes that arrive meanwhile.
const HEADROOM_PARTS: u64 = 4;
/// A build leaves this many bytes of the disk free, but at most a sixteenth of it.
const DISK_HEADROOM_BYTES: u64 = 4 * 1024 * 1024;
const DISK_PARTS: u64 = 16;
/// Space for the pages that each step changes, in bytes.
const STEP_BYTES_MIN: u64 = 64 * 1024;
/// What a row takes beside its index, its key and its document, in bytes.
const ROW_BYTES: usize = 12;
/// A row that moves to the table can split a page, and the old page is free only after the commit; in bytes.
const MOVED_ROW_BYTES_MAX: u64 = 3 * 4096;
/// The journal is moved when the room is less than this many times the size of its rows.
const JOURNAL_FACTOR: u64 = 3;
/// Most copies of the file for one attempt. Each gains less than the one before, so an index that is too large would need hundreds.
const COPIES_COUNT_MAX: u32 = 32;
/// A postponed index is tried again when the room exceeds that of its last attempt by an eighth, and by this many bytes.
const RETRY_GAIN_BYTES: u64 = 256 * 1024;
const RETRY_GAIN_PARTS: u64 = 8;

/// What the store remembers between the steps of builds.
#[derive(Debug, Default)]
pub(super) struct IndexBuilds {
    /// The end of the journal entries that are being moved.
    moving_end: Option<u64>,
    density: FileDensity,
    attempts: BTreeMap<String, BuildAttempt>,
}

/// Whether shrinking the file can make room.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum FileDensity {
    #[default]
    Sparse,
    Shrinking,
    Dense,
    /// The last copy has left so little room that another one is not worth its time.
    Exhausted,
}

#[derive(Debug, Default)]
struct BuildAttempt {
    version: u32,
    /// The most room that a step of the index has had.
    room_bytes: u64,
    copies_count: u32,
    /// Why the index is postponed.
    problem: Option<String>,
}

/// The space that a build can still take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BuildRoom {
    bytes: u64,
    /// What is left to writes beyond that.
    headroom_bytes: u64,
    is_of_disk: bool,
}

impl BuildRoom {
    /// Returns whether the room is too small to be worth a copy of the file.
    fn is_short(self) -> bool {
        self.bytes < self.headroom_bytes / HEADROOM_PARTS + STEP_BYTES_MIN
    }
}

impl IndexBuilds {
    /// Returns the attempt of the step's index, which begins anew with another version.
    fn attempt(&mut self, step: &BuildStep) -> &mut BuildAttempt {
        let version = step.state.as_ref().map_or(0, |(version, _)| *version);
        let attempt = self.attempts.entry(step.name.clone()).or_default();
        if attempt.version != version {
            *attempt = BuildAttempt { version, ..BuildAttempt::default() };
        }
        attempt
    }
}

impl RedbStore {
    fn builds(&self) -> MutexGuard<'_, IndexBuilds> {
        self.builds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn build_room(&self) -> BuildRoom {
        let disk = self.reserve.disk();
        let headroom_bytes = DISK_HEADROOM_BYTES.min(disk.bytes / DISK_PARTS);
        let of_disk = BuildRoom {
            bytes: disk.free_bytes.saturating_sub(headroom_bytes),
            headroom_bytes,
            is_of_disk: true,
        };
        let Some(limit) = &self.limit else { return of_disk };
        let headroom_bytes = limit.reserve_bytes() / HEADROOM_PARTS;
        let bytes = limit.usable_bytes().saturating_sub(self.used_bytes() + headroom_bytes);
        of_disk.min(BuildRoom { bytes, headroom_bytes, is_of_disk: false })
    }

    /// See [`Store::admit_build`].
    pub(super) fn make_room_for_build(&self, step: &BuildStep) -> Result<BuildAdmission, StoreError> {
        self.guard.known()?;
        let operation = || format!("make room for index {:?}", step.name);
        // The stored state must say so, too. After a crash, an index without some of its rows would otherwise count as complete.
        let is_cleared =
            |state: &IndexState| state.name == step.name && state.progress == BuildProgress::Clearing;
        let is_clearing = matches!(step.state, Some((_, BuildProgress::Clearing)))
            && self.index_states()?.iter().any(is_cleared);
        let cleared = is_clearing.then_some(step.name.as_str());
        if let Some(strip) = self.read(&operation, |opened| Ok(opened.recent_mut().due_strip(cleared)))? {
            self.write(&operation, true, |opened| index::strip(opened, &strip))?;
            self.builds().density = FileDensity::Sparse;
            return Ok(BuildAdmission::Preparing);
        }
        let admission = if step.added.is_empty() { BuildAdmission::Granted } else { self.admit_rows(step)? };
        let is_last = matches!(step.state, None | Some((_, BuildProgress::Complete)));
        let mut builds = self.builds();
        if admission == BuildAdmission::Granted && is_last {
            builds.attempts.remove(&step.name);
        }
        if admission == BuildAdmission::Granted && (is_last || !step.removed.is_empty()) {
            (builds.density, builds.moving_end) = (FileDensity::Sparse, None);
        }
        Ok(admission)
    }

    fn admit_rows(&self, step: &BuildStep) -> Result<BuildAdmission, StoreError> {
        if self.builds().density == FileDensity::Shrinking {
            return Ok(self.shrink_for_build());
        }
        let operation = || format!("make room for index {:?}", step.name);
        let size =
            |row: &IndexRow| (ROW_BYTES + step.name.len() + row.key.len() + row.doc.as_str().len()) as u64;
        let (step_bytes, rows_count) = (step.added.iter().map(size).sum::<u64>(), step.added.len() as u64);
        let (room, moving_end) = (self.build_room(), self.builds().moving_end);
        let (end, needed_bytes) = self.read(&operation, |opened| {
            let recent = opened.recent();
            // A move needs room for all rows before it frees their entries. Without that room, the rows stay in the journal.
            let journal_bytes = recent.unmoved_count() as u64 * step_bytes / rows_count;
            let is_due = room.bytes >= room.headroom_bytes
                && (journal_bytes + journal_bytes / 4..JOURNAL_FACTOR * journal_bytes).contains(&room.bytes);
            // While a move is under way, the step itself would move two rows for each that it adds.
            let is_too_large = recent.is_moving() && room.bytes < 2 * rows_count * MOVED_ROW_BYTES_MAX;
            let end = moving_end.or((is_due || is_too_large).then(|| recent.journal_end()));
            let needed_bytes = match end {
                None => STEP_BYTES_MIN + PAGES_FACTOR * step_bytes,
                Some(end) if recent.is_needed_before(end) => STEP_BYTES_MIN,
                // Only the entries of the moved rows are left to drop.
                Some(_) => 0,
            };
            Ok((end, needed_bytes))
        })?;
        let mut builds = self.builds();
        // What an earlier copy has achieved says nothing once there is more room again.
        let is_roomy =
            room.bytes >= 2 * rows_count * MOVED_ROW_BYTES_MAX + room.headroom_bytes + needed_bytes;
        if is_roomy || builds.density == FileDensity::Exhausted && !room.is_short() {
            builds.density = FileDensity::Sparse;
        }
        let attempt = builds.attempt(step);
        attempt.room_bytes = attempt.room_bytes.max(room.bytes);
        if room.bytes < needed_bytes {
            attempt.copies_count += 1;
            if attempt.copies_count > COPIES_COUNT_MAX || builds.density != FileDensity::Sparse {
                self.postpone(&mut builds, step, room);
                return Ok(BuildAdmission::Denied);
            }
            builds.density = FileDensity::Shrinking;
            drop(builds);
            self.want_copy();
            return Ok(self.shrink_for_build());
        }
        let Some(end) = end else { return Ok(BuildAdmission::Granted) };
        if builds.density == FileDensity::Dense {
            builds.density = FileDensity::Sparse;
        }
        drop(builds);
        let rows_count_max = usize::try_from(room.bytes / MOVED_ROW_BYTES_MAX).unwrap_or(usize::MAX).max(1);
        self.sync_name()?;
        let is_done = self.with_log(&operation, |opened| index::drain(opened, end, rows_count_max))?;
        self.builds().moving_end = (!is_done).then_some(end);
        Ok(BuildAdmission::Preparing)
    }

    /// Does a step of the copy that a build waits for.
    fn shrink_for_build(&self) -> BuildAdmission {
        if self.is_copy_wanted() {
            return if self.shrink_step().is_some() {
                BuildAdmission::Preparing
            } else {
                BuildAdmission::Later
            };
        }
        // The disk may have had no space for the copy. Free pages can be given back without one.
        if self.build_room().is_short() {
            self.refill_from_free_pages();
        }
        let density = if self.build_room().is_short() { FileDensity::Exhausted } else { FileDensity::Dense };
        self.builds().density = density;
        BuildAdmission::Preparing
    }

    fn postpone(&self, builds: &mut IndexBuilds, step: &BuildStep, room: BuildRoom) {
        let problem = match room.is_of_disk {
            true => {
                "not built, because the disk has no space for it; free some space, or delete another index"
            }
            false => {
                "not built, because it does not fit into PEAT_STORE_MAX_BYTES; raise that limit, or delete documents or another index"
            }
        };
        warn!(index = step.name, "Queries run without an index, which is {problem}");
        builds.moving_end = None;
        builds.attempt(step).problem = Some(problem.to_owned());
    }

    /// See [`Store::build_problem`].
    pub(super) fn why_postponed(&self, index: &str, version: u32) -> Option<String> {
        let mut builds = self.builds();
        let attempt = builds.attempts.get_mut(index).filter(|attempt| attempt.version == version)?;
        let problem = attempt.problem.clone()?;
        let wanted_bytes = attempt.room_bytes + attempt.room_bytes / RETRY_GAIN_PARTS + RETRY_GAIN_BYTES;
        if self.build_room().bytes < wanted_bytes {
            return Some(problem);
        }
        (attempt.problem, attempt.copies_count) = (None, 0);
        builds.density = FileDensity::Sparse;
        None
    }
}
