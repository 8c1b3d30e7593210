//! The files that documents reference, with the names that the documents give them.

use std::cell::RefCell;
use std::collections::hash_map::{Entry, HashMap};

use peat_mesh_core::DocId;
use peat_mesh_core::access::Denial;
use peat_mesh_core::index::blob_refs;
use peat_mesh_core::memory::with_parsed;
use peat_mesh_core::query::QueryError;
use peat_mesh_core::store::{IndexRange, IndexRow, Store};
use serde_json::Value;

use super::in_time;
use crate::BlobHash;
use crate::error::ReadError;
use crate::node::Node;

/// Rows of the index in one read.
const ROWS_COUNT_MAX: usize = 256;
/// Most references that one request keeps in memory, so that it parses a document with many files only once.
const CACHED_COUNT_MAX: usize = 16 * 1024;
/// Longer names and media types are cut, in bytes.
const TEXT_BYTES_MAX: usize = 255;
/// The error after the time limit of a query. It has no count, which would include hidden documents.
const STOPPED: ReadError = ReadError::Query(QueryError::Stopped { documents_read: None, index: None });

/// A document's reference to a blob. The name, type and size are taken from the document.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attachment {
    /// The hash of the blob. The blob itself may not be on this node.
    pub hash: BlobHash,
    /// The document with the reference.
    pub doc: DocId,
    /// The name of the file.
    pub name: Option<String>,
    /// The media type, such as `image/png`.
    pub media_type: Option<String>,
    /// The size, in bytes.
    pub size: Option<u64>,
}

impl Node {
    /// Returns up to `limit` attachments whose name contains `name`, ignoring case.
    ///
    /// Only documents that the caller can read are searched. The result is sorted by hash and document, and
    /// starts after `after`.
    ///
    /// # Errors
    /// Fails if the store cannot be read, or the search exceeds the time limit for queries.
    pub async fn attachments(
        &self,
        name: &str,
        after: Option<(BlobHash, DocId)>,
        limit: usize,
    ) -> Result<Vec<Attachment>, ReadError> {
        let range = after.map_or_else(IndexRange::all, |(hash, doc)| {
            IndexRange::all().after(&IndexRow { key: hash.0.into(), doc })
        });
        let search = AttachmentSearch { node: self.clone(), name: name.to_lowercase(), limit };
        in_time(self, move |store, may_continue| {
            let may_continue = RefCell::new(may_continue);
            Ok(search.run(store, range.clone(), &|| may_continue.borrow_mut()(0)))
        })
        .await?
    }
}

struct AttachmentSearch {
    node: Node,
    /// A part of the name, in lower case.
    name: String,
    limit: usize,
}

impl AttachmentSearch {
    fn run(
        &self,
        store: &dyn Store,
        mut range: IndexRange,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<Vec<Attachment>, ReadError> {
        let (mut found, mut cached, mut cached_count) = (Vec::new(), HashMap::new(), 0);
        loop {
            let rows = store.index_rows(blob_refs::NAME, &range, ROWS_COUNT_MAX)?;
            let Some(last) = rows.last() else { return Ok(found) };
            range = range.after(last);
            for row in rows {
                if found.len() >= self.limit {
                    return Ok(found);
                }
                if !may_continue() {
                    return Err(STOPPED);
                }
                if cached_count > CACHED_COUNT_MAX {
                    (cached, cached_count) = (HashMap::new(), 0);
                }
                let matching = match cached.entry(row.doc) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        let matching = self.matching(store, entry.key(), may_continue)?;
                        cached_count += matching.len() + 1;
                        entry.insert(matching)
                    }
                };
                found.extend(matching.iter().find(|one| one.hash.0[..] == *row.key).cloned());
            }
        }
    }

    /// Returns the attachments of a document that have the name; none if the caller cannot read the document.
    fn matching(
        &self,
        store: &dyn Store,
        doc: &DocId,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<Vec<Attachment>, ReadError> {
        let mut found = Vec::new();
        // The index also has the documents that are aside.
        if doc.is_row() != self.node.shared().changes.has_rows(doc.collection()) {
            return Ok(found);
        }
        let (readable, stored) = match self.node.with_rule(store, doc) {
            Ok((readable, Some(stored))) => (readable, stored),
            Ok((_, None))
            | Err(ReadError::Denied(
                Denial::Read { .. } | Denial::NotTaken { .. } | Denial::OtherPart { .. },
            )) => {
                return Ok(found);
            }
            Err(error) => return Err(error),
        };
        let search = || {
            let content: Value = serde_json::from_str(&stored.json).unwrap_or_default();
            if readable.map_or(Some(true), |rule| rule.matches_while(doc.key(), &content, may_continue))? {
                add_references(doc, &content, &mut found);
            }
            Some(())
        };
        with_parsed(&stored.json, search).ok_or(STOPPED)?;
        found.retain(|one| one.name.as_deref().unwrap_or_default().to_lowercase().contains(&self.name));
        Ok(found)
    }
}

fn add_references(doc: &DocId, value: &Value, found: &mut Vec<Attachment>) {
    let text = |name: &str| {
        value[name].as_str().map(|text| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned())
    };
    if let Some(hash) = value["$blob"].as_str().and_then(|hash| hash.parse().ok()) {
        let size = value["size"].as_u64();
        found.push(Attachment { hash, doc: doc.clone(), name: text("name"), media_type: text("type"), size });
    }
    match value {
        Value::Array(items) => items.iter().for_each(|item| add_references(doc, item, found)),
        Value::Object(members) => members.values().for_each(|member| add_references(doc, member, found)),
        _ => {}
    }
}
