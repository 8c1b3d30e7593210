//! Rules for the documents of a collection, and names that are blocked.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use super::{Denial, Guard, Principal, Rights, TokenCutoff};
use crate::document::parse_object;
use crate::id::{DocId, NameError, check_collection};
use crate::query::{ExpressionError, Filter, Variables, WriteCondition};
use crate::settings::SettingKind;
use crate::store::{Store, StoreError, StoredDocument};

/// The collection with the rules. The id of a document is the collection that the rule is for.
pub const RULES: &str = SettingKind::Rule.collection();
/// The collection with blocked names and persons, which stay blocked for good, and with each [`TokenCutoff`].
pub const BLOCKED: &str = SettingKind::Block.collection();
/// The member of a blocked name whose holder is blocked as a person. Other persons can use the name.
pub const BY_PERSON: &str = "by_person";
/// The member with a blocked name that cannot be the id of its document.
pub const BLOCKED_NAME: &str = "name";
/// The collection with a description of each token that was created.
pub const TOKENS: &str = SettingKind::Token.collection();

/// The member of a document of [`RULES`] that has the rule as text. So two concurrent rules never mix.
const MEMBER: &str = "rule";
/// Documents that are read from the store at a time.
const PAGE_DOCUMENTS_COUNT: usize = 1_000;

/// Conditions under which the documents of a collection can be read and written. Without a condition, rights alone decide.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rule {
    /// For reading, such as `doc.driver == auth.name || 'dispatch' in auth.roles`.
    pub read: Option<String>,
    /// For writing. `doc` is the document before the write, `new` the one after, and `change.by` the author.
    pub write: Option<String>,
}

/// Why a rule is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RuleError {
    /// The name of the collection is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The collection stores the mesh's settings.
    #[error("collection {0:?} holds settings of the mesh, which only admins can read")]
    Settings(String),
    /// The JSON is not a rule.
    #[error(
        "expected an object such as {{\"read\":\"doc.driver == auth.name\",\"write\":\"new.driver == auth.name\"}}"
    )]
    Shape,
    /// A condition is not valid.
    #[error("{member}: {error}")]
    Condition {
        /// `read` or `write`.
        member: &'static str,
        /// The cause.
        error: ExpressionError,
    },
}

impl Rule {
    /// Checks a rule that a client wrote as JSON.
    ///
    /// # Errors
    /// When the JSON is no rule, or a condition is not valid.
    pub fn new(json: &Value) -> Result<Self, RuleError> {
        let members = json.as_object().filter(|members| !members.is_empty()).ok_or(RuleError::Shape)?;
        let mut rule = Self::default();
        for (name, value) in members {
            let member = match name.as_str() {
                "read" => &mut rule.read,
                "write" => &mut rule.write,
                _ => return Err(RuleError::Shape),
            };
            *member = Some(value.as_str().ok_or(RuleError::Shape)?.to_owned());
        }
        // Everything that a rule can refer to is missing for this caller. So these errors do not depend on the caller.
        let anyone = Principal::anonymous(Rights::default());
        let scope = Variables { names: &anyone.scope, now_ms: 0 };
        if let Some(text) = &rule.read {
            Filter::parse_rule(text, scope)
                .map_err(|error| RuleError::Condition { member: "read", error })?;
        }
        if let Some(text) = &rule.write {
            let parsed = WriteCondition::parse(text, Variables { names: &anyone.write_scope(), now_ms: 0 });
            parsed.map_err(|error| RuleError::Condition { member: "write", error })?;
        }
        Ok(rule)
    }

    /// Returns the rule as a client writes it.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let members = [("read", &self.read), ("write", &self.write)].into_iter();
        members.filter_map(|(name, text)| Some((name.to_owned(), json!(text.as_ref()?)))).collect()
    }

    /// Returns the address of the document that has the rule of a collection.
    ///
    /// # Errors
    /// When the name is not valid, or the collection has settings of the mesh.
    pub fn address(collection: &str) -> Result<DocId, RuleError> {
        check_collection(collection)?;
        if collection.starts_with('_') {
            return Err(RuleError::Settings(collection.to_owned()));
        }
        Ok(DocId::new(RULES, collection)?)
    }

    /// Returns the content of the document that has this rule.
    #[must_use]
    pub fn to_document(&self) -> Map<String, Value> {
        Map::from_iter([(MEMBER.to_owned(), self.to_json().to_string().into())])
    }

    /// Reads a document of [`RULES`]; `None` if a newer version of this program wrote it.
    fn read(stored: &StoredDocument) -> Option<Self> {
        let document = parse_object(stored.json.as_bytes()).ok()?;
        Self::new(&serde_json::from_str(document.get(MEMBER)?.as_str()?).ok()?).ok()
    }
}

