//! Who may make purge markers: only the secret. Each invitation has the public key that checks them.

use super::{FormerKeys, MarkerAuthority, Source};
use crate::membership::Keyring;
use crate::store::{Store, StoreError};

impl MarkerAuthority for Keyring {
    fn sign(&self, statement: &[u8]) -> Option<[u8; 64]> {
        self.sign_statement(statement)
    }

    /// The markers of clients are checked before they reach the writer. A peer with the secret could sign its markers again.
    fn accepts(&self, source: &Source, statement: &[u8], signature: &[u8; 64]) -> bool {
        matches!(source, Source::Client | Source::Peer { is_authority: true, .. })
            || self.trusts_statement(statement, signature)
    }

    fn accepts_former(
        &self,
        store: &dyn Store,
        statement: &[u8],
        signature: &[u8; 64],
    ) -> Result<bool, StoreError> {
        Ok(FormerKeys::read(store, self)?.verifies(statement, signature))
    }
}
