//! Keeps a first row without numbers from turning columns of numbers into text.
//!
//! `units` leaves out only the lines that cannot be a record. A line such as `V,A,W` can be either, so it is imported. Its cells
//! become labels, which are stored as strings and have no say in the type of their columns.

use std::ops::Range;

use super::TableFacts;
use super::columns::truth;
use super::grid::{CellKind, Grid, GridCell};
use super::layout::is_value;
use super::sample::{ColumnContent, ColumnSample, is_formula_error, is_placeholder, is_reading};
use super::units::{UNIT_ROWS_COUNT_MAX, is_known_unit, is_trade_unit, is_unit, single_letter};

/// Marks the labels in the first of these rows of CSV, and says so in a note.
pub(super) fn mark(grid: &mut Grid, rows: &Range<usize>, facts: &mut TableFacts) {
    let labeled = rows.start..rows.start + rows_without_numbers(grid, rows);
    if labeled.is_empty() {
        return;
    }
    for row in labeled.clone() {
        grid.set_kind(row, CellKind::Label, is_label);
    }
    let (first, last) = (grid.line(labeled.start), grid.line(labeled.end - 1));
    let lines = if first == last { format!("line {first}") } else { format!("lines {first} to {last}") };
    facts.notes.push(format!(
        "the words on {lines} stay text, and do not change the type of the numbers below them; set the type of a column to text if it has codes"
    ));
}

/// Returns how many of the first rows have words, but no number, in the columns of numbers.
fn rows_without_numbers(grid: &Grid, rows: &Range<usize>) -> usize {
    let (mut count, mut records_count) = (0, 0);
    for (above_count, row) in rows.clone().enumerate().take(UNIT_ROWS_COUNT_MAX) {
        let below = ColumnSample::new(grid, row + 1);
        let is_in = |content, cell: &GridCell<'_>| below.content(cell.column) == Some(content);
        let cells = Vec::from_iter(grid.cells(row).filter(|cell| is_in(ColumnContent::Numbers, cell)));
        let is_name = |cell| {
            let is_clear_unit = is_unit(cell) && single_letter(cell).is_none();
            is_in(ColumnContent::Texts, &cell) && !is_placeholder(cell) && !is_clear_unit
        };
        records_count += usize::from(grid.cells(row).any(|cell| is_name(cell) || is_value(cell)));
        // Words in several records, or in most rows, show a column of mixed values, such as the sizes `S`, `M` and `42`.
        let is_mixed = records_count > 1 || rows.end - (row + 1) <= above_count;
        if is_mixed || has_number(&cells) {
            break;
        }
        if !cells.is_empty() {
            count = above_count + 1;
        }
    }
    count
}

/// Returns whether one of the cells has a number, even within a code or a reading: `0123`, `SW1A 1AA` or `5 kg`.
fn has_number(cells: &[GridCell<'_>]) -> bool {
    let has_digits = |cell: &GridCell<'_>| cell.text.contains(|mark: char| mark.is_ascii_digit());
    // Beside `V` or `kg`, a cell such as `0.1 mm` or `mmH2O` is one more unit.
    let has_plain_unit = cells
        .iter()
        .any(|cell| !has_digits(cell) && !is_placeholder(*cell) && (is_unit(*cell) || is_trade_unit(*cell)));
    cells.iter().filter(|cell| has_digits(cell)).any(|&cell| {
        is_value(cell) || !(has_plain_unit || is_formula_error(cell) || is_unit_with_digits(cell))
    })
}

/// Returns whether a cell is like `m3`, `m s-1`, `1/min` or `l/100km`, and unlike `A1`, `A-120` or `12/B`.
fn is_unit_with_digits(cell: GridCell<'_>) -> bool {
    let has_only_exponents = cell
        .text
        .split(|mark: char| !mark.is_ascii_digit())
        .all(|digits| ["", "1", "2", "3"].contains(&digits));
    let is_code = single_letter(cell).is_some_and(|letter| letter.is_ascii_uppercase());
    let has_unit_mark = cell.text.contains(['/', '^', '[', '(']) && cell.text.contains(char::is_lowercase);
    !is_reading(cell) && (has_unit_mark || has_only_exponents && is_known_unit(cell) && !is_code)
}

/// Returns whether a cell could only be text. A time or `true` in such a row is a value like any other in its column.
fn is_label(cell: GridCell<'_>) -> bool {
    let text = cell.text.trim();
    let is_json = text.starts_with(['{', '[']) && super::columns::is_json(text);
    cell.kind == CellKind::Untyped && !is_value(cell) && truth(text).is_none() && !is_json
}
