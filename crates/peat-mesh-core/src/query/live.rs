//! Live queries: finds the queries that a change concerns.
//!
//! Whether a document enters, stays in or leaves the result of a query follows from its content before and after the change. So
//! nothing has to be remembered for a query, and its result can be large.
//!
//! Queries with a condition such as `doc.driver == 'anna'` are grouped by the field and the value. A change looks up its own
//! values, and costs nothing for the queries with other values.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value;

use super::Selection;
use super::datum::{Datum, spelled};
use super::expression::{Comparison, Expression};
use super::key;
use super::path::FieldPath;
use super::plan;
use crate::id::DocId;

/// What a change of a document means for a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveAction {
    /// The document matches, and did not before.
    Enter,
    /// The document still matches, or matches and was not known before.
    Update,
    /// The document no longer matches, or does not match and was not known before.
    Leave,
}

impl LiveAction {
    fn of(before: Option<bool>, after: bool) -> Option<Self> {
        match (before, after) {
            (Some(false), true) => Some(Self::Enter),
            (_, true) => Some(Self::Update),
            (Some(false), false) => None,
            (_, false) => Some(Self::Leave),
        }
    }
}

/// The content of a document before or after a change.
#[derive(Debug, Clone, Copy)]
pub enum Moment<'a> {
    /// The document does not exist.
    Absent,
    /// The parsed JSON.
    Content(&'a Value),
    /// Nothing is known.
    Unknown,
}

/// A set of live queries, each with a number that the caller chooses.
#[derive(Debug, Default)]
pub struct LiveQueries(HashMap<String, CollectionQueries>);

/// The queries over one collection.
#[derive(Debug, Default)]
struct CollectionQueries {
    /// Queries that need a value of a field, by the field and the key of the value.
    by_value: HashMap<FieldPath, HashMap<Vec<u8>, Numbered>>,
    others: Numbered,
}

/// Queries with their numbers.
type Numbered = Vec<(u64, Arc<Selection>)>;

impl LiveQueries {
    /// Adds a query.
    pub fn insert(&mut self, number: u64, selection: impl Into<Arc<Selection>>) {
        let selection = selection.into();
        let group = self.0.entry(selection.collection.clone()).or_default();
        match needed_value(&selection) {
            Some((path, key)) => {
                group.by_value.entry(path).or_default().entry(key).or_default().push((number, selection));
            }
            None => group.others.push((number, selection)),
        }
    }

    /// Removes a query over a collection.
    pub fn remove(&mut self, number: u64, collection: &str) {
        let Some(group) = self.0.get_mut(collection) else { return };
        let is_other = |(other, _): &(u64, Arc<Selection>)| *other != number;
        group.others.retain(is_other);
        group.by_value.retain(|_, values| {
            values.retain(|_, queries| {
                queries.retain(is_other);
                !queries.is_empty()
            });
            !values.is_empty()
        });
        if group.others.is_empty() && group.by_value.is_empty() {
            self.0.remove(collection);
        }
    }

    /// Returns whether there are queries over a collection.
    #[must_use]
    pub fn has(&self, collection: &str) -> bool {
        self.0.contains_key(collection)
    }

    /// Calls `visit` with each query that a change concerns.
    pub fn for_each_concerned(
        &self,
        doc: &DocId,
        before: Moment<'_>,
        after: Moment<'_>,
        visit: &mut dyn FnMut(u64, LiveAction),
    ) {
        self.for_each_candidate(doc, before, after, &mut |number, selection| {
            if let Some(Some(action)) = selection.action(doc, before, after, &|| true) {
                visit(number, action);
            }
        });
    }

    /// Calls `visit` with each query that a change can concern. [`Selection::action`] tells whether it does.
    pub fn for_each_candidate<'a>(
        &'a self,
        doc: &DocId,
        before: Moment<'_>,
        after: Moment<'_>,
        visit: &mut dyn FnMut(u64, &'a Arc<Selection>),
    ) {
        let Some(group) = self.0.get(doc.collection()) else { return };
        let mut visit = |(number, selection): &'a (u64, Arc<Selection>)| visit(*number, selection);
        group.others.iter().for_each(&mut visit);
        for (path, values) in &group.by_value {
            if matches!(before, Moment::Unknown) {
                values.values().flatten().for_each(&mut visit);
                continue;
            }
            let key = |moment: Moment<'_>| match moment {
                Moment::Content(value) => Some(value_key(path.find(value))),
                _ => None,
            };
            let (old, new) = (key(before), key(after));
            let old = old.filter(|old| Some(old) != new.as_ref());
            let found = [old, new].into_iter().flatten().filter_map(|key| values.get(&key));
            found.flatten().for_each(&mut visit);
        }
    }
}

