//! The documents in signals that wait for their streams.
//!
//! Signals only point to large documents, so streams that no client reads keep a limited amount of memory together. A stream that comes
//! too late for a document continues in the change index.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use peat_mesh_core::limits::CONTENT_BYTES_MAX;

/// Memory for the large documents of all signals, in bytes.
const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The JSON text of a document in a signal.
#[derive(Debug, Clone)]
pub(crate) enum SignalJson {
    Small(Arc<str>),
    /// The text has an allocation of its own, which the weak pointer does not keep.
    Large {
        text: Weak<Arc<str>>,
        bytes: usize,
    },
}

impl SignalJson {
    pub(super) fn new(text: &Arc<Arc<str>>) -> Self {
        match text.len() {
            ..=CONTENT_BYTES_MAX => Self::Small(Arc::clone(&**text)),
            bytes => Self::Large { text: Arc::downgrade(text), bytes },
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Small(text) => text.len(),
            Self::Large { bytes, .. } => *bytes,
        }
    }

    /// Returns the text; `None` if newer documents have taken its memory.
    pub(crate) fn text(&self) -> Option<Arc<str>> {
        match self {
            Self::Small(text) => Some(Arc::clone(text)),
            Self::Large { text, .. } => text.upgrade().map(Arc::unwrap_or_clone),
        }
    }
}

/// The large documents to which signals can point, the oldest first.
#[derive(Debug, Default)]
pub(super) struct KeptContents(VecDeque<Arc<Arc<str>>>);

impl KeptContents {
    pub(super) fn add(&mut self, text: &Arc<Arc<str>>) {
        if text.len() <= CONTENT_BYTES_MAX {
            return;
        }
        self.drop_unused();
        let mut bytes = text.len() + self.0.iter().map(|kept| kept.len()).sum::<usize>();
        while bytes > KEPT_BYTES_MAX
            && let Some(oldest) = self.0.pop_front()
        {
            bytes -= oldest.len();
        }
        self.0.push_back(Arc::clone(text));
    }

    /// Drops the documents that neither a signal nor a delayed check needs.
    pub(super) fn drop_unused(&mut self) {
        // In this order, because a delayed check makes its signals before it ends.
        self.0.retain(|kept| Arc::strong_count(kept) > 1 || Arc::weak_count(kept) > 0);
    }
}
