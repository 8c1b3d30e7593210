//! The newest record of every node, and since when the node is reachable or not.

use std::collections::{BTreeMap, HashMap};

use super::reach::{self, Ends};
use super::{LinkReport, NodeRecord, NodeState, RecordVersion};
use crate::id::{Distance, EndpointId, NodeTag};
use crate::limits;

/// Number of neighbors of a node that forward its record to each peer to which the node has no link.
const PASSED_ON_BY_COUNT: usize = 2;

/// The records and the state of one node.
#[derive(Debug)]
pub(super) struct Member {
    /// The newest record from any sender. This node forwards it.
    newest: Word,
    /// The last record that the node sent about itself over its own connection.
    own: Option<Word>,
    /// Whether the node is connected to this one and sends packets.
    is_heard: bool,
    pub(super) state: NodeState,
    /// Start of the state, on the clock of this node in milliseconds. Negative if the state is older than this
    /// clock.
    pub(super) since_ms: i64,
    /// The state that was last reported as an event, and its start.
    pub(super) told: (NodeState, i64),
}

/// A record and the time at which it arrived.
#[derive(Debug)]
struct Word {
    record: NodeRecord,
    received_ms: u64,
}

impl Word {
    fn age_ms(&self, now_ms: u64) -> u64 {
        self.record.age_ms.saturating_add(now_ms.saturating_sub(self.received_ms))
    }
}

impl Member {
    /// Returns the record that counts here: for a connected node its own one, for others the newest.
    fn word(&self) -> &Word {
        self.own.as_ref().filter(|_| self.is_heard).unwrap_or(&self.newest)
    }

    pub(super) fn record(&self) -> &NodeRecord {
        &self.word().record
    }

    pub(super) fn age_ms(&self, now_ms: u64) -> u64 {
        self.word().age_ms(now_ms)
    }

    /// Returns when the record was created, on the clock of this node in milliseconds.
    pub(super) fn made_ms(&self) -> i64 {
        let Word { record, received_ms } = self.word();
        *received_ms as i64 - record.age_ms as i64
    }

    /// Returns whether the node has left. While a node is connected, only its own record can report that.
    fn has_left(&self) -> bool {
        !self.record().is_here && (!self.is_heard || self.own.is_some())
    }
}

/// The result of [`Members::offer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// The record is newer than the known one and has other content.
    Changed,
    /// The record is newer than the known one and has the same content, so the node is still running.
    Refreshed,
    /// The record is not stored: it is not newer than the known one, it is too old, or the members is full.
    Old,
}

/// How the state of a node has changed since its last event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    /// The node is reachable. It was unknown or had left.
    Came,
    /// The node left with a graceful disconnect.
    Left,
    /// The node was reachable and is not any more.
    Lost,
    /// The node is reachable again. It was lost at `lost_ms`.
    Found { lost_ms: i64 },
}

/// The records of all nodes. Times are milliseconds on the clock of the caller.
#[derive(Debug, Default)]
pub struct Members {
    pub(super) nodes: BTreeMap<EndpointId, Member>,
    /// Nodes by their tags, because links contain only the tag of the peer.
    pub(super) tags: HashMap<NodeTag, EndpointId>,
    /// Whether any record has listed a far link. Nodes then renew their records less often.
    had_far_links: bool,
}

impl Members {
    /// Returns the newest record of a node with its current age, to forward it.
    #[must_use]
    pub fn record(&self, now_ms: u64, node: EndpointId) -> Option<NodeRecord> {
        let newest = &self.nodes.get(&node)?.newest;
        Some(NodeRecord { age_ms: newest.age_ms(now_ms), ..newest.record.clone() })
    }

    /// Returns the newest record of a node with the age that it had on arrival.
    pub(crate) fn latest(&self, node: EndpointId) -> Option<&NodeRecord> {
        self.nodes.get(&node).map(|held| &held.newest.record)
    }

    /// Returns the newest record of the node with this tag.
    pub(crate) fn latest_of_tag(&self, tag: NodeTag) -> Option<&NodeRecord> {
        self.latest(*self.tags.get(&tag)?)
    }

    /// Returns the stamp of the last record that a node sent about itself.
    pub(crate) fn own_stamp(&self, node: EndpointId) -> Option<RecordVersion> {
        self.nodes.get(&node)?.own.as_ref().map(|own| own.record.stamp)
    }

