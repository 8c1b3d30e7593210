//! `take`: shows or changes which collections a node keeps.

use std::process::ExitCode;

use clap::{ArgGroup, Args};
use reqwest::Method;
use serde_json::{Value, json};

use crate::client::{self, AFTER_HELP, Client, Format, Options, or_stopped, print};
use crate::env::Strings;

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP, group(ArgGroup::new("list").args(["collections", "all", "none"])))]
pub(crate) struct TakeArguments {
    /// The complete list of collections to store. The node evicts any other collection once its peers have
    /// that collection's documents
    #[arg(value_delimiter = ',')]
    collections: Vec<String>,
    /// Add these collections to the current list, instead of replacing it
    #[arg(long, requires = "collections", conflicts_with_all = ["all", "none", "force"])]
    add: bool,
    /// Store all collections
    #[arg(long)]
    all: bool,
    /// Store no collections, only the formation's settings
    #[arg(long)]
    none: bool,
    /// Evict without checking that peers have the documents. Writes that only this node has are lost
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
    let TakeArguments { mut collections, add, all, none, force, options: Options { node, output } } =
        arguments;
    let mut take = async move |client: &Client| {
        let mut status: Value = client.get("/take").await?.good().await?.json().await?;
        if all || none || !collections.is_empty() {
            let (old, mut all) = (status, all);
            if add {
                match names(&old) {
                    Some(names) => collections.extend(names.into_iter().map(str::to_owned)),
                    None => all = true,
                }
            }
            let body = json!({"collections": (!all).then_some(&collections)});
            status =
                client.send_json(Method::PUT, &format!("/take?force={force}"), &body).await?.json().await?;
            tell_change(&old, &status, force);
            if force && !all && may_have_files(client).await {
                say!(
                    "the files of evicted documents that the node may read are kept until their grace \
                     period ends, and pinned files are kept permanently"
                );
            }
        }
        print(if output == Format::Table { describe(&status) } else { format!("{status}\n") }.as_bytes())
    };
    client::run(node, strings, async |client| or_stopped(take(client), stop).await).await
}

/// Returns the collections that the node takes; `None` for all.
fn names(status: &Value) -> Option<Vec<&str>> {
    Some(status["collections"].as_array()?.iter().filter_map(Value::as_str).collect())
}

fn taken(status: &Value) -> String {
    match names(status) {
        None => "all collections".to_owned(),
        Some(names) if names.is_empty() => "no collections".to_owned(),
        Some(names) => names.join(", "),
    }
}

fn tell_change(old: &Value, new: &Value, is_forced: bool) {
    let was_evicting = old["evicting"].as_array().is_some_and(|evicting| !evicting.is_empty());
    if names(old) != names(new) {
        changed!("the node takes {} (before: {})", taken(new), taken(old));
    } else if is_forced && was_evicting && names(new).is_none() {
        changed!(
            "the node removes the documents outside its invitation, and the files that no other document \
             references"
        );
    } else if is_forced && was_evicting {
        changed!("the node evicts all other collections without asking peers");
    } else {
        unchanged!("the node takes {} already", taken(new));
    }
}

/// Returns whether the node has files. The change is done, so a failure only leads to a needless message.
async fn may_have_files(client: &Client) -> bool {
    !matches!(client.find("/blobs?limit=1").await, Ok(Some(page)) if page["blobs"] == json!([]))
}

fn describe(status: &Value) -> String {
    let mut text = format!("takes {}\n", taken(status));
    for part in status["parts"].as_array().into_iter().flatten() {
        let prefixes =
            Vec::from_iter(part["prefixes"].as_array().into_iter().flatten().filter_map(Value::as_str));
        let collection = part["collection"].as_str().unwrap_or_default();
        text += &format!("has only these prefixes of {collection}: {}\n", prefixes.join(", "));
    }
    for eviction in status["evicting"].as_array().into_iter().flatten() {
        let [name, reason] =
            ["collection", "reason"].map(|field| eviction[field].as_str().unwrap_or_default());
        text += &format!(
            "evicts {name} ({} left, {} not confirmed): {reason}\n",
            eviction["documents"], eviction["unconfirmed"]
        );
    }
    for staying in status["staying"].as_array().into_iter().flatten() {
        let [name, reason] =
            ["collection", "reason"].map(|field| staying[field].as_str().unwrap_or_default());
        text += &format!("keeps {name} ({} hidden): {reason}\n", staying["documents"]);
    }
    text
}
