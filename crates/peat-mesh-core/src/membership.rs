//! Who belongs to a formation: every holder of its secret, and every key that the secret has invited and not revoked.
//!
//! - `text`, `keyring`: the lines of a secret file, which are secrets (`root`), `invitation`s and revocations.
//! - `record`, `list`: what a secret has signed about keys, with their `rights`.
//! - `greeting`: how nodes prove their membership, and name their `capabilities`. `proof`: how nodes without invitations prove it.

mod capabilities;
mod fields;
mod greeting;
mod invitation;
mod keyring;
mod list;
mod proof;
mod record;
mod rights;
mod root;
#[cfg(test)]
mod tests;
mod text;

pub use capabilities::Capabilities;
pub use greeting::{Admission, GREETING_HEADER_BYTES, Greeting, NodeKeys};
pub use invitation::{FirstPeer, Invitation};
pub use keyring::{Keyring, SignError};
pub use list::{ListHash, MemberList};
pub use proof::{EXPORTER_BYTES, EXPORTER_LABEL, OPENING_BYTES, ProofError, ProofInput, Role};
pub use record::{MemberKind, MemberRecord};
pub use rights::MemberRights;
pub use root::{PublicKeys, RootSecret, SecretId};
pub use text::SecretError;
