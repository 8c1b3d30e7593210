//! The groups of an aggregation while it runs, and their memory.

use std::collections::BTreeMap;

use serde_json::Value;

use super::super::QueryError;
use super::super::findings::QueryFindings;
use super::super::vocabulary::Vocabulary;
use super::Aggregation;
use super::function::Total;
use crate::limits::GROUPS_COUNT_MAX;
use crate::store::{MemoryClaim, Store};

/// Most memory for the values of all groups, in bytes.
const GROUPS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Estimated memory of a group without its key and values, in bytes.
const GROUP_BYTES: usize = 1024;

pub(super) struct GroupTally<'a> {
    aggregation: &'a Aggregation,
    store: &'a dyn Store,
    groups: BTreeMap<Vec<u8>, AggregateGroup>,
    /// For each part of `group`, and for each function.
    group_findings: Vec<QueryFindings>,
    value_findings: Vec<QueryFindings>,
    /// The memory of the keys and values, and all that was claimed for the groups.
    bytes: usize,
    claimed_bytes: usize,
}

struct AggregateGroup {
    values: Vec<Value>,
    totals: Vec<Total>,
}

impl AggregateGroup {
    fn new(aggregation: &Aggregation, id: &str, document: &Value) -> Self {
        Self {
            values: aggregation.groups.iter().map(|group| group.value(id, document)).collect(),
            totals: aggregation.values.iter().map(|_| Total::new()).collect(),
        }
    }
}

impl<'a> GroupTally<'a> {
    pub(super) fn new(aggregation: &'a Aggregation, store: &'a dyn Store) -> Self {
        let group_findings =
            aggregation.groups.iter().map(|group| QueryFindings::new(&group.0.expression, false)).collect();
        let formulas = aggregation.values.iter().map(|(_, function)| function.formula());
        let value_findings = formulas
            .map(|formula| {
                formula.map(|formula| QueryFindings::new(&formula.expression, true)).unwrap_or_default()
            })
            .collect();
        Self {
            aggregation,
            store,
            groups: BTreeMap::new(),
            group_findings,
            value_findings,
            bytes: 0,
            claimed_bytes: 0,
        }
    }

    /// Returns whether no document was added.
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Adds a document to all functions, or `only` to the one at a position. Returns the key of its group.
    pub(super) fn add(
        &mut self,
        id: &str,
        document: &Value,
        only: Option<usize>,
    ) -> Result<Vec<u8>, QueryError> {
        let (aggregation, mut key) = (self.aggregation, Vec::new());
        for (group, findings) in aggregation.groups.iter().zip(&mut self.group_findings) {
            group.put_key(id, document, findings, &mut key);
        }
        let is_new = !self.groups.contains_key(&key);
        self.bytes += if is_new { 2 * key.len() } else { 0 };
        if (is_new && self.groups.len() == GROUPS_COUNT_MAX) || self.bytes > GROUPS_BYTES_MAX {
            return Err(QueryError::TooManyGroups);
        }
        let group = match self.groups.get_mut(&key) {
            Some(group) => group,
            None => self.groups.entry(key.clone()).or_insert(AggregateGroup::new(aggregation, id, document)),
        };
        for at in only.map_or(0..aggregation.values.len(), |at| at..at + 1) {
            let ((name, function), total) = (&aggregation.values[at], &mut group.totals[at]);
            let before = total.weight_bytes();
            function.add(name, id, document, total, &mut self.value_findings[at]);
            self.bytes = self.bytes + total.weight_bytes() - before;
        }
        let needed_bytes = self.bytes + self.groups.len() * GROUP_BYTES;
        if needed_bytes > self.claimed_bytes {
            self.store.claim(MemoryClaim::Kept(needed_bytes - self.claimed_bytes))?;
            self.claimed_bytes = needed_bytes;
        }
        Ok(key)
    }

    /// Sets the result of `count` for a group, in an aggregation without `avg`.
    pub(super) fn set_count(&mut self, key: &[u8], count: u64) {
        self.groups
            .get_mut(key)
            .into_iter()
            .flat_map(|group| &mut group.totals)
            .for_each(|total| total.count = count);
    }

    pub(super) fn notes(&self, vocabulary: &Vocabulary<'_>) -> impl Iterator<Item = String> {
        let groups = self.aggregation.groups.iter().zip(&self.group_findings);
        let values = self.aggregation.values.iter().zip(&self.value_findings);
        let values = values.filter_map(|((_, function), findings)| {
            Some(findings.about(function.formula()?, "is left out", vocabulary))
        });
        groups
            .map(|(group, findings)| findings.about(&group.0, "is in the group null", vocabulary))
            .chain(values)
            .flatten()
    }

    /// Returns for each group its values, and then the results of the functions.
    pub(super) fn into_rows(mut self) -> Vec<Vec<Value>> {
        let aggregation = self.aggregation;
        if self.is_empty() && aggregation.groups.is_empty() {
            self.groups.insert(Vec::new(), AggregateGroup::new(aggregation, "", &Value::Null));
        }
        let row = |AggregateGroup { values, totals }| {
            let results =
                aggregation.values.iter().zip(totals).map(|((_, function), total)| function.result(total));
            values.into_iter().chain(results).collect()
        };
        self.groups.into_values().map(row).collect()
    }
}
