//! Stops the parts of a node, in an order that loses no acknowledged write.

use std::sync::PoisonError;
use std::time::Duration;

use peat_mesh_core::sync::SleepView;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::DropGuard;
use tracing::{error, info, warn};

use super::writer;
use crate::blobs;
use crate::node::Node;
use crate::status::PeerStatus;
use crate::tasks::spawn_blocking;

/// How long a node that stops waits for its peers to take what they lack, in milliseconds.
const LEAVE_MS_MAX: u64 = 10_000;
/// How long HTTP servers may take to stop, in milliseconds.
const SERVERS_MS_MAX: u64 = 11_000;

#[derive(Debug)]
pub(super) struct NodeTasks {
    pub(super) writer: writer::Writer,
    pub(super) leave: oneshot::Sender<oneshot::Sender<()>>,
    pub(super) parted: mpsc::Receiver<()>,
    pub(super) blobs: blobs::BlobTasks,
    pub(super) collector: blobs::GarbageCollector,
    pub(super) safety: blobs::SafetyTask,
    pub(super) stop_on_drop: DropGuard,
}

impl NodeTasks {
    pub(super) async fn leave(self, node: &Node) {
        let begun = tokio::time::Instant::now();
        node.shared().stopping.cancel();
        let mut servers =
            std::mem::take(&mut *node.shared().servers.lock().unwrap_or_else(PoisonError::into_inner));
        let served = async { while servers.join_next().await.is_some() {} };
        // Each server limits the time of its requests. This timeout is for one that hangs.
        if timeout(Duration::from_millis(SERVERS_MS_MAX), served).await.is_err() {
            error!("The HTTP server did not stop in time and is aborted");
        }
        servers.shutdown().await;
        if let Some(safety) = &node.shared().blob_safety {
            safety.put_documents_first();
        }
        last_sync(node).await;
        self.collector.shutdown().await;
        self.safety.shutdown().await;
        let handover = async {
            if let Some(safety) = node.shared().blob_safety.as_ref().filter(|_| !node.has_lost_folder()) {
                safety.hand_over(begun).await;
            }
        };
        tokio::join!(drain(node, self.leave), handover);
        // The driver ends after the writer, so that peers get the last acknowledged writes.
        let has_writer_ended = self.writer.stop().await;
        if !has_writer_ended {
            drop(self.stop_on_drop);
        }
        // The channel carries no message. It closes after the disconnect from all peers.
        let mut parted = self.parted;
        let _ = parted.recv().await;
        // No peer can request blobs any more.
        self.blobs.shutdown().await;
        save_usage(node.clone()).await;
        // Otherwise, the disk does not answer.
        if has_writer_ended {
            node.save_peers_at_stop().await;
        }
        if let Some(store) = node.shared().take_store() {
            // Fails if closing panics, which the log reports.
            let _ = spawn_blocking(move || store.close()).await;
        }
        info!("Mesh stopped node_id={}", node.name());
    }
}

async fn save_usage(node: Node) {
    let save = move || {
        if let Some(usage) = &node.shared().usage {
            usage.save(&node.shared().clock, true);
        }
    };
    // Fails if saving panics, which the log reports.
    let _ = spawn_blocking(save).await;
}

/// Lets a leaf that sleeps hand in its writes, which a connected leaf would have done by now.
async fn last_sync(node: &Node) {
    let sleep = &node.shared().sleep;
    // On a slow link, a stop often finds the leaf awake, but still dialing.
    let lacks_hub = |view: SleepView| {
        // A leaf that hasn't synced since its start may still have writes from its last run.
        view.has_unsent && (view.is_asleep || view.is_connecting || view.is_backing_off)
            || view.is_backing_off && view.last_ms.is_none()
    };
    if !sleep.view().is_some_and(lacks_hub) || !node.is_online() {
        return;
    }
    let time = Duration::from_millis(LEAVE_MS_MAX);
    let syncing = async {
        drop(sleep.connect(time).await);
        if node.peers().iter().any(PeerStatus::is_connected) {
            sleep.until_asleep().await;
        }
    };
    // What is left stays on the disk.
    let _ = timeout(time, syncing).await;
}

/// Waits until the connected peers have the documents of this node.
async fn drain(node: &Node, leave: oneshot::Sender<oneshot::Sender<()>>) {
    let (done, peers_have_it) = oneshot::channel();
    // Sending fails if the driver has ended already.
    if leave.send(done).is_ok() && timeout(Duration::from_millis(LEAVE_MS_MAX), peers_have_it).await.is_err()
    {
        let lacks = |peer: &PeerStatus| peer.is_connected() && !peer.is_in_sync();
        let behind: Vec<_> =
            node.peers().iter().filter(|peer| lacks(peer)).map(PeerStatus::display_name).collect();
        warn!(
            "Stopped before these peers were in sync: {behind:?}. They get the rest when this node runs again"
        );
    }
}
