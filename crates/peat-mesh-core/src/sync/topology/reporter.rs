//! Makes the reports of this hub about its leaves. It looks at a leaf after an input that concerns it, and once a minute.
//!
//! A hub replaces the report of another one only if it has heard the leaf since. So no clock decides where a leaf is. If a process is
//! heard after the one that has followed it, the device runs twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::durations;
use crate::fleet::{KnownLeaf, ShardedMap};
use crate::id::{ConnId, EndpointId, NodeName};
use crate::presence::Label;
use crate::sync::io::MissingFiles;
use crate::sync::view::PeerView;
use crate::wire::{
    DeliveryReceipt, LeafDetails, LeafHealth, LeafReport, LeafRun, LeafSession, LeafWarning, SessionEnd,
};

/// Longest time between two reports of a connected leaf, in milliseconds.
pub const REPORT_EVERY_MS: u64 = 60_000;
/// Longest wait for a look at a leaf with news, in milliseconds.
const LOOK_MS: u64 = 100;
/// After other inputs, the wait is twice as long, and grows by a millisecond for this many leaves.
const LEAVES_PER_MS: u64 = 2;
/// How long a leaf must be out of sync before this is reported, in milliseconds. Each write differs for a moment.
const BEHIND_MS_MIN: u64 = 5_000;
/// Shortest time between two requests for a sign of life, in milliseconds.
const ASK_EVERY_MS: u64 = 1_000;
/// How long a device counts as running twice after the last sign of that, in milliseconds.
const DUPLICATE_MS: u64 = 150_000;
/// Shortest time between two reports of a hub about such a device, in milliseconds. Each one causes one of the other hub.
const DUPLICATE_EVERY_MS: u64 = 30_000;

#[derive(Debug)]
pub(crate) struct Reporter {
    pub(crate) me: NodeName,
    watches: BTreeMap<ConnId, LeafWatch>,
    due: BTreeSet<(u64, ConnId)>,
    /// The sessions that have ended since the last look.
    pub(crate) ended: Vec<LeafSighting>,
    /// The leaves that must show that they are still here.
    pub(crate) doubted: Vec<EndpointId>,
    pub(crate) connected: ShardedMap<[u8; 32], Arc<PeerView>>,
    /// The time of this node minus the time since its start, in milliseconds.
    pub(crate) clock_base_ms: Option<i64>,
    /// The leaves with a file that this hub still waits for. `None` right after the start, when it doesn't know yet.
    pub(crate) missing_files: Option<MissingFiles>,
}

/// What the reporter keeps for one connection. Times are on the engine's clock.
#[derive(Debug, Default)]
pub(crate) struct LeafWatch {
    pub(crate) receipt: Option<DeliveryReceipt>,
    pub(crate) health: Option<Arc<LeafHealth>>,
    /// For how long the leaf is about to hang up.
    pub(crate) sleep_secs: Option<u64>,
    due_ms: Option<u64>,
    reported_ms: Option<u64>,
    was_in_sync: bool,
    in_sync_ms: Option<u64>,
    ask_from_ms: u64,
    duplicate_until_ms: u64,
}

/// A session with a leaf at one moment.
#[derive(Debug)]
pub(crate) struct LeafSighting {
    pub(crate) conn: ConnId,
    /// After the end of the session, the leaf is silent.
    pub(crate) view: PeerView,
    pub(crate) version: Label,
    pub(crate) run: u64,
    /// When its last frame arrived, on the engine's clock.
    pub(crate) frame_ms: u64,
    /// When the process of the leaf has started, on the engine's clock.
    pub(crate) started_ms: Option<i64>,
    /// Why the session has ended; `None` while it is open.
    pub(crate) end: Option<SessionEnd>,
}

/// Returns the next multiple of a time. So many leaves share one wakeup, and one frame to each hub.
fn next_turn(now_ms: u64, every_ms: u64) -> u64 {
    (now_ms + 1).next_multiple_of(every_ms)
}

