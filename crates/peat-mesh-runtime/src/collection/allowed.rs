//! Which writes a caller can try, so that a user interface offers only these.

use peat_mesh_core::access::Denial;
use peat_mesh_core::memory::with_parsed;
use serde_json::Value;

use super::{Collection, in_time};
use crate::error::ReadError;

/// The writes that the caller's permissions and the collection's rule allow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AllowedWrites {
    /// `false` if every write would be rejected, whatever its content. Even if this is `true`, a rule can
    /// reject some writes.
    pub write: bool,
    /// Whether the document exists, and the caller can read and delete it.
    pub delete: bool,
}

impl<T> Collection<T> {
    /// Returns what the caller may do with a document, or with a new document if you pass no id. A document
    /// that is hidden from the caller counts as absent.
    ///
    /// # Errors
    /// Fails if the store cannot be read, or the caller's name is blocked.
    pub async fn allowed_writes(&self, id: Option<&str>) -> Result<AllowedWrites, ReadError> {
        let guard = match self.node.writable(&self.name) {
            Ok(guard) if !self.name.starts_with('_') => guard,
            Err(
                denial @ (Denial::Blocked { .. }
                | Denial::Revoked { .. }
                | Denial::Starting
                | Denial::AwaitsHistory { .. }),
            ) => {
                return Err(denial.into());
            }
            _ => return Ok(AllowedWrites::default()),
        };
        let doc = id.and_then(|id| self.address(id).ok());
        if doc.is_some_and(|doc| self.node.check_writable_id(&doc).is_err()) {
            return Ok(AllowedWrites::default());
        }
        let stored = match id {
            Some(id) if self.node.readable(&self.name).is_ok() => self.get_json(id).await?,
            _ => None,
        };
        let Some(guard) = guard else { return Ok(AllowedWrites { write: true, delete: stored.is_some() }) };
        let id = id.map(str::to_owned);
        in_time(&self.node, move |_, _| {
            let json = stored.as_deref().map_or("", String::as_str);
            with_parsed(json, || {
                let before: Option<Value> = serde_json::from_str(json).ok();
                let delete =
                    before.is_some() && guard.allows(id.as_deref().unwrap_or_default(), before.clone(), None);
                Ok(AllowedWrites { write: guard.may_allow(id.as_deref(), before), delete })
            })
        })
        .await
    }
}
