//! The command `export`: writes the documents of a running node to a file, as NDJSON or CSV.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;

use clap::Args;
use reqwest::header::HeaderName;

use crate::client::{
    self, CSV_TYPE, Client, ClientError, LINES_TYPE, LinesDownload, NodeOption, PartialFile, ProgressLine,
    or_stopped, print, query,
};
use crate::env::Strings;
use crate::import::has_extension;
use crate::output_name;
use crate::terminal::counted;

/// The remedy for a name that promises another format.
const OTHER_NAMES: &str = "use a name that ends with .ndjson or .csv, or set --format, as in `--format csv --delimiter tab`; \
    to compress or encrypt the file, write to - and use a pipe";

/// The arguments of `export`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct ExportArguments {
    #[command(flatten)]
    node: NodeOption,
    /// File to write, or `-` for standard output. `import` can read the result
    file: PathBuf,
    /// Export only this collection [default: all collections]
    #[arg(long, value_name = "NAME")]
    collection: Option<String>,
    /// Export only documents that match a condition, such as "doc.country == 'DE'"
    #[arg(long, value_name = "EXPRESSION", allow_hyphen_values = true)]
    filter: Option<String>,
    /// File format, ndjson or csv. CSV requires --collection [default: csv if the file's name ends with .csv,
    /// otherwise ndjson]
    #[arg(long, value_parser = ["ndjson", "csv"])]
    format: Option<String>,
    /// The character that separates CSV fields, or the word tab. With a semicolon, numbers are written with
    /// decimal commas [default: a comma]
    #[arg(long, value_name = "CHARACTER")]
    delimiter: Option<String>,
    /// Write strings such as 0001 in the form ="0001", so that a spreadsheet doesn't convert them
    #[arg(long)]
    excel: bool,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: ExportArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let ExportArguments { node, file, collection, filter, format, delimiter, excel } = arguments;
    let is_csv = format.as_ref().map_or(has_extension(&file, "csv"), |format| format == "csv");
    if format.is_none()
        && !is_csv
        && let Err(mistake) = output_name::check(&file, output_name::NDJSON, OTHER_NAMES)
    {
        return client::misused(mistake);
    }
    let query = query([
        ("collection", collection),
        ("filter", filter),
        ("format", is_csv.then(|| "csv".to_owned())),
        ("delimiter", delimiter),
        ("excel", excel.then(|| "true".to_owned())),
    ]);
    let path = format!("/export{query}");
    let is_output = file == Path::new("-");
    client::run(node, strings, async |client| {
        let mut stop = pin!(stop);
        let mut part = or_stopped(PartialFile::open_private(&file), &mut stop).await?;
        let name = file.display().to_string();
        let progress =
            if is_output { ProgressLine::beside_output(&name) } else { ProgressLine::new(&name, None) };
        match or_stopped(receive(client, &path, is_csv, &mut part, &progress), stop).await {
            Ok(count) => {
                progress.done();
                part.tell_written();
                if is_output {
                    Ok(())
                } else {
                    print(format!("{} exported\n", counted(count, "document")).as_bytes())
                }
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
    is_csv: bool,
    part: &mut PartialFile,
    progress: &ProgressLine,
) -> Result<u64, ClientError> {
    let mut answer = LinesDownload::open(client, path, if is_csv { CSV_TYPE } else { LINES_TYPE }).await?;
    if let Some(count) = answer.response.header(HeaderName::from_static("peat-dropped-deadlines")) {
        progress
            .tell(&format!("warning: CSV cannot keep the deadlines of {count} documents; NDJSON keeps them"));
    }
    // An earlier run may have left a part of another export.
    part.begin_again()?;
    let (mut lines, mut lines_in_texts, mut is_quoted) = (0, 0, false);
    while let Some(piece) = answer.piece().await? {
        lines = progress.add_text(&piece);
        if is_csv {
            for byte in &piece {
                is_quoted ^= *byte == b'"';
                lines_in_texts += u64::from(is_quoted && *byte == b'\n');
            }
        }
        part.append(piece).await?;
    }
    part.finish()?;
    // The header of CSV is no document.
    Ok(lines.saturating_sub(lines_in_texts + u64::from(is_csv)))
}
