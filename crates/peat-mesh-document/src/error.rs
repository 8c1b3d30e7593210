//! Why a document cannot be read, changed or merged.

use automerge::AutomergeError;

use crate::heads::Version;
use crate::{PatchError, ValueError};

/// The error for a document that cannot be read, changed or merged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DocumentError {
    /// A value that a client wrote cannot be stored.
    #[error(transparent)]
    Value(#[from] ValueError),
    /// The bytes are corrupt, are not Automerge chunks, or do not fit the known changes.
    #[error("invalid Automerge data: {reason}")]
    Chunk {
        /// The cause.
        reason: String,
    },
    /// A change has the author and the number of another one.
    #[error("one author has made two different changes with the number {number}")]
    Contradiction {
        /// The node that both changes name as their author.
        author: Option<crate::id::NodeTag>,
        /// The sequence number of both changes.
        number: u64,
    },
    /// A purge marker has a signature that this node does not accept.
    #[error("an erasure is not signed with a secret that this node knows")]
    UnverifiedMarker(std::sync::Arc<crate::UnverifiedMarkers>),
    /// Objects and lists are nested too deep.
    #[error("the document is nested deeper than {levels_max} levels")]
    TooDeep {
        /// The maximum number of levels.
        levels_max: usize,
    },
    /// A document without history has a counter or a text.
    #[error(
        "field {field:?} has a $counter or $text, which need a collection with history; use a number or a string"
    )]
    NeedsHistory {
        /// The top-level field.
        field: String,
    },
    /// A patch does not fit the document.
    #[error(transparent)]
    Patch(#[from] PatchError),
    /// This node does not have all changes of a version.
    #[error("this node does not have version {version} of the document")]
    UnknownVersion {
        /// The version.
        version: Version,
    },
    /// The history of the document is too large for the memory that the process may use.
    #[error(
        "the history needs a node with {needed_mib} MiB of memory; raise the node's memory limit, use a new id, \
         or use a collection with `history: latest`"
    )]
    Memory {
        /// The memory limit that would be enough, in MiB.
        needed_mib: u64,
    },
    /// Automerge refused an operation.
    #[error("Automerge refused an operation: {reason}")]
    Automerge {
        /// The error message of Automerge.
        reason: String,
    },
}

impl From<AutomergeError> for DocumentError {
    fn from(error: AutomergeError) -> Self {
        refused(error)
    }
}

pub(crate) fn refused(error: impl std::fmt::Display) -> DocumentError {
    DocumentError::Automerge { reason: error.to_string() }
}
