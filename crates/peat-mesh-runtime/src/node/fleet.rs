//! What a hub knows about the leaves of the formation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use peat_mesh_core::access::Denial;
use peat_mesh_core::fleet::{KnownFleet, KnownLeaf, ShardedMap, WaitingDocuments};
use peat_mesh_core::membership::{MemberKind, MemberList, MemberRecord, PendingReason};
use peat_mesh_core::presence::NodeState;
use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::sync::{PeerView, REPORT_EVERY_MS, is_ttl_short, sleep_grace_ms};
use peat_mesh_core::usage::DataUsage;
use peat_mesh_core::wire::{
    DeviceProblem, LeafHealth, LeafReport, LeafWarning, SpaceForecast, SpaceUse, StrandedWrites,
};
use peat_mesh_core::{EndpointId, NodeName};

use super::Node;
use super::device::sync_interval;
use crate::blobs::BlobStore;
use crate::status::PeerStatus;

/// How much too late the start of another hub can seem, by delays and by its clock, in milliseconds.
const START_ERROR_MS_MAX: i64 = 2_000;
/// A count of waiting documents that takes longer than this is used again.
const QUICK_COUNT: Duration = Duration::from_millis(50);
/// Such a count is used for this many times as long as it took.
const COUNT_REUSE_FACTOR: u32 = 20;

/// Has `None` for a leaf that may read nothing of what is stored.
type WaitingByLeaf = BTreeMap<EndpointId, Option<WaitingDocuments>>;

/// The leaves as the driver has last published them.
#[derive(Debug, Clone, Default)]
pub(crate) struct FleetView {
    /// The leaves that are connected to this node, by key.
    pub(crate) connected: ShardedMap<[u8; 32], Arc<PeerView>>,
    pub(crate) known: KnownFleet,
    /// The last slow count, and until when it is used.
    waiting: Arc<Mutex<Option<(WaitingByLeaf, Instant)>>>,
}

/// The moment at which reports are judged.
pub(crate) struct FleetMoment {
    now_ms: u64,
    uptime_ms: u64,
    /// When each reachable other node has started, in milliseconds since 1970.
    starts: BTreeMap<NodeName, i64>,
}

impl FleetMoment {
    /// Returns the age of a time in the report of a leaf. Whatever the clock of its hub was, that time came before its arrival here.
    fn age(&self, leaf: &KnownLeaf, at_ms: u64) -> Duration {
        Duration::from_millis(
            self.now_ms.saturating_sub(at_ms).max(self.uptime_ms.saturating_sub(leaf.learned_ms)),
        )
    }

    pub(crate) fn last_contact(&self, leaf: &KnownLeaf) -> Duration {
        self.age(leaf, leaf.report.heard_ms())
    }

    pub(crate) fn is_connected(&self, leaf: &KnownLeaf) -> bool {
        let report = &leaf.report;
        // A hub that has crashed reports nothing, and its next run gets the old reports back from other hubs.
        let is_current = || {
            self.starts.get(&report.hub).is_some_and(|start_ms| report.heard_ms().cast_signed() >= *start_ms)
                && self.last_contact(leaf) < Duration::from_millis(3 * REPORT_EVERY_MS)
        };
        report.is_connected && (leaf.is_own || is_current())
    }

    /// Returns the milliseconds until a leaf that has hung up is due, which are negative afterwards, and whether it is overdue.
    pub(crate) fn due(&self, leaf: &KnownLeaf) -> Option<(i64, bool)> {
        let sleep_ms = leaf.report.sleep_ms()?;
        let slept_ms = self.last_contact(leaf).as_millis() as u64;
        Some((
            sleep_ms.cast_signed() - slept_ms.cast_signed(),
            slept_ms > sleep_ms + sleep_grace_ms(sleep_ms),
        ))
    }

