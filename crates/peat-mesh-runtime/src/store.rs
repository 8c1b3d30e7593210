//! The store on disk: documents in one redb file.
//!
//! In: commits of [`DocWrite`](peat_mesh_core::store::DocWrite)s, which are on disk when the call returns. Out: documents,
//! pages, changes, heads and rows of indexes, each read in a transaction of its own. The contract is that of
//! [`peat_mesh_core::store`]. `docs/internals/store.md` shows the tables.
//!
//! - `redb`: the [`RedbStore`] and its reads, its `limit`, its `health`, the files `saved` for the next start, and when its file can `shrink`.
//! - `redb::checkpoint`: what the store does while the writer is idle.
//! - `remains`: which removed content the files can still have. `redb::scrub` removes it, and `redb::fold` compresses histories.
//! - `dense_copy`: the smaller file; `tally` notes the changes that it must repeat, and the free space.
//! - `opened`: the open database and its log: the way of a commit. `view`: what reads see.
//! - `commit`: writes documents to the tables. `sizes`: the bytes of each collection.
//! - `ended`: the changes of expired rows that stay for readers. `redb::expiries` decides how much space they get.
//! - `index`: rows of indexes, read by ranges, and built in steps. `redb::build_space` keeps a build within the limit.
//! - `tables`: the tables, and the bytes of their values.
//! - `migrations`: changes files of older formats.
//! - `open`: opens and creates the `file`, and chooses the size of its `cache`; `error` reports why that fails.
//! - `lock`: keeps a second node out.
//! - `fault`: errors within a transaction.
//! - `log`: small commits are written here first, and later to the database. Until then, `logged` has them in memory.
//! - `staged_file`: keeps a corrupt file unchanged, and makes reads work while the disk refuses writes.
//! - `replaced`: the file with content that the version of a hub has replaced.
//! - `reserve`: space for deletes and settings on a full disk. `refusals`: the commits that did not fit. `space`: the file system.
//! - `durable`: what is certainly on the disk after a failed sync.
//! - `checked_file`: notices pages that have changed on the disk.
//! - `one_pass`: halves the reads after a crash, and `read_ahead` makes them larger. `progress`: how far a start is.

/// Passes the lock methods of a [`::redb::StorageBackend`] on to the backend below it.
macro_rules! locks_of {
    (|$this:ident| $below:expr) => {
        fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
            let $this = self;
            $below.try_lock_range(start, end)
        }

        fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
            let $this = self;
            $below.try_lock_shared_range(start, end)
        }

        fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
            let $this = self;
            $below.lock_range(start, end)
        }

        fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
            let $this = self;
            $below.lock_shared_range(start, end)
        }

        fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
            let $this = self;
            $below.unlock_range(start, end)
        }

        fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
            let $this = self;
            $below.query_lock_range(start, end)
        }
    };
}

mod cache;
mod checked_file;
mod commit;
mod dense_copy;
#[cfg(test)]
mod disk;
mod durable;
mod ended;
mod error;
mod fault;
mod file;
mod index;
mod lock;
mod log;
mod logged;
mod migrations;
mod one_pass;
mod open;
mod opened;
mod progress;
mod purged_blobs;
mod ranges;
mod read_ahead;
mod redb;
mod refusals;
mod remains;
mod replaced;
mod reserve;
mod rows;
mod sizes;
mod space;
mod staged_file;
mod tables;
mod tally;
mod view;

pub use self::error::OpenError;
pub use self::progress::StartupProgress;
pub use self::redb::RedbStore;
pub(crate) use self::redb::StoreFootprint;
pub(crate) use self::space::disk_use;
