//! Requests with a table: their parameters, their memory, and the preview.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use encoding_rs::{Encoding, UTF_8};
use futures_util::stream::{self, StreamExt};
use peat_mesh_runtime::for_http::ActiveSchema;
use peat_mesh_runtime::tasks::spawn_blocking;
use peat_mesh_runtime::{Collection, DocId, History, WriteError};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use utoipa::IntoParams;

use super::pending::{LineGroup, PendingWrite};
use super::{BUSY, commit_all, permit};
use crate::clients::bodies::BodyMemory;
use crate::clients::limiter::Permit;
use crate::error::ApiError;
use crate::json;
use crate::limits::BODY_STALL_SECS_MAX;
use crate::request::decoding::{charset, check_compression, unpacked};
use crate::request::{Params, number};
use crate::response::annotations::Fails;
use crate::spreadsheet::{
    DateOrder, FILE_BYTES_MAX, FILE_TOO_LARGE, GRID_BYTES_MAX, ImportTable, MissingValues, RowDocuments,
    TableChoices, TableFormat,
};
use crate::state::AppState;

/// How a table is read, in the query.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "describes the parameters in the OpenAPI document")]
pub(super) struct TableParams {
    /// The collection into which to import a table, which can be CSV, Excel (.xlsx), GeoJSON, or plain JSON
    /// objects. To set a column's type, add a parameter `type.COLUMN` with the value `text`, `number`,
    /// `counter`, `boolean`, `date`, `time`, `json` or `skip`.
    collection: Option<String>,
    /// The column that contains the ids, or `#` to derive ids from the content of the rows. The default is a
    /// column named `_id` or `id` if there is one, and otherwise `#`.
    id: Option<String>,
    /// The sheet of an Excel file. The default is the first visible one.
    sheet: Option<String>,
    /// The line that contains the column names, or 0 if there is none.
    header: Option<u32>,
    /// The first line that contains data. By default, lines of units below the header are skipped.
    start: Option<u32>,
    /// The first line below the data, or 0 to import all lines. By default, a total and remarks at the end
    /// are skipped.
    footer: Option<u32>,
    /// The character that separates CSV fields, or `tab`.
    delimiter: Option<String>,
    /// Whether quotes enclose CSV fields. With `false`, quotes are ordinary characters.
    quotes: Option<bool>,
    /// The decimal mark.
    #[param(pattern = "^[.,]$")]
    decimal: Option<String>,
    /// The order of day, month and year.
    #[param(pattern = "^(dmy|mdy|ymd)$")]
    dates: Option<String>,
    /// The encoding of a file that is neither Unicode nor Windows-1252, such as `windows-1250`.
    encoding: Option<String>,
    /// The values that mean "missing", separated by commas, such as `NA,NULL`. Cells with them count as empty. Can be repeated.
    missing: Option<String>,
}

/// Parses a parameter that can be missing.
fn choice<T>(
    name: &str,
    text: Option<String>,
    expected: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    let wrong = |text: &str| ApiError::Malformed(format!("{name} must be {expected}, not {text:?}"));
    text.map(|text| parse(&text.to_lowercase()).ok_or_else(|| wrong(&text))).transpose()
}

pub(super) fn delimiter(text: Option<String>) -> Result<Option<u8>, ApiError> {
    choice("delimiter", text, "a character such as ; or |, or tab", |text| match text.as_bytes() {
        b"tab" | b"\\t" | b"\t" => Some(b'\t'),
        [mark] if mark.is_ascii_punctuation() && *mark != b'"' || *mark == b' ' => Some(*mark),
        _ => None,
    })
}

/// Returns the collection, and the choices for its table.
fn choices(mut params: Params, headers: &HeaderMap) -> Result<(Option<String>, TableChoices), ApiError> {
    let types =
        params.take_prefixed("type.").into_iter().map(|(column, name)| {
            match serde_json::from_value(name.to_lowercase().into()) {
                Ok(kind) => Ok((column, kind)),
                Err(error) => Err(ApiError::Malformed(format!("the type of column {column:?}: {error}"))),
            }
        });
    let missing = MissingValues::new(&params.take_all("missing"));
    // `missing` is listed again for the message about an unknown parameter.
    let [collection, id, sheet, header, start, footer, between, quotes, decimal, dates, encoding, _] = params
        .only([
            "collection",
            "id",
            "sheet",
            "header",
            "start",
            "footer",
            "delimiter",
            "quotes",
            "decimal",
            "dates",
            "encoding",
            "missing",
        ])?;
    let encoding = choice("encoding", encoding, "a name such as windows-1250", |label| {
        Encoding::for_label_no_replacement(label.as_bytes())
    })?;
    let line = |name, text: Option<String>| {
        text.map(|text| number(name, &text, 0, u32::MAX.into()).map(|line| line as u32)).transpose()
    };
    let choices = TableChoices {
        id,
        sheet,
        header: line("header", header)?,
        start: line("start", start)?,
        footer: line("footer", footer)?,
        delimiter: delimiter(between)?,
        quotes: choice("quotes", quotes, "true or false", |text| text.parse().ok())?,
        decimal: choice("decimal", decimal, "a point or a comma", |text| {
            text.parse().ok().filter(|mark| ['.', ','].contains(mark))
        })?,
        dates: choice("dates", dates, "dmy, mdy or ymd", |text| match text {
            "dmy" => Some(DateOrder::DayMonthYear),
            "mdy" => Some(DateOrder::MonthDayYear),
            "ymd" => Some(DateOrder::YearMonthDay),
            _ => None,
        })?,
        // Many clients claim UTF-8 for any file.
        encoding: encoding.or(charset(headers).filter(|charset| *charset != UTF_8)),
        types: types.collect::<Result<_, _>>()?,
        missing,
    };
    Ok((collection, choices))
}

