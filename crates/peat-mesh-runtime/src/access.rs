//! A node as one caller can use it: with the rights of a principal, and the rules of the collections.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::DocId;
use peat_mesh_core::access::{AccessSettings, Denial, Guard, Principal, Rule};
use peat_mesh_core::id::{is_row_keyspace, row_keyspace};
use peat_mesh_core::index::blob_refs;
use peat_mesh_core::limits::SMALL_READ_BYTES_MAX;
use peat_mesh_core::query::{Filter, MayContinue, QueryError};
use peat_mesh_core::store::{IndexRange, Store, StoredDocument};
use peat_mesh_core::sync::io::WaitFor;
use serde_json::Value;

use crate::collection::CollectionInfo;
use crate::error::ReadError;
use crate::node::Node;
use crate::node::budget::Lease;
use crate::node::dispatcher::TimedRule;
use crate::node::reads::in_time;
use crate::{BlobHash, CheckName, History};

/// Most documents that are checked to find one that references a blob and that the caller can read.
const BLOB_DOCUMENTS_COUNT_MAX: usize = 1_000;
/// Longest time in which a rule is checked without another thread, in milliseconds.
const RULE_MS_MAX: u64 = 2;

/// How long a write waits for the rules of peers that have just connected, in milliseconds.
const PEER_RULES_MS_MAX: u64 = 2_000;

/// Whether this node has the rules of its peers.
#[derive(Debug)]
pub(crate) struct KnownRules {
    pub(crate) started_empty: bool,
    /// Set when the node started with documents, or when its initial sync is complete.
    caught_up: OnceLock<()>,
    checked: Mutex<CheckedRules>,
}

/// The collections for which this node has the rules of all connected peers.
#[derive(Debug, Default)]
struct CheckedRules {
    /// Number of connections at that time. A new one can bring a peer with other rules.
    connections_count: u64,
    collections: HashSet<String>,
}

impl KnownRules {
    pub(crate) fn new(has_documents: bool) -> Self {
        let caught_up = if has_documents { OnceLock::from(()) } else { OnceLock::new() };
        Self { started_empty: !has_documents, caught_up, checked: Mutex::default() }
    }

    fn checked(&self) -> MutexGuard<'_, CheckedRules> {
        self.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The documents of a collection that a caller can read; `None` for all of them.
pub(crate) type Readable = Option<Filter>;

/// Returns whether a rule shows a document; `None` if that needs a thread that may block.
fn matches_at_once(rule: &Filter, doc: &DocId, json: &str) -> Option<bool> {
    // The check of a large document can wait for memory.
    if json.len() > SMALL_READ_BYTES_MAX {
        return None;
    }
    let until = Instant::now() + Duration::from_millis(RULE_MS_MAX);
    rule.matches_json_while(doc.key(), json, &|| Instant::now() < until)
}

fn matches_in_time(
    rule: &Filter,
    doc: &DocId,
    json: &str,
    may_continue: MayContinue<'_>,
) -> Result<bool, QueryError> {
    let may_continue = RefCell::new(may_continue);
    let matches = rule.matches_json_while(doc.key(), json, &|| may_continue.borrow_mut()(0));
    matches.ok_or(QueryError::Stopped { documents_read: None, index: None })
}

impl Node {
    /// Returns a handle to this node that acts with the permissions of a principal.
    ///
    /// Collections, changes, live queries and [`Node::can_read_blob`] enforce the principal's permissions and
    /// the collections' rules. Everything else works as before, so call [`Node::check_admin`] where it
    /// matters.
    #[must_use]
    pub fn on_behalf_of(&self, principal: Arc<Principal>) -> Self {
        let mut node = self.clone();
        node.client = principal.name().map(Arc::from).or(node.client);
        node.principal = Some(principal);
        node
    }

    /// Returns the principal for which this handle acts, or `None` if it acts for your program itself.
    #[must_use]
    pub fn principal(&self) -> Option<&Principal> {
        self.principal.as_deref()
    }

