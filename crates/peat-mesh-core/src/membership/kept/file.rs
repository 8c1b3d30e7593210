//! The bytes of a [`KeptMembership`]. They have the private key of the leaf.
//!
//! ```text
//! "peat-membership 1\n" │ 16 hash of the line │ 32 private key │ name │ invitations and records │ token keys │ retired secrets
//!                       │ addresses that have worked │ padding │ 4 bytes of BLAKE3 over all
//! ```

use ed25519_dalek::SigningKey;
use zeroize::Zeroizing;

use super::{KeptMembership, RETIRED_COUNT_MAX};
use crate::membership::fields::{UnreadFields, checked, put_checksum, put_sized};
use crate::membership::invitation::{put_peers, read_peers};
use crate::membership::question::{put_grants, put_logins, read_grants, read_logins};
use crate::membership::{ANSWER_BYTES_MAX, SecretId};

const MAGIC: &[u8] = b"peat-membership 1\n";
const CHECKSUM_BYTES: usize = 4;

impl KeptMembership {
    /// Returns the content of the file.
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        self.encode_padded(0)
    }

    /// Returns the content of a file that has at least this size.
    #[must_use]
    pub fn encode_padded(&self, bytes_min: usize) -> Zeroizing<Vec<u8>> {
        // With enough capacity from the start, no copy of the key stays in memory.
        let mut out = Zeroizing::new(Vec::with_capacity(ANSWER_BYTES_MAX.max(bytes_min)));
        out.extend(MAGIC.iter().chain(&self.origin).chain(self.key.as_bytes()));
        put_sized(&mut out, self.name.as_str().as_bytes());
        put_grants(&mut out, &self.grants, &self.records);
        put_logins(&mut out, &self.logins);
        out.push(self.retired.len() as u8);
        out.extend(self.retired.iter().flat_map(|secret| secret.0));
        put_peers(&mut out, &self.worked);
        let bytes = out.len().max(bytes_min.saturating_sub(CHECKSUM_BYTES));
        out.resize(bytes, 0);
        put_checksum(&mut out);
        out
    }

    /// Reads the content of the file. Returns `None` if it is damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = UnreadFields(checked(bytes)?.strip_prefix(MAGIC)?);
        let origin = fields.array()?;
        let key = SigningKey::from_bytes(&Zeroizing::new(fields.array::<32>()?));
        let (name, (grants, records)) = (fields.name()?, read_grants(&mut fields)?);
        let logins = read_logins(&mut fields)?;
        let retired = fields.list(RETIRED_COUNT_MAX, |fields| fields.array().map(SecretId))?;
        let worked = read_peers(&mut fields)?;
        (!grants.is_empty()).then_some(Self { origin, key, name, grants, records, logins, retired, worked })
    }
}
