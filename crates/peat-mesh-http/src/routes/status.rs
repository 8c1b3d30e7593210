//! Routes for the state of the node, of its peers and of the formation.

use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{EndpointId, Node, PeerStatus, SyncError};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::delivery::DeliveryParams;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::json;
use crate::request::{DocumentInPath, NodeKey, Params, number, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// How long a reconciliation with all peers can take if the client does not ask to wait, in milliseconds.
const LOOK_MS: u64 = 1_000;
/// On a slow link, that look lasts this many round trips instead. A probe that is already on its way must be answered first.
const LOOK_ROUND_TRIPS: f64 = 2.5;
/// Longest time that a client can wait until nodes are in sync, in milliseconds.
const WAIT_MS_MAX: u64 = 300_000;

/// Reports whether the node needs a restart.
#[utoipa::path(
    get, path = "/api/v1/health", tag = "Status", operation_id = "get_health",
    params(("starting" = Option<String>, Query, pattern = "^ok$", description = "With `ok`, a node that is slow to start responds \
        with 200 as long as it makes progress. Use this for probes that would otherwise kill the node.")),
    responses(
        (status = 200, description = "The node works", body = json::Health),
        (status = 503, description = "The node needs a restart, or is still starting", body = json::Health),
    ),
)]
pub(crate) async fn health(State(node): State<Node>) -> Response {
    let reason = node.stalled();
    let (code, status) = match reason {
        None => (StatusCode::OK, "healthy"),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "unhealthy"),
    };
    (code, Json(json::Health { status, node_id: node.name().as_str(), reason })).into_response()
}

/// Reports whether clients can rely on the node now.
#[utoipa::path(
    get, path = "/api/v1/ready", tag = "Status", operation_id = "get_ready",
    responses(
        (status = 200, description = "All checks pass", body = json::Ready),
        (status = 503, description = "A check fails", body = json::Ready),
    ),
)]
pub(crate) async fn ready(State(node): State<Node>) -> Response {
    let checks = node.checks();
    let ready = checks.iter().all(|check| check.ok);
    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let checks = checks.into_iter().map(json::Check::from).collect();
    let (relay_problem, identity_problem) = (node.relay_problem(), node.identity_problem());
    (
        code,
        Json(json::Ready { ready, node_id: node.name().as_str(), checks, relay_problem, identity_problem }),
    )
        .into_response()
}

/// Returns the name, keys and addresses of this node.
#[utoipa::path(
    get, path = "/api/v1/node", tag = "Status", operation_id = "get_node",
    responses((status = 200, description = "This node", body = json::NodeInfo)),
)]
pub(crate) async fn node(State(node): State<Node>) -> Response {
    Json(json::NodeInfo::new(&node)).into_response()
}

/// Whether this node connects to its peers.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Network, example = json!({"online": false}))]
struct NetworkSwitch {
    online: bool,
}

/// Disconnects this node from all peers, or reconnects it.
///
/// An offline node accepts reads and writes as usual, and everything is merged later. A node always starts
/// online.
#[utoipa::path(
    put, path = "/api/v1/network", tag = "Status", operation_id = "put_network", request_body = NetworkSwitch,
    responses((status = 200, description = "This node", body = json::NodeInfo), Fails<408, 413, 415>),
)]
pub(crate) async fn network(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let NetworkSwitch { online } = read_json(&app, &headers, body, r#"{"online":false}"#).await?;
    app.node.set_online(online);
    Ok(Json(json::NodeInfo::new(&app.node)).into_response())
}

/// Lists all known peers, and the leaves that are connected to this node.
#[utoipa::path(
    get, path = "/api/v1/peers", tag = "Status", operation_id = "list_peers",
    responses((status = 200, description = "All peers", body = json::Peers)),
)]
pub(crate) async fn peers(Caller(node): Caller) -> Response {
    let peers: Vec<_> = node.peers().into_iter().chain(node.leaves()).map(json::Peer::new).collect();
    Json(json::Peers { count: peers.len(), peers }).into_response()
}

/// Returns a peer, by its name or endpoint id.
#[utoipa::path(
    get, path = "/api/v1/peers/{*id}", tag = "Status", operation_id = "get_peer", params(NodeKey),
    responses((status = 200, description = "The peer", body = json::Peer), Fails<404>),
)]
pub(crate) async fn peer(Caller(node): Caller, NodeKey(id): NodeKey) -> Result<Json<json::Peer>, ApiError> {
    let by_endpoint: Option<EndpointId> = id.parse().ok();
    let is_meant = |peer: &PeerStatus| {
        let name = peer.name.as_ref().map(|name| name.as_str());
        name == Some(id.as_str()) || by_endpoint == Some(peer.endpoint_id)
    };
    match node.peers().into_iter().chain(node.leaves()).find(is_meant) {
        Some(peer) => Ok(Json(json::Peer::new(peer))),
        None => Err(ApiError::NoPeer { id }),
    }
}

/// Makes this node forget a peer that is gone permanently, by its name or endpoint id.
///
/// The peer no longer keeps this node from being in sync. It is not revoked, so it can connect again.
#[utoipa::path(
    delete, path = "/api/v1/peers/{*id}", tag = "Status", operation_id = "forget_peer", params(NodeKey),
    responses((status = 204, description = "This node has forgotten the peer"), Fails<404, 409, 507>),
)]
pub(crate) async fn forget(Caller(node): Caller, NodeKey(id): NodeKey) -> Result<StatusCode, ApiError> {
    node.forget_peer(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns all nodes of the formation, as seen from this node.
#[utoipa::path(
    get, path = "/api/v1/topology", tag = "Status", operation_id = "get_topology",
    responses((status = 200, description = "All nodes and their connections", body = json::Topology)),
)]
pub(crate) async fn topology(Caller(node): Caller) -> Response {
    Json(json::Topology::new(&node)).into_response()
}

