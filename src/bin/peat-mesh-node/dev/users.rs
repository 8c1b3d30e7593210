//! The file with the test users. Only `dev` reads it.

use std::collections::BTreeMap;

use peat_mesh::{Rights, Token, TokenError};
use serde::Deserialize;

use crate::apply::{FileMistake, YamlTree};

pub(super) const FILE: &str = "test-users.yaml";
/// The name in the link for the console.
pub(super) const ADMIN: &str = "dev-admin";

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "`users:` with an entry for each user")]
struct WrittenUsers {
    users: Option<BTreeMap<String, Option<WrittenUser>>>,
}

/// The keys are the options of `token create`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with `roles`, `read`, `write` or `admin`")]
struct WrittenUser {
    roles: Option<WrittenNames>,
    read: Option<WrittenNames>,
    write: Option<WrittenNames>,
    admin: bool,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected names, as in [one, two]; put a number or * in quotes")]
enum WrittenNames {
    List(Vec<String>),
    WithCommas(String),
}

fn names(written: Option<WrittenNames>) -> Vec<String> {
    let mut names = match written {
        Some(WrittenNames::List(names)) => names,
        Some(WrittenNames::WithCommas(text)) => text.split(',').map(|name| name.trim().to_owned()).collect(),
        None => Vec::new(),
    };
    // Another order must not count as a change, which would log the user out.
    names.sort();
    names
}

/// Returns an unsigned token for each user, or all mistakes.
pub(super) fn parse(text: &str) -> Result<Vec<Token>, Vec<FileMistake>> {
    let tree = YamlTree::new(text).map_err(|mistake| vec![mistake.into()])?;
    if tree.value.is_null() {
        return Ok(Vec::new());
    }
    let WrittenUsers { users } = tree.typed(text).map_err(|mistake| vec![mistake])?;
    let (mut tokens, mut mistakes) = (Vec::new(), Vec::new());
    for (name, written) in users.into_iter().flatten() {
        match token(&name, written.unwrap_or_default()) {
            Ok(token) => tokens.push(token),
            Err((key, cause)) => {
                let keys = ["users", &name].into_iter().chain(key);
                mistakes.push(FileMistake::at(keys, format!("user {name:?}: {cause}")));
            }
        }
    }
    if mistakes.is_empty() { Ok(tokens) } else { Err(mistakes) }
}

/// The error has the key with the mistake, unless it concerns the whole user.
fn token(name: &str, user: WrittenUser) -> Result<Token, (Option<&'static str>, String)> {
    if name == ADMIN {
        return Err((None, "the link for the console has this name; choose another one".to_owned()));
    }
    let mut rights = if user.admin { Rights::admin() } else { Rights::default() };
    for (key, written, patterns) in
        [("read", user.read, &mut rights.read), ("write", user.write, &mut rights.write)]
    {
        let names = names(written);
        if !names.is_empty() {
            *patterns = names.join(",").parse().map_err(|error| (Some(key), format!("{error}")))?;
        }
    }
    // Nodes limit the length of the rights when they read a token.
    let rights = rights.to_string().parse().map_err(|error| (None, format!("{error}")))?;
    match Token::new(name, rights).and_then(|token| token.with_roles(names(user.roles))) {
        Ok(token) => Ok(token),
        Err(TokenError::Useless) => {
            Err((None, "this user has no permissions; list collections under `read` and `write`".to_owned()))
        }
        Err(error @ TokenError::Roles) => Err((Some("roles"), error.to_string())),
        Err(error) => Err((None, error.to_string())),
    }
}
