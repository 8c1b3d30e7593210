//! The leaves that are connected to this hub.
//!
//! A hub has thousands of them, and an input concerns one or two. So their sessions are *parked* here, and are among the sessions of
//! the engine only during an input for their connection, their documents or their timers. No other part of the engine has a cost
//! for each leaf, and a leaf is in neither the table of peers nor presence.
//!
//! `uplink` is the other end: how a leaf chooses its hub. `reports` has what all hubs know about the fleet.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;

use crate::clock::PeerClock;
use crate::id::{ConnId, DocId, EndpointId, NodeName};
use crate::limits;
use crate::membership::MemberRights;
use crate::presence::{Label, NodeRecord, StartPhase};
use crate::scope::Collections;
use crate::settings::SettingKind;
use crate::sync::io::Input;
use crate::sync::replication::intake::Intake;
use crate::sync::session::Session;
use crate::sync::view::{PeerState, PeerView};
use crate::sync::violations::Penalty;
use crate::write::Source;

/// Most leaves whose clocks count for the time of a hub.
const CLOCKS_COUNT_MAX: usize = 16;
/// Stands for all collections apart from settings.
const ALL: &str = "*";
/// Stands for all prefixes of a collection.
const WHOLE: &str = "";

/// Which settings of one kind a leaf gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeafSettings {
    None,
    /// Those of the collections that the leaf reads or writes.
    OfItsCollections,
    All,
}

/// Returns what a leaf gets. Both ends compute this and must agree, so a further kind for leaves needs a new capability.
fn for_leaves(kind: SettingKind) -> LeafSettings {
    use SettingKind::*;
    match kind {
        Block | Repair => LeafSettings::All,
        Rule | Latest | Index | Schema => LeafSettings::OfItsCollections,
        Retention | Token | Login | FormerKey | Drop | Applied => LeafSettings::None,
    }
}

/// Returns the settings that a leaf gets, as whole collections and as partitions.
pub(crate) fn settings_of(rights: &MemberRights) -> BTreeSet<String> {
    let (collections, mut settings) = (rights.read.or(&rights.write), BTreeSet::new());
    for kind in SettingKind::ALL {
        match (for_leaves(*kind), collections.names()) {
            (LeafSettings::None, _) => {}
            (LeafSettings::OfItsCollections, Some(names)) => {
                settings.extend(names.into_iter().map(|name| format!("{}/{name}", kind.collection())));
            }
            (LeafSettings::OfItsCollections | LeafSettings::All, _) => {
                _ = settings.insert(kind.collection().to_owned())
            }
        }
    }
    settings
}

#[derive(Debug)]
pub(crate) struct Leaves {
    pub(crate) count_max: usize,
    links: BTreeMap<ConnId, LeafLink>,
    timers: BTreeSet<(u64, ConnId)>,
    keys: BTreeMap<EndpointId, ConnId>,
    names: HashMap<NodeName, Vec<ConnId>>,
    /// The leaves that receive a collection, by prefix.
    readers: BTreeMap<Box<str>, BTreeMap<Box<str>, BTreeSet<ConnId>>>,
    clocks: BTreeMap<ConnId, PeerClock>,
    penalties: BTreeMap<EndpointId, Penalty>,
}

#[derive(Debug)]
struct LeafLink {
    /// The session while it is parked, and the time of its next timer.
    parked: Option<(Box<Session>, Option<u64>)>,
    address: Option<SocketAddr>,
    version: Label,
    /// When the process of the leaf has started, on the engine's clock. It can be older than this node.
    started_ms: Option<i64>,
    silent_since_ms: Option<u64>,
}

impl Default for Leaves {
    fn default() -> Self {
        let (links, timers, keys, names, readers, clocks, penalties) = Default::default();
        let count_max = limits::LEAVES_COUNT_DEFAULT;
        Self { count_max, links, timers, keys, names, readers, clocks, penalties }
    }
}

/// Returns the keys of [`Leaves::readers`] for a set.
fn places(set: &Collections) -> impl Iterator<Item = (&str, &str)> {
    let all = set.names().is_none().then_some(ALL);
    set.entries().chain(all).map(|name| name.split_once('/').unwrap_or((name, WHOLE)))
}

impl Leaves {
    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    pub(crate) fn has_name(&self, name: &NodeName) -> bool {
        self.names.contains_key(name)
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.timers.first().map(|(at_ms, _)| *at_ms)
    }

    /// Adds a leaf whose session is awake.
    pub(crate) fn add(&mut self, conn: ConnId, session: &Session, address: Option<SocketAddr>) {
        self.links.insert(
            conn,
            LeafLink {
                parked: None,
                address,
                version: Label::default(),
                started_ms: None,
                silent_since_ms: None,
            },
        );
        self.keys.insert(session.peer, conn);
        self.names.entry(session.hello.name.clone()).or_default().push(conn);
    }

