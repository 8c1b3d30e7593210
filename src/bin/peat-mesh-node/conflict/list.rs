//! Finds and prints the conflicts of a document, a collection or a node.

use peat_mesh::{ConflictKind, DocId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::client::{Client, ClientError, Format, PrintedTable, print, query};
use crate::collection::collection_name;
use crate::documents;

const COLUMNS: [&str; 10] =
    ["document", "id", "kind", "field", "value", "previous", "from", "by", "node", "at"];

/// Where to look for conflicts.
#[derive(Debug, Clone)]
pub(super) enum ConflictPlace {
    Collection(String),
    Document(DocId),
}

impl ConflictPlace {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.contains('/') {
            documents::document(text).map(Self::Document)
        } else {
            collection_name(text).map(Self::Collection)
        }
    }
}

/// A conflict as the node lists it.
#[derive(Deserialize, Serialize)]
pub(super) struct ListedConflict {
    pub(super) id: String,
    kind: String,
    pub(super) field: String,
    pub(super) value: Value,
    #[serde(flatten)]
    details: Map<String, Value>,
}

impl ListedConflict {
    pub(super) fn is(&self, kind: ConflictKind) -> bool {
        self.kind == kind.as_str()
    }
}

#[derive(Deserialize)]
struct DocumentConflicts {
    id: String,
    conflicts: Vec<ListedConflict>,
}

#[derive(Deserialize)]
struct SearchedDocuments {
    documents: Vec<DocumentConflicts>,
    unreadable: Vec<String>,
    next: Option<String>,
}

/// The result of a search.
#[derive(Default)]
struct ConflictReport {
    /// The conflicts of each document, with its `collection/id`.
    documents: Vec<(String, Vec<ListedConflict>)>,
    /// Whether a document or a collection could not be checked.
    has_gaps: bool,
}

impl ConflictReport {
    /// Adds the documents of a collection, until the report has more than `limit`.
    async fn search(&mut self, client: &Client, collection: &str, limit: usize) -> Result<(), ClientError> {
        let mut after = None;
        while self.documents.len() <= limit {
            let page: SearchedDocuments =
                read(client, &format!("/conflicts/{collection}{}", query([("after", after)]))).await?;
            for id in page.unreadable {
                say!(
                    "{collection}/{id} was not checked; `peat-mesh-node conflict list {collection}/{id}` shows why"
                );
                self.has_gaps = true;
            }
            self.documents.extend(
                page.documents
                    .into_iter()
                    .map(|found| (format!("{collection}/{}", found.id), found.conflicts)),
            );
            let Some(next) = page.next else { break };
            after = Some(next);
        }
        Ok(())
    }

    async fn search_all(&mut self, client: &Client, limit: usize) -> Result<(), ClientError> {
        for row in documents::all(client).await? {
            // Only a history has conflicts.
            if row.history.as_deref() == Some("latest") {
                continue;
            }
            match self.search(client, &row.collection, limit).await {
                Err(error) if error.is_refusal() => {
                    say!("{} was not checked: {error}", row.collection);
                    self.has_gaps = true;
                }
                searched => searched?,
            }
        }
        Ok(())
    }
}

async fn read<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, ClientError> {
    client.get(path).await?.good().await?.documents().await
}

pub(super) async fn of_document(
    client: &Client,
    document: &DocId,
) -> Result<Vec<ListedConflict>, ClientError> {
    let found: DocumentConflicts = read(client, &format!("{}/conflicts", documents::path(document))).await?;
    Ok(found.conflicts)
}

/// Prints the conflicts of up to `limit` documents. Fails afterwards if something could not be checked.
pub(super) async fn run(
    client: &Client,
    place: Option<ConflictPlace>,
    limit: u64,
    output: Format,
) -> Result<(), ClientError> {
    let (mut report, limit) = (ConflictReport::default(), usize::try_from(limit).unwrap_or(usize::MAX));
    match place {
        Some(ConflictPlace::Document(document)) => {
            report.documents.push((document.to_string(), of_document(client, &document).await?));
            if let Some(new) = moved_to(client, &document).await {
                say!("{document} has moved; `peat-mesh-node conflict list {new}` shows its late work");
            }
        }
        Some(ConflictPlace::Collection(name)) => report.search(client, &name, limit).await?,
        None => report.search_all(client, limit).await?,
    }
    let has_more = report.documents.len() > limit;
    let mut rows = Vec::new();
    for (document, conflicts) in report.documents.into_iter().take(limit) {
        for mut conflict in conflicts {
            conflict.details.insert("document".to_owned(), json!(document));
            rows.push(json!(conflict));
        }
    }
    show(rows, output)?;
    if has_more {
        say!("more documents have conflicts; raise --limit above {limit}");
    }
    if report.has_gaps { Err(ClientError::Told) } else { Ok(()) }
}

/// Returns the new id of a moved document. It is only for a hint, so an error gives `None`.
async fn moved_to(client: &Client, document: &DocId) -> Option<DocId> {
    let stored = client.find(&documents::path(document)).await.ok()??;
    DocId::new(document.collection(), stored["document"]["moved_to"].as_str()?).ok()
}

/// Prints conflicts. Programs get them as the node has sent them, because a missing `previous` differs from null.
fn show(rows: Vec<Value>, output: Format) -> Result<(), ClientError> {
    match output {
        Format::Json => print(format!("{:#}\n", Value::Array(rows)).as_bytes()),
        Format::Ndjson => rows.iter().try_for_each(|row| print(format!("{row}\n").as_bytes())),
        Format::Table => {
            let mut table = PrintedTable::new(COLUMNS, output);
            for column in ["previous", "from", "by"] {
                if rows.iter().all(|row| row[column].is_null()) {
                    table.hide(column);
                }
            }
            for row in &rows {
                table.row(COLUMNS.map(|column| match column {
                    // As JSON, so that the text "4" differs from the number.
                    "value" | "previous" => json!(row.get(column).map(Value::to_string)),
                    _ => row[column].clone(),
                }));
            }
            table.print()
        }
    }
}
