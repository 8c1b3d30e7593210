//! Counts the documents that a merge has left alone, because they were edited or deleted after the backup was made.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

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
    /// Stays text, because the documents of a lookup can be nested deeper than the parser allows for the whole response.
    document: Option<Box<RawValue>>,
}

impl PresentContent {
    fn is_that_of(&self, line: &BackupLine) -> bool {
        let (Some(present), Some(saved)) = (&self.document, &line.document) else { return false };
        present.get() == saved.get()
            || serde_json::from_str::<Value>(present.get()).is_ok_and(|present| present == line.content())
    }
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
            if !present.is_that_of(line) {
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
