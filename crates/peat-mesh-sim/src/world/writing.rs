//! Runs the real write queue of each node, in the place of its writer thread.

use std::time::Duration;

use bytes::Bytes;
use peat_mesh_core::DocId;
use peat_mesh_core::access::AccessSettings;
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::write::{SlowJob, WriteError, WriteHost, WriteOutcome, WriteRequest, WriterNews};
use rand::RngExt;

use super::run::Event;
use super::{OmittedRule, Reply, World};
use crate::feature::Feature;
use crate::site::{Ask, Op, Site, SiteReport, Told};
use crate::verdict::{Excuse, Promise};

/// Most slow writes that a node prepares at the same time.
const SLOW_COUNT_MAX: usize = 2;
/// The work on one request takes this part of the longest commit. So on a slow disk, changes of peers run out of time.
const REQUESTS_PER_COMMIT_COUNT: u32 = 10;

/// What one step has shown to its host.
#[derive(Debug, Default)]
struct StepHost {
    request_time: Duration,
    worked: Duration,
    early: Option<Vec<(DocId, Bytes)>>,
    draft: Option<(Vec<WriteRequest>, Vec<WriteOutcome>)>,
}

impl WriteHost for StepHost {
    fn tick(&mut self) -> Duration {
        self.worked += self.request_time;
        self.worked
    }

    fn writing(&mut self, changes: Vec<(DocId, Bytes)>) {
        self.early = Some(changes);
    }

    fn committing(&mut self, requests: &[WriteRequest], outcomes: &[WriteOutcome]) {
        self.draft = Some((requests.to_vec(), outcomes.to_vec()));
    }
}

/// Turns.
impl World {
    pub(super) fn enqueue(&mut self, site: Site, ask: Ask) {
        self.worked_ms = self.agenda.now_ms();
        let Some(process) = self.machines[site.0].process.as_mut() else { return };
        process.waiting.push_back(ask);
        self.plan_commit(site);
    }

    fn plan_commit(&mut self, site: Site) {
        let machine = &mut self.machines[site.0];
        if machine.process.as_mut().is_some_and(|process| !std::mem::replace(&mut process.committing, true)) {
            let after_ms = self.rng.random_range(1..=self.commit_ms_max.max(1));
            self.agenda.at(self.agenda.now_ms() + after_ms, Event::Commit { site, epoch: machine.epoch });
        }
    }

    /// Gives the writer of a node a turn after this many milliseconds, unless it gets one earlier.
    pub(super) fn wake_writer(&mut self, site: Site, after_ms: u64) {
        let (now_ms, machine) = (self.now_ms(), &mut self.machines[site.0]);
        let (at_ms, epoch) = (now_ms.saturating_add(after_ms.max(1)), machine.epoch);
        if let Some(process) =
            machine.process.as_mut().filter(|it| it.upkeep_ms.is_none_or(|set_ms| at_ms < set_ms))
        {
            process.upkeep_ms = Some(at_ms);
            self.agenda.at(at_ms, Event::Upkeep { site, epoch });
        }
    }

    pub(super) fn commit_due(&mut self, site: Site, epoch: u64) {
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut().filter(|_| machine.epoch == epoch) else { return };
        process.committing = false;
        let planned_count = process.fill_queue(&machine.disk.store);
        self.record_requests(site, planned_count);
        self.turn(site);
    }

    pub(super) fn upkeep_due(&mut self, site: Site, epoch: u64) {
        let (now_ms, machine) = (self.now_ms(), &mut self.machines[site.0]);
        let process = machine.process.as_mut().filter(|_| machine.epoch == epoch);
        if process.and_then(|process| process.upkeep_ms.take_if(|at_ms| *at_ms == now_ms)).is_some() {
            self.turn(site);
        }
    }

    /// Prepares a slow write. Other commits can come between this and its own.
    pub(super) fn prepare(&mut self, site: Site, epoch: u64, SlowJob { id, writes }: SlowJob) {
        let (node_ms, machine) = (self.node_ms(site), &mut self.machines[site.0]);
        let Some(process) = machine.process.as_mut().filter(|_| machine.epoch == epoch) else { return };
        process.queue.push_prepared(id, writes.prepare(&machine.disk.store, node_ms));
        self.slow_writes_count += 1;
        self.plan_commit(site);
    }

