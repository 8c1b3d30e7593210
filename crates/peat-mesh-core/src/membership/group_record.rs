//! The records of the member list that manage leaves. Unlike invitations, they change: the greater version of a subject wins, and then
//! the greater content.
//!
//! ```text
//!  1  kind: 4 group, 5 place, 6 enrollment, 7 holding, 8 succession; from 9 on, a note
//! 32  subject: a key, or the hash of a name
//!  8  id of the secret
//!  8  version; for a group, that of its rights
//!  8  the version that the signer knew; for a group, the highest bit and the version of its addresses
//!     content
//! 64  Ed25519 signature over "peat-mesh/3 group" and everything above
//! ```
//!
//! A stored group can also be signed like the other kinds, without that bit. Its rights and addresses then share one version.

use std::fmt;

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signature, Signer as _, VerifyingKey};

use super::fields::{UnreadFields, put_sized};
use super::group::GroupPart;
use super::signatures::is_signed;
use super::{Group, GroupNote, MemberRecord, RootSecret, SecretId, Succession};
use crate::id::{EndpointId, NodeName};
use crate::scope::Collections;

/// Largest record about a group, in bytes.
pub const GROUP_RECORD_BYTES_MAX: usize = crate::wire::LIST_RECORD_BYTES_MAX;
const CONTEXT: &[u8] = b"peat-mesh/3 group";
/// The start of a printed record.
const PREFIX: &str = "group:";
/// Size of the kind, the subject and the id of the secret, in bytes.
const HEAD_BYTES: usize = 41;
/// Marks the second number of a group as the version of its addresses.
const HUBS_VERSION_BIT: u64 = 1 << 63;

pub(super) const GROUP: u8 = 4;
pub(super) const PLACE: u8 = 5;
pub(super) const ENROLLMENT: u8 = 6;
pub(super) const HOLDING: u8 = 7;
pub(super) const SUCCESSION: u8 = 8;

/// The kind of a record, and what it is about.
pub(super) type RecordSubject = (u8, [u8; 32]);

/// Puts a leaf into a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafPlace {
    /// The key of the leaf.
    pub key: EndpointId,
    /// The name of the leaf.
    pub name: NodeName,
    /// The name of the group.
    pub group: NodeName,
    /// The enrollment key with which the leaf came, and when, in milliseconds since 1970. `None` if it came with an invitation.
    pub enrolled: Option<(EndpointId, u64)>,
}

/// Lets the holders of one key join a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrollment {
    /// The public part of the key.
    pub key: EndpointId,
    /// The name of the group.
    pub group: NodeName,
    /// Most devices that join without approval.
    pub devices_count_max: u32,
    /// Whether each device chooses its name, and waits for an admin.
    pub needs_approval: bool,
}

/// What hubs have given to a leaf, and what it is known to run with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafHolding {
    /// The key of the leaf.
    pub key: EndpointId,
    /// The write rights of the invitations that it got.
    pub write: Collections,
    /// `None` until the leaf has connected with the records of its group.
    pub confirmed: Option<ConfirmedHolding>,
}

/// The records with which a leaf has connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfirmedHolding {
    /// The hash of its place and its group.
    pub(super) records: [u8; 16],
    /// The newest secret of which it has an invitation.
    pub secret: SecretId,
    /// When it first came with these, in milliseconds since 1970.
    pub since_ms: u64,
}

/// What a [`GroupRecord`] states.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "each type has its description")]
pub enum GroupFact {
    Group(Group),
    Place(LeafPlace),
    Enrollment(Enrollment),
    Holding(LeafHolding),
    Succession(Succession),
    Note(GroupNote),
}

pub(super) fn group_subject(name: &str) -> RecordSubject {
    (GROUP, *blake3::hash(name.as_bytes()).as_bytes())
}

