//! Access rules that cross a session together with documents.
//!
//! No node may show a document before it has the rule that the sender had. So each frame with documents also has the rules of
//! their collections, until the peer has confirmed that these are on its disk. The peer commits both together. This also holds for
//! gossip, whose receivers confirm nothing: there, each frame has the rules.
//!
//! Documents of older nodes come without rules, see [`checks`].

pub(super) mod checks;
mod links;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use bytes::{Bytes, BytesMut};

use super::session::Session;
use crate::access::{RULES, TOKENS};
use crate::document::{ActorId, Document};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::{Fingerprints, HeadsHash};
use crate::limits;
use crate::read::RuleCopy;
use crate::store::{Store, StoreError};
use crate::wire::Frame;

/// Marks the requests for acks of rules. Those for callers are counted from 1.
const ACK_OF_RULE: u64 = 1 << 63;

/// The rules of this node, by collection.
#[derive(Debug, Default)]
pub(super) struct Rules {
    /// `None` for rules that are too large to be in memory.
    copies: BTreeMap<Box<str>, Option<RuleCopy>>,
    /// Whether documents are sent without rules.
    pub(super) are_omitted: bool,
}

impl Rules {
    pub(super) fn load(store: &dyn Store) -> Result<Self, StoreError> {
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
    pub(super) fn committed(&mut self, doc: &DocId, heads: &Heads, new: Option<&Bytes>) {
        if self.are_omitted {
            return;
        }
        let old = self.copies.insert(doc.key().into(), None);
        let rule = match (old, new) {
            (None, Some(new)) => Some(new.clone()),
            (Some(Some(old)), Some(new)) => Some([&old.chunks[..], new].concat().into()),
            _ => None,
        };
        let rule = rule.map(|chunks| RuleCopy { doc: doc.clone(), heads: heads.clone(), chunks });
        self.copies.insert(doc.key().into(), rule.and_then(compact));
    }

    /// Returns whether new changes of a peer can come without a rule that the peer has.
    pub(super) fn may_be_missing(&self, session: &Session, fingerprints: &Fingerprints) -> bool {
        !session.hello.sends_rules()
            && !self.are_omitted
            && (may_have_rules(fingerprints) || session.reconciler.equal_at_ms().is_none())
    }

    /// Returns whether this node has exactly these changes of a rule.
    pub(super) fn has(&self, doc: &DocId, chunks: &Bytes) -> bool {
        let rule = self.copies.get(doc.key()).and_then(Option::as_ref);
        doc.collection() == RULES && rule.is_some_and(|rule| rule.chunks == *chunks)
    }

    /// Returns the rules of the collections of these documents; `None` if one of them is too large to be in memory.
    pub(super) fn of(&self, documents: &[(DocId, Bytes)]) -> Option<Vec<RuleCopy>> {
        let mut found: Vec<RuleCopy> = Vec::new();
        // Rules that are being committed together with documents.
        let new: Vec<_> = documents.iter().filter(|(doc, _)| doc.collection() == RULES).collect();
        if self.copies.is_empty() && new.is_empty() || self.are_omitted {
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

/// Returns whether the formation restricts clients, as far as this node knows.
fn may_have_rules(fingerprints: &Fingerprints) -> bool {
    [RULES, TOKENS].iter().any(|name| fingerprints.has_collection(name))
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

/// What a peer has of the rules of this node.
#[derive(Debug, Default)]
pub(super) struct PeerRules {
    confirmed: HashMap<DocId, HeadsHash>,
    /// The last request for an ack of each rule.
    asked: HashMap<DocId, (u64, HeadsHash)>,
    last_ack: u64,
}

impl PeerRules {
    /// Returns whether the peer has all these rules on disk.
    pub(super) fn has_all(&self, rules: &[RuleCopy]) -> bool {
        rules.iter().all(|rule| self.confirmed.get(&rule.doc) == Some(&HeadsHash::of(&rule.heads)))
    }

    /// Returns the request for an ack of a rule that was just sent; `None` if the peer has got that request already.
    fn request(&mut self, rule: &RuleCopy) -> Option<Frame> {
        let state = HeadsHash::of(&rule.heads);
        let is_asked = self.asked.get(&rule.doc).is_some_and(|(_, asked)| *asked == state);
        if is_asked || rule.heads.is_empty() || rule.heads.as_slice().len() > limits::HEADS_COUNT_MAX {
            return None;
        }
        self.last_ack += 1;
        let id = ACK_OF_RULE | self.last_ack;
        self.asked.insert(rule.doc.clone(), (id, state));
        Some(Frame::Confirm { id, doc: rule.doc.clone(), heads: rule.heads.clone() })
    }

    /// Records an ack. Returns whether it is for a rule.
    pub(super) fn confirmed(&mut self, id: u64) -> bool {
        let asked = self.asked.iter().find(|(_, (asked, _))| *asked == id);
        if let Some((doc, (_, state))) = asked {
            self.confirmed.insert(doc.clone(), *state);
        }
        id & ACK_OF_RULE != 0
    }
}
