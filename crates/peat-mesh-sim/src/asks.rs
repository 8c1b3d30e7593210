//! The writes that wait outside the queue of a node, as in the channels of a real one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use peat_mesh_core::DocId;
use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::retention::RetentionProgress;
use peat_mesh_core::store::MemoryStore;
use peat_mesh_core::write::{PeerWrites, WriteOp, WriteRequest};
use serde_json::{Map, Value};

use crate::ledger::Mark;
use crate::site::{Edit, Op, Process, read};

/// A write that waits for a turn of the writer.
#[derive(Debug)]
pub(crate) enum Ask {
    /// A client's edit. It reads the document right before the turn.
    Edit { op: Op, doc: DocId, edit: Edit },
    /// A client's put, delete or purge.
    Client { op: Op, job: WriteRequest },
    /// A client's write for which the ledger needs no plan, such as that of a row.
    Unplanned(WriteRequest),
    /// A page of the walk of retention.
    Retention { jobs: Vec<(Op, WriteRequest)>, progress: RetentionProgress },
    /// Changes of a peer.
    Frame(PeerWrites),
}

/// What the ledger needs to know about a client's write.
#[derive(Debug, Clone)]
pub(crate) struct Planned {
    pub(crate) op: Op,
    pub(crate) request: WriteRequest,
    pub(crate) mark: Mark,
    /// The client saw no document, so the write replaces everything.
    pub(crate) saw_nothing: bool,
    pub(crate) is_cut: bool,
    /// The document that the client saw.
    pub(crate) over: Option<Map<String, Value>>,
}

impl Planned {
    /// Returns the plan of a write whose client has read nothing.
    fn blind(op: Op, request: WriteRequest) -> Self {
        let mark = if request.work == WriteOp::Delete { Mark::Delete } else { Mark::Free };
        let is_cut = request.work == WriteOp::Purge(MarkerKind::Cut);
        Self { op, request, mark, saw_nothing: false, is_cut, over: None }
    }

    fn of_edit(
        op: Op,
        doc: DocId,
        edit: Edit,
        over: Option<Map<String, Value>>,
    ) -> (Self, Map<String, Value>) {
        let (object, mark) = edit.apply(op, over.clone().unwrap_or_default());
        let patch = over.as_ref().filter(|_| !doc.is_row()).and_then(|base| edit.first_patch(op, base));
        let request =
            WriteRequest::of_client(doc, patch.map_or_else(|| WriteOp::Put(object.clone()), WriteOp::Patch));
        (Self { op, request, mark, saw_nothing: over.is_none(), is_cut: false, over }, object)
    }
}

impl Process {
    /// Moves what the next turn takes into the queue. Returns the number of new plans, which are the last ones.
    ///
    /// An edit replaces the whole document, so it waits until its client can know what the writes before it make of that document.
    pub(crate) fn fill_queue(&mut self, store: &MemoryStore) -> usize {
        let (plans_count, mut left) = (self.plans.len(), VecDeque::new());
        let mut unknown: BTreeSet<DocId> = BTreeSet::new();
        let mut drafts: BTreeMap<DocId, Option<Map<String, Value>>> = BTreeMap::new();
        let (mut holds_frames, mut holds_clients) = (false, false);
        while let Some(ask) = self.waiting.pop_front() {
            let is_held = match &ask {
                Ask::Frame(_) => {
                    holds_frames |= !self.queue.takes_frames();
                    holds_frames
                }
                _ => {
                    let is_unknown =
                        |doc| unknown.contains(doc) || drafts.contains_key(doc) && store.may_refuse();
                    holds_clients |= !self.queue.takes_clients()
                        || self.waits_for_slow_write(&ask)
                        || matches!(&ask, Ask::Edit { doc, .. } if is_unknown(doc));
                    holds_clients
                }
            };
            match ask {
                _ if is_held => left.push_back(ask),
                Ask::Frame(frame) => self.queue.push_frame(frame),
                Ask::Unplanned(job) => {
                    unknown.insert(job.doc.clone());
                    self.queue.push(job, None);
                }
                Ask::Client { op, job } => {
                    match &job.work {
                        WriteOp::Put(object) => _ = drafts.insert(job.doc.clone(), Some(object.clone())),
                        WriteOp::Delete => _ = drafts.insert(job.doc.clone(), None),
                        _ => _ = unknown.insert(job.doc.clone()),
                    }
                    self.push(Planned::blind(op, job));
                }
                Ask::Edit { op, doc, edit } => {
                    let base = drafts.remove(&doc).unwrap_or_else(|| read(store, &doc));
                    let (plan, object) = Planned::of_edit(op, doc.clone(), edit, base);
                    drafts.insert(doc, Some(object));
                    self.push(plan);
                }
                Ask::Retention { jobs, progress } => {
                    self.plans.extend(jobs.iter().map(|(op, job)| Planned::blind(*op, job.clone())));
                    let (ops, requests) = jobs.into_iter().unzip();
                    self.queue.push_group(requests, false, (ops, progress));
                }
            }
        }
        self.waiting = left;
        self.plans.len() - plans_count
    }

    fn push(&mut self, plan: Planned) {
        self.queue.push(plan.request.clone(), Some(plan.op));
        self.plans.push(plan);
    }

    fn waits_for_slow_write(&self, ask: &Ask) -> bool {
        matches!(ask, Ask::Edit { doc, .. } if self.queue.writer().is_held(doc))
    }

    /// Returns whether the next turn would commit a write.
    pub(crate) fn has_writes(&self) -> bool {
        let is_frame = |ask: &&Ask| matches!(ask, Ask::Frame(_));
        self.queue.has_waiting_writes()
            || self.waiting.iter().any(|ask| is_frame(&ask))
            || self
                .waiting
                .iter()
                .find(|ask| !is_frame(ask))
                .is_some_and(|ask| !self.waits_for_slow_write(ask))
    }

    /// Returns the plan of each request of a commit. The queue keeps the order of a document's writes, so equal requests have their
    /// plans in that order.
    pub(crate) fn plans_of(&self, requests: &[WriteRequest]) -> Vec<Option<Planned>> {
        let mut open: Vec<&Planned> = self.plans.iter().collect();
        let plan = |request: &WriteRequest| {
            Some(open.remove(open.iter().position(|plan| plan.request == *request)?).clone())
        };
        requests.iter().map(plan).collect()
    }
}
