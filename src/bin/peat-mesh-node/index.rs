//! The command `index`: lists, defines and deletes the indexes of collections.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use peat_mesh::DocId;
use reqwest::Method;
use serde_json::{Map, Value, json};

use crate::client::{self, Client, ClientError, Format, GroupOptions, PrintedTable, or_stopped};
use crate::collection::collection_name;
use crate::env::Strings;

/// The arguments of `index`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct IndexArguments {
    #[command(flatten)]
    options: GroupOptions,
    #[command(subcommand)]
    command: IndexCommand,
}

#[derive(Debug, Subcommand)]
enum IndexCommand {
    /// List the indexes, and this node's progress in building them
    #[command(alias = "ls")]
    List {
        /// List only this collection's indexes [default: all collections]
        #[arg(value_parser = collection_name)]
        collection: Option<String>,
    },
    /// Create or replace an index, which each node builds in the background
    #[command(alias = "create")]
    Set {
        /// The index, as collection/name
        #[arg(value_parser = index_name)]
        index: DocId,
        #[command(flatten)]
        kind: IndexKindOptions,
    },
    /// Delete indexes on all nodes
    Rm {
        /// The indexes, as collection/name
        #[arg(value_parser = index_name, required = true)]
        indexes: Vec<DocId>,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct IndexKindOptions {
    /// Index these comma-separated fields for comparisons, such as doc.country,doc.elevation_ft
    #[arg(long, value_delimiter = ',')]
    fields: Vec<String>,
    /// Index the position in this field for `within` and `distance`, such as doc.position
    #[arg(long, value_name = "FIELD")]
    geo: Option<String>,
    /// Index these comma-separated fields for `search`, such as doc.name,doc.city
    #[arg(long, value_name = "FIELDS", value_delimiter = ',')]
    text: Vec<String>,
    /// The index definition as JSON, in the form that a slow query suggests, such as
    /// '{"fields":["doc.country"]}'
    #[arg(long, value_name = "JSON", value_parser = client::json_object)]
    definition: Option<Map<String, Value>>,
}

impl IndexKindOptions {
    fn into_json(self) -> Value {
        match self {
            Self { definition: Some(definition), .. } => definition.into(),
            Self { geo: Some(field), .. } => json!({ "geo": field }),
            Self { text, .. } if !text.is_empty() => json!({ "text": text }),
            Self { fields, .. } => json!({ "fields": fields }),
        }
    }
}

fn index_name(text: &str) -> Result<DocId, String> {
    let (collection, name) =
        text.split_once('/').ok_or("expected collection/name, such as airports/by-country")?;
    DocId::new(collection, name).map_err(|error| error.to_string())
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: IndexArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let IndexArguments { options: GroupOptions { node, output }, command } = arguments;
    let work = async |client: &Client| match command {
        IndexCommand::List { collection } => list(client, collection, output).await,
        IndexCommand::Set { index, kind } => set(client, &index, kind.into_json()).await,
        IndexCommand::Rm { indexes } => {
            client.delete(indexes.iter().map(|index| (path(index), format!("index {index}")))).await
        }
    };
    client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
}

fn path(index: &DocId) -> String {
    format!("/indexes/{}/{}", index.collection(), index.key())
}

async fn list(client: &Client, collection: Option<String>, output: Format) -> Result<(), ClientError> {
    let mut collections = BTreeSet::from_iter(collection);
    if collections.is_empty() {
        // The id of a definition is `collection:name`. The list of collections would lack the empty ones.
        let collection = |found: Value| Some(found["id"].as_str()?.split(':').next()?.to_owned());
        collections.extend(client.documents("_indexes").await?.into_iter().filter_map(collection));
    }
    let mut table =
        PrintedTable::new(["index", "definition", "complete", "progress", "error", "warning"], output);
    for collection in collections {
        let found: Value = client.get(&format!("/indexes/{collection}")).await?.good().await?.json().await?;
        for index in found["indexes"].as_array().into_iter().flatten() {
            let name = json!(format!("{collection}/{}", index["name"].as_str().unwrap_or_default()));
            let [definition, complete, progress, error, warning] =
                ["definition", "complete", "progress", "error", "warning"].map(|field| index[field].clone());
            table.row([name, definition, complete, progress, error, warning]);
        }
    }
    table.print()
}

async fn set(client: &Client, index: &DocId, definition: Value) -> Result<(), ClientError> {
    let before = client.find(&path(index)).await?;
    let after: Value = client.send_json(Method::PUT, &path(index), &definition).await?.json().await?;
    let new = &after["definition"];
    match before.as_ref().map(|before| &before["definition"]) {
        None => changed!("created index {index}: {new}"),
        Some(old) if old == new => unchanged!("index {index} has this definition already"),
        Some(old) => changed!("replaced index {index}: {new} instead of {old}"),
    }
    if let Some(warning) = after["warning"].as_str() {
        say!("warning: {warning}");
    }
    if let Some(error) = after["error"].as_str() {
        say!("warning: this node does not build the index: {error}");
    } else if after["complete"] == false {
        say!(
            "the node is building it; `peat-mesh-node index list {}` shows the progress",
            index.collection()
        );
    }
    Ok(())
}
