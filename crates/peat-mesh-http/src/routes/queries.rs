//! Queries over a collection: `GET /api/v1/documents/{collection}`, `POST /api/v1/query`, and deletes by a filter.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use peat_mesh_core::id::check_prefix;
use peat_mesh_core::limits;
use peat_mesh_runtime::tasks::spawn_blocking;
use peat_mesh_runtime::{Denial, DocId, Explanation, Filter, Node, Projection, WriteError};
use serde::Deserialize;
use serde_json::{Map, Value};
use utoipa::{IntoParams, ToSchema};

use super::conflicts::conflict_flags;
use super::documents::JSON;
use crate::auth::Caller;
use crate::auth::audit::BulkDelete;
use crate::clients::repeats::{KeyHeader, with_key};
use crate::error::ApiError;
use crate::json;
use crate::request::acks::WriteConcern;
use crate::request::{CollectionInPath, Params, flag, number, read_text};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Documents of a page if the client sets no limit.
const PAGE_DOCUMENTS_DEFAULT: u64 = 100;
/// Maximum number of documents of a page.
pub(crate) const PAGE_DOCUMENTS_MAX: u64 = 1000;
/// Most ids that the dry run of a delete returns.
const DRY_RUN_IDS_COUNT_MAX: usize = 100;
/// Most notes that a delete collects from its pages.
const DELETE_NOTES_COUNT_MAX: usize = 8;
/// How often a delete by a filter reads the documents again that have changed in the meantime.
const DELETE_TRIES_MAX: usize = 10;

/// A query, from the parameters of a URL or from a JSON body.
#[derive(Debug, Default, Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[schema(example = json!({"collection": "airports", "filter": "doc.country == args.c", "args": {"c": "DE"}}))]
#[serde(deny_unknown_fields)]
#[schema(as = Query)]
struct QueryRequest {
    #[serde(default)]
    #[param(ignore)]
    #[schema(required, min_length = 1)]
    collection: String,
    /// A CEL expression, such as `doc.country == args.c && doc.runways > 2`. In a URL, pass the value of
    /// `args.c` as a parameter with that name.
    #[param(example = "doc.runways > 2")]
    filter: Option<String>,
    /// Include only ids that equal this prefix, or begin with it followed by a colon.
    prefix: Option<String>,
    /// Values for the filter, and for `order`, `aggregate` and `group`.
    #[serde(default)]
    #[param(ignore)]
    #[schema(value_type = Object)]
    args: Map<String, Value>,
    /// The fields to sort by, such as `-doc.runways,id`. A minus sign reverses the order, and the default is
    /// `id`. You can also sort by any expression, such as `fold(doc.name)` or
    /// `distance(doc.position, 50, 8)`. With `aggregate`, this sorts the groups by parts of `aggregate` and
    /// `group`, such as `-count`.
    #[param(example = "-doc.runways,id")]
    order: Option<String>,
    /// The maximum number of documents, which is 100 by default. With `aggregate`, this is the maximum number
    /// of groups, and all are returned by default.
    #[param(minimum = 1, maximum = 1000)]
    #[schema(minimum = 1, maximum = 1000)]
    limit: Option<u64>,
    /// The `next` value from the previous page.
    after: Option<String>,
    /// The fields to return, such as `doc.name,doc.position.h`.
    #[param(example = "doc.name")]
    fields: Option<String>,
    /// The functions to compute instead of returning documents, such as
    /// `count,sum(doc.x),avg(doc.x),min(doc.x),max(doc.x)`. They can look into lists, as in
    /// `sum(doc.lines.qty)`, and accept expressions, as in `sum(doc.qty * double(doc.price))`.
    aggregate: Option<String>,
    /// What to group by: fields or expressions, such as `prefix` or `day(doc.at, 'Europe/Berlin')`. Only with `aggregate`.
    group: Option<String>,
    /// Whether to report which index was used, and how many documents were read.
    #[serde(default)]
    explain: bool,
    /// Whether to return the number of matches on all pages.
    #[serde(default)]
    total: bool,
    /// Whether to report for each document if it has conflicts.
    #[serde(default)]
    conflicts: bool,
}

