//! The line for a disk image: `peat-enroll1:` and these bytes in base64url. It makes no device a member, but lets each ask for that.
//!
//! ```text
//! 32 private enrollment key │ the public keys and the peers, as in an invitation │ enrollment record │ group record │ 4 bytes of BLAKE3
//! ```
//!
//! The line has the signed records, so that a hub which has lost them still accepts it.

use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use ed25519_dalek::SigningKey;
use zeroize::Zeroizing;

use super::fields::{UnreadFields, checked, put_checksum, put_sized};
use super::invitation::{Grant, put_formation, put_peers, read_formation, read_peers};
use super::root::endpoint_id;
use super::{
    Enrollment, FirstPeer, Group, GroupFact, GroupRecord, MemberKind, MemberRecord, MemberRights, PublicKeys,
};
use crate::id::{EndpointId, NodeName};

pub(super) const PREFIX: &str = "peat-enroll1:";
/// Largest line, in bytes before base64.
pub(super) const LINE_BYTES_MAX: usize = 8 * 1024;
/// The bytes of the hash of a key that make the name of a device: 16 characters.
const NAME_HASH_BYTES: usize = 10;

/// Lets any number of devices ask for a place in one group, each under a key of its own.
#[derive(Debug, Clone)]
pub struct EnrollmentLine {
    pub(super) key: SigningKey,
    pub(super) formation: PublicKeys,
    pub(super) peers: Vec<FirstPeer>,
    pub(super) enrollment: Enrollment,
    pub(super) group: Group,
    /// The records of both.
    pub(super) records: [GroupRecord; 2],
}

/// Returns the only name under which a key joins without approval. So no device can take the name of another one.
#[must_use]
pub fn derived_name(key: EndpointId) -> NodeName {
    let hash = blake3::derive_key("peat-mesh/3 device name", &key.0);
    let name = BASE32_NOPAD.encode(&hash[..NAME_HASH_BYTES]).to_ascii_lowercase();
    NodeName::new(&name).expect("letters and digits are a valid name")
}

impl EnrollmentLine {
    /// Returns what the line allows.
    #[must_use]
    pub fn enrollment(&self) -> &Enrollment {
        &self.enrollment
    }

    /// Returns the line that a device gets instead of the formation secret. It has a private key.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut out = Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX));
        out.extend(self.key.as_bytes());
        put_formation(&mut out, &self.formation);
        put_peers(&mut out, &self.peers);
        self.records.iter().for_each(|record| put_sized(&mut out, record.bytes()));
        put_checksum(&mut out);
        Zeroizing::new([PREFIX, &Zeroizing::new(BASE64URL_NOPAD.encode(&out))].concat())
    }

    /// Reads the text after the prefix. Returns `None` if it is incomplete or was changed.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes = Zeroizing::new(BASE64URL_NOPAD.decode(text.as_bytes()).ok()?);
        let mut fields = UnreadFields(checked(&bytes)?);
        let key = SigningKey::from_bytes(&Zeroizing::new(fields.array::<32>()?));
        let (formation, peers) = (read_formation(&mut fields)?, read_peers(&mut fields)?);
        let records = [GroupRecord::decode(fields.sized()?)?, GroupRecord::decode(fields.sized()?)?];
        let (GroupFact::Enrollment(enrollment), GroupFact::Group(group)) =
            (records[0].fact().clone(), records[1].fact().clone())
        else {
            return None;
        };
        let is_valid = fields.0.is_empty()
            && (enrollment.key, &enrollment.group) == (endpoint_id(&key), &group.name)
            && records.iter().all(|record| record.is_signed_by(&formation.authority));
        is_valid.then_some(Self { key, formation, peers, enrollment, group, records })
    }

    /// Returns a record in which the enrollment key vouches for a device. No member accepts it in a handshake.
    pub(super) fn vouch(&self, key: EndpointId, name: &NodeName, rights: MemberRights) -> MemberRecord {
        MemberRecord::sign_as(&self.key, MemberKind::Invited, key, name, rights)
    }

    /// Returns what a device runs with until a hub has invited it.
    pub(super) fn grant(&self, key: EndpointId, name: &NodeName, rights: MemberRights) -> Grant {
        let (formation, peers) = (self.formation.clone(), self.peers.clone());
        Grant { formation, record: self.vouch(key, name, rights), peers }
    }
}
