//! What a client is told when it writes to the old id of a moved document.

use peat_mesh_runtime::{DocId, Receipt};

/// How to start a new document at an id that has moved.
const REUSE: &str =
    "To reuse an old id, resolve the late work at the new id, delete the old document, and write it again";

/// Returns the `notes` of the response to a write.
pub(crate) fn write_notes(doc: &DocId, receipt: &Receipt) -> Vec<String> {
    let note = |to: &str| {
        format!(
            "document {doc} has moved to {to}, so this write counts as late work for {to}, and the old document keeps its field \
             moved_to. {REUSE}"
        )
    };
    Vec::from_iter(receipt.moved_to.as_deref().map(note))
}

/// The lines of an import whose ids have moved.
#[derive(Debug, Default)]
pub(crate) struct MovedLines {
    count: u64,
    /// The lowest line number, and the id to which its document has moved.
    first: Option<(u64, String)>,
}

impl MovedLines {
    pub(crate) fn add(&mut self, line: u64, to: String) {
        self.count += 1;
        self.first = self.first.take().into_iter().chain([(line, to)]).min();
    }

    /// Returns the note for the report; `None` if no id has moved.
    pub(crate) fn note(self) -> Option<String> {
        let (line, to) = self.first?;
        let others = match self.count - 1 {
            0 => String::new(),
            1 => ", and one other id has moved, too".to_owned(),
            count => format!(", and {count} other ids have moved, too"),
        };
        Some(format!(
            "warning: the id on line {line} has moved to {to}{others}. Changes to such a document count as late work for its new \
             id, and it keeps its field moved_to. {REUSE}"
        ))
    }
}
