//! Queries to the engine: which nodes have a document, and whether this node is in sync with its peers.
//!
//! A query goes through the writer thread. So the engine answers it after all writes that were acknowledged before.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{self, BoxStream, StreamExt};
use peat_mesh_core::index::{blob_refs, conflict_files};
use peat_mesh_core::sync::io::WaitFor;
use peat_mesh_core::sync::{PeerState, PeerView, ReplicaState, patience_ms};
use peat_mesh_core::{DocId, EndpointId, Heads, NodeName};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{Node, WriterCommand};
use crate::blobs::api::{BlobHash, MissingBlob};
use crate::error::{ReadError, SyncError, WriteError};
use crate::status::lag::Lag;
use crate::status::{CheckName, PeerStatus, ReadinessCheck, Replicas, SyncStatus};

/// How much longer than its timeout a caller waits for the engine, in milliseconds. The engine needs longer only if a commit
/// does.
const ENGINE_MS_MAX: u64 = 1_000;
/// How often a wait for sync without a connected peer checks whether the node still expects one.
const ALONE_CHECK_EVERY: Duration = Duration::from_millis(250);
/// How often a wait for sync checks whether a new node has become ready.
const START_CHECK_EVERY: Duration = Duration::from_millis(10);
/// How often a write that waits for blobs asks again which peers have its document.
const CONFIRM_AGAIN: Duration = Duration::from_secs(5);

/// A query to the engine.
#[derive(Debug)]
pub(crate) struct EngineQuery {
    pub(crate) what: WaitFor,
    /// How many peers must have the document. `None`: all connected peers.
    pub(crate) peers: Option<usize>,
    /// The latest time for the reply.
    pub(crate) until: Instant,
    pub(crate) reply: oneshot::Sender<EngineReply>,
}

/// The reply to a query.
#[derive(Debug)]
pub(crate) struct EngineReply {
    /// Whether the condition of the query was met in time.
    pub(crate) is_enough: bool,
    /// Whether an erasure has dropped the write that the query is about.
    pub(crate) is_dropped: bool,
    /// Documents of this node, with tombstones.
    pub(crate) documents: u64,
    /// The peers that have the document, connected or not.
    pub(crate) replicas: Vec<NodeName>,
    /// All known peers, and whether they have the document. Empty if the query was for a number of peers.
    pub(crate) peers: Vec<(PeerView, ReplicaState)>,
}

impl Node {
    /// Waits until `required` nodes have these heads and the blobs of the document on disk. Returns the nodes that do, and the
    /// blobs that others lack.
    pub(crate) async fn until_replicated(
        &self,
        doc: DocId,
        heads: Heads,
        required: usize,
        until: Instant,
    ) -> Result<(Vec<NodeName>, Vec<MissingBlob>), WriteError> {
        let me = self.name().clone();
        let _need = self.shared.sleep.need_hub();
        // No peer counts while the blobs are unknown.
        let Ok(hashes) = self.blobs_of(&doc).await else { return Ok((vec![me], Vec::new())) };
        let what = WaitFor::Document { doc: doc.clone(), heads };
        let Some(blobs) = self.shared.blob_store.as_ref().filter(|_| !hashes.is_empty()) else {
            let reply = self.query(what, Some(required - 1), until).await;
            return match reply {
                Some(reply) if reply.is_dropped => Err(WriteError::Dropped(doc)),
                reply => {
                    Ok(([vec![me], reply.map(|it| it.replicas).unwrap_or_default()].concat(), Vec::new()))
                }
            };
        };
        let dropped = CancellationToken::new();
        let ended = dropped.run_until_cancelled(self.shared.stopping.cancelled());
        let end = async { _ = tokio::time::timeout_at(until.into(), ended).await };
        let (replicas, mut missing) =
            blobs.copies(hashes, required).wait(me, self.confirmations(what, until, &dropped), end).await;
        if dropped.is_cancelled() {
            return Err(WriteError::Dropped(doc));
        }
        // The hashes are content of the document, which a writer may not be allowed to read.
        if !missing.is_empty() && !matches!(self.is_visible(&doc).await, Ok(true)) {
            missing.clear();
        }
        Ok((replicas, missing))
    }

