//! Shutdown: connected peers get what they lack before this node stops.

use super::Sessions;
use crate::limits;
use crate::sync::session::Session;

#[derive(Debug, Default)]
pub(crate) struct Drain {
    since_ms: Option<u64>,
    checked_ms: u64,
}

impl Drain {
    pub(crate) fn begin(&mut self, now_ms: u64) {
        self.since_ms.get_or_insert(now_ms);
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.since_ms.is_some()
    }

    /// Records the time of an input. The driver asks after each input whether this node can stop.
    pub(crate) fn note(&mut self, now_ms: u64) {
        self.checked_ms = now_ms;
    }

    /// Returns whether all peers have the changes of this node, as far as this node can know.
    ///
    /// A peer that is in sync needs no further reconciliation, so a connection that is dead but still open does not delay the
    /// shutdown. Any other peer has everything when a reconciliation after [`Drain::begin`] found both sides equal. Under load
    /// that is rare, so it is also enough if the peer has requested nothing for [`limits::LEAVE_QUIET_MS`] and a few round trips.
    pub(crate) fn is_done(&self, now_ms: u64, sessions: Sessions<'_>) -> bool {
        sessions.behind().all(|(_, session)| {
            self.quiet_at(session).is_some_and(|at| session.reconciler.is_equal() || at <= now_ms)
        })
    }

    /// Returns when [`Drain::is_done`] can become `true` without further input. `None` while an answer is unsent, or if that
    /// time has passed: the caller would wake up again and again.
    pub(crate) fn next_wakeup(&self, sessions: Sessions<'_>) -> Option<u64> {
        self.since_ms?;
        let all: Option<Vec<u64>> = sessions.behind().map(|(_, session)| self.quiet_at(session)).collect();
        all?.into_iter().max().filter(|at| *at > self.checked_ms)
    }

    fn quiet_at(&self, session: &Session) -> Option<u64> {
        let since = self.since_ms?.max(session.since_ms);
        session.owed_until_ms().map(|until| until.max(since) + session.patience_ms(limits::LEAVE_QUIET_MS))
    }
}
