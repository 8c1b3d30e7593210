//! The command `import`: sends documents or a table to a running node, and reports the lines that failed.

mod table;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::{Stream, StreamExt, stream};
use serde::Deserialize;
use tokio::time::timeout;

use crate::client::{
    self, Client, ClientError, NodeOption, NodeResponse, ProgressLine, UploadFile, UploadPieces, or_stopped,
    print, upload,
};
use crate::env::Strings;
use crate::terminal::counted;

/// Timeout for the report after all lines were sent, in seconds. The node writes the last lines first.
const REPORT_SECS_MAX: u64 = 120;
/// Timeout for the report about a table, in seconds. The node writes its rows only when it has all of them.
const TABLE_SECS_MAX: u64 = 3600;
/// After this time without data from a pipe, in seconds, a space is sent. The node ends an import that stalls for 30 s.
const QUIET_SECS_MAX: u64 = 10;
/// Most bytes of an incomplete line from a pipe that are kept back. Nodes refuse shorter lines already.
const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The arguments of `import`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct ImportArguments {
    #[command(flatten)]
    node: NodeOption,
    /// A CSV, Excel (.xlsx), GeoJSON, JSON or NDJSON file, or `-` for standard input. In NDJSON as `export`
    /// writes it, each line has the form {"collection":"notes","id":"a","document":{}}
    file: PathBuf,
    #[command(flatten)]
    table: table::TableOptions,
}

/// The response of the node.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct ImportReport {
    pub(crate) imported: u64,
    pub(crate) failed: u64,
    /// Lines that were left out, because their deadline has passed.
    #[serde(default)]
    pub(crate) expired: u64,
    /// Documents of which the purge markers of a backup have removed versions.
    #[serde(default)]
    pub(crate) erased: u64,
    /// Documents of a backup whose purge markers were left out.
    #[serde(default)]
    pub(crate) unverified: u64,
    /// Stored documents that deleted rows of CouchDB have deleted.
    #[serde(default)]
    deleted: u64,
    /// The first lines that failed.
    pub(crate) errors: Vec<LineError>,
    /// Decisions about a table, and warnings of lost deadlines or purge markers.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
}

impl ImportReport {
    pub(crate) fn tell_expired(&self) {
        if self.expired > 0 {
            say!("{} documents have expired, and were left out", self.expired);
        }
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct LineError {
    pub(crate) line: u64,
    pub(crate) error: String,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: ImportArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let ImportArguments { node, file, table } = arguments;
    let (is_preview, is_table) = (table.preview, table.preview || table.collection.is_some());
    if !is_table
        && ["csv", "tsv", "xlsx", "geojson", "geojsonl", "geojsons"]
            .iter()
            .any(|extension| has_extension(&file, extension))
    {
        return client::misused("a table needs --collection NAME to import it, or --preview to inspect it");
    }
    let route = table.route();
    let name = if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() };
    let progress = ProgressLine::new(&name, None);
    client::run(node, strings, async |client| {
        let sent = or_stopped(send(client, &route, &file, is_table, &progress), stop).await;
        progress.clear();
        if is_preview {
            return table::show(&sent?.json().await?);
        }
        tell(&name, &async { sent?.json().await }.await.map_err(repeatable)?)
    })
    .await
}

pub(crate) fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|found| found.eq_ignore_ascii_case(extension))
}

async fn send(
    client: &Client,
    route: &str,
    file: &Path,
    is_table: bool,
    progress: &ProgressLine,
) -> Result<NodeResponse, ClientError> {
    let source = UploadFile::open(file).await?;
    let size = source.size;
    progress.total(size);
    let counted = progress.clone();
    let count = |pieces: UploadPieces| {
        let pieces = if size.is_some() { pieces.boxed() } else { whole_lines(pieces, is_table).boxed() };
        pieces.inspect(move |piece| {
            if let Ok(piece) = piece {
                counted.add_text(piece);
            }
        })
    };
    upload(client, route, source, if is_table { TABLE_SECS_MAX } else { REPORT_SECS_MAX }, count)
        .await?
        .good()
        .await
}

