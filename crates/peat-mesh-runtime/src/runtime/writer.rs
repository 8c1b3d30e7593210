//! The writer thread: puts all waiting writes into one commit.
//!
//! Writes of clients come first, and every commit also takes some changes of peers. So a client does not wait for a peer
//! that sends many changes, and busy clients do not block peers.

mod aging;
mod frames;
mod health;
mod shares;
mod take;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use peat_mesh_core::Author;
use peat_mesh_core::latest::{RowNote, newest_author};
use peat_mesh_core::shares::ShareNews;
use peat_mesh_core::store::{Action, DocumentChange, Store};
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::write::{
    self, ContentChange, DocumentWriter, Indexed, JsonSnapshot, WriteOutcome, WriteRequest,
};
use peat_mesh_core::{DocId, Heads};
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tracing::{error, warn};

pub(super) use self::shares::StoreShare;
use super::essential::Essential;
use super::slow_writes::{Prepared, SlowWrite, SlowWrites, WaitingCaller, is_deferred};
use super::watchdog::WriterProgress;
use crate::node::compaction::WriterStep;
use crate::node::dispatcher::CommittedChange;
use crate::node::publisher::Publisher;
use crate::node::take::{TakeCommand, TakeReply};
use crate::node::{EngineQuery, NodeClock, WriterCommand};

/// Most requests that wait for the writer. When the channel is full, callers wait.
const WAITING_COUNT_MAX: usize = 1024;
/// Most client requests in one commit.
const CLIENT_JOBS_MAX: usize = 1024;
/// Longest wait for the last commits when the node stops, in milliseconds.
const STOP_MS_MAX: u64 = 10_000;
/// Wait after a failed commit before the store is read again, in milliseconds.
const READ_AGAIN_MS: u64 = 5_000;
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
            tokio::task::spawn_blocking(|| self.thread.join()).await
        };
        let ended = tokio::time::timeout(Duration::from_millis(STOP_MS_MAX), ended).await;
        match &ended {
            Ok(Ok(Ok(()))) => {}
            Ok(_) => error!("Writer thread panicked; this is a bug"),
            Err(_) => error!("Disk does not answer, stopped without the waiting writes"),
        }
        ended.is_ok()
    }
}

