//! What the program needs to apply a file with settings to its own node. These hidden methods change without notice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use peat_mesh_core::DocId;
use peat_mesh_core::access::{Denial, for_each_setting};
use peat_mesh_core::settings::SettingKind;
use peat_mesh_core::store::{Store, StoreError};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Node;
use super::tokens::put_request;
use crate::error::{ReadError, WriteError};
use crate::status::{CheckName, ReadinessCheck};

/// The collection with a document for each file that a node has applied, whose id is the hash. It also has a document for each
/// collection to which a file has given a `ttl` or a retention.
const APPLIED: &str = SettingKind::Applied.collection();
/// The member of a file's document that counts the applications of all files. It is missing in old data.
const TURN: &str = "turn";
/// The note with the hash of the file that this data folder has last run with.
const LAST_FILE: &str = "applied_file";
/// Takes the place of that hash while a file is applied, because the settings are then those of no file.
const UNFINISHED: &str = "unfinished";

/// Whether HTTP clients and leaves wait for the settings of the file. Once open, it stays open.
#[derive(Debug, Default)]
pub(crate) struct ApplyGate {
    is_awaited: AtomicBool,
    /// Whether the gate is closed, or `held` has a name. It saves each write a lock.
    holds_any: AtomicBool,
    /// The collections that take no writes although the gate is open, because their history cannot change yet.
    held: Mutex<BTreeSet<String>>,
    /// The detail of the check once the gate is open; `None` for no check.
    detail: Mutex<Option<&'static str>>,
}

impl ApplyGate {
    pub(crate) fn new(is_awaited: bool) -> Self {
        Self { is_awaited: is_awaited.into(), holds_any: is_awaited.into(), ..Self::default() }
    }

    /// Returns whether leaves must wait. Their documents would decide the history of a held collection, too.
    pub(crate) fn holds_any(&self) -> bool {
        self.holds_any.load(Ordering::Acquire)
    }

    pub(crate) fn check_write(&self, collection: &str) -> Result<(), Denial> {
        if self.holds_any() && self.held.lock().unwrap_or_else(PoisonError::into_inner).contains(collection) {
            return Err(Denial::AwaitsHistory { collection: collection.to_owned() });
        }
        Ok(())
    }

    fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Acquire)
    }

    /// `/ready` needs no token, and a cause can quote the file. So only the log has the cause.
    pub(super) fn check(&self) -> Option<ReadinessCheck> {
        let ok = !self.is_awaited();
        let detail = match ok {
            true => (*self.detail.lock().unwrap_or_else(PoisonError::into_inner))?,
            false => {
                "the settings of PEAT_APPLY_FILE are not applied yet; if this continues, the log says why"
            }
        };
        Some(ReadinessCheck { name: CheckName::Apply, ok, detail: detail.to_owned() })
    }
}

/// The settings that delete documents, as far as a collection has them from a file. Only `apply` interprets the strings.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSettings {
    pub ttl: Option<String>,
    pub retention: Option<String>,
}

impl FileSettings {
    /// Precedes the name of the collection in the id of its document. No hash has a colon.
    pub const ID_PREFIX: &str = "collection:";
}

/// Returns the turn of each applied file, by its hash.
fn turns(store: &dyn Store) -> Result<BTreeMap<String, u64>, StoreError> {
    let mut turns = BTreeMap::new();
    for_each_setting(store, APPLIED, |stored| {
        let document: Value = serde_json::from_str(&stored.json).unwrap_or_default();
        turns.insert(stored.doc.key().to_owned(), document[TURN].as_u64().unwrap_or(0));
    })?;
    Ok(turns)
}

impl Node {
    /// Returns whether HTTP clients and leaves wait for [`Node::report_apply`].
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_apply(&self) -> bool {
        self.shared.apply.is_awaited()
    }

