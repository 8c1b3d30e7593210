//! Access control. In: a principal, a collection and a document. Out: whether the principal can read or write the document.
//!
//! - [`Rights`] are coarse: the collections that a principal can read and write. Admins can do everything.
//! - A [`Rule`] is fine: a condition for each document of a collection. Rights and rule must both allow an access.
//! - [`AccessSettings`] are the rules and the blocked names of a formation. They are documents, so all nodes have them.
//!
//! What this version does not understand is denied: an unknown rule hides all documents of its collection.

mod cutoff;
mod guard;
mod local;
mod rights;
mod rules;

use serde_json::{Map, Value, json};

use crate::document::normalize;
use crate::id::DocId;

pub use cutoff::TokenCutoff;
pub use guard::Guard;
pub use local::{add_local_setting, local_settings};
pub use rights::{Patterns, Rights, RightsError};
pub use rules::{
    AccessSettings, BLOCKED, BLOCKED_NAME, BY_PERSON, RULES, Rule, RuleError, TOKENS, for_each_setting,
};

/// The sender of a request: a program or a person with a token, or an anonymous caller.
#[derive(Debug, Clone, PartialEq)]
pub struct Principal {
    name: Option<String>,
    person: Option<String>,
    rights: Rights,
    /// When the access ends, in milliseconds since 1970.
    expires_ms: Option<i64>,
    issued_ms: Option<u64>,
    /// What rules can refer to: `auth`, with `name`, `roles` and `claims`.
    scope: Map<String, Value>,
}

impl Principal {
    /// Creates a principal. Rules can see everything except its permissions, as `auth.name`, `auth.roles` and
    /// `auth.claims`.
    #[must_use]
    pub fn new(name: &str, roles: Vec<String>, claims: Map<String, Value>, rights: Rights) -> Self {
        let mut auth = json!({ "name": name, "roles": roles, "claims": claims });
        // A rule treats a number that is out of range as missing.
        _ = normalize(&mut auth);
        let scope = Map::from_iter([("auth".to_owned(), auth)]);
        Self { name: Some(name.to_owned()), person: None, rights, expires_ms: None, issued_ms: None, scope }
    }

    /// Sets when the access ends, in milliseconds since 1970.
    #[must_use]
    pub fn until(self, expires_ms: Option<i64>) -> Self {
        Self { expires_ms, ..self }
    }

    /// Sets when the token was issued, in milliseconds since 1970. A revocation of earlier tokens compares this time.
    #[must_use]
    pub fn issued_at(self, issued_ms: u64) -> Self {
        Self { issued_ms: Some(issued_ms), ..self }
    }

    /// Returns when the token was issued, or when its holder logged in at the provider if that was earlier,
    /// in milliseconds since 1970.
    ///
    /// It is `None` if neither is known. You can end the access of such a principal only by blocking it.
    #[must_use]
    pub fn issued_ms(&self) -> Option<u64> {
        // A refresh token gets a new `iat`, but keeps `auth_time`.
        let login_secs = ["auth_time", "iat"].into_iter().find_map(|claim| self.claims()[claim].as_f64());
        // The end of that second, so that a login right after a revocation works.
        let login_ms = login_secs.map(|secs| (secs as u64).saturating_mul(1_000).saturating_add(999));
        self.issued_ms.into_iter().chain(login_ms).min()
    }

    /// Sets the id of the person behind a login. Blocks apply to this id, which remains the same when the
    /// person's name changes.
    #[must_use]
    pub fn of_person(self, person: Option<String>) -> Self {
        Self { person, ..self }
    }

    /// Returns the id for [`Principal::of_person`], such as `corp=f6b1`. No token and no other login can have it as its name.
    #[must_use]
    pub fn person_id(issuer: &str, sub: &str) -> String {
        let person = format!("{issuer}={sub}");
        match DocId::new(BLOCKED, &person) {
            Ok(_) => person,
            Err(_) => format!("{issuer}~{}", blake3::hash(sub.as_bytes())),
        }
    }

    /// Adds permissions.
    #[must_use]
    pub fn with_rights(mut self, more: &Rights) -> Self {
        self.rights.add(more);
        self
    }

    /// Returns the claims of a login, as an object. It is empty for other callers.
    #[must_use]
    pub fn claims(&self) -> &Value {
        &self.scope["auth"]["claims"]
    }

    /// Returns the permanent id of a login, or `None` if the caller has only a name.
    #[must_use]
    pub fn person(&self) -> Option<&str> {
        self.person.as_deref()
    }

