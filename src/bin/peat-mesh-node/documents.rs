//! The commands for the documents of a running node: `get`, `put`, `patch`, `move`, `rm`, `ls`, `find` and `watch`.

mod watch;

use std::io::Read as _;
use std::process::ExitCode;

use clap::Subcommand;
use peat_mesh::DocId;
use peat_mesh::tasks::spawn_blocking;
use reqwest::header::{CONTENT_TYPE, HeaderName};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::{
    self, Client, ClientError, Format, NodeOption, Options, PrintedTable, or_stopped, print, query,
};
use crate::env::Strings;

/// Largest document from standard input, in bytes. The node has the same limit.
const INPUT_BYTES_MAX: u64 = 4 * 1024 * 1024;

#[derive(Debug, Subcommand)]
pub(crate) enum DocumentsCommand {
    /// Print a document
    #[command(after_help = client::AFTER_HELP)]
    Get {
        #[command(flatten)]
        options: Options,
        /// The document, as collection/id
        #[arg(value_parser = document)]
        document: DocId,
        /// Print this earlier version of the document
        #[arg(long)]
        version: Option<String>,
    },
    /// Create or replace a document
    #[command(after_help = client::AFTER_HELP)]
    Put {
        #[command(flatten)]
        options: Options,
        /// The document, as collection/id
        #[arg(value_parser = document)]
        document: DocId,
        /// The content, such as '{"text":"hello"}' [default: read from standard input]
        json: Option<String>,
        /// Wait until this many nodes have the write on disk
        #[arg(long, value_name = "COUNT")]
        acks: Option<u16>,
    },
    /// Change some fields of a document
    #[command(after_help = client::AFTER_HELP)]
    Patch {
        #[command(flatten)]
        options: Options,
        /// The document, as collection/id
        #[arg(value_parser = document)]
        document: DocId,
        /// The fields to change, such as '{"runways":4}', where null removes a field. You can also pass a
        /// JSON Patch [default: read from standard input]
        json: Option<String>,
        /// Wait until this many nodes have the write on disk
        #[arg(long, value_name = "COUNT")]
        acks: Option<u16>,
    },
    /// Give a document another id; later edits to the old id become conflicts of the new one
    #[command(after_help = client::AFTER_HELP)]
    Move {
        #[command(flatten)]
        options: Options,
        /// The document, as collection/id
        #[arg(value_parser = document)]
        document: DocId,
        /// The new id in the same collection, such as truck-8:4711
        to: String,
        /// Wait until this many nodes have the move on disk
        #[arg(long, value_name = "COUNT")]
        acks: Option<u16>,
    },
    /// Delete documents on all nodes
    #[command(after_help = client::AFTER_HELP)]
    Rm {
        #[command(flatten)]
        node: NodeOption,
        /// The documents, as collection/id
        #[arg(value_parser = document, required = true)]
        documents: Vec<DocId>,
    },
    /// List the collections, or the documents in one collection
    #[command(after_help = client::AFTER_HELP)]
    Ls {
        #[command(flatten)]
        options: Options,
        /// The collection whose documents to list. If you leave it out, the command lists the collections
        collection: Option<String>,
        /// Maximum number of documents to list
        #[arg(long, default_value_t = 100)]
        limit: u64,
    },
    /// Find the documents that match a condition
    #[command(after_help = client::AFTER_HELP)]
    Find {
        #[command(flatten)]
        options: Options,
        /// The condition, such as 'doc.country == "DE"'
        filter: String,
        /// Search only this collection [default: all collections]
        #[arg(long, value_name = "NAME")]
        collection: Option<String>,
        /// Sort each collection's documents by these fields, such as -doc.elevation_ft,id
        #[arg(long, value_name = "FIELDS", allow_hyphen_values = true)]
        order: Option<String>,
        /// Maximum number of documents to list from each collection
        #[arg(long, default_value_t = 100)]
        limit: u64,
    },
    /// Print changes as they happen, until Ctrl-C
    #[command(after_help = client::AFTER_HELP)]
    Watch {
        #[command(flatten)]
        options: Options,
        /// The collection to watch [default: all collections]
        collection: Option<String>,
        /// Show only documents that match this condition
        #[arg(long, value_name = "EXPRESSION", requires = "collection", allow_hyphen_values = true)]
        filter: Option<String>,
        /// Show only the first documents in this sort order, such as -doc.at, each with its index in the
        /// result
        #[arg(long, value_name = "FIELDS", requires = "collection", allow_hyphen_values = true)]
        order: Option<String>,
        /// Show at most this many documents [default: 100 with --order, otherwise no limit]
        #[arg(long, requires = "collection")]
        limit: Option<u64>,
    },
}

