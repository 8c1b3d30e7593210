//! The members of a reference that describe its file win together. Others, such as a caption, merge like any fields.
//!
//! In each member, the later operation wins. So a write that changes `$blob` writes all of them, also those that stay the same, one
//! right after the other and in one order. Of two such writes, the same one then wins in each.

use std::collections::BTreeMap;

use crate::json::value::{Scalar, WantedContent};

pub(super) const HASH: &str = "$blob";
/// The members that describe the file, in the order in which they are written. A missing one shifts those after it, so the ones that
/// are rarely missing lead.
pub(crate) const FILE_MEMBERS: [&str; 4] = [HASH, "size", "type", "name"];

/// Returns the value of `$blob`, if an object is a reference.
pub(super) fn hash(fields: &BTreeMap<String, WantedContent>) -> Option<&Scalar> {
    match fields.get(HASH)? {
        WantedContent::Scalar(hash) => Some(hash),
        _ => None,
    }
}

/// Gives a reference the file of another one.
pub(super) fn take_file(own: &mut BTreeMap<String, WantedContent>, other: &BTreeMap<String, WantedContent>) {
    for key in FILE_MEMBERS {
        own.remove(key);
        own.extend(other.get(key).map(|member| (key.to_owned(), member.clone())));
    }
}
