//! Tokens for programs and people that use the HTTP API.
//!
//! A token is a JSON Web Token (RFC 7519). It is signed with a key that follows from the formation secret, so every node
//! accepts it at once, and nothing has to be stored. Nodes keep a description of each token, so that admins can list them.
//! A token ends when it expires, when its name is blocked, or when the earlier tokens of its name are revoked.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use peat_mesh_core::access::{Principal, Rights, RightsError};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// Longest token, in bytes. That of a login has its groups twice, as roles and as claims.
pub const TOKEN_BYTES_MAX: usize = 48 * 1024;
/// Longest name of a token, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Longest role, in bytes.
const ROLE_BYTES_MAX: usize = 64;
/// Most roles of a token.
const ROLES_COUNT_MAX: usize = 32;
/// The name of the tokens that commands sign for themselves.
pub(crate) const COMMAND_NAME: &str = "command-line";
/// The issuer in all tokens of formations.
const ISSUER: &str = "peat-mesh";
/// Time after which a renewable token expires if nobody uses it and the admin has set no other, in seconds.
const RENEWABLE_SECS: u64 = 30 * 24 * 60 * 60;
/// How many renewals a client in constant use makes within one lifetime of its token.
const RENEWALS_PER_LIFETIME_COUNT: u64 = 10;

/// Signs and checks the tokens of a formation.
#[derive(Clone)]
pub struct TokenKey {
    key: SigningKey,
    /// Names the key in the header of a token.
    id: String,
    /// The keys whose tokens are accepted, with their ids.
    accepted: Vec<(String, VerifyingKey)>,
}

/// What a token says about its holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub(crate) name: String,
    rights: Rights,
    roles: Vec<String>,
    login: Option<ExchangedLogin>,
    pub(crate) created_secs: u64,
    pub(crate) expires_secs: Option<u64>,
    /// Orders the token among the revocations of its name. Renewals keep it. `None` in old tokens, which remain valid.
    pub(crate) issued_ms: Option<u64>,
    renewal: Option<RenewalTerms>,
}

/// How a token renews.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct RenewalTerms {
    /// The lifetime from each renewal on.
    secs: u64,
    /// No renewal lasts beyond this time, in seconds since 1970.
    until: u64,
}

/// What a token keeps of the login that it was exchanged for, besides name, roles and rights.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ExchangedLogin {
    person: Option<String>,
    claims: Map<String, Value>,
}

/// Why a token is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The string is not a peat-mesh token.
    #[error("not a valid token")]
    Malformed,
    /// Another formation signed the token, or the token was changed.
    #[error("the token was not signed with the secret of this formation")]
    Signature,
    /// The token has expired.
    #[error("the token {name:?} has expired")]
    Expired {
        /// The name of the token.
        name: String,
    },
    /// The name is not valid.
    #[error(
        "{0:?} is not a valid name for a token: use 1 to {NAME_BYTES_MAX} letters a-z A-Z, digits and - _ ."
    )]
    Name(String),
    /// A role is not valid.
    #[error("a token can have at most {ROLES_COUNT_MAX} roles, each with 1 to {ROLE_BYTES_MAX} bytes")]
    Roles,
    /// The permissions are not valid.
    #[error(transparent)]
    Rights(#[from] RightsError),
    /// The token would allow nothing.
    #[error("the token has no permissions; give it collections to read or write, or make it an admin token")]
    Useless,
    /// The token was not created as a renewable one.
    #[error("this token does not renew; an admin can create one that does, with `token create --renew-for`")]
    NotRenewable,
    /// This node signs with a different key than the token was signed with, so the renewed token would be
    /// valid on a different set of nodes.
    #[error(
        "this node cannot renew the token, because it signs with another secret or with its invitation; use a node like the one that \
         created the token"
    )]
    OtherSigner,
}

/// The header of a token.
#[derive(Serialize, Deserialize)]
struct TokenHeader {
    alg: String,
    typ: String,
    kid: String,
}

