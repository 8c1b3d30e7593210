//! Takes documents that are aside into their collection: all of them on request, and the node's own ones by itself.
//!
//! A new node can write before it knows that a collection keeps no history. Without the adoption, these documents would vanish
//! from its own reads when the setting arrives.

use std::collections::BTreeSet;

use peat_mesh_core::document::PastChange;
use peat_mesh_core::id::NodeTag;
use peat_mesh_core::latest::{HORIZON_MS, SETTINGS};
use peat_mesh_core::store::{Origin, Store, StoreError, StoredDocument};
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::{DocId, panics, read};
use serde_json::Value;
use tracing::{info, warn};

use super::{Collection, Write};
use crate::error::{Error, WriteError};
use crate::node::Node;

/// Documents that one commit adopts.
const ADOPT_DOCUMENTS_COUNT: usize = 256;
/// How many of the newest changes of a document are searched for one of this node.
const SEARCHED_CHANGES_COUNT: usize = 16;
/// How long a device that is never in sync waits for the documents of its peer, in milliseconds.
const ONE_WAY_WAIT_MS: u64 = 30_000;

/// The result of [`Collection::adopt`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Adoption {
    /// Number of documents that were written.
    pub adopted: u64,
    /// Number of documents whose id exists, or was deleted.
    pub skipped: u64,
    /// Number of documents that need a history, because they have a counter or a text.
    pub refused: u64,
}

impl<T> Collection<T> {
    /// Writes the documents that are [aside](Self::aside_count) to the collection, unless it has their id. They also stay aside,
    /// for older nodes.
    ///
    /// # Errors
    /// When the caller is no admin, or the store fails.
    pub async fn adopt(&self) -> Result<Adoption, Error> {
        self.adopt_some(|_, _| Ok(Some(())), |write, ()| write).await
    }

    /// Adopts the documents for which `select` returns something. `finish` adds that to their writes.
    async fn adopt_some<S: Send + 'static>(
        &self,
        select: impl Fn(&dyn Store, &DocId) -> Result<Option<S>, StoreError> + Copy + Send + 'static,
        finish: fn(Write, S) -> Write,
    ) -> Result<Adoption, Error> {
        let mut adoption = Adoption::default();
        let mut next = (self.aside_count().await? > 0).then(String::new);
        while let Some(after) = next {
            let keyspace = self.aside_keyspace();
            let read = move |store: &dyn Store| {
                let page = store.list(&keyspace, Some(&after), ADOPT_DOCUMENTS_COUNT)?;
                let mut selected = Vec::new();
                for stored in page.documents {
                    selected.extend(select(store, &stored.doc)?.map(|found| (stored, found)));
                }
                Ok((selected, page.next))
            };
            let (selected, after) = self.node.read(read).await?;
            let write = |(stored, found): (StoredDocument, S)| {
                finish(self.put_copy(stored.doc.key(), stored.json.as_bytes()).if_new(), found)
            };
            let writes: Vec<Write> = selected.into_iter().map(write).collect();
            for result in self.node.batch(writes).independent().await {
                match result {
                    Ok(_) => adoption.adopted += 1,
                    Err(WriteError::Unexpected { .. }) => adoption.skipped += 1,
                    Err(WriteError::Refused { .. }) => adoption.refused += 1,
                    Err(error) => return Err(error.into()),
                }
            }
            next = after;
        }
        Ok(adoption)
    }
}

/// Returns the name of the note which says that this node has adopted its documents.
fn note(collection: &str) -> String {
    format!("adopted/{collection}")
}

/// Returns the sender of the newest change of a document, and the time at which this node has stored it.
fn last_change(store: &dyn Store, doc: &DocId) -> Result<Option<(Origin, u64)>, StoreError> {
    let Some(record) = store.record(doc)? else { return Ok(None) };
    let change =
        store.changes_since(record.seq.saturating_sub(1), 1)?.pop().filter(|change| change.doc == *doc);
    Ok(change.map(|change| (change.origin, record.changed_ms)))
}

