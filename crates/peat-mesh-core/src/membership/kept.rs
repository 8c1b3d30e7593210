//! What a leaf keeps of its membership: its key, and the invitations, records, secrets and addresses that hubs have given it.
//!
//! All of it is in one file of the data folder, and the leaf never writes its secret file. The state names the line from which it grew.
//! While that line is unchanged, only the state counts. Another invitation discards it, so an admin can always replace a device by hand.

mod file;
pub(super) mod mismatch;

use std::collections::BTreeSet;

use ed25519_dalek::{SigningKey, VerifyingKey};

use super::group_record::{ENROLLMENT, GROUP, PLACE, group_subject};
use super::invitation::Grant;
use super::keyring::KeyLine;
use super::list::standing;
use super::question::{LeafQuestion, RenewalAnswer};
use super::root::endpoint_id;
use super::succession::SuccessionSteps;
use super::{
    EnrollmentLine, FirstPeer, Group, GroupFact, GroupRecord, Keyring, LeafPlace, LeafRefusal, ListHash,
    ListRecord, MemberKind, MemberRecord, MemberRights, RootSecret, SecretId, derived_name,
};
use crate::id::{EndpointId, NodeName};
use crate::scope::Collections;
use crate::wire::HostName;

/// Most addresses that a leaf keeps because they have worked. It forgets the one that has not worked for the longest time.
const WORKED_COUNT_MAX: usize = 16;
/// Most retired secrets that a leaf remembers.
const RETIRED_COUNT_MAX: usize = 128;

/// The membership of a leaf.
#[derive(Debug, Clone)]
pub struct KeptMembership {
    /// The hash of the line in the secret file.
    origin: [u8; 16],
    key: SigningKey,
    name: NodeName,
    /// One for each trusted secret, newest first, all with the same rights. Never empty. An enrollment key has signed the record of a
    /// device that no hub has invited yet.
    grants: Vec<Grant>,
    /// The place, the group and the enrollment. Without them, the secret file decides, and the state only adds `logins`.
    records: Vec<GroupRecord>,
    /// The secrets that the last hub has named, with the keys of their tokens.
    logins: Vec<(SecretId, VerifyingKey)>,
    /// The secrets that this leaf never trusts again.
    retired: Vec<SecretId>,
    /// The addresses at which a hub has accepted this leaf, the latest one first.
    worked: Vec<FirstPeer>,
}

/// What the engine of a leaf needs to know about its membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafStanding {
    /// A hub whose own hash differs tells the leaf to ask.
    pub hash: ListHash,
    /// The hubs of its group, which it dials first. `None` without a group.
    pub hubs: Option<BTreeSet<NodeName>>,
}

/// When a running leaf must restart to use its new membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartNeed {
    /// It need not.
    Never,
    /// Only its addresses have changed, so it can keep the hub that it has.
    WithoutHub,
    /// Its invitation has changed.
    Now,
}

impl KeptMembership {
    /// Returns the membership with which a node starts; `None` unless the secret file makes it a leaf. `name` counts only for an
    /// invitation, and for a new device whose line needs approval. `random` becomes the private key of a new device.
    #[must_use]
    pub fn at_start(
        stored: Option<Self>,
        file: &Keyring,
        name: &NodeName,
        random: &[u8; 32],
    ) -> Option<Self> {
        let origin = file.origin(name)?;
        let stored = match stored {
            Some(stored) if stored.origin == origin => return Some(stored),
            other => other,
        };
        if let Some(line) = &file.enrollment {
            return Some(Self::enrolling(
                origin,
                line,
                stored.filter(|it| it.group().is_some()),
                name,
                random,
            ));
        }
        let invitation = file.line_of(name)?.invitation.as_ref()?;
        let (key, grants) = (invitation.key.clone(), vec![invitation.grant()]);
        let logins = file.trusted().iter().map(|keys| (keys.id(), keys.token)).collect();
        let (records, retired, worked) = Default::default();
        Some(Self { origin, key, name: name.clone(), grants, records, logins, retired, worked })
    }

    /// Another line keeps the key, the name and the write rights of a device. It replaces its secrets only if they are not the line's.
    fn enrolling(
        origin: [u8; 16],
        line: &EnrollmentLine,
        stored: Option<Self>,
        name: &NodeName,
        random: &[u8; 32],
    ) -> Self {
        let secret = line.formation.id();
        let (key, name, earlier, retired, worked) = match stored {
            Some(stored) if stored.has_outgrown(secret) => return Self { origin, ..stored },
            Some(it) => {
                (it.key.clone(), it.name.clone(), it.invited_rights().write.clone(), it.retired, it.worked)
            }
            None => {
                let key = SigningKey::from_bytes(random);
                let name = if line.enrollment.needs_approval {
                    name.clone()
                } else {
                    derived_name(endpoint_id(&key))
                };
                (key, name, Collections::none(), Vec::new(), Vec::new())
            }
        };
        let carried = Some(line.group.carrying(&name, &earlier)).filter(|it| MemberRecord::fits(&name, it));
        let rights = carried.unwrap_or_else(|| line.group.rights(&name));
        let grants = vec![line.grant(endpoint_id(&key), &name, rights)];
        let (records, logins) = (line.records.to_vec(), vec![(secret, line.formation.token)]);
        Self { origin, key, name, grants, records, logins, retired, worked }
    }

