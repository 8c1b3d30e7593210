//! The settings without which a hub takes no documents of a collection from a leaf.

use std::fmt;

use crate::access::RULES;
use crate::id::{DocId, check_collection};
use crate::latest::SETTINGS;

/// Most required settings that one end of a session names.
pub(crate) const REQUIRED_SETTINGS_COUNT_MAX: usize = 4096;

/// A collection setting that decides who sees the documents. If a leaf has the setting and its hub has lost
/// it, the collection does not sync between the two.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RequiredSetting {
    /// The access rule. Without it, a hub would show the documents to all who may read the collection.
    Rule(String),
    /// `history: latest`. Without it, a hub would hide the documents.
    Latest(String),
}

impl RequiredSetting {
    /// Returns the setting that a document stores; `None` for all other documents.
    pub(crate) fn of(doc: &DocId) -> Option<Self> {
        let kind = match doc.keyspace() {
            RULES => Self::Rule,
            SETTINGS => Self::Latest,
            _ => return None,
        };
        let name = doc.key();
        (check_collection(name).is_ok() && !name.starts_with('_')).then(|| kind(name.to_owned()))
    }

    /// Returns the name of the collection.
    #[must_use]
    pub fn collection(&self) -> &str {
        let (Self::Rule(name) | Self::Latest(name)) = self;
        name
    }

    /// Returns the address of the document that stores the setting.
    #[doc(hidden)]
    #[must_use]
    pub fn address(&self) -> DocId {
        match self {
            Self::Rule(name) => DocId::from_checked(RULES, name),
            Self::Latest(name) => DocId::from_checked(SETTINGS, name),
        }
    }

    /// Returns a human-readable message that tells an admin what to do if the hubs have lost the setting.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Rule(name) => format!(
                "on a hub, restore a backup, set the rule with `peat-mesh-node rule set \
                 {name}`, or delete it with `peat-mesh-node rule rm {name}`"
            ),
            Self::Latest(name) => format!(
                "on a hub, restore a backup, or run `peat-mesh-node collection set \
                 {name} --history latest`, with --ttl if it had one"
            ),
        }
    }
}

impl fmt::Display for RequiredSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rule(name) => write!(f, "the rule of {name}"),
            Self::Latest(name) => write!(f, "the setting `history: latest` of {name}"),
        }
    }
}
