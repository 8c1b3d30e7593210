//! The JSON of sync status and replicas.

use std::time::Duration;

use peat_mesh_core::document::print_moment;
use peat_mesh_runtime::for_http::count;
use peat_mesh_runtime::{
    BlobRisk, BlobRisks, ClockStatus, DocId, Lag, Node, PeerState, PeerStatus, Quarantined, Reconciliation,
    ReplicaState, SyncStatus, UndeliveredBlobs,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::absent_peers::{self, AbsentPeer};
use super::delivery::StrandedCollection;
use super::dropped::DroppedWrites;
use super::peers::{FarLoad, distance};
use super::sleep::SyncSchedule;
use super::usage::UsedData;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Sync {
    /// Whether this node and all connected peers have the same documents. False if the node should have a peer, and none is
    /// connected.
    in_sync: bool,
    /// The result in one sentence.
    summary: String,
    node_id: String,
    as_of: String,
    /// Number of documents and tombstones on this node. Null if a write is hanging.
    documents: Option<u64>,
    /// Number of connected peers.
    connected: usize,
    /// Present only on a leaf with a sync interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<SyncSchedule>,
    /// The data usage of the current day (UTC). Present only on a leaf.
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_today: Option<UsedData>,
    /// The data usage of the current calendar month (UTC). Present only on a leaf.
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_month: Option<UsedData>,
    /// Number of documents that are missing or older on this leaf's hub, and that the leaf cannot send.
    /// Present only after a comparison with the connected hub. Does not affect `in_sync`.
    #[serde(skip_serializing_if = "Option::is_none")]
    ahead: Option<u64>,
    /// The writes that this node has dropped because of an erasure. Present only if there are any. Does not
    /// affect `in_sync`.
    #[serde(skip_serializing_if = "Option::is_none")]
    dropped_writes: Option<DroppedWrites>,
    /// Number of documents that this leaf has written since its first start, and that expired before a hub
    /// received them. Present only if there are any. Does not affect `in_sync`.
    #[serde(skip_serializing_if = "Option::is_none")]
    expired_writes: Option<u64>,
    /// Writes that this leaf can no longer deliver. Present only if there are some. Does not affect
    /// `in_sync`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    stranded: Vec<StrandedCollection>,
    peers: Vec<PeerSync>,
    /// The expected peers that are not connected. Unlike `peers`, this includes those from before the last restart.
    absent_peers: Vec<AbsentPeer>,
    quarantined: Vec<QuarantinedDocument>,
    /// The blobs that are missing here, or that exist only here. Null if the store cannot be read. Does not
    /// affect `in_sync`.
    blobs: Option<BlobRisksJson>,
    /// The blobs that no hub is known to have. Present only on a leaf that may write. Does not affect
    /// `in_sync`.
    #[serde(skip_serializing_if = "Option::is_none")]
    undelivered_blobs: Option<UndeliveredBlobsJson>,
    /// Present only while a clock is wrong by over a minute. Does not affect `in_sync`.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock: Option<WrongClock>,
    waited_ms: u64,
    /// Whether this node's files may still contain erased content, which the next compaction removes. Does
    /// not affect `in_sync`.
    scrub_pending: bool,
    #[serde(flatten)]
    #[schema(value_type = Timeout)]
    error: Option<Timeout>,
}

/// The time that this node uses while its clock or that of a peer is wrong.
#[derive(Debug, Serialize, ToSchema)]
struct WrongClock {
    warning: String,
    /// Where the time comes from: `system`, `peers`, or `stored` if the node has to rely on the last time
    /// that it stored.
    source: &'static str,
    /// The time of this node minus its system clock.
    offset_secs: i64,
}

impl WrongClock {
    fn new(clock: ClockStatus, peers: &[PeerStatus]) -> Option<Self> {
        Some(Self {
            warning: clock.warning(peers)?,
            source: clock.source.as_str(),
            offset_secs: clock.offset_secs,
        })
    }
}

/// Referenced blobs that this node is missing, or that would be lost if this node were lost. Each list
/// contains the first 100, sorted by hash.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BlobRisks)]
struct BlobRisksJson {
    /// Blobs that are not on this node, although its policy wants them here or no connected peer is known to have them.
    missing_count: u64,
    missing: Vec<BlobRiskJson>,
    /// Blobs on this node that no other node is known to have.
    only_here_count: u64,
    only_here: Vec<BlobRiskJson>,
}

/// The numbers of blobs on this leaf that no hub is known to have.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = UndeliveredBlobs)]
struct UndeliveredBlobsJson {
    /// Blobs that the hub is going to fetch, or that the leaf has not offered yet. `wait_ms` waits for them.
    pending: u64,
    /// Blobs that the hub cannot store, usually for lack of space.
    refused: u64,
    /// Blobs that no document of the hub references.
    unwanted: u64,
}

impl From<UndeliveredBlobs> for UndeliveredBlobsJson {
    fn from(UndeliveredBlobs { pending, refused, unwanted, .. }: UndeliveredBlobs) -> Self {
        Self { pending, refused, unwanted }
    }
}

/// A blob, and one of the documents that reference it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BlobRisk)]
struct BlobRiskJson {
    hash: String,
    collection: String,
    id: String,
    reason: String,
}

impl From<BlobRisks> for BlobRisksJson {
    fn from(BlobRisks { missing_count, missing, only_here_count, only_here, .. }: BlobRisks) -> Self {
        let one = |BlobRisk { hash, doc, reason, .. }| BlobRiskJson {
            hash: hash.to_string(),
            collection: doc.collection().to_owned(),
            id: doc.key().to_owned(),
            reason,
        };
        let [missing, only_here] = [missing, only_here].map(|list| list.into_iter().map(one).collect());
        Self { missing_count, missing, only_here_count, only_here }
    }
}

/// The additional fields of a response after a timeout.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Timeout {
    #[schema(required = false)]
    error: String,
    #[schema(required = false)]
    status: u16,
}

