//! The route that lets a client with an offline copy notice that it has reached another formation.
//!
//! A formation has no id, because its secret, its nodes and its data can each be replaced. So a node lists what it knows, and the
//! client compares that with what earlier nodes have listed.

use axum::Json;
use axum::extract::State;
use data_encoding::HEXLOWER;
use peat_mesh_runtime::Node;
use peat_mesh_runtime::for_http::AuthorityKey;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::Params;

/// The start of the text that is hashed for a fingerprint. Clients store fingerprints, so it must never change.
const FINGERPRINT_START: &str = "peat-mesh formation 1 ";
/// The length of a fingerprint, in bytes.
const FINGERPRINT_BYTES: usize = 8;

/// What a node knows about its formation.
#[derive(Serialize, ToSchema)]
pub(crate) struct FormationSigns {
    /// A fingerprint of the public key of each current and former secret. Empty for a client without a token.
    #[schema(example = json!(["5d1c0f3a9b7e2c44"]))]
    fingerprints: Vec<String>,
    /// Whether this node joined with an invitation. Such a node may not know the secrets from before it joined.
    invited: bool,
    /// The names of this node and of the nodes that it knows.
    nodes: Vec<String>,
}

fn fingerprint(key: AuthorityKey) -> String {
    HEXLOWER.encode(&Sha256::digest(format!("{FINGERPRINT_START}{key}"))[..FINGERPRINT_BYTES])
}

/// Returns details by which a client can recognize this formation. The client does not have to be an admin.
///
/// Two nodes that share a fingerprint belong to the same formation. Nodes that share none can still belong
/// together, for example if one of them got a new disk after the secret was changed.
#[utoipa::path(
    get, path = "/api/v1/formation", tag = "Status", operation_id = "get_formation",
    responses((status = 200, description = "The signs", body = FormationSigns)),
)]
pub(crate) async fn signs(
    State(node): State<Node>,
    Caller(caller): Caller,
    params: Params,
) -> Result<Json<FormationSigns>, ApiError> {
    let [] = params.only([])?;
    let is_visitor = caller.principal().is_some_and(|principal| principal.name().is_none());
    let mut keys = Vec::new();
    if !is_visitor {
        keys.extend(node.present_keys());
        // The key of a stolen secret counts, too: it verifies nothing any more, but it was this formation's.
        keys.extend(node.former_keys().await?.into_iter().map(|(key, _)| key));
    }
    Ok(Json(FormationSigns {
        fingerprints: keys.into_iter().map(fingerprint).collect(),
        invited: !node.can_invite(),
        nodes: node.topology().nodes.iter().map(|view| view.name.to_string()).collect(),
    }))
}
