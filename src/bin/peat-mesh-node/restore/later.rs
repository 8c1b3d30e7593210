//! Counts the documents that a merge has left alone, because they were edited or deleted after the backup was made.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use super::archive::BackupLine;
use super::lookup;
use crate::client::{Client, ClientError};
use crate::terminal::counted;

#[derive(Default)]
pub(super) struct LaterEdits {
    /// The collections that had documents before the restore, including deleted ones. A new node has none, so it sends nothing back.
    used: BTreeSet<String>,
    count: u64,
    first: Option<String>,
}

#[derive(Deserialize)]
struct PresentContent {
    document: Value,
}

impl LaterEdits {
    pub(super) async fn before_merge(
        client: &Client,
        collections: &BTreeSet<String>,
    ) -> Result<Self, ClientError> {
        let mut used = BTreeSet::new();
        for name in collections {
            // A node that does not take the collection responds with an error, which has no such field.
            let state: Value = client.get(&format!("/collections/{name}/sync")).await?.json().await?;
            used.extend((state["used"] == true).then(|| name.clone()));
        }
        Ok(Self { used, ..Self::default() })
    }

    /// Compares merged lines with what the node shows now.
    pub(super) async fn compare(
        &mut self,
        client: &Client,
        lines: &[&BackupLine],
    ) -> Result<(), ClientError> {
        let is_compared =
            |line: &&BackupLine| line.document.is_some() && self.used.contains(&line.collection);
        let lines = Vec::from_iter(lines.iter().copied().filter(is_compared));
        lookup::for_each(client, &lines, "true", |line, present: PresentContent| {
            if present.document != line.content() {
                self.count += 1;
                self.first.get_or_insert_with(|| line.address());
            }
        })
        .await
    }

    pub(super) fn tell(&self) {
        if let Some(first) = &self.first {
            say!(
                "left {} alone that changed after the backup was made, such as {first:?}; to undo those edits and \
                 deletes on all nodes, restore with --overwrite",
                counted(self.count, "document")
            );
        }
    }
}
