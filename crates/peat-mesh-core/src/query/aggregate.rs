//! Counts, sums, averages and extremes, for all documents or for groups of them.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde_json::{Map, Value};

use super::datum::{Datum, Number};
use super::find::MayContinue;
use super::group::{GroupKey, first_comma, result_value};
use super::path::{FieldPath, Needs};
use super::{Explanation, ExpressionError, GROUPS_COUNT_MAX, QueryError, Selection, key, parse_key};
use crate::limits::AGGREGATES_COUNT_MAX;
use crate::store::{MemoryClaim, Store};

/// Most memory for the values of all groups, in bytes.
const GROUPS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Estimated memory of a group without its key and values, in bytes.
const GROUP_BYTES: usize = 1024;

/// What to compute, and for which groups.
#[derive(Debug, Clone)]
pub struct Aggregation {
    /// The name in the result, and the function.
    values: Vec<(String, Function)>,
    groups: Vec<(String, GroupKey)>,
    /// Positions in a row of the result, which has the groups and then the values, and whether the order is descending.
    order: Vec<(usize, bool)>,
}

#[derive(Debug, Clone, PartialEq)]
enum Function {
    Count,
    Sum(FieldPath),
    Average(FieldPath),
    Least(FieldPath),
    Greatest(FieldPath),
}

impl Aggregation {
    /// Parses functions such as `count,sum(doc.runways),max(doc.elevation_ft)`, and what to group by, such as
    /// `doc.country,prefix,day(doc.at, 'Europe/Berlin')`.
    ///
    /// # Errors
    /// When a function is unknown, or a field is not valid.
    pub fn parse(functions: &str, groups: Option<&str>) -> Result<Self, ExpressionError> {
        let values = parse_parts(functions, &|text| {
            let usage = "count, sum(doc.x), avg(doc.x), min(doc.x) or max(doc.x)";
            let function =
                Function::parse(text).ok_or_else(|| format!("expected {usage}, found {text:?}"))?;
            Ok((text.to_owned(), function))
        })?;
        let groups =
            groups.map(|groups| parse_parts(groups, &|text| Ok((text.to_owned(), GroupKey::parse(text)?))));
        Ok(Self { values, groups: groups.transpose()?.unwrap_or_default(), order: Vec::new() })
    }