    /// Lets changes of these documents wake a session.
    pub(crate) fn subscribe(&mut self, conn: ConnId, sent: &Collections) {
        for (collection, prefix) in places(sent) {
            self.readers.entry(collection.into()).or_default().entry(prefix.into()).or_default().insert(conn);
        }
    }

    /// Forgets a session that has ended, if it is that of a leaf.
    pub(crate) fn remove(&mut self, conn: ConnId, session: &Session) {
        if self.links.remove(&conn).is_none() {
            return;
        }
        self.keys.remove(&session.peer);
        self.clocks.remove(&conn);
        if let Some(conns) = self.names.get_mut(&session.hello.name) {
            conns.retain(|other| *other != conn);
            if conns.is_empty() {
                self.names.remove(&session.hello.name);
            }
        }
        for (collection, prefix) in places(&session.scope.sent()) {
            let Some(prefixes) = self.readers.get_mut(collection) else { continue };
            if prefixes.get_mut(prefix).is_some_and(|conns| conns.remove(&conn) && conns.is_empty()) {
                prefixes.remove(prefix);
            }
        }
    }

    fn wake(&mut self, conn: ConnId, sessions: &mut BTreeMap<ConnId, Session>) {
        if let Some((session, wakeup_ms)) = self.links.get_mut(&conn).and_then(|link| link.parked.take()) {
            if let Some(at_ms) = wakeup_ms {
                self.timers.remove(&(at_ms, conn));
            }
            sessions.insert(conn, *session);
        }
    }

    pub(crate) fn wake_all(&mut self, sessions: &mut BTreeMap<ConnId, Session>) {
        for conn in self.links.keys().copied().collect::<Vec<_>>() {
            self.wake(conn, sessions);
        }
    }

    /// Wakes the sessions that an input concerns.
    pub(crate) fn wake_for(&mut self, input: &Input, sessions: &mut BTreeMap<ConnId, Session>) {
        if self.is_empty() {
            return;
        }
        let conns = match input {
            Input::Received { conn, .. }
            | Input::Sent { conn, .. }
            | Input::Closed { conn, .. }
            | Input::ReadDone { conn, .. }
            | Input::PartsDone { conn, .. } => return self.wake(*conn, sessions),
            Input::Writing(documents) => self.readers(documents.iter().map(|(doc, _)| doc)),
            Input::Committed(outcomes) => {
                let mut conns = self.readers(outcomes.iter().map(|outcome| &outcome.doc));
                for outcome in outcomes {
                    // By name, because the changes can have come over an earlier connection.
                    if let Source::Peer { name, .. } = &outcome.source {
                        conns.extend(self.names.get(name).into_iter().flatten());
                    }
                }
                conns
            }
            _ => return,
        };
        for conn in conns {
            self.wake(conn, sessions);
        }
    }

    /// Wakes the sessions whose timers have expired. During a commit that peers know already, no comparison could begin.
    pub(crate) fn wake_due(
        &mut self,
        now_ms: u64,
        is_writing: bool,
        sessions: &mut BTreeMap<ConnId, Session>,
    ) {
        while let Some(&(at_ms, conn)) = self.timers.first()
            && at_ms <= now_ms
            && !is_writing
        {
            self.wake(conn, sessions);
        }
    }

    /// Wakes the sessions with the leaves of a name, and returns their connections.
    pub(crate) fn wake_name(
        &mut self,
        name: &NodeName,
        sessions: &mut BTreeMap<ConnId, Session>,
    ) -> Vec<ConnId> {
        let conns = self.names.get(name).cloned().unwrap_or_default();
        for conn in &conns {
            self.wake(*conn, sessions);
        }
        conns
    }

    /// Wakes the session with a leaf, and returns its connection.
    pub(crate) fn wake_key(
        &mut self,
        key: EndpointId,
        sessions: &mut BTreeMap<ConnId, Session>,
    ) -> Option<ConnId> {
        let conn = *self.keys.get(&key)?;
        self.wake(conn, sessions);
        Some(conn)
    }

    pub(crate) fn park(&mut self, now_ms: u64, is_writing: bool, sessions: &mut BTreeMap<ConnId, Session>) {
        if self.is_empty() {
            return;
        }
        for (conn, session) in sessions.extract_if(.., |_, session| session.is_with_leaf()) {
            // What the commit has postponed is due when it ends.
            let wakeup_ms = if is_writing { Some(now_ms) } else { session.next_wakeup(false) };
            if let Some(link) = self.links.get_mut(&conn) {
                link.parked = Some((Box::new(session), wakeup_ms));
                self.timers.extend(wakeup_ms.map(|at_ms| (at_ms, conn)));
            }
        }
    }

