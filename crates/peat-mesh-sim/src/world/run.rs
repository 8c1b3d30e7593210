//! Virtual time: passes scheduled events to the nodes.

use peat_mesh_core::fleet::ReceiptDraft;
use peat_mesh_core::membership::TrialOrder;
use peat_mesh_core::parts::PartReply;
use peat_mesh_core::read::{ReadRequest, WithdrawalRead, answer};
use peat_mesh_core::sync::io::{DialError, Disconnect, Input};
use peat_mesh_core::take::EvictStep;
use peat_mesh_core::wire::{Frame, HEADER_BYTES, Hello};
use peat_mesh_core::write::SlowJob;
use peat_mesh_core::{ConnId, EndpointId};

use super::describing::describe;
use super::renewing::RenewalStep;
use super::{OmittedRule, World};
use crate::feature::Feature;
use crate::network::{EndState, Happening};
use crate::site::{Machine, Site};
use crate::verdict::{Promise, Violation};
use crate::world::checks;

/// The mesh is idle after this time with periodic messages only, in milliseconds.
const QUIET_MS: u64 = 3_000;
/// Interval between two checks for convergence, in milliseconds.
const LOOK_MS: u64 = 50;

/// Like a real node, a starting one checks at most this often whether it has caught up, in milliseconds.
const READINESS_EVERY_MS: u64 = 100;

/// A scheduled event. The epoch identifies its process.
#[derive(Debug)]
pub(super) enum Event {
    Net(Happening),
    Tick { site: Site, epoch: u64 },
    Upkeep { site: Site, epoch: u64 },
    Seen { site: Site, epoch: u64, peer: Site },
    Gone { site: Site, epoch: u64, peer: EndpointId },
    DialFails { site: Site, epoch: u64, peer: EndpointId },
    Commit { site: Site, epoch: u64 },
    Prepare { site: Site, epoch: u64, job: Box<SlowJob> },
    Tell { site: Site, epoch: u64 },
    Evict { site: Site, epoch: u64, step: EvictStep },
    Withdrawal { site: Site, epoch: u64, read: Box<WithdrawalRead> },
    Answer { site: Site, epoch: u64, conn: ConnId, requests: Vec<ReadRequest> },
    Receipt { site: Site, epoch: u64, conn: ConnId, draft: ReceiptDraft },
    FilesFinished { site: Site, epoch: u64, conn: ConnId },
    Renewal { site: Site, epoch: u64, step: Box<RenewalStep> },
    Trial { site: Site, epoch: u64, order: Box<TrialOrder> },
    PartsDone { site: Site, epoch: u64, conn: ConnId, reply: PartReply },
}

/// Virtual time.
impl World {
    /// Runs the simulation for this time, in milliseconds.
    pub fn run_for(&mut self, ms: u64) {
        self.run_until(self.agenda.now_ms() + ms);
    }

    /// Makes the run panic after this many events.
    pub(crate) fn limit_events(&mut self, count: u64) {
        self.agenda.limit(count);
    }

    fn run_until(&mut self, until_ms: u64) {
        while let Some(event) = self.agenda.next(until_ms) {
            self.happen(event);
        }
        self.agenda.advance(until_ms);
    }

    /// Runs the simulation until nodes send only periodic messages.
    ///
    /// # Panics
    /// Panics if that takes more than 10 minutes.
    pub fn run_until_quiet(&mut self) {
        let limit_ms = self.agenda.now_ms() + 600_000;
        self.worked_ms = self.agenda.now_ms();
        while self.agenda.now_ms() < self.worked_ms + QUIET_MS || self.agenda.any(is_work) {
            self.run_for(LOOK_MS);
            assert!(self.agenda.now_ms() < limit_ms, "the mesh is not idle after 10 minutes");
        }
    }

    /// Runs the simulation until all nodes have the same documents. Returns the duration in milliseconds.
    ///
    /// # Errors
    /// Returns a difference that is left after `limit_ms`, or earlier violations.
    pub fn run_until_converged(&mut self, limit_ms: u64) -> Result<u64, Violation> {
        let start_ms = self.agenda.now_ms();
        loop {
            self.verdict().so_far()?;
            match checks::difference(self) {
                None => return Ok(self.agenda.now_ms() - start_ms),
                Some(what) if self.agenda.now_ms() - start_ms >= limit_ms => {
                    return Err(
                        Promise::Convergence.broken(format!("not converged after {limit_ms} ms: {what}"))
                    );
                }
                Some(_) => self.run_for(LOOK_MS),
            }
        }
    }

