//! Many documents at once: batches that are all or nothing, and import and export.

pub(crate) mod export;
pub(crate) mod lines;
mod pending;
mod reflow;
mod runs;
pub(crate) mod tables;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, Stream, StreamExt};
use peat_mesh_runtime::{DocId, Node, Patch, Write, WriteError};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use self::lines::Lines;
use self::pending::{LineGroup, PendingLine};
use super::documents::parse_version;
use super::lookup;
use crate::clients::limiter::Permit;
use crate::clients::repeats::KeyHeader;
use crate::error::ApiError;
use crate::json;
use crate::request::acks::WriteConcern;
use crate::request::deadlines::DeadlineParams;
use crate::request::decoding::check_compression;
use crate::request::{Params, flag, read_text};
use crate::response::annotations::Fails;
use crate::state::AppState;

/// Most operations of a batch.
const OPERATIONS_COUNT_MAX: usize = 1_000;
/// Commits of an import that are prepared while the one before is written.
const GROUPS_COUNT_MAX: usize = 3;

/// Several writes.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"operations": [{"op": "put", "collection": "notes", "id": "a", "document": {"text": "x"}}]}))]
#[schema(as = Operations)]
pub(crate) struct BatchRequest<'a> {
    #[serde(borrow)]
    #[schema(max_items = 1000)]
    operations: Vec<Operation<'a>>,
}

/// A write to a document.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = BatchOperation)]
pub(crate) struct Operation<'a> {
    #[schema(inline)]
    op: OperationKind,
    #[schema(min_length = 1)]
    pub(crate) collection: String,
    #[schema(min_length = 1)]
    pub(crate) id: String,
    /// Only for `put`.
    #[serde(borrow)]
    #[schema(value_type = Option<Object>)]
    document: Option<&'a RawValue>,
    /// Only for `patch`. Either an object with the fields to change, or a list of steps.
    #[serde(borrow)]
    #[schema(value_type = Option<Value>)]
    patch: Option<&'a RawValue>,
    /// The version that the client read, or `body` if `base` contains that document. Changes made since then
    /// are kept. With `nothing`, a put merges as if another node had created the document concurrently.
    pub(crate) based_on: Option<String>,
    /// The document that the client read, in case the node does not have that version.
    #[serde(borrow)]
    #[schema(value_type = Option<Object>)]
    base: Option<&'a RawValue>,
    /// The `markers` that a lookup returned along with `base`. They show that `base` contains no erased
    /// content.
    #[serde(default)]
    base_markers: Vec<String>,
    /// Set this if the client reads every number as a 64-bit float, as JavaScript does. A number that comes back as the same float
    /// then keeps its stored value: `30` does not replace `30.0`, and a long integer keeps its last digits.
    #[serde(default)]
    rounded_numbers: bool,
    /// Up to 16 versions that the client has seen. The node writes only if its history contains all of them.
    #[serde(default)]
    #[schema(max_items = 16)]
    seen: Vec<String>,
    /// Write only if this node has this version.
    if_version: Option<String>,
    /// Write only if the document does not exist on this node.
    #[serde(default)]
    if_absent: bool,
    /// The `Idempotency-Key` of this operation. A repeated operation has no further effect.
    pub(crate) key: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Kind)]
enum OperationKind {
    Put,
    Patch,
    Delete,
}

impl Operation<'_> {
    pub(crate) async fn prepare(&self, node: &Node) -> Result<(DocId, Write), ApiError> {
        let doc = DocId::new(&self.collection, &self.id)?;
        // Only a marker removes versions from a history, and `seen` is ignored from then on.
        if !self.seen.is_empty() && lookup::is_behind(node, &doc, &self.seen).await? {
            return Err(ApiError::Behind { doc });
        }
        let collection = node.collection::<Value>(&self.collection)?;
        let write = match (&self.op, self.document, self.patch) {
            (OperationKind::Put, Some(document), None) => {
                collection.put_json(&self.id, document.get().as_bytes())
            }
            (OperationKind::Patch, None, Some(patch)) if patch.get().starts_with('[') => {
                collection.patch(&self.id, Patch::steps(patch.get().as_bytes())?)
            }
            (OperationKind::Patch, None, Some(patch)) => {
                collection.patch(&self.id, Patch::merge(patch.get().as_bytes())?)
            }
            (OperationKind::Delete, None, None) => collection.delete(&self.id),
            _ => {
                let error = "put needs a document, patch needs a patch, and delete needs neither";
                return Err(ApiError::Malformed(error.to_owned()));
            }
        };
        let write = match (self.based_on.as_deref(), self.base) {
            (None, None) => write,
            (None | Some("body"), Some(base)) => {
                write.based_on_json(base.get().to_owned()).base_markers(self.base_markers.clone())
            }
            (Some("nothing"), None) => write.based_on_nothing(),
            (Some(version), None) if version != "body" => write.based_on(parse_version("based_on", version)?),
            _ => {
                return Err(ApiError::Malformed(
                    "send either a version as based_on, or a document as base".to_owned(),
                ));
            }
        };
        let write = if let Some(key) = &self.key { write.idempotency_key(key) } else { write };
        let write = write.rounded_numbers(self.rounded_numbers);
        let write = if self.if_absent { write.if_absent() } else { write };
        let version = self.if_version.as_deref().map(|text| parse_version("if_version", text)).transpose()?;
        Ok((doc, if let Some(version) = version { write.if_version(version) } else { write }))
    }
}

