//! How a hub answers the [question](crate::membership::question) of a leaf: whom it enrolls, and what a new invitation allows.

use ed25519_dalek::VerifyingKey;

use super::groups::standing;
use super::{GroupRule, MemberList};
use crate::id::{EndpointId, NodeName};
use crate::membership::group_record::{ENROLLMENT, PLACE, group_subject};
use crate::membership::invitation::Grant;
use crate::membership::question::{LeafQuestion, RenewalAnswer, SUCCESSIONS_COUNT_MAX};
use crate::membership::{
    ConfirmedHolding, Enrollment, GroupFact, GroupRecord, LeafHolding, LeafPlace, LeafRefusal, ListRecord,
    MemberKind, MemberRecord, MemberRights, PendingDevice, PendingReason, derived_name,
};
use crate::scope::Collections;

/// A question, from the key that TLS has proved. No signature is checked yet.
#[derive(Debug)]
pub(crate) struct Asker {
    key: EndpointId,
    question: LeafQuestion,
}

/// What becomes of a device without a place.
#[derive(Debug)]
pub(crate) enum Enrolling {
    /// It has shown nothing that lets it join a group.
    Not,
    /// It gets this place.
    Placed(Box<GroupRecord>),
    Pending(PendingDevice),
}

impl Asker {
    pub(crate) fn new(key: EndpointId, bytes: &[u8]) -> Option<Self> {
        LeafQuestion::decode(bytes).map(|question| Self { key, question })
    }

    fn pending(
        &self,
        group: NodeName,
        enrollment: Option<EndpointId>,
        reason: PendingReason,
    ) -> PendingDevice {
        let LeafQuestion { name, host, .. } = &self.question;
        PendingDevice { key: self.key, name: name.clone(), host: host.clone(), group, enrollment, reason }
    }

    /// Returns the records about the key and the name of the asker: its invitations, and what an enrollment key has signed.
    fn own_records(&self) -> impl Iterator<Item = &MemberRecord> {
        let all = self.question.records.iter();
        let all = all.filter_map(|it| if let ListRecord::Member(record) = it { Some(record) } else { None });
        all.filter(|it| {
            (it.kind(), it.key(), it.name()) == (MemberKind::Invited, self.key, &self.question.name)
                && it.rights().is_leaf()
        })
    }

    fn group_records(&self) -> impl Iterator<Item = &GroupRecord> {
        self.question
            .records
            .iter()
            .filter_map(|it| if let ListRecord::Group(it) = it { Some(it) } else { None })
    }

    /// Returns the enrollments whose keys vouch for the asker.
    fn enrollments(&self) -> impl Iterator<Item = (&Enrollment, &GroupRecord)> {
        self.group_records().filter_map(|record| {
            let GroupFact::Enrollment(enrollment) = record.fact() else { return None };
            let key = VerifyingKey::from_bytes(&enrollment.key.0).ok()?;
            self.own_records().any(|own| own.is_signed_with(&key)).then_some((enrollment, record))
        })
    }
}

impl MemberList {
    /// Returns the shown records that this list lacks: the place of the asker, its group and its enrollment. So leaves repair a hub
    /// that was restored or emptied.
    pub(crate) fn repairs(&self, asker: &Asker) -> Vec<ListRecord> {
        let mut subjects = vec![(PLACE, asker.key.0)];
        let trusted = Vec::from_iter(asker.group_records().filter(|record| self.trusts_group_record(record)));
        let shown = trusted
            .iter()
            .filter_map(|it| if let GroupFact::Place(it) = it.fact() { Some(it) } else { None });
        for place in shown.filter(|place| place.key == asker.key).chain(self.place(asker.key)) {
            subjects.push(group_subject(place.group.as_str()));
            subjects.extend(place.enrolled.map(|(by, _)| (ENROLLMENT, by.0)));
        }
        for (enrollment, record) in asker.enrollments().filter(|(_, record)| trusted.contains(record)) {
            subjects.extend([record.subject(), group_subject(enrollment.group.as_str())]);
        }
        let wanted = trusted.into_iter().filter(|record| subjects.contains(&record.subject()));
        let wanted = wanted.filter(|record| {
            (self.lacks_group_record(record) || self.merged(record).is_some())
                && self.follows(GroupRule::LeavesRepair)
        });
        let mut records = Vec::from_iter(wanted.cloned());
        // A place without its group ends the session of the leaf.
        records.sort_by_key(GroupRecord::subject);
        records.into_iter().map(ListRecord::Group).collect()
    }

