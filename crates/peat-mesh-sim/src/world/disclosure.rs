//! What a frame may show to a device with limited rights, and to a leaf.

use peat_mesh_core::document::{Marks, chunk_sizes, is_kept_actor};
use peat_mesh_core::latest::Row;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::settings::SettingKind;
use peat_mesh_core::wire::{FarFrame, Frame, HubFrame, RowFrame};

use peat_mesh_core::{DocId, EndpointId};

use super::World;
use crate::authored;

/// With more documents, the count in each probe is not checked, because that reads all addresses.
const COUNTED_DOCUMENTS_MAX: usize = 2_000;

impl World {
    /// Returns whether a frame has no id, count or change of a document outside the rights of its receiver.
    pub(super) fn may_show(&self, frame: &Frame, rights: &MemberRights) -> bool {
        let is_named = |doc: &DocId| may_get(rights, doc) || rights.may_write_document(doc);
        match frame {
            Frame::Changes(changes) => changes
                .documents
                .iter()
                .all(|(doc, chunks)| may_get(rights, doc) || is_named(doc) && are_returned(chunks)),
            Frame::Want(wants) => wants.iter().all(|want| is_named(&want.doc)),
            Frame::Confirm { doc, .. } => is_named(doc),
            Frame::Probe { all, .. } if self.addresses.len() <= COUNTED_DOCUMENTS_MAX => {
                all.count <= self.addresses.values().filter(|doc| is_named(doc)).count() as u64
            }
            Frame::Items(ranges) => {
                let mut items = ranges.iter().flat_map(|range| &range.items);
                items.all(|(at, _)| self.addresses.get(at).is_some_and(is_named))
            }
            Frame::Rows(RowFrame::Meet(prints) | RowFrame::Met(prints) | RowFrame::Recall(prints)) => {
                prints.iter().all(|(keyspace, _)| has_part(rights, keyspace))
            }
            Frame::Hubs(HubFrame::Lineage { keyspace, runs, .. }) => {
                has_part(rights, keyspace) && runs.len() == 1
            }
            Frame::Hubs(HubFrame::Settings(all)) => all.iter().all(|it| rights.may_write(it.collection())),
            Frame::Gossip { .. } | Frame::Fleet(_) | Frame::FleetWant => false,
            _ => true,
        }
    }
}

/// Returns whether chunks have markers, and besides them only what a cut has kept for a device.
pub(super) fn are_returned(chunks: &[u8]) -> bool {
    let markers_count = Marks::of(chunks).iter().count();
    let changes = authored::changes(chunks).unwrap_or_default();
    let kept_count = changes.iter().filter(|change| is_kept_actor(&change.actor)).count();
    markers_count > 0 && chunk_sizes(chunks).len() == markers_count + kept_count
}

fn has_part(rights: &MemberRights, collection: &str) -> bool {
    rights.may_read(collection) || rights.may_write(collection)
}

/// Returns whether a device may get the content of a document. A leaf gets only the settings that concern it.
pub(super) fn may_get(rights: &MemberRights, doc: &DocId) -> bool {
    use SettingKind::*;
    // Not the table of the product, which this checks.
    match SettingKind::of(doc.collection()) {
        _ if !rights.is_leaf() || !doc.is_setting() => rights.may_read_document(doc),
        Some(Latest | Rule | Index | Schema) => has_part(rights, doc.prefix()),
        Some(Block | Repair) => true,
        Some(Retention | Token | Login | FormerKey | Drop | Applied) | None => false,
    }
}

/// Returns whether a frame from a hub to a leaf names a third node.
pub(super) fn tells_of_others(frame: &Frame, hub: EndpointId, leaf: EndpointId) -> bool {
    match frame {
        Frame::Presence(records) => {
            records.iter().any(|it| it.origin != hub || it.links.iter().any(|link| link.peer != leaf.tag()))
        }
        Frame::Changes(changes) => !changes.audience.is_empty(),
        Frame::Far(FarFrame::Site(report)) => !report.peers.is_empty(),
        Frame::MemberHashes(_)
        | Frame::Members(_)
        | Frame::MembersEnd
        | Frame::PresenceOffer(_)
        | Frame::PresenceWant(_) => true,
        _ => false,
    }
}

/// Returns whether these bytes are a deleted row without an author and without the digests of writes.
pub(super) fn is_outline(bytes: &[u8]) -> bool {
    Row::unpack(bytes)
        .is_some_and(|(row, _)| row.is_deleted() && row.newest.by.is_empty() && row.keys.is_empty())
}
