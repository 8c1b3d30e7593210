//! Failures of the Kubernetes API, with messages that contain a remedy.

use std::error::Error as StdError;

use super::objects::ApiFailure;
use crate::config::KubernetesOptions;
use crate::discovery::limits::SERVER_MESSAGE_BYTES_MAX;

/// The request to the API server, named as in a Role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    List,
    Watch,
}

impl Verb {
    fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Watch => "watch",
        }
    }
}

/// Why a request to the API server failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The server no longer has the requested resource version. A new list solves this.
    Expired,
    /// The token is invalid or has expired.
    Unauthorized,
    /// The service account lacks a permission.
    Forbidden { verb: String, account: Option<String> },
    /// A file of the service account cannot be used.
    Account { why: String },
    /// The response is unexpected.
    Refused { why: String },
    /// The server did not answer in time.
    Silent,
    /// The connection failed.
    Unreachable { why: String },
}

impl From<reqwest::Error> for Trouble {
    fn from(error: reqwest::Error) -> Self {
        let why = innermost(&error);
        // The token is the only part of a request that can be invalid.
        if error.is_builder() {
            Self::Account { why: format!("invalid token: {why}") }
        } else {
            Self::Unreachable { why }
        }
    }
}

impl Trouble {
    /// Classifies a status, which is a response or an event of a watch.
    pub(super) fn of_status(verb: Verb, status: &ApiFailure) -> Self {
        match status.code {
            401 => Self::Unauthorized,
            403 => Self::Forbidden {
                verb: between(&status.message, " cannot ", " resource ").unwrap_or(verb.as_str()).to_owned(),
                account: between(&status.message, "User \"", "\"").map(str::to_owned),
            },
            410 => Self::Expired,
            code => Self::Refused { why: format!("status {code}: {}", shortened(&status.message)) },
        }
    }

    /// Returns whether an immediate retry will probably succeed. Then the first failure is not reported.
    pub(super) fn is_passing(&self) -> bool {
        matches!(self, Self::Expired | Self::Unauthorized)
    }

    /// Returns the kind of the failure. Each kind is logged once.
    pub(super) fn kind(&self) -> String {
        match self {
            Self::Expired => "expired".to_owned(),
            Self::Unauthorized => "unauthorized".to_owned(),
            Self::Forbidden { verb, .. } => format!("forbidden to {verb}"),
            Self::Account { .. } => "account".to_owned(),
            Self::Refused { .. } => "refused".to_owned(),
            Self::Silent | Self::Unreachable { .. } => "unreachable".to_owned(),
        }
    }

    /// Returns the message for the operator. `namespace` is `None` while its file cannot be read.
    pub(super) fn words(&self, settings: &KubernetesOptions, namespace: Option<&str>) -> String {
        let api = &settings.api;
        match self {
            Self::Expired => {
                format!("the API server at {api} no longer has the last resource version; listing all again")
            }
            Self::Unauthorized => format!(
                "the API server at {api} does not accept the token in {}; it is read again before each attempt",
                settings.token_file.display()
            ),
            Self::Forbidden { verb, account } => format!(
                "not allowed to {verb} endpointslices in namespace {:?}: the service account{} needs list and watch \
                 on endpointslices in discovery.k8s.io (a Role and a RoleBinding, which the Helm chart creates)",
                namespace.unwrap_or("unknown"),
                account.as_ref().map_or_else(String::new, |account| format!(" {account}")),
            ),
            Self::Account { why } => format!(
                "{why}; a pod has these files unless automountServiceAccountToken is false for the pod or its \
                 service account"
            ),
            Self::Refused { why } => {
                format!("unexpected response from the API server at {api}: {why}")
            }
            Self::Silent => format!("the API server at {api} does not answer"),
            Self::Unreachable { why } => format!("the API server at {api} cannot be reached: {why}"),
        }
    }
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(before)?;
    let (found, _) = rest.split_once(after)?;
    (!found.is_empty() && found.len() <= 128 && !found.chars().any(char::is_control)).then_some(found)
}

/// Returns the root cause, without the operating system's "(os error 111)". The outer errors only name libraries.
pub(super) fn innermost(failure: &dyn StdError) -> String {
    let mut cause = failure;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    let text = cause.to_string();
    shortened(text.split(" (os error").next().unwrap_or_default())
}

/// Converts a text to one line of limited length.
fn shortened(text: &str) -> String {
    let mut short = String::new();
    for c in text.chars().map(|c| if c.is_control() { ' ' } else { c }) {
        if short.len() + c.len_utf8() > SERVER_MESSAGE_BYTES_MAX {
            return short + "…";
        }
        short.push(c);
    }
    short
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn words(code: u16, message: &str) -> String {
        let settings = KubernetesOptions::with_account("https://10.0.0.1".to_owned(), Path::new("/account"));
        let status = ApiFailure { code, message: message.to_owned() };
        Trouble::of_status(Verb::List, &status).words(&settings, Some("fleet"))
    }

    #[test]
    fn message_names_the_missing_verb_and_the_account() {
        let said = words(
            403,
            "endpointslices.discovery.k8s.io is forbidden: User \"system:serviceaccount:fleet:default\" cannot watch \
             resource \"endpointslices\" in API group \"discovery.k8s.io\" in the namespace \"fleet\"",
        );
        assert_eq!(
            said,
            "not allowed to watch endpointslices in namespace \"fleet\": the service account \
             system:serviceaccount:fleet:default needs list and watch on endpointslices in discovery.k8s.io (a Role \
             and a RoleBinding, which the Helm chart creates)"
        );
        assert!(words(403, "no").starts_with("not allowed to list endpointslices"), "what was asked for");
    }

    #[test]
    fn text_of_the_server_is_shown_on_one_short_line() {
        let said = words(500, &"a\nb".repeat(500));
        assert!(said.contains("status 500: a ba b") && said.len() < 400 && !said.contains('\n'), "{said}");
    }
}