    /// Decides about a device without a place. `now_ms` is the time since 1970.
    pub(crate) fn enrolling(&self, asker: &Asker, now_ms: u64) -> Enrolling {
        let (key, name) = (asker.key, &asker.question.name);
        let (Some(secret), None) = (self.keyring.secrets().next(), self.place(key)) else {
            return Enrolling::Not;
        };
        let trusted = asker.enrollments().find(|(_, record)| self.trusts_group_record(record));
        let of_retired =
            |(_, record): &(_, &GroupRecord)| self.retired().iter().any(|by| record.is_signed_by(by));
        let Some((enrollment, _)) = trusted.or_else(|| asker.enrollments().find(of_retired)) else {
            return self.forgotten(asker).map_or(Enrolling::Not, Enrolling::Pending);
        };
        let is_used_up = || self.enrolled_by(enrollment.key).count() >= enrollment.devices_count_max as usize;
        let reason = if self.is_revoked(enrollment.key) {
            PendingReason::Revoked
        } else if trusted.is_none() && self.follows(GroupRule::RetiredLines) {
            PendingReason::Retired
        } else if enrollment.needs_approval
            || *name != derived_name(key) && self.follows(GroupRule::DerivedName)
        {
            PendingReason::Approval
        } else if is_used_up() && self.follows(GroupRule::EnrollmentMax) {
            PendingReason::UsedUp
        } else {
            let enrolled = Some((enrollment.key, now_ms));
            let place = LeafPlace { key, name: name.clone(), group: enrollment.group.clone(), enrolled };
            // Version 0 undoes no move that this hub has not heard of.
            return Enrolling::Placed(Box::new(GroupRecord::sign(secret, GroupFact::Place(place), 0, 0)));
        };
        Enrolling::Pending(asker.pending(enrollment.group.clone(), Some(enrollment.key), reason))
    }

    /// Returns a leaf that was in a group, if only a retired secret says so. Whoever had that secret can have signed all that it shows.
    fn forgotten(&self, asker: &Asker) -> Option<PendingDevice> {
        if asker.own_records().any(|record| self.keyring.trusts(record)) {
            return None;
        }
        let retired = self.retired();
        let invitation = asker.own_records().find(|it| retired.iter().any(|by| it.is_signed_with(by)))?;
        let mut signed = asker.group_records().filter(|it| retired.iter().any(|by| it.is_signed_by(by)));
        let claimed = signed.find_map(|record| match record.fact() {
            GroupFact::Place(place) if place.key == asker.key => Some(place.group.clone()),
            _ => None,
        });
        // A leaf that has never met a hub does not know the name of its group.
        let group =
            claimed.or_else(|| NodeName::new("unknown").ok().filter(|_| invitation.is_for_group()))?;
        Some(asker.pending(group, None, PendingReason::Retired))
    }

    /// Returns the rights of the next invitation of a leaf that has had the write rights `earlier`. If these do not fit into a record,
    /// the leaf keeps those that it has `shown`, and stays outdated until an admin refuses some.
    pub(super) fn next_rights(
        &self,
        key: EndpointId,
        earlier: &Collections,
        shown: Option<&MemberRights>,
    ) -> Option<MemberRights> {
        let (place, group) = self.group_of(key)?;
        let carried = self.follows(GroupRule::CarriedWrites).then(|| group.carrying(&place.name, earlier));
        let fallback =
            shown.filter(|_| carried.is_some()).cloned().unwrap_or_else(|| group.rights(&place.name));
        [carried, Some(fallback)].into_iter().flatten().find(|rights| MemberRecord::fits(&place.name, rights))
    }

    /// Returns the write rights that a leaf without a trusted invitation claims, as far as trusted records show that it can have had them.
    fn credible_writes(&self, asker: &Asker, place: &LeafPlace) -> Collections {
        // Otherwise, a member could get the rights of any group whose line it has found.
        let admits = |line: &&Enrollment| {
            place.enrolled.is_some_and(|(by, _)| by == line.key)
                || !line.needs_approval && !self.is_revoked(line.key)
        };
        let vouching = Vec::from_iter(asker.enrollments().map(|(line, _)| line.key));
        let lines = self.enrollments().filter(|line| vouching.contains(&line.key)).filter(admits);
        let names = Vec::from_iter(lines.map(|line| &line.group).chain([&place.group]));
        // The record in a line can be older than the one in this list.
        let shown = asker.group_records().filter_map(|record| match record.fact() {
            GroupFact::Group(group) if self.trusts_group_record(record) => Some(group),
            _ => None,
        });
        let groups = self.groups().chain(shown).filter(|group| names.contains(&&group.name));
        let granted = groups.fold(Collections::none(), |all, group| {
            all.or(&group.rights(&place.name).write).or(&group.former(&place.name))
        });
        asker.own_records().fold(Collections::none(), |all, it| all.or(&it.rights().write)).and(&granted)
    }