impl Timeout {
    pub(super) fn new(error: String) -> Self {
        Self { error, status: 504 }
    }
}

/// A document that this node rejects from a peer.
#[derive(Debug, Serialize, ToSchema)]
struct QuarantinedDocument {
    collection: String,
    id: String,
    peer: String,
    reason: String,
    since: String,
    last: String,
    times: u64,
    bytes: u64,
}

/// The sync status of a peer.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PeerSync)]
struct PeerSync {
    name: String,
    endpoint_id: String,
    state: &'static str,
    since_secs: u64,
    in_sync: bool,
    /// Why the peer is not in sync.
    reason: Option<String>,
    last_in_sync_secs: Option<u64>,
    /// The last reconciliation that found both nodes equal.
    last_reconciliation: Option<Run>,
    /// The running reconciliation.
    reconciliation: Option<Run>,
    documents_to_send: u64,
    bytes_to_send: u64,
    documents_to_receive: u64,
    documents_to_apply: u64,
    /// Always 0. The field remains for programs written for version 0.7.
    documents_without_rules: u64,
    /// Documents by which this leaf is ahead of the peer. Present only for a connected hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    ahead: Option<u64>,
    /// `near` or `far`. Null if the peer is not connected.
    distance: Option<&'static str>,
    /// Null unless the peer is far.
    link: Option<FarLoad>,
    /// The peer's system clock minus this node's. Present only if they differ by more than a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_ahead_secs: Option<i64>,
    last_error: Option<String>,
    next_dial_ms: Option<u64>,
}

/// A run of the comparison that finds out which documents differ.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Reconciliation)]
struct Run {
    at: String,
    duration_ms: u64,
    /// Number of responses of the peer.
    rounds: u32,
    bytes_sent: u64,
    bytes_received: u64,
}

impl Run {
    fn new(node: &Node, run: &Reconciliation) -> Self {
        Self {
            at: time(node, run.started),
            duration_ms: run.duration.as_millis() as u64,
            rounds: run.rounds,
            bytes_sent: run.bytes_sent,
            bytes_received: run.bytes_received,
        }
    }
}

