//! Takes documents that are aside into their collection: all of them on request, and the node's own ones by itself.
//!
//! A new node can write before it knows that a collection keeps no history. Without the adoption, these documents would vanish
//! from its own reads when the setting arrives.

use std::collections::BTreeSet;
use std::time::Duration;

use peat_mesh_core::adoption::{self, AdoptionPass};
use peat_mesh_core::store::{Store, StoredDocument};
use peat_mesh_core::sync::io::Distance;
use peat_mesh_core::sync::{PeerView, SyncVerdict, WhyUnknown};
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use super::{Collection, Write};
use crate::error::{Error, WriteError};
use crate::node::Node;

/// Documents that one commit adopts.
const ADOPT_DOCUMENTS_COUNT: usize = 256;
/// Wait after an adoption has failed, as with a full disk, in milliseconds.
const RETRY_MS: u64 = 60_000;
/// How long a device that is never in sync waits for the documents of its peer, in milliseconds.
const ONE_WAY_WAIT_MS: u64 = 30_000;

/// The result of [`Collection::adopt`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Adoption {
    /// Number of documents that were written.
    pub adopted: u64,
    /// Number of documents that were skipped, because their id exists or was deleted.
    pub skipped: u64,
    /// Number of documents that were rejected, because they contain a counter or a mergeable text, which
    /// needs history.
    pub refused: u64,
}

impl<T> Collection<T> {
    /// Makes the collection's [hidden documents](Self::aside_count) visible, by copying each one whose id the
    /// collection does not use yet.
    ///
    /// The hidden originals are kept.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store fails.
    pub async fn adopt(&self) -> Result<Adoption, Error> {
        let mut adoption = Adoption::default();
        let mut next = (self.aside_count().await? > 0).then(String::new);
        while let Some(after) = next {
            let keyspace = self.aside_keyspace();
            let page = self
                .node
                .read(move |store| store.list(&keyspace, Some(&after), ADOPT_DOCUMENTS_COUNT))
                .await?;
            let write =
                |stored: &StoredDocument| self.put_copy(stored.doc.key(), stored.json.as_bytes()).if_new();
            let writes: Vec<Write> = page.documents.iter().map(write).collect();
            for result in self.node.batch(writes).independent().await {
                match result {
                    Ok(_) => adoption.adopted += 1,
                    Err(WriteError::Unexpected { .. }) => adoption.skipped += 1,
                    Err(WriteError::Refused { .. }) => adoption.refused += 1,
                    Err(error) => return Err(error.into()),
                }
            }
            next = page.next;
        }
        Ok(adoption)
    }
}

impl Node {
    /// Adopts the own documents of each collection that a peer reports to keep no history. Ends when this node stops.
    pub(crate) async fn adopt_own_documents(self) {
        let (mut latest, mut peers) = (self.shared().changes.latest(), self.shared().peers.clone());
        let adopt = async {
            let (mut names, mut done) = <(BTreeSet<String>, BTreeSet<String>)>::default();
            let mut retry_at = None;
            loop {
                let before = {
                    let latest = latest.borrow_and_update();
                    if latest.has_changed() {
                        done.clear();
                    }
                    std::mem::replace(&mut names, latest.keys().cloned().collect())
                };
                for undone in &before - &names {
                    // If this fails, `adopt` is needed when the collection loses its history again.
                    let _ = self.read(move |store| adoption::forget(store, &undone)).await;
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
                        Err(cause) => {
                            warn!(
                                collection = name,
                                "Cannot adopt own documents, and will try again: {cause}"
                            );
                            retry_at = Some(Instant::now() + Duration::from_millis(RETRY_MS));
                        }
                    }
                    done.insert(name);
                }
                tokio::select! {
                    Ok(()) = latest.changed() => done.clear(),
                    () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {
                        retry_at = None;
                        done.clear();
                    }
                    Ok(()) = peers.changed(), if done != names => {}
                    else => return,
                }
            }
        };
        self.stopping().run_until_cancelled(adopt).await;
    }

    /// Returns whether this node knows which ids of a collection are free, as far as it may.
    fn may_adopt(&self, collection: &str, peers: &[PeerView]) -> bool {
        let (rights, now_ms) = (&self.shared().members.invited, self.uptime().as_millis() as u64);
        // The setting can be newer than the last reconciliation, so only a current verdict counts.
        let has_sent_all = |peer: &PeerView| {
            let is_idle = peer.sync.documents_to_receive + peer.documents_to_merge == 0;
            let is_unknown = peer.verdict_since(now_ms) == SyncVerdict::Unknown(WhyUnknown::OneWay);
            // A collection that waits for a lost setting holds up no other one.
            let is_rest_in_sync = peer.sync.in_sync && peer.has_paused();
            peer.in_sync
                || is_rest_in_sync
                || is_unknown && is_idle && now_ms >= peer.since_ms + ONE_WAY_WAIT_MS
        };
        let is_source =
            |peer: &&PeerView| peer.distance != Distance::Unknown && peer.received.has_part(collection);
        self.writable(collection).is_ok()
            && (!rights.may_read(collection) || peers.iter().filter(is_source).any(has_sent_all))
    }

    async fn adopt_own(&self, name: &str) -> Result<Adoption, Error> {
        let name = name.to_owned();
        let tag = self.endpoint_id().tag();
        let rights = self.shared().members.invited.clone();
        let now_ms = self.now_ms().unsigned_abs();
        let mut adoption = Adoption::default();
        let begin = move |store: &dyn Store| AdoptionPass::begin(store, &name, tag, rights, now_ms);
        let Some(mut pass) = self.read(begin).await? else { return Ok(adoption) };
        loop {
            let page;
            (page, pass) = self.read(move |store| Ok((pass.next_page(store)?, pass))).await?;
            let Some(requests) = page else {
                adoption.refused += pass.refused_count;
                return Ok(adoption);
            };
            if requests.is_empty() {
                continue;
            }
            for outcome in self.write_group(requests, false).await? {
                match outcome.result.map_err(WriteError::from) {
                    Ok(committed) if committed.seq.is_some() => adoption.adopted += 1,
                    Ok(_) => adoption.skipped += 1,
                    Err(WriteError::Refused { .. }) => adoption.refused += 1,
                    Err(error) => return Err(error.into()),
                }
            }
        }
    }
}
