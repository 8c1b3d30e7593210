//! Gives a leaf's document the version of its hub, which lacks some of its changes. The store keeps the replaced content.

use data_encoding::HEXLOWER;
use serde_json::Map;

use super::batch::CommitDraft;
use super::cache::Cache;
use super::repeated::unchanged;
use super::{Committed, JsonSnapshot, ParsedDocument, WriteError, WriteOp, WriteRequest};
use crate::document::{Document, takes_long};
use crate::heads::Heads;
use crate::id::{DocId, EndpointId};
use crate::index::fingerprints::Summary;
use crate::panics;
use crate::settings::SettingKind;
use crate::store::{ChunkWrite, StoredDocument};

/// The collection with the orders to drop what a leaf is ahead by. Hubs read only the ids.
const DROPS: &str = SettingKind::Drop.collection();

/// Returns the address of the order for a leaf that is ahead by exactly these documents.
pub(crate) fn drop_id(leaf: EndpointId, ahead: Summary) -> DocId {
    DocId::from_checked(
        DROPS,
        &format!("{}:{}", HEXLOWER.encode(&leaf.0), HEXLOWER.encode(&ahead.fingerprint.0)),
    )
}

/// Returns the leaf that an order is for; `None` if `order` is another kind of document.
pub(crate) fn dropping_leaf(order: &DocId) -> Option<EndpointId> {
    let key = (order.collection() == DROPS).then(|| HEXLOWER.decode(order.prefix().as_bytes()))?;
    key.ok()?.try_into().ok().map(EndpointId)
}

/// Returns the write that makes a leaf drop what it has reported as ahead, at any hub and at any later time. It has no effect on a
/// leaf that is ahead by other documents then.
#[must_use]
pub fn drop_ahead(leaf: EndpointId, ahead: Summary) -> WriteRequest {
    WriteRequest::of_client(drop_id(leaf, ahead), WriteOp::Put(Map::new()))
}

/// What the replacements of one commit leave to do.
#[derive(Debug, Default)]
pub(super) struct Replacements {
    /// The content before.
    pub(super) contents: Vec<StoredDocument>,
    /// Tombstones that only tell readers of a dropped document, and then leave the store.
    pub(super) tombstones: Vec<(DocId, Heads)>,
}

impl Replacements {
    pub(super) fn keep(&mut self, doc: &DocId, heads: &Heads, json: Option<&str>) {
        let stored =
            |json: &str| StoredDocument { doc: doc.clone(), version: heads.version(), json: json.to_owned() };
        self.contents.extend(json.map(stored));
    }
}

impl CommitDraft<'_> {
    /// Returns the leaf's side of a merge with the version of its hub. The merged content lacks the values against which the hub has won.
    fn own_version(
        &self,
        doc: &DocId,
        merged: &Heads,
        of_hub: &Heads,
    ) -> Result<Option<(Heads, String)>, WriteError> {
        let own = merged.as_slice().iter().filter(|head| !of_hub.as_slice().contains(head));
        let own = Heads::new(own.copied().collect());
        if own.is_empty() || own == *merged {
            return Ok(None);
        }
        let chunks = self.chunks(doc)?;
        if !doc.is_setting() && chunks.iter().any(|chunk| takes_long(chunk)) {
            self.defer(doc)?;
        }
        let read = || {
            let earlier = Document::load(chunks.iter().map(|chunk| &chunk[..]), self.actor)?.up_to(&own)?;
            (!earlier.is_deleted()).then(|| earlier.to_json()).transpose()
        };
        let json = panics::caught(read).and_then(|json| json.map_err(|error| error.to_string()));
        Ok(json.map_err(|reason| WriteError::Damaged { doc: doc.clone(), reason })?.map(|json| (own, json)))
    }

    /// Replaces a document with history, if it still has the `expected` heads.
    pub(super) fn replace(
        &mut self,
        cache: &mut Cache,
        request: &WriteRequest,
        expected: &Heads,
    ) -> Result<Committed, WriteError> {
        let doc = &request.doc;
        let before = self.json(doc)?;
        let present = match self.writes.iter().rfind(|write| write.doc == *doc) {
            Some(write) => write.heads.clone(),
            None => self.store.record(doc)?.map_or_else(Heads::none, |record| record.heads),
        };
        if present != *expected {
            return Ok(unchanged(present, before.is_none()));
        }
        let ParsedDocument { heads, json, new, .. } =
            if let WriteOp::MergeParsed { prepared, .. } = &request.work {
                prepared.clone()
            } else {
                // It has no common history with the document. So even if a crash leaves it behind, it deletes no later import.
                let mut tombstone = Document::new(self.actor);
                tombstone.put(&Map::new(), self.now_ms).map_err(|error| request.refused(&error))?;
                tombstone.delete(self.now_ms);
                self.replaced.tombstones.push((doc.clone(), tombstone.heads()));
                ParsedDocument { heads: tombstone.heads(), json: None, new: tombstone.save(), plain: None }
            };
        let mut keys = self.present_keys(doc, before.as_deref())?;
        keys.conflict_files = self.files_in(doc, std::slice::from_ref(&new))?.unwrap_or_default();
        match self.own_version(doc, expected, &heads)? {
            Some((own, json)) => self.replaced.keep(doc, &own, Some(&json)),
            None => self.replaced.keep(doc, expected, before.as_deref()),
        }
        let created = before.is_none() && json.is_some();
        let committed = Committed { created, new: new.clone(), ..unchanged(heads.clone(), json.is_none()) };
        let mut content = JsonSnapshot::new(before.as_deref(), expected);
        let seq = self.write(request, heads, json, ChunkWrite::Replace(new), &mut keys, &mut content);
        cache.take(doc);
        self.unload(doc);
        Ok(Committed { seq: Some(seq), ..committed })
    }
}
