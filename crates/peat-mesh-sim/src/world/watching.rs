//! Records the requests and responses of clients.

use peat_mesh_core::store::Store;
use peat_mesh_core::write::{WriteError, WriteOp, WriteOutcome};
use peat_mesh_history::{History, Recorder};

use super::{Recorded, Reply, World, parse};
use crate::site::{Op, Planned, Site, read};

/// Maximum number of changes per read.
const PAGE_CHANGES_COUNT: usize = 64;

/// History of the clients.
impl World {
    /// Starts to record the requests and responses of clients.
    pub fn record_history(&mut self) {
        self.recorder.get_or_insert_with(Recorder::new);
    }

    /// Returns the recorded history.
    #[must_use]
    pub fn history(&self) -> History {
        self.recorder.as_ref().map(Recorder::history).unwrap_or_default()
    }

    /// Records that all nodes are idle.
    pub fn record_quiet(&self) {
        if let Some(recorder) = &self.recorder {
            recorder.quiet();
        }
    }

    /// Reads a document as a client, if the node runs.
    pub fn observe(&self, site: Site, doc: &str) {
        let (Some(recorder), true) = (&self.recorder, self.is_up(site)) else { return };
        let op = recorder.get("reader", self.name(site), doc);
        let store = self.store(site);
        let stored = store.document(&parse(doc)).expect("a store in memory can be read");
        let found = read(store, &parse(doc));
        recorder.read(op, stored.map(|stored| stored.version.to_string()).zip(found));
    }

    /// Reads the changes since the last call as a client, if the node runs.
    pub fn follow(&mut self, site: Site) {
        let (Some(recorder), true) = (&self.recorder, self.is_up(site)) else { return };
        let machine = &mut self.machines[site.0];
        let stream = recorder.stream(machine.name.as_str(), Some(machine.followed));
        loop {
            let changes = machine.disk.store.changes_since(machine.followed, PAGE_CHANGES_COUNT);
            let changes = changes.expect("a store in memory can be read");
            for change in &changes {
                let version = change.version.to_string();
                recorder.event(stream, change.seq, change.doc.as_str(), change.action.as_str(), &version);
                machine.followed = change.seq;
            }
            if changes.len() < PAGE_CHANGES_COUNT {
                return;
            }
        }
    }

    /// Records the last `count` requests that the queue of a node has got.
    pub(super) fn record_requests(&mut self, site: Site, count: usize) {
        let machine = &self.machines[site.0];
        let (Some(recorder), Some(process)) = (&self.recorder, &machine.process) else { return };
        let node = machine.name.as_str();
        for plan @ Planned { request: job, .. } in &process.plans[process.plans.len() - count..] {
            let number = match &job.work {
                WriteOp::Put(object) => recorder.put("writer", node, job.doc.as_str(), object.clone()),
                WriteOp::Patch(patch) => {
                    let object = patch
                        .apply(&serde_json::json!(plan.over).to_string())
                        .expect("the patch fits its base");
                    recorder.put("writer", node, job.doc.as_str(), object)
                }
                _ => recorder.delete("writer", node, job.doc.as_str()),
            };
            self.asked[plan.op.0].recorded = Some(Recorded { number, over: plan.over.clone() });
        }
    }

    pub(super) fn record_answer(&mut self, op: Op, outcome: &WriteOutcome, reply: &Reply) {
        let Some(recorder) = &self.recorder else { return };
        let Some(Recorded { number, over }) = self.asked[op.0].recorded.take() else { return };
        match (reply, &outcome.result) {
            // Peers may have got the change before the disk failed.
            (Reply::Failed(why), Err(WriteError::Store(_))) => recorder.unknown(number, why, over),
            (Reply::Failed(why), _) => recorder.fail(number, why),
            (_, Ok(written)) => recorder.done(number, Some(written.heads.version().to_string()), over),
            _ => {}
        }
    }

    /// Records an unknown outcome for all unanswered requests.
    pub(super) fn record_crash(&mut self, site: Site) {
        let Some(recorder) = &self.recorder else { return };
        recorder.remark(&format!("{} crashes", self.machines[site.0].name));
        for asked in self.asked.iter_mut().filter(|asked| asked.site == site) {
            if let Some(Recorded { number, over }) = asked.recorded.take() {
                recorder.unknown(number, "the node crashed", over);
            }
        }
    }

    pub(super) fn record_loss(&mut self, site: Site) {
        let machine = &mut self.machines[site.0];
        machine.followed = 0;
        if let Some(recorder) = &self.recorder {
            recorder.lost(machine.name.as_str());
        }
    }
}
