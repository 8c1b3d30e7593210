//! Performs the effects that nodes request.

use std::sync::Arc;

use bytes::Bytes;
use peat_mesh_core::sync::io::{Disconnect, Distance, Effect, Event as NodeEvent, merge_requests};
use peat_mesh_core::wire::{ChangesFrame, Frame, HEADER_BYTES};
use peat_mesh_core::write::PeerWrites;
use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName, limits};
use peat_mesh_gossip::Topic;
use rand::RngExt;

use super::run::Event;
use super::{OmittedRule, World};
use crate::feature::Feature;
use crate::network::{EndState, Happening, unsent_bytes_max};
use crate::site::{Ask, Site};
use crate::verdict::Promise;

/// Network effects.
impl World {
    pub(super) fn perform(&mut self, site: Site, effect: Effect) {
        let (now_ms, epoch) = (self.agenda.now_ms(), self.machines[site.0].epoch);
        let mut sent = None;
        if let Effect::Send { frame, .. } = &effect {
            let decoded = Frame::decode(frame[0], frame.slice(HEADER_BYTES..));
            let Ok(decoded) = decoded else {
                return self
                    .ledger
                    .verdict
                    .report([Promise::Integrity.broken("a node sent an invalid frame")]);
            };
            sent = Some(decoded);
        }
        self.check_effect(site, &effect, sent.as_ref());
        match effect {
            Effect::Dial { peer, addresses } => self.dial(site, peer, &addresses),
            Effect::Send { conn, frame } => {
                sent.into_iter().for_each(|sent| self.send(site, conn, &frame, &sent))
            }
            Effect::Close { conn, reason } => {
                let far = self.net.far_end(conn).map(|far| far.site);
                self.renewal_costs.closed.extend(far.filter(|far| self.machines[far.0].rights.is_leaf()));
                let is_asleep = self.sleep(site).is_some_and(|sleep| sleep.is_asleep);
                self.features.extend(is_asleep.then_some(Feature::Sleep));
                let said = match reason {
                    Disconnect::Violation { reason, .. } | Disconnect::Other(reason) => {
                        self.ledger.verdict.report([Promise::Integrity.broken(format!(
                            "{} closed a connection after a protocol violation: {reason}",
                            self.name(site)
                        ))]);
                        Disconnect::Other(reason)
                    }
                    known => known,
                };
                let plan = self.net.close(&mut self.rng, now_ms, conn, Some(said));
                self.plan(plan);
            }
            Effect::Merge { conn, from, met, is_authority, one_way, changes, may_wait } => {
                let met = if self.omitted == Some(OmittedRule::Rebirth) { Arc::default() } else { met };
                self.count_merged(site, conn, &from, &changes);
                let jobs = merge_requests(conn, from, met, is_authority, &one_way, changes);
                self.enqueue(site, Ask::Frame(PeerWrites { jobs, permit: None, may_wait }));
            }
            Effect::Commit => self.enqueue(site, Ask::Frame(PeerWrites::default())),
            Effect::TryHubs(order) => self.plan_trial(site, order),
            Effect::Ask { hub, addresses } => self.ask_hub(site, hub, &addresses),
            Effect::Answer { answer, .. } => self.last_answer = Some(answer),
            Effect::Replace(jobs) => self.enqueue(site, Ask::Frame(jobs.into())),
            Effect::Clock(state) => self.clock_decided(site, state),
            Effect::Read { conn, requests } => {
                let after_ms = self.rng.random_range(0..=self.answer_ms_max);
                self.agenda.at(now_ms + after_ms, Event::Answer { site, epoch, conn, requests });
            }
            Effect::Receipt { conn, draft } => {
                self.agenda.at(now_ms + self.answer_ms_max, Event::Receipt { site, epoch, conn, draft });
            }
            // The simulator has no files.
            Effect::OfferFiles(_) => {}
            Effect::FinishFiles { conn } => {
                self.agenda.at(now_ms + self.answer_ms_max, Event::FilesFinished { site, epoch, conn });
            }
            Effect::Evict(step) => {
                let after_ms = self.rng.random_range(0..=self.commit_ms_max);
                self.agenda.at(now_ms + after_ms, Event::Evict { site, epoch, step });
            }
            Effect::Withdrawal(read) => {
                self.agenda.at(now_ms + self.answer_ms_max, Event::Withdrawal { site, epoch, read })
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
                let line = Promise::Integrity
                    .broken(format!("{} reports a duplicate identity: {detail}", self.name(site)));
                self.ledger.verdict.report([line]);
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
        match target.and_then(|to| Some((to, self.way_to(site, to, addresses)?))) {
            Some((to, address)) if !self.rng.random_bool(self.net.weather.dial_fails) => {
                let to = (to, self.machines[to.0].epoch);
                let (conn, plan) = self.net.dial(&mut self.rng, now_ms, from, to);
                self.greet(conn, [site, to.0], (peer, address));
                self.plan(plan);
            }
            _ => {
                let after_ms = self.rng.random_range(1..=3_000);
                self.agenda.at(now_ms + after_ms, Event::DialFails { site, epoch: from.1, peer });
            }
        }
    }

    fn send(&mut self, site: Site, conn: ConnId, frame: &[u8], decoded: &Frame) {
        let Some(end) = self.net.end(conn) else { return };
        if end.state != EndState::Open {
            return;
        }
        let cost = limits::frame_cost_bytes(frame.len());
        let unsent = end.unsent_bytes + cost;
        self.peak_unsent_bytes = self.peak_unsent_bytes.max(unsent);
        let limit = unsent_bytes_max(self.largest_document_bytes);
        if unsent > limit {
            let line = Promise::Cost
                .broken(format!("{} has {unsent} bytes unsent, more than {limit}", self.name(site)));
            self.ledger.verdict.report([line]);
        }
        self.count(site, conn, frame, decoded);
        self.trace.note_bytes(frame);
        let plan = self.net.send(&mut self.rng, self.agenda.now_ms(), conn, frame, cost);
        self.plan(plan);
    }

    fn count(&mut self, site: Site, conn: ConnId, frame: &[u8], decoded: &Frame) {
        self.traffic.count(decoded.name(), frame.len());
        let Some(to) = self.net.far_end(conn).map(|far| far.site) else { return };
        self.traffic.count_ends([site, to], frame.len());
        if let Frame::Gossip { bytes, .. } = decoded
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

    fn count_merged(&mut self, site: Site, conn: ConnId, from: &NodeName, changes: &ChangesFrame) {
        let documents = &changes.documents;
        if self.net.distance(conn) == Distance::Far {
            self.traffic.count_crossed(documents.len());
            self.count_documents(from, site, documents);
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
