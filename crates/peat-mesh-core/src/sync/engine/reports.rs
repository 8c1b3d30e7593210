//! Makes, sends and receives the reports of leaves.

use std::sync::Arc;

use super::Engine;
use crate::fleet::{KnownFleet, ShardedMap};
use crate::id::{ConnId, Distance, NodeName};
use crate::index::fingerprints::SectionState;
use crate::limits;
use crate::sync::io::{Disconnect, MissingFiles};
use crate::sync::session::Session;
use crate::sync::topology::reporter::{LeafSighting, Reporter};
use crate::sync::topology::reports::shares_reports;
use crate::sync::view::PeerView;
use crate::wire::{Frame, HubFrame, LeafReport, SessionEnd};

/// Most connected leaves in one look, so that other inputs do not wait long.
const LOOK_LEAVES_COUNT_MAX: usize = 256;
/// Most reports in a frame that this node sends. With the largest receipts, they take about 1 MiB.
const SENT_REPORTS_COUNT_MAX: usize = 16;
/// Smallest step of the time for which reports are corrected, in milliseconds.
const STEP_MS_MIN: u64 = 5_000;

fn session_end(why: &Disconnect, was_silent: bool, is_renewing: bool) -> SessionEnd {
    match why {
        Disconnect::Goodbye if is_renewing => SessionEnd::Renewed,
        Disconnect::Goodbye => SessionEnd::Stopped,
        Disconnect::Duplicate => SessionEnd::Reconnected,
        Disconnect::DuplicateIdentity => SessionEnd::Restarted,
        Disconnect::Other(_) if was_silent => SessionEnd::Silence,
        Disconnect::OtherCollections => SessionEnd::other("the hub has changed which collections sync"),
        Disconnect::NotNeeded => SessionEnd::other("the connection was not needed"),
        Disconnect::Revoked => SessionEnd::other("revoked"),
        Disconnect::Violation { reason, .. }
        | Disconnect::Unavailable(reason)
        | Disconnect::Starting(reason)
        | Disconnect::Other(reason) => SessionEnd::other(reason),
    }
}

/// Own reports.
impl Engine {
    /// Makes this node report its leaves under this name.
    pub(crate) fn report_as(&mut self, hub: NodeName) {
        self.reporter = Some(Reporter::new(hub));
    }

    /// Returns the time for the next call of [`Engine::look_at_leaves`].
    #[must_use]
    pub fn next_look_ms(&self) -> Option<u64> {
        self.reporter.as_ref()?.next_wakeup()
    }

    /// Makes the reports that are due, which the next input sends. `complete` adds their bytes.
    pub fn look_at_leaves(&mut self, now_ms: u64, complete: &mut dyn FnMut(&PeerView, &mut LeafReport)) {
        self.follow_clock(now_ms);
        let Some(mut reporter) = self.reporter.take() else { return };
        let times = (now_ms, self.clocks.now_ms());
        let mut all = std::mem::take(&mut reporter.ended);
        let ended_count = all.len();
        let due = std::iter::from_fn(|| reporter.take_due(now_ms)).take(LOOK_LEAVES_COUNT_MAX);
        all.extend(due.filter_map(|conn| self.sight(conn, self.leaves.parked(conn)?)));
        for (number, mut seen) in all.into_iter().enumerate() {
            let key = seen.view.peer;
            let has_ended = number < ended_count;
            seen.view.silent_since_ms = seen.view.silent_since_ms.or(has_ended.then_some(now_ms));
            if let Some(mut report) = reporter.look(times, &seen, self.fleet.known.leaf(key))
                && !self.peers.is_revoked(key)
            {
                complete(&seen.view, &mut report);
                self.fleet.add(now_ms, report, None, true, &self.fingerprints);
            }
            if has_ended {
                reporter.forget(&seen);
            } else {
                reporter.connected.insert(key.0, Arc::new(seen.view));
            }
        }
        self.reporter = Some(reporter);
    }

    /// Returns the connected leaves by key, each as of its last look.
    #[must_use]
    pub fn seen_leaves(&self) -> ShardedMap<[u8; 32], Arc<PeerView>> {
        self.reporter.as_ref().map(|reporter| reporter.connected.clone()).unwrap_or_default()
    }

    fn sight(&self, conn: ConnId, session: &Session) -> Option<LeafSighting> {
        let (view, version) = self.leaves.view(conn, session, &self.intake)?;
        let frame_ms = session.site.heard_ms.max(session.since_ms);
        Some(LeafSighting {
            conn,
            view,
            version: version.clone(),
            run: session.hello.incarnation,
            frame_ms,
            started_ms: self.leaves.started_ms(conn),
            end: None,
        })
    }

