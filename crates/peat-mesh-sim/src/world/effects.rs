//! Performs the effects that nodes request.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use peat_mesh_core::access::RULES;
use peat_mesh_core::index::fingerprints::IdHash;
use peat_mesh_core::latest::SharedRows;
use peat_mesh_core::sync::io::{Disconnect, Distance, Effect, Event as NodeEvent, Input};
use peat_mesh_core::wire::{ChangesFrame, Frame, HEADER_BYTES};
use peat_mesh_core::write::{self, Source, WriteError, WriteOp, WriteOutcome, WriteRequest};
use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName, limits};
use peat_mesh_gossip::Topic;
use rand::RngExt;

use super::run::Event;
use super::{OmittedRule, Reply, World};
use crate::ledger::Committer;
use crate::network::{EndState, Happening, unsent_bytes_max};
use crate::site::{Ask, Finished, Machine, Op, Planned, Site};
use crate::world::checks;

/// Network effects.
impl World {
    pub(super) fn perform(&mut self, site: Site, effect: Effect) {
        let (now_ms, epoch) = (self.agenda.now_ms(), self.machines[site.0].epoch);
        self.check_effect(site, &effect);
        match effect {
            Effect::Dial { peer, addresses } => self.dial(site, peer, &addresses),
            Effect::Send { conn, frame } => self.send(site, conn, &frame),
            Effect::Close { conn, reason } => {
                let said = match reason {
                    Disconnect::Violation { reason, .. } | Disconnect::Other(reason) => {
                        self.ledger.violations.push(format!(
                            "{} closed a connection after a protocol violation: {reason}",
                            self.name(site)
                        ));
                        Disconnect::Other(reason)
                    }
                    known => known,
                };
                let plan = self.net.close(&mut self.rng, now_ms, conn, Some(said));
                self.plan(plan);
            }
            Effect::Merge { conn, from, met, is_authority, changes } => {
                let met = if self.omitted == Some(OmittedRule::Rebirth) { Arc::default() } else { met };
                self.merge(site, conn, &from, met, is_authority, changes);
            }
            Effect::Replace(jobs) => {
                for job in jobs {
                    self.enqueue(site, Ask::Merge(job));
                }
            }
            Effect::Clock(state) => self.clock_decided(site, state),
            Effect::Read { conn, requests } => {
                let after_ms = self.rng.random_range(0..=self.answer_ms_max);
                self.agenda.at(now_ms + after_ms, Event::Answer { site, epoch, conn, requests });
            }
            Effect::Receipt { conn, draft } => {
                self.agenda.at(now_ms + self.answer_ms_max, Event::Receipt { site, epoch, conn, draft });
            }
            Effect::Evict(step) => {
                let after_ms = self.rng.random_range(0..=self.commit_ms_max);
                self.agenda.at(now_ms + after_ms, Event::Evict { site, epoch, step });
            }
            Effect::Parts { conn, work } => {
                self.worked_ms = now_ms;
                let disk = &mut self.machines[site.0].disk;
                if let Some(reply) = work.run(&disk.store, &mut disk.parts) {
                    self.agenda
                        .at(now_ms + self.answer_ms_max, Event::PartsDone { site, epoch, conn, reply });
                }
            }
            Effect::Rows(_)
                if self.omitted == Some(OmittedRule::Anchors) && self.machine(site).rights.is_leaf() => {}
            Effect::Rows(note) => self.take_note(site, note),
            Effect::Notify(NodeEvent::DuplicateIdentity { detail }) => {
                let line = format!("{} reports a duplicate identity: {detail}", self.name(site));
                self.ledger.violations.push(line);
            }
            Effect::Notify(node_events) => {
                self.note(site, &format!("{node_events:?}"));
                self.node_events.push((site, now_ms, node_events));
            }
        }
    }

    fn dial(&mut self, site: Site, peer: EndpointId, addresses: &[std::net::SocketAddr]) {
        let now_ms = self.agenda.now_ms();
        let from = (site, self.machines[site.0].epoch);
        let target = self.dial_target(site, peer);
        self.traffic
            .count_dial(target.is_some_and(|to| self.net.distance_between(site, to) == Distance::Far));
        let is_there = |to: &Site| {
            let machine = &self.machines[to.0];
            let is_open = self.net.reaches(site, *to) && !self.net.hubs.contains_key(to);
            machine.process.is_some() && addresses.contains(&machine.address) && is_open
        };
        match target.filter(is_there) {
            Some(to) if !self.rng.random_bool(self.net.weather.dial_fails) => {
                let to = (to, self.machines[to.0].epoch);
                let (conn, plan) = self.net.dial(&mut self.rng, now_ms, from, to);
                self.greet(conn, [site, to.0], peer);
                self.plan(plan);
            }
            _ => {
                let after_ms = self.rng.random_range(1..=3_000);
                self.agenda.at(now_ms + after_ms, Event::DialFails { site, epoch: from.1, peer });
            }
        }
    }