/// Parses a [`BatchRequest`].
pub(crate) fn operations(text: &[u8]) -> Result<Vec<Operation<'_>>, ApiError> {
    let BatchRequest { operations } = serde_json::from_slice(text).map_err(|error| {
        let example = r#"{"operations":[{"op":"put","collection":"notes","id":"a","document":{}}]}"#;
        ApiError::Malformed(format!("not a batch: {error}; a batch is {example}"))
    })?;
    if operations.len() > OPERATIONS_COUNT_MAX {
        let error = format!(
            "the batch has {} operations; at most {OPERATIONS_COUNT_MAX} are allowed",
            operations.len()
        );
        return Err(ApiError::Malformed(error));
    }
    Ok(operations)
}

/// Writes up to 1,000 documents in one commit, all or nothing.
#[utoipa::path(
    post, path = "/api/v1/batch", tag = "Bulk", operation_id = "batch", params(WriteConcern, DeadlineParams, KeyHeader),
    request_body = BatchRequest,
    responses(
        (status = 200, description = "All writes are on disk", body = json::BatchResults),
        (status = 504, description = "Too few nodes confirmed the writes in time. The writes are not rolled back.",
            body = json::BatchResults),
        Fails<404, 408, 409, 412, 413, 415, 422, 500, 507>, Fails<410>,
    ),
)]
pub(crate) async fn batch(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let [acks, timeout_ms, ttl, expires_at] = params.only(["acks", "timeout_ms", "ttl", "expires_at"])?;
    let deadline = DeadlineParams::new(ttl.as_deref(), expires_at.as_deref())?;
    let acks = WriteConcern::new(acks.as_deref(), timeout_ms.as_deref())?;
    let incoming = read_text(&app, &headers, body).await?;
    let operations = operations(&incoming.text)?;
    let key = app.bulk_keys.of(&app.node, "batch", &headers);
    if let Some(key) = &key {
        key.check(&incoming.text)?;
    }
    let failed = |index, error| ApiError::Operation { number: index + 1, error: Box::new(error) };
    let (mut docs, mut writes) = (Vec::new(), Vec::new());
    for (index, operation) in operations.iter().enumerate() {
        let (doc, write) = operation.prepare(&app.node).await.map_err(|error| failed(index, error))?;
        writes.push(match key.as_ref().filter(|_| operation.key.is_none()) {
            Some(key) => key.add_to(write, docs.iter().filter(|earlier| **earlier == doc).count() as u64),
            None => write,
        });
        docs.push(doc);
    }
    let writes = writes.into_iter().map(|write| deadline.add_to(write));
    let results = app.node.batch(writes).replicas(acks.nodes).timeout(acks.timeout).await;
    let mut body = json::BatchResults { results: Vec::new(), late: None };
    for (index, (doc, result)) in docs.into_iter().zip(results).enumerate() {
        let receipt = match result {
            Ok(receipt) => receipt,
            Err(WriteError::Unreplicated { receipt, required }) => {
                body.late = Some(json::Late::new(required, acks.timeout));
                receipt
            }
            Err(error @ WriteError::Dropped(_)) => {
                return Err(ApiError::DroppedOperation { number: index + 1, error });
            }
            // The operation that failed follows.
            Err(WriteError::Canceled { failed }) if failed != index => continue,
            Err(error) => return Err(failed(index, error.into())),
        };
        body.results.push(json::OperationResult::new(&doc, &receipt));
    }
    if let Some(key) = key {
        key.remember(&incoming.text, operations.len() as u64);
    }
    let status = if body.late.is_some() { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::OK };
    Ok((status, Json(body)).into_response())
}

/// The error of a client that has no permit for an import or export, or has lost it.
pub(crate) const BUSY: ApiError = ApiError::Busy { what: "imports and exports" };

/// Takes a permit for an import or export. Check the rights of the client before.
pub(crate) fn permit(app: &AppState) -> Result<Permit, ApiError> {
    app.bulk.take(app.node.client().unwrap_or_default()).ok_or(BUSY)
}

/// The number of a line, and its result: the id to which its document has moved, if it has.
type LineResult = (u64, Result<Option<String>, ApiError>);