    /// Stores a record that a node sent about itself. Call [`Members::offer`] with the record first. Returns whether the
    /// content differs from the last one.
    pub(crate) fn said_itself(&mut self, now_ms: u64, record: NodeRecord) -> bool {
        let Some(held) = self.nodes.get_mut(&record.origin) else { return false };
        let is_news = held.own.as_ref().is_none_or(|own| !own.record.says_the_same(&record));
        held.own = Some(Word { record, received_ms: now_ms });
        is_news
    }

    /// Forgets the own record of a node that has connected again, because the node sends a new one.
    pub(crate) fn connected(&mut self, node: EndpointId) {
        if let Some(held) = self.nodes.get_mut(&node) {
            held.own = None;
        }
    }

    /// Returns all nodes that have a record.
    pub fn origins(&self) -> impl Iterator<Item = EndpointId> {
        self.nodes.keys().copied()
    }

    /// Returns the number of nodes that have a record.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns how often a node must publish a new record in a formation of this size, in milliseconds.
    #[must_use]
    pub fn refresh_ms(&self) -> u64 {
        limits::PRESENCE_REFRESH_MS_MIN.max(self.nodes.len() as u64 * limits::PRESENCE_REFRESH_MS_PER_NODE)
    }

    /// Stores a record if it is newer than the known one.
    pub fn offer(&mut self, now_ms: u64, record: NodeRecord) -> Offer {
        self.had_far_links |= record.links.iter().any(|link| link.kind.distance == Distance::Far);
        if let Some(held) = self.nodes.get_mut(&record.origin) {
            if record.stamp <= held.newest.record.stamp {
                return Offer::Old;
            }
            let is_same = held.newest.record.says_the_same(&record);
            held.newest = Word { record, received_ms: now_ms };
            return if is_same { Offer::Refreshed } else { Offer::Changed };
        }
        let age_ms = record.age_ms;
        if age_ms >= limits::PRESENCE_FORGET_MS || !self.make_room() {
            return Offer::Old;
        }
        let origin = record.origin;
        self.tags.entry(origin.tag()).or_insert(origin);
        // `look` computes whether the node is reachable. If it is not, this record was its last sign.
        let (state, since_ms) = (NodeState::Unknown, now_ms as i64 - age_ms as i64);
        let newest = Word { record, received_ms: now_ms };
        let held = Member { newest, own: None, is_heard: false, state, since_ms, told: (state, since_ms) };
        self.nodes.insert(origin, held);
        Offer::Changed
    }

    /// Returns whether `peer` gets this record without `me`: from its origin, or from two neighbors of the origin
    /// that have a link to `peer`.
    ///
    /// If `me` is a neighbor of the origin, only neighbors with smaller tags count. Two of them must forward the
    /// record, because one link may have failed a moment ago. Far links do not count, because most of them carry no records.
    pub(crate) fn is_told_by_others(&self, record: &NodeRecord, me: EndpointId, peer: EndpointId) -> bool {
        let is_heard = |link: Option<&LinkReport>| {
            link.is_some_and(|link| !link.is_silent && link.kind.distance != Distance::Far)
        };
        if is_heard(record.link(peer.tag())) {
            return true;
        }
        let is_neighbor = is_heard(record.link(me.tag()));
        let comes_first = |link: &&LinkReport| {
            is_heard(Some(link)) && link.peer != me.tag() && (!is_neighbor || link.peer < me.tag())
        };
        let tells = |link: &&LinkReport| {
            let says = |of: NodeTag, to: NodeTag| {
                let held = self.tags.get(&of).and_then(|node| self.nodes.get(node));
                held.is_some_and(|held| held.record().is_here && is_heard(held.record().link(to)))
            };
            says(link.peer, peer.tag()) && says(peer.tag(), link.peer)
        };
        record.links.iter().filter(comes_first).filter(tells).count() >= PASSED_ON_BY_COUNT
    }

    /// Marks a node as gone after its graceful disconnect. Ignores the disconnect of another run.
    pub(crate) fn said_goodbye(&mut self, node: EndpointId, incarnation: u64) {
        if let Some(held) = self.nodes.get_mut(&node)
            && held.newest.record.stamp.incarnation == incarnation
        {
            held.newest.record.is_here = false;
        }
    }

