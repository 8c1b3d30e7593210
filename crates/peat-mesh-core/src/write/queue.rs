//! The writes that wait, and the order in which they reach the store. The node, the simulator and the rigs all write through it.
//!
//! In: writes of clients, frames of peers, and the time. Out: a [`CommitReport`] for each [step](WriteQueue::step). The steps come in
//! *turns*. A turn takes what waits at its start, in this order:
//!
//! 1. access settings, so that no client sees a document before the rule that came with it;
//! 2. the other single writes of clients, a few expired rows, and some changes of peers, in one commit;
//! 3. each group of a client, and each slow write that is prepared, in a commit of its own;
//! 4. one small step each for new indexes, expired rows and the shares of leaves.
//!
//! So a client does not wait for a peer that sends many changes, and busy clients do not block peers.

pub(super) mod batch;
mod essential;
mod frames;
mod groups;
mod health;
mod settings;
mod slow;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use self::batch::WriteBatch;
use self::frames::WaitingFrames;
pub use self::frames::{FramePermit, PeerWrites};
use self::groups::WriteGroup;
use self::health::WriteHealth;
use self::slow::SlowWrites;
pub use self::slow::{SlowId, SlowJob};
use self::upkeep::UpkeepState;
use super::{CommitReport, DocumentWriter, PreparedWrites, WriteOutcome, WriteRequest, WriterNews};
use crate::clock::{ClockReading, ClockState};
use crate::id::DocId;
use crate::store::Store;

/// Most callers in one turn.
const CALLERS_COUNT_MAX: usize = 1024;

/// What the queue needs from its caller in the middle of a commit.
pub trait WriteHost {
    /// Marks that the next request begins, and returns the time on a monotonic clock.
    fn tick(&mut self) -> Duration {
        Duration::ZERO
    }
    /// Returns whether a client waits that the queue has not got yet.
    fn is_client_waiting(&self) -> bool {
        false
    }
    /// Gets the changes for [`Input::Writing`](crate::sync::io::Input::Writing), right before their commit. If the host drops
    /// them, peers get the changes after the commit.
    fn writing(&mut self, changes: Vec<(DocId, Bytes)>);
    /// Gets requests right before their commit, with the outcomes that they have if the commit succeeds.
    fn committing(&mut self, _requests: &[WriteRequest], _outcomes: &[WriteOutcome]) {}
}

/// A rule of the queue that a simulation can take out, to show that its checks notice that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueRule {
    /// Access settings get a commit before the other writes of their turn.
    SettingsFirst,
    /// Deletes and settings get a second commit if other writes have filled the disk.
    SecondCommit,
    /// A full disk gets a group of deletes in small commits.
    SmallCommits,
    /// The writer corrects what an earlier time has misdated or hidden.
    Retiming,
    /// A jump of the time removes nothing before it is confirmed.
    Confirmation,
}

/// The writer of a node, and the writes that wait for it.
///
/// `C` is a caller that waits for one write, and `G` one that waits for a group. Reports return them with their outcomes.
#[derive(Debug)]
pub struct WriteQueue<C = (), G = ()> {
    writer: DocumentWriter,
    clients: WriteBatch<C>,
    groups: Vec<WriteGroup<G>>,
    frames: WaitingFrames,
    prepared: VecDeque<(SlowId, Box<PreparedWrites>)>,
    slow: SlowWrites<C, G>,
    /// What is left of the present turn. Empty between two turns.
    turn: VecDeque<TurnStep<C, G>>,
    health: WriteHealth,
    upkeep: UpkeepState,
    omitted: Option<QueueRule>,
}

#[derive(Debug)]
enum TurnStep<C, G> {
    Settings { settings: WriteBatch<C>, others: WriteBatch<C> },
    Batch(WriteBatch<C>),
    SecondCommit(WriteBatch<C>),
    Group(WriteGroup<G>),
    Prepared(SlowId, Box<PreparedWrites>),
    Tell(WriterNews),
    BuildIndexes,
    ExpireRows,
    EndRows { has_failed: bool },
    RenewRows,
    NoteExpired,
    CountShares,
    CheckSpace,
    End,
}

