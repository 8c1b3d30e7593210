//! The schemas that this node has. The first write that needs one compiles it, so neither a start nor the writer waits for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use peat_mesh_core::access::{Denial, for_each_setting};
use peat_mesh_core::memory::{text_work_bytes, with_memory};
use peat_mesh_core::schema::{SCHEMA_MEMBER, SCHEMAS, SchemaCheck, SchemaGuard, SchemaViolation};
use peat_mesh_core::store::Store;
use peat_mesh_schema::{CompiledSchema, SchemaReview};
use serde_json::Value;
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinError;

use super::Node;
use crate::error::WriteError;
use crate::tasks::spawn_blocking;

/// The member that is true if the schema has today's meaning. Only a schema for which that differs from version 0.4 has it, so that
/// setting any other one again changes nothing.
pub(crate) const STRICT_MEMBER: &str = "strict";

/// Returns whether a document of the collection with the schemas has today's meaning, where version 0.4 has another.
pub fn is_strict_schema(document: &Value) -> bool {
    document[STRICT_MEMBER] == true
}

/// The schemas by collection.
#[derive(Debug, Default)]
pub(crate) struct KnownSchemas(watch::Sender<BTreeMap<String, Arc<StoredSchema>>>);

#[derive(Debug)]
pub(crate) struct StoredSchema {
    /// The JSON of its document.
    document: String,
    /// Has `None` if this version cannot use the schema.
    compiled: OnceCell<Option<Arc<ActiveSchema>>>,
}

/// The schema with which this node checks the writes to a collection.
#[derive(Debug)]
pub struct ActiveSchema(pub CompiledSchema);

impl ActiveSchema {
    /// Returns the violations that a put of `after` adds to `before`. Blocks, maybe for seconds.
    pub fn violations(&self, before: Option<&str>, after: &str) -> Vec<SchemaViolation> {
        let bytes =
            text_work_bytes(after.as_bytes()) + before.map_or(0, |json| text_work_bytes(json.as_bytes()));
        with_memory(bytes, || self.added(before, after))
    }
}

impl SchemaCheck for ActiveSchema {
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

    pub(crate) fn is_strict(&self) -> bool {
        is_strict_schema(&serde_json::from_str(&self.document).unwrap_or_default())
    }

    /// Returns `None` for a schema that only a newer version can use. This node ignores it.
    pub(crate) async fn compiled(&self, collection: &str) -> Result<Option<Arc<ActiveSchema>>, JoinError> {
        let compile = || async move {
            let (schema, is_strict) = (self.to_json(), self.is_strict());
            let (compiled, is_lenient) = spawn_blocking(move || match is_strict {
                true => (CompiledSchema::new(&schema), false),
                false => (CompiledSchema::lenient(&schema), SchemaReview::new(&schema).has_become_stricter),
            })
            .await?;
            if is_lenient {
                tracing::warn!(collection, "A schema checks less than it says: {}", SchemaReview::LENIENT);
            }
            if let Err(error) = &compiled {
                tracing::warn!(
                    collection,
                    cause = error.to_string(),
                    "This node ignores a schema; upgrade it"
                );
            }
            Ok::<_, JoinError>(compiled.ok().map(|schema| Arc::new(ActiveSchema(schema))))
        };
        self.compiled.get_or_try_init(compile).await.cloned()
    }
}

impl Node {
    /// Returns the JSON Schemas by collection.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn schemas(&self) -> Result<BTreeMap<String, Value>, Denial> {
        self.check_admin()?;
        let all = self.shared().changes.schemas.0.borrow().clone();
        Ok(all.into_iter().map(|(collection, schema)| (collection, schema.to_json())).collect())
    }

    /// Returns the schema that the writer must check for a write of the caller.
    pub(crate) async fn schema_guard(
        &self,
        collection: &str,
        may_read: bool,
    ) -> Result<Option<SchemaGuard>, WriteError> {
        let Some(stored) = self.shared().changes.schemas.get(collection) else { return Ok(None) };
        // Boxed, so that the futures of all other writes stay small.
        let check = Box::pin(stored.compiled(collection)).await.map_err(|_| WriteError::Stopped)?;
        Ok(check.map(|check| SchemaGuard { check, may_read }))
    }
}
