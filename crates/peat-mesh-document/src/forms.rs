//! The forms that a document has in memory.

pub(crate) mod full;
pub(crate) mod head_state;
pub(crate) mod op_set;
pub(crate) mod single_change;
