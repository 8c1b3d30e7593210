//! Creates or parses a document that is new on this node. It is stored without being loaded, so any thread can do this.

use automerge::ActorId;
use bytes::Bytes;
use serde_json::{Map, Value};

use super::EditableDocument;
use crate::format::chunks;
use crate::forms::full::{Document, LargeMerge};
use crate::forms::head_state::HeadState;
use crate::forms::op_set::OpSetDocument;
use crate::forms::thresholds::Thresholds;
use crate::forms::{FastPath, single_change};
use crate::heads::Heads;
use crate::json::value;
use crate::memory::with_memory;
use crate::{DocumentError, Intent, Marks, panics};

/// A whole document without its CRDT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedDocument {
    /// The hashes of the newest changes.
    pub heads: Heads,
    /// The JSON; `None` for a deleted document.
    pub json: Option<String>,
    /// All changes of the document, as Automerge chunks.
    pub new: Bytes,
    /// The head state for the store, if the history is long.
    pub plain: Option<Bytes>,
}

impl EditableDocument {
    /// Returns the document that [`put`](Self::put) makes of one without changes. Returns `None` if only `put` can make it.
    ///
    /// # Errors
    /// When a tagged value has the wrong type, or the object is too large or nested too deep.
    pub fn create(
        thresholds: Thresholds,
        object: &Map<String, Value>,
        actor: &ActorId,
        intent: &Intent,
    ) -> Result<Option<ParsedDocument>, DocumentError> {
        if !thresholds.has_fast_paths {
            return Ok(None);
        }
        let create = || {
            let want = value::root_up_to(object, intent.elements_max(0))?;
            Ok(single_change::create(&want, actor, intent).done())
        };
        panics::caught(create).unwrap_or(Ok(None))
    }

    /// Parses and checks all changes of a document from a peer, if that needs no history. Returns `None` if only
    /// [`merge`](Self::merge) or [`parse`](Self::parse) can do it.
    #[must_use]
    pub fn parse_simple(thresholds: Thresholds, chunks: &Bytes) -> Option<ParsedDocument> {
        let parse = || single_change::decode(chunks).or_else(|| by_head_state(chunks));
        thresholds.has_fast_paths.then(|| panics::caught(parse).ok()?)?
    }

    /// Parses and checks all changes of a document from a peer, which can take long. Returns `None` if the chunks are no complete
    /// document, or are invalid; [`merge`](Self::merge) then reports the cause.
    #[must_use]
    pub fn parse(thresholds: Thresholds, chunks: &Bytes) -> Option<ParsedDocument> {
        let with_history = || {
            // No change of this actor is ever sent or stored.
            let actor = ActorId::from([0; 16]);
            let is_large = thresholds.is_large(OpSetDocument::operations_in(std::slice::from_ref(chunks)));
            let by_op_set =
                || with_memory(chunks::work_bytes(chunks), || by_op_set(thresholds, chunks, &actor));
            is_large.then(by_op_set).flatten().or_else(|| by_automerge(thresholds, chunks, &actor))
        };
        let parsed =
            Self::parse_simple(thresholds, chunks).or_else(|| panics::caught(with_history).ok()?)?;
        Some(ParsedDocument { plain: parsed.plain.map(|packed| Marks::of(chunks).before(packed)), ..parsed })
    }
}

fn by_head_state(chunks: &Bytes) -> Option<ParsedDocument> {
    let (state, new) = HeadState::default().merge(chunks).done()?;
    Some(ParsedDocument { heads: state.heads(), json: Some(state.to_json()), new, plain: None })
}

fn by_op_set(thresholds: Thresholds, chunks: &Bytes, actor: &ActorId) -> Option<ParsedDocument> {
    let FastPath::Done(LargeMerge::Whole(op_set, new)) = Document::merge_large(&[], &Heads::none(), chunks)
    else {
        return None;
    };
    let json = if op_set.is_deleted() { None } else { Some(op_set.to_json().ok()?) };
    let is_long = thresholds.is_long(op_set.changes_count());
    let plain = is_long.then(|| op_set.to_head_state(actor)?.pack(actor)).flatten();
    Some(ParsedDocument { heads: op_set.heads(), json, new, plain })
}

fn by_automerge(thresholds: Thresholds, chunks: &[u8], actor: &ActorId) -> Option<ParsedDocument> {
    let mut document = Document::new(actor);
    let merged = document.merge(chunks).ok()?;
    if merged.missing || merged.new.is_empty() {
        return None;
    }
    let json = if document.is_deleted() { None } else { Some(document.to_json().ok()?) };
    let heads = document.heads();
    let is_long = thresholds.is_long(document.changes_count());
    let state = if is_long { HeadState::read(&mut document).ok()? } else { None };
    Some(ParsedDocument {
        heads,
        json,
        new: merged.new,
        plain: state.and_then(|mut state| state.pack(actor)),
    })
}
