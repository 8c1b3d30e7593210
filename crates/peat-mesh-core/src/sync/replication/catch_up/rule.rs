//! The rule when a node has caught up with its own peers. In: the peers now, and their history. Out: a [`StartState`].

use std::collections::{BTreeMap, BTreeSet};

use super::StartOptions;
use super::state::{Blocked, QUIET_MS_MAX, ReadyReason, StartState};
use crate::id::{EndpointId, NodeName};
use crate::sync::io::DialError;
use crate::sync::view::{PeerState, PeerView, SyncVerdict};
use crate::wire::LeafWarning;

/// How much longer a node waits for the other peers after it has caught up with one, in milliseconds. A peer that is
/// connected but does not start a reconciliation is broken.
pub(super) const OTHERS_MS_MAX: u64 = 5_000;
/// How long an empty node waits for a peer that no source lists any more, in milliseconds. The peer may be restarting.
pub(super) const FORGOTTEN_MS_MIN: u64 = 60_000;

/// The time of a decision, and the next time at which its result can change.
#[derive(Debug)]
pub(super) struct StartClock {
    pub(super) now_ms: u64,
    pub(super) wakeup_ms: Option<u64>,
}

impl StartClock {
    /// Returns whether a time has come. If not, the decision is repeated then.
    pub(super) fn has_passed(&mut self, at_ms: u64) -> bool {
        if self.now_ms < at_ms {
            self.wakeup_ms = Some(at_ms.min(self.wakeup_ms.unwrap_or(u64::MAX)));
        }
        self.now_ms >= at_ms
    }
}

/// What has happened with the peers since the start.
#[derive(Debug, Default)]
pub(super) struct PeerHistory {
    /// Whether this node started empty and may not start alone.
    pub(super) needs_peers: bool,
    /// Whether this node is unready while its peers refuse its secret, even with documents.
    needs_acceptance: bool,
    /// Whether this node may have replaced one whose data only its near peers still have.
    is_replacement: bool,
    pub(super) is_leaf: bool,
    started_ms: u64,
    /// When [`PeerHistory::record`] was last called.
    looked_at_ms: u64,
    /// Peers that sent documents which this node lacked, over any connection since the start. The value is `looked_at_ms` at
    /// the time of their first document.
    senders: BTreeMap<NodeName, u64>,
    /// The `senders` that [have all](Self::has_all) of the data.
    sources: BTreeSet<EndpointId>,
    /// When [`PeerHistory::record`] was last called before a peer in `sources` sent its first document.
    received_after_ms: Option<u64>,
    /// When a missing document last arrived. New writes of peers do not count, because under load they never end.
    pub(super) progress_at_ms: Option<u64>,
    /// Since when a node that started empty has been connected to one of its `sources`.
    has_source_since_ms: Option<u64>,
    /// When this node had first caught up with a peer.
    met_at_ms: Option<u64>,
    /// When discovery last listed each peer, for [`FORGOTTEN_MS_MIN`].
    listed_at_ms: BTreeMap<EndpointId, u64>,
    /// Since when this node is connected to peers, and all of them are empty, too.
    empty_since_ms: Option<u64>,
}

impl PeerHistory {
    pub(super) fn new(now_ms: u64, options: StartOptions, is_empty: bool, is_leaf: bool) -> Self {
        let needs_peers = is_empty && !options.start_alone;
        let needs_acceptance = options.is_pod && !options.start_alone;
        let is_replacement = options.is_ephemeral || options.is_pod && is_empty;
        Self { needs_peers, needs_acceptance, is_replacement, is_leaf, started_ms: now_ms, ..Self::default() }
    }

    /// Returns whether a peer can send all that this node can get from anywhere.
    pub(super) fn has_all(&self, view: &PeerView) -> bool {
        self.is_leaf || view.scope.is_none()
    }

    /// Returns the time since which no missing document has arrived.
    pub(super) fn quiet_since_ms(&self) -> u64 {
        self.progress_at_ms.unwrap_or(self.started_ms)
    }

    /// Returns the state of this node. `is_listed`: whether discovery has listed all peers that it knows.
    pub(super) fn state(&self, clock: &mut StartClock, views: &[PeerView], is_listed: bool) -> StartState {
        let is_too_old = |view: &&PeerView| {
            view.is_discovered && view.dial_error == Some(DialError::TooOld { is_near: true })
        };
        let too_old: Vec<String> = views.iter().filter(is_too_old).map(PeerView::display_name).collect();
        match self.lacks_source(views) {
            _ if self.is_replacement && !too_old.is_empty() => StartState::Blocked(Blocked::TooOld(too_old)),
            true => self.state_if_empty(clock, views, is_listed),
            false => self.state_with_documents(clock, views, is_listed),
        }
    }

