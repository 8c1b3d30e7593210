//! The command `import`: sends documents, one per line, to a running node, and reports the lines that failed.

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
    self, Client, ClientError, NodeOption, ProgressLine, UploadFile, UploadPieces, or_stopped, print, upload,
};
use crate::env::Strings;

/// Timeout for the report after all lines were sent, in seconds. The node writes the last lines first.
const REPORT_SECS_MAX: u64 = 120;
/// After this time without data from a pipe, in seconds, a space is sent. The node ends an import that stalls for 30 s.
const QUIET_SECS_MAX: u64 = 10;
/// Most bytes of an incomplete line from a pipe that are kept back. Nodes refuse shorter lines already.
const LINE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The arguments of `import`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct ImportArguments {
    #[command(flatten)]
    node: NodeOption,
    /// File with a line {"collection":"notes","id":"a","document":{}} for each document; - is standard input
    file: PathBuf,
}

/// The response of the node.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct ImportReport {
    pub(crate) imported: u64,
    pub(crate) failed: u64,
    /// The first lines that failed.
    pub(crate) errors: Vec<LineError>,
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
    let ImportArguments { node, file } = arguments;
    let name = if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() };
    let progress = ProgressLine::new(&name, None);
    client::run(node, strings, async |client| {
        let sent = or_stopped(send(client, &file, &progress), stop).await;
        progress.clear();
        tell(&name, &sent.map_err(repeatable)?)
    })
    .await
}

async fn send(client: &Client, file: &Path, progress: &ProgressLine) -> Result<ImportReport, ClientError> {
    let source = UploadFile::open(file).await?;
    let size = source.size;
    progress.total(size);
    let counted = progress.clone();
    let count = |pieces: UploadPieces| {
        let pieces = if size.is_some() { pieces.boxed() } else { whole_lines(pieces).boxed() };
        pieces.inspect(move |piece| {
            if let Ok(piece) = piece {
                counted.add_text(piece);
            }
        })
    };
    upload(client, "/import", source, REPORT_SECS_MAX, count).await?.good().await?.json().await
}

/// Keeps back incomplete lines, so that a space can be sent between two lines while the pipe is silent.
fn whole_lines(pieces: UploadPieces) -> impl Stream<Item = io::Result<Bytes>> {
    stream::unfold((pieces, Vec::new()), async |(mut pieces, mut line)| {
        loop {
            let next = timeout(Duration::from_secs(QUIET_SECS_MAX), pieces.next()).await;
            let piece = match next {
                Err(_) => return Some((Ok(Bytes::from_static(b" ")), (pieces, line))),
                Ok(Some(Ok(piece))) => piece,
                Ok(Some(Err(error))) => return Some((Err(error), (pieces, line))),
                Ok(None) if line.is_empty() => return None,
                Ok(None) => return Some((Ok(line.into()), (pieces, Vec::new()))),
            };
            let end = piece.iter().rposition(|byte| *byte == b'\n').map(|end| end + 1);
            let is_too_long = line.len() + piece.len() > LINE_BYTES_MAX;
            let end = end.unwrap_or(if is_too_long { piece.len() } else { 0 });
            line.extend_from_slice(&piece[..end]);
            if end > 0 {
                return Some((Ok(line.into()), (pieces, piece[end..].to_vec())));
            }
            line.extend_from_slice(&piece);
        }
    })
}

/// Prints the report of the node. Returns an error if a line failed.
fn tell(name: &str, report: &ImportReport) -> Result<(), ClientError> {
    let ImportReport { imported, failed, errors } = report;
    for LineError { line, error } in errors {
        eprintln!("peat-mesh-node: {name}:{line}: {error}");
    }
    let unnamed = failed.saturating_sub(errors.len() as u64);
    if unnamed > 0 {
        eprintln!("peat-mesh-node: {name}: {unnamed} more lines failed");
    }
    print(format!("{imported} documents imported, {failed} failed\n").as_bytes())?;
    if *failed > 0 { Err(ClientError::Told) } else { Ok(()) }
}

/// Adds what to do if an import has ended early.
fn repeatable(error: ClientError) -> ClientError {
    match error {
        ClientError::Broke { .. } | ClientError::Silent { .. } | ClientError::Stopped(_) => {
            let remedy =
                "some documents may be imported; run the same command again to import all".to_owned();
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
    async fn silent_pipe_gets_spaces_between_lines_only() {
        let (pipe, pieces) = mpsc::channel(4);
        let mut lines = Box::pin(whole_lines(pieces.into()));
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