    /// Returns the answer of the hub with the key `hub`, and the record of what it gives away. `turns_away`: it would refuse a session.
    pub(crate) fn answer(
        &self,
        asker: &Asker,
        hub: (&NodeName, EndpointId),
        turns_away: bool,
        now_ms: u64,
    ) -> Result<(Vec<u8>, Option<GroupRecord>), LeafRefusal> {
        let (key, name) = (asker.key, &asker.question.name);
        let shown = asker.own_records().find(|record| self.keyring.trusts(record)).map(MemberRecord::rights);
        let proof = |secret| MemberRecord::sign(secret, MemberKind::Secret, hub.1, hub.0, MemberRights::ALL);
        let mut answer = RenewalAnswer {
            proofs: self.keyring.secrets().map(proof).collect(),
            successions: self.successions().take(SUCCESSIONS_COUNT_MAX).cloned().collect(),
            logins: self.keyring.trusted().iter().map(|keys| (keys.id(), keys.token)).collect(),
            grants: Vec::new(),
            records: Vec::new(),
            turns_away,
        };
        let Some((place, group)) = self.group_of(key).filter(|(place, _)| place.name == *name) else {
            return shown.map(|_| (answer.encode(), None)).ok_or(LeafRefusal::Stranger);
        };
        let known = self.known_writes(key);
        let earlier =
            known.or(&shown.map_or_else(|| self.credible_writes(asker, place), |it| it.write.clone()));
        let rights = self.next_rights(key, &earlier, shown).ok_or(LeafRefusal::Stranger)?;
        for secret in self.keyring.secrets() {
            let record = MemberRecord::sign(secret, MemberKind::Invited, key, name, rights.clone());
            // Other bytes would make the leaf restart.
            let marked = asker.own_records().find(|it| it.is_for_group() && **it == record.for_group(secret));
            let record = marked.cloned().unwrap_or(record);
            let (formation, peers) = (self.keyring.formation_of(secret), self.keyring.peers_at(&group.hubs));
            answer.grants.push(Grant { formation, record, peers });
            let enrollment = place.enrolled.and_then(|(by, _)| self.winner((ENROLLMENT, by.0)));
            answer
                .records
                .extend(self.place_and_group(key).chain(enrollment).map(|it| it.signed_again(secret)));
        }
        let holding = (known.or(&rights.write) != known).then(|| {
            let confirmed = self.holding(key).and_then(|holding| holding.confirmed);
            GroupFact::Holding(LeafHolding { key, write: rights.write, confirmed })
        });
        Ok((answer.encode(), holding.and_then(|fact| self.sign_edit(fact, now_ms).ok())))
    }

    /// Returns the record that a leaf runs with its present place and group, unless the list says so already. The leaf has connected
    /// with the invitation `shown`, and has the [standing](Self::standing) of this list. `is_fresh`: it has just told that.
    pub(crate) fn confirm_holding(
        &self,
        shown: &MemberRecord,
        is_fresh: bool,
        now_ms: u64,
    ) -> Option<GroupRecord> {
        let (key, (place, group)) = (shown.key(), self.group_of(shown.key())?);
        // The leaf can have left for a hub with a newer secret. The two hubs must not correct each other until this session times out.
        let is_known = self.current_holding(key).is_some_and(|held| {
            held.secret == shown.signer() || !is_fresh && !self.is_succeeded(held.secret)
        });
        if is_known || group.carrying(&place.name, &shown.rights().write) != *shown.rights() {
            return None;
        }
        let records = standing(self.place_and_group(key), []);
        let since_ms = self.current_holding(key).map_or(now_ms, |held| held.since_ms);
        let confirmed = Some(ConfirmedHolding { records, secret: shown.signer(), since_ms });
        let holding = LeafHolding { key, write: shown.rights().write.clone(), confirmed };
        self.sign_edit(GroupFact::Holding(holding), now_ms).ok()
    }
}