impl Reporter {
    pub(crate) fn new(me: NodeName) -> Self {
        Self {
            me,
            watches: BTreeMap::new(),
            due: BTreeSet::new(),
            ended: Vec::new(),
            doubted: Vec::new(),
            connected: ShardedMap::default(),
            clock_base_ms: None,
            missing_files: None,
        }
    }

    pub(crate) fn watch(&mut self, conn: ConnId) -> &mut LeafWatch {
        self.watches.entry(conn).or_default()
    }

    /// Schedules a look after any input for a leaf.
    pub(crate) fn touch(&mut self, now_ms: u64, conn: ConnId) {
        self.watch(conn);
        self.schedule(conn, next_turn(now_ms, 2 * LOOK_MS + self.watches.len() as u64 / LEAVES_PER_MS));
    }

    /// Schedules a look after news that people wait for, if the connection is that of a leaf.
    pub(crate) fn hurry(&mut self, now_ms: u64, conn: ConnId) {
        self.schedule(conn, next_turn(now_ms, LOOK_MS));
    }

    fn schedule(&mut self, conn: ConnId, at_ms: u64) {
        if let Some(watch) =
            self.watches.get_mut(&conn).filter(|it| it.due_ms.is_none_or(|due_ms| at_ms < due_ms))
        {
            if let Some(old_ms) = watch.due_ms.replace(at_ms) {
                self.due.remove(&(old_ms, conn));
            }
            self.due.insert((at_ms, conn));
        }
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.due.first().map(|(at_ms, _)| *at_ms)
    }

    pub(crate) fn take_due(&mut self, now_ms: u64) -> Option<ConnId> {
        self.next_wakeup().filter(|at_ms| *at_ms <= now_ms)?;
        let (_, conn) = self.due.pop_first()?;
        self.watch(conn).due_ms = None;
        Some(conn)
    }

    pub(crate) fn forget(&mut self, seen: &LeafSighting) {
        self.connected.remove(&seen.view.peer.0);
        if let Some(due_ms) = self.watches.remove(&seen.conn).and_then(|watch| watch.due_ms) {
            self.due.remove(&(due_ms, seen.conn));
        }
    }

    /// Returns a new report if the known one is outdated. It has no bytes yet. `wall_ms` is the time of this node.
    pub(crate) fn look(
        &mut self,
        (now_ms, wall_ms): (u64, u64),
        seen: &LeafSighting,
        known: Option<&KnownLeaf>,
    ) -> Option<LeafReport> {
        let view = &seen.view;
        let is_connected = view.silent_since_ms.is_none();
        let every_ms = if view.in_sync { REPORT_EVERY_MS } else { BEHIND_MS_MIN };
        self.schedule(seen.conn, next_turn(now_ms, every_ms));
        let watch = self.watches.entry(seen.conn).or_default();
        if std::mem::replace(&mut watch.was_in_sync, view.in_sync) || view.in_sync {
            watch.in_sync_ms = Some(view.silent_since_ms.unwrap_or(now_ms));
        } else if watch.sleep_secs.is_some() {
            // A whole sync can pass between two looks.
            watch.in_sync_ms = watch.in_sync_ms.max(view.in_step_at_ms);
        }
        let wall = |at_ms: u64| wall_ms.saturating_sub(now_ms.saturating_sub(at_ms));
        let is_heard_since = known.is_none_or(|known| known.is_own || seen.frame_ms > known.learned_ms);
        if let Some(KnownLeaf { report: other, is_own: false, .. }) = known {
            let has_just_reported =
                watch.reported_ms.is_some_and(|at_ms| now_ms < at_ms + DUPLICATE_EVERY_MS);
            if has_just_reported && other.is_connected && other.warnings.has(LeafWarning::Duplicate) {
                return None;
            }
            // A short visit can end before the leaf is asked.
            let is_new_visit = watch.reported_ms.is_none() && wall(seen.frame_ms) > other.contact_ms;
            if !is_heard_since && !is_new_visit {
                if is_connected && now_ms >= watch.ask_from_ms {
                    watch.ask_from_ms = now_ms + ASK_EVERY_MS;
                    self.doubted.push(view.peer);
                }
                self.schedule(seen.conn, now_ms + ASK_EVERY_MS);
                return None;
            }
        }
        let previous = match known.and_then(|known| known.report.run) {
            Some(run) if run.id == seen.run => run.previous,
            Some(run) if is_heard_since => {
                if run.previous == seen.run {
                    watch.duplicate_until_ms = now_ms + DUPLICATE_MS;
                }
                run.id
            }
            _ => seen.run,
        };
        let mut report =
            watch.report(now_ms, &wall, &self.me, (seen, previous), known.map(|known| &known.report))?;
        report.warnings.set_files_missing(match &self.missing_files {
            Some(leaves) => leaves.contains_key(&report.name),
            // Otherwise, a leaf that connects right after a restart would seem to have delivered its files.
            None => {
                known.is_some_and(|it| it.report.hub == self.me && it.report.warnings.are_files_missing())
            }
        });
        durations::carry_on(&mut report, known.map(|known| &known.report));
        if known.is_some_and(|known| known.is_own && !watch.is_outdated(now_ms, &known.report, &report)) {
            return None;
        }
        watch.reported_ms = Some(now_ms);
        Some(report)
    }
}