    /// Returns whether an enrollment line of this secret can give the leaf nothing.
    fn has_outgrown(&self, secret: SecretId) -> bool {
        self.retired.contains(&secret)
            || self.place().is_some() && self.grants.iter().any(|grant| grant.formation.id() == secret)
    }

    /// Returns the name of the leaf.
    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Returns whether this state has grown from the line that a secret file has now.
    #[must_use]
    pub fn is_of(&self, file: &Keyring) -> bool {
        file.origin(&self.name) == Some(self.origin)
    }

    fn best(&self, kind: u8) -> Option<&GroupRecord> {
        self.records.iter().filter(|record| record.subject().0 == kind).max_by_key(|record| record.body())
    }

    /// Returns the records of the place and of the group; none until a hub has given the leaf a place.
    pub fn place_and_group(&self) -> impl Iterator<Item = &GroupRecord> {
        self.best(PLACE).into_iter().flat_map(|place| [place].into_iter().chain(self.best(GROUP)))
    }

    /// Returns the place of the leaf.
    #[must_use]
    pub fn place(&self) -> Option<&LeafPlace> {
        if let GroupFact::Place(place) = self.best(PLACE)?.fact() { Some(place) } else { None }
    }

    /// Returns the group of the leaf, or that of its enrollment line.
    #[must_use]
    pub fn group(&self) -> Option<&Group> {
        self.best(GROUP)?.group()
    }

    /// Returns the permissions of the invitation, which the hubs enforce. They include former write permissions that the group still accepts.
    #[must_use]
    pub fn invited_rights(&self) -> &MemberRights {
        self.grants[0].record.rights()
    }

    /// Returns what the clients of the leaf may do: what both its invitation and its group allow.
    #[must_use]
    pub fn present_rights(&self) -> MemberRights {
        let invited = self.invited_rights();
        let Some(group) = self.group().map(|group| group.rights(&self.name)) else { return invited.clone() };
        MemberRights::of_leaf(invited.read.and(&group.read), invited.write.and(&group.write))
    }

    /// Returns the keys of the tokens that the hubs accept.
    pub fn token_keys(&self) -> impl Iterator<Item = VerifyingKey> {
        self.logins.iter().filter(|(secret, _)| !self.retired.contains(secret)).map(|(_, key)| *key)
    }

    /// Returns what the engine needs.
    #[must_use]
    pub fn standing(&self) -> LeafStanding {
        LeafStanding {
            hash: standing(self.place_and_group(), self.logins.iter().map(|(secret, _)| *secret)),
            hubs: self.group().map(|group| group.hubs.iter().map(|hub| hub.name.clone()).collect()),
        }
    }

    /// Returns the addresses of the group, those that have worked, and those in the secret file. So no edit locks the leaf out.
    #[must_use]
    pub fn peers(&self, file: &Keyring) -> Vec<FirstPeer> {
        let of_file = file.invitations().flat_map(|(invitation, _)| &invitation.peers);
        let mut seen = BTreeSet::new();
        let all = self.grants[0].peers.iter().chain(&self.worked).chain(of_file);
        all.filter(|peer| seen.insert((&peer.name, &peer.address))).cloned().collect()
    }

    /// Returns the keyring that replaces that of the secret file; `None` if the leaf has no group.
    #[must_use]
    pub fn keyring(&self, file: &Keyring) -> Option<Keyring> {
        self.group()?;
        let mut peers = Some(self.peers(file));
        let line = |grant: &Grant| {
            let grant = Grant { peers: peers.take().unwrap_or_default(), ..grant.clone() };
            KeyLine {
                root: RootSecret::new(self.key.as_bytes()),
                invitation: Some(grant.with_key(self.key.clone())),
            }
        };
        Some(Keyring::new(self.grants.iter().map(line).collect(), file.revoked.clone()))
    }

    /// Notes that a hub has accepted or answered the leaf at an address. Returns whether that is new, so that the state must be stored.
    ///
    /// The address is one of the [peers](Self::peers) with which the node has started. Its group can have dropped it since.
    pub fn reached(&mut self, peer: FirstPeer) -> bool {
        let count = self.worked.len();
        self.worked.retain(|known| (&known.name, &known.address) != (&peer.name, &peer.address));
        let is_new = self.worked.len() == count;
        self.worked.insert(0, peer);
        self.worked.truncate(WORKED_COUNT_MAX);
        is_new && self.group().is_some()
    }

