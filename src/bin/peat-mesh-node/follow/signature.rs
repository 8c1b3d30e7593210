//! The signatures of [Standard Webhooks](https://www.standardwebhooks.com).

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use ring::hmac;
use zeroize::Zeroizing;

/// Shortest secret that the standard allows, in bytes.
const SECRET_BYTES_MIN: usize = 24;

/// One key, or several while the server changes its secret.
#[derive(Debug)]
pub(super) struct WebhookKeys(Vec<hmac::Key>);

impl WebhookKeys {
    /// Reads secrets in base64, separated by spaces. Each can begin with `whsec_`.
    pub(super) fn parse(secrets: &str) -> Result<Self, String> {
        let key = |secret: &str| {
            let text = secret.strip_prefix("whsec_").unwrap_or(secret).trim_end_matches('=');
            let bytes = Zeroizing::new(BASE64_STANDARD_NO_PAD.decode(text).ok()?);
            (bytes.len() >= SECRET_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
        };
        secrets.split_whitespace().map(key).collect::<Option<_>>().map(Self).ok_or_else(|| {
            format!(
                "PEAT_FOLLOW_SIGNING_SECRET must have at least {SECRET_BYTES_MIN} bytes in base64; create one with \
                 `echo whsec_$(openssl rand -base64 32)`"
            )
        })
    }

    /// Returns the header `webhook-signature` for a request that is sent `secs` seconds after 1970.
    pub(super) fn sign(&self, id: &str, secs: u64, body: &[u8]) -> String {
        let signed = [format!("{id}.{secs}.").as_bytes(), body].concat();
        let signature = |key| format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(key, &signed)));
        self.0.iter().map(signature).collect::<Vec<_>>().join(" ")
    }
}
