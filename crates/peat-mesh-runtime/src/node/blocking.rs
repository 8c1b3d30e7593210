//! Blocks the names of tokens and the persons behind logins, or revokes only their earlier tokens.
//!
//! Admins know a login by its name, which the person can change. So nodes record the names with which each person has logged in.

use std::time::{Duration, Instant};

use peat_mesh_core::DocId;
use peat_mesh_core::access::{BLOCKED, BLOCKED_NAME, BY_PERSON, Principal, TokenCutoff, for_each_setting};
use peat_mesh_core::settings::SettingKind;
use peat_mesh_core::store::{Store, StoreError, StoredDocument};
use peat_mesh_core::sync::io::WaitFor;
use serde_json::{Map, Value};

use super::tokens::{known_tokens, put_request};
use crate::error::WriteError;
use crate::identity::can_be_blocked;
use crate::node::Node;

/// The collection with a document for each person who has logged in.
const LOGINS: &str = SettingKind::Login.collection();
/// The member with the names of a person as one text, the newest first. Spaces separate them, and a tab stands for a space in a name.
const NAMES: &str = "names";
/// Most names of a person that are kept.
const NAMES_COUNT_MAX: usize = 16;
/// Longest wait until the connected peers have a revocation of earlier tokens.
const PEERS_WAIT_MAX: Duration = Duration::from_secs(1);

/// The result of [`Node::revoke_earlier_tokens`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EarlierRevocation {
    /// Whether the name is also blocked permanently, so that no new token can use it.
    pub is_blocked: bool,
}

fn names(stored: &StoredDocument) -> Vec<String> {
    let document: Value = serde_json::from_str(&stored.json).unwrap_or_default();
    document[NAMES]
        .as_str()
        .unwrap_or_default()
        .split_terminator(' ')
        .map(|name| name.replace('\t', " "))
        .collect()
}

/// Returns the persons who have a name. If there is none, returns those who had the name, or have it as their `sub`.
fn holders(store: &dyn Store, name: &str) -> Result<Vec<String>, StoreError> {
    let (mut present, mut others) = (Vec::new(), Vec::new());
    let as_person = name.split_once([':', '=']).map(|(issuer, sub)| Principal::person_id(issuer, sub));
    for_each_setting(store, LOGINS, |stored| {
        let person = stored.doc.key().to_owned();
        match names(&stored).iter().position(|known| known == name) {
            Some(0) => present.push(person),
            None if Some(&person) != as_person.as_ref() => {}
            _ => others.push(person),
        }
    })?;
    Ok(if present.is_empty() { others } else { present })
}

/// Returns the document that blocks a name. The name of a login can have any characters, which an id cannot.
fn block_of(name: &str) -> Result<(DocId, Map<String, Value>), WriteError> {
    match DocId::new(BLOCKED, name) {
        Err(_) if can_be_blocked(name) => {
            let doc = DocId::new(BLOCKED, &format!("~{}", blake3::hash(name.as_bytes())))?;
            Ok((doc, Map::from_iter([(BLOCKED_NAME.to_owned(), name.into())])))
        }
        doc => Ok((doc?, Map::new())),
    }
}

impl Node {
    /// Permanently blocks a token name, or the person who logs in with this name.
    ///
    /// Within a second, all connected nodes reject the name's requests and end those in progress. On a leaf,
    /// the block [applies only locally](Node::revokes_locally).
    ///
    /// # Errors
    /// Fails if the caller is not an admin, the name has characters that are not allowed, or the change
    /// cannot be written.
    pub async fn block(&self, name: &str) -> Result<(), WriteError> {
        self.check_admin()?;
        let (doc, mut content) = block_of(name)?;
        let persons = self.persons_named(name).await?;
        let mut blocks = Vec::new();
        for person in &persons {
            blocks.push((DocId::new(BLOCKED, person)?, Map::new()));
        }
        // The name is blocked, too, so that nobody else can use it. A second block must not weaken the first one.
        let wanted = doc.clone();
        if self.read_for_write(move |store| store.document(&wanted)).await?.is_none() {
            content.extend((!persons.is_empty()).then(|| (BY_PERSON.to_owned(), true.into())));
            blocks.push((doc, content));
        }
        for (doc, content) in blocks {
            self.put_setting(doc, content).await?;
        }
        Ok(())
    }

