//! What a node does with the blobs that a collection references. The operator sets this as text:
//!
//! ```text
//! maps=eager,archive=pinned,*=lazy
//! ```

use std::collections::BTreeMap;
use std::fmt;

use crate::id::{DocId, check_collection};
use crate::limits;

/// Largest blob that [`Policy::Small`] fetches, in bytes.
pub const SMALL_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// What a node does with the blobs that the documents of a collection reference.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Policy {
    /// Fetch a blob when a client reads it.
    #[default]
    Lazy,
    /// Copy a blob from a near peer that has it, and from a far one if it is new and has no second copy. This is the default on a
    /// node with the secret, and operators cannot write it. A peer's word starts the fetch, so it doesn't count as
    /// [fetched](Self::is_fetched).
    Mirrored,
    /// Fetch blobs of up to [`SMALL_BYTES_MAX`] when their document arrives, and larger ones when a client reads them.
    Small,
    /// Fetch blobs when their document arrives.
    Eager,
    /// Fetch blobs when their document arrives, and keep them after the last reference is gone.
    Pinned,
}

impl Policy {
    /// Returns the text form.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Lazy => "lazy",
            Self::Mirrored => "mirrored",
            Self::Small => "small",
            Self::Eager => "eager",
            Self::Pinned => "pinned",
        }
    }

    /// Returns whether blobs are fetched before a client reads them.
    #[must_use]
    pub fn is_fetched(self) -> bool {
        self.fetched_bytes_max().is_some()
    }

    /// Returns the size of the largest blob that is fetched before a client reads it, in bytes; `None` if none is.
    #[must_use]
    pub fn fetched_bytes_max(self) -> Option<u64> {
        match self {
            Self::Lazy | Self::Mirrored => None,
            Self::Small => Some(SMALL_BYTES_MAX),
            Self::Eager | Self::Pinned => Some(u64::MAX),
        }
    }
}

/// The policies of all collections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policies {
    named: BTreeMap<String, Policy>,
    /// The policy of `*`, if the operator has set it.
    others: Option<Policy>,
}

impl Policies {
    /// Returns the policy of a collection.
    #[must_use]
    pub fn of(&self, collection: &str) -> Policy {
        self.chosen(collection).unwrap_or_default()
    }

    /// Returns the policy for the blobs of a document. `is_own` says that this node is a leaf and that the document
    /// is under one of its own prefixes. The leaf needs those blobs while it is offline.
    #[must_use]
    pub fn of_document(&self, doc: &DocId, is_own: bool) -> Policy {
        self.chosen(doc.collection()).unwrap_or(if is_own { Policy::Small } else { Policy::Lazy })
    }

    /// Returns the policy that the operator has set for a collection, by its name or with `*`; `None` if the default applies.
    #[must_use]
    pub fn chosen(&self, collection: &str) -> Option<Policy> {
        self.named.get(collection).copied().or(self.others)
    }

    /// Returns whether the operator has set a policy for all collections.
    #[must_use]
    pub fn has_all_chosen(&self) -> bool {
        self.others.is_some()
    }

    /// Parses entries `<collection>=<policy>`, separated by commas. `*` stands for all other collections.
    ///
    /// # Errors
    /// A sentence for each mistake.
    pub fn parse(text: &str) -> Result<Self, Vec<String>> {
        let (mut policies, mut mistakes) = (Self::default(), Vec::new());
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            match Self::entry(entry) {
                Err(error) => mistakes.push(format!("{entry:?}: {error}")),
                Ok((collection, policy)) => {
                    let before = match collection {
                        "*" => policies.others.replace(policy),
                        name => policies.named.insert(name.to_owned(), policy),
                    };
                    if before.is_some() {
                        mistakes.push(format!("{collection:?} is named twice"));
                    }
                }
            }
        }
        if policies.named.len() > limits::POLICY_COLLECTIONS_COUNT_MAX {
            mistakes
                .push(format!("there are more than {} collections", limits::POLICY_COLLECTIONS_COUNT_MAX));
        }
        if mistakes.is_empty() { Ok(policies) } else { Err(mistakes) }
    }

    fn entry(text: &str) -> Result<(&str, Policy), String> {
        let (collection, policy) =
            text.split_once('=').ok_or("there is no equals sign after the collection")?;
        let (collection, policy) = (collection.trim(), policy.trim());
        if collection != "*" {
            check_collection(collection).map_err(|error| error.to_string())?;
        }
        let known = [Policy::Lazy, Policy::Small, Policy::Eager, Policy::Pinned];
        let found = known.into_iter().find(|known| known.as_str() == policy);
        let policy = found.ok_or_else(|| format!("{policy:?} is not one of lazy, small, eager, pinned"))?;
        Ok((collection, policy))
    }
}

impl fmt::Display for Policies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (collection, policy) in &self.named {
            write!(f, "{collection}={},", policy.as_str())?;
        }
        self.others.map_or(Ok(()), |others| write!(f, "*={}", others.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_collections_have_the_policy_of_the_star() {
        let policies = Policies::parse(" maps=eager, archive = pinned ,*=lazy,").unwrap();
        let of = |collection| policies.of(collection);
        assert_eq!((of("maps"), of("archive"), of("x")), (Policy::Eager, Policy::Pinned, Policy::Lazy));
        let all = Policies::parse("*=eager,notes=lazy").unwrap();
        assert_eq!((all.of("maps"), all.of("notes")), (Policy::Eager, Policy::Lazy));
        assert_eq!(Policies::parse("").unwrap(), Policies::default());
        for policies in [policies, all, Policies::default()] {
            assert_eq!(Policies::parse(&policies.to_string()), Ok(policies));
        }
    }

    #[test]
    fn every_mistake_is_reported() {
        let mistakes =
            Policies::parse("maps,a b=eager,x=now,x=lazy,y=lazy,y=eager,*=eager,*=eager").unwrap_err();
        let reported = [
            "no equals sign",
            "' '",
            "\"now\" is not one of",
            "\"y\" is named twice",
            "\"*\" is named twice",
        ];
        assert_eq!(mistakes.len(), reported.len(), "{mistakes:#?}");
        for (mistake, reported) in mistakes.iter().zip(reported) {
            assert!(mistake.contains(reported), "{mistake}");
        }
        let many: Vec<String> =
            (0..=limits::POLICY_COLLECTIONS_COUNT_MAX).map(|n| format!("c{n}=lazy")).collect();
        assert!(Policies::parse(&many.join(",")).unwrap_err()[0].contains("more than"));
    }
}
