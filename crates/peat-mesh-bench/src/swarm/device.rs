//! The part of a swarm leaf without I/O: the real engine and writer, on a store in memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use peat_mesh_core::DocId;
use peat_mesh_core::clock::{ClockReading, ClockState};
use peat_mesh_core::latest::SETTINGS;
use peat_mesh_core::membership::{KeptMembership, Keyring, MemberList, NodeKeys};
use peat_mesh_core::open::{NodeCore, NodeSetup, open};
use peat_mesh_core::presence::{Label, LocalNode};
use peat_mesh_core::read::answer;
use peat_mesh_core::store::{MemoryStore, Store as _};
use peat_mesh_core::sync::io::{Effect, Input, merge_requests};
use peat_mesh_core::sync::{Engine, StartOptions};
use peat_mesh_core::take::Take;
use peat_mesh_core::wire::{Hello, HostName, LeafHealth, PartHash, SpaceUse};
use peat_mesh_core::write::{SlowJob, WriteOp, WriteQueue, WriteRequest};

use super::{ORDERS, POSITIONS, order_id, position};
use crate::nodes::Failed;

/// What follows the version of a real leaf. The hub stores it in each report.
const FEATURES: &str = "+cutoff+purge";
/// Longest sleep of the writer, in milliseconds.
const WRITER_SLEEP_MS_MAX: u64 = 60_000;
const GIB: u64 = 1 << 30;

pub(super) struct Device {
    pub(super) engine: Engine,
    name: String,
    queue: WriteQueue,
    store: MemoryStore,
    parts: BTreeMap<PartHash, Bytes>,
    clock: ClockState,
    started: Instant,
    inputs: VecDeque<Input>,
}

fn reading(started: Instant) -> ClockReading {
    let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    ClockReading { running_ms: started.elapsed().as_millis() as u64, wall_ms: wall.as_millis() as u64 }
}

/// Returns the health of a real leaf without problems.
fn health() -> LeafHealth {
    LeafHealth {
        store: SpaceUse::new(GIB / 1_024, None),
        disk: SpaceUse::new(8 * GIB, Some(32 * GIB)),
        policies: Some(Default::default()),
        take: Some(Take::ALL),
        host: HostName::new("sensor-gateway"),
        ..LeafHealth::default()
    }
}

impl Device {
    /// Without an interval, the leaf stays connected.
    pub(super) fn open(
        hello: &Hello,
        keyring: &Arc<Keyring>,
        kept: &KeptMembership,
        interval: Option<Duration>,
    ) -> Result<Self, Failed> {
        let (started, store) = (Instant::now(), MemoryStore::default());
        let keys = NodeKeys::new(keyring, &hello.name);
        let me = LocalNode {
            name: hello.name.clone(),
            role: Label::new("node").unwrap_or_default(),
            version: Label::new(&[env!("CARGO_PKG_VERSION"), FEATURES].concat()).unwrap_or_default(),
            epoch: reading(started).wall_ms,
            incarnation: hello.incarnation,
            started_ms: 0,
        };
        let setup = NodeSetup {
            reading: reading(started),
            presence: Some(me),
            members: Some(Arc::new(MemberList::new(keyring))),
            rights: keys.rights(),
            standing: Some(kept.standing()),
            authority: Some(Arc::clone(keyring) as _),
            sync_interval_ms: interval.map(|interval| interval.as_millis() as u64),
            catch_up: Some((0, StartOptions::default())),
            ..NodeSetup::new(keys.endpoint_id(), rand::random())
        };
        let NodeCore { engine, queue, clock, .. } = open(&store, setup, &mut None)?;
        let inputs = VecDeque::from([Input::Health(Arc::new(health()))]);
        let (name, parts) = (hello.name.to_string(), BTreeMap::new());
        let mut device = Self { engine, name, queue, store, parts, clock, started, inputs };
        device.run_writer()?;
        Ok(device)
    }

    pub(super) fn push(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Returns when the engine or the writer has work without an input.
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        let now = reading(self.started);
        let writer_ms =
            self.queue.next_wakeup(&self.clock, now, WRITER_SLEEP_MS_MAX).map(|ms| now.running_ms + ms);
        let due_ms = [self.engine.next_wakeup(), self.engine.catch_up_wakeup(), writer_ms]
            .into_iter()
            .flatten()
            .min()?;
        // The timer has expired a millisecond later, whatever was rounded.
        self.started.checked_add(Duration::from_millis(due_ms.saturating_add(1)))
    }

