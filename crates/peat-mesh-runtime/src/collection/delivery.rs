//! Which devices of a fleet have a document and its files.

use std::time::Duration;

use peat_mesh_core::fleet::{AskedVersion, DeliveryState, KnownFleet, PendingCause};
use peat_mesh_core::membership::MemberRecord;
use peat_mesh_core::{DocId, EndpointId, NodeName, Version};
use tokio::time::{Instant, timeout};

use super::Collection;
use crate::blobs::api::BlobHash;
use crate::error::ReadError;
use crate::node::{Node, invited_leaves};
use crate::tasks::spawn_blocking;

/// The delivery status of one version of a document, across the leaves that may read it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DocumentDelivery {
    /// The version, which can be a delete.
    pub version: Version,
    /// Number of files that the version references.
    pub files: usize,
    /// Number of leaves that have confirmed the version and all its files.
    pub delivered: usize,
    /// Number of leaves that are missing the version or a file.
    pub pending: usize,
    /// Number of leaves whose state is unknown.
    pub unknown: usize,
    /// All leaves that may read the document, sorted by name. The list is empty unless the caller passes
    /// [`Node::check_fleet`].
    pub devices: Vec<DeviceDelivery>,
}

/// The delivery status of a document on one leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeviceDelivery {
    /// The name of the device.
    pub name: NodeName,
    /// The endpoint id of the device. If several keys have its name, this is the one that connected most
    /// recently.
    pub key: EndpointId,
    /// The state of the document and its files together.
    pub state: DeliveryState,
    /// Why the state is pending, or `None` in other states.
    pub cause: Option<PendingCause>,
    /// Whether the device has the version, or `None` if that is not known.
    pub has_document: Option<bool>,
    /// Whether the device has all of the version's files, or `None` if that is not known. It is `true` if the
    /// version has no files.
    pub has_files: Option<bool>,
    /// The hub to which the device last connected, or `None` if it has never connected.
    pub hub: Option<NodeName>,
    /// Whether the device is connected to that hub.
    pub is_connected: bool,
    /// How long ago the hub last heard from the device. This can be up to a minute even while the device is
    /// connected.
    pub last_contact: Option<Duration>,
}

impl<T> Collection<T> {
    /// Returns which leaves have the current version of a document and its files, or `None` if the document
    /// never existed.
    ///
    /// The node does not ask any other node. Only hubs know about leaves, so call this on a hub.
    ///
    /// # Errors
    /// Fails if the caller cannot read the collection, or the store cannot be read.
    pub async fn delivery(&self, id: &str) -> Result<Option<DocumentDelivery>, ReadError> {
        let doc = self.address(id)?;
        // Before the document, because a later mark can stand for a later version.
        let known = self.node.shared().fleet.borrow().known.clone();
        let Some(asked) = self.node.asked_version(&doc).await? else { return Ok(None) };
        let node = self.node.clone();
        let judge = move || node.delivery(&known, &doc, &asked, invited_leaves(&node.member_list()));
        spawn_blocking(judge).await.map(Some).map_err(|_| ReadError::Stopped)
    }

