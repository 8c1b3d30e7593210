//! The writer thread: feeds the [queue of the core](peat_mesh_core::write::WriteQueue) from channels, and passes its reports on.

mod log;
mod shares;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use peat_mesh_core::clock::ClockState;
use peat_mesh_core::latest::RowNote;
use peat_mesh_core::store::Store;
use peat_mesh_core::wire::SpaceUse;
use peat_mesh_core::write::{CommitReport, Indexed, PeerWrites, WriteHost, WriteOutcome, WriterNews};
use peat_mesh_core::{DocId, NodeName};
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, warn};

pub(super) use self::shares::StoreShare;
use super::slow_writes::SlowTasks;
use super::watchdog::WriterProgress;
use crate::node::compaction::WriterStep;
use crate::node::dispatcher::CommittedChange;
use crate::node::publisher::Publisher;
use crate::node::take::{TakeCommand, TakeReply};
use crate::node::{EngineQuery, NodeClock, NodeQueue, WriterCommand};
use crate::tasks::spawn_blocking;

/// Most requests that wait for the writer. When the channel is full, callers wait.
const WAITING_COUNT_MAX: usize = 1024;
/// Longest wait for the last commits when the node stops, in milliseconds.
const STOP_MS_MAX: u64 = 10_000;
/// Longest sleep while a row waits for its time, in milliseconds. The wall clock can jump.
const SLEEP_MS_MAX: u64 = 1_000;
/// Most commits whose outcomes wait for the driver.
const COMMITTED_COUNT_MAX: usize = 64;

/// Handle of the writer thread.
#[derive(Debug)]
pub(super) struct Writer {
    writes: mpsc::Sender<WriterCommand>,
    thread: thread::JoinHandle<()>,
}

impl Writer {
    /// Commits all waiting writes and stops the thread. Returns false if the disk did not answer in time.
    pub(super) async fn stop(self) -> bool {
        let ended = async {
            let _ = self.writes.send(WriterCommand::Stop).await;
            spawn_blocking(|| self.thread.join()).await
        };
        let ended = tokio::time::timeout(Duration::from_millis(STOP_MS_MAX), ended).await;
        match &ended {
            Ok(Ok(Ok(()))) => {}
            Ok(_) => error!("Writer thread panicked; this is a bug"),
            Err(_) => {
                error!("Disk does not respond, so the node stopped without completing the waiting writes")
            }
        }
        ended.is_ok()
    }
}

/// An event from the writer to the driver, in the order of the commits.
#[derive(Debug)]
pub(crate) enum WriterEvent {
    /// Changes of clients, which are being committed.
    Writing(Vec<(DocId, Bytes)>),
    /// A step of the writer has finished.
    News(WriterNews),
    /// A query of a client. All writes that were acknowledged before it are reported already.
    Asked(EngineQuery),
    /// The caller that has changed the list of collections. The engine has got that list already.
    Taken(TakeReply),
}

/// The channels to and from the writer.
pub(crate) struct WriterChannels {
    pub(crate) writes: mpsc::Sender<WriterCommand>,
    pub(super) merges: mpsc::Sender<PeerWrites>,
    pub(super) notes: mpsc::Sender<RowNote>,
    pub(crate) committed: mpsc::Receiver<WriterEvent>,
}

/// Called after each commit that has changed an index, and before the next commit.
pub(super) type OnIndexed = Box<dyn Fn(&Indexed) + Send>;

/// The state of the writer thread, which [waits](Self::wait) and makes a [turn](Self::turn) by turns.
pub(crate) struct WriterThread {
    queue: NodeQueue,
    store: Arc<dyn Store>,
    clock: Arc<NodeClock>,
    changes: Arc<Publisher>,
    pub(super) share: Option<StoreShare>,
    /// Why writes fail, for `/ready`.
    pub(super) problem: watch::Sender<Option<String>>,
    pub(super) on_indexed: OnIndexed,
    pub(super) host: ThreadHost,
    slow: SlowTasks,
    peers: mpsc::Receiver<PeerWrites>,
    notes: mpsc::Receiver<RowNote>,
    decided: watch::Receiver<ClockState>,
    /// The commands that follow the writes of the next turn.
    take: Option<TakeCommand>,
    steps: Vec<WriterStep>,
    share_questions: Vec<(NodeName, oneshot::Sender<Option<SpaceUse>>)>,
    is_stopping: bool,
}

/// The part of the thread that the queue uses in the middle of a commit.
pub(super) struct ThreadHost {
    pub(super) progress: Arc<WriterProgress>,
    clients: mpsc::Receiver<WriterCommand>,
    questions: Vec<EngineQuery>,
    driver: mpsc::Sender<WriterEvent>,
}

impl WriteHost for ThreadHost {
    fn tick(&mut self) -> Duration {
        self.progress.step()
    }

    fn is_client_waiting(&self) -> bool {
        !self.questions.is_empty() || !self.clients.is_empty()
    }