    /// Orders the groups by some of their functions and fields, such as `-count,doc.country`. A minus sign reverses the order.
    ///
    /// # Errors
    /// When a part is not among the functions and fields.
    pub fn ordered(self, text: &str) -> Result<Self, ExpressionError> {
        let order = parse_parts(text, &|part| {
            let (is_descending, name) = part.strip_prefix('-').map_or((false, part), |name| (true, name));
            let (group, function) = (GroupKey::parse(name).ok(), Function::parse(name));
            let groups = self.groups.iter().map(|(_, other)| group.as_ref() == Some(other));
            let values = self.values.iter().map(|(_, other)| function.as_ref() == Some(other));
            let column = groups.chain(values).position(|is_named| is_named);
            let reason =
                || format!("expected a part of aggregate or group, as in order=-count, found {name:?}");
            Ok((column.ok_or_else(reason)?, is_descending))
        })?;
        Ok(Self { order, ..self })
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
        if self.groups.is_empty()
            && self.values.iter().all(|(_, function)| matches!(function, Function::Count))
        {
            let (count, explanation) = selection.count(store, may_continue)?;
            let counts = self.values.iter().map(|(name, _)| (name.clone(), count.into()));
            return Ok(Aggregates {
                groups: vec![Value::Object(counts.collect())],
                explanation,
                is_empty: count == 0,
            });
        }
        let mut needs = Needs::default();
        let paths = self.values.iter().filter_map(|(_, function)| function.path());
        paths.for_each(|path| needs.add_through_lists(path));
        self.groups.iter().filter_map(|(_, group)| group.path()).for_each(|path| needs.add(path));

        let mut groups: BTreeMap<Vec<u8>, AggregateGroup> = BTreeMap::new();
        if self.groups.is_empty() {
            groups.insert(Vec::new(), AggregateGroup::new(self, "", &Value::Null));
        }
        let (mut bytes, mut is_full, mut is_empty) = (0, false, true);
        let (mut claimed_bytes, mut claimed) = (0, Ok(()));
        let explanation = selection.visit(store, None, needs, may_continue, &mut |stored, document| {
            is_empty = false;
            let (id, mut group_key) = (stored.doc.key(), Vec::new());
            self.groups.iter().for_each(|(_, group)| group.put_key(id, document, &mut group_key));
            if !groups.contains_key(&group_key) {
                bytes += 2 * group_key.len();
                is_full = groups.len() == GROUPS_COUNT_MAX;
            }
            if is_full || bytes > GROUPS_BYTES_MAX {
                is_full = true;
                return ControlFlow::Break(());
            }
            let group = groups.entry(group_key).or_insert_with(|| AggregateGroup::new(self, id, document));
            for ((_, function), total) in self.values.iter().zip(&mut group.totals) {
                let before = total.weight_bytes();
                function.add(document, total);
                bytes = bytes + total.weight_bytes() - before;
            }
            let needed_bytes = bytes + groups.len() * GROUP_BYTES;
            if needed_bytes > claimed_bytes {
                claimed = store.claim(MemoryClaim::Kept(needed_bytes - claimed_bytes));
                claimed_bytes = needed_bytes;
            }
            if claimed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        claimed?;
        if is_full {
            return Err(QueryError::TooManyGroups);
        }
        let mut rows: Vec<_> = groups.into_values().map(|group| group.into_row(self)).collect();
        rows.sort_by(|one, other| {
            let mut orders =
                self.order.iter().map(|(at, descends)| compare(&one[*at], &other[*at], *descends));
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
        Ok(Aggregates {
            groups: rows.into_iter().map(|row| self.to_json(row)).collect(),
            is_empty,
            explanation,
        })
    }

    fn to_json(&self, row: Vec<Value>) -> Value {
        let mut cells = row.into_iter();
        let groups = self.groups.iter().zip(&mut cells);
        let mut json: Map<_, _> =
            groups.map(|((name, group), value)| (name.clone(), group.print(value))).collect();
        json.extend(self.values.iter().map(|(name, _)| name.clone()).zip(cells));
        Value::Object(json)
    }
}

/// The result of an [`Aggregation`].
#[derive(Debug, Clone)]
pub struct Aggregates {
    /// An object for each group.
    pub groups: Vec<Value>,
    /// Whether no document has matched.
    pub is_empty: bool,
    /// How the query was answered.
    pub explanation: Explanation,
}

/// Parses the parts between commas. A comma within parentheses or quotes belongs to its part.
fn parse_parts<T>(text: &str, parse: &dyn Fn(&str) -> Result<T, String>) -> Result<Vec<T>, ExpressionError> {
    let (mut all, mut start) = (Vec::new(), 0);
    loop {
        let rest = &text[start..];
        let comma = first_comma(rest);
        let parsed = match all.len() {
            AGGREGATES_COUNT_MAX => Err(format!("expected up to {AGGREGATES_COUNT_MAX} parts")),
            _ => parse(rest[..comma.unwrap_or(rest.len())].trim()),
        };
        all.push(parsed.map_err(|reason| ExpressionError::at(text, start, reason))?);
        let Some(comma) = comma else { return Ok(all) };
        start += comma + 1;
    }
}

/// Orders two values of the result like the fields of documents. Null is last in both directions.
fn compare(one: &Value, other: &Value, is_descending: bool) -> Ordering {
    let (left, right) = (Datum::read(one), Datum::read(other));
    let order = left.compare(right).unwrap_or_else(|| key::kind(left).cmp(&key::kind(right)));
    one.is_null().cmp(&other.is_null()).then(if is_descending { order.reverse() } else { order })
}

impl Function {
    fn parse(text: &str) -> Option<Self> {
        if text == "count" {
            return Some(Self::Count);
        }
        let (name, path) = text.strip_suffix(')')?.split_once('(')?;
        let path = parse_key(path).ok()?;
        Some(match name {
            "sum" => Self::Sum(path),
            "avg" => Self::Average(path),
            "min" => Self::Least(path),
            "max" => Self::Greatest(path),
            _ => return None,
        })
    }

    fn path(&self) -> Option<&FieldPath> {
        match self {
            Self::Count => None,
            Self::Sum(path) | Self::Average(path) | Self::Least(path) | Self::Greatest(path) => Some(path),
        }
    }

    fn add(&self, document: &Value, total: &mut Total) {
        let Some(path) = self.path() else {
            total.count += 1;
            return;
        };
        path.for_each(document, &mut |datum, stored| self.add_value(datum, stored, total));
    }

    fn add_value(&self, datum: Datum<'_>, stored: &Value, total: &mut Total) {
        match (self, datum) {
            (Self::Sum(_) | Self::Average(_), Datum::Number(number)) => {
                total.count += 1;
                total.sum = match (total.sum, number) {
                    (Number::Int(sum), Number::Int(number)) => Number::Int(sum.saturating_add(number)),
                    (sum, number) => Number::Float(sum.as_f64() + number.as_f64()),
                };
            }
            (Self::Least(_) | Self::Greatest(_), datum)
                if key::is_distinct(datum) && !matches!(datum, Datum::Null) =>
            {
                let mut bytes = Vec::new();
                key::put(datum, usize::MAX, &mut bytes);
                let is_better = |(best, _): &(Vec<u8>, Value)| match self {
                    Self::Least(_) => bytes < *best,
                    _ => bytes > *best,
                };
                if total.extreme.as_ref().is_none_or(is_better) {
                    total.extreme = Some((bytes, result_value(datum, stored)));
                }
            }
            _ => {}
        }
    }

    fn result(&self, total: Total) -> Value {
        match self {
            Self::Count => total.count.into(),
            Self::Sum(_) => total.sum.to_json(),
            Self::Average(_) if total.count == 0 => Value::Null,
            Self::Average(_) => (total.sum.as_f64() / total.count as f64).into(),
            Self::Least(_) | Self::Greatest(_) => total.extreme.map_or(Value::Null, |(_, value)| value),
        }
    }
}

#[derive(Debug)]
struct Total {
    count: u64,
    sum: Number,
    /// The key and the value of the least or greatest value.
    extreme: Option<(Vec<u8>, Value)>,
}

impl Total {
    /// Returns the memory that the total uses in addition to its own size, in bytes.
    fn weight_bytes(&self) -> usize {
        self.extreme.as_ref().map_or(0, |(key, _)| 2 * key.len())
    }
}

#[derive(Debug)]
struct AggregateGroup {
    values: Vec<Value>,
    totals: Vec<Total>,
}

impl AggregateGroup {
    fn new(aggregation: &Aggregation, id: &str, document: &Value) -> Self {
        let value = |(_, group): &(String, GroupKey)| group.value(id, document);
        let total = |_| Total { count: 0, sum: Number::Int(0), extreme: None };
        Self {
            values: aggregation.groups.iter().map(value).collect(),
            totals: aggregation.values.iter().map(total).collect(),
        }
    }

    /// Returns the fields of the group, and then the results of the functions.
    fn into_row(self, aggregation: &Aggregation) -> Vec<Value> {
        let results =
            aggregation.values.iter().zip(self.totals).map(|((_, function), total)| function.result(total));
        self.values.into_iter().chain(results).collect()
    }
}
