//! Turns conditions into the [keys](KeyRanges) of one field, of which each matching document has at least one.
//!
//! A field has exactly one *own* key, that of its value. So `&&`, `||` and `!` of conditions on the value are the intersection,
//! the union and the complement of sets. A list or an object also has *inner* keys, those of its elements. Two conditions can hold
//! for different elements, so inner keys have only unions, and `&&` takes the set of its most selective part.

use std::collections::BTreeSet;

use super::super::datum::{Datum, Number};
use super::super::expression::{Comparison, Expression, TextTest};
use super::super::key;
use super::super::macros::{Macro, MacroKind};
use super::super::path::{FieldPath, PathStep};
use super::key_ranges::KeyRanges;
use super::{
    Precision, RANGES_COUNT_MAX, RANK_OF_BOUNDS, RANK_OF_EXCLUSION, RANK_OF_MEMBER, RANK_OF_VALUES, compared,
    constant,
};
use crate::limits::INDEX_TEXT_BYTES_MAX;

/// Most work for one field, in conditions and values. Further conditions narrow nothing.
pub(super) const FIELD_STEPS_COUNT_MAX: usize = 16 * 1024;

/// What conditions say about the keys of a field.
#[derive(Debug)]
pub(super) struct Narrowed {
    pub(super) keys: KeyRanges,
    /// The positions of the conditions that were used.
    pub(super) used: BTreeSet<usize>,
    pub(super) precision: Precision,
    /// What the field adds to the rank of a route.
    pub(super) rank: usize,
    /// See [`Route::is_broad`](super::Route::is_broad).
    pub(super) is_broad: bool,
}

impl Narrowed {
    fn new(keys: KeyRanges, precision: Precision, is_broad: bool) -> Self {
        let rank = match keys.has(key::MISSING) || keys.has(key::OTHER) {
            true => RANK_OF_EXCLUSION,
            false if keys.is_list() => RANK_OF_VALUES,
            false => RANK_OF_BOUNDS,
        };
        Self { keys, used: BTreeSet::new(), precision, rank, is_broad: is_broad || rank == RANK_OF_EXCLUSION }
    }

    fn at_most(self, precision: Precision) -> Self {
        Self { precision: self.precision.min(precision), ..self }
    }

    /// Returns the keys for `&&` of this many conditions, as one condition.
    fn for_all(self, count: usize) -> Self {
        if self.used.len() == count { self } else { self.at_most(Precision::Loose) }
    }

    /// Returns the keys for `||`; `None` if a part has none.
    fn union(parts: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        let parts: Vec<_> = parts.collect::<Option<_>>()?;
        Some(Self {
            used: BTreeSet::new(),
            precision: parts.iter().map(|part| part.precision).fold(Precision::Exact, Precision::min),
            rank: parts.iter().map(|part| part.rank).fold(RANK_OF_VALUES, usize::min),
            is_broad: parts.iter().any(|part| part.is_broad),
            keys: KeyRanges::union(parts.into_iter().map(|part| part.keys)),
        })
    }
}

/// Returns the most selective set of own or inner keys; `None` if the conditions say nothing about the field.
pub(super) fn keys(path: &FieldPath, conditions: &[&Expression]) -> Option<Narrowed> {
    KeyFinder::new().best(IndexedField { variable: None, steps: &path.0 }, conditions)
}

/// Returns the own keys that the field can have.
pub(super) fn own_keys(path: &FieldPath, conditions: &[&Expression]) -> Option<Narrowed> {
    KeyFinder::new().own_of_all(IndexedField { variable: None, steps: &path.0 }, conditions, true)
}

/// The field of an index, or the rest of its path within a macro.
#[derive(Clone, Copy)]
struct IndexedField<'p> {
    /// The position of the variable at which the steps begin; `None` for the document.
    variable: Option<usize>,
    steps: &'p [PathStep],
}

/// The own keys for which a comparison is true. It is false for all others.
#[derive(Default)]
struct TrueKeys {
    always: KeyRanges,
    /// The keys that stand for several values, of which only some pass: long texts, lists and objects.
    sometimes: KeyRanges,
}

