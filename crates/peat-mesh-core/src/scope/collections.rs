//! A set of collections, and of parts of collections.
//!
//! A part is a *partition*: the documents whose ids have one [prefix](DocId::prefix). Its name is `collection/prefix`. Only the rights in
//! an invitation can name partitions.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound;

use crate::id::{DocId, check_collection, check_prefix, collection_of};
use crate::limits;

/// A set of collections and partitions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Collections {
    /// All collections, including future ones.
    All,
    /// Only these collections and partitions, and all settings. Has no partition of a collection that it has as a whole.
    Only(BTreeSet<String>),
    /// The documents of a set, but of the settings only the named collections and partitions.
    WithSettings(Box<Self>, BTreeSet<String>),
    /// A set without the named collections. Only for the agreed scope of a session: `and` and `or` ignore these names.
    Except(Box<Self>, BTreeSet<String>),
}

static NO_NAMES: BTreeSet<String> = BTreeSet::new();

/// The ids of one collection that a right covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage<'a> {
    /// All ids.
    All,
    /// The ids with one of these prefixes, which are sorted. There is at least one.
    Prefixes(Vec<&'a str>),
    /// No id.
    Nothing,
}

/// Returns the prefixes of the partitions of a collection.
fn prefixes_in<'a>(names: &'a BTreeSet<String>, collection: &str) -> impl Iterator<Item = &'a str> {
    let later = names.range::<str, _>((Bound::Excluded(collection), Bound::Unbounded));
    later.map_while(move |name| name.strip_prefix(collection)).filter_map(|rest| rest.strip_prefix('/'))
}

fn collection_in(name: &str) -> &str {
    name.split_once('/').map_or(name, |(collection, _)| collection)
}

impl Collections {
    /// Returns the empty set.
    #[must_use]
    pub fn none() -> Self {
        Self::Only(BTreeSet::new())
    }

    /// Returns the set of these collections and partitions.
    pub(crate) fn of(mut names: BTreeSet<String>) -> Self {
        let whole: BTreeSet<String> = names.iter().filter(|name| !name.contains('/')).cloned().collect();
        names.retain(|name| name.split_once('/').is_none_or(|(collection, _)| !whole.contains(collection)));
        Self::Only(names)
    }

    /// Returns the names that decide about a collection; `None` if the set has it in any case.
    fn list_for(&self, collection: &str) -> Option<&BTreeSet<String>> {
        match (self, collection.starts_with('_')) {
            (Self::All, _) | (Self::Only(_), true) => None,
            (Self::Only(names), false) | (Self::WithSettings(_, names), true) => Some(names),
            (Self::Except(_, names), _) if names.contains(collection_of(collection)) => Some(&NO_NAMES),
            (Self::WithSettings(documents, _), false) | (Self::Except(documents, _), _) => {
                documents.list_for(collection)
            }
        }
    }

    /// Returns the collections and partitions apart from settings; `None` for all.
    fn list(&self) -> Option<&BTreeSet<String>> {
        self.list_for("")
    }

    /// Returns whether the set contains a document. The collections whose names begin with `_` have the settings that nodes share.
    #[must_use]
    pub fn has(&self, doc: &DocId) -> bool {
        let collection = doc.collection();
        self.has_collection(collection) || self.prefixes(collection).any(|prefix| prefix == doc.prefix())
    }

    /// Returns whether the set contains the whole collection with this name, or with this keyspace.
    #[must_use]
    pub fn has_collection(&self, name: &str) -> bool {
        self.list_for(name).is_none_or(|names| names.contains(collection_of(name)))
    }

    /// Returns whether the set contains a collection, or a partition of it.
    #[must_use]
    pub fn has_part(&self, name: &str) -> bool {
        self.has_collection(name) || self.prefixes(name).next().is_some()
    }