    fn state_with_documents(
        &self,
        clock: &mut StartClock,
        views: &[PeerView],
        is_listed: bool,
    ) -> StartState {
        let met = views.iter().filter(|view| self.has_met(view)).count();
        let is_complete = views.iter().any(|view| self.has_all(view) && self.has_met(view));
        let is_awaited = |view: &&PeerView| !self.is_settled(view, is_complete);
        let waiting: Vec<String> = views.iter().filter(is_awaited).map(PeerView::display_name).collect();
        let is_done = waiting.is_empty() && is_listed;
        let is_late = clock.has_passed(self.deadline_ms());
        let refuses = |view: &&PeerView| view.dial_error == Some(DialError::OtherFormation);
        let refusing: Vec<String> = views.iter().filter(refuses).map(PeerView::display_name).collect();
        if self.needs_acceptance && !refusing.is_empty() && connected(views).next().is_none() {
            StartState::Blocked(Blocked::Refused(refusing))
        } else if met > 0 && (is_done || is_late) {
            StartState::Ready(ReadyReason::CaughtUp { met, others: views.len() - met })
        } else if is_done {
            let unscoped = views.iter().filter(|view| self.has_all(view));
            StartState::Ready(ReadyReason::NoneReachable(unscoped.count()))
        } else if is_late {
            StartState::Ready(ReadyReason::NoProgress)
        } else if waiting.is_empty() {
            StartState::Listing
        } else {
            StartState::Syncing(waiting)
        }
    }

    fn state_if_empty(&self, clock: &mut StartClock, views: &[PeerView], is_listed: bool) -> StartState {
        let syncing: Vec<_> = connected(views).filter(|view| !self.is_empty(clock, view)).collect();
        // In a large formation, a node connects only to some peers. These soon receive what the others have.
        let (idle, missing): (Vec<&PeerView>, Vec<&PeerView>) = views
            .iter()
            .filter(|view| view.state != PeerState::Connected && self.is_expected(clock, view))
            .partition(|view| self.empty_since_ms.is_some() && view.state == PeerState::Idle);
        if !syncing.is_empty() {
            StartState::Syncing(names(&syncing))
        } else if !is_listed {
            StartState::Blocked(Blocked::Unlisted)
        } else if !missing.is_empty() {
            why_missing(&missing).map_or_else(|| StartState::Connecting(names(&missing)), StartState::Blocked)
        } else if !idle.is_empty() && !clock.has_passed(self.empty_since_ms.unwrap_or(0) + QUIET_MS_MAX) {
            StartState::Listening
        } else {
            StartState::Ready(ReadyReason::AllEmpty(connected(views).count() + idle.len()))
        }
    }

    /// Notes that reconciliation has delivered a missing change. A peer's view cannot tell this, because its connection can
    /// end or be replaced between two looks.
    pub(super) fn note_repair(&mut self, now_ms: u64, from: &NodeName) {
        self.progress_at_ms = Some(now_ms);
        if !self.senders.contains_key(from) {
            self.senders.insert(from.clone(), self.looked_at_ms);
        }
    }

    /// Adds the current state of the peers.
    pub(super) fn record(&mut self, now_ms: u64, views: &[PeerView]) {
        for view in connected(views) {
            // A new connection has no scope until the peer has sent it, which the peer does before it reconciles.
            let is_scope_known = view.documents_repaired > 0 || view.in_step_at_ms.is_some();
            if is_scope_known
                && self.has_all(view)
                && let Some(after_ms) = view.name.as_ref().and_then(|name| self.senders.get(name))
            {
                self.sources.insert(view.peer);
                self.received_after_ms.get_or_insert(*after_ms);
            }
        }
        self.looked_at_ms = now_ms;
        let has_source = self.needs_peers && !self.lacks_source(views);
        self.has_source_since_ms = has_source.then(|| self.has_source_since_ms.unwrap_or(now_ms));
        if self.lacks_source(views) {
            self.listed_at_ms.retain(|_, at_ms| now_ms < *at_ms + FORGOTTEN_MS_MIN);
            self.listed_at_ms
                .extend(views.iter().filter(|view| view.is_discovered).map(|view| (view.peer, now_ms)));
            let clock = &mut StartClock { now_ms, wakeup_ms: None };
            let are_empty =
                connected(views).count() > 0 && connected(views).all(|view| self.is_empty(clock, view));
            self.empty_since_ms = are_empty.then(|| self.empty_since_ms.unwrap_or(now_ms));
        } else if views.iter().any(|view| self.has_met(view)) {
            self.met_at_ms.get_or_insert(now_ms);
        }
    }

    /// Returns whether this node started empty, and is not connected to a peer that sent it documents.
    fn lacks_source(&self, views: &[PeerView]) -> bool {
        self.needs_peers && !connected(views).any(|view| self.sources.contains(&view.peer))
    }