/// The changes in a frame from a peer, and the permit for the frame's memory.
#[derive(Debug)]
pub(super) struct Merge {
    pub(super) jobs: Vec<WriteRequest>,
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

/// An event from the writer to the driver, in the order of the commits.
#[derive(Debug)]
pub(super) enum WriterEvent {
    /// Changes of clients, which are being committed.
    Writing(Vec<(DocId, Bytes)>),
    /// A commit has finished, successfully or not.
    Committed(Vec<WriteOutcome>),
    /// Documents that the store has, although their commit was reported as failed.
    Unreported(Vec<(DocumentChange, Heads)>),
    /// Rows have left the store, because their time is over.
    Ended(Vec<DocId>),
    /// The unsent writes have their dates.
    Dated(u64),
    /// A leaf has used up its share, or has space again.
    Share(ShareNews),
    /// A query of a client. All writes that were acknowledged before it are reported already.
    Asked(EngineQuery),
    /// A new list of collections and the caller that waits for it, or the result of a step of an eviction.
    Take(Box<Input>, Option<TakeReply>),
}

/// The channels to and from the writer.
pub(super) struct WriterChannels {
    pub(super) writes: mpsc::Sender<WriterCommand>,
    pub(super) merges: mpsc::Sender<Merge>,
    pub(super) notes: mpsc::Sender<RowNote>,
    pub(super) committed: mpsc::Receiver<WriterEvent>,
}

/// Starts the writer thread. Must be called in a Tokio runtime.
pub(super) fn start(
    store: Arc<dyn Store>,
    (document_writer, share): (DocumentWriter, Option<StoreShare>),
    clock: Arc<NodeClock>,
    changes: Arc<Publisher>,
    problem: watch::Sender<Option<String>>,
    progress: Arc<WriterProgress>,
    on_indexed: OnIndexed,
) -> std::io::Result<(Writer, WriterChannels)> {
    let (writes, clients) = mpsc::channel(WAITING_COUNT_MAX);
    let (merges, peers) = mpsc::channel(WAITING_COUNT_MAX);
    let (notes, noted) = mpsc::channel(WAITING_COUNT_MAX);
    let (outcomes, committed) = mpsc::channel(COMMITTED_COUNT_MAX);
    let runtime = Handle::current();
    let writer = WriterThread {
        slow_writes: SlowWrites::new(Arc::clone(&store), Arc::clone(&clock), runtime.clone()),
        store,
        document_writer: document_writer.deferring(),
        share,
        clock,
        changes,
        outcomes,
        problem,
        progress,
        on_indexed,
        build_failed_at: None,
        aging_failed_at: None,
        notes: noted,
    };
    let thread = thread::Builder::new()
        .name("peat-writer".to_owned())
        .spawn(move || writer.run(&runtime, clients, peers))?;
    Ok((Writer { writes: writes.clone(), thread }, WriterChannels { writes, merges, notes, committed }))
}

/// Called after each commit that has changed an index, and before the next commit.
pub(super) type OnIndexed = Box<dyn Fn(&Indexed) + Send>;

struct WriterThread {
    slow_writes: SlowWrites,
    store: Arc<dyn Store>,
    document_writer: DocumentWriter,
    share: Option<StoreShare>,
    clock: Arc<NodeClock>,
    changes: Arc<Publisher>,
    outcomes: mpsc::Sender<WriterEvent>,
    problem: watch::Sender<Option<String>>,
    progress: Arc<WriterProgress>,
    on_indexed: OnIndexed,
    /// The sequence number at which an index could not be built. The next write shows whether the store works again.
    build_failed_at: Option<u64>,
    aging_failed_at: Option<Instant>,
    notes: mpsc::Receiver<RowNote>,
}

/// Writes of one client for a commit of their own.
struct WriteGroup {
    requests: Vec<WriteRequest>,
    is_atomic: bool,
    reply: oneshot::Sender<Vec<WriteOutcome>>,
}

/// The writes for one commit, and the callers that wait for them.
#[derive(Default)]
struct WaitingWrites {
    jobs: Vec<WriteRequest>,
    replies: Vec<(usize, oneshot::Sender<WriteOutcome>)>,
    /// Permits for the memory of the peers' frames.
    permits: Vec<OwnedSemaphorePermit>,
    groups: Vec<WriteGroup>,
    questions: Vec<EngineQuery>,
    take: Option<TakeCommand>,
    steps: Vec<WriterStep>,
    prepared: Option<Prepared>,
    stop: bool,
}

impl WaitingWrites {
    fn add(&mut self, request: WriterCommand) {
        match request {
            WriterCommand::Write { request: job, reply } => {
                self.replies.push((self.jobs.len(), reply));
                self.jobs.push(job);
            }
            WriterCommand::WriteGroup { requests, is_atomic, reply } => {
                self.groups.push(WriteGroup { requests, is_atomic, reply });
            }
            WriterCommand::Query(question) => self.questions.push(question),
            WriterCommand::Take(command) => self.take = Some(command),
            WriterCommand::Step(step) => self.steps.push(step),
            WriterCommand::Stop => self.stop = true,
        }
    }

