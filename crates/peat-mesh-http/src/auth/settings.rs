//! Who can use the HTTP API of a node.

use std::fmt;
use std::net::IpAddr;

use peat_mesh_runtime::Rights;
use zeroize::Zeroizing;

use super::{Issuers, RoleRights};

/// Which clients are admins without a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenTo {
    Nobody,
    /// Only for a server on a loopback address: all but those that a proxy forwards from another machine.
    ThisMachine,
    Everyone,
}

/// Who may use the HTTP API. By default, a server that only this machine can reach is open, and any other
/// server requires tokens.
#[derive(Clone)]
pub struct HttpAccess {
    pub(super) open_to: OpenTo,
    pub(super) anonymous: Rights,
    pub(super) metrics_token: Option<Zeroizing<String>>,
    pub(super) hint: String,
    pub(super) logins: (Issuers, RoleRights),
}

impl HttpAccess {
    /// Makes every client an admin, including clients that come through a reverse proxy.
    #[must_use]
    pub fn open() -> Self {
        Self { open_to: OpenTo::Everyone, ..Self::with_tokens(Rights::default()) }
    }

    /// Requires a token. Clients without one get the permissions in `anonymous`.
    #[must_use]
    pub fn with_tokens(anonymous: Rights) -> Self {
        let hint = "peat-mesh-node token create --name app --read '*'".to_owned();
        Self { open_to: OpenTo::Nobody, anonymous, metrics_token: None, hint, logins: Default::default() }
    }

    /// Returns the default for a server at this address. On a loopback address, a request needs a token only if its header
    /// `Forwarded`, `X-Forwarded-For` or `X-Real-IP` names another machine.
    #[must_use]
    pub fn default_for(address: IpAddr) -> Self {
        let open_to = if address.is_loopback() { OpenTo::ThisMachine } else { OpenTo::Nobody };
        Self { open_to, ..Self::with_tokens(Rights::default()) }
    }

    /// Logs who is admin if a server at this address is open.
    pub(crate) fn log_if_open(&self, address: IpAddr) {
        let who = match self.open_to {
            OpenTo::Nobody => return,
            _ if address.is_loopback() => "on this machine",
            _ => "who can reach its port",
        };
        let which = if self.open_to == OpenTo::ThisMachine { " that sends no X-Forwarded-For" } else { "" };
        tracing::info!(
            "The HTTP API is open: everyone {who} is admin, and so is every client of a reverse proxy{which}. To require \
             tokens, set PEAT_HTTP_ACCESS=token"
        );
    }

    /// Sets the token that clients need for the metrics. By default, they are open.
    #[must_use]
    pub fn metrics_token(self, token: Zeroizing<String>) -> Self {
        Self { metrics_token: Some(token), ..self }
    }

    /// Accepts tokens of other issuers, such as an OpenID Connect provider. The roles in a token decide what its holder can do.
    #[must_use]
    pub fn logins(self, issuers: Issuers, roles: RoleRights) -> Self {
        Self { logins: (issuers, roles), ..self }
    }

    /// Sets the command for creating a token, which the error response shows to clients that have no token.
    #[must_use]
    pub fn hint(self, command: impl Into<String>) -> Self {
        Self { hint: command.into(), ..self }
    }
}

impl fmt::Debug for HttpAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { open_to, anonymous, .. } = self;
        f.debug_struct("HttpAccess")
            .field("open_to", open_to)
            .field("anonymous", anonymous)
            .finish_non_exhaustive()
    }
}
