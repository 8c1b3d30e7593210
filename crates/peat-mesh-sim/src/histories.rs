//! Loads histories for the checks.
//!
//! The checks read the same bytes again after each restart, and on each look at a fleet that settles. Automerge takes long to load even
//! a short history, so the results are kept.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use bytes::Bytes;
use peat_mesh_core::document::{ActorId, Document, DocumentError};

/// Most histories that are kept. One more drops them all.
const KEPT_COUNT_MAX: usize = 256;

/// Loaded documents, by their chunks.
#[derive(Debug, Default)]
pub(crate) struct LoadedHistories(RefCell<HashMap<Vec<Bytes>, Rc<Document>>>);

impl LoadedHistories {
    pub(crate) fn load(&self, chunks: Vec<Bytes>) -> Result<Rc<Document>, DocumentError> {
        let mut loaded = self.0.borrow_mut();
        if let Some(document) = loaded.get(&chunks) {
            return Ok(Rc::clone(document));
        }
        let document =
            Rc::new(Document::load(chunks.iter().map(|chunk| &chunk[..]), &ActorId::from([0; 16]))?);
        if loaded.len() >= KEPT_COUNT_MAX {
            loaded.clear();
        }
        loaded.insert(chunks, Rc::clone(&document));
        Ok(document)
    }
}
