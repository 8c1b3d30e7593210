//! The kinds of settings that nodes share. Each kind is a collection whose name begins with `_`.
//!
//! Code that treats several kinds matches on [`SettingKind`] without `_`. So after a new line in the table, the compiler names each
//! place that must decide about it.

/// Makes the enum, its list and both directions of its names from one table, so that none of them can lack a kind.
macro_rules! setting_kinds {
    ($($(#[$doc:meta])* $kind:ident = $collection:literal,)*) => {
        /// A kind of setting.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum SettingKind {
            $($(#[$doc])* $kind,)*
        }

        impl SettingKind {
            /// All kinds, in the order in which the settings of one commit apply.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Returns the collection that stores the settings of this kind.
            #[must_use]
            pub const fn collection(self) -> &'static str {
                match self {
                    $(Self::$kind => $collection,)*
                }
            }

            /// Returns the kind that a collection stores; `None` also for a kind of a newer version, which this node only passes on.
            #[must_use]
            pub fn of(collection: &str) -> Option<Self> {
                match collection {
                    $($collection => Some(Self::$kind),)*
                    _ => None,
                }
            }
        }
    };
}

setting_kinds! {
    /// The access rule of a collection.
    Rule = "_rules",
    /// A blocked name or person.
    Block = "_blocked",
    /// `history: latest` and the `ttl` of a collection.
    Latest = "_collections",
    /// The JSON Schema of a collection.
    Schema = "_schemas",
    /// An index that an application has defined. Its id is `collection:name`.
    Index = "_indexes",
    /// The retention of a collection.
    Retention = "_retention",
    /// The description of a token.
    Token = "_tokens",
    /// A person who has logged in.
    Login = "_logins",
    /// The history that an admin has chosen for a split document.
    Repair = "_repairs",
    /// A sealed key of an earlier secret.
    FormerKey = "_former_keys",
    /// The order that a leaf drops what it is ahead by.
    Drop = "_drops",
    /// The hash of a file that `apply` has carried out, or the `ttl` and the retention that files have given a collection.
    Applied = "_applied",
}

impl SettingKind {
    /// Returns whether this kind restricts access. The writer commits it before the documents that wait with it, so that no reader
    /// sees a document without its restriction.
    #[must_use]
    pub fn commits_first(self) -> bool {
        use SettingKind::*;
        match self {
            Rule | Block => true,
            Latest | Schema | Index | Retention | Token | Login | Repair | FormerKey | Drop | Applied => {
                false
            }
        }
    }

    /// Returns whether a backup has this kind.
    #[must_use]
    pub fn is_in_backups(self) -> bool {
        use SettingKind::*;
        match self {
            Rule | Block | Latest | Schema | Index | Retention | Token | Login | Repair | FormerKey => true,
            // After a restore, an old order could remove the last copy of a document. And a file would count as applied, although
            // the restore has kept other rules.
            Drop | Applied => false,
        }
    }

    /// Returns the HTTP route that writes a setting of a collection, below `/api/v1` and before the name of that collection.
    #[must_use]
    pub fn route(self) -> Option<&'static str> {
        use SettingKind::*;
        match self {
            Rule => Some("/rules"),
            Latest => Some("/collections"),
            Schema => Some("/schemas"),
            Index => Some("/indexes"),
            Retention => Some("/retention"),
            Block | Token | Login | Repair | FormerKey | Drop | Applied => None,
        }
    }
}
