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
    /// Only for a server on a loopback address: all but those that have a token, or that a proxy forwards from another machine.
    ThisMachine,
    Everyone,
}

/// Who may use the HTTP API. By default, every client needs a token, even on a loopback address.
#[derive(Clone)]
pub struct HttpAccess {
    pub(super) open_to: OpenTo,
    pub(super) anonymous: Rights,
    pub(super) metrics_token: Option<Zeroizing<String>>,
    pub(super) hint: String,
    pub(super) logins: (Issuers, RoleRights),
}

impl Default for HttpAccess {
    fn default() -> Self {
        Self::with_tokens(Rights::default())
    }
}

impl HttpAccess {
    /// Makes every client an admin, including clients that come through a reverse proxy.
    #[must_use]
    pub fn open() -> Self {
        Self { open_to: OpenTo::Everyone, ..Self::default() }
    }

    /// Requires a token. Clients without one get the permissions in `anonymous`.
    #[must_use]
    pub fn with_tokens(anonymous: Rights) -> Self {
        let hint = "peat-mesh-node token create --name app --read '*'".to_owned();
        Self { open_to: OpenTo::Nobody, anonymous, metrics_token: None, hint, logins: Default::default() }
    }

    /// Makes a client without a token an admin, if the server listens on a loopback address. A client with a token gets only
    /// that token's permissions. On any other address, all clients need a token.
    ///
    /// The clients of a proxy or a tunnel on this machine count as local too, unless the header `Forwarded`,
    /// `X-Forwarded-For` or `X-Real-IP` names another machine.
    #[must_use]
    pub fn local() -> Self {
        Self { open_to: OpenTo::ThisMachine, ..Self::default() }
    }

    /// Returns the access of a server at this address, and logs who is an admin without a token.
    pub(crate) fn at(self, address: IpAddr) -> Self {
        let (who, which) = match (self.open_to, address.is_loopback()) {
            (OpenTo::Nobody, _) => return self,
            (OpenTo::ThisMachine, false) => {
                tracing::warn!(
                    "All clients need a token, because PEAT_HTTP_ACCESS=local applies only to an API on a loopback \
                     address, and this one listens on {address}"
                );
                return Self { open_to: OpenTo::Nobody, ..self };
            }
            (OpenTo::ThisMachine, true) => ("on this machine", " that sends no X-Forwarded-For"),
            (OpenTo::Everyone, true) => ("on this machine", ""),
            (OpenTo::Everyone, false) => ("who can reach its port", ""),
        };
        tracing::info!(
            "The HTTP API is open: everyone {who} is admin, and so is every client of a reverse proxy{which}. To require \
             tokens, set PEAT_HTTP_ACCESS=token"
        );
        self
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
