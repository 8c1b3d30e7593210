//! What an operator adds to the address of a provider's login page: `consent=` and `param.NAME=`.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use reqwest::Url;

/// Parameters that the flow depends on.
const OWN_PARAMETERS: [&str; 10] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "resource",
    "response_mode",
    "response_type",
    "scope",
    "state",
];
/// The domains of Entra's issuers, in all its clouds.
const ENTRA_DOMAINS: [&str; 6] = [
    ".ciamlogin.com",
    ".login.microsoftonline.com",
    ".login.microsoftonline.us",
    ".login.partner.microsoftonline.cn",
    ".sts.chinacloudapi.cn",
    ".sts.windows.net",
];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LoginPage {
    /// Whether a renewable login prompts for consent. With `None`, it does where the provider needs that.
    pub(super) consent: Option<bool>,
    parameters: BTreeMap<String, String>,
}

impl LoginPage {
    /// Sets a parameter. Its value is percent-encoded, because spaces and semicolons end a setting.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if OWN_PARAMETERS.contains(&name) {
            return Err(format!(
                "the node sets the parameter {name} itself; see client=, scope= and resource="
            ));
        }
        if name.is_empty() || value.is_empty() {
            return Err("a parameter needs a name and a value, as in param.access_type=offline".to_owned());
        }
        self.parameters.insert(name.to_owned(), percent_decode_str(value).decode_utf8_lossy().into_owned());
        Ok(())
    }

    /// Returns whether a renewable login prompts for consent. `is_offline` says that it requests the scope `offline_access`.
    pub(crate) fn needs_consent(&self, issuer: &str, is_offline: bool) -> bool {
        // Without the prompt, a provider must ignore that scope (OpenID Connect Core, section 11). Entra does not, and with the
        // prompt it refuses everybody for whom an admin has to consent.
        self.consent.unwrap_or_else(|| is_offline && !is_entra(issuer))
    }

    pub(crate) fn parameters(&self, needs_consent: bool) -> BTreeMap<String, String> {
        let mut all = self.parameters.clone();
        if needs_consent {
            let prompt = all.entry("prompt".to_owned()).or_insert_with(|| "consent".to_owned());
            // `none` allows no other value.
            if !prompt.split(' ').any(|value| matches!(value, "consent" | "none")) {
                prompt.push_str(" consent");
            }
        }
        all
    }
}

fn is_entra(issuer: &str) -> bool {
    let host = Url::parse(issuer).ok().and_then(|url| Some(format!(".{}", url.host_str()?)));
    host.is_some_and(|host| ENTRA_DOMAINS.iter().any(|domain| host.ends_with(domain)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_issuers_of_entra_get_no_prompt_by_default() {
        for (issuer, needs_consent) in [
            ("https://login.microsoftonline.com/7/v2.0", false),
            ("https://sts.windows.net/7/", false),
            ("https://tenant.ciamlogin.com/7/v2.0", false),
            ("https://login.microsoftonline.com.example/", true),
            ("https://login.example/sts.windows.net", true),
        ] {
            assert_eq!(LoginPage::default().needs_consent(issuer, true), needs_consent, "{issuer}");
            assert!(LoginPage { consent: Some(true), ..LoginPage::default() }.needs_consent(issuer, true));
        }
    }
}
