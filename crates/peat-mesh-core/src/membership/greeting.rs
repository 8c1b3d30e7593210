//! The greeting: the first message in each direction of a connection between nodes.
//!
//! ```text
//! "PEAT" │ 5 │ size of the rest: u16 │ n: u8, n × { size: u16, record } │ m: u8, m × { id of a secret: 8, hash of its list: 16 }
//!        │ capabilities: u64
//! ```
//!
//! The records are about the sender's key. TLS has proved that the sender has this key, so a copied greeting is useless.

use ed25519_dalek::SigningKey;
use zeroize::Zeroizing;

use super::fields::{UnreadFields, put_sized};
use super::root::endpoint_id;
use super::{Capabilities, Keyring, ListHash, MemberKind, MemberList, MemberRecord, MemberRights, SecretId};
use crate::id::{EndpointId, NodeName};
use crate::limits::{MEMBER_RECORD_BYTES_MAX, SECRETS_COUNT_MAX};

/// Size of the start of a greeting, which has the size of the rest, in bytes.
pub const GREETING_HEADER_BYTES: usize = 7;
/// Largest rest of a greeting, in bytes.
const BODY_BYTES_MAX: usize = 2 * MEMBER_RECORD_BYTES_MAX;
/// The part of it that the records may have, in bytes.
const RECORDS_BYTES_MAX: usize = BODY_BYTES_MAX - 96;
const MAGIC: &[u8; 4] = b"PEAT";
const VERSION: u8 = 5;

/// Why a greeting is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProofError {
    /// The message does not start with the magic bytes.
    #[error("peer does not speak the peat-mesh protocol")]
    NotPeat,
    /// The peer uses another version of the protocol.
    #[error("peer uses protocol version {theirs}, which this node does not expect")]
    Version {
        /// The protocol version of the peer.
        theirs: u8,
    },
    /// No trusted secret has signed a record of the peer's key.
    #[error("peer does not hold this formation's secret")]
    Secret,
    /// The invitation of the peer is revoked.
    #[error("the key of {name} is revoked")]
    Revoked {
        /// The name in the invitation.
        name: NodeName,
    },
    /// The peer is a member, but lacks some of the [baseline](Capabilities::BASELINE).
    #[error("{} runs version 0.6 or earlier; upgrade it through 0.7", .0.name())]
    TooOld(Box<MemberRecord>),
}

/// The key of one node, and the records that make it a member.
#[derive(Debug, Clone)]
pub struct NodeKeys {
    key: SigningKey,
    /// One record of each secret that the node has, and then those of its invitations.
    records: Vec<MemberRecord>,
}

impl NodeKeys {
    /// Returns the keys of a node. No peer accepts them unless the keyring [fits](Keyring::fits) the name.
    #[must_use]
    pub fn new(keyring: &Keyring, name: &NodeName) -> Self {
        let key = keyring.node_key(name);
        let sign = |secret| {
            MemberRecord::sign(secret, MemberKind::Secret, endpoint_id(&key), name, MemberRights::ALL)
        };
        let mut records = Vec::from_iter(keyring.secrets().map(sign));
        // During a change of the secret, a leaf in a group has an invitation of each secret for its key.
        let invited = keyring.invitations().map(|(invitation, _)| &invitation.record);
        let mut bytes = records.iter().map(|record| record.bytes().len()).sum::<usize>();
        for (count, record) in
            invited.filter(|it| (it.key(), it.name()) == (endpoint_id(&key), name)).enumerate()
        {
            bytes += record.bytes().len();
            if count == 0 || bytes <= RECORDS_BYTES_MAX && records.len() <= SECRETS_COUNT_MAX {
                records.push(record.clone());
            }
        }
        Self { key, records }
    }

    /// Returns the public key.
    #[must_use]
    pub fn endpoint_id(&self) -> EndpointId {
        endpoint_id(&self.key)
    }

    /// Returns the private key.
    #[must_use]
    pub fn private_key(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.key.to_bytes())
    }

    /// Returns the rights of the node.
    #[must_use]
    pub fn rights(&self) -> MemberRights {
        self.records.first().map_or(MemberRights::ALL, |record| record.rights().clone())
    }

    /// Returns whether a trusted secret has signed a record of the node. A device that is still enrolling has none.
    #[must_use]
    pub fn are_admitted(&self, keyring: &Keyring) -> bool {
        self.records.iter().any(|record| keyring.trusted().iter().any(|keys| keys.id() == record.signer()))
    }

    /// Returns the greeting of the node.
    #[must_use]
    pub fn greeting(&self, list: &MemberList) -> Greeting {
        Greeting {
            records: self.records.clone(),
            lists: list.hashes().to_vec(),
            capabilities: Capabilities::ALL,
        }
    }

    /// Returns the greeting for a peer that has turned out to be a leaf.
    #[must_use]
    pub fn greeting_to_leaf(&self, list: &MemberList) -> Greeting {
        Greeting {
            records: self.records.clone(),
            lists: without_hashes(list),
            capabilities: Capabilities::ALL,
        }
    }
}

