//! The member list: a set of records that only grows. A revocation replaces the invitation of its key, in any order of arrival.

mod answering;
mod copies;
mod edits;
mod endorsing;
mod group_edits;
mod groups;
mod merging;
mod retiring;
mod trials;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ed25519_dalek::VerifyingKey;

pub(crate) use self::answering::{Asker, Enrolling};
pub use self::endorsing::RecordSource;
pub use self::groups::GroupRule;
pub(super) use self::groups::standing;
pub use self::retiring::ReturnObstacle;
use super::group_note::{HUBS_NOTE, INTERVAL_NOTE, RIGHTS_NOTE};
use super::group_record::{GROUP, RecordSubject};
use super::{GroupRecord, Keyring, ListRecord, MemberKind, MemberRecord, SecretId};
use crate::document::BlindWriter;
use crate::id::{DocId, EndpointId, NodeName};
use crate::limits;
use crate::scope::Collections;
use crate::shards::{ShardKey, ShardedMap};

/// The hash of some records.
pub type ListHash = [u8; 16];

/// The invitations, revocations and groups that the trusted secrets have signed, as far as this node knows them.
///
/// A clone is cheap. Each leaf that joins adds records while other tasks have the list, so a full copy would grow with the fleet.
#[derive(Debug, Clone)]
pub struct MemberList {
    keyring: Arc<Keyring>,
    records: ShardedMap<(EndpointId, SecretId), Arc<MemberRecord>>,
    keys: ShardedMap<NodeName, BTreeSet<EndpointId>>,
    revoked: Arc<BTreeSet<EndpointId>>,
    groups: ShardedMap<(RecordSubject, SecretId), Arc<GroupRecord>>,
    /// From the data folder of this node. They admit nobody, and only tell which write rights a leaf has had.
    retired_invitations: Arc<BTreeMap<EndpointId, Arc<MemberRecord>>>,
    omitted: Option<GroupRule>,
    hashes: OnceLock<Vec<(SecretId, ListHash)>>,
}

impl ShardKey for (EndpointId, SecretId) {
    fn shard(&self) -> u16 {
        self.0.0.shard()
    }
}

impl ShardKey for (RecordSubject, SecretId) {
    fn shard(&self) -> u16 {
        let (kind, subject) = self.0;
        u16::from_be_bytes([kind, subject[0]])
    }
}

/// The names of a fleet often begin alike, so the shard is a hash, and the map is not ordered by name.
impl ShardKey for NodeName {
    fn shard(&self) -> u16 {
        self.as_str().bytes().fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte)).into()
    }
}

impl MemberList {
    /// Returns a list with the records in the lines of a keyring.
    #[must_use]
    pub fn new(keyring: &Arc<Keyring>) -> Self {
        let (records, keys, revoked, groups, retired_invitations, omitted, hashes) = Default::default();
        let keyring = Arc::clone(keyring);
        let mut list = Self {
            keyring: Arc::clone(&keyring),
            records,
            keys,
            revoked,
            groups,
            retired_invitations,
            omitted,
            hashes,
        };
        let invited = keyring.invitations().map(|(invitation, _)| invitation.record());
        invited.chain(&keyring.revoked).for_each(|record| _ = list.add(record));
        list
    }

    /// Returns the keyring that decides which records count.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns whether a record would change the list if its signature is valid.
    #[must_use]
    pub fn lacks(&self, record: &MemberRecord) -> bool {
        // The bytes begin with the kind, and that of a revocation is the greatest.
        let known = self.records.get(&(record.key(), record.signer()));
        record.kind() != MemberKind::Secret && known.is_none_or(|known| known.bytes() < record.bytes())
    }

