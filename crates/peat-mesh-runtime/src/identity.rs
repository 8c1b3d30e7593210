//! The formation secret or an invitation, and the keys that a node has from it.
//!
//! The same secret and name give the same key on every machine, so a node keeps its identity without storing it. A person who
//! has the secret can derive every such key. So devices that can be stolen get invitations (see `docs/internals/adr/0018-members.md`).

pub(crate) mod kept;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use ed25519_dalek::VerifyingKey;
use peat_mesh_core::access::BLOCKED;
use peat_mesh_core::membership::{
    FirstPeer, Invitation, Keyring, MemberRights, NodeKeys, SecretError, SignError,
};
use peat_mesh_core::{Author, DocId, EndpointId, NodeName};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::discovery::static_list::StaticPeer;
use crate::tokens::TokenKey;

/// The start of a line that revokes the tokens with a name.
const REVOKED_TOKEN: &str = "revoked:token:";
const RELAY_KEY_NAME: &str = "relay-key=";
const RELAY_TOKEN_NAME: &str = "relay-token=";

/// Returns whether a name can be that of a token or of a login, which has its issuer before `:` or `=`.
pub(crate) fn can_be_blocked(name: &str) -> bool {
    DocId::new(BLOCKED, name).is_ok() || name.contains([':', '=']) && Author::new(name).is_some()
}

/// The credential that makes a node a member: the formation's secret, or an invitation. It is never printed,
/// and is wiped from memory when dropped.
///
/// While you rotate the secret, it consists of several lines, newest first. The node trusts all of them, and
/// derives its key from the last line that is valid for its name.
#[derive(Clone)]
pub struct FormationSecret(Arc<Keyring>, Arc<[String]>);

impl FormationSecret {
    /// Parses the contents of a secret file.
    ///
    /// The file can contain a secret in base64, invitations (`peat1:…`), an enrollment line
    /// (`peat-enroll1:…`), older secrets (`previous:…`), retired secrets (`retired:…`) and revocations
    /// (`revoked:…`, or `revoked:token:NAME` on a line of its own). Quotes, comments, and line breaks within
    /// an entry are ignored.
    ///
    /// # Errors
    /// Fails if one of the entries is not valid.
    pub fn parse(text: &str) -> Result<Self, SecretError> {
        // With enough capacity from the start, no copy of the secret stays in memory.
        let mut keys = Zeroizing::new(String::with_capacity(text.len()));
        let mut names = Vec::new();
        for line in text.split_inclusive(['\n', '\r']) {
            let is_gap = |c: char| c.is_whitespace() || "\"'`“”„‘’,;\u{feff}\u{200b}".contains(c);
            match line.trim_start_matches(is_gap).strip_prefix(REVOKED_TOKEN) {
                Some(rest) => {
                    names.push(rest.split(" #").next().unwrap_or(rest).trim_matches(is_gap).to_owned())
                }
                None => keys.push_str(line),
            }
        }
        // Two entries on one line would revoke neither.
        if names.iter().any(|name| name.contains("revoked:") || !can_be_blocked(name)) {
            return Err(SecretError::Revocation);
        }
        Ok(Self(Arc::new(Keyring::parse(&keys)?), names.into()))
    }

    /// Returns a new secret of 32 random bytes.
    #[must_use]
    pub fn generate() -> Self {
        Self(Arc::new(Keyring::of_secret(&Zeroizing::new(rand::random::<[u8; 32]>()))), Arc::default())
    }