impl GroupFact {
    pub(super) fn subject(&self) -> RecordSubject {
        match self {
            Self::Group(group) => group_subject(group.name.as_str()),
            Self::Place(place) => (PLACE, place.key.0),
            Self::Enrollment(enrollment) => (ENROLLMENT, enrollment.key.0),
            Self::Holding(holding) => (HOLDING, holding.key.0),
            Self::Succession(succession) => (SUCCESSION, *blake3::hash(&succession.encode()).as_bytes()),
            Self::Note(note) => note.subject(),
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Group(group) => group.put(out),
            Self::Place(LeafPlace { name, group, enrolled, .. }) => {
                put_sized(out, name.as_str().as_bytes());
                put_sized(out, group.as_str().as_bytes());
                if let Some((key, at_ms)) = enrolled {
                    out.extend(key.0.into_iter().chain(at_ms.to_be_bytes()));
                }
            }
            Self::Enrollment(Enrollment { group, devices_count_max, needs_approval, .. }) => {
                put_sized(out, group.as_str().as_bytes());
                out.extend(devices_count_max.to_be_bytes());
                out.push(u8::from(*needs_approval));
            }
            Self::Holding(LeafHolding { write, confirmed, .. }) => {
                put_sized(out, write.to_string().as_bytes());
                if let Some(ConfirmedHolding { records, secret, since_ms }) = confirmed {
                    out.extend([&records[..], &secret.0, &since_ms.to_be_bytes()].concat());
                }
            }
            Self::Succession(succession) => out.extend(succession.encode()),
            Self::Note(note) => note.put(out),
        }
    }

    fn read((kind, subject): RecordSubject, content: &[u8]) -> Option<Self> {
        let (key, mut fields) = (EndpointId(subject), UnreadFields(content));
        let fact = match kind {
            GROUP => Self::Group(Group::read(&mut fields)?),
            PLACE => Self::Place(LeafPlace {
                key,
                name: fields.name()?,
                group: fields.name()?,
                enrolled: fields.rest(|fields| Some((EndpointId(fields.array()?), fields.number()?)))?,
            }),
            ENROLLMENT => Self::Enrollment(Enrollment {
                key,
                group: fields.name()?,
                devices_count_max: u32::from_be_bytes(fields.array()?),
                needs_approval: fields.array()? != [0],
            }),
            HOLDING => Self::Holding(LeafHolding {
                key,
                write: fields.collections()?,
                confirmed: fields.rest(|fields| {
                    let (records, secret) = (fields.array()?, SecretId(fields.array()?));
                    Some(ConfirmedHolding { records, secret, since_ms: fields.number()? })
                })?,
            }),
            SUCCESSION => Self::Succession(Succession::read(&mut fields)?),
            _ => Self::Note(GroupNote::read(kind, key, &mut fields)?),
        };
        (fields.0.is_empty() && fact.subject() == (kind, subject)).then_some(fact)
    }
}

/// What a formation secret has signed about a group or one of its leaves. A record is public, and is printed as one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupRecord {
    fact: GroupFact,
    subject: RecordSubject,
    signer: SecretId,
    version: u64,
    base: u64,
    bytes: Bytes,
}

impl GroupRecord {
    /// `base` is the version that the signer knew.
    pub(super) fn sign(secret: &RootSecret, fact: GroupFact, version: u64, base: u64) -> Self {
        let mut body = [version.to_be_bytes(), base.to_be_bytes()].concat();
        fact.put(&mut body);
        Self { subject: fact.subject(), fact, signer: secret.id(), version, base, bytes: Bytes::new() }
            .with_body(secret, &body)
    }

    /// Signs a group with the versions of its rights and of its addresses.
    pub(super) fn sign_group(secret: &RootSecret, group: Group, [rights, hubs]: [u64; 2]) -> Self {
        Self::sign(secret, GroupFact::Group(group), rights, HUBS_VERSION_BIT | hubs)
    }

    /// Returns the same statement of another secret. Each hub gets the same bytes.
    pub(super) fn signed_again(&self, secret: &RootSecret) -> Self {
        self.clone().with_body(secret, self.body())
    }

    fn with_body(self, secret: &RootSecret, body: &[u8]) -> Self {
        let authority = secret.authority();
        let signer = SecretId::of(&authority.verifying_key());
        let mut bytes = [&[self.subject.0][..], &self.subject.1, &signer.0, body].concat();
        bytes.extend(authority.sign(&[CONTEXT, &bytes].concat()).to_bytes());
        Self { signer, bytes: bytes.into(), ..self }
    }