    fn turn(&mut self, site: Site) {
        let (now_ms, epoch, reading) = (self.now_ms(), self.machines[site.0].epoch, self.reading(site));
        self.make_steps(site);
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut() else { return };
        while let Some(job) = process.queue.next_slow(SLOW_COUNT_MAX) {
            let after_ms = self.rng.random_range(0..=2 * self.commit_ms_max);
            self.agenda.at(now_ms + after_ms, Event::Prepare { site, epoch, job: Box::new(job) });
        }
        process
            .queue
            .rest(&machine.disk.store, reading, || true)
            .expect("a store in memory makes no checkpoints");
        let dating = process.decided.dating();
        match (process.has_writes(), process.queue.next_wakeup(&process.clock, reading, u64::MAX)) {
            (true, _) => self.plan_commit(site),
            (false, Some(after_ms)) => self.wake_writer(site, after_ms),
            (false, None) => {}
        }
        if self.omitted == Some(OmittedRule::Election) {
            self.feed(site, epoch, Input::Dated(dating));
        }
        // Peers get these changes while the disk still writes, so before their clients get an answer.
        let told = self.machines[site.0].process.as_ref().and_then(|process| process.told.front());
        if told.is_some_and(|told| matches!(told.input, Input::Writing(_))) {
            self.tell(site, epoch, false);
        }
    }

    /// Makes the steps of one turn. The engine hears of them later.
    fn make_steps(&mut self, site: Site) {
        let (reading, machine) = (self.reading(site), &mut self.machines[site.0]);
        let Some(process) = machine.process.as_mut() else { return };
        machine.disk.store.set_failing(machine.is_disk_failing);
        if let Some((bytes, list)) = machine.leaf_share_bytes.zip(process.engine.members()) {
            process.queue.limit_leaves(bytes, list, None);
        }
        loop {
            let machine = &mut self.machines[site.0];
            let Some(process) = machine.process.as_mut() else { return };
            let request_time = Duration::from_millis(self.commit_ms_max) / REQUESTS_PER_COMMIT_COUNT;
            let mut host = StepHost { request_time, ..StepHost::default() };
            let step = process.queue.step(&machine.disk.store, (&process.clock, reading), &mut host);
            let Some(mut report) = step else { return };
            process.told.extend(
                host.early.map(|changes| Told { input: Input::Writing(changes), answers: Vec::new() }),
            );
            self.ledger.reported(std::mem::take(&mut report.dropped));
            self.forms += report.forms;
            match (host.draft, &report.event) {
                (Some((requests, wanted)), _) => self.book_commit(site, &requests, &wanted, &report),
                (None, Some(WriterNews::Committed(outcomes))) => self.book_redated(site, outcomes),
                (None, Some(WriterNews::Ended(docs))) => self.book_ended(site, docs),
                (None, Some(WriterNews::Dated(_))) => self.book_dated(site),
                (None, _) => {}
            }
            self.note_news(site, &report);
            self.note_row_holder(site);
            let is_commit = matches!(report.event, Some(WriterNews::Committed(_)));
            self.announce(site, report);
            match &mut self.machines[site.0].commits_left {
                Some(0) if is_commit => {
                    self.features.insert(Feature::PowerCut);
                    return self.crash(site);
                }
                Some(count) if is_commit => *count -= 1,
                _ => {}
            }
        }
    }

    /// Writes documents before a restart, so no engine and no peer hears of them.
    pub(super) fn write_at_once(&mut self, site: Site, jobs: Vec<WriteRequest>) -> Vec<WriteOutcome> {
        let node_ms = self.node_ms(site);
        let Some(process) = self.machines[site.0].process.as_mut() else { return Vec::new() };
        jobs.into_iter().for_each(|job| process.queue.push(job, None));
        loop {
            self.make_steps(site);
            let machine = &mut self.machines[site.0];
            let Some(process) = machine.process.as_mut() else { return Vec::new() };
            let Some(SlowJob { id, writes }) = process.queue.next_slow(usize::MAX) else {
                let outcomes = |told: Told| {
                    if let Input::Committed(outcomes) = told.input { outcomes } else { Vec::new() }
                };
                return process.told.drain(..).flat_map(outcomes).collect();
            };
            process.queue.push_prepared(id, writes.prepare(&machine.disk.store, node_ms));
        }
    }
}