/// The content of a token, with the registered names of RFC 7519.
#[derive(Serialize, Deserialize)]
pub(crate) struct TokenClaims {
    iss: String,
    sub: String,
    iat: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    exp: Option<u64>,
    rights: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    roles: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    login: Option<ExchangedLogin>,
    #[serde(skip_serializing_if = "Option::is_none")]
    iat_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renew: Option<RenewalTerms>,
}

fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

impl Token {
    /// Describes a token of this moment, without any check.
    fn unchecked(name: &str, rights: Rights) -> Self {
        let now = now();
        Self {
            name: name.to_owned(),
            rights,
            roles: Vec::new(),
            login: None,
            created_secs: now.as_secs(),
            expires_secs: None,
            issued_ms: Some(now.as_millis() as u64),
            renewal: None,
        }
    }

    /// Describes a token that does not expire. The name is shown in logs, and rules know it as `auth.name`.
    ///
    /// # Errors
    /// Fails if the name is not valid, or there are no permissions.
    pub fn new(name: &str, rights: Rights) -> Result<Self, TokenError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
        if !is_name || name.bytes().all(|byte| byte == b'.') {
            return Err(TokenError::Name(name.to_owned()));
        }
        if rights.is_empty() {
            return Err(TokenError::Useless);
        }
        Ok(Self::unchecked(name, rights))
    }

    /// Describes an admin token for one request of a command that has the formation secret. Nodes do not list such tokens.
    #[must_use]
    pub fn for_command(lifetime: Duration) -> Self {
        Self::unchecked(COMMAND_NAME, Rights::admin()).expires_in(lifetime)
    }

    /// Works like [`Token::for_command`], with a random name that no admin can have blocked. Nodes list the token if it is valid for
    /// more than ten minutes.
    #[must_use]
    pub fn for_lockout(lifetime: Duration) -> Self {
        Self { name: format!("{COMMAND_NAME}.{:016x}", rand::random::<u64>()), ..Self::for_command(lifetime) }
    }

    /// Describes a token that stands for a login at an identity provider. Rules and blocks treat the token
    /// like the login. Nodes do not list such tokens.
    #[must_use]
    pub fn for_login(login: &Principal, lifetime: Duration) -> Self {
        let claims = login.claims().as_object().cloned().unwrap_or_default();
        let token = Self {
            roles: login.roles().map(str::to_owned).collect(),
            login: Some(ExchangedLogin { person: login.person().map(str::to_owned), claims }),
            ..Self::unchecked(login.name().unwrap_or_default(), login.rights().clone())
        };
        token.expires_in(lifetime)
    }

    /// Returns whether the token stands for the login of a provider.
    #[must_use]
    pub fn is_login(&self) -> bool {
        self.login.is_some()
    }

    /// Parses a duration such as `30d`, `12h`, `1h30m` or `90s`.
    ///
    /// # Errors
    /// Fails if the string is not such a duration. The error gives the reason.
    pub fn parse_lifetime(text: &str) -> Result<Duration, String> {
        let time = peat_mesh_core::duration::parse(text.strip_prefix('+').unwrap_or(text));
        // Tokens count whole seconds.
        let time = time.filter(|time| time.subsec_nanos() == 0);
        time.ok_or_else(|| format!("{text:?} is not a time such as 30d, 12h, 5m or 90s"))
    }

    /// Adds roles, which rules know as `auth.roles`.
    ///
    /// # Errors
    /// Fails if there are too many, or one is empty or too long.
    pub fn with_roles(mut self, roles: Vec<String>) -> Result<Self, TokenError> {
        let is_valid = |role: &String| (1..=ROLE_BYTES_MAX).contains(&role.len());
        if roles.len() > ROLES_COUNT_MAX || !roles.iter().all(is_valid) {
            return Err(TokenError::Roles);
        }
        self.roles = roles;
        Ok(self)
    }

    /// Sets how long the token is valid, counting from now. The token cannot be renewed unless you then call
    /// [`Token::renews_for`].
    #[must_use]
    pub fn expires_in(self, time: Duration) -> Self {
        Self { expires_secs: Some(self.created_secs.saturating_add(time.as_secs())), renewal: None, ..self }
    }

    /// Allows the holder to renew the token before it expires.
    ///
    /// Each renewal lasts for the token's lifetime, or for 30 days if it has none. Neither the token nor any
    /// renewal lasts longer than `limit`, counting from now.
    #[must_use]
    pub fn renews_for(self, limit: Duration) -> Self {
        let secs = self.expires_secs.map_or(RENEWABLE_SECS, |at| at.saturating_sub(self.created_secs));
        let terms = RenewalTerms { secs, until: self.created_secs.saturating_add(limit.as_secs()) };
        let renewal = (secs < limit.as_secs()).then_some(terms);
        Self { renewal, ..self.expires_in(limit.min(Duration::from_secs(secs))) }
    }

    /// Sets the time that revocations of earlier tokens compare, in milliseconds since 1970.
    #[doc(hidden)]
    #[must_use]
    pub fn issued_at(self, issued_ms: u64) -> Self {
        Self { issued_ms: Some(issued_ms), ..self }
    }

    /// Returns the token as a renewal at this time makes it; `None` if it does not renew.
    pub(crate) fn renewed_at(&self, now_secs: u64) -> Option<Self> {
        let RenewalTerms { secs, until } = self.renewal?;
        Some(Self { expires_secs: Some(now_secs.saturating_add(secs).min(until)), ..self.clone() })
    }

    /// Moves the times of the token by this many seconds, from the system clock to the time of a node. See
    /// [`ClockStatus::offset_secs`](crate::ClockStatus::offset_secs).
    #[must_use]
    pub fn shifted(self, offset_secs: i64) -> Self {
        let shift = |secs: u64| secs.saturating_add_signed(offset_secs);
        Self {
            created_secs: shift(self.created_secs),
            expires_secs: self.expires_secs.map(shift),
            issued_ms: self.issued_ms.map(|ms| ms.saturating_add_signed(offset_secs.saturating_mul(1_000))),
            renewal: self.renewal.map(|terms| RenewalTerms { until: shift(terms.until), ..terms }),
            ..self
        }
    }

    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the permissions.
    #[must_use]
    pub fn rights(&self) -> &Rights {
        &self.rights
    }

    /// Returns the roles.
    #[must_use]
    pub fn roles(&self) -> &[String] {
        &self.roles
    }

    /// Returns when the token was created, in seconds since 1970.
    #[must_use]
    pub fn created_secs(&self) -> u64 {
        self.created_secs
    }

    /// Returns when the token expires, in seconds since 1970, or `None` if it does not expire.
    #[must_use]
    pub fn expires_secs(&self) -> Option<u64> {
        self.expires_secs
    }

    /// Returns when the token ends even if it is renewed, in seconds since 1970, or `None` if it does not
    /// end.
    #[must_use]
    pub fn ends_secs(&self) -> Option<u64> {
        self.renewal.map(|terms| terms.until).or(self.expires_secs)
    }

    /// Returns the time after which the holder should renew the token, in seconds since 1970, or `None` if a
    /// renewal would not last any longer.
    #[must_use]
    pub fn renew_after_secs(&self) -> Option<u64> {
        let RenewalTerms { secs, until } = self.renewal?;
        let signed_secs = self.expires_secs.filter(|expires| *expires < until)?.saturating_sub(secs);
        Some(signed_secs.saturating_add(secs.div_ceil(RENEWALS_PER_LIFETIME_COUNT)))
    }

    /// Returns the time that revocations of earlier tokens compare. Old tokens have only the second, and its end counts, so
    /// that a token right after a revocation works.
    pub(crate) fn order_ms(&self) -> u64 {
        self.issued_ms.unwrap_or(self.created_secs.saturating_mul(1_000).saturating_add(999))
    }

    /// Returns the holder of the token.
    #[must_use]
    pub fn principal(&self) -> Principal {
        let expires_ms =
            self.expires_secs.map(|secs| i64::try_from(secs).unwrap_or(i64::MAX).saturating_mul(1_000));
        let ExchangedLogin { person, claims } = self.login.clone().unwrap_or_default();
        Principal::new(&self.name, self.roles.clone(), claims, self.rights.clone())
            .of_person(person)
            .until(expires_ms)
            .issued_at(self.order_ms())
    }

    pub(crate) fn claims(&self) -> TokenClaims {
        TokenClaims {
            iss: ISSUER.to_owned(),
            sub: self.name.clone(),
            iat: self.created_secs,
            exp: self.expires_secs,
            rights: self.rights.to_string(),
            roles: self.roles.clone(),
            login: self.login.clone(),
            iat_ms: self.issued_ms,
            renew: self.renewal,
        }
    }

    pub(crate) fn from_claims(claims: TokenClaims) -> Result<Self, TokenError> {
        let TokenClaims { sub: name, iat, exp, rights, roles, login, iat_ms, renew, .. } = claims;
        let rights = Rights::from_str(&rights)?;
        let token = match login {
            // The provider has chosen the name and the roles.
            Some(_) => Self { roles, login, ..Self::unchecked(&name, rights) },
            None => Self::new(&name, rights)?.with_roles(roles)?,
        };
        Ok(Self { created_secs: iat, expires_secs: exp, issued_ms: iat_ms, renewal: renew, ..token })
    }
}

