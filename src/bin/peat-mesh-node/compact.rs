//! `compact`: starts a compaction, and follows it to its end. It polls, because a proxy would end one long request.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use indicatif::{DecimalBytes, ProgressBar};
use reqwest::{Body, Method};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::client::{self, AFTER_HELP, Client, ClientError, Options, or_stopped, print};
use crate::env::Strings;
use crate::terminal::counted;

const POLL_EVERY: Duration = Duration::from_millis(200);
/// Time between two lines of progress, if standard error is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CompactArguments {
    #[command(flatten)]
    options: Options,
}

#[derive(Deserialize)]
struct CompactAnswer {
    running: bool,
    phase: Option<String>,
    percent: Option<u8>,
    last: Option<Value>,
    last_error: Option<String>,
}

pub(crate) async fn run(
    arguments: CompactArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let Options { node, output } = arguments.options;
    let compact = async move |client: &Client| {
        client
            .soon(client.send(Method::POST, "/compact?wait=false", &[], Body::default()))
            .await?
            .good()
            .await?;
        let ended = follow(client).await?;
        let restarted =
            || "the node has restarted, or a different node has responded; run the command again".to_owned();
        let result =
            ended.last.ok_or_else(|| ClientError::Stopped(ended.last_error.unwrap_or_else(restarted)))?;
        print(output.text(&result, || describe(&result)).as_bytes())
    };
    client::run(node, strings, async |client| or_stopped(compact(client), stop).await).await
}

/// Shows the progress, and returns the last answer.
async fn follow(client: &Client) -> Result<CompactAnswer, ClientError> {
    // It clears its line when it is dropped.
    let spinner = ProgressBar::new_spinner();
    let mut told_at = Instant::now();
    loop {
        let answer: CompactAnswer = client.get("/compact").await?.good().await?.json().await?;
        if !answer.running {
            return Ok(answer);
        }
        let phase = match answer.phase.as_deref() {
            Some("retention") => "applying retention and expiry",
            Some("files") => "removing erased files",
            Some("folding") => "folding histories",
            Some("indexes") => "updating indexes",
            Some("copying") => "copying the store",
            _ => "compacting",
        };
        let line = answer.percent.map_or_else(|| phase.to_owned(), |percent| format!("{phase}: {percent}%"));
        if spinner.is_hidden() && told_at.elapsed() >= LINE_EVERY {
            say!("{line}");
            told_at = Instant::now();
        }
        spinner.set_message(line);
        spinner.tick();
        tokio::time::sleep(POLL_EVERY).await;
    }
}

fn describe(result: &Value) -> String {
    let number = |field: &str| result[field].as_u64().unwrap_or_default();
    format!(
        "the store takes {} (before: {})\nfolded {}, applied retention to {}, removed {}\n",
        DecimalBytes(number("bytes_after")),
        DecimalBytes(number("bytes_before")),
        counted(number("folded_documents"), "document"),
        counted(number("retention_documents"), "document"),
        counted(number("removed_blobs"), "erased blob"),
    )
}