    /// Returns when a node with documents stops waiting.
    fn deadline_ms(&self) -> u64 {
        let progress_at_ms = self.quiet_since_ms();
        match self.met_at_ms {
            // An empty node waits longer, because the other peers may have documents that it lacks.
            Some(met_at_ms) if !self.needs_peers => progress_at_ms.max(met_at_ms) + OTHERS_MS_MAX,
            // Otherwise, an empty node would become ready with part of the data as soon as a long outage ends.
            _ => progress_at_ms.max(self.has_source_since_ms.unwrap_or(0)) + QUIET_MS_MAX,
        }
    }

    /// Returns the verdict on a peer. Being as empty as the peer does not count for a node that then got documents.
    fn verdict(&self, view: &PeerView) -> SyncVerdict {
        view.verdict_since(self.received_after_ms.filter(|_| self.needs_peers).map_or(0, |ms| ms + 1))
    }

    fn has_met(&self, view: &PeerView) -> bool {
        // A leaf whose writes wait stays different from its hub.
        self.verdict(view) == SyncVerdict::CaughtUp
            || !self.needs_peers && view.warnings.has(LeafWarning::OverShare)
    }

    /// Returns whether this node need not wait for the peer. `is_complete`: it has caught up with a peer that has all data.
    fn is_settled(&self, view: &PeerView, is_complete: bool) -> bool {
        match view.state {
            PeerState::Connected if self.has_all(view) => self.has_met(view),
            // The backlog of another cluster or of a device must not delay a rollout.
            PeerState::Connected => is_complete || self.verdict(view) != SyncVerdict::Behind,
            PeerState::Dialing | PeerState::Waiting => {
                view.dial_error.as_ref().is_some_and(|error| *error != DialError::InUse)
            }
            PeerState::Idle | PeerState::Lost => true,
        }
    }

    /// Returns whether a connected peer has no documents for this node.
    fn is_empty(&self, clock: &mut StartClock, view: &PeerView) -> bool {
        let quiet_at_ms = view.since_ms.max(self.quiet_since_ms()) + QUIET_MS_MAX;
        match self.verdict(view) {
            SyncVerdict::CaughtUp => true,
            SyncVerdict::Behind if self.progress_at_ms.is_none() && may_deliver(view) => false,
            // Such a peer never counts as a source, so no other time limit applies to it.
            _ => !self.has_all(view) && clock.has_passed(quiet_at_ms),
        }
    }

    /// Returns whether discovery lists a peer, or did so a moment ago.
    fn is_expected(&self, clock: &mut StartClock, view: &PeerView) -> bool {
        let listed_at_ms = self.listed_at_ms.get(&view.peer);
        view.is_discovered || listed_at_ms.is_some_and(|at_ms| !clock.has_passed(at_ms + FORGOTTEN_MS_MIN))
    }
}

pub(super) fn connected(views: &[PeerView]) -> impl Iterator<Item = &PeerView> {
    views.iter().filter(|view| view.state == PeerState::Connected)
}

/// Returns whether documents can still come from a peer that differs. Counters alone cannot tell: an empty node gets most documents
/// without a request.
fn may_deliver(view: &PeerView) -> bool {
    let due_count = view.sync.documents_to_receive + view.documents_to_merge;
    !view.has_dropped_settings || view.has_failed_commit || due_count > 0
}

/// Returns why these peers are not connected; `None` while a first dial to one of them is running.
fn why_missing(missing: &[&PeerView]) -> Option<Blocked> {
    let without_address = DialError::Other("no address is known".to_owned());
    let error = |view: &PeerView| match view.state {
        PeerState::Lost => view.dial_error.clone().or_else(|| Some(without_address.clone())),
        _ => view.dial_error.clone().filter(|error| *error != DialError::InUse),
    };
    // In a large formation, most peers are never dialed.
    let dialed = |view: &&PeerView| view.state != PeerState::Idle || view.dial_error.is_some();
    let missing: Vec<&PeerView> = missing.iter().copied().filter(dialed).collect();
    let errors: Vec<DialError> = missing.iter().map(|view| error(view)).collect::<Option<_>>()?;
    let failing_with = |is_cause: fn(&DialError) -> bool| {
        let failing = missing.iter().zip(&errors).filter(|(_, error)| is_cause(error));
        Some(Vec::from_iter(failing.map(|(view, _)| view.display_name()))).filter(|names| !names.is_empty())
    };
    if let Some(peers) = failing_with(|error| matches!(error, DialError::TooOld { .. })) {
        Some(Blocked::TooOld(peers))
    } else if let Some(peers) = failing_with(|error| *error == DialError::OtherFormation) {
        Some(Blocked::OtherFormation(peers))
    } else {
        Some(Blocked::Unreachable(names(&missing), errors.first()?.to_string()))
    }
}

fn names(views: &[&PeerView]) -> Vec<String> {
    views.iter().map(|view| view.display_name()).collect()
}
