//! `token revoke`: blocks a name or revokes its earlier tokens. Warns if the node does not know the name, because a typing error
//! leaves the real token valid.

use std::collections::BTreeMap;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::HeaderName;
use reqwest::{Body, Method};
use serde::Deserialize;
use serde_json::Value;
use strsim::damerau_levenshtein;
use tokio::time::timeout;

use crate::client::{Client, ClientError, NodeResponse};

/// Longest time of each lookup, in seconds. A lookup that is slow or fails must not prevent the revocation.
const LOOKUP_SECS_MAX: u64 = 5;
/// Most wrong letters of a similar name.
const TYPO_LETTERS_MAX: usize = 2;
/// Most similar names in the warning.
const SIMILAR_COUNT_MAX: usize = 5;

/// What a known name belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameOwner {
    Token,
    RevokedToken,
    Login,
}

pub(super) async fn run(client: &Client, name: &str, only_earlier: bool) -> Result<(), ClientError> {
    // Before the revocation, which can end the access of this command.
    let (known, blocks_before) = tokio::join!(look_up(known_names(client)), look_up(blocks_count(client)));
    let path = format!("/tokens/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
    let owner = known.as_ref().and_then(|known| known.get(name));
    if only_earlier {
        revoke_earlier(client, &path, name).await?;
    } else {
        let answer =
            client.soon(client.send(Method::DELETE, &path, &[], Body::default())).await?.good().await?;
        let is_local = note_if_local(&answer);
        let was_blocked = owner == Some(&NameOwner::RevokedToken)
            || !is_local && blocks_before.is_some() && blocks_before == look_up(blocks_count(client)).await;
        match owner {
            _ if was_blocked => unchanged!("the name {name:?} was revoked already"),
            Some(NameOwner::Login) => changed!("blocked the login {name:?} permanently"),
            Some(_) => changed!("revoked all tokens named {name:?} permanently"),
            None => changed!("blocked the name {name:?} permanently"),
        }
    }
    match (&known, owner) {
        (_, Some(_)) => {}
        (None, None) => {
            say!("warning: cannot check whether a token has this name; see `peat-mesh-node token list`")
        }
        (Some(known), None) => {
            let remedy = match similar(name, known) {
                names if names.is_empty() => {
                    "`peat-mesh-node token list` shows the names of tokens".to_owned()
                }
                names => {
                    format!("not revoked by this command: {}. Did you mean one of these?", names.join(", "))
                }
            };
            say!("warning: this node knows no token or login named {name:?}; {remedy}");
        }
    }
    Ok(())
}

async fn revoke_earlier(client: &Client, path: &str, name: &str) -> Result<(), ClientError> {
    #[derive(Deserialize)]
    struct Revoked {
        blocked: bool,
    }
    let path = format!("{path}?before=now");
    let answer = client.soon(client.send(Method::DELETE, &path, &[], Body::default())).await?.good().await?;
    note_if_local(&answer);
    let Revoked { blocked } = answer.json().await?;
    if blocked {
        unchanged!("the name {name:?} was already revoked permanently");
        return Ok(());
    }
    changed!("revoked the earlier tokens and logins of {name:?}; new ones work");
    Ok(())
}

/// Returns whether only the node of this answer applies the revocation, and tells the user.
fn note_if_local(answer: &NodeResponse) -> bool {
    let is_local = answer.header(HeaderName::from_static("peat-revoked-on")).is_some();
    if is_local {
        say!(
            "this applies only on this device; if a hub has signed a token with this name, revoke it on a \
             hub too"
        );
    }
    is_local
}

async fn look_up<T>(lookup: impl Future<Output = Result<T, ClientError>>) -> Option<T> {
    timeout(Duration::from_secs(LOOKUP_SECS_MAX), lookup).await.ok()?.ok()
}

/// Returns the number of blocked names and persons.
async fn blocks_count(client: &Client) -> Result<u64, ClientError> {
    let answer = client.get("/documents/_blocked?limit=1").await?.good().await?;
    let strange = answer.strange();
    answer.json::<Value>().await?["count"].as_u64().ok_or(strange)
}

async fn known_names(client: &Client) -> Result<BTreeMap<String, NameOwner>, ClientError> {
    let mut known = BTreeMap::new();
    // Fails if the usual name of commands is blocked, which leaves only the routes for tokens.
    for login in client.documents("_logins").await.unwrap_or_default() {
        // Spaces separate the names of a person, and tabs stand for the spaces within a name.
        let names = login["document"]["names"].as_str().unwrap_or_default().split_terminator(' ');
        known.extend(names.map(|name| (name.replace('\t', " "), NameOwner::Login)));
    }
    for token in super::all(client).await? {
        known.insert(token.name, if token.blocked { NameOwner::RevokedToken } else { NameOwner::Token });
    }
    Ok(known)
}

/// Returns in quotes the names that the user may have meant, the nearest first.
fn similar(name: &str, known: &BTreeMap<String, NameOwner>) -> Vec<String> {
    let name = name.to_lowercase();
    let mut found = Vec::new();
    for (other, _) in known.iter().filter(|(_, owner)| **owner != NameOwner::RevokedToken) {
        let lower = other.to_lowercase();
        let letters = damerau_levenshtein(&name, &lower);
        // The name of a login begins with its provider, which people leave out.
        if letters <= TYPO_LETTERS_MAX || lower.contains(&name) || name.contains(&lower) {
            found.push((letters, other));
        }
    }
    found.sort();
    found.iter().take(SIMILAR_COUNT_MAX).map(|(_, other)| format!("{other:?}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_have_typing_errors_or_lack_a_part() {
        let known = [
            ("dashboard", NameOwner::Token),
            ("dashboard-2", NameOwner::Token),
            ("dashboards", NameOwner::RevokedToken),
            ("corp:Anna@example.org", NameOwner::Login),
        ];
        let known = known.map(|(name, owner)| (name.to_owned(), owner)).into();
        assert_eq!(similar("dashbaord", &known), [r#""dashboard""#]);
        assert_eq!(similar("Dash", &known), [r#""dashboard""#, r#""dashboard-2""#]);
        assert_eq!(similar("anna", &known), [r#""corp:Anna@example.org""#]);
        assert!(similar("truck", &known).is_empty());
    }
}