impl Selection {
    /// Returns what a change of a document of this collection means for the selection; `Some(None)` if the change does not
    /// concern it, and `None` if `may_continue` has returned false.
    #[must_use]
    pub fn action(
        &self,
        doc: &DocId,
        before: Moment<'_>,
        after: Moment<'_>,
        may_continue: &dyn Fn() -> bool,
    ) -> Option<Option<LiveAction>> {
        let matches = |value: &Value| match &self.filter {
            Some(filter) => filter.matches_while(doc.key(), value, may_continue),
            None => Some(true),
        };
        let after = match after {
            Moment::Content(value) => matches(value)?,
            Moment::Absent | Moment::Unknown => false,
        };
        let before = match before {
            Moment::Content(value) => Some(matches(value)?),
            Moment::Absent => Some(false),
            Moment::Unknown => None,
        };
        Some(LiveAction::of(before, after))
    }

    /// Returns whether a document with this id can ever have matched.
    #[must_use]
    pub fn admits_id(&self, doc: &DocId) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.known_for_id(doc.key()) != Some(false))
    }
}

fn value_key(datum: Datum<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    // The input of a user equals both 7 and "7", so they share a key.
    let spelled = if let Datum::Text(text) = datum { spelled(text) } else { None };
    key::put(spelled.as_ref().map_or(datum, Datum::read), usize::MAX, &mut bytes);
    bytes
}

/// Returns a field and the key of the value that it must have.
fn needed_value(selection: &Selection) -> Option<(FieldPath, Vec<u8>)> {
    let mut conditions = Vec::new();
    plan::add_conditions(&selection.filter.as_ref()?.0, &mut conditions);
    conditions.into_iter().find_map(|condition| match condition {
        Expression::Compare(one, Comparison::Equal, other) => match (&**one, &**other) {
            (Expression::Path(path), Expression::Constant(value))
            | (Expression::Constant(value), Expression::Path(path)) => {
                key::is_distinct(value.datum()).then(|| (path.clone(), value_key(value.datum())))
            }
            _ => None,
        },
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, json};

    use super::*;
    use crate::query::{Filter, Variables};

    #[test]
    fn id_decides_a_filter_only_where_no_content_can_change_the_result() {
        for (text, expected) in [
            ("prefix == 'a'", Some(true)),
            ("prefix == 'a' && doc.open", None),
            ("doc.open && prefix == 'b'", Some(false)),
            ("doc.open || id.startsWith('a:')", Some(true)),
            ("doc.open || prefix == 'b'", None),
            ("!(doc.open && prefix == 'b')", Some(true)),
            ("!has(doc.secret)", None),
            ("doc.owner == prefix", None),
        ] {
            let filter = Filter::parse(text, Variables { names: &Map::new(), now_ms: 0 }).unwrap();
            assert_eq!(filter.known_for_id("a:1"), expected, "{text}");
        }
    }

    #[test]
    fn only_concerned_queries_are_visited() {
        let mut queries = LiveQueries::default();
        let texts = [
            "doc.driver == 'a'",
            "doc.driver == 'b' && doc.n > 1",
            "'c' == doc.driver",
            "doc.n == 2",
            "doc.n > 1",
        ];
        for (number, text) in (0..).zip(texts) {
            let filter = Filter::parse(text, Variables { names: &Map::new(), now_ms: 0 }).unwrap();
            queries.insert(number, Selection { collection: "c".to_owned(), filter: Some(filter) });
        }
        queries.insert(5, Selection { collection: "c".to_owned(), filter: None });
        let doc: DocId = "c/x".parse().unwrap();
        let concerned = |queries: &LiveQueries, before: Moment<'_>, after: Moment<'_>| {
            let mut found = Vec::new();
            queries
                .for_each_concerned(&doc, before, after, &mut |number, action| found.push((number, action)));
            found.sort_by_key(|(number, _)| *number);
            found
        };
        use LiveAction::{Enter, Leave, Update};
        let (a1, b2) = (json!({"driver": "a", "n": 1}), json!({"driver": "b", "n": 2}));
        let (a1, b2) = (Moment::Content(&a1), Moment::Content(&b2));
        assert_eq!(concerned(&queries, Moment::Absent, a1), [(0, Enter), (5, Enter)]);
        assert_eq!(
            concerned(&queries, a1, b2),
            [(0, Leave), (1, Enter), (3, Enter), (4, Enter), (5, Update)]
        );
        assert_eq!(concerned(&queries, b2, Moment::Absent), [(1, Leave), (3, Leave), (4, Leave), (5, Leave)]);
        let all = [(0, Update), (1, Leave), (2, Leave), (3, Leave), (4, Leave), (5, Update)];
        assert_eq!(concerned(&queries, Moment::Unknown, a1), all);
        for number in 0..6 {
            queries.remove(number, "c");
        }
        assert!(!queries.has("c") && queries.0.is_empty());
    }
}
