//! The ids that a reader has, within a memory limit.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Memory for the ids of one query, in bytes.
const QUERY_BYTES_MAX: usize = if cfg!(test) { 1024 } else { 2 * 1024 * 1024 };
/// Memory for the ids of all queries of a node, in bytes.
const NODE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Memory of an id apart from its text, in bytes (approximate).
const ID_BYTES: usize = 56;

/// A set of ids. At a limit, it forgets all of them, and stays empty.
#[derive(Debug)]
pub(super) struct HeldIds {
    ids: BTreeSet<Box<str>>,
    pub(super) has_overflowed: bool,
    bytes: usize,
    /// The sum of `bytes` over all queries of the node.
    node_bytes: Arc<AtomicUsize>,
}

impl HeldIds {
    pub(super) fn new(node_bytes: Arc<AtomicUsize>) -> Self {
        Self { ids: BTreeSet::new(), has_overflowed: false, bytes: 0, node_bytes }
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.ids.contains(id)
    }

    /// Returns the first id after another one, or the first of all.
    pub(super) fn next_after(&self, id: Option<&str>) -> Option<&str> {
        let start = id.map_or(Bound::Unbounded, Bound::Excluded);
        self.ids.range::<str, _>((start, Bound::Unbounded)).next().map(AsRef::as_ref)
    }

    pub(super) fn insert(&mut self, id: &str) {
        if self.has_overflowed || !self.ids.insert(id.into()) {
            return;
        }
        let bytes = ID_BYTES + id.len();
        self.bytes += bytes;
        let node_bytes = self.node_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if self.bytes > QUERY_BYTES_MAX || node_bytes > NODE_BYTES_MAX {
            self.has_overflowed = true;
            self.ids.clear();
            self.release(self.bytes);
        }
    }

    /// Returns whether the set had the id.
    pub(super) fn remove(&mut self, id: &str) -> bool {
        let was_held = self.ids.remove(id);
        if was_held {
            self.release(ID_BYTES + id.len());
        }
        was_held
    }

    fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.node_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for HeldIds {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}
