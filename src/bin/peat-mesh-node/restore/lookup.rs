//! Asks a node about the documents of a backup.

use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::archive::BackupLine;
use crate::client::{Client, ClientError};

/// Most documents of a lookup.
const LOOKUP_COUNT_MAX: usize = 1_000;

#[derive(Deserialize)]
struct LookupAnswer<T> {
    documents: Vec<T>,
}

/// Calls `visit` with each line and its result of `POST /lookup`, which has the content of the documents that match `filter`.
pub(super) async fn for_each<T: DeserializeOwned>(
    client: &Client,
    lines: &[&BackupLine],
    filter: &str,
    mut visit: impl FnMut(&BackupLine, T),
) -> Result<(), ClientError> {
    for mut lines in lines.chunk_by(|one, other| one.collection == other.collection) {
        while let [first, ..] = lines {
            let ids =
                Vec::from_iter(lines.iter().take(LOOKUP_COUNT_MAX).map(|line| json!({ "id": line.id })));
            let body = json!({"collection": first.collection, "filter": filter, "documents": ids});
            let response = match client.send_json(Method::POST, "/lookup", &body).await {
                // The node does not take the collection.
                Err(ClientError::Refused { status: StatusCode::CONFLICT, .. }) => break,
                response => response?,
            };
            let strange = response.strange();
            let found = response.documents::<LookupAnswer<T>>().await?.documents;
            let (asked, rest) =
                lines.split_at_checked(found.len()).filter(|_| !found.is_empty()).ok_or(strange)?;
            asked.iter().zip(found).for_each(|(line, found)| visit(line, found));
            lines = rest;
        }
    }
    Ok(())
}
