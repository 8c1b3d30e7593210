//! A simulated mesh: machines, network and clients.

mod acks;
mod adoption;
mod booking;
pub(crate) mod checks;
mod clocks;
mod deliveries;
mod describing;
mod disclosure;
mod effects;
mod features;
mod health;
mod leaves;
mod members;
mod purges;
mod readers;
mod renewing;
mod retention;
mod row_acks;
mod rows;
mod rules;
mod run;
mod settling;
mod sleep;
mod state;
mod taking;
mod trials;
mod trouble;
mod true_time;
mod watching;
mod writing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use peat_mesh_core::document::{MarkerKind, Thresholds};
use peat_mesh_core::index::fingerprints::IdHash;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::presence::{PathKind, PathStats};
use peat_mesh_core::scope::LinkScopes;
use peat_mesh_core::sync::io::{Event as NodeEvent, Input, WaitFor};
use peat_mesh_core::write::{AuthorityKey, FormCounts, WriteOp, WriteOptions, WriteRequest};
use peat_mesh_core::{ConnId, DocId, EndpointId, NodeName, limits};
use peat_mesh_history::Recorder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value};

pub use self::clocks::OmittedRule;
pub(crate) use self::purges::MarkerKeys;
pub(crate) use self::readers::CopyReader;
pub use self::renewing::RenewalCosts;
use self::run::Event;
pub use self::true_time::ClockKind;
pub(crate) use self::true_time::ClockPast;
use crate::clock::Agenda;
use crate::feature::Feature;
use crate::histories::LoadedHistories;
use crate::ledger::Ledger;
use crate::network::{Network, pair};
use crate::random::stream;
use crate::rows::RowBook;
use crate::site::{Ask, Disk, Edit, Machine, Op, Site, read};
use crate::trace::{Trace, number_of};
use crate::traffic::Traffic;
use crate::verdict::Excuse;
use crate::weather::Weather;

/// The outcome of a client's request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reply {
    /// The node has not answered yet.
    Waiting,
    /// The request succeeded, and its result is on disk.
    Done,
    /// The request failed, with the cause.
    Failed(String),
    /// The node was down, or crashed before it answered.
    Never,
}

#[derive(Debug)]
struct Asked {
    site: Site,
    reply: Reply,
    recorded: Option<Recorded>,
}

/// A request in the history.
#[derive(Debug)]
struct Recorded {
    number: u64,
    /// The document that a put replaces.
    over: Option<Map<String, Value>>,
}

/// A simulated mesh. See the [crate documentation](crate).
#[derive(Debug)]
pub struct World {
    rng: StdRng,
    agenda: Agenda<Event>,
    machines: Vec<Machine>,
    net: Network,
    handshakes: BTreeMap<ConnId, members::HandshakeEnd>,
    /// The address of each document that a node has committed.
    addresses: BTreeMap<IdHash, DocId>,
    asked: Vec<Asked>,
    /// `None` if clients wait for no acks.
    ack_waits: Option<VecDeque<acks::AckWait>>,
    /// `None` if clients wait for no acks of rows.
    row_waits: Option<VecDeque<row_acks::RowWait>>,
    stored_versions: BTreeSet<deliveries::StoredVersion>,
    pub(crate) ledger: Ledger,
    books: BTreeMap<DocId, RowBook>,
    pub(crate) histories: LoadedHistories,
    /// How long all machines have slept, in milliseconds.
    skipped_ms: u64,
    /// How far ahead of the right time each excuse lets nodes remove rows, in milliseconds.
    leads_ms: BTreeMap<Excuse, u64>,
    omitted: Option<OmittedRule>,
    /// Whether a collection keeps no history. Otherwise, the time does nothing to documents.
    has_rows: bool,
    traffic: Traffic,
    node_events: Vec<(Site, u64, NodeEvent)>,
    trace: Trace,
    recorder: Option<Recorder>,
    largest_document_bytes: usize,
    peak_unsent_bytes: usize,
    worked_ms: u64,
    /// When the documents or the member list of a node have last changed, or when a writer repeats a failed commit.
    changed_ms: u64,
    /// What has taken effect so far.
    pub(crate) features: BTreeSet<Feature>,
    /// Documents written since the last check, see `checks::steps`.
    touched: BTreeSet<(Site, DocId)>,
    /// Maximum duration of a commit, in milliseconds.
    commit_ms_max: u64,
    /// Maximum duration of a read for a peer, in milliseconds.
    answer_ms_max: u64,
    max_peers: usize,
    thresholds: Thresholds,
    backlog_count_min: u64,
    coalescing_count_min: usize,
    /// The writes of all nodes, by the form of their documents.
    pub(crate) forms: FormCounts,
    /// How often a node has prepared writes beside its writer.
    pub(crate) slow_writes_count: u64,
    retired: BTreeSet<DocId>,
    /// The keys of all secrets that a machine has had, and so can have signed a purge marker with.
    marker_keys: BTreeSet<AuthorityKey>,
    /// The answer of a hub to the question that it has just got.
    last_answer: Option<Vec<u8>>,
    renewal_costs: RenewalCosts,
}

