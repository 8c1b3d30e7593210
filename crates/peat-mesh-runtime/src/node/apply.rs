//! What the program needs to apply a file with settings to its own node. These hidden methods change without notice.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use peat_mesh_core::DocId;
use peat_mesh_core::access::{Denial, for_each_setting};
use peat_mesh_core::settings::SettingKind;
use serde_json::{Map, Value, json};

use super::Node;
use super::tokens::put_request;
use crate::error::{ReadError, WriteError};
use crate::status::{CheckName, ReadinessCheck};

/// The collection with an empty document for each file that a node has applied. The id is the hash.
const APPLIED: &str = SettingKind::Applied.collection();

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

    /// Lets all nodes know that the file with this hash was applied.
    #[doc(hidden)]
    pub async fn record_applied(&self, hash: &str) -> Result<(), WriteError> {
        self.check_admin()?;
        self.write(put_request(DocId::new(APPLIED, hash)?, Map::new())).await.map(drop)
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