    /// Returns whether a leaf has hung up until its next sync, and is not overdue.
    pub(crate) fn is_asleep(&self, leaf: &KnownLeaf) -> bool {
        self.due(leaf).is_some_and(|(_, is_overdue)| !is_overdue)
    }

    /// Orders the keys of one name: the key that counts has the least value. Of those that are connected, it has connected last.
    pub(crate) fn absence(&self, leaf: Option<&KnownLeaf>) -> (bool, Duration) {
        let Some(leaf) = leaf else { return (true, Duration::MAX) };
        let is_connected = self.is_connected(leaf);
        // The last contacts of two connected keys would take turns.
        match leaf
            .report
            .details
            .as_ref()
            .and_then(|details| details.sessions.first())
            .filter(|_| is_connected)
        {
            Some(session) => (false, Duration::from_millis(self.now_ms.saturating_sub(session.began_ms))),
            None => (!is_connected, self.last_contact(leaf)),
        }
    }
}

/// Returns how full a disk is without the node's files. The forecast covers those, and knows which of them a leaf may drop.
fn percent_without_files(health: &LeafHealth) -> Option<u8> {
    SpaceUse::new(health.disk.bytes.saturating_sub(health.files.bytes), health.disk.bytes_max).percent()
}

/// Returns the kinds of the reported problems that need nobody. `ttls` are those of all collections, in milliseconds.
fn harmless_kinds(
    list: &MemberList,
    leaf: &LeafStatus,
    report: &LeafReport,
    ttls: &[(String, u64)],
) -> Vec<String> {
    // A leaf connects in time for its own writes. But no hub can wake it for a document that expires while it sleeps.
    let can_miss_documents = || {
        let of_group = list.group_of(leaf.key).map(|(_, group)| group.rights(&leaf.name));
        let rights = of_group.as_ref().or_else(|| list.invitation(leaf.key).map(MemberRecord::rights));
        rights.zip(sync_interval(list, leaf, Some(report))).is_some_and(|(rights, interval)| {
            let mut short =
                ttls.iter().filter(|(_, ttl_ms)| is_ttl_short(*ttl_ms, interval.as_millis() as u64));
            short.any(|(name, _)| rights.may_read(name) && !rights.may_write(name))
        })
    };
    let is_harmless = |kind: &&String| match kind.as_str() {
        DeviceProblem::EXPIRED_WRITES => report.health().is_some_and(|it| it.are_expired_writes_replaced),
        DeviceProblem::SHORT_TTL => !can_miss_documents(),
        _ => false,
    };
    leaf.problem_kinds.iter().filter(is_harmless).cloned().collect()
}

/// Returns the invitation of each leaf that is not revoked, ordered by key.
pub(crate) fn invited_leaves(list: &MemberList) -> impl Iterator<Item = &MemberRecord> {
    let mut last = None;
    let leaves = list.records().filter(|it| it.kind() == MemberKind::Invited && it.rights().is_leaf());
    // Two secrets can have signed one key.
    leaves.filter(move |it| !list.is_revoked(it.key()) && last.replace(it.key()) != Some(it.key()))
}

/// Returns the leaves of an earlier secret whose names are neither invited again nor revoked.
pub(super) fn former_leaves<'a>(
    list: &'a MemberList,
    known: &'a KnownFleet,
) -> impl Iterator<Item = &'a LeafReport> {
    // The lookup by key is much faster, and suffices for nearly all.
    known.reports().filter(|report| list.invitation(report.key).is_none() && !list.has_name(&report.name))
}

