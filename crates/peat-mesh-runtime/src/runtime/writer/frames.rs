//! Divides the frames of peers among commits.
//!
//! A frame can have thousands of documents. Large commits are fastest for a joining node, but each write of a client would wait for
//! one. So commits are small while clients write, and end early if the changes of peers take long.

use std::time::{Duration, Instant};

use peat_mesh_core::access::AccessSettings;
use peat_mesh_core::write::{Source, WriteRequest};
use tokio::sync::mpsc;

use super::{Merge, WaitingWrites};

/// Most changed documents of peers in a commit, while clients write.
const JOBS_BESIDE_CLIENTS_COUNT_MAX: usize = 128;
/// Changed documents of peers after which a commit takes no more of their frames, while no client writes.
const JOBS_ALONE_COUNT_MAX: usize = 1024;
/// How long after the write of a client more are expected.
const CLIENTS_EXPECTED: Duration = Duration::from_millis(500);
/// Longest work on the changes of peers for one commit while a client waits, unless the clients in it have taken longer.
const PEERS_WORK_MAX: Duration = Duration::from_millis(10);

/// The frames of peers that wait for a commit.
pub(super) struct WaitingFrames {
    channel: mpsc::Receiver<Merge>,
    /// The frame before those in the channel, or what is left of it.
    first: Option<Merge>,
    clients_until: Instant,
}

impl WaitingFrames {
    pub(super) fn new(channel: mpsc::Receiver<Merge>) -> Self {
        Self { channel, first: None, clients_until: Instant::now() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none() && self.channel.is_empty()
    }

    /// Waits for a frame. Returns `false` if none can come any more.
    pub(super) async fn wait(&mut self) -> bool {
        if self.first.is_none() {
            self.first = self.channel.recv().await;
        }
        self.first.is_some()
    }

    /// Adds the share of the peers to the writes of the clients. The disk has space for `fitting_count` changes.
    pub(super) fn fill(&mut self, batch: &mut WaitingWrites, now: Instant, fitting_count: usize) {
        if !batch.replies.is_empty() || !batch.groups.is_empty() {
            self.clients_until = now + CLIENTS_EXPECTED;
        }
        let has_clients = now < self.clients_until;
        // Peers get at least as much as clients, so that they keep up with a busy node.
        let clients_count =
            batch.jobs.len() + batch.groups.iter().map(|group| group.requests.len()).sum::<usize>();
        let mut room =
            clients_count.max(if has_clients { JOBS_BESIDE_CLIENTS_COUNT_MAX } else { JOBS_ALONE_COUNT_MAX });
        let is_short_of_space = fitting_count < room;
        room = room.min(fitting_count);
        while room > 0
            && let Some(mut merge) = self.first.take().or_else(|| self.channel.try_recv().ok())
        {
            // If a rule fails, its documents must fail with it.
            let has_settings =
                || merge.jobs.iter().any(|job| AccessSettings::depend_on(job.doc.collection()));
            if (has_clients || is_short_of_space) && merge.jobs.len() > room && !has_settings() {
                batch.jobs.extend(merge.jobs.drain(..room));
                self.first = Some(merge);
                return;
            }
            room = room.saturating_sub(merge.jobs.len());
            batch.jobs.extend(merge.jobs);
            batch.permits.extend(merge.permit);
        }
    }

    /// Takes back the changes that [`in_time`] has left. They come first in the next commit.
    pub(super) fn put_back(&mut self, jobs: Vec<WriteRequest>) {
        if !jobs.is_empty() {
            self.first.get_or_insert(Merge { jobs: Vec::new(), permit: None }).jobs.splice(..0, jobs);
        }
    }
}

/// Returns the writes of a commit: all of the clients, and those of peers until their time is over and a client waits.
pub(super) fn in_time(
    jobs: &mut std::vec::IntoIter<WriteRequest>,
    now: impl Fn() -> Instant,
    is_client_waiting: impl Fn() -> bool,
) -> impl Iterator<Item = WriteRequest> {
    let (begun, count, mut until) = (now(), jobs.len(), None);
    let next = move || {
        if jobs.as_slice().first()?.source != Source::Client {
            let now = now();
            if now > *until.get_or_insert(now + PEERS_WORK_MAX.max(now - begun)) && is_client_waiting() {
                return None;
            }
        }
        jobs.next()
    };
    std::iter::from_fn(next).take(count)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use peat_mesh_core::write::WriteOp;
    use peat_mesh_core::{ConnId, NodeName};
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_frame_is_divided_only_while_clients_write_or_the_disk_is_full() {
        let job = |n| WriteRequest::of_client(format!("c/{n}").parse().unwrap(), WriteOp::Delete);
        let (peer, channel) = mpsc::channel(1);
        peer.try_send(Merge { jobs: (0..3_000).map(job).collect(), permit: None }).unwrap();
        let (mut frames, now) = (WaitingFrames::new(channel), Instant::now());
        let mut next = |replies, now, fitting_count| {
            let mut batch = WaitingWrites { replies, ..WaitingWrites::default() };
            frames.fill(&mut batch, now, fitting_count);
            (batch.jobs[0].doc.to_string(), batch.jobs.len())
        };
        assert_eq!(next(vec![(0, oneshot::channel().0)], now, usize::MAX), ("c/0".to_owned(), 128));
        assert_eq!(next(Vec::new(), now, usize::MAX), ("c/128".to_owned(), 128));
        assert_eq!(next(Vec::new(), now + CLIENTS_EXPECTED, 8), ("c/256".to_owned(), 8));
        assert_eq!(next(Vec::new(), now + CLIENTS_EXPECTED, usize::MAX), ("c/264".to_owned(), 2_736));
    }

    #[test]
    fn slow_changes_of_peers_leave_the_rest_to_the_next_commit() {
        let job = |n: usize| {
            let (conn, name) = (ConnId(1), NodeName::new("peer").unwrap());
            let peer = Source::Peer {
                conn,
                name,
                audience: [].into(),
                repair: true,
                met: Default::default(),
                is_authority: false,
            };
            let source = if n < 2 { Source::Client } else { peer };
            WriteRequest::new(format!("c/{n}").parse().unwrap(), WriteOp::Delete, source)
        };
        let clock = Cell::new(Instant::now());
        let commit = |job_ms: u64, is_client_waiting: bool| {
            let mut jobs = (0..20).map(job).collect::<Vec<_>>().into_iter();
            in_time(&mut jobs, || clock.get(), || is_client_waiting)
                .for_each(|_| clock.update(|now| now + Duration::from_millis(job_ms)));
            jobs.collect::<Vec<_>>()
        };
        assert!(commit(4, false).is_empty());
        assert_eq!(commit(100, true).len(), 15, "peers get the time of the clients");
        let mut frames = WaitingFrames::new(mpsc::channel(1).1);
        frames.put_back((20..200).map(job).collect());
        frames.put_back(commit(3, true));
        let mut batch = WaitingWrites::default();
        frames.fill(&mut batch, Instant::now(), usize::MAX);
        assert!(batch.jobs.iter().map(|job| job.doc.clone()).eq((6..200).map(|n| job(n).doc)));
    }
}
