//! The reference to a file is one value: a write that changes `$blob` replaces the whole object.
//!
//! Two such objects merge like any others, member by member, and the later operation wins. So all members must be written, also
//! those that stay the same, and in one order. Then one write wins in each of them.

use std::collections::BTreeMap;

use crate::json::value::{Scalar, WantedContent};
use crate::json::view::{MapNode, ViewValue};

pub(super) const HASH: &str = "$blob";
/// The members that are written first. A missing one shifts those after it, so the ones that are rarely missing lead.
const LEADING: [&str; 4] = [HASH, "size", "type", "name"];

/// Returns the value of `$blob`, if an object is a reference.
pub(super) fn hash(fields: &BTreeMap<String, WantedContent>) -> Option<&Scalar> {
    match fields.get(HASH)? {
        WantedContent::Scalar(hash) => Some(hash),
        _ => None,
    }
}

/// Returns whether both objects are references, and name different files.
pub(super) fn is_replaced(have: &MapNode, want: &BTreeMap<String, WantedContent>) -> bool {
    hash(want).is_some_and(|want| {
        matches!(have.fields.get(HASH).map(|field| &field.node), Some(ViewValue::Scalar(have)) if have != want)
    })
}

/// Returns the members of a reference in the order in which they are written.
pub(crate) fn members(
    fields: &BTreeMap<String, WantedContent>,
) -> impl Iterator<Item = (&String, &WantedContent)> {
    let others = fields.iter().filter(|(key, _)| !LEADING.contains(&key.as_str()));
    LEADING.into_iter().filter_map(|key| fields.get_key_value(key)).chain(others)
}