    /// Returns a caller without a token. In rules, `auth.name` is missing.
    #[must_use]
    pub fn anonymous(rights: Rights) -> Self {
        let auth = json!({ "roles": [], "claims": {} });
        Self {
            name: None,
            person: None,
            rights,
            expires_ms: None,
            issued_ms: None,
            scope: Map::from_iter([("auth".to_owned(), auth)]),
        }
    }

    /// Returns the name, or `None` for an anonymous caller.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Returns when the access ends, in milliseconds since 1970, or `None` if it does not end.
    #[must_use]
    pub fn expires_ms(&self) -> Option<i64> {
        self.expires_ms
    }

    /// Returns the roles.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.scope["auth"]["roles"].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    /// Returns the permissions.
    #[must_use]
    pub fn rights(&self) -> &Rights {
        &self.rights
    }

    /// Returns what a rule for writes can refer to: `auth`, and `change` with the author `by`.
    fn write_scope(&self) -> Map<String, Value> {
        let mut scope = self.scope.clone();
        scope.insert("change".to_owned(), self.name().map(|name| ("by", name)).into_iter().collect());
        scope
    }
}

/// Why a principal is not allowed to do something, regardless of the document's content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Denial {
    /// The name was blocked, for example because the token was stolen.
    #[error("the name {name:?} is blocked")]
    Blocked {
        /// The name of the principal.
        name: String,
    },
    /// The earlier tokens of the name were revoked, and this is one of them. A new token works.
    #[error(
        "this login of {name:?} was revoked; get a new link or token, or log out at the provider and log in again"
    )]
    Revoked {
        /// The name of the principal.
        name: String,
    },
    /// The principal has no permission to read this collection.
    #[error("no permission to read collection {collection:?}")]
    Read {
        /// The collection.
        collection: String,
    },
    /// The principal has no permission to write to this collection.
    #[error("no permission to write to collection {collection:?}")]
    Write {
        /// The collection.
        collection: String,
    },
    /// The node has no documents yet, so it may not know the rules.
    #[error(
        "this node has just started and does not know the access rules yet; only admins have access until it has caught up"
    )]
    Starting,
    /// A connected peer may have a rule that this node does not know yet.
    #[error(
        "this node does not know yet whether its peers have a new access rule for collection {collection:?}; try again in a second"
    )]
    UnknownRule {
        /// The collection.
        collection: String,
    },
    /// The node has not yet applied the collection's history setting from `PEAT_APPLY_FILE`. Writing the
    /// first document would make that impossible.
    #[error(
        "this node cannot give collection {collection:?} the history setting in PEAT_APPLY_FILE yet; the \
         node's log says why, and what to do"
    )]
    AwaitsHistory {
        /// The collection.
        collection: String,
    },
    /// This node does not keep the collection.
    #[error(
        "this node does not take collection {collection:?}; use another node, or add it with `peat-mesh-node take --add {collection}`"
    )]
    NotTaken {
        /// The collection.
        collection: String,
    },
    /// This node's invitation does not allow the write, so no peer would accept it.
    #[error("the invitation of this node does not allow writes to collection {collection:?}")]
    Invitation {
        /// The collection.
        collection: String,
    },
    /// This node may not write ids with this prefix, so no peer would accept the change.
    #[error(
        "the invitation of this node allows only writes to these ids of collection {collection:?}: {}",
        ids(prefixes)
    )]
    OtherPrefix {
        /// The collection.
        collection: String,
        /// The prefixes that this node may write.
        prefixes: Vec<String>,
    },
    /// This node has only a part of the collection, or none of it, and cannot know whether the document exists.
    #[error("{}; use another node", held_part(collection, prefixes))]
    OtherPart {
        /// The collection.
        collection: String,
        /// The prefixes that this node stores. The list is empty if its invitation does not include the
        /// collection.
        prefixes: Vec<String>,
    },
    /// The principal cannot see the devices of the fleet.
    #[error("this needs the admin right, or the right to see devices: read=_fleet")]
    Fleet,
    /// Only admins can do this.
    #[error("this needs the admin right")]
    Admin,
}

fn held_part(collection: &str, prefixes: &[String]) -> String {
    match prefixes {
        [] => format!("the invitation of this node does not include collection {collection:?}"),
        _ => format!("this node has only these ids of collection {collection:?}: {}", ids(prefixes)),
    }
}

fn ids(prefixes: &[String]) -> String {
    Vec::from_iter(prefixes.iter().map(|prefix| format!("{prefix}, {prefix}:…"))).join(", ")
}

#[cfg(test)]
mod tests;
