//! Helpers for the files of a node, which the store, blobs and the runtime share.

pub(crate) mod guard;
pub(crate) mod page_cache;
pub(crate) mod private;
pub(crate) mod saved_copy;
pub(crate) mod text;
