//! Readiness after a start: whether this node has caught up with its peers.
//!
//! An orchestrator that restarts one pod after the other must wait until the new pod has what the others
//! have. There are two cases:
//!
//! - A node that **started with documents** is ready when it has caught up with every peer that can be reached, and
//!   after [`QUIET_MS_MAX`] without progress in any case: a node that is cut off serves what it has.
//! - A node that **started empty** has no such time limit. Behind a blocked network, each restarted pod would become
//!   ready without data, until no pod has any. It is ready when it has caught up with a peer that has data, when
//!   all listed peers are as empty as this node, or when no source lists a peer. `PEAT_START_ALONE` overrides this.
//!   If no connected peer is ready, it also waits while one of them waits for documents.
//!
//! A pod is also not ready while its peers refuse its secret. So a rollback to an old secret stops at the first pod.
//!
//! An empty pod or an ephemeral node is not ready while a near peer is too old to sync, even if it may start alone. Otherwise, a rolling
//! update would go on to replace the only pods that have the data.
//!
//! A ready node stays ready, even if its connections break later.
//!
//! `state` has the states, and `rule` finds the state from this node's own peers. This file adds what these peers wait for.

mod rule;
mod state;

use std::mem::{self, Discriminant};

use self::rule::{OTHERS_MS_MAX, PeerHistory, StartClock, connected};
use self::state::{Blocked, QUIET_MS_MAX, ReadyReason, StartState};
use crate::id::NodeName;
use crate::presence::{PeerStarts, StartPhase};
use crate::sync::io::{Input, WaitFor};
use crate::sync::view::{PeerView, SyncVerdict};

/// How long an empty node is blocked before this is logged, in milliseconds. Pods that start together reach each other
/// within this time.
const BLOCKED_MS_MIN: u64 = 5_000;
/// The number of the wait that makes the engine reconcile with all peers. Waits of callers start at 1.
const RECONCILE_WAIT: u64 = 0;

/// The settings that decide what a node waits for after its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct StartOptions {
    /// Whether the node becomes ready even if it has no documents and cannot reach its peers.
    pub start_alone: bool,
    /// Whether the node runs in Kubernetes.
    pub is_pod: bool,
    /// Whether the data folder is lost together with the node.
    pub is_ephemeral: bool,
}

/// How far a node has caught up since its start.
#[derive(Debug)]
pub struct StartProgress {
    /// Whether the node has caught up.
    pub is_ready: bool,
    /// What the node waits for, or why it is ready.
    pub detail: String,
    /// What is new for the log.
    pub report: Option<StartReport>,
    /// An input that the caller must pass to the engine.
    pub input: Option<Input>,
}

/// The way of a node from its start until it is ready.
#[derive(Debug)]
pub(crate) struct CatchUp {
    state: StartState,
    history: PeerHistory,
    others: WaitForOthers,
    /// The phase that this node publishes.
    pub(crate) phase: StartPhase,
    blocked_since_ms: Option<u64>,
    /// The kind of [`Blocked`] that was reported last.
    reported: Option<Discriminant<Blocked>>,
    /// When the next timeout can change the result.
    pub(crate) wakeup_ms: Option<u64>,
}

/// Whether this node has waited for other nodes that started empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitForOthers {
    No,
    /// The phase of a node is unknown.
    Asking {
        since_ms: u64,
    },
    Yes,
    /// The others have finished. They may have got documents after their last reconciliation with this node.
    Over {
        since_ms: u64,
    },
}

/// An event for the log, reported once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartReport {
    /// The node is ready. The text has the reason.
    Ready(String),
    /// The node cannot become ready without an operator. The text has the cause and the remedy.
    Blocked(String),
}

impl CatchUp {
    /// Creates the state at the start. `is_empty`: whether this node has no documents.
    pub(crate) fn new(now_ms: u64, options: StartOptions, is_empty: bool, is_leaf: bool) -> Self {
        let history = PeerHistory::new(now_ms, options, is_empty, is_leaf);
        Self {
            state: StartState::default(),
            others: WaitForOthers::No,
            phase: if history.needs_peers { StartPhase::Searching } else { StartPhase::Ready },
            blocked_since_ms: None,
            reported: None,
            wakeup_ms: None,
            history,
        }
    }

    /// Notes that reconciliation with a peer has delivered a change that this node was missing.
    pub(crate) fn note_repair(&mut self, now_ms: u64, from: &NodeName) {
        self.history.note_repair(now_ms, from);
    }