/// Returns the time of day at which something happened.
fn time(node: &Node, ago: Duration) -> String {
    let now_ms = node.wall_clock_ms(node.uptime().as_millis() as i64);
    print_moment(now_ms.saturating_sub(ago.as_millis() as i64))
}

/// Returns why a peer is not in sync. A scope is named, because it can be the cause.
fn reason(peer: &PeerStatus) -> Option<String> {
    let lag = peer.lag.as_ref()?;
    Some(match &peer.scope {
        Some(scope) if peer.is_connected() => {
            format!("{lag}; only some collections sync with this peer ({scope})")
        }
        _ => lag.to_string(),
    })
}

impl PeerSync {
    fn new(node: &Node, peer: &PeerStatus) -> Self {
        Self {
            name: peer.display_name(),
            endpoint_id: peer.endpoint_id.to_string(),
            state: peer.state.as_str(),
            since_secs: peer.state_time.as_secs(),
            in_sync: peer.is_in_sync(),
            reason: reason(peer),
            last_in_sync_secs: peer.last_in_sync.map(|time| time.as_secs()),
            last_reconciliation: peer.last_reconciliation.as_ref().map(|run| Run::new(node, run)),
            reconciliation: peer.reconciliation.as_ref().map(|run| Run::new(node, run)),
            documents_to_send: peer.documents_to_send,
            bytes_to_send: peer.bytes_to_send,
            documents_to_receive: peer.documents_to_receive,
            documents_to_apply: peer.documents_to_apply,
            documents_without_rules: 0,
            ahead: peer.ahead,
            distance: distance(peer.distance),
            link: peer.load.map(FarLoad::new),
            clock_ahead_secs: peer.clock_ahead_secs.filter(|secs| ClockStatus::is_wrong(*secs)),
            last_error: peer.last_error.clone(),
            next_dial_ms: peer.next_dial.map(|time| time.as_millis() as u64),
        }
    }
}

impl Sync {
    /// Creates the response. `is_late`: whether the client waited for sync until the timeout.
    pub(crate) fn new(
        node: &Node,
        status: SyncStatus,
        blobs: Option<BlobRisks>,
        waited_ms: u64,
        is_late: bool,
    ) -> Self {
        let undelivered = node.undelivered_blobs();
        let schedule = SyncSchedule::of(node);
        let is_asleep = schedule.as_ref().is_some_and(|it| it.asleep) && status.documents.is_some();
        let asleep = status
            .peers
            .iter()
            .filter_map(|peer| peer.lag.as_ref())
            .find(|lag| matches!(lag, Lag::Asleep { .. }));
        let mut summary =
            asleep.filter(|_| is_asleep).map_or_else(|| summary(&status, node.is_hub()), Lag::to_string);
        let unfinished = schedule.as_ref().and_then(|it| it.unfinished.as_ref()).filter(|_| is_asleep);
        summary.extend(unfinished.map(|cause| format!("; its last sync is unfinished: {cause}")));
        let UndeliveredBlobs { pending, refused, .. } = undelivered.unwrap_or_default();
        if pending > 0 {
            summary.push_str(&format!("; {} not delivered yet", count(pending, "blob")));
        }
        if refused > 0 {
            summary.push_str(&format!("; the hub cannot store {}", count(refused, "blob")));
        }
        let ahead = status.peers.iter().filter_map(|peer| peer.ahead).max();
        if let Some(ahead @ 1..) = ahead {
            summary.push_str(&format!("; ahead of the hub by {}", count(ahead, "document")));
        }
        let stranded = node.stranded_writes();
        summary.extend(stranded.iter().map(|writes| format!("; {writes}")));
        let expired_writes = Some(node.expired_writes_count()).filter(|count| *count > 0);
        summary.extend(expired_writes.map(|it| format!("; so far, {} expired unsent", count(it, "write"))));
        if node.has_lost_folder() {
            "not in sync, because this node has lost its data folder".clone_into(&mut summary);
        }
        let failure = if status.is_in_sync { "blobs not delivered" } else { "not in sync" };
        let late = || Timeout::new(format!("{failure} after {waited_ms} ms: {summary}"));
        let quarantined = node.quarantined();
        let usage = node.data_usage();
        Self {
            error: is_late.then(late),
            in_sync: status.is_in_sync,
            node_id: node.name().to_string(),
            as_of: time(node, Duration::ZERO),
            documents: status.documents,
            ahead,
            schedule,
            usage_today: usage.and_then(|it| it.today).map(Into::into),
            usage_month: usage.and_then(|it| it.month).map(Into::into),
            connected: status.peers.iter().filter(|peer| peer.is_connected()).count(),
            peers: status.peers.iter().map(|peer| PeerSync::new(node, peer)).collect(),
            absent_peers: status.absent_peers.iter().map(AbsentPeer::new).collect(),
            dropped_writes: DroppedWrites::of(node),
            expired_writes,
            stranded: stranded.into_iter().map(Into::into).collect(),
            quarantined: quarantined.iter().map(|one| QuarantinedDocument::new(node, one)).collect(),
            blobs: blobs.map(Into::into),
            undelivered_blobs: undelivered.map(Into::into),
            clock: WrongClock::new(node.clock(), &status.peers),
            scrub_pending: node.is_scrub_pending(),
            waited_ms,
            summary,
        }
    }
}