/// Returns a session of this hub, and before it those of the known report.
fn sessions(newest: LeafSession, known: Option<&LeafReport>) -> Vec<LeafSession> {
    let mut all =
        known.and_then(|known| known.details.as_ref()).map_or_else(Vec::new, |it| it.sessions.clone());
    all.retain(|session| (&session.hub, session.id) != (&newest.hub, newest.id));
    // This process reports the end of each of its sessions before the next one.
    for open in all.iter_mut().filter(|session| session.end.is_none()) {
        let duration_ms = known.map_or(0, LeafReport::heard_ms).saturating_sub(open.began_ms);
        open.end = Some((
            duration_ms,
            if open.hub == newest.hub { SessionEnd::HubStopped } else { SessionEnd::Moved },
        ));
    }
    all.insert(0, newest);
    all.truncate(LeafDetails::SESSIONS_COUNT_MAX);
    all
}

fn last_end(report: &LeafReport) -> Option<&SessionEnd> {
    report.details.as_ref()?.sessions.first()?.end.as_ref().map(|(_, end)| end)
}

impl LeafWatch {
    /// `wall` converts a time of the engine to milliseconds since 1970.
    fn report(
        &self,
        now_ms: u64,
        wall: &dyn Fn(u64) -> u64,
        hub: &NodeName,
        (seen, previous): (&LeafSighting, u64),
        known: Option<&LeafReport>,
    ) -> Option<LeafReport> {
        let view = &seen.view;
        let is_connected = view.silent_since_ms.is_none();
        let heard_ms = wall(view.silent_since_ms.unwrap_or(now_ms));
        // The leaf can have reached another hub before this one has noticed its silence.
        let contact_ms = if is_connected { heard_ms } else { wall(seen.frame_ms) };
        // A new connection may not have compared the settings yet.
        let lost = match known {
            Some(known) if view.lost_settings.is_empty() && view.in_step_at_ms.is_none() => {
                &known.lost_settings[..]
            }
            _ => &view.lost_settings[..],
        };
        let of_this_run = known.filter(|known| known.run.is_some_and(|run| run.id == seen.run));
        let mut warnings = view.warnings;
        warnings.set(LeafWarning::Duplicate, now_ms < self.duplicate_until_ms);
        // A new connection begins without it, which must not end a warning.
        let known_health = || known?.details.as_ref()?.health.clone();
        let health = self.health.clone().or_else(known_health);
        warnings.set(LeafWarning::RefusesWrites, health.as_ref().is_some_and(|it| it.refuses_writes));
        warnings.set(LeafWarning::StrandedWrites, health.as_ref().is_some_and(|it| !it.stranded.is_empty()));
        let last_ms = view.silent_since_ms.unwrap_or(now_ms);
        let end = match (&seen.end, self.sleep_secs) {
            (end @ Some(SessionEnd::Stopped | SessionEnd::Renewed), _) => end.clone(),
            // The packet that closes the connection can get lost.
            (_, Some(secs)) if !is_connected => Some(SessionEnd::Asleep(secs)),
            (end, _) => end.clone(),
        };
        let session = LeafSession {
            hub: hub.clone(),
            id: view.since_ms,
            began_ms: wall(view.since_ms),
            end: end.map(|end| (last_ms.saturating_sub(view.since_ms), end)),
        };
        let uptime_ms = seen.started_ms.map(|started_ms| last_ms.cast_signed().abs_diff(started_ms));
        // The documents arrive some time after the remedy, and a new connection begins without a refusal.
        let have_waited = known.is_some_and(|known| known.warnings.do_documents_wait());
        if !lost.is_empty() || have_waited && !view.in_sync {
            warnings.note_waiting_documents();
        }
        Some(LeafReport {
            key: view.peer,
            name: view.name.clone()?,
            hub: hub.clone(),
            // A new connection begins without it.
            version: known
                .filter(|_| seen.version == Label::default())
                .map_or(&seen.version, |known| &known.version)
                .clone(),
            is_connected,
            is_in_sync: view.in_sync,
            contact_ms: known.map_or(contact_ms, |known| contact_ms.max(known.contact_ms + 1)),
            in_sync_ms: self.in_sync_ms.map_or(known.map_or(0, |known| known.in_sync_ms.min(heard_ms)), wall),
            waiting_count: view.documents_to_send + view.documents_to_merge + view.sync.documents_to_receive,
            sent_bytes: 0,
            received_bytes: 0,
            clock_ahead_secs: view.clock_ahead_secs,
            lost_settings: lost.iter().take(LeafReport::LOST_SETTINGS_COUNT_MAX).cloned().collect(),
            // A new connection begins with none, until it has compared the documents.
            ahead: match view.ahead {
                Some(ahead) if ahead.count == 0 && !view.in_sync => known.and_then(|known| known.ahead),
                ahead => ahead,
            },
            warnings,
            run: Some(LeafRun { id: seen.run, previous, heard_ms }),
            receipt: self.receipt.clone().or_else(|| of_this_run?.receipt.clone()),
            details: Some(Arc::new(LeafDetails {
                uptime_ms,
                sessions: sessions(session, known),
                health,
                address: view.addresses.first().map(|address| address.ip().to_canonical()),
                ..LeafDetails::default()
            })),
        })
    }