    /// Returns the text that [`FormationSecret::parse`] reads.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let keys = self.0.to_text();
        let names = self.1.iter().flat_map(|name| ["\n", REVOKED_TOKEN, name]);
        Zeroizing::new(Vec::from_iter([keys.as_str()].into_iter().chain(names)).concat())
    }

    /// Returns these lines with other keys.
    pub(crate) fn with_keyring(&self, keyring: Keyring) -> Self {
        Self(Arc::new(keyring), Arc::clone(&self.1))
    }

    /// Returns the names of the tokens and logins that the lines revoke.
    pub(crate) fn revoked_names(&self) -> &[String] {
        &self.1
    }

    pub(crate) fn keyring(&self) -> &Arc<Keyring> {
        &self.0
    }

    /// Returns whether this contains a secret, and not only invitations. You need a secret to invite devices,
    /// revoke them, or run a relay.
    #[must_use]
    pub fn can_sign(&self) -> bool {
        self.0.secrets().next().is_some()
    }

    /// Returns an id of 6 hex digits for each trusted secret, newest first. The ids do not reveal the
    /// secrets.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.0.trusted().iter().map(|keys| keys.id().to_string()).collect()
    }

    /// Returns the names in the invitations, sorted and without duplicates.
    #[must_use]
    pub fn invited_names(&self) -> Vec<NodeName> {
        let mut names: Vec<_> =
            self.0.invitations().map(|(invitation, _)| invitation.record().name().clone()).collect();
        names.retain(|_| !self.is_enrollment());
        names.sort();
        names.dedup();
        names
    }

    /// Returns why a node with this name would not be a member, or `None` if it would be.
    #[must_use]
    pub fn name_mismatch(&self, name: &NodeName) -> Option<String> {
        let invited: Vec<String> = self.invited_names().iter().map(ToString::to_string).collect();
        (!self.0.fits(name) && !self.is_enrollment())
            .then(|| format!("the invitation is for {}, but this node is {name}", invited.join(", ")))
    }

    /// Returns whether the node with this name has limited rights. For the program; it changes without notice.
    #[doc(hidden)]
    #[must_use]
    pub fn limits(&self, name: &NodeName) -> bool {
        self.is_enrollment()
            || self.0.fits(name) && Identity::new(self.clone(), name.clone()).keys.rights().are_limited()
    }

    /// Returns the peers listed in a node's invitations, in the format that
    /// [`NodeBuilder::peers`](crate::NodeBuilder::peers) accepts.
    #[must_use]
    pub fn peers_of(&self, name: &NodeName) -> String {
        Vec::from_iter(self.0.first_peers(name).map(|peer| format!("{}@{}", peer.name, peer.address)))
            .join(",")
    }

    /// Creates and signs an invitation with a new key.
    ///
    /// The invited node dials `peers`, a comma-separated list of `name@host:port` or `name@relay`. If a peer
    /// behind a relay is itself an invited device, its key must be in `known`.
    ///
    /// # Errors
    /// Fails if there is no secret, or the peers or the permissions are not valid.
    pub fn invite(
        &self,
        name: &NodeName,
        rights: MemberRights,
        peers: &str,
        known: &[(NodeName, EndpointId)],
    ) -> Result<Invitation, SignError> {
        let first = |peer: &StaticPeer| {
            let name = peer
                .name()
                .ok_or_else(|| SignError::Peers("give names instead of endpoint ids".to_owned()))?;
            let keys = known.iter().filter(|(known, _)| known == name).map(|(_, key)| *key).collect();
            Ok(FirstPeer { name: name.clone(), address: peer.place.to_string(), keys })
        };
        let peers =
            StaticPeer::parse_list(peers).map_err(|mistakes| SignError::Peers(mistakes.join("; ")))?;
        let peers = peers.iter().map(first).collect::<Result<_, SignError>>()?;
        self.0.invite(&Zeroizing::new(rand::random::<[u8; 32]>()), name, rights, peers)
    }

    /// Returns the endpoint id of the node with this name, assuming that it has the same secret lines.
    #[must_use]
    pub fn endpoint_of(&self, name: &NodeName) -> EndpointId {
        self.0.endpoint_of(name)
    }

    /// Returns 16 bytes that identify the formation on a LAN. They do not reveal the secret.
    #[must_use]
    pub fn lan_tag(&self) -> [u8; 16] {
        self.0.trusted()[0].lan_tag
    }

    /// Returns the key that signs the tokens of HTTP clients. A token signed with an invitation is valid only
    /// on nodes that have that invitation.
    #[must_use]
    pub fn token_key(&self) -> TokenKey {
        self.token_key_accepting([])
    }

    fn token_key_accepting(&self, others: impl IntoIterator<Item = VerifyingKey>) -> TokenKey {
        let own = self.0.invitations().map(|(_, root)| root.token_key().verifying_key()).chain(others);
        TokenKey::new(self.0.newest().token_key(), self.0.trusted().iter().map(|keys| keys.token).chain(own))
    }

    /// Derives the keys for a relay of this formation. Nodes reject that relay unless
    /// [`FormationSecret::can_sign`] is true.
    #[must_use]
    pub fn relay_keys(&self) -> RelayKeys {
        let tokens = self.0.trusted().iter().map(|keys| hex(&keys.relay_token)).collect();
        RelayKeys { key: self.0.oldest().relay_key(), tokens }
    }

    /// Returns the public key by which nodes identify a relay that has the newest secret.
    #[must_use]
    pub fn relay_public_key(&self) -> [u8; 32] {
        self.0.trusted()[0].relays[0]
    }

    /// Returns the token that a node must show to use a relay: 64 hex digits. It does not reveal the secret.
    #[must_use]
    pub fn relay_token(&self) -> Zeroizing<String> {
        hex(&self.0.trusted()[0].relay_token)
    }
}

