//! Metrics in the text formats of Prometheus and OpenMetrics. All values are read when they are scraped.

mod usage;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{
    BlobCounts, BlobRisks, ClockStatus, LeafState, LeafStatus, LeafWarning, Node, NodeState, PeerState,
    PeerStatus, Status, Topology,
};
use prometheus_client::encoding::{EncodeLabelSet, prometheus_text, text as open_metrics};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};

use crate::error::ApiError;
use crate::routes::fleet::attention;
use crate::state::AppState;

const OPEN_METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Maximum number of peers with metrics of their own. Connected peers come first.
const PEERS_COUNT_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerLabel {
    peer: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ViolationLabel {
    violation: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CheckLabel {
    check: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabel {
    state: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WarningLabel {
    warning: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DeviceLabel {
    device: String,
}

/// What devices are counted by.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FleetLabels {
    state: &'static str,
    /// Empty for devices without a group.
    group: String,
}

/// Most groups that a metric names. The smaller ones count as [`OTHER_GROUPS`].
const GROUPS_COUNT_MAX: usize = 50;
/// No group can have this name.
const OTHER_GROUPS: &str = "*";

/// Most devices that a metric names. Each is a series of its own.
const DEVICES_COUNT_MAX: usize = 100;

/// Returns metrics for Prometheus.
///
/// They are in the classic text format, unless the `Accept` header prefers `application/openmetrics-text`.
#[utoipa::path(
    get, path = "/metrics", tag = "Status", operation_id = "get_metrics",
    responses((status = 200, description = "The metrics",
        content((String = prometheus_text::CONTENT_TYPE), (String = OPEN_METRICS_TYPE)))),
)]
pub(crate) async fn metrics(State(app): State<AppState>, headers: HeaderMap) -> Result<Response, ApiError> {
    let (node, (refused, admin_changes)) = (app.node.clone(), app.auth.audit.counts());
    let documents: u64 = node.collections().await?.iter().filter_map(|found| found.count).sum();
    let mut all = Registry::default();
    if let Some(bytes) = resident_bytes() {
        let memory = ConstGauge::new(bytes as i64);
        all.register_with_unit("process_resident_memory", "Memory of the process", Unit::Bytes, memory);
    }
    let registry = all.sub_registry_with_prefix("peat");
    let status = node.status();
    about_node(&node, &status, registry.sub_registry_with_prefix("node"));
    let store = registry.sub_registry_with_prefix("store");
    store.register("documents", "Documents in the store", ConstGauge::new(documents as i64));
    let changes = ConstCounter::new(node.changes().await?.count());
    store.register("changes", "Changes since the store was created", changes);
    // A program can serve a handle with limited rights.
    if node.check_admin().is_ok() {
        super::space::register(&node.space().await?, app.auth.trusts_with_metrics(&headers), registry);
    }
    peers(&status, registry.sub_registry_with_prefix("peer"));
    clock(&node.clock(), &status, registry.sub_registry_with_prefix("clock"));
    let quarantined = ConstGauge::new(status.quarantined.len() as i64);
    registry.register("documents_quarantined", "Documents that this node refuses from peers", quarantined);
    let help = "Writes that this node has dropped, because they build on an erased history";
    registry.register("writes_dropped", help, ConstCounter::new(node.dropped_writes().count));
    let help = "Writes of this leaf that have expired before a hub got them";
    registry.register("writes_expired", help, ConstCounter::new(node.expired_writes_count()));
    fleet(&node, &status, registry);
    formation(&node.topology(), registry.sub_registry_with_prefix("formation"));

    let blob = registry.sub_registry_with_prefix("blob");
    blobs(&node.blobs().counts(), super::blobs::upload_bytes(&node), blob);
    // `/ready` reports a store that cannot be read.
    if let Ok(risks) = node.blob_risks().await {
        blob_risks(&risks, blob);
    }
    let dropped = ConstCounter::new(app.about.log.dropped_count());
    registry.register("log_lines_dropped", "Lines of the log that standard output did not take", dropped);
    let http = registry.sub_registry_with_prefix("http");
    http.register("refused", "Requests without a valid token or right", ConstCounter::new(refused));
    http.register("admin_changes", "Changes of settings by admins", ConstCounter::new(admin_changes));

    let mut text = String::new();
    // Writing to a string cannot fail.
    let (_, content_type) = match wants_open_metrics(&headers) {
        true => (open_metrics::encode(&mut text, &all), OPEN_METRICS_TYPE),
        false => (prometheus_text::encode(&mut text, &all), prometheus_text::CONTENT_TYPE),
    };
    Ok(([(header::CONTENT_TYPE, content_type), (header::VARY, "accept")], text).into_response())
}

/// Returns whether `Accept` names OpenMetrics, with at least the weight of the classic format.
fn wants_open_metrics(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let accept = lines.collect::<Vec<_>>().join(",").to_ascii_lowercase();
    let weight = |wanted: &str| {
        let weights = accept.split(',').filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            let is_wanted = parts.next() == Some(wanted);
            is_wanted.then(|| parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
        });
        weights.fold(0.0, f32::max)
    };
    let open_metrics = weight("application/openmetrics-text");
    open_metrics > 0.0 && open_metrics >= weight("text/plain")
}

fn about_node(node: &Node, status: &Status, registry: &mut Registry) {
    let labels = vec![
        ("node_id", node.name().to_string()),
        ("endpoint_id", node.endpoint_id().to_string()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
    ];
    registry.register("build", "The node and its version", Info::new(labels));
    let uptime = ConstGauge::new(node.uptime().as_secs_f64());
    registry.register_with_unit("uptime", "Time since the start", Unit::Seconds, uptime);
    let checks = Family::<CheckLabel, Gauge>::default();
    for check in &status.checks {
        checks.get_or_create(&CheckLabel { check: check.name.as_str() }).set(check.ok.into());
    }
    registry.register("ready_check", "Readiness checks: 1 if the check passes, else 0", checks);
}

fn clock(clock: &ClockStatus, status: &Status, registry: &mut Registry) {
    let differences = status.peers.iter().filter_map(|peer| peer.clock_ahead_secs).chain([clock.offset_secs]);
    let largest = ConstGauge::new(differences.map(i64::saturating_abs).max().unwrap_or_default());
    let help = "Largest difference between the system clock and that of a peer, or the time of the node";
    registry.register_with_unit("difference", help, Unit::Seconds, largest);
    let help = "Time that the node uses minus its system clock";
    registry.register_with_unit("offset", help, Unit::Seconds, ConstGauge::new(clock.offset_secs));
    let help = "Forward jump or downtime for which expired documents stay in the store";
    let unconfirmed = ConstGauge::new(clock.unconfirmed.as_secs() as i64);
    registry.register_with_unit("unconfirmed", help, Unit::Seconds, unconfirmed);
}

fn fleet(node: &Node, status: &Status, registry: &mut Registry) {
    let own = status.peers.iter().filter_map(|peer| peer.ahead).max().unwrap_or_default();
    let fleet = node.reported_fleet();
    let count = fleet.iter().filter_map(|leaf| leaf.ahead).fold(own, u64::saturating_add);
    let help = "Documents by which this leaf is ahead of its hub; at a hub, the sum of all leaves";
    registry.register("documents_ahead", help, ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX)));
    let warnings = Family::<WarningLabel, Gauge>::default();
    for warning in LeafWarning::ALL {
        let count = fleet.iter().filter(|leaf| leaf.warnings.contains(warning)).count();
        warnings.get_or_create(&WarningLabel { warning: warning.as_str() }).set(count as i64);
    }
    registry.register("fleet_warnings", "At a hub: devices with each warning of the fleet view", warnings);
    let over_share = fleet.iter().filter(|leaf| leaf.warnings.contains(&LeafWarning::OverShare));
    let over_share = by_device(over_share.map(|leaf| (leaf, 1)));
    registry.register("fleet_over_share", "At a hub: 1 for each device that is over its share", over_share);
    if let Some(own) = node.data_usage() {
        usage::own(own, registry);
    }
    usage::fleet(&fleet, registry);
    devices(fleet, registry);
}

