//! Nodes that run the real walk of retention. The ledger checks their deletes and purges like those of clients.
//!
//! A scenario decides when a node walks, and how much of its running time has counted since the last walk.

use std::collections::BTreeSet;
use std::time::Duration;

use peat_mesh_core::DocId;
use peat_mesh_core::retention::{
    RETENTION, RetentionJob, RetentionPolicy, RetentionProgress, StoredRetention,
};
use peat_mesh_core::store::{Action, Store};
use peat_mesh_core::write::{WriteOp, WriteOutcome, WriteRequest};

use super::World;
use crate::site::{Ask, Op, Site};
use crate::verdict::Promise;

/// Retention.
impl World {
    /// Sets the retention of a collection, at a node with the secret.
    pub fn set_retention(&mut self, site: Site, collection: &str, policy: RetentionPolicy) -> Op {
        let (keyring, _) = self.machine(site).secret.as_ref().expect("only the secret seals a policy");
        let stored = StoredRetention::new(collection, policy, keyring);
        self.put(site, &format!("{RETENTION}/{collection}"), stored.to_document().into())
    }

    /// Lets running time count at a node with the secret, and begins its walk, unless one is under way.
    pub fn walk_retention(&mut self, site: Site, elapsed: Duration) {
        self.note(site, &format!("walks after {elapsed:?}"));
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut().filter(|process| !process.is_walking) else { return };
        machine.disk.counted += elapsed;
        process.walk.advance(elapsed, machine.disk.store.last_seq().expect("a store in memory can be read"));
        process.is_walking = true;
        self.next_page(site, true);
    }

    /// Returns the documents that retention has deleted or purged at any node.
    #[must_use]
    pub fn retired(&self) -> &BTreeSet<DocId> {
        &self.retired
    }

    pub(super) fn end_page(&mut self, site: Site, progress: RetentionProgress, outcomes: &[WriteOutcome]) {
        let process = self.machines[site.0].process.as_mut();
        let has_passed = process.is_some_and(|process| process.walk.pass(progress, outcomes).is_ok());
        self.next_page(site, has_passed);
    }

    /// Gives the writer the next page, or ends the walk.
    fn next_page(&mut self, site: Site, may_continue: bool) {
        let machine = &mut self.machines[site.0];
        let (Some(process), Some((keyring, _)), store) =
            (&mut machine.process, &machine.secret, &machine.disk.store)
        else {
            return;
        };
        let may_run = |job: &RetentionJob, _| process.taken.has(&job.collection);
        let jobs = process.walk.jobs(store, keyring, may_run).expect("a store in memory can be read");
        let page = process.walk.next_page(store, &jobs).expect("a store in memory can be read");
        let Some((requests, progress)) = page.filter(|_| may_continue) else {
            process.is_walking = false;
            return process.walk.save(store, &jobs).expect("a store in memory keeps notes");
        };
        for request in &requests {
            let after = if request.work == WriteOp::Delete { Action::Put } else { Action::Delete };
            let job =
                jobs.iter().find(|job| job.collection == request.doc.collection() && job.after == after);
            let age =
                machine.disk.counted - machine.disk.changed.get(&request.doc).copied().unwrap_or_default();
            if job.is_none_or(|job| age < job.age) {
                self.ledger.verdict.report([Promise::Lifetime.broken(format!(
                    "retention takes {} on {} after only {age:?}",
                    request.doc, machine.name
                ))]);
            }
        }
        let jobs =
            requests.into_iter().map(|request| (self.ask(site, request.doc.as_str()).0, request)).collect();
        self.enqueue(site, Ask::Retention { jobs, progress });
    }

    /// Records when the documents of a commit have changed, and which of them retention has taken.
    pub(super) fn book_ages(&mut self, site: Site, jobs: &[WriteRequest], outcomes: &[WriteOutcome]) {
        let disk = &mut self.machines[site.0].disk;
        for (job, _) in
            jobs.iter().zip(outcomes).filter(|(job, outcome)| outcome.is_stored() && !job.doc.is_row())
        {
            if !disk.counted.is_zero() {
                disk.changed.insert(job.doc.clone(), disk.counted);
            }
            // No other simulated client writes with a condition.
            self.retired.extend(job.options().condition.as_ref().map(|_| job.doc.clone()));
        }
    }
}