    /// Runs the simulation until no row is sent for longer than two reconciliations. The nodes can still differ then.
    ///
    /// # Errors
    /// When that takes more than five minutes.
    pub fn run_until_rows_rest(&mut self) -> Result<(), Violation> {
        const REST_MS: u64 = 15_000;
        self.run_for(REST_MS);
        for _ in 0..300_000 / REST_MS {
            let before = self.traffic.row_sends();
            self.run_for(REST_MS);
            if self.traffic.row_sends() == before {
                return Ok(());
            }
        }
        Err(Promise::Cost.broken("nodes send rows again and again"))
    }

    /// Restores all links, waits until the mesh has converged and is idle, and checks all invariants.
    ///
    /// # Panics
    /// Panics if the nodes do not converge, or if an invariant is violated.
    #[track_caller]
    pub fn come_together(&mut self) {
        self.heal_all();
        let together = self.run_until_converged(60_000).and_then(|_| {
            self.run_until_quiet();
            checks::check(self)
        });
        if let Err(error) = together {
            panic!("{error}");
        }
    }

    /// Returns whether commits are pending or not reported yet.
    pub(crate) fn is_writing(&self) -> bool {
        self.agenda
            .any(|event| matches!(event, Event::Commit { .. } | Event::Prepare { .. } | Event::Tell { .. }))
    }
}

pub(super) fn is_work(event: &Event) -> bool {
    !matches!(
        event,
        Event::Tick { .. }
            | Event::Upkeep { .. }
            | Event::Net(Happening::Deliver { .. } | Happening::Left { .. })
    )
}

/// Events.
impl World {
    fn happen(&mut self, event: Event) {
        match event {
            Event::Net(happening) => self.net_happens(happening),
            Event::Tick { site, epoch } => {
                let machine = &mut self.machines[site.0];
                if machine.epoch == epoch
                    && let Some(process) = machine.process.as_mut()
                    && process.tick_ms == Some(self.agenda.now_ms())
                {
                    process.tick_ms = None;
                    self.feed(site, epoch, Input::Tick);
                }
            }
            Event::Seen { site, epoch, peer } => {
                let id = self.listed_id(site, peer);
                let distance = self.net.distance_between(site, peer);
                self.feed(site, epoch, Input::Located { peer: id, distance });
                let name = Some(self.machines[peer.0].name.clone());
                let input = Input::Discovered { peer: id, name, addresses: self.known_addresses(site, peer) };
                self.feed(site, epoch, input);
            }
            Event::Gone { site, epoch, peer } => self.feed(site, epoch, Input::Forgotten { peer }),
            Event::DialFails { site, epoch, peer } => {
                self.feed(site, epoch, Input::DialFailed { peer, error: DialError::NoAnswer });
            }
            Event::Renewal { site, epoch, step } => self.renewal_due(site, epoch, *step),
            Event::Trial { site, epoch, order } => self.trial_due(site, epoch, &order),
            Event::Upkeep { site, epoch } => self.upkeep_due(site, epoch),
            Event::Prepare { site, epoch, job } => self.prepare(site, epoch, *job),
            Event::Commit { site, epoch } => self.commit_due(site, epoch),
            Event::Evict { site, epoch, step } => self.evict(site, epoch, step),
            Event::Withdrawal { site, epoch, read } => self.read_withdrawn(site, epoch, *read),
            Event::Receipt { site, epoch, conn, draft } => {
                let receipt = draft.complete(&self.machines[site.0].disk.store, &|_| false);
                self.feed(site, epoch, Input::ReceiptDone { conn, receipt });
            }
            Event::FilesFinished { site, epoch, conn } => {
                self.feed(site, epoch, Input::FilesFinished { conn })
            }
            Event::Tell { site, epoch } => self.tell(site, epoch, true),
            Event::PartsDone { site, epoch, conn, reply } => {
                self.feed(site, epoch, Input::PartsDone { conn, reply })
            }
            Event::Answer { site, epoch, conn, requests } => {
                self.worked_ms = self.agenda.now_ms();
                let answer = answer(&self.machines[site.0].disk.store, requests);
                for (doc, error) in &answer.failed {
                    self.ledger
                        .verdict
                        .report([Promise::Integrity.broken(format!("cannot read {doc}: {error}"))]);
                }
                self.feed(site, epoch, Input::ReadDone { conn, answer: Box::new(answer) });
            }
        }
    }

