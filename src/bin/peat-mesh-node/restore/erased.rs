//! Finds the documents of a backup that were erased later, so that a restore brings neither them nor their files back.

use std::collections::BTreeSet;

use peat_mesh::DocId;
use peat_mesh::checks::Marks;
use serde::Deserialize;

use super::archive::{BackupFile, BackupLine};
use super::{RestoreOptions, lookup};
use crate::client::{Client, ClientError};
use crate::terminal::counted;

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
            let add = |line: &BackupLine, MarkerNames { erasures, cuts }| {
                erased.add(line, &[erasures, cuts].concat())
            };
            lookup::for_each(client, &Vec::from_iter(&lines), "false", add).await?;
        }
        for entry in &backup.documents {
            if erased.blobs.is_empty() {
                break;
            }
            for line in backup.lines(entry)? {
                if !erased.has(&line) {
                    for hash in line.files() {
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
                "left out the erased content of {}, such as {first:?}; only `restore --overwrite --erased` brings it back",
                counted(self.addresses.len() as u64, "document")
            );
        }
    }

    /// Adds a line if the node has an erasure that the line lacks.
    fn add(&mut self, line: &BackupLine, markers: &[String]) {
        let Some(saved) = markers.first().and_then(|_| line.decode()) else { return };
        let known = Vec::from_iter(Marks::of(&saved.changes).iter().map(|marker| marker.to_string()));
        if markers.iter().all(|name| known.contains(name)) {
            return;
        }
        self.addresses.insert(line.address());
        self.blobs.extend(line.files());
    }
}
