//! Finds names and roles in the claims of a login. Each provider has them elsewhere.

use peat_mesh_runtime::Principal;
use serde_json::{Map, Value};

/// The warning for a person who is in too many groups.
pub(super) const GROUPS_MISSING: &str = "the provider has left the groups out of this token, as Entra does above 200; \
    use app roles, or let it send only the groups that are assigned to the application";

/// Returns the claim at a path such as `realm_access.roles`. Names can have dots, too, as in `https://example.org/roles`.
pub(super) fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let below = |(at, _): (usize, _)| find(claims.get(&path[..at])?.as_object()?, &path[at + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(below))
}

/// Returns whether `name`, the claim at `path`, is an address that the provider has not verified. Anyone can have entered it.
pub(super) fn is_unverified(claims: &Map<String, Value>, path: &str, name: &str) -> bool {
    let denies = |claim: &str| match find(claims, &format!("{claim}_verified")) {
        Some(Value::Bool(is_verified)) => !is_verified,
        // As Cognito and Apple send it.
        Some(Value::String(text)) => text.eq_ignore_ascii_case("false"),
        _ => false,
    };
    // Providers also copy the address into other claims, such as `preferred_username`.
    let is_email = match claims.get("email").and_then(Value::as_str) {
        Some(email) => email.to_lowercase() == name.to_lowercase(),
        None => name.contains('@'),
    };
    // The provider gives no two accounts the same `sub`, whatever it looks like.
    path != "sub" && (denies(path) || is_email && denies("email"))
}

/// Returns the roles at these paths, sorted.
pub(super) fn roles(claims: &Map<String, Value>, paths: &[String]) -> Vec<String> {
    let mut roles: Vec<&str> = Vec::new();
    for path in paths {
        match find(claims, path) {
            Some(Value::Array(all)) => roles.extend(all.iter().filter_map(Value::as_str)),
            Some(Value::String(all)) if path == "scope" || path == "scp" => {
                roles.extend(all.split_whitespace())
            }
            // AD FS sends a single role without a list.
            Some(Value::String(one)) => roles.push(one),
            _ => {}
        }
    }
    roles.sort_unstable();
    roles.dedup();
    roles.into_iter().map(str::to_owned).collect()
}

/// Returns whether a token refers to its groups instead of listing them.
pub(super) fn lacks_groups(login: &Principal) -> bool {
    login.claims()["_claim_names"].get("groups").is_some() || login.claims().get("hasgroups").is_some()
}
