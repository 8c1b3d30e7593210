//! The note that a move leaves in both of its documents, and that of a write which has missed the move.
//!
//! They are words in the [note of a write](crate::repeats): `moved=<step>/<token>/<other id>`, or `unaware`. A write that overwrites files
//! of late work also has `holds=<hash>.<hash>`. No field has these words, so no put removes them, and no client can write them.
//! All of this is part of the format.

use crate::repeats::noted;

const MOVED: &str = "moved=";
const UNAWARE: &str = "unaware";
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
            held: held_files(message).collect(),
        })
    }

    /// Returns the words for a note, with a space before each.
    pub(crate) fn words(&self) -> String {
        format!(" {MOVED}{}/{}/{}{}", self.step.as_str(), self.token, self.other, holding(&self.held))
    }
}

/// The note of a write to a moved document whose client has not seen the late work before it. That work stays listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnawareNote {
    /// The hashes of files in late work that the write overwrites. They count as files of conflicts.
    pub held: Vec<String>,
}

impl UnawareNote {
    /// Reads the message of a change. Returns `None` for other writes.
    pub(crate) fn read(message: Option<&str>) -> Option<Self> {
        noted(message, UNAWARE).map(|_| Self { held: held_files(message).collect() })
    }

    /// Returns the words for a note, with a space before each.
    pub(crate) fn words(&self) -> String {
        format!(" {UNAWARE}{}", holding(&self.held))
    }
}

/// Returns the hashes of the files that the change with this message holds.
pub(crate) fn held_files(message: Option<&str>) -> impl Iterator<Item = String> {
    noted(message, HOLDS).into_iter().flat_map(|all| all.split('.')).map(str::to_owned)
}

fn holding(hashes: &[String]) -> String {
    if hashes.is_empty() { String::new() } else { format!(" {HOLDS}{}", hashes.join(".")) }
}