/// A whole file, with the memory for it and for its cells.
struct TableFile {
    bytes: Bytes,
    memory: BodyMemory,
    cells: OwnedSemaphorePermit,
}

impl TableFile {
    /// Reads the body before it waits for memory for the cells, so that a slow client holds up no others.
    async fn receive(app: &AppState, permit: &Permit, body: Body) -> Result<Self, ApiError> {
        let pieces = tokio_stream::StreamExt::timeout(
            body.into_data_stream(),
            Duration::from_secs(BODY_STALL_SECS_MAX),
        );
        let pieces =
            pieces.map(|piece| piece.unwrap_or_else(|_| Err(axum::Error::new(ApiError::BodyStalled))));
        let body = unpacked(Body::from_stream(pieces));
        let received = async {
            let (bytes, memory) = match app.bodies.read(app.client(), body, FILE_BYTES_MAX).await {
                Err(ApiError::TooLarge) => return Err(ApiError::Table(FILE_TOO_LARGE)),
                read => read?,
            };
            let cells = Arc::clone(&app.tables.0).acquire_many_owned(GRID_BYTES_MAX as u32).await;
            Ok(Self { bytes, memory, cells: cells.map_err(|_| ApiError::Stopping)? })
        };
        tokio::select! {
            received = received => received,
            () = permit.lost() => Err(BUSY),
            () = app.node.stopping().cancelled_owned() => Err(ApiError::Stopping),
        }
    }

    /// Parses the file on a thread that may block, and calls `then` there. Keep the permit as long as the table.
    async fn parse<T: Send + 'static>(
        self,
        choices: TableChoices,
        documents: Option<Collection>,
        schema: Option<Arc<ActiveSchema>>,
        then: impl FnOnce(ImportTable) -> T + Send + 'static,
    ) -> Result<(T, OwnedSemaphorePermit), ApiError> {
        let Self { bytes, memory, mut cells } = self;
        let parsed = spawn_blocking(move || {
            let mut table = ImportTable::read(&bytes, &choices, schema.as_ref().map(|schema| &schema.0))?;
            drop((bytes, memory, cells.split(GRID_BYTES_MAX.saturating_sub(table.memory_bytes()))));
            if let Some(documents) = &documents {
                check_counters(documents, &mut table);
            }
            Ok((then(table), cells))
        });
        parsed.await.map_err(|error| ApiError::Refused(format!("the file cannot be read: {error}")))?
    }
}

/// Adds what the collection means for counters to the facts of a table, if the client can read the collection. Blocks.
fn check_counters(documents: &Collection, table: &mut ImportTable) {
    match documents.settings() {
        Ok(settings) if settings.history == History::Latest => table.refuse_counters(documents.name()),
        Ok(_) => table.note_replaced_counters(|id| {
            Some(Handle::current().block_on(documents.get_json(id)).ok()??.into_value())
        }),
        Err(_) => {}
    }
}

/// Fails if the schema would refuse this put. As for the writer, the violations of the stored document do not count. Blocks.
fn check_put(documents: &Collection, schema: &ActiveSchema, id: &str, json: &str) -> Result<(), ApiError> {
    let mut violations = schema.violations(None, json);
    if !violations.is_empty()
        && let Ok(Some(stored)) = Handle::current().block_on(async { documents.get_json(id).await })
    {
        violations = schema.violations(Some(stored.as_str()), json);
    }
    if violations.is_empty() {
        return Ok(());
    }
    Err(WriteError::Unfit { doc: DocId::new(documents.name(), id)?, violations }.into())
}

