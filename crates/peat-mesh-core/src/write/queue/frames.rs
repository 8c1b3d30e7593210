//! Divides the frames of peers among commits.
//!
//! A frame can have thousands of documents. Large commits are fastest for a joining node, but each write of a client would wait for
//! one. So commits are small while clients write, and end early if the changes of peers take long.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::time::Duration;

use super::batch::WriteBatch;
use super::settings::commits_first;
use crate::store::CommitSize;
use crate::write::{Source, WriteRequest};

/// Most changed documents of peers in a commit, while clients write.
const JOBS_BESIDE_CLIENTS_COUNT_MAX: usize = 128;
/// Changed documents of peers after which a commit takes no more of their frames, while no client writes.
const JOBS_ALONE_COUNT_MAX: usize = 1024;
/// How long after the write of a client more are expected, in milliseconds.
const CLIENTS_EXPECTED_MS: u64 = 500;
/// Longest work on the changes of peers for one commit while a client waits, unless the clients in it have taken longer.
const PEERS_WORK_MAX: Duration = Duration::from_millis(10);

/// Stands for the memory of a frame. The queue drops it after the commit of the frame's last change, and the peer may then send more.
pub type FramePermit = Box<dyn Debug + Send + Sync>;

/// The changes in a frame from a peer.
#[derive(Debug, Default)]
pub struct PeerWrites {
    /// One request for each document.
    pub jobs: Vec<WriteRequest>,
    /// `None` if the memory of the frame is not limited.
    pub permit: Option<FramePermit>,
    /// Whether the frame begins no commit. The next write of a client takes it along, or the next other frame, which can be empty.
    pub may_wait: bool,
}

impl From<Vec<WriteRequest>> for PeerWrites {
    fn from(jobs: Vec<WriteRequest>) -> Self {
        Self { jobs, ..Self::default() }
    }
}

/// The frames of peers that wait for a commit. Of the first one, a part can be committed already.
#[derive(Debug, Default)]
pub(super) struct WaitingFrames {
    frames: VecDeque<PeerWrites>,
    jobs_count: usize,
    /// Whether a frame has come that must not wait, since the last time without frames.
    is_urgent: bool,
    /// The running time until which commits stay small, in milliseconds.
    clients_until_ms: u64,
}

impl WaitingFrames {
    fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Returns whether the frames need a commit now. Without room, the frame that ends their wait could not come.
    pub(super) fn is_due(&self) -> bool {
        !self.is_empty() && (self.is_urgent || !self.has_room(0))
    }

    /// Returns whether frames wait for more of them.
    pub(super) fn is_coalescing(&self) -> bool {
        !self.is_empty() && !self.is_due()
    }

    /// Returns the size of a commit of the waiting frames, if all of them are coalesced and contain only rows.
    pub(super) fn coalesced_size(&self) -> Option<CommitSize> {
        let mut size = CommitSize::default();
        for frame in &self.frames {
            for job in &frame.jobs {
                let row = job.work.chunks().filter(|_| frame.may_wait && job.doc.is_row())?;
                size = size.with_row(&job.doc, &job.source.origin(), row.len());
            }
        }
        Some(size)
    }

    /// Returns whether a commit beside this many writes of clients could take more changes than wait here.
    pub(super) fn has_room(&self, clients_count: usize) -> bool {
        self.jobs_count.max(self.frames.len()) < clients_count.max(JOBS_ALONE_COUNT_MAX)
    }

    pub(super) fn push(&mut self, frame: PeerWrites) {
        self.is_urgent = self.is_due() || !frame.may_wait;
        self.jobs_count += frame.jobs.len();
        self.frames.extend(Some(frame).filter(|frame| !frame.jobs.is_empty()));
    }