/// A device in the fleet, as reported by the last hub that was in contact with it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeafStatus {
    /// The name of the device.
    pub name: NodeName,
    /// The endpoint id of the device.
    pub key: EndpointId,
    /// The host name that the device reports, which is not verified. It is `None` until the device has
    /// reported one.
    pub host: Option<String>,
    /// The address from which the device last connected. It is `None` if the device used a relay, or the
    /// caller is not an admin.
    pub address: Option<IpAddr>,
    /// The device's group. For a pending device, this is the group of its enrollment line.
    pub group: Option<NodeName>,
    /// Why the device is waiting for approval, or `None` for a member. Only the hubs that a pending device
    /// has contacted list it.
    pub pending: Option<PendingReason>,
    /// How long the device has been asking this hub to enroll it, or `None` for a member. The count starts
    /// over when the hub restarts.
    pub pending_for: Option<Duration>,
    /// The device's hub, or `None` if it has never connected.
    pub hub: Option<NodeName>,
    /// Whether the device is connected to that hub.
    pub is_connected: bool,
    /// How long that connection has lasted. `None` if it is not connected.
    pub connected_for: Option<Duration>,
    /// Whether the device is connected, and the device and its hub each have everything that they may receive
    /// from the other.
    pub is_in_sync: bool,
    /// Whether a hub is still waiting for one of the device's files. [`LeafStatus::is_in_sync`] covers only
    /// documents.
    pub has_missing_files: bool,
    /// How long the device's files have been missing continuously. A period without contact counts as an hour
    /// at most.
    pub files_missing_for: Option<Duration>,
    /// Whether the device has disconnected until its next sync, and is not overdue.
    pub is_asleep: bool,
    /// When the next sync is or was due. It is `None` unless the device ended its last connection in order to
    /// sleep.
    pub due_at: Option<SystemTime>,
    /// How long ago the hub last heard from the device. This can be up to a minute even while the device is
    /// connected.
    pub last_contact: Option<Duration>,
    /// How long the device's group allows it to be silent. It is `None` if the device has no group, or the
    /// group uses the default of four days.
    pub silence_limit: Option<Duration>,
    /// How long ago the device was last in sync.
    pub last_in_sync: Option<Duration>,
    /// Number of documents in transit, in both directions. For a device that is off, this is the number that
    /// this hub has waiting for it.
    pub documents_waiting: u64,
    /// Number of documents that are missing or older on the hub, and that the device cannot send. It is
    /// `None` until both have compared their documents.
    pub ahead: Option<u64>,
    /// Up to 16 settings that the device has, but the hubs have lost. The device holds back its documents in
    /// the affected collections.
    pub lost_settings: Vec<RequiredSetting>,
    /// Bytes that the hub has sent over the last connection, in UDP datagrams.
    pub bytes_sent: u64,
    /// Bytes that the hub has received over the last connection, in UDP datagrams.
    pub bytes_received: u64,
    /// The data that the device has sent and received, by its own count as of its last report. It is `None`
    /// until the device has reported it.
    pub data_usage: Option<DataUsage>,
    /// The monthly data budget of its group, in bytes.
    pub data_budget: Option<u64>,
    /// The version of the device's software.
    pub version: Option<String>,
    /// The features that the device reports, as words that follow its version number.
    pub features: Vec<String>,
    /// The device's system clock minus the hub's, in seconds.
    pub clock_ahead_secs: Option<i64>,
    /// How long that clock had been wrong at the last contact. `None` if it was right.
    pub clock_wrong_for: Option<Duration>,
    /// The conditions that need an operator's attention.
    pub warnings: Vec<LeafWarning>,
    /// Up to 16 collections in which the device has writes that it can no longer deliver.
    pub stranded: Vec<StrandedWrites>,
    /// The [kinds](crate::DeviceProblem::kind) of problems that the device last reported.
    pub problem_kinds: Vec<String>,
    /// The kinds in `problem_kinds` that need no attention, such as expired writes that newer writes have
    /// replaced.
    pub harmless_problem_kinds: Vec<String>,
    /// How full the device's disk or store was at the last contact, whichever was fuller, from 0 to 100.
    pub used_percent: Option<u8>,
    /// How full the device's disk was, not counting the node's blobs, from 0 to 100.
    pub disk_percent_without_files: Option<u8>,
    /// The resource that the device expects to run out of first. It is `None` unless the device and its hub
    /// run version 0.7 or later.
    pub space_forecast: Option<SpaceForecast>,
    /// Whether the device is not connected to any hub, and this hub rejected its last attempt to connect.
    pub is_refused: bool,
    /// Whether another hub has heard from the device since this hub rejected it.
    pub has_found_other_hub: bool,
    /// Whether another key with the same name has connected more recently. Deliveries and metrics then use
    /// that key, but this key can still sync.
    pub is_inactive_key: bool,
}

