//! Finds out whether a request with an idempotency key has created a document.

use super::history::{creations, is_marker};
use crate::{Document, DocumentError, IdempotencyKey, UsedKey, parse_object, stored_json};

/// Which request has created a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Creator {
    /// One with this key, of this caller.
    Same,
    /// One with another key, or of another caller.
    Other,
    /// The document does not show it.
    Unknown,
}

impl IdempotencyKey {
    /// Returns whether this is the key of a write, as a row keeps it.
    pub fn is_of(self, write: &[u8; 16]) -> bool {
        write.starts_with(&self.0)
    }
}

impl Document {
    /// Returns the creator. A first version that was stored without a key counts if it has the content `json`.
    /// The document must not be changed after this.
    pub fn creator(&mut self, key: IdempotencyKey, json: &[u8]) -> Result<Creator, DocumentError> {
        let is_purged = self.automerge.get_changes_meta(&[]).iter().any(is_marker);
        let mut creator = if is_purged { Creator::Unknown } else { Creator::Other };
        for change in creations(&self.automerge) {
            match UsedKey::read(change.message.as_deref(), &change.hash) {
                Some(used) if used.write.key == key => return Ok(Creator::Same),
                Some(_) => {}
                None => {
                    let sent = parse_object(json).ok().and_then(|object| stored_json(&object).ok());
                    if sent == Some(self.text_at(&[change.hash])?) {
                        return Ok(Creator::Same);
                    }
                    creator = Creator::Unknown;
                }
            }
        }
        Ok(creator)
    }
}