    fn make_room(&mut self) -> bool {
        if self.nodes.len() < limits::PRESENCE_RECORDS_COUNT_MAX {
            return true;
        }
        let is_away = |held: &&Member| held.state == NodeState::Unreachable || held.state == NodeState::Left;
        let oldest = self.nodes.values().filter(is_away).min_by_key(|held| held.since_ms);
        let Some(oldest) = oldest.map(|held| held.newest.record.origin) else { return false };
        self.remove(oldest);
        true
    }

    pub(crate) fn remove(&mut self, node: EndpointId) {
        self.nodes.remove(&node);
        if self.tags.get(&node.tag()) == Some(&node) {
            self.tags.remove(&node.tag());
        }
    }

    /// Removes all nodes that have been away for long. Returns whether there were any.
    pub(crate) fn forget(&mut self, now_ms: u64, me: EndpointId) -> bool {
        let is_over = |held: &&Member| {
            let is_away = matches!(held.state, NodeState::Unreachable | NodeState::Left);
            is_away && now_ms as i64 - held.since_ms >= limits::PRESENCE_FORGET_MS as i64
        };
        let over: Vec<EndpointId> =
            self.nodes.values().filter(is_over).map(|held| held.newest.record.origin).collect();
        let over: Vec<EndpointId> = over.into_iter().filter(|node| *node != me).collect();
        over.iter().for_each(|node| self.remove(*node));
        !over.is_empty()
    }

    /// Updates the state of all nodes. `mine` has the peers to which this node has a link, and whether anything
    /// arrives from them.
    pub(crate) fn look(&mut self, now_ms: u64, me: EndpointId, mine: &BTreeMap<EndpointId, bool>) {
        for (node, held) in &mut self.nodes {
            held.is_heard = mine.get(node) == Some(&true);
        }
        let factor = if self.had_far_links { limits::PRESENCE_FAR_REFRESH_FACTOR } else { 1 };
        let stale_ms = limits::PRESENCE_STALE_PERIODS * factor * self.refresh_ms();
        let is_fresh = |held: &Member| held.age_ms(now_ms) <= stale_ms;
        let missing = reach::unreachable(&Ends { me, mine, members: self }, is_fresh);
        for (node, held) in &mut self.nodes {
            let state = if held.has_left() {
                NodeState::Left
            } else if missing.contains(node) {
                NodeState::Unreachable
            } else {
                NodeState::Reachable
            };
            if state == held.state {
                continue;
            }
            if held.state != NodeState::Unknown || state == NodeState::Reachable {
                held.since_ms = now_ms as i64;
            }
            // A node that was never reachable from here counts as away since its last record.
            if held.state == NodeState::Unknown && state != NodeState::Reachable {
                held.since_ms = held.made_ms();
            }
            held.state = state;
        }
    }

    /// Returns the changes that were not reported yet. A node that was never reachable is not reported as lost.
    pub(crate) fn turns(&self, me: EndpointId) -> Vec<(EndpointId, MembershipChange)> {
        let turn = |(node, held): (&EndpointId, &Member)| {
            let (told, since_ms) = held.told;
            let turn = match (told, held.state) {
                (NodeState::Unknown | NodeState::Left, NodeState::Reachable) => MembershipChange::Came,
                (NodeState::Unreachable, NodeState::Reachable) => {
                    MembershipChange::Found { lost_ms: since_ms }
                }
                (NodeState::Reachable, NodeState::Unreachable) => MembershipChange::Lost,
                (NodeState::Reachable | NodeState::Unreachable, NodeState::Left) => MembershipChange::Left,
                _ => return None,
            };
            (*node != me).then_some((*node, turn))
        };
        self.nodes.iter().filter_map(turn).collect()
    }

    /// Marks the state of a node as reported. Returns the start of the state.
    pub(crate) fn told(&mut self, node: EndpointId) -> i64 {
        self.nodes.get_mut(&node).map_or(0, |held| {
            held.told = (held.state, held.since_ms);
            held.since_ms
        })
    }

    /// Returns the number of reachable and of unreachable nodes, without `me`.
    pub(crate) fn counts(&self, me: EndpointId) -> (usize, usize) {
        let count =
            |state| self.nodes.iter().filter(|(node, held)| **node != me && held.state == state).count();
        (count(NodeState::Reachable), count(NodeState::Unreachable))
    }
}
