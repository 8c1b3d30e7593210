//! The operations of a single change, as Automerge decodes and encodes them.
//!
//! Automerge hides this module from its documentation, and can change it in any release. So only this file names it, and the
//! version of Automerge is pinned.

pub(crate) use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