/// Reports whether this node is in sync with its peers, and if not, why.
#[utoipa::path(
    get, path = "/api/v1/sync", tag = "Status", operation_id = "get_sync", params(WaitParams),
    responses(
        (status = 200, description = "The state of all peers", body = json::Sync),
        (status = 504, description = "The nodes are not in sync after `wait_ms`, or blobs of this leaf are pending", body = json::Sync),
    ),
)]
pub(crate) async fn sync(app: AppState, params: Params) -> Result<Response, ApiError> {
    let [wait_ms] = params.only(["wait_ms"])?;
    let wait = WaitParams::new(&app.node, wait_ms)?;
    // Only a client that asks for it waits until a lost peer is back.
    let peers = app.node.peers();
    let has_peers = !peers.is_empty() || !app.node.absent_peers().is_empty();
    let is_cut_off = has_peers && !peers.iter().any(PeerStatus::is_connected);
    let timeout = if is_cut_off && !wait.is_requested { Duration::ZERO } else { wait.timeout };
    let waited = match wait.is_requested {
        true => app.wait(app.node.wait_delivered(timeout)).await?,
        false => app.wait(app.node.look_for_sync(timeout)).await?,
    };
    let is_late = wait.is_requested && waited.is_err();
    let status = match waited {
        Ok(status) | Err(SyncError::Late(status)) => status,
        Err(SyncError::Stopped) => return Err(ApiError::Stopping),
        Err(other) => return Err(ApiError::unknown(&other)),
    };
    let waited_ms = wait.waited_ms();
    let body = json::Sync::new(&app.node, status, app.node.blob_risks().await.ok(), waited_ms, is_late);
    Ok((wait_status(is_late), Json(body)).into_response())
}

/// Reports which nodes have the current version of a document, even if it is deleted.
#[utoipa::path(
    get, path = "/api/v1/documents/{collection}/{id}/sync", tag = "Status", operation_id = "get_replicas",
    params(DocumentInPath, WaitParams, DeliveryParams),
    responses(
        (status = 200, description = "The nodes that have the document", body = json::Replicas),
        (status = 504, description = "A connected peer, or `device`, does not have the document after `wait_ms`",
            body = json::Replicas),
        Fails<404, 422, 500>,
    ),
)]
pub(crate) async fn replicas(
    app: AppState,
    DocumentInPath(doc): DocumentInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [wait_ms, devices @ ..] = params.only(["wait_ms", "device", "state", "limit", "after"])?;
    let wait = WaitParams::new(&app.node, wait_ms)?;
    let devices = DeliveryParams::new(&app.node, devices)?;
    let awaited = devices.device.as_ref().filter(|_| wait.is_requested);
    let for_peers = awaited.map_or(wait.timeout, |_| wait.timeout.min(look(&app.node)));
    let collection = app.node.collection::<serde_json::Value>(doc.collection())?;
    let Some(found) = app.wait(collection.find_replicas(doc.key(), for_peers, wait.is_requested)).await??
    else {
        return Err(ApiError::NoDocument { doc });
    };
    let for_device = awaited.map_or(Duration::ZERO, |_| wait.timeout.saturating_sub(wait.started.elapsed()));
    let delivery = app.wait(devices.find(&app.node, &doc, for_device)).await??;
    let is_peer_late = wait.is_requested && awaited.is_none() && !found.all_connected_have;
    let mut body = json::Replicas::new(&app.node, &doc, found, wait.waited_ms(), is_peer_late);
    body.delivery = delivery.as_ref().map(|delivery| devices.page(&app.node, delivery));
    let late_device = awaited.filter(|_| delivery.is_none_or(|delivery| delivery.delivered == 0));
    if let Some(device) = late_device {
        body.set_undelivered(device.as_str());
    }
    Ok((wait_status(is_peer_late || late_device.is_some()), Json(body)).into_response())
}

/// Returns how long a request waits for the peers if its client has not asked to wait.
fn look(node: &Node) -> Duration {
    Duration::from_millis(LOOK_MS).max(node.round_trip().mul_f64(LOOK_ROUND_TRIPS))
}

fn wait_status(is_late: bool) -> StatusCode {
    if is_late { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::OK }
}

/// How long a client waits: `?wait_ms=`.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
struct WaitParams {
    /// Wait up to this many milliseconds until all connected peers are in sync, or have the document.
    #[param(rename = "wait_ms", value_type = Option<u64>, maximum = 300000, example = 0)]
    timeout: Duration,
    #[param(ignore)]
    is_requested: bool,
    #[param(ignore)]
    started: Instant,
}

impl WaitParams {
    fn new(node: &Node, wait_ms: Option<String>) -> Result<Self, ApiError> {
        let wait_ms = wait_ms.map(|text| number("wait_ms", &text, 0, WAIT_MS_MAX)).transpose()?;
        Ok(Self {
            timeout: wait_ms.map_or_else(|| look(node), Duration::from_millis),
            is_requested: wait_ms.is_some(),
            started: Instant::now(),
        })
    }

    fn waited_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