/// The rules and the blocked names of a formation, as one node knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessSettings {
    /// The rules by collection. `None`: this version does not understand the rule.
    rules: HashMap<String, Option<Rule>>,
    /// Names and persons, and whether each has [`BY_PERSON`].
    blocked: HashMap<String, bool>,
    /// The ended tokens of names and persons.
    cutoffs: HashMap<String, TokenCutoff>,
    /// Whether the settings could not be read, so that only admins have access.
    is_unknown: bool,
}

impl AccessSettings {
    /// Reads the settings.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn load(store: &dyn Store) -> Result<Self, StoreError> {
        let mut settings = Self::default();
        for_each_setting(store, RULES, |stored| {
            settings.rules.insert(stored.doc.key().to_owned(), Rule::read(&stored));
        })?;
        let mut add_block = |stored: StoredDocument| {
            let document: Value = serde_json::from_str(&stored.json).unwrap_or_default();
            if let Some((cutoff, names)) = TokenCutoff::read(&document) {
                names.for_each(|name| settings.cutoffs.entry(name.to_owned()).or_default().add(&cutoff));
                return;
            }
            let name = document[BLOCKED_NAME].as_str().unwrap_or(stored.doc.key());
            *settings.blocked.entry(name.to_owned()).or_insert(true) &= document[BY_PERSON] == true;
        };
        for_each_setting(store, BLOCKED, &mut add_block)?;
        super::local_settings(store, BLOCKED)?.into_iter().for_each(add_block);
        Ok(settings)
    }

    /// Returns the settings if the store cannot be read: only admins have access.
    #[must_use]
    pub fn unknown() -> Self {
        Self { is_unknown: true, ..Self::default() }
    }

    /// Returns whether a collection has documents from which the settings are read.
    #[must_use]
    pub fn depend_on(collection: &str) -> bool {
        SettingKind::of(collection).is_some_and(SettingKind::commits_first)
    }

    /// Returns the rules by collection. A rule is `None` if this version does not understand it.
    #[must_use]
    pub fn rules(&self) -> &HashMap<String, Option<Rule>> {
        &self.rules
    }

    /// Blocks a name that the store does not have yet.
    pub fn block(&mut self, name: &str) {
        self.blocked.entry(name.to_owned()).or_insert(false);
    }

    /// Returns whether a name is blocked.
    #[must_use]
    pub fn is_blocked(&self, name: &str) -> bool {
        self.blocked.contains_key(name)
    }

    /// Returns whether a name is blocked for every person who has it.
    #[must_use]
    pub fn is_blocked_for_all(&self, name: &str) -> bool {
        self.blocked.get(name) == Some(&false)
    }

    /// Returns the first time from `now_ms` on that a new token of these names and persons can have.
    #[must_use]
    pub fn first_valid_ms<'a>(&self, names: impl IntoIterator<Item = &'a str>, now_ms: u64) -> u64 {
        let mut all = TokenCutoff::default();
        names.into_iter().filter_map(|name| self.cutoffs.get(name)).for_each(|cutoff| all.add(cutoff));
        all.first_valid_ms(now_ms)
    }

    /// Returns whether [`AccessSettings::check_revocations`] refuses a principal.
    #[must_use]
    pub fn blocks(&self, principal: &Principal) -> bool {
        self.check_revocations(principal).is_err()
    }

    /// Checks that no revocation applies to a principal, as a person or by name.
    ///
    /// # Errors
    /// When the principal is blocked, or has a token that a cutoff has ended.
    pub fn check_revocations(&self, principal: &Principal) -> Result<(), Denial> {
        let Some(name) = principal.name() else { return Ok(()) };
        let is_blocked = match principal.person() {
            Some(person) => self.is_blocked(person) || self.is_blocked_for_all(name),
            None => self.is_blocked(name),
        };
        if is_blocked {
            return Err(Denial::Blocked { name: name.to_owned() });
        }
        let mut cutoffs = principal.person().into_iter().chain([name]).filter_map(|id| self.cutoffs.get(id));
        match cutoffs.any(|cutoff| principal.issued_ms().is_some_and(|ms| cutoff.ends(ms))) {
            true => Err(Denial::Revoked { name: name.to_owned() }),
            false => Ok(()),
        }
    }

    /// Checks whether a principal is an admin.
    ///
    /// # Errors
    /// When the principal is no admin, or is blocked.
    pub fn check_admin(&self, principal: &Principal) -> Result<(), Denial> {
        if self.check(principal)? { Ok(()) } else { Err(Denial::Admin) }
    }

    /// Returns whether the principal is an admin.
    fn check(&self, principal: &Principal) -> Result<bool, Denial> {
        self.check_revocations(principal).map(|()| principal.rights.is_admin)
    }

    /// Returns which documents of a collection a principal can read; `None` for all of them.
    ///
    /// # Errors
    /// When the principal cannot read the collection.
    pub fn readable(
        &self,
        principal: &Principal,
        collection: &str,
        now_ms: i64,
    ) -> Result<Option<Filter>, Denial> {
        if self.check(principal)? {
            return Ok(None);
        }
        if collection.starts_with('_') || !principal.rights.read.match_name(collection) {
            return Err(Denial::Read { collection: collection.to_owned() });
        }
        Ok(self.visible(principal, collection, now_ms))
    }

    /// Returns the read rule of a collection for a principal, with an unknown value in the place of `now()`. It is equal to the
    /// [readable](Self::readable) documents if the time does not matter, and an id that it decides is decided at all times.
    #[must_use]
    pub fn visible_at_any_time(&self, principal: &Principal, collection: &str) -> Option<Filter> {
        let scope = Variables { names: &principal.scope, now_ms: Variables::ANY_TIME_MS };
        let parse = |text: &str| Filter::parse_rule(text, scope);
        self.condition(collection, |rule| rule.read.as_deref(), parse, Filter::unknown)
    }

    /// Returns which documents the rule of a collection shows to a principal; `None` for all of them.
    fn visible(&self, principal: &Principal, collection: &str, now_ms: i64) -> Option<Filter> {
        let scope = Variables { names: &principal.scope, now_ms };
        let parse = |text: &str| Filter::parse_rule(text, scope);
        let filter = self.condition(collection, |rule| rule.read.as_deref(), parse, Filter::nothing);
        filter.filter(|filter| filter.known() != Some(true))
    }

    /// Returns a condition of a rule; `None` if there is none. What cannot be understood is denied.
    fn condition<C>(
        &self,
        collection: &str,
        text: impl FnOnce(&Rule) -> Option<&str>,
        parse: impl FnOnce(&str) -> Result<C, ExpressionError>,
        denied: fn() -> C,
    ) -> Option<C> {
        match self.rules.get(collection) {
            _ if self.is_unknown => Some(denied()),
            None => None,
            Some(None) => Some(denied()),
            Some(Some(rule)) => text(rule).map(|text| parse(text).unwrap_or_else(|_| denied())),
        }
    }

    /// Returns what the writer must check for each document; `None` if the principal can write all of them.
    ///
    /// # Errors
    /// When the principal cannot write to the collection.
    pub fn writable(
        &self,
        principal: &Principal,
        collection: &str,
        now_ms: i64,
    ) -> Result<Option<Guard>, Denial> {
        if self.check(principal)? {
            return Ok(None);
        }
        if collection.starts_with('_') || !principal.rights.write.match_name(collection) {
            return Err(Denial::Write { collection: collection.to_owned() });
        }
        let parse =
            |text: &str| WriteCondition::parse(text, Variables { names: &principal.write_scope(), now_ms });
        let condition =
            self.condition(collection, |rule| rule.write.as_deref(), parse, WriteCondition::never);
        let visible = self.visible(principal, collection, now_ms);
        // Only a condition can allow a put over a hidden document, so even `true` matters then.
        let condition = condition.filter(|condition| visible.is_some() || condition.known() != Some(true));
        Ok(Guard::new(visible, condition))
    }
}

/// Calls `visit` with each document of a collection of settings.
///
/// # Errors
/// When the store cannot be read.
pub fn for_each_setting(
    store: &dyn Store,
    collection: &str,
    mut visit: impl FnMut(StoredDocument),
) -> Result<(), StoreError> {
    let mut after = None;
    loop {
        let page = store.list(collection, after.as_deref(), PAGE_DOCUMENTS_COUNT)?;
        page.documents.into_iter().for_each(&mut visit);
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(()),
        }
    }
}