/// Shows how an import would read a table, without writing anything. With `collection`, it also checks the
/// rows against the schema.
#[utoipa::path(
    post, path = "/api/v1/import/preview", tag = "Bulk", operation_id = "preview_import", params(TableParams),
    request_body(
        content = String, content_type = "text/plain", description = "CSV, Excel (.xlsx), GeoJSON or JSON, with any content type",
        example = "id;name;price\n0001;Bolt;1,5\n",
    ),
    responses((status = 200, description = "The columns and the first documents", body = json::ImportPreview), Fails<413, 415, 422>),
)]
pub(crate) async fn preview(
    app: AppState,
    params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    check_compression(&headers)?;
    let (collection, choices) = choices(params, &headers)?;
    let documents = collection.and_then(|name| app.node.collection::<Value>(&name).ok());
    let permit = permit(&app)?;
    let file = TableFile::receive(&app, &permit, body).await?;
    let schema = if let Some(documents) = &documents { documents.active_schema().await? } else { None };
    let target = documents.clone().zip(schema.clone());
    let check = move |id: &str, json: &str| {
        target.as_ref().map_or(Ok(()), |(documents, schema)| check_put(documents, schema, id, json))
    };
    let (preview, _) =
        file.parse(choices, documents, schema, move |table| json::ImportPreview::new(&table, check)).await?;
    Ok(Json(preview).into_response())
}

/// Writes the rows of a table.
pub(super) async fn import(
    app: &AppState,
    params: Params,
    deadline: super::DeadlineParams,
    headers: &HeaderMap,
    body: Body,
) -> Result<json::Import, ApiError> {
    let (Some(collection), choices) = choices(params, headers)? else {
        return Err(ApiError::Malformed(
            "the collection for the table is missing, as in collection=parts".to_owned(),
        ));
    };
    let documents = app.node.collection::<Value>(&collection)?;
    let permit = permit(app)?;
    let file = TableFile::receive(app, &permit, body).await?;
    let key = app.bulk_keys.of(&app.node, "import", headers);
    let key =
        key.map(|key| (Arc::new(key), format!("{collection} {choices:?} {}", blake3::hash(&file.bytes))));
    let (table, _cells) =
        file.parse(choices, Some(documents.clone()), documents.active_schema().await?, |table| table).await?;
    app.node.drop_answer();
    if table.facts.format == TableFormat::Export {
        return Err(ApiError::Refused(
            "the records of this file name their collections; import it without a collection".to_owned(),
        ));
    }
    if !table.facts.questions.is_empty() {
        return Err(ApiError::Refused(format!(
            "nothing was imported: {}",
            table.facts.questions.join("; also, ")
        )));
    }
    if let Some((key, request)) = &key {
        key.check(request.as_bytes())?;
        key.remember(request.as_bytes(), table.rows_count() as u64);
    }
    let mut rows = RowDocuments::new(&table);
    let groups = std::iter::from_fn(|| {
        let mut group = LineGroup::default();
        while !group.is_full()
            && let Some((line, row)) = rows.next()
        {
            let bytes = row.as_ref().map_or(0, |(_, json)| json.len());
            let documents = documents.clone();
            let mut write = row.map(|(id, json)| {
                PendingWrite::new(&collection, id, move |id| documents.put_json(id, json.as_bytes()))
            });
            if let Some((key, _)) = &key {
                let key = Arc::clone(key);
                write = write.map(|write| write.map(move |write| key.add_to(write, line)));
            }
            group.push(line, bytes, write.map_err(ApiError::Refused));
        }
        (!group.lines.is_empty()).then_some(Ok(group))
    });
    let mut report = commit_all(&app.node, &permit, deadline, stream::iter(groups)).await?;
    report.notes.splice(..0, table.facts.notes.iter().cloned());
    // After the other rows, because the file can also have an older or a newer revision of the same document.
    if !table.tombstones().is_empty() {
        delete_older(app, &permit, &documents, &table, &mut report).await?;
    }
    Ok(report)
}

/// Deletes the stored documents that are older than a deleted row of CouchDB.
async fn delete_older(
    app: &AppState,
    permit: &Permit,
    documents: &Collection,
    table: &ImportTable,
    report: &mut json::Import,
) -> Result<(), ApiError> {
    let mut rest = table.tombstones().iter();
    let mut kept_count: u64 = 0;
    while rest.len() > 0 {
        let mut group = LineGroup::default();
        while !group.is_full()
            && let Some((id, tombstone)) = rest.next()
        {
            // Small reads do not yield.
            tokio::task::coop::consume_budget().await;
            // No import can have written a document with such an id.
            if DocId::new(documents.name(), id).is_err() {
                continue;
            }
            match documents.get_json(id).await {
                Ok(None) => {}
                Ok(Some(stored)) if tombstone.deletes(&stored) => {
                    let delete = documents.delete(id).if_version(stored.version().clone());
                    let delete = PendingWrite::new(documents.name(), id.to_string(), |_| delete);
                    group.push(tombstone.line.into(), 0, Ok(delete));
                }
                Ok(Some(_)) => kept_count += 1,
                Err(error) => group.push(tombstone.line.into(), 0, Err(error.into())),
            }
        }
        let no_deadline = super::DeadlineParams::new(None, None)?;
        report.add_deletes(commit_all(&app.node, permit, no_deadline, stream::iter([Ok(group)])).await?);
    }
    report.notes.push(format!(
        "stored documents that are now deleted, as in CouchDB: {}; documents that were kept, because they \
         have no older _rev: {kept_count}",
        report.deleted.unwrap_or_default()
    ));
    Ok(())
}