impl TrueKeys {
    fn equal_to<'a>(values: impl IntoIterator<Item = Datum<'a>>) -> Self {
        let (always, sometimes) =
            values.into_iter().partition(|value| key::is_distinct(*value) && !is_truncated(*value));
        let set =
            |values: Vec<_>| KeyRanges::new(values.into_iter().map(key::indexed).map(key::starting_with));
        Self { always: set(always), sometimes: set(sometimes) }
    }

    fn unequal_to(values: Vec<Datum<'_>>) -> Self {
        let excluded = Self::equal_to(values.iter().copied().chain([Datum::Missing]));
        Self { always: excluded.possible().complement(), ..Self::equal_to(values) }
    }

    /// Returns the keys for `<`, `<=`, `>` or `>=` with limits of different types.
    fn beyond(comparison: Comparison, limits: &[Datum<'_>]) -> Self {
        let ranges = limits.iter().map(|limit| {
            let (kind, own) =
                (key::starting_with(vec![key::kind(*limit)]), key::starting_with(key::indexed(*limit)));
            match comparison {
                Comparison::LessOrEqual if !is_truncated(*limit) => kind.start..own.end,
                Comparison::GreaterOrEqual if !is_truncated(*limit) => own.start..kind.end,
                Comparison::Less | Comparison::LessOrEqual => kind.start..own.start,
                _ => own.end..kind.end,
            }
        });
        Self { always: KeyRanges::new(ranges), ..Self::equal_to(limits.iter().copied()) }
    }

    fn starting_with(start: &str) -> Self {
        if is_truncated(Datum::Text(start)) {
            return Self::equal_to([Datum::Text(start)]);
        }
        let mut bytes = Vec::new();
        key::put_text_start(start, INDEX_TEXT_BYTES_MAX, &mut bytes);
        Self { always: KeyRanges::new([key::starting_with(bytes)]), ..Self::default() }
    }

    fn possible(self) -> KeyRanges {
        KeyRanges::union([self.always, self.sometimes])
    }
}

/// Returns whether longer texts have the same key in an index.
fn is_truncated(value: Datum<'_>) -> bool {
    matches!(value, Datum::Text(text) if text.len() >= INDEX_TEXT_BYTES_MAX)
}

struct KeyFinder<'a> {
    /// The variables of the macros around a condition, the innermost last. Those of constant lists have a value.
    variables: Vec<Option<Datum<'a>>>,
    steps_left: usize,
}

impl<'a> KeyFinder<'a> {
    fn new() -> Self {
        Self { variables: Vec::new(), steps_left: FIELD_STEPS_COUNT_MAX }
    }

    fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps_left = self.steps_left.checked_sub(steps)?;
        Some(())
    }

    fn best(&mut self, field: IndexedField<'_>, conditions: &[&'a Expression]) -> Option<Narrowed> {
        let mut best = self.own_of_all(field, conditions, true);
        for (number, condition) in conditions.iter().enumerate() {
            let rank = best.as_ref().map_or(0, |best| best.rank);
            if rank == RANK_OF_VALUES {
                break;
            }
            if let Some(inner) = self.inner(field, condition).filter(|inner| inner.rank > rank) {
                // The field 'x' has the same key as the list ['x'], and a macro can exceed its budget.
                best = Some(Narrowed { used: BTreeSet::from([number]), ..inner.at_most(Precision::Close) });
            }
        }
        best
    }

    /// Returns the own keys for which all conditions can have this result.
    fn own_of_all(
        &mut self,
        field: IndexedField<'_>,
        conditions: &[&'a Expression],
        result: bool,
    ) -> Option<Narrowed> {
        let numbered = conditions.iter().enumerate();
        let (used, parts): (_, Vec<_>) =
            numbered.filter_map(|(number, part)| Some((number, self.own(field, part, result)?))).unzip();
        let precision = parts.iter().map(|part| part.precision).min()?;
        let is_broad = parts.iter().all(|part| part.is_broad);
        let keys = KeyRanges::intersection(parts.into_iter().map(|part| part.keys).collect());
        Some(Narrowed { used, ..Narrowed::new(keys, precision, is_broad) })
    }

    /// Returns the own keys for which a condition can have this result. An error is neither result.
    fn own(&mut self, field: IndexedField<'_>, condition: &'a Expression, result: bool) -> Option<Narrowed> {
        self.spend(1)?;
        match (condition, result) {
            (Expression::Not(value), true) if self.is(field, value) => {
                let zero = Datum::Number(Number::Int(0));
                let empty = [
                    Datum::Missing,
                    Datum::Null,
                    Datum::Bool(false),
                    zero,
                    Datum::Text(""),
                    Datum::List(&[]),
                ];
                Some(Narrowed::new(TrueKeys::equal_to(empty).possible(), Precision::Exact, true))
            }
            (Expression::Not(part), _) => self.own(field, part, !result),
            (Expression::All(parts), true) | (Expression::Any(parts), false) => {
                Some(self.own_of_all(field, &Vec::from_iter(parts), result)?.for_all(parts.len()))
            }
            (Expression::All(parts) | Expression::Any(parts), _) => {
                Narrowed::union(parts.iter().map(|part| self.own(field, part, result)))
            }
            _ if self.is(field, condition) => {
                let keys = TrueKeys::equal_to([Datum::Bool(true)]).always;
                Some(match result {
                    true => Narrowed::new(keys, Precision::Exact, true),
                    // Only the evaluation knows which of the other values are errors.
                    false => Narrowed::new(keys.complement(), Precision::Close, true),
                })
            }
            _ => {
                let keys = self.comparison(field, condition)?;
                let precision =
                    if keys.sometimes.ranges().is_empty() { Precision::Exact } else { Precision::Close };
                Some(Narrowed::new(
                    if result { keys.possible() } else { keys.always.complement() },
                    precision,
                    false,
                ))
            }
        }
    }

    fn comparison(&mut self, field: IndexedField<'_>, condition: &'a Expression) -> Option<TrueKeys> {
        let present = || TrueKeys { always: KeyRanges::new([key::present()]), ..TrueKeys::default() };
        match condition {
            Expression::Has(path) => (field.variable.is_none() && path.0 == field.steps).then(present),
            Expression::IsPresent(value) => self.is(field, value).then(present),
            Expression::In(value, list) if self.is(field, value) => {
                Some(TrueKeys::equal_to(self.items(list)?))
            }
            Expression::Text(text, TextTest::StartsWith, start) if self.is(field, text) => {
                match self.value(start)? {
                    Datum::Text(start) => Some(TrueKeys::starting_with(start)),
                    _ => None,
                }
            }
            _ => Some(match compared(condition, |value| self.is(field, value))? {
                (Comparison::Equal, other) => TrueKeys::equal_to(self.equal_values(other)?),
                (Comparison::Unequal, other) => TrueKeys::unequal_to(self.equal_values(other)?),
                (comparison, other) => {
                    // Null has a key, but no order.
                    let limit = self
                        .value(other)
                        .filter(|limit| key::is_distinct(*limit) && !matches!(limit, Datum::Null))?;
                    TrueKeys::beyond(
                        comparison,
                        &Vec::from_iter([limit].into_iter().chain(other.ordered_text())),
                    )
                }
            }),
        }
    }

    /// Returns the keys for a condition that looks into the field, or into a list on its path.
    fn inner(&mut self, field: IndexedField<'_>, condition: &'a Expression) -> Option<Narrowed> {
        self.spend(1)?;
        let found = match condition {
            Expression::All(parts) => {
                self.best(field, &Vec::from_iter(parts)).map(|best| best.for_all(parts.len()))
            }
            Expression::Any(parts) => Narrowed::union(parts.iter().map(|part| self.best(field, &[part]))),
            Expression::In(element, whole) => self.containing(field, element, whole),
            Expression::Macro(call) if matches!(call.kind, MacroKind::Exists | MacroKind::ExistsOne) => {
                self.exists(field, call).map(|found| Narrowed { is_broad: true, ..found })
            }
            _ => None,
        };
        found.or_else(|| self.member(field, condition))
    }

    /// Returns the keys for `'x' in doc.tags` and `'x' in doc.lines.map(l, l.sku)`.
    fn containing(
        &mut self,
        field: IndexedField<'_>,
        element: &'a Expression,
        whole: &'a Expression,
    ) -> Option<Narrowed> {
        let values = self.equal_values(element)?;
        let keys =
            |is_broad| Narrowed::new(TrueKeys::equal_to(values).possible(), Precision::Close, is_broad);
        let Expression::Macro(call) = whole else { return self.is(field, whole).then(|| keys(false)) };
        let MacroKind::Map(result) = &call.kind else { return None };
        self.in_elements(field, &call.range, |this, rest| this.is(rest, result).then(|| keys(true)))
    }

    fn exists(&mut self, field: IndexedField<'_>, call: &'a Macro) -> Option<Narrowed> {
        if let Some(items) = self.items(&call.range) {
            let each = |item| self.with_variable(Some(item), |this| this.best(field, &[&call.condition]));
            return Narrowed::union(items.into_iter().map(each));
        }
        self.in_elements(field, &call.range, |this, rest| match rest.steps {
            // An index has no inner keys of the elements themselves.
            [] => this.own(rest, &call.condition, true),
            _ => this.best(rest, &[&call.condition]),
        })
    }

    /// Returns the keys that `find` demands of one element of a list, if that list is the field or lies on its path.
    fn in_elements(
        &mut self,
        field: IndexedField<'_>,
        list: &Expression,
        find: impl FnOnce(&mut Self, IndexedField<'_>) -> Option<Narrowed>,
    ) -> Option<Narrowed> {
        let steps = field.steps.strip_prefix(self.steps(field, list)?)?;
        let rest = IndexedField { variable: Some(self.variables.len()), steps };
        let found = self.with_variable(None, |this| find(this, rest))?;
        match steps {
            [] => Some(found),
            // An element that lacks the field has no key.
            [PathStep::Key(_), ..] if !found.keys.has(key::MISSING) => Some(match field.variable {
                None => Narrowed { keys: found.keys.nested(), ..found },
                Some(_) => found,
            }),
            _ => None,
        }
    }

    /// Returns the key of a member without which a condition cannot hold: `'anna'` for `doc.members['anna'] == 'editor'`.
    fn member(&self, field: IndexedField<'_>, condition: &Expression) -> Option<Narrowed> {
        let below = |value| self.steps(field, value)?.strip_prefix(field.steps);
        let steps = match condition {
            // Nearly all documents have the same members.
            _ if field.steps.is_empty() => None,
            Expression::Has(path) if field.variable.is_none() => path.0.strip_prefix(field.steps),
            Expression::Compare(one, _, other) | Expression::In(one, other) => {
                below(one).or_else(|| below(other))
            }
            value => below(value),
        };
        // A tagged value, such as {"$counter": 1}, has no inner keys.
        let PathStep::Key(name) = steps?.first()? else { return None };
        let keys = (!name.starts_with('$')).then(|| TrueKeys::equal_to([Datum::Text(name)]).possible())?;
        Some(Narrowed { rank: RANK_OF_MEMBER, ..Narrowed::new(keys, Precision::Loose, true) })
    }

    fn with_variable<T>(&mut self, value: Option<Datum<'a>>, work: impl FnOnce(&mut Self) -> T) -> T {
        self.variables.push(value);
        let result = work(self);
        self.variables.pop();
        result
    }

    /// Returns whether a value is the field.
    fn is(&self, field: IndexedField<'_>, value: &Expression) -> bool {
        match (value, field.steps) {
            (Expression::Convert(text, conversion), [steps @ .., last])
                if conversion.step().as_ref() == Some(last) =>
            {
                self.steps(field, text) == Some(steps)
            }
            _ => self.steps(field, value) == Some(field.steps),
        }
    }

    /// Returns the path of a value, if it begins where that of the field does.
    fn steps<'e>(&self, field: IndexedField<'_>, value: &'e Expression) -> Option<&'e [PathStep]> {
        match value {
            Expression::Path(path) if field.variable.is_none() => Some(&path.0),
            Expression::Variable(outward, _) if field.variable? + outward + 1 == self.variables.len() => {
                Some(&[])
            }
            Expression::Field(whole, path) if self.steps(field, whole)?.is_empty() => Some(&path.0),
            _ => None,
        }
    }

    /// Returns a value that is the same for all documents, and that a field can have.
    fn value(&self, value: &'a Expression) -> Option<Datum<'a>> {
        let value = match value {
            Expression::Variable(outward, _) => *self.variables.iter().rev().nth(*outward)?,
            _ => constant(value),
        };
        value.filter(|value| key::is_distinct(*value) || matches!(value, Datum::List(_) | Datum::Object(_)))
    }

    /// Returns the values that equal a constant. The input of a user has two.
    fn equal_values(&self, value: &'a Expression) -> Option<Vec<Datum<'a>>> {
        Some([self.value(value)?].into_iter().chain(value.input_text()).collect())
    }

    /// Returns the elements of a constant list.
    fn items(&mut self, list: &'a Expression) -> Option<Vec<Datum<'a>>> {
        match self.value(list)? {
            Datum::List(items) if items.len() <= RANGES_COUNT_MAX => {
                self.spend(items.len())?;
                Some(items.iter().map(Datum::read).collect())
            }
            _ => None,
        }
    }
}
