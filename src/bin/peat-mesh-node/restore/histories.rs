//! Merges the documents of a backup with their history, and counts none as restored that the node would hide.

use std::collections::BTreeMap;
use std::time::SystemTime;

use peat_mesh::History;

use super::archive::BackupLine;
use super::differences::SettingsSnapshot;
use super::sender::DocumentSender;
use crate::client::{ClientError, ProgressLine};
use crate::terminal::counted;

pub(super) struct HistoryMerger {
    /// The settings of the node, after those of the backup were restored.
    present: SettingsSnapshot,
    /// `None` if the backup has only some of the settings of its node.
    saved: Option<SettingsSnapshot>,
    /// For each collection, the number of documents that were left out, because it has the other kind of history now.
    unfit_counts: BTreeMap<String, u64>,
}

impl HistoryMerger {
    pub(super) fn new(present: SettingsSnapshot, saved: Option<SettingsSnapshot>) -> Self {
        Self { present, saved, unfit_counts: BTreeMap::new() }
    }

    /// Returns the lines that the node can show.
    pub(super) async fn merge<'a>(
        &mut self,
        sender: &mut DocumentSender<'_>,
        lines: &[&'a BackupLine],
    ) -> Result<Vec<&'a BackupLine>, ClientError> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let mut shown = Vec::new();
        let mut unseen = Vec::new();
        for &line in lines {
            let Some(document) = line.decode() else {
                sender.fail(line, "its line in the backup is damaged");
                continue;
            };
            let fits = |settings: &SettingsSnapshot| {
                settings.is_latest(&line.collection) == (document.history() == History::Latest)
            };
            // Backups of version 0.2 have the content of some hidden documents.
            let was_shown = line.document.is_some() && self.saved.as_ref().is_none_or(fits);
            if was_shown && document.deadline_ms().is_some_and(|ms| u128::from(ms) <= now.as_millis()) {
                // The node gets it anyway, because the clock of this machine can be wrong.
                sender.done.expired += 1;
                unseen.push(line);
            } else if fits(&self.present) {
                shown.push(line);
            } else if was_shown {
                sender.done.failed += 1;
                *self.unfit_counts.entry(line.collection.clone()).or_default() += 1;
            } else {
                unseen.push(line);
            }
        }
        sender.merge(&shown).await?;
        let imported = sender.done.imported;
        sender.merge(&unseen).await?;
        sender.done.imported = imported;
        Ok(shown)
    }

    /// Prints the cause and the remedy for the documents that were left out.
    pub(super) fn tell_unfit(&self, progress: &ProgressLine) {
        for (name, count) in &self.unfit_counts {
            let history = if self.present.is_latest(name) { "latest" } else { "full" };
            let remedy = match self.saved {
                // A restore with --overwrite refuses documents with deadlines here.
                Some(_) if history == "full" => format!(
                    "if the setting was lost, remove the counters and collaborative text from the \
                     collection's current documents, and restore again; or restore with `--collection \
                     {name} --overwrite`"
                ),
                Some(_) => {
                    format!("to write them as new edits, restore with `--collection {name} --overwrite`")
                }
                None => format!("run `export --collection {name}` on the device, and `import` here"),
            };
            progress.tell(&format!(
                "{name}: {} not restored, because the collection has history {history} now, and would hide them; {remedy}",
                counted(*count, "document")
            ));
        }
    }
}