    /// Adds a record if it is new and a trusted secret has signed it. Returns whether it was added.
    pub fn add(&mut self, record: &MemberRecord) -> bool {
        if !self.lacks(record) || !self.keyring.trusts(record) {
            return false;
        }
        if record.kind() == MemberKind::Revoked
            && self.keyring.secret_of(record.name(), record.key()).is_none()
        {
            Arc::make_mut(&mut self.revoked).insert(record.key());
        }
        let mut keys = self.keys.get(record.name()).cloned().unwrap_or_default();
        keys.insert(record.key());
        self.keys.insert(record.name().clone(), keys);
        self.records.insert((record.key(), record.signer()), Arc::new(record.clone()));
        self.hashes = Default::default();
        self.show_rights_of_group(record.key());
        true
    }

    /// Works like [`MemberList::lacks`] for any kind of record.
    #[must_use]
    pub fn lacks_any(&self, record: &ListRecord) -> bool {
        match record {
            ListRecord::Member(record) => self.lacks(record),
            ListRecord::Group(record) => self.lacks_group_record(record),
        }
    }

    /// Returns whether a trusted secret has signed a record.
    #[must_use]
    pub fn trusts(&self, record: &ListRecord) -> bool {
        match record {
            ListRecord::Member(record) => self.keyring.trusts(record),
            ListRecord::Group(record) => self.trusts_group_record(record),
        }
    }

    /// Works like [`MemberList::add`] for any kind of record.
    pub fn add_any(&mut self, record: &ListRecord) -> bool {
        match record {
            ListRecord::Member(record) => self.add(record),
            ListRecord::Group(record) => self.add_group_record(record),
        }
    }

    /// Returns the records about groups that an earlier list lacks.
    pub fn group_records_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a GroupRecord> {
        let unshared = self.groups.unshared(&earlier.groups).map(|(_, record)| &**record);
        unshared.filter(|record| earlier.lacks_group_record(record))
    }

    /// Returns the invitations and revocations that an earlier list lacks.
    pub fn records_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a MemberRecord> {
        let unshared = self.records.unshared(&earlier.records).map(|(_, record)| &**record);
        unshared.filter(|record| earlier.lacks(record))
    }

    /// Returns whether this list is a clone of an earlier one whose [records](Self::records) have not changed, nor their rights.
    pub(crate) fn shares_records(&self, earlier: &Self) -> bool {
        self.records.count() == earlier.records.count()
            && self.records.unshared(&earlier.records).next().is_none()
    }

    /// Returns all invitations and revocations, ordered by key. That of a leaf in a group shows the rights of its next invitation.
    pub fn records(&self) -> impl Iterator<Item = &MemberRecord> {
        self.records.iter().map(|(_, record)| &**record)
    }

    /// Returns what each record permits its key to read, and to write.
    pub(crate) fn permitted_sets(&self) -> impl Iterator<Item = &Collections> {
        self.records().map(MemberRecord::rights).flat_map(|rights| [&rights.read, &rights.write])
    }

    /// Returns the invitation of a key, unless the key is revoked.
    #[must_use]
    pub fn invitation(&self, key: EndpointId) -> Option<&MemberRecord> {
        self.shared_invitation(key).map(Arc::as_ref)
    }

    pub(crate) fn shared_invitation(&self, key: EndpointId) -> Option<&Arc<MemberRecord>> {
        self.records_of(key)
            .find(|record| record.kind() == MemberKind::Invited)
            .filter(|_| !self.is_revoked(key))
    }

    /// Returns the invitations of a name that are not revoked.
    pub fn invitations_of(&self, name: &NodeName) -> impl Iterator<Item = &MemberRecord> {
        self.keys.get(name).into_iter().flatten().filter_map(|key| self.invitation(*key))
    }

    /// Returns the devices that may write a document but not read it, ordered by name.
    #[must_use]
    pub fn blind_writers(&self, doc: &DocId) -> Vec<BlindWriter> {
        let is_blind = |name: &NodeName| self.invitations_of(name).any(|it| it.rights().is_blind_for(doc));
        let blind = BTreeMap::from_iter(self.keys.iter().filter(|(name, _)| is_blind(name)));
        blind
            .into_iter()
            .map(|(name, keys)| BlindWriter {
                name: name.clone(),
                tags: keys.iter().map(EndpointId::tag).collect(),
            })
            .collect()
    }

