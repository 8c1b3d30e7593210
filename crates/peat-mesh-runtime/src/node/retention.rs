//! Measures the running time of a node, and writes what [retention](peat_mesh_core::retention) finds due.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::DocId;
use peat_mesh_core::retention::{RETENTION, RetentionJob, RetentionWalk, StoredRetention};
use peat_mesh_core::store::{Action, Store, StoreError};
use peat_mesh_core::sync::{PeerState, PeerView, SyncVerdict};
use peat_mesh_core::write::{self, WriteOp, WriteRequest};
use tokio::sync::Semaphore;
use tracing::{info, warn};

use super::Node;
use crate::error::WriteError;

/// Walks within the shortest age of all policies.
const WALKS_COUNT: u32 = 10;
const WALK_EVERY_MIN: Duration = Duration::from_secs(1);
const WALK_EVERY_MAX: Duration = Duration::from_secs(3_600);
/// How often the node checks whether its time counts, and repeats a walk that had to wait.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Longest wait for a peer that has just connected, and may bring another policy, in milliseconds. Some peers are never in sync.
const CATCH_UP_MS_MAX: u64 = 600_000;

/// What the task and `compact` share.
#[derive(Debug)]
pub(crate) struct RetentionState {
    /// The permit to walk. Two walks at a time would both send each page to the writer.
    turn: Semaphore,
    /// `None` until the first use.
    walk: Mutex<Option<RetentionWalk>>,
    time: Mutex<CountedTime>,
    /// The collections of which the log has said why they are not purged.
    told: Mutex<BTreeSet<String>>,
}

impl Default for RetentionState {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            walk: Mutex::default(),
            time: Mutex::default(),
            told: Mutex::default(),
        }
    }
}

#[derive(Debug, Default)]
struct CountedTime {
    /// The last check; `None` if the node was cut off then.
    checked_at: Option<Instant>,
    /// The time that the walk has not got yet.
    unused: Duration,
}

impl CountedTime {
    /// `now` is `None` while the node is cut off.
    fn check(&mut self, now: Option<Instant>) {
        if let Some((before, now)) = std::mem::replace(&mut self.checked_at, now).zip(now) {
            // The clock of a suspended virtual machine can jump.
            self.unused += (now - before).min(2 * CHECK_EVERY);
        }
    }
}

impl Node {
    /// Applies retention regularly until this node stops.
    pub(crate) async fn keep_retention(self) {
        if !self.can_invite() {
            return;
        }
        let mut shortest: Option<Duration> = None;
        let walk = async {
            let mut walked_at = Instant::now();
            let mut is_changed = true;
            // Whether the last walk had to wait for peers.
            let mut is_owed = false;
            loop {
                drop(self.count_time());
                if is_changed && let Ok(all) = self.read(StoredRetention::load_all).await {
                    let jobs = all.iter().flat_map(|(name, stored)| RetentionJob::of(name, stored.policy));
                    shortest = jobs.map(|job| job.age).min();
                }
                let every = shortest
                    .map_or(WALK_EVERY_MAX, |age| (age / WALKS_COUNT).clamp(WALK_EVERY_MIN, WALK_EVERY_MAX));
                let mut pause = every.min(CHECK_EVERY);
                let is_wanted = is_changed || is_owed && self.may_walk();
                if is_wanted && shortest.is_some() || walked_at.elapsed() >= every {
                    is_owed = !self.may_walk();
                    match self.apply_retention().await {
                        Ok(_) | Err(WriteError::Stopped) => {}
                        Err(cause) => {
                            warn!("Cannot apply retention, and will try again: {cause}");
                            pause = CHECK_EVERY;
                        }
                    }
                    walked_at = Instant::now();
                }
                let changed = self.shared.changes.retention_changed.notified();
                is_changed = tokio::time::timeout(pause, changed).await.is_ok();
            }
        };
        self.shared.stopping.run_until_cancelled(walk).await;
        if shortest.is_some() {
            // A failure only makes retention later.
            let _ = self.note_time().await;
            let _ = self.save_walk().await;
        }
    }

    /// Deletes and purges all documents that are due. Returns their number.
    pub(crate) async fn apply_retention(&self) -> Result<u64, WriteError> {
        if !self.can_invite() {
            return Ok(0);
        }
        let _turn = self.shared.retention.turn.acquire().await;
        self.note_time().await?;
        self.seal_again().await?;
        let mut documents = 0;
        // Each page reads the policies again, so that an admin can stop a mistake.
        while self.may_walk()
            && let Some((requests, progress)) = self
                .with_walk(|node, store, walk| {
                    node.retention_jobs(store, walk).and_then(|jobs| walk.next_page(store, &jobs))
                })
                .await?
        {
            let outcomes =
                if requests.is_empty() { Vec::new() } else { self.write_group(requests, false).await? };
            for outcome in &outcomes {
                documents += u64::from(outcome.is_stored());
                if let Err(cause @ (write::WriteError::Refused { .. } | write::WriteError::Damaged { .. })) =
                    &outcome.result
                {
                    warn!("Retention skips a document: {}", WriteError::from(cause.clone()));
                }
            }
            self.with_walk(move |_, _, walk| Ok(walk.pass(progress, &outcomes))).await??;
        }
        if documents > 0 {
            info!(documents, "Retention has deleted or purged documents");
        }
        self.save_walk().await?;
        Ok(documents)
    }

