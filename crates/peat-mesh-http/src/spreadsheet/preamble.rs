//! Finds where the comments at the start of a file end, and whether one of them is the header.
//!
//! In doubt, a comment with the fields of a row is the header, because the other choice would lose the first record.

use std::collections::BTreeSet;

use super::TableFacts;
use super::grid::{Grid, GridCell};
use super::layout::{SAMPLE_ROWS_COUNT, is_value, is_year};
use super::sample::{ColumnSample, is_placeholder, is_reading};
use super::units::{UNIT_ROWS_COUNT_MAX, is_mostly_units, is_toa5};

/// Most words of a name in a comment that has spaces after its delimiters.
const NAME_WORDS_COUNT_MAX: usize = 2;
/// Cells that many headers have, and hardly any record.
const USUAL_NAMES: [&str; 6] = ["date", "datetime", "id", "name", "time", "timestamp"];

/// Returns whether a line begins like a comment. `#1` is an id.
pub(super) fn is_comment(line: &[u8]) -> bool {
    matches!(line, [b'#', ..] | [b'/', b'/', ..]) && !line.get(1).is_some_and(u8::is_ascii_digit)
}

/// Returns the first row that can be the header: the one below the comments, or the comment that has the names.
pub(super) fn first_row(grid: &Grid, facts: &mut TableFacts) -> usize {
    let first_text = |row: usize| grid.cell(row, 0).map_or("", |cell| cell.text.trim());
    if is_toa5(grid) {
        return 1;
    }
    // `#` is also the name of a column with numbers.
    let is_remark = |row: usize| {
        is_comment(first_text(row).as_bytes()) && (first_text(row) != "#" || grid.cells(row).len() == 1)
    };
    let Some(table @ 1..) = (0..grid.rows_count()).find(|row| !is_remark(*row)) else { return 0 };
    let mut counts: Vec<_> =
        (table..grid.rows_count()).take(SAMPLE_ROWS_COUNT).map(|row| grid.cells(row).len()).collect();
    counts.sort_unstable();
    let usual = counts[counts.len() / 2];
    let below = ColumnSample::new(grid, table + 1);
    let is_above_values = words_above_values(grid, table, &below) > 0;
    if let Some(header) = commented_header(grid, table, usual, &below) {
        if !grid.cells(table).any(is_value) && is_above_values {
            let line = grid.line(table);
            facts.notes.push(format!("if line {line} has the names of the columns, set header to {line}"));
        }
        return header;
    }
    let has_units = |row: usize| is_mostly_units(grid.cells(row));
    let above_units =
        (1..table).rev().take(UNIT_ROWS_COUNT_MAX).take_while(|row| has_units(*row)).last().unwrap_or(table)
            - 1;
    let Some(names) = (above_units..table).find(|row| grid.cells(*row).len() * 2 > usual) else {
        return table;
    };
    if has_units(table) || grid.cells(table).any(is_value) {
        return if grid.width(names) < grid.width(table) { table } else { names };
    }
    let (is_one_of_several, has_other_width) = (table > 1, grid.width(names) != grid.width(table));
    // Each of these speaks against the comment, but none is enough.
    if [is_above_values, is_one_of_several, has_other_width].into_iter().filter(|sign| *sign).count() > 1 {
        return table;
    }
    if is_above_values || is_one_of_several {
        let [one, other] = [names, table].map(|row| grid.line(row));
        facts.questions.push(format!(
            "line {one} or line {other} could contain the column names; set header to one of them"
        ));
    }
    names
}

/// Returns the first comment that is written like a header of the rows from `table` on, unless a line below it clearly has the names.
/// `usual` is the number of cells of most rows.
fn commented_header(grid: &Grid, table: usize, usual: usize, below: &ColumnSample) -> Option<usize> {
    let rows = (table..grid.rows_count()).take(SAMPLE_ROWS_COUNT);
    let extent = |row: usize| grid.cells(row).last().map_or(0, |cell| cell.column + 1);
    let widest = rows.map(|row| grid.width(row).max(extent(row))).max()?;
    // Records can begin with `#`, too.
    let first = (0..table).rev().take_while(|row| grid.cells(*row).len() * 2 > usual).last().unwrap_or(table);
    let words_count = words_above_values(grid, table, below);
    let has_spaced_rows = usual > 1 && grid.cells(table).skip(1).any(|cell| cell.text.starts_with(' '));
    let header = (0..table).find(|&row| {
        let (count, is_listed) = (grid.cells(row).len(), is_list_of_names(grid, row));
        let has_usual_name = || {
            grid.cells(row).any(|cell| !cell.text.contains(':') && cell.text.split(' ').any(is_usual_name))
        };
        // Names with spaces between them can also be a sentence.
        let is_spaced_list =
            || has_spaced_rows || has_usual_name() || words_count < 2 && !grid.cells(row).any(is_phrase);
        // Rows can lack their last fields, and a remark or a rule can follow the header.
        count >= usual
            && (extent(row) <= widest || is_listed && words_count == 0)
            && (row >= first || is_listed && count > 2)
            && (is_listed || count > 1 && is_spaced_list())
            && grid.cells(row).all(|cell| !is_value(cell) || is_year(cell))
    })?;
    let has_names =
        |row: usize| grid.cells(row).len() * 2 > usual && clearly_has_names(grid, row, header, below);
    (!(header + 1..=table).any(has_names)).then_some(header)
}

/// Returns whether a program has joined the cells of a row. In a sentence, a space follows each comma.
fn is_list_of_names(grid: &Grid, row: usize) -> bool {
    match grid.cells(row).len() {
        1 => grid.cells(row).all(|cell| !cell.text.contains(' ') && cell.text.contains(char::is_alphabetic)),
        _ => grid.cells(row).all(|cell| !cell.text.starts_with(' ') && !cell.text.ends_with(':')),
    }
}

/// Returns whether a cell is part of a sentence, or a detail such as `Logger 7` or `site: north`.
fn is_phrase(cell: GridCell<'_>) -> bool {
    let words = || cell.text.split_whitespace().filter(|word| word.contains(char::is_alphanumeric));
    cell.text.contains([':', '='])
        || words().count() > NAME_WORDS_COUNT_MAX
        || words().skip(1).any(|word| word.starts_with(char::is_numeric))
}

fn is_usual_name(text: &str) -> bool {
    USUAL_NAMES.iter().any(|name| name.eq_ignore_ascii_case(text.trim_matches(['#', '/', '_', ' '])))
}

/// Returns the number of different words that a row has where records have numbers or times.
fn words_above_values(grid: &Grid, row: usize, below: &ColumnSample) -> usize {
    let words = grid
        .cells(row)
        .filter(|cell| below.has_values(cell.column) && !is_placeholder(*cell) && !is_value(*cell));
    BTreeSet::from_iter(words.map(|cell| cell.text)).len()
}

/// Returns whether a row has words where records have values, and either a known name or nothing that a record has.
/// A name is known if it is usual, or if the row `comment` has it, too.
fn clearly_has_names(grid: &Grid, row: usize, comment: usize, below: &ColumnSample) -> bool {
    let is_known = |cell: GridCell<'_>| {
        is_usual_name(cell.text)
            || grid.cell(comment, cell.column).is_some_and(|name| name.text.trim() == cell.text.trim())
    };
    let words_count = words_above_values(grid, row, below);
    let filled_count = grid.cells(row).filter(|cell| below.content(cell.column).is_some()).count();
    words_count > 0
        && !grid.cells(row).any(is_value)
        && (grid.cells(row).any(is_known) || words_count == filled_count && !grid.cells(row).all(is_reading))
}
