//! What a hub signs by itself, so that its records outlast a change of the secret.
//!
//! While a hub has several secrets, each of them signs all that the others have signed about groups, and all revocations. An invitation
//! is signed again only for a leaf with a place: admins rely on a change of the secret to shed forgotten devices. Signatures are
//! deterministic, so all hubs make the same records.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{GroupRule, MemberList};
use crate::id::EndpointId;
use crate::membership::group_note::NOTE_KINDS;
use crate::membership::group_record::{ENROLLMENT, GROUP, HOLDING, PLACE, SUCCESSION};
use crate::membership::{
    GroupFact, GroupRecord, ListRecord, MemberKind, MemberRecord, RootSecret, SecretId, Succession,
};

/// Where a hub has found records of secrets that it no longer trusts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordSource {
    /// Its own data folder.
    Folder,
    /// A backup that an admin restores.
    Backup,
}

impl MemberList {
    fn signers(&self) -> Vec<(SecretId, &RootSecret)> {
        self.keyring.secrets().map(|secret| (secret.id(), secret)).collect()
    }

    /// Returns the records that the secrets of this node must still sign, after these have joined the list. `None` checks the whole list.
    #[must_use]
    pub fn endorsements(&self, new: Option<&[ListRecord]>) -> Vec<ListRecord> {
        let (signers, mut out) = (self.signers(), Vec::new());
        let is_group = |it: &ListRecord| matches!(it, ListRecord::Group(it) if it.subject().0 == GROUP);
        if signers.is_empty() {
            return out;
        }
        // The first group turns all of this on, and any group can complete the places that came before it.
        let Some(new) = new.filter(|new| !new.iter().any(is_group)) else {
            self.endorse_secret_file(&signers, &mut out);
            for kind in [GROUP, PLACE, ENROLLMENT, HOLDING, SUCCESSION].into_iter().chain(NOTE_KINDS) {
                self.winners(kind).for_each(|record| self.endorse(record, &signers, &mut out));
            }
            self.records().for_each(|record| self.endorse_revocation(record, &signers, &mut out));
            return out;
        };
        for record in new {
            match record {
                ListRecord::Member(record) => self.endorse_revocation(record, &signers, &mut out),
                ListRecord::Group(record) => {
                    self.winner_for(record).into_iter().for_each(|it| self.endorse(it, &signers, &mut out));
                }
            }
        }
        out
    }

    /// Adds all [endorsements](Self::endorsements), as a start does.
    pub fn endorse_all(&mut self) {
        self.endorsements(None).iter().for_each(|record| _ = self.add_any(record));
    }

    fn endorse_secret_file(&self, signers: &[(SecretId, &RootSecret)], out: &mut Vec<ListRecord>) {
        let changes = signers.windows(2).map(|pair| Succession::sign(pair[1].1, pair[0].1));
        let changes = changes.filter(|_| self.groups().next().is_some());
        for fact in changes.chain(self.keyring.successions.iter().cloned()).map(GroupFact::Succession) {
            let records = signers.iter().map(|(_, secret)| GroupRecord::sign(secret, fact.clone(), 0, 0));
            out.extend(records.filter(|record| self.lacks_group_record(record)).map(ListRecord::Group));
        }
        // The admin has put these lines there, so they count whichever secret has signed them.
        let lines = self.keyring.revoked.iter().filter(|line| !self.is_revoked(line.key()));
        lines
            .filter(|_| self.follows(GroupRule::RevokedAgain))
            .for_each(|line| self.revoke(line, signers, out));
    }

    fn endorse(&self, winner: &GroupRecord, signers: &[(SecretId, &RootSecret)], out: &mut Vec<ListRecord>) {
        for (id, secret) in signers {
            if self.groups.get(&(winner.subject(), *id)).is_none_or(|known| known.body() < winner.body()) {
                out.push(winner.signed_again(secret).into());
            }
            // So the leaf stays listed and can be revoked, also if it is off until the old secret is gone.
            if let GroupFact::Place(place) = winner.fact()
                && !self.records.contains_key(&(place.key, *id))
                && !self.is_revoked(place.key)
                && let Some(rights) = self.next_rights(place.key, &self.known_writes(place.key), None)
            {
                out.push(
                    MemberRecord::sign(secret, MemberKind::Invited, place.key, &place.name, rights).into(),
                );
            }
        }
    }

    fn endorse_revocation(
        &self,
        record: &MemberRecord,
        signers: &[(SecretId, &RootSecret)],
        out: &mut Vec<ListRecord>,
    ) {
        // Without groups, no key outlasts its secret.
        if record.kind() == MemberKind::Revoked
            && self.follows(GroupRule::RevokedAgain)
            && self.groups().next().is_some()
        {
            self.revoke(record, signers, out);
        }
    }

    fn revoke(&self, of: &MemberRecord, signers: &[(SecretId, &RootSecret)], out: &mut Vec<ListRecord>) {
        let is_signed = |(id, _): &(SecretId, &RootSecret)| {
            self.records.get(&(of.key(), *id)).is_some_and(|known| known.kind() == MemberKind::Revoked)
        };
        if !signers.iter().all(is_signed) {
            let records = self.keyring.revoke(of.name(), of.key()).unwrap_or_default();
            out.extend(records.into_iter().filter(|record| self.lacks(record)).map(ListRecord::Member));
        }
    }

    /// Returns what this node signs in place of the records of retired secrets. Only its own files and backups are such a source:
    /// otherwise, a retired secret that is stolen later could still make members.
    #[must_use]
    pub fn carried_over(&self, records: &[ListRecord], source: RecordSource) -> Vec<ListRecord> {
        let (signers, retired, mut out) = (self.signers(), self.retired(), Vec::new());
        for record in records.iter().filter(|record| signers.iter().all(|(id, _)| *id != record.signer())) {
            match record {
                ListRecord::Member(record) if record.kind() == MemberKind::Revoked => {
                    let is_retired = retired.iter().any(|key| record.signer() == SecretId::of(key));
                    if (is_retired || source == RecordSource::Backup) && self.follows(GroupRule::RevokedAgain)
                    {
                        self.revoke(record, &signers, &mut out);
                    }
                }
                ListRecord::Group(record)
                    if (self.winner_for(record).is_none_or(|known| known.body() < record.body())
                        || self.merged(record).is_some())
                        && retired.iter().any(|key| record.is_signed_by(key)) =>
                {
                    let record = self.merged(record).unwrap_or_else(|| record.clone());
                    out.extend(signers.iter().map(|(_, secret)| record.signed_again(secret).into()));
                }
                _ => {}
            }
        }
        out
    }

    /// Takes in the records of this node's data folder that retired secrets have signed, and then signs all that is due.
    pub fn complete_start(&mut self, stored: &[ListRecord]) {
        let retired = BTreeSet::from_iter(self.retired().iter().map(SecretId::of));
        for record in stored.iter().filter(|record| retired.contains(&record.signer())) {
            if let ListRecord::Member(record) = record
                && record.kind() == MemberKind::Invited
            {
                Arc::make_mut(&mut self.retired_invitations).insert(record.key(), Arc::new(record.clone()));
            }
        }
        self.carried_over(stored, RecordSource::Folder).iter().for_each(|record| _ = self.add_any(record));
        self.endorse_all();
    }

    /// Returns the invitation of a retired secret that this node has stored for a key.
    #[must_use]
    pub fn retired_invitation(&self, key: EndpointId) -> Option<&MemberRecord> {
        self.retired_invitations.get(&key).map(|record| &**record)
    }
}