    /// Reads a record without checking its signature. Returns `None` for other bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (signed, _) = bytes
            .split_last_chunk::<{ Signature::BYTE_SIZE }>()
            .filter(|_| bytes.len() <= GROUP_RECORD_BYTES_MAX)?;
        let mut fields = UnreadFields(signed);
        let [kind] = fields.array()?;
        let (subject, signer) = ((kind, fields.array()?), SecretId(fields.array()?));
        let (version, base) = (fields.number()?, fields.number()?);
        let fact = GroupFact::read(subject, fields.0)?;
        Some(Self { fact, subject, signer, version, base, bytes: Bytes::copy_from_slice(bytes) })
    }

    pub(super) fn is_signed_by(&self, authority: &VerifyingKey) -> bool {
        let Some((signed, signature)) = self.bytes.split_last_chunk() else { return false };
        self.signer == SecretId::of(authority) && is_signed(authority, &[CONTEXT, signed].concat(), signature)
    }

    /// Returns the subject and the secret. A list has one record for each such pair.
    #[must_use]
    pub fn head(&self) -> &[u8] {
        &self.bytes[..HEAD_BYTES]
    }

    /// Returns the versions and the content. Of two records about one subject, the one with the greater body wins.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.bytes[HEAD_BYTES..self.bytes.len() - Signature::BYTE_SIZE]
    }

    pub(super) fn subject(&self) -> RecordSubject {
        self.subject
    }

    /// Returns what the record states.
    #[must_use]
    pub fn fact(&self) -> &GroupFact {
        &self.fact
    }

    /// Returns the version, which is about the time of the edit in milliseconds since 1970; 0 if no admin has made the record.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the group, if the record has one.
    pub(super) fn group(&self) -> Option<&Group> {
        if let GroupFact::Group(group) = &self.fact { Some(group) } else { None }
    }

    /// Returns the sync interval in milliseconds, if the record is a note with one. 0 stands for none.
    pub(crate) fn interval_ms(&self) -> Option<u64> {
        if let GroupFact::Note(GroupNote::Interval(_, ms)) = self.fact { Some(ms) } else { None }
    }

    /// Returns the version of a part of a group.
    pub(super) fn version_of(&self, part: GroupPart) -> u64 {
        match (part, self.known_version()) {
            (GroupPart::Hubs, None) => self.base & !HUBS_VERSION_BIT,
            _ => self.version,
        }
    }

    /// Returns the version that the signer knew; `None` for a group whose parts have their own versions.
    pub(super) fn known_version(&self) -> Option<u64> {
        Some(self.base).filter(|base| base & HUBS_VERSION_BIT == 0)
    }

    /// Returns whether this is a note.
    #[must_use]
    pub fn is_note(&self) -> bool {
        matches!(self.fact, GroupFact::Note(_))
    }

    /// Returns whether this is a note with the data budget or the silence limit of a group. Files and backups keep these apart.
    #[must_use]
    pub fn is_limit(&self) -> bool {
        matches!(self.fact, GroupFact::Note(GroupNote::Budget(..) | GroupNote::Silence(..)))
    }

    /// Returns the secret that has signed the record.
    #[must_use]
    pub fn signer(&self) -> SecretId {
        self.signer
    }

    /// Returns the encoded record.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

/// Any record of the member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListRecord {
    /// An invitation or a revocation.
    Member(MemberRecord),
    /// A record about a group or one of its leaves.
    Group(GroupRecord),
}

impl ListRecord {
    /// Reads a record without checking its signature. Returns `None` for other bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        MemberRecord::decode(bytes).map(Self::Member).or_else(|| GroupRecord::decode(bytes).map(Self::Group))
    }

    /// Reads a printed record without checking its signature. Returns `None` for other text.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        match line.trim().strip_prefix(PREFIX) {
            Some(text) => {
                GroupRecord::decode(&BASE64URL_NOPAD.decode(text.as_bytes()).ok()?).map(Self::Group)
            }
            None => MemberRecord::parse(line).map(Self::Member),
        }
    }

    /// Returns the encoded record.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::Member(record) => record.bytes(),
            Self::Group(record) => record.bytes(),
        }
    }

    /// Returns the secret that has signed the record.
    #[must_use]
    pub fn signer(&self) -> SecretId {
        match self {
            Self::Member(record) => record.signer(),
            Self::Group(record) => record.signer(),
        }
    }
}

impl From<MemberRecord> for ListRecord {
    fn from(record: MemberRecord) -> Self {
        Self::Member(record)
    }
}

impl From<GroupRecord> for ListRecord {
    fn from(record: GroupRecord) -> Self {
        Self::Group(record)
    }
}

impl fmt::Display for GroupRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", BASE64URL_NOPAD.encode(&self.bytes))
    }
}

impl fmt::Display for ListRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(record) => record.fmt(f),
            Self::Group(record) => record.fmt(f),
        }
    }
}
