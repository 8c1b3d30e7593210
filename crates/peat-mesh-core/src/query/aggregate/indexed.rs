//! The aggregations that need only an index: counts, also by groups, and the least and greatest values.

use std::collections::BTreeSet;

use serde_json::Value;

use super::super::datum::Datum;
use super::super::{Explanation, FieldPath, MayContinue, QueryError, Selection};
use super::Aggregation;
use super::function::Function;
use super::tally::GroupTally;
use crate::store::{Direction, Store};

impl Aggregation {
    /// Returns the groups; `None` if the caller has to read all matches.
    pub(super) fn indexed<'a>(
        &'a self,
        store: &'a dyn Store,
        selection: &Selection,
        may_continue: MayContinue<'_>,
    ) -> Result<Option<(GroupTally<'a>, Explanation)>, QueryError> {
        let mut tally = GroupTally::new(self, store);
        let fill = if self.groups.is_empty() { Self::fill_totals } else { Self::fill_groups };
        Ok(fill(self, &mut tally, store, selection, may_continue)?.map(|explanation| (tally, explanation)))
    }

    fn fill_totals(
        &self,
        tally: &mut GroupTally<'_>,
        store: &dyn Store,
        selection: &Selection,
        may_continue: MayContinue<'_>,
    ) -> Result<Option<Explanation>, QueryError> {
        let mut explanations = Vec::new();
        for (at, (_, function)) in self.values.iter().enumerate() {
            let (path, direction) = match (function, function.formula().and_then(|formula| formula.path())) {
                (Function::Count, _) => continue,
                // The notes would tell whether the document at the end of the index is hidden.
                _ if selection.is_observed_under_rule() => return Ok(None),
                (Function::Least(_), Some(path)) => (path, Direction::Forward),
                (Function::Greatest(_), Some(path)) => (path, Direction::Backward),
                _ => return Ok(None),
            };
            let found = selection.extreme(store, path, direction, may_continue, &mut |id, document| {
                tally.add(id, document, Some(at))
            })?;
            let Some((added, explanation)) = found else { return Ok(None) };
            added?;
            explanations.push(explanation);
        }
        if let Some(at) = self.values.iter().position(|(_, function)| *function == Function::Count) {
            let (count, explanation) = selection.count(store, may_continue)?;
            if count > 0 {
                let key = tally.add("", &Value::Null, Some(at))?;
                tally.set_count(&key, count);
            }
            explanations.push(explanation);
        }
        let names =
            explanations.iter().filter_map(|part| part.index.as_deref()).flat_map(|names| names.split(", "));
        let names = Vec::from_iter(BTreeSet::from_iter(names)).join(", ");
        let documents_read = explanations.iter().map(|part| part.documents_read).sum();
        Ok(Some(Explanation { index: Some(names).filter(|names| !names.is_empty()), documents_read }))
    }

    fn fill_groups(
        &self,
        tally: &mut GroupTally<'_>,
        store: &dyn Store,
        selection: &Selection,
        may_continue: MayContinue<'_>,
    ) -> Result<Option<Explanation>, QueryError> {
        let paths: Option<Vec<_>> = self.groups.iter().map(|group| group.0.path()).collect();
        let Some(paths) =
            paths.filter(|_| self.values.iter().all(|(_, function)| *function == Function::Count))
        else {
            return Ok(None);
        };
        let found = selection.count_by(store, &paths, may_continue, &mut |id, document| {
            (!paths.iter().any(|path| can_hide_note(path, document))).then(|| tally.add(id, document, None))
        })?;
        let Some((groups, explanation)) = found else { return Ok(None) };
        for (added, count) in groups {
            let Some(key) = added.transpose()? else { return Ok(None) };
            tally.set_count(&key, count);
        }
        Ok(Some(explanation))
    }
}

/// Returns whether a document is in a group null whose other documents can deserve a note, such as for an unreadable time.
fn can_hide_note(path: &FieldPath, document: &Value) -> bool {
    path.0.len() > 1 && path.with_value(document, |value| matches!(value, Datum::Missing | Datum::Null))
}
