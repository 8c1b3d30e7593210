//! Logins of other issuers, such as an OpenID Connect provider: whose tokens are accepted, and what their holders can do.

use std::str::FromStr;
use std::time::Duration;

use peat_mesh_core::limits;
use peat_mesh_runtime::{Node, Principal, Rights, Token};

use super::claims;
use super::client_secret::ClientSecretFile;
use super::jwt::Jwt;
use super::keys::{IssuerKeys, KeySource};
use super::login_page::LoginPage;
use super::provider::is_absolute_uri;
use crate::error::ApiError;

/// How far the clock of an issuer can be ahead, in milliseconds.
const CLOCK_AHEAD_MS_MAX: i64 = 60_000;
/// Claims with the name of a person, unless a setting names others. The first one in a token counts.
const NAME_CLAIMS: &str = "preferred_username,cognito:username,username,upn";
/// Claims with roles or groups, unless a setting names others: of Entra, Dex, Keycloak and Cognito.
const ROLE_CLAIMS: &str = "roles,groups,realm_access.roles,cognito:groups";
/// Scopes that a login requests besides `openid`, unless a setting names others. With this one, tokens have a name.
const SCOPES: &str = "profile";
/// Lifetime of a token that a login is exchanged for, unless a setting names another one, in seconds.
const OFFLINE_SECS_DEFAULT: u64 = 7 * 24 * 60 * 60;
/// The issuer in the tokens of a formation.
const FORMATION_ISSUER: &str = "peat-mesh";
/// Most characters of an unknown issuer in a message.
const SHOWN_ISSUER_CHARS_MAX: usize = 200;
/// Most roles in a message.
const SHOWN_ROLES_COUNT_MAX: usize = 10;
/// Precedes the name of a parameter for the login page.
const PARAMETER: &str = "param.";
/// Quotes that people put around a value.
const QUOTES: [char; 7] = ['"', '\'', '“', '”', '„', '‘', '’'];

/// The issuers whose tokens are accepted. The string form is
/// `corp: issuer=https://login.example.org audience=peat-mesh`, with semicolons between issuers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Issuers(Vec<Issuer>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Issuer {
    /// The beginning of its names: `corp` for `corp:anna`.
    pub(crate) name: String,
    pub(crate) url: String,
    pub(crate) audiences: Vec<String>,
    keys: KeySource,
    name_claims: Vec<String>,
    /// Whether an address is a name even if the token calls it unverified.
    trusts_email: bool,
    role_claims: Vec<String>,
    /// Lifetime of a token that a login is exchanged for. Zero forbids the exchange.
    pub(crate) offline: Duration,
    /// The client with which pages log people in; `None` if they cannot.
    client: Option<String>,
    /// `None` for a public client.
    secret: Option<ClientSecretFile>,
    pub(crate) page: LoginPage,
    pub(crate) scopes: Vec<String>,
    /// What to request access tokens for (RFC 8707); empty for nothing. `None` takes it from the audiences.
    resource: Option<String>,
}

