//! The formation proof: the first message in each direction of a connection to a node of version 0.1.
//!
//! Both ends prove that they hold the formation's secret, without revealing it:
//!
//! ```text
//!  0        4        5        6                                38
//! +--------+--------+--------+--------------------------------+
//! | "PEAT" | version| 0      | HMAC-SHA256, 32 bytes          |
//! +--------+--------+--------+--------------------------------+
//!
//! HMAC over: role (1 byte) ‖ TLS exporter (32) ‖ dialer's endpoint id (32) ‖ acceptor's (32)
//! ```
//!
//! The exporter (RFC 5705) differs for every TLS session, so a proof cannot be replayed or relayed. Because of the
//! role, the acceptor cannot send the dialer's proof back. The dialer sends its proof first. The acceptor answers only
//! a valid proof, so an unauthenticated peer cannot find out whether the node belongs to the formation.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::id::{EndpointId, NodeName};
use crate::wire::PROTOCOL_VERSION;

/// Size of the opening message, in bytes.
pub const OPENING_BYTES: usize = 38;
/// Size of the output of the TLS exporter, in bytes.
pub const EXPORTER_BYTES: usize = 32;
/// Label of the TLS exporter.
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-peat-mesh-formation-1";

pub(super) const MAGIC: &[u8; 4] = b"PEAT";

/// One of the two ends of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The node that dialed.
    Dialer,
    /// The node that accepted the connection.
    Acceptor,
}

/// The error for an opening message that is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProofError {
    /// The message does not start with the magic bytes.
    #[error("peer does not speak the peat-mesh protocol")]
    NotPeat,
    /// The peer uses another version of the protocol.
    #[error("peer uses protocol version {theirs}, which this node does not expect")]
    Version {
        /// The protocol version of the peer.
        theirs: u8,
    },
    /// The proof is wrong, so the peer has another secret.
    #[error("peer does not hold this formation's secret")]
    Secret,
    /// The invitation of the peer is revoked.
    #[error("the key of {name} is revoked")]
    Revoked {
        /// The name in the invitation.
        name: NodeName,
    },
}

/// The values from which both proofs of one connection are computed.
pub struct ProofInput {
    key: Zeroizing<[u8; 32]>,
    exporter: [u8; EXPORTER_BYTES],
    dialer: EndpointId,
    acceptor: EndpointId,
}

impl std::fmt::Debug for ProofInput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("dialer", &self.dialer)
            .field("acceptor", &self.acceptor)
            .finish_non_exhaustive()
    }
}

impl ProofInput {
    /// Creates the session of one connection. `key` must be derived from the formation's secret for this purpose
    /// only.
    #[must_use]
    pub fn new(
        key: Zeroizing<[u8; 32]>,
        exporter: [u8; EXPORTER_BYTES],
        dialer: EndpointId,
        acceptor: EndpointId,
    ) -> Self {
        Self { key, exporter, dialer, acceptor }
    }

    /// Returns the opening message of one end.
    #[must_use]
    pub fn opening(&self, role: Role) -> [u8; OPENING_BYTES] {
        let mut opening = [0; OPENING_BYTES];
        opening[..4].copy_from_slice(MAGIC);
        opening[4] = PROTOCOL_VERSION;
        opening[6..].copy_from_slice(&self.mac(role).finalize().into_bytes());
        opening
    }

    /// Checks the opening message of the end with this role, in constant time.
    ///
    /// # Errors
    /// When the message has another format, another version, or a wrong proof.
    pub fn verify(&self, role: Role, opening: &[u8; OPENING_BYTES]) -> Result<(), ProofError> {
        if &opening[..4] != MAGIC {
            return Err(ProofError::NotPeat);
        }
        if opening[4] != PROTOCOL_VERSION || opening[5] != 0 {
            return Err(ProofError::Version { theirs: opening[4] });
        }
        self.mac(role).verify_slice(&opening[6..]).map_err(|_| ProofError::Secret)
    }

    fn mac(&self, role: Role) -> Hmac<Sha256> {
        // HMAC pads a short key with zeros to the block size. Padding it here avoids a constructor that can fail.
        let mut block = Zeroizing::new([0; 64]);
        block[..32].copy_from_slice(&*self.key);
        let mut mac = Hmac::<Sha256>::new(&(*block).into());
        mac.update(&[match role {
            Role::Dialer => 1,
            Role::Acceptor => 2,
        }]);
        mac.update(&self.exporter);
        mac.update(&self.dialer.0);
        mac.update(&self.acceptor.0);
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(key: u8, exporter: u8) -> ProofInput {
        ProofInput::new(Zeroizing::new([key; 32]), [exporter; 32], EndpointId([3; 32]), EndpointId([4; 32]))
    }

    #[test]
    fn a_proof_with_the_right_secret_is_accepted() {
        let opening = session(1, 2).opening(Role::Dialer);
        assert_eq!(session(1, 2).verify(Role::Dialer, &opening), Ok(()));
    }

    #[test]
    fn proofs_of_another_secret_session_or_role_are_refused() {
        let opening = session(1, 2).opening(Role::Dialer);
        assert_eq!(session(9, 2).verify(Role::Dialer, &opening), Err(ProofError::Secret));
        assert_eq!(session(1, 9).verify(Role::Dialer, &opening), Err(ProofError::Secret));
        assert_eq!(session(1, 2).verify(Role::Acceptor, &opening), Err(ProofError::Secret));
    }

    #[test]
    fn another_protocol_version_is_refused() {
        let mut opening = session(1, 2).opening(Role::Dialer);
        opening[4] = 7;
        assert_eq!(session(1, 2).verify(Role::Dialer, &opening), Err(ProofError::Version { theirs: 7 }));
        assert_eq!(session(1, 2).verify(Role::Dialer, &[b'G'; OPENING_BYTES]), Err(ProofError::NotPeat));
    }

    #[test]
    fn the_proof_of_version_4_keeps_its_bytes() {
        let opening = session(1, 2).opening(Role::Dialer);
        assert_eq!(data_encoding::HEXLOWER.encode(&opening[..6]), "504541540400");
        assert_eq!(opening.len(), OPENING_BYTES);
    }
}