/// Keeps back incomplete lines, so that a space can be sent between two lines while the pipe is silent.
///
/// A space would corrupt a table, gzip or UTF-16. These get spaces only before their first byte.
fn whole_lines(pieces: UploadPieces, is_table: bool) -> impl Stream<Item = io::Result<Bytes>> {
    stream::unfold((pieces, Vec::new(), false), move |(mut pieces, mut line, mut is_raw)| async move {
        loop {
            let next = timeout(Duration::from_secs(QUIET_SECS_MAX), pieces.next()).await;
            let piece = match next {
                Err(_) if is_raw => continue,
                Err(_) => return Some((Ok(Bytes::from_static(b" ")), (pieces, line, is_raw))),
                Ok(Some(Ok(piece))) => piece,
                Ok(Some(Err(error))) => return Some((Err(error), (pieces, line, is_raw))),
                Ok(None) if line.is_empty() => return None,
                Ok(None) => return Some((Ok(line.into()), (pieces, Vec::new(), is_raw))),
            };
            // JSON in UTF-8 has neither of these bytes.
            is_raw = is_raw || is_table || piece.contains(&0) || piece.starts_with(&[0x1f]);
            let end = piece.iter().rposition(|byte| *byte == b'\n').map(|end| end + 1);
            let is_too_long = line.len() + piece.len() > LINE_BYTES_MAX;
            let end = end.filter(|_| !is_raw).unwrap_or(if is_too_long || is_raw { piece.len() } else { 0 });
            line.extend_from_slice(&piece[..end]);
            if end > 0 {
                return Some((Ok(line.into()), (pieces, piece[end..].to_vec(), is_raw)));
            }
            line.extend_from_slice(&piece);
        }
    })
}

/// Prints the report of the node. Returns an error if a line failed.
fn tell(name: &str, report: &ImportReport) -> Result<(), ClientError> {
    let ImportReport { imported, failed, deleted, errors, notes, .. } = report;
    match (*imported, *deleted) {
        (0, 0) => unchanged!("no document of {name} was imported"),
        (count, 0) => changed!("wrote {} from {name}", counted(count, "document")),
        (count, deleted) => {
            changed!("wrote {} from {name}, and deleted {deleted}", counted(count, "document"))
        }
    }
    report.tell_expired();
    notes.iter().for_each(|note| say!("{name}: {note}"));
    for LineError { line, error } in errors {
        say!("{name}:{line}: {error}");
    }
    let unnamed = failed.saturating_sub(errors.len() as u64);
    if unnamed > 0 {
        say!("{name}: {unnamed} more lines failed");
    }
    print(format!("{} imported, {failed} failed\n", counted(*imported, "document")).as_bytes())?;
    if *failed > 0 { Err(ClientError::Told) } else { Ok(()) }
}

/// Adds what to do if an import has ended early.
fn repeatable(error: ClientError) -> ClientError {
    match error {
        ClientError::Broke { .. }
        | ClientError::Unavailable { .. }
        | ClientError::Silent { .. }
        | ClientError::Stopped(_) => {
            let remedy =
                "some documents may have been imported; run the same command again to import all".to_owned();
            ClientError::Incomplete { cause: Box::new(error), remedy }
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_pipe_gets_no_spaces_within_other_forms() {
        for (start, is_table) in [(&b"\x1f\x8b\n1"[..], false), (b"{\0\n\0", false), (b"\"a\nb", true)] {
            let (pipe, pieces) = mpsc::channel(1);
            let mut sent = Box::pin(whole_lines(pieces.into(), is_table));
            pipe.try_send(Ok(start.into())).unwrap();
            assert_eq!(sent.next().await.unwrap().unwrap(), start);
            assert!(timeout(Duration::from_secs(3 * QUIET_SECS_MAX), sent.next()).await.is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_pipe_gets_spaces_between_lines_only() {
        let (pipe, pieces) = mpsc::channel(4);
        let mut lines = Box::pin(whole_lines(pieces.into(), false));
        let mut next = async || String::from_utf8(lines.next().await.unwrap().unwrap().into()).unwrap();
        assert_eq!(next().await, " ");
        let send = |text: &'static str| pipe.try_send(Ok(text.into())).unwrap();
        send("{\"a\"");
        assert_eq!(next().await, " ");
        send(":1}\n{}\n{");
        assert_eq!(next().await, "{\"a\":1}\n{}\n");
        assert_eq!(next().await, " ");
        send("}");
        drop(pipe);
        assert_eq!(next().await, "{}");
        assert!(lines.next().await.is_none());
    }
}