impl TokenKey {
    pub(crate) fn new(key: SigningKey, accepted: impl Iterator<Item = VerifyingKey>) -> Self {
        let id = |key: &VerifyingKey| data_encoding::HEXLOWER.encode(&Sha256::digest(key.as_bytes())[..4]);
        Self { id: id(&key.verifying_key()), key, accepted: accepted.map(|key| (id(&key), key)).collect() }
    }

    /// Signs a token, and returns the string to send in the `Authorization: Bearer` header.
    #[must_use]
    pub fn sign(&self, token: &Token) -> String {
        let part = |json: serde_json::Result<Vec<u8>>| URL_SAFE_NO_PAD.encode(json.unwrap_or_default());
        let header = TokenHeader { alg: "EdDSA".to_owned(), typ: "JWT".to_owned(), kid: self.id.clone() };
        let signed =
            format!("{}.{}", part(serde_json::to_vec(&header)), part(serde_json::to_vec(&token.claims())));
        let signature = self.key.sign(signed.as_bytes()).to_bytes();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Checks the signature and the age of a token.
    ///
    /// # Errors
    /// Fails if the token is not valid. The text of the error does not contain the token.
    pub fn check(&self, text: &str) -> Result<Token, TokenError> {
        self.check_at(text, now().as_secs()).map(|(token, _)| token)
    }

    /// Works like [`TokenKey::check`] at a time in seconds since 1970. Also returns whether this key has signed the token, and
    /// not another accepted one.
    pub(crate) fn check_at(&self, text: &str, now_secs: u64) -> Result<(Token, bool), TokenError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Malformed);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed);
        let header: TokenHeader =
            serde_json::from_slice(&decode(header)?).map_err(|_| TokenError::Malformed)?;
        // The header is not trusted: it only selects one of the accepted keys, or none.
        let selected = self.accepted.iter().find(|(id, _)| header.alg == "EdDSA" && header.kid == *id);
        let (_, key) = selected.ok_or(TokenError::Signature)?;
        let signature = Signature::from_slice(&decode(signature)?).map_err(|_| TokenError::Signature)?;
        let verified = key.verify_strict(signed.as_bytes(), &signature);
        verified.map_err(|_| TokenError::Signature)?;
        let claims: TokenClaims =
            serde_json::from_slice(&decode(claims)?).map_err(|_| TokenError::Malformed)?;
        let token = Token::from_claims(claims)?;
        if token.expires_secs.is_some_and(|expires| expires <= now_secs) {
            return Err(TokenError::Expired { name: token.name });
        }
        Ok((token, *key == self.key.verifying_key()))
    }
}

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenKey").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
