//! The statement of a secret that another one succeeds it. It lets a leaf that knows only the old secret trust the hubs of the new one.
//!
//! A secret is *retired* at a node that does not trust it any more, if successions lead from it to a secret that the node trusts.

use std::fmt;

use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signer as _, VerifyingKey};

use super::fields::UnreadFields;
use super::signatures::is_signed;
use super::{RootSecret, SecretId};

const CONTEXT: &[u8] = b"peat-mesh/3 succession";
/// The start of a printed succession.
pub(super) const PREFIX: &str = "retired:";

/// Says that one secret succeeds another. It is public, and is printed as one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Succession {
    /// The old and the new authority, and the signature of the old one over both.
    bytes: [u8; 128],
}

impl Succession {
    pub(super) fn sign(old: &RootSecret, new: &RootSecret) -> Self {
        let (old, mut bytes) = (old.authority(), [0; 128]);
        bytes[..32].copy_from_slice(old.verifying_key().as_bytes());
        bytes[32..64].copy_from_slice(new.authority().verifying_key().as_bytes());
        let signature = old.sign(&[CONTEXT, &bytes[..64]].concat());
        bytes[64..].copy_from_slice(&signature.to_bytes());
        Self { bytes }
    }

    pub(super) fn encode(&self) -> [u8; 128] {
        self.bytes
    }

    /// Reads a succession without checking its signature.
    pub(super) fn read(fields: &mut UnreadFields<'_>) -> Option<Self> {
        fields.array().map(|bytes| Self { bytes })
    }

    /// Reads the text after the prefix. Returns `None` if it is incomplete or was changed.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).ok()?.try_into().ok()?;
        Some(Self { bytes }).filter(|succession| succession.keys().is_some())
    }

    /// Returns the old and the new authority; `None` unless the old one has signed them.
    fn keys(&self) -> Option<(VerifyingKey, VerifyingKey)> {
        let mut fields = UnreadFields(&self.bytes);
        let old = VerifyingKey::from_bytes(&fields.array()?).ok()?;
        let new = VerifyingKey::from_bytes(&fields.array()?).ok()?;
        is_signed(&old, &[CONTEXT, &self.bytes[..64]].concat(), &fields.array()?).then_some((old, new))
    }

    /// Returns the secrets that are retired at a node which trusts these authorities.
    pub(crate) fn retired_by(all: &[Self], trusted: &[VerifyingKey]) -> Vec<SecretId> {
        SuccessionSteps::new(all).before(trusted).iter().map(SecretId::of).collect()
    }

    /// Returns the ids of the old and of the new secret.
    #[must_use]
    pub fn ids(&self) -> (SecretId, SecretId) {
        let id = |start: usize| SecretId(std::array::from_fn(|at| self.bytes[start + at]));
        (id(0), id(32))
    }
}

/// The successions whose signatures are valid.
pub(super) struct SuccessionSteps(Vec<(VerifyingKey, VerifyingKey)>);

impl SuccessionSteps {
    pub(super) fn new<'a>(all: impl IntoIterator<Item = &'a Succession>) -> Self {
        Self(all.into_iter().filter_map(Succession::keys).collect())
    }

    /// Returns the authorities to which successions lead from `known`, without these.
    pub(super) fn after(&self, known: &[VerifyingKey]) -> Vec<VerifyingKey> {
        reached(known, || self.0.iter().map(|(old, new)| (old, new)))
    }

    /// Returns the authorities from which successions lead to `known`, without these.
    pub(super) fn before(&self, known: &[VerifyingKey]) -> Vec<VerifyingKey> {
        reached(known, || self.0.iter().map(|(old, new)| (new, old)))
    }

    /// Leaves out the steps from and to some authorities.
    pub(super) fn avoiding(mut self, is_avoided: impl Fn(&VerifyingKey) -> bool) -> Self {
        self.0.retain(|(old, new)| !is_avoided(old) && !is_avoided(new));
        self
    }
}

/// Returns the secrets to which the steps lead from `known`, without these.
pub(super) fn reached<'a, T: Copy + PartialEq + 'a, I>(known: &[T], steps: impl Fn() -> I) -> Vec<T>
where
    I: Iterator<Item = (&'a T, &'a T)>,
{
    let mut all = known.to_vec();
    while let Some((_, next)) = steps().find(|(from, to)| all.contains(from) && !all.contains(to)) {
        all.push(*next);
    }
    all.split_off(known.len())
}

impl fmt::Display for Succession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", BASE64URL_NOPAD.encode(&self.bytes))
    }
}