    fn send(&mut self, site: Site, conn: ConnId, frame: &[u8]) {
        let Some(end) = self.net.end(conn) else { return };
        if end.state != EndState::Open {
            return;
        }
        let cost = limits::frame_cost_bytes(frame.len());
        let unsent = end.unsent_bytes + cost;
        self.peak_unsent_bytes = self.peak_unsent_bytes.max(unsent);
        let limit = unsent_bytes_max(self.largest_document_bytes);
        if unsent > limit {
            let line = format!("{} has {unsent} bytes unsent, more than {limit}", self.name(site));
            self.ledger.violations.push(line);
        }
        self.count(site, conn, frame);
        self.trace.note_bytes(frame);
        let plan = self.net.send(&mut self.rng, self.agenda.now_ms(), conn, frame, cost);
        self.plan(plan);
    }

    fn count(&mut self, site: Site, conn: ConnId, frame: &[u8]) {
        let decoded = Frame::decode(frame[0], frame[HEADER_BYTES..].to_vec().into());
        let Ok(decoded) = decoded else {
            self.ledger.violations.push("a node sent an invalid frame".to_owned());
            return;
        };
        self.traffic.count(decoded.name(), frame.len());
        let Some(to) = self.net.far_end(conn).map(|far| far.site) else { return };
        self.traffic.count_ends([site, to], frame.len());
        if let Frame::Gossip { bytes, .. } = &decoded
            && Topic::of(bytes) == Topic::Update
        {
            self.traffic.count_gossiped();
        }
        if let Frame::Changes(changes) = decoded {
            self.worked_ms = self.agenda.now_ms();
            self.count_documents(&self.machines[site.0].name.clone(), to, &changes.documents);
        }
    }

    fn count_documents(&mut self, from: &NodeName, to: Site, documents: &[(DocId, Bytes)]) {
        for (doc, chunks) in documents {
            // Rules come with documents.
            if !doc.collection().starts_with('_') {
                self.traffic.count_document(to, doc);
            }
            if !doc.is_row() {
                self.ledger.sent(from, doc, chunks);
            }
            self.largest_document_bytes = self.largest_document_bytes.max(chunks.len());
        }
    }

    fn merge(
        &mut self,
        site: Site,
        conn: ConnId,
        from: &NodeName,
        met: Arc<SharedRows>,
        is_authority: bool,
        changes: ChangesFrame,
    ) {
        let ChangesFrame { repair, audience, documents } = changes;
        if self.net.distance(conn) == Distance::Far {
            self.traffic.count_crossed(documents.len());
            // Older nodes use no pieces, so their frames are counted already.
            let is_old = |it: &Machine| it.is_old && it.name == *from;
            let is_from_old = match self.net.far_end(conn) {
                Some(far) => is_old(&self.machines[far.site.0]),
                None => self.machines.iter().any(is_old),
            };
            if !self.machines[site.0].is_old && !is_from_old {
                self.count_documents(from, site, &documents);
            }
        }
        let source =
            Source::Peer { conn, name: from.clone(), audience: audience.into(), repair, met, is_authority };
        for (doc, chunks) in documents {
            let job = WriteRequest::new(doc, WriteOp::Merge(chunks), source.clone());
            self.enqueue(site, Ask::Merge(job));
        }
    }

    pub(super) fn plan(&mut self, plan: Vec<(u64, Happening)>) {
        for (at_ms, happening) in plan {
            self.agenda.at(at_ms, Event::Net(happening));
        }
    }

    /// Makes a node discover a peer after a delay.
    pub(super) fn discover(&mut self, site: Site, peer: Site, after_ms: u64) {
        let epoch = self.machines[site.0].epoch;
        self.agenda.at(self.agenda.now_ms() + after_ms, Event::Seen { site, epoch, peer });
    }
}

/// Commits.
impl World {
    pub(super) fn enqueue(&mut self, site: Site, ask: Ask) {
        let now_ms = self.agenda.now_ms();
        self.worked_ms = now_ms;
        let epoch = self.machines[site.0].epoch;
        let Some(process) = self.machines[site.0].process.as_mut() else { return };
        process.waiting.push_back(ask);
        if !process.committing {
            process.committing = true;
            let after_ms = self.rng.random_range(1..=self.commit_ms_max.max(1));
            self.agenda.at(now_ms + after_ms, Event::Commit { site, epoch });
        }
    }

    pub(super) fn commit_due(&mut self, site: Site, epoch: u64) {
        let now_ms = self.agenda.now_ms();
        self.set_time(site);
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut().filter(|_| machine.epoch == epoch) else { return };
        let (jobs, plans) = process.take_batch(&machine.disk.store);
        let more = !process.waiting.is_empty();
        let told_ms = process.told_ms.max(now_ms + self.rng.random_range(0..=2));
        let (finished, writing) = self.commit(site, jobs, plans);
        if let Some(process) = self.machines[site.0].process.as_mut() {
            process.finished.push_back(finished);
            process.told_ms = told_ms;
            process.committing = more;
        }
        if !writing.is_empty() {
            self.feed(site, epoch, Input::Writing(writing));
        }
        self.agenda.at(told_ms, Event::Tell { site, epoch });
        if more {
            let after_ms = self.rng.random_range(1..=self.commit_ms_max.max(1));
            self.agenda.at(now_ms + after_ms, Event::Commit { site, epoch });
        }
    }