    /// Schedules a look at each leaf that this input has woken.
    pub(super) fn touch_leaves(&mut self, now_ms: u64) {
        if self.leaves.is_empty() {
            return;
        }
        let Some(reporter) = &mut self.reporter else { return };
        for (conn, _) in self.sessions.iter().filter(|(_, session)| session.is_with_leaf()) {
            reporter.touch(now_ms, *conn);
        }
    }

    /// Schedules an early look, if the connection is that of a leaf.
    pub(super) fn report_soon(&mut self, now_ms: u64, conn: ConnId) {
        if let Some(reporter) = &mut self.reporter {
            reporter.hurry(now_ms, conn);
        }
    }

    /// Must be called for each session that ends, while `leaves` still has its connection.
    pub(super) fn end_reports(&mut self, conn: ConnId, session: &Session, why: &Disconnect) {
        self.fleet.unsent.remove(&conn);
        self.receipts.disconnected(conn);
        self.health.disconnected(conn);
        if let Some((mut seen, reporter)) = self.sight(conn, session).zip(self.reporter.as_mut()) {
            let standing = self.groups.standings.get(&conn);
            let is_renewing = standing.is_some_and(|(theirs, told)| told.is_some_and(|own| own != *theirs));
            seen.end = Some(session_end(why, seen.view.silent_since_ms.is_some(), is_renewing));
            reporter.watch(conn);
            reporter.hurry(seen.frame_ms, conn);
            reporter.ended.push(seen);
        }
    }

    /// Updates the reports of this hub, including those of leaves that are away: a file can arrive from another node, or
    /// lose its document, while its leaf sleeps.
    pub(super) fn report_missing_files(&mut self, now_ms: u64, leaves: MissingFiles) {
        let Some(reporter) = &mut self.reporter else { return };
        let known = self.fleet.known.clone();
        for report in known.reports().filter(|report| report.hub == reporter.me) {
            let are_missing = leaves.contains_key(&report.name);
            if report.warnings.are_files_missing() != are_missing {
                // A report from before a restart must not become our own, or its leaf would count as connected.
                let is_own = known.leaf(report.key).is_some_and(|leaf| leaf.is_own);
                let mut report = LeafReport { contact_ms: report.contact_ms + 1, ..report.clone() };
                report.warnings.set_files_missing(are_missing);
                if let Some(details) = &mut report.details {
                    Arc::make_mut(details).missing_files_ms = are_missing.then_some(0);
                }
                self.fleet.add(now_ms, report, None, is_own, &self.fingerprints);
            }
        }
        let before = reporter.missing_files.take().unwrap_or_default();
        let with_news =
            leaves.iter().filter(|(name, lost)| !lost.is_empty() && before.get(*name) != Some(*lost));
        let names = Vec::from_iter(with_news.map(|(name, _)| name.clone()));
        reporter.missing_files = Some(leaves);
        for name in names {
            for conn in self.leaves.wake_name(&name, &mut self.sessions) {
                self.tell_lost_files(now_ms, conn);
            }
        }
    }

    /// Tells a leaf which of its files this hub has lost. A leaf that sleeps would otherwise hang up before the hub can ask for them.
    pub(super) fn tell_lost_files(&mut self, now_ms: u64, conn: ConnId) {
        let Some((session, reporter)) = self.sessions.get(&conn).zip(self.reporter.as_ref()) else { return };
        let lost = reporter.missing_files.as_ref().and_then(|leaves| leaves.get(&session.hello.name));
        if let Some(lost) = lost.filter(|lost| !lost.is_empty())
            && session.scope.is_settled()
        {
            let frame = Frame::Hubs(HubFrame::LostFiles(lost.clone()));
            self.say(now_ms, conn, &frame);
        }
    }

    /// Moves the times in the reports of this process when its clock is set.
    fn follow_clock(&mut self, now_ms: u64) {
        let Some(reporter) = self.reporter.as_mut().filter(|_| self.fleet.is_hub) else { return };
        let base_ms = self.clocks.reading.base_of(self.clocks.now_ms());
        let step_ms = base_ms - reporter.clock_base_ms.replace(base_ms).unwrap_or(base_ms);
        if step_ms.unsigned_abs() < STEP_MS_MIN {
            return;
        }
        let known = self.fleet.known.clone();
        for mut report in
            known.reports().filter(|it| known.leaf(it.key).is_some_and(|leaf| leaf.is_own)).cloned()
        {
            report.contact_ms += 1;
            let sessions = report.details.iter_mut().flat_map(|details| &mut Arc::make_mut(details).sessions);
            let began =
                sessions.filter(|session| session.hub == report.hub).map(|session| &mut session.began_ms);
            let times = report
                .run
                .iter_mut()
                .map(|run| &mut run.heard_ms)
                .chain([&mut report.in_sync_ms])
                .chain(began);
            for at_ms in times.filter(|at_ms| **at_ms > 0) {
                *at_ms = at_ms.saturating_add_signed(step_ms);
            }
            self.fleet.add(now_ms, report, None, true, &self.fingerprints);
        }
    }
}