    /// Works like [`Collection::delivery`] for one device, and waits up to `within` for the device to receive
    /// the newest version and its files.
    ///
    /// The result lists no device if no leaf with this name may read the document.
    ///
    /// # Errors
    /// Fails if the caller cannot read the collection or see the fleet, the store cannot be read, or the node
    /// stops. A timeout is not an error.
    pub async fn delivery_to(
        &self,
        id: &str,
        device: &NodeName,
        within: Duration,
    ) -> Result<Option<DocumentDelivery>, ReadError> {
        let begun = Instant::now();
        let node = &self.node;
        let doc = self.address(id)?;
        let mut views = node.shared().fleet.clone();
        let mut asked: Option<AskedVersion> = None;
        loop {
            node.check_fleet()?;
            let known = views.borrow_and_update().known.clone();
            let seq = node.shared().store()?.record(&doc)?.map(|record| record.seq);
            if asked.as_ref().is_none_or(|asked| Some(asked.seq) != seq) {
                asked = node.asked_version(&doc).await?;
            }
            let Some(asked) = &asked else { return Ok(None) };
            let list = node.member_list();
            let found = node.delivery(
                &known,
                &doc,
                asked,
                list.invitations_of(device).filter(|it| it.rights().is_leaf()),
            );
            let left = within.saturating_sub(begun.elapsed());
            if found.pending + found.unknown == 0 || left.is_zero() {
                return Ok(Some(found));
            }
            let changed = node.shared().stopping.run_until_cancelled(timeout(left, views.changed())).await;
            if matches!(changed, None | Some(Ok(Err(_)))) {
                return Err(ReadError::Stopped);
            }
        }
    }
}

impl Node {
    async fn asked_version(&self, doc: &DocId) -> Result<Option<AskedVersion>, ReadError> {
        let readable = self.readable(doc.collection())?;
        self.check_part(doc)?;
        // Its lease covers the memory of the second read.
        let lease = self.visible(doc).await?.map(|(_, lease)| lease);
        // A rule also applies to deleted documents, and hides them.
        if readable.is_some() && lease.is_none() {
            return Ok(None);
        }
        let doc = doc.clone();
        self.read(move |store| AskedVersion::read(store, &doc)).await
    }

    /// Judges each name among these invitations by the key that has connected last.
    fn delivery<'a>(
        &self,
        known: &KnownFleet,
        doc: &DocId,
        asked: &AskedVersion,
        leaves: impl Iterator<Item = &'a MemberRecord>,
    ) -> DocumentDelivery {
        let moment = self.fleet_moment();
        let is_hub = self.can_invite();
        let may_read = |record: &MemberRecord| record.rights().may_read_document(doc);
        let mut leaves = Vec::from_iter(leaves.filter(|_| is_hub));
        // Until a device connects, any of its keys can be the one that it has.
        leaves.sort_by_cached_key(|it| {
            (it.name().clone(), moment.absence(known.leaf(it.key())), !may_read(it), it.key())
        });
        leaves.dedup_by(|one, other| one.name() == other.name());
        let blobs = self.shared().blob_store.as_ref();
        let file_bytes = Vec::from_iter(asked.files.iter().map(|hash| blobs?.whole_size(BlobHash(*hash))));
        let mut devices = Vec::new();
        for record in leaves.into_iter().filter(|record| may_read(record)) {
            let leaf = known.leaf(record.key());
            let is_connected = leaf.is_some_and(|leaf| moment.is_connected(leaf));
            let verdict = known.delivery(record.key(), asked);
            // What a whole sync has not delivered has another cause than sleep.
            let is_asleep = !is_connected && leaf.is_some_and(|leaf| moment.is_asleep(leaf));
            let cause = match known.pending_cause((record, is_connected || is_asleep), asked, &file_bytes) {
                Some(PendingCause::InTransit) if is_asleep => Some(PendingCause::Asleep),
                cause => cause,
            };
            devices.push(DeviceDelivery {
                name: record.name().clone(),
                key: record.key(),
                state: verdict.state(),
                cause,
                has_document: verdict.has_document,
                has_files: verdict.has_files,
                hub: leaf.map(|leaf| leaf.report.hub.clone()),
                is_connected,
                last_contact: leaf.map(|leaf| moment.last_contact(leaf)),
            });
        }
        let count = |state| devices.iter().filter(|device| device.state == state).count();
        DocumentDelivery {
            version: asked.version.clone(),
            files: asked.files.len(),
            delivered: count(DeliveryState::Delivered),
            pending: count(DeliveryState::Pending),
            unknown: count(DeliveryState::Unknown),
            devices: if self.check_fleet().is_ok() { devices } else { Vec::new() },
        }
    }
}
