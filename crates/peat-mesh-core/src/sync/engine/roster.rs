//! Connects the member list to the engine: holds back new connections, locks out revoked keys, and finds the keys of names.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Engine;
use crate::fleet::RefusalCause;
use crate::id::{ConnId, EndpointId, NodeName, NodeTag};
use crate::membership::{ListRecord, MemberKind, MemberList, MemberRecord, MemberRights};
use crate::sync::io::{DialError, Disconnect, Effect, Event, Input, PeerRef};
use crate::sync::session::role::SessionRole;
use crate::sync::topology::neighbors::{NeighborEvent, Neighbors};
use crate::sync::topology::roster::{Arrival, LIST_MS_MAX, ListExchange, Roster};
use crate::sync::topology::uplink::Uplink;
use crate::sync::violations::Violation;
use crate::wire::Frame;

/// The list.
impl Engine {
    /// Sets the stored member list and the rights of this node.
    pub(crate) fn set_members(&mut self, list: Arc<MemberList>, rights: MemberRights) {
        if rights.are_limited() {
            // Gossip carries all collections.
            self.neighbors = Neighbors::default();
        }
        for record in list.records() {
            self.peers.apply(record, &list);
        }
        if rights.is_leaf() {
            self.uplink = Some(Uplink::default());
            self.peers.ration_refused_dials();
            self.peers.keep(BTreeSet::new());
            self.peers.want(0, Some(BTreeSet::new()), false);
        } else if !rights.are_limited() {
            // One pass over each collection is enough for the prefixes of all devices.
            self.fingerprints.add_prefixes(list.permitted_sets());
        }
        let (admitted, waiting, names) = Default::default();
        self.roster = Some(Roster { list, rights, admitted, waiting, names });
    }

    /// Returns the member list, which the caller stores. While the caller has a clone, each change makes a new allocation.
    #[must_use]
    pub fn members(&self) -> Option<&Arc<MemberList>> {
        self.roster.as_ref().map(|roster| &roster.list)
    }

    /// Sees each input first. Returns what is left of it for the other parts of the engine.
    pub(super) fn screen(&mut self, now_ms: u64, mut input: Input) -> Input {
        let Some(roster) = &mut self.roster else { return input };
        if let Input::Discovered { peer, name: Some(name), .. } = &input
            && roster.names.add(*peer, name)
        {
            self.choose_key(now_ms, name);
        }
        let Some(roster) = &mut self.roster else { return input };
        match input {
            Input::Discovered { ref mut peer, .. } | Input::Located { ref mut peer, .. } => {
                *peer = roster.names.key(*peer);
                return input;
            }
            Input::Forgotten { peer } => return Input::Forgotten { peer: roster.names.remove(peer) },
            Input::Members(records) => _ = self.learn(now_ms, None, records),
            Input::LeafTooOld(record) if !roster.rights.is_leaf() => {
                self.fleet.known.note_refusal(now_ms, record.key(), Some(RefusalCause::TooOld));
                // The fleet view only lists members, and a restored hub or an offline invitation leaves this one out of the list.
                self.learn(now_ms, None, vec![(*record).into()]);
            }
            Input::Connected { conn, peer, hello, dialed, address, distance, admission } => {
                roster.admitted.insert(conn, *admission);
                self.greeted(now_ms, Arrival { conn, peer, hello, dialed, address, distance });
            }
            Input::Received { conn, frame } if roster.waiting.contains_key(&conn) => {
                self.member_frame(now_ms, conn, frame);
            }
            Input::Measured { conn, measure } => match roster.waiting.get_mut(&conn) {
                Some(exchange) => exchange.measure = Some(measure),
                None => return Input::Measured { conn, measure },
            },
            Input::Closed { conn, why } if roster.waiting.contains_key(&conn) => {
                self.give_up(now_ms, conn, why)
            }
            other => return other,
        }
        Input::Tick
    }

