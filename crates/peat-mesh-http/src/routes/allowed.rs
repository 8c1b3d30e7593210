//! The route that reports which writes a client can try.

use axum::Json;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{CollectionInPath, Params};
use crate::response::annotations::Fails;

#[derive(Serialize, ToSchema)]
struct WriteRights {
    /// False if every new content would be refused. Otherwise, a rule can still refuse some.
    write: bool,
    /// Whether the document exists, and the client can read and delete it.
    delete: bool,
    /// The prefixes of the ids that this node has. Null unless its invitation limits it to some.
    prefixes: Option<Vec<String>>,
    /// The prefixes of the ids that this node may write. Null for all ids, and empty for none.
    write_prefixes: Option<Vec<String>>,
}

/// Returns what the rights of this client and the rule of a collection allow. Changes nothing.
#[utoipa::path(
    get, path = "/api/v1/rights/{collection}", tag = "Access", operation_id = "get_rights",
    params(CollectionInPath, ("id" = Option<String>, Query, description = "The document. The default is a new one.")),
    responses((status = 200, description = "The possible writes", body = WriteRights), Fails<409, 422, 500>),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [id] = params.only(["id"])?;
    let allowed = node.collection::<Value>(&collection)?.allowed_writes(id.as_deref()).await?;
    let (prefixes, write_prefixes) = (node.prefixes(&collection), node.writable_prefixes(&collection));
    Ok(Json(WriteRights { write: allowed.write, delete: allowed.delete, prefixes, write_prefixes })
        .into_response())
}