/// Setup.
impl World {
    /// Creates a mesh without machines.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            agenda: Agenda::new(),
            machines: Vec::new(),
            net: Network::new(),
            handshakes: BTreeMap::new(),
            addresses: BTreeMap::new(),
            asked: Vec::new(),
            ack_waits: None,
            row_waits: None,
            stored_versions: BTreeSet::new(),
            ledger: Ledger::default(),
            books: BTreeMap::new(),
            histories: LoadedHistories::default(),
            skipped_ms: 0,
            leads_ms: BTreeMap::new(),
            omitted: None,
            has_rows: false,
            traffic: Traffic::default(),
            node_events: Vec::new(),
            trace: Trace::new(),
            recorder: None,
            largest_document_bytes: 0,
            peak_unsent_bytes: 0,
            worked_ms: 0,
            changed_ms: 0,
            features: BTreeSet::new(),
            touched: BTreeSet::new(),
            commit_ms_max: 5,
            answer_ms_max: 5,
            max_peers: usize::MAX / 4,
            thresholds: Thresholds::DEFAULT,
            backlog_count_min: peat_mesh_core::read::BACKLOG_COUNT_MIN,
            coalescing_count_min: peat_mesh_core::sync::COALESCING_FRAMES_COUNT_MIN,
            forms: FormCounts::default(),
            slow_writes_count: 0,
            retired: BTreeSet::new(),
            marker_keys: BTreeSet::new(),
            last_answer: None,
            renewal_costs: RenewalCosts::default(),
        }
    }

    /// Creates a mesh for a random scenario. No such scenario writes as much as a real fleet, so in a third of these worlds, one write
    /// makes a backlog, and in a quarter, hubs coalesce all writes of leaves.
    #[must_use]
    pub fn varied(seed: u64) -> Self {
        let mut world = Self::new(seed);
        if stream(seed, "backlog").random_ratio(1, 3) {
            world.backlog_count_min = 1;
        }
        if stream(seed, "coalescing").random_ratio(1, 4) {
            world.coalescing_count_min = 1;
        }
        world
    }

    /// Takes all further delays and losses from these random numbers.
    pub(crate) fn set_stream(&mut self, rng: StdRng) {
        self.rng = rng;
    }

    /// Loses a frame during an outage only together with its connection, as QUIC does.
    pub fn keep_frames_during_outages(&mut self) {
        self.net.keeps_frames = true;
    }

    /// Prints all events to standard error from now on.
    pub fn print_trace(&mut self) {
        self.trace.print();
    }

    /// Sets the network conditions.
    pub fn set_weather(&mut self, weather: Weather) {
        self.net.weather = weather;
    }

    /// Sets the speed of one link, which replaces that in [`Weather`].
    pub fn set_speed(&mut self, a: Site, b: Site, bytes_per_ms: u64) {
        self.net.speeds.insert(pair(a, b), bytes_per_ms);
    }

    /// Moves machines from place 0 to another one, before they connect. Machines in different places are far from each other, and
    /// share a thin link.
    pub fn set_place(&mut self, sites: &[Site], place: usize) {
        self.net.places.extend(sites.iter().map(|site| (*site, place)));
    }

    /// Sets the speed and the one-way delay of the links between places. The default is 1 Mbit/s and 50 ms.
    pub fn set_thin_links(&mut self, bytes_per_ms: u64, delay_ms: u64) {
        (self.net.thin_bytes_per_ms, self.net.thin_delay_ms) = (bytes_per_ms, delay_ms);
    }

    /// Sets the maximum duration of a commit and of a read for a peer, in milliseconds.
    pub fn set_disk_ms(&mut self, commit_ms_max: u64, answer_ms_max: u64) {
        (self.commit_ms_max, self.answer_ms_max) = (commit_ms_max, answer_ms_max);
    }

    /// Sets the size of the largest formation without gossip, for nodes that start later.
    pub fn set_max_peers(&mut self, max_peers: usize) {
        self.max_peers = max_peers;
    }

    /// Sets the sizes at which documents change their form, for machines that are added later.
    pub fn set_thresholds(&mut self, thresholds: Thresholds) {
        self.thresholds = thresholds;
    }

    /// Adds a machine with an empty disk, and starts its node.
    pub fn node(&mut self, name: &str) -> Site {
        let site = Site(self.machines.len());
        let mut id = [0; 32];
        StdRng::seed_from_u64(number_of(name) ^ self.rng.random::<u64>()).fill(&mut id);
        let mut machine = Machine {
            name: NodeName::new(name).expect("a test gives valid names"),
            id: EndpointId(id),
            address: address(site, 0),
            ports: BTreeSet::new(),
            disk: Disk::default(),
            backup: None,
            file: None,
            secret: None,
            rights: MemberRights::ALL,
            client_rights: MemberRights::ALL,
            thresholds: self.thresholds,
            backlog_count_min: self.backlog_count_min,
            coalescing_count_min: self.coalescing_count_min,
            scopes: LinkScopes::default(),
            is_disk_failing: false,
            leaves_count_max: limits::LEAVES_COUNT_DEFAULT,
            leaf_share_bytes: None,
            sync_interval_ms: None,
            needs_hub: false,
            kept: Default::default(),
            followed: 0,
            evicting: BTreeSet::new(),
            removed: Vec::new(),
            outdated: BTreeSet::new(),
            epoch: 0,
            process: None,
            clock_error_ms: 0,
            clock: ClockPast::default(),
            commits_left: None,
            started_ms: 0,
            readers: BTreeMap::new(),
        };
        let times = (self.now_ms(), self.true_ms());
        machine.start(&mut self.rng, times, self.max_peers, self.omitted);
        self.machines.push(machine);
        self.wake_writer(site, 0);
        site
    }

    /// Adds several machines, like [`World::node`].
    pub fn nodes<const N: usize>(&mut self, names: [&str; N]) -> [Site; N] {
        names.map(|name| self.node(name))
    }

    /// Links two machines. Their nodes discover each other.
    pub fn link(&mut self, a: Site, b: Site) {
        if self.net.link(a, b) {
            self.discover(a, b, 0);
            self.discover(b, a, 0);
        }
    }

    /// Links all pairs of machines.
    pub fn link_all(&mut self, sites: &[Site]) {
        for (number, a) in sites.iter().enumerate() {
            sites[number + 1..].iter().for_each(|b| self.link(*a, *b));
        }
    }

    /// Lets all pairs of machines connect if they learn their addresses. They do not discover each other.
    pub fn route_all(&mut self, sites: &[Site]) {
        self.net.routes.extend(sites.iter().flat_map(|a| sites.iter().map(|b| pair(*a, *b))));
    }

    /// Reports the address of the peer and this round-trip time for all connections, as the transport does.
    pub fn measure_paths(&mut self, rtt_us: u64) {
        for site in self.sites() {
            for conn in self.net.ends_of(site) {
                let address = self.net.far_end(conn).map(|far| self.machines[far.site.0].address);
                let measure = PathStats { path: PathKind::Direct, address, rtt_us, loss_per_mille: 0 };
                self.feed(site, self.machines[site.0].epoch, Input::Measured { conn, measure });
            }
        }
    }

    /// Sets the scopes of a machine, in the format of `PEAT_SYNC_SCOPES`. Restarts its node.
    pub fn set_scopes(&mut self, site: Site, text: &str) {
        self.machines[site.0].scopes = LinkScopes::parse(text).expect("a test gives valid scopes");
        self.reboot(site);
    }

    /// Keeps two machines connected, like `PEAT_STATIC_PEERS` on both. Restarts their nodes.
    pub fn keep(&mut self, a: Site, b: Site) {
        for (site, peer) in [(a, b), (b, a)] {
            let id = self.machines[peer.0].id;
            self.machines[site.0].kept.insert(id);
            self.reboot(site);
        }
    }

    /// Writes documents directly to a machine's disk. Restarts its node.
    pub fn preload(&mut self, site: Site, documents: impl IntoIterator<Item = (String, Value)>) {
        let jobs: Vec<WriteRequest> = documents
            .into_iter()
            .map(|(doc, value)| WriteRequest::of_client(parse(&doc), WriteOp::Put(object(value))))
            .collect();
        let outcomes = self.write_at_once(site, jobs);
        assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()), "preloaded documents can be written");
        self.reboot(site);
    }

    /// Copies the disk of one machine to another, and restarts the node there.
    pub fn copy_disk(&mut self, from: Site, to: Site) {
        self.machines[to.0].disk = self.machines[from.0].copy_disk();
        self.machines[to.0].readers.clear();
        self.clock_restored(to);
        self.reboot(to);
    }

    pub(crate) fn reboot(&mut self, site: Site) {
        self.crash(site);
        self.restart(site);
    }
}

