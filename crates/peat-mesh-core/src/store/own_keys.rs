//! The note with the keys under which a node has written to its store.

use super::{Store, StoreError};
use crate::id::NodeTag;

/// The name of the note with the tags of the keys that this store has had, the newest first.
const KEYS_NOTE: &str = "keys";
/// Most tags in that note.
const KEYS_COUNT_MAX: usize = 32;

/// Records the key of this node at its start. A new invitation has another key, and the earlier writes must stay those of the node.
pub(crate) fn remember_key(store: &dyn Store, node: NodeTag) -> Result<(), StoreError> {
    let tags: Vec<_> = own_tags(store, node)?.into_iter().map(|tag| tag.0).collect();
    // Numbers can always be printed.
    let text = serde_json::to_string(&tags).unwrap_or_default();
    if store.note(KEYS_NOTE)? == text { Ok(()) } else { store.set_note(KEYS_NOTE, &text) }
}

/// Returns `node`, followed by the tags of the earlier keys.
pub(crate) fn own_tags(store: &dyn Store, node: NodeTag) -> Result<Vec<NodeTag>, StoreError> {
    let noted: Vec<[u8; 8]> = serde_json::from_str(&store.note(KEYS_NOTE)?).unwrap_or_default();
    let earlier = noted.into_iter().map(NodeTag).filter(|tag| *tag != node);
    Ok([node].into_iter().chain(earlier).take(KEYS_COUNT_MAX).collect())
}