    /// Returns the leaves that receive any of these documents.
    fn readers<'a>(&self, docs: impl Iterator<Item = &'a DocId>) -> BTreeSet<ConnId> {
        let mut places = BTreeSet::new();
        for doc in docs {
            places.extend([(doc.collection(), doc.prefix()), (doc.collection(), WHOLE)]);
            places.extend((!doc.is_setting()).then_some((ALL, WHOLE)));
        }
        let conns =
            places.into_iter().filter_map(|(collection, prefix)| self.readers.get(collection)?.get(prefix));
        conns.flatten().copied().collect()
    }

    pub(crate) fn set_silent(&mut self, conn: ConnId, since_ms: Option<u64>) {
        if let Some(link) = self.links.get_mut(&conn) {
            link.silent_since_ms = since_ms;
        }
    }

    /// Records what a leaf says about itself.
    pub(crate) fn described(&mut self, now_ms: u64, conn: ConnId, records: &[NodeRecord]) {
        if let (Some(link), Some(record)) = (self.links.get_mut(&conn), records.first()) {
            link.version = record.version.with_phase(StartPhase::Ready);
            link.started_ms =
                now_ms.cast_signed().checked_sub_unsigned(record.uptime_ms.saturating_add(record.age_ms));
        }
    }

    pub(crate) fn started_ms(&self, conn: ConnId) -> Option<i64> {
        self.links.get(&conn)?.started_ms
    }

    pub(crate) fn note_clock(&mut self, conn: ConnId, clock: Option<PeerClock>) {
        if self.links.contains_key(&conn)
            && (self.clocks.len() < CLOCKS_COUNT_MAX || self.clocks.contains_key(&conn))
        {
            self.clocks.extend(clock.map(|clock| (conn, clock)));
        }
    }

    pub(crate) fn clocks(&self) -> impl Iterator<Item = PeerClock> {
        self.clocks.values().copied()
    }

    /// Records a protocol violation.
    pub(crate) fn penalize(&mut self, now_ms: u64, leaf: EndpointId) {
        self.penalties.entry(leaf).or_default().add(now_ms);
    }

    /// Returns the cause if this hub is full, or refuses the leaf after protocol violations.
    pub(crate) fn refusal(&self, now_ms: u64, leaf: EndpointId) -> Option<String> {
        if self.links.len() >= self.count_max && !self.keys.contains_key(&leaf) {
            return Some(format!("the hub is full: it has {} leaves, its PEAT_MAX_LEAVES", self.count_max));
        }
        self.penalties.get(&leaf)?.refusal(now_ms)
    }

    pub(crate) fn conn(&self, key: EndpointId) -> Option<ConnId> {
        self.keys.get(&key).copied()
    }

    pub(crate) fn parked(&self, conn: ConnId) -> Option<&Session> {
        self.links.get(&conn)?.parked.as_ref().map(|(session, _)| &**session)
    }

    pub(crate) fn views(&self, intake: &Intake) -> impl Iterator<Item = (PeerView, &Label)> {
        self.links.keys().filter_map(|conn| self.view(*conn, self.parked(*conn)?, intake))
    }

    /// Returns a leaf and the version of its program.
    pub(crate) fn view(
        &self,
        conn: ConnId,
        session: &Session,
        intake: &Intake,
    ) -> Option<(PeerView, &Label)> {
        let link = self.links.get(&conn)?;
        let mut view = PeerView::new(session.peer, Some(session.hello.name.clone()), session.since_ms);
        (view.state, view.conn) = (PeerState::Connected, Some(conn));
        (view.addresses, view.silent_since_ms) = (Vec::from_iter(link.address), link.silent_since_ms);
        session.describe(intake.pending(&session.hello.name), &mut view);
        view.sync = session.reconciler.view(view.in_sync);
        Some((view, &link.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both ends compute this set, and stay different forever if they disagree. So a released set must never change.
    #[test]
    fn leaf_gets_the_same_settings_as_in_version_0_7() {
        let cases = [
            (
                "a/truck",
                "b",
                "_collections/a _collections/b _indexes/a _indexes/b _rules/a _rules/b _schemas/a _schemas/b",
            ),
            ("", "b", "_collections/b _indexes/b _rules/b _schemas/b"),
            ("a", "", "_collections/a _indexes/a _rules/a _schemas/a"),
            ("*", "b", "_collections _indexes _rules _schemas"),
            ("*", "", "_collections _indexes _rules _schemas"),
        ];
        for (read, write, of_collections) in cases {
            let rights = MemberRights::new(read, write).unwrap().leaf(true);
            let expected = of_collections.split(' ').chain(["_blocked", "_repairs"]).map(str::to_owned);
            assert_eq!(settings_of(&rights), expected.collect(), "{rights:?}");
        }
    }
}
