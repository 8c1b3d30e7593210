//! Checks the properties of groups that hold at each question, answer and frame. `script::fleet::groups` lists all properties.

use peat_mesh_core::membership::{
    EnrollmentLine, GroupRecord, KeptMembership, MemberList, MemberRights, derived_name,
};
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::wire::Frame;
use peat_mesh_core::write::Source;
use peat_mesh_core::{DocId, EndpointId};

use crate::site::Site;
use crate::verdict::{Excuse, Promise};
use crate::world::World;
use crate::world::disclosure::{are_returned, may_get};

impl World {
    /// Checks the place that a hub has made for a device that had none. `before` is its list before the question.
    pub(in crate::world) fn check_enrollment(
        &mut self,
        hub: Site,
        before: &MemberList,
        key: EndpointId,
        asker: &KeptMembership,
    ) {
        let Some(list) = self.members(hub).filter(|_| before.place(key).is_none()) else { return };
        let Some(place) = list.place(key) else { return };
        let is_trusted = |record: &GroupRecord| list.trusts(&record.clone().into());
        let is_brought = asker.place() == Some(place);
        let (by, _) = place.enrolled.unwrap_or((key, 0));
        let enrollment = list.enrollments().find(|it| it.key == by);
        let has_secret =
            asker.token_keys().any(|key| list.keyring().trusted().iter().any(|it| it.token == key));
        let breach = match enrollment {
            _ if is_brought && (has_secret || asker.place_and_group().any(is_trusted)) => return,
            _ if !has_secret => "with a retired secret",
            _ if place.name != derived_name(key) => "under a name that it did not derive",
            _ if before.is_revoked(by) || before.is_revoked(key) => "with a revoked key",
            Some(it) if it.needs_approval => "without its approval",
            Some(it) if before.enrolled_by(by).count() >= it.devices_count_max as usize => {
                "beyond the most devices of its line"
            }
            _ => return,
        };
        let line = Promise::Permissions.broken(format!("{} enrolls {} {breach}", self.name(hub), place.name));
        self.ledger.verdict.report([line]);
    }

    /// Checks the membership that a leaf is about to store, and notes which of its writes it may no longer upload.
    pub(in crate::world) fn check_renewal(&mut self, leaf: Site, new: &KeptMembership) {
        let machine = self.machine(leaf);
        let Some((old, file)) = self.kept(leaf).zip(machine.file.as_ref()) else { return };
        let (Some(keyring), Some(group)) = (new.keyring(&file.keyring), new.group()) else { return };
        let earlier = old.keyring(&file.keyring);
        let is_kept = |id| keyring.trusted().iter().any(|keys| keys.id() == id);
        // What only a retired secret has signed counts for nothing at a hub.
        let has_secret =
            earlier.as_ref().unwrap_or(&file.keyring).trusted().iter().any(|it| is_kept(it.id()));
        let is_same_group = old.group().is_some_and(|it| it.name == group.name);
        let pairs = old.place_and_group().zip(new.place_and_group());
        let has_fallen = pairs.take(1 + usize::from(is_same_group)).any(|(old, new)| new.body() < old.body());
        // A line that has not admitted the device gives no rights, unless it would admit any device.
        let is_foreign = file.keyring.enrollment().map(EnrollmentLine::enrollment).is_some_and(|line| {
            let is_revoked =
                self.machines.iter().flat_map(|it| &it.disk.members).any(|it| it.is_revoked(line.key));
            old.place().is_none()
                && new.place().and_then(|it| it.enrolled).is_none_or(|(by, _)| by != line.key)
                && (line.needs_approval || is_revoked)
        });
        if has_secret && has_fallen {
            self.ledger
                .verdict
                .report([Promise::Membership.broken(format!("a version falls on {}", self.name(leaf)))]);
        }
        let other_cause =
            (!has_secret).then_some(Excuse::RetiredSecret).or(is_foreign.then_some(Excuse::ForeignLine));
        let written = self.machines[leaf.0].disk.past.written.iter_mut();
        for (doc, cause) in written.filter(|(doc, _)| !new.invited_rights().may_write_document(doc)) {
            *cause = cause.or(group.refused.has(doc).then_some(Excuse::RefusedCollection)).or(other_cause);
        }
    }

    /// Records the writes that a leaf has acknowledged.
    pub(in crate::world) fn note_own_writes(&mut self, site: Site, input: &Input) {
        let machine = &mut self.machines[site.0];
        if let Input::Committed(outcomes) = input
            && machine.rights.is_leaf()
        {
            let own = outcomes.iter().filter(|it| it.source == Source::Client && it.is_stored());
            let own = own.map(|it| &it.doc).filter(|doc| machine.accepts_write(doc));
            let written = Vec::from_iter(own.map(|doc| (doc.clone(), None)));
            machine.disk.past.written.extend(written);
        }
    }
}

/// Returns whether a frame has content that the group of its receiver may not read. `shown`: the rights of its invitation.
pub(in crate::world) fn exceeds_group(
    list: &MemberList,
    (key, shown): (EndpointId, &MemberRights),
    frame: &Frame,
) -> bool {
    let Frame::Changes(changes) = frame else { return false };
    let Some(rights) = list.group_of(key).map(|(place, group)| group.rights(&place.name)) else {
        return false;
    };
    let is_allowed = |doc: &DocId, chunks: &[u8]| {
        doc.is_setting() || may_get(&rights, doc) || shown.may_write_document(doc) && are_returned(chunks)
    };
    !changes.documents.iter().all(|(doc, chunks)| is_allowed(doc, chunks))
}
