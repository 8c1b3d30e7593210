//! Keeps blobs from being lost with a node, and names those that can be.
//!
//! In: the peers as the engine sees them, and the references of documents. Out: fetches, orders to peers, and reports.
//!
//! *Replicas* are nodes that replace each other, like the pods of a StatefulSet. Their names differ only in the number at the end.
//!
//! - `mirroring`, `second_copy`: a node with the secret copies the blobs of its peers where no policy is set.
//! - `catch_up`: a new node gets the blobs of its replicas before it is ready.
//! - `handover`: a node that stops gives its replicas the blobs that only it has.
//! - `delivery`, `acceptance`: a leaf offers its blobs, and its hub fetches them.
//! - `dropping`: a leaf without space drops blobs that its hub has.
//! - `parting`: a leaf with a sync interval finishes its files before it hangs up.
//! - `survey`: finds out which peers have which blobs, and `saved` keeps that over a restart.
//! - `report`: the referenced blobs that are missing here, or that no other node is known to have.

mod acceptance;
mod catch_up;
mod delivery;
mod dropping;
mod handover;
mod mirroring;
mod parting;
mod report;
mod saved;
mod second_copy;
mod survey;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use peat_mesh_core::index::blob_refs::Policy;
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::{EndpointId, NodeName};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use self::catch_up::BlobReadiness;
pub(crate) use self::catch_up::BlobStart;
use self::report::KeptReport;
use self::second_copy::CopyChoices;
use super::fetch::Fetcher;
use super::gc::references::References;
use super::gc::references::pages::ReferencedBlob;
use super::hidden::HiddenBlobs;
use crate::config::ReplicaSettings;

/// The state that the parts share.
#[derive(Debug)]
pub(crate) struct BlobSafety {
    fetcher: Arc<Fetcher>,
    references: Arc<References>,
    hidden: HiddenBlobs,
    me: NodeName,
    /// `None` if this node has no replicas.
    replicas: Option<ReplicaSettings>,
    views: watch::Receiver<Arc<Vec<PeerView>>>,
    /// `None` if this node does not wait for blobs after its start.
    readiness: Mutex<Option<BlobReadiness>>,
    report: tokio::sync::Mutex<Option<KeptReport>>,
    /// The run that this node names in its replies to offers.
    run: u64,
    /// The leaves whose offers are being answered: one at a time for each.
    offering: Mutex<BTreeSet<EndpointId>>,
    choices: CopyChoices,
}

/// Handle of the task that surveys the peers, delivers the blobs of a leaf, and gets the blobs of the replicas.
#[derive(Debug)]
pub(crate) struct SafetyTask {
    task: JoinHandle<()>,
    cancel: DropGuard,
}

impl SafetyTask {
    /// Ends the task, which first saves what it knows.
    pub(crate) async fn shutdown(self) {
        drop(self.cancel);
        if let Err(error) = self.task.await
            && error.is_panic()
        {
            warn!("The survey of blobs has panicked; this is a bug: {error}");
        }
    }
}

impl BlobSafety {
    pub(super) fn new(
        fetcher: Arc<Fetcher>,
        references: Arc<References>,
        hidden: HiddenBlobs,
        me: NodeName,
        replicas: Option<ReplicaSettings>,
        views: watch::Receiver<Arc<Vec<PeerView>>>,
    ) -> Self {
        Self {
            fetcher,
            references,
            hidden,
            me,
            replicas,
            views,
            readiness: Mutex::default(),
            report: tokio::sync::Mutex::default(),
            run: rand::random(),
            offering: Mutex::default(),
            choices: CopyChoices::default(),
        }
    }

    /// Starts the task. With `start`, the node is not ready before it has the blobs of its replicas.
    pub(crate) fn start(self: &Arc<Self>, start: Option<BlobStart>) -> SafetyTask {
        let (this, cancel) = (Arc::clone(self), CancellationToken::new());
        let canceled = cancel.clone();
        if start.is_some() {
            self.set_readiness(BlobReadiness::Documents);
        }
        let task = tokio::spawn(async move {
            this.load_holders().await;
            let catching_up = async {
                if let Some(start) = start {
                    this.catch_up(start).await;
                }
            };
            canceled
                .run_until_cancelled(async {
                    tokio::join!(
                        this.survey(),
                        this.mirror(),
                        this.deliver(),
                        this.drop_for_space(),
                        catching_up
                    )
                })
                .await;
            this.save_holders().await;
        });
        SafetyTask { task, cancel: cancel.drop_guard() }
    }

    fn views(&self) -> Arc<Vec<PeerView>> {
        Arc::clone(&self.views.borrow())
    }

    fn is_replica(&self, view: &PeerView) -> bool {
        self.replicas.is_some() && view.name.as_ref().is_some_and(|name| are_replicas(&self.me, name))
    }

    pub(super) fn known_replicas(&self) -> Vec<EndpointId> {
        self.views().iter().filter(|view| self.is_replica(view)).map(|view| view.peer).collect()
    }

    /// Returns the connected replicas, first the one that connected last.
    fn connected_replicas(&self) -> Vec<(EndpointId, NodeName)> {
        let views = self.views();
        let mut replicas: Vec<_> =
            views.iter().filter(|view| view.conn.is_some() && self.is_replica(view)).collect();
        replicas.sort_by_key(|view| std::cmp::Reverse(view.since_ms));
        replicas.into_iter().filter_map(|view| Some((view.peer, view.name.clone()?))).collect()
    }

    /// Returns whether a peer must be asked about a referenced blob: this node knows no node that it could get the blob from.
    fn needs_holder(&self, blob: &ReferencedBlob) -> bool {
        let holder = self.fetcher.holders.of(blob.hash);
        match self.fetcher.size_here(blob.hash) {
            Some(_) => holder.is_none(),
            // The fetch asks the peers.
            None if self.is_wanted(blob) => false,
            None => !holder.is_some_and(|holder| self.is_connected(holder)),
        }
    }

    /// Returns whether this node should have a blob.
    fn is_wanted(&self, blob: &ReferencedBlob) -> bool {
        blob.policy >= Policy::Eager || self.references.is_wanted(blob.hash)
    }

    fn is_connected(&self, peer: EndpointId) -> bool {
        self.views.borrow().iter().any(|view| view.peer == peer && view.conn.is_some())
    }
}

/// Returns whether two names differ only in the number at their end.
pub(crate) fn are_replicas(one: &NodeName, other: &NodeName) -> bool {
    let [one, other] = [one, other].map(|name| {
        let stem = name.as_str().trim_end_matches(|letter: char| letter.is_ascii_digit());
        (stem.len() < name.as_str().len()).then_some(stem)
    });
    one.is_some() && one == other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_differ_only_in_their_number() {
        for (one, other, expected) in [
            ("peat-mesh-0", "peat-mesh-12", true),
            ("alpha/peat-mesh-0", "alpha/peat-mesh-1", true),
            ("alpha/peat-mesh-0", "bravo/peat-mesh-1", false),
            ("site1-peat-mesh-0", "site2-peat-mesh-0", false),
            ("peat-mesh-0", "vehicle-0", false),
            ("depot", "depot1", false),
            ("alice", "bob", false),
        ] {
            let [one, other] = [one, other].map(|name| NodeName::new(name).unwrap());
            assert_eq!(are_replicas(&one, &other), expected, "{one} {other}");
        }
    }
}
