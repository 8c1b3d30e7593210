//! The forms that a document has in memory.

pub(crate) mod full;
pub(crate) mod head_state;
pub(crate) mod op_set;
pub(crate) mod single_change;

/// The error of a fast form for work that Automerge must do.
#[derive(Debug)]
pub(crate) struct Unsupported;