    fn commands_count(&self) -> usize {
        self.replies.len() + self.questions.len() + self.groups.len()
    }
}

impl WriterThread {
    fn run(
        mut self,
        runtime: &Handle,
        mut clients: mpsc::Receiver<WriterCommand>,
        peers: mpsc::Receiver<Merge>,
    ) {
        let mut peers = frames::WaitingFrames::new(peers);
        let mut stop = false;
        let mut shrink_after = self.store.shrink();
        let mut recover_at = None;
        let mut decided = self.clock.state.subscribe();
        self.limit_leaves();
        let mut is_counting = self.count_shares();
        self.age();
        self.progress.rest();
        loop {
            let mut batch = WaitingWrites::default();
            // Expiry wakes the thread more often, and must not postpone the recovery.
            let again = recover_at.unwrap_or_else(|| Instant::now() + Duration::from_millis(READ_AGAIN_MS));
            recover_at = self.has_failed().then_some(again);
            let (aging, mut note) = (self.aging_in().filter(|_| !clients.is_closed()), None);
            runtime.block_on(async {
                tokio::select! {
                    Some(request) = clients.recv() => batch.add(request),
                    true = peers.wait() => {}
                    () = std::future::ready(()), if is_counting && !clients.is_closed() => {}
                    prepared = self.slow_writes.next(), if self.slow_writes.is_running() => batch.prepared = Some(prepared),
                    () = std::future::ready(()), if self.can_build() || shrink_after == Some(Duration::ZERO) => {}
                    () = tokio::time::sleep(shrink_after.unwrap_or_default()), if shrink_after.is_some() && !clients.is_closed() => {}
                    Ok(()) = decided.changed(), if !clients.is_closed() => {}
                    Some(next) = self.notes.recv() => note = Some(next),
                    () = tokio::time::sleep(aging.unwrap_or_default()), if aging.is_some() => {}
                    () = tokio::time::sleep_until(again.into()), if recover_at.is_some() && !clients.is_closed() => {
                        recover_at = None;
                        self.recover();
                    }
                    else => batch.stop = true,
                }
            });
            self.progress.step();
            note.into_iter().for_each(|note| self.take_note(note));
            while batch.commands_count() < CLIENT_JOBS_MAX && !batch.stop && batch.take.is_none() {
                let Ok(request) = clients.try_recv() else { break };
                batch.add(request);
            }
            peers.fill(&mut batch, Instant::now(), self.store.commit_count_max());
            stop |= batch.stop;
            self.limit_leaves();
            let has_clients = batch.commands_count() > 0;
            let prepared = batch.prepared.take();
            let take = batch.take.take();
            let steps = std::mem::take(&mut batch.steps);
            let questions = std::mem::take(&mut batch.questions);
            let groups = std::mem::take(&mut batch.groups);
            peers.put_back(self.commit(batch, || has_clients || !clients.is_empty()));
            groups.into_iter().for_each(|group| self.commit_group(group));
            if let Some(prepared) = prepared {
                self.commit_prepared(prepared);
            }
            self.slow_writes.start(&mut self.document_writer);
            for question in questions {
                let _ = self.outcomes.blocking_send(WriterEvent::Asked(question));
            }
            // Only has work left if the store could not be read after the failure.
            self.announce_unreported();
            if let Some(command) = take {
                self.take(command);
            }
            self.note_outgrown();
            self.build_indexes();
            self.age();
            for WriterStep(step) in steps {
                self.progress.step();
                step(&mut self.document_writer);
            }
            is_counting = self.count_shares();
            shrink_after = self.store.shrink();
            self.progress.is_near_limit.store(self.store.is_near_limit(), Ordering::Relaxed);
            self.progress.step();
            if clients.is_empty()
                && peers.is_empty()
                && let Err(error) = self.store.checkpoint()
            {
                // No data is lost. The next commit shows whether writes still fail.
                warn!("{error}");
            }
            self.progress.rest();
            if stop && self.slow_writes.is_empty() {
                // The last comparison with the peers has just ended.
                while let Ok(note) = self.notes.try_recv() {
                    self.take_note(note);
                }
                return;
            }
        }
    }

    fn can_build(&self) -> bool {
        self.document_writer.is_building() && self.build_failed_at != Some(self.document_writer.last_seq())
    }