    /// Adds the share of the peers to a batch, in a turn with `clients_count` writes of clients. `fitting_count` returns for how many
    /// changes the disk has space.
    pub(super) fn fill<C>(
        &mut self,
        batch: &mut WriteBatch<C>,
        clients_count: usize,
        running_ms: u64,
        fitting_count: impl FnOnce() -> usize,
    ) {
        if clients_count > 0 {
            self.clients_until_ms = running_ms + CLIENTS_EXPECTED_MS;
            self.is_urgent = true;
        }
        if !self.is_due() {
            return;
        }
        let (has_clients, fitting_count) = (running_ms < self.clients_until_ms, fitting_count());
        // Peers get at least as much as clients, so that they keep up with a busy node.
        let wanted =
            clients_count.max(if has_clients { JOBS_BESIDE_CLIENTS_COUNT_MAX } else { JOBS_ALONE_COUNT_MAX });
        let may_divide = has_clients || fitting_count < wanted;
        let (mut room, before_count) = (wanted.min(fitting_count), batch.requests.len());
        while room > 0
            && let Some(mut frame) = self.frames.pop_front()
        {
            // A frame with a rule stays whole: if the rule fails, its documents must fail with it.
            if may_divide && frame.jobs.len() > room && !frame.jobs.iter().any(commits_first) {
                batch.requests.extend(frame.jobs.drain(..room));
                self.frames.push_front(frame);
                break;
            }
            room = room.saturating_sub(frame.jobs.len());
            batch.requests.extend(frame.jobs);
            batch.permits.extend(frame.permit);
        }
        self.jobs_count -= batch.requests.len() - before_count;
    }

    /// Takes back the changes that [`in_time`] has left. They come first in the next commit.
    pub(super) fn put_back(&mut self, jobs: Vec<WriteRequest>) {
        if !jobs.is_empty() {
            self.is_urgent = true;
            self.jobs_count += jobs.len();
            self.frames.push_front(jobs.into());
        }
    }
}

/// Returns the writes of a commit: all of the clients, all access settings, and the other changes of peers until their time is over
/// and a client waits.
pub(super) fn in_time(
    requests: &[WriteRequest],
    mut tick: impl FnMut() -> Duration,
    is_client_waiting: impl Fn() -> bool,
) -> impl Iterator<Item = &WriteRequest> {
    let (mut begun, mut until) = (None, None);
    requests.iter().take_while(move |request| {
        let now = tick();
        let clients_time = now.saturating_sub(*begun.get_or_insert(now));
        request.source == Source::Client
            || now <= *until.get_or_insert(now + PEERS_WORK_MAX.max(clients_time))
            || commits_first(request)
            || !is_client_waiting()
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::write::WriteOp;
    use crate::write::queue::tests::peer;

    fn job(number: usize, source: Source) -> WriteRequest {
        WriteRequest::new(format!("c/{number}").parse().unwrap(), WriteOp::Delete, source)
    }

    #[test]
    fn a_frame_is_divided_only_while_clients_write_or_the_disk_is_full() {
        let mut frames = WaitingFrames::default();
        frames.push(Vec::from_iter((0..3_000).map(|number| job(number, peer()))).into());
        let mut next = |clients_count, running_ms, fitting_count| {
            assert!(!frames.has_room(clients_count));
            let mut batch = WriteBatch::<()>::default();
            frames.fill(&mut batch, clients_count, running_ms, || fitting_count);
            (batch.requests[0].doc.to_string(), batch.requests.len())
        };
        assert_eq!(next(1, 0, usize::MAX), ("c/0".to_owned(), 128));
        assert_eq!(next(0, 0, usize::MAX), ("c/128".to_owned(), 128));
        assert_eq!(next(0, CLIENTS_EXPECTED_MS, 8), ("c/256".to_owned(), 8));
        assert_eq!(next(0, CLIENTS_EXPECTED_MS, usize::MAX), ("c/264".to_owned(), 2_736));
        assert_eq!((frames.jobs_count, frames.is_empty()), (0, true));
    }

    #[test]
    fn slow_changes_of_peers_leave_the_rest_to_the_next_commit() {
        let job = |number| job(number, if number < 2 { Source::Client } else { peer() });
        let clock = Cell::new(Duration::ZERO);
        let commit = |job_ms: u64, is_client_waiting: bool| {
            let mut jobs = Vec::from_iter((0..20).map(job));
            let done = in_time(&jobs, || clock.get(), || is_client_waiting);
            let done_count =
                done.inspect(|_| clock.update(|now| now + Duration::from_millis(job_ms))).count();
            jobs.split_off(done_count)
        };
        assert!(commit(4, false).is_empty());
        assert_eq!(commit(100, true).len(), 15, "peers get the time of the clients");
        let mut frames = WaitingFrames::default();
        frames.put_back((20..200).map(job).collect());
        frames.put_back(commit(3, true));
        let mut batch = WriteBatch::<()>::default();
        frames.fill(&mut batch, 0, 0, || usize::MAX);
        assert!(batch.requests.iter().map(|job| job.doc.clone()).eq((6..200).map(|number| job(number).doc)));
    }
}