    fn is_outdated(&self, now_ms: u64, reported: &LeafReport, seen: &LeafReport) -> bool {
        let Some(reported_ms) = self.reported_ms else { return true };
        let is_behind = seen.heard_ms() >= seen.in_sync_ms + BEHIND_MS_MIN;
        let has_other_health = match (seen.health(), reported.health()) {
            (Some(seen), Some(reported)) => seen.differs_from(reported),
            (seen, reported) => seen != reported,
        };
        seen.is_connected && now_ms >= next_turn(reported_ms, REPORT_EVERY_MS)
            || (seen.is_connected, &seen.version) != (reported.is_connected, &reported.version)
            || (seen.ahead, seen.warnings) != (reported.ahead, reported.warnings)
            || (&seen.lost_settings, &seen.receipt) != (&reported.lost_settings, &reported.receipt)
            || has_other_health
            || last_end(seen) != last_end(reported)
            || seen.address().is_some() != reported.address().is_some()
            || seen.clock_ahead_secs.is_some() != reported.clock_ahead_secs.is_some()
            || seen.wrong_clock_ms().is_some() != reported.wrong_clock_ms().is_some()
            || seen.is_in_sync != reported.is_in_sync && (seen.is_in_sync || is_behind)
            || is_behind
                && now_ms >= reported_ms + BEHIND_MS_MIN
                && seen.waiting_count != reported.waiting_count
    }
}
