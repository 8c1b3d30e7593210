//! Finds the documents of a backup that were erased later, so that a restore brings neither them nor their files back.

use std::collections::BTreeSet;

use peat_mesh::checks::{Marks, history_files};
use peat_mesh::{BlobHash, DocId};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::RestoreOptions;
use super::archive::{BackupFile, BackupLine};
use crate::backup::references;
use crate::client::{Client, ClientError};
use crate::terminal::counted;

/// Most documents of a lookup.
const LOOKUP_COUNT_MAX: usize = 1_000;

#[derive(Deserialize)]
struct MarkerAnswer {
    documents: Vec<MarkerNames>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct MarkerNames {
    erasures: Vec<String>,
    cuts: Vec<String>,
}

#[derive(Default)]
pub(super) struct ErasedLines {
    addresses: BTreeSet<String>,
    /// The blobs that any version of these documents names, and no version of another one in the backup.
    pub(super) blobs: BTreeSet<String>,
}

impl ErasedLines {
    pub(super) async fn find(
        client: &Client,
        backup: &BackupFile,
        options: &RestoreOptions,
    ) -> Result<Self, ClientError> {
        let mut erased = Self::default();
        for entry in backup.documents.iter().filter(|_| !options.erased) {
            let mut lines = backup.lines(entry)?;
            lines.retain(|line| options.chooses(line) && DocId::new(&line.collection, &line.id).is_ok());
            for group in lines.chunk_by(|one, other| one.collection == other.collection) {
                erased.ask(client, group).await?;
            }
        }
        for entry in &backup.documents {
            if erased.blobs.is_empty() {
                break;
            }
            for line in backup.lines(entry)? {
                if !erased.has(&line) {
                    for hash in files(&line) {
                        erased.blobs.remove(&hash);
                    }
                }
            }
        }
        Ok(erased)
    }

    pub(super) fn has(&self, line: &BackupLine) -> bool {
        !self.is_empty() && self.addresses.contains(&line.address())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    pub(super) fn tell(&self) {
        if let Some(first) = self.addresses.first() {
            say!(
                "left out the erased content of {}, such as {first:?}; only `restore --erased` brings it back",
                counted(self.addresses.len() as u64, "document")
            );
        }
    }

    /// Adds those lines of one collection for which the node has an erasure that the line lacks.
    async fn ask(&mut self, client: &Client, mut lines: &[BackupLine]) -> Result<(), ClientError> {
        while let [first, ..] = lines {
            let ids =
                Vec::from_iter(lines.iter().take(LOOKUP_COUNT_MAX).map(|line| json!({ "id": line.id })));
            let body = json!({"collection": first.collection, "filter": "false", "documents": ids});
            let response = match client.send_json(Method::POST, "/lookup", &body).await {
                // The node does not take the collection.
                Err(ClientError::Refused { status: StatusCode::CONFLICT, .. }) => break,
                response => response?,
            };
            let strange = response.strange();
            let found = response.json::<MarkerAnswer>().await?.documents;
            let (asked, rest) =
                lines.split_at_checked(found.len()).filter(|_| !found.is_empty()).ok_or(strange)?;
            for (line, MarkerNames { erasures, cuts }) in asked.iter().zip(found) {
                self.add(line, &[erasures, cuts].concat());
            }
            lines = rest;
        }
        Ok(())
    }

    fn add(&mut self, line: &BackupLine, markers: &[String]) {
        let Some(saved) = markers.first().and_then(|_| line.decode()) else { return };
        let known = Vec::from_iter(Marks::of(&saved.changes).iter().map(|marker| marker.to_string()));
        if markers.iter().all(|name| known.contains(name)) {
            return;
        }
        self.addresses.insert(line.address());
        self.blobs.extend(files(line));
    }
}

/// Returns the hashes of the blobs that any version of a document references.
fn files(line: &BackupLine) -> Vec<String> {
    let past = line.decode().map(|saved| history_files(&[saved.changes])).unwrap_or_default();
    // A document without history has only this version.
    let present = line.document.iter().flat_map(|json| references(json.get().as_bytes()));
    past.iter().map(|hash| BlobHash(*hash).to_string()).chain(present).collect()
}