pub(crate) fn document(text: &str) -> Result<DocId, String> {
    let (collection, id) = text.split_once('/').ok_or("expected collection/id, such as notes/today")?;
    DocId::new(collection, id).map_err(|error| error.to_string())
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    command: DocumentsCommand,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    match command {
        DocumentsCommand::Get { options: Options { node, output }, document, version } => {
            let path = format!("{}{}", path(&document), query([("version", version)]));
            client::run(node, strings, async |client| or_stopped(get(client, &path, output), stop).await)
                .await
        }
        DocumentsCommand::Put { options, document, json, acks } => {
            write(Method::PUT, options, document, json, acks, strings, stop).await
        }
        DocumentsCommand::Patch { options, document, json, acks } => {
            write(Method::PATCH, options, document, json, acks, strings, stop).await
        }
        DocumentsCommand::Move { options: Options { node, output }, document, to, acks } => {
            client::run(node, strings, async |client| {
                or_stopped(move_to(client, &document, &to, acks, output), stop).await
            })
            .await
        }
        DocumentsCommand::Rm { node, documents } => {
            client::run(node, strings, async |client| {
                or_stopped(client.delete(documents.iter().map(|doc| (path(doc), doc.to_string()))), stop)
                    .await
            })
            .await
        }
        DocumentsCommand::Ls { options: Options { node, output }, collection, limit } => {
            client::run(node, strings, async |client| {
                let listed = async {
                    match collection {
                        Some(name) => {
                            let parameters = [("filter", None), ("order", None)];
                            list(client, std::slice::from_ref(&name), parameters, limit, output).await
                        }
                        None => collections(client, output).await,
                    }
                };
                or_stopped(listed, stop).await
            })
            .await
        }
        DocumentsCommand::Find { options: Options { node, output }, filter, collection, order, limit } => {
            client::run(node, strings, async |client| {
                let found = async {
                    let names = match collection {
                        Some(name) => vec![name],
                        None => all(client).await?.into_iter().map(|found| found.collection).collect(),
                    };
                    list(client, &names, [("filter", Some(filter)), ("order", order)], limit, output).await
                };
                or_stopped(found, stop).await
            })
            .await
        }
        DocumentsCommand::Watch { options: Options { node, output }, collection, filter, order, limit } => {
            let limit = limit.map(|limit| limit.to_string());
            let snapshot = filter.is_some().then(|| "true".to_owned());
            let path = format!(
                "/events{}",
                query([
                    ("collection", collection),
                    ("filter", filter),
                    ("snapshot", snapshot),
                    ("order", order),
                    ("limit", limit)
                ])
            );
            client::run(node, strings, async |client| {
                tokio::select! {
                    ended = watch::run(client, &path, output) => ended,
                    // Ctrl-C is the usual end.
                    () = stop => Ok(()),
                }
            })
            .await
        }
    }
}

pub(crate) fn path(doc: &DocId) -> String {
    format!("/documents/{}/{}", doc.collection(), doc.key())
}

async fn get(client: &Client, path: &str, output: Format) -> Result<(), ClientError> {
    let answer: Value = client.get(path).await?.good().await?.json().await?;
    let text = output.text(&answer, || format!("{:#}\n", answer["document"]));
    print(text.as_bytes())
}

async fn write(
    method: Method,
    Options { node, output }: Options,
    document: DocId,
    json: Option<String>,
    acks: Option<u16>,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    client::run(node, strings, async |client| {
        let written = async {
            let json = match json {
                Some(json) => json,
                None => standard_input().await?,
            };
            let kind = match method {
                Method::PATCH if json.trim_start().starts_with('[') => "application/json-patch+json",
                Method::PATCH => "application/merge-patch+json",
                _ => "application/json",
            };
            let path = format!("{}{}", path(&document), query([("acks", acks.map(|acks| acks.to_string()))]));
            let headers = [(CONTENT_TYPE, kind.to_owned())];
            let sent = client.send(method, &path, &headers, json.into());
            let answer = client.soon(sent).await?.good().await?;
            let is_same = answer.header(HeaderName::from_static("peat-changed")) == Some("false");
            match answer.status {
                StatusCode::CREATED => changed!("created {document}"),
                _ if is_same => unchanged!("{document} has this content already"),
                _ => changed!("updated {document}"),
            }
            let answer: Value = answer.json().await?;
            for note in answer["notes"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                say!("warning: {note}");
            }
            let version = || format!("{document} {}\n", answer["version"].as_str().unwrap_or_default());
            print(output.text(&answer, version).as_bytes())
        };
        or_stopped(written, stop).await
    })
    .await
}

