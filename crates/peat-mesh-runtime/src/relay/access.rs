//! Access control of the relay: only nodes that show the formation's token may use it.

use std::fmt;
use std::time::Instant;

use hmac::{Hmac, KeyInit, Mac};
use iroh_relay::server::{Access, AccessControl, ClientRequest};
use sha2::Sha256;
use tracing::{debug, warn};
use zeroize::Zeroizing;

use crate::identity::RelayKeys;
use crate::transport::log_limit::{Flood, LogDecision};

/// Accepts nodes that show the token of the formation.
pub(super) struct MembersOnly {
    /// A random key. Tokens are compared by their MACs, so the duration of a comparison reveals nothing about the token.
    key: Zeroizing<[u8; 32]>,
    wanted: Vec<[u8; 32]>,
    flood: Flood,
}

impl fmt::Debug for MembersOnly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Members(…)")
    }
}

impl MembersOnly {
    pub(super) fn new(keys: &RelayKeys) -> Self {
        let key = Zeroizing::new(rand::random::<[u8; 32]>());
        let wanted =
            keys.tokens.iter().map(|token| mac(&key, token).finalize().into_bytes().into()).collect();
        Self { key, wanted, flood: Flood::default() }
    }

    /// Checks the token of a request. The error is the reason that the node shows.
    pub(super) fn check(&self, request: &ClientRequest) -> Result<(), &'static str> {
        let token = request.auth_token().map(Zeroizing::new);
        self.judge(token.as_ref().map(|token| token.as_str()))
    }

    pub(super) fn log_refusal(&self, who: &str, why: &str) {
        let LogDecision { left_out, is_told } = self.flood.next(Instant::now());
        if left_out > 0 {
            warn!("Relay: refused {left_out} more nodes in the last minute");
        }
        if is_told {
            warn!("Relay: refused {who}: {why}");
        }
    }

    fn judge(&self, token: Option<&str>) -> Result<(), &'static str> {
        let Some(token) = token else {
            return Err("the node shows no token: it has another version, or it is no member");
        };
        let is_right = self.wanted.iter().any(|wanted| mac(&self.key, token).verify_slice(wanted).is_ok());
        is_right.then_some(()).ok_or("the node has another formation secret")
    }
}

fn mac(key: &[u8; 32], token: &str) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(token.as_bytes());
    mac
}

impl AccessControl for MembersOnly {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        let who = request.endpoint_id().fmt_short();
        let Err(why) = self.check(request) else {
            debug!(endpoint_id = %who, "Node connected to the relay");
            return Access::Allow;
        };
        self.log_refusal(&format!("endpoint_id={who}"), why);
        Access::Deny { reason: Some(why.to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::FormationSecret;

    #[test]
    fn only_the_token_of_the_formation_is_accepted() {
        let secret = |byte: u8| FormationSecret::parse(&data_encoding::BASE64.encode(&[byte; 32])).unwrap();
        let members = MembersOnly::new(&secret(1).relay_keys());
        assert!(members.judge(Some(&secret(1).relay_token())).is_ok());
        for token in [None, Some(""), Some(&secret(2).relay_token()[..]), Some(&secret(1).relay_token()[1..])]
        {
            assert!(members.judge(token).is_err(), "{token:?}");
        }
        assert!(!format!("{members:?}").contains(&secret(1).relay_token()[..8]));
    }
}
