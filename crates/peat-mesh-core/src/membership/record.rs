//! A signed statement about one key. Each text has a length of 2 bytes before it.
//!
//! ```text
//!  1     kind: 1 invited, 2 has the secret, 3 revoked
//! 32     public key of the node
//!  8     id of the secret
//! text   name
//! text   collections that the node receives: names with commas, or *
//! text   collections that it may write
//! 64     Ed25519 signature over "peat-mesh/2 member" and everything above
//! ```

use std::fmt;

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signature, Signer as _};

use super::fields::{UnreadFields, put_sized};
use super::{PublicKeys, RootSecret, SecretId, SignError};
use crate::id::{EndpointId, NodeName};
use crate::limits;
use crate::scope::Collections;

const CONTEXT: &[u8] = b"peat-mesh/2 member";

/// What a record states about its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberKind {
    /// The key has an invitation.
    Invited = 1,
    /// The node has the formation secret. Such a record is in no member list.
    Secret = 2,
    /// The key is locked out for good.
    Revoked = 3,
}

impl MemberKind {
    /// Returns the kind as one word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Invited => "invited",
            Self::Secret => "secret",
            Self::Revoked => "revoked",
        }
    }
}

/// The collections that a node receives, and those whose changes it may bring to others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRights {
    pub(crate) read: Collections,
    pub(crate) write: Collections,
}

impl MemberRights {
    /// No limits.
    pub const ALL: Self = Self { read: Collections::All, write: Collections::All };

    /// Returns rights without any collection.
    #[must_use]
    pub fn none() -> Self {
        Self { read: Collections::none(), write: Collections::none() }
    }

    /// Parses two lists of collections. Each has names with commas, `*` or nothing.
    ///
    /// # Errors
    /// When a name is not that of a collection.
    pub fn new(read: &str, write: &str) -> Result<Self, SignError> {
        let parse = |text: &str| {
            let names: Vec<&str> = text.split(',').map(str::trim).collect();
            if let Some(name) = names.iter().find(|name| name.starts_with('_')) {
                return Err(SignError::Rights(format!("{name:?} has settings, which every node receives")));
            }
            Collections::parse(&names.join(",")).map_err(SignError::Rights)
        };
        Ok(Self { read: parse(read)?, write: parse(write)? })
    }

    /// Returns the collections that the node receives, as [`MemberRights::new`] takes them.
    #[must_use]
    pub fn read(&self) -> String {
        self.read.to_string()
    }

    /// Returns the collections that the node may write, as [`MemberRights::new`] takes them.
    #[must_use]
    pub fn write(&self) -> String {
        self.write.to_string()
    }

    /// Returns whether any collection is excluded.
    #[must_use]
    pub fn are_limited(&self) -> bool {
        *self != Self::ALL
    }

    /// Returns whether the node may write to a collection that it does not receive. Such a node can differ from its peers forever.
    #[must_use]
    pub fn are_one_way(&self) -> bool {
        self.read.and(&self.write) != self.write
    }

    /// Returns whether the node may write to a collection, but not read it.
    pub(crate) fn is_blind(&self, collection: &str) -> bool {
        self.may_write(collection) && !self.may_read(collection)
    }

    /// Returns whether peers send a collection to the node.
    #[must_use]
    pub fn may_read(&self, collection: &str) -> bool {
        self.read.has_collection(collection)
    }

    /// Returns whether peers take changes of a collection from the node. They take no settings from a node with limits.
    #[must_use]
    pub fn may_write(&self, collection: &str) -> bool {
        !self.are_limited() || !collection.starts_with('_') && self.write.has_collection(collection)
    }
}

/// What a formation secret has signed about one key. A record is public, and is printed as one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRecord {
    kind: MemberKind,
    key: EndpointId,
    signer: SecretId,
    name: NodeName,
    rights: MemberRights,
    bytes: Bytes,
}

impl MemberRecord {
    pub(super) fn sign(
        secret: &RootSecret,
        kind: MemberKind,
        key: EndpointId,
        name: &NodeName,
        rights: MemberRights,
    ) -> Self {
        let authority = secret.authority();
        let signer = SecretId::of(&authority.verifying_key());
        let mut bytes = [&[kind as u8][..], &key.0, &signer.0].concat();
        for text in [name.as_str(), &rights.read(), &rights.write()] {
            put_sized(&mut bytes, text.as_bytes());
        }
        bytes.extend(authority.sign(&[CONTEXT, &bytes].concat()).to_bytes());
        Self { kind, key, signer, name: name.clone(), rights, bytes: bytes.into() }
    }

    /// Reads a record without checking its signature. Returns `None` for other bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields =
            UnreadFields(Some(bytes).filter(|bytes| bytes.len() <= limits::MEMBER_RECORD_BYTES_MAX)?);
        let kind = match fields.array()? {
            [1] => MemberKind::Invited,
            [2] => MemberKind::Secret,
            [3] => MemberKind::Revoked,
            _ => return None,
        };
        let (key, signer) = (EndpointId(fields.array()?), SecretId(fields.array()?));
        let name = NodeName::new(fields.text()?).ok()?;
        let rights = MemberRights::new(fields.text()?, fields.text()?).ok()?;
        let bytes = Bytes::copy_from_slice(bytes);
        (fields.0.len() == Signature::BYTE_SIZE).then_some(Self { kind, key, signer, name, rights, bytes })
    }

    /// Reads a printed record without checking its signature. Returns `None` for other text.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let (kind, text) = line.trim().split_once(':')?;
        Self::decode(&BASE64URL_NOPAD.decode(text.as_bytes()).ok()?)
            .filter(|record| record.kind.as_str() == kind)
    }

    pub(super) fn is_signed_by(&self, keys: &PublicKeys) -> bool {
        let Some((signed, signature)) = self.bytes.split_last_chunk() else { return false };
        self.signer == keys.id()
            && keys
                .authority
                .verify_strict(&[CONTEXT, signed].concat(), &Signature::from_bytes(signature))
                .is_ok()
    }

    /// Returns what the record states.
    #[must_use]
    pub fn kind(&self) -> MemberKind {
        self.kind
    }

    /// Returns the public key of the node.
    #[must_use]
    pub fn key(&self) -> EndpointId {
        self.key
    }

    /// Returns the secret that has signed the record.
    #[must_use]
    pub fn signer(&self) -> SecretId {
        self.signer
    }

    /// Returns the name of the node.
    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Returns the rights of the node.
    #[must_use]
    pub fn rights(&self) -> &MemberRights {
        &self.rights
    }

    /// Returns the encoded record.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl fmt::Display for MemberRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind.as_str(), BASE64URL_NOPAD.encode(&self.bytes))
    }
}
