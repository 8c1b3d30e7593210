//! Runs the discovery sources: one task for each source, and one that merges their events.
//!
//! In: the sources, and the ids of peers whose dial has failed. Out: merged events, and a status for each source. When a
//! source stops or panics, its status reports that. Its peers stay known, and the other sources continue.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use peat_mesh_core::id::EndpointId;
use tokio::sync::{mpsc, watch};
use tokio::task::{self, JoinSet};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::merge::MergedPeers;
use super::{
    DiscoveryError, DiscoveryEvent, EventSender, PeerSource, SourceContext, SourceStatus, StatusReporter,
};

/// Most events that wait for the node. When the channel is full, the sources wait; no event is dropped.
const EVENTS_COUNT_MAX: usize = 64;
/// Most failed dials that wait for a source. Others are dropped, because a dial that fails is repeated.
const FAILED_COUNT_MAX: usize = 64;
/// Longest wait until the sources have stopped, in milliseconds.
const GOODBYE_MS_MAX: u64 = 800;
/// Longest duration of [`RunningSources::shutdown`], in milliseconds.
const SHUTDOWN_MS_MAX: u64 = 950;

/// The running sources.
///
/// Dropping this value stops the sources at once. [`RunningSources::shutdown`] lets them disconnect gracefully.
#[derive(Debug)]
pub struct RunningSources {
    /// Changes of the merged list of peers. Ends when discovery has stopped.
    pub events: mpsc::Receiver<DiscoveryEvent>,
    failed: Vec<mpsc::Sender<EndpointId>>,
    statuses: Vec<watch::Receiver<SourceStatus>>,
    listed: watch::Receiver<bool>,
    cancel: CancellationToken,
    task: JoinSet<()>,
}

/// Starts all sources. `own` is this node, which is never reported as a peer.
///
/// When two sources report different names for a peer, or together too many addresses, the first one has precedence. Must be
/// called inside a Tokio runtime.
#[must_use]
pub fn start(sources: Vec<Box<dyn PeerSource>>, own: EndpointId) -> RunningSources {
    let cancel = CancellationToken::new();
    let (out, events) = mpsc::channel(EVENTS_COUNT_MAX);
    let (inbox_sender, inbox) = mpsc::channel(EVENTS_COUNT_MAX);
    let mut failed = Vec::new();
    let mut statuses = Vec::new();
    let mut workers = Workers::default();
    for (index, source) in sources.into_iter().enumerate() {
        let (failed_sender, failed_receiver) = mpsc::channel(FAILED_COUNT_MAX);
        let (status_sender, status_receiver) = watch::channel(SourceStatus {
            name: source.name(),
            running: false,
            worked: false,
            complete: false,
            detail: "starting".to_owned(),
        });
        let status = StatusReporter(status_sender);
        let context = SourceContext {
            events: EventSender { index, inbox: inbox_sender.clone() },
            failed: failed_receiver,
            status: status.clone(),
            cancel: cancel.child_token(),
        };
        failed.push(failed_sender);
        statuses.push(status_receiver);
        workers.spawn(source, context, status);
    }
    let mut task = JoinSet::new();
    let (listed_sender, listed) = watch::channel(false);
    let join = Join { workers, inbox, out, listed: listed_sender, statuses: statuses.clone() };
    task.spawn(join.run(MergedPeers::new(own), cancel.clone()));
    RunningSources { events, failed, statuses, listed, cancel, task }
}

impl RunningSources {
    /// Informs all sources that a dial to this peer has failed, so that they look for newer addresses.
    pub fn dial_failed(&self, endpoint: EndpointId) {
        for sender in &self.failed {
            // If the channel is full, the source has enough requests to look for addresses.
            let _ = sender.try_send(endpoint);
        }
    }

    /// Returns receivers for the status of each source.
    #[must_use]
    pub fn statuses(&self) -> Vec<watch::Receiver<SourceStatus>> {
        self.statuses.clone()
    }

    /// Returns the current status of each source, in the order of [`start`].
    #[must_use]
    pub fn status(&self) -> Vec<SourceStatus> {
        self.statuses.iter().map(|status| status.borrow().clone()).collect()
    }

