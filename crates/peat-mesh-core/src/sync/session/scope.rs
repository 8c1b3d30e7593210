//! Scopes: which collections can cross a session, and which documents both ends compare.
//!
//! A node with a scope for a peer sends it right after the handshake, and then waits for the peer's scope. A collection
//! can go in one direction if one end sends it and the other end receives it. Both ends compare the documents that can
//! go in at least one direction.
//!
//! If a collection only goes in one direction, the receiver can have more than the sender, see `mirror`. The receiver requests
//! each version of such a document at most once a minute, unless its store has failed, or the sender offers it again without having
//! answered.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;

use super::reconcile::{ReconcileReply, versions};
use super::role::SessionRole;
use crate::id::DocId;
use crate::index::fingerprints::{Fingerprints, HeadsHash, IdHash};
use crate::limits;
use crate::scope::{Collections, Scope};
use crate::wire::Digest;

/// Time after which the same version of a document can be requested again, in milliseconds.
const ASK_AGAIN_MS: u64 = 60_000;

/// The collections that can cross a session.
#[derive(Debug)]
pub(crate) enum AgreedScope {
    /// All collections. No end has sent a scope.
    Open,
    /// None yet. This node has sent its scope and waits for the peer's scope.
    Asked(Scope),
    /// The collections that both scopes allow.
    Bound(Bounds),
}

/// The collections that both ends allow.
#[derive(Debug)]
pub(crate) struct Bounds {
    /// Collections that this node sends.
    out: Collections,
    /// Collections that this node receives.
    into: Collections,
    /// Collections that both ends compare.
    compared: Collections,
    /// If a collection crosses in one direction only: what `compared` has of those that cross in both, of those that this node sends,
    /// and of those that it receives.
    parts: Option<Box<[Collections; 3]>>,
    /// Number of received documents that the scope excludes.
    refused: u64,
    refused_last: Option<DocId>,
    /// The last requested version of each document that this node only receives. For a row, also the version here then.
    asked: HashMap<IdHash, (Digest, Option<HeadsHash>)>,
    /// Those of them for which nothing has arrived since the request.
    unanswered: HashSet<IdHash>,
    asked_since_ms: u64,
}

impl Bounds {
    fn new(
        now_ms: u64,
        mine: &Scope,
        theirs: &Scope,
        settings: Option<BTreeSet<String>>,
        paused: &BTreeSet<String>,
        role: SessionRole,
    ) -> Self {
        let (out, into) = (mine.send.and(&theirs.receive), mine.receive.and(&theirs.send));
        let compared = out.or(&into);
        let (sent, received) = match role {
            SessionRole::Peers => (out.clone(), into.clone()),
            // A leaf needs no mirror, see `ahead`.
            SessionRole::ToHub => (compared.clone(), into.clone()),
            SessionRole::ToLeaf => (out.clone(), compared.clone()),
        };
        let complete = |set: Collections| match &settings {
            Some(settings) if !paused.is_empty() => {
                let set = Collections::Except(Box::new(set), paused.clone());
                Collections::WithSettings(Box::new(set), settings.clone())
            }
            Some(settings) => Collections::WithSettings(Box::new(set), settings.clone()),
            None => set,
        };
        let is_one_way = sent != compared || received != compared;
        let parts = is_one_way.then(|| Box::new([sent.and(&received), sent, received].map(&complete)));
        Self {
            out: complete(out),
            into: complete(into),
            compared: complete(compared),
            parts,
            refused: 0,
            refused_last: None,
            asked: HashMap::new(),
            unanswered: HashSet::new(),
            asked_since_ms: now_ms,
        }
    }
}

impl AgreedScope {
    /// Processes the peer's scope. Returns this node's scope if the peer does not have it yet. `settings`: those that cross, if
    /// not all do. `paused`: the collections that wait for a setting.
    ///
    /// # Errors
    /// The reason, if the peer has sent a scope before.
    pub(crate) fn agree(
        &mut self,
        now_ms: u64,
        theirs: &Scope,
        settings: Option<BTreeSet<String>>,
        paused: &BTreeSet<String>,
        role: SessionRole,
    ) -> Result<Option<Scope>, String> {
        let (mine, answer) = match self {
            Self::Asked(mine) => (mine.clone(), None),
            Self::Open => (Scope::ALL, Some(Scope::ALL)),
            Self::Bound(_) => return Err("a second scope on one connection".to_owned()),
        };
        *self = Self::Bound(Bounds::new(now_ms, &mine, theirs, settings, paused, role));
        Ok(answer)
    }

