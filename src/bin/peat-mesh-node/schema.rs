//! The command `schema`: shows, sets and deletes the JSON Schemas of collections, and finds the documents that do not fit.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use peat_mesh::checks::repeated_key;
use peat_mesh::decode_text;
use peat_mesh::tasks::spawn_blocking;
use reqwest::Method;
use serde_json::Value;

use crate::apply::{YamlTree, file_content};
use crate::client::{self, Client, ClientError, Format, GroupOptions, PrintedTable, or_stopped, query};
use crate::collection::collection_name;
use crate::env::Strings;
use crate::erase::force_parameter;
use crate::terminal::counted;

/// The arguments of `schema`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct SchemaArguments {
    #[command(flatten)]
    options: GroupOptions,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// List the schemas of all collections
    #[command(alias = "ls")]
    List,
    /// Print the schema of a collection in full
    Show {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        collection: String,
    },
    /// Set the JSON Schema that writes to a collection must match, on all nodes
    Set {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        collection: String,
        /// JSON or YAML file with the schema, or `-` for standard input
        file: PathBuf,
        /// Only passed on, because a node of 0.7 can still ask for it
        #[arg(long, hide = true)]
        force: bool,
    },
    /// Delete the schema of a collection
    Rm {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        collection: String,
    },
    /// List the documents that violate the schema, and exit with status 1 if there are any
    Check {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        collection: String,
    },
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: SchemaArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let SchemaArguments { options: GroupOptions { node, output }, command } = arguments;
    let work = async |client: &Client| match command {
        SchemaCommand::List => list(client, output).await,
        SchemaCommand::Show { collection } => show(client, &collection, output).await,
        SchemaCommand::Set { collection, file, force } => {
            set(client, &collection, &read(file).await?, force).await
        }
        SchemaCommand::Rm { collection } => {
            client.delete([(format!("/schemas/{collection}"), format!("the schema of {collection}"))]).await
        }
        SchemaCommand::Check { collection } => check(client, &collection, output).await,
    };
    client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
}

async fn list(client: &Client, output: Format) -> Result<(), ClientError> {
    let all: Value = client.get("/schemas").await?.good().await?.json().await?;
    let mut table = PrintedTable::new(["collection", "schema"], output);
    for found in all["schemas"].as_array().into_iter().flatten() {
        table.row([found["collection"].clone(), found["schema"].clone()]);
    }
    table.print()
}

async fn show(client: &Client, collection: &str, output: Format) -> Result<(), ClientError> {
    let found: Value = client.get(&format!("/schemas/{collection}")).await?.good().await?.json().await?;
    warn(&found);
    client::print(output.text(&found, || format!("{:#}\n", found["schema"])).as_bytes())
}

async fn read(file: PathBuf) -> Result<Value, ClientError> {
    let path = Some(file).filter(|file| file != Path::new("-"));
    let name = path.clone().unwrap_or_else(|| "standard input".into());
    let bytes = spawn_blocking(move || file_content(path)).await.unwrap_or_else(|error| Err(error.into()));
    let bytes = bytes.map_err(|error| ClientError::file(&name, error))?;
    let text = decode_text(&bytes).map_err(|error| ClientError::file(&name, error.to_string()))?;
    let schema = match text.trim_start().starts_with('{') {
        true => repeated_key(text.as_bytes())
            .map_or_else(|| serde_json::from_str(&text).map_err(|error| error.to_string()), Err),
        false => YamlTree::new(&text).map(|tree| tree.value),
    };
    schema.map_err(|mistake| ClientError::file(&name, mistake))
}

async fn set(client: &Client, collection: &str, schema: &Value, force: bool) -> Result<(), ClientError> {
    let path = format!("/schemas/{collection}");
    let stored = client.find(&path).await?;
    if let Some(stored) = stored.filter(|stored| stored["schema"] == *schema && stored["lenient"] != true) {
        unchanged!("{collection} has this schema already");
        warn(&stored);
        return Ok(());
    }
    let response = client.send_json(Method::PUT, &(path + &query([force_parameter(force)])), schema).await?;
    changed!(
        "set the schema of {collection}; `peat-mesh-node schema check {collection}` checks stored documents"
    );
    warn(&response.json().await?);
    Ok(())
}

/// Prints the warnings of the node about a schema.
fn warn(found: &Value) {
    let warnings = found["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    warnings.for_each(|warning| say!("warning: {warning}"));
}

async fn check(client: &Client, collection: &str, output: Format) -> Result<(), ClientError> {
    let mut table = PrintedTable::new(["id", "path", "keyword", "message"], output);
    let mut checked_count = 0;
    let mut unfit_count = 0_u64;
    let mut after = None;
    loop {
        let path = format!("/schemas/{collection}/violations{}", query([("after", after)]));
        let page: Value = client.get(&path).await?.good().await?.json().await?;
        checked_count += page["checked"].as_u64().unwrap_or_default();
        for document in page["documents"].as_array().into_iter().flatten() {
            unfit_count += 1;
            for found in document["violations"].as_array().into_iter().flatten() {
                table.row(
                    [&document["id"], &found["path"], &found["keyword"], &found["message"]].map(Value::clone),
                );
            }
        }
        after = page["next"].as_str().map(str::to_owned);
        if after.is_none() {
            break;
        }
    }
    table.print()?;
    say!("checked {}, {unfit_count} with violations", counted(checked_count, "document"));
    if unfit_count == 0 { Ok(()) } else { Err(ClientError::Told) }
}