/// Returns the newest write of this node in a document.
fn own_write(
    store: &dyn Store,
    doc: &DocId,
    me: NodeTag,
    now_ms: u64,
) -> Result<Option<PastChange>, StoreError> {
    let history =
        || read::with_history(store, doc, |document| document.history(None, SEARCHED_CHANGES_COUNT));
    let changes = match panics::caught(history) {
        Ok(Err(read::AnswerError::Store(error))) => return Err(error),
        // A corrupt document stays aside.
        changes => changes.ok().and_then(Result::ok).flatten().unwrap_or_default(),
    };
    let own = changes.into_iter().find(|change| change.node == Some(me));
    Ok(match last_change(store, doc)? {
        // The history has only seconds.
        Some((Origin::Local, ms)) => own.map(|own| PastChange { at_ms: ms as i64, ..own }),
        // A node that has lost its store gets its old documents back. It can have adopted and deleted them long ago.
        _ => own.filter(|own| own.at_ms.unsigned_abs() + HORIZON_MS > now_ms),
    })
}

impl Node {
    /// Adopts the own documents of each collection that a peer reports to keep no history. Ends when this node stops.
    pub(crate) async fn adopt_own_documents(self) {
        let (mut latest, mut peers) = (self.shared().changes.latest(), self.shared().peers.clone());
        let adopt = async {
            let (mut names, mut done) = <(BTreeSet<String>, BTreeSet<String>)>::default();
            loop {
                let before =
                    std::mem::replace(&mut names, latest.borrow_and_update().keys().cloned().collect());
                for undone in &before - &names {
                    done.remove(&undone);
                    // If this fails, `adopt` is needed when the collection loses its history again.
                    let _ = self.read(move |store| store.set_note(&note(&undone), "")).await;
                }
                let views = peers.borrow_and_update().clone();
                for name in (&names - &done).into_iter().filter(|name| self.may_adopt(name, &views)) {
                    match self.adopt_own(&name).await {
                        Ok(Adoption { adopted: 0, skipped: 0, refused: 0 }) => {}
                        Ok(Adoption { adopted, skipped, refused }) => info!(
                            collection = name,
                            adopted,
                            skipped,
                            refused,
                            "Adopted the documents that this node wrote before it knew the setting"
                        ),
                        Err(cause) => warn!(
                            collection = name,
                            "Cannot adopt own documents before the next start: {cause}"
                        ),
                    }
                    done.insert(name);
                }
                tokio::select! {
                    Ok(()) = latest.changed() => {}
                    Ok(()) = peers.changed(), if done != names => {}
                    else => return,
                }
            }
        };
        self.stopping().run_until_cancelled(adopt).await;
    }

    /// Returns whether this node knows which ids of a collection are free, as far as it may.
    fn may_adopt(&self, collection: &str, peers: &[PeerView]) -> bool {
        let (rights, now_ms) = (&self.shared().members.rights, self.uptime().as_millis() as u64);
        let has_sent_all = |peer: &PeerView| {
            let is_idle = peer.sync.documents_to_receive + peer.documents_to_merge == 0;
            peer.in_sync || peer.scope.is_some() && is_idle && now_ms >= peer.since_ms + ONE_WAY_WAIT_MS
        };
        let is_source =
            |peer: &&PeerView| peer.distance != Distance::Unknown && peer.received.has_part(collection);
        self.writable(collection).is_ok()
            && (!rights.may_read(collection) || peers.iter().filter(is_source).any(has_sent_all))
    }

    async fn adopt_own(&self, name: &str) -> Result<Adoption, Error> {
        let collection = self.collection::<Value>(name).map_err(WriteError::from)?;
        let setting = DocId::new(SETTINGS, name).map_err(WriteError::from)?;
        let (me, now_ms, note) = (self.endpoint_id().tag(), self.now_ms().unsigned_abs(), note(name));
        let done = note.clone();
        let is_due = move |store: &dyn Store| {
            let is_news = |(origin, ms): (Origin, u64)| origin != Origin::Local && ms + HORIZON_MS > now_ms;
            Ok(store.note(&done)?.is_empty().then_some(last_change(store, &setting)?.is_some_and(is_news)))
        };
        let adoption = match self.read(is_due).await? {
            None => return Ok(Adoption::default()),
            Some(false) => Adoption::default(),
            Some(true) => {
                collection
                    .adopt_some(move |store, doc| own_write(store, doc, me, now_ms), Write::repeating)
                    .await?
            }
        };
        self.read(move |store| store.set_note(&note, "yes")).await?;
        Ok(adoption)
    }
}
