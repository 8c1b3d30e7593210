//! Empties the cells with a value that a person has named as missing, such as `NA` or `\N`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::grid::{CellKind, Grid, GridCell};
use super::{TableFacts, TableFormat, listed, numbers, shortened};

/// The values that mean "missing".
#[derive(Debug, Default)]
pub(crate) struct MissingValues(BTreeSet<String>);

impl MissingValues {
    /// Takes lists such as `NA,NULL`. A number with a decimal comma is one value, because `-999,0` must not remove each `0`.
    pub(crate) fn new(lists: &[impl AsRef<str>]) -> Self {
        let values =
            lists.iter().map(|list| list.as_ref().trim()).flat_map(|list| match numbers::parse(list, ',') {
                Some(_) => vec![list],
                None => list.split(',').map(str::trim).collect(),
            });
        Self(values.map(String::from).collect())
    }

    pub(super) fn contains(&self, text: &str) -> bool {
        self.0.contains(text.trim())
    }

    /// Removes the missing values from these rows, and counts them in a note.
    pub(super) fn remove(&self, grid: &mut Grid, rows: &Range<usize>, facts: &mut TableFacts) {
        if self.0.is_empty() {
            return;
        }
        let is_csv = facts.format == TableFormat::Csv;
        // In CSV, only a mark such as `="NA"` gives a cell this kind, and says that the cell is a text.
        let value_of = |cell: GridCell<'_>| {
            self.0.get(cell.text.trim()).filter(|_| !is_csv || cell.kind != CellKind::Text)
        };
        // R and PostgreSQL write a missing value as `NA`, and the text as `"NA"`. Other programs put quotes around both.
        let cells = rows.clone().flat_map(|row| grid.cells(row));
        let unquoted: BTreeSet<_> = cells.filter(|cell| !cell.is_quoted).filter_map(value_of).collect();
        let (mut removed, mut kept) = (BTreeMap::new(), BTreeMap::new());
        grid.remove_cells(rows, |cell| {
            let Some(value) = value_of(cell) else { return false };
            let is_text = cell.is_quoted && unquoted.contains(value);
            *(if is_text { &mut kept } else { &mut removed }).entry(value).or_default() += 1;
            !is_text
        });
        let list = |counts: BTreeMap<&String, usize>| {
            listed(counts.into_iter().map(|(value, count)| format!("{count} with \"{}\"", shortened(value))))
        };
        facts.notes.extend(list(removed).map(|list| format!("cells that count as empty: {list}")));
        facts.notes.extend(list(kept).map(|list| {
            format!("cells that are kept because they have quotes, unlike others with their value: {list}")
        }));
    }
}