    /// Updates the state. `is_listed`: whether discovery has listed all peers that it knows.
    pub(crate) fn advance(
        &mut self,
        now_ms: u64,
        mut views: Vec<PeerView>,
        is_listed: bool,
        starts: PeerStarts,
    ) -> StartProgress {
        if self.history.is_leaf && connected(&views).next().is_some() {
            // A leaf needs only one of its hubs.
            views.retain(|view| view.conn.is_some());
        }
        let before = self.others;
        let report = self.look(now_ms, &views, is_listed, starts);
        let is_over = |others| matches!(others, WaitForOthers::Over { .. });
        let input = match (is_over(before), is_over(self.others) && !self.is_ready()) {
            (false, true) => Some(Input::Wait { wait: RECONCILE_WAIT, what: WaitFor::Sync }),
            (true, false) => Some(Input::CancelWait { wait: RECONCILE_WAIT }),
            _ => None,
        };
        StartProgress { is_ready: self.is_ready(), detail: self.detail(), report, input }
    }

    fn is_ready(&self) -> bool {
        matches!(self.state, StartState::Ready(_))
    }

    fn look(
        &mut self,
        now_ms: u64,
        views: &[PeerView],
        is_listed: bool,
        starts: PeerStarts,
    ) -> Option<StartReport> {
        if self.is_ready() {
            return None;
        }
        let mut clock = StartClock { now_ms, wakeup_ms: None };
        self.history.record(now_ms, views);
        self.state = self.history.state(&mut clock, views, is_listed);
        if self.history.needs_peers {
            self.phase = self.own_phase();
            if let StartState::Ready(reason) = self.state {
                match self.wait_for_others(&mut clock, views, reason, starts) {
                    Some(state) => self.state = state,
                    None => self.phase = StartPhase::Ready,
                }
            }
        }
        let report = self.report(&mut clock);
        self.wakeup_ms = clock.wakeup_ms.filter(|_| !self.is_ready());
        report
    }

    /// Returns the phase for the state that `rule` has found.
    fn own_phase(&self) -> StartPhase {
        match self.state {
            StartState::Ready(_) => StartPhase::Waiting,
            _ if self.history.progress_at_ms.is_some() => StartPhase::Receiving,
            // In a large formation, connections come and go. All nodes must be waiting at the same time nevertheless.
            StartState::Syncing(_) | StartState::Listening => self.phase,
            _ => StartPhase::Searching,
        }
    }

    /// Returns why a node that has all documents of its peers must wait; `None` if it is ready.
    fn wait_for_others(
        &mut self,
        clock: &mut StartClock,
        views: &[PeerView],
        reason: ReadyReason,
        starts: PeerStarts,
    ) -> Option<StartState> {
        let is_empty = matches!(reason, ReadyReason::AllEmpty(_));
        let (others, state) = match (starts, self.others) {
            (PeerStarts::Receiving(node), _) => (WaitForOthers::Yes, StartState::Following(node)),
            // The first documents of that node can arrive before its next phase.
            (PeerStarts::Searching(node), others) if is_empty || others == WaitForOthers::Yes => {
                (WaitForOthers::Yes, StartState::Blocked(Blocked::Behind(node)))
            }
            (PeerStarts::Unknown, others) if is_empty => {
                let since_ms =
                    if let WaitForOthers::Asking { since_ms } = others { since_ms } else { clock.now_ms };
                if clock.has_passed(since_ms + QUIET_MS_MAX) {
                    return None;
                }
                (WaitForOthers::Asking { since_ms }, StartState::Asking)
            }
            (_, WaitForOthers::No) => return None,
            (_, others) => {
                let since_ms =
                    if let WaitForOthers::Over { since_ms } = others { since_ms } else { clock.now_ms };
                let is_behind = |view: &&PeerView| {
                    self.history.has_all(view) && view.verdict_since(since_ms) != SyncVerdict::CaughtUp
                };
                let behind: Vec<_> = connected(views).filter(is_behind).map(PeerView::display_name).collect();
                // Under load, two nodes may never be found equal.
                let quiet_at_ms = since_ms.max(self.history.quiet_since_ms()) + OTHERS_MS_MAX;
                if behind.is_empty() || clock.has_passed(quiet_at_ms) {
                    return None;
                }
                (WaitForOthers::Over { since_ms }, StartState::Syncing(behind))
            }
        };
        self.others = others;
        Some(state)
    }

    /// Returns what is new for the log.
    fn report(&mut self, clock: &mut StartClock) -> Option<StartReport> {
        let since_ms = self.blocked_since_ms.take().unwrap_or(clock.now_ms);
        match &self.state {
            StartState::Ready(reason) => Some(StartReport::Ready(reason.to_string())),
            StartState::Blocked(blocked) => {
                self.blocked_since_ms = Some(since_ms);
                let kind = Some(mem::discriminant(blocked));
                if self.reported == kind || !clock.has_passed(since_ms + BLOCKED_MS_MIN) {
                    return None;
                }
                self.reported = kind;
                Some(StartReport::Blocked(blocked.to_string()))
            }
            _ => None,
        }
    }

    fn detail(&self) -> String {
        match matches!(self.state, StartState::Ready(_) | StartState::Blocked(_)) || self.history.needs_peers
        {
            true => self.state.to_string(),
            false => format!("{}; at most {} s after the last progress", self.state, QUIET_MS_MAX / 1_000),
        }
    }
}

#[cfg(test)]
mod tests;
