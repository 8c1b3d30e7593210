//! The JSON Schema of a collection, and the documents that do not fit it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use peat_mesh_core::DocId;
use peat_mesh_core::document::normalize;
use peat_mesh_core::schema::{SCHEMA_MEMBER, SCHEMAS, SchemaViolation};
use peat_mesh_core::write::{WriteOp, WriteRequest};
use peat_mesh_schema::{CompiledSchema, SchemaReview};
use serde_json::{Map, Value};

use super::{Collection, Page};
use crate::error::{ReadError, WriteError};
use crate::node::schemas::{ActiveSchema, STRICT_MEMBER};
use crate::tasks::spawn_blocking;

/// Most documents that are checked for one page.
const CHECKED_COUNT_MAX: usize = 1_000;
/// Most documents of a page.
const UNFIT_COUNT_MAX: usize = 100;
/// A page ends with the document that it checks after this time.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);

/// A document that does not match its collection's schema.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnfitDocument {
    /// The id within the collection.
    pub id: String,
    /// The first 100 violations, sorted by path.
    pub violations: Vec<SchemaViolation>,
}

/// The result of [`Collection::check_schema`] for a part of the collection.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnfitPage {
    /// The documents that do not match the schema, sorted by id. Even if this is empty, later pages can
    /// contain some.
    pub documents: Vec<UnfitDocument>,
    /// Number of documents that were checked for this page.
    pub checked: u64,
    /// The id after which the next page starts, or `None` if this is the last page.
    pub next: Option<String>,
}

/// How a schema is set.
#[derive(Debug, Clone, Copy, Default)]
pub struct SchemaChoices {
    /// Whether it keeps its meaning from version 0.4, as a restore or a copy needs.
    pub is_lenient: bool,
    /// Whether it is only checked.
    pub is_dry_run: bool,
}

impl<T> Collection<T> {
    /// Sets a JSON Schema, such as `{"required":["name"]}`, on all nodes, and returns whether the schema has
    /// changed.
    ///
    /// From then on, a write that adds a violation fails with [`WriteError::Unfit`]. Existing documents are
    /// kept, and changes from peers are never rejected.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the schema is not valid or cannot be written.
    pub async fn set_schema(&self, schema: &Value) -> Result<bool, WriteError> {
        Ok(self.set_schema_with(schema, SchemaChoices::default()).await?.0)
    }

    /// Returns whether the schema has changed, and its review.
    #[doc(hidden)]
    pub async fn set_schema_with(
        &self,
        schema: &Value,
        choices: SchemaChoices,
    ) -> Result<(bool, SchemaReview), WriteError> {
        let doc = self.schema_address()?;
        let mut schema = schema.clone();
        normalize(&mut schema).map_err(|error| WriteError::Type(serde::ser::Error::custom(error)))?;
        let copy = schema.clone();
        let reviewed = spawn_blocking(move || CompiledSchema::new(&copy).map(|_| SchemaReview::new(&copy)));
        let review = reviewed.await.map_err(|_| WriteError::Stopped)??;
        if choices.is_dry_run {
            return Ok((false, review));
        }
        let mut content = Map::from_iter([(SCHEMA_MEMBER.to_owned(), schema.to_string().into())]);
        if review.has_become_stricter && !choices.is_lenient {
            content.insert(STRICT_MEMBER.to_owned(), true.into());
        }
        let committed = self.node.write(WriteRequest::of_client(doc, WriteOp::Put(content))).await?;
        Ok((committed.seq.is_some(), review))
    }

    /// Deletes the schema.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, there is no schema, or the change cannot be written.
    pub async fn delete_schema(&self) -> Result<(), WriteError> {
        let request = WriteRequest::of_client(self.schema_address()?, WriteOp::Delete);
        self.node.write(request).await.map(drop)
    }

    /// Returns the schema, or `None` if there is none.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn schema(&self) -> Result<Option<Value>, ReadError> {
        self.node.check_admin()?;
        Ok(self.node.shared().changes.schemas.get(&self.name).map(|stored| stored.to_json()))
    }

    /// Returns whether the schema has today's meaning, where version 0.4 has another.
    #[doc(hidden)]
    pub fn has_strict_schema(&self) -> bool {
        self.node.shared().changes.schemas.get(&self.name).is_some_and(|stored| stored.is_strict())
    }

    /// Returns the schema that the writes of the caller must fit; `None` if there is none, or if the caller may not write.
    #[doc(hidden)]
    pub async fn active_schema(&self) -> Result<Option<Arc<ActiveSchema>>, ReadError> {
        let stored = self.node.shared().changes.schemas.get(&self.name);
        let Some(stored) = stored.filter(|_| self.node.writable(&self.name).is_ok()) else { return Ok(None) };
        stored.compiled(&self.name).await.map_err(|_| ReadError::Stopped)
    }

    /// Finds the documents on this node that do not match the schema.
    ///
    /// For `after`, pass [`UnfitPage::next`] of the previous page. The result is `None` if the collection has
    /// no schema that this version can use.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
    pub async fn check_schema(&self, after: Option<String>) -> Result<Option<UnfitPage>, ReadError> {
        self.node.check_admin()?;
        let Some(stored) = self.node.shared().changes.schemas.get(&self.name) else { return Ok(None) };
        let Some(schema) = stored.compiled(&self.name).await.map_err(|_| ReadError::Stopped)? else {
            return Ok(None);
        };
        let listed = self.list_json().after(after).limit(CHECKED_COUNT_MAX).await?;
        spawn_blocking(move || Some(check(&schema, listed))).await.map_err(|_| ReadError::Stopped)
    }

    fn schema_address(&self) -> Result<DocId, WriteError> {
        self.node.check_admin()?;
        if self.name.starts_with('_') {
            return Err(WriteError::ReadOnly(DocId::new(&self.name, SCHEMA_MEMBER)?));
        }
        Ok(DocId::new(SCHEMAS, &self.name)?)
    }
}

fn check(schema: &ActiveSchema, listed: Page<String>) -> UnfitPage {
    let until = Instant::now() + PAGE_TIME_MAX;
    let mut page = UnfitPage { documents: Vec::new(), checked: 0, next: listed.next };
    for document in &listed.documents {
        let violations = schema.violations(None, document.as_str());
        if !violations.is_empty() {
            page.documents.push(UnfitDocument { id: document.id().to_owned(), violations });
        }
        page.checked += 1;
        if page.documents.len() == UNFIT_COUNT_MAX || Instant::now() >= until {
            page.next = Some(document.id().to_owned());
            break;
        }
    }
    page
}