    /// During a change of the secret, seals with the new one what the old one has sealed.
    async fn seal_again(&self) -> Result<(), WriteError> {
        let keys = self.shared.members.secret.keyring();
        if keys.secrets().count() < 2 || !self.may_walk() {
            return Ok(());
        }
        for (name, stored) in self.read_for_write(StoredRetention::load_all).await? {
            let Some(patch) = stored.new_seal(&name, keys) else { continue };
            match self
                .write(WriteRequest::of_client(DocId::new(RETENTION, &name)?, WriteOp::Patch(patch)))
                .await
            {
                Ok(_) | Err(WriteError::NotFound(_)) => {}
                Err(cause) => {
                    warn!(collection = name, "Cannot seal purge_after with the new secret: {cause}")
                }
            }
        }
        Ok(())
    }

    /// Returns the jobs that this node can do now.
    fn retention_jobs(
        &self,
        store: &dyn Store,
        walk: &mut RetentionWalk,
    ) -> Result<Vec<RetentionJob>, StoreError> {
        walk.jobs(store, self.shared.members.secret.keyring(), |job, is_sealed| {
            let name = &job.collection;
            self.check_taken(name).is_ok()
                && !self.shared.changes.has_rows(name)
                && (job.after == Action::Put || self.may_purge(name, is_sealed))
        })
    }

    fn may_purge(&self, collection: &str, is_sealed: bool) -> bool {
        let told = || self.shared.retention.told.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_sealed && told().insert(collection.to_owned()) {
            warn!(
                collection,
                "This node purges nothing yet: purge_after was not set with the current secret; check it, and \
                 run `collection set` again"
            );
        }
        is_sealed
    }

    /// Returns whether this node would hear of an edit, or of another policy.
    fn is_in_touch(&self) -> bool {
        let peers = self.shared.peers.borrow().clone();
        let has_leaves = self.shared.fleet.borrow().connected.iter().next().is_some();
        has_leaves
            || peers.iter().any(|peer| peer.state == PeerState::Connected)
            || self.is_online() && !peers.iter().any(|peer| peer.is_discovered) && !self.looks_for_peers()
    }

    fn may_walk(&self) -> bool {
        let now_ms = self.uptime().as_millis() as u64;
        let is_catching_up = |peer: &PeerView| {
            peer.verdict_since(0) == SyncVerdict::Behind && now_ms < peer.since_ms + CATCH_UP_MS_MAX
        };
        self.is_in_touch() && !self.shared.peers.borrow().iter().any(is_catching_up)
    }

    /// Counts the time since the last call if this node was in touch at both ends of it.
    fn count_time(&self) -> MutexGuard<'_, CountedTime> {
        let is_in_touch = self.is_in_touch();
        let mut time = self.shared.retention.time.lock().unwrap_or_else(PoisonError::into_inner);
        time.check(is_in_touch.then(Instant::now));
        time
    }

    async fn note_time(&self) -> Result<(), WriteError> {
        self.with_walk(|node, store, walk| {
            // Before the time, so that no change is younger than its note.
            let last_seq = store.last_seq()?;
            walk.advance(std::mem::take(&mut node.count_time().unused), last_seq);
            Ok(())
        })
        .await
    }

    async fn save_walk(&self) -> Result<(), WriteError> {
        self.with_walk(|node, store, walk| {
            node.retention_jobs(store, walk).and_then(|jobs| walk.save(store, &jobs))
        })
        .await
    }

    async fn with_walk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Node, &dyn Store, &mut RetentionWalk) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, WriteError> {
        let node = self.detached();
        self.read_for_write(move |store| {
            let mut slot = node.shared.retention.walk.lock().unwrap_or_else(PoisonError::into_inner);
            let walk = slot.take().map_or_else(|| RetentionWalk::load(store), Ok)?;
            work(&node, store, slot.insert(walk))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_jump_of_the_clock_nor_time_without_peers_counts() {
        let start = Instant::now();
        let mut time = CountedTime::default();
        let counted = [Some(0), Some(60), None, Some(180), Some(240), Some(1_000_000)].map(|secs| {
            time.check(secs.map(|secs| start + Duration::from_secs(secs)));
            time.unused.as_secs()
        });
        assert_eq!(counted, [0, 60, 60, 60, 120, 240]);
    }
}