    /// Returns the prefixes of the partitions of a collection. There are none if the set has the whole collection.
    pub fn prefixes<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.list_for(name).into_iter().flat_map(move |names| prefixes_in(names, collection_of(name)))
    }

    /// Returns the names of the collections and partitions that the set lists, with those of settings.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &str> {
        let settings = if let Self::WithSettings(_, settings) = self { Some(settings) } else { None };
        self.list().into_iter().chain(settings).flatten().map(String::as_str)
    }

    /// Returns the collection and the prefix of each partition.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries().filter_map(|name| name.split_once('/'))
    }

    /// Returns the collections of which the set has anything, apart from settings; `None` for all.
    pub(crate) fn names(&self) -> Option<BTreeSet<&str>> {
        Some(self.list()?.iter().map(|name| collection_in(name)).collect())
    }

    /// Returns the documents that are in both sets, with all settings.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        match (self.list(), other.list()) {
            (None, None) => Self::All,
            (None, Some(names)) | (Some(names), None) => Self::Only(names.clone()),
            (Some(a), Some(b)) => {
                let is_in = |names: &BTreeSet<String>, name: &str| {
                    names.contains(name) || names.contains(collection_in(name))
                };
                Self::of(a.union(b).filter(|name| is_in(a, name) && is_in(b, name)).cloned().collect())
            }
        }
    }

    /// Returns the documents that are in at least one of the sets, with all settings.
    #[must_use]
    pub fn or(&self, other: &Self) -> Self {
        self.list().zip(other.list()).map_or(Self::All, |(a, b)| Self::of(a | b))
    }

    /// Returns the listed collections and partitions without those of some collections. The set of all stays as it is.
    pub(crate) fn listed_without(&self, collections: &BTreeSet<String>) -> Self {
        let is_left = |name: &&String| !collections.contains(collection_in(name));
        self.list().map_or(Self::All, |names| Self::Only(names.iter().filter(is_left).cloned().collect()))
    }

    /// Returns the listed collections and partitions that another set does not have as a whole. The set of all stays as it is, unless the
    /// other one has all, too.
    pub(crate) fn listed_outside(&self, other: &Self) -> Self {
        let Some(theirs) = other.list() else { return Self::none() };
        let is_left = |name: &&String| !theirs.contains(*name) && !theirs.contains(collection_in(name));
        self.list().map_or(Self::All, |names| Self::Only(names.iter().filter(is_left).cloned().collect()))
    }

    /// Returns the collections that the set has as a whole.
    pub(crate) fn without_partitions(&self) -> Self {
        let whole =
            |names: &BTreeSet<String>| names.iter().filter(|name| !name.contains('/')).cloned().collect();
        self.list().map_or(Self::All, |names| Self::Only(whole(names)))
    }

    /// Parses names of collections with commas between them, or `*`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with(text, |name| check_collection(name).map_err(|error| error.to_string()))
    }

    /// Works like [`Collections::parse`], and also accepts partitions.
    pub(crate) fn parse_with_partitions(text: &str) -> Result<Self, String> {
        Self::parse_with(text, |name| {
            let prefix = name.split_once('/').map_or(Ok(()), |(_, prefix)| check_prefix(prefix));
            check_collection(collection_in(name)).and(prefix).map_err(|error| error.to_string())
        })
    }

    fn parse_with(text: &str, check: impl Fn(&str) -> Result<(), String>) -> Result<Self, String> {
        if text == "*" {
            return Ok(Self::All);
        }
        let names: BTreeSet<String> =
            text.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
        names.iter().try_for_each(|name| check(name))?;
        if names.len() > limits::SCOPE_COLLECTIONS_COUNT_MAX {
            return Err(format!("more than {} collections", limits::SCOPE_COLLECTIONS_COUNT_MAX));
        }
        Ok(Self::of(names))
    }
}

impl fmt::Display for Collections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(String::as_str)).join(",");
        match self {
            Self::All => f.write_str("*"),
            Self::Only(names) => f.write_str(&listed(names)),
            Self::WithSettings(documents, _) => write!(f, "{documents}"),
            Self::Except(documents, names) => write!(f, "{documents} (except {})", listed(names)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(text: &str) -> Collections {
        Collections::parse_with_partitions(text).unwrap()
    }

    #[test]
    fn collections_have_union_and_intersection() {
        assert_eq!(some("a,b").and(&some("b,c")), some("b"));
        assert_eq!(some("a").or(&some("b")), some("a,b"));
        assert_eq!(some("a").and(&Collections::All), some("a"));
        assert_eq!(some("a").or(&Collections::All), Collections::All);
        assert_eq!(some(""), Collections::none());
        assert_eq!(some("a,b/x,c/x,d/x").and(&some("a/y,b,c/x,d/y")), some("a/y,b/x,c/x"));
        assert_eq!(some("a/x,b/x").or(&some("a,b/y")).to_string(), "a,b/x,b/y");
    }

    #[test]
    fn prefixes_match_exactly() {
        let set = some("orders/truck-7,orders-old,orders.v2/a");
        let has = |doc: &str| set.has(&doc.parse().unwrap());
        assert!(
            ["orders/truck-7", "orders/truck-7:1:2", "orders~/truck-7:", "_rules/any"].into_iter().all(has)
        );
        assert!(!["orders/truck-70", "orders/truck-70:1", "orders/truck:7", "orders/a"].into_iter().any(has));
        assert!(set.has_part("orders~") && !set.has_collection("orders") && !set.has_part("order"));
    }

    #[test]
    fn set_with_settings_has_only_the_named_ones() {
        let settings = ["_blocked", "_indexes/orders"].map(str::to_owned).into();
        let set = Collections::WithSettings(Box::new(Collections::All), settings);
        let has = |doc: &str| set.has(&doc.parse().unwrap());
        assert!(["any/1", "_blocked/x", "_indexes/orders:by-state"].into_iter().all(has));
        assert!(!["_tokens/x", "_indexes/wages:all"].into_iter().any(has));
    }
}
