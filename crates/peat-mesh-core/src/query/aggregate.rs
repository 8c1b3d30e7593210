//! Counts, sums, averages and extremes, for all documents or for groups of them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde_json::{Map, Value};

use super::datum::{Datum, Number};
use super::find::MayContinue;
use super::path::{FieldPath, Needs};
use super::{Explanation, ExpressionError, GROUPS_COUNT_MAX, QueryError, Selection, key, parse_path};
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
    groups: Vec<(String, FieldPath)>,
}

#[derive(Debug, Clone)]
enum Function {
    Count,
    Sum(FieldPath),
    Average(FieldPath),
    Least(FieldPath),
    Greatest(FieldPath),
}

impl Aggregation {
    /// Parses functions such as `count,sum(doc.runways),max(doc.elevation_ft)`, and the fields to group by, such as
    /// `doc.country,doc.type`.
    ///
    /// # Errors
    /// When a function is unknown, or a field is not valid.
    pub fn parse(functions: &str, groups: Option<&str>) -> Result<Self, ExpressionError> {
        let mut aggregation = Self { values: Vec::new(), groups: Vec::new() };
        let each = |text: &str, add: &mut dyn FnMut(&str) -> Option<()>, usage: &str| {
            let mut at = 0;
            for part in text.split(',') {
                add(part.trim()).ok_or_else(|| {
                    ExpressionError::at(text, at, format!("expected {usage}, found {part:?}"))
                })?;
                at += part.len() + 1;
            }
            Ok(())
        };
        let mut add_function = |text: &str| {
            let function =
                Function::parse(text).filter(|_| aggregation.values.len() < AGGREGATES_COUNT_MAX)?;
            aggregation.values.push((text.to_owned(), function));
            Some(())
        };
        let usage = format!(
            "up to {AGGREGATES_COUNT_MAX} of count, sum(doc.x), avg(doc.x), min(doc.x) and max(doc.x)"
        );
        each(functions, &mut add_function, &usage)?;
        let mut add_group = |text: &str| {
            let path = parse_path(text).ok().filter(|_| aggregation.groups.len() < AGGREGATES_COUNT_MAX)?;
            aggregation.groups.push((text.to_owned(), path));
            Some(())
        };
        if let Some(groups) = groups {
            each(groups, &mut add_group, "fields, as in doc.country,doc.type")?;
        }
        Ok(aggregation)
    }

    /// Returns an object for each group, ordered by the values of the group; without groups, a single object.
    ///
    /// # Errors
    /// When the store fails, `may_continue` stops the query, or there are too many groups.
    pub fn run(
        &self,
        store: &dyn Store,
        selection: &Selection,
        may_continue: MayContinue<'_>,
    ) -> Result<(Vec<Value>, Explanation), QueryError> {
        let mut needs = Needs::default();
        let paths = self.values.iter().filter_map(|(_, function)| function.path());
        paths.chain(self.groups.iter().map(|(_, path)| path)).for_each(|path| needs.add(path));

        let mut groups: BTreeMap<Vec<u8>, AggregateGroup> = BTreeMap::new();
        if self.groups.is_empty() {
            groups.insert(Vec::new(), AggregateGroup::new(self, &Value::Null));
        }
        let (mut bytes, mut is_full) = (0, false);
        let (mut claimed_bytes, mut claimed) = (0, Ok(()));
        let explanation = selection.visit(store, None, needs, may_continue, &mut |_, document| {
            let mut group_key = Vec::new();
            for (_, path) in &self.groups {
                match path.find(document) {
                    Datum::Missing => key::put(Datum::Null, usize::MAX, &mut group_key),
                    datum if key::is_distinct(datum) => key::put(datum, usize::MAX, &mut group_key),
                    // A list or an object.
                    _ => group_key
                        .extend(path.value(document).map(Value::to_string).unwrap_or_default().bytes()),
                }
            }
            if !groups.contains_key(&group_key) {
                bytes += 2 * group_key.len();
                is_full = groups.len() == GROUPS_COUNT_MAX;
            }
            if is_full || bytes > GROUPS_BYTES_MAX {
                is_full = true;
                return ControlFlow::Break(());
            }
            let group = groups.entry(group_key).or_insert_with(|| AggregateGroup::new(self, document));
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
        Ok((groups.into_values().map(|group| group.into_json(self)).collect(), explanation))
    }
}

impl Function {
    fn parse(text: &str) -> Option<Self> {
        if text == "count" {
            return Some(Self::Count);
        }
        let (name, path) = text.strip_suffix(')')?.split_once('(')?;
        let path = parse_path(path).ok()?;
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
        let datum = path.find(document);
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
                    total.extreme = Some((bytes, path.value(document).cloned().unwrap_or_default()));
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
    fn new(aggregation: &Aggregation, document: &Value) -> Self {
        let value = |(_, path): &(String, FieldPath)| path.value(document).cloned().unwrap_or_default();
        let total = |_| Total { count: 0, sum: Number::Int(0), extreme: None };
        Self {
            values: aggregation.groups.iter().map(value).collect(),
            totals: aggregation.values.iter().map(total).collect(),
        }
    }

    fn into_json(self, aggregation: &Aggregation) -> Value {
        let names = aggregation.groups.iter().map(|(name, _)| name.clone());
        let mut json: Map<String, Value> = names.zip(self.values).collect();
        for ((name, function), total) in aggregation.values.iter().zip(self.totals) {
            json.insert(name.clone(), function.result(total));
        }
        Value::Object(json)
    }
}
