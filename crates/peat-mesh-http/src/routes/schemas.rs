//! Routes for the JSON Schemas of collections.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::checks::{SchemaChoices, SchemaField, SchemaReview, repeated_key};
use peat_mesh_runtime::tasks::spawn_blocking;
use peat_mesh_runtime::{Node, UnfitDocument, WriteError};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{CollectionInPath, Params, flag, read_text};
use crate::response::annotations::Fails;
use crate::state::AppState;
use crate::values::json_value;
use crate::violations::ViolationJson;

#[derive(Serialize, ToSchema)]
struct CollectionSchema {
    collection: String,
    #[schema(value_type = Object)]
    schema: Value,
    /// Human-readable warnings about parts of the schema that check nothing. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// True if the schema is still interpreted as in version 0.4, and would reject more documents if you set
    /// it again. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    lenient: Option<bool>,
}

impl CollectionSchema {
    fn new(collection: String, schema: Value, review: SchemaReview, is_strict: bool) -> Self {
        let lenient = (review.has_become_stricter && !is_strict).then_some(true);
        let mut warnings = review.warnings;
        warnings.extend(lenient.map(|_| SchemaReview::LENIENT.to_owned()));
        Self { collection, schema, warnings, lenient }
    }

    async fn stored(node: &Node, collection: String, schema: Value) -> Result<Self, ApiError> {
        let is_strict = node.collection::<Value>(&collection)?.has_strict_schema();
        let reviewed = spawn_blocking(move || {
            let review = SchemaReview::new(&schema);
            Self::new(collection, schema, review, is_strict)
        });
        reviewed.await.map_err(|_| ApiError::Stopping)
    }
}

#[derive(Serialize, ToSchema)]
struct SchemaFieldList {
    collection: String,
    /// Sorted by name. Empty if there is no schema, or if the client may not write to the collection.
    fields: Vec<SchemaFieldEntry>,
}

#[derive(Serialize, ToSchema)]
struct SchemaFieldEntry {
    name: String,
    /// The types that the schema names for the field, such as `string` and `null`.
    types: Vec<String>,
    format: Option<String>,
    /// The values in `enum` and `const`.
    options: Vec<Value>,
    default: Option<Value>,
    /// Whether each alternative of the schema requires the field.
    required: bool,
    /// The nested fields, if this is a top-level field that holds an object. Empty for more deeply nested
    /// objects.
    #[schema(no_recursion)]
    fields: Vec<SchemaFieldEntry>,
}

impl SchemaFieldEntry {
    fn new(field: SchemaField) -> Self {
        let SchemaField { name, types, format, options, default, is_required, fields } = field;
        let fields = fields.into_iter().map(Self::new).collect();
        Self { name, types, format, options, default, required: is_required, fields }
    }
}

#[derive(Serialize, ToSchema)]
struct SchemaList {
    schemas: Vec<CollectionSchema>,
}

#[derive(Serialize, ToSchema)]
struct UnfitList {
    collection: String,
    /// The documents that do not match the schema. Even if this is empty, later pages can contain some.
    documents: Vec<UnfitEntry>,
    /// Number of documents that were checked for this page.
    checked: u64,
    /// The value of `after` for the next page, or null on the last one.
    next: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct UnfitEntry {
    id: String,
    violations: Vec<ViolationJson>,
}

/// Lists the schemas of all collections.
#[utoipa::path(
    get, path = "/api/v1/schemas", tag = "Schemas", operation_id = "list_schemas",
    responses((status = 200, description = "All schemas", body = SchemaList)),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let mut schemas = Vec::new();
    for (collection, schema) in node.schemas()? {
        schemas.push(CollectionSchema::stored(&node, collection, schema).await?);
    }
    Ok(Json(SchemaList { schemas }).into_response())
}

/// Returns the schema of a collection.
#[utoipa::path(
    get, path = "/api/v1/schemas/{collection}", tag = "Schemas", operation_id = "get_schema", params(CollectionInPath),
    responses((status = 200, description = "The schema", body = CollectionSchema), Fails<404>),
)]
pub(crate) async fn read(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let schema = node.collection::<Value>(&collection)?.schema()?;
    let schema = schema.ok_or_else(|| ApiError::NoSchema(collection.clone()))?;
    Ok(Json(CollectionSchema::stored(&node, collection, schema).await?).into_response())
}