fn hex(key: &[u8; 32]) -> Zeroizing<String> {
    Zeroizing::new(HEXLOWER.encode(key))
}

impl FromStr for FormationSecret {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        Self::parse(text)
    }
}

impl fmt::Debug for FormationSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FormationSecret(…)")
    }
}

/// The keys of a relay: its private key, and the token that nodes must show. Both are derived from the formation secret and
/// do not reveal it. Wiped when dropped.
#[derive(Clone)]
pub struct RelayKeys {
    key: Zeroizing<[u8; 32]>,
    /// One for each secret, newest first. Never empty.
    pub(crate) tokens: Vec<Zeroizing<String>>,
}

/// The error returned when a string does not contain complete relay keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no relay keys found; `peat-mesh-node relay-keys` prints them")]
pub struct RelayKeysError;

impl RelayKeys {
    /// Parses the text that [`RelayKeys::to_text`] returns.
    ///
    /// # Errors
    /// Fails if a key is missing or does not have 64 hex digits.
    pub fn parse(text: &str) -> Result<Self, RelayKeysError> {
        let read = |name: &str| {
            let key = |rest: &str| {
                let digits = rest
                    .trim_start_matches(['"', '\''])
                    .split(|c: char| !c.is_ascii_alphanumeric())
                    .next()?;
                let bytes = Zeroizing::new(HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?);
                Some(Zeroizing::new(<[u8; 32]>::try_from(&bytes[..]).ok()?))
            };
            let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
            let keys: Option<Vec<_>> = lines.flat_map(|line| line.split(name).skip(1)).map(key).collect();
            keys.filter(|keys| !keys.is_empty()).ok_or(RelayKeysError)
        };
        let tokens = read(RELAY_TOKEN_NAME)?.iter().map(|token| hex(token)).collect();
        Ok(Self { key: read(RELAY_KEY_NAME)?[0].clone(), tokens })
    }

    /// Returns the key and the tokens as lines of text.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let key = hex(&self.key);
        let mut pieces = vec![RELAY_KEY_NAME, key.as_str(), "\n"];
        pieces.extend(self.tokens.iter().flat_map(|token| [RELAY_TOKEN_NAME, token.as_str(), "\n"]));
        Zeroizing::new(pieces.concat())
    }

    /// Returns the private key for the certificate of every relay of the formation.
    #[must_use]
    pub fn key(&self) -> &[u8; 32] {
        &self.key
    }

    /// Returns the token that a node must show to use the relay: 64 hex digits.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.tokens[0]
    }
}

impl fmt::Debug for RelayKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RelayKeys(…)")
    }
}

/// A node's name and key.
#[derive(Clone)]
#[doc(alias = "keypair")]
pub struct Identity {
    name: NodeName,
    pub(crate) keys: NodeKeys,
    secret: FormationSecret,
}

impl Identity {
    /// Derives the identity of the node with this name.
    #[must_use]
    pub fn new(secret: FormationSecret, name: NodeName) -> Self {
        Self { keys: NodeKeys::new(&secret.0, &name), name, secret }
    }

    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Returns the endpoint id, which is the node's public key.
    #[must_use]
    pub fn endpoint_id(&self) -> EndpointId {
        self.keys.endpoint_id()
    }

    /// Returns the device id: 32 hex digits of a hash of the endpoint id.
    #[must_use]
    pub fn device_id(&self) -> String {
        let hash = Sha256::digest(self.endpoint_id().0);
        HEXLOWER.encode(&hash[..16])
    }