/// What each part of a step works with.
struct StepContext<'a> {
    store: &'a dyn Store,
    host: &'a mut dyn WriteHost,
    /// The time of the node, in milliseconds since 1970.
    now_ms: u64,
    /// The time since the start of the node, which never jumps.
    running_ms: u64,
}

impl<C, G> WriteQueue<C, G> {
    pub(crate) fn new(writer: DocumentWriter, omitted: Option<QueueRule>) -> Self {
        Self {
            writer: writer.deferring(),
            clients: WriteBatch::default(),
            groups: Vec::new(),
            frames: WaitingFrames::default(),
            prepared: VecDeque::new(),
            slow: SlowWrites::default(),
            turn: VecDeque::new(),
            health: WriteHealth::default(),
            upkeep: UpkeepState::default(),
            omitted,
        }
    }

    /// Returns the writer, for what it knows about the store.
    #[must_use]
    pub fn writer(&self) -> &DocumentWriter {
        &self.writer
    }

    /// Adds the write of a client.
    pub fn push(&mut self, request: WriteRequest, caller: C) {
        self.clients.push(request, Some(caller));
    }

    /// Adds writes of a client for a commit of their own. If `is_atomic`, nothing is written if one of them fails.
    pub fn push_group(&mut self, requests: Vec<WriteRequest>, is_atomic: bool, caller: G) {
        self.groups.push(WriteGroup::new(requests, is_atomic, caller));
    }

    /// Adds the changes in a frame of a peer.
    pub fn push_frame(&mut self, frame: PeerWrites) {
        self.frames.push(frame);
    }

    /// Adds the result of a [`SlowJob`].
    pub fn push_prepared(&mut self, id: SlowId, writes: PreparedWrites) {
        self.prepared.push_back((id, Box::new(writes)));
    }

    /// Returns whether the next turn takes more clients. The others must wait outside, so that the queue stays bounded.
    #[must_use]
    pub fn takes_clients(&self) -> bool {
        self.clients.callers.len() + self.groups.len() < CALLERS_COUNT_MAX
    }

    /// Returns whether the next turn can take more frames. It takes more of them the more writes of clients it has.
    #[must_use]
    pub fn takes_frames(&self) -> bool {
        self.frames.has_room(self.client_writes_count())
    }

    /// Returns whether a write is accepted and has not ended. Frames do not count, because a reconciliation brings them again.
    #[must_use]
    pub fn has_open_writes(&self) -> bool {
        self.has_clients() || !self.slow.is_empty()
    }

    /// Returns the milliseconds until the next turn has work, at this time of the node; `None` if only a new write or another time
    /// can give it work. A caller that does not notice jumps of the wall clock limits the wait for rows with `expiry_ms_max`.
    #[must_use]
    pub fn next_wakeup(&self, clock: &ClockState, reading: ClockReading, expiry_ms_max: u64) -> Option<u64> {
        if self.has_waiting_writes() || self.upkeep.has_work(&self.writer) {
            return Some(0);
        }
        let expiry_ms =
            self.writer.expiry_in_ms(clock.at(reading).now_ms).filter(|_| !self.frames.is_coalescing());
        let expiry_ms =
            expiry_ms.map(|ms| ms.min(expiry_ms_max).max(self.upkeep.pause_ms(reading.running_ms)));
        let others = [self.health.next_wakeup(), self.writer.timeline.note_due_ms(), self.upkeep.build_at_ms];
        others
            .into_iter()
            .flatten()
            .map(|at_ms| at_ms.saturating_sub(reading.running_ms))
            .chain(expiry_ms)
            .min()
    }

    /// Returns whether the next turn has writes to commit.
    #[must_use]
    pub fn has_waiting_writes(&self) -> bool {
        self.has_clients() || self.frames.is_due() || !self.prepared.is_empty()
    }

    fn has_clients(&self) -> bool {
        !self.clients.requests.is_empty() || !self.groups.is_empty()
    }

