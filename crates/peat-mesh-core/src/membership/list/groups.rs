//! What the member list knows about groups: the winning record of each subject, and the rights that follow from them.

use std::sync::Arc;

use ed25519_dalek::VerifyingKey;

use super::{ListHash, MemberList, hash};
use crate::id::EndpointId;
use crate::membership::group_note::{NotedEdit, RightsNote};
use crate::membership::group_record::{
    ENROLLMENT, GROUP, HOLDING, PLACE, RecordSubject, SUCCESSION, group_subject,
};
use crate::membership::succession::SuccessionSteps;
use crate::membership::{
    ConfirmedHolding, Enrollment, Group, GroupFact, GroupNote, GroupRecord, LeafHolding, LeafPlace,
    MemberKind, MemberRecord, MemberRights, SecretId, Succession,
};
use crate::scope::Collections;
use crate::wire::LeafWarning;

/// A rule of groups that a simulated hub can leave out, to show that a check notices it. A real node omits none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupRule {
    /// A new invitation has the write rights of earlier ones.
    CarriedWrites,
    /// A hub takes the records that a leaf shows.
    LeavesRepair,
    /// An edit gets a version above the known one, whatever the clock says.
    AboveKnown,
    /// The group narrows the scope of an outdated invitation.
    NarrowScope,
    /// Each secret signs the revocations of the others.
    RevokedAgain,
    /// Without approval, a device has the name that its key gives.
    DerivedName,
    /// The line of a retired secret enrolls no device by itself.
    RetiredLines,
    /// An enrollment key brings a limited number of devices.
    EnrollmentMax,
    /// An edit of addresses leaves the version of the rights as it is.
    SeparateParts,
    /// A leaf has a warning until an address of its group has worked.
    ProvedAddress,
    /// A leaf that can have banned the new secret counts as cut off.
    BannedSecret,
}

const ALL_SIGNERS: [SecretId; 2] = [SecretId([0; 8]), SecretId([u8::MAX; 8])];

/// Returns the hash by which a hub and a leaf tell whether they have the same records and secrets.
pub(in crate::membership) fn standing<'a>(
    records: impl IntoIterator<Item = &'a GroupRecord>,
    secrets: impl IntoIterator<Item = SecretId>,
) -> ListHash {
    let mut secrets = Vec::from_iter(secrets);
    secrets.sort_unstable();
    let bodies = Vec::from_iter(records.into_iter().map(GroupRecord::body));
    hash(bodies.into_iter().chain(secrets.iter().map(|id| &id.0[..])))
}

impl MemberList {
    /// Makes this list leave out a rule.
    pub fn omit(&mut self, rule: Option<GroupRule>) {
        self.omitted = rule;
    }

    pub(super) fn follows(&self, rule: GroupRule) -> bool {
        self.omitted != Some(rule)
    }

    pub(super) fn lacks_group_record(&self, record: &GroupRecord) -> bool {
        self.groups.get(&(record.subject(), record.signer())).is_none_or(|known| known.body() < record.body())
    }

    pub(super) fn trusts_group_record(&self, record: &GroupRecord) -> bool {
        self.keyring.trusted().iter().any(|keys| record.is_signed_by(&keys.authority))
    }

    pub(super) fn add_group_record(&mut self, record: &GroupRecord) -> bool {
        if !self.lacks_group_record(record) || !self.trusts_group_record(record) {
            return false;
        }
        self.groups.insert((record.subject(), record.signer()), Arc::new(record.clone()));
        self.hashes = Default::default();
        if !record.is_note() {
            self.leaves_of(record).into_iter().for_each(|key| self.show_rights_of_group(key));
        }
        true
    }

    /// Returns the leaves whose rights, interval, trial or copies a record can change, or that it can order to remove data.
    pub(crate) fn leaves_of(&self, record: &GroupRecord) -> Vec<EndpointId> {
        match record.fact() {
            GroupFact::Group(Group { name, .. })
            | GroupFact::Note(GroupNote::Interval(name, _))
            | GroupFact::Note(GroupNote::Rights(RightsNote {
                edit: NotedEdit { group: name, .. }, ..
            })) => self.places().filter(|place| place.group == *name).map(|place| place.key).collect(),
            GroupFact::Place(LeafPlace { key, .. })
            | GroupFact::Holding(LeafHolding { key, .. })
            | GroupFact::Note(GroupNote::Trial(key, _) | GroupNote::Copies(key, _)) => vec![*key],
            GroupFact::Enrollment(_) | GroupFact::Succession(_) | GroupFact::Note(_) => Vec::new(),
        }
    }

