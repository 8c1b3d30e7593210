//! What the first records of a table have in each column. A line above them is compared with that.

use std::collections::BTreeMap;

use super::dates::{self, DateOrder};
use super::grid::{Grid, GridCell};
use super::layout::{SAMPLE_ROWS_COUNT, is_number, is_value};

/// What people and programs write for a missing value.
const PLACEHOLDERS: &str = "k.a n.a n.d n.v n/a n/c n/d n/v na nan none null tbd unknown \\n";

/// What most cells of a column are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnContent {
    Texts,
    Numbers,
    /// Dates, clocks, and other digits with marks between them.
    Times,
}

/// The columns that have more than placeholders.
pub(super) struct ColumnSample(BTreeMap<usize, ColumnContent>);

impl ColumnSample {
    pub(super) fn new(grid: &Grid, first_row: usize) -> Self {
        let mut counts = BTreeMap::<usize, [usize; 3]>::new();
        let rows = (first_row..grid.rows_count()).take(SAMPLE_ROWS_COUNT);
        for cell in rows.flat_map(|row| grid.cells(row)).filter(|cell| !is_placeholder(*cell)) {
            let [all, values, numbers] = counts.entry(cell.column).or_default();
            *all += 1;
            *values += usize::from(
                is_value(cell) || dates::chosen_local(cell.text.trim(), DateOrder::DayMonthYear).is_some(),
            );
            *numbers += usize::from(is_number(cell) || cell.text.ends_with('%'));
        }
        let content = |[all, values, numbers]: [usize; 3]| match (values * 2 > all, numbers * 2 > values) {
            (false, _) => ColumnContent::Texts,
            (true, true) => ColumnContent::Numbers,
            (true, false) => ColumnContent::Times,
        };
        Self(counts.into_iter().map(|(column, counts)| (column, content(counts))).collect())
    }

    pub(super) fn content(&self, column: usize) -> Option<ColumnContent> {
        self.0.get(&column).copied()
    }

    /// Returns whether a column has numbers or times.
    pub(super) fn has_values(&self, column: usize) -> bool {
        self.content(column).is_some_and(|content| content != ColumnContent::Texts)
    }
}

pub(super) fn is_placeholder(cell: GridCell<'_>) -> bool {
    let text = cell.text.trim().trim_matches(|mark| "-–?[]()<>.".contains(mark));
    text.is_empty()
        || is_formula_error(cell)
        || PLACEHOLDERS.split(' ').any(|word| word.eq_ignore_ascii_case(text))
}

/// Returns whether a cell is the result of a measurement or a formula, although it is no number: `5 kg`, `max 5` or `#N/A`.
pub(super) fn is_reading(cell: GridCell<'_>) -> bool {
    let text = cell.text.trim().trim_start_matches(['<', '>', '=', '≤', '≥', '~', '±', '+', '-', '.', ' ']);
    let is_scale = ["1/", "10^", "10*", "10-", "1e"].iter().any(|start| text.starts_with(start));
    let begins_with_digit = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    let after_limit = text.split_once(' ').filter(|(word, _)| {
        ["min", "max", "avg", "in"].iter().any(|limit| limit.eq_ignore_ascii_case(word.trim_end_matches('.')))
    });
    begins_with_digit(after_limit.map_or(text, |(_, amount)| amount)) && !is_scale || is_formula_error(cell)
}

/// Returns whether a cell is like `#N/A`, `#NV` or `#DIV/0!`. Each language of Excel has its own.
pub(super) fn is_formula_error(cell: GridCell<'_>) -> bool {
    cell.text.trim().strip_prefix('#').is_some_and(|name| {
        name.starts_with("N/")
            || name == "NV"
            || name.ends_with(['!', '?']) && !name.contains(char::is_lowercase)
    })
}