/// The reports of all hubs.
impl Engine {
    /// Returns what this node knows about all leaves.
    #[must_use]
    pub fn fleet(&self) -> &KnownFleet {
        &self.fleet.known
    }

    /// Adds the [marks](KnownFleet::marks) of an earlier run on the same store, after the reports of that run.
    pub fn load_marks(&mut self, marks: impl IntoIterator<Item = (SectionState, u64)>) {
        for (state, seq) in marks {
            let newest = self.fleet.known.mark(&state).max(Some(seq));
            self.fleet.known.set_mark(state, newest);
        }
    }

    /// Sends all reports to a new near peer, or asks a far one for its reports.
    pub(super) fn begin_reports(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get(&conn) else { return };
        match session.distance {
            _ if !shares_reports(self.roster.as_ref(), conn, session) => {}
            Distance::Near => self.send_all_reports(conn),
            _ if self.fleet.is_hub => self.say(now_ms, conn, &Frame::FleetWant),
            _ => {}
        }
    }

    pub(super) fn send_all_reports(&mut self, conn: ConnId) {
        self.fleet
            .unsent
            .entry(conn)
            .or_insert_with(|| self.fleet.known.reports().map(|it| it.key).collect());
    }

    /// Asks doubted leaves for a sign of life, and sends the reports for which the send windows have room.
    pub(super) fn run_reports(&mut self, now_ms: u64) {
        if !self.leaves.is_empty() && !std::mem::replace(&mut self.fleet.is_hub, true) {
            for conn in self.conns() {
                self.begin_reports(now_ms, conn);
            }
        }
        self.follow_clock(now_ms);
        self.fleet.advance_marks(&self.fingerprints, self.drain.has_begun());
        while let Some(key) = self.reporter.as_mut().and_then(|reporter| reporter.doubted.pop()) {
            let conn = self.leaves.wake_key(key, &mut self.sessions);
            if let Some(session) = conn.and_then(|conn| self.sessions.get_mut(&conn)) {
                session.hurry(now_ms, self.intake.pending(&session.hello.name));
            }
        }
        while let Some((conn, reports)) = self.next_reports() {
            self.say(now_ms, conn, &Frame::Fleet(reports));
        }
    }

    fn next_reports(&mut self) -> Option<(ConnId, Vec<LeafReport>)> {
        let known = &self.fleet.known;
        self.fleet.unsent.iter_mut().filter(|(_, keys)| !keys.is_empty()).find_map(|(conn, keys)| {
            let session = self.sessions.get(conn)?;
            let queued_bytes =
                session.outbox.unsent_bytes() + session.far.as_ref().map_or(0, |far| far.bulk_bytes());
            if queued_bytes >= limits::SEND_WINDOW_BYTES / 4 {
                return None;
            }
            let reports = std::iter::from_fn(|| keys.pop_first()).filter_map(|key| known.report(key));
            let reports = Vec::from_iter(reports.take(SENT_REPORTS_COUNT_MAX).cloned());
            (!reports.is_empty()).then_some((*conn, reports))
        })
    }

    /// Keeps the new reports of another hub or run, and queues them for the other hubs.
    pub(super) fn share_reports(&mut self, now_ms: u64, from: Option<ConnId>, mut reports: Vec<LeafReport>) {
        reports.retain(|report| !self.peers.is_revoked(report.key));
        let is_unprepared = |report: &LeafReport| {
            let invitation = self.members().and_then(|list| list.invitation(report.key));
            invitation.is_some_and(|record| !self.fingerprints.has_prefixes(&record.rights().read))
        };
        if let Some(roster) = self.roster.as_ref().filter(|_| reports.iter().any(is_unprepared)) {
            // One pass over each collection serves all devices that are invited so far.
            self.fingerprints.add_prefixes(roster.list.records().map(|record| &record.rights().read));
        }
        let receipts =
            reports.iter().flat_map(|report| &report.receipt).flat_map(|receipt| &receipt.sections);
        self.fingerprints.add_sections(receipts.map(|receipt| &receipt.section));
        for report in reports {
            let conn = self.leaves.conn(report.key);
            if self.fleet.add(now_ms, report, from, false, &self.fingerprints)
                && let Some(conn) = conn
            {
                self.report_soon(now_ms, conn);
            }
        }
    }
}