    fn net_happens(&mut self, happening: Happening) {
        let (Happening::Admit { conn }
        | Happening::Deliver { conn, .. }
        | Happening::Left { conn, .. }
        | Happening::Silence { conn }
        | Happening::Sound { conn }
        | Happening::Close { conn, .. }) = &happening;
        let conn = *conn;
        let Some(end) = self.net.end(conn) else { return };
        let (site, epoch, state) = (end.site, end.epoch, end.state);
        match (happening, state) {
            (_, EndState::Closed) => {}
            (Happening::Admit { .. }, _) => self.admit(conn),
            (Happening::Left { bytes, .. }, EndState::Open) => {
                self.net.left(conn, bytes);
                self.feed(site, epoch, Input::Sent { conn, bytes });
            }
            (Happening::Deliver { frame, .. }, EndState::Open) if self.net.is_through(conn) => {
                self.net
                    .take_held(conn)
                    .into_iter()
                    .chain([frame])
                    .for_each(|frame| self.deliver(conn, frame));
            }
            (Happening::Deliver { frame, .. }, EndState::Open) => self.net.hold(conn, frame),
            (Happening::Silence { .. }, EndState::Open) if !self.net.is_through(conn) => {
                self.feed(site, epoch, Input::Silent { conn });
            }
            (Happening::Sound { .. }, EndState::Open) if self.net.is_through(conn) => {
                self.feed(site, epoch, Input::Heard { conn });
                self.net.take_held(conn).into_iter().for_each(|frame| self.deliver(conn, frame));
            }
            (Happening::Close { why, sure, .. }, _) if sure || !self.net.is_through(conn) => {
                self.features.extend((!sure).then_some(Feature::Partition));
                self.close_end(conn, why);
            }
            _ => {}
        }
    }

    fn admit(&mut self, conn: ConnId) {
        let dialed = conn.0.is_multiple_of(2);
        let (Some(end), Some(far)) = (self.net.end(conn), self.net.far_end(conn)) else { return };
        let (site, epoch, peer) = (end.site, end.epoch, far.site);
        let is_same_run = self.machines[peer.0].epoch == far.epoch;
        match (&self.machines[peer.0].process, self.admission(conn)) {
            (Some(process), Some(admission)) if is_same_run && self.net.is_through(conn) => {
                let hello =
                    Hello { name: self.machines[peer.0].name.clone(), incarnation: process.incarnation };
                let distance = self.net.distance(conn);
                let port =
                    self.dialed_address(conn).filter(|at| dialed && self.machines[peer.0].ports.contains(at));
                port.into_iter().for_each(|at| self.note_reached(site, at));
                let (peer, address) =
                    (self.machines[peer.0].id, port.or(Some(self.machines[peer.0].address)));
                self.net.open(conn);
                self.feed(
                    site,
                    epoch,
                    Input::Connected { conn, peer, hello, dialed, address, distance, admission },
                );
            }
            _ => {
                // The handshake fails, because the peer is unreachable, has restarted or is no member.
                let peer = self.dialed_key(conn, peer);
                let error =
                    self.net.refusal(conn).map_or_else(|| self.handshake_error(site, conn), DialError::Other);
                let plan = self.net.close(&mut self.rng, self.agenda.now_ms(), conn, None);
                self.plan(plan);
                if dialed {
                    self.feed(site, epoch, Input::DialFailed { peer, error });
                }
            }
        }
    }

    fn deliver(&mut self, conn: ConnId, frame: Vec<u8>) {
        let Some(end) = self.net.end(conn) else { return };
        let (site, epoch) = (end.site, end.epoch);
        let mut body = frame;
        let rest = body.split_off(HEADER_BYTES);
        match Frame::decode(body[0], rest.into()) {
            Ok(mut frame) => {
                if let (Frame::Want(wants), Some(OmittedRule::Outlines)) = (&mut frame, self.omitted) {
                    wants.iter_mut().filter(|want| want.doc.is_row()).for_each(|want| want.have.clear());
                }
                let is_periodic =
                    matches!(frame, Frame::Probe { .. } | Frame::InStep { .. } | Frame::Presence(_));
                if !is_periodic && !matches!(frame, Frame::Gossip { .. } | Frame::Far(_) | Frame::Rows(_)) {
                    self.worked_ms = self.agenda.now_ms();
                }
                self.feed(site, epoch, Input::Received { conn, frame });
            }
            Err(error) => self
                .ledger
                .verdict
                .report([Promise::Integrity.broken(format!("cannot decode a frame: {error}"))]),
        }
    }

