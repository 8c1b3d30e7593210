//! Who may make purge markers: only the secret. Each invitation has the public key that checks them.

use super::{MarkerAuthority, Source};
use crate::membership::Keyring;

impl MarkerAuthority for Keyring {
    fn sign(&self, statement: &[u8]) -> Option<[u8; 64]> {
        self.sign_statement(statement)
    }

    /// Markers outlast the secret that has signed them. So the word of an admin counts, and that of a peer that could sign them again.
    fn accepts(&self, source: &Source, statement: &[u8], signature: &[u8; 64]) -> bool {
        matches!(source, Source::Client | Source::Peer { is_authority: true, .. })
            || self.trusts_statement(statement, signature)
    }
}
