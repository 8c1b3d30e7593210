//! Live queries: finds the queries that a change concerns.
//!
//! Whether a document enters, stays in or leaves the result of a query follows from its content before and after the change. So
//! nothing has to be remembered for a query, and its result can be large.
//!
//! Queries with a condition such as `doc.driver == 'anna'` are grouped by the field and the value. Before that, queries are
//! grouped by the ids or prefixes that they name. A change looks up its own values, and costs nothing for the queries with others.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value;

use super::datum::{Datum, spelled};
use super::expression::{Comparison, Expression, TextTest};
use super::path::{FieldPath, Needs};
use super::{Order, Selection, key, plan};
use crate::id::{DocId, prefix_of};

/// Most ids or prefixes by which a query is grouped. Each takes memory. A query with more is checked for every id.
const GROUPS_COUNT_MAX: usize = 32;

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
    by_id: HashMap<String, QueryGroup>,
    by_prefix: HashMap<String, QueryGroup>,
    for_all: QueryGroup,
}

/// The queries for the same ids.
#[derive(Debug, Default)]
struct QueryGroup {
    /// Queries that need a value of a field, by the field and the key of the value.
    by_value: HashMap<FieldPath, HashMap<Vec<u8>, Numbered>>,
    others: Numbered,
}

/// Queries with their numbers.
type Numbered = Vec<(u64, Arc<Selection>)>;

impl CollectionQueries {
    /// Calls `edit` with each list that a query belongs in, and drops the lists that are empty then. A document has only one id and
    /// one prefix, so a change finds the query at most once.
    fn edit(&mut self, selection: &Selection, edit: &mut dyn FnMut(&mut Numbered)) {
        let value = needed_value(selection);
        let named = |part| named(&selection.filter.as_ref()?.0, part);
        let (groups, names) = match named(IdPart::Whole) {
            Some(ids) => (&mut self.by_id, Some(ids)),
            None => (&mut self.by_prefix, named(IdPart::Prefix)),
        };
        let Some(names) = names else { return self.for_all.edit(value.as_ref(), edit) };
        for name in names {
            let group = groups.entry(name.to_owned()).or_default();
            group.edit(value.as_ref(), edit);
            if group.is_empty() {
                groups.remove(name);
            }
        }
    }
}

impl QueryGroup {
    fn edit(&mut self, value: Option<&(FieldPath, Vec<u8>)>, edit: &mut dyn FnMut(&mut Numbered)) {
        let Some((path, key)) = value else { return edit(&mut self.others) };
        let values = self.by_value.entry(path.clone()).or_default();
        let queries = values.entry(key.clone()).or_default();
        edit(queries);
        if queries.is_empty() {
            values.remove(key);
        }
        if values.is_empty() {
            self.by_value.remove(path);
        }
    }

    fn is_empty(&self) -> bool {
        self.others.is_empty() && self.by_value.is_empty()
    }

    fn for_each_candidate<'a>(
        &'a self,
        before: Moment<'_>,
        after: Moment<'_>,
        visit: &mut dyn FnMut(u64, &'a Arc<Selection>),
    ) {
        let mut visit = |(number, selection): &'a (u64, Arc<Selection>)| visit(*number, selection);
        self.others.iter().for_each(&mut visit);
        for (path, values) in &self.by_value {
            if matches!(before, Moment::Unknown) {
                values.values().flatten().for_each(&mut visit);
                continue;
            }
            let key = |moment: Moment<'_>| match moment {
                Moment::Content(value) => Some(path.with_value(value, value_key)),
                _ => None,
            };
            let (old, new) = (key(before), key(after));
            let old = old.filter(|old| Some(old) != new.as_ref());
            let found = [old, new].into_iter().flatten().filter_map(|key| values.get(&key));
            found.flatten().for_each(&mut visit);
        }
    }
}

impl LiveQueries {
    /// Adds a query.
    pub fn insert(&mut self, number: u64, selection: impl Into<Arc<Selection>>) {
        let selection = selection.into();
        let queries = self.0.entry(selection.collection.clone()).or_default();
        queries.edit(&selection, &mut |list| list.push((number, Arc::clone(&selection))));
    }

    /// Removes a query.
    pub fn remove(&mut self, number: u64, selection: &Selection) {
        let Some(queries) = self.0.get_mut(&selection.collection) else { return };
        queries.edit(selection, &mut |list| list.retain(|(other, _)| *other != number));
        if queries.by_id.is_empty() && queries.by_prefix.is_empty() && queries.for_all.is_empty() {
            self.0.remove(&selection.collection);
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
        let Some(queries) = self.0.get(doc.collection()) else { return };
        let groups =
            [queries.by_id.get(doc.key()), queries.by_prefix.get(doc.prefix()), Some(&queries.for_all)];
        groups.into_iter().flatten().for_each(|group| group.for_each_candidate(before, after, visit));
    }
}

impl Order {
    /// Returns bytes that are ordered like the documents, for a document that is given as JSON text.
    #[must_use]
    pub fn key_in(&self, id: &str, json: &str) -> Vec<u8> {
        let mut needs = Needs::default();
        self.add_needs(&mut needs);
        needs.with(json, |_, document| self.key(id, document))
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
            Moment::Unknown => (!self.admits_id(doc)).then_some(false),
        };
        Some(LiveAction::of(before, after))
    }