    /// Starts the session of a new connection, or the exchange of the lists before it.
    fn greeted(&mut self, now_ms: u64, arrival: Arrival) {
        let conn = arrival.conn;
        let peer = arrival.peer;
        if self.peers.is_revoked(peer) {
            // The revocation came during the handshake.
            if let Some((_, key)) =
                self.roster.as_ref().and_then(|roster| roster.names.of(&arrival.hello.name))
            {
                self.peers.dial_failed(now_ms, key, DialError::RevokedPeer, &mut self.rng);
            }
            return self.close(conn, Disconnect::Revoked);
        }
        self.use_key(now_ms, &arrival.hello.name, peer, true);
        let Some(roster) = &mut self.roster else { return };
        let admission = roster.admitted.get(&conn).cloned();
        let Some(admission) = admission.filter(|_| !roster.rights.is_leaf()) else {
            return self.admitted(now_ms, arrival);
        };
        if admission.record.rights().is_leaf() {
            self.admitted(now_ms, arrival);
            // The group can have changed during the handshake.
            self.review_leaf(now_ms, conn, false);
        } else if admission.are_equal {
            let hashes = roster.list.hashes();
            let is_current = admission.lists.iter().all(|sent| hashes.contains(sent));
            let frames = if is_current { Vec::new() } else { roster.missing(conn, &[]) };
            self.send_members(now_ms, conn, &frames);
            self.admitted(now_ms, arrival);
        } else {
            let (hashes, oldest) = roster.begin_exchange(now_ms, arrival);
            if let Some(oldest) = oldest {
                self.give_up(now_ms, oldest, Disconnect::Duplicate);
            }
            self.send_members(now_ms, conn, &[hashes]);
        }
        // A peer cannot stay out of the list by withholding its record.
        self.learn(now_ms, Some(conn), vec![admission.record.into()]);
    }

    /// Handles a frame of the member list, or any frame of a connection that waits for the list.
    pub(super) fn member_frame(&mut self, now_ms: u64, conn: ConnId, frame: Frame) {
        let name = frame.name();
        if self.try_member_frame(now_ms, conn, frame).is_none() {
            let reason = format!("unexpected or forged {name} frame in the exchange of member lists");
            self.give_up(
                now_ms,
                conn,
                Disconnect::Violation { kind: Violation::Opening, reason: reason.clone() },
            );
            self.close_broken(now_ms, conn, Violation::Opening, reason);
        }
    }

    /// Returns `None` if the frame violates the protocol.
    fn try_member_frame(&mut self, now_ms: u64, conn: ConnId, frame: Frame) -> Option<()> {
        let roster = self
            .roster
            .as_mut()
            .filter(|it| it.admitted.contains_key(&conn) && it.role(conn) == SessionRole::Peers)?;
        match (frame, roster.waiting.get_mut(&conn)) {
            (Frame::MemberHashes(theirs), Some(exchange)) if !exchange.is_answered => {
                exchange.is_answered = true;
                let mut frames = roster.missing(conn, &theirs);
                frames.push(Frame::MembersEnd);
                self.send_members(now_ms, conn, &frames);
            }
            (Frame::MembersEnd, Some(exchange)) if exchange.is_answered => {
                let ListExchange { arrival, measure, .. } = roster.waiting.remove(&conn)?;
                self.admitted(now_ms, arrival);
                if let Some(measure) = measure {
                    self.measured(now_ms, conn, measure);
                }
            }
            (Frame::Members(records), exchange) => {
                if let Some(exchange) = exchange {
                    exchange.until_ms = now_ms + LIST_MS_MAX;
                }
                let records = records.iter().map(|bytes| ListRecord::decode(bytes)).collect::<Option<_>>()?;
                return self.learn(now_ms, Some(conn), records).then_some(());
            }
            _ => return None,
        }
        Some(())
    }

    /// Sends frames at once. On a thin link, they pass all frames that wait in lanes.
    fn send_members(&mut self, now_ms: u64, conn: ConnId, frames: &[Frame]) {
        for frame in frames.iter().map(Frame::encode) {
            if let Some(session) = self.sessions.get_mut(&conn) {
                session.outbox.passed(now_ms, &frame);
            }
            self.effects.push(Effect::Send { conn, frame });
        }
    }