/// Counts each name once, so that the old key of a working device raises no alert.
fn devices(mut fleet: Vec<LeafStatus>, registry: &mut Registry) {
    fleet.retain(|leaf| !leaf.is_inactive_key);
    let counts = Family::<FleetLabels, Gauge>::default();
    let mut sizes = BTreeMap::<&str, usize>::new();
    for group in fleet.iter().filter_map(|leaf| leaf.group.as_ref()) {
        *sizes.entry(group.as_str()).or_default() += 1;
    }
    let mut named = Vec::from_iter(sizes.keys().copied());
    named.sort_by_key(|group| Reverse(sizes.get(group)));
    named.truncate(GROUPS_COUNT_MAX);
    named.push("");
    let labels =
        |state: LeafState, group: &str| FleetLabels { state: state.as_str(), group: group.to_owned() };
    for group in &named {
        LeafState::ALL.iter().for_each(|state| _ = counts.get_or_create(&labels(*state, group)).set(0));
    }
    for leaf in &fleet {
        let group = leaf.group.as_ref().map_or("", |group| group.as_str());
        counts
            .get_or_create(&labels(leaf.state(), if named.contains(&group) { group } else { OTHER_GROUPS }))
            .inc();
    }
    registry.register("fleet_devices", "At a hub: devices by state and group", counts);
    let needy = fleet.iter().filter(|leaf| attention::reasons(leaf).next().is_some());
    let help = "On a hub: 1 for each device that needs attention";
    registry.register("fleet_attention", help, by_device(needy.map(|leaf| (leaf, 1))));
    fleet.retain(|leaf| leaf.state() == LeafState::Off);
    let silent_secs = |leaf: &LeafStatus| leaf.last_contact.unwrap_or_default().as_secs();
    // By the time alone, a hundred parked trucks would displace a freezer that is beyond its short limit.
    let used_part = |leaf: &LeafStatus| {
        leaf.last_contact.unwrap_or_default().div_duration_f64(attention::silence_limit(leaf))
    };
    fleet.sort_by(|one, other| used_part(other).total_cmp(&used_part(one)));
    fleet.truncate(DEVICES_COUNT_MAX);
    let help = "At a hub: time since the last contact, for the devices that have been off longest for their silence limit";
    let silent = by_device(fleet.iter().map(|leaf| (leaf, silent_secs(leaf))));
    registry.register_with_unit("fleet_silent", help, Unit::Seconds, silent);
    let help = "On a hub: the silence limit of those devices, if their group has set one";
    let limits = by_device(fleet.iter().filter_map(|leaf| Some((leaf, leaf.silence_limit?.as_secs()))));
    registry.register_with_unit("fleet_silence_limit", help, Unit::Seconds, limits);
}