/// The state of a device in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeafState {
    /// The device is connected and in sync.
    InSync,
    /// The device is connected, and documents are in transit.
    Syncing,
    /// The device is connected, but a collection does not sync because the hubs have lost one of its
    /// settings.
    Paused,
    /// The device is not connected, and is either not asleep or overdue for its sync.
    Off,
    /// The device has never connected.
    Invited,
    /// The device has asked to enroll, and is waiting for an admin's approval.
    Pending,
    /// The device has disconnected until its next sync, and is not overdue.
    Asleep,
}

impl LeafState {
    /// All states.
    pub const ALL: &[Self] =
        &[Self::InSync, Self::Syncing, Self::Paused, Self::Off, Self::Invited, Self::Pending, Self::Asleep];

    /// Returns the name used in the HTTP API and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InSync => "in_sync",
            Self::Syncing => "syncing",
            Self::Paused => "paused",
            Self::Off => "off",
            Self::Invited => "invited",
            Self::Pending => "pending",
            Self::Asleep => "asleep",
        }
    }
}

impl LeafStatus {
    /// Returns whether the device is in sync, and all its files have arrived.
    #[must_use]
    pub fn is_up_to_date(&self) -> bool {
        self.state() == LeafState::InSync && !self.has_missing_files
    }

    /// Returns the state of the device in one word.
    #[must_use]
    pub fn state(&self) -> LeafState {
        match (self.is_connected, self.is_in_sync) {
            _ if self.pending.is_some() => LeafState::Pending,
            _ if self.hub.is_none() => LeafState::Invited,
            (false, _) if self.is_asleep => LeafState::Asleep,
            (false, _) => LeafState::Off,
            _ if !self.lost_settings.is_empty() => LeafState::Paused,
            (_, false) => LeafState::Syncing,
            _ => LeafState::InSync,
        }
    }
}

impl Node {
    /// Returns the leaves that are connected to this node. [`Node::peers`] does not include them.
    #[must_use]
    pub fn leaves(&self) -> Vec<PeerStatus> {
        let connected = self.shared.fleet.borrow().connected.clone();
        let mut views = Vec::from_iter(connected.iter().map(|(_, view)| &**view));
        views.sort_by_key(|view| view.conn);
        views.into_iter().map(|view| self.peer_status(view)).collect()
    }

    /// Returns whether a key is that of a leaf.
    #[doc(hidden)]
    #[must_use]
    pub fn is_leaf_key(&self, key: EndpointId) -> bool {
        self.member_list().invitation(key).is_some_and(|record| record.rights().is_leaf())
    }

    /// Returns whether this node has the secret, and a leaf is invited.
    #[doc(hidden)]
    #[must_use]
    pub fn is_hub(&self) -> bool {
        self.can_invite() && invited_leaves(&self.member_list()).next().is_some()
    }

    /// Checks whether the caller can see the names and states of devices.
    ///
    /// # Errors
    /// Fails if the caller is neither an admin nor has the permission `read=_fleet`, or its name is blocked.
    pub fn check_fleet(&self) -> Result<(), Denial> {
        match self.check_admin() {
            Err(Denial::Admin) if self.principal().is_none_or(|it| !it.rights().can_see_fleet()) => {
                Err(Denial::Fleet)
            }
            // An empty node does not know yet who is blocked.
            Err(Denial::Admin) => self.has_settings().then_some(()).ok_or(Denial::Starting),
            other => other,
        }
    }

