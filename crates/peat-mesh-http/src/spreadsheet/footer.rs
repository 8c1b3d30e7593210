//! Finds where the rows with data end: above their total, and above remarks such as `(3 rows)` or a source.

use std::ops::Range;

use super::grid::{CellKind, Grid, GridCell};
use super::layout::is_after_gap;
use super::{TableChoices, TableError, TableFacts, TableFormat, invalid, numbers};

const TOTAL_WORDS: [&str; 10] =
    ["total", "totals", "grand total", "sum", "summe", "gesamt", "ergebnis", "totale", "totaal", "suma"];

/// Returns the first of these rows that is no data, or their end. Notes name what is left out, and what only may be a footer.
pub(super) fn start(
    grid: &Grid,
    rows: &Range<usize>,
    choices: &TableChoices,
    facts: &mut TableFacts,
) -> Result<usize, TableError> {
    match choices.footer {
        Some(0) => return Ok(rows.end),
        Some(line) => {
            return match rows.clone().find(|row| grid.line(*row) >= line) {
                Some(row) if row > rows.start => Ok(row),
                _ => invalid(format!("line {line} cannot begin the footer, because it is not between rows")),
            };
        }
        None => {}
    }
    let width = rows.clone().map(|row| grid.cells(row).len()).max().unwrap_or(0);
    let is_sparse = |row: usize| grid.cells(row).len() <= (width / 3).max(1);
    let Some(last_full) = rows.clone().rfind(|row| !is_sparse(*row)) else { return Ok(rows.end) };
    let body = rows.start..last_full + 1;
    let format = facts.format;
    let follows_gap = |row: usize| row > rows.start && is_after_gap(grid, row, format);
    let lacks_delimiter = |row: usize| format == TableFormat::Csv && grid.width(row) == 1;
    // What rows with data also have is no sign of a footer.
    let (has_gaps, is_ragged) = (body.clone().any(follows_gap), body.clone().any(lacks_delimiter));
    let is_apart = |row: usize| !has_gaps && follows_gap(row) || !is_ragged && lacks_delimiter(row);
    let remarks = (body.end..rows.end).find(|row| is_apart(*row) && is_remark(grid, *row));
    let mut end = remarks.unwrap_or(rows.end);
    if !facts.is_csv_export() && ends_with_total(grid, &(rows.start..end)) {
        end -= 1;
        let line = grid.line(end);
        facts.notes.push(format!(
            "line {line} is the total of the others, and is left out; set footer to 0 to import it"
        ));
    } else {
        let is_last_apart = || follows_gap(end - 1) && !(rows.start..end - 1).any(follows_gap);
        let doubtful = match body.end < end && (is_apart(body.end) || !body.clone().any(is_sparse)) {
            true => Some(body.end),
            false => (is_called_total(grid, end - 1) || is_last_apart()).then_some(end - 1),
        };
        if let Some(line) = doubtful.filter(|row| *row > rows.start).map(|row| grid.line(row)) {
            facts.notes.push(format!(
                "line {line} is imported, but may begin a footer; set footer to {line} to leave it out"
            ));
        }
    }
    if let Some(row) = remarks {
        let (first, last) = (grid.line(row), grid.line(rows.end - 1));
        let lines = if first == last { format!("line {first}") } else { format!("lines {first} to {last}") };
        facts.notes.push(format!("the footer on {lines} is left out; set footer to 0 to import it"));
    }
    Ok(end)
}

/// Returns whether a row begins with words or a mark, and not with what can be an id.
fn is_remark(grid: &Grid, row: usize) -> bool {
    grid.cells(row).next().map(|cell| cell.text.trim()).is_some_and(|text| {
        !text.starts_with(char::is_alphanumeric)
            || text.ends_with(':')
            || text.contains(' ') && text.contains(char::is_alphabetic)
    })
}

fn is_called_total(grid: &Grid, row: usize) -> bool {
    let label = grid.cells(row).next().map(|cell| cell.text.trim_matches([' ', ':']).to_lowercase());
    label.is_some_and(|label| TOTAL_WORDS.contains(&label.as_str()))
}

/// Returns whether the last row is called a total, and has the sum of a column.
fn ends_with_total(grid: &Grid, rows: &Range<usize>) -> bool {
    let Some(last) = rows.clone().next_back().filter(|_| rows.len() > 2) else { return false };
    if !is_called_total(grid, last) {
        return false;
    }
    ['.', ','].into_iter().any(|decimal| {
        let value = |cell: GridCell<'_>| {
            numbers::parse(cell.text.trim(), if cell.kind == CellKind::Json { '.' } else { decimal })?
                .as_f64()
        };
        let mut sums = vec![0.0; grid.columns_count()];
        (rows.start..last)
            .flat_map(|row| grid.cells(row))
            .for_each(|cell| sums[cell.column] += value(cell).unwrap_or(0.0));
        grid.cells(last).any(|cell| {
            value(cell).is_some_and(|total| (total - sums[cell.column]).abs() < total.abs() * 1e-6)
        })
    })
}