    /// Returns the rules of all collections, by collection name.
    ///
    /// A rule that this version does not understand appears as `null`, and denies everything.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn rules(&self) -> Result<BTreeMap<String, Value>, Denial> {
        self.check_admin()?;
        let settings = self.shared().changes.current_settings();
        let json = |rule: &Option<Rule>| rule.as_ref().map_or(Value::Null, Rule::to_json);
        Ok(settings.rules().iter().map(|(collection, rule)| (collection.clone(), json(rule))).collect())
    }

    /// Returns whether the caller can write to any collection.
    #[must_use]
    pub fn can_write_any(&self) -> bool {
        let can_write = |caller: &Principal| caller.rights().is_admin || !caller.rights().write.is_empty();
        self.principal().is_none_or(can_write)
    }

    /// Checks whether the caller may read a collection's documents. With `None`, any collection will do.
    ///
    /// # Errors
    /// Fails if the caller does not have that permission.
    pub fn check_read(&self, collection: Option<&str>) -> Result<(), Denial> {
        match (collection, self.principal()) {
            (Some(collection), _) => self.readable(collection).map(drop),
            (None, Some(caller)) if !caller.rights().is_admin && caller.rights().read.is_empty() => {
                Err(Denial::Read { collection: "*".to_owned() })
            }
            (None, _) => Ok(()),
        }
    }

    /// Checks whether the caller is an admin. A handle without a principal acts for your program, which may
    /// do everything.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or its name is blocked.
    pub fn check_admin(&self) -> Result<(), Denial> {
        match self.principal() {
            Some(caller) => self.shared().changes.current_settings().check_admin(caller),
            None => Ok(()),
        }
    }

    /// Returns which documents of a collection the caller can read.
    pub(crate) fn readable(&self, collection: &str) -> Result<Readable, Denial> {
        self.check_taken(collection)?;
        let readable = self.principal().map_or(Ok(None), |caller| {
            self.check_started(caller)?;
            self.shared().changes.current_settings().readable(caller, collection, self.now_ms())
        })?;
        // Last, so that a caller without the right learns nothing about the invitation.
        self.check_held(collection)?;
        Ok(readable)
    }

    /// Returns what the writer must check for a write of the caller.
    pub(crate) fn writable(&self, collection: &str) -> Result<Option<Guard>, Denial> {
        self.check_invitation(collection)?;
        self.check_taken(collection)?;
        self.shared().apply.check_write(collection)?;
        let Some(caller) = self.principal() else { return Ok(None) };
        self.check_started(caller)?;
        self.shared().changes.current_settings().writable(caller, collection, self.now_ms())
    }

    /// Returns whether no rule applies to the caller.
    fn is_unrestricted(&self) -> bool {
        self.principal().is_none_or(|caller| caller.rights().is_admin)
    }

    /// Waits until this node has the rule that each connected peer has for a collection. So a node that was away does not accept a
    /// write that a newer rule forbids.
    pub(crate) async fn until_rule_is_known(&self, collection: &str) -> Result<(), Denial> {
        if self.is_unrestricted() {
            return Ok(());
        }
        let shared = self.shared();
        // First, so that a connection during the query makes the result void.
        let connections_count = shared.diagnostics.connections_count();
        let is_checked = |checked: &CheckedRules| {
            checked.connections_count == connections_count && checked.collections.contains(collection)
        };
        if is_checked(&shared.known_rules.checked()) {
            return Ok(());
        }
        let what = WaitFor::Rule { collection: collection.to_owned() };
        let until = Instant::now() + self.patience(Duration::from_millis(PEER_RULES_MS_MAX));
        if !self.query(what, Some(0), until).await.is_some_and(|reply| reply.is_enough) {
            return Err(Denial::UnknownRule { collection: collection.to_owned() });
        }
        let mut checked = shared.known_rules.checked();
        if checked.connections_count != connections_count {
            *checked = CheckedRules { connections_count, collections: HashSet::new() };
        }
        checked.collections.insert(collection.to_owned());
        Ok(())
    }

