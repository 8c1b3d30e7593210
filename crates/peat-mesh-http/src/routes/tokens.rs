//! Routes for tokens: create, list and revoke.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{Token, TokenRecord};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{Params, path, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// A token to create.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "dashboard", "rights": "read=tracks,orders", "expires_secs": 2592000}))]
struct NewToken {
    /// 1 to 64 letters, digits and `-`, `_`, `.`. Rules know it as `auth.name`.
    name: String,
    /// What the token allows: `read=tracks,orders write=notes`, or `admin`. `*` stands for any characters.
    rights: String,
    /// Rules know them as `auth.roles`.
    #[serde(default)]
    roles: Vec<String>,
    /// Seconds until the token expires. The default is never.
    expires_secs: Option<u64>,
    /// Lets the holder renew the token at `/login/extend`, up to this many seconds from now. Each renewal lasts `expires_secs`, or
    /// 30 days without it. The default is no renewal.
    renew_for_secs: Option<u64>,
}

/// A new token. Only the token string grants access, and nodes do not store it.
#[derive(Serialize, ToSchema)]
struct CreatedToken {
    name: String,
    /// The string to send in the `Authorization: Bearer` header.
    token: String,
}

/// A token in a list.
#[derive(Serialize, ToSchema)]
struct ListedToken {
    name: String,
    rights: String,
    roles: Vec<String>,
    /// When the token was created, in seconds since 1970.
    created: u64,
    /// When the token expires, in seconds since 1970. For a renewable token, this is its renewal limit. Null
    /// if the token does not expire.
    expires: Option<u64>,
    /// Whether the token is renewed as long as it is in use. If it is not used, it ends before `expires`.
    renews: bool,
    revoked: bool,
    /// Whether the name is revoked permanently, and not only this token.
    blocked: bool,
}

impl From<TokenRecord> for ListedToken {
    fn from(record: TokenRecord) -> Self {
        let token = record.token;
        Self {
            name: token.name().to_owned(),
            rights: token.rights().to_string(),
            roles: token.roles().to_vec(),
            created: token.created_secs(),
            expires: token.ends_secs(),
            renews: token.renew_after_secs().is_some(),
            revoked: record.is_revoked,
            blocked: record.is_blocked,
        }
    }
}

#[derive(Serialize, ToSchema)]
struct Tokens {
    tokens: Vec<ListedToken>,
}

/// The result of a revocation with `before`.
#[derive(Serialize, ToSchema)]
struct RevokedTokens {
    name: String,
    /// Always empty. The field remains because programs written for version 0.7 require it.
    older_nodes: Vec<String>,
    /// Whether the name was revoked permanently before, so that no new token can have it.
    blocked: bool,
}

/// The name of a token in a path.
#[derive(IntoParams)]
#[into_params(names("name"), parameter_in = Path)]
pub(crate) struct TokenName(
    /// The name of a token, or of a login.
    #[param(max_length = 256, pattern = r"[^.]", example = "dashboard")]
    String,
);

impl<S: Send + Sync> FromRequestParts<S> for TokenName {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        path(parts, state).await.map(Self)
    }
}

/// Lists the tokens that were created or used on any node. Several can have one name.
#[utoipa::path(
    get, path = "/api/v1/tokens", tag = "Access", operation_id = "list_tokens",
    responses((status = 200, description = "All tokens, without the token strings", body = Tokens)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let tokens = node.tokens().await?.into_iter().map(ListedToken::from).collect();
    Ok(Json(Tokens { tokens }).into_response())
}

/// Creates a token. All nodes accept it immediately.
#[utoipa::path(
    post, path = "/api/v1/tokens", tag = "Access", operation_id = "create_token", request_body = NewToken,
    responses(
        (status = 201, description = "The token. You cannot retrieve it again", body = CreatedToken),
        Fails<408, 409, 413, 415, 507>,
    ),
)]
pub(crate) async fn create(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let NewToken { name, rights, roles, expires_secs, renew_for_secs } =
        read_json(&app, &headers, body, "a token").await?;
    let token = Token::new(&name, rights.parse()?)?.with_roles(roles)?;
    let token = match expires_secs {
        Some(secs) => token.expires_in(Duration::from_secs(secs)),
        None => token,
    };
    let token = match renew_for_secs {
        Some(secs) => token.renews_for(Duration::from_secs(secs)),
        None => token,
    };
    let text = match app.node.create_token(&token).await {
        Err(peat_mesh_runtime::WriteError::Denied(peat_mesh_runtime::Denial::Blocked { name })) => {
            return Err(ApiError::RevokedName(name));
        }
        text => text?,
    };
    Ok((StatusCode::CREATED, Json(CreatedToken { name, token: text })).into_response())
}

/// Permanently revokes all tokens with a name, or blocks the person who logs in with this name.
///
/// With `before=now`, only the existing tokens and logins are revoked, and the name can get new ones. Within
/// a second, all connected nodes reject the revoked tokens, and end their streams, downloads and uploads.
///
/// On a leaf, the revocation applies only locally, and the response has the header
/// `Peat-Revoked-On: this-node`.
#[utoipa::path(
    delete, path = "/api/v1/tokens/{name}", tag = "Access", operation_id = "revoke_token", 
    params(
        TokenName,
        ("before" = Option<String>, Query, pattern = "^now$", example = "now", description = "`now` revokes only the tokens that exist now"),
    ),
    responses(
        (status = 200, description = "With `before`: the earlier tokens are revoked", body = RevokedTokens),
        (status = 204, description = "The name is blocked"),
        Fails<507>,
    ),
)]
pub(crate) async fn revoke(
    Caller(node): Caller,
    TokenName(name): TokenName,
    params: Params,
) -> Result<Response, ApiError> {
    let [before] = params.only(["before"])?;
    let reach = node.revokes_locally().then_some([("peat-revoked-on", "this-node")]);
    match before.as_deref() {
        None => {
            node.block(&name).await?;
            Ok((StatusCode::NO_CONTENT, reach, ()).into_response())
        }
        Some("now") => {
            let done = node.revoke_earlier_tokens(&name).await?;
            Ok((reach, Json(RevokedTokens { name, older_nodes: Vec::new(), blocked: done.is_blocked }))
                .into_response())
        }
        Some(other) => Err(ApiError::Malformed(format!("before must be now, not {other:?}"))),
    }
}
