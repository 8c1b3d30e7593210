//! Chooses the one connection that carries the documents between two sites. All others are on standby.
//!
//! A far connection between `x` and `y` is not needed if one with smaller ids works between `n` and `m`. Here `n` is `x` or a near
//! peer of it, and `m` is `y` or a near peer of it. The smallest connection never finds a smaller one, so a way always remains.
//! Standby needs the consent of both ends, and a node that is in doubt withdraws its consent.

use std::collections::BTreeMap;

use crate::id::{ConnId, Distance, NodeTag};
use crate::limits;
use crate::sync::session::Session;
use crate::sync::session::role::SessionRole;
use crate::wire::SiteReport;

/// Interval at which a node with near and far peers chooses again, in milliseconds.
const REVIEW_EVERY_MS: u64 = 250;
/// Interval at which a node that carries documents repeats its report to near peers, in milliseconds.
const REPEAT_EVERY_MS: u64 = 500;
/// A node without progress for this long is not relied on, in milliseconds. With the next review, this is 2 s.
const STALLED_MS: u64 = 2_000 - REVIEW_EVERY_MS;
/// How long a node is not relied on after a failed commit, in milliseconds.
const FAILED_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Standby {
    review_at_ms: Option<u64>,
    /// Time since which changes wait, and no commit has finished.
    waiting_since_ms: Option<u64>,
    failed_until_ms: u64,
}

impl Standby {
    /// Records that a connection or a report has changed.
    pub(crate) fn review_now(&mut self) {
        self.review_at_ms = Some(0);
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.review_at_ms
    }

    pub(crate) fn committed(&mut self, now_ms: u64, has_failed: bool) {
        self.waiting_since_ms = None;
        if has_failed {
            self.failed_until_ms = now_ms + FAILED_MS;
        }
    }

    pub(crate) fn has_failed(&self, now_ms: u64) -> bool {
        now_ms < self.failed_until_ms
    }

    /// Returns the reports to send. `is_waiting`: changes wait for a commit. `is_silent`: no packets arrive on a connection.
    pub(crate) fn review(
        &mut self,
        now_ms: u64,
        me: NodeTag,
        sessions: &BTreeMap<ConnId, Session>,
        is_waiting: bool,
        is_silent: impl Fn(ConnId) -> bool,
    ) -> Vec<(ConnId, SiteReport)> {
        let at = |distance| {
            sessions.iter().filter(move |(_, it)| it.distance == distance && it.role == SessionRole::Peers)
        };
        let has_far = at(Distance::Far).next().is_some();
        self.review_at_ms =
            (has_far && at(Distance::Near).next().is_some()).then_some(now_ms + REVIEW_EVERY_MS);
        self.waiting_since_ms = is_waiting.then(|| self.waiting_since_ms.unwrap_or(now_ms));
        let is_stalled =
            self.has_failed(now_ms) || self.waiting_since_ms.is_some_and(|ms| now_ms >= ms + STALLED_MS);

        let is_reliable = |(conn, session): &(&ConnId, &Session)| {
            // A stalled node reads no frames, so it cannot know whether its peer sends any.
            let is_late = now_ms >= session.site.heard_ms + STALLED_MS && !is_stalled;
            let works = |report: &SiteReport| !report.is_stalled && (report.is_standby || !is_late);
            !is_silent(**conn)
                && session.scope.hash() == Some(0)
                && session.site.theirs.as_ref().is_some_and(works)
        };
        let near: Vec<&Session> = at(Distance::Near)
            .filter(is_reliable)
            .map(|(_, session)| session)
            .take(limits::LINKS_COUNT_MAX)
            .collect();
        let far: Vec<(NodeTag, u64)> = at(Distance::Far)
            .filter(|(conn, session)| !is_silent(**conn) && !session.uses_gossip())
            .filter_map(|(_, session)| Some((session.peer.tag(), session.scope.hash()?)))
            .take(limits::LINKS_COUNT_MAX)
            .collect();
        let ways: Vec<_> = near
            .iter()
            .map(|session| (session.peer.tag(), session.site.peers()))
            .chain([(me, &far[..])])
            .collect();

        let mut reports = Vec::new();
        for (conn, session) in at(Distance::Far).filter(|(_, session)| session.scope.is_settled()) {
            let is_standby = !session.uses_gossip() && has_better_way(me, session, &ways);
            let peers = near.iter().map(|session| (session.peer.tag(), 0)).collect();
            reports.push((*conn, SiteReport { is_stalled: false, is_standby, peers }));
        }
        let is_standby = reports.iter().all(|(_, report)| report.is_standby);
        for (conn, _) in at(Distance::Near).filter(|(_, session)| has_far || session.site.mine.is_some()) {
            reports.push((
                *conn,
                SiteReport { is_stalled: is_stalled && has_far, is_standby, peers: far.clone() },
            ));
        }
        reports.retain(|(conn, report)| {
            let Session { site, distance, outbox, .. } = &sessions[conn];
            let is_awaited = *distance == Distance::Near && !is_standby && site.theirs.is_some();
            let is_due =
                site.mine.as_ref() != Some(report) || is_awaited && now_ms >= site.sent_ms + REPEAT_EVERY_MS;
            if is_due && outbox.is_full() {
                self.review_at_ms = Some(now_ms + REVIEW_EVERY_MS);
            }
            is_due && !outbox.is_full()
        });
        reports
    }
}

/// Returns whether a connection with smaller ids carries everything that a far session could. `ways` has the far peers of this node
/// and of each near peer.
fn has_better_way(me: NodeTag, session: &Session, ways: &[(NodeTag, &[(NodeTag, u64)])]) -> bool {
    let rank = |a: NodeTag, b: NodeTag| (a.min(b), a.max(b));
    let (peer, needed) = (session.peer.tag(), session.scope.hash());
    let is_there = |to: NodeTag| to == peer || session.site.peers().iter().any(|(near, _)| *near == to);
    ways.iter().any(|(from, peers)| {
        peers.iter().any(|(to, scope)| {
            rank(*from, *to) < rank(me, peer) && (*scope == 0 || Some(*scope) == needed) && is_there(*to)
        })
    })
}
