//! The commands `collection` and `adopt`: the history, expiry and retention of collections.

mod copy;
pub(crate) mod retention;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use peat_mesh::DocId;
use reqwest::{Body, Method};
use serde_json::{Value, json};

use crate::client::{self, Client, ClientError, Format, GroupOptions, Options, PrintedTable, or_stopped};
use crate::env::Strings;
use crate::erase::{ErasureConsent, drop_collection};
use crate::terminal::counted;

/// The arguments of `collection`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct CollectionArguments {
    #[command(flatten)]
    options: GroupOptions,
    #[command(subcommand)]
    command: CollectionCommand,
}

#[derive(Debug, Subcommand)]
enum CollectionCommand {
    #[command(flatten)]
    Settings(CollectionSettingsCommand),
    /// Copy a collection into a new one, and keep copying its changes while you switch your programs over
    Copy(copy::CopyArguments),
    /// Permanently erase all of a collection's documents on all nodes. Its rule and other settings are kept
    Drop {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        name: String,
        #[command(flatten)]
        consent: ErasureConsent,
    },
}

#[derive(Debug, Subcommand)]
enum CollectionSettingsCommand {
    /// List the collections that keep no history
    List,
    /// Show the settings of a collection
    Show {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        name: String,
    },
    /// Choose whether a collection keeps history (before its first write), or change its ttl or retention
    Set {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        name: String,
        /// With full, the collection keeps every change. With latest, it keeps only the current value of each
        /// field
        #[arg(long, value_parser = ["full", "latest"], required_unless_present_any = ["ttl", "delete_after", "purge_after"])]
        history: Option<String>,
        /// Let documents expire this long after their last write, such as 90s, 10m, 1h or 30d. If you pass
        /// never, or pass --history without this option, they don't expire
        #[arg(long, value_name = "TIME")]
        ttl: Option<String>,
        #[command(flatten)]
        retention: retention::RetentionOptions,
    },
}

/// The arguments of `adopt`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct AdoptArguments {
    #[command(flatten)]
    options: Options,
    /// Name of the collection, which must be one without history
    #[arg(value_parser = collection_name)]
    collection: String,
}

pub(crate) fn collection_name(text: &str) -> Result<String, String> {
    DocId::new(text, "id").map(|_| text.to_owned()).map_err(|error| error.to_string())
}

/// Runs `collection` until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: CollectionArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let CollectionArguments { options: GroupOptions { node, output }, command } = arguments;
    client::run(node, strings, async |client| match command {
        CollectionCommand::Settings(command) => or_stopped(settings(client, command, output), stop).await,
        CollectionCommand::Drop { name, consent } => {
            or_stopped(drop_collection(client, &name, &consent), stop).await
        }
        CollectionCommand::Copy(arguments) => copy::run(client, arguments, stop).await,
    })
    .await
}

async fn settings(
    client: &Client,
    command: CollectionSettingsCommand,
    output: Format,
) -> Result<(), ClientError> {
    let read = async |path: &str| client.get(path).await?.good().await?.json::<Value>().await;
    let mut answer = match command {
        CollectionSettingsCommand::List => read("/collections").await?,
        CollectionSettingsCommand::Show { name } => read(&format!("/collections/{name}")).await?,
        CollectionSettingsCommand::Set { name, history: None, ttl: None, retention } => {
            let settings = read(&format!("/collections/{name}")).await?;
            retention.set(client, &name).await?;
            settings
        }
        CollectionSettingsCommand::Set { name, history, ttl, retention } => {
            if history.as_deref() == Some("latest") && retention.has_age() {
                return Err(ClientError::Stopped(
                    "a retention needs --history full; without history, use --ttl instead".to_owned(),
                ));
            }
            let ttl = ttl.filter(|ttl| ttl != retention::NEVER);
            let (path, body) = (format!("/collections/{name}"), json!({ "history": history, "ttl": ttl }));
            let old = read(&path).await?;
            let ends_pause = history.as_deref() == Some("full") && has_lost_history(client, &name).await;
            let new: Value = client.send_json(Method::PUT, &path, &body).await?.json().await?;
            match [&old, &new].map(describe) {
                [_, new] if ends_pause => changed!("{name} has {new}, also on the devices that had latest"),
                [old, new] if old == new => unchanged!("{name} has {new} already"),
                [old, new] => changed!("{name} has {new} (before: {old})"),
            }
            retention.set(client, &name).await?;
            new
        }
    };
    if retention::add_ages(client, &mut answer).await? {
        return print(["name", "history", "ttl", "aside", "delete_after", "purge_after"], &[answer], output);
    }
    let all = answer["collections"].as_array().map_or(std::slice::from_ref(&answer), Vec::as_slice);
    print(["name", "history", "ttl", "aside"], all, output)
}

/// Returns whether devices have `history: latest` for a collection, and the hubs have no trace of that.
async fn has_lost_history(client: &Client, name: &str) -> bool {
    let fleet = client.find("/fleet?limit=0").await.ok().flatten().unwrap_or_default();
    let mut lost = fleet["lost_settings"].as_array().into_iter().flatten();
    lost.any(|lost| lost["collection"] == name && lost["setting"] == "history")
}

pub(crate) fn describe(settings: &Value) -> String {
    let ttl = settings["ttl"].as_str().map_or("no ttl".to_owned(), |ttl| format!("ttl {ttl}"));
    format!("history {} and {ttl}", settings["history"].as_str().unwrap_or_default())
}

/// Runs `adopt` until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn adopt(
    arguments: AdoptArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let AdoptArguments { options: Options { node, output }, collection } = arguments;
    client::run(node, strings, async |client| {
        let path = format!("/collections/{collection}/adopt");
        let response = or_stopped(client.send(Method::POST, &path, &[], Body::default()), stop).await?;
        let report: Value = response.good().await?.json().await?;
        match report["adopted"].as_u64().unwrap_or_default() {
            0 => unchanged!("{collection} has no hidden document that can be adopted"),
            count => changed!("adopted {} in {collection}", counted(count, "document")),
        }
        print(["adopted", "skipped", "refused"], &[report], output)
    })
    .await
}

fn print<const N: usize>(
    fields: [&'static str; N],
    objects: &[Value],
    output: Format,
) -> Result<(), ClientError> {
    let mut table = PrintedTable::new(fields, output);
    objects.iter().for_each(|object| table.row(fields.map(|field| object[field].clone())));
    table.print()
}
