//! Logins of other issuers, such as an OpenID Connect provider: whose tokens are accepted, and what their holders can do.

use std::str::FromStr;

use serde_json::{Map, Value};

use super::jwt::Jwt;
use super::keys::{IssuerKeys, KeySource};
use crate::http::now_ms;
use crate::{DocId, Node, Principal, Rights};

/// How far the clock of an issuer can be ahead, in milliseconds.
const CLOCK_AHEAD_MS_MAX: i64 = 60_000;
/// The claim with the name of a person, unless a setting names another one.
const NAME_CLAIM: &str = "preferred_username";
/// Claims with roles or groups: of Entra, Dex, Keycloak and others.
const ROLE_CLAIMS: [&[&str]; 3] = [&["roles"], &["groups"], &["realm_access", "roles"]];

/// Issuers whose tokens are accepted. As text: `corp: issuer=https://login.example.org audience=peat-mesh`, with a semicolon
/// between two.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Issuers(Vec<Issuer>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Issuer {
    /// The beginning of its names: `corp` for `corp:anna`.
    name: String,
    url: String,
    audience: String,
    keys: KeySource,
    name_claim: String,
}

impl FromStr for Issuers {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut issuers: Vec<Issuer> = Vec::new();
        for entry in text.split(';').map(str::trim).filter(|entry| !entry.is_empty()) {
            let issuer: Issuer = entry.parse()?;
            if issuers.iter().any(|other| other.name == issuer.name || other.url == issuer.url) {
                return Err(format!("{:?} is there twice", issuer.name));
            }
            issuers.push(issuer);
        }
        Ok(Self(issuers))
    }
}

impl FromStr for Issuer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = text.split_once(':').map(|(name, settings)| (name.trim(), settings));
        let is_name =
            |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        let Some((name, settings)) = named.filter(|(name, _)| is_name(name)) else {
            return Err(format!("{text:?} does not begin with a name of letters, digits and -, and a colon"));
        };
        let (mut url, mut audience, mut keys, mut name_claim) = (None, None, None, NAME_CLAIM.to_owned());
        for setting in settings.split_whitespace() {
            match setting.split_once('=') {
                Some(("issuer", value)) if is_url(value) => url = Some(value.to_owned()),
                Some(("issuer", value)) => return Err(format!("{name}: {value:?} is not a URL")),
                Some(("audience", value)) => audience = Some(value.to_owned()),
                Some(("keys", value)) if is_url(value) => keys = Some(KeySource::Url(value.to_owned())),
                Some(("keys", value)) => keys = Some(KeySource::File(value.into())),
                Some(("name", value)) => value.clone_into(&mut name_claim),
                _ => {
                    let reason =
                        format!("{name}: {setting:?} is not one of issuer=, audience=, keys= and name=");
                    return Err(reason);
                }
            }
        }
        let missing = |setting: &str| format!("{name}: {setting} is missing");
        let url = url.ok_or_else(|| missing("issuer="))?;
        let keys = keys.unwrap_or_else(|| KeySource::Discovery(url.clone()));
        let audience = audience.ok_or_else(|| missing("audience="))?;
        Ok(Self { name: name.to_owned(), url, audience, keys, name_claim })
    }
}

fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

/// What people with a role or in a group can do. As text: `dispatch: read=* write=orders; ops: admin`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoleRights(Vec<(String, Rights)>);

impl FromStr for RoleRights {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let entries = text.split(';').map(str::trim).filter(|entry| !entry.is_empty());
        let role = |entry: &str| {
            // Names of roles can have colons, and rights have none.
            let (role, rights) = entry
                .rsplit_once(':')
                .ok_or_else(|| format!("{entry:?} has no colon between role and rights"))?;
            let rights: Rights = rights.parse().map_err(|error| format!("{role}: {error}"))?;
            match rights.is_empty() {
                true => Err(format!("{role}: the rights are missing")),
                false => Ok((role.trim().to_owned(), rights)),
            }
        };
        entries.map(role).collect::<Result<_, _>>().map(Self)
    }
}

impl RoleRights {
    fn of(&self, roles: &[String]) -> Rights {
        let mut all = Rights::default();
        let matching = self.0.iter().filter(|(role, _)| roles.contains(role));
        matching.for_each(|(_, rights)| all.add(rights));
        all
    }
}

