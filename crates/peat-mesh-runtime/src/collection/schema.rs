//! The JSON Schema of a collection, and the documents that do not fit it.

use std::time::{Duration, Instant};

use peat_mesh_core::DocId;
use peat_mesh_core::memory::{text_work_bytes, with_memory};
use peat_mesh_core::schema::{SCHEMAS, SchemaCheck, SchemaViolation};
use peat_mesh_core::write::{WriteOp, WriteRequest};
use peat_mesh_schema::CompiledSchema;
use serde_json::{Map, Value};
use tokio::task::spawn_blocking;

use super::{Collection, Page};
use crate::error::{ReadError, WriteError};
use crate::node::schemas::SCHEMA_MEMBER;

/// Most documents that are checked for one page.
const CHECKED_COUNT_MAX: usize = 1_000;
/// Most documents of a page.
const UNFIT_COUNT_MAX: usize = 100;
/// A page ends with the document that it checks after this time.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);

/// A document that does not fit the schema of its collection.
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
    /// The documents that do not fit, sorted by id. Even if there are none, later pages can have some.
    pub documents: Vec<UnfitDocument>,
    /// Number of documents that were checked for this page.
    pub checked: u64,
    /// The id after which the next page starts. `None`: this was the last page.
    pub next: Option<String>,
}

impl<T> Collection<T> {
    /// Sets a JSON Schema, such as `{"required":["name"]}`, on all nodes. A write that adds a violation then fails with
    /// [`WriteError::Unfit`]. Stored documents stay, and changes of peers are never refused. Returns whether the schema has changed.
    ///
    /// # Errors
    /// When the caller is no admin, or the schema is not valid or cannot be written.
    pub async fn set_schema(&self, schema: &Value) -> Result<bool, WriteError> {
        let doc = self.schema_address()?;
        let copy = schema.clone();
        spawn_blocking(move || CompiledSchema::new(&copy).map(drop))
            .await
            .map_err(|_| WriteError::Stopped)??;
        let content = Map::from_iter([(SCHEMA_MEMBER.to_owned(), schema.to_string().into())]);
        Ok(self.node.write(WriteRequest::of_client(doc, WriteOp::Put(content))).await?.seq.is_some())
    }

    /// Deletes the schema.
    ///
    /// # Errors
    /// When the caller is no admin, there is no schema, or the change cannot be written.
    pub async fn delete_schema(&self) -> Result<(), WriteError> {
        let request = WriteRequest::of_client(self.schema_address()?, WriteOp::Delete);
        self.node.write(request).await.map(drop)
    }

    /// Returns the schema; `None` if there is none.
    ///
    /// # Errors
    /// When the caller is no admin.
    pub fn schema(&self) -> Result<Option<Value>, ReadError> {
        self.node.check_admin()?;
        Ok(self.node.shared().changes.schemas.get(&self.name).map(|stored| stored.to_json()))
    }

    /// Finds the documents of this node that do not fit the schema. `after` is [`UnfitPage::next`] of the page before. Returns `None`
    /// if there is no schema that this version can use.
    ///
    /// # Errors
    /// When the caller is no admin, or the store cannot be read.
    pub async fn check_schema(&self, after: Option<String>) -> Result<Option<UnfitPage>, ReadError> {
        self.node.check_admin()?;
        let Some(stored) = self.node.shared().changes.schemas.get(&self.name) else { return Ok(None) };
        let Some(schema) = stored.compiled(&self.name).await.map_err(|_| ReadError::Stopped)? else {
            return Ok(None);
        };
        let listed = self.list_json().after(after).limit(CHECKED_COUNT_MAX).await?;
        spawn_blocking(move || Some(check(&*schema, listed))).await.map_err(|_| ReadError::Stopped)
    }

    fn schema_address(&self) -> Result<DocId, WriteError> {
        self.node.check_admin()?;
        if self.name.starts_with('_') {
            return Err(WriteError::ReadOnly(DocId::new(&self.name, SCHEMA_MEMBER)?));
        }
        Ok(DocId::new(SCHEMAS, &self.name)?)
    }
}

fn check(schema: &dyn SchemaCheck, listed: Page<String>) -> UnfitPage {
    let until = Instant::now() + PAGE_TIME_MAX;
    let mut page = UnfitPage { documents: Vec::new(), checked: 0, next: listed.next };
    for document in &listed.documents {
        let json = document.as_str();
        let violations = with_memory(text_work_bytes(json.as_bytes()), || schema.added(None, json));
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