/// Sets a collection's JSON Schema on all nodes. Existing documents are not changed.
#[utoipa::path(
    put, path = "/api/v1/schemas/{collection}", tag = "Schemas", operation_id = "put_schema",
    params(
        CollectionInPath,
        ("force" = Option<bool>, Query, deprecated, description = "Accepted, but has no effect"),
        ("lenient" = Option<bool>, Query, description = "Interpret the schema as version 0.4 did, for example when restoring a backup"),
        ("dry_run" = Option<bool>, Query, description = "Check the request without changing anything"),
    ),
    request_body(content = Object, example = json!({"properties": {"qty": {"type": "integer", "minimum": 1}}})),
    responses(
        (status = 200, description = "The schema applies now on this node", body = CollectionSchema),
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
    let [force, lenient, dry_run] = params.only(["force", "lenient", "dry_run"])?;
    flag("force", force)?;
    let choices =
        SchemaChoices { is_lenient: flag("lenient", lenient)?, is_dry_run: flag("dry_run", dry_run)? };
    let incoming = read_text(&app, &headers, body).await?;
    let schema = json_value(&incoming.text)
        .map_err(|error| ApiError::Malformed(format!("expected a JSON Schema: {error}")))?;
    let (_, mut review) =
        app.node.collection::<Value>(&collection)?.set_schema_with(&schema, choices).await?;
    review.warnings.extend(
        repeated_key(&incoming.text).map(|key| format!("{key}, of which only the last value counts")),
    );
    Ok(Json(CollectionSchema::new(collection, schema, review, !choices.is_lenient)).into_response())
}

/// Lists the fields in a collection's schema, so that you can build a form. Permission to write to the
/// collection is enough.
#[utoipa::path(
    get, path = "/api/v1/schemas/{collection}/fields", tag = "Schemas", operation_id = "list_schema_fields", params(CollectionInPath),
    responses((status = 200, description = "The fields", body = SchemaFieldList)),
)]
pub(crate) async fn fields(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let schema = node.collection::<Value>(&collection)?.active_schema().await?;
    let fields =
        schema.iter().flat_map(|schema| schema.0.fields()).cloned().map(SchemaFieldEntry::new).collect();
    Ok(Json(SchemaFieldList { collection, fields }).into_response())
}

/// Deletes the schema of a collection.
#[utoipa::path(
    delete, path = "/api/v1/schemas/{collection}", tag = "Schemas", operation_id = "delete_schema", params(CollectionInPath),
    responses((status = 204, description = "The schema is deleted"), Fails<404, 507>),
)]
pub(crate) async fn delete(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let [] = params.only([])?;
    match node.collection::<Value>(&collection)?.delete_schema().await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(WriteError::NotFound(_)) => Err(ApiError::NoSchema(collection)),
        Err(error) => Err(error.into()),
    }
}

/// Lists the documents of this node that do not match the schema. One request checks up to 1,000 documents.
#[utoipa::path(
    get, path = "/api/v1/schemas/{collection}/violations", tag = "Schemas", operation_id = "list_violations",
    params(CollectionInPath, ("after" = Option<String>, Query, description = "The `next` value from the previous page")),
    responses((status = 200, description = "A page of documents", body = UnfitList), Fails<404, 409, 422, 500>),
)]
pub(crate) async fn violations(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    params: Params,
) -> Result<Response, ApiError> {
    let [after] = params.only(["after"])?;
    let page = node.collection::<Value>(&collection)?.check_schema(after).await?;
    let page = page.ok_or_else(|| ApiError::NoSchema(collection.clone()))?;
    let entry =
        |found: UnfitDocument| UnfitEntry { id: found.id, violations: ViolationJson::all(&found.violations) };
    let documents = page.documents.into_iter().map(entry).collect();
    Ok(Json(UnfitList { collection, documents, checked: page.checked, next: page.next }).into_response())
}