    /// Does a small part of the work for new indexes, between two commits.
    fn build_indexes(&mut self) {
        if !self.can_build() {
            return;
        }
        self.progress.step();
        if let Err(error) = self.document_writer.build_indexes(&*self.store) {
            warn!("Cannot build an index, trying again after the next write: {error}");
            self.build_failed_at = Some(self.document_writer.last_seq());
        }
    }

    /// Commits access settings first, so that clients never see a document before the rule that came with it. Returns the changes
    /// of peers for which there was no time.
    fn commit(
        &mut self,
        mut batch: WaitingWrites,
        is_client_waiting: impl Fn() -> bool,
    ) -> Vec<WriteRequest> {
        if let Some(settings) = settings::take(&mut batch) {
            let (failed, _) = self.commit_together(settings, || false);
            let unruled = settings::without_rules(&failed, &mut batch);
            if !unruled.is_empty() {
                // Fails only when the node is shutting down.
                let _ = self.outcomes.blocking_send(WriterEvent::Committed(unruled));
            }
        }
        self.commit_together(batch, is_client_waiting).1
    }

    /// Returns the access settings that could not be written, and the changes of peers for which there was no time.
    fn commit_together(
        &mut self,
        batch: WaitingWrites,
        is_client_waiting: impl Fn() -> bool,
    ) -> (Vec<DocId>, Vec<WriteRequest>) {
        if batch.jobs.is_empty() {
            return Default::default();
        }
        let now_ms = self.set_time();
        let essential = Essential::of(&batch.jobs);
        let mut left = batch.jobs.into_iter();
        // The commit itself is part of the last request's step.
        let jobs =
            frames::in_time(&mut left, Instant::now, is_client_waiting).inspect(|_| self.progress.step());
        // While the disk does not work, peers get nothing that clients believe to have failed.
        let works = self.problem.borrow().is_none() && !self.progress.is_near_limit.load(Ordering::Relaxed);
        let mut outcomes = self.document_writer.run_if(&*self.store, jobs, now_ms, |outcomes| {
            let changes = if works { write::early_changes(outcomes) } else { Vec::new() };
            if !changes.is_empty() {
                // If the driver is busy, peers get the changes after the commit.
                let _ = self.outcomes.try_send(WriterEvent::Writing(changes));
            }
            true
        });
        let (mut deferred, permits) =
            (self.document_writer.take_deferred().into_iter(), Arc::new(batch.permits));
        if essential.are_due(&outcomes) {
            self.announce_unreported();
            essential.repeat(&mut self.document_writer, &*self.store, now_ms, &mut outcomes);
        }
        let mut replies = batch.replies.into_iter().peekable();
        let (mut done, mut answers) = (Vec::with_capacity(outcomes.len()), Vec::new());
        for (index, outcome) in outcomes.into_iter().enumerate() {
            let reply = replies.next_if(|(at, _)| *at == index).map(|(_, reply)| reply);
            if is_deferred(&outcome) {
                let (requests, reply) = (
                    deferred.next().into_iter().collect(),
                    reply.map_or(WaitingCaller::None, WaitingCaller::One),
                );
                self.slow_writes.push(SlowWrite {
                    requests,
                    is_atomic: false,
                    reply,
                    permits: Arc::clone(&permits),
                });
                continue;
            }
            answers.extend(reply.map(|reply| (reply, outcome.clone())));
            done.push(outcome);
        }
        drop(permits);
        let failed = settings::failed(&done);
        self.announce(done, || {
            for (reply, outcome) in answers {
                // The client may have disconnected.
                let _ = reply.send(outcome);
            }
        });
        (failed, left.collect())
    }

    fn commit_group(&mut self, group: WriteGroup) {
        self.progress.step();
        let WriteGroup { requests, is_atomic, reply } = group;
        let now_ms = self.set_time();
        let outcomes = self.document_writer.run_group(&*self.store, requests, now_ms, is_atomic);
        let requests = self.document_writer.take_deferred();
        if !requests.is_empty() {
            let permits = Arc::default();
            return self.slow_writes.push(SlowWrite {
                requests,
                is_atomic,
                reply: WaitingCaller::Group(reply),
                permits,
            });
        }
        let answer = outcomes.clone();
        self.announce(outcomes, || _ = reply.send(answer));
    }