impl QuarantinedDocument {
    fn new(node: &Node, quarantined: &Quarantined) -> Self {
        let time = |since_start_ms: u64| print_moment(node.wall_clock_ms(since_start_ms as i64));
        Self {
            collection: quarantined.document.collection().to_owned(),
            id: quarantined.document.key().to_owned(),
            peer: quarantined.peer.to_string(),
            reason: quarantined.reason.clone(),
            since: time(quarantined.since_ms),
            last: time(quarantined.last_ms),
            times: quarantined.times,
            bytes: quarantined.bytes,
        }
    }
}

fn summary(status: &SyncStatus, is_hub: bool) -> String {
    let connected = status.peers.iter().filter(|peer| peer.is_connected()).count() as u64;
    let behind: Vec<_> =
        status.peers.iter().filter(|peer| peer.is_connected() && !peer.is_in_sync()).collect();
    // An idle peer gets its changes from other nodes.
    let is_away =
        |peer: &&PeerStatus| !peer.is_connected() && peer.state != PeerState::Idle && !peer.has_left;
    let away: Vec<_> = status.peers.iter().filter(is_away).collect();
    let mut summary = match (status.is_in_sync, connected) {
        _ if status.documents.is_none() => {
            "the store of this node is stuck in a write, so check its disk; the status of the peers may be \
             out of date"
                .to_owned()
        }
        _ if let Some(check) = &status.unfinished_start => {
            format!("this new node is not ready yet: {}", check.detail)
        }
        (true, 0) if status.peers.is_empty() && is_hub => "this node is the only hub of its fleet".to_owned(),
        (true, 0) if status.peers.is_empty() => "no peer is known".to_owned(),
        (true, 0) => "all other pods have left".to_owned(),
        (_, 0) if status.peers.is_empty() && status.absent_peers.is_empty() => {
            "no peer is known, and discovery has not finished".to_owned()
        }
        (_, 0) => "no peer is connected".to_owned(),
        (true, _) => format!("in sync with {}", count(connected, "connected peer")),
        (false, _) => match &behind[..] {
            [] => format!("{} in sync a moment ago", count(connected, "connected peer")),
            [one] => format!("not in sync with {}", described(one)),
            many => {
                format!("not in sync with {} of {connected} connected peers: {}", many.len(), listed(many))
            }
        },
    };
    match &away[..] {
        [] => {}
        [one] => summary.push_str(&format!("; {}", described(one))),
        many => summary.push_str(&format!("; {} peers not connected: {}", many.len(), listed(many))),
    }
    summary.extend((connected == 0).then(|| absent_peers::advice(status)));
    summary
}

