//! The note that a move leaves in both of its documents.
//!
//! It is a word in the [note of a write](crate::repeats): `moved=<step>/<token>/<other id>`, and after a move back also
//! `holds=<hash>.<hash>`. No field has it, so no put removes it, and no client can write it. Older nodes pass it on unread. All of
//! this is part of the format.

use crate::repeats::noted;

const MOVED: &str = "moved=";
/// The start of the word that names the held files.
pub(crate) const HOLDS: &str = "holds=";

/// The part that a write has in a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveStep {
    /// The write marks the old document.
    Departure,
    /// The write creates the new document.
    Arrival,
    /// The write replaces the content of a document that has departed earlier.
    Return,
}

impl MoveStep {
    fn as_str(self) -> &'static str {
        match self {
            Self::Departure => "to",
            Self::Arrival => "from",
            Self::Return => "back",
        }
    }
}

/// What one of the two writes of a move says about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveNote {
    /// The part of this write.
    pub step: MoveStep,
    /// Hex digits that both writes of the move have.
    pub token: String,
    /// The id of the other document, in the same collection.
    pub other: String,
    /// The hashes of files in late work that a return overwrites. They count as files of conflicts.
    pub held: Vec<String>,
}

impl MoveNote {
    /// Reads the message of a change. Returns `None` if the change belongs to no move.
    pub(crate) fn read(message: Option<&str>) -> Option<Self> {
        let mut parts = noted(message, MOVED)?.splitn(3, '/');
        let (name, token, other) = (parts.next()?, parts.next()?, parts.next()?);
        let steps = [MoveStep::Departure, MoveStep::Arrival, MoveStep::Return];
        Some(Self {
            step: steps.into_iter().find(|step| step.as_str() == name)?,
            token: token.to_owned(),
            other: other.to_owned(),
            held: noted(message, HOLDS)
                .into_iter()
                .flat_map(|all| all.split('.'))
                .map(str::to_owned)
                .collect(),
        })
    }

    /// Returns the words for a note, with a space before each.
    pub(crate) fn words(&self) -> String {
        let held = (!self.held.is_empty()).then(|| format!(" {HOLDS}{}", self.held.join(".")));
        format!(" {MOVED}{}/{}/{}{}", self.step.as_str(), self.token, self.other, held.unwrap_or_default())
    }
}
