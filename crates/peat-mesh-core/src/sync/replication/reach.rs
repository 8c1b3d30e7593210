//! Whether a hub gets the writes of this leaf. The writer counts those that expire while none does.

use crate::clock::HubReach;
use crate::sync::session::Session;

/// The transport reports a silent hub about this long after the first packet that it has not acknowledged, in milliseconds.
const SILENCE_MS: u64 = 4_000;
/// A leaf that has nothing left to send after this time has handed in its backlog, in milliseconds. Ends that change all the time
/// may never be equal.
const BACKLOG_MS: u64 = 60_000;

/// The link of a leaf to its hub, at one moment.
pub(crate) enum HubLink<'a> {
    /// A hub gets new writes over this session.
    Open(&'a Session),
    /// The hub does not answer. It may lack the last writes.
    Silent,
    /// There is no hub, or it takes no writes.
    Closed,
}

#[derive(Debug, Default)]
pub(crate) struct ReachWatch {
    /// When the leaf could last send again, on the engine's clock.
    opened_ms: u64,
}

impl ReachWatch {
    /// Returns the state after `before`. `node_ms` is the time of the node, in milliseconds since 1970.
    pub(crate) fn next(
        &mut self,
        before: HubReach,
        link: &HubLink<'_>,
        now_ms: u64,
        node_ms: u64,
    ) -> HubReach {
        use HubReach::{Current, Lost, NotYet, Sending};

        match (before, link) {
            (NotYet | Lost { .. }, HubLink::Open(_)) => {
                self.opened_ms = now_ms;
                Sending { since_ms: node_ms }
            }
            (Sending { .. }, HubLink::Open(session))
                if session.reconciler.equal_at_ms() >= Some(self.opened_ms)
                    || now_ms >= self.opened_ms + BACKLOG_MS && !session.is_answering() =>
            {
                Current
            }
            (Sending { .. } | Current, HubLink::Silent) => {
                Lost { since_ms: node_ms.saturating_sub(SILENCE_MS) }
            }
            (Sending { .. } | Current, HubLink::Closed) => Lost { since_ms: node_ms },
            _ => before,
        }
    }
}