    /// Revokes all tokens and logins issued for a name so far, including their renewals. Tokens issued later
    /// still work.
    ///
    /// Within a second, all connected nodes reject the earlier tokens and end their requests.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, the name has characters that are not allowed, or the change
    /// cannot be written.
    pub async fn revoke_earlier_tokens(&self, name: &str) -> Result<EarlierRevocation, WriteError> {
        self.check_admin()?;
        block_of(name)?;
        let mut names = vec![name.to_owned()];
        names.extend(self.persons_named(name).await?);
        let known = self.read_for_write(known_tokens).await?;
        let known_ms = known.iter().filter(|token| token.name() == name).map(|token| token.order_ms());
        let settings = self.shared().changes.current_settings();
        // If the last cutoff came from a clock that is ahead, the tokens since then are dated right after it.
        let until_ms =
            settings.first_valid_ms(names.iter().map(String::as_str), self.now_ms().unsigned_abs());
        let (doc, content) = TokenCutoff::new(until_ms, known_ms).to_document(&names)?;
        let Some(heads) = self.put_setting(doc.clone(), content).await? else {
            return Ok(EarlierRevocation { is_blocked: settings.is_blocked(name) });
        };
        // A peer whose clock is behind needs the cutoff before it signs the replacement.
        self.query(WaitFor::Document { doc, heads }, None, Instant::now() + self.patience(PEERS_WAIT_MAX))
            .await;
        Ok(EarlierRevocation { is_blocked: settings.is_blocked(name) })
    }

    /// Returns the ids of the persons that an admin means by a name.
    async fn persons_named(&self, name: &str) -> Result<Vec<String>, WriteError> {
        let wanted = name.to_owned();
        let mut persons = self.read_for_write(move |store| holders(store, &wanted)).await?;
        // `corp=<sub>` names a person, also before the first login.
        let named = name.split_once('=').filter(|(issuer, _)| persons.is_empty() && !issuer.contains(':'));
        persons.extend(named.map(|(issuer, sub)| Principal::person_id(issuer, sub)).filter(|id| id != name));
        Ok(persons)
    }

    /// Tells all nodes the name with which a person logged in, so that [`Node::block`] can find the person.
    ///
    /// If one of the person's names was blocked before its holder was known, this blocks the person. It
    /// returns `false` if this node has to catch up first.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store fails.
    pub async fn record_login(&self, login: &Principal) -> Result<bool, WriteError> {
        self.check_admin()?;
        let Some((name, person)) = login.name().zip(login.person()) else { return Ok(true) };
        if self.check_invitation(LOGINS).is_err() {
            return Ok(true);
        }
        if !self.has_settings() {
            return Ok(false);
        }
        let doc = DocId::new(LOGINS, person)?;
        let wanted = doc.clone();
        let stored = self.read_for_write(move |store| store.document(&wanted)).await?;
        let known = stored.as_ref().map(names).unwrap_or_default();
        let earlier = known.iter().map(String::as_str).filter(|known| *known != name);
        let all: Vec<&str> = [name].into_iter().chain(earlier).take(NAMES_COUNT_MAX).collect();
        let settings = self.shared().changes.current_settings();
        if !settings.is_blocked(person) && all.iter().any(|name| settings.is_blocked_for_all(name)) {
            self.write(put_request(DocId::new(BLOCKED, person)?, Map::new())).await?;
        }
        if all != known {
            let all: Vec<_> = all.iter().map(|name| name.replace(' ', "\t")).collect();
            self.write(put_request(doc, Map::from_iter([(NAMES.to_owned(), all.join(" ").into())]))).await?;
        }
        Ok(true)
    }
}