    /// Closes a connection if it waits for the list of its peer.
    fn give_up(&mut self, now_ms: u64, conn: ConnId, why: Disconnect) {
        let Some(exchange) = self.roster.as_mut().and_then(|roster| roster.waiting.remove(&conn)) else {
            return;
        };
        let error = match &why {
            Disconnect::Duplicate => DialError::InUse,
            Disconnect::Revoked => DialError::Revoked,
            Disconnect::Violation { reason, .. } | Disconnect::Other(reason) => {
                DialError::Other(reason.clone())
            }
            _ => DialError::Other("the peer disconnected before it sent its member list".to_owned()),
        };
        self.peers.dial_failed(now_ms, exchange.arrival.peer, error, &mut self.rng);
        match why {
            Disconnect::Violation { kind, .. } => {
                self.peers.broke_rule(now_ms, exchange.arrival.peer, kind);
                self.close(conn, why);
            }
            Disconnect::Duplicate | Disconnect::Revoked => self.close(conn, why),
            _ => _ = self.take_session(conn, &why),
        }
    }

    /// Disconnects peers that do not send their lists.
    pub(super) fn close_without_list(&mut self, now_ms: u64) {
        while let Some(roster) = &self.roster
            && let Some((&conn, _)) = roster.waiting.iter().find(|(_, exchange)| exchange.until_ms <= now_ms)
        {
            let reason = format!("no member list for {} s", LIST_MS_MAX / 1_000);
            self.give_up(now_ms, conn, Disconnect::Violation { kind: Violation::NotAnswering, reason });
        }
    }

    /// Adds records, and sends the new ones to all other peers. Stops at a forged one, and returns `false` then.
    pub(super) fn learn(&mut self, now_ms: u64, from: Option<ConnId>, records: Vec<ListRecord>) -> bool {
        let mut new = Vec::new();
        let mut is_valid = true;
        for record in records {
            // The sender needs a merge, too. It comes first, so that no leaf is judged by a half of it.
            if let Some(merge) = self.members().and_then(|list| list.merge_for(&record)) {
                self.learn(now_ms, None, vec![merge]);
            }
            let Some(roster) = self.roster.as_mut().filter(|roster| roster.list.lacks_any(&record)) else {
                continue;
            };
            is_valid = Arc::make_mut(&mut roster.list).add_any(&record);
            if !is_valid {
                break;
            }
            if let ListRecord::Member(record) = &record {
                self.apply_member(now_ms, record);
            }
            new.push(record);
        }
        let Some(roster) = self.roster.as_ref().filter(|_| !new.is_empty()) else { return is_valid };
        let endorsed = roster.list.endorsements(Some(&new));
        let of_groups =
            new.iter().filter_map(|it| if let ListRecord::Group(it) = it { Some(it) } else { None });
        let leaves = of_groups.flat_map(|record| roster.list.leaves_of(record));
        let leaves = BTreeSet::from_iter(leaves.filter_map(|key| self.leaves.conn(key)));
        for (conn, frames) in roster.announce(&new, self.sessions.keys(), from) {
            self.send_members(now_ms, conn, &frames);
        }
        self.learn(now_ms, None, endorsed);
        leaves.into_iter().for_each(|conn| self.review_leaf(now_ms, conn, false));
        is_valid
    }

    /// Acts on an invitation or a revocation that has just joined the list.
    fn apply_member(&mut self, now_ms: u64, record: &MemberRecord) {
        if self.members().is_some_and(|list| list.is_revoked(record.key()))
            && !self.peers.is_revoked(record.key())
        {
            self.lock_out(now_ms, record);
        } else if record.kind() == MemberKind::Invited {
            self.choose_key(now_ms, record.name());
        }
        if let Some(roster) = &self.roster {
            self.peers.apply(record, &roster.list);
        }
    }

