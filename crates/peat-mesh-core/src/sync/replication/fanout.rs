//! Selects the peers that get a newly committed change.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::id::{ConnId, Distance, DocId, NodeTag};
use crate::limits;
use crate::read::RuleCopy;
use crate::sync::session::Session;
use crate::sync::session::far::FRESH_COUNT_MAX;
use crate::sync::session::role::SessionRole;
use crate::wire::{ChangesFrame, Frame};
use crate::write::Source;

/// Who gets the changes of one source.
#[derive(Debug, Default)]
pub(crate) struct Fanout {
    /// Frames, and the connections that get them.
    pub(crate) frames: Vec<(Vec<ConnId>, Frame)>,
    /// Frames for gossip. They have the same bytes on each node, so gossip recognizes duplicates.
    pub(crate) gossip: Vec<Frame>,
    /// Connections that reconcile soon instead: their peers may get the same repairs from elsewhere.
    pub(crate) compare: Vec<ConnId>,
    /// Connections whose frames also have the rules, because their peers may lack them.
    pub(crate) with_rules: Vec<ConnId>,
    pub(crate) far: Vec<FarChanges>,
    repair: bool,
}

/// Changes for a far connection, which packs them by lane.
#[derive(Debug)]
pub(crate) struct FarChanges {
    pub(crate) conn: ConnId,
    pub(crate) audience: Vec<NodeTag>,
    pub(crate) documents: Vec<(DocId, Bytes)>,
}

impl Fanout {
    /// Selects the connected peers that do not get the documents from elsewhere. `is_large`: gossip carries them. `rules`: those of the
    /// documents.
    pub(crate) fn new(
        me: NodeTag,
        is_large: bool,
        source: &Source,
        documents: Vec<(DocId, Bytes)>,
        rules: &[RuleCopy],
        sessions: &BTreeMap<ConnId, Session>,
    ) -> Self {
        let (origin, audience, repair): (_, &[NodeTag], _) = match source {
            Source::Client => (None, &[], false),
            Source::Peer { conn, audience, repair, .. } => (Some(*conn), audience, *repair),
        };
        // Near peers get at once what has crossed a thin link, so that none of them requests it there.
        let has_crossed =
            origin.and_then(|conn| sessions.get(&conn)).is_some_and(|session| session.far.is_some());
        let mut fanout = Self { repair, ..Self::default() };
        // `apart` has the sessions that gossip does not use. The nodes behind them get changes only from here.
        let (mut targets, mut apart) = (Vec::<(ConnId, NodeTag)>::new(), Vec::new());
        for (conn, session) in sessions {
            let tag = session.peer.tag();
            // Gossip delivers the change to this peer.
            let is_served = !repair && is_large && session.uses_gossip();
            let is_foreign =
                session.is_with_leaf() && !documents.iter().any(|(doc, _)| session.scope.may_send(doc));
            if Some(*conn) == origin || audience.contains(&tag) || is_served || is_foreign {
                continue;
            }
            // A reconciliation can bring a new write before gossip does, and a far session compares at most every 5 s. A backlog
            // waits for that comparison, which finds out what the peer really lacks.
            let is_only_way = is_large && session.is_synced_bridge() && documents.len() <= FRESH_COUNT_MAX;
            // A leaf takes a repair for the hub's own version.
            let is_near = session.distance == Distance::Near && !session.is_with_leaf();
            // A leaf over its share reconciles rarely, so it gets repairs as new changes.
            if repair && !(is_only_way || session.limits_leaf() || has_crossed && is_near) {
                fanout.compare.push(*conn);
            } else if !session.carries() {
                continue;
            } else if session.is_scoped() || is_large && session.is_outside_gossip() {
                apart.push((*conn, session));
            } else {
                targets.push((*conn, tag));
            }
        }
        let mut receivers = audience.to_vec();
        if is_large && !repair && !receivers.contains(&NodeTag::OVERLAY) {
            fanout.gossip = pack(rules, documents.clone(), false, &[NodeTag::OVERLAY]);
            receivers.insert(0, NodeTag::OVERLAY);
        }
        receivers.push(me);
        receivers.extend(targets.iter().map(|(_, tag)| *tag));
        receivers.truncate(limits::AUDIENCE_COUNT_MAX);
        // The audience does not name the peers in `apart`, so that they can get documents outside the scope from
        // elsewhere.
        let receivers_apart: Vec<NodeTag> =
            receivers.iter().copied().filter(|tag| *tag != NodeTag::OVERLAY).collect();
        let lacks_rules = |conn: &ConnId| !sessions[conn].peer_rules.has_all(rules);
        for (conn, session) in apart {
            let part = documents.iter().filter(|(doc, _)| session.scope.may_send(doc)).cloned().collect();
            // A leaf forwards nothing, and must not learn of other nodes.
            let audience = if session.role == SessionRole::Peers { &receivers_apart[..] } else { &[] };
            if session.far.is_some() {
                fanout.far.push(FarChanges { conn, audience: audience.to_vec(), documents: part });
                continue;
            }
            fanout.repair = repair && !session.is_with_leaf();
            fanout.add(vec![conn], &session.rules_to_send(rules), part, audience);
        }
        fanout.repair = repair;
        let far: Vec<_> = targets.extract_if(.., |(conn, _)| sessions[conn].far.is_some()).collect();
        for (conn, _) in &far {
            // Each far peer hands the changes on at its own site, and leaves the other sites out.
            let own = sessions[conn].site.peers();
            let others = far
                .iter()
                .flat_map(|(other, _)| sessions[other].site.peers())
                .filter(|peer| !own.contains(peer));
            let audience = receivers
                .iter()
                .chain(others.map(|(tag, _)| tag))
                .take(limits::AUDIENCE_COUNT_MAX)
                .copied()
                .collect();
            fanout.far.push(FarChanges { conn: *conn, audience, documents: documents.clone() });
        }
        let targets = targets.into_iter().map(|(conn, _)| conn);
        let (lacking, targets): (Vec<ConnId>, Vec<ConnId>) = targets.partition(lacks_rules);
        if !lacking.is_empty() {
            fanout.add(lacking, rules, documents.clone(), &receivers);
        }
        if !targets.is_empty() {
            fanout.add(targets, &[], documents, &receivers);
        }
        fanout
    }

