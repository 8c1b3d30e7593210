//! The lines of an import that wait for their commit.

use std::collections::BTreeSet;

use peat_mesh_runtime::{DocId, Write};

use crate::error::ApiError;

/// Lines that become one commit.
const GROUP_LINES_COUNT: usize = 512;
/// A commit begins when its lines have this many bytes.
const GROUP_BYTES: usize = 1024 * 1024;

/// A write that is made right before its commit. Until then it has only its text, because parsed JSON takes many times the memory.
pub(super) struct PendingWrite {
    /// `None` if the write will fail for its name.
    doc: Option<DocId>,
    make: Box<dyn FnOnce() -> Write + Send>,
}

impl PendingWrite {
    pub(super) fn new(
        collection: &str,
        id: String,
        make: impl FnOnce(&str) -> Write + Send + 'static,
    ) -> Self {
        Self { doc: DocId::new(collection, &id).ok(), make: Box::new(move || make(&id)) }
    }

    pub(super) fn map(self, change: impl FnOnce(Write) -> Write + Send + 'static) -> Self {
        let Self { doc, make } = self;
        Self { doc, make: Box::new(move || change(make())) }
    }

    pub(super) fn make(self) -> Write {
        (self.make)()
    }
}

pub(super) struct PendingLine {
    /// Counted from 1.
    pub(super) number: u64,
    pub(super) bytes: usize,
    pub(super) write: Result<PendingWrite, ApiError>,
}

impl PendingLine {
    pub(super) fn doc(&self) -> Option<&DocId> {
        self.write.as_ref().ok()?.doc.as_ref()
    }
}

/// Lines for one commit.
#[derive(Default)]
pub(super) struct LineGroup {
    pub(super) lines: Vec<PendingLine>,
    /// Number of lines that are left out, because their deadline has passed.
    pub(super) expired_count: u64,
    /// The collections with history whose lines have lost a deadline.
    pub(super) lasting: BTreeSet<String>,
    /// The size of all lines, also of those that are left out.
    pub(super) bytes: usize,
    /// The first line that sorting has put into a later group; `None` if no line of a later group is before a line of this one.
    pub(super) postponed: Option<u64>,
}

impl LineGroup {
    pub(super) fn ignore_schema(mut self) -> Self {
        let ignoring = |line: PendingLine| PendingLine {
            write: line.write.map(|write| write.map(Write::ignore_schema)),
            ..line
        };
        self.lines = self.lines.into_iter().map(ignoring).collect();
        self
    }

    pub(super) fn push(&mut self, number: u64, bytes: usize, write: Result<PendingWrite, ApiError>) {
        self.bytes += bytes;
        self.lines.push(PendingLine { number, bytes, write });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.expired_count == 0
    }

    pub(super) fn is_full(&self) -> bool {
        self.lines.len() >= GROUP_LINES_COUNT || self.bytes >= GROUP_BYTES
    }
}
