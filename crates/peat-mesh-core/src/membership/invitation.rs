//! An invitation: `peat1:` and these bytes in base64url. Lists have a count of 1 byte, and other sizes have 2 bytes.
//!
//! ```text
//! 32 private key │ 32 authority │ 32 public token key │ 32 relay token │ 16 LAN tag │ list of public relay keys
//! record │ list of peers: name, address, list of keys │ 4 bytes of BLAKE3 over all
//! ```

use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{SigningKey, VerifyingKey};
use zeroize::Zeroizing;

use super::fields::{UnreadFields, checked, put_checksum, put_sized};
use super::root::endpoint_id;
use super::{MemberKind, MemberRecord, PublicKeys};
use crate::id::{EndpointId, NodeName};
use crate::limits;

pub(super) const PREFIX: &str = "peat1:";
/// Most keys of one peer.
pub(super) const PEER_KEYS_COUNT_MAX: usize = 4;

/// A credential that lets its holder join a formation as one particular node.
#[derive(Debug, Clone)]
pub struct Invitation {
    pub(super) key: SigningKey,
    pub(super) formation: PublicKeys,
    pub(super) record: MemberRecord,
    pub(super) peers: Vec<FirstPeer>,
}

/// A peer that an invited node dials without further settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstPeer {
    /// The name of the peer.
    pub name: NodeName,
    /// `host:port` or `relay`.
    pub address: String,
    /// The keys that the peer can have, the most likely one first.
    pub keys: Vec<EndpointId>,
}

impl Invitation {
    /// Returns the public part, for the member list.
    #[must_use]
    pub fn record(&self) -> &MemberRecord {
        &self.record
    }

    /// Returns the line to give to the node in place of the formation secret. The line contains the private
    /// key.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let text = Zeroizing::new(BASE64URL_NOPAD.encode(&self.encode()));
        Zeroizing::new([PREFIX, &text].concat())
    }

    pub(super) fn grant(&self) -> Grant {
        Grant { formation: self.formation.clone(), record: self.record.clone(), peers: self.peers.clone() }
    }

    pub(super) fn encode(&self) -> Zeroizing<Vec<u8>> {
        let mut out = Zeroizing::new(Vec::with_capacity(limits::INVITATION_BYTES_MAX));
        out.extend(self.key.as_bytes());
        self.grant().put(&mut out);
        put_checksum(&mut out);
        out
    }

    /// Reads the text after the prefix. Returns `None` if it is incomplete or was changed.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes = Zeroizing::new(BASE64URL_NOPAD.decode(text.as_bytes()).ok()?);
        let mut fields =
            UnreadFields(checked(&bytes).filter(|_| bytes.len() <= limits::INVITATION_BYTES_MAX)?);
        let key = SigningKey::from_bytes(&Zeroizing::new(fields.array::<32>()?));
        let grant = Grant::read(&mut fields)?;
        let is_valid = fields.0.is_empty()
            && (grant.record.kind(), grant.record.key()) == (MemberKind::Invited, endpoint_id(&key))
            && grant.record.is_signed_by(&grant.formation);
        is_valid.then(|| grant.with_key(key))
    }
}

/// An invitation without the private key.
#[derive(Debug, Clone)]
pub(super) struct Grant {
    pub(super) formation: PublicKeys,
    pub(super) record: MemberRecord,
    pub(super) peers: Vec<FirstPeer>,
}

impl Grant {
    pub(super) fn with_key(self, key: SigningKey) -> Invitation {
        Invitation { key, formation: self.formation, record: self.record, peers: self.peers }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_formation(out, &self.formation);
        put_sized(out, self.record.bytes());
        put_peers(out, &self.peers);
    }

    pub(super) fn read(fields: &mut UnreadFields<'_>) -> Option<Self> {
        let formation = read_formation(fields)?;
        Some(Self { formation, record: MemberRecord::decode(fields.sized()?)?, peers: read_peers(fields)? })
    }
}

pub(super) fn put_formation(out: &mut Vec<u8>, formation: &PublicKeys) {
    let PublicKeys { authority, token, relays, relay_token, lan_tag } = formation;
    for key in [authority.as_bytes(), token.as_bytes(), &**relay_token] {
        out.extend(key);
    }
    out.extend(lan_tag);
    out.push(relays.len() as u8);
    out.extend(relays.as_flattened());
}

pub(super) fn read_formation(fields: &mut UnreadFields<'_>) -> Option<PublicKeys> {
    Some(PublicKeys {
        authority: VerifyingKey::from_bytes(&fields.array()?).ok()?,
        token: VerifyingKey::from_bytes(&fields.array()?).ok()?,
        relay_token: Zeroizing::new(fields.array()?),
        lan_tag: fields.array()?,
        relays: fields
            .list(limits::SECRETS_COUNT_MAX, UnreadFields::array)
            .filter(|keys| !keys.is_empty())?,
    })
}

pub(super) fn put_peers(out: &mut Vec<u8>, peers: &[FirstPeer]) {
    out.push(peers.len() as u8);
    for peer in peers {
        put_sized(out, peer.name.as_str().as_bytes());
        put_sized(out, peer.address.as_bytes());
        out.push(peer.keys.len() as u8);
        out.extend(peer.keys.iter().flat_map(|key| key.0));
    }
}

pub(super) fn read_peers(fields: &mut UnreadFields<'_>) -> Option<Vec<FirstPeer>> {
    fields.list(u8::MAX.into(), |fields| {
        Some(FirstPeer {
            name: fields.name()?,
            address: fields.text()?.to_owned(),
            keys: fields.list(PEER_KEYS_COUNT_MAX, |fields| fields.array().map(EndpointId))?,
        })
    })
}
