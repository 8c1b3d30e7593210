//! The tokens that were created or used, as all nodes know them.

use peat_mesh_core::DocId;
use peat_mesh_core::access::{Denial, TOKENS, for_each_setting};
use peat_mesh_core::store::{Store, StoreError, StoredDocument};
use peat_mesh_core::write::{WriteOp, WriteRequest};
use serde_json::{Map, Value};

use crate::error::{ReadError, WriteError};
use crate::node::Node;
use crate::tokens::{COMMAND_NAME, Token};

/// The member of a stored document that has the description of a token as text.
const MEMBER: &str = "token";
/// Longest lifetime of a token that is not recorded when it is used, in seconds. A program can sign one for each request.
const UNLISTED_SECS_MAX: u64 = 600;

/// A token in a list. Its text is not stored, so it cannot be read later.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenRecord {
    /// The token.
    pub token: Token,
    /// Whether the name is blocked, so that no node accepts the token.
    pub is_blocked: bool,
}

/// Returns the token that a document describes; `None` if only a newer version understands the description.
fn described(stored: &StoredDocument) -> Option<Token> {
    let document: Value = serde_json::from_str(&stored.json).ok()?;
    Token::from_claims(serde_json::from_str(document[MEMBER].as_str()?).ok()?).ok()
}

pub(super) fn put_request(doc: DocId, content: Map<String, Value>) -> WriteRequest {
    WriteRequest::of_client(doc, WriteOp::Put(content))
}

impl Node {
    /// Creates a token, and lets all nodes know its description. Returns the text of the token. If the system clock is wrong, the
    /// times in the token are [shifted](Token::shifted) to the time of this node.
    ///
    /// # Errors
    /// When the caller is no admin, the name is blocked, or the description cannot be written.
    pub async fn create_token(&self, token: &Token) -> Result<String, WriteError> {
        self.sign_token(&token.clone().shifted(self.clock().offset_secs)).await
    }

    /// Works like [`Node::create_token`] for a token that already has the time of this node.
    #[doc(hidden)]
    pub async fn sign_token(&self, token: &Token) -> Result<String, WriteError> {
        self.check_admin()?;
        if self.shared().changes.current_settings().blocks(&token.principal()) {
            return Err(Denial::Blocked { name: token.name().to_owned() }.into());
        }
        self.describe(token).await?;
        Ok(self.shared().token_key.sign(token))
    }

    /// Lets all nodes know the description of a token that was signed without a node, unless it is valid for at most ten minutes.
    /// Returns `false` if this node must catch up first.
    ///
    /// # Errors
    /// When the caller is no admin, or the store fails.
    pub async fn record_token(&self, token: &Token) -> Result<bool, WriteError> {
        self.check_admin()?;
        let is_brief = |expires: u64| expires.saturating_sub(token.created_secs) <= UNLISTED_SECS_MAX;
        if token.name == COMMAND_NAME || token.expires_secs.is_some_and(is_brief) {
            return Ok(true);
        }
        // With a document, an empty node would not wait for its peers after a restart.
        if !self.has_settings() {
            return Ok(false);
        }
        self.describe(token).await.map(|()| true)
    }

    /// Stores the description of a token, unless this node has it or may not write settings.
    async fn describe(&self, token: &Token) -> Result<(), WriteError> {
        // A person gets a new one with each renewal. `record_login` keeps what a block needs.
        if token.is_login() || self.check_invitation(TOKENS).is_err() {
            return Ok(());
        }
        let description = serde_json::to_string(&token.claims()).map_err(WriteError::Type)?;
        let digest = blake3::hash(description.as_bytes()).to_hex();
        let doc = DocId::new(TOKENS, &format!("{},{}", token.name, &digest[..16]))?;
        // Older versions use the name as the id.
        let ids = [doc.clone(), DocId::new(TOKENS, token.name())?];
        let stored = self
            .read_for_write(move |store| Ok([store.document(&ids[0])?, store.document(&ids[1])?]))
            .await?;
        if !stored.iter().flatten().filter_map(described).any(|known| known == *token) {
            self.write(put_request(doc, Map::from_iter([(MEMBER.to_owned(), description.into())]))).await?;
        }
        Ok(())
    }

    /// Reads the store, and fails like a write.
    pub(super) async fn read_for_write<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, WriteError> {
        let read = self.read(move |store| Ok(read(store))).await.map_err(|_| WriteError::Stopped)?;
        Ok(read.map_err(peat_mesh_core::write::WriteError::Store)?)
    }

    /// Returns the tokens that were created or recorded on any node, ordered by name and age. An expired token is left out if a
    /// newer one has its name.
    ///
    /// # Errors
    /// When the caller is no admin, or the store cannot be read.
    pub async fn tokens(&self) -> Result<Vec<TokenRecord>, ReadError> {
        self.check_admin()?;
        let (settings, now) = (self.shared().changes.current_settings(), self.now_secs());
        self.read(move |store| {
            let mut tokens = Vec::new();
            for_each_setting(store, TOKENS, |stored| tokens.extend(described(&stored)))?;
            tokens.sort_by_cached_key(|token| (token.name.clone(), token.created_secs));
            tokens.dedup();
            let (mut tokens, mut records) = (tokens.into_iter().peekable(), Vec::new());
            while let Some(token) = tokens.next() {
                let is_newest = tokens.peek().is_none_or(|next| next.name != token.name);
                if is_newest || token.expires_secs.is_none_or(|expires| expires > now) {
                    records.push(TokenRecord { is_blocked: settings.is_blocked(token.name()), token });
                }
            }
            Ok(records)
        })
        .await
    }

    /// Returns the holder of a token.
    ///
    /// # Errors
    /// When the token is not valid. Blocked names are refused later, with each access.
    pub fn authenticate(&self, token: &str) -> Result<Token, crate::tokens::TokenError> {
        self.shared().token_key.check_at(token, self.now_secs())
    }

    fn now_secs(&self) -> u64 {
        self.now_ms().unsigned_abs() / 1_000
    }
}
