//! Reads documents for a caller that has a copy of them, which can be newer than that of this node.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use peat_mesh_core::query::{self, MayContinue, QueryError};
use peat_mesh_core::store::{MemoryClaim, Store, StoredDocument};
use peat_mesh_core::{DocId, Version, panics, read};

use super::{Collection, Document, Filter, in_time};
use crate::error::ReadError;

/// Size of the documents after which a lookup ends, in bytes.
const LOOKUP_BYTES_TARGET: usize = 1024 * 1024;
/// Time after which a lookup ends, in milliseconds.
const LOOKUP_MS_TARGET: u64 = 500;

/// What a caller must do with its copy of a document. See [`Collection::lookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LookedUp {
    /// Replace the copy by this JSON text, which includes all changes that the caller has seen.
    Present(Document<String>),
    /// Remove the copy: the document is deleted, hidden, or does not match. Has the version, if the caller may know it.
    Absent(Option<Version>),
    /// Keep the copy: this node lacks changes that the caller has seen, or the id is outside its [prefixes](crate::Node::prefixes).
    Behind,
}

impl<T> Collection<T> {
    /// Reads documents by id, each with the versions that the caller has seen at other nodes. So the caller never goes back in time.
    ///
    /// Returns the results in the same order. If they are large or take long, it returns only the first ones, and at least one.
    ///
    /// # Errors
    /// When an id or the filter is not valid, or the store cannot be read.
    pub async fn lookup(
        &self,
        copies: Vec<(String, Vec<Version>)>,
        filter: Option<Filter>,
    ) -> Result<Vec<LookedUp>, ReadError> {
        let settings = self.node.shared().changes.current_settings();
        let (readable, wanted) =
            (self.node.readable(&self.name)?, filter.map(|filter| filter.parse(&self.node)).transpose()?);
        let copies = copies.into_iter().map(|(id, seen)| Ok((self.address(&id)?, seen)));
        let copies = copies.collect::<Result<Vec<_>, ReadError>>()?;
        let node = self.node.detached();
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let until = Instant::now() + Duration::from_millis(LOOKUP_MS_TARGET);
            let may_continue = RefCell::new(may_continue);
            let may_continue = || may_continue.borrow_mut()(0);
            let matches = |filter: &Option<query::Filter>, stored: &StoredDocument| {
                let Some(filter) = filter else { return Ok(true) };
                let matches = filter.matches_json_while(stored.doc.key(), &stored.json, &may_continue);
                matches.ok_or(QueryError::Stopped { documents_read: None, index: None })
            };
            let (mut states, mut bytes) = (Vec::new(), 0);
            for (doc, seen) in &copies {
                // The content is read last, so it is at least as new.
                let record = store.record(doc)?;
                let version = record.as_ref().map(|record| record.heads.version());
                // A row has no earlier versions that show what it includes.
                let has_all = doc.is_row()
                    || seen.iter().all(|seen| Some(seen) == version.as_ref())
                    || has_versions(store, doc, seen);
                states.push(match store.document(doc)? {
                    _ if !has_all || node.check_part(doc).is_err() => LookedUp::Behind,
                    None => LookedUp::Absent(version.filter(|_| readable.is_none())),
                    Some(stored) if !matches(&readable, &stored)? => LookedUp::Absent(None),
                    Some(stored) if !matches(&wanted, &stored)? => LookedUp::Absent(Some(stored.version)),
                    Some(stored) => {
                        bytes += stored.json.len();
                        store.claim(MemoryClaim::Kept(stored.json.len()))?;
                        LookedUp::Present(Document::text(stored))
                    }
                });
                if bytes >= LOOKUP_BYTES_TARGET || Instant::now() >= until {
                    break;
                }
            }
            Ok(states)
        };
        let states = in_time(&self.node, read).await?;
        self.node.check_rule_since(&settings, &self.name)?;
        Ok(states)
    }
}

/// Returns whether the history of a document has these versions. A history that cannot be read has none.
fn has_versions(store: &dyn Store, doc: &DocId, versions: &[Version]) -> bool {
    let check = || {
        read::with_history(store, doc, |history| {
            Ok(versions.iter().all(|version| history.has_version(version)))
        })
    };
    matches!(panics::caught(check), Ok(Ok(Some(true))))
}