/// Returns a series for each of the first devices.
fn by_device<'a>(values: impl Iterator<Item = (&'a LeafStatus, u64)>) -> Family<DeviceLabel, Gauge> {
    let gauges = Family::<DeviceLabel, Gauge>::default();
    // Without a series, a healthy fleet would look like a missing metric.
    gauges.get_or_create(&DeviceLabel { device: String::new() }).set(0);
    for (leaf, value) in values.take(DEVICES_COUNT_MAX) {
        gauges.get_or_create(&DeviceLabel { device: leaf.name.to_string() }).set(value as i64);
    }
    gauges
}

fn formation(topology: &Topology, registry: &mut Registry) {
    let states = Family::<StateLabel, Gauge>::default();
    for state in [NodeState::Reachable, NodeState::Unreachable, NodeState::Left] {
        let count = topology.nodes.iter().filter(|node| node.state == state).count();
        states.get_or_create(&StateLabel { state: state.as_str() }).set(count as i64);
    }
    registry.register("nodes", "Known nodes of the formation by state, with this node", states);
}

fn peers(status: &Status, registry: &mut Registry) {
    let states = Family::<StateLabel, Gauge>::default();
    for state in
        [PeerState::Connected, PeerState::Dialing, PeerState::Waiting, PeerState::Idle, PeerState::Lost]
    {
        let count = status.peers.iter().filter(|peer| peer.state == state).count();
        states.get_or_create(&StateLabel { state: state.as_str() }).set(count as i64);
    }
    registry.register("count", "Known peers by state", states);

    let connected = Family::<PeerLabel, Gauge>::default();
    let in_sync = Family::<PeerLabel, Gauge>::default();
    let to_send = Family::<PeerLabel, Gauge>::default();
    let to_apply = Family::<PeerLabel, Gauge>::default();
    let rtt = Family::<PeerLabel, Gauge<f64, std::sync::atomic::AtomicU64>>::default();
    let loss = Family::<PeerLabel, Gauge<f64, std::sync::atomic::AtomicU64>>::default();
    let silent = Family::<PeerLabel, Gauge>::default();
    let mut order: Vec<&PeerStatus> = status.peers.iter().collect();
    order.sort_by_key(|peer| !peer.is_connected());
    for peer in order.into_iter().take(PEERS_COUNT_MAX) {
        let label = PeerLabel { peer: peer.display_name() };
        connected.get_or_create(&label).set(peer.is_connected().into());
        silent.get_or_create(&label).set(peer.silent.is_some().into());
        in_sync.get_or_create(&label).set(peer.is_in_sync().into());
        to_send.get_or_create(&label).set(peer.documents_to_send as i64);
        to_apply.get_or_create(&label).set(peer.documents_to_apply as i64);
        if let Some(path) = &peer.path {
            rtt.get_or_create(&label).set(path.measure.rtt_us as f64 / 1_000_000.0);
            loss.get_or_create(&label).set(f64::from(path.measure.loss_per_mille) / 1_000.0);
        }
    }
    registry.register("connected", "Whether the peer is connected", connected);
    registry.register("in_sync", "Whether the peer and this node have the same documents", in_sync);
    registry.register("documents_to_send", "Documents waiting to be sent to the peer", to_send);
    registry.register("documents_to_apply", "Changes of the peer that are not on disk yet", to_apply);
    registry.register_with_unit("round_trip", "Round-trip time to the peer", Unit::Seconds, rtt);
    registry.register_with_unit("loss", "Share of lost packets", Unit::Ratios, loss);
    registry.register("silent", "Whether the peer is connected, but no packet arrives", silent);
    let violations = Family::<ViolationLabel, Counter>::default();
    for (violation, count) in &status.violations {
        violations.get_or_create(&ViolationLabel { violation: violation.as_str() }).inc_by(*count);
    }
    registry.register("violations", "Connections closed because the peer violated the protocol", violations);
}