/// Requests of clients.
impl World {
    /// Puts a document.
    pub fn put(&mut self, site: Site, doc: &str, value: Value) -> Op {
        self.client(site, doc, WriteOp::Put(object(value)))
    }

    /// Deletes a document.
    pub fn delete(&mut self, site: Site, doc: &str) -> Op {
        self.client(site, doc, WriteOp::Delete)
    }

    /// Reads a document, changes it, and writes it.
    pub fn edit(&mut self, site: Site, doc: &str, edit: Edit) -> Op {
        let (op, doc) = self.ask(site, doc);
        self.enqueue(site, Ask::Edit { op, doc, edit });
        op
    }

    fn client(&mut self, site: Site, doc: &str, work: WriteOp) -> Op {
        let (op, doc) = self.ask(site, doc);
        let job = match self.members(site).filter(|_| work == WriteOp::Purge(MarkerKind::Cut)) {
            Some(list) => {
                let options =
                    WriteOptions { blind_writers: list.blind_writers(&doc), ..WriteOptions::default() };
                WriteRequest::of_client(doc, work).with(options)
            }
            None => WriteRequest::of_client(doc, work),
        };
        self.enqueue(site, Ask::Client { op, job });
        op
    }

    fn ask(&mut self, site: Site, doc: &str) -> (Op, DocId) {
        let op = Op(self.asked.len());
        let reply = if self.is_up(site) { Reply::Waiting } else { Reply::Never };
        self.asked.push(Asked { site, reply, recorded: None });
        (op, parse(doc))
    }

