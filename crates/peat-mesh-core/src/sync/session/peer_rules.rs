//! The access rules that a peer has confirmed, and so no longer gets with documents.

use std::collections::HashMap;

use crate::id::DocId;
use crate::index::fingerprints::HeadsHash;
use crate::limits;
use crate::read::RuleCopy;
use crate::wire::Frame;

/// Marks the requests for acks of rules. Those for callers are counted from 1.
const ACK_OF_RULE: u64 = 1 << 63;

/// What a peer has of the rules of this node.
#[derive(Debug, Default)]
pub(crate) struct PeerRules {
    confirmed: HashMap<DocId, HeadsHash>,
    /// The last request for an ack of each rule.
    asked: HashMap<DocId, (u64, HeadsHash)>,
    last_ack: u64,
}

impl PeerRules {
    /// Returns whether the peer has all these rules on disk.
    pub(crate) fn has_all(&self, rules: &[RuleCopy]) -> bool {
        rules.iter().all(|rule| self.confirmed.get(&rule.doc) == Some(&HeadsHash::of(&rule.heads)))
    }

    /// Returns the request for an ack of a rule that was just sent; `None` if the peer has got that request already.
    pub(crate) fn request(&mut self, rule: &RuleCopy) -> Option<Frame> {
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
    pub(crate) fn confirmed(&mut self, id: u64) -> bool {
        let asked = self.asked.iter().find(|(_, (asked, _))| *asked == id);
        if let Some((doc, (_, state))) = asked {
            self.confirmed.insert(doc.clone(), *state);
        }
        id & ACK_OF_RULE != 0
    }
}
