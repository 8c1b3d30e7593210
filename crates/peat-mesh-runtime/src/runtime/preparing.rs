//! Passes changes of peers to the writer, in the order of their arrival.
//!
//! New documents are first parsed on other threads, several frames at a time. This is most of the work of a joining node,
//! and there is only one writer thread. Changes of known documents skip this step.

use std::collections::{HashSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::thread;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use peat_mesh_core::DocId;
use peat_mesh_core::index::fingerprints::Fingerprints;
use peat_mesh_core::write::{PeerWrites, WriteOp, prepare};
use tracing::error;

use crate::tasks::spawn_blocking;

/// Most frames that are parsed at the same time. A machine with fewer cores parses fewer.
const FRAMES_AT_ONCE_MAX: usize = 8;
/// Fewest new documents for which a frame is parsed on another thread.
const NEW_DOCUMENTS_COUNT_MIN: usize = 4;
/// Most documents in `ParseStage::read`. More than all frames that are processed at the same time can name.
const READ_DOCUMENTS_COUNT_MAX: usize = 16 * 1024;

type ParsedChanges = Pin<Box<dyn Future<Output = Option<PeerWrites>> + Send>>;

/// Frames that wait for the writer. Each keeps its permit, so the limits of the connections also limit this memory.
pub(super) struct ParseStage {
    at_once_max: usize,
    /// Frames that wait for a thread, or behind such a frame, and whether a thread must parse them.
    waiting: VecDeque<(PeerWrites, bool)>,
    running: FuturesOrdered<ParsedChanges>,
    ready: VecDeque<PeerWrites>,
    /// Documents that a thread parses or has parsed. A joining node receives every document from each of its peers, and
    /// parses only the first copy here.
    read: HashSet<DocId>,
}

impl ParseStage {
    pub(super) fn new() -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Self {
            at_once_max: cores.min(FRAMES_AT_ONCE_MAX),
            waiting: VecDeque::new(),
            running: FuturesOrdered::new(),
            ready: VecDeque::new(),
            read: HashSet::new(),
        }
    }

    /// Adds a frame. `stored` has the documents of this node.
    pub(super) fn push(&mut self, merge: PeerWrites, stored: &Fingerprints) {
        let is_new = |doc| stored.state(doc).is_none() && !self.read.contains(doc);
        let new = merge.jobs.iter().filter(|job| is_new(&job.doc)).take(NEW_DOCUMENTS_COUNT_MIN).count();
        if new == NEW_DOCUMENTS_COUNT_MIN {
            if self.read.len() >= READ_DOCUMENTS_COUNT_MAX {
                self.read.clear();
            }
            self.read.extend(merge.jobs.iter().map(|job| job.doc.clone()));
            self.waiting.push_back((merge, true));
            self.start();
        } else if self.running.is_empty() {
            self.ready.push_back(merge);
        } else {
            self.waiting.push_back((merge, false));
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn take_ready(&mut self) -> Option<PeerWrites> {
        self.ready.pop_front()
    }

    /// Waits until the next frame is ready. Waits forever if none is being parsed.
    pub(super) async fn advance(&mut self) {
        match self.running.next().await {
            Some(Some(merge)) => self.ready.push_back(merge),
            Some(None) => {}
            None => std::future::pending().await,
        }
        self.start();
    }

    fn start(&mut self) {
        while self.running.len() < self.at_once_max
            && let Some((mut merge, is_read)) = self.waiting.pop_front()
        {
            if !is_read {
                self.running.push_back(Box::pin(std::future::ready(Some(merge))));
                continue;
            }
            let task = spawn_blocking(move || {
                for job in &mut merge.jobs {
                    if let WriteOp::Merge(chunks) = &job.work
                        && let Some(prepared) = prepare(chunks)
                    {
                        job.work = WriteOp::MergeParsed { chunks: chunks.clone(), prepared };
                    }
                }
                merge
            });
            self.running.push_back(Box::pin(async {
                let done = task.await;
                done.inspect_err(|error| error!("Parsing changes of a peer failed: {error}")).ok()
            }));
        }
    }
}