/// Returns a filter with its values; `None` without an expression.
pub(crate) fn filter(text: Option<String>, args: Map<String, Value>) -> Result<Option<Filter>, ApiError> {
    match text {
        Some(text) => Ok(Some(
            args.into_iter().fold(Filter::new(text), |filter, (name, value)| filter.arg(name, value)),
        )),
        None if args.is_empty() => Ok(None),
        None => Err(ApiError::Malformed("args are values for a filter, which is missing".to_owned())),
    }
}

/// Works like [`filter`] for a query whose `other_parts`, such as its order, can use the values, too.
pub(crate) fn filter_beside(
    other_parts: &[Option<&str>],
    text: Option<String>,
    args: Map<String, Value>,
) -> Result<Option<Filter>, ApiError> {
    let are_used = other_parts.iter().flatten().any(|part| part.contains("args"));
    filter(text.or_else(|| are_used.then(|| "true".to_owned())), args)
}

/// Checks the parameter `prefix`.
pub(crate) fn checked_prefix(prefix: Option<String>) -> Result<Option<String>, ApiError> {
    // A URL turns the plus sign of an id into a space, which no id has.
    let prefix = prefix.map(|prefix| prefix.replace(' ', "+"));
    prefix.as_deref().map(check_prefix).transpose()?;
    Ok(prefix)
}

/// Limits a filter to the ids with a prefix.
pub(crate) fn with_prefix(
    filter: Option<Filter>,
    prefix: Option<String>,
) -> Result<Option<Filter>, ApiError> {
    Ok(match (filter, checked_prefix(prefix)?) {
        (Some(filter), Some(prefix)) => Some(filter.with_prefix(prefix)),
        (filter, prefix) => filter.or(prefix.map(Filter::prefix)),
    })
}

/// Lists, filters or aggregates the documents of a collection.
#[utoipa::path(
    get, path = "/api/v1/documents/{collection}", tag = "Documents", operation_id = "list_documents",
    params(CollectionInPath, QueryRequest),
    responses((status = 200, description = "A page of documents, or the groups", body = json::Found), Fails<422, 500>),
)]
pub(crate) async fn list(
    Caller(node): Caller,
    CollectionInPath(collection): CollectionInPath,
    mut params: Params,
) -> Result<Response, ApiError> {
    let args = params.take_args();
    let [filter, prefix, order, limit, after, fields, aggregate, group, explain, total, conflicts] =
        params.only([
            "filter",
            "prefix",
            "order",
            "limit",
            "after",
            "fields",
            "aggregate",
            "group",
            "explain",
            "total",
            "conflicts",
        ])?;
    let limit = limit.map(|text| number("limit", &text, 1, PAGE_DOCUMENTS_MAX)).transpose()?;
    let (explain, total) = (flag("explain", explain)?, flag("total", total)?);
    run(
        &node,
        QueryRequest {
            collection,
            filter,
            prefix,
            args,
            order,
            limit,
            after,
            fields,
            aggregate,
            group,
            explain,
            total,
            conflicts: flag("conflicts", conflicts)?,
        },
    )
    .await
}

/// Runs a query that is too long for a URL.
#[utoipa::path(
    post, path = "/api/v1/query", tag = "Documents", operation_id = "query", request_body = QueryRequest,
    responses(
        (status = 200, description = "A page of documents, or the groups", body = json::Found),
        Fails<408, 413, 415, 422, 500>,
    ),
)]
pub(crate) async fn query(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [] = params.only([])?;
    let incoming = read_text(&app, &headers, body).await?;
    let query: QueryRequest = serde_json::from_slice(&incoming.text).map_err(|error| {
        let example = r#"{"collection":"airports","filter":"doc.country == args.c","args":{"c":"DE"}}"#;
        ApiError::Malformed(format!("not a query: {error}; a query is {example}"))
    })?;
    if let Some(limit) = query.limit {
        number("limit", &limit.to_string(), 1, PAGE_DOCUMENTS_MAX)?;
    }
    run(&app.node, query).await
}