    fn add(
        &mut self,
        conns: Vec<ConnId>,
        rules: &[RuleCopy],
        documents: Vec<(DocId, Bytes)>,
        audience: &[NodeTag],
    ) {
        let frames = pack(rules, documents, self.repair, audience);
        self.frames.extend(frames.into_iter().map(|frame| (conns.clone(), frame)));
        if !rules.is_empty() {
            self.with_rules.extend(conns);
        }
    }
}

/// Packs changes into frames of about [`limits::CHANGES_FRAME_BYTES_TARGET`] bytes. Each frame also has the rules of its
/// collections.
pub(crate) fn pack(
    rules: &[RuleCopy],
    documents: Vec<(DocId, Bytes)>,
    repair: bool,
    audience: &[NodeTag],
) -> Vec<Frame> {
    pack_to(limits::CHANGES_FRAME_BYTES_TARGET, rules, documents, repair, audience)
}

/// Packs changes and their rules into frames of about `bytes_target` bytes.
pub(crate) fn pack_to(
    bytes_target: usize,
    rules: &[RuleCopy],
    documents: Vec<(DocId, Bytes)>,
    repair: bool,
    audience: &[NodeTag],
) -> Vec<Frame> {
    // Leaves room for a rule for each document.
    let count_max = limits::CHANGES_PER_FRAME_MAX / if rules.is_empty() { 1 } else { 2 };
    let mut frames = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (doc, chunks) in documents {
        let full = bytes + chunks.len() > bytes_target || batch.len() == count_max;
        if full && !batch.is_empty() {
            frames.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += chunks.len();
        batch.push((doc, chunks));
    }
    if !batch.is_empty() {
        frames.push(batch);
    }
    frames
        .into_iter()
        .map(|documents| {
            let documents = with_rules(rules, documents);
            Frame::Changes(ChangesFrame { repair, audience: audience.to_vec(), documents })
        })
        .collect()
}

/// Adds the rules of the collections in a frame.
fn with_rules(rules: &[RuleCopy], documents: Vec<(DocId, Bytes)>) -> Vec<(DocId, Bytes)> {
    if rules.is_empty() {
        return documents;
    }
    let is_needed = |rule: &&RuleCopy| documents.iter().any(|(doc, _)| doc.collection() == rule.doc.key());
    let needed = rules.iter().filter(is_needed).map(|rule| (rule.doc.clone(), rule.chunks.clone()));
    needed.chain(documents.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{EndpointId, NodeName};
    use crate::wire::Hello;

    #[test]
    fn a_change_goes_to_the_peers_that_do_not_have_it() {
        let tag = |number| EndpointId([number; 32]).tag();
        let session = |number: u8| {
            let hello = Hello { name: NodeName::new(&format!("n/{number}")).unwrap(), incarnation: 1 };
            (ConnId(number.into()), Session::new(0, EndpointId([number; 32]), hello, true, Distance::Near))
        };
        let sessions: BTreeMap<_, _> = (1..=4).map(session).collect();
        let documents = || vec![("c/x".parse().unwrap(), Bytes::from_static(b"change"))];
        let from_first = |repair| Source::Peer {
            conn: ConnId(1),
            name: NodeName::new("n/1").unwrap(),
            audience: [tag(2)].into(),
            repair,
            met: Default::default(),
            is_authority: false,
        };
        let new = |source: &Source| Fanout::new(tag(9), false, source, documents(), &[], &sessions);

        let all: Vec<ConnId> = sessions.keys().copied().collect();
        let of_client = new(&Source::Client);
        assert_eq!((&of_client.frames[0].0, of_client.frames.len()), (&all, 1));

        let forwarded = new(&from_first(false));
        let [(conns, Frame::Changes(changes))] = &forwarded.frames[..] else { panic!("{forwarded:?}") };
        assert_eq!((&conns[..], &changes.audience[..]), (&all[2..], &[2, 9, 3, 4].map(tag)[..]));

        let repaired = new(&from_first(true));
        assert_eq!((repaired.frames.len(), &repaired.compare[..]), (0, &all[2..]));
    }
}
