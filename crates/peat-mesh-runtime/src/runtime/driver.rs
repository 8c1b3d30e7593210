//! Runs the engine: passes all events to it, and carries out its effects.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use peat_mesh_core::EndpointId;
use peat_mesh_core::fleet::HubConfirmation;
use peat_mesh_core::latest::RowNote;
use peat_mesh_core::limits::IDENTITY_QUIET_MS;
use peat_mesh_core::membership::{ListRecord, MemberList, PendingDevices, TrialOrder};
use peat_mesh_core::presence::Topology;
use peat_mesh_core::shares::ShareNews;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::{DialError, Disconnect, Effect, Event, Input, MissingFiles, merge_requests};
use peat_mesh_core::sync::{Engine, PeerView, StartReport, Violation, Violations};
use peat_mesh_core::wire::{LeafHealth, LeafReport};
use peat_mesh_core::write::{PeerWrites, WriteOutcome, WriterNews};
use peat_mesh_core::{ConnId, NodeName};
use tokio::sync::{OwnedSemaphorePermit, broadcast, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::answers::Answers;
use super::clock_log::ClockLog;
use super::evictions::EvictTasks;
use super::fleet::FleetPublisher;
use super::fleet_files::StoredFleet;
use super::parting::PartingFiles;
use super::parts::PartWorker;
use super::preparing::ParseStage;
use super::presence;
use super::probes::NodeProbes;
use super::receipts::ReceiptWorker;
use super::renewing::KeeperOrders;
use super::waits::Waits;
use super::watchdog;
use super::writer::WriterEvent;
use crate::discovery::{DiscoveryEvent, PeerInfo, RunningSources};
use crate::node::{ApplyGate, EngineQuery, ForgetOrder, NodeClock};
use crate::store::RedbStore;
use crate::tasks::spawn_blocking;
use crate::transport::{Transport, TransportEvent};

/// Shortest interval between two updates of the published peer status, in milliseconds.
const VIEW_EVERY_MS: u64 = 100;
/// Longest sleep of the loop, in milliseconds.
const SLEEP_MS_MAX: u64 = 60_000;

pub(super) struct Driver {
    pub(super) name: NodeName,
    pub(super) engine: Engine,
    pub(super) started: Instant,
    pub(super) clock: Arc<NodeClock>,
    pub(super) is_pod: bool,
    pub(super) apply: Arc<ApplyGate>,
    pub(super) fleet: FleetPublisher,
    pub(super) stored_fleet: StoredFleet,
    pub(super) receipts: ReceiptWorker,
    pub(super) parting: PartingFiles,
    /// At a leaf: its last measurement, and what a hub has confirmed.
    pub(super) health: watch::Receiver<Option<Arc<LeafHealth>>>,
    pub(super) confirmation: watch::Sender<Option<Arc<HubConfirmation>>>,
    /// The member list of the engine, for handshakes and the disk.
    pub(super) members: watch::Sender<Arc<MemberList>>,
    pub(super) added_members: mpsc::Receiver<Vec<ListRecord>>,
    pub(super) forget_orders: mpsc::Receiver<ForgetOrder>,
    pub(super) pending: watch::Sender<Arc<PendingDevices>>,
    /// `None` unless this node is a leaf.
    pub(super) keeper: Option<KeeperOrders>,
    pub(super) trials: watch::Sender<Option<TrialOrder>>,
    /// The leaves with a file that does not fit into their share.
    pub(super) waiting_files: watch::Receiver<BTreeSet<NodeName>>,
    /// The devices with a file that has not arrived yet. `None` while that is unknown.
    pub(super) missing_files: watch::Receiver<Option<MissingFiles>>,
    pub(super) network: Transport,
    pub(super) discovery: RunningSources,
    pub(super) merges: mpsc::Sender<PeerWrites>,
    pub(super) notes: mpsc::Sender<RowNote>,
    pub(super) store: Arc<dyn Store>,
    /// The same store, which gets the fingerprints for the next start.
    pub(super) database: Arc<RedbStore>,
    pub(super) evictions: EvictTasks,
    /// The folder for parts of large changes.
    pub(super) parts_folder: PathBuf,
    pub(super) probes: Arc<NodeProbes>,
    pub(super) node_events: broadcast::Sender<Event>,
    pub(super) peers: watch::Sender<Arc<Vec<PeerView>>>,
    pub(super) topology: watch::Sender<Arc<Topology>>,
    pub(super) faults: watch::Sender<Arc<Violations>>,
}

/// State that the driver keeps between two events.
struct DriverState {
    answers: Answers,
    parts: PartWorker,
    /// Received changes that are being parsed, or wait for room in the writer's channel.
    merges: ParseStage,
    /// The last cause of a failed dial to each peer, so that a cause is logged only once.
    dial_failures: HashMap<EndpointId, DialError>,
    view_due_ms: Option<u64>,
    viewed_ms: u64,
    topology_version: Option<u64>,
    waits: Waits,
    writer_log: watchdog::StallLog,
    clock_log: ClockLog,
    /// Whether a commit has failed. If the store has it nevertheless, the engine may not know it yet when the node stops.
    has_failed_commit: bool,
    /// Whether discovery has reported its first complete list of peers.
    is_list_complete: bool,
    /// Notified when the peers have received what they lack.
    leaving: Option<oneshot::Sender<()>>,
}

/// Requests from the rest of the node.
pub(super) struct Orders {
    /// Asks the driver to send the peers what they lack, and to notify the inner sender afterwards.
    pub(super) leaving: oneshot::Receiver<oneshot::Sender<()>>,
    /// Stops the driver at once.
    pub(super) stop: CancellationToken,
    /// All copies are dropped after the disconnect from all peers. The sockets may still be in use then.
    pub(super) parted: mpsc::Sender<()>,
}

impl Driver {
    pub(super) async fn run(
        mut self,
        mut connections: mpsc::Receiver<TransportEvent>,
        mut committed: mpsc::Receiver<WriterEvent>,
        mut orders: Orders,
    ) {
        let mut state = DriverState {
            answers: Answers::new(Arc::clone(&self.store)),
            parts: PartWorker::new(Arc::clone(&self.store), self.parts_folder.clone()),
            merges: ParseStage::new(),
            dial_failures: HashMap::new(),
            view_due_ms: Some(0),
            viewed_ms: 0,
            topology_version: None,
            waits: Waits::default(),
            writer_log: watchdog::StallLog::default(),
            clock_log: ClockLog::default(),
            has_failed_commit: false,
            is_list_complete: false,
            leaving: None,
        };
        // The first input also lets the topology show this node.
        let StoredFleet { reports, marks } = std::mem::take(&mut self.stored_fleet);
        self.feed(&mut state, Input::Reports(reports), None);
        self.engine.load_marks(marks);
        self.renew_fleet(&mut state);
        let mut may_be_asked_to_leave = true;
        let merges = self.merges.clone();
        let writer = self.probes.writer();
        let mut listed = self.discovery.listed();
        let has_all_commits = loop {
            let wakeup = self.wakeup(&state);
            tokio::select! {
                () = orders.stop.cancelled() => break false,
                asked = &mut orders.leaving, if may_be_asked_to_leave => {
                    may_be_asked_to_leave = false;
                    state.leaving = asked.ok();
                    self.feed(&mut state, Input::Drain, None);
                }
                Some(event) = connections.recv() => self.connection_event(&mut state, event),
                event = committed.recv() => match event {
                    Some(WriterEvent::Writing(documents)) => {
                        self.feed(&mut state, Input::Writing(documents), None);
                    }
                    Some(WriterEvent::News(news)) => self.writer_news(&mut state, news),
                    // The client may have disconnected.
                    Some(WriterEvent::Taken(reply)) => _ = reply.send(Ok(())),
                    Some(WriterEvent::Asked(question)) => self.asked(&mut state, question),
                    // The writer has stopped, and its last commits were sent to the peers.
                    None => break true,
                },
                (conn, answer) = state.answers.next() => {
                    self.feed(&mut state, Input::ReadDone { conn, answer: Box::new(answer) }, None);
                }
                (conn, reply) = state.parts.next() => self.feed(&mut state, Input::PartsDone { conn, reply }, None),
                input = self.evictions.next() => self.feed(&mut state, input, None),
                input = self.receipts.next() => self.feed(&mut state, input, None),
                input = self.parting.next() => self.feed(&mut state, input, None),
                () = state.merges.advance() => {}
                Ok(slot) = merges.reserve(), if state.merges.has_ready() => {
                    if let Some(merge) = state.merges.take_ready() {
                        slot.send(merge);
                    }
                }
                Some(event) = self.discovery.events.recv() => self.discovery_event(&mut state, event),
                Some(records) = self.added_members.recv() => self.feed(&mut state, Input::Members(records), None),
                Some(order) = self.forget_orders.recv() => self.forget(&mut state, order),
                Ok(()) = self.waiting_files.changed() => {
                    let leaves = self.waiting_files.borrow_and_update().clone();
                    self.feed(&mut state, Input::Share(ShareNews::Files(leaves)), None);
                }
                Ok(()) = self.missing_files.changed() => {
                    let devices = self.missing_files.borrow_and_update().clone();
                    self.feed(&mut state, devices.map_or(Input::Tick, Input::FilesMissing), None);
                }
                Ok(()) = self.health.changed() => {
                    let health = self.health.borrow_and_update().clone();
                    self.feed(&mut state, health.map_or(Input::Tick, Input::Health), None);
                }
                Ok(()) = listed.changed() => state.view_due_ms = Some(0),
                () = self.clock.stepped.notified() => self.feed(&mut state, Input::Tick, None),
                () = tokio::time::sleep_until(wakeup.into()) => self.feed(&mut state, Input::Tick, None),
            }
            state.is_list_complete |= *listed.borrow() && self.discovery.events.is_empty();
            for over in state.waits.answer(self.now_ms(), state.is_list_complete, &self.engine) {
                self.feed(&mut state, over, None);
            }
            self.renew_view(&mut state);
            self.renew_fleet(&mut state);
            state.writer_log.look(writer.late(Instant::now()));
            if let Some(waiting) = state.leaving.take_if(|_| self.engine.is_drained(self.now_ms())) {
                // The caller may have timed out.
                let _ = waiting.send(());
            }
        };
        let now_ms = self.now_ms();
        self.fleet.look(now_ms, &mut self.engine);
        // The node saves its peers from these views when it stops, and the last ones can be older than the last sync.
        publish_if_changed(&self.peers, self.engine.peers());
        let Self {
            discovery, network, engine, database, evictions, members, fleet, receipts, parting, ..
        } = self;
        drop((evictions, fleet, receipts, parting));
        // Ends the task that stores the list.
        drop(members);
        let lacking = engine.lacking();
        let (parted, saving) = (orders.parted.clone(), orders.parted.clone());
        let saved = spawn_blocking(move || {
            // Without the note, a narrower invitation would make delivered writes look stranded.
            if let Some(Err(cause)) =
                engine.hub_confirmation().map(|confirmation| confirmation.keep(&*database))
            {
                debug!(%cause, "Cannot record which writes a hub has");
            }
            if has_all_commits && !state.has_failed_commit {
                database.keep_fingerprints(engine.into_fingerprints());
            }
            drop(saving);
        });
        let undiscovered = async {
            discovery.shutdown().await;
            drop(parted);
        };
        let goodbyes = async { tokio::join!(undiscovered, saved, network.shutdown(&lacking, orders.parted)) };
        // Discard further events, so that no connection waits for room in the channel.
        let ignore = async {
            while connections.recv().await.is_some() {}
            std::future::pending::<()>().await
        };
        tokio::select! {
            _ = goodbyes => {}
            () = ignore => {}
        }
    }

    fn writer_news(&mut self, state: &mut DriverState, news: WriterNews) {
        if let WriterNews::Committed(outcomes) = &news {
            state.has_failed_commit |= outcomes.iter().any(WriteOutcome::is_lost);
        }
        let is_unreported = matches!(news, WriterNews::Unreported(_));
        let is_eviction = matches!(news, WriterNews::Take(_) | WriterNews::EvictDone(..));
        self.feed(state, news.into(), None);
        if is_eviction {
            self.probes.set_evictions(&self.engine);
        }
        // Without the rules, documents reach peers only by reconciliations.
        if is_unreported && let Err(error) = self.engine.load_rules(&*self.store) {
            warn!("Cannot read the access rules for peers: {error}");
        }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn wakeup(&self, state: &DriverState) -> Instant {
        let view = state.view_due_ms.into_iter().chain(self.engine.catch_up_wakeup());
        let own = view.chain(state.waits.next_wakeup()).chain(self.fleet.next_wakeup(&self.engine));
        let next = self.engine.next_wakeup().into_iter().chain(own).min();
        let latest = self.now_ms() + SLEEP_MS_MAX;
        // Sleep 1 ms longer, so that the timer has expired when the loop wakes.
        self.started + Duration::from_millis(next.unwrap_or(latest).min(latest) + 1)
    }

    fn asked(&mut self, state: &mut DriverState, question: EngineQuery) {
        let until_ms = question.until.saturating_duration_since(self.started).as_millis() as u64;
        if let Some(input) = state.waits.open(question, until_ms) {
            self.feed(state, input, None);
        }
    }

    fn forget(&mut self, state: &mut DriverState, (peers, reply): ForgetOrder) {
        for peer in peers {
            state.dial_failures.remove(&peer);
            self.feed(state, Input::Dismissed { peer }, None);
        }
        state.view_due_ms = Some(0);
        self.renew_view(state);
        // The client may have disconnected.
        let _ = reply.send(());
    }

    fn connection_event(&mut self, state: &mut DriverState, event: TransportEvent) {
        match &event.input {
            Input::Connected { peer, hello, address, .. } => {
                self.keeper
                    .iter()
                    .for_each(|it| _ = it.reached.send_replace(Some((hello.name.clone(), *address))));
                state.dial_failures.remove(peer);
                self.fleet.connected(*peer);
            }
            Input::DialFailed { peer, error } => {
                let listed = self.engine.listing(*peer).map_or(*peer, |(_, listed)| listed);
                self.discovery.dial_failed(listed);
                // Two nodes that dial each other at the same time keep one of two connections.
                if state.dial_failures.get(peer) != Some(error) && *error != DialError::InUse {
                    info!(endpoint_id = %peer.short(), "Cannot reach peer, retrying: {error}");
                    state.dial_failures.insert(*peer, error.clone());
                }
            }
            _ => {}
        }
        self.feed(state, event.input, event.permit);
    }

    fn discovery_event(&mut self, state: &mut DriverState, event: DiscoveryEvent) {
        match event {
            DiscoveryEvent::PeerFound(info) | DiscoveryEvent::PeerUpdated(info) => {
                let PeerInfo { endpoint, name, addresses, details } = info;
                self.probes.set_details(endpoint, Some(details));
                self.probes.set_removed(endpoint, false);
                let distance = self.network.expected_distance(endpoint, name.as_ref(), &addresses);
                self.feed(state, Input::Located { peer: endpoint, distance }, None);
                self.feed(state, Input::Discovered { peer: endpoint, name, addresses }, None);
            }
            DiscoveryEvent::PeerLost(peer) => {
                state.dial_failures.remove(&peer);
                self.probes.set_details(peer, None);
                // Only Kubernetes knows that a peer is gone: mDNS also drops one that is out of reach.
                self.probes.set_removed(peer, self.is_pod);
                self.feed(state, Input::Forgotten { peer }, None);
            }
            DiscoveryEvent::DuplicateIdentity { source, addresses } => {
                // An announcement proves nothing, so it is only logged and the node stays ready.
                warn!(
                    "Another process announces this node's name by {source} at {addresses:?}. If this is one \
                     of your nodes: {}",
                    advice(&self.name)
                );
            }
        }
    }

    fn feed(&mut self, state: &mut DriverState, input: Input, mut permit: Option<OwnedSemaphorePermit>) {
        let now_ms = self.now_ms();
        self.engine.set_clock(self.clock.reading());
        self.engine.set_awaits_apply(self.apply.holds_any());
        let effects = self.engine.handle(now_ms, input);
        self.probes.set_connections_count(self.engine.connections_count());
        self.parting.sleep.publish(self.engine.sleep());
        if let Some(keeper) = &self.keeper
            && *keeper.interval_note.borrow() != self.engine.interval_note()
        {
            keeper.interval_note.send_replace(self.engine.interval_note().to_vec());
        }
        if effects.iter().any(|effect| matches!(effect, Effect::Notify(_))) {
            // Update the topology before the events are sent, so that subscribers see the new state.
            self.renew_topology(state);
        }
        if let Some(list) = self.engine.members().filter(|list| !Arc::ptr_eq(list, &self.members.borrow())) {
            self.members.send_replace(Arc::clone(list));
        }
        if !Arc::ptr_eq(self.engine.pending_devices(), &self.pending.borrow()) {
            self.pending.send_replace(Arc::clone(self.engine.pending_devices()));
        }
        for effect in effects {
            match effect {
                Effect::Dial { peer, addresses } => {
                    self.network.dial(
                        peer,
                        self.engine.listing(peer).map(|(name, _)| name.clone()),
                        addresses,
                    );
                }
                Effect::Send { conn, frame } => self.send(conn, frame),
                Effect::Close { conn, reason } => self.network.close(conn, &reason),
                Effect::Merge { conn, from, met, is_authority, one_way, changes, may_wait } => {
                    let jobs = merge_requests(conn, from, met, is_authority, &one_way, changes);
                    let merge = PeerWrites {
                        jobs,
                        permit: permit.take().map(|permit| Box::new(permit) as _),
                        may_wait,
                    };
                    state.merges.push(merge, self.engine.fingerprints());
                    // Pass changes on now if the writer has room. Otherwise, the loop waits for room.
                    if state.merges.has_ready()
                        && let Ok(slot) = self.merges.try_reserve()
                        && let Some(merge) = state.merges.take_ready()
                    {
                        slot.send(merge);
                    }
                }
                Effect::Commit => state.merges.push(PeerWrites::default(), self.engine.fingerprints()),
                Effect::Answer { id, answer } => self.network.answer(id, answer),
                Effect::Ask { hub, addresses } => {
                    _ = self.keeper.as_ref().map(|it| it.questions.try_send((hub, addresses)))
                }
                Effect::TryHubs(order) => _ = self.trials.send_replace(Some(order)),
                Effect::Replace(jobs) => state.merges.push(jobs.into(), self.engine.fingerprints()),
                // Without a note, a deleted document can come back after the horizon. No write is lost.
                Effect::Rows(note) => _ = self.notes.try_send(note),
                Effect::Clock(decided) => _ = self.clock.state.send_replace(decided),
                Effect::Read { conn, requests } => state.answers.start(conn, requests),
                Effect::Receipt { conn, draft } => self.receipts.start(conn, draft),
                Effect::OfferFiles(keys) => self.parting.offer_lost(&keys),
                Effect::FinishFiles { conn } => self.parting.start(conn),
                Effect::Evict(step) => self.evictions.start(step),
                Effect::Withdrawal(read) => self.evictions.start_read(*read),
                Effect::Parts { conn, work } => state.parts.start(conn, work),
                Effect::Notify(event) => {
                    self.tell(event);
                    state.view_due_ms = Some(now_ms);
                }
            }
        }
        state.view_due_ms.get_or_insert(state.viewed_ms + VIEW_EVERY_MS);
    }

    fn send(&self, conn: ConnId, frame: Bytes) {
        if !self.network.send(conn, frame) {
            let reason = "the queue of frames is full, because the peer does not read them".to_owned();
            self.network.close(conn, &Disconnect::Violation { kind: Violation::NotReading, reason });
        }
    }

    fn tell(&self, event: Event) {
        let is_sleeper = |peer| self.engine.fleet().report(peer).is_some_and(LeafReport::is_sleeper);
        match &event {
            // Thousands of leaves would fill the log with their syncs.
            Event::PeerConnected { peer, name, .. } if is_sleeper(*peer) => {
                debug!(peer = %name, "leaf has woken up")
            }
            Event::PeerDisconnected { peer, name, reason } if is_sleeper(*peer) => {
                debug!(peer = %name, %reason, "leaf has disconnected");
            }
            Event::PeerConnected { peer, name, addresses } => {
                info!(peer = %name, endpoint_id = %peer.short(), ?addresses, "Peer connected to Iroh");
            }
            Event::PeerDisconnected { peer, name, reason } => {
                info!(peer = %name, endpoint_id = %peer.short(), %reason, "Peer disconnected");
            }
            Event::DuplicateIdentity { detail } => {
                let detail = format!(
                    "another process runs with this node's name and secret: {detail}. {}",
                    advice(&self.name)
                );
                // Set the check first, so that it has failed when the line appears in the log.
                self.probes.set_self_elsewhere(Some(detail.clone()));
                warn!("{detail}");
            }
            Event::Revoked { node, was_connected } => {
                self.network.lock_out(node.node);
                let what = if *was_connected { "Disconnected" } else { "Locked out" };
                info!(endpoint_id = %node.node.short(), "{what} {}: revoked", node.name);
            }
            Event::IdentityUnique => {
                self.probes.set_self_elsewhere(None);
                info!(
                    "Duplicate identity gone: no other process has used this node's name for {} s",
                    IDENTITY_QUIET_MS / 1_000
                );
            }
            other => presence::tell(other, self.now_ms()),
        }
        // Fails if there are no subscribers.
        let _ = self.node_events.send(event);
    }

    fn renew_topology(&self, state: &mut DriverState) {
        let version = self.engine.topology_version();
        if state.topology_version.replace(version) != Some(version) {
            self.topology.send_replace(Arc::new(self.engine.topology()));
        }
    }

    fn renew_fleet(&mut self, state: &mut DriverState) {
        let now_ms = self.now_ms();
        if self.fleet.next_wakeup(&self.engine).is_some_and(|due_ms| due_ms <= now_ms) {
            self.engine.set_clock(self.clock.reading());
            self.fleet.look(now_ms, &mut self.engine);
            self.feed(state, Input::Tick, None);
        }
    }

    fn renew_readiness(&mut self, state: &mut DriverState, now_ms: u64) {
        let Some(progress) = self.engine.advance_catch_up(now_ms, state.is_list_complete) else { return };
        self.probes.set_sync(progress.is_ready, progress.detail);
        match progress.report {
            Some(StartReport::Ready(how)) => info!(after_ms = now_ms, "Initial sync complete: {how}"),
            Some(StartReport::Blocked(reason)) => warn!("Not ready: {reason}"),
            None => {}
        }
        if let Some(input) = progress.input {
            self.feed(state, input, None);
        }
    }

    fn renew_view(&mut self, state: &mut DriverState) {
        let now_ms = self.now_ms();
        let due = state.view_due_ms.into_iter().chain(self.engine.catch_up_wakeup()).min();
        if due.is_some_and(|due| due <= now_ms) {
            (state.view_due_ms, state.viewed_ms) = (None, now_ms);
            let views = self.engine.peers();
            state.clock_log.look(self.clock.status(), &views);
            self.renew_readiness(state, now_ms);
            self.probes.set_evictions(&self.engine);
            self.confirmation.send_replace(self.engine.hub_confirmation().cloned());
            publish_if_changed(&self.faults, self.engine.faults());
            publish_if_changed(&self.peers, views);
            self.renew_topology(state);
        }
    }
}

/// Stores `new` in a channel and wakes its readers, unless the channel already has that value.
fn publish_if_changed<T: PartialEq>(channel: &watch::Sender<Arc<T>>, new: T) {
    channel.send_if_modified(|old| {
        let changed = **old != new;
        if changed {
            *old = Arc::new(new);
        }
        changed
    });
}

/// Returns which variables to set when two processes have the same name.
fn advice(name: &NodeName) -> String {
    match name.as_str().split_once('/') {
        Some((cluster, host)) => format!(
            "Give each cluster its own PEAT_CLUSTER (here {cluster}), and each node of a cluster its own HOSTNAME \
             (here {host})"
        ),
        None => format!(
            "If the other one is in another cluster, give each cluster its own PEAT_CLUSTER (here not set); if not, \
             give each node its own HOSTNAME (here {name})"
        ),
    }
}