    /// Returns whether both ends know the collections, so that data can cross.
    pub(crate) fn is_settled(&self) -> bool {
        !matches!(self, Self::Asked(_))
    }

    pub(crate) fn may_send(&self, doc: &DocId) -> bool {
        match self {
            Self::Open => true,
            Self::Asked(_) => false,
            Self::Bound(bounds) => bounds.out.has(doc),
        }
    }

    pub(crate) fn may_receive(&self, doc: &DocId) -> bool {
        match self {
            Self::Open => true,
            Self::Asked(_) => false,
            Self::Bound(bounds) => bounds.into.has(doc),
        }
    }

    /// Returns the collections that both ends compare.
    pub(crate) fn compared(&self) -> &Collections {
        match self {
            Self::Bound(bounds) => &bounds.compared,
            _ => &Collections::All,
        }
    }

    /// Returns what both ends compare, without the collections that this node only receives, or only sends.
    pub(crate) fn compared_without(&self, only_received: bool, only_sent: bool) -> &Collections {
        let Self::Bound(Bounds { parts: Some(parts), compared, .. }) = self else { return self.compared() };
        match (only_received, only_sent) {
            (true, true) => &parts[0],
            (true, false) => &parts[1],
            (false, true) => &parts[2],
            (false, false) => compared,
        }
    }

    /// Returns whether this node receives a collection of which it sends nothing.
    pub(crate) fn has_only_received(&self) -> bool {
        self.compared_without(true, false) != self.compared()
    }

    /// Returns whether this node sends a collection of which it receives nothing.
    pub(crate) fn has_only_sent(&self) -> bool {
        self.compared_without(false, true) != self.compared()
    }

    /// Returns whether a document is in a collection or a partition that this node only receives.
    pub(crate) fn is_only_received(&self, doc: &DocId) -> bool {
        matches!(self, Self::Bound(Bounds { parts: Some(parts), into, .. }) if into.has(doc) && !parts[1].has(doc))
    }

    /// Returns whether a document is in a collection or a partition that this node only sends.
    pub(crate) fn is_only_sent(&self, doc: &DocId) -> bool {
        matches!(self, Self::Bound(Bounds { parts: Some(parts), out, .. }) if out.has(doc) && !parts[2].has(doc))
    }

    /// Returns the collections that this node sends.
    pub(crate) fn sent(&self) -> Collections {
        match self {
            Self::Open => Collections::All,
            Self::Asked(_) => Collections::none(),
            Self::Bound(bounds) => bounds.out.clone(),
        }
    }

    /// Returns the collections that this node receives; all until both ends know them.
    pub(crate) fn received(&self) -> Collections {
        if let Self::Bound(bounds) = self { bounds.into.clone() } else { Collections::All }
    }

    /// Returns a hash of the collections in both directions; 0 if all can cross. `None` until both ends know them.
    pub(crate) fn hash(&self) -> Option<u64> {
        match self {
            Self::Asked(_) => None,
            Self::Open | Self::Bound(Bounds { out: Collections::All, into: Collections::All, .. }) => Some(0),
            Self::Bound(Bounds { out, into, .. }) => {
                let hash = blake3::hash(format!("{out} {into}").as_bytes());
                // A frame has room for 63 bits.
                Some(u64::from_be_bytes(*hash.as_bytes().first_chunk()?) >> 1 | 1)
            }
        }
    }

    /// Returns the collections for status output. `None` without a scope.
    pub(crate) fn describe(&self) -> Option<String> {
        match self {
            Self::Open => None,
            Self::Asked(mine) => Some(format!("{mine}, waiting for the peer's scope")),
            Self::Bound(bounds) => Some(format!("send={} receive={}", bounds.out, bounds.into)),
        }
    }

    /// Returns an error for status output if the peer has sent documents that the scope excludes.
    pub(crate) fn complaint(&self) -> Option<String> {
        let Self::Bound(Bounds { refused, refused_last: Some(doc), into, .. }) = self else { return None };
        Some(format!(
            "dropped {refused} documents outside the scope, the last one was {doc}; allowed collections: {into}"
        ))
    }

