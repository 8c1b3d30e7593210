//! The route that reports which writes a client can try.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::History;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{CollectionInPath, Params};
use crate::response::annotations::Fails;
use crate::state::AppState;

#[derive(Serialize, ToSchema)]
struct WriteRights {
    /// False if every write would be rejected, whatever its content. Even if this is true, a rule can reject
    /// some writes.
    write: bool,
    /// Whether the document exists, and the client can read and delete it.
    delete: bool,
    /// The id prefixes that this node stores. Null if its invitation does not limit it to certain prefixes,
    /// and empty if it stores none.
    prefixes: Option<Vec<String>>,
    /// The id prefixes that this node may write. Null if it may write all ids, and empty if it may write
    /// none.
    write_prefixes: Option<Vec<String>>,
    /// Whether the collection keeps versions. Null unless the client can read the collection, or `write` is true.
    has_history: Option<bool>,
}

/// Returns what this client's permissions and the collection's rule allow. This changes nothing.
///
/// If the client may neither read nor write the collection, all fields are false or null.
#[utoipa::path(
    get, path = "/api/v1/rights/{collection}", tag = "Access", operation_id = "get_rights",
    params(CollectionInPath, ("id" = Option<String>, Query, description = "The id of the document. If you omit it, the \
        result is for a new document.")),
    responses((status = 200, description = "The possible writes", body = WriteRights), Fails<409, 422, 500>),
)]
pub(crate) async fn read(
    State(app): State<AppState>,
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [id] = params.only(["id"])?;
    let allowed = node.collection::<Value>(&collection)?.allowed_writes(id.as_deref()).await?;
    // Prefixes can be names of customers.
    let has_right = node.principal().map(|caller| caller.rights()).is_none_or(|rights| {
        rights.is_admin || rights.read.match_name(&collection) || rights.write.match_name(&collection)
    });
    let prefixes = node.prefixes(&collection).filter(|_| has_right);
    let write_prefixes = node.writable_prefixes(&collection).filter(|_| has_right);
    let settings = app.node.collection::<Value>(&collection)?.settings().ok();
    let may_know = allowed.write || node.check_read(Some(&collection)).is_ok();
    let has_history = settings.filter(|_| may_know).map(|settings| settings.history == History::Full);
    let rights =
        WriteRights { write: allowed.write, delete: allowed.delete, prefixes, write_prefixes, has_history };
    Ok(Json(rights).into_response())
}
