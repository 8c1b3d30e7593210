//! What all sessions share: changes on their way to and from the disk, acks, rules, the time, and readiness after a start.

pub(super) mod acks;
pub(super) mod anchors;
pub(super) mod catch_up;
pub(super) mod checkpoints;
pub(super) mod clocks;
pub(super) mod drain;
pub(super) mod evictions;
pub(super) mod fanout;
pub(super) mod health;
pub(super) mod intake;
pub(super) mod known_settings;
pub(super) mod lineages;
pub(super) mod markers;
pub(super) mod reach;
pub(super) mod receipts;
pub(super) mod rows;
pub(super) mod rules;
pub(super) mod send_failures;
pub(super) mod unstored;
pub(super) mod withdrawals;
pub(super) mod write_coalescer;

use std::collections::BTreeMap;

use self::intake::Intake;
use crate::id::{ConnId, Distance};
use crate::index::fingerprints::Fingerprints;
use crate::sync::session::{Session, without_leaves};

/// How long far sessions wait for the next document from a near peer that is not in sync yet, in milliseconds.
const CATCH_UP_MS: u64 = 2_000;

/// What the other parts of the engine can see of all sessions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sessions<'a> {
    pub(crate) all: &'a BTreeMap<ConnId, Session>,
    pub(crate) fingerprints: &'a Fingerprints,
    pub(crate) intake: &'a Intake,
}

impl<'a> Sessions<'a> {
    /// Returns the sessions whose peers are not in sync, apart from leaves.
    pub(crate) fn behind(self) -> impl Iterator<Item = (ConnId, &'a Session)> {
        let behind = without_leaves(self.all).filter(move |(_, session)| !self.is_in_sync(session));
        behind.map(|(conn, session)| (*conn, session))
    }

    /// Returns whether this node still gets documents from a new near peer. These need not cross a thin link.
    pub(crate) fn is_catching_up(self, now_ms: u64) -> bool {
        without_leaves(self.all).any(|(_, session)| {
            session.distance == Distance::Near
                && session.reconciler.equal_at_ms().is_none()
                && now_ms < session.since_ms.max(session.repairs.repaired_ms) + CATCH_UP_MS
        })
    }

    /// Returns whether a session is in sync: the last reconciliation covered exactly the current documents and found both
    /// sides equal, and no received change waits for its commit.
    pub(crate) fn is_in_sync(&self, session: &Session) -> bool {
        session.scope.is_settled()
            && session.reconciler.is_equal_with(session.summary(self.fingerprints))
            && self.intake.pending(&session.hello.name).is_empty()
    }
}
