//! The fields of an expression that no examined document has had, and which of them are probably misspelled.
//!
//! A field is *optional* if the expression itself allows for its absence, as `!has(doc.closed)` does. Such a field counts as
//! misspelled only if it resembles a known name. Any other field does unless the [vocabulary](super::vocabulary) has it.

use serde_json::Value;

use super::expression::Expression;
use super::macros::path_through;
use super::path::{FieldPath, PathStep};
use super::vocabulary::{Vocabulary, is_similar_in};

/// Most fields of an expression that are looked for. Each costs a step for each document, until one has it.
const FIELDS_COUNT_MAX: usize = 16;

#[derive(Debug, Clone, Default)]
pub(super) struct UnseenFields(Vec<UnseenField>);

#[derive(Debug, Clone)]
struct UnseenField {
    path: FieldPath,
    /// Whether the field is read through lists.
    in_lists: bool,
    is_optional: bool,
    /// Whether each list on the way to the field was empty; `None` until a document has such a list.
    has_only_empty_lists: Option<bool>,
    /// Whether a document has a field with nearly this name.
    has_similar: bool,
}

impl UnseenField {
    fn may_be_absent(&self) -> bool {
        self.is_optional || self.has_only_empty_lists == Some(true)
    }

    fn is_misspelled(&self, vocabulary: &Vocabulary<'_>) -> bool {
        !vocabulary.has(&self.path)
            && (!self.may_be_absent() || self.has_similar || vocabulary.has_similar(&self.path))
    }
}

impl UnseenFields {
    /// `in_lists`: whether the expression is read through lists, if it is only a field.
    pub(super) fn new(expression: &Expression, in_lists: bool) -> Self {
        let mut fields = Self::default();
        fields.add_all(expression, in_lists, false, &[]);
        fields
    }

    /// `lists` are those of the macros around the expression.
    fn add_all(
        &mut self,
        expression: &Expression,
        in_lists: bool,
        is_optional: bool,
        lists: &[Option<FieldPath>],
    ) {
        match expression {
            Expression::Path(path) => self.add(path.unconverted(), in_lists, is_optional),
            Expression::Has(path) => self.add(path.unconverted(), in_lists, true),
            Expression::Field(..) => {
                if let Some(path) = path_through(lists, expression).filter(FieldPath::has_only_keys) {
                    self.add(path, true, is_optional);
                }
            }
            _ => {}
        }
        expression.all_parts(&mut |part| {
            let is_optional = is_optional
                || match expression {
                    Expression::Not(_) | Expression::IsPresent(_) => true,
                    Expression::If(parts) => std::ptr::eq(part, &parts[0]),
                    _ => false,
                };
            match expression {
                Expression::Macro(call) if !std::ptr::eq(part, &call.range) => {
                    let lists = [lists, &[path_through(lists, &call.range)]].concat();
                    self.add_all(part, false, is_optional, &lists);
                }
                _ => self.add_all(part, matches!(expression, Expression::Search(..)), is_optional, lists),
            }
            self.0.len() < FIELDS_COUNT_MAX
        });
    }

    fn add(&mut self, path: FieldPath, in_lists: bool, mut is_optional: bool) {
        // A list can be too short for a position, but it must exist.
        if let Some(depth) = path.0.iter().position(|step| matches!(step, PathStep::Index(_))) {
            self.add(FieldPath(path.0[..depth].to_vec()), in_lists, is_optional);
            is_optional = true;
        }
        match self.0.iter_mut().find(|known| known.path == path) {
            Some(known) => known.is_optional |= is_optional,
            None => self.0.push(UnseenField {
                path,
                in_lists,
                is_optional,
                has_only_empty_lists: None,
                has_similar: false,
            }),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes a field for spelled correctly.
    pub(super) fn trust(&mut self, path: &FieldPath) {
        self.0.retain(|unseen| !path.0.starts_with(&unseen.path.0) && !unseen.path.0.starts_with(&path.0));
    }

    /// Looks for the fields in a further document, of which only the parts that the expression reads are needed.
    pub(super) fn examine(&mut self, document: &Value) {
        self.0.retain_mut(|UnseenField { path, in_lists, has_only_empty_lists, .. }| {
            let mut is_found = path.is_in(document);
            match (*in_lists, path.steps_to_list(document)) {
                (_, None) => {}
                // The elements were not read, and a hint names the list.
                (false, Some(_)) => is_found = true,
                (true, Some(taken)) => {
                    path.for_each(document, &mut |_, _| is_found = true);
                    if *has_only_empty_lists != Some(false) {
                        let list = FieldPath(path.0[..taken].to_vec()).value(document);
                        *has_only_empty_lists = list.and_then(Value::as_array).map(Vec::is_empty);
                    }
                }
            }
            !is_found
        });
    }

    /// Returns whether [`UnseenFields::compare_names`] could change the result.
    pub(super) fn wants_names(&self, vocabulary: &Vocabulary<'_>) -> bool {
        self.0.iter().any(|unseen| unseen.may_be_absent() && !vocabulary.has(&unseen.path))
    }

    /// Looks for similar names in a whole document.
    pub(super) fn compare_names(&mut self, document: &Value) {
        self.0.iter_mut().for_each(|unseen| unseen.has_similar |= is_similar_in(&unseen.path, document));
    }

    pub(super) fn misspelled(&self, vocabulary: &Vocabulary<'_>) -> Vec<&FieldPath> {
        let (suspect, correct): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|unseen| unseen.is_misspelled(vocabulary));
        // While no document has `doc.a`, nothing tells whether `doc.a.b` is right.
        let is_within_correct =
            |path: &FieldPath| correct.iter().any(|outer| path.0.starts_with(&outer.path.0));
        suspect.into_iter().map(|unseen| &unseen.path).filter(|path| !is_within_correct(path)).collect()
    }
}