    /// Returns the question for a hub.
    #[must_use]
    pub fn question(&self) -> Vec<u8> {
        self.question_from(None)
    }

    /// Returns the question with the host name that the hub shows while this device is pending.
    #[must_use]
    pub fn question_from(&self, host: Option<HostName>) -> Vec<u8> {
        let mut records = Vec::new();
        for grant in &self.grants {
            let signed = self.records.iter().filter(|record| record.signer() == grant.formation.id());
            records.push(ListRecord::Member(grant.record.clone()));
            records.extend(signed.cloned().map(ListRecord::Group));
        }
        LeafQuestion { name: self.name.clone(), records, host }.encode()
    }

    /// Returns the membership after the answer of the node that has proved the key `hub`.
    ///
    /// # Errors
    /// When the hub has refused, or no trusted secret stands behind it.
    pub fn answered(&self, hub: EndpointId, answer: &[u8]) -> Result<Self, LeafRefusal> {
        let RenewalAnswer { proofs, successions, logins, mut grants, mut records, .. } =
            RenewalAnswer::decode(answer)?;
        let is_retired = |key: &VerifyingKey| self.retired.contains(&SecretId::of(key));
        let mut trusted = Vec::from_iter(self.grants.iter().map(|grant| grant.formation.authority));
        // Only a leaf with a place follows the secret.
        let steps =
            SuccessionSteps::new(successions.iter().filter(|_| !grants.is_empty())).avoiding(is_retired);
        trusted.extend(steps.after(&trusted));
        let is_proof = |proof: &MemberRecord| {
            (proof.kind(), proof.key()) == (MemberKind::Secret, hub)
                && trusted.iter().any(|by| proof.is_signed_with(by))
        };
        if !proofs.iter().any(is_proof) {
            return Err(LeafRefusal::Unproved);
        }
        if grants.is_empty() {
            return Ok(Self { logins, ..self.clone() });
        }
        let key = endpoint_id(&self.key);
        grants.retain(|Grant { formation, record, .. }| {
            (record.kind(), record.key(), record.name()) == (MemberKind::Invited, key, &self.name)
                && record.rights().is_leaf()
                && record.is_signed_by(formation)
                && !is_retired(&formation.authority)
        });
        let present = Vec::from_iter(grants.iter().map(|grant| grant.formation.authority));
        records.extend(self.records.iter().cloned());
        records.retain(|record| present.iter().any(|by| record.is_signed_by(by)));
        let mut retired = self.retired.clone();
        retired.extend(steps.before(&present).iter().map(SecretId::of));
        retired.drain(..retired.len().saturating_sub(RETIRED_COUNT_MAX));
        let records = own_records(key, records).ok_or(LeafRefusal::Unproved)?;
        Ok(Self { grants, records, logins, retired, ..self.clone() })
    }

    /// Returns when a node that has started with the membership `running` must restart to use this one.
    #[must_use]
    pub fn restart_need(&self, running: &Self, file: &Keyring) -> RestartNeed {
        let invitations =
            |kept: &Self| Vec::from_iter(kept.grants.iter().map(|it| it.record.bytes().clone()));
        let addresses =
            |kept: &Self| BTreeSet::from_iter(kept.peers(file).into_iter().map(|it| (it.name, it.address)));
        // Streams that a token of a dropped secret has opened must end.
        let has_dropped = running.token_keys().any(|old| self.token_keys().all(|key| key != old));
        let is_adopted = self.group().is_some() && running.group().is_none();
        if has_dropped
            || invitations(self) != invitations(running)
            || self.present_rights() != running.present_rights()
        {
            RestartNeed::Now
        } else if is_adopted || !addresses(self).is_subset(&addresses(running)) {
            RestartNeed::WithoutHub
        } else {
            RestartNeed::Never
        }
    }
}

/// Keeps the greatest place of a leaf, the greatest record of its group, and its enrollment, each with all its signers. Returns `None`
/// without a place or its group.
fn own_records(key: EndpointId, mut records: Vec<GroupRecord>) -> Option<Vec<GroupRecord>> {
    let best =
        |subject| records.iter().filter(|it| it.subject() == subject).max_by_key(|it| it.body()).cloned();
    let place = best((PLACE, key.0))?;
    let GroupFact::Place(LeafPlace { group, enrolled, .. }) = place.fact() else { return None };
    let (group, enrollment) =
        (best(group_subject(group.as_str()))?, enrolled.and_then(|(by, _)| best((ENROLLMENT, by.0))));
    let winners = Vec::from_iter([place, group].into_iter().chain(enrollment));
    let mut seen = BTreeSet::new();
    records.retain(|record| {
        winners.iter().any(|it| (it.subject(), it.body()) == (record.subject(), record.body()))
            && seen.insert((record.subject(), record.signer()))
    });
    Some(records)
}
