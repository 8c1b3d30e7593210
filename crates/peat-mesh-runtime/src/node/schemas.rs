//! The schemas that this node has. The first write that needs one compiles it, so neither a start nor the writer waits for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use peat_mesh_core::access::{Denial, for_each_setting};
use peat_mesh_core::schema::{SCHEMAS, SchemaCheck, SchemaGuard, SchemaViolation};
use peat_mesh_core::store::Store;
use peat_mesh_schema::CompiledSchema;
use serde_json::Value;
use tokio::sync::{OnceCell, watch};
use tokio::task::{JoinError, spawn_blocking};

use super::Node;
use crate::error::WriteError;

/// The member of a document of [`SCHEMAS`] that has the schema as text. So two concurrent schemas never mix.
pub(crate) const SCHEMA_MEMBER: &str = "schema";

/// The schemas by collection.
#[derive(Debug, Default)]
pub(crate) struct KnownSchemas(watch::Sender<BTreeMap<String, Arc<StoredSchema>>>);

#[derive(Debug)]
pub(crate) struct StoredSchema {
    /// The JSON of its document.
    document: String,
    /// Has `None` if this version cannot use the schema.
    compiled: OnceCell<Option<Arc<dyn SchemaCheck>>>,
}

#[derive(Debug)]
struct LibraryCheck(CompiledSchema);

impl SchemaCheck for LibraryCheck {
    fn added_within(
        &self,
        before: Option<&str>,
        after: &str,
        steps: &mut u64,
    ) -> Option<Vec<SchemaViolation>> {
        let fields = self.0.check(before, after, steps)?.into_iter();
        Some(fields.map(|field| SchemaViolation::new(field.path, field.keyword, field.message)).collect())
    }
}

impl KnownSchemas {
    /// Reads all schemas. Unchanged ones stay compiled.
    pub(super) fn load(&self, store: &dyn Store) {
        let mut all = BTreeMap::new();
        let read = for_each_setting(store, SCHEMAS, |stored| {
            let name = stored.doc.key().to_owned();
            let known = self.get(&name).filter(|known| known.document == stored.json);
            let new = || Arc::new(StoredSchema { document: stored.json, compiled: OnceCell::new() });
            all.insert(name, known.unwrap_or_else(new));
        });
        match read {
            Ok(()) => _ = self.0.send_replace(all),
            Err(error) => {
                tracing::error!("Cannot read the schemas of the collections; restart the node: {error}")
            }
        }
    }

    pub(crate) fn get(&self, collection: &str) -> Option<Arc<StoredSchema>> {
        self.0.borrow().get(collection).cloned()
    }
}

impl StoredSchema {
    pub(crate) fn to_json(&self) -> Value {
        let document: Value = serde_json::from_str(&self.document).unwrap_or_default();
        serde_json::from_str(document[SCHEMA_MEMBER].as_str().unwrap_or_default()).unwrap_or_default()
    }

    /// Returns `None` for a schema that only a newer version can use. This node ignores it, as older ones ignore all schemas.
    pub(crate) async fn compiled(&self, collection: &str) -> Result<Option<Arc<dyn SchemaCheck>>, JoinError> {
        let compile = || async move {
            let schema = self.to_json();
            let compiled = spawn_blocking(move || CompiledSchema::new(&schema)).await?;
            if let Err(error) = &compiled {
                tracing::warn!(
                    collection,
                    cause = error.to_string(),
                    "This node ignores a schema; upgrade it"
                );
            }
            Ok::<_, JoinError>(
                compiled.ok().map(|schema| Arc::new(LibraryCheck(schema)) as Arc<dyn SchemaCheck>),
            )
        };
        self.compiled.get_or_try_init(compile).await.cloned()
    }
}

impl Node {
    /// Returns the JSON Schemas by collection.
    ///
    /// # Errors
    /// When the caller is no admin.
    pub fn schemas(&self) -> Result<BTreeMap<String, Value>, Denial> {
        self.check_admin()?;
        let all = self.shared().changes.schemas.0.borrow().clone();
        Ok(all.into_iter().map(|(collection, schema)| (collection, schema.to_json())).collect())
    }

    /// Returns the schema that the writer must check for a write of the caller.
    pub(crate) async fn schema_guard(&self, collection: &str) -> Result<Option<SchemaGuard>, WriteError> {
        let Some(stored) = self.shared().changes.schemas.get(collection) else { return Ok(None) };
        // Boxed, so that the futures of all other writes stay small.
        let check = Box::pin(stored.compiled(collection)).await.map_err(|_| WriteError::Stopped)?;
        let may_read = self.principal().is_none() || self.readable(collection).is_ok();
        Ok(check.map(|check| SchemaGuard { check, may_read }))
    }
}
