//! The public keys of the formation's former secrets. They verify purge markers, and nothing else.
//!
//! A node notes the keys of its secrets at each start, and so knows the earlier ones after a change. Other nodes learn the list from
//! settings that a present secret has sealed, so no device can add a key. The list only grows: a removal is an entry, too, and wins.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use data_encoding::HEXLOWER;
use ed25519_dalek::{Signer as _, VerifyingKey};
use serde_json::{Map, Value};

use super::{WriteOp, WriteRequest};
use crate::access::for_each_setting;
use crate::id::DocId;
use crate::membership::{Keyring, SecretId, Succession, is_signed};
use crate::settings::SettingKind;
use crate::store::{Store, StoreError};

/// The collection with the sealed entries. An id is `<standing>-<key>-<id of the sealing secret>`.
pub const FORMER_KEYS: &str = SettingKind::FormerKey.collection();
/// The note with one `<standing>-<key>` on each line. It keeps the entries whose seals are of a secret that is gone.
const NOTE: &str = "former_keys";
/// Takes the place of the standing in the note, for the secrets of the last start.
const PRESENT: &str = "present";
/// The member of a setting that has the signature.
const SEAL: &str = "seal";
/// The start of each sealed text. Part of the format.
const STATEMENT_START: &str = "peat-mesh former key 1 ";

/// The public key that verifies what a secret has signed. It is printed in hex.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuthorityKey {
    id: SecretId,
    bytes: [u8; 32],
}

impl AuthorityKey {
    fn of(key: &VerifyingKey) -> Self {
        Self { id: SecretId::of(key), bytes: key.to_bytes() }
    }

    /// Returns the keys of the secrets that a node trusts now.
    pub fn present(keyring: &Keyring) -> impl Iterator<Item = Self> {
        keyring.trusted().iter().map(|keys| Self::of(&keys.authority))
    }

    /// Reads a printed key. Returns `None` for other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        VerifyingKey::from_bytes(&from_hex(text)?).ok().as_ref().map(Self::of)
    }

    /// Returns the id of the secret, with which the printed key begins.
    #[must_use]
    pub fn id(self) -> SecretId {
        self.id
    }

    fn verifies(self, statement: &[u8], signature: &[u8; 64]) -> bool {
        VerifyingKey::from_bytes(&self.bytes).is_ok_and(|key| is_signed(&key, statement, signature))
    }
}

impl fmt::Display for AuthorityKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.bytes))
    }
}

/// Whether the markers of a former secret count. The greater value wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyStanding {
    /// They count.
    Trusted,
    /// They never count again, because the secret was stolen.
    Removed,
}

impl KeyStanding {
    fn word(self) -> &'static str {
        match self {
            Self::Trusted => "trusted",
            Self::Removed => "removed",
        }
    }
}

/// Why a node must not trust a secret again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretEnd {
    /// An admin has removed its key, because it was stolen.
    Removed,
    /// The node has last run with its successor, and without it.
    Retired,
}

/// The keys that a node knows, with those of its present secrets.
#[derive(Debug)]
pub struct FormerKeys<'a> {
    keyring: &'a Keyring,
    entries: BTreeMap<AuthorityKey, KeyStanding>,
    /// The secrets of the last start, until [`remember`](Self::remember) has replaced them.
    last: Vec<AuthorityKey>,
}

impl<'a> FormerKeys<'a> {
    /// Reads the list of a node.
    ///
    /// # Errors
    /// When the store fails.
    pub fn read(store: &dyn Store, keyring: &'a Keyring) -> Result<Self, StoreError> {
        let mut keys = Self { keyring, entries: BTreeMap::new(), last: Vec::new() };
        for line in store.note(NOTE)?.lines() {
            match line.split_once('-') {
                Some((PRESENT, key)) => keys.last.extend(AuthorityKey::parse(key)),
                _ => parse_entry(line).into_iter().for_each(|(key, standing)| keys.add(key, standing)),
            }
        }
        // The secrets of the last start count once more, for what has arrived since the note was written.
        let sealers = BTreeSet::from_iter(AuthorityKey::present(keyring).chain(keys.last.iter().copied()));
        sealers.iter().for_each(|key| keys.add(*key, KeyStanding::Trusted));
        // A hub that has lost its disk has only these lines. A retired secret seals nothing.
        keyring.retired().iter().for_each(|key| keys.add(AuthorityKey::of(key), KeyStanding::Trusted));
        for_each_setting(store, FORMER_KEYS, |stored| {
            let entry = stored.doc.key().rsplit_once('-').and_then(|(entry, _)| parse_entry(entry));
            if let Some((key, standing)) = entry
                && keys.entries.get(&key) < Some(&standing)
                && sealers.iter().any(|sealer| is_sealed(&stored.json, &statement(key, standing), *sealer))
            {
                keys.add(key, standing);
            }
        })?;
        Ok(keys)
    }