async fn run(node: &Node, query: QueryRequest) -> Result<Response, ApiError> {
    let QueryRequest { collection, args, order, limit, after, fields, aggregate, group, explain, .. } = query;
    let other_parts = [&order, &aggregate, &group].map(Option::as_deref);
    let filter = with_prefix(filter_beside(&other_parts, query.filter, args)?, query.prefix)?;
    let documents = node.collection::<Value>(&collection)?;
    if let Some(functions) = aggregate {
        if after.is_some() || fields.is_some() || query.total {
            let error = "an aggregate returns no documents, so after, fields and total cannot be set";
            return Err(ApiError::Malformed(error.to_owned()));
        }
        let mut request = documents.aggregate(functions);
        if let Some(filter) = filter {
            request = request.filter(filter);
        }
        if let Some(group) = group {
            request = request.group(group);
        }
        if let Some(order) = order {
            request = request.order(order);
        }
        if let Some(limit) = limit {
            request = request.limit(usize::try_from(limit).unwrap_or(usize::MAX));
        }
        let found = request.await?;
        let explain = explanation(explain, found.explanation)?;
        return Ok(Json(json::Aggregated {
            collection: &collection,
            groups: found.groups,
            explain,
            notes: found.notes,
        })
        .into_response());
    }
    if group.is_some() {
        return Err(ApiError::Malformed(
            "group can only be used with an aggregate, such as aggregate=count".to_owned(),
        ));
    }
    let fields = fields.as_deref().map(Projection::parse).transpose()?;
    // A URL turns the plus sign of an id into a space, which no id has.
    let after = after.map(|after| after.replace(' ', "+"));
    if let (None, Some(after)) = (&order, &after) {
        let id = DocId::new(&collection, after);
        id.map_err(|error| ApiError::Malformed(format!("after must be a document id: {error}")))?;
    }
    let limit = usize::try_from(limit.unwrap_or(PAGE_DOCUMENTS_DEFAULT)).unwrap_or(usize::MAX);
    let mut list = documents.list_json().after(after).limit(limit).noting(fields.clone());
    if let Some(filter) = filter {
        list = list.filter(filter);
    }
    if let Some(order) = order {
        list = list.order(order);
    }
    let page = if query.total { list.total() } else { list }.await?;
    let explain = explanation(explain, page.explanation)?;
    let mut flags = Vec::new();
    if query.conflicts {
        flags =
            conflict_flags(&documents, page.documents.iter().map(|document| document.id()).collect()).await?;
    }
    // The fields of a large document take long, and can wait for memory.
    let takes_long =
        fields.is_some() && page.documents.iter().any(|json| json.len() > limits::SMALL_READ_BYTES_MAX);
    let text = move || {
        let (count, total, next) = (page.count, page.total, page.next.as_deref());
        let head =
            json::PageHead { collection: &collection, count, total, next, explain, notes: &page.notes };
        json::page(&head, &page.documents, &flags, fields.as_ref())
    };
    let text = match takes_long {
        true => spawn_blocking(text).await.map_err(|_| ApiError::Stopping)?,
        false => text(),
    };
    Ok(([JSON], text).into_response())
}

/// Returns how a query was answered, if the client has asked for that.
fn explanation(
    is_wanted: bool,
    explanation: Option<Explanation>,
) -> Result<Option<json::Explanation>, ApiError> {
    match (is_wanted, explanation) {
        (false, _) => Ok(None),
        (true, Some(explanation)) => Ok(Some(explanation.into())),
        // The number of read documents includes hidden ones.
        (true, None) => Err(Denial::Admin.into()),
    }
}

