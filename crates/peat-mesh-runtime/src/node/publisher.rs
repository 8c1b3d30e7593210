//! Reports each commit to all streams of a node, and keeps the settings up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Once, PoisonError};

use peat_mesh_core::DocId;
use peat_mesh_core::access::{AccessSettings, add_local_setting, for_each_setting};
use peat_mesh_core::gaps::Gaps;
use peat_mesh_core::id::row_keyspace;
use peat_mesh_core::latest::{CollectionSettings, SETTINGS};
use peat_mesh_core::query::EarlierFields;
use peat_mesh_core::settings::SettingKind;
use peat_mesh_core::store::{Origin, Store, StoreError};
use peat_mesh_core::take::Take;
use peat_mesh_core::write::{DocumentWriter, ExpiredWrites, LostWrites};
use tokio::sync::{Notify, broadcast, watch};

use crate::node::dispatcher::CommittedChange;
use crate::node::erasures::ErasureLog;
use crate::node::schemas::KnownSchemas;

/// The place where all changes of a node are reported.
#[derive(Debug)]
pub(crate) struct Publisher {
    changes: broadcast::Sender<CommittedChange>,
    settings: watch::Sender<Arc<AccessSettings>>,
    /// Names that the secret revokes. They are blocked also while the store has no document for that.
    revoked: watch::Sender<BTreeSet<String>>,
    taken: watch::Sender<Take>,
    aside_warning: Once,
    pub(crate) schemas: KnownSchemas,
    /// Held from a read of the access settings until they apply, so that older ones never replace newer ones.
    loading: Mutex<()>,
    pub(crate) erasures: ErasureLog,
    /// The writer must get this, too.
    pub(crate) earlier: Arc<EarlierFields>,
    pub(super) retention_changed: Notify,
    /// The collections without history.
    latest: watch::Sender<BTreeMap<String, CollectionSettings>>,
    gaps: watch::Sender<Arc<Gaps>>,
    expired: Mutex<(ExpiredWrites, LostWrites)>,
}

impl Publisher {
    /// Returns the publisher for the commits of a writer. It keeps up to `changes_count` changes for slow streams.
    pub(crate) fn new(store: &dyn Store, writer: &DocumentWriter, changes_count: usize) -> Self {
        let settings = watch::Sender::new(Arc::new(load(store)));
        let (taken, latest) = Default::default();
        let publisher = Self {
            changes: broadcast::Sender::new(changes_count),
            settings,
            revoked: watch::Sender::default(),
            taken,
            erasures: ErasureLog::load(store),
            earlier: Arc::clone(writer.earlier_fields()),
            retention_changed: Notify::new(),
            latest,
            gaps: watch::Sender::new(Arc::clone(writer.gaps())),
            expired: Mutex::new((writer.expired_writes(), writer.lost_writes())),
            aside_warning: Once::new(),
            schemas: KnownSchemas::default(),
            loading: Mutex::default(),
        };
        publisher.load_collections(store);
        publisher.schemas.load(store);
        publisher
    }

