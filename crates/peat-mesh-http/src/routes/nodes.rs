//! The route that shows every client which nodes are reachable. Addresses, keys and versions are for admins, in `/topology`.

use axum::Json;
use axum::response::{IntoResponse, Response};
use peat_mesh_core::document::print_moment;
use peat_mesh_runtime::NodeView;
use serde::Serialize;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::Params;

#[derive(Serialize, ToSchema)]
struct ListedNode {
    node_id: String,
    is_self: bool,
    /// `reachable`, `unreachable` or `left`.
    state: &'static str,
    /// When the node entered this state.
    since: String,
}

#[derive(Serialize, ToSchema)]
struct NodeList {
    nodes: Vec<ListedNode>,
}

/// Lists the nodes of the formation, and whether this node reaches them. The client does not have to be an
/// admin.
#[utoipa::path(
    get, path = "/api/v1/nodes", tag = "Status", operation_id = "list_nodes",
    responses((status = 200, description = "All nodes", body = NodeList)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let listed = |view: &NodeView| ListedNode {
        node_id: view.name.to_string(),
        is_self: view.is_self,
        state: view.state.as_str(),
        since: print_moment(node.wall_clock_ms(view.since_ms)),
    };
    let nodes = node.topology().nodes.iter().map(listed).collect();
    Ok(Json(NodeList { nodes }).into_response())
}
