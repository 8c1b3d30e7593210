//! `take`: shows or changes which collections a node keeps.

use std::process::ExitCode;

use clap::{ArgGroup, Args};
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

use crate::client::{self, AFTER_HELP, Client, Format, Options, or_stopped, print};
use crate::env::Strings;

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP, group(ArgGroup::new("list").args(["collections", "all", "none"])))]
pub(crate) struct TakeArguments {
    /// All collections to keep. The node evicts each other one when peers have its documents
    #[arg(value_delimiter = ',')]
    collections: Vec<String>,
    /// Keep all collections
    #[arg(long)]
    all: bool,
    /// Keep only the settings of the mesh
    #[arg(long)]
    none: bool,
    /// Evict without asking peers. Writes that only this node has are lost
    #[arg(long, requires = "list")]
    force: bool,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(
    arguments: TakeArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let TakeArguments { collections, all, none, force, options: Options { node, output } } = arguments;
    let take = async |client: &Client| {
        let answer = if all || none || !collections.is_empty() {
            let body = json!({"collections": (!all).then_some(&collections)}).to_string();
            let (path, headers) =
                (format!("/take?force={force}"), [(CONTENT_TYPE, "application/json".to_owned())]);
            client.soon(client.send(Method::PUT, &path, &headers, body.into())).await?
        } else {
            client.get("/take").await?
        };
        let status: Value = answer.good().await?.json().await?;
        print(if output == Format::Table { describe(&status) } else { format!("{status}\n") }.as_bytes())
    };
    client::run(node, strings, async |client| or_stopped(take(client), stop).await).await
}

fn describe(status: &Value) -> String {
    let taken = match status["collections"].as_array() {
        None => "all collections".to_owned(),
        Some(names) if names.is_empty() => "no collections".to_owned(),
        Some(names) => names.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "),
    };
    let mut text = format!("takes {taken}\n");
    for eviction in status["evicting"].as_array().into_iter().flatten() {
        let [name, reason] =
            ["collection", "reason"].map(|field| eviction[field].as_str().unwrap_or_default());
        text += &format!(
            "evicts {name} ({} left, {} not confirmed): {reason}\n",
            eviction["documents"], eviction["unconfirmed"]
        );
    }
    text
}
