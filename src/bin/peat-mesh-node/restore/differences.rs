//! Compares the rules and the settings of collections in a backup with those of a node.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::archive::{BackupLine, COLLECTIONS, RULES, SCHEMAS};
use crate::client::{Client, ClientError, ProgressLine};
use crate::collection::retention::{self, RETENTION};

/// The content of each setting that is not deleted, by its kind and the name of its collection.
pub(super) struct SettingsSnapshot(BTreeMap<(String, String), Value>);

impl SettingsSnapshot {
    pub(super) async fn of_node(client: &Client) -> Result<Self, ClientError> {
        let mut all = BTreeMap::new();
        for kind in [RULES, SCHEMAS, COLLECTIONS, RETENTION] {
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
        self.get(COLLECTIONS, name).is_some()
    }

    fn describe(&self, kind: &str, name: &str) -> String {
        match (kind, self.get(kind, name)) {
            (SCHEMAS, None) => "no schema".to_owned(),
            (SCHEMAS, Some(content)) => {
                format!("the schema {}", content["schema"].as_str().unwrap_or("of a newer version"))
            }
            (RETENTION, content) => {
                retention::describe(&content.map(retention::from_document).unwrap_or_default())
            }
            (RULES, None) => "no rule".to_owned(),
            (RULES, Some(content)) => {
                format!("the rule {}", content["rule"].as_str().unwrap_or("of a newer version"))
            }
            (_, None) => "history full".to_owned(),
            (_, Some(content)) => match content["ttl_ms"].as_u64().map(|ms| format!("{ms}ms")) {
                Some(ttl) => {
                    format!("history latest and ttl {}", peat_mesh::check_ttl(&ttl).unwrap_or(ttl))
                }
                None => "history latest and no ttl".to_owned(),
            },
        }
    }
}

/// Prints which of the `compared` settings a restore has changed, and which still differ from the backup.
pub(super) fn tell(
    progress: &ProgressLine,
    compared: &BTreeSet<(&str, &str)>,
    [before, after, saved]: [&SettingsSnapshot; 3],
) {
    for (name, kind) in compared {
        let old = before.describe(kind, name);
        let new = after.describe(kind, name);
        let saved = saved.describe(kind, name);
        if new != old {
            progress.tell(&format!("changed: {name} has {new} (before: {old})"));
        } else if new != saved {
            progress.tell(&format!("{name} keeps {new} (the backup has {saved})"));
        }
    }
}
