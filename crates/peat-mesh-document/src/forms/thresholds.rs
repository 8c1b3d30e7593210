//! The sizes at which a document changes its form.

/// The sizes at which an [`EditableDocument`](crate::EditableDocument) changes its form.
///
/// They decide only how long work takes, and how much memory it needs. All forms make the same changes, so nodes with different
/// thresholds sync with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    /// Whether there are other forms than Automerge. Without them, the sizes of forms have no effect.
    pub(crate) has_fast_paths: bool,
    /// Operations in a history or in a write from which a document is an op set.
    pub(crate) op_set_operations_count_min: u64,
    /// Smaller chunks of a peer are not searched for many operations, in bytes.
    pub(crate) counted_chunks_bytes_min: usize,
    /// Changes from which a document drops its history for the head state, if it can.
    pub(crate) long_history_changes_count: u64,
    /// Size of the changes after which the store gets the head state again, in bytes. So the next load reads no more than this.
    pub(crate) head_state_every_bytes: u64,
    /// A [busy](crate::limits::BUSY_PAUSE_MS_MAX) document gets no new snapshot while its increments are smaller, in bytes.
    pub busy_increments_bytes: u64,
}

impl Thresholds {
    /// The thresholds of a node.
    pub const DEFAULT: Self = Self {
        has_fast_paths: true,
        op_set_operations_count_min: 32 * 1024,
        counted_chunks_bytes_min: 1024,
        long_history_changes_count: 64,
        head_state_every_bytes: 8 * 1024,
        busy_increments_bytes: 16 * 1024,
    };

    /// For tests: a document passes through all forms within a few writes.
    pub const TINY: Self = Self {
        has_fast_paths: true,
        op_set_operations_count_min: 8,
        counted_chunks_bytes_min: 0,
        long_history_changes_count: 8,
        head_state_every_bytes: 256,
        busy_increments_bytes: 1024,
    };

    /// For tests: Automerge makes and merges all changes.
    pub const AUTOMERGE_ALONE: Self = Self { has_fast_paths: false, ..Self::DEFAULT };

    pub(crate) fn is_large(&self, operations_count: u64) -> bool {
        self.has_fast_paths && operations_count >= self.op_set_operations_count_min
    }

    pub(crate) fn is_long(&self, changes_count: u64) -> bool {
        self.has_fast_paths && changes_count >= self.long_history_changes_count
    }
}