impl FromStr for Issuers {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut issuers: Vec<Issuer> = Vec::new();
        for entry in text.split(';').map(str::trim).filter(|entry| !entry.is_empty()) {
            let issuer: Issuer = entry.parse()?;
            if issuers.iter().any(|other| other.name == issuer.name || other.url == issuer.url) {
                return Err(format!("{:?} appears twice", issuer.name));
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
        let (mut url, mut keys, mut offline) = (None, None, Duration::from_secs(OFFLINE_SECS_DEFAULT));
        let (mut audiences, mut name_claims, mut role_claims) = (Vec::new(), list(NAME_CLAIMS), Vec::new());
        let (mut client, mut scopes, mut resource) = (None, list(SCOPES), None);
        let (mut secret, mut trusts_email) = (None, false);
        let mut page = LoginPage::default();
        let flag = |key: &str, value: &str| {
            let wrong = |_| format!("{name}: {key}= must be true or false, not {value:?}");
            value.to_lowercase().parse::<bool>().map_err(wrong)
        };
        for setting in settings.split_whitespace() {
            match setting
                .split_once('=')
                .map(|(key, value)| (key, value.trim_end_matches(',').trim_matches(QUOTES)))
            {
                Some(("issuer", value)) if is_url(value) => url = Some(value.to_owned()),
                Some(("issuer", value)) => return Err(format!("{name}: {value:?} is not a URL")),
                Some(("audience", value)) => audiences.extend(list(value)),
                Some(("keys", value)) if is_url(value) => keys = Some(KeySource::Url(value.to_owned())),
                Some(("keys", value)) => keys = Some(KeySource::File(value.into())),
                Some(("name", value)) => name_claims = list(value),
                Some(("roles", value)) => role_claims.extend(list(value)),
                Some(("client", value)) if !value.is_empty() => client = Some(value.to_owned()),
                Some(("client", _)) => return Err(format!("{name}: client= needs the id of a client")),
                Some(("secret_file", value)) if !value.is_empty() => {
                    secret = Some(ClientSecretFile(value.into()))
                }
                // Before the arms that put the value into a message or into the address of a page.
                Some((key, _)) if key.to_lowercase().contains("secret") => {
                    return Err(format!(
                        "{name}: put the secret of the client into a file, and name that with secret_file="
                    ));
                }
                Some((key @ "consent", value)) => page.consent = Some(flag(key, value)?),
                Some((key @ "trust_email", value)) => trusts_email = flag(key, value)?,
                Some((key, value)) if key.starts_with(PARAMETER) => {
                    page.set(&key[PARAMETER.len()..], value).map_err(|error| format!("{name}: {error}"))?;
                }
                Some(("scope", value)) => scopes = list(value),
                Some(("resource", "none")) => resource = Some(String::new()),
                Some(("resource", value)) if is_absolute_uri(value) => resource = Some(value.to_owned()),
                Some(("resource", value)) => {
                    return Err(format!(
                        "{name}: the resource {value:?} is neither none nor a URI without #"
                    ));
                }
                Some(("offline", "0")) => offline = Duration::ZERO,
                Some(("offline", value)) => {
                    offline = Token::parse_lifetime(value).map_err(|error| format!("{name}: {error}"))?;
                }
                _ => {
                    let reason = format!(
                        "{name}: {setting:?} is not one of issuer=, audience=, keys=, name=, trust_email=, roles=, offline=, client=, \
                         secret_file=, scope=, resource=, consent= and param.NAME="
                    );
                    return Err(reason);
                }
            }
        }
        let missing = |setting: &str| format!("{name}: {setting} is missing");
        let url = url.ok_or_else(|| missing("issuer="))?;
        let keys = keys.unwrap_or_else(|| KeySource::Discovery(url.clone()));
        if audiences.is_empty() {
            return Err(missing("audience="));
        }
        if secret.is_some() && client.is_none() {
            return Err(missing("client="));
        }
        if role_claims.is_empty() {
            role_claims = list(ROLE_CLAIMS);
            role_claims.extend(audiences.iter().map(|audience| format!("resource_access.{audience}.roles")));
        }
        Ok(Self {
            name: name.to_owned(),
            url,
            audiences,
            keys,
            name_claims,
            trusts_email,
            role_claims,
            offline,
            client,
            secret,
            page,
            scopes,
            resource,
        })
    }
}

fn list(text: &str) -> Vec<String> {
    text.split(',')
        .map(|entry| entry.trim_matches(QUOTES))
        .filter(|entry| !entry.is_empty())
        .map(str::to_owned)
        .collect()
}

fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

/// What people with a role or in a group may do. The string form is
/// `dispatch: read=* write=orders; ops: admin`.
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
                .ok_or_else(|| format!("{entry:?} has no colon between the role and its permissions"))?;
            let rights: Rights = rights.parse().map_err(|error| format!("{role}: {error}"))?;
            match rights.is_empty() {
                true => Err(format!("{role}: the permissions are missing")),
                false => Ok((role_name(role.trim())?.to_owned(), rights)),
            }
        };
        entries.map(role).collect::<Result<_, _>>().map(Self)
    }
}

