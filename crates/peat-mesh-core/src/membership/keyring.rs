//! The secrets and invitations of a node, newest first.
//!
//! The last line that fits the node's name decides its key. The node trusts the secrets of all lines. Invitations are signed with
//! the first secret, and revocations with every secret.

use ed25519_dalek::{Signer as _, SigningKey, VerifyingKey};

use super::invitation::PEER_KEYS_COUNT_MAX;
use super::root::endpoint_id;
use super::signatures::is_signed;
use super::succession::SuccessionSteps;
use super::{
    EnrollmentLine, FirstPeer, HubAddress, Invitation, MemberKind, MemberRecord, MemberRights, PublicKeys,
    RootSecret, SecretId, Succession,
};
use crate::id::{EndpointId, NodeName};
use crate::limits;

/// The lines of a secret file. At least one of them is a secret or an invitation.
#[derive(Debug)]
pub struct Keyring {
    pub(super) lines: Vec<KeyLine>,
    pub(super) revoked: Vec<MemberRecord>,
    /// The lines `retired:`.
    pub(super) successions: Vec<Succession>,
    /// With this, the only line stands for a device that has not made its key yet.
    pub(super) enrollment: Option<Box<EnrollmentLine>>,
    trusted: Vec<PublicKeys>,
}

/// A formation secret or an invitation.
#[derive(Debug, Clone)]
pub(super) struct KeyLine {
    pub(super) root: RootSecret,
    pub(super) invitation: Option<Invitation>,
}

/// Why an invitation or a revocation cannot be signed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignError {
    /// The signer has only invitations.
    #[error("an invitation cannot invite or revoke; use a machine that has the formation secret")]
    NoSecret,
    /// The node has the secret, so revoking it would not help: it could come back under any name.
    #[error("{0} has the formation secret. Change the secret instead")]
    HasSecret(NodeName),
    /// A list of collections is not valid.
    #[error("invalid rights: {0}")]
    Rights(String),
    /// The list of peers is not valid.
    #[error("invalid peers: {0}")]
    Peers(String),
}

impl Keyring {
    pub(super) fn new(lines: Vec<KeyLine>, revoked: Vec<MemberRecord>) -> Self {
        let mut trusted: Vec<PublicKeys> = Vec::new();
        for line in &lines {
            let keys =
                line.invitation.as_ref().map_or_else(|| line.root.public_keys(), |own| own.formation.clone());
            if trusted.iter().all(|known| known.id() != keys.id()) {
                trusted.push(keys);
            }
        }
        Self { lines, revoked, successions: Vec::new(), enrollment: None, trusted }
    }

    /// Returns a keyring with one secret.
    #[must_use]
    pub fn of_secret(random: &[u8; 32]) -> Self {
        Self::new(vec![KeyLine { root: RootSecret::new(random), invitation: None }], Vec::new())
    }

    /// Returns the keyring without the lines of these secrets; `None` if no line is left that fits the name. Invitations remain.
    #[must_use]
    pub fn without(&self, secrets: &[SecretId], name: &NodeName) -> Option<Self> {
        let is_kept = |line: &&KeyLine| line.invitation.is_some() || !secrets.contains(&line.root.id());
        let rest = Self::new(self.lines.iter().filter(is_kept).cloned().collect(), self.revoked.clone());
        rest.fits(name).then(|| Self { successions: self.successions.clone(), ..rest })
    }

    /// Returns the formation secrets, newest first.
    pub fn secrets(&self) -> impl DoubleEndedIterator<Item = &RootSecret> {
        self.lines.iter().filter(|line| line.invitation.is_none()).map(|line| &line.root)
    }

    /// Returns the invitations, newest first, each with the root of its own keys.
    pub fn invitations(&self) -> impl Iterator<Item = (&Invitation, &RootSecret)> {
        self.lines.iter().filter_map(|line| Some((line.invitation.as_ref()?, &line.root)))
    }