    /// Returns all leaves that are not revoked, and the pending devices, sorted by name. All hubs list the
    /// same leaves, and other nodes return an empty list.
    ///
    /// For each device that is off, this reads the store to count the documents that are waiting for it. If
    /// there may be many, call this on a thread that is allowed to block.
    #[must_use]
    pub fn fleet(&self) -> Vec<LeafStatus> {
        let mut fleet = self.reported_fleet();
        self.add_waiting(&mut fleet);
        fleet
    }

    /// Makes some leaves of [`Node::reported_fleet`] what [`Node::fleet`] returns.
    #[doc(hidden)]
    pub fn add_waiting(&self, fleet: &mut [LeafStatus]) {
        // If the store fails, the numbers of the last contact stay.
        let all = self.count_waiting(fleet).unwrap_or_default();
        let now_ms = self.now_ms().unsigned_abs();
        for leaf in fleet.iter_mut().filter(|leaf| !leaf.is_connected) {
            let Some(Some(waiting)) = all.get(&leaf.key) else { continue };
            leaf.documents_waiting = waiting.count;
            // A hub takes a dead device for in sync until it notices the silence.
            let waited =
                Duration::from_millis(waiting.since_ms.map_or(0, |at_ms| now_ms.saturating_sub(at_ms)));
            leaf.last_in_sync = leaf.last_in_sync.map(|age| age.max(waited));
        }
    }

    fn count_waiting(&self, fleet: &[LeafStatus]) -> Option<WaitingByLeaf> {
        let view = self.shared.fleet.borrow().clone();
        let list = self.member_list();
        let off = BTreeSet::from_iter(fleet.iter().filter(|leaf| !leaf.is_connected).map(|leaf| leaf.key));
        let off =
            Vec::from_iter(off.into_iter().filter_map(|key| Some((key, list.invitation(key)?.rights()))));
        if off.is_empty() {
            return None;
        }
        let mut last = view.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let begun = Instant::now();
        last.take_if(|(_, until)| begun >= *until);
        if let Some((waiting, _)) =
            last.as_ref().filter(|(it, _)| off.iter().all(|(key, _)| it.contains_key(key)))
        {
            return Some(waiting.clone());
        }
        let counted = view.known.waiting(&*self.shared.store().ok()?, &off).ok()?;
        let waiting = WaitingByLeaf::from_iter(off.iter().map(|(key, _)| (*key, counted.get(key).copied())));
        let took = begun.elapsed();
        if took > QUICK_COUNT {
            // Two clients can look at different leaves.
            last.get_or_insert((WaitingByLeaf::new(), begun + took * COUNT_REUSE_FACTOR)).0.extend(&waiting);
        }
        Some(waiting)
    }

    /// Returns the leaves with documents that any hub has made wait, also those that are off.
    pub(crate) fn waiting_leaves(&self) -> Vec<NodeName> {
        let list = self.member_list();
        let known = self.shared.fleet.borrow().known.clone();
        // The report of a key that a new secret has replaced never changes again, and nobody can revoke it.
        let invited = invited_leaves(&list).filter_map(|record| known.report(record.key()));
        let listed = invited.chain(former_leaves(&list, &known));
        listed.filter(|it| it.warnings.do_documents_wait()).map(|it| it.name.clone()).collect()
    }

    /// Returns the age of a time on the engine's clock.
    pub(super) fn time_since(&self, at_ms: u64) -> Duration {
        self.uptime().saturating_sub(Duration::from_millis(at_ms))
    }

    pub(crate) fn fleet_moment(&self) -> FleetMoment {
        let topology = self.topology();
        let others = topology.nodes.iter().filter(|node| node.state == NodeState::Reachable && !node.is_self);
        let starts =
            others.map(|node| (node.name.clone(), self.wall_clock_ms(node.started_ms - START_ERROR_MS_MAX)));
        FleetMoment {
            now_ms: self.now_ms().unsigned_abs(),
            uptime_ms: self.uptime().as_millis() as u64,
            starts: starts.collect(),
        }
    }