/// Writes a group of lines. Returns the result of each, and the group without its lines.
async fn commit(
    node: Node,
    deadline: DeadlineParams,
    group: Result<LineGroup, ApiError>,
) -> Result<(Vec<LineResult>, LineGroup), ApiError> {
    let (mut numbers, mut writes, mut results) = (Vec::new(), Vec::new(), Vec::new());
    let mut group = group?;
    for PendingLine { number: line, write, .. } in std::mem::take(&mut group.lines) {
        match write {
            Ok(write) => {
                numbers.push(line);
                writes.push(deadline.add_to(write.make()));
            }
            Err(error) => results.push((line, Err(error))),
        }
    }
    let written = node.batch(writes).independent().await.into_iter();
    results.extend(
        numbers.into_iter().zip(
            written.map(|result| {
                result.map(|receipt| receipt.moved_to.map(String::from)).map_err(ApiError::from)
            }),
        ),
    );
    Ok((results, group))
}

/// Imports each line of the body, or each row of a table, as a document.
///
/// The node responds once all lines are on disk. If one line fails, the others are still imported.
#[utoipa::path(
    post, path = "/api/v1/import", tag = "Bulk", operation_id = "import",
    params(
        KeyHeader, DeadlineParams, tables::TableParams,
        ("ignore_schema" = Option<bool>, Query, description = "Also write lines that do not match the schema, or that \
            undo a move. Only for admins, and not for tables."),
    ),
    request_body(
        content = String, content_type = "application/x-ndjson", 
        description =        "A `Line` on each line or in an array. With `collection`, a table with any content type. Both can be gzip.",
        example = "{\"collection\":\"airports\",\"id\":\"EDDF\",\"document\":{\"runways\":4}}\n",
    ),
    responses((status = 200, description = "A report with the lines that failed", body = json::Import), Fails<408,
        413, 415, 422, 500, 507>),
)]
pub(crate) async fn import(
    app: AppState,
    mut params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    check_compression(&headers)?;
    let [ttl, expires_at] = params.extract(["ttl", "expires_at"])?;
    let deadline = DeadlineParams::new(ttl.as_deref(), expires_at.as_deref())?;
    let [ignores_schema] = params.extract(["ignore_schema"])?;
    let ignores_schema = flag("ignore_schema", ignores_schema)?;
    if ignores_schema {
        app.node.check_admin()?;
        let [] = params.only([])?;
    } else if !params.is_empty() {
        return Ok(Json(tables::import(&app, params, deadline, &headers, body).await?).into_response());
    }
    let permit = permit(&app)?;
    let lines = Lines::new(app.node.clone(), body, app.bulk_keys.of(&app.node, "import", &headers));
    let groups = stream::unfold(lines, async |mut lines| Some((lines.group().await?, lines)));
    let groups =
        groups.map(move |group| if ignores_schema { group.map(LineGroup::ignore_schema) } else { group });
    Ok(Json(commit_all(&app.node, &permit, deadline, groups).await?).into_response())
}

/// Writes all groups of an import.
async fn commit_all(
    node: &Node,
    permit: &Permit,
    deadline: DeadlineParams,
    groups: impl Stream<Item = Result<LineGroup, ApiError>>,
) -> Result<json::Import, ApiError> {
    let commits = runs::sorted(groups).map(|group| commit(node.clone(), deadline, group));
    let mut commits = std::pin::pin!(commits.buffered(GROUPS_COUNT_MAX));
    // All lines before `next` are done. The failures of a sorted run wait for its end, so that the report has the first ones.
    let (mut report, mut next, mut failures) = (json::Import::default(), 1, Vec::new());
    let mut moved = json::MovedLines::default();
    loop {
        let results = tokio::select! {
            biased;
            results = commits.next() => results,
            () = permit.lost() => return Err(ApiError::Import { line: next, error: Box::new(BUSY) }),
        };
        let Some(results) = results else { break };
        // Lines that all fail wait for no commit.
        tokio::task::coop::consume_budget().await;
        let (mut results, LineGroup { expired_count, lasting, postponed, .. }) = results?;
        lasting.iter().for_each(|collection| report.warn_of_lost_deadlines(collection));
        if expired_count > 0 {
            *report.expired.get_or_insert_default() += expired_count;
        }
        results.sort_by_key(|(line, _)| *line);
        for (line, result) in results {
            next = next.max(line + 1);
            match result {
                Ok(moved_to) => {
                    report.imported += 1;
                    moved_to.into_iter().for_each(|to| moved.add(line, to));
                }
                // Nothing more can be written, so the client needs the line at which to continue.
                Err(error @ (ApiError::Store(_) | ApiError::Stopping)) => {
                    return Err(ApiError::Import {
                        line: postponed.unwrap_or(line).min(line),
                        error: Box::new(error),
                    });
                }
                Err(error) => {
                    crate::auth::rejections::trace(Some(node), &error);
                    failures.push((line, error));
                }
            }
        }
        if let Some(line) = postponed {
            next = line;
        } else {
            failures.sort_by_key(|(line, _)| *line);
            failures.drain(..).for_each(|(line, error)| report.fail(line, &error));
        }
    }
    report.notes.extend(moved.note());
    Ok(report)
}
