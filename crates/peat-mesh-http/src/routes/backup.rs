//! Backups as lines of JSON, with the history of each document.

use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::stream;
use peat_mesh_runtime::for_http::MarkerCheck;
use peat_mesh_runtime::{DocId, Node, SavedDocument};
use serde::Deserialize;
use serde::de::IgnoredAny;
use utoipa::ToSchema;

use super::bulk::{BUSY, permit};
use crate::error::ApiError;
use crate::json;
use crate::request::{Params, flag};
use crate::response::annotations::Fails;
use crate::response::download::download;
use crate::state::AppState;

/// Largest body with lines of a backup, in bytes.
const LINES_BYTES_MAX: usize = 48 * 1024 * 1024;
/// Longest time for such a body, in seconds. Links can be slow.
const LINES_SECS_MAX: u64 = 900;

/// A line of a backup.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedLine {
    #[schema(min_length = 1)]
    collection: String,
    #[schema(min_length = 1)]
    id: String,
    /// The document's content, for people and other programs, or null if the document is deleted. The node
    /// ignores it when it merges the line.
    #[serde(default, rename = "document")]
    #[schema(value_type = Option<Object>)]
    _document: Option<IgnoredAny>,
    /// The history of the document: Automerge chunks in base64.
    #[schema(content_encoding = "base64")]
    changes: String,
    /// Whether the history contains purge markers that the backed-up node verified. Only an empty node, or a
    /// request with `trust_markers`, relies on this.
    #[serde(default)]
    verified: bool,
}

impl SavedLine {
    /// Returns the document of a line, and what became of its markers. `is_trusted`: whether `verified` counts.
    async fn read(
        node: &Node,
        line: &[u8],
        is_trusted: bool,
    ) -> Result<(SavedDocument, MarkerCheck), ApiError> {
        let line: Self =
            serde_json::from_slice(line).map_err(|error| ApiError::Malformed(error.to_string()))?;
        let changes = BASE64_STANDARD.decode(&line.changes);
        let changes =
            changes.map_err(|error| ApiError::Malformed(format!("changes are not base64: {error}")))?;
        let mut saved = SavedDocument {
            doc: DocId::new(&line.collection, &line.id)?,
            json: None,
            changes: changes.into(),
        };
        let check = match line.verified && is_trusted {
            true => MarkerCheck::Intact,
            false => node.remove_unverified(&mut saved).await?,
        };
        Ok((saved, check))
    }
}

/// Returns a snapshot of all documents with their history, including deleted documents and the mesh's
/// settings.
#[utoipa::path(
    get, path = "/api/v1/backup", tag = "Bulk", operation_id = "backup",
    params(
        ("ahead" = Option<bool>, Query, description = "On a leaf, return only the documents by which the leaf is ahead of its hub"),
        ("Peat-End" = Option<String>, Header, description = "With `mark`, the response repeats this header, and ends \
            with `#peat-mesh-end` if it is complete"),
    ),
    responses(
        (status = 200, description = "A `SavedLine` for each document", body = String,
            content_type = "application/x-ndjson"),
        Fails<409, 500>,
    ),
)]
pub(crate) async fn save(app: AppState, params: Params, headers: HeaderMap) -> Result<Response, ApiError> {
    let [ahead] = params.only(["ahead"])?;
    let permit = permit(&app)?;
    let backup = if flag("ahead", ahead)? { app.node.backup_ahead().await? } else { app.node.backup()? };
    let lines = stream::unfold((backup, permit), async |(mut backup, permit)| {
        let page = tokio::select! {
            page = backup.next() => page.map_err(ApiError::from),
            () = permit.lost() => Err(BUSY),
        };
        let page = match page {
            Ok(page) => Ok(Bytes::from(page?.iter().flat_map(json::saved_line).collect::<Vec<u8>>())),
            Err(error) => {
                tracing::warn!(%error, "A backup ended early");
                // The client sees an incomplete response.
                Err(io::Error::other(error.to_string()))
            }
        };
        Some((page, (backup, permit)))
    });
    Ok(download(&headers, "application/x-ndjson", lines))
}

/// Merges lines from a backup. Later changes and deletes are kept.
#[utoipa::path(
    post, path = "/api/v1/backup", tag = "Bulk", operation_id = "merge_backup",
    params(
        ("trust_markers" = Option<bool>, Query, description = "Also apply purge markers from unknown secrets in \
            `verified` lines. They erase data on all nodes"),
    ),
    request_body(
        content = String, content_type = "application/x-ndjson", description = "A `SavedLine` on each line, up to 48 MiB",
    ),
    responses((status = 200, description = "A report with the lines that failed", body = json::Import), Fails<408, 413,
        507>),
)]
pub(crate) async fn merge(app: AppState, params: Params, body: Body) -> Result<Response, ApiError> {
    let [trust_markers] = params.only(["trust_markers"])?;
    let trust_markers = flag("trust_markers", trust_markers)?;
    let permit = permit(&app)?;
    let reading = app.bodies.read(app.client(), body, LINES_BYTES_MAX);
    let reading = tokio::select! {
        reading = tokio::time::timeout(Duration::from_secs(LINES_SECS_MAX), reading) => reading,
        () = permit.lost() => return Err(BUSY),
    };
    let (text, _memory) = reading.map_err(|_| ApiError::BodyTooSlow)??;
    let is_trusted = trust_markers || app.node.is_empty_hub().await?;
    let (mut report, mut numbers, mut documents) = (json::Import::default(), Vec::new(), Vec::new());
    let lines = text.split(|byte: &u8| *byte == b'\n').zip(1..);
    for (line, number) in lines {
        if line.trim_ascii().is_empty() {
            continue;
        }
        match SavedLine::read(&app.node, line, is_trusted).await {
            Ok((document, check)) => {
                if check != MarkerCheck::Intact {
                    *report.unverified.get_or_insert(0) += 1;
                    // Each one can be an erasure that the admin must repeat, so none is left out. The size of the body limits them.
                    report.notes.push(format!(
                        "warning: left out a purge marker of {} that no known secret has signed; if you had \
                         erased the document, erase it again",
                        document.doc
                    ));
                }
                if !matches!(check, MarkerCheck::Skipped { .. }) {
                    documents.push(document);
                    numbers.push(number);
                }
            }
            Err(error) => report.fail(number, &error),
        }
    }
    for (number, merged) in numbers.into_iter().zip(app.node.merge_checked(documents).await?) {
        match merged {
            Ok(has_erased) => {
                report.imported += 1;
                if has_erased {
                    *report.erased.get_or_insert(0) += 1;
                }
            }
            Err(error) => report.fail(number, &error.into()),
        }
    }
    Ok(Json(report).into_response())
}