    /// Admits HTTP clients, apart from writes to `held`, and leaves if that is empty. Sets the detail of the check `apply`.
    #[doc(hidden)]
    pub fn report_apply(&self, detail: &'static str, held: &BTreeSet<String>) {
        self.shared.apply.held.lock().unwrap_or_else(PoisonError::into_inner).clone_from(held);
        self.shared.apply.holds_any.store(!held.is_empty(), Ordering::Release);
        *self.shared.apply.detail.lock().unwrap_or_else(PoisonError::into_inner) = Some(detail);
        self.shared.apply.is_awaited.store(false, Ordering::Release);
    }

    /// Returns whether any node has applied the file with this hash.
    #[doc(hidden)]
    pub async fn is_applied(&self, hash: &str) -> Result<bool, ReadError> {
        self.has_or_had_setting(APPLIED, hash).await
    }

    /// Lets all nodes know that the file with this hash was applied, after all other files that this node knows of.
    #[doc(hidden)]
    pub async fn record_applied(&self, hash: &str) -> Result<(), WriteError> {
        self.check_admin()?;
        let last = self.read_for_write(|store| Ok(turns(store)?.into_values().max())).await?;
        let content = Map::from_iter([(TURN.to_owned(), last.unwrap_or(0).saturating_add(1).into())]);
        self.write(put_request(DocId::new(APPLIED, hash)?, content)).await.map(drop)
    }

    /// Returns whether a known file is a return to an earlier one: this data folder has last run with another file, and no node has
    /// applied this one since. So of several nodes that go the same way, only the first one applies the file.
    #[doc(hidden)]
    pub async fn returns_to(&self, hash: &str) -> Result<bool, ReadError> {
        self.check_admin()?;
        let hash = hash.to_owned();
        self.read(move |store| {
            let (last, turns) = (store.note(LAST_FILE)?, turns(store)?);
            let is_other = !last.is_empty() && last != hash;
            Ok(is_other && turns.get(&last).is_none_or(|last| turns.get(&hash) <= Some(last)))
        })
        .await
    }

    /// Notes the file that this data folder runs with, or with `None` that it begins to apply one. This also works on a full disk.
    #[doc(hidden)]
    pub async fn note_file(&self, hash: Option<&str>) -> Result<(), WriteError> {
        self.check_admin()?;
        let text = hash.unwrap_or(UNFINISHED).to_owned();
        self.read_for_write(move |store| {
            if store.note(LAST_FILE)? == text { Ok(()) } else { store.set_note(LAST_FILE, &text) }
        })
        .await
    }

    /// Lets all nodes know which `ttl` and retention a collection has from a file, so that a file without them ends them.
    #[doc(hidden)]
    pub async fn record_file_settings(
        &self,
        collection: &str,
        settings: &FileSettings,
    ) -> Result<(), WriteError> {
        self.check_admin()?;
        let doc = DocId::new(APPLIED, &format!("{}{collection}", FileSettings::ID_PREFIX))?;
        let members = [("ttl", &settings.ttl), ("retention", &settings.retention)];
        let content = members.into_iter().map(|(name, text)| (name.to_owned(), json!(text))).collect();
        self.write(put_request(doc, content)).await.map(drop)
    }

    /// Returns whether this node has a document of a collection such as `_rules`, or its tombstone.
    #[doc(hidden)]
    pub async fn has_or_had_setting(&self, collection: &str, id: &str) -> Result<bool, ReadError> {
        self.check_admin()?;
        let doc = DocId::new(collection, id)?;
        self.read(move |store| Ok(store.record(&doc)?.is_some())).await
    }

    /// Returns the documents of a collection such as `_indexes`, each with `id` and `document`.
    #[doc(hidden)]
    pub async fn setting_documents(&self, collection: &'static str) -> Result<Vec<Value>, ReadError> {
        self.check_admin()?;
        self.read(move |store| {
            let mut all = Vec::new();
            for_each_setting(store, collection, |stored| {
                let document: Value = serde_json::from_str(&stored.json).unwrap_or_default();
                all.push(json!({"id": stored.doc.key(), "document": document}));
            })?;
            Ok(all)
        })
        .await
    }
}
