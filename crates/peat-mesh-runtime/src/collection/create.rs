//! Creates a document whose id follows from an idempotency key, so that a repeat at any node finds it.
//!
//! The id also depends on the caller. Up to version 0.2, all callers shared one id for a key. Callers without a name still use
//! that one, and the others if they have created its document.

use bytes::Bytes;
use peat_mesh_core::document::{Creator, IdempotencyKey};
use peat_mesh_core::store::Store;
use peat_mesh_core::{DocId, panics, read};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{Collection, in_time};
use crate::error::ReadError;

impl<T> Collection<T> {
    /// Returns the id of the document that the caller creates with this key and content, or has created. Each id begins with
    /// `start`.
    #[doc(hidden)]
    pub async fn id_for_key(&self, key: &[u8], json: &Bytes, start: &str) -> Result<String, ReadError> {
        // Before anything is read for a caller without the right.
        self.node.writable(&self.name)?;
        let caller = self.node.principal().and_then(|caller| caller.name()).unwrap_or_default();
        let shared = start.to_owned() + &derived_id(&[self.name.as_bytes(), &[0], key]);
        // No name of a collection has the byte 1, and the length keeps caller and key apart.
        let length = (caller.len() as u64).to_le_bytes();
        let own =
            start.to_owned() + &derived_id(&[self.name.as_bytes(), &[1], &length, caller.as_bytes(), key]);
        let is_stored =
            |id: &str| Ok::<_, ReadError>(self.node.shared().store()?.record(&self.address(id)?)?.is_some());
        let creator = if is_stored(&own)? {
            Creator::Other
        } else if is_stored(&shared)? {
            let (doc, key, json) = (self.address(&shared)?, IdempotencyKey::new(caller, key), json.clone());
            in_time(&self.node, move |store, _| Ok(creator(store, &doc, key, &json))).await??
        } else {
            Creator::Unknown
        };
        let is_shared = creator == Creator::Same || creator == Creator::Unknown && caller.is_empty();
        Ok(if is_shared { shared } else { own })
    }
}

fn derived_id(parts: &[&[u8]]) -> String {
    let hash = Sha256::digest(parts.concat());
    Uuid::new_v8(std::array::from_fn(|at| hash[at])).to_string()
}

fn creator(store: &dyn Store, doc: &DocId, key: IdempotencyKey, json: &[u8]) -> Result<Creator, ReadError> {
    let corrupt = |reason| ReadError::Corrupt { doc: doc.clone().into_public(), reason };
    match panics::caught(|| read::creator(store, doc, key, json)).map_err(corrupt)? {
        Ok(creator) => Ok(creator),
        Err(read::AnswerError::Store(error)) => Err(error.into()),
        Err(error) => Err(corrupt(error.to_string())),
    }
}