    fn client_writes_count(&self) -> usize {
        self.clients.requests.len() + self.groups.iter().map(|group| group.requests.len()).sum::<usize>()
    }

    /// Makes at most one commit, and returns its report. Returns `None` at the end of a turn, and begins the next turn with the next
    /// call. After a turn, start the [slow writes](Self::next_slow), and then let the store [rest](Self::rest).
    pub fn step(
        &mut self,
        store: &dyn Store,
        (clock, reading): (&ClockState, ClockReading),
        host: &mut dyn WriteHost,
    ) -> Option<CommitReport<C, G>> {
        self.upkeep.note_time(reading.running_ms);
        // Before the next commit, because streams drop changes that come after newer ones.
        if let Some(report) = self.writer.report_unreported(store) {
            return Some(report);
        }
        let now_ms = self.writer.set_clock(clock, reading);
        let cx = &mut StepContext { store, host, now_ms, running_ms: reading.running_ms };
        // Before each commit, because a merge or an edit would take a misdated row for expired.
        if let Some(report) = self.correct_dates(cx) {
            return Some(report);
        }
        if self.turn.is_empty() {
            self.begin_turn(cx);
        }
        loop {
            let report = match self.turn.pop_front()? {
                TurnStep::Settings { settings, others } => self.commit_settings(cx, settings, others),
                TurnStep::Batch(batch) => self.commit_batch(cx, batch),
                TurnStep::SecondCommit(batch) => {
                    // That its deletes succeed does not show that the disk has space again.
                    let problem = self.health.problem.clone();
                    let report = self.commit_batch(cx, batch);
                    self.health.problem = self.health.problem.take().or(problem);
                    report
                }
                TurnStep::Group(group) => self.commit_group(cx, group),
                TurnStep::Prepared(id, writes) => self.commit_prepared(cx, id, *writes),
                TurnStep::Tell(news) => Some(CommitReport::of(news)),
                TurnStep::BuildIndexes => self.build_indexes(cx),
                TurnStep::ExpireRows => self.expire_rows(cx),
                TurnStep::EndRows { has_failed } => {
                    let is_hasty = self.omitted == Some(QueueRule::Confirmation);
                    let haste_ms = if is_hasty { clock.at(reading).unconfirmed_ms } else { 0 };
                    self.end_rows(cx, now_ms + haste_ms, has_failed)
                }
                TurnStep::RenewRows => self.renew_rows(cx),
                TurnStep::NoteExpired => {
                    // No document depends on the count, and the next commit reports a disk that does not work.
                    let _ = self.writer.note_expired(store, now_ms);
                    None
                }
                TurnStep::CountShares => self.count_shares(cx),
                TurnStep::CheckSpace => self.health.check_space(cx.store).map(CommitReport::of),
                TurnStep::End => return None,
            };
            if report.is_some() {
                return report;
            }
        }
    }

    fn begin_turn(&mut self, cx: &StepContext<'_>) {
        self.health.recover(cx.store, cx.running_ms);
        let clients_count = self.client_writes_count();
        let mut batch = std::mem::take(&mut self.clients);
        self.join_expiries(cx, &mut batch);
        self.frames.fill(&mut batch, clients_count, cx.running_ms, || cx.store.commit_count_max());
        self.turn.push_back(settings::first(batch, self.omitted));
        self.turn.extend(self.groups.drain(..).map(TurnStep::Group));
        self.turn.extend(self.prepared.drain(..).map(|(id, writes)| TurnStep::Prepared(id, writes)));
        self.turn.extend([
            TurnStep::BuildIndexes,
            TurnStep::ExpireRows,
            TurnStep::RenewRows,
            TurnStep::NoteExpired,
            TurnStep::CountShares,
            TurnStep::CheckSpace,
            TurnStep::End,
        ]);
    }

    /// Returns the report of the commit that has just ended.
    fn report(&mut self, store: &dyn Store, outcomes: Vec<WriteOutcome>) -> CommitReport<C, G> {
        self.health.note_outcomes(store, &outcomes);
        self.writer.report(outcomes)
    }
}
