//! Ends the earlier tokens of a name, and leaves the name usable.
//!
//! Clocks differ, so time alone does not decide. A cutoff lists the known tokens that are dated after it, and a node that has the
//! cutoff dates its new tokens after it. All times are milliseconds since 1970.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::BLOCKED;
use crate::id::{DocId, NameError};

/// The member of a document of [`BLOCKED`] that makes it a cutoff. It lists the name, and then the persons behind it.
const NAMES: &str = "tokens_of";
const UNTIL: &str = "until_ms";
const AHEAD: &str = "ahead_ms";

/// The tokens of one name that have ended, by the time of their issue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenCutoff {
    /// Tokens up to and including this time have ended.
    until_ms: u64,
    /// The times of ended tokens from a clock that was ahead.
    ahead_ms: BTreeSet<u64>,
}

impl TokenCutoff {
    /// Returns a cutoff that ends the tokens up to a time, and those with the `known_ms` times.
    #[must_use]
    pub fn new(until_ms: u64, known_ms: impl IntoIterator<Item = u64>) -> Self {
        Self { until_ms, ahead_ms: known_ms.into_iter().filter(|ms| *ms > until_ms).collect() }
    }

    /// Returns whether a token of this time has ended.
    #[must_use]
    pub fn ends(&self, issued_ms: u64) -> bool {
        issued_ms <= self.until_ms || self.ahead_ms.contains(&issued_ms)
    }

    /// Returns the first time from `now_ms` on that a new token can have.
    #[must_use]
    pub fn first_valid_ms(&self, now_ms: u64) -> u64 {
        let first_ms = now_ms.max(self.until_ms.saturating_add(1));
        (first_ms..u64::MAX).find(|ms| !self.ahead_ms.contains(ms)).unwrap_or(u64::MAX)
    }

    /// Also ends the tokens that another cutoff ends.
    pub(super) fn add(&mut self, other: &Self) {
        self.until_ms = self.until_ms.max(other.until_ms);
        self.ahead_ms.extend(&other.ahead_ms);
    }

    /// Returns the document that applies this cutoff to names and persons. Each cutoff has its own, so concurrent ones all apply.
    /// No token or login can have its id as a name, so the document blocks nobody.
    ///
    /// # Errors
    /// When the id is not valid, which is a bug.
    pub fn to_document(&self, names: &[String]) -> Result<(DocId, Map<String, Value>), NameError> {
        let mut content = Map::from_iter([
            (NAMES.to_owned(), Value::from(names)),
            (UNTIL.to_owned(), self.until_ms.into()),
            (AHEAD.to_owned(), self.ahead_ms.iter().copied().collect()),
        ]);
        // The id must not depend on serde_json's feature `preserve_order`.
        content.sort_keys();
        let digest = blake3::hash(Value::Object(content.clone()).to_string().as_bytes()).to_hex();
        Ok((DocId::new(BLOCKED, &format!("~before-{}", &digest[..32]))?, content))
    }

    /// Returns the cutoff in a document and its names; `None` if the document blocks a name.
    pub(super) fn read(document: &Value) -> Option<(Self, impl Iterator<Item = &str>)> {
        let names = document[NAMES].as_array()?.iter().filter_map(Value::as_str);
        let ahead_ms = document[AHEAD].as_array().into_iter().flatten().filter_map(Value::as_u64);
        Some((Self::new(document[UNTIL].as_u64().unwrap_or(u64::MAX), ahead_ms), names))
    }
}