    /// Waits until the status of a source changes. Never returns without sources.
    pub async fn status_changed(&mut self) {
        let mut changes: FuturesUnordered<_> =
            self.statuses.iter_mut().map(|status| status.changed()).collect();
        // An error means that the source has stopped; its status never changes again.
        while let Some(change) = changes.next().await {
            if change.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Returns a flag that becomes true when every source has sent its first complete list of peers, and all of them are in
    /// `events`. Sources that have stopped do not count.
    #[must_use]
    pub fn listed(&self) -> watch::Receiver<bool> {
        self.listed.clone()
    }

    /// Stops all sources gracefully, within 1 s.
    pub async fn shutdown(mut self) {
        self.cancel.cancel();
        let deadline = Duration::from_millis(SHUTDOWN_MS_MAX);
        if timeout(deadline, self.task.join_next()).await.is_err() {
            warn!("Discovery did not stop in time, aborting");
        }
    }
}

/// The tasks of the sources.
#[derive(Default)]
struct Workers {
    tasks: JoinSet<Result<(), DiscoveryError>>,
    statuses: HashMap<task::Id, StatusReporter>,
}

impl Workers {
    fn spawn(&mut self, source: Box<dyn PeerSource>, context: SourceContext, status: StatusReporter) {
        let handle = self.tasks.spawn(source.run(context));
        self.statuses.insert(handle.id(), status);
    }

    /// Waits until a source stops, and updates its status. Never returns without sources.
    async fn ended(&mut self) {
        let (id, reason) = match self.tasks.join_next_with_id().await {
            None => return std::future::pending().await,
            Some(Ok((id, Ok(()) | Err(DiscoveryError::Closed)))) => (id, "stopped".to_owned()),
            Some(Ok((id, Err(error)))) => (id, error.to_string()),
            Some(Err(panic)) => (panic.id(), format!("the source failed: {panic}")),
        };
        if let Some(status) = self.statuses.remove(&id) {
            warn!(source = status.0.borrow().name, reason, "Discovery source stopped");
            status.ended(reason);
        }
    }

    async fn stop(mut self) {
        let all_done = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(Duration::from_millis(GOODBYE_MS_MAX), all_done).await.is_err() {
            warn!("Discovery sources did not stop in time, aborting");
        }
        self.tasks.shutdown().await;
    }
}

/// The task that merges the events of all sources.
struct Join {
    workers: Workers,
    inbox: mpsc::Receiver<(usize, DiscoveryEvent)>,
    out: mpsc::Sender<DiscoveryEvent>,
    listed: watch::Sender<bool>,
    statuses: Vec<watch::Receiver<SourceStatus>>,
}

impl Join {
    async fn run(self, mut merged: MergedPeers, cancel: CancellationToken) {
        let Self { mut workers, mut inbox, out, listed, statuses } = self;
        let mut complete = std::pin::pin!(all_complete(statuses));
        let (mut is_complete, mut refused_seen) = (false, false);
        loop {
            // The events of a complete source are all in the inbox.
            if is_complete && inbox.is_empty() {
                listed.send_replace(true);
            }
            let (index, event) = tokio::select! {
                // Cancellation comes first, so sources that stop because of it are not reported.
                biased;
                () = cancel.cancelled() => break,
                () = workers.ended() => continue,
                () = &mut complete, if !is_complete => {
                    is_complete = true;
                    continue;
                }
                Some(numbered) = inbox.recv() => numbered,
            };
            for event in merged.apply(index, event) {
                debug!(?event, "discovery");
                // The node may stop reading events before it cancels discovery.
                let sent = tokio::select! {
                    () = cancel.cancelled() => break,
                    sent = out.send(event) => sent,
                };
                if sent.is_err() {
                    break;
                }
            }
            if merged.refused_count() > 0 && !refused_seen {
                refused_seen = true;
                warn!("Peer table is full, ignoring new peers");
            }
        }
        // This also wakes sources that wait for room in the inbox.
        drop(inbox);
        cancel.cancel();
        workers.stop().await;
    }
}

/// Waits until every source has sent its first complete list of peers, or has stopped.
async fn all_complete(statuses: Vec<watch::Receiver<SourceStatus>>) {
    for mut status in statuses {
        // An error means that the source has stopped.
        let _ = status.wait_for(|status| status.complete).await;
    }
}

#[cfg(test)]
mod tests;
