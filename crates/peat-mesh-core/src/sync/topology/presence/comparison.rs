//! Presence on far sessions: each record crosses once between two sites.
//!
//! A record that the peer should get on another way is withheld, and so are all records on a new session. When the session
//! becomes the way for withheld records, this node offers their versions, and the peer requests those that it lacks.

use std::collections::BTreeSet;

use super::Presence;
use crate::id::{ConnId, EndpointId, NodeTag};
use crate::limits;
use crate::presence::{Members, RecordVersion};
use crate::wire::Frame;

/// The records that the ends of a far session have not compared yet.
#[derive(Debug, Default)]
pub(super) struct RecordComparison {
    /// Nodes whose newest record was neither sent nor offered.
    pub(super) withheld: BTreeSet<EndpointId>,
    to_offer: BTreeSet<EndpointId>,
    to_request: BTreeSet<NodeTag>,
}

impl RecordComparison {
    /// Returns the next request or offer.
    pub(super) fn next_frame(&mut self, members: &Members) -> Option<Frame> {
        let count = limits::PRESENCE_VERSIONS_PER_FRAME_MAX;
        if !self.to_request.is_empty() {
            let tags = std::iter::from_fn(|| self.to_request.pop_first());
            return Some(Frame::PresenceWant(tags.take(count).collect()));
        }
        let version = |node: EndpointId| Some((node.tag(), members.latest(node)?.stamp));
        let versions: Vec<_> =
            std::iter::from_fn(|| self.to_offer.pop_first()).filter_map(version).take(count).collect();
        (!versions.is_empty()).then_some(Frame::PresenceOffer(versions))
    }

    pub(super) fn has_frames(&self) -> bool {
        !self.to_offer.is_empty() || !self.to_request.is_empty()
    }

    pub(super) fn offer(&mut self, node: EndpointId) {
        self.to_offer.insert(node);
    }
}

impl Presence {
    /// Offers the withheld records for which no other way is left.
    pub(super) fn offer_withheld(&mut self) {
        for link in self.links.values_mut() {
            let Some(RecordComparison { withheld, to_offer, .. }) = &mut link.far else { continue };
            withheld.retain(|origin| {
                let Some(record) = self.members.latest(*origin) else { return false };
                let is_due = self.sites.carries(self.me, link.peer, *origin)
                    && !self.members.is_told_by_others(record, self.me, link.peer);
                if is_due {
                    to_offer.insert(*origin);
                }
                !is_due
            });
        }
    }

    /// Requests the offered records that are newer than the known ones.
    pub(crate) fn offered(&mut self, conn: ConnId, versions: &[(NodeTag, RecordVersion)]) {
        let Some(link) = self.links.get_mut(&conn) else { return };
        let Some(far) = &mut link.far else { return };
        for (tag, theirs) in versions {
            match self.members.latest_of_tag(*tag) {
                Some(known) if known.stamp == *theirs => {
                    far.withheld.remove(&known.origin);
                    far.to_offer.remove(&known.origin);
                }
                Some(known) if known.stamp > *theirs => {
                    // The record here may be from an ended run. Its node can only refute a record that it gets.
                    let is_other_run = known.stamp.incarnation != theirs.incarnation;
                    link.pending.extend(is_other_run.then_some(known.origin));
                }
                _ if far.to_request.len() < limits::PRESENCE_RECORDS_COUNT_MAX => {
                    _ = far.to_request.insert(*tag)
                }
                _ => {}
            }
        }
    }

    /// Queues the records that a far peer has requested.
    pub(crate) fn requested(&mut self, conn: ConnId, tags: &[NodeTag]) {
        if let Some(link) = self.links.get_mut(&conn).filter(|link| link.far.is_some()) {
            link.pending.extend(tags.iter().filter_map(|tag| Some(self.members.latest_of_tag(*tag)?.origin)));
        }
    }
}