    /// Returns the lines `revoked:`, also those that no trusted secret has signed.
    #[must_use]
    pub fn revocations(&self) -> &[MemberRecord] {
        &self.revoked
    }

    /// Returns the newest secret. Without one, returns the root of an invitation, whose keys other members do not accept.
    #[must_use]
    pub fn newest(&self) -> &RootSecret {
        self.secrets().next().unwrap_or(&self.lines[0].root)
    }

    /// Returns the oldest secret, or [`Keyring::newest`] if there is none.
    #[must_use]
    pub fn oldest(&self) -> &RootSecret {
        self.secrets().next_back().unwrap_or(&self.lines[0].root)
    }

    /// Returns the keys of each trusted secret, newest first. There is at least one.
    #[must_use]
    pub fn trusted(&self) -> &[PublicKeys] {
        &self.trusted
    }

    /// Returns the authorities of the secrets from which the lines `retired:` lead to a trusted one.
    pub(crate) fn retired(&self) -> Vec<VerifyingKey> {
        let trusted = Vec::from_iter(self.trusted.iter().map(|keys| keys.authority));
        SuccessionSteps::new(&self.successions).before(&trusted)
    }

    /// Returns whether a trusted secret has signed a record.
    #[must_use]
    pub fn trusts(&self, record: &MemberRecord) -> bool {
        self.trusted.iter().any(|keys| record.is_signed_by(keys))
    }

    /// Signs a text with the newest secret, which stays trusted longest. It must not begin like the signed text of a record.
    pub(crate) fn sign_statement(&self, statement: &[u8]) -> Option<[u8; 64]> {
        Some(self.secrets().next()?.authority().sign(statement).to_bytes())
    }

    /// Returns whether a trusted secret has signed a text.
    pub(crate) fn trusts_statement(&self, statement: &[u8], signature: &[u8; 64]) -> bool {
        self.trusted.iter().any(|keys| is_signed(&keys.authority, statement, signature))
    }

    /// Returns the line that decides the key of a node.
    pub(super) fn line_of(&self, name: &NodeName) -> Option<&KeyLine> {
        self.lines.iter().rfind(|line| line.invitation.as_ref().is_none_or(|own| own.record.name() == name))
    }

    /// Returns the enrollment line, if the secret file has one instead of an invitation.
    #[must_use]
    pub fn enrollment(&self) -> Option<&EnrollmentLine> {
        self.enrollment.as_deref()
    }

    /// Returns the hash of the line that makes a node a leaf; `None` if it is none.
    pub(super) fn origin(&self, name: &NodeName) -> Option<[u8; 16]> {
        let text = match &self.enrollment {
            Some(line) => line.to_text(),
            None if self.secrets().next().is_some() => return None,
            None => {
                self.line_of(name)?.invitation.as_ref().filter(|it| it.record.rights().is_leaf())?.to_text()
            }
        };
        blake3::derive_key("peat-mesh/3 origin", text.as_bytes()).first_chunk().copied()
    }

    /// Returns whether a line makes a node with this name a member.
    #[must_use]
    pub fn fits(&self, name: &NodeName) -> bool {
        self.line_of(name).is_some()
    }

    pub(super) fn node_key(&self, name: &NodeName) -> SigningKey {
        let invitation = self.line_of(name).and_then(|line| line.invitation.as_ref());
        invitation.map_or_else(|| self.oldest().node_key(name), |own| own.key.clone())
    }

    /// Returns the endpoint id of a node that has these lines. If none fits the name, no member has the id.
    #[must_use]
    pub fn endpoint_of(&self, name: &NodeName) -> EndpointId {
        endpoint_id(&self.node_key(name))
    }

    /// Returns the secret from which the key of a node is derived.
    #[must_use]
    pub fn secret_of(&self, name: &NodeName, key: EndpointId) -> Option<&RootSecret> {
        self.secrets().find(|secret| secret.endpoint_of(name) == key)
    }