    fn writing(&mut self, changes: Vec<(DocId, Bytes)>) {
        // If the driver is busy, peers get the changes after the commit.
        let _ = self.driver.try_send(WriterEvent::Writing(changes));
    }
}

impl ThreadHost {
    fn tell(&self, event: WriterEvent) {
        // Fails only when the node is shutting down.
        let _ = self.driver.blocking_send(event);
    }
}

impl WriterThread {
    /// Returns a writer that limits no leaves, and that no probe watches.
    pub(crate) fn new(
        queue: NodeQueue,
        store: Arc<dyn Store>,
        clock: Arc<NodeClock>,
        changes: Arc<Publisher>,
        runtime: Handle,
    ) -> (Self, WriterChannels) {
        let (writes, clients) = mpsc::channel(WAITING_COUNT_MAX);
        let (merges, peers) = mpsc::channel(WAITING_COUNT_MAX);
        let (noted, notes) = mpsc::channel(WAITING_COUNT_MAX);
        let (driver, committed) = mpsc::channel(COMMITTED_COUNT_MAX);
        let writer = Self {
            queue,
            store,
            decided: clock.state.subscribe(),
            clock,
            changes,
            share: None,
            problem: watch::Sender::new(None),
            on_indexed: Box::new(|_| {}),
            host: ThreadHost {
                progress: Arc::new(WriterProgress::new()),
                clients,
                questions: Vec::new(),
                driver,
            },
            slow: SlowTasks::new(runtime),
            peers,
            notes,
            take: None,
            steps: Vec::new(),
            share_questions: Vec::new(),
            is_stopping: false,
        };
        (writer, WriterChannels { writes, merges, notes: noted, committed })
    }

    /// Starts the thread. `writes` is its own channel, through which the handle stops it.
    pub(super) fn spawn(
        mut self,
        writes: mpsc::Sender<WriterCommand>,
        runtime: Handle,
    ) -> std::io::Result<Writer> {
        let run = move || {
            while self.turn() {
                runtime.block_on(self.wait());
            }
        };
        Ok(Writer { writes, thread: thread::Builder::new().name("peat-writer".to_owned()).spawn(run)? })
    }

    /// Waits until a turn has work.
    pub(crate) async fn wait(&mut self) {
        // Without senders of commands, the thread must end, whatever its timers say.
        let is_open = !self.host.clients.is_closed();
        let (clock, reading) = self.clock.read();
        let wait_ms = self.queue.next_wakeup(&clock, reading, SLEEP_MS_MAX);
        let sleep = Duration::from_millis(wait_ms.unwrap_or_default());
        tokio::select! {
            Some(command) = self.host.clients.recv(), if self.queue.takes_clients() => self.accept(command),
            Some(frame) = self.peers.recv(), if self.queue.takes_frames() => self.queue.push_frame(frame),
            Some((id, writes)) = self.slow.next() => match writes {
                Some(writes) => self.queue.push_prepared(id, writes),
                None => self.queue.abandon(id),
            },
            Some(note) = self.notes.recv() => self.take_note(note),
            Ok(()) = self.decided.changed(), if is_open => {}
            () = std::future::ready(()), if wait_ms == Some(0) => {}
            () = tokio::time::sleep(sleep), if wait_ms > Some(0) && is_open => {}
            else => self.is_stopping = true,
        }
    }

    fn accept(&mut self, command: WriterCommand) {
        match command {
            WriterCommand::Write { request, reply } => self.queue.push(request, reply),
            WriterCommand::WriteGroup { requests, is_atomic, reply } => {
                self.queue.push_group(requests, is_atomic, reply)
            }
            WriterCommand::Query(question) => self.host.questions.push(question),
            WriterCommand::Take(command) => self.take = Some(command),
            WriterCommand::Step(step) => self.steps.push(step),
            WriterCommand::Share(leaf, reply) => {
                if self.share.is_some() {
                    self.share_questions.push((leaf, reply));
                }
            }
            WriterCommand::Stop => self.is_stopping = true,
        }
    }

    fn take_note(&mut self, note: RowNote) {
        self.host.progress.step();
        if let Err(error) = self.queue.take_note(&*self.store, note) {
            log::lost_note(&error);
        }
    }

    /// Moves what waits in the channels into the queue, as far as one turn takes it.
    fn gather(&mut self) {
        // Writes after a change of the collections must wait for that change.
        while self.queue.takes_clients()
            && self.host.questions.len() + self.share_questions.len() < WAITING_COUNT_MAX
            && self.take.is_none()
            && !self.is_stopping
            && let Ok(command) = self.host.clients.try_recv()
        {
            self.accept(command);
        }
        while self.queue.takes_frames()
            && let Ok(frame) = self.peers.try_recv()
        {
            self.queue.push_frame(frame);
        }
        if let Some(share) = &mut self.share {
            share.apply(&mut self.queue);
        }
    }

