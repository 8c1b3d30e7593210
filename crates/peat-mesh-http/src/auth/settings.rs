//! Who can use the HTTP API of a node.

use std::fmt;
use std::net::IpAddr;

use peat_mesh_runtime::Rights;
use zeroize::Zeroizing;

use super::{Issuers, RoleRights};

/// Who can use the HTTP API. By default, a server that only this machine can reach is open, and any other needs tokens.
#[derive(Clone)]
pub struct HttpAccess {
    pub(super) is_open: bool,
    pub(super) anonymous: Rights,
    pub(super) metrics_token: Option<Zeroizing<String>>,
    pub(super) hint: String,
    pub(super) logins: (Issuers, RoleRights),
}

impl HttpAccess {
    /// Makes every client an admin.
    #[must_use]
    pub fn open() -> Self {
        Self { is_open: true, ..Self::with_tokens(Rights::default()) }
    }

    /// Requires a token. Clients without one have the rights `anonymous`.
    #[must_use]
    pub fn with_tokens(anonymous: Rights) -> Self {
        let hint = "peat-mesh-node token create --name app --read '*'".to_owned();
        Self { is_open: false, anonymous, metrics_token: None, hint, logins: Default::default() }
    }

    /// Returns the default for a server at this address.
    #[must_use]
    pub fn default_for(address: IpAddr) -> Self {
        if address.is_loopback() { Self::open() } else { Self::with_tokens(Rights::default()) }
    }

    /// Logs who is admin if a server at this address is open.
    pub(crate) fn log_if_open(&self, address: IpAddr) {
        if self.is_open {
            let who = if address.is_loopback() { "on this machine" } else { "who can reach its port" };
            tracing::info!(
                "The HTTP API is open: everyone {who} is admin. To try tokens and rules, set PEAT_HTTP_ACCESS=token"
            );
        }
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

    /// Sets the command that creates a token. Clients without a token see it in the error.
    #[must_use]
    pub fn hint(self, command: impl Into<String>) -> Self {
        Self { hint: command.into(), ..self }
    }
}

impl fmt::Debug for HttpAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { is_open, anonymous, .. } = self;
        f.debug_struct("HttpAccess")
            .field("is_open", is_open)
            .field("anonymous", anonymous)
            .finish_non_exhaustive()
    }
}
