//! The header `Idempotency-Key`.
//!
//! Each document keeps the keys of its writes, on all nodes. But a request for many documents can name other ones when it comes again.
//! So the node that gets such a request also remembers its key, in memory.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::{HeaderMap, HeaderValue};
use peat_mesh_runtime::{Node, Write};
use sha2::{Digest, Sha256};
use utoipa::IntoParams;

use crate::error::ApiError;

/// Most remembered requests for many documents. The oldest one is dropped first.
const REMEMBERED_COUNT_MAX: usize = 10_000;

/// The key of a write, in a header.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "describes the header in the OpenAPI document")]
pub(crate) struct KeyHeader {
    /// Any string that is unique to this request, which makes it safe to retry. Repeating the request has no
    /// further effect. Reusing the key with a different body gets status 422.
    #[param(rename = "Idempotency-Key")]
    key: Option<String>,
}

/// Returns the key of a request.
pub(crate) fn key_of(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get("idempotency-key").map(HeaderValue::as_bytes)
}

/// Adds the key of a request to its write.
pub(crate) fn with_key(write: Write, headers: &HeaderMap) -> Write {
    match key_of(headers) {
        Some(key) => write.idempotency_key(key),
        None => write,
    }
}

type RequestDigest = [u8; 32];

/// The newest requests for many documents that had a key.
#[derive(Debug, Clone, Default)]
pub(crate) struct BulkKeys(Arc<Mutex<BulkRequests>>);

#[derive(Debug, Default)]
struct BulkRequests {
    /// The body of each request and the number of its documents, by caller, route and key.
    done: HashMap<RequestDigest, (RequestDigest, u64)>,
    oldest_first: VecDeque<RequestDigest>,
}

impl BulkKeys {
    /// Returns the key of a request to a route; `None` if the request has none.
    pub(crate) fn of(&self, node: &Node, route: &str, headers: &HeaderMap) -> Option<BulkKey> {
        let text = key_of(headers)?.to_vec();
        let caller = node.principal().and_then(|caller| caller.name()).unwrap_or_default();
        let name = Sha256::digest([route.as_bytes(), &text, caller.as_bytes()].join(&0)).into();
        Some(BulkKey { all: self.clone(), name, text })
    }
}

/// The key of a request for many documents.
pub(crate) struct BulkKey {
    all: BulkKeys,
    name: RequestDigest,
    text: Vec<u8>,
}

impl BulkKey {
    /// Adds the key to the write with this number in the request.
    pub(crate) fn add_to(&self, write: Write, number: u64) -> Write {
        write.idempotency_key([&self.text[..], &number.to_le_bytes()].concat())
    }

    /// Returns the number of documents of an earlier request with this key. Refuses another body.
    pub(crate) fn check(&self, body: &[u8]) -> Result<Option<u64>, ApiError> {
        let earlier = self.all.0.lock().unwrap_or_else(PoisonError::into_inner).done.get(&self.name).copied();
        let Some((digest, documents_count)) = earlier else { return Ok(None) };
        if Sha256::digest(body)[..] == digest {
            return Ok(Some(documents_count));
        }
        Err(ApiError::Refused("the idempotency key was used for another request; use a new key".to_owned()))
    }

    /// Remembers that the request has written documents.
    pub(crate) fn remember(&self, body: &[u8], documents_count: u64) {
        let digest = Sha256::digest(body).into();
        let mut all = self.all.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.done.insert(self.name, (digest, documents_count)).is_none() {
            all.oldest_first.push_back(self.name);
        }
        if all.done.len() > REMEMBERED_COUNT_MAX
            && let Some(oldest) = all.oldest_first.pop_front()
        {
            all.done.remove(&oldest);
        }
    }
}