    /// Commits what waits. Blocks its thread. Returns `false` when the writer has stopped.
    pub(crate) fn turn(&mut self) -> bool {
        self.host.progress.step();
        self.gather();
        loop {
            let (clock, reading) = self.clock.read();
            let Some(report) = self.queue.step(&*self.store, (&clock, reading), &mut self.host) else {
                break;
            };
            self.announce(report);
        }
        self.show_problem();
        self.changes.set_expired((self.queue.writer().expired_writes(), self.queue.writer().lost_writes()));
        self.slow.start(&mut self.queue, &self.store, &self.clock);
        if !self.host.questions.is_empty() {
            // The store records a loss, which the asking client then finds.
            let _ = self.store.check_folder();
        }
        for question in std::mem::take(&mut self.host.questions) {
            self.host.tell(WriterEvent::Asked(question));
        }
        if let Some(command) = self.take.take() {
            self.change_collections(command);
        }
        for WriterStep(step) in self.steps.drain(..) {
            self.host.progress.step();
            step(&mut self.queue);
        }
        for (leaf, reply) in self.share_questions.drain(..) {
            // The client may have disconnected.
            let _ = reply.send(self.share.as_ref().and_then(|share| share.used(&self.queue, &leaf)));
        }
        self.rest();
        let has_ended = self.is_stopping && !self.queue.has_open_writes();
        // The last comparison with the peers has just ended.
        while has_ended && let Ok(note) = self.notes.try_recv() {
            self.take_note(note);
        }
        if has_ended {
            self.queue.note_stop(&*self.store);
            self.share.iter().for_each(|share| share.save(&mut self.queue));
        }
        self.host.progress.rest();
        !has_ended
    }

    fn rest(&mut self) {
        let progress = &self.host.progress;
        if let Some(doc) = self.queue.writer().outgrown() {
            progress.history_hint.get_or_init(|| log::long_history(doc));
        }
        progress.step();
        let is_idle = || self.host.clients.is_empty() && self.peers.is_empty();
        if let Err(error) = self.queue.rest(&*self.store, self.clock.reading(), is_idle) {
            warn!("{error}");
        }
        progress.is_near_limit.store(self.queue.is_near_limit(), Ordering::Relaxed);
        progress.limit_refusals_count.store(self.queue.limit_refusals_count(), Ordering::Relaxed);
    }

    fn change_collections(&mut self, command: TakeCommand) {
        self.host.progress.step();
        match command {
            TakeCommand::Change { take, is_forced, reply } => {
                match self.queue.take(&*self.store, take, is_forced) {
                    Ok(report) => {
                        self.announce(report);
                        self.host.tell(WriterEvent::Taken(reply));
                    }
                    // The client may have disconnected.
                    Err(error) => _ = reply.send(Err(error)),
                }
            }
            TakeCommand::Step(step) => {
                let report = self.queue.evict(&*self.store, step);
                self.announce(report);
            }
        }
    }

    /// Passes a report to everything that waits for it.
    fn announce(
        &self,
        report: CommitReport<oneshot::Sender<WriteOutcome>, oneshot::Sender<Vec<WriteOutcome>>>,
    ) {
        if !report.indexed.is_empty() {
            (self.on_indexed)(&report.indexed);
        }
        self.show_problem();
        log::report(&report);
        let CommitReport { event, changes, dropped, answers, group_answers, .. } = report;
        match (&event, &self.share) {
            (Some(WriterNews::Share(news)), Some(share)) => share.log(news),
            (Some(WriterNews::Take(order)), _) => {
                log::taking(order);
                self.changes.set_taken(order.take.clone());
            }
            _ => {}
        }
        self.changes.erasures.note_dropped(dropped);
        let mut changes: Vec<_> = changes
            .into_iter()
            .map(|(change, by, content)| CommittedChange { change, by, content })
            .collect();
        if changes.iter().any(|committed| committed.change.doc.is_setting()) {
            // Settings apply before the driver can tell a caller that this node has them.
            self.changes.publish(&*self.store, std::mem::take(&mut changes));
        }
        // Notify the driver first, because peers have the longest way. If its channel is full, notify it last.
        let unsent = event.and_then(|news| self.host.driver.try_send(WriterEvent::News(news)).err());
        self.changes.publish(&*self.store, changes);
        self.changes.set_gaps(self.queue.writer().gaps());
        // A client may have disconnected.
        answers.into_iter().for_each(|(reply, outcome)| _ = reply.send(outcome));
        group_answers.into_iter().for_each(|(reply, outcomes)| _ = reply.send(outcomes));
        if let Some(TrySendError::Full(event)) = unsent {
            self.host.tell(event);
        }
    }

    /// Updates `/ready`. After that, logs once when writes begin to fail, and once when they succeed again.
    fn show_problem(&self) {
        let problem = self.queue.problem();
        if (problem.is_some() || self.problem.borrow().is_some())
            && self.problem.send_replace(problem.map(ToString::to_string)).is_some() != problem.is_some()
        {
            log::problem(problem);
        }
    }
}
