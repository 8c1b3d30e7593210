//! One JSON document of peat-mesh as an Automerge CRDT. No other crate knows Automerge.
//!
//! Clients write JSON objects ([`Document::put`]). The store and peers provide changes ([`Document::load`],
//! [`Document::merge`]). A document returns the bytes of new changes, its content as JSON text, and the changes
//! that a peer lacks. The caller passes the time and the actor.
//!
//! A [`Document`] always has its whole history in Automerge. The writer of a node uses an [`EditableDocument`], which makes the same
//! changes, but avoids loading the history when it can.
//!
//! # Types
//!
//! Strings, numbers, booleans and null are registers: of two concurrent writes, the same one wins on every
//! replica. Objects merge field by field, lists element by element. An object with exactly one of these keys
//! stands for another type:
//!
//! - `{"$counter": 5}`: concurrent increments add up.
//! - `{"$text": "…"}`: concurrent edits merge character by character.
//! - `{"$bytes": "<base64>"}`, `{"$timestamp": "<RFC 3339>"}`: registers. Timestamps are returned in UTC with
//!   milliseconds.
//!
//! A write replaces the whole value if the type changes, or if it deletes a very large part of a list or text.
//!
//! # Concurrently created objects
//!
//! Replicas can create an object under the same key before they sync. Automerge keeps all of these maps, shows one
//! and hides the others. This crate reads them as one object, at every depth. The object has the fields of all
//! maps, so no field is lost. If several maps have the same field, the value with the greatest operation id
//! (Lamport counter, then actor) wins. If this value is an object, all objects among the values are merged in the
//! same way.
//!
//! A change to a field is written into the map that holds the field, even if the map is hidden. Moving fields into
//! the shown map would lose concurrent writes of other replicas to the hidden map.
//!
//! Lists, texts and counters that were created concurrently under one key are not merged. The one with the
//! greatest operation id wins. The same write on the same version creates the same ones: see `repeats`. So do `inc` and
//! `append` on any version: see `blanks`.
//!
//! # Deletion
//!
//! A deletion is a change without operations, with [`TOMBSTONE`] as its message, on top of the known heads. A
//! document is deleted when all of its heads are tombstones. A concurrent edit adds another head, so the document
//! exists again with its whole content. Merging an old copy changes nothing, because the tombstone is newer than
//! all changes in the copy.
//!
//! A [purge](EditableDocument::purge) replaces the history by a marker, which counts as a tombstone. Only an [`EditableDocument`]
//! obeys markers in a merge.

mod author;
mod conflict;
mod diff;
mod error;
mod format;
mod forms;
pub mod heads;
pub mod id;
mod json;
mod kept;
pub mod limits;
mod marker;
pub mod memory;
mod move_note;
pub mod panics;
mod repeats;
#[cfg(test)]
mod tests;

pub use automerge::ActorId;

pub use self::author::Author;
pub use self::conflict::{Conflict, ConflictKind, Resolution};
pub use self::diff::counterparts::sent_pointers;
pub use self::diff::numbers::with_exact_numbers;
pub use self::diff::rebase::{rebase, stored_json};
pub use self::error::DocumentError;
pub use self::format::chunks::{chunk_sizes, heads_if_long, past_bytes, takes_long, work_bytes};
pub use self::format::files::{continues, may_hold_files, may_name_files, may_resolve};
pub use self::format::headers::{ChunkHeader, chunk_headers};
pub use self::forms::editable::{
    ChosenHistory, DocumentHost, EditableDocument, Form, FormError, ParsedDocument, Purged,
};
pub use self::forms::full::{BranchWrite, Creator, Document, Merged, PastChange, PastWrite};
pub use self::forms::op_set::{
    Addition, DroppedWrite, FoundConflicts, HistorySummary, KnownChanges, OpSet, PurgeRule, follows,
};
pub use self::forms::single_change::claimed_heads;
pub use self::forms::thresholds::Thresholds;
pub use self::json::features::{NUMBER_KEY, NumberOutOfRange, normalize, number_after_key};
pub use self::json::parse::{
    ParseError, check_object, has_too_many_elements, parse_object, parse_object_up_to, parse_value,
};
pub use self::json::patch::{Patch, PatchError};
pub use self::json::registers::{oversized_row_json, row_json};
pub use self::json::time::{days_of_month, parse as parse_moment, print as print_moment};
pub use self::json::value::ValueError;
pub use self::kept::{BlindWriter, is_kept_actor};
pub use self::marker::{MarkerId, MarkerKind, Marks, UnverifiedMarkers};
pub use self::memory::text_work_bytes;
pub use self::move_note::{MoveNote, MoveStep, UnawareNote};
pub use self::repeats::{IdempotencyKey, Intent, KeyedBody, UsedKey, is_shared_actor};

/// The message of a change that deletes a document. Part of the format: never change it.
pub const TOMBSTONE: &str = "peat:tombstone";