/// Returns the resident memory of this process, on Linux.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

fn blob_risks(risks: &BlobRisks, registry: &mut Registry) {
    let help = "Referenced blobs that this node lacks, and wants or cannot get from a connected peer";
    registry.register("missing", help, ConstGauge::new(risks.missing_count as i64));
    let help = "Referenced blobs that no other node is known to have";
    registry.register("only_here", help, ConstGauge::new(risks.only_here_count as i64));
}

fn blobs(counts: &BlobCounts, upload_bytes: u64, registry: &mut Registry) {
    let gauge = |number: u64| ConstGauge::new(i64::try_from(number).unwrap_or(i64::MAX));
    registry.register("blobs", "Blobs on this node, with partial ones", gauge(counts.blobs));
    registry.register_with_unit("stored", "Disk space of all blobs", Unit::Bytes, gauge(counts.bytes));
    if let Some(max) = counts.bytes_max {
        let help = "Limit for the disk space of all blobs (PEAT_BLOB_MAX_BYTES)";
        registry.register_with_unit("stored_max", help, Unit::Bytes, gauge(max));
    }
    let help = "Space of unfinished uploads: the parts of idle ones, and the whole size of running ones";
    registry.register_with_unit("unfinished_uploads", help, Unit::Bytes, gauge(upload_bytes));
    registry.register("fetches", "Running and waiting fetches", gauge(counts.fetches));
    registry.register("corrupt", "Blobs that are corrupt on the disk of this node", gauge(counts.corrupt));
    let repaired = ConstCounter::new(counts.repaired);
    registry.register("repaired", "Corrupt blobs that were repaired with data from a peer", repaired);
    let gc_deleted = ConstCounter::new(counts.gc_deleted);
    registry.register("gc_deleted", "Blobs deleted by garbage collection", gc_deleted);
    let gc_deleted = ConstCounter::new(counts.gc_deleted_bytes);
    registry.register_with_unit("gc_deleted", "Bytes deleted by garbage collection", Unit::Bytes, gc_deleted);
    let sent = ConstCounter::new(counts.sent_bytes);
    registry.register_with_unit("sent", "Bytes of blobs sent to peers", Unit::Bytes, sent);
    let received = ConstCounter::new(counts.received_bytes);
    registry.register_with_unit("received", "Bytes of blobs received from peers", Unit::Bytes, received);
}
