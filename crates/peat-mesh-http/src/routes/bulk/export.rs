//! Streams documents as NDJSON or CSV.

use std::io;

use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, StreamExt};
use peat_mesh_runtime::{Filter, Node, Page};
use serde_json::Value;

use super::{BUSY, permit, tables};
use crate::clients::limiter::Permit;
use crate::error::ApiError;
use crate::json;
use crate::request::{Params, flag};
use crate::response::annotations::Fails;
use crate::response::download::download;
use crate::routes::queries::{filter, with_prefix};
use crate::spreadsheet::CsvWriter;
use crate::state::AppState;

/// Documents that are read at a time.
const EXPORT_DOCUMENTS_COUNT: usize = 500;
/// The header with the number of documents whose deadline the format cannot carry.
const DROPPED_DEADLINES: HeaderName = HeaderName::from_static("peat-dropped-deadlines");

/// What is left of an export.
struct Export {
    node: Node,
    /// The collections that are not finished, the current one last.
    collections: Vec<String>,
    after: Option<String>,
    filter: Option<Filter>,
    permit: Permit,
    /// `None` for NDJSON.
    csv: Option<CsvWriter>,
    /// Number of documents with a deadline in a CSV file.
    dropped_count: usize,
}

impl Export {
    /// Returns the next lines; `None` at the end.
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        let collection = self.collections.last()?.clone();
        match self.page(&collection).await {
            Ok((lines, next)) => {
                if next.is_none() {
                    self.collections.pop();
                }
                self.after = next;
                Some(Ok(lines))
            }
            Err(error) => {
                tracing::warn!(%error, "An export ended early");
                self.collections.clear();
                // The client sees an incomplete response.
                Some(Err(io::Error::other(error.to_string())))
            }
        }
    }

    async fn documents(&self, collection: &str) -> Result<Page<String>, ApiError> {
        let documents = self.node.collection::<Value>(collection)?;
        let count =
            self.csv.as_ref().map_or(usize::MAX, CsvWriter::rows_count_max).min(EXPORT_DOCUMENTS_COUNT);
        let mut list = documents.list_json().after(self.after.clone()).limit(count);
        if let Some(filter) = &self.filter {
            list = list.filter(filter.clone());
        }
        let read = async {
            let mut page = list.await?;
            page.documents = documents.with_deadlines(page.documents).await?;
            Ok(page)
        };
        tokio::select! {
            page = read => page,
            () = self.permit.lost() => Err(BUSY),
        }
    }

    /// Reads all documents to find their fields, and returns the header.
    async fn begin_csv(&mut self, collection: &str, mut csv: CsvWriter) -> Result<Bytes, ApiError> {
        loop {
            let page = self.documents(collection).await?;
            page.documents.iter().try_for_each(|document| csv.add_fields(document))?;
            self.dropped_count +=
                page.documents.iter().filter(|document| document.expires_at().is_some()).count();
            self.after = page.next;
            if self.after.is_none() {
                return Ok(self.csv.insert(csv).header()?.into());
            }
        }
    }

    async fn page(&self, collection: &str) -> Result<(Bytes, Option<String>), ApiError> {
        let page = self.documents(collection).await?;
        let has_ttl = self.node.collection::<Value>(collection)?.settings()?.ttl.is_some();
        let mut lines = Vec::new();
        // Each document is dropped when its line is complete.
        for document in page.documents {
            if let Some(csv) = &self.csv {
                csv.add_row(document.id(), &document, &mut lines)?;
                continue;
            }
            lines.extend(json::export_line(collection, &document, has_ttl));
            lines.push(b'\n');
        }
        Ok((lines.into(), page.next))
    }
}

/// Exports all documents, the documents of one collection, or those that match a filter.
#[utoipa::path(
    get, path = "/api/v1/export", tag = "Bulk", operation_id = "export",
    params(
        ("collection" = Option<String>, Query, description = "The collection to export. The default is all collections."),
        ("filter" = Option<String>, Query, description = "An expression as in a query"),
        ("prefix" = Option<String>, Query, description = "Export only ids that equal this prefix, or begin with it followed by a colon"),
        ("format" = Option<String>, Query, description = "The default is `ndjson`. `csv` needs a collection.",
            pattern = "^(ndjson|csv)$"),
        ("delimiter" = Option<String>, Query,
            description = "The character that separates CSV fields, or `tab`. With `;`, numbers use a decimal comma."),
        ("excel" = Option<bool>, Query,
            description = "In CSV, protect strings that a spreadsheet would alter, such as `0001`, by writing them as formulas"),
        ("Peat-End" = Option<String>, Header, description = "With `mark`, the response repeats this header, and ends \
            with `#peat-mesh-end` if it is complete"),
    ),
    responses(
        (status = 200, description = "A `Line` or a row for each document",
            content((String = "application/x-ndjson"), (String = "text/csv")),
            headers(("Peat-Dropped-Deadlines" = u64,
                description = "Number of documents that lose their deadline in CSV. Omitted if there are none."))),
        Fails<422, 500>,
    ),
)]
pub(crate) async fn export(
    app: AppState,
    mut params: Params,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let args = params.take_args();
    let [collection, text, prefix, format, delimiter, excel] =
        params.only(["collection", "filter", "prefix", "format", "delimiter", "excel"])?;
    let csv = match format.map(|format| format.to_lowercase()).as_deref() {
        Some("csv") if collection.is_some() => {
            Ok(Some(CsvWriter::new(tables::delimiter(delimiter)?.unwrap_or(b','), flag("excel", excel)?)))
        }
        Some("csv") => Err(
            "a CSV file can only hold the documents of one collection; set collection (--collection NAME)",
        ),
        None | Some("ndjson") if delimiter.is_none() && excel.is_none() => Ok(None),
        None | Some("ndjson") => Err("delimiter and excel are only for the format csv"),
        Some(_) => Err("format must be ndjson or csv"),
    };
    let csv = csv.map_err(|reason| ApiError::Malformed(reason.to_owned()))?;
    let kind = if csv.is_some() { "text/csv; charset=utf-8" } else { "application/x-ndjson" };
    let filter = with_prefix(filter(text, args)?, prefix)?;
    app.node.check_read(collection.as_deref())?;
    let mut collections = match collection {
        Some(collection) => vec![collection],
        None => app.node.collections().await?.into_iter().map(|found| found.name).collect(),
    };
    collections.reverse();
    let permit = permit(&app)?;
    let mut export = Export {
        node: app.node.clone(),
        collections,
        after: None,
        filter,
        permit,
        csv: None,
        dropped_count: 0,
    };
    // An error in the filter must come before the status.
    let first = match (export.collections.last().cloned(), csv) {
        (Some(collection), Some(csv)) => export.begin_csv(&collection, csv).await?,
        (Some(collection), None) => {
            let (lines, next) = export.page(&collection).await?;
            if next.is_none() {
                export.collections.pop();
            }
            export.after = next;
            lines
        }
        (None, _) => Bytes::new(),
    };
    let dropped = (export.dropped_count > 0).then_some([(DROPPED_DEADLINES, export.dropped_count)]);
    let rest = stream::unfold(export, async |mut export| Some((export.next().await?, export)));
    Ok((dropped, download(&headers, kind, stream::iter([Ok(first)]).chain(rest))).into_response())
}
