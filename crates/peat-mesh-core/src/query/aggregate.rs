//! Counts, sums, averages and extremes, for all documents or for groups of them.

mod function;
mod indexed;
mod tally;

use std::cmp::Ordering;
use std::ops::ControlFlow;

use serde_json::{Map, Value};

use self::function::Function;
use self::tally::GroupTally;
use super::datum::Datum;
use super::expression::Purpose;
use super::find::MayContinue;
use super::group::GroupKey;
use super::observer::ObservedAnswer;
use super::parse::Parser;
use super::path::Needs;
use super::vocabulary::Vocabulary;
use super::{Explanation, ExpressionError, QueryError, Selection, Variables, key};
use crate::limits::AGGREGATES_COUNT_MAX;
use crate::store::Store;

/// What to compute, and for which groups.
#[derive(Debug, Clone)]
pub struct Aggregation {
    /// The name in the result, and the function.
    values: Vec<(String, Function)>,
    groups: Vec<GroupKey>,
    /// Positions in a row of the result, which has the groups and then the values, and whether the order is descending.
    order: Vec<(usize, bool)>,
}

impl Aggregation {
    /// Parses functions such as `count,sum(doc.qty * doc.price)`, what to group by, such as `doc.country,day(doc.at)`, and the
    /// parts of both by which to order the groups, such as `-count,doc.country`.
    ///
    /// # Errors
    /// When a function is unknown, an expression is not valid, or the order has another part.
    pub fn parse(
        functions: &str,
        groups: Option<&str>,
        order: Option<&str>,
        scope: Variables<'_>,
    ) -> Result<Self, ExpressionError> {
        let values = parse_parts(Some(functions), scope, |parser| {
            let at = parser.at();
            let usage = "count, sum(doc.x), avg(doc.x), min(doc.x) or max(doc.x)";
            let function = Function::parse(parser)?.ok_or_else(|| parser.unexpected(usage))?;
            Ok((parser.text_since(at), function))
        })?;
        let groups = parse_parts(groups, scope, |parser| parser.formula().map(GroupKey))?;
        let order = parse_parts(order, scope, |parser| {
            let (at, is_descending) = (parser.at(), parser.accept("-"));
            let column = match Function::parse(parser)? {
                Some(function) => {
                    values.iter().position(|(_, other)| *other == function).map(|at| groups.len() + at)
                }
                None => parser
                    .formula()
                    .ok()
                    .and_then(|formula| groups.iter().position(|group| group.0 == formula)),
            };
            let reason = || {
                format!(
                    "expected a part of aggregate or group, as in order=-count, found {:?}",
                    parser.text_since(at)
                )
            };
            Ok((column.ok_or_else(|| parser.error(at, reason()))?, is_descending))
        })?;
        Ok(Self { values, groups, order })
    }

    /// Returns an object for each group; without groups, a single object. Where the order leaves a choice, the groups are ordered
    /// by their fields.
    ///
    /// # Errors
    /// When the store fails, `may_continue` stops the query, or there are too many groups.
    pub fn run(
        &self,
        store: &dyn Store,
        selection: &Selection,
        may_continue: MayContinue<'_>,
    ) -> Result<Aggregates, QueryError> {
        let (tally, explanation) = match self.indexed(store, selection, may_continue)? {
            Some(found) => found,
            None => self.read_all(store, selection, may_continue)?,
        };
        let answer = ObservedAnswer {
            explanation: &explanation,
            is_first: true,
            is_whole: true,
            is_empty: tally.is_empty(),
            may_have_walked: false,
            page: &[],
        };
        let mut notes = selection.notes(store, &answer, may_continue);
        for note in tally.notes(&Vocabulary::new(store, &selection.collection)) {
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
        let mut rows = tally.into_rows();
        rows.sort_by(|one, other| {
            let mut orders =
                self.order.iter().map(|(at, descends)| compare(&one[*at], &other[*at], *descends));
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
        Ok(Aggregates { groups: rows.into_iter().map(|row| self.to_json(row)).collect(), notes, explanation })
    }

    /// Returns the parts of a document that the functions and groups read.
    fn needs(&self) -> Needs {
        let mut needs = Needs::default();
        for formula in self.values.iter().filter_map(|(_, function)| function.formula()) {
            match formula.path() {
                Some(path) => needs.add_through_lists(path),
                None => formula.expression.add_needs(&mut needs),
            }
        }
        self.groups.iter().for_each(|group| group.0.expression.add_needs(&mut needs));
        needs
    }

    fn read_all<'a>(
        &'a self,
        store: &'a dyn Store,
        selection: &Selection,
        may_continue: MayContinue<'_>,
    ) -> Result<(GroupTally<'a>, Explanation), QueryError> {
        let (mut tally, mut added) = (GroupTally::new(self, store), Ok(()));
        let explanation =
            selection.visit(store, None, self.needs(), may_continue, &mut |stored, document| {
                added = tally.add(stored.doc.key(), document, None).map(drop);
                if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        added.map(|()| (tally, explanation))
    }

    fn to_json(&self, row: Vec<Value>) -> Value {
        let mut cells = row.into_iter();
        let groups = self.groups.iter().zip(&mut cells);
        let mut json: Map<_, _> =
            groups.map(|(group, value)| (group.0.text.clone(), group.print(value))).collect();
        json.extend(self.values.iter().map(|(name, _)| name.clone()).zip(cells));
        json.sort_keys();
        Value::Object(json)
    }
}

/// The result of an [`Aggregation`].
#[derive(Debug, Clone)]
pub struct Aggregates {
    /// An object for each group.
    pub groups: Vec<Value>,
    /// What the functions and groups have left out, and the notes of a filter of [`Filter::observed_within`](super::Filter::observed_within).
    pub notes: Vec<String>,
    /// How the query was answered.
    pub explanation: Explanation,
}

fn parse_parts<T>(
    text: Option<&str>,
    scope: Variables<'_>,
    parse: impl Fn(&mut Parser<'_>) -> Result<T, ExpressionError>,
) -> Result<Vec<T>, ExpressionError> {
    let Some(text) = text else { return Ok(Vec::new()) };
    Parser::new(text, Purpose::Report, &scope)?.parts(AGGREGATES_COUNT_MAX, parse)
}

/// Orders two values of the result like the fields of documents. Null is last in both directions.
fn compare(one: &Value, other: &Value, is_descending: bool) -> Ordering {
    let (left, right) = (Datum::read(one), Datum::read(other));
    let order = left.compare(right).unwrap_or_else(|| key::kind(left).cmp(&key::kind(right)));
    one.is_null().cmp(&other.is_null()).then(if is_descending { order.reverse() } else { order })
}