    /// Checks that no rule has changed since a read began. Otherwise, the read may have found documents that came with the new rule,
    /// and have shown them under the old one.
    pub(crate) fn check_rule_since(
        &self,
        before: &Arc<AccessSettings>,
        collection: &str,
    ) -> Result<(), Denial> {
        let now = self.shared().changes.current_settings();
        let is_same = self.is_unrestricted()
            || Arc::ptr_eq(before, &now)
            || before.rules().get(collection) == now.rules().get(collection);
        if is_same { Ok(()) } else { Err(Denial::UnknownRule { collection: collection.to_owned() }) }
    }

    /// An empty node gets the rules from its peers. Until then, only admins have access.
    fn check_started(&self, caller: &Principal) -> Result<(), Denial> {
        if caller.rights().is_admin || self.has_settings() { Ok(()) } else { Err(Denial::Starting) }
    }

    /// Returns whether this node started with documents, or has caught up with its peers.
    pub(crate) fn has_settings(&self) -> bool {
        let shared = self.shared();
        let caught_up = &shared.known_rules.caught_up;
        if caught_up.get().is_none()
            && shared.diagnostics.checks().iter().any(|check| check.name == CheckName::Sync && check.ok)
        {
            // Fails if another request was faster.
            let _ = caught_up.set(());
        }
        caught_up.get().is_some()
    }

    /// Returns a document, and what the caller can read by the rule at that moment.
    pub(crate) fn with_rule(
        &self,
        store: &dyn Store,
        doc: &DocId,
    ) -> Result<(Readable, Option<StoredDocument>), ReadError> {
        loop {
            let settings = self.shared().changes.current_settings();
            let readable = self.readable(doc.collection())?;
            self.check_part(doc)?;
            let stored = store.document(doc)?;
            if self.check_rule_since(&settings, doc.collection()).is_ok() {
                return Ok((readable, stored));
            }
        }
    }

    /// Returns whether a document exists and the caller can read it.
    pub(crate) async fn is_visible(&self, doc: &DocId) -> Result<bool, ReadError> {
        Ok(self.visible(doc).await?.is_some())
    }

    /// Returns a document if it exists and the caller can read it, with the lease for a large one.
    pub(crate) async fn visible(
        &self,
        doc: &DocId,
    ) -> Result<Option<(StoredDocument, Option<Lease>)>, ReadError> {
        let mut lease = None;
        let (readable, stored) = loop {
            let (readable, stored) = self.with_rule(&*self.shared().store()?, doc)?;
            let Some(stored) = stored else { return Ok(None) };
            let bytes = stored.json.len();
            if self.shared().reads.try_cover(&mut lease, bytes) {
                break (readable, stored);
            }
            drop((stored, lease));
            lease = self.lease(bytes).await?;
        };
        let Some(readable) = readable else { return Ok(Some((stored, lease))) };
        if let Some(is_visible) = matches_at_once(&readable, doc, &stored.json) {
            return Ok(is_visible.then_some((stored, lease)));
        }
        let stored = Arc::new(stored);
        let checked = Arc::clone(&stored);
        let is_visible = in_time(self, move |_, may_continue| {
            matches_in_time(&readable, &checked.doc, &checked.json, may_continue)
        });
        Ok(is_visible.await?.then(|| (Arc::unwrap_or_clone(stored), lease)))
    }

    /// Returns whether the caller can read a document with this content at this moment. Cancel safe.
    pub(crate) async fn rule_shows(&self, doc: &DocId, json: &str) -> Result<bool, ReadError> {
        let Some(rule) = self.readable(doc.collection())? else { return Ok(true) };
        if let Some(is_shown) = matches_at_once(&rule, doc, json) {
            return Ok(is_shown);
        }
        let (node, doc, json) = (self.detached(), doc.clone(), json.to_owned());
        // Time passes during the wait for a thread, so the rule is read again.
        let is_shown = in_time(self, move |_, may_continue| match node.readable(doc.collection()) {
            Ok(Some(rule)) => matches_in_time(&rule, &doc, &json, may_continue),
            without_rule => Ok(without_rule.is_ok()),
        });
        is_shown.await
    }

