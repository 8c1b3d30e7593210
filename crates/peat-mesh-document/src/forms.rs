//! The forms that a document has in memory.

pub(crate) mod fresh;
pub(crate) mod full;
pub(crate) mod plain;
pub(crate) mod table;