/// Why a login is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum LoginError {
    #[error("the token of {issuer} cannot be checked: {reason}")]
    Keys { issuer: String, reason: String },
    #[error("the signature of the token is not one of {issuer}")]
    Signature { issuer: String },
    #[error("the token is for another program: its audience is not {audience:?}")]
    Audience { audience: String },
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet; are the clocks of this node and of {issuer} right?")]
    Early { issuer: String },
    #[error(
        "the token has no claim {claim:?} with a name of at most 200 letters, digits and _ . : @ + = ~ , -"
    )]
    Name { claim: String },
}

/// Checks the tokens of all issuers.
#[derive(Debug)]
pub(super) struct Logins {
    issuers: Vec<(Issuer, IssuerKeys)>,
    roles: RoleRights,
}

impl Logins {
    pub(super) fn start(issuers: Issuers, roles: RoleRights, node: &Node) -> Self {
        let start = |issuer: Issuer| {
            let keys = IssuerKeys::start(issuer.name.clone(), issuer.keys.clone(), node);
            (issuer, keys)
        };
        Self { issuers: issuers.0.into_iter().map(start).collect(), roles }
    }

    /// Returns a number that changes when keys change.
    pub(super) fn version(&self) -> u64 {
        self.issuers.iter().map(|(_, keys)| keys.version()).sum()
    }

    /// Returns the holder of a token; `None` if none of these issuers made it.
    pub(super) async fn principal(&self, token: &str) -> Option<Result<Principal, LoginError>> {
        if self.issuers.is_empty() {
            return None;
        }
        let jwt = Jwt::decode(token)?;
        let (issuer, keys) = self.issuers.iter().find(|(issuer, _)| jwt.text("iss") == Some(&issuer.url))?;
        Some(match keys.find(jwt.key.as_deref()).await {
            Ok(keys) if keys.iter().any(|key| jwt.is_signed_by(key)) => {
                issuer.principal(jwt, &self.roles, now_ms())
            }
            Ok(_) => Err(LoginError::Signature { issuer: issuer.name.clone() }),
            Err(reason) => Err(LoginError::Keys { issuer: issuer.name.clone(), reason }),
        })
    }
}

impl Issuer {
    /// Checks the claims of a token with a valid signature.
    fn principal(&self, jwt: Jwt<'_>, roles: &RoleRights, now_ms: i64) -> Result<Principal, LoginError> {
        let issuer = || self.name.clone();
        let is_audience = |value: &Value| value.as_str() == Some(&self.audience);
        let is_for_us = match jwt.claims.get("aud") {
            Some(Value::Array(all)) => all.iter().any(is_audience),
            one => one.is_some_and(is_audience),
        };
        if !is_for_us {
            return Err(LoginError::Audience { audience: self.audience.clone() });
        }
        let expires_ms = jwt.time_ms("exp").filter(|expires| *expires > now_ms).ok_or(LoginError::Expired)?;
        if jwt.time_ms("nbf").is_some_and(|from| from > now_ms + CLOCK_AHEAD_MS_MAX) {
            return Err(LoginError::Early { issuer: issuer() });
        }
        // Each name must be a valid id, so that it can be blocked.
        let name = jwt.text(&self.name_claim).map(|name| format!("{}:{name}", self.name));
        let name = name.filter(|name| DocId::new("names", name).is_ok());
        let name = name.ok_or_else(|| LoginError::Name { claim: self.name_claim.clone() })?;
        let held = self.roles(&jwt.claims);
        let rights = roles.of(&held);
        let person = jwt.text("sub").filter(|sub| !sub.is_empty()).map(|sub| self.person(sub));
        Ok(Principal::new(&name, held, jwt.claims, rights).of_person(person).until(Some(expires_ms)))
    }

    /// Returns the id of a person, such as `corp=f6b1`. No token and no login can have such a name.
    fn person(&self, sub: &str) -> String {
        let person = format!("{}={sub}", self.name);
        match DocId::new("names", &person) {
            Ok(_) => person,
            Err(_) => format!("{}~{}", self.name, blake3::hash(sub.as_bytes())),
        }
    }

    fn roles(&self, claims: &Map<String, Value>) -> Vec<String> {
        let own = ["resource_access", &self.audience, "roles"];
        let lists = ROLE_CLAIMS.into_iter().chain([&own[..]]).filter_map(|path| {
            let (first, rest) = path.split_first()?;
            rest.iter().try_fold(claims.get(*first)?, |value, member| value.get(member))?.as_array()
        });
        let mut roles: Vec<String> = lists.flatten().filter_map(Value::as_str).map(str::to_owned).collect();
        roles.sort_unstable();
        roles.dedup();
        roles
    }
}

#[cfg(test)]
mod tests;
