//! The command `export`: writes the documents of a running node to a file, one per line.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;

use clap::Args;
use reqwest::header::CONTENT_TYPE;

use crate::client::{
    self, Client, ClientError, NodeOption, PartialFile, ProgressLine, or_stopped, print, query,
};
use crate::env::Strings;

/// The content type of an export.
const LINES_TYPE: &str = "application/x-ndjson";

/// The arguments of `export`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct ExportArguments {
    #[command(flatten)]
    node: NodeOption,
    /// File to write, which `import` can read; - is standard output
    file: PathBuf,
    /// Export only this collection [all]
    #[arg(long, value_name = "NAME")]
    collection: Option<String>,
    /// Export only documents that match a condition, such as "doc.country == 'DE'"
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: ExportArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let ExportArguments { node, file, collection, filter } = arguments;
    let path = format!("/export{}", query([("collection", collection), ("filter", filter)]));
    let is_output = file == Path::new("-");
    client::run(node, strings, async |client| {
        let mut stop = pin!(stop);
        let mut part = or_stopped(PartialFile::open(&file), &mut stop).await?;
        let name = file.display().to_string();
        let progress =
            if is_output { ProgressLine::beside_output(&name) } else { ProgressLine::new(&name, None) };
        match or_stopped(receive(client, &path, &mut part, &progress), stop).await {
            Ok(count) => {
                progress.done();
                if is_output { Ok(()) } else { print(format!("{count} documents exported\n").as_bytes()) }
            }
            Err(error) => {
                progress.clear();
                let has_begun = part.bytes() > 0;
                let remedy = match part.discard() {
                    true => format!("{name} was not written"),
                    false => "the output is incomplete, do not use it".to_owned(),
                };
                match error {
                    ClientError::OutputClosed => Err(error),
                    _ if has_begun => Err(ClientError::Incomplete { cause: Box::new(error), remedy }),
                    _ => Err(error),
                }
            }
        }
    })
    .await
}

/// Writes the documents, and returns their number.
async fn receive(
    client: &Client,
    path: &str,
    part: &mut PartialFile,
    progress: &ProgressLine,
) -> Result<u64, ClientError> {
    let mut answer = client.get(path).await?.good().await?;
    if answer.header(CONTENT_TYPE) != Some(LINES_TYPE) {
        return Err(answer.strange());
    }
    // An earlier run may have left a part of another export.
    part.begin_again()?;
    let mut count = 0;
    // If the node cannot read all documents, it closes the connection before the end of the response, which is an error.
    while let Some(piece) = answer.piece().await? {
        count = progress.add_text(&piece);
        part.append(piece).await?;
    }
    part.finish()?;
    Ok(count)
}