/// Returns the name of a role without its quotes. Refuses one that has the rights of an entry before it.
fn role_name(text: &str) -> Result<&str, String> {
    let quoted = text.strip_prefix(QUOTES).and_then(|rest| rest.strip_suffix(QUOTES));
    if let Some(name) = quoted.filter(|name| !name.contains(':') || !name.contains(QUOTES)) {
        return Ok(name);
    }
    let has_rights = |part: &str| {
        ["read=", "write=", "admin ", "admin,"].iter().any(|start| part.trim_start().starts_with(start))
    };
    match text.split(':').skip(1).any(has_rights) {
        true => Err(format!(
            "{text:?} contains permissions; put a semicolon between two roles, or quotes around such a name"
        )),
        false => Ok(text),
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
pub(crate) enum LoginError {
    #[error("the token of {issuer} cannot be checked: {reason}")]
    Keys { issuer: String, reason: String },
    #[error("the signature of the token was not made by {issuer}")]
    Signature { issuer: String },
    #[error("the token is for another program: its audience is not {audience:?}, but {found:?}")]
    Audience { audience: String, found: String },
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet; are the clocks of this node and of {issuer} right?")]
    Early { issuer: String },
    #[error(
        "the token has no name in {claims} or sub, of at most {} bytes and without control characters",
        limits::AUTHOR_BYTES_MAX
    )]
    Name { claims: String },
    #[error("the token needs extensions that this node does not know: its header has crit={0}")]
    Critical(String),
    #[error("the issuer of the token is {0:?}, and no issuer= in PEAT_JWT_ISSUERS has exactly this text")]
    Issuer(String),
}

/// Returns the error for a token that neither a known issuer nor the formation accepts; `None` if it names no other issuer.
pub(crate) fn unknown_issuer(token: &str) -> Option<LoginError> {
    let jwt = Jwt::decode(token)?;
    let issuer = jwt.text("iss").filter(|issuer| *issuer != FORMATION_ISSUER)?;
    Some(LoginError::Issuer(issuer.chars().take(SHOWN_ISSUER_CHARS_MAX).collect()))
}

impl From<LoginError> for ApiError {
    fn from(error: LoginError) -> Self {
        Self::Unauthenticated(error.to_string())
    }
}

/// Checks the tokens of all issuers.
#[derive(Debug)]
pub(crate) struct Logins {
    issuers: Vec<(Issuer, IssuerKeys)>,
    roles: RoleRights,
}

impl Logins {
    pub(crate) fn start(issuers: Issuers, roles: RoleRights, node: &Node) -> Self {
        let start = |issuer: Issuer| {
            // No reason to stop: sync and the other logins work without it.
            if let Some(Err(cause)) = issuer.secret.as_ref().map(ClientSecretFile::read_blocking) {
                tracing::warn!(issuer = issuer.name.as_str(), "The login button will not work: {cause}");
            }
            let keys = IssuerKeys::start(issuer.name.clone(), issuer.keys.clone(), node);
            (issuer, keys)
        };
        Self { issuers: issuers.0.into_iter().map(start).collect(), roles }
    }

    /// Returns a number that changes when keys change.
    pub(crate) fn version(&self) -> u64 {
        self.issuers.iter().map(|(_, keys)| keys.version()).sum()
    }

    /// Returns the issuer with this URL.
    pub(crate) fn issuer(&self, url: &str) -> Option<&Issuer> {
        self.issuers.iter().map(|(issuer, _)| issuer).find(|issuer| issuer.url == url)
    }

    /// Returns the issuers at which pages can log people in, each with its client.
    pub(crate) fn with_client(&self) -> impl Iterator<Item = (&Issuer, &str)> {
        self.issuers.iter().filter_map(|(issuer, _)| Some((issuer, issuer.client.as_deref()?)))
    }

    /// Returns the holder of a token; `None` if none of these issuers made it.
    pub(crate) async fn principal(&self, token: &str, node: &Node) -> Option<Result<Principal, LoginError>> {
        if self.issuers.is_empty() {
            return None;
        }
        let jwt = Jwt::decode(token)?;
        let (issuer, keys) = self.issuers.iter().find(|(issuer, _)| jwt.text("iss") == Some(&issuer.url))?;
        Some(match keys.find(jwt.key.as_deref()).await {
            Ok(keys) if keys.iter().any(|key| jwt.is_signed_by(key)) => {
                issuer.principal(jwt, &self.roles, node.now_ms())
            }
            Ok(_) => Err(LoginError::Signature { issuer: issuer.name.clone() }),
            Err(reason) => Err(LoginError::Keys { issuer: issuer.name.clone(), reason }),
        })
    }
}