    /// Commits a batch, and records it in the ledger. Also returns the changes that peers get before the commit.
    pub(super) fn commit(
        &mut self,
        site: Site,
        jobs: Vec<WriteRequest>,
        plans: Vec<Option<Planned>>,
    ) -> (Finished, Vec<(DocId, Bytes)>) {
        self.record_requests(site, &jobs, &plans);
        let node_ms = self.node_ms(site);
        let machine = &mut self.machines[site.0];
        let process = machine.process.as_mut().expect("a commit belongs to a process that runs");
        self.addresses.extend(jobs.iter().map(|job| (IdHash::of(&job.doc), job.doc.clone())));
        if machine.is_disk_full {
            machine.disk.store.fail_next_commit("the disk is full");
        }
        let mut wanted = Vec::new();
        let outcomes = process.writer.run_if(&machine.disk.store, jobs.clone(), node_ms, |outcomes| {
            wanted = outcomes.to_vec();
            true
        });
        self.ledger.reported(process.writer.take_dropped());
        self.forms += process.writer.take_form_counts();
        let unreported = process.writer.take_unreported(&machine.disk.store);
        let unreported = unreported.expect("a store in memory can be read");
        let has_failed = unreported.is_empty() && outcomes.iter().any(WriteOutcome::is_lost);
        // Peers get the changes of a failed commit, too.
        let mut lost = BTreeMap::new();
        for ((WriteOutcome { doc, source, result }, plan), job) in wanted.iter().zip(&plans).zip(&jobs) {
            let Ok(written) = result else { continue };
            if written.seq.is_none() || doc.is_row() {
                continue;
            }
            let rule = format!("{RULES}/{}", doc.collection()).parse().expect("a valid address");
            let rules = lost.get(&rule).or(machine.disk.known.get(&rule)).cloned().unwrap_or_default();
            let known = machine.disk.known.entry(doc.clone()).or_default();
            let known = if has_failed {
                lost.entry(doc).or_insert_with(|| known.clone())
            } else {
                self.touched.insert((site, doc.clone()));
                known
            };
            if job.options().replaces.is_some() {
                known.retain(|number| {
                    job.work != WriteOp::Delete && self.ledger.is_lasting_marker(doc, *number)
                });
                if job.work == WriteOp::Delete {
                    continue;
                }
            }
            let is_local = *source == Source::Client;
            let by = Committer { name: &machine.name, rules, is_local };
            self.ledger.committed(by, doc, known, written, plan.as_ref());
            for wait in self.ack_waits.iter_mut().flatten().filter(|_| !has_failed) {
                wait.note_disk(site, doc, known);
            }
        }
        if jobs.iter().any(|job| job.options().replaces.is_some()) {
            self.changes_lost();
        }
        self.book_rows(site, &jobs, &wanted, has_failed);
        if !has_failed {
            let found = checks::check_rules(
                self,
                site,
                wanted.iter().map(|outcome| &outcome.doc).filter(|doc| !doc.is_row()),
            );
            self.ledger.violations.extend(found);
        }
        let process = self.machines[site.0].process.as_mut().expect("it still runs");
        // The engine learns of one commit after the other.
        let early = if process.finished.is_empty() { write::early_changes(&wanted) } else { Vec::new() };
        let ops = plans.iter().map(|plan| plan.as_ref().map(|plan| plan.op)).collect();
        (Finished { ops, outcomes, unreported }, early)
    }

    /// Reports the oldest finished commit to its clients and the `Engine`.
    pub(super) fn tell(&mut self, site: Site, epoch: u64) {
        self.worked_ms = self.agenda.now_ms();
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut().filter(|_| machine.epoch == epoch) else { return };
        let Some(Finished { ops, outcomes, unreported }) = process.finished.pop_front() else { return };
        let mut answered = Vec::new();
        for (op, outcome) in ops.into_iter().zip(&outcomes) {
            answered.extend(op.filter(|_| self.ack_waits.is_some()).map(|op| (op, outcome.clone())));
            match op {
                Some(op) => self.answer_client(op, outcome),
                None => self.check_merge(site, outcome),
            }
        }
        self.feed(site, epoch, Input::Committed(outcomes));
        for (op, outcome) in answered {
            self.begin_wait(site, op, &outcome);
        }
        if !unreported.is_empty() {
            self.feed(site, epoch, Input::Unreported(unreported));
            let machine = &mut self.machines[site.0];
            if let Some(process) = machine.process.as_mut() {
                process.engine.load_rules(&machine.disk.store).expect("a store in memory can be read");
            }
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

    fn check_merge(&mut self, site: Site, outcome: &WriteOutcome) {
        if let Err(error @ (WriteError::Refused { .. } | WriteError::Damaged { .. })) = &outcome.result {
            self.ledger.violations.push(format!("{} refused a peer's changes: {error}", self.name(site)));
        }
    }
}