fn described(peer: &PeerStatus) -> String {
    format!("{}: {}", peer.display_name(), reason(peer).unwrap_or_default())
}

fn listed(peers: &[&PeerStatus]) -> String {
    names(&peers.iter().map(|peer| peer.display_name()).collect::<Vec<_>>())
}

/// Returns the first names of a list, and how many more there are.
pub(super) fn names(names: &[String]) -> String {
    const NAMES_MAX: usize = 5;
    let more = names.len().saturating_sub(NAMES_MAX);
    let first = names[..names.len() - more].join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

/// The nodes that have the current version of a document.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Replicas {
    collection: String,
    id: String,
    version: String,
    deleted: bool,
    all_connected_have: bool,
    /// Names of the nodes that have this version.
    replicas: Vec<String>,
    peers: Vec<PeerReplica>,
    /// The blobs of the document. Does not affect `all_connected_have`. Null if the store cannot be read.
    blobs: Option<BlobRisksJson>,
    /// The delivery status on the leaves, which the other fields do not cover. Present only on a hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delivery: Option<super::Delivery>,
    waited_ms: u64,
    #[serde(flatten)]
    #[schema(value_type = Timeout)]
    error: Option<Timeout>,
}

#[derive(Debug, Serialize, ToSchema)]
struct PeerReplica {
    name: String,
    /// Whether the peer has this version. Null if the peer was not asked.
    has_document: Option<bool>,
    reason: Option<String>,
}

impl PeerReplica {
    fn new(peer: &PeerStatus, state: ReplicaState) -> Self {
        let lag = || reason(peer).map_or_else(String::new, |reason| format!(": {reason}"));
        let (has_document, reason) = match state {
            ReplicaState::Yes => (Some(true), None),
            ReplicaState::NotYet => {
                (Some(false), Some(format!("the peer has not confirmed this version{}", lag())))
            }
            ReplicaState::OutOfScope => {
                let scope = peer.scope.as_deref().unwrap_or("limited");
                (None, Some(format!("the collection does not sync with this peer ({scope})")))
            }
            ReplicaState::TooManyHeads => {
                let reason = "the document has too many parallel edits to ask for this version; the next write merges them";
                (None, Some(reason.to_owned()))
            }
            _ => (None, reason(peer)),
        };
        Self { name: peer.display_name(), has_document, reason }
    }
}

impl Replicas {
    /// Reports that the wait for a device has timed out.
    pub(crate) fn set_undelivered(&mut self, device: &str) {
        let Self { collection, id, waited_ms, .. } = self;
        let text =
            format!("{device} has not confirmed {collection}/{id} with all its files after {waited_ms} ms");
        self.error = Some(Timeout::new(text));
    }

    pub(crate) fn new(
        node: &Node,
        doc: &DocId,
        found: peat_mesh_runtime::Replicas,
        waited_ms: u64,
        is_late: bool,
    ) -> Self {
        let peers: Vec<_> = found.peers.iter().map(|(peer, state)| PeerReplica::new(peer, *state)).collect();
        let with = |has_document| {
            let peers = peers.iter().filter(move |peer| peer.has_document == Some(has_document));
            peers.map(|peer| peer.name.clone())
        };
        let late = || {
            let missing = names(&with(false).collect::<Vec<_>>());
            if missing.is_empty() && !found.peers.iter().any(|(peer, _)| peer.is_connected()) {
                return Timeout::new(format!(
                    "no peer is connected after {waited_ms} ms, so none has confirmed {doc}"
                ));
            }
            Timeout::new(format!("not every connected peer has {doc} after {waited_ms} ms: {missing}"))
        };
        Self {
            error: is_late.then(late),
            collection: doc.collection().to_owned(),
            id: doc.key().to_owned(),
            version: found.version.to_string(),
            deleted: found.is_deleted,
            all_connected_have: found.all_connected_have,
            replicas: std::iter::once(node.name().to_string()).chain(with(true)).collect(),
            blobs: found.blobs.map(Into::into),
            delivery: None,
            waited_ms,
            peers,
        }
    }
}
