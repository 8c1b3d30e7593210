//! A secret, and the keys that are derived from it.
//!
//! Every key is HKDF-SHA256 (RFC 5869) of the secret with another context, so no key reveals another one.

use std::fmt;

use data_encoding::HEXLOWER;
use ed25519_dalek::{SigningKey, VerifyingKey};
use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::id::{EndpointId, NodeName};

/// A formation secret, or the private key of an invitation.
#[derive(Clone)]
pub struct RootSecret {
    pub(super) bytes: Zeroizing<Vec<u8>>,
    /// Deriving this key takes a multiplication on the curve, and each check of a member list needs it.
    authority: Box<SigningKey>,
}

/// Identifies a secret without revealing it. The id is the start of the public key that verifies the secret's
/// records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretId(pub(super) [u8; 8]);

/// What all members know of a secret.
#[derive(Clone)]
pub struct PublicKeys {
    pub(crate) authority: VerifyingKey,
    /// Checks the tokens of HTTP clients.
    pub token: VerifyingKey,
    /// The keys that a relay can have. An invitation that was made during a change of the secret has several.
    pub relays: Vec<[u8; 32]>,
    /// Lets a node use the relays.
    pub relay_token: Zeroizing<[u8; 32]>,
    /// Identifies the formation on a LAN.
    pub lan_tag: [u8; 16],
}

fn derive(secret: &[u8], context: &[&[u8]]) -> Zeroizing<[u8; 32]> {
    let mut key = Zeroizing::new([0; 32]);
    Hkdf::<Sha256>::new(None, secret)
        .expand_multi_info(context, &mut *key)
        .expect("HKDF-SHA256 can return 32 bytes");
    key
}

impl RootSecret {
    pub(super) fn new(bytes: &[u8]) -> Self {
        let authority = Box::new(SigningKey::from_bytes(&derive(bytes, &[b"peat-mesh/2 authority"])));
        Self { bytes: Zeroizing::new(bytes.to_vec()), authority }
    }

    fn derive(&self, context: &[&[u8]]) -> Zeroizing<[u8; 32]> {
        derive(&self.bytes, context)
    }

    pub(super) fn node_key(&self, name: &NodeName) -> SigningKey {
        SigningKey::from_bytes(&self.derive(&[b"peat-mesh/1 node key: ", name.as_str().as_bytes()]))
    }

    pub(crate) fn authority(&self) -> SigningKey {
        (*self.authority).clone()
    }

    /// Returns the id of this secret.
    #[must_use]
    pub fn id(&self) -> SecretId {
        SecretId::of(&self.authority().verifying_key())
    }

    /// Returns the endpoint id that a node with this name derives from this secret.
    #[must_use]
    pub fn endpoint_of(&self, name: &NodeName) -> EndpointId {
        endpoint_id(&self.node_key(name))
    }

    /// Returns the key from which the seal of a retention is derived. Stored retentions depend on its label.
    pub(crate) fn proof_key(&self) -> Zeroizing<[u8; 32]> {
        self.derive(&[b"peat-mesh/1 formation proof"])
    }

    /// Returns the key that signs the tokens of HTTP clients.
    #[must_use]
    pub fn token_key(&self) -> SigningKey {
        SigningKey::from_bytes(&self.derive(&[b"peat-mesh/1 token key"]))
    }

    /// Returns the private key of the relays.
    #[must_use]
    pub fn relay_key(&self) -> Zeroizing<[u8; 32]> {
        self.derive(&[b"peat-mesh/1 relay key"])
    }

    pub(super) fn public_keys(&self) -> PublicKeys {
        let tag = self.derive(&[b"peat-mesh/1 lan tag"]);
        PublicKeys {
            authority: self.authority().verifying_key(),
            token: self.token_key().verifying_key(),
            relays: vec![SigningKey::from_bytes(&self.relay_key()).verifying_key().to_bytes()],
            relay_token: self.derive(&[b"peat-mesh/1 relay token"]),
            lan_tag: std::array::from_fn(|at| tag[at]),
        }
    }
}

pub(super) fn endpoint_id(key: &SigningKey) -> EndpointId {
    EndpointId(key.verifying_key().to_bytes())
}

impl PublicKeys {
    /// Returns the id of the secret.
    #[must_use]
    pub fn id(&self) -> SecretId {
        SecretId::of(&self.authority)
    }
}

impl SecretId {
    pub(crate) fn of(authority: &VerifyingKey) -> Self {
        Self(std::array::from_fn(|at| authority.as_bytes()[at]))
    }
}

impl fmt::Display for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0[..3]))
    }
}

impl fmt::Debug for RootSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RootSecret(…)")
    }
}

impl fmt::Debug for PublicKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKeys({})", self.id())
    }
}
