//! The properties of documents without history.
//!
//! 1. Nodes that have met have equal rows.
//! 2. Each write is there, unless a greater stamp, a delete that knew it, or a deadline has removed it, or its only disk is lost.
//!    A deadline counts by the right time.
//! 3. No write loses against one that it knew.
//! 4. A deleted document is back only through a write that the delete did not know, or beyond the horizon.
//! 5. Nothing expired returns, and late copies change nothing.
//! 6. No row names more than 32 nodes or removed fields.
//! 7. A node confirms a write only if its stored row has seen it.
//! 8. Nodes stop sending rows, also while their clocks differ.
//!
//! `book` checks the properties 2 to 6. It follows which writes each disk has heard of, and does not trust what a row says about that.
//! `walk` shows that each rule is needed, and that the checks notice its absence. [`Kind::Rows`](crate::Kind::Rows) runs whole nodes.

mod book;
mod walk;

pub(crate) use book::{Knowledge, RowBook};
pub use walk::{BrokenRule, walk};