    /// Returns whether a name has an invitation or a revocation.
    #[must_use]
    pub fn has_name(&self, name: &NodeName) -> bool {
        self.keys.contains_key(name)
    }

    /// Returns whether a key is revoked.
    #[must_use]
    pub fn is_revoked(&self, key: EndpointId) -> bool {
        self.revoked.contains(&key)
    }

    /// Returns whether a name has keys, and all of them are revoked.
    pub(crate) fn is_name_revoked(&self, name: &NodeName) -> bool {
        self.keys.get(name).is_some_and(|keys| keys.is_subset(&self.revoked))
    }

    /// Returns the keys that a node with this name can have, the most likely one first.
    pub(crate) fn candidates(&self, name: &NodeName) -> Vec<EndpointId> {
        let invited = self.keys.get(name).into_iter().flatten();
        let peers = self.keyring.invitations().flat_map(|(invitation, _)| &invitation.peers);
        let named = peers.filter(|peer| peer.name == *name).flat_map(|peer| &peer.keys);
        let derived = self.keyring.secrets().rev().map(|secret| secret.endpoint_of(name));
        let mut seen = BTreeSet::new();
        let all = invited.chain(named).copied().chain(derived);
        all.filter(|key| !self.is_revoked(*key) && seen.insert(*key)).collect()
    }

    /// Returns whether an unsigned claim that a name has a key agrees with all that this node knows.
    pub(crate) fn may_have(&self, name: &NodeName, key: EndpointId) -> bool {
        match &self.candidates(name)[..] {
            [] => {
                VerifyingKey::from_bytes(&key.0).is_ok() && self.records().all(|record| record.key() != key)
            }
            keys => keys.contains(&key),
        }
    }

    /// Returns each trusted secret with the hash of its records.
    #[must_use]
    pub fn hashes(&self) -> &[(SecretId, ListHash)] {
        let of = |secret| {
            let records = self.signed_bytes().filter(|(signer, _)| *signer == secret);
            (secret, hash(records.map(|(_, bytes)| &bytes[..])))
        };
        self.hashes.get_or_init(|| self.keyring.trusted().iter().map(|keys| of(keys.id())).collect())
    }

    /// Returns the bytes of each record, with the secret that has signed it.
    fn signed_bytes(&self) -> impl Iterator<Item = (SecretId, &Bytes)> {
        let members = self.records().map(|it| (it.signer(), it.bytes()));
        members.chain(self.group_records().map(|it| (it.signer(), it.bytes())))
    }

    /// Splits the records of some secrets by their keys. Returns the parts that have records, each with its number and hash.
    pub(crate) fn parts(&self, secrets: &[SecretId]) -> Vec<((u8, ListHash), Vec<&Bytes>)> {
        let mut parts: BTreeMap<u8, Vec<&Bytes>> = BTreeMap::new();
        for (_, bytes) in self.signed_bytes().filter(|(signer, _)| secrets.contains(signer)) {
            // The key follows the kind. Groups come first, because their places allow nothing without them.
            let is_first = matches!(bytes[0], GROUP | RIGHTS_NOTE | HUBS_NOTE | INTERVAL_NOTE);
            let number = if is_first { 0 } else { bytes[1] % limits::MEMBER_PARTS_COUNT };
            parts.entry(number).or_default().push(bytes);
        }
        let hashed = |records: &[&Bytes]| hash(records.iter().map(|bytes| &bytes[..]));
        parts.into_iter().map(|(number, records)| ((number, hashed(&records)), records)).collect()
    }
}

fn hash<'a>(parts: impl Iterator<Item = &'a [u8]>) -> ListHash {
    let (mut hasher, mut hash) = (blake3::Hasher::new(), ListHash::default());
    parts.for_each(|bytes| _ = hasher.update(bytes));
    hasher.finalize_xof().fill(&mut hash);
    hash
}
