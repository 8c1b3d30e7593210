//! Routes for the access rules of collections.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{Principal, Rights};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{CollectionInPath, Params, flag, read_json};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Conditions written in CEL. `auth` contains the client's `name`, `roles` and `claims`.
#[derive(Deserialize, Serialize, ToSchema)]
#[schema(example = json!({"read": "doc.driver == auth.name || 'dispatch' in auth.roles"}))]
pub(crate) struct RuleBody {
    /// Who may read a document. If you omit this, permission to read the collection is enough.
    read: Option<String>,
    /// Who may write a document. `doc` is the document before the write, and `new` is the document after it.
    /// If you omit this, permission to write to the collection is enough.
    write: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct CollectionRule<'a> {
    collection: &'a str,
    /// The rule, or null if this version does not understand it. In that case, only admins have access.
    #[schema(value_type = Option<RuleBody>)]
    rule: Value,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Rules)]
struct RuleList<'a> {
    rules: Vec<CollectionRule<'a>>,
}

/// A client and a document whose access you want to test.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"collection": "orders", "id": "17", "principal": {"name": "anna", "rights": "read=*"}}))]
struct Question {
    #[schema(min_length = 1)]
    collection: String,
    /// The id of the document, which does not have to exist.
    #[schema(min_length = 1)]
    id: String,
    principal: TestedPrincipal,
    /// The content that the client would write. If you omit it, the node tests a delete.
    #[schema(value_type = Option<Object>)]
    new: Option<Map<String, Value>>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TestedPrincipal {
    name: String,
    #[serde(default)]
    roles: Vec<String>,
    #[serde(default)]
    #[schema(value_type = Object)]
    claims: Map<String, Value>,
    rights: String,
}

#[derive(Serialize, ToSchema)]
struct Verdicts {
    read: RuleVerdict,
    write: RuleVerdict,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Verdict)]
struct RuleVerdict {
    allowed: bool,
    /// What decided: `rights`, `rule`, or `admin`.
    decided_by: &'static str,
}

impl From<peat_mesh_runtime::Verdict> for RuleVerdict {
    fn from(verdict: peat_mesh_runtime::Verdict) -> Self {
        let (allowed, decided_by) = match verdict {
            peat_mesh_runtime::Verdict::Admin => (true, "admin"),
            peat_mesh_runtime::Verdict::Rights(allowed) => (allowed, "rights"),
            peat_mesh_runtime::Verdict::Rule(allowed) => (allowed, "rule"),
        };
        Self { allowed, decided_by }
    }
}

/// Lists the rules of all collections.
#[utoipa::path(
    get, path = "/api/v1/rules", tag = "Access", operation_id = "list_rules",
    responses((status = 200, description = "All rules", body = RuleList)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let rules = node.rules()?;
    let rules =
        rules.iter().map(|(collection, rule)| CollectionRule { collection, rule: rule.clone() }).collect();
    Ok(Json(RuleList { rules }).into_response())
}

/// Returns the rule of a collection.
#[utoipa::path(
    get, path = "/api/v1/rules/{collection}", tag = "Access", operation_id = "get_rule", params(CollectionInPath),
    responses((status = 200, description = "The rule", body = CollectionRule), Fails<404>),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let rule = node.collection::<Value>(&collection)?.rule()?;
    let rule = rule.ok_or_else(|| ApiError::NoRule(collection.clone()))?;
    Ok(Json(CollectionRule { collection: &collection, rule }).into_response())
}

/// Sets the rule of a collection on all nodes.
#[utoipa::path(
    put, path = "/api/v1/rules/{collection}", tag = "Access", operation_id = "put_rule",
    params(
        CollectionInPath,
        ("force" = Option<bool>, Query, deprecated, description = "Accepted, but has no effect"),
        ("dry_run" = Option<bool>, Query, description = "Check the request without changing anything"),
    ),
    request_body = RuleBody,
    responses(
        (status = 200, description = "The rule applies now on this node", body = CollectionRule),
        Fails<408, 409, 413, 415, 507>,
    ),
)]
pub(crate) async fn write(
    app: AppState,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [force, dry_run] = params.only(["force", "dry_run"])?;
    flag("force", force)?;
    let is_dry_run = flag("dry_run", dry_run)?;
    let rule: Value = read_json(&app, &headers, body, "a rule").await?;
    let documents = app.node.collection::<Value>(&collection)?;
    if is_dry_run {
        documents.check_rule(&rule)?;
    } else {
        documents.set_rule(&rule).await?;
    }
    Ok(Json(CollectionRule { collection: &collection, rule }).into_response())
}

/// Deletes a collection's rule, so that permissions alone decide.
#[utoipa::path(
    delete, path = "/api/v1/rules/{collection}", tag = "Access", operation_id = "delete_rule", params(CollectionInPath),
    responses((status = 204, description = "The rule is deleted"), Fails<404, 507>),
)]
pub(crate) async fn delete(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    match node.collection::<Value>(&collection)?.delete_rule().await {
        Err(peat_mesh_runtime::WriteError::NotFound(_)) => Err(ApiError::NoRule(collection)),
        deleted => {
            deleted?;
            Ok(StatusCode::NO_CONTENT)
        }
    }
}

/// Tests what a client could do with a document. Changes nothing.
#[utoipa::path(
    post, path = "/api/v1/rules/test", tag = "Access", operation_id = "test_rule", request_body = Question,
    responses((status = 200, description = "The decisions", body = Verdicts), Fails<408, 413, 415, 500>),
)]
pub(crate) async fn test(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let Question { collection, id, principal, new } = read_json(&app, &headers, body, "a question").await?;
    let rights: Rights = principal.rights.parse()?;
    let principal = Principal::new(&principal.name, principal.roles, principal.claims, rights);
    let collection = app.node.collection::<Value>(&collection)?;
    let (read, write) = collection.test_access(&principal, &id, new.map(Value::Object))?;
    Ok(Json(Verdicts { read: read.into(), write: write.into() }).into_response())
}