    fn commit_prepared(&mut self, prepared: Prepared) {
        self.progress.step();
        if let Some(mut committed) = self.slow_writes.commit(&mut self.document_writer, prepared) {
            let answer = committed.answers();
            self.announce(committed.outcomes, answer);
        }
    }

    /// Reports a commit to everything that waits for it. `reply` answers the clients.
    fn announce(&mut self, outcomes: Vec<WriteOutcome>, reply: impl FnOnce()) {
        let indexed = self.document_writer.take_indexed();
        if !indexed.is_empty() {
            (self.on_indexed)(&indexed);
        }
        self.note_problems(&outcomes);
        self.changes.erasures.note_dropped(self.document_writer.take_dropped());
        let changes = outcomes.iter().filter_map(change).zip(self.document_writer.take_contents());
        let mut changes: Vec<_> =
            changes.map(|((change, by), content)| CommittedChange { change, by, content }).collect();
        for CommittedChange { change, .. } in changes.iter().filter(|change| change.content.is_repair) {
            warn!(
                "Repaired {}: dropped the changes that contradict the chosen history, and all edits on top of them",
                change.doc
            );
        }
        if settings::are_in(&changes) {
            // They apply before the driver can tell a caller that this node has a rule.
            self.changes.publish(&*self.store, std::mem::take(&mut changes));
        }
        // Notify the driver first, because peers have the longest way. If its channel is full, notify it last.
        let unsent = self.outcomes.try_send(WriterEvent::Committed(outcomes)).err();
        self.changes.publish(&*self.store, changes);
        self.changes.set_gaps(self.document_writer.gaps());
        reply();
        if let Some(TrySendError::Full(event)) = unsent {
            // Fails only when the node is shutting down.
            let _ = self.outcomes.blocking_send(event);
        }
        // Before the next commit, because streams drop changes that come after newer ones.
        self.announce_unreported();
    }

    /// Reports the changes of failed commits that the store has nevertheless.
    fn announce_unreported(&mut self) {
        // While the store cannot be read, the next call tries again.
        let Ok(found) = self.document_writer.take_unreported(&*self.store) else { return };
        if found.is_empty() {
            return;
        }
        (self.on_indexed)(&Indexed { is_incomplete: true, ..Indexed::default() });
        let changes = found.iter().cloned().map(|(change, _)| {
            // The version before is unknown, so this is one that no document has.
            let before = JsonSnapshot::Large(Heads::new(Vec::new()).version());
            let after = match change.action {
                Action::Put => JsonSnapshot::Large(change.version.clone()),
                Action::Delete => JsonSnapshot::Absent,
            };
            // Any of its markers can be new.
            let marker = write::marks(&*self.store, &change.doc).unwrap_or_default().strongest();
            let content = ContentChange { before, after, previous: None, is_repair: false, marker };
            CommittedChange { change, by: None, content }
        });
        self.changes.publish(&*self.store, changes.collect());
        self.changes.set_gaps(self.document_writer.gaps());
        let _ = self.outcomes.blocking_send(WriterEvent::Unreported(found));
    }
}

fn change(outcome: &WriteOutcome) -> Option<(DocumentChange, Option<Author>)> {
    let written = outcome.result.as_ref().ok()?;
    let change = DocumentChange {
        seq: written.seq?,
        doc: outcome.doc.clone(),
        action: written.action,
        origin: outcome.source.origin(),
        version: written
            .heads
            .version_of_change(written.action == Action::Delete && written.deadline_ms.is_some()),
    };
    Some((change, newest_author(&written.new)))
}

mod settings;
#[cfg(test)]
mod tests;