    pub(super) fn tick(&mut self) -> Result<(), Failed> {
        self.push(Input::Tick);
        self.run_writer()
    }

    /// Writes the position with this number. Returns `false` while the leaf does not know that positions have no history.
    pub(super) fn write_position(&mut self, number: u64) -> Result<bool, Failed> {
        if !self.has(SETTINGS, POSITIONS)? {
            return Ok(false);
        }
        let fields = position(number).as_object().cloned().unwrap_or_default();
        let doc = DocId::new(POSITIONS, &self.name)?.into_row();
        self.queue.push(WriteRequest::of_client(doc, WriteOp::Put(fields)), ());
        self.run_writer().map(|()| true)
    }

    pub(super) fn has_order(&self, number: u64) -> Result<bool, Failed> {
        self.has(ORDERS, &order_id(&self.name, number))
    }

    fn has(&self, collection: &str, id: &str) -> Result<bool, Failed> {
        Ok(self.store.document(&DocId::new(collection, id)?)?.is_some())
    }

    /// Processes all inputs, and all that follows from them. Returns the effects that need the network.
    pub(super) fn settle(&mut self) -> Result<Vec<Effect>, Failed> {
        let mut outward = Vec::new();
        while let Some(input) = self.inputs.pop_front() {
            let now = reading(self.started);
            self.engine.set_clock(now);
            for effect in self.engine.handle(now.running_ms, input) {
                outward.extend(self.carry_out(effect)?);
            }
            if self.inputs.is_empty() {
                self.inputs
                    .extend(self.engine.advance_catch_up(now.running_ms, true).and_then(|it| it.input));
            }
        }
        Ok(outward)
    }

    /// Returns the effect if it needs the network.
    fn carry_out(&mut self, effect: Effect) -> Result<Option<Effect>, Failed> {
        match effect {
            Effect::Merge { conn, from, met, is_authority, one_way, changes, .. } => {
                self.queue
                    .push_frame(merge_requests(conn, from, met, is_authority, &one_way, changes).into());
                self.run_writer()?;
            }
            Effect::Replace(jobs) => {
                self.queue.push_frame(jobs.into());
                self.run_writer()?;
            }
            Effect::Clock(clock) => {
                self.clock = clock;
                self.run_writer()?;
            }
            Effect::Read { conn, requests } => {
                self.push(Input::ReadDone { conn, answer: Box::new(answer(&self.store, requests)) });
            }
            Effect::Receipt { conn, draft } => {
                self.push(Input::ReceiptDone { conn, receipt: draft.complete(&self.store, &|_| false) });
            }
            Effect::Parts { conn, work } => {
                let reply = work.run(&self.store, &mut self.parts);
                self.inputs.extend(reply.map(|reply| Input::PartsDone { conn, reply }));
            }
            Effect::FinishFiles { conn } => self.push(Input::FilesFinished { conn }),
            Effect::Rows(note) => self.queue.take_note(&self.store, note)?,
            Effect::Commit | Effect::Notify(_) | Effect::OfferFiles(_) => {}
            other => return Ok(Some(other)),
        }
        Ok(None)
    }

    /// Lets the writer make turns until no write is left.
    fn run_writer(&mut self) -> Result<(), Failed> {
        let (mut inputs, now) = (Vec::new(), reading(self.started));
        loop {
            while let Some(report) = self.queue.step(&self.store, (&self.clock, now), &mut inputs) {
                inputs.extend(report.event.map(Input::from));
                if let Some(error) = report.answers.into_iter().find_map(|((), outcome)| outcome.result.err())
                {
                    return Err(format!("the writer refused a position: {error}").into());
                }
            }
            while let Some(SlowJob { id, writes }) = self.queue.next_slow(usize::MAX) {
                self.queue.push_prepared(id, writes.prepare(&self.store, self.clock.at(now).now_ms));
            }
            self.queue.rest(&self.store, now, || true)?;
            if !self.queue.has_waiting_writes() {
                self.inputs.extend(inputs);
                return Ok(());
            }
        }
    }
}