    /// Gives the invitations of a leaf in this list the rights that its next one will have. The list keeps the invitation with the
    /// greater bytes, not the newer one, so all its readers would see wrong rights otherwise.
    pub(super) fn show_rights_of_group(&mut self, key: EndpointId) {
        let Some((place, group)) = self.group_of(key) else { return };
        let rights = group.carrying(&place.name, &self.known_writes(key));
        let invited =
            self.records_of(key).filter(|it| it.kind() == MemberKind::Invited && it.rights().is_leaf());
        let outdated = invited.filter(|record| *record.rights() != rights);
        for record in Vec::from_iter(outdated.map(|record| record.shown_with(rights.clone()))) {
            self.records.insert((key, record.signer()), Arc::new(record));
        }
    }

    /// Returns the invitations and revocations of a key, one for each secret.
    pub(super) fn records_of(&self, key: EndpointId) -> impl Iterator<Item = &Arc<MemberRecord>> {
        self.records.range((key, ALL_SIGNERS[0])..=(key, ALL_SIGNERS[1])).map(|(_, record)| record)
    }

    /// Returns the write rights of all invitations of a key of which this node knows.
    pub(super) fn known_writes(&self, key: EndpointId) -> Collections {
        let signed = self.records_of(key).chain(self.retired_invitations.get(&key));
        let signed = signed.filter_map(|record| MemberRecord::decode(record.bytes()));
        let held = self.holding(key).map_or_else(Collections::none, |holding| holding.write.clone());
        signed.filter(|record| record.rights().is_leaf()).fold(held, |all, it| all.or(&it.rights().write))
    }

    /// Returns the records about groups and their leaves, of all secrets.
    pub fn group_records(&self) -> impl Iterator<Item = &GroupRecord> {
        self.groups.iter().map(|(_, record)| &**record)
    }

    pub(super) fn records_about(&self, subject: RecordSubject) -> impl Iterator<Item = &GroupRecord> {
        self.groups.range((subject, ALL_SIGNERS[0])..=(subject, ALL_SIGNERS[1])).map(|(_, record)| &**record)
    }

    pub(super) fn winner(&self, subject: RecordSubject) -> Option<&GroupRecord> {
        self.records_about(subject).max_by_key(|record| record.body())
    }

    /// Returns the record that wins among those about the same subject as another one.
    #[must_use]
    pub fn winner_for(&self, record: &GroupRecord) -> Option<&GroupRecord> {
        self.winner(record.subject())
    }

    /// Returns the winning records of one kind.
    pub(super) fn winners(&self, kind: u8) -> impl Iterator<Item = &GroupRecord> {
        let range = ((kind, [0; 32]), ALL_SIGNERS[0])..=((kind, [u8::MAX; 32]), ALL_SIGNERS[1]);
        let mut records = self.groups.range(range).map(|(_, record)| &**record).peekable();
        std::iter::from_fn(move || {
            let mut best = records.next()?;
            while let Some(next) = records.next_if(|next| next.subject() == best.subject()) {
                best = std::cmp::max_by_key(best, next, |record| record.body());
            }
            Some(best)
        })
    }