    /// Removes received documents that the scope excludes. `may_return`: chunks may cross against the direction of their document.
    pub(crate) fn admit(&mut self, documents: &mut Vec<(DocId, Bytes)>, may_return: impl Fn(&[u8]) -> bool) {
        let Self::Bound(bounds) = self else {
            if !self.is_settled() {
                // Sent before the peer received the scope, so this is no violation. Reconciliation finds the documents
                // again.
                documents.clear();
            }
            return;
        };
        documents.retain(|(doc, chunks)| {
            let is_allowed = bounds.into.has(doc) || bounds.out.has(doc) && may_return(chunks);
            if !is_allowed {
                bounds.refused += 1;
                bounds.refused_last = Some(doc.clone());
            } else if !bounds.unanswered.is_empty() {
                bounds.unanswered.remove(&IdHash::of(doc));
            }
            is_allowed
        });
    }

    /// Removes everything from a reply that the scope excludes. Keeps the differences for which `is_left` is true.
    pub(crate) fn filter_reply(
        &mut self,
        now_ms: u64,
        fingerprints: &Fingerprints,
        theirs: &HashMap<IdHash, Digest>,
        reply: &mut ReconcileReply,
        is_left: impl Fn(&Self, &DocId) -> bool,
    ) {
        if matches!(self, Self::Open) {
            return;
        }
        // A row that the peer lacks can be one that the peer has deleted.
        reply.whole.retain(|doc| doc.is_row() || self.may_send(doc) || is_left(self, doc));
        let mut offers = Vec::new();
        reply.asks.retain(|doc| {
            let at = IdHash::of(doc);
            if is_left(self, doc) {
                return true;
            }
            if !self.may_receive(doc) {
                // Only the peer can request the document, so it gets this node's version.
                offers.push(at);
                return false;
            }
            // The request for a row tells the peer about a delete, and its answer can replace the row.
            let mine = fingerprints.state(doc).filter(|_| doc.is_row());
            self.may_send(doc)
                || self.is_worth_asking(now_ms, at, theirs.get(&at).map(|theirs| (*theirs, mine)))
        });
        reply.frames.extend(versions(fingerprints.of(self.compared()), offers));
    }

    /// Lets this node request each version again at once.
    pub(crate) fn forget_asked(&mut self) {
        if let Self::Bound(bounds) = self {
            bounds.asked.clear();
            bounds.unanswered.clear();
        }
    }

    /// Lets this node request a document again at once, because it has not sent the request or could not store the answer.
    pub(crate) fn forget_request(&mut self, doc: &DocId) {
        if let Self::Bound(bounds) = self {
            bounds.asked.remove(&IdHash::of(doc));
            bounds.unanswered.remove(&IdHash::of(doc));
        }
    }

    /// Returns whether this node has recently requested a document that it cannot send back.
    pub(crate) fn has_asked(&self, doc: &DocId) -> bool {
        matches!(self, Self::Bound(bounds) if bounds.asked.contains_key(&IdHash::of(doc)))
    }

    /// Returns whether a recent request has no answer. A leaf holds its answers back until it knows that its hub has space again.
    pub(crate) fn is_unanswered(&self, at: IdHash) -> bool {
        matches!(self, Self::Bound(bounds) if bounds.unanswered.contains(&at))
    }

    /// Returns whether this node requests a version of a document that it cannot send back, and notes that.
    pub(crate) fn is_worth_asking(
        &mut self,
        now_ms: u64,
        at: IdHash,
        versions: Option<(Digest, Option<HeadsHash>)>,
    ) -> bool {
        let (Self::Bound(bounds), Some(versions)) = (self, versions) else { return true };
        if now_ms >= bounds.asked_since_ms + ASK_AGAIN_MS
            || bounds.asked.len() >= limits::SCOPE_ASKED_COUNT_MAX
        {
            bounds.asked.clear();
            bounds.unanswered.clear();
            bounds.asked_since_ms = now_ms;
        }
        let is_new = bounds.asked.insert(at, versions) != Some(versions);
        if is_new {
            bounds.unanswered.insert(at);
        }
        is_new
    }
}