    /// Returns the formation secret.
    #[must_use]
    pub fn secret(&self) -> &FormationSecret {
        &self.secret
    }

    /// Returns the private key, for the transport.
    #[must_use]
    pub fn private_key(&self) -> Zeroizing<[u8; 32]> {
        self.keys.private_key()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("name", &self.name).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

    use super::*;

    fn secret(byte: u8) -> FormationSecret {
        FormationSecret::parse(&STANDARD.encode([byte; 32])).unwrap()
    }

    fn identity(byte: u8, name: &str) -> Identity {
        Identity::new(secret(byte), NodeName::new(name).unwrap())
    }

    #[test]
    fn the_same_secret_and_name_give_the_same_identity() {
        let first = identity(1, "peat-mesh-0");
        assert_eq!(first.device_id(), identity(1, "peat-mesh-0").device_id());
        assert_eq!(first.device_id().len(), 32);
        assert_eq!(first.endpoint_id(), secret(1).endpoint_of(first.name()));
    }

    #[test]
    fn identity_depends_on_name_cluster_and_secret() {
        let first = identity(1, "peat-mesh-0").endpoint_id();
        assert_ne!(first, identity(1, "peat-mesh-1").endpoint_id());
        assert_ne!(first, identity(1, "alpha/peat-mesh-0").endpoint_id());
        assert_ne!(first, identity(2, "peat-mesh-0").endpoint_id());
    }

    #[test]
    fn identity_is_the_same_as_in_version_1() {
        assert_eq!(identity(1, "peat-mesh-0").device_id(), "f3bf47e134255f1094549c686e8595e5");
    }

    #[test]
    fn secret_parses_in_both_alphabets_and_with_a_newline() {
        let text = STANDARD.encode([0xfb; 16]);
        for text in [text.clone(), format!("{text}\n"), URL_SAFE_NO_PAD.encode([0xfb; 16])] {
            let parsed = FormationSecret::parse(&text).unwrap();
            assert_eq!(*parsed.to_text(), STANDARD.encode([0xfb; 16]));
        }
    }

    #[test]
    fn lines_revoke_tokens_by_name() {
        let key = STANDARD.encode([1; 32]);
        let text =
            format!("\u{feff}revoked:token:app # lost\r\n{key}\r\n  \"revoked:token:corp:Anna Lee\" \r\n");
        let parsed = FormationSecret::parse(&text).unwrap();
        assert_eq!(*parsed.to_text(), format!("{key}\nrevoked:token:app\nrevoked:token:corp:Anna Lee"));
        for line in ["revoked:token:", "revoked:token:a revoked:token:b", "revoked:token:my app"] {
            assert_eq!(
                FormationSecret::parse(&format!("{key}\n{line}")).unwrap_err(),
                SecretError::Revocation
            );
        }
    }

    #[test]
    fn short_or_invalid_secret_is_refused() {
        assert_eq!(FormationSecret::parse(" ").unwrap_err(), SecretError::Empty);
        assert_eq!(FormationSecret::parse("%%%").unwrap_err(), SecretError::NotBase64);
        let short = STANDARD.encode([1; 15]);
        assert_eq!(FormationSecret::parse(&short).unwrap_err(), SecretError::TooShort { bytes: 15 });
    }

    #[test]
    fn relay_keys_survive_conversion_to_text() {
        let keys = secret(1).relay_keys();
        let text = keys.to_text();
        let read = RelayKeys::parse(&text.replace('\n', "\r\n")).unwrap();
        assert_eq!((read.key(), read.token()), (keys.key(), keys.token()));
        assert_eq!(read.token(), &**secret(1).relay_token());
        let first_line = text.lines().next().unwrap();
        for broken in
            ["", first_line, &text.replace("relay-key=", "relay-key=0"), &text.replace("token", "key")]
        {
            assert_eq!(RelayKeys::parse(broken).unwrap_err(), RelayKeysError, "{broken}");
        }
        assert_eq!(format!("{keys:?}"), "RelayKeys(…)");
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let identity = identity(1, "n");
        let printed = format!("{identity:?} {:?}", identity.secret());
        assert!(printed.contains("FormationSecret(…)") && !printed.contains("[1"), "{printed}");
        let generated = FormationSecret::generate();
        assert!(FormationSecret::parse(&generated.to_text()).is_ok());
    }
}