impl Issuer {
    /// Returns the secret of a client. Apps can renew the logins of other clients, which must be public.
    pub(crate) fn secret_of(&self, client: &str) -> Option<&ClientSecretFile> {
        self.secret.as_ref().filter(|_| self.client.as_deref() == Some(client))
    }

    /// Returns why the roles of a login give it no rights.
    pub(crate) fn why_no_rights(&self, login: &Principal) -> String {
        let shown: Vec<&str> = login.roles().take(SHOWN_ROLES_COUNT_MAX).collect();
        match login.roles().count() {
            _ if claims::lacks_groups(login) => claims::GROUPS_MISSING.to_owned(),
            0 => format!(
                "it has no roles in the claims {}; check scope= and roles=",
                self.role_claims.join(", ")
            ),
            1..=SHOWN_ROLES_COUNT_MAX => format!("PEAT_ROLES has none of its roles {shown:?}"),
            count => format!("PEAT_ROLES has none of its {count} roles, such as {shown:?}"),
        }
    }

    /// Returns the resources (RFC 8707) that its access tokens for this node can be bound to.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &str> {
        let all = self.resource.as_ref().map_or(self.audiences.as_slice(), std::slice::from_ref);
        all.iter().map(String::as_str).filter(|resource| is_absolute_uri(resource))
    }

    /// Returns the resource that an access token with these audiences is bound to.
    pub(crate) fn resource_of(&self, audiences: &[&str]) -> Option<&str> {
        self.resources().find(|resource| self.resource.is_some() || audiences.contains(resource))
    }

    /// Checks the claims of a token with a valid signature.
    fn principal(&self, jwt: Jwt<'_>, roles: &RoleRights, now_ms: i64) -> Result<Principal, LoginError> {
        let issuer = || self.name.clone();
        if let Some(extensions) = &jwt.critical {
            return Err(LoginError::Critical(extensions.to_string()));
        }
        let found = jwt.audiences();
        if !self.audiences.iter().any(|own| found.contains(&own.as_str())) {
            return Err(LoginError::Audience { audience: self.audiences.join(","), found: found.join(",") });
        }
        let expires_ms = jwt.time_ms("exp").filter(|expires| *expires > now_ms).ok_or(LoginError::Expired)?;
        if jwt.time_ms("nbf").is_some_and(|from| from > now_ms + CLOCK_AHEAD_MS_MAX) {
            return Err(LoginError::Early { issuer: issuer() });
        }
        let sub = jwt.text("sub").filter(|sub| !sub.is_empty());
        let name = self
            .name_in(&jwt, sub)
            .ok_or_else(|| LoginError::Name { claims: self.name_claims.join(", ") })?;
        let held = claims::roles(&jwt.claims, &self.role_claims);
        let rights = roles.of(&held);
        let person = sub.map(|sub| Principal::person_id(&self.name, sub));
        let login = Principal::new(&name, held, jwt.claims, rights).of_person(person).until(Some(expires_ms));
        if claims::lacks_groups(&login) {
            tracing::warn!(name, "Login has no groups: {}", claims::GROUPS_MISSING);
        }
        Ok(login)
    }

    /// Returns the name of the holder of a token, such as `corp:anna`.
    fn name_in(&self, jwt: &Jwt<'_>, sub: Option<&str>) -> Option<String> {
        let text = |path: &String| {
            let name = claims::find(&jwt.claims, path)?.as_str().filter(|name| !name.is_empty())?;
            if !self.trusts_email && claims::is_unverified(&jwt.claims, path, name) {
                tracing::warn!(
                    issuer = self.name.as_str(),
                    sub,
                    "Login gets no name from the claim {path}: the provider has not verified this address. \
                     If users cannot choose their own address at the provider, set trust_email=true"
                );
                return None;
            }
            Some(name)
        };
        let name = match self.name_claims.iter().find_map(text) {
            Some(name) => format!("{}:{name}", self.name),
            // Mostly a service account. With a colon, a person could choose its name.
            None => format!("{}={}", self.name, sub.or(jwt.client())?),
        };
        (name.len() <= limits::AUTHOR_BYTES_MAX && !name.contains(char::is_control)).then_some(name)
    }
}

#[cfg(test)]
mod tests;