    /// Returns all groups, also the removed ones, in no useful order.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.winners(GROUP).filter_map(GroupRecord::group)
    }

    /// Returns a group, also a removed one.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.winner(group_subject(name))?.group()
    }

    pub(super) fn note(&self, subject: RecordSubject) -> Option<&GroupNote> {
        if let GroupFact::Note(note) = self.winner(subject)?.fact() { Some(note) } else { None }
    }

    /// Returns the places of all leaves, also of revoked ones, ordered by key.
    pub fn places(&self) -> impl Iterator<Item = &LeafPlace> {
        self.winners(PLACE)
            .filter_map(|it| if let GroupFact::Place(place) = it.fact() { Some(place) } else { None })
    }

    /// Returns the place of a leaf.
    #[must_use]
    pub fn place(&self, key: EndpointId) -> Option<&LeafPlace> {
        if let GroupFact::Place(place) = self.winner((PLACE, key.0))?.fact() { Some(place) } else { None }
    }

    /// Returns the place and the group of a leaf.
    #[must_use]
    pub fn group_of(&self, key: EndpointId) -> Option<(&LeafPlace, &Group)> {
        let place = self.place(key)?;
        Some((place, self.group(place.group.as_str())?))
    }

    /// Returns all enrollments, also the revoked ones.
    pub fn enrollments(&self) -> impl Iterator<Item = &Enrollment> {
        let facts = self.winners(ENROLLMENT).map(GroupRecord::fact);
        facts.filter_map(|fact| if let GroupFact::Enrollment(it) = fact { Some(it) } else { None })
    }

    /// Returns the places of the leaves that came with an enrollment key.
    pub fn enrolled_by(&self, key: EndpointId) -> impl Iterator<Item = &LeafPlace> {
        self.places().filter(move |place| place.enrolled.is_some_and(|(by, _)| by == key))
    }

    /// Returns what hubs know about the invitations of a leaf.
    #[must_use]
    pub fn holding(&self, key: EndpointId) -> Option<&LeafHolding> {
        if let GroupFact::Holding(it) = self.winner((HOLDING, key.0))?.fact() { Some(it) } else { None }
    }

    /// Returns the holding of a leaf if it has connected with its present place and group. Otherwise, it is *outdated*.
    #[must_use]
    pub fn current_holding(&self, key: EndpointId) -> Option<ConfirmedHolding> {
        self.holding(key)?.confirmed.filter(|it| it.records == standing(self.place_and_group(key), []))
    }

    /// Returns what a leaf lacks of its group and of the newest secret.
    #[must_use]
    pub fn renewal_warnings(&self, key: EndpointId) -> Vec<LeafWarning> {
        let ids = Vec::from_iter(self.keyring.trusted().iter().map(|keys| keys.id()));
        let Some((newest, previous)) = ids.split_first() else { return Vec::new() };
        if self.place(key).is_none() {
            // Without groups, `needs_invitation` only means that the secret of the device has ended.
            let is_ending = !previous.is_empty()
                && !self.records.contains_key(&(key, *newest))
                && self.groups().next().is_some();
            let is_lost = self.invitation(key).is_some_and(MemberRecord::is_for_group);
            let all = [
                is_ending.then_some(LeafWarning::NeedsInvitation),
                is_lost.then_some(LeafWarning::GroupLost),
            ];
            return all.into_iter().flatten().collect();
        }
        let confirmed = self.holding(key).and_then(|holding| holding.confirmed);
        let is_current = self.current_holding(key).is_some();
        let all = [
            (LeafWarning::Outdated, !is_current),
            (LeafWarning::HubsUnreached, is_current && self.lacks_way(key)),
            (
                LeafWarning::NotRenewed,
                confirmed.map_or(!previous.is_empty(), |it| self.is_succeeded(it.secret)),
            ),
        ];
        all.into_iter().filter_map(|(warning, applies)| applies.then_some(warning)).collect()
    }

    /// Returns whether this node has a newer secret. While the hubs restart one by one, a leaf can have one that it does not know yet.
    pub(super) fn is_succeeded(&self, secret: SecretId) -> bool {
        match self.keyring.trusted().iter().position(|keys| keys.id() == secret) {
            Some(newer_count) => newer_count > 0,
            None => self.successions().any(|it| it.ids().0 == secret),
        }
    }

    pub(super) fn place_and_group(&self, key: EndpointId) -> impl Iterator<Item = &GroupRecord> {
        let group = self.place(key).and_then(|place| self.winner(group_subject(place.group.as_str())));
        self.winner((PLACE, key.0)).into_iter().chain(group)
    }

    /// Returns the hash that a leaf has if it need not ask this hub.
    #[must_use]
    pub fn standing(&self, key: EndpointId) -> ListHash {
        standing(self.place_and_group(key), self.keyring.trusted().iter().map(|keys| keys.id()))
    }

    /// Returns the successions that the trusted secrets have passed on.
    pub fn successions(&self) -> impl Iterator<Item = &Succession> {
        let facts = self.winners(SUCCESSION).map(GroupRecord::fact);
        facts.filter_map(|fact| if let GroupFact::Succession(it) = fact { Some(it) } else { None })
    }

    /// Returns the authorities of the retired secrets.
    pub(super) fn retired(&self) -> Vec<VerifyingKey> {
        let trusted = Vec::from_iter(self.keyring.trusted().iter().map(|keys| keys.authority));
        SuccessionSteps::new(self.successions().chain(&self.keyring.successions)).before(&trusted)
    }

    /// Returns what may cross a session with the node that shows this record.
    #[must_use]
    pub fn allowed(&self, shown: &MemberRecord) -> MemberRights {
        let is_managed = shown.rights().is_leaf() && self.follows(GroupRule::NarrowScope);
        match self.place(shown.key()).filter(|_| is_managed).map(|place| self.group(place.group.as_str())) {
            None => shown.rights().clone(),
            Some(Some(group)) => group.narrow(shown.name(), shown.rights()),
            // The record of the group is still on its way.
            Some(None) => MemberRights::none().leaf(true),
        }
    }

    /// Returns where the leaf that shows this record can accept new writes once it knows its group.
    pub(crate) fn present_writes(&self, shown: &MemberRecord) -> Collections {
        let group = self.group_of(shown.key()).map(|(_, group)| group.rights(shown.name()).write);
        shown.rights().write.and(&group.unwrap_or(Collections::All))
    }
}
