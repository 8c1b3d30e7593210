//! Indexes that applications define for a collection.

use peat_mesh_core::id::row_keyspace;
use peat_mesh_core::index::Index;
use peat_mesh_core::limits::INDEXES_COUNT_MAX;
use peat_mesh_core::query::definition::Definition;
use peat_mesh_core::store::BuildProgress;
use peat_mesh_core::write::{WriteOp, WriteRequest};
use serde_json::Value;

use super::Collection;
use crate::error::{ReadError, WriteError};

/// An index of a collection, and this node's progress in building it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct IndexInfo {
    /// The name of the index.
    pub name: String,
    /// The definition, such as `{"fields":["doc.country"]}`.
    pub definition: Value,
    /// Whether this node has indexed all documents. Queries use only complete indexes.
    pub is_complete: bool,
    /// The fraction of the documents that this node has indexed, from 0 to 1.
    pub progress: f64,
    /// Why this node does not build the index, or `None` if it does.
    pub problem: Option<String>,
    /// Why the index helps fewer queries than its definition suggests, and how to fix that. The warning is
    /// based on a sample of the documents.
    pub warning: Option<String>,
}

impl<T> Collection<T> {
    /// Defines an index, which makes some [filters](crate::Filter) fast, and returns whether the definition
    /// is new or has changed.
    ///
    /// The definition replicates to all nodes, and each node builds its own index in the background. There
    /// are three kinds:
    ///
    /// - `{"fields":["doc.country","doc.elevation_ft"]}` is for comparisons. A field can be `timestamp(doc.at)` or `fold(doc.name)`,
    ///   or a path through a list: `doc.lines.sku` speeds up `doc.lines.exists(l, l.sku == 'x')`.
    /// - `{"geo":"doc.position"}` is for `distance` and `within`.
    /// - `{"text":["doc.name","doc.city"]}` is for `search`.
    ///
    /// # Errors
    /// Fails if the definition is not valid or cannot be written, or there are already 256 other indexes
    /// across all collections.
    pub async fn define_index(&self, name: &str, definition: &Value) -> Result<bool, WriteError> {
        self.node.check_admin()?;
        let definition = Definition::new(&self.name, name, definition)?;
        let doc = Definition::address(&self.name, name)?;
        let work = WriteOp::Put(definition.to_document());
        let committed = self.node.write(WriteRequest::of_client(doc, work)).await?;
        Ok(committed.seq.is_some())
    }

    /// Deletes an index on all nodes.
    ///
    /// # Errors
    /// Fails if there is no such index, or the change cannot be written.
    pub async fn delete_index(&self, name: &str) -> Result<(), WriteError> {
        self.node.check_admin()?;
        let doc = Definition::address(&self.name, name)?;
        self.node.write(WriteRequest::of_client(doc, WriteOp::Delete)).await?;
        Ok(())
    }

    /// Returns the indexes of this collection.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn indexes(&self) -> Result<Vec<IndexInfo>, ReadError> {
        self.node.check_admin()?;
        let collection = self.name.clone();
        self.node
            .read(move |store| {
                let states = store.index_states()?;
                let documents_count = store.list(&collection, None, 0)?.count
                    + store.list(&row_keyspace(&collection), None, 0)?.count;
                let last_built = Definition::last_built(store)?;
                let info = |definition: Definition| {
                    let address = Definition::address(&collection, definition.names().1).ok();
                    let is_beyond =
                        address.zip(last_built.as_deref()).is_some_and(|(doc, last)| doc.key() > last);
                    let is_same = |state: &&_| is_state_of(&definition, state);
                    let progress = states.iter().find(is_same).map(|state| &state.progress);
                    let done = match progress {
                        Some(BuildProgress::Complete) => 1.0,
                        Some(BuildProgress::Indexing(_, count)) if documents_count > 0 => {
                            (*count as f64 / documents_count as f64).min(1.0)
                        }
                        _ => 0.0,
                    };
                    Ok(IndexInfo {
                        name: definition.names().1.to_owned(),
                        definition: definition.to_json(),
                        is_complete: progress == Some(&BuildProgress::Complete),
                        progress: done,
                        problem: is_beyond
                            .then(beyond_limit)
                            .or_else(|| store.build_problem(definition.name(), definition.version())),
                        warning: definition.warning(store)?,
                    })
                };
                Definition::list(store, Some(&collection))?.into_iter().map(info).collect()
            })
            .await
    }
}

fn beyond_limit() -> String {
    format!(
        "not built, because all collections together have more than {INDEXES_COUNT_MAX} indexes; nodes build the first ones by \
         collection and name, so delete another index"
    )
}

fn is_state_of(definition: &Definition, state: &peat_mesh_core::store::IndexState) -> bool {
    state.name == definition.name() && state.version == definition.version()
}