/// Returns the trusted secrets, each with zeros for its hash. A leaf compares no member list. Each leaf that joins changes the list, so
/// a hub would otherwise hash the records of the whole fleet in nearly every handshake.
fn without_hashes(list: &MemberList) -> Vec<(SecretId, ListHash)> {
    list.keyring().trusted().iter().map(|keys| (keys.id(), ListHash::default())).collect()
}

/// The records of a node, and the state of its member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Greeting {
    records: Vec<MemberRecord>,
    lists: Vec<(SecretId, ListHash)>,
    capabilities: Capabilities,
}

/// The result of a handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The record that makes the peer a member.
    pub record: MemberRecord,
    /// What may cross the connection: the rights of that record, within the group of the peer.
    pub allowed: MemberRights,
    /// What both ends can do.
    pub capabilities: Capabilities,
    /// The secrets that both ends trust, with the hashes that this node has sent.
    pub(crate) lists: Vec<(SecretId, ListHash)>,
    /// Whether the peer has sent the same hashes. Both ends have the same value, unless one of them is a leaf.
    pub(crate) are_equal: bool,
}

impl Greeting {
    /// Returns the bytes, with their header.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut body = vec![self.records.len() as u8];
        self.records.iter().for_each(|record| put_sized(&mut body, record.bytes()));
        body.push(self.lists.len() as u8);
        body.extend(self.lists.iter().flat_map(|(secret, hash)| secret.0.iter().chain(hash)));
        body.extend(self.capabilities.0.to_be_bytes());
        let mut out = [&MAGIC[..], &[VERSION]].concat();
        put_sized(&mut out, &body);
        out
    }

    /// Returns the number of bytes after a header.
    ///
    /// # Errors
    /// When the header is not that of a greeting of this version.
    pub fn body_bytes(header: &[u8; GREETING_HEADER_BYTES]) -> Result<usize, ProofError> {
        let [magic @ .., version, high, low] = *header;
        match usize::from(u16::from_be_bytes([high, low])) {
            _ if magic != *MAGIC => Err(ProofError::NotPeat),
            _ if version != VERSION => Err(ProofError::Version { theirs: version }),
            bytes @ ..=BODY_BYTES_MAX => Ok(bytes),
            _ => Err(ProofError::NotPeat),
        }
    }

    /// Reads the bytes after the header. Returns `None` if they are not those of a greeting.
    #[must_use]
    pub fn decode(body: &[u8]) -> Option<Self> {
        let mut fields = UnreadFields(body);
        let records = fields.list(SECRETS_COUNT_MAX + 1, |fields| MemberRecord::decode(fields.sized()?))?;
        let lists =
            fields.list(SECRETS_COUNT_MAX, |fields| Some((SecretId(fields.array()?), fields.array()?)))?;
        let capabilities = Capabilities(u64::from_be_bytes(fields.array()?));
        fields.0.is_empty().then_some(Self { records, lists, capabilities })
    }

    /// Checks the greeting of a peer that has proved `key`. `list` must be the one from which this node's greeting is made.
    ///
    /// # Errors
    /// When no trusted secret has signed a record of this key, the key is revoked, or the peer is too old.
    pub fn admit(self, key: EndpointId, list: &MemberList) -> Result<Admission, ProofError> {
        let is_valid = |record: &MemberRecord| record.key() == key && list.keyring().trusts(record);
        let record = self.records.into_iter().find(is_valid).ok_or(ProofError::Secret)?;
        if record.kind() == MemberKind::Revoked || list.is_revoked(key) {
            return Err(ProofError::Revoked { name: record.name().clone() });
        }
        if !self.capabilities.has(Capabilities::BASELINE) {
            return Err(ProofError::TooOld(Box::new(record)));
        }
        let capabilities = self.capabilities.and(Capabilities::ALL);
        let mut lists = if record.rights().is_leaf() { without_hashes(list) } else { list.hashes().to_vec() };
        lists.retain(|(secret, _)| self.lists.iter().any(|(theirs, _)| theirs == secret));
        let are_equal = lists.iter().all(|own| self.lists.contains(own));
        Ok(Admission { allowed: list.allowed(&record), record, capabilities, lists, are_equal })
    }
}