/// Reports.
impl World {
    /// Lets new settings apply, and plans when the engine and the clients hear of a step.
    pub(super) fn announce(&mut self, site: Site, report: SiteReport) {
        let (now_ms, machine) = (self.now_ms(), &mut self.machines[site.0]);
        let Some(process) = machine.process.as_mut() else { return };
        if report.changes.iter().any(|(change, ..)| AccessSettings::depend_on(change.doc.collection())) {
            process.access =
                AccessSettings::load(&machine.disk.store).expect("a store in memory can be read");
        }
        let mut answers: Vec<_> =
            report.answers.into_iter().filter_map(|(op, outcome)| Some((op?, outcome))).collect();
        let mut pages = Vec::new();
        for ((ops, progress), outcomes) in report.group_answers {
            answers.extend(ops.into_iter().zip(outcomes.iter().cloned()));
            pages.push((progress, outcomes));
        }
        process.plans.retain(|plan| answers.iter().all(|(op, _)| *op != plan.op));
        let is_heard = |news: &WriterNews| {
            !matches!((news, self.omitted), (WriterNews::Dated(_), Some(OmittedRule::Election)))
        };
        if let Some(news) = report.event.filter(is_heard) {
            process.told.push_back(Told { input: news.into(), answers });
            process.told_ms = process.told_ms.max(now_ms + self.rng.random_range(0..=2));
            self.agenda.at(process.told_ms, Event::Tell { site, epoch: machine.epoch });
        }
        for (progress, outcomes) in pages {
            self.end_page(site, progress, &outcomes);
        }
    }

    /// Passes the oldest report to its clients and the engine. `is_finished`: its commit has ended. Otherwise, passes only the changes
    /// that peers get before that.
    pub(super) fn tell(&mut self, site: Site, epoch: u64, is_finished: bool) {
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut().filter(|_| machine.epoch == epoch) else { return };
        let Some(Told { input, answers }) = process.told.pop_front() else { return };
        let (is_early, is_unreported) =
            (matches!(input, Input::Writing(_)), matches!(input, Input::Unreported(_)));
        if let Input::Committed(outcomes) = &input {
            self.worked_ms = self.agenda.now_ms();
            outcomes
                .iter()
                .filter(|outcome| answers.iter().all(|(_, own)| own.doc != outcome.doc))
                .for_each(|outcome| self.check_merge(site, outcome, outcomes));
        }
        answers.iter().for_each(|(op, outcome)| self.answer_client(*op, outcome));
        let awaited = self.row_waits_after(site, &input);
        self.feed(site, epoch, input);
        awaited.into_iter().for_each(|outcome| self.begin_row_wait(site, outcome));
        answers.iter().for_each(|(op, outcome)| self.begin_wait(site, *op, outcome));
        let machine = &mut self.machines[site.0];
        if let Some(process) = machine.process.as_mut().filter(|_| is_unreported) {
            process.engine.load_rules(&machine.disk.store).expect("a store in memory can be read");
        }
        if is_early && is_finished {
            self.tell(site, epoch, true);
        }
    }

    /// Passes on all reports, at once.
    pub(super) fn tell_all(&mut self, site: Site) {
        while self.machines[site.0].process.as_ref().is_some_and(|process| !process.told.is_empty()) {
            self.tell(site, self.machines[site.0].epoch, true);
        }
    }

    fn answer_client(&mut self, op: Op, outcome: &WriteOutcome) {
        let reply = match &outcome.result {
            Ok(_) => {
                self.ledger.acknowledge(&outcome.doc, op);
                Reply::Done
            }
            Err(error) => Reply::Failed(error.to_string()),
        };
        self.record_answer(op, outcome, &reply);
        self.asked[op.0].reply = reply;
    }

    fn check_merge(&mut self, site: Site, outcome: &WriteOutcome, commit: &[WriteOutcome]) {
        let Err(error @ (WriteError::Refused { .. } | WriteError::Damaged { .. })) = &outcome.result else {
            return;
        };
        let is_unverified =
            matches!(error, WriteError::Refused { chunks: Some(it), .. } if it.unverified.is_some());
        let excuse =
            (is_unverified && self.lacks_marker_key(site, commit)).then_some(Excuse::UnknownMarkerKey);
        let text = format!("{} refused a peer's changes: {error}", self.name(site));
        self.ledger.verdict.report([Promise::Integrity.broken(text).under(excuse)]);
    }
}