    /// Closes the connections of a key that was just revoked, and forgets its node.
    fn lock_out(&mut self, now_ms: u64, record: &MemberRecord) {
        let peer = record.key();
        let name = record.name();
        while let Some(roster) = &self.roster
            && let Some((&conn, _)) =
                roster.waiting.iter().find(|(_, exchange)| exchange.arrival.peer == peer)
        {
            self.give_up(now_ms, conn, Disconnect::Revoked);
        }
        let conn = self.peers.conn(peer).or_else(|| self.leaves.wake_key(peer, &mut self.sessions));
        self.fleet.remove(peer);
        self.fingerprints.mirrors.remove(&peer);
        if let Some(conn) = conn {
            self.closed(now_ms, conn, Disconnect::Other("revoked".to_owned()));
            self.close(conn, Disconnect::Revoked);
        }
        self.presence.remove(peer);
        self.neighbors.happened(NeighborEvent::Lost(peer));
        self.choose_key(now_ms, name);
        let node = PeerRef { node: peer, name: name.clone() };
        self.notify(Event::Revoked { node, was_connected: conn.is_some() });
    }
}

/// The keys of names.
impl Engine {
    /// Returns the name of a peer and its id in discovery, if discovery lists the peer by name. A dial can then accept any key
    /// that has this name.
    #[must_use]
    pub fn listing(&self, peer: EndpointId) -> Option<(&NodeName, EndpointId)> {
        self.roster.as_ref()?.listing(&self.peers, peer)
    }

    /// Returns the name of the node that has made a change.
    pub(super) fn author_name(&self, author: NodeTag) -> Option<&NodeName> {
        let invited =
            self.members().and_then(|list| list.records().find(|record| record.key().tag() == author));
        invited.map(MemberRecord::name).or_else(|| self.presence.name(author))
    }

    /// Selects the most likely key of a name.
    fn choose_key(&mut self, now_ms: u64, name: &NodeName) {
        let Some(roster) = &self.roster else { return };
        let Some((listed, _)) = roster.names.of(name) else { return };
        let connected =
            self.sessions.values().rfind(|session| session.hello.name == *name && !session.is_with_leaf());
        let key =
            connected.map(|session| session.peer).or_else(|| roster.list.candidates(name).first().copied());
        self.use_key(now_ms, name, key.unwrap_or(listed), false);
    }

    /// Selects the next key after a failed dial. Only a relay needs that: at an address, a dial finds the key.
    pub(super) fn try_next_key(&mut self, now_ms: u64, peer: EndpointId) {
        let (Some((name, _)), Some(list)) = (self.listing(peer), self.members()) else { return };
        if self.peers.is_relayed {
            let keys = list.candidates(name);
            if let Some(next) = keys.iter().skip_while(|key| **key != peer).nth(1).or(keys.first()) {
                self.use_key(now_ms, &name.clone(), *next, false);
            }
        }
    }

    /// Takes the key of a name from a presence record, unless a node is known to have the current one.
    pub(super) fn key_reported(&mut self, now_ms: u64, peer: EndpointId) {
        if let Some(name) = self.presence.name(peer.tag())
            && let Some((_, key)) = self.roster.as_ref().and_then(|roster| roster.names.of(name))
            && self.peers.conn(key).is_none()
            && !self.presence.is_here(key)
            && self.presence.is_here(peer)
            && self.peers.name(peer).is_none_or(|known| known == name)
            && self.members().is_some_and(|list| list.may_have(name, peer))
        {
            self.use_key(now_ms, &name.clone(), peer, false);
        }
    }

    /// Dials a name under this key from now on. `has_answered`: the key has just passed a handshake.
    fn use_key(&mut self, now_ms: u64, name: &NodeName, key: EndpointId, has_answered: bool) {
        let Some(roster) = &mut self.roster else { return };
        if let Some((listed, old)) =
            roster.names.of(name).filter(|(_, old)| *old != key && key != self.peers.me)
        {
            roster.names.set(name, key);
            self.peers.change_key(now_ms, listed, (old, key), has_answered);
            if self.peers.conn(old).is_none() {
                self.neighbors.happened(NeighborEvent::Lost(old));
            }
        }
    }
}
