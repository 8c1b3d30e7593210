//! One node of a rig: its start, and its writer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{BEGINNING_MS, RigMember};
use crate::clock::{ClockReading, ClockState};
use crate::id::{DocId, EndpointId};
use crate::open::{NodeCore, NodeSetup, open};
use crate::presence::{Label, LocalNode};
use crate::store::MemoryStore;
use crate::sync::Engine;
use crate::sync::io::{Disconnect, Effect, Event, Input};
use crate::wire::PartHash;
use crate::write::{SlowJob, WriteOutcome, WriteQueue};

/// Changes the setup of a site before each start.
pub(super) type ConfigureSite = dyn Fn(NodeSetup) -> NodeSetup;

/// One node of a [`Rig`](super::Rig).
pub struct Site {
    /// The engine of the present run.
    pub engine: Engine,
    /// The store, which survives a restart.
    pub store: MemoryStore,
    /// The name and the keys.
    pub member: RigMember,
    pub(super) queue: WriteQueue,
    /// The outcome of the last write of a client.
    pub(super) answer: Option<WriteOutcome>,
    pub(super) clock: ClockState,
    started_ms: u64,
    pub(super) configure: Arc<ConfigureSite>,
    pub(super) parts: BTreeMap<PartHash, Bytes>,
    /// The sites whose connections this site has closed, with the reasons.
    pub closes: Vec<(usize, Disconnect)>,
    /// Dialed peers that do not exist.
    pub failed_dials: Vec<EndpointId>,
    /// Number of documents that could not be read for a peer.
    pub failed_reads_count: usize,
    /// All events of the engine.
    pub events: Vec<Event>,
    /// Documents in the changes of peers that reached this site's writer.
    pub merged: Vec<DocId>,
}

impl std::fmt::Debug for Site {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Site").field("engine", &self.engine).finish_non_exhaustive()
    }
}

impl Site {
    pub(super) fn start(
        (number, now_ms): (usize, u64),
        member: RigMember,
        store: MemoryStore,
        configure: Arc<ConfigureSite>,
    ) -> Self {
        let RigMember { hello, keyring, keys } = &member;
        let me = LocalNode {
            name: hello.name.clone(),
            role: Label::new("node").unwrap(),
            version: Label::new("1.0.0").unwrap(),
            epoch: BEGINNING_MS + now_ms,
            incarnation: hello.incarnation,
            started_ms: now_ms,
        };
        let setup = NodeSetup {
            actor: hello.incarnation.to_be_bytes(),
            reading: ClockReading { running_ms: 0, wall_ms: BEGINNING_MS + now_ms },
            presence: Some(me),
            members: Some(Arc::new(member.first_list())),
            rights: keys.rights(),
            authority: Some(keyring.clone()),
            ..NodeSetup::new(member.id(), number as u64)
        };
        let NodeCore { engine, queue, clock, .. } = open(&store, configure(setup), &mut None).unwrap();
        Self {
            engine,
            queue,
            answer: None,
            store,
            member,
            clock,
            started_ms: now_ms,
            configure,
            parts: BTreeMap::new(),
            closes: Vec::new(),
            failed_dials: Vec::new(),
            failed_reads_count: 0,
            events: Vec::new(),
            merged: Vec::new(),
        }
    }

    fn reading(&self, now_ms: u64) -> ClockReading {
        ClockReading { running_ms: now_ms - self.started_ms, wall_ms: BEGINNING_MS + now_ms }
    }

    pub(super) fn handle(&mut self, now_ms: u64, input: Input) -> Vec<Effect> {
        self.engine.set_clock(self.reading(now_ms));
        if self.engine.next_look_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            self.engine.look_at_leaves(now_ms, &mut |_, _| {});
        }
        self.engine.handle(now_ms, input)
    }

    /// Returns when the engine or the writer has work.
    pub(super) fn next_wakeup(&self, now_ms: u64) -> Option<u64> {
        let writer_ms =
            self.queue.next_wakeup(&self.clock, self.reading(now_ms), u64::MAX).map(|ms| now_ms + ms);
        [self.engine.next_wakeup(), self.engine.next_look_ms(), writer_ms].into_iter().flatten().min()
    }

    /// Lets the writer make turns until no write is left, and prepares slow ones at once. Returns the inputs for the engine.
    pub(super) fn write(&mut self, now_ms: u64) -> Vec<Input> {
        let (mut inputs, reading) = (Vec::new(), self.reading(now_ms));
        loop {
            while let Some(report) = self.queue.step(&self.store, (&self.clock, reading), &mut inputs) {
                inputs.extend(report.event.map(Input::from));
                report.answers.into_iter().for_each(|((), outcome)| self.answer = Some(outcome));
            }
            while let Some(SlowJob { id, writes }) = self.queue.next_slow(usize::MAX) {
                self.queue.push_prepared(id, writes.prepare(&self.store, self.clock.at(reading).now_ms));
            }
            self.queue.rest(&self.store, reading, || true).unwrap();
            if !self.queue.has_waiting_writes() {
                return inputs;
            }
        }
    }
}
