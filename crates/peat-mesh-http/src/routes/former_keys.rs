//! Routes for the public keys of former secrets, which verify purge markers: list them, adopt those of a backup, and remove them.

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::for_http::{AuthorityKey, KeyStanding};
use peat_mesh_runtime::{MemberError, SignError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::request::{Params, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Most keys that one backup can name.
const ADOPTED_COUNT_MAX: usize = 1024;

/// Public keys in hex. The first 6 digits of a key are the id of its secret.
#[derive(Serialize, ToSchema)]
struct ListedFormerKeys {
    /// Whether this node has the formation secret.
    can_sign: bool,
    /// The keys of the secrets that this node has now.
    present: Vec<String>,
    /// The keys of former secrets whose purge markers this node accepts.
    former: Vec<String>,
    /// The keys whose markers this node will never accept again.
    removed: Vec<String>,
}

/// The keys that a backup names.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"trusted": [], "removed": []}))]
struct KeysToAdopt {
    /// The current and former keys of the node that made the backup.
    trusted: Vec<String>,
    removed: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct AdoptedKeys {
    /// Whether this node contains nothing but settings. A node adopts keys only if it is empty and has the
    /// secret.
    empty: bool,
    /// The keys whose markers this node accepts from now on.
    adopted: Vec<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"keys": []}))]
struct KeysToRemove {
    /// Whole keys, as `GET /former-keys` lists them.
    keys: Vec<String>,
}

fn parse(keys: &[String], standing: KeyStanding) -> Result<Vec<(AuthorityKey, KeyStanding)>, ApiError> {
    let entries: Option<_> = keys.iter().map(|key| Some((AuthorityKey::parse(key)?, standing))).collect();
    entries.ok_or_else(|| ApiError::Malformed("a key is incomplete or was changed".to_owned()))
}

async fn listed(app: &AppState) -> Result<ListedFormerKeys, ApiError> {
    let entries = app.node.former_keys().await?;
    let with =
        |wanted| entries.iter().filter(|(_, it)| *it == wanted).map(|(key, _)| key.to_string()).collect();
    Ok(ListedFormerKeys {
        can_sign: app.node.can_invite(),
        present: app.node.present_keys().iter().map(ToString::to_string).collect(),
        former: with(KeyStanding::Trusted),
        removed: with(KeyStanding::Removed),
    })
}

/// Lists the keys with which this node verifies purge markers.
#[utoipa::path(
    get, path = "/api/v1/former-keys", tag = "Access", operation_id = "list_former_keys",
    responses((status = 200, description = "The keys", body = ListedFormerKeys)),
)]
pub(crate) async fn list(app: AppState, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    Ok(Json(listed(&app).await?).into_response())
}

/// Adopts the keys that a backup names, if this node is an empty hub. On any other node, this has no effect.
#[utoipa::path(
    post, path = "/api/v1/former-keys/adopt", tag = "Access", operation_id = "adopt_former_keys", request_body = KeysToAdopt,
    responses((status = 200, description = "What the node has adopted", body = AdoptedKeys), Fails<408, 413, 415, 507>),
)]
pub(crate) async fn adopt(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let KeysToAdopt { trusted, removed } = read_json(&app, &headers, body, "keys").await?;
    if trusted.len() + removed.len() > ADOPTED_COUNT_MAX {
        return Err(ApiError::Malformed(format!("a backup can name at most {ADOPTED_COUNT_MAX} keys")));
    }
    let entries = [parse(&trusted, KeyStanding::Trusted)?, parse(&removed, KeyStanding::Removed)?].concat();
    let mut answer = AdoptedKeys { empty: app.node.is_empty_hub().await?, adopted: Vec::new() };
    if answer.empty {
        let before = listed(&app).await?.former;
        app.node.add_former_keys(entries).await?;
        answer.adopted = listed(&app).await?.former.into_iter().filter(|key| !before.contains(key)).collect();
    }
    Ok(Json(answer).into_response())
}

/// Permanently removes keys of former secrets from all nodes. Markers that a node already has remain in
/// effect.
#[utoipa::path(
    post, path = "/api/v1/former-keys/remove", tag = "Access", operation_id = "remove_former_keys", request_body = KeysToRemove,
    responses((status = 200, description = "The keys afterwards", body = ListedFormerKeys), Fails<408, 409, 413, 415, 507>),
)]
pub(crate) async fn remove(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let KeysToRemove { keys } = read_json(&app, &headers, body, "keys").await?;
    if !app.node.can_invite() {
        return Err(MemberError::Sign(SignError::NoSecret).into());
    }
    let known = listed(&app).await?;
    if let Some(other) = keys.iter().find(|key| !known.former.contains(key) && !known.removed.contains(key)) {
        return Err(ApiError::Malformed(format!("{other:.6} is not the key of a former secret")));
    }
    app.node.add_former_keys(parse(&keys, KeyStanding::Removed)?).await?;
    Ok(Json(listed(&app).await?).into_response())
}
