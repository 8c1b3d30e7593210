//! Access rules that cross a session together with documents.
//!
//! No node may show a document before it has the rule that the sender had. So each frame with documents also has the rules of
//! their collections, until the peer has confirmed that these are on its disk. The peer commits both together. This also holds for
//! gossip, whose receivers confirm nothing: there, each frame has the rules.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use crate::access::RULES;
use crate::document::{ActorId, Document};
use crate::heads::Heads;
use crate::id::DocId;
use crate::limits;
use crate::read::RuleCopy;
use crate::store::{Store, StoreError};

/// The rules of this node, by collection.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// `None` for rules that are too large to be in memory.
    copies: BTreeMap<Box<str>, Option<RuleCopy>>,
}

impl Rules {
    pub(crate) fn load(store: &dyn Store) -> Result<Self, StoreError> {
        let mut collections = Vec::new();
        store.for_each_chunks(&format!("{RULES}/"), &mut |doc, _| {
            let is_rule = doc.collection() == RULES;
            if is_rule {
                collections.push(doc.key().to_owned());
            }
            is_rule
        })?;
        let mut rules = Self::default();
        for collection in collections {
            let rule = RuleCopy::read(store, &collection)?.and_then(compact);
            rules.copies.insert(collection.into(), rule);
        }
        Ok(rules)
    }

    /// Records a committed change of a rule. `new` has the changes that this node lacked; `None` if they are unknown.
    pub(crate) fn committed(&mut self, doc: &DocId, heads: &Heads, new: Option<&Bytes>) {
        let old = self.copies.insert(doc.key().into(), None);
        let rule = match (old, new) {
            (None, Some(new)) => Some(new.clone()),
            (Some(Some(old)), Some(new)) => Some([&old.chunks[..], new].concat().into()),
            _ => None,
        };
        let rule = rule.map(|chunks| RuleCopy { doc: doc.clone(), heads: heads.clone(), chunks });
        self.copies.insert(doc.key().into(), rule.and_then(compact));
    }

    /// Forgets a document that has left the store, if it is a rule.
    pub(crate) fn removed(&mut self, doc: &DocId) {
        if doc.collection() == RULES {
            self.copies.remove(doc.key());
        }
    }

    /// Returns whether this node has exactly these changes of a rule.
    pub(crate) fn has(&self, doc: &DocId, chunks: &Bytes) -> bool {
        let rule = self.copies.get(doc.key()).and_then(Option::as_ref);
        doc.collection() == RULES && rule.is_some_and(|rule| rule.chunks == *chunks)
    }

    /// Returns the rules of the collections of these documents; `None` if one of them is too large to be in memory.
    pub(crate) fn of(&self, documents: &[(DocId, Bytes)]) -> Option<Vec<RuleCopy>> {
        let mut found: Vec<RuleCopy> = Vec::new();
        // Rules that are being committed together with documents.
        let new: Vec<_> = documents.iter().filter(|(doc, _)| doc.collection() == RULES).collect();
        if self.copies.is_empty() && new.is_empty() {
            return Some(found);
        }
        for (doc, _) in documents {
            let collection = doc.collection();
            if found.iter().any(|rule| rule.doc.key() == collection) {
                continue;
            }
            let old = match self.copies.get(collection) {
                Some(rule) => Some(rule.as_ref()?),
                None => None,
            };
            let mut new = new.iter().filter(|(rule, _)| rule.key() == collection).peekable();
            let Some((doc, _)) = new.peek() else {
                found.extend(old.cloned());
                continue;
            };
            let mut chunks = BytesMut::from(old.map_or(&[][..], |rule| &rule.chunks));
            let doc = doc.clone();
            new.for_each(|(_, change)| chunks.extend_from_slice(change));
            // The new heads are unknown, so no peer can confirm them yet.
            found.push(RuleCopy { doc, heads: Heads::none(), chunks: chunks.freeze() });
        }
        Some(found)
    }
}

/// Replaces the changes of a rule by a snapshot if they are large. Returns `None` if that is too large, too.
fn compact(rule: RuleCopy) -> Option<RuleCopy> {
    if rule.chunks.len() <= limits::RULE_BYTES_MAX {
        return Some(rule);
    }
    // Nothing is written to this copy, so the actor is never used.
    let document = Document::load([&rule.chunks[..]], &ActorId::from([0; 16])).ok()?;
    let chunks = document.save();
    (chunks.len() <= limits::RULE_BYTES_MAX).then_some(RuleCopy { chunks, ..rule })
}
