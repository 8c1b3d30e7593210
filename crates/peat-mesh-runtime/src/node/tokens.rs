//! The tokens that were created or used, as all nodes know them.

use std::collections::HashSet;
use std::sync::Arc;

use peat_mesh_core::access::{Principal, TOKENS, for_each_setting, local_settings};
use peat_mesh_core::store::{Store, StoreError, StoredDocument};
use peat_mesh_core::write::{WriteOp, WriteRequest};
use peat_mesh_core::{DocId, Heads};
use serde_json::{Map, Value};

use crate::error::{ReadError, WriteError};
use crate::node::Node;
use crate::tokens::{COMMAND_NAME, Token, TokenError};

/// The member of a stored document that has the description of a token as text.
const MEMBER: &str = "token";
/// Longest lifetime of a token that is not recorded when it is used, in seconds. A program can sign one for each request.
const UNLISTED_SECS_MAX: u64 = 600;

/// An entry in the list of tokens. The token string is not stored, so you cannot retrieve it later.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenRecord {
    /// The token.
    pub token: Token,
    /// Whether the name is blocked, so that no node accepts the token.
    pub is_blocked: bool,
    /// Whether the name is blocked, or this token was revoked along with the name's other earlier tokens.
    pub is_revoked: bool,
}

/// Returns the token that a document describes; `None` if only a newer version understands the description.
fn described(stored: &StoredDocument) -> Option<Token> {
    let document: Value = serde_json::from_str(&stored.json).ok()?;
    Token::from_claims(serde_json::from_str(document[MEMBER].as_str()?).ok()?).ok()
}

/// Returns the described tokens, ordered by name and age.
pub(super) fn known_tokens(store: &dyn Store) -> Result<Vec<Token>, StoreError> {
    let mut tokens = Vec::new();
    for_each_setting(store, TOKENS, |stored| tokens.extend(described(&stored)))?;
    tokens.extend(local_settings(store, TOKENS)?.iter().filter_map(described));
    // Old data can describe a token and each of its renewals again, without `issued_ms`.
    let common = |token: &Token| {
        (token.name.clone(), token.created_secs, token.rights().to_string(), token.roles().to_vec())
    };
    let complete: HashSet<_> = tokens.iter().filter(|token| token.issued_ms.is_some()).map(common).collect();
    tokens.retain(|token| token.issued_ms.is_some() || !complete.contains(&common(token)));
    tokens.sort_by_cached_key(|token| (token.name.clone(), token.order_ms()));
    tokens.dedup();
    Ok(tokens)
}

pub(super) fn put_request(doc: DocId, content: Map<String, Value>) -> WriteRequest {
    WriteRequest::of_client(doc, WriteOp::Put(content))
}

impl Node {
    /// Creates a token, replicates its description to all nodes, and returns the token string.
    ///
    /// If the system clock is wrong, the times in the token are [shifted](Token::shifted) to this node's
    /// time.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, the name is blocked, or the description cannot be written.
    pub async fn create_token(&self, token: &Token) -> Result<String, WriteError> {
        let token = token.clone().shifted(self.clock().offset_secs);
        let issued_ms =
            self.shared().changes.current_settings().first_valid_ms([token.name()], token.order_ms());
        self.sign_token(&token.issued_at(issued_ms)).await
    }

    /// Returns the time for [`Token::issued_at`] of a token that stands for a login.
    #[doc(hidden)]
    #[must_use]
    pub fn issue_time_ms(&self, login: &Principal) -> u64 {
        let names = login.name().into_iter().chain(login.person());
        let now_ms =
            self.shared().changes.current_settings().first_valid_ms(names, self.now_ms().unsigned_abs());
        login.issued_ms().map_or(now_ms, |login_ms| login_ms.min(now_ms))
    }

    /// Works like [`Node::create_token`] for a token that already has the time of this node.
    #[doc(hidden)]
    pub async fn sign_token(&self, token: &Token) -> Result<String, WriteError> {
        self.check_admin()?;
        self.shared().changes.current_settings().check_revocations(&token.principal())?;
        self.describe(token).await?;
        Ok(self.shared().token_key.sign(token))
    }

    /// Replicates the description of a token that was signed without a node, unless the token is valid for
    /// ten minutes or less. Returns `false` if this node has to catch up first.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store fails.
    pub async fn record_token(&self, token: &Token) -> Result<bool, WriteError> {
        self.check_admin()?;
        let is_brief = |expires: u64| expires.saturating_sub(token.created_secs) <= UNLISTED_SECS_MAX;
        if token.name == COMMAND_NAME || token.ends_secs().is_some_and(is_brief) {
            return Ok(true);
        }
        // With a document, an empty node would not wait for its peers after a restart.
        if !self.has_settings() {
            return Ok(false);
        }
        self.describe(token).await.map(|()| true)
    }