/// Deletes the documents that match a filter.
#[utoipa::path(
    delete, path = "/api/v1/documents/{collection}", tag = "Documents", operation_id = "delete_documents",
    params(
        CollectionInPath, WriteConcern, KeyHeader,
        ("filter" = String, Query, description = "An expression as in a query. `true` deletes all documents",
            example = "doc.runways == 0"),
        ("dry_run" = Option<bool>, Query, description = "Only count the documents, and return the first ids"),
    ),
    responses(
        (status = 200, description = "The documents are deleted", body = json::Deleted),
        (status = 504, description = "Too few nodes confirmed the deletions in time. They are not rolled back.", body = json::Deleted),
        Fails<422, 500, 507>,
    ),
)]
pub(crate) async fn delete(
    app: AppState,
    headers: HeaderMap,
    CollectionInPath(collection): CollectionInPath,
    mut params: Params,
) -> Result<Response, ApiError> {
    let args = params.take_args();
    let [text, acks, timeout_ms, dry_run] = params.only(["filter", "acks", "timeout_ms", "dry_run"])?;
    let is_dry_run = flag("dry_run", dry_run)?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let node = app.node.clone();
    let key = app.bulk_keys.of(&node, &format!("delete {collection}"), &headers).filter(|_| !is_dry_run);
    let request = serde_json::json!([text, args, acks.nodes]).to_string();
    if let Some(key) = &key
        && let Some(deleted) = key.check(request.as_bytes())?
    {
        return Ok(
            Json(json::Deleted { collection: &collection, deleted, ..Default::default() }).into_response()
        );
    }
    let Some(filter) = filter(text.clone(), args)? else {
        let error = "a filter is missing; filter=true deletes all documents of the collection";
        return Err(ApiError::Malformed(error.to_owned()));
    };
    let documents = node.collection::<Value>(&collection)?;
    if is_dry_run {
        let page = documents.list_json().filter(filter).limit(DRY_RUN_IDS_COUNT_MAX).total().await?;
        let ids = Some(page.documents.iter().map(|document| document.id()).collect());
        return Ok(Json(json::Deleted {
            collection: &collection,
            matched: page.total,
            ids,
            notes: &page.notes,
            ..Default::default()
        })
        .into_response());
    }
    let mut line = BulkDelete {
        node: &node,
        collection: &collection,
        filter: text.unwrap_or_default(),
        deleted: 0,
        is_complete: false,
    };
    let (mut after, mut tries, mut late, mut notes) = (None, 0, None, Vec::new());
    loop {
        let limit = usize::try_from(PAGE_DOCUMENTS_MAX).unwrap_or(usize::MAX);
        let page = documents.list_json().filter(filter.clone()).after(after.clone()).limit(limit).await?;
        for note in page.notes {
            // A page that is read again lacks the deleted documents, so its notes can mislead.
            if tries == 0 && notes.len() < DELETE_NOTES_COUNT_MAX && !notes.contains(&note) {
                notes.push(note);
            }
        }
        // A document that changes in the meantime may no longer match, and is read again.
        let delete = |document: peat_mesh_runtime::Document<String>| {
            with_key(documents.delete(document.id()).if_version(document.version().clone()), &headers)
        };
        let batch = node.batch(page.documents.into_iter().map(delete)).independent();
        node.drop_answer();
        let mut has_changed = false;
        let mut failure = None;
        // After the first timeout, waiting again would only delay the other deletes.
        let replicas = if late.is_none() { acks.nodes } else { 1 };
        for result in batch.replicas(replicas).timeout(acks.timeout).await {
            match result {
                Ok(_) => line.deleted += 1,
                Err(WriteError::Unreplicated { required, .. }) => {
                    line.deleted += 1;
                    late = Some(json::Late::new(required, acks.timeout));
                }
                Err(WriteError::Unexpected { .. } | WriteError::NotFound(_) | WriteError::Dropped(_)) => {
                    has_changed = true
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        if let Some(error) = failure {
            return Err(error.into());
        }
        tries = if has_changed { tries + 1 } else { 0 };
        if !has_changed || tries == DELETE_TRIES_MAX {
            after = page.next;
            if after.is_none() {
                let deleted = line.finish();
                if let (Some(key), None) = (&key, &late) {
                    key.remember(request.as_bytes(), deleted);
                }
                let status = if late.is_some() { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::OK };
                let body = json::Deleted {
                    collection: &collection,
                    deleted,
                    late,
                    notes: &notes,
                    ..Default::default()
                };
                return Ok((status, Json(body)).into_response());
            }
        }
    }
}