    /// Starts to wait for acks of the present version of a document. `wait` is a unique number.
    pub fn wait_for_acks(&mut self, site: Site, doc: &str, wait: u64) {
        let what =
            WaitFor::Document { doc: parse(doc), heads: self.heads(site, doc).expect("the document exists") };
        self.feed(site, self.machines[site.0].epoch, Input::Wait { wait, what });
    }

    /// Returns the number of peers that have acknowledged the version of a wait.
    #[must_use]
    pub fn acks_count(&self, site: Site, wait: u64) -> usize {
        self.machines[site.0].process.as_ref().map_or(0, |process| process.engine.confirmed_by(wait).count())
    }

    /// Returns whether a marker has dropped the version of a wait.
    #[must_use]
    pub fn is_dropped(&self, site: Site, wait: u64) -> bool {
        self.machines[site.0].process.as_ref().is_some_and(|process| process.engine.is_dropped(wait))
    }

    /// Returns the outcome of a request.
    #[must_use]
    pub fn reply(&self, op: Op) -> &Reply {
        &self.asked[op.0].reply
    }

    /// Returns the unique key that an edit wrote.
    #[must_use]
    pub fn key_of(&self, op: Op) -> String {
        format!("k{}", op.0)
    }

    /// Returns a document, or `None` if it does not exist on this machine.
    #[must_use]
    pub fn get(&self, site: Site, doc: &str) -> Option<Value> {
        read(self.store(site), &parse(doc)).map(Value::Object)
    }
}

fn address(site: Site, number: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, (site.0 >> 8) as u8, site.0 as u8], number))
}

pub(crate) fn parse(doc: &str) -> DocId {
    doc.parse().expect("a test gives valid addresses")
}

fn object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(object) => object,
        _ => panic!("a document is a JSON object"),
    }
}