    /// Stores the description of a token, unless this node has it or cannot revoke it.
    async fn describe(&self, token: &Token) -> Result<(), WriteError> {
        // A person gets a new one with each renewal. `record_login` keeps what a block needs.
        if token.is_login() || self.check_invitation(TOKENS).is_err() && !self.revokes_locally() {
            return Ok(());
        }
        // All renewals of a token have the description of the first one.
        let first = token.renewed_at(token.created_secs);
        let token = first.as_ref().unwrap_or(token);
        let description = serde_json::to_string(&token.claims()).map_err(WriteError::Type)?;
        let digest = blake3::hash(description.as_bytes()).to_hex();
        let doc = DocId::new(TOKENS, &format!("{},{}", token.name, &digest[..16]))?;
        // In old data, the id is only the name.
        let ids = [doc.clone(), DocId::new(TOKENS, token.name())?];
        let stored = self
            .read_for_write(move |store| Ok([store.document(&ids[0])?, store.document(&ids[1])?]))
            .await?;
        if !stored.iter().flatten().filter_map(described).any(|known| known == *token) {
            self.put_setting(doc, Map::from_iter([(MEMBER.to_owned(), description.into())])).await?;
        }
        Ok(())
    }

    /// Returns whether revocations made on this node apply only locally, which is the case on a leaf.
    #[must_use]
    pub fn revokes_locally(&self) -> bool {
        self.shared().members.rights.is_leaf()
    }

    /// Stores the description of a token, or a revocation. Returns its heads, unless it stays on this node.
    pub(super) async fn put_setting(
        &self,
        doc: DocId,
        content: Map<String, Value>,
    ) -> Result<Option<Heads>, WriteError> {
        if !self.revokes_locally() {
            return Ok(Some(self.write(put_request(doc, content)).await?.heads));
        }
        let changes = Arc::clone(&self.shared().changes);
        self.read_for_write(move |store| changes.add_local(store, &doc, &content.into())).await?;
        Ok(None)
    }

    /// Reads the store, and fails like a write.
    pub(crate) async fn read_for_write<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, WriteError> {
        let read = self.read(move |store| Ok(read(store))).await.map_err(|_| WriteError::Stopped)?;
        Ok(read.map_err(peat_mesh_core::write::WriteError::Store)?)
    }

    /// Returns the tokens that were created or recorded on any node, sorted by name and age.
    ///
    /// The list omits a token if it has expired, cannot have been renewed, and a newer token has the same
    /// name.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, ReadError> {
        self.check_admin()?;
        let (settings, now) = (self.shared().changes.current_settings(), self.now_secs());
        self.read(move |store| {
            let (mut tokens, mut records) = (known_tokens(store)?.into_iter().peekable(), Vec::new());
            while let Some(token) = tokens.next() {
                let is_newest = tokens.peek().is_none_or(|next| next.name != token.name);
                if is_newest || token.ends_secs().is_none_or(|ends| ends > now) {
                    let is_revoked = settings.blocks(&token.principal());
                    records.push(TokenRecord {
                        is_blocked: settings.is_blocked(token.name()),
                        is_revoked,
                        token,
                    });
                }
            }
            Ok(records)
        })
        .await
    }

    /// Verifies a token, and returns its holder.
    ///
    /// # Errors
    /// Fails if the token is not valid. A revoked token passes this check, and is rejected later, on each
    /// access.
    pub fn authenticate(&self, token: &str) -> Result<Token, TokenError> {
        self.check_token(token).map(|(token, _)| token)
    }

    fn check_token(&self, token: &str) -> Result<(Token, bool), TokenError> {
        let news = self.shared().members.news.borrow();
        news.token_key.as_ref().unwrap_or(&self.shared().token_key).check_at(token, self.now_secs())
    }

    /// Returns whether this hub carries its fleet from all its other secrets over to the newest one.
    fn changes_secret_of_groups(&self) -> bool {
        let (list, keyring) = (self.member_list(), self.shared().members.secret.keyring());
        keyring.invitations().next().is_none() && list.groups().next().is_some()
    }

    /// Works like [`Node::authenticate`] for a token that this node can renew.
    ///
    /// # Errors
    /// Fails if the token is not valid, does not [renew](Token::renews_for), or was signed with a different
    /// key than this node uses. Without the last check, a renewal would carry a token over from an old secret
    /// to the new one, or confine it to one invited device. A hub with groups does carry tokens over, just as
    /// it carries over the devices on which people log in.
    pub fn renewable(&self, token: &str) -> Result<Token, TokenError> {
        let (token, is_own) = self.check_token(token)?;
        token.renewed_at(token.created_secs).ok_or(TokenError::NotRenewable)?;
        if is_own || self.changes_secret_of_groups() { Ok(token) } else { Err(TokenError::OtherSigner) }
    }

    /// Renews a token, up to the token's renewal limit, and returns the new token and its string.
    ///
    /// Any revocation of the original token also applies to the new one, even if this node has not received
    /// that revocation yet.
    ///
    /// # Errors
    /// Fails if the token is not [renewable](Node::renewable).
    pub fn renew_token(&self, token: &str) -> Result<(Token, String), TokenError> {
        let old = self.renewable(token)?;
        // The clock of this node can be behind that of the last one.
        let new = old.renewed_at(self.now_secs()).filter(|new| new.expires_secs > old.expires_secs);
        let new = new.unwrap_or(old);
        let text = self.shared().token_key.sign(&new);
        Ok((new, text))
    }

    fn now_secs(&self) -> u64 {
        self.now_ms().unsigned_abs() / 1_000
    }
}
