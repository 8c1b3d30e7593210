//! A signed statement about one key. Each text has a length of 2 bytes before it.
//!
//! ```text
//!  1     kind: 1 invited, 2 has the secret, 3 revoked
//! 32     public key of the node
//!  8     id of the secret
//! text   name
//! text   collections and prefixes that the node receives: names with commas, or *. For a leaf, "/leaf," is before them
//! text   those that it may write
//! 64     Ed25519 signature over "peat-mesh/2 member" and everything above
//! ```

use std::fmt;

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};

use super::fields::{UnreadFields, put_sized};
use super::signatures::is_signed;
use super::{MemberRights, PublicKeys, RootSecret, SecretId};
use crate::id::{EndpointId, NodeName};
use crate::limits;

const CONTEXT: &[u8] = b"peat-mesh/2 member";
/// Size of the kind, the key and the id of the secret, in bytes.
const HEAD_BYTES: usize = 1 + 32 + 8;
/// Marks the rights of a leaf. No list of collections begins like this.
const LEAF: &str = "/leaf,";
/// Marks the rights of a leaf that is invited into a group. Each version ignores the space.
const LEAF_OF_GROUP: &str = "/leaf, ";

/// What a record states about its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberKind {
    /// The key has an invitation.
    Invited = 1,
    /// The node has the formation secret. Such a record never appears in a member list.
    Secret = 2,
    /// The key is locked out permanently.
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

/// A statement about one key, signed with a formation secret. A record is public, and is printed as one line.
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
        Self::sign_as(&secret.authority(), kind, key, name, rights)
    }

    pub(super) fn sign_as(
        authority: &SigningKey,
        kind: MemberKind,
        key: EndpointId,
        name: &NodeName,
        rights: MemberRights,
    ) -> Self {
        Self::sign_marked(authority, kind, (key, name), rights, LEAF)
    }

    /// Returns this invitation of a leaf with the mark that it is [for a group](Self::is_for_group).
    pub(super) fn for_group(&self, secret: &RootSecret) -> Self {
        Self::sign_marked(
            &secret.authority(),
            self.kind,
            (self.key, &self.name),
            self.rights.clone(),
            LEAF_OF_GROUP,
        )
    }

    /// Returns whether the key was invited into a group. A hub that has no place for it has lost that record.
    pub(super) fn is_for_group(&self) -> bool {
        let mut fields = UnreadFields(&self.bytes);
        let read = fields.array::<HEAD_BYTES>().and_then(|_| fields.sized()).and_then(|_| fields.text());
        read.is_some_and(|read| read.starts_with(LEAF_OF_GROUP))
    }

    fn sign_marked(
        authority: &SigningKey,
        kind: MemberKind,
        (key, name): (EndpointId, &NodeName),
        rights: MemberRights,
        leaf_mark: &str,
    ) -> Self {
        let signer = SecretId::of(&authority.verifying_key());
        let mut bytes = [&[kind as u8][..], &key.0, &signer.0].concat();
        let read = [if rights.is_leaf() { leaf_mark } else { "" }, &rights.read()].concat();
        for text in [name.as_str(), &read, &rights.write()] {
            put_sized(&mut bytes, text.as_bytes());
        }
        bytes.extend(authority.sign(&[CONTEXT, &bytes].concat()).to_bytes());
        Self { kind, key, signer, name: name.clone(), rights, bytes: bytes.into() }
    }

    /// Returns whether the record of a leaf can have these rights.
    pub(super) fn fits(name: &NodeName, rights: &MemberRights) -> bool {
        const FIXED_BYTES: usize = HEAD_BYTES + 3 * 2 + LEAF.len() + Signature::BYTE_SIZE;
        let (read, write) = (rights.read(), rights.write());
        FIXED_BYTES + name.as_str().len() + read.len() + write.len() <= limits::MEMBER_RECORD_BYTES_MAX
            && MemberRights::new(&read, &write).is_ok()
    }

    /// Returns the record with other rights than its bytes have. For the member list, in which the group of a leaf decides.
    pub(super) fn shown_with(&self, rights: MemberRights) -> Self {
        Self { rights, ..self.clone() }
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
        let (read, write) = (fields.text()?, fields.text()?);
        let rights = MemberRights::new(read.strip_prefix(LEAF).unwrap_or(read), write).ok()?;
        let rights = rights.leaf(read.starts_with(LEAF));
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
        self.is_signed_with(&keys.authority)
    }

    pub(super) fn is_signed_with(&self, authority: &VerifyingKey) -> bool {
        let Some((signed, signature)) = self.bytes.split_last_chunk() else { return false };
        self.signer == SecretId::of(authority) && is_signed(authority, &[CONTEXT, signed].concat(), signature)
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

    /// Returns the permissions of the node.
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
