//! Records each commit in the ledger, and checks that its documents have come after their rules.

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh_core::DocId;
use peat_mesh_core::access::RULES;
use peat_mesh_core::index::fingerprints::IdHash;
use peat_mesh_core::store::Store;
use peat_mesh_core::write::{Source, WriteOp, WriteOutcome, WriteRequest};

use super::{World, checks};
use crate::ledger::Committer;
use crate::site::{Site, SiteReport};
use crate::verdict::Excuse;

fn rule_of(doc: &DocId) -> DocId {
    DocId::new(RULES, doc.collection()).expect("a valid address")
}

/// Commits.
impl World {
    /// Records the commit that has just ended. `wanted` are its outcomes if it has succeeded: peers can get the changes of a failed
    /// commit, too.
    pub(super) fn book_commit(
        &mut self,
        site: Site,
        jobs: &[WriteRequest],
        wanted: &[WriteOutcome],
        report: &SiteReport,
    ) {
        self.note_requests(site, jobs, wanted);
        let machine = &mut self.machines[site.0];
        let plans = machine.process.as_ref().expect("a commit belongs to a process that runs").plans_of(jobs);
        self.addresses.extend(jobs.iter().map(|job| (IdHash::of(&job.doc), job.doc.clone())));
        let last_seq = wanted.iter().filter_map(|outcome| outcome.result.as_ref().ok()?.seq).max();
        let has_failed = last_seq > machine.disk.store.last_seq().ok();
        let histories = || jobs.iter().map(|job| &job.doc).filter(|doc| !doc.is_row());
        // Clients can read the documents from now on, but a rule of this commit applies only after its report.
        let applied: BTreeMap<DocId, BTreeSet<usize>> = histories()
            .map(rule_of)
            .filter_map(|rule| machine.disk.known.get(&rule).cloned().map(|known| (rule, known)))
            .collect();
        let mut lost = BTreeMap::new();
        for ((WriteOutcome { doc, source, result }, plan), job) in wanted.iter().zip(&plans).zip(jobs) {
            let Ok(written) = result else { continue };
            if written.seq.is_none() || doc.is_row() {
                continue;
            }
            let rule = rule_of(doc);
            let rules = lost.get(&rule).or(machine.disk.known.get(&rule)).cloned().unwrap_or_default();
            let known = machine.disk.known.entry(doc.clone()).or_default();
            let known = if has_failed {
                lost.entry(doc).or_insert_with(|| known.clone())
            } else {
                self.touched.insert((site, doc.clone()));
                known
            };
            if job.options().gives_up.is_some() {
                self.ledger.gave_up(&machine.name, doc, known, written);
                continue;
            }
            if job.options().replaces.is_some() {
                known.retain(|number| {
                    job.work != WriteOp::Delete && self.ledger.is_lasting_marker(doc, *number)
                });
                if job.work == WriteOp::Delete {
                    continue;
                }
            }
            let by = Committer { name: &machine.name, rules, is_local: *source == Source::Client };
            self.ledger.committed(by, doc, known, written, plan.as_ref());
            if let Some(plan) = plan.as_ref().filter(|_| has_failed) {
                self.ledger.attempt_failed(doc, plan.op);
            }
            for wait in self.ack_waits.iter_mut().flatten().filter(|_| !has_failed) {
                wait.note_disk(site, doc, known);
            }
        }
        if jobs.iter().any(|job| job.options().replaces.is_some() || job.options().gives_up.is_some()) {
            self.changes_lost(Excuse::HubsDecide);
        }
        self.book_rows(site, jobs, wanted, report.changes.iter().map(|(.., content)| content), has_failed);
        if !has_failed {
            self.book_ages(site, jobs, wanted);
            let found =
                checks::check_rules(self, site, histories().map(|doc| (doc, applied.get(&rule_of(doc)))));
            self.ledger.verdict.report(found);
        }
    }
}