    /// Returns the blobs that a document references now, also in its conflicts.
    pub(super) async fn blobs_of(&self, doc: &DocId) -> Result<Vec<BlobHash>, ReadError> {
        let of_conflicts = conflict_files::stored(&*self.shared.store()?, doc)?;
        let mut hashes = Vec::new();
        for hash in of_conflicts {
            // The file of a conflict in old data can be gone everywhere, and no write may wait for it then.
            if let Some(blobs) = &self.shared.blob_store
                && blobs.has_whole(BlobHash(hash)).await
            {
                hashes.push(hash);
            }
        }
        let stored = self.shared.store()?.document(doc)?;
        if let Some(stored) = stored.filter(|stored| blob_refs::may_reference(&stored.json)) {
            hashes.extend(self.read(move |_| Ok(blob_refs::referenced(&stored.json))).await?);
        }
        hashes.sort_unstable();
        hashes.dedup();
        Ok(hashes.into_iter().map(BlobHash).collect())
    }

    /// Returns each peer once, when it has confirmed a document. Cancels `dropped` if an erasure drops the write.
    fn confirmations<'a>(
        &'a self,
        what: WaitFor,
        until: Instant,
        dropped: &'a CancellationToken,
    ) -> BoxStream<'a, (NodeName, EndpointId)> {
        let next = move |(mut known, count): (Vec<NodeName>, usize)| {
            let what = what.clone();
            async move {
                // A peer that has disconnected does not confirm again, and a new one then does not raise the count. So a further
                // query ends early, with the peers that it has.
                let end = if count == 0 { until } else { until.min(Instant::now() + CONFIRM_AGAIN) };
                let EngineReply { replicas, is_dropped, .. } = self.query(what, Some(count + 1), end).await?;
                if is_dropped {
                    dropped.cancel();
                    return None;
                }
                let views = Arc::clone(&self.shared.peers.borrow());
                let peers = views.iter().filter_map(|view| Some((view.name.clone()?, view.peer)));
                let new: Vec<_> =
                    peers.filter(|(name, _)| replicas.contains(name) && !known.contains(name)).collect();
                known.extend(new.iter().map(|(name, _)| name.clone()));
                Some((stream::iter(new), (known, replicas.len())))
            }
        };
        stream::unfold((Vec::new(), 0), next).flatten().boxed()
    }

    /// Waits until a peer is connected. A sleeping leaf connects to its hub for this call.
    ///
    /// # Errors
    /// Fails if the node stops.
    pub async fn wait_for_peer(&self) -> Result<(), SyncError> {
        let _need = self.shared.sleep.need_hub();
        let is_connected = |view: &PeerView| view.state == PeerState::Connected;
        let mut peers = self.shared.peers.clone();
        tokio::select! {
            () = self.shared.stopping.cancelled() => Err(SyncError::Stopped),
            found = peers.wait_for(|views| views.iter().any(is_connected)) => found.map(drop).map_err(|_| SyncError::Stopped),
        }
    }

    /// Waits until a reconciliation that started after this call has found this node in sync with every
    /// connected peer.
    ///
    /// You do not have to call this to make nodes sync. A node sends each change immediately, and regularly
    /// compares its documents with each peer's.
    ///
    /// If the node knows of any peers, or is still looking for them, at least one has to be connected.
    /// [Absent peers](Node::absent_peers) from before a restart count as known until you
    /// [forget](Node::forget_peer) them, but pods that Kubernetes has removed do not. A sleeping leaf
    /// connects to its hub for this call, unless `timeout` is zero.
    ///
    /// A node that started empty also waits until it is ready, so you can take it off the network afterward.
    ///
    /// # Errors
    /// Fails if the wait takes longer than `timeout`. The error contains each peer's status, including why it
    /// is not in sync.
    #[doc(alias("AutomergeSyncCoordinator", "SyncChannelManager", "polling task"))]
    pub async fn wait_in_sync(&self, timeout: Duration) -> Result<SyncStatus, SyncError> {
        let _need = (!timeout.is_zero()).then(|| self.shared.sleep.need_hub());
        self.look_for_sync(timeout).await
    }

    /// Works like [`Node::wait_in_sync`], but neither wakes a leaf nor keeps it awake.
    ///
    /// # Errors
    /// As [`Node::wait_in_sync`].
    #[doc(hidden)]
    pub async fn look_for_sync(&self, timeout: Duration) -> Result<SyncStatus, SyncError> {
        let until = Instant::now() + timeout;
        loop {
            let status = self.wait_for_connected(until).await?;
            if status.peers.iter().any(PeerStatus::is_connected)
                || status.peers.iter().all(|peer| peer.has_left)
                    && status.absent_peers.is_empty()
                    && !self.looks_for_peers()
            {
                let is_ready = self.unfinished_start().is_none();
                match self.until_started(until).await {
                    None if is_ready || Instant::now() >= until => {
                        if status.peers.iter().any(PeerStatus::is_connected) {
                            // The caller may switch the node off right away.
                            self.note_first_sync().await;
                        }
                        return Ok(status);
                    }
                    // Further peers can have connected meanwhile.
                    None => continue,
                    unfinished_start => {
                        return Err(SyncError::Late(SyncStatus {
                            is_in_sync: false,
                            unfinished_start,
                            ..status
                        }));
                    }
                }
            }
            if Instant::now() >= until {
                return Err(SyncError::Late(SyncStatus { is_in_sync: false, ..status }));
            }
            let (mut peers, next) =
                (self.shared.peers.clone(), until.min(Instant::now() + ALONE_CHECK_EVERY));
            peers.mark_unchanged();
            // The next query finds out what has happened.
            let _ = tokio::time::timeout_at(next.into(), peers.changed()).await;
        }
    }

    /// Returns what keeps a node that started empty from serving its clients. Unlike a node with documents, it would wait for that
    /// forever if someone took it off the network now.
    fn unfinished_start(&self) -> Option<ReadinessCheck> {
        let is_of_start = |name| matches!(name, CheckName::Sync | CheckName::Attachments | CheckName::Apply);
        let checks = if self.shared.known_rules.started_empty { self.checks() } else { Vec::new() };
        checks.into_iter().find(|check| !check.ok && is_of_start(check.name))
    }

    /// Waits for the end of [`Node::unfinished_start`], and returns what is left of it at the deadline.
    async fn until_started(&self, until: Instant) -> Option<ReadinessCheck> {
        loop {
            let unfinished = self.unfinished_start()?;
            if Instant::now() >= until || self.shared.stopping.is_cancelled() {
                return Some(unfinished);
            }
            tokio::time::sleep(START_CHECK_EVERY).await;
        }
    }

    /// Returns the longest round trip to a connected peer that is no leaf, or zero without such a peer.
    #[doc(hidden)]
    #[must_use]
    pub fn round_trip(&self) -> Duration {
        let views = Arc::clone(&self.shared.peers.borrow());
        let responsive = views.iter().filter(|view| view.silent_since_ms.is_none());
        let paths = responsive.filter_map(|view| self.shared.diagnostics.path(view.conn?));
        Duration::from_micros(paths.map(|path| path.measure.rtt_us).max().unwrap_or(0))
    }

    /// Returns how long to wait for the connected peers, if peers on links without delay get `base`.
    pub(crate) fn patience(&self, base: Duration) -> Duration {
        Duration::from_millis(patience_ms(base.as_millis() as u64, self.round_trip().as_millis() as u64))
    }

    /// Returns whether this node can have peers that discovery has not listed yet.
    pub(super) fn looks_for_peers(&self) -> bool {
        self.checks()
            .iter()
            .any(|check| matches!(check.name, CheckName::Sync | CheckName::Discovery) && !check.ok)
    }

    /// Waits until this node is in sync with every connected peer. Succeeds at once without one.
    pub(crate) async fn wait_for_connected(&self, until: Instant) -> Result<SyncStatus, SyncError> {
        let reply = self.query(WaitFor::Sync, None, until).await;
        if self.shared.stopping.is_cancelled() {
            return Err(SyncError::Stopped);
        }
        let peer = |view: &PeerView, is_in_sync: bool| {
            let lag = (!is_in_sync).then(|| self.lag(view));
            PeerStatus { lag, ..self.peer_status(view) }
        };
        let status = match reply {
            Some(reply) => SyncStatus {
                is_in_sync: reply.is_enough && !self.has_lost_folder(),
                documents: Some(reply.documents),
                peers: reply.peers.iter().map(|(view, it)| peer(view, *it == ReplicaState::Yes)).collect(),
                absent_peers: self.absent_among(&Vec::from_iter(reply.peers.iter().map(|(view, _)| view))),
                unfinished_start: None,
            },
            None => {
                let peers = self.shared.peers.borrow().iter().map(|view| peer(view, false)).collect();
                SyncStatus {
                    is_in_sync: false,
                    documents: None,
                    peers,
                    absent_peers: self.absent_peers(),
                    unfinished_start: None,
                }
            }
        };
        if status.is_in_sync { Ok(status) } else { Err(SyncError::Late(status)) }
    }

    /// Returns why a peer is not in sync.
    pub(crate) fn lag(&self, view: &PeerView) -> Lag {
        let is_connected = view.state == PeerState::Connected;
        let mut checks = if is_connected { self.checks() } else { Vec::new() }.into_iter();
        match checks.find(|check| check.name == CheckName::Store && !check.ok) {
            Some(check) => Lag::StoreFailed { reason: check.detail },
            None => Lag::of(view, self.uptime().as_millis() as u64),
        }
    }

    /// Returns which peers have a document. `may_wake`: a leaf that sleeps connects for this.
    pub(crate) async fn replicas(
        &self,
        doc: DocId,
        timeout: Duration,
        may_wake: bool,
    ) -> Result<Option<Replicas>, ReadError> {
        let Some(meta) = self.shared.store()?.record(&doc)? else { return Ok(None) };
        let what = WaitFor::Document { doc: doc.clone(), heads: meta.heads.clone() };
        let until = Instant::now() + timeout;
        let need = if may_wake { self.shared.sleep.connect(timeout).await } else { None };
        let reply = self.query(what, None, until).await;
        drop(need);
        if self.shared.stopping.is_cancelled() {
            return Err(ReadError::Stopped);
        }
        let (all_connected_have, peers): (_, Vec<_>) = match reply {
            Some(reply) => {
                let peers = reply.peers.iter().map(|(view, state)| (self.peer_status(view), *state));
                (reply.is_enough, peers.collect())
            }
            None => {
                let unknown = |view: &PeerView| match view.state {
                    PeerState::Connected => (self.peer_status(view), ReplicaState::NotYet),
                    _ => (self.peer_status(view), ReplicaState::NotConnected),
                };
                (false, self.shared.peers.borrow().iter().map(unknown).collect())
            }
        };
        // A leaf that has hung up has asked no hub.
        let is_apart =
            self.shared.sleep.view().is_some() && !peers.iter().any(|(peer, _)| peer.is_connected());
        let all_connected_have = all_connected_have && !is_apart && !self.has_lost_folder();
        let version = meta.heads.version();
        let blobs = self.blob_risks_of(&doc, &peers).await;
        Ok(Some(Replicas { version, is_deleted: meta.deleted, all_connected_have, peers, blobs }))
    }

    /// Returns `None` if the engine does not reply in time, or the node stops.
    pub(crate) async fn query(
        &self,
        what: WaitFor,
        peers: Option<usize>,
        until: Instant,
    ) -> Option<EngineReply> {
        let (reply, answer) = oneshot::channel();
        let command = WriterCommand::Query(EngineQuery { what, peers, until, reply });
        let replied = async {
            self.shared.commands.send(command).await.ok()?;
            answer.await.ok()
        };
        let latest = until + Duration::from_millis(ENGINE_MS_MAX);
        tokio::select! {
            reply = tokio::time::timeout_at(latest.into(), replied) => reply.ok().flatten(),
            () = self.shared.stopping.cancelled() => None,
        }
    }
}
