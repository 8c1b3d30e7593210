//! Columns of counters: their cells, and what they mean for the collection.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Number;

use super::objects::raw_members;
use super::{ColumnType, ImportTable, RowDocuments, numbers};

/// The first rows, whose stored documents are searched for counters.
const SAMPLE_ROWS_COUNT: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TaggedCounter {
    #[serde(rename = "$counter")]
    count: i64,
}

fn tagged(json: &str) -> Option<i64> {
    // Serde would also take a list.
    json.starts_with('{').then(|| serde_json::from_str(json).ok())?.map(|TaggedCounter { count }| count)
}

/// Returns the value of a cell, or what the cell should be. `number` is its value in a column of numbers.
pub(super) fn count(text: &str, number: Option<Number>) -> Result<i64, &'static str> {
    let Some(number) = number else { return tagged(text).ok_or("a number") };
    match (number.as_i64(), number.as_f64().unwrap_or_default().abs()) {
        (Some(count), _) if numbers::is_exact(text, &number) => Ok(count),
        (_, size) if size >= 2_f64.powi(63) => Err("within the 64 bits of a counter"),
        (_, size) if size >= 2_f64.powi(53) => Err("exact at this size; write the counter as plain digits"),
        _ => Err("a whole number; a counter has no fractions, so use a smaller unit, or the type number"),
    }
}

impl ImportTable {
    fn names_of(&self, kind: ColumnType) -> impl Iterator<Item = &str> {
        self.columns.iter().filter(move |column| column.kind == kind).map(|column| column.name.as_str())
    }

    /// Stops an import of counters into a collection without history. Otherwise, only the rows with empty cells would arrive.
    pub(crate) fn refuse_counters(&mut self, collection: &str) {
        let question = self.names_of(ColumnType::Counter).next().map(|name| {
            format!(
                "column {name:?} is a counter, and {collection} keeps no history; set the type of the column to number, or use a \
                 collection with history"
            )
        });
        self.facts.questions.extend(question);
    }

    /// Warns of plain numbers that replace counters, as after an export of CSV. `stored` returns the JSON for an id.
    pub(crate) fn note_replaced_counters(&mut self, stored: impl Fn(&str) -> Option<String>) {
        let plain = Vec::from_iter(self.names_of(ColumnType::Number));
        if plain.is_empty() {
            return;
        }
        let mut notes = BTreeSet::new();
        for json in
            RowDocuments::new(self).take(SAMPLE_ROWS_COUNT).filter_map(|(_, row)| stored(&row.ok()?.0))
        {
            let fields = raw_members(&json).unwrap_or_default();
            for name in plain.iter().filter(|name| fields.get(**name).copied().and_then(tagged).is_some()) {
                notes.insert(format!(
                    "column {name:?} replaces counters with plain numbers, which cannot be incremented; set \
                     the type of the column to counter"
                ));
            }
        }
        self.facts.notes.extend(notes);
    }
}