    /// Works like [`Node::fleet`], but does not count what waits for devices that are off.
    #[doc(hidden)]
    #[must_use]
    pub fn reported_fleet(&self) -> Vec<LeafStatus> {
        if !self.can_invite() {
            return Vec::new();
        }
        let list = self.member_list();
        let known = self.shared.fleet.borrow().known.clone();
        let moment = self.fleet_moment();
        // The report of a device that is off can be older than the remedy.
        let mut lost = BTreeSet::from_iter(known.reports().flat_map(|report| &report.lost_settings));
        lost.retain(|setting| self.lacks_trace(setting));
        // An address tells where a driver is, which the right to see the fleet does not.
        let sees_addresses = self.check_admin().is_ok();
        let awaited = self.shared.blob_store.as_ref().and_then(BlobStore::devices_with_missing_files);
        let has_missing_files = |report: &LeafReport| match &awaited {
            Some(devices) if devices.contains_key(&report.name) => true,
            // This hub's own report can be a second behind.
            Some(_) if report.hub == self.shared.name => false,
            _ => report.warnings.are_files_missing(),
        };
        let budgets = BTreeMap::from_iter(list.groups().map(|it| (&it.name, list.data_budget(&it.name))));
        let limits = BTreeMap::from_iter(list.groups().map(|it| (&it.name, list.silence_limit(&it.name))));
        let ttls = self.shared.changes.ttls();
        let row = |name: &NodeName, key| {
            let leaf = known.leaf(key);
            let report = leaf.map(|leaf| &leaf.report);
            let is_connected = leaf.is_some_and(|leaf| moment.is_connected(leaf));
            let mut version = report.into_iter().flat_map(|report| report.version.as_str().split('+'));
            let reported = report.into_iter().flat_map(|report| &report.lost_settings);
            let health = report.and_then(LeafReport::health);
            let refusal_age =
                known.refusal(key).filter(|_| !is_connected).map(|it| self.time_since(it.at_ms));
            let last_contact = leaf.map(|leaf| moment.last_contact(leaf));
            let mut row = LeafStatus {
                name: name.clone(),
                key,
                host: health.and_then(|it| it.host.as_ref()).map(|host| host.as_str().to_owned()),
                address: report.and_then(LeafReport::address).filter(|_| sees_addresses),
                group: list.place(key).map(|place| place.group.clone()),
                pending: None,
                pending_for: None,
                hub: report.map(|report| report.hub.clone()),
                is_connected,
                connected_for: report
                    .filter(|_| is_connected)
                    .and_then(|report| report.details.as_ref()?.sessions.first())
                    .map(|session| Duration::from_millis(moment.now_ms.saturating_sub(session.began_ms))),
                is_in_sync: is_connected && report.is_some_and(|report| report.is_in_sync),
                has_missing_files: report.is_some_and(has_missing_files),
                files_missing_for: report
                    .filter(|it| has_missing_files(it))
                    .and_then(LeafReport::missing_files_ms)
                    .map(Duration::from_millis),
                is_asleep: leaf.is_some_and(|leaf| moment.is_asleep(leaf)),
                due_at: leaf.and_then(|leaf| moment.due(leaf)).map(|(in_ms, _)| {
                    SystemTime::UNIX_EPOCH + Duration::from_millis(moment.now_ms.saturating_add_signed(in_ms))
                }),
                last_contact,
                silence_limit: list.place(key).and_then(|place| *limits.get(&place.group)?),
                last_in_sync: leaf
                    .filter(|it| it.report.in_sync_ms > 0)
                    .map(|it| moment.age(it, it.report.in_sync_ms)),
                documents_waiting: report.map_or(0, |report| report.waiting_count),
                ahead: report.and_then(|report| report.ahead).map(|ahead| ahead.count),
                lost_settings: reported.filter(|setting| lost.contains(setting)).cloned().collect(),
                bytes_sent: report.map_or(0, |report| report.sent_bytes),
                bytes_received: report.map_or(0, |report| report.received_bytes),
                // A leaf that reports has used some data, so a count of zero is from before its first dial.
                data_usage: health
                    .and_then(|it| it.usage)
                    .filter(|usage| usage.month.total() > 0)
                    .map(|usage| usage.at(moment.now_ms)),
                data_budget: list.place(key).and_then(|place| *budgets.get(&place.group)?),
                version: version.next().filter(|version| !version.is_empty()).map(str::to_owned),
                features: version.map(str::to_owned).collect(),
                clock_ahead_secs: report.and_then(|report| report.clock_ahead_secs),
                clock_wrong_for: report.and_then(LeafReport::wrong_clock_ms).map(Duration::from_millis),
                warnings: report.into_iter().flat_map(|report| report.warnings.iter()).collect(),
                stranded: health.map(|it| it.stranded.clone()).unwrap_or_default(),
                problem_kinds: health.iter().flat_map(|it| &it.problems).map(|it| it.kind.clone()).collect(),
                harmless_problem_kinds: Vec::new(),
                used_percent: health.and_then(|it| it.disk.percent().max(it.store.percent())),
                disk_percent_without_files: health.and_then(percent_without_files),
                space_forecast: health.and_then(|it| it.forecast.clone()),
                is_refused: refusal_age.is_some(),
                has_found_other_hub: last_contact
                    .zip(refusal_age)
                    .is_some_and(|(contact, refusal)| contact < refusal),
                is_inactive_key: false,
            };
            if known.needs_upgrade(key) && !row.warnings.contains(&LeafWarning::NeedsUpgrade) {
                row.warnings.push(LeafWarning::NeedsUpgrade);
            }
            if let Some(report) = report {
                row.harmless_problem_kinds = harmless_kinds(&list, &row, report, &ttls);
            }
            row
        };
        // The list and the reports are ordered by key. In the order of names, most lookups of a large fleet would miss the CPU's cache.
        let mut fleet = Vec::with_capacity(invited_leaves(&list).count());
        for record in invited_leaves(&list) {
            let mut leaf = row(record.name(), record.key());
            leaf.warnings.extend(list.renewal_warnings(leaf.key));
            fleet.push(leaf);
        }
        for report in former_leaves(&list, &known) {
            let mut leaf = row(&report.name, report.key);
            leaf.warnings.push(LeafWarning::NeedsInvitation);
            fleet.push(leaf);
        }
        fleet.sort_by_cached_key(|leaf| leaf.name.clone());
        for keys in fleet.chunk_by_mut(|one, other| one.name == other.name).filter(|keys| keys.len() > 1) {
            let active = keys.iter().map(|leaf| leaf.key).min_by_key(|key| moment.absence(known.leaf(*key)));
            for leaf in keys.iter_mut().filter(|leaf| Some(leaf.key) != active) {
                // Only the key that counts needs a renewal.
                if list.invitation(leaf.key).is_some() {
                    *leaf = row(&leaf.name, leaf.key);
                }
                leaf.is_inactive_key = true;
            }
        }
        // Anyone can claim a name, so a pending device is never one of the keys of a member.
        fleet.extend(self.waiting_devices(&list).into_iter().map(|(device, visits)| LeafStatus {
            host: device.host.as_ref().map(|host| host.as_str().to_owned()),
            address: visits.address.filter(|_| sees_addresses),
            group: Some(device.group.clone()),
            pending: Some(device.reason),
            pending_for: Some(self.time_since(visits.first_ms)),
            ..row(&device.name, device.key)
        }));
        fleet.sort_by(|one, other| one.name.cmp(&other.name));
        fleet
    }
}