    /// Returns whether a document with this id can ever have matched.
    #[must_use]
    pub fn admits_id(&self, doc: &DocId) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.known_for_id(doc.key()) != Some(false))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IdPart {
    Whole,
    Prefix,
}

/// Returns the ids or prefixes of which each matching document has one, without repeats; `None` if there are none, or too many.
fn named(condition: &Expression, part: IdPart) -> Option<Vec<&str>> {
    fn text(datum: Datum<'_>) -> Option<&str> {
        if let Datum::Text(text) = datum { Some(text) } else { None }
    }
    let name = |subject: &Expression, text| match (subject, part) {
        (Expression::Id, IdPart::Whole) | (Expression::Prefix, IdPart::Prefix) => Some(text),
        (Expression::Id, IdPart::Prefix) => Some(prefix_of(text)),
        _ => None,
    };
    let mut names = match condition {
        Expression::All(parts) => parts.iter().filter_map(|it| named(it, part)).min_by_key(Vec::len)?,
        Expression::Any(parts) => {
            parts.iter().map(|it| named(it, part)).collect::<Option<Vec<_>>>()?.concat()
        }
        Expression::Compare(one, Comparison::Equal, other) => match (&**one, &**other) {
            (subject, value @ Expression::Constant(constant))
            | (value @ Expression::Constant(constant), subject) => {
                vec![name(subject, text(value.input_text().unwrap_or(constant.datum()))?)?]
            }
            _ => return None,
        },
        Expression::In(subject, list) => {
            let Expression::Constant(list) = &**list else { return None };
            let Datum::List(items) = list.datum() else { return None };
            items.iter().map(|item| name(subject, text(Datum::read(item))?)).collect::<Option<_>>()?
        }
        Expression::Text(subject, TextTest::StartsWith, start) if part == IdPart::Prefix => {
            let (Expression::Id, Expression::Constant(start)) = (&**subject, &**start) else { return None };
            vec![text(start.datum())?.split_once(':')?.0]
        }
        _ => return None,
    };
    names.sort_unstable();
    names.dedup();
    (1..=GROUPS_COUNT_MAX).contains(&names.len()).then_some(names)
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
        // The time and the text of an instant have different keys.
        Expression::Compare(one, _, other) if one.ordered_text().or(other.ordered_text()).is_some() => None,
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

    fn selection(text: Option<&str>) -> Selection {
        let parse = |text| Filter::parse(text, Variables { names: &Map::new(), now_ms: 0 }).unwrap();
        Selection { collection: "c".to_owned(), filter: text.map(parse) }
    }

    #[test]
    fn queries_by_prefix_or_id_are_candidates_only_for_their_ids() {
        let texts = [
            "prefix == 'a'",
            "prefix in ['a', 'b', 'a']",
            "doc.open == true && 'b' == prefix",
            "id == 'a:1'",
            "prefix == 'a' && id in ['a:1', 'a:2']",
            "id.startsWith('b:2')",
            "prefix == 'c' || id == 'a:2' || id.startsWith('c:')",
            "id.startsWith('a')",
            "prefix == 'c' || doc.open",
        ];
        let mut queries = LiveQueries::default();
        (0..).zip(texts).for_each(|(number, text)| queries.insert(number, selection(Some(text))));
        let closed = json!({"open": false});
        for (id, before, expected) in [
            ("a:1", Moment::Absent, vec![0, 1, 3, 4, 6, 7, 8]),
            ("b:1", Moment::Absent, vec![1, 5, 7, 8]),
            ("b", Moment::Unknown, vec![1, 2, 5, 7, 8]),
            ("c:1", Moment::Absent, vec![6, 7, 8]),
            ("d:1", Moment::Unknown, vec![7, 8]),
        ] {
            let (doc, mut found) = (DocId::new("c", id).unwrap(), Vec::new());
            queries.for_each_candidate(&doc, before, Moment::Content(&closed), &mut |number, _| {
                found.push(number)
            });
            found.sort_unstable();
            assert_eq!(found, expected, "{id}");
        }
        (0..).zip(texts).for_each(|(number, text)| queries.remove(number, &selection(Some(text))));
        assert!(queries.0.is_empty());
    }

    #[test]
    fn unknown_content_of_a_foreign_id_concerns_no_query() {
        let (doc, after) = (DocId::new("c", "b:1").unwrap(), json!({}));
        let action =
            |text| selection(Some(text)).action(&doc, Moment::Unknown, Moment::Content(&after), &|| true);
        assert_eq!(action("id.startsWith('a') && doc.open"), Some(None));
        assert_eq!(action("id.startsWith('b') && doc.open"), Some(Some(LiveAction::Leave)));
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
            queries.insert(number, selection(Some(text)));
        }
        queries.insert(5, selection(None));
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
            queries.remove(number, &selection(texts.get(number as usize).copied()));
        }
        assert!(!queries.has("c") && queries.0.is_empty());
    }
}