    /// Returns the peers in the invitations of a node.
    pub fn first_peers<'a>(&'a self, name: &'a NodeName) -> impl Iterator<Item = &'a FirstPeer> {
        let own =
            self.invitations().filter(move |(own, _)| own.record.name() == name || self.enrollment.is_some());
        own.flat_map(|(own, _)| &own.peers)
    }

    /// Signs an invitation for the private key `random`. Adds to each peer the keys that it has if it has a secret.
    ///
    /// # Errors
    /// When there is no secret, or the rights or the peers are too long.
    pub fn invite(
        &self,
        random: &[u8; 32],
        name: &NodeName,
        rights: MemberRights,
        mut peers: Vec<FirstPeer>,
    ) -> Result<Invitation, SignError> {
        let secret = self.secrets().next().ok_or(SignError::NoSecret)?;
        let key = SigningKey::from_bytes(random);
        let record = MemberRecord::sign(secret, MemberKind::Invited, endpoint_id(&key), name, rights);
        if let excess @ 1.. = record.bytes().len().saturating_sub(limits::MEMBER_RECORD_BYTES_MAX) {
            return Err(SignError::Rights(format!(
                "the names of the collections are {excess} bytes too long"
            )));
        }
        peers.iter_mut().for_each(|peer| self.add_keys(peer));
        let invitation = Invitation { key, formation: self.formation_of(secret), record, peers };
        match invitation.encode().len().saturating_sub(limits::INVITATION_BYTES_MAX) {
            0 => Ok(invitation),
            excess => Err(SignError::Peers(format!("they make the invitation {excess} bytes too long"))),
        }
    }

    /// Marks a new invitation as one into a group, unless it has no room for one more byte.
    #[must_use]
    pub fn mark_for_group(&self, invitation: Invitation) -> Invitation {
        let has_room = invitation.record.bytes().len() < limits::MEMBER_RECORD_BYTES_MAX
            && invitation.encode().len() < limits::INVITATION_BYTES_MAX;
        match self.secrets().next().filter(|_| has_room) {
            Some(secret) => Invitation { record: invitation.record.for_group(secret), ..invitation },
            None => invitation,
        }
    }

    fn add_keys(&self, peer: &mut FirstPeer) {
        peer.keys.extend(self.secrets().rev().map(|secret| secret.endpoint_of(&peer.name)));
        peer.keys.truncate(PEER_KEYS_COUNT_MAX);
    }

    /// Returns the hubs of a group with the keys that they can have.
    pub(super) fn peers_at(&self, hubs: &[HubAddress]) -> Vec<FirstPeer> {
        let first = |hub: &HubAddress| FirstPeer {
            name: hub.name.clone(),
            address: hub.address.clone(),
            keys: Vec::new(),
        };
        let mut peers = Vec::from_iter(hubs.iter().map(first));
        peers.iter_mut().for_each(|peer| self.add_keys(peer));
        peers
    }

    /// Returns what an invitation tells about one of the secrets.
    pub(super) fn formation_of(&self, secret: &RootSecret) -> PublicKeys {
        // The relays keep the key of the oldest secret for as long as they have it.
        PublicKeys {
            relays: self.trusted.iter().map(|keys| keys.relays[0]).collect(),
            ..secret.public_keys()
        }
    }

    /// Signs the revocation of a key with each secret.
    ///
    /// # Errors
    /// When there is no secret, or the key is derived from one.
    pub fn revoke(&self, name: &NodeName, key: EndpointId) -> Result<Vec<MemberRecord>, SignError> {
        self.secrets().next().ok_or(SignError::NoSecret)?;
        if self.secret_of(name, key).is_some() {
            return Err(SignError::HasSecret(name.clone()));
        }
        let sign = |secret| MemberRecord::sign(secret, MemberKind::Revoked, key, name, MemberRights::none());
        Ok(self.secrets().map(sign).collect())
    }
}