    /// Returns whether `now()` in a rule decides which documents of a collection the caller can read.
    #[doc(hidden)]
    #[must_use]
    pub fn has_timed_rule(&self, collection: &str) -> bool {
        TimedRule::find(self, collection, None).is_some()
    }

    /// Returns the collections that the caller can read.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn collections(&self) -> Result<Vec<CollectionInfo>, ReadError> {
        let mut found: BTreeMap<_, _> = self.read(|store| store.collections()).await?.into_iter().collect();
        let latest = self.shared().changes.latest().borrow().clone();
        for name in latest.keys() {
            let count = found.get(&row_keyspace(name)).copied().unwrap_or_default();
            found.insert(name.clone(), count);
        }
        found.retain(|name, _| !is_row_keyspace(name));
        let settings = self.shared().changes.current_settings();
        if self.principal().is_some() {
            // A collection with a rule is listed whether it has documents or not, because only the rule can tell.
            settings.rules().keys().for_each(|name| _ = found.entry(name.clone()).or_default());
        }
        let mut collections = Vec::with_capacity(found.len());
        // The others have settings that all nodes share.
        for (name, count) in found.into_iter().filter(|(name, _)| !name.starts_with('_')) {
            let history = latest.get(&name).copied().unwrap_or_default().history;
            let count = match self.readable(&name) {
                Ok(None) if self.prefixes(&name).is_some() => {
                    self.collection::<Value>(&name)?.list_json().limit(0).await?.count.unwrap_or_default()
                }
                _ => count,
            };
            match self.readable(&name) {
                Ok(None) if count > 0 || history == History::Latest => {
                    collections.push(CollectionInfo { name, count: Some(count), history })
                }
                Ok(Some(_)) => collections.push(CollectionInfo { name, count: None, history }),
                Ok(None) | Err(Denial::Read { .. } | Denial::NotTaken { .. } | Denial::OtherPart { .. }) => {}
                Err(denial) => return Err(denial.into()),
            }
        }
        Ok(collections)
    }

    /// Returns whether the caller can read a document that references this blob. Admins can read all blobs.
    ///
    /// # Errors
    /// Fails if the store cannot be read, or the caller's name is blocked.
    pub async fn can_read_blob(&self, hash: BlobHash) -> Result<bool, ReadError> {
        match self.check_admin() {
            Ok(()) => return Ok(true),
            Err(Denial::Admin) => {}
            Err(denial) => return Err(denial.into()),
        }
        let range = IndexRange::exact(&hash.0);
        let rows = self
            .read(move |store| store.index_rows(blob_refs::NAME, &range, BLOB_DOCUMENTS_COUNT_MAX))
            .await?;
        for row in rows {
            match self.is_visible(&row.doc).await {
                Ok(true) => return Ok(true),
                Ok(false)
                | Err(ReadError::Denied(
                    Denial::Read { .. } | Denial::NotTaken { .. } | Denial::OtherPart { .. },
                )) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Waits until the caller's token expires or is revoked. On a handle without a principal, this never
    /// returns.
    pub async fn until_access_ends(&self) {
        let Some(caller) = self.principal() else { return std::future::pending().await };
        let expired = async {
            match caller.expires_ms() {
                Some(at_ms) => {
                    let mut clock = self.shared().clock.state.subscribe();
                    while let Ok(left_ms @ 1..) = u64::try_from(at_ms.saturating_sub(self.now_ms())) {
                        // The node can learn that it is later.
                        if tokio::time::timeout(Duration::from_millis(left_ms), clock.changed())
                            .await
                            .is_err()
                        {
                            break;
                        }
                    }
                }
                None => std::future::pending().await,
            }
        };
        let mut settings = self.shared().changes.settings();
        let blocked = async {
            if settings.wait_for(|settings| settings.blocks(caller)).await.is_err() {
                std::future::pending().await
            }
        };
        tokio::select! {
            () = expired => {}
            () = blocked => {}
        }
    }
}