async fn move_to(
    client: &Client,
    document: &DocId,
    to: &str,
    acks: Option<u16>,
    output: Format,
) -> Result<(), ClientError> {
    let collection = document.collection();
    let to = to.strip_prefix(&format!("{collection}/")).unwrap_or(to);
    let path = format!("{}/move{}", path(document), query([("acks", acks.map(|acks| acks.to_string()))]));
    let headers = [(CONTENT_TYPE, "application/json".to_owned())];
    let sent = client.send(Method::POST, &path, &headers, json!({ "to": to }).to_string().into());
    let answer: Value = client.soon(sent).await?.good().await?.json().await?;
    changed!("moved {document} to {collection}/{to}");
    let version = || format!("{collection}/{to} {}\n", answer["version"].as_str().unwrap_or_default());
    print(output.text(&answer, version).as_bytes())
}

async fn standard_input() -> Result<String, ClientError> {
    let read = spawn_blocking(|| {
        let mut bytes = Vec::new();
        // UTF-16 needs up to twice the bytes.
        std::io::stdin().take(2 * (INPUT_BYTES_MAX + 2)).read_to_end(&mut bytes)?;
        peat_mesh::decode_text(&bytes).map(String::from).map_err(std::io::Error::other)
    });
    let read = read.await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
    read.map_err(|error| ClientError::file("standard input", error))
}

#[derive(Deserialize)]
pub(crate) struct CollectionRow {
    pub(crate) collection: String,
    pub(crate) history: Option<String>,
    count: Option<u64>,
}

pub(crate) async fn all(client: &Client) -> Result<Vec<CollectionRow>, ClientError> {
    #[derive(Deserialize)]
    struct CollectionRows {
        collections: Vec<CollectionRow>,
    }
    let found: CollectionRows = client.get("/documents").await?.good().await?.json().await?;
    Ok(found.collections)
}

async fn collections(client: &Client, output: Format) -> Result<(), ClientError> {
    let mut table = PrintedTable::new(["collection", "documents"], output);
    for CollectionRow { collection, count, .. } in all(client).await? {
        table.row([json!(collection), json!(count)]);
    }
    table.print()
}

/// Prints documents of several collections, up to `limit` of each.
async fn list(
    client: &Client,
    collections: &[String],
    parameters: [(&str, Option<String>); 2],
    limit: u64,
    output: Format,
) -> Result<(), ClientError> {
    #[derive(Deserialize)]
    struct DocumentRow {
        id: String,
        version: String,
        document: Map<String, Value>,
    }
    #[derive(Deserialize)]
    struct DocumentRows {
        documents: Vec<DocumentRow>,
        next: Option<String>,
        #[serde(default)]
        notes: Vec<String>,
    }
    let mut table = PrintedTable::new(["document", "version", "content"], output);
    let (mut has_more, mut all_notes) = (false, Vec::new());
    for collection in collections {
        let (mut left, mut after) = (limit, None);
        while left > 0 {
            let [filter, order] = parameters.clone();
            let count = Some(left.min(1_000).to_string());
            let path = format!(
                "/documents/{collection}{}",
                query([filter, order, ("limit", count), ("after", after)])
            );
            let DocumentRows { documents, next, notes } =
                client.get(&path).await?.good().await?.json().await?;
            let start = if documents.is_empty() { "no match in" } else { "note on" };
            for note in notes.iter().map(|note| format!("{start} {collection}: {note}")) {
                if !all_notes.contains(&note) {
                    all_notes.push(note);
                }
            }
            left = left.saturating_sub(documents.len() as u64);
            for DocumentRow { id, version, document } in documents {
                table.row([json!(format!("{collection}/{id}")), json!(version), document.into()]);
            }
            after = next;
            if after.is_none() {
                break;
            }
        }
        has_more |= after.is_some();
    }
    table.print()?;
    all_notes.iter().for_each(|note| say!("{note}"));
    if has_more {
        say!("there are more documents; raise --limit above {limit}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_named_by_collection_and_id() {
        assert_eq!(document("notes/a:1").unwrap().to_string(), "notes/a:1");
        assert!(document("notes").unwrap_err().contains("collection/id"));
        assert!(document("notes/ä").is_err());
    }
}