    fn close_end(&mut self, conn: ConnId, why: Disconnect) {
        let (Some(end), Some(far)) = (self.net.end(conn), self.net.far_end(conn)) else { return };
        let (site, epoch, state) = (end.site, end.epoch, end.state);
        let peer = self.dialed_key(conn, far.site);
        let plan = self.net.close(&mut self.rng, self.agenda.now_ms(), conn, None);
        self.plan(plan);
        match state {
            EndState::Open => self.feed(site, epoch, Input::Closed { conn, why }),
            EndState::Proving if conn.0.is_multiple_of(2) => {
                self.feed(site, epoch, Input::DialFailed { peer, error: self.handshake_error(site, conn) });
            }
            _ => {}
        }
    }

    /// Passes an input to a node, if this process still runs.
    pub(crate) fn feed(&mut self, site: Site, epoch: u64, mut input: Input) {
        self.omit_in(&mut input);
        let now_ms = self.agenda.now_ms();
        if self.machines[site.0].epoch != epoch {
            return;
        }
        self.watch_disk(site, &input);
        self.note_own_writes(site, &input);
        let reading = self.reading(site);
        let Machine { name, process: Some(process), .. } = &mut self.machines[site.0] else { return };
        self.trace.note_lazily(now_ms, site.0, || format!("{name} {}", describe(&input)));
        process.engine.set_clock(reading);
        if process.engine.next_look_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            process.engine.look_at_leaves(now_ms, &mut |_, _| {});
        }
        for effect in process.engine.handle(now_ms, input) {
            self.perform(site, effect);
        }
        self.check_acks(site);
        self.check_row_acks(site);
        self.keep_confirmation_if_due(site);
        self.store_members(site);
        self.catch_up(site);
        self.restart_if_renewed(site);
        self.wake(site);
    }

    fn catch_up(&mut self, site: Site) {
        let now_ms = self.agenda.now_ms();
        let Some(process) = self.machines[site.0].process.as_mut() else { return };
        let is_listed = process.listed_ms <= Some(now_ms);
        if let Some((at_ms, has_news)) = &mut process.looked
            && now_ms < *at_ms + READINESS_EVERY_MS
            && process.engine.catch_up_wakeup().is_none_or(|due_ms| now_ms < due_ms)
        {
            *has_news = true;
            return;
        }
        process.looked = process.listed_ms.map(|_| (now_ms, false));
        let Some(progress) = process.engine.advance_catch_up(now_ms, is_listed) else { return };
        if process.listed_ms.take_if(|_| progress.is_ready).is_some() {
            self.share_former_keys(site);
        }
        if let Some(report) = progress.report {
            self.note(site, &format!("{report:?}"));
        }
        if let Some(input) = progress.input {
            self.feed(site, self.machines[site.0].epoch, input);
        }
    }

    /// Returns whether a node runs, and has caught up since its start.
    #[must_use]
    pub fn is_ready(&self, site: Site) -> bool {
        self.machines[site.0].process.as_ref().is_some_and(|process| process.listed_ms.is_none())
    }

    /// Schedules the next tick of a node.
    pub(super) fn wake(&mut self, site: Site) {
        let (now_ms, epoch) = (self.agenda.now_ms(), self.machines[site.0].epoch);
        let Some(process) = self.machines[site.0].process.as_mut() else { return };
        let listed_ms = process.listed_ms.filter(|at_ms| *at_ms > now_ms);
        let timers = [
            process.engine.next_wakeup(),
            process.engine.catch_up_wakeup(),
            process.engine.next_look_ms(),
            listed_ms,
            process.looked.filter(|(_, has_news)| *has_news).map(|(at_ms, _)| at_ms + READINESS_EVERY_MS),
        ];
        let Some(at_ms) = timers.into_iter().flatten().min() else { return };
        let at_ms = at_ms.max(now_ms + 1);
        if process.tick_ms.is_none_or(|set_ms| at_ms < set_ms) {
            process.tick_ms = Some(at_ms);
            self.agenda.at(at_ms, Event::Tick { site, epoch });
        }
    }
}