    pub(crate) fn expired(&self) -> (ExpiredWrites, LostWrites) {
        *self.expired.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_expired(&self, expired: (ExpiredWrites, LostWrites)) {
        *self.expired.lock().unwrap_or_else(PoisonError::into_inner) = expired;
    }

    fn load_collections(&self, store: &dyn Store) {
        let mut latest = BTreeMap::new();
        let read = for_each_setting(store, SETTINGS, |stored| {
            latest.insert(stored.doc.key().to_owned(), CollectionSettings::from_document(&stored.json));
        });
        match read {
            Ok(()) => {
                let is_used = |keyspace: &str| store.list(keyspace, None, 0).is_ok_and(|page| page.count > 0);
                latest.keys().filter(|name| is_used(name)).for_each(|name| self.warn_of_aside(name));
                let before = self.latest.send_replace(latest);
                let undone =
                    before.keys().filter(|name| !self.has_rows(name) && is_used(&row_keyspace(name)));
                for collection in undone {
                    tracing::warn!(
                        collection,
                        "Documents without history are hidden in a collection that keeps history; run \
                         `peat-mesh-node adopt {collection}` to make them visible"
                    );
                }
            }
            Err(error) => {
                tracing::error!("Cannot read the settings of the collections; restart the node: {error}")
            }
        }
    }

    fn warn_of_aside(&self, collection: &str) {
        self.aside_warning.call_once(|| {
            tracing::warn!(
                collection,
                "Documents with history are hidden in a collection without history; run `peat-mesh-node \
                 adopt {collection}` to make them visible"
            );
        });
    }

    /// Returns the collections without history, and every later state of them.
    pub(crate) fn latest(&self) -> watch::Receiver<BTreeMap<String, CollectionSettings>> {
        self.latest.subscribe()
    }

    pub(crate) fn collection(&self, name: &str) -> CollectionSettings {
        self.latest.borrow().get(name).copied().unwrap_or_default()
    }

    /// Returns whether a collection keeps no history.
    pub(crate) fn has_rows(&self, collection: &str) -> bool {
        self.latest.borrow().contains_key(collection)
    }

    /// Returns the collections that have a ttl, each with that ttl in milliseconds, ordered by name.
    pub(crate) fn ttls(&self) -> Vec<(String, u64)> {
        let settings = self.latest.borrow();
        let ttls = settings.iter().filter_map(|(name, it)| Some((name.clone(), it.ttl?.as_millis() as u64)));
        let mut all = Vec::from_iter(ttls);
        all.sort_unstable();
        all
    }

    /// Returns whether a document is of another kind than its collection. Clients do not see these.
    pub(crate) fn is_aside(&self, doc: &DocId) -> bool {
        doc.is_row() != self.has_rows(doc.collection())
    }

    /// Returns what streams must check before each change, and every later state of it.
    pub(crate) fn gaps(&self) -> watch::Receiver<Arc<Gaps>> {
        self.gaps.subscribe()
    }

    /// Reports the gaps of the writer. Call this after the changes before them are published.
    pub(crate) fn set_gaps(&self, gaps: &Arc<Gaps>) {
        self.gaps.send_if_modified(|old| {
            !Arc::ptr_eq(old, gaps) && std::mem::replace(old, Arc::clone(gaps)) != *gaps
        });
    }

    pub(crate) fn subscribe(&self) -> broadcast::Receiver<CommittedChange> {
        self.changes.subscribe()
    }

    /// Returns the rules and blocked names, and every later state of them.
    pub(crate) fn settings(&self) -> watch::Receiver<Arc<AccessSettings>> {
        self.settings.subscribe()
    }

    /// Returns the present rules and blocked names.
    pub(crate) fn current_settings(&self) -> Arc<AccessSettings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Blocks names on this node, at once.
    pub(crate) fn revoke(&self, names: &[String]) {
        if !names.is_empty() {
            self.revoked.send_modify(|revoked| revoked.extend(names.iter().cloned()));
            self.settings.send_modify(|settings| self.block_revoked(Arc::make_mut(settings)));
        }
    }

    /// Returns the names given to [`Publisher::revoke`], and every later state of them.
    pub(crate) fn revoked(&self) -> watch::Receiver<BTreeSet<String>> {
        self.revoked.subscribe()
    }

    /// Stores and applies a setting that no other node gets.
    pub(crate) fn add_local(
        &self,
        store: &dyn Store,
        doc: &DocId,
        content: &serde_json::Value,
    ) -> Result<(), StoreError> {
        let _loading = self.loading.lock().unwrap_or_else(PoisonError::into_inner);
        add_local_setting(store, doc, content)?;
        if AccessSettings::depend_on(doc.collection()) {
            self.load_access(store);
        }
        Ok(())
    }

    fn load_access(&self, store: &dyn Store) {
        let mut loaded = load(store);
        self.settings.send_modify(|settings| {
            self.block_revoked(&mut loaded);
            *settings = Arc::new(loaded);
        });
    }

    /// Must run while `settings` is locked, so that a name which is revoked during a commit stays blocked.
    fn block_revoked(&self, settings: &mut AccessSettings) {
        self.revoked.borrow().iter().for_each(|name| settings.block(name));
    }

    /// Returns the collections that this node takes.
    pub(crate) fn taken(&self) -> watch::Ref<'_, Take> {
        self.taken.borrow()
    }

    /// Sets the taken collections, and makes live queries check their access again.
    pub(crate) fn set_taken(&self, take: Take) {
        self.taken.send_replace(take);
        self.settings.send_modify(|_| {});
    }

    /// Updates what the node keeps in memory of the settings of this kind.
    fn apply(&self, store: &dyn Store, kind: SettingKind) {
        use SettingKind::*;
        match kind {
            Rule | Block => {
                let _loading = self.loading.lock().unwrap_or_else(PoisonError::into_inner);
                self.load_access(store);
            }
            Latest => self.load_collections(store),
            Schema => self.schemas.load(store),
            Retention => self.retention_changed.notify_one(),
            Index | Token | Login | Repair | FormerKey | Drop | Applied => {}
        }
    }

    /// Reports the changes of a commit. From then on, new settings apply.
    pub(crate) fn publish(&self, store: &dyn Store, changes: Vec<CommittedChange>) {
        let kinds = changes.iter().filter_map(|committed| SettingKind::of(committed.change.doc.keyspace()));
        for kind in kinds.collect::<BTreeSet<_>>() {
            self.apply(store, kind);
        }
        for change in changes {
            self.erasures.note(&change);
            if !change.change.doc.is_row() && self.is_aside(&change.change.doc) {
                self.warn_of_aside(change.change.doc.collection());
                // Wakes the adoption for a write that was under way when the setting arrived.
                self.latest.send_if_modified(|_| change.change.origin == Origin::Local);
            }
            // Fails if there are no streams.
            let _ = self.changes.send(change);
        }
    }
}

fn load(store: &dyn Store) -> AccessSettings {
    AccessSettings::load(store).unwrap_or_else(|error| {
        tracing::error!(
            "Cannot read the access rules, only admins have access until the next start: {error}"
        );
        AccessSettings::unknown()
    })
}