    /// Adds an entry, unless the key is removed. Only [`remember`](Self::remember) and [`to_publish`](Self::to_publish) make it last.
    pub fn add(&mut self, key: AuthorityKey, standing: KeyStanding) {
        let known = self.entries.entry(key).or_insert(standing);
        *known = standing.max(*known);
    }

    /// Stores the list for this node. Each start must do so, or the node will not know its secret after the next change.
    ///
    /// # Errors
    /// When the store fails.
    pub fn remember(&self, store: &dyn Store) -> Result<(), StoreError> {
        let present = AuthorityKey::present(self.keyring).map(|key| format!("{PRESENT}-{key}"));
        let entries = self.entries.iter().map(|(key, standing)| entry(*key, *standing));
        let text = Vec::from_iter(present.chain(entries)).join("\n");
        if store.note(NOTE)? == text { Ok(()) } else { store.set_note(NOTE, &text) }
    }

    /// Returns the writes of the settings that the store lacks: each entry, sealed by each secret. Invitations seal nothing.
    ///
    /// # Errors
    /// When the store fails.
    pub fn to_publish(&self, store: &dyn Store) -> Result<Vec<WriteRequest>, StoreError> {
        let mut requests = Vec::new();
        for signer in self.keyring.secrets().map(|secret| secret.authority()) {
            let sealer = AuthorityKey::of(&signer.verifying_key());
            for (&key, &standing) in self.entries.iter().filter(|(key, _)| **key != sealer) {
                let doc =
                    DocId::from_checked(FORMER_KEYS, &format!("{}-{}", entry(key, standing), sealer.id));
                let statement = statement(key, standing);
                if !store.document(&doc)?.is_some_and(|stored| is_sealed(&stored.json, &statement, sealer)) {
                    let seal = HEXLOWER.encode(&signer.sign(statement.as_bytes()).to_bytes());
                    let content = Map::from_iter([(SEAL.to_owned(), seal.into())]);
                    requests.push(WriteRequest::of_client(doc, WriteOp::Put(content)));
                }
            }
        }
        Ok(requests)
    }

    /// Returns why one of the node's secrets has ended; `None` if it has not. `successions` are those in the data folder. A start must
    /// ask before it calls [`remember`](Self::remember).
    #[must_use]
    pub fn end_of(&self, secret: SecretId, successions: &[Succession]) -> Option<SecretEnd> {
        let is_removed = self.entries.iter().any(|(key, it)| key.id == secret && *it == KeyStanding::Removed);
        let last =
            Vec::from_iter(self.last.iter().filter_map(|key| VerifyingKey::from_bytes(&key.bytes).ok()));
        match is_removed {
            true => Some(SecretEnd::Removed),
            false => {
                Succession::retired_by(successions, &last).contains(&secret).then_some(SecretEnd::Retired)
            }
        }
    }

    /// Returns whether the node has last run with this secret.
    #[must_use]
    pub fn was_present(&self, secret: SecretId) -> bool {
        self.last.iter().any(|key| key.id == secret)
    }

    /// Returns the entries of the secrets that the node no longer has.
    pub fn iter(&self) -> impl Iterator<Item = (AuthorityKey, KeyStanding)> {
        let entries = self.entries.iter().map(|(key, standing)| (*key, *standing));
        entries.filter(|(key, _)| AuthorityKey::present(self.keyring).all(|present| present != *key))
    }

    /// Returns whether a former secret that is not removed has signed a text.
    pub(super) fn verifies(&self, statement: &[u8], signature: &[u8; 64]) -> bool {
        self.iter()
            .any(|(key, standing)| standing == KeyStanding::Trusted && key.verifies(statement, signature))
    }
}

fn entry(key: AuthorityKey, standing: KeyStanding) -> String {
    format!("{}-{key}", standing.word())
}

fn parse_entry(text: &str) -> Option<(AuthorityKey, KeyStanding)> {
    let (word, key) = text.split_once('-')?;
    let standing = [KeyStanding::Trusted, KeyStanding::Removed].into_iter().find(|it| it.word() == word)?;
    Some((AuthorityKey::parse(key)?, standing))
}

fn statement(key: AuthorityKey, standing: KeyStanding) -> String {
    format!("{STATEMENT_START}{}", entry(key, standing))
}

fn is_sealed(json: &str, statement: &str, sealer: AuthorityKey) -> bool {
    let content: Value = serde_json::from_str(json).unwrap_or_default();
    content[SEAL].as_str().and_then(from_hex).is_some_and(|seal| sealer.verifies(statement.as_bytes(), &seal))
}

fn from_hex<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}
