//! Reads who can use the HTTP API, and the token for commands.

use std::path::Path;

use peat_mesh::{HttpAccess, Issuers, Rights, RoleRights};
use zeroize::Zeroizing;

use super::secret::read;
use super::spelling::unquoted;
use super::{EnvReader, Mistakes, Strings};

impl EnvReader<'_> {
    /// Reads who can use the API.
    pub(super) fn http_access(&mut self) -> HttpAccess {
        const ACCESS: &str = "PEAT_HTTP_ACCESS";
        const ANONYMOUS: &str = "PEAT_HTTP_ANONYMOUS";
        const METRICS: &str = "PEAT_METRICS_TOKEN_FILE";
        let anonymous = self.text(ANONYMOUS).map(|text| text.parse::<Rights>());
        let anonymous = match anonymous.transpose() {
            Ok(rights) => rights.unwrap_or_default(),
            Err(error) => {
                self.wrong(ANONYMOUS, error.to_string(), "PEAT_HTTP_ANONYMOUS='read=maps,weather'");
                Rights::default()
            }
        };
        let (issuers, roles) = self.logins();
        let gives_rights = !anonymous.is_empty() || issuers != Issuers::default();
        let access = match self.word(ACCESS).as_deref() {
            None | Some("token") => HttpAccess::with_tokens(anonymous).logins(issuers, roles),
            Some("open") if !gives_rights => HttpAccess::open(),
            Some("local") if !gives_rights => HttpAccess::local(),
            Some(other) => {
                let reason = match other {
                    "open" | "local" => format!(
                        "with {other}, a client without a token is an admin, so PEAT_HTTP_ANONYMOUS and \
                         PEAT_JWT_ISSUERS would protect nothing"
                    ),
                    _ => format!("{other:?} is not token, local or open"),
                };
                self.wrong(ACCESS, reason, "PEAT_HTTP_ACCESS=token");
                HttpAccess::default()
            }
        };
        let access = match self.text("KUBERNETES_SERVICE_HOST").and(self.text("HOSTNAME")) {
            Some(pod) => access
                .hint(format!("kubectl exec {pod} -- peat-mesh-node token create --name app --read '*'")),
            None => access,
        };
        let Some(file) = self.text(METRICS) else { return access };
        let token = read(Path::new(&file), |text| match unquoted(text) {
            "" => Err("the file is empty".to_owned()),
            token => Ok(Zeroizing::new(token.to_owned())),
        });
        match token {
            Ok(token) => access.metrics_token(token),
            Err(error) => {
                self.wrong(METRICS, error, "PEAT_METRICS_TOKEN_FILE=/run/secrets/metrics-token");
                access
            }
        }
    }

    /// Reads which other issuers can make tokens, and what roles in these allow.
    fn logins(&mut self) -> (Issuers, RoleRights) {
        let issuers = self.with_semicolons("PEAT_JWT_ISSUERS").unwrap_or_default().parse().unwrap_or_else(
            |error: String| {
                let example = "PEAT_JWT_ISSUERS='corp: issuer=https://login.example.org audience=peat-mesh'";
                self.wrong("PEAT_JWT_ISSUERS", error, example);
                Issuers::default()
            },
        );
        let roles =
            self.with_semicolons("PEAT_ROLES").unwrap_or_default().parse().unwrap_or_else(|error: String| {
                self.wrong("PEAT_ROLES", error, "PEAT_ROLES='dispatch: read=* write=orders; ops: admin'");
                RoleRights::default()
            });
        (issuers, roles)
    }
}

/// Returns the token that this environment has for commands.
pub(crate) fn command_token(strings: &dyn Strings) -> Option<String> {
    let text = EnvReader { strings, mistakes: Vec::new() }.text("PEAT_TOKEN")?;
    // People copy tokens from a header, or from a mail that wraps lines.
    Some(text.split_whitespace().skip_while(|word| word.eq_ignore_ascii_case("bearer")).collect())
}

/// Returns the header `Authorization` for the server of `follow`.
pub(crate) fn follow_authorization(strings: &dyn Strings) -> Option<String> {
    EnvReader { strings, mistakes: Vec::new() }.text("PEAT_FOLLOW_AUTHORIZATION")
}

/// Returns the secrets with which `follow` signs its requests.
pub(crate) fn follow_signing_secret(strings: &dyn Strings) -> Option<Zeroizing<String>> {
    EnvReader { strings, mistakes: Vec::new() }.text("PEAT_FOLLOW_SIGNING_SECRET").map(Zeroizing::new)
}

/// Returns the formation secret, if this environment has one.
///
/// # Errors
/// When the secret is not valid.
pub(crate) fn optional_secret(strings: &dyn Strings) -> Result<Option<peat_mesh::FormationSecret>, Mistakes> {
    let mut reader = EnvReader { strings, mistakes: Vec::new() };
    match reader.given_secret() {
        Some(None) => Err(Mistakes(reader.mistakes)),
        Some(Some(secret)) => match reader.kept_membership(&secret) {
            _ if !reader.mistakes.is_empty() => Err(Mistakes(reader.mistakes)),
            kept => Ok(Some(kept.map_or(secret, |(kept, _)| kept))),
        },
        None => Ok(None),
    }
}
