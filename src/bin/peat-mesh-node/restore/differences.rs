//! Compares the rules and the settings of collections in a backup with those of a node.

use std::collections::{BTreeMap, BTreeSet};

use peat_mesh::checks::SettingKind;
use serde_json::Value;

use super::archive::BackupLine;
use crate::client::{Client, ClientError, ProgressLine};
use crate::collection::retention;

/// The content of each setting that is not deleted, by its kind and the name of its collection.
pub(super) struct SettingsSnapshot(BTreeMap<(String, String), Value>);

impl SettingsSnapshot {
    pub(super) async fn of_node(client: &Client) -> Result<Self, ClientError> {
        let mut all = BTreeMap::new();
        for kind in compared_kinds() {
            for mut entry in client.documents(kind).await? {
                let name = entry["id"].as_str().unwrap_or_default().to_owned();
                all.insert((kind.to_owned(), name), entry["document"].take());
            }
        }
        Ok(Self(all))
    }

    pub(super) fn of_backup(settings: &[BackupLine]) -> Self {
        let present = settings.iter().filter(|line| line.document.is_some());
        Self(present.map(|line| ((line.collection.clone(), line.id.clone()), line.content())).collect())
    }

    pub(super) fn get(&self, kind: &str, name: &str) -> Option<&Value> {
        self.0.get(&(kind.to_owned(), name.to_owned()))
    }

    pub(super) fn is_latest(&self, name: &str) -> bool {
        self.get(SettingKind::Latest.collection(), name).is_some()
    }
}

/// Returns the collections with the settings whose differences a restore prints.
pub(super) fn compared_kinds() -> impl Iterator<Item = &'static str> {
    SettingKind::ALL.iter().filter(|kind| describe(**kind, None).is_some()).map(|kind| kind.collection())
}

/// Returns a setting, or its absence, in words; `None` for a kind that is not compared.
fn describe(kind: SettingKind, content: Option<&Value>) -> Option<String> {
    use SettingKind::*;
    let text = |noun: &str| match content {
        Some(content) => format!("the {noun} {}", content[noun].as_str().unwrap_or("of a newer version")),
        None => format!("no {noun}"),
    };
    Some(match kind {
        Rule => text("rule"),
        Schema => text("schema"),
        Retention => retention::describe(&content.map(retention::from_document).unwrap_or_default()),
        Latest => match content.map(|content| content["ttl_ms"].as_u64().map(|ms| format!("{ms}ms"))) {
            Some(Some(ttl)) => {
                format!("history latest and ttl {}", peat_mesh::check_ttl(&ttl).unwrap_or(ttl))
            }
            Some(None) => "history latest and no ttl".to_owned(),
            None => "history full".to_owned(),
        },
        Index | Block | Token | Login | Repair | FormerKey | Drop | Applied => return None,
    })
}

/// Prints which of the `compared` settings a restore has changed, and which still differ from the backup. `snapshots`:
/// the node before and after the restore, and the backup.
pub(super) fn tell(
    progress: &ProgressLine,
    compared: &BTreeSet<(&str, &str)>,
    snapshots: [&SettingsSnapshot; 3],
) {
    for (name, kind) in compared {
        let words = snapshots.map(|all| describe(SettingKind::of(kind)?, all.get(kind, name)));
        let [Some(old), Some(new), Some(saved)] = words else { continue };
        if new != old {
            progress.tell(&format!("changed: {name} has {new} (before: {old})"));
        } else if new != saved {
            progress.tell(&format!("{name} keeps {new} (the backup has {saved})"));
        }
    }
}
